//! The steps in one Region, also when they come late or twice.

use std::sync::Arc;

use bytes::Bytes;
use neokv_encoding::family::Family;
use neokv_encoding::hlc;
use neokv_encoding::journal::EffectWriter;
use neokv_encoding::key::UserKey;
use neokv_encoding::metadata::{KeyRecord, KeyType};
use neokv_encoding::slot::SlotRange;
use neokv_encoding::spanning::{Change, TransactionId, Writes, region_lock};
use neokv_resp::Reply;

use super::{Journaled, Step};
use crate::error::CommandError;
use crate::keyspace::journal;
use crate::testing::{Bench, START_MS};

const ONE: TransactionId = TransactionId { age_us: 1, coordinator: 1, number: 1, home: 0 };
const TWO: TransactionId = TransactionId { number: 2, ..ONE };

/// It has the keys `b` and `c`, but not `a`.
const SLOTS: SlotRange = SlotRange { start: 0, end: 8192 };

fn region() -> Bench {
    let mut bench = Bench::new();
    Arc::make_mut(&mut bench.descriptor).slots = SLOTS;
    // Locks and records are in the family of the expiry index.
    bench.has_stale_expiries = true;
    bench
}

fn key(name: &'static str) -> UserKey {
    UserKey::new(0, name.into())
}

