//! The change journal. The effects here are a part of format level 6, and never change.

use neokv_encoding::journal::{Change, Head, Position};

use super::transaction::{list_at_the_edge, run, statement, transaction};
use super::*;
use crate::keyspace::journal::{Lanes, adapt, head, page};

const END: Position = Position { timestamp: u64::MAX, lane: 0, index: 0 };

fn journaled() -> Bench {
    let mut bench = Bench::new();
    assert_eq!(bench.run("journalstart 0 0 7"), "OK");
    bench
}

fn head_of(bench: &Bench) -> Head {
    head(&bench.engine, bench.descriptor.slots).unwrap()
}

/// All changes after a cursor, read in pages of this weight.
fn changes(bench: &Bench, mut cursor: Position, weight: usize) -> Vec<Change> {
    let mut all = Vec::new();
    while cursor < END {
        let next = page(&bench.engine.snapshot(), SlotRange::ALL, (cursor, END), weight).unwrap();
        assert!(next.end > cursor);
        cursor = next.end;
        all.extend(next.changes);
    }
    all
}

/// The effects of some work: `,` within a unit, `;` after it, and `!` for an expiry.
fn effects<T>(bench: &mut Bench, work: impl FnOnce(&mut Bench) -> T) -> String {
    let before = head_of(bench).newest;
    work(bench);
    let shown = changes(bench, before, 1 << 20).into_iter().map(|Change { effect, .. }| {
        let words = effect.command().join(&b' ').escape_ascii().to_string();
        words
            + if effect.is_expiry() { "!" } else { "" }
            + if effect.has_more() { "," } else { ";" }
    });
    shown.collect::<Vec<_>>().join(" ")
}

fn check(bench: &mut Bench, script: &str) {
    for (line, expected) in script.lines().filter_map(|line| line.trim().split_once(" =>")) {
        assert_eq!(effects(bench, |bench| bench.run(line)), expected.trim(), "{line}");
    }
}

fn digest(bench: &Bench) -> u128 {
    let mut digest = neokv_engine::Digest::default();
    let pace = neokv_engine::transfer::Pace::new(None);
    for range in RedisMachine::default().ranges(&bench.descriptor) {
        digest.rows(&bench.engine.snapshot(), range, &pace, &|| true).unwrap();
    }
    digest.finish()
}

fn reshape(bench: &mut Bench, event: RegionEvent, slots: SlotRange) {
    let mut batch = bench.engine.batch();
    adapt(&mut batch, event).unwrap();
    bench.engine.write_behind(vec![batch]).unwrap();
    Arc::make_mut(&mut bench.descriptor).slots = slots;
}

#[test]
fn effects_name_one_key_and_depend_on_neither_time_nor_chance() {
    check(
        &mut journaled(),
        "SET a 1 NX EX 5 => set a 1 pxat 1700000005000;
         SET a 2 NX =>
         LPUSH a x =>
         INCRBYFLOAT a 0.5 => set a 1.5 pxat 1700000005000;
         GETEX a PERSIST => persist a;
         APPEND a x => append a x;
         MSET a 1 b 2 a 3 => set a 3, set b 2;
         SET neoctl:follow:x 1 =>
         HSET h g 1 f 2 => hset h f 2 g 1;
         HEXPIRE h 1 FIELDS 1 f => hpexpireat h 1700000001000 fields 1 f;
         HINCRBY h f 1 => hset h f 3, hpexpireat h 1700000001000 fields 1 f;
         HPERSIST h FIELDS 1 f => hpersist h fields 1 f;
         LPUSH l a b => rpush l b a;
         LMOVE l l LEFT RIGHT => rpush l b, lpop l 1;
         LSET l -1 c => lset l 1 c;
         EXPIRE l 2 => pexpireat l 1700000002000;
         COPY l a REPLACE => del a, rpush a a c, pexpireat a 1700000002000;
         ZADD z 1 a 2.5 b => zadd z 1 a 2.5 b;
         ZPOPMIN z => zrem z a;
         zbuildindex z 64 64 100 =>
         SADD s a => sadd s a;
         SPOP s => del s;
         XADD x 1 f v => xadd x 1-0 f v;
         XADD x MAXLEN 1 * f w => xadd x 1700000000000-0 f w, xtrim x maxlen 1;
         JSON.SET j $ [1] => json.set j $ [1];
         JSON.ARRAPPEND j $ 2 => json.set j $ [1,2];
         BF.MADD bf x y => bf.madd bf x y;
         BF.ADD bf x =>
         FLUSHALL => flush  0 16384;",
    );
}

