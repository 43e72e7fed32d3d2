//! Collections whose elements are stored in their records.

use std::path::Path;

use neokv_encoding::double;
use neokv_encoding::family::Family;
use neokv_encoding::metadata::{Header, KeyType};
use neokv_engine::{Durability, Engine};
use neokv_inspect::Source;
use neokv_inspect::key_dump::{self, KeyState, Role};
use neokv_inspect::value::{self, Contents};
use neokv_inspect::verify::{Verified, verify};
use tempfile::TempDir;

use crate::stores::{self, NOW_MS, user};

const COLLECTIONS: [&str; 4] = ["user:{42}", "todo", "colours", "board"];

fn open(make: impl FnOnce(&Path) -> Engine) -> (Source, TempDir) {
    let dir = tempfile::tempdir().unwrap();
    drop(make(dir.path()));
    (Source::open(dir.path(), NOW_MS).unwrap(), dir)
}

/// The packed store with another record for its sorted set.
fn with_board(record: &[u8]) -> (Source, TempDir) {
    open(|dir| {
        let engine = stores::packed(dir);
        let mut batch = engine.batch();
        batch.put(Family::Metadata, user("board").metadata(), record);
        engine.write(batch, Durability::Synced).unwrap();
        engine
    })
}

fn board() -> Vec<u8> {
    let [high, low] = [2.0, -1.0].map(double::encode_value);
    let rows: [(&[u8], &[u8]); 3] = [(b"a", &high), (b"b", &low), (b"c", &low)];
    crate::stores::pack(&Header::new(KeyType::Zset, 1).with_size(3), rows.into_iter()).unwrap()
}

#[test]
fn a_value_is_the_same_in_both_layouts() {
    let (rows, packed) = (open(stores::small), open(stores::packed));
    for name in COLLECTIONS {
        for limit in [0, 1, 2, 3, usize::MAX] {
            let read = |source: &Source| value::read(source, user(name), limit).unwrap();
            assert_eq!(read(&packed.0), read(&rows.0), "{name}, {limit}");
        }
    }
}

#[test]
fn the_live_rows_of_a_dump_are_the_same_in_both_layouts() {
    let (rows, packed) = (open(stores::small), open(stores::packed));
    for name in COLLECTIONS {
        for limit in [0, 1, 2, usize::MAX] {
            let live = |source: &Source| {
                let mut groups = key_dump::read(source, user(name), limit).unwrap().groups;
                groups.retain(|it| matches!(it.family, Family::Subkey | Family::ZsetScore));
                groups.retain(|it| it.role == Role::Live);
                groups
            };
            assert_eq!(live(&packed.0), live(&rows.0), "{name}, {limit}");
        }
    }
}

#[test]
fn a_sorted_set_is_ordered_by_score_before_it_is_cut() {
    let (source, _dir) = with_board(&board());
    let read = value::read(&source, user("board"), 2).unwrap();
    let lowest = Contents::Zset(vec![("b".into(), -1.0), ("c".into(), -1.0)]);
    assert_eq!((read.value, read.more), (Some(lowest), true));
}

#[test]
fn rows_of_the_same_version_are_orphans() {
    let (source, _dir) = open(stores::packed);
    for name in COLLECTIONS {
        let dump = key_dump::read_stored(&source, user(name), 9).unwrap();
        assert_eq!((dump.state, dump.problems.len()), (KeyState::Live, 0), "{dump:?}");
        assert_eq!(dump.size, Some(dump.packed().unwrap().elements().count() as u64));
        assert_eq!(dump.groups[1].role, Role::Orphan);
        assert!(dump.groups[1..].iter().all(|group| group.role != Role::Live), "{dump:?}");
    }
    let rows = verify(&open(stores::small).0, &mut |_| {});
    let orphans = rows.orphans + rows.parts + rows.scores;
    assert_eq!(verify(&source, &mut |_| {}), Verified { parts: 0, scores: 0, orphans, ..rows });
}

#[test]
fn a_truncated_record_is_corrupt() {
    let record = board();
    let (source, _dir) = with_board(&record[..record.len() - 1]);
    assert_eq!(verify(&source, &mut |_| {}).problems.len(), 1);
    let read = value::read(&source, user("board"), 9).unwrap();
    assert_eq!((read.state, read.value), (KeyState::Damaged, None));
}
