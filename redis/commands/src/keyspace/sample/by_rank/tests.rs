//! Draws by rank: that they are fair, and that the index of a set or hash follows every write.

use std::collections::BTreeSet;
use std::sync::atomic::AtomicU64;

use fastrand::Rng;
use neokv_encoding::level;
use neokv_engine::ReadBudget;
use neokv_raftstore::SplitMix64;
use neokv_resp::Reply;

use super::*;
use crate::command::zset::build_step;
use crate::keyspace::sample::pick_one;
use crate::machine::{ExpiredKey, LogCommand};
use crate::testing::Bench;

fn open(bench: &Bench, kind: KeyType) -> Option<OpenKey> {
    bench.view().open_visible(&Bytes::from_static(b"k"), kind).unwrap()
}

fn build(bench: &mut Bench) {
    while bench.call(build_step("k".into())) != Reply::Integer(0) {}
}

/// 19,000 members `user:N` and 1,000 scattered ones. `add` is the command, with `@` for a member.
fn lopsided(command: &str, add: &str) -> Bench {
    let mut random = Rng::with_seed(1);
    let scattered = (0..1000).map(|_| format!("{:032x}", random.u128(..)));
    let members = (0..19_000).map(|number| format!("user:{number}")).chain(scattered);
    let words: Vec<String> = members.map(|member| add.replace('@', &member)).collect();
    let mut bench = Bench::with_rows();
    assert_eq!(bench.run(&format!("{command} k {}", words.join(" "))), "20000");
    bench
}

/// Asserts that the scattered members win 5% of some draws, within four standard deviations.
#[track_caller]
fn assert_fair(bench: &mut Bench, line: &str, draws: u32) {
    let wins = (0..draws).filter(|_| !bench.run(line).contains("user:")).count();
    let expected = f64::from(draws) * 0.05;
    let is_fair = (wins as f64 - expected).abs() < 4.0 * expected.sqrt();
    assert!(is_fair, "{line}: {wins} of {draws}, where {expected} would be fair");
}

#[test]
fn a_thousand_among_twenty_thousand_win_five_percent() {
    for (command, add, draw) in [
        ("SADD", "@", "SRANDMEMBER"),
        ("HSET", "@ v", "HRANDFIELD"),
        ("ZADD", "1 @", "ZRANDMEMBER"),
    ] {
        let mut bench = lopsided(command, add);
        assert_fair(&mut bench, &format!("{draw} k"), 200);
        build(&mut bench);
        for count in ["", "1", "-1"] {
            assert_fair(&mut bench, &format!("{draw} k {count}"), 2000);
        }
    }
    for line in ["SPOP k", "SPOP k 1"] {
        assert_fair(&mut lopsided("SADD", "@"), line, 2000);
    }
}

#[test]
fn a_long_scan_asks_for_an_index_that_makes_draws_cheap() {
    let mut bench = lopsided("SADD", "@");
    let cost = |bench: &Bench| {
        let set = open(bench, KeyType::Set).unwrap();
        let demand = AtomicU64::new(0);
        let draw = |view: View<'_>| pick_one(&view, &set, &mut SplitMix64::new(1)).unwrap();
        bench.warm(|rows| drop(draw(bench.view_over(rows))));
        let counted = bench.engine.budgeted_read(ReadBudget { rows: u32::MAX, bytes: usize::MAX });
        draw(bench.view_over(&counted).reporting(&demand));
        (counted.rows_read(), demand.into_inner())
    };
    let (rows, demand) = cost(&bench);
    assert!(rows > 1000 && demand > 1000, "{rows} rows, {demand} reported");
    // A write builds the index itself.
    bench.run("SPOP k");
    let (rows, demand) = cost(&bench);
    assert!(rows < 128 && demand == 0, "{rows} rows, {demand} reported");
}

#[test]
fn sets_and_hashes_get_no_index_below_their_level() {
    let mut bench = lopsided("SADD", "@");
    bench.level = level::UNIFORM_DRAWS - 1;
    bench.run("SPOP k");
    assert!(bench.run("ZBUILDINDEX k 64 48 100").starts_with("WRONGTYPE"));
    assert!(!open(&bench, KeyType::Set).unwrap().meta.has_rank_index());
}

/// Asserts that every rank, alone and with the others, leads to the element that a scan finds.
fn assert_ranks_agree(bench: &Bench, kind: KeyType, random: &mut Rng) {
    let Some(key) = open(bench, kind) else { return };
    let view = bench.view();
    let mut rows = view.parts(&key, Direction::Forward).unwrap();
    let mut shared = Finder::new(&view, &key).unwrap();
    for rank in 0..key.size() {
        let expected = rows.next().unwrap();
        assert!(expected.is_some());
        if random.u8(..4) == 0 {
            assert_eq!(Finder::new(&view, &key).unwrap().find(rank).unwrap(), expected);
            assert_eq!(shared.find(rank).unwrap(), expected);
        }
    }
    assert_eq!(rows.next().unwrap(), None);
}

#[test]
fn the_index_follows_every_write() {
    let set =
        ["SADD k @ @ @", "SADD k @ @", "SREM k @ @", "SPOP k", "SMOVE k {k}2 @", "SMOVE {k}2 k @"];
    let hash = [
        "HSET k @ v @ v @ v",
        "HSETNX k @ v",
        "HINCRBY k @ 1",
        "HDEL k @ @",
        "HGETDEL k FIELDS 1 @",
        "HPEXPIRE k 3 FIELDS 2 @ @",
        "HSETEX k PX 2 FIELDS 1 @ v",
        "HPERSIST k FIELDS 1 @",
    ];
    for (kind, writes) in [(KeyType::Set, &set[..]), (KeyType::Hash, &hash[..])] {
        let mut bench = Bench::with_rows();
        let mut random = Rng::with_seed(7);
        let mut seen = BTreeSet::new();
        for round in 0..900 {
            let mut line = writes[random.usize(..writes.len())].to_owned();
            while line.contains('@') {
                // Some members share more bytes than a node stores of a separator.
                let member = format!("{}{}", "x".repeat(60 * random.usize(..2)), random.u8(..120));
                line = line.replacen('@', &member, 1);
            }
            bench.run(&line);
            if round > 150 && round % 10 == 0 {
                bench.run("ZBUILDINDEX k 3 4 8");
                bench.run("ZBUILDINDEX {k}2 3 4 8");
            }
            if round % 100 == 0 {
                bench.run("RENAME k {k}3");
                bench.run("RENAME {k}3 k");
            }
            bench.advance(1);
            if round % 40 == 0 {
                let expire_ms = bench.view().record(&"k".into()).unwrap();
                let expire_ms = expire_ms.map_or(0, |record| record.deadlines().purge_ms());
                let keys = vec![ExpiredKey { key: "k".into(), expire_ms }];
                bench.apply(vec![LogCommand::Purge { namespace: 0, keys }]).unwrap();
            }
            assert_ranks_agree(&bench, kind, &mut random);
            let Some(key) = open(&bench, kind) else { continue };
            let view = bench.view();
            let finder = Finder::new(&view, &key).unwrap();
            seen.insert((finder.index.is_some(), !finder.expired.is_empty()));
        }
        assert!(seen.contains(&(true, kind == KeyType::Hash)), "{kind:?}: {seen:?}");
    }
}