#[test]
fn what_has_expired_is_deleted_first() {
    let mut bench = journaled();
    for line in ["SET a 1 PX 1", "SET b 1 PX 1", "HSET h f 1 g 2", "HPEXPIRE h 1 FIELDS 1 f"] {
        bench.run(line);
    }
    let old = UserKey::new(0, "old".into()).v1_string();
    bench.put(Family::Subkey, &old, v1::encode_value(START_MS + 1, b"v"));
    bench.advance(1);
    check(&mut bench, "APPEND a x => del a!, append a x;\nSADD old m => del old!, sadd old m;");
    let keys = ["b", "h"].map(|key| ExpiredKey { key: key.into(), expire_ms: START_MS + 1 });
    assert_eq!(effects(&mut bench, |it| it.apply(vec![purge(keys.into())])), "del b!, hdel h f!;");
}

#[test]
fn effects_are_undone_with_their_writes_and_count_against_the_limit() {
    let mut bench = journaled();
    list_at_the_edge(&mut bench);
    let entry = [
        client("INCR n"),
        transaction(&["INCR n", "LPUSH edge a b", "INCR m"]),
        client("LPUSH edge a b"),
    ];
    assert_eq!(effects(&mut bench, |it| run(it, 1 << 20, &entry)), "set n 1; set n 2, set m 1;");
    let long = format!("SET long {}", "v".repeat(6000));
    assert_eq!(run(&mut Bench::new(), 10_000, &[client(&long)]), ["OK"]);
    for command in [client(&long), transaction(&["INCR n", &long])] {
        assert_eq!(effects(&mut bench, |it| run(it, 10_000, &[command])), "");
    }
    assert_eq!(bench.run("EXISTS long"), "0");
}

#[test]
fn each_request_of_an_evaluated_entry_is_a_unit_and_a_tick_does_not_void_it() {
    let mut bench = journaled();
    let cx = bench.evaluation();
    let mut draft = Draft::new(&cx, Bounds::default(), &bench.cursors);
    for request in [&["INCR a"][..], &["INCR b", "GET a", "SADD c x"], &["INCR d", "SADD e x"]] {
        draft.begin_request();
        request.iter().for_each(|line| drop(draft.run(&statement(0, line)).unwrap()));
    }
    let (payload, projection) = draft.project();
    let later = hlc::from_ms(START_MS + 500);
    bench.run(&format!("journaltick 7 {later}"));
    let found = effects(&mut bench, |it| it.apply_entry(&payload.unwrap()));
    assert_eq!(found, "set a 1; set b 1, sadd c x; set d 1, sadd e x;");
    assert_eq!(bench.clock, projection.unwrap().clock);
    assert_eq!(head_of(&bench).newest.ms(), hlc::ms(later));
}

#[test]
fn the_seed_varies_the_timestamp_of_a_record_from_level_7_on() {
    for (level, counters) in [(6, [0, 1]), (7, [7232, 7297])] {
        let (mut bench, now) = (journaled(), hlc::from_ms(START_MS + 5));
        let stamp = Stamp { hlc: now, seed: 40_000 };
        let entry = RedisMachine::default().encode_at(level, stamp, &[client("INCR n")]);
        for counter in counters {
            bench.apply_entry(&entry).unwrap();
            assert_eq!(head_of(&bench).newest.timestamp, now + counter);
        }
    }
}

