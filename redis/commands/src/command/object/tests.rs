//! OBJECT and MEMORY.

use super::*;
use crate::testing::Bench;

#[test]
fn encodings_change_where_those_of_redis_do() {
    let numbers = |count: u32| (0..count).map(|n| format!(" {n} {n}")).collect::<String>();
    let mut bench = Bench::new();
    for (write, expected) in [
        ("SET k -12".to_owned(), "int"),
        ("SET k 012".to_owned(), "embstr"),
        (format!("SET k {}", "x".repeat(45)), "raw"),
        ("SETRANGE k 30000 x".to_owned(), "raw"),
        ("RPUSH k a".to_owned(), "quicklist"),
        (format!("HSET k{}", numbers(512)), "listpack"),
        (format!("HSET k{}", numbers(513)), "hashtable"),
        (format!("HSET k f {}", "x".repeat(65)), "hashtable"),
        (format!("SADD k{}", numbers(512)), "intset"),
        (format!("SADD k{}", numbers(513)), "hashtable"),
        ("SADD k 1 a".to_owned(), "hashtable"),
        (format!("ZADD k{}", numbers(128)), "listpack"),
        (format!("ZADD k{}", numbers(129)), "skiplist"),
    ] {
        bench.run(&write);
        bench.check(&[("OBJECT ENCODING k", &format!("{expected:?}")), ("DEL k", "1")]);
    }
}

#[test]
fn what_is_not_tracked_is_not_made_up() {
    let mut bench = Bench::new();
    for word in ["ENCODING", "FREQ", "IDLETIME", "REFCOUNT"] {
        assert_eq!(bench.run(&format!("OBJECT {word} k")), "nil");
        assert!(bench.run("OBJECT HELP").contains(word));
    }
    bench.check(&[
        ("SET k v", "OK"),
        ("OBJECT FREQ k", NO_FREQUENCY),
        ("OBJECT IDLETIME k", NO_IDLE_TIME),
        ("OBJECT REFCOUNT k", "1"),
    ]);
    assert!(bench.run("MEMORY HELP").contains("USAGE"));
}

#[test]
fn usage_is_the_size_of_the_rows() {
    let mut bench = Bench::new();
    let members: String = (10..60).map(|n| format!(" {n} m{n}")).collect();
    bench.check(&[
        ("MEMORY USAGE k", "nil"),
        ("MEMORY USAGE k SAMPLES -1", "ERR syntax error"),
        ("MEMORY USAGE k SAMPLES", "ERR syntax error"),
        (&format!("ZADD k{members}"), "50"),
        ("EXPIRE k 100", "1"),
    ]);
    let stored = |bench: &Bench| {
        let families = [Family::Metadata, Family::Subkey, Family::ZsetScore, Family::Expire];
        let rows = families.into_iter().flat_map(|family| bench.rows(family));
        rows.map(|(row, value)| row.len() + value.len()).sum::<usize>().to_string()
    };
    assert_eq!(bench.run("MEMORY USAGE k"), stored(&bench));
    bench.run(&format!("ZADD k 99 {}", "z".repeat(1000)));
    assert_ne!(bench.run("MEMORY USAGE k"), stored(&bench));
    assert_eq!(bench.run("MEMORY USAGE k SAMPLES 1 SAMPLES 0"), stored(&bench));
}