fn rows(names: &[&'static str]) -> Vec<Bytes> {
    names.iter().map(|name| key(name).metadata().into()).collect()
}

/// Sets these keys to a string.
fn writes(names: &[&'static str], value: &str) -> Writes {
    let record = Bytes::from(KeyRecord::inline(KeyType::String, 0, value.as_bytes()).encode());
    let change = |key: Bytes| {
        let rows = vec![(Family::Metadata, key.clone(), Some(record.clone()))];
        Change { key, breaks_watches: true, rows }
    };
    Writes { clock: 1, changes: rows(names).into_iter().map(change).collect() }
}

fn commit(names: &[&'static str], value: &str) -> Step {
    Step::Commit(writes(names, value), Journaled::default())
}

/// Applies a step. False if it is refused.
#[track_caller]
fn take(bench: &mut Bench, id: TransactionId, step: &Step) -> bool {
    match bench.call(step.words(id)) {
        Reply::Integer(_) => true,
        Reply::Nil => false,
        other => panic!("{step:?} has the reply {other:?}"),
    }
}

/// Who has locked `b` and `c`.
fn holders(bench: &Bench) -> [Option<TransactionId>; 2] {
    ["b", "c"].map(|name| bench.view().holder(&key(name)).unwrap())
}

#[test]
fn lock_takes_all_its_keys_or_none() {
    let bench = &mut region();
    assert!(take(bench, ONE, &Step::Lock(rows(&["c"]))));
    assert!(!take(bench, TWO, &Step::Lock(rows(&["b", "c"]))));
    assert!(!take(bench, ONE, &Step::Lock(rows(&["c"]))), "a key is locked twice");
    let foreign = Step::Lock(rows(&["b", "a"]));
    assert_eq!(bench.call(foreign.words(TWO)), CommandError::Syntax.reply());
    assert_eq!(holders(bench), [None, Some(ONE)]);
}

#[test]
fn release_frees_only_its_own_locks() {
    let bench = &mut region();
    assert!(take(bench, ONE, &Step::Lock(rows(&["b"]))));
    assert!(take(bench, TWO, &Step::Lock(rows(&["c"]))));
    for _ in 0..2 {
        assert!(take(bench, ONE, &Step::Release(rows(&["c", "b"]))));
        assert_eq!(holders(bench), [None, Some(TWO)]);
    }
}

#[test]
fn begin_writes_a_record_only_with_its_locks() {
    let bench = &mut region();
    assert!(take(bench, ONE, &Step::Begin(rows(&["b"]))));
    assert!(!take(bench, ONE, &Step::Begin(rows(&["c"]))), "it has begun twice");
    assert!(!take(bench, TWO, &Step::Begin(rows(&["c", "b"]))));
    assert_eq!(holders(bench), [Some(ONE), None]);
    assert!(!take(bench, TWO, &Step::Abort), "a refused Begin has left a record");
    assert!(take(bench, ONE, &Step::Abort), "there is no pending record");
    assert!(take(bench, TWO, &Step::Begin(Vec::new())), "a script may declare no key");
}

#[test]
fn resolve_writes_once_and_only_under_its_own_locks() {
    let bench = &mut region();
    let resolve = Step::Resolve(writes(&["b", "c"], "old"), 0);
    assert!(take(bench, ONE, &Step::Lock(rows(&["b", "c"]))));
    assert!(take(bench, ONE, &resolve));
    assert_eq!(holders(bench), [None, None]);
    bench.check(&[("MGET b c", r#"["old", "old"]"#), ("MSET b new c new", "OK")]);

    assert!(take(bench, TWO, &Step::Lock(rows(&["c"]))));
    assert!(take(bench, ONE, &resolve));
    assert_eq!(holders(bench), [None, Some(TWO)]);
    assert!(take(bench, TWO, &Step::Release(rows(&["c"]))));
    bench.check(&[("MGET b c", r#"["new", "new"]"#)]);
}

#[test]
fn commit_writes_the_keys_of_the_home_and_keeps_the_others() {
    let bench = &mut region();
    assert!(take(bench, ONE, &Step::Begin(rows(&["b"]))));
    assert!(take(bench, ONE, &commit(&["b", "a"], "1")));
    assert_eq!(holders(bench), [None, None]);
    bench.check(&[("GET b", r#""1""#)]);
    let record = Reply::Bulk(writes(&["a"], "1").encode().into());
    assert_eq!(bench.call(Step::Abort.words(ONE)), record);
    assert!(take(bench, ONE, &Step::Forget));
    assert!(!take(bench, ONE, &Step::Abort));
}

#[test]
fn only_a_pending_transaction_commits() {
    let bench = &mut region();
    assert!(take(bench, ONE, &Step::Begin(rows(&["b"]))));
    assert!(take(bench, ONE, &Step::Abort));
    assert!(!take(bench, ONE, &commit(&["b"], "1")), "it has committed after its Abort");
    assert!(take(bench, ONE, &Step::Release(rows(&["b"]))));
    bench.check(&[("GET b", "nil")]);

    assert!(take(bench, TWO, &Step::Begin(rows(&["b"]))));
    assert!(take(bench, TWO, &commit(&["b", "a"], "2")));
    assert!(!take(bench, TWO, &commit(&["b", "a"], "2")), "it has committed twice");
}

#[test]
fn commit_and_resolve_carry_the_journal_clock() {
    let bench = &mut region();
    assert!(take(bench, ONE, &Step::Begin(rows(&["b"]))));
    assert_eq!(bench.run("journalstart 0 0 7"), "OK");
    assert!(!take(bench, ONE, &commit(&["b"], "1")), "the new journal has missed a write");

    let (mut effects, clock) = (EffectWriter::default(), hlc::from_ms(START_MS + 500));
    effects.begin(0, "set", b"b").word("1");
    effects.end_unit();
    let effects = Bytes::copy_from_slice(effects.bytes());
    let journaled = Journaled { generation: 7, clock, effects };
    assert!(take(bench, ONE, &Step::Commit(writes(&["b"], "1"), journaled)));
    let newest = journal::head(&bench.engine, SLOTS).unwrap().newest;
    assert!(newest.timestamp >= clock, "the journal has no record at or after {clock}");

    let later = hlc::from_ms(START_MS + 1000);
    assert!(take(bench, TWO, &Step::Lock(rows(&["c"]))));
    for clock in [later, later + 1] {
        assert!(take(bench, TWO, &Step::Resolve(writes(&["c"], "2"), clock)));
        assert_eq!(journal::head(&bench.engine, SLOTS).unwrap().clock, later);
    }
}

#[test]
fn a_region_lock_keeps_others_from_locking_in_its_namespace() {
    let bench = &mut region();
    let whole = |id| vec![Bytes::from(region_lock(SLOTS.start, 0, id))];
    assert!(take(bench, TWO, &Step::Lock(rows(&["b"]))));
    for _ in 0..2 {
        assert!(take(bench, ONE, &Step::Lock(whole(ONE))));
    }
    assert!(!take(bench, TWO, &Step::Lock(rows(&["c"]))));
    assert!(!take(bench, TWO, &Step::Lock(whole(TWO))));
    assert_eq!(bench.call(Step::Lock(whole(TWO)).words(ONE)), CommandError::Syntax.reply());
    let elsewhere = UserKey::new(1, "c".into()).metadata();
    assert!(take(bench, TWO, &Step::Lock(vec![elsewhere.into()])));
    assert!(take(bench, ONE, &Step::Lock(rows(&["c"]))));

    assert!(take(bench, ONE, &Step::Release([whole(ONE), rows(&["c"])].concat())));
    assert!(take(bench, TWO, &Step::Lock(rows(&["c"]))));
}