#[test]
fn lanes_survive_a_split_and_a_merge_and_are_paged_and_trimmed_as_one() {
    let mut bench = journaled();
    let [left, right] = [(0, 8000), (8000, 16384)].map(|(start, end)| SlotRange { start, end });
    reshape(&mut bench, RegionEvent::Split(left, right), left);
    for round in 0..20 {
        for (slots, key) in [(left, "b"), (right, "a"), (right, "a")] {
            Arc::make_mut(&mut bench.descriptor).slots = slots;
            let long = format!("SET {key} {}", "v".repeat(1 + round * 9000));
            bench.apply(vec![client(&long), client(&format!("DEL {key}"))]).unwrap();
        }
        bench.advance(2);
    }
    reshape(&mut bench, RegionEvent::Merge(left, right), SlotRange::ALL);
    let all = changes(&bench, Position::default(), usize::MAX);
    assert_eq!((all.len(), all[119].position), (120, head_of(&bench).newest));
    assert!(head_of(&bench).clock > all[119].position.timestamp);
    for weight in [0, 100_000] {
        assert!(changes(&bench, Position::default(), weight) == all);
    }
    let lanes =
        |bench: &Bench| Lanes::read(&bench.engine, SlotRange::ALL, head_of(bench).horizon).unwrap();
    let before = lanes(&bench).start_of_last(&bench.engine, 1_000_000).unwrap();
    bench.run(&format!("journaltrim 8 {before}"));
    assert!(lanes(&bench).bytes() > 5_000_000, "a trim of another generation");
    bench.run(&format!("journaltrim 7 {before}"));
    assert!((600_000..=1_000_000).contains(&lanes(&bench).bytes()));
    // The rows go with the next write-behind, which a consistency check must not notice.
    let undeleted = digest(&bench);
    bench.engine.drain().unwrap();
    assert_eq!(digest(&bench), undeleted);
    let kept = changes(&bench, Position::default(), 0);
    assert!(all.ends_with(&kept));
    assert_eq!(head_of(&bench).horizon, all[119 - kept.len()].position);
    bench.run("journalstop 7");
    bench.run("SET a 1");
    assert_eq!(bench.rows(Family::Expire).len(), 1);
}

#[test]
fn a_frozen_region_takes_no_tick_and_heads_that_disagree_merge_into_none() {
    let mut bench = Bench::new();
    let [left, right] = [(0, 8000), (8000, 16384)].map(|(start, end)| SlotRange { start, end });
    reshape(&mut bench, RegionEvent::Split(left, right), right);
    assert!(bench.rows(Family::Expire).is_empty());
    bench.run("journalstart 0 0 7");
    Arc::make_mut(&mut bench.descriptor).state = neokv_encoding::region::RegionState::Merging;
    let machine = RedisMachine::default();
    let tick =
        machine.encode_at(level::MAX, Stamp { hlc: 1, seed: 1 }, &[client("journaltick 7 9")]);
    assert_eq!(machine.apply(&mut bench.context(), &tick).unwrap(), [Outcome::Misrouted]);
    reshape(&mut bench, RegionEvent::Merge(left, right), SlotRange::ALL);
    assert_eq!((head_of(&bench).generation, head_of(&bench).is_on), (7, false));
}

#[test]
fn the_rank_index_of_a_hash_has_no_effects() {
    let mut bench = journaled();
    check(
        &mut bench,
        "HSET h a 1 b 2 c 3 => hset h a 1 b 2 c 3;
         HPEXPIREAT h 1800000000000 FIELDS 1 a => hpexpireat h 1800000000000 fields 1 a;
         ZBUILDINDEX h 2 4 10 =>
         HDEL h b => hdel h b;
         HPERSIST h FIELDS 1 a => hpersist h fields 1 a;
         HSET h d 4 => hset h d 4;
         COPY h g => hset g a 1 c 3 d 4;",
    );
    assert!(bench.view().open_any(&"g".into()).unwrap().unwrap().meta.has_rank_index());
}

#[test]
fn the_items_of_a_bloom_filter_are_divided_among_effects() {
    let mut bench = journaled();
    let line = format!("BF.INSERT f CAPACITY 9 items{} ITEMS", " a".repeat(4096));
    let found = effects(&mut bench, |bench| bench.run(&line));
    assert!(found.ends_with(" a a, bf.insert f CAPACITY 9 items ITEMS;"), "{found}");
}
