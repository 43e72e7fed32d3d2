//! What the loads of a command bring into memory.

use neokv_encoding::family::Family;
use neokv_engine::read_pool::Purpose;
use neokv_engine::{Direction, Engine, KeyRange, Options};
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
pub(super) fn reopen(bench: &mut Bench) {
    reopen_with(bench, Options::default());
}

fn reopen_with(bench: &mut Bench, options: Options) {
    let (dir, other) = (bench.engine.dir().to_owned(), tempfile::tempdir().unwrap());
    bench.engine.flush().unwrap();
    bench.engine = Engine::open(other.path(), &Options::default()).unwrap();
    bench.engine = Engine::open(&dir, &Options { statistics: true, ..options }).unwrap();
    crate::keyspace::lock_index::LockIndex::of(&bench.engine).unwrap();
    // A compaction would count as misses.
    bench.engine.wait_for_background_work().unwrap();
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
    let pipeline = "ZADD zset 1 m1,ZADD zset 1 m1,ZREM zset m2,ZREM zset m3,LPOP list,LPOP list";
    assert_eq!(load(&bench, pipeline)[..2], [2, 2], "each record once, then one run per key");
    assert_eq!(load(&bench, pipeline), [2, 2], "equal commands share a run");
    assert!(bench.run("HLEN hash").contains("2001"), "a load writes nothing");
}

/// A call of each write that has keys, and of reads that need a part of a key.
const CALLS: &str = "\
    HSET hash f5 a,HMSET hash f600 a,HSETNX hash f700 a,HINCRBY hash n 1,HINCRBYFLOAT hash n 1,\
    HDEL hash f800,HEXPIRE hash 9999 FIELDS 1 f10,HPEXPIRE hash 9999999 FIELDS 1 f1000,\
    HEXPIREAT hash 9999999999 FIELDS 1 f30,HPEXPIREAT hash 9999999999999 FIELDS 1 f40,\
    HPERSIST hash FIELDS 1 f10,HGETEX hash EX 9999 FIELDS 1 f50,HGETDEL hash FIELDS 1 f30,\
    HSETEX hash EX 9999 FIELDS 2 f60 a f900 b,HMGET hash f70 f1900,HGETALL small3,\
    SADD set m5,SREM set m1500,SMOVE set few m900,SPOP few,SINTERSTORE out set few,\
    SDIFFSTORE out few set,SUNIONSTORE out few set,SORT few ALPHA STORE out,\
    LPUSH list a,RPUSH list b,LPUSHX list c,RPUSHX list d,LINSERT list AFTER a e,LREM list -1 b,\
    LPOP list 100,RPOP list,LMOVE list out RIGHT LEFT,RPOPLPUSH list out,LSET list 900 a,\
    LMPOP 2 none list RIGHT COUNT 100,BLPOP list 0,BRPOP list 0,BLMOVE list out LEFT LEFT 0,\
    BRPOPLPUSH list out 0,BLMPOP 0 1 list LEFT,LINDEX list 700,LRANGE list 500 600,\
    LTRIM list 800 900,ZRANGESTORE top zset 900 950,ZADD zset CH 5 m1500,ZINCRBY zset 900 m20,\
    ZREM zset m700,ZPOPMIN zset 3,ZPOPMAX zset,ZMPOP 1 zset MAX COUNT 3,BZPOPMIN zset 0,\
    BZPOPMAX zset 0,BZMPOP 0 1 zset MIN,ZREMRANGEBYRANK zset 600 603,ZREMRANGEBYLEX top - [m905,\
    ZREMRANGEBYSCORE zset 1200 1203,ZREVRANGEBYSCORE zset 1300 1250,ZUNIONSTORE out 1 top,\
    ZINTERSTORE out 2 zset top,ZDIFFSTORE out 2 top zset,GEOADD geo 1 1 a,GEOADD geo 1 2 a,\
    GEOSEARCHSTORE out geo FROMMEMBER a BYRADIUS 1 km,GEORADIUS geo 1 2 1 km,\
    GEORADIUSBYMEMBER geo a 1 km,XADD stream MAXLEN 1900 * f v,XTRIM stream MINID 200,\
    XDEL stream 900-1,XDELEX stream IDS 1 1200-1,XSETID stream 9999999999999,\
    XGROUP CREATE stream g 0,XGROUP SETID stream g 500,XGROUP CREATECONSUMER stream g c,\
    XREADGROUP GROUP g c COUNT 90 STREAMS stream >,XREADGROUP GROUP g c STREAMS stream 0,\
    XACK stream g 500-1,XACKDEL stream g IDS 1 520-1,XCLAIM stream g d 0 550-1,\
    XAUTOCLAIM stream g d 0 560,XGROUP DELCONSUMER stream g c,XGROUP DESTROY stream g,\
    XRANGE stream 700 750,XREVRANGE stream 1500 - COUNT 50,XREAD COUNT 50 STREAMS stream 1600,\
    APPEND long a,SETRANGE long 90000 a,SETBIT long 900000 1,BITFIELD long INCRBY u8 #50000 1,\
    GETRANGE long 70000 99000,BITOP NOT out long,GETEX long,DELIFEQ long a,DELEX long IFEQ a,\
    GETSET out a,COPY long copy,SET copy a GET,GETDEL long,SETNX s1 a,SETEX s2 9999 a,\
    PSETEX s3 9999999 a,MSET s4 a n 1,MSETNX s5 a,MSETEX 1 s6 a,INCR n,DECR n,INCRBY n 1,\
    DECRBY n 1,INCRBYFLOAT n 1,PFADD sketch a,PFMERGE merged sketch,RENAME top moved,\
    RENAMENX small4 new,EXPIRE set 9999,PEXPIRE set 9999999,EXPIREAT set 9999999999,\
    PEXPIREAT set 9999999999999,PERSIST set,DEL set,UNLINK small5,\
    IMPORTAPPLY s4 a b 0 0 3 HDEL hash f1234,JSON.SET doc $.n 1,JSON.MSET doc $.n 2,\
    JSON.MERGE doc $.n 3,JSON.NUMINCRBY doc $.n 1,JSON.NUMMULTBY doc $.n 2,JSON.CLEAR doc $.n,\
    JSON.STRAPPEND doc $.none '\"\"',JSON.TOGGLE doc $.n,JSON.ARRAPPEND doc $.a 1,\
    JSON.ARRINSERT doc $.a 0 1,JSON.ARRPOP doc $.a,JSON.ARRTRIM doc $.a 0 0,JSON.DEL doc $.n,\
    JSON.FORGET doc $.a,BF.RESERVE bf2 0.1 9,BF.ADD bf a,BF.MADD bf b c,BF.INSERT bf ITEMS d,\
    BF.EXISTS bf a,BF.MEXISTS bf b e,BF.CARD bf,BF.INFO bf";

