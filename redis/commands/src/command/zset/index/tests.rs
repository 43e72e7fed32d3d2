//! The rank index: answers against a model, its invariants, and what queries and writes cost.

mod model;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicU64;

use bytes::Bytes;
use neokv_encoding::family::Family;
use neokv_encoding::key::SubkeyRef;
use neokv_encoding::rank::{self, IndexRows, Root, Shape};
use neokv_encoding::side::{self, Subkey};
use neokv_encoding::{hlc, level};
use neokv_engine::{Direction, KeyRange, Read, ReadBudget};
use neokv_raftstore::EvaluationContext;
use neokv_raftstore::Stamp;
use neokv_resp::Reply;

use crate::command::zset::{build_step, rows};
use crate::command::{Handler, table};
use crate::error::CommandError;
use crate::keyspace::{OpenKey, ScoreSpan, Scores, View};
use crate::machine::{Bounds, Draft, Statement};
use crate::testing::{Bench, words};

fn open(bench: &Bench, key: &str) -> Option<OpenKey> {
    bench.view().open(&Bytes::from(key.to_owned()), rows::TYPE).unwrap()
}

/// The side rows of a key's current version.
fn side_rows(bench: &Bench, key: &str) -> BTreeMap<Subkey, Bytes> {
    let Some(zset) = open(bench, key) else { return BTreeMap::new() };
    let range = KeyRange::prefix(&zset.key.subkey_prefix(side::version_of(zset.meta.version)));
    let mut cursor = bench.engine.cursor(Family::Subkey, range, Direction::Forward).unwrap();
    let mut rows = BTreeMap::new();
    while let Some((row, value)) = cursor.next().unwrap() {
        let subkey = Subkey::decode(SubkeyRef::decode(row).unwrap().subkey).unwrap();
        rows.insert(subkey, Bytes::copy_from_slice(value));
    }
    rows
}

struct Stored<'a>(BTreeMap<Subkey, Bytes>, Scores<'a>);

impl IndexRows for Stored<'_> {
    type Error = CommandError;

    fn side_row(&mut self, subkey: Subkey) -> Result<Option<Bytes>, CommandError> {
        Ok(self.0.remove(&subkey))
    }

    fn next_position(&mut self) -> Result<Option<Vec<u8>>, CommandError> {
        Ok(self.1.next_ref()?.map(|(score, member)| ScoreSpan::position(score, member)))
    }
}

/// The root of a key's index, after checking the index and that there are no other side rows.
fn checked_root(bench: &Bench, key: &str) -> Option<Root> {
    let (zset, rows) = (open(bench, key)?, side_rows(bench, key));
    assert_eq!(zset.meta.has_side_rows(), !rows.is_empty());
    let root = Root::decode(rows.get(&Subkey::RankRoot)?).unwrap();
    let scores = bench.view().by_score(&zset, &ScoreSpan::all(), Direction::Forward).unwrap();
    let mut stored = Stored(rows, scores);
    rank::check(&mut stored).unwrap();
    assert_eq!(stored.0, BTreeMap::new(), "rows have leaked");
    Some(root)
}

/// Adds members `m000000`, `m000001` and so on, with the scores that `score` gives their numbers.
fn fill(bench: &mut Bench, key: &str, size: u64, score: fn(u64) -> u64) {
    let members: String = (0..size).map(|n| format!(" {} m{n:06}", score(n))).collect();
    bench.run(&format!("ZADD {key}{members}"));
}

/// Builds an index as the server does, and returns the number of steps.
fn build(bench: &mut Bench, key: &'static str) -> usize {
    (1..).find(|_| bench.call(build_step(key.into())) == Reply::Integer(0)).unwrap()
}

fn read(view: View<'_>, line: &str) -> Reply {
    let args = words(line);
    let Handler::Read(handler, _) = table::find(&args).unwrap().1.handler else { panic!() };
    handler(&view, &args).unwrap()
}

/// The rows that a query reads. A look-up or a seek counts as 8.
fn rows_read(bench: &Bench, line: &str) -> u32 {
    bench.warm(|rows| drop(read(bench.view_over(rows), line)));
    let counted = bench.engine.budgeted_read(ReadBudget { rows: u32::MAX, bytes: usize::MAX });
    read(bench.view_over(&counted), line);
    counted.rows_read()
}

