use neokv_encoding::key::UserKey;
use neokv_encoding::metadata::Weight;
use neokv_encoding::spanning::TransactionId;

use super::*;
use crate::command::spanning::Step;
use crate::testing::Bench;

fn record(bench: &Bench, key: &'static str) -> Vec<u8> {
    let row = UserKey::new(0, key.into()).metadata();
    bench.engine.get(Family::Metadata, &row).unwrap().unwrap().to_vec()
}

/// The command that evicts a key as it is now.
fn eviction(bench: &Bench, key: &'static str) -> String {
    format!("EVICT {key} {}", spelled(&record(bench, key)))
}

#[test]
fn a_key_is_evicted_only_as_the_leader_saw_it() {
    let mut bench = Bench::new();
    for change in ["SET k other KEEPTTL", "SET k v", "PERSIST k", "EXPIRE k 5", "APPEND k x"] {
        bench.run("SET k v EX 100");
        let stale = eviction(&bench, "k");
        bench.run(change);
        bench.check(&[(&stale, "0"), ("EXISTS k", "1")]);
        let current = eviction(&bench, "k");
        bench.check(&[(&current, "1"), ("EXISTS k", "0"), (&current, "0")]);
    }
}

#[test]
fn a_collection_that_was_created_again_is_not_evicted() {
    let mut bench = Bench::with_rows();
    bench.run("SADD s a");
    let stale = eviction(&bench, "s");
    bench.check(&[("DEL s", "1"), ("SADD s a", "1"), (&stale, "0"), ("SCARD s", "1")]);
}

#[test]
fn a_locked_key_is_left_alone() {
    let mut bench = Bench::new();
    // Locks are in the family of the expiry index.
    bench.has_stale_expiries = true;
    bench.run("SET k v");
    let line = eviction(&bench, "k");
    let id = TransactionId { age_us: 1, coordinator: 1, number: 1, home: 0 };
    let rows = vec![UserKey::new(0, "k".into()).metadata().into()];
    bench.call(Step::Lock(rows.clone()).words(id));
    bench.check(&[(&line, "0")]);
    bench.call(Step::Release(rows).words(id));
    bench.check(&[(&line, "1")]);
}

#[test]
fn an_eviction_has_the_event_of_redis_and_needs_its_level() {
    let mut bench = Bench::new();
    bench.run("SET k v");
    let line = eviction(&bench, "k");
    assert_eq!(bench.events("EVICT k 0"), "");
    assert_eq!(bench.events(&line), "evicted k");
    bench.level = EVICTION - 1;
    assert!(bench.try_write(&line).is_err());
}

#[test]
fn a_record_weighs_what_its_user_has_stored() {
    let mut bench = Bench::new();
    for (line, bytes) in [
        ("SET k hello", 5),
        ("SETRANGE k 99999 x", 100_000),
        ("HSET k field value f v", 12),
        ("SADD k a bc", 3),
        ("RPUSH k a bc", 3),
        ("ZADD k 1 abc", 11),
    ] {
        bench.run("DEL k");
        bench.run(line);
        assert_eq!(Weight::of(&record(&bench, "k")), Ok(Weight::Bytes(bytes)), "{line}");
    }
}
