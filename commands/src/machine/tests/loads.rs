//! What the loads of a command bring into memory.

use neokv_engine::read_pool::Purpose;
use neokv_engine::{Engine, Options};
use neokv_raftstore::loader::Plan;

use crate::command::table;
use crate::machine::loads::{NOW, add_call};
use crate::testing::{Bench, words};

/// A store with large and small collections in files.
fn filled() -> Bench {
    let (mut bench, value) = (Bench::new(), "v".repeat(200));
    for at in 0..2000 {
        let lines = format!(
            "HSET hash f{at} {value},ZADD zset {at} m{at},RPUSH list {value},SET s{at} {value},\
             XADD stream {at}-1 f {value},SADD set m{at},HSET small{} f{} v",
            at / 10,
            at % 10
        );
        lines.split(',').for_each(|line| drop(bench.run(line)));
    }
    bench
}

/// Opens the store again, so that nothing is cached but the few blocks with the counts of keys.
/// Apply fetches those for every key of an entry that creates one.
fn reopen(bench: &mut Bench) {
    let (dir, other) = (bench.engine.dir().to_owned(), tempfile::tempdir().unwrap());
    bench.engine.flush().unwrap();
    bench.engine = Engine::open(other.path(), &Options::default()).unwrap();
    bench.engine = Engine::open(&dir, &Options { statistics: true, ..Options::default() }).unwrap();
    bench.view().key_count().unwrap();
}

/// Runs the loads of commands, and returns how many could run at once in each step.
fn load(bench: &Bench, lines: &str) -> Vec<usize> {
    let mut plan = Plan::new(&bench.engine, bench.now_ms, bench.level);
    for args in lines.split(',').map(words) {
        add_call(&mut plan, (bench.namespace, table::find(&args).unwrap().1, &args), NOW);
    }
    let (mut loads, mut steps) = (plan.into_loads(Purpose::Advance, None), Vec::new());
    while !loads.is_empty() {
        steps.push(loads.len());
        loads = loads.into_iter().flat_map(|load| load.run(&bench.engine)).collect();
    }
    steps
}

#[test]
fn after_its_loads_a_command_reads_no_file() {
    let mut bench = filled();
    for (line, reply) in [
        ("HSET hash f1 a f500 b f900 c f1300 d f1700 e f777 f new g", "1"),
        ("ZADD zset 5 m1500", "0"),
        ("ZREMRANGEBYSCORE zset 1000 1009", "10"),
        ("LREM small7 0 a", "WRONGTYPE"),
        ("LMOVE list other RIGHT LEFT", "vvv"),
        ("XDEL stream 1000-1", "1"),
        ("SMOVE set others m900", "1"),
        ("EXISTS s1 s2 none s3", "3"),
        ("SINTERCARD 1 others", "1"),
    ] {
        reopen(&mut bench);
        load(&bench, line);
        let before = bench.engine.stats().block_cache_misses;
        assert!(bench.run(line).contains(reply), "{line}");
        assert_eq!(bench.engine.stats().block_cache_misses, before, "{line}");
    }

    reopen(&mut bench);
    assert_eq!(load(&bench, "MGET s1 s2 s3"), [3]);
    assert_eq!(load(&bench, "MGET s1 s2 s3 s4"), [1]);
    assert!(load(&bench, "SET s1 new").is_empty());
    let fields: String = (20..40).map(|at| format!(" f{}", at * 50)).collect();
    let steps = load(&bench, &format!("HDEL hash{fields}"));
    assert!(matches!(steps[..], [1, 1, 8..=16]), "{steps:?}");
    let pipeline = "ZADD zset 1 m1,ZADD zset 1 m1,ZREM zset m2,ZREM zset m3,LPOP list,LPOP list";
    assert_eq!(load(&bench, pipeline)[..2], [2, 2], "each record once, then one run per key");
    assert_eq!(load(&bench, pipeline), [2, 2], "equal commands share a run");
    assert!(bench.run("HLEN hash").contains("2001"), "a dry run writes nothing");
}

#[test]
fn the_elements_of_a_new_collection_are_not_looked_up() {
    let mut bench = Bench::new();
    let [one, many] = ["HSET new a 1", "HSET new a 1 b 2 c 3 d 4"].map(|line| {
        reopen(&mut bench);
        load(&bench, line);
        bench.engine.stats().rows.misses
    });
    assert!(one > 0);
    assert_eq!(many, one);
}

#[test]
fn a_batch_of_new_keys_takes_one_load() {
    let lines = Vec::from_iter((0..200).map(|at| format!("SET new{at} value")));
    assert_eq!(load(&Bench::new(), &lines.join(",")), [1]);
}

/// How many commands of a request are tried on its own thread, while the pool is behind.
fn tried(bench: &Bench, lines: impl Iterator<Item = String>) -> usize {
    let mut plan = Plan::new(&bench.engine, bench.now_ms, bench.level);
    plan.tries_memory = true;
    let lookups = || bench.engine.stats().rows.hits + bench.engine.stats().rows.misses;
    let is_tried = |line: &String| {
        let (args, before) = (words(line), lookups());
        add_call(&mut plan, (bench.namespace, table::find(&args).unwrap().1, &args), NOW);
        lookups() > before
    };
    lines.filter(is_tried).count()
}

#[test]
fn a_bulk_load_leaves_its_look_ups_to_the_pool() {
    let mut bench = filled();
    assert_eq!(tried(&bench, (0..200).map(|at| format!("HSET hash f{at} cached"))), 200);
    assert_eq!(tried(&bench, (0..200).map(|at| format!("SET new{at} value"))), 16);
    reopen(&mut bench);
    assert_eq!(tried(&bench, (0..200).map(|at| format!("INCR s{at}"))), 1, "it waits anyway");
}