/// The scan that a query reports; 0 if it needs no index.
fn demand(bench: &Bench, line: &str) -> u64 {
    let scanned = AtomicU64::new(0);
    read(bench.view().reporting(&scanned), line);
    scanned.into_inner()
}

/// Every kind of read by rank, about member `n`. The members of `lex` have one score.
fn queries(n: u64) -> [String; 10] {
    [
        format!("ZRANK z m{n:06}"),
        format!("ZREVRANK z m{n:06}"),
        format!("ZCOUNT z 7 {n}"),
        format!("ZLEXCOUNT lex [m000007 [m{n:06}"),
        format!("ZRANGE z {n} {n}"),
        format!("ZREVRANGE z {n} {n}"),
        format!("ZRANGEBYSCORE z 7 +inf LIMIT {n} 1"),
        format!("ZREVRANGEBYSCORE z 1000000 7 LIMIT {n} 1"),
        format!("ZRANGEBYLEX lex [m000007 + LIMIT {n} 1"),
        format!("ZREVRANGEBYLEX lex + - LIMIT {n} 1"),
    ]
}

#[test]
fn ten_times_the_members_cost_about_the_same_rows() {
    let costs = [2000, 20_000].map(|size| {
        let mut bench = Bench::with_rows();
        fill(&mut bench, "z", size, |n| n);
        fill(&mut bench, "lex", size, |_| 0);
        let middle = queries(size / 2);
        let answers = middle.each_ref().map(|line| bench.run(line));
        for line in &middle {
            assert!(u64::from(rows_read(&bench, line)) > size / 3, "{line} scans");
            assert!(demand(&bench, line) > size / 3, "{line} asks for an index");
        }
        assert_eq!(
            [build(&mut bench, "z"), build(&mut bench, "lex")],
            [usize::try_from(size).unwrap() / 8192 + 1; 2]
        );
        assert_eq!(middle.each_ref().map(|line| bench.run(line)), answers);
        assert!(middle.iter().all(|line| demand(&bench, line) == 0));
        let mut worst = [0; 10];
        for n in size / 2..size / 2 + Shape::DEFAULT.max_run() {
            for (worst, line) in worst.iter_mut().zip(queries(n)) {
                *worst = rows_read(&bench, &line).max(*worst);
            }
        }
        worst
    });
    for ((small, large), line) in costs[0].into_iter().zip(costs[1]).zip(queries(0)) {
        assert!(large <= small + 24 && large <= 160, "{line}: {small} and {large} rows");
    }
}

#[test]
fn queues_and_short_scans_ask_for_no_index() {
    let mut bench = Bench::with_rows();
    fill(&mut bench, "z", 2000, |n| n);
    for line in [
        "ZRANGE z 0 0",
        "ZRANGE z 0 -1",
        "ZRANGE z -10 -1",
        "ZRANGEBYSCORE z -inf 1500 LIMIT 0 1000",
        "ZRANGEBYSCORE z 1 5 LIMIT 100000 1",
        "ZCOUNT z -inf +inf",
        "ZCOUNT z 1000 1100",
        "ZRANK z m001990",
        "ZRANDMEMBER z 100",
    ] {
        assert_eq!(demand(&bench, line), 0, "{line}");
    }
    for line in ["ZPOPMIN z 300", "ZREMRANGEBYRANK z 0 -1401", "ZRANGESTORE top z 0 999 REV"] {
        bench.run(line);
    }
    assert_eq!(checked_root(&bench, "z"), None);
}

#[test]
fn a_write_that_scans_far_builds_the_index_from_its_level_on() {
    for (line, reply) in [("ZREMRANGEBYRANK z 500 501", "2"), ("ZRANGESTORE d z 500 501", "2")] {
        for level in [level::RANK_INDEX - 1, level::RANK_INDEX] {
            let mut bench = Bench::with_rows();
            bench.level = level;
            fill(&mut bench, "z", 1000, |n| n);
            assert_eq!(bench.run(line), reply);
            assert_eq!(checked_root(&bench, "z").is_some(), level == level::RANK_INDEX, "{line}");
        }
    }
}

#[test]
fn an_entry_of_an_earlier_level_maintains_an_index() {
    let mut bench = Bench::with_rows();
    fill(&mut bench, "z", 200, |n| n);
    build(&mut bench, "z");
    bench.level = level::RANK_INDEX - 1;
    bench.check(&[("ZADD z -1 first", "1"), ("ZRANK z m000100", "101")]);
    assert_eq!(checked_root(&bench, "z").unwrap().node.members(), 201);
}

