//! The store is an ordered map for keys of any shape, not only for those of NeoKV.

use std::collections::BTreeMap;

use neokv_engine::Family::Metadata;
use neokv_engine::reclaim::ReclaimState;
use neokv_engine::{Direction, Durability, Engine, EngineError, Family, KeyRange, Options, Read};

use crate::support::{flush_and_compact, keys, set_clock, user};

type Model = BTreeMap<Vec<u8>, Vec<u8>>;

/// Keys that are empty, shorter than a slot, or beyond the last one.
fn key(random: &mut fastrand::Rng) -> Vec<u8> {
    let length = random.choice([0, 1, 1, 2, 2, 3, 4, 7, 31]).unwrap();
    let same = (length == 31).then_some(0xff);
    (0..length).map(|_| same.or_else(|| random.choice([0, 0x3f, b'p', 0xff])).unwrap()).collect()
}

fn check(read: &dyn Read, model: &Model, random: &mut fastrand::Rng) {
    let sought = key(random);
    assert_eq!(read.get(Metadata, &sought).unwrap().as_deref(), model.get(&sought).map(|it| &**it));
    let between = KeyRange::new(key(random), key(random));
    for range in [KeyRange::all(), KeyRange::prefix(&sought), between] {
        let mut rows = Vec::from_iter(model.clone().into_iter().filter(|it| range.contains(&it.0)));
        let found = read.range(Metadata, range.clone()).unwrap().map(Result::unwrap);
        assert_eq!(Vec::from_iter(found), rows, "{range:?}");
        rows.reverse();
        let found = read.cursor(Metadata, range.clone(), Direction::Reverse).unwrap();
        assert_eq!(Vec::from_iter(found.into_iter().map(Result::unwrap)), rows, "{range:?}");
    }
}

#[test]
fn it_reads_like_a_map_through_flushes_and_restarts() {
    for seed in 0..4 {
        let dir = tempfile::tempdir().unwrap();
        let mut random = fastrand::Rng::with_seed(seed);
        let mut model = Model::new();
        for _restart in 0..3 {
            let engine = Engine::open(dir.path(), &Options::default()).unwrap();
            let first = engine.snapshot();
            let at_first = model.clone();
            for step in 0..150 {
                let written = key(&mut random);
                let mut batch = engine.batch();
                match random.u8(0..40) {
                    0 => engine.flush().and(engine.compact(Metadata, &KeyRange::all())).unwrap(),
                    1 => {
                        let range = KeyRange::prefix(&written);
                        batch.delete_range(Metadata, &range.start, &range.end);
                        model.retain(|key, _| !range.contains(key));
                    }
                    2..10 => {
                        engine.delete(Metadata, &written).unwrap();
                        model.remove(&written);
                    }
                    10..20 => {
                        engine.put(Metadata, &written, [step]).unwrap();
                        model.insert(written, vec![step]);
                    }
                    _ => {
                        batch.put(Metadata, &written, [step]);
                        model.insert(written, vec![step]);
                    }
                }
                match random.bool() {
                    true => engine.write(batch, Durability::Buffered).unwrap(),
                    false => engine.write_behind(vec![batch]).unwrap(),
                }
                check(&engine, &model, &mut random);
                check(&first, &at_first, &mut random);
            }
        }
    }
}

#[test]
fn a_key_that_no_range_would_have_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let engine = Engine::open(dir.path(), &Options::default()).unwrap();
    assert!(matches!(engine.put(Metadata, [0xff; 32], ""), Err(EngineError::Invalid { .. })));
    let mut batch = engine.batch();
    batch.put(Metadata, "other", "");
    batch.put(Metadata, [0xff; 33], "");
    assert!(matches!(engine.write_behind(vec![batch]), Err(EngineError::Invalid { .. })));
    assert!(engine.get(Metadata, b"other").unwrap().is_none());
}

#[test]
fn threads_may_put_the_same_key() {
    let dir = tempfile::tempdir().unwrap();
    let engine = Engine::open(dir.path(), &Options::default()).unwrap();
    let put_all = || (0..50).for_each(|value| engine.put(Metadata, "key", [value]).unwrap());
    std::thread::scope(|scope| (0..4).for_each(|_| _ = scope.spawn(put_all)));
    assert_eq!(*engine.get(Metadata, b"key").unwrap().unwrap(), [49]);
}

#[test]
fn rows_that_look_like_orphans_stay_however_they_were_written() {
    let dir = tempfile::tempdir().unwrap();
    let engine = Engine::open(dir.path(), &Options::default()).unwrap();
    // As under a Raft store, whose Regions have clocks.
    set_clock(&engine, 100);
    let mut value = vec![0; 1 << 20];
    fastrand::fill(&mut value);
    for family in [Family::Subkey, Family::ZsetScore] {
        let key = |version| user("no record").score(version, 1.5, b"member");
        engine.put(family, key(1), &value).unwrap();
        let mut batch = engine.batch();
        batch.put(family, key(2), &value);
        engine.write(batch, Durability::Synced).unwrap();
        let mut batch = engine.batch();
        batch.put(family, key(3), &value);
        engine.write_behind(vec![batch]).unwrap();
        let mut batch = engine.log_batch();
        batch.put(family, key(4), &value);
        engine.write_log(batch, Durability::Synced).unwrap();
    }
    flush_and_compact(&engine);
    assert_eq!(engine.reclaim(&mut ReclaimState::default()).unwrap(), 0, "nothing is dead");
    drop(engine);
    let engine = Engine::open(dir.path(), &Options::default()).unwrap();
    for family in [Family::Subkey, Family::ZsetScore] {
        assert_eq!(keys(&engine, family, KeyRange::all(), Direction::Forward).len(), 4);
    }
}