#[test]
fn the_trial_run_of_each_command_loads_the_rows_that_it_reads() {
    let (mut bench, long) = (filled(), "v".repeat(150_000));
    bench.run(&format!("SET long {long}"));
    bench.run(&format!(r#"JSON.SET doc $ '{{"n":0,"long":"{long}","a":[]}}'"#));
    bench.run("BF.INSERT bf CAPACITY 100000 ITEMS x y z");
    // This builds the rank index.
    bench.run("ZRANGESTORE top zset 900 950");
    bench.run("SADD few m1 m300 m1200 m1999");
    let mut wrong = Vec::new();
    for line in CALLS.split(',') {
        // The row cache would read ahead when it sees a scan for the second time.
        reopen_with(&mut bench, Options { row_bytes: 0, ..Options::default() });
        load(&bench, line);
        let before = bench.engine.stats().block_cache_misses;
        let reply = bench.run(line);
        let is_error = ["ERR", "WRONGTYPE", "NOGROUP"].iter().any(|it| reply.contains(it));
        if is_error || bench.engine.stats().block_cache_misses != before {
            wrong.push(format!("{line}: {reply:.60}"));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");

    let called = Vec::from_iter(CALLS.split(',').map(|it| table::find(&words(it)).unwrap().1.name));
    let writes = table::for_clients().filter(|it| it.is_write() && !it.keys.is_empty());
    let others = Vec::from_iter(writes.map(|it| it.name).filter(|it| !called.contains(it)));
    assert_eq!(others, ["restore", "move"], "these read as SET and RENAME do");
}

#[test]
fn a_trial_run_takes_a_key_of_any_type() {
    let (mut bench, keys) = (filled(), ["hash", "set", "list", "zset", "stream", "long"]);
    bench.run(&format!("SET long {}", "v".repeat(150_000)));
    for (line, key) in CALLS.split(',').flat_map(|line| keys.map(|key| (line, key))) {
        let words = line.split(' ').map(|word| if keys.contains(&word) { key } else { word });
        assert!(load(&bench, &Vec::from_iter(words).join(" ")).len() <= 4, "{line} on {key}");
    }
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
    let mut bench = Bench::new();
    assert_eq!(load(&bench, &lines.join(",")), [0; 0], "the filters know that they are absent");
    bench.run("SET old value");
    reopen(&mut bench);
    assert_eq!(load(&bench, &lines.join(",")), [1]);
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
    // Otherwise the timer of write-behind would decide what is in files.
    reopen(&mut bench);
    (0..200).for_each(|at| drop(load(&bench, &format!("HSET hash f{at} v"))));
    bench.warm(|read| {
        // A look-up of a new key may need any block. A scan leaves the row cache alone.
        for family in [Family::Metadata, Family::Subkey, Family::SlotStats] {
            let mut rows = read.cursor(family, KeyRange::all(), Direction::Forward).unwrap();
            while rows.next().unwrap().is_some() {}
        }
    });
    assert_eq!(tried(&bench, (0..200).map(|at| format!("HSET hash f{at} cached"))), 200);
    assert_eq!(tried(&bench, (0..300).map(|_| "HSET hash f1 cached".into())), 256);
    assert_eq!(tried(&bench, (0..200).map(|at| format!("SET new{at} value"))), 16);
    reopen(&mut bench);
    assert_eq!(tried(&bench, (0..200).map(|at| format!("INCR s{at}"))), 1, "it waits anyway");
}