#[test]
fn a_step_for_something_else_changes_nothing() {
    let mut bench = Bench::with_rows();
    bench.check(&[("SET s v", "OK"), ("ZADD z 1 a", "1"), ("ZBUILDINDEX none 4 4 9", "0")]);
    assert!(bench.run("ZBUILDINDEX s 4 4 9").starts_with("WRONGTYPE"));
    for shape in ["1 4", "4 3", "65536 4", "-1 4"] {
        assert!(bench.run(&format!("ZBUILDINDEX z {shape} 9")).starts_with("ERR"), "{shape}");
    }
    assert_eq!(checked_root(&bench, "z"), None);
}

#[test]
fn the_index_follows_the_size_of_a_queue_and_not_its_history() {
    let mut bench = Bench::with_rows();
    fill(&mut bench, "z", 100, |n| n);
    bench.run("ZBUILDINDEX z 4 4 1000");
    for round in 1..=40 {
        let members: String =
            (0..50).map(|n| format!(" {} j{round}.{n}", round * 100 + n)).collect();
        bench.run(&format!("ZADD z{members}"));
        bench.run("ZPOPMIN z 50");
        assert!(checked_root(&bench, "z").unwrap().node.height <= 4);
        assert!(side_rows(&bench, "z").len() <= 50);
    }
    bench.run("ZPOPMIN z 99");
    assert_eq!(checked_root(&bench, "z").unwrap().node.entries.len(), 1);
}

#[test]
fn long_members_keep_nodes_small_and_ranks_fast() {
    let mut bench = Bench::with_rows();
    let long = "x".repeat(5000);
    let members = |name: &dyn Fn(u32) -> String| -> String {
        (0..1000).map(|n| format!(" 0 {}", name(n))).collect()
    };
    bench.run(&format!("ZADD early{}", members(&|n| format!("{n:04}{long}"))));
    bench.run(&format!("ZADD late{}", members(&|n| format!("{long}{n:04}"))));
    assert_eq!([build(&mut bench, "early"), build(&mut bench, "late")], [3, 3], "bytes count too");
    let bytes = |key| side_rows(&bench, key).values().map(Bytes::len).sum::<usize>();
    assert!(bytes("early") < 1000, "members that differ early are not copied");
    assert!(bytes("late") < 1000 * long.len() / 40, "at most one member of each run is");
    assert!(checked_root(&bench, "late").unwrap().encode().len() < 2000);
    let line = format!("ZRANK late {long}0500");
    assert!(rows_read(&bench, &line) < 160);
    assert_eq!(bench.run(&line), "500");
}

#[test]
fn copies_keep_the_index_and_new_versions_drop_it() {
    let mut bench = Bench::with_rows();
    fill(&mut bench, "z", 1500, |n| n);
    let usage = |bench: &mut Bench| bench.run("MEMORY USAGE z SAMPLES 0").parse::<usize>().unwrap();
    let without = usage(&mut bench);
    bench.run("ZBUILDINDEX z 8 8 1000");
    let (rows, prefix) = (side_rows(&bench, "z"), open(&bench, "z").unwrap().prefix_len());
    let bytes = rows.iter().map(|(key, value)| prefix + key.encode().len() + value.len());
    assert_eq!(usage(&mut bench), without + bytes.sum::<usize>());
    bench.check(&[("EXPIRE z 100", "1"), ("COPY z a", "1"), ("RENAME a b", "OK")]);
    bench.check(&[("COPY b c", "1"), ("MOVE c 1", "1")]);
    assert!(checked_root(&bench, "b").is_some() && side_rows(&bench, "b") == rows);
    bench.namespace = 1 << 24;
    assert!(checked_root(&bench, "c").is_some());
    bench.namespace = 0;
    bench.check(&[("ZREMRANGEBYRANK b 0 1199", "1200"), ("ZUNIONSTORE z 1 z", "1500")]);
    assert_eq!([checked_root(&bench, "b"), checked_root(&bench, "z")], [None, None]);
}

#[test]
fn restored_and_geospatial_members_are_counted() {
    let mut bench = Bench::with_rows();
    fill(&mut bench, "z", 50, |n| n);
    bench.check(&[("ZBUILDINDEX z 4 4 1000", "0"), ("ZADD more 7 a 8 b", "2")]);
    let Reply::Bulk(payload) = bench.call(words("DUMP more")) else { panic!() };
    let restore = [words("RESTORE z 0"), vec![payload], words("APPEND 50")].concat();
    assert_eq!(bench.call(restore), Reply::Ok);
    bench.check(&[("GEOADD z 13 38 palermo", "1"), ("ZRANK z palermo", "52")]);
    assert_eq!(checked_root(&bench, "z").unwrap().node.members(), 53);
}

#[test]
fn an_evaluation_sees_its_own_counts_and_a_step_is_no_change() {
    let mut bench = Bench::with_rows();
    fill(&mut bench, "z", 1000, |n| n);
    let cx = EvaluationContext {
        engine: bench.engine.clone(),
        descriptor: bench.descriptor.clone(),
        term: 1,
        clock: bench.clock,
        stamp: Stamp { hlc: hlc::from_ms(bench.now_ms).max(bench.clock), seed: 1 },
        level: bench.level,
    };
    let scanned = AtomicU64::new(0);
    let mut draft = Draft::new(&cx, Bounds::default(), &bench.cursors).reporting(&scanned);
    let statement = |line: &str| {
        let args = words(line);
        Statement { namespace: 0, command: table::find(&args).unwrap().1, args }
    };
    let start = draft.mark();
    draft.run(&statement("ZRANK z m000500")).unwrap();
    draft.run(&statement("ZBUILDINDEX z 4 4 9999")).unwrap();
    assert!(draft.changes_since(start).is_empty() && draft.signals_since(start).is_empty());
    for (line, expected) in [
        ("ZADD z -1 a -2 b -3 c -4 d -5 e", Reply::Integer(5)),
        ("ZREMRANGEBYRANK z 300 309", Reply::Integer(10)),
        ("ZRANK z m000500", Reply::Integer(495)),
        ("ZRANGEBYSCORE z 1 5 LIMIT 500 1", Reply::Array(Vec::new())),
    ] {
        assert_eq!(draft.run(&statement(line)).unwrap(), expected, "{line}");
    }
    let entry = draft.finish().unwrap();
    bench.apply_entry(&entry).unwrap();
    assert_eq!(checked_root(&bench, "z").unwrap().node.members(), 995);
    assert_eq!(scanned.into_inner(), 998);
}

#[test]
fn random_members_are_drawn_by_rank() {
    let mut bench = Bench::with_rows();
    // Half of the members share a prefix, which a draw by name would miss too often.
    let name = |n| if n % 2 == 0 { format!("zz:{n}") } else { format!("{n:x}") };
    bench.run(&format!(
        "ZADD z{}",
        (0..2000).map(|n| format!(" {n} {}", name(n))).collect::<String>()
    ));
    build(&mut bench, "z");
    let heavy = (0..400).filter(|_| bench.run("ZRANDMEMBER z").starts_with("\"zz")).count();
    assert!((160..240).contains(&heavy), "{heavy}");
    for (count, distinct) in [(31, 31..32), (-31, 25..32)] {
        let reply = bench.call(words(&format!("ZRANDMEMBER z {count} WITHSCORES")));
        let Reply::Pairs(pairs) = reply else { panic!("{reply:?}") };
        assert_eq!(pairs.len(), 31);
        let members: BTreeSet<Bytes> = pairs
            .into_iter()
            .map(|pair| match pair {
                (Reply::Bulk(member), Reply::Double(score)) => {
                    assert_eq!(member, name(score.to_string().parse().unwrap()));
                    member
                }
                other => panic!("{other:?}"),
            })
            .collect();
        assert!(distinct.contains(&members.len()));
    }
}

#[test]
fn a_corrupt_index_is_an_error() {
    let mut bench = Bench::with_rows();
    fill(&mut bench, "z", 100, |n| n);
    bench.run("ZBUILDINDEX z 4 4 1000");
    let (zset, root) = (open(&bench, "z").unwrap(), checked_root(&bench, "z").unwrap());
    let child = Subkey::RankNode(root.node.entries[0].child).encode();
    let row = zset.key.subkey(side::version_of(zset.meta.version), &child);
    // The first of these leads in a circle.
    for value in [root.node.encode(), vec![0]] {
        bench.put(Family::Subkey, &row, value);
        let reply = bench.run("ZRANK z m000001");
        assert!(reply.starts_with("ERR"), "{reply}");
        assert!(bench.try_write("ZREM z m000001").is_err());
    }
}
