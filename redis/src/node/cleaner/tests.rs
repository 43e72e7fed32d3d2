//! Finding and removing expired keys.

use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use neokv_encoding::key::UserKey;
use neokv_encoding::raft::{Peer, PeerRole};
use neokv_encoding::region::{Descriptor, RegionState};
use neokv_engine::{Durability, Engine, Options};
use neokv_raftstore::TimeSource;
use neokv_raftstore::transport::NoPeers;
use neokv_raftstore::{Clock, ProposeError};

use super::*;
use crate::access::schema::OPEN_NAMESPACE;
use crate::command::table;
use crate::testing::{Bench, START_MS};

fn names(found: &ExpiredBatch) -> Vec<String> {
    let mut names: Vec<String> =
        found.keys.iter().map(|of| String::from_utf8(of.key.key.to_vec()).unwrap()).collect();
    names.sort();
    names
}

fn purge(found: ExpiredBatch) -> LogCommand {
    let keys = found.keys.into_iter().map(|of| of.key).collect();
    LogCommand::Purge { namespace: OPEN_NAMESPACE, keys }
}

#[test]
fn finding_skips_what_lies_ahead() {
    let mut bench = Bench::new();
    // One slot with both, and other slots.
    for (key, ms) in [("{a}1", 5), ("{a}2", 10), ("{a}3", 11), ("{a}4", 99), ("b", 10), ("c", 11)] {
        bench.run(&format!("SET {key} v PX {ms}"));
    }
    bench.run("SET ever v");
    let found = find(&bench.engine, 0, |_| Some(bench.now_ms + 10)).unwrap();
    assert_eq!(names(&found), ["b", "{a}1", "{a}2"]);
    assert_eq!(found.next, 0);
    bench.advance(10);
    bench.apply(vec![purge(found)]).unwrap();
    bench.check(&[("DBSIZE", "4")]);
    let found = find(&bench.engine, 0, |_| Some(bench.now_ms)).unwrap();
    assert_eq!(found, ExpiredBatch { keys: Vec::new(), next: 0 });
}

#[test]
fn rounds_are_bounded_and_go_on_where_the_last_one_ended() {
    let mut bench = Bench::new();
    let keys = 3 * u32::try_from(BATCH).unwrap();
    for n in 0..keys {
        bench.run(&format!("SET k{n} v PX 1"));
    }
    bench.advance(1);
    let (mut from, mut rounds) = (0, 0);
    while bench.run("DBSIZE") != "0" {
        let found = find(&bench.engine, from, |_| Some(bench.now_ms)).unwrap();
        assert!(found.keys.len() <= BATCH);
        assert!(found.keys.iter().all(|of| of.slot >= from));
        from = found.next;
        bench.apply(vec![purge(found)]).unwrap();
        rounds += 1;
        assert!(rounds <= 4);
    }
    assert_eq!(rounds, 3);
}

#[test]
fn a_round_does_not_skip_the_tombstones_of_earlier_rounds() {
    let mut bench = Bench::new();
    for n in 0..2000 {
        bench.run(&format!("SET {{{}}}{n} v PX 1", n % 4));
    }
    bench.run("SET {1}later v PX 1000");
    bench.advance(1);
    while bench.run("DBSIZE") != "1" {
        bench.engine.flush().unwrap();
        let found = find(&bench.engine, 0, |_| Some(bench.now_ms)).unwrap();
        bench.apply(vec![purge(found)]).unwrap();
    }
    let skipped = [(); 2].map(|()| {
        let before = neokv_engine::tombstones_skipped();
        assert_eq!(find(&bench.engine, 0, |_| Some(bench.now_ms)).unwrap().keys, []);
        neokv_engine::tombstones_skipped() - before
    });
    assert!(skipped[1] < 200, "{skipped:?}");
}

/// A clock that the test moves.
#[derive(Clone, Default)]
struct Hands(Arc<AtomicU64>);

impl TimeSource for Hands {
    fn wall_ms(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    fn monotonic(&self) -> Duration {
        Duration::from_millis(self.wall_ms())
    }
}

/// A store in `dir` with Region 1 over all slots, and more rows than a round takes in slot 7365
/// that have expired. None of them can be removed: there are no such keys.
async fn store_with_rows_that_stay(
    dir: &std::path::Path,
    tune: impl FnOnce(&mut neokv_raftstore::Config),
) -> (Store<RedisMachine>, Arc<Region<RedisMachine>>) {
    let engine = Engine::open(&dir.join("data"), &Options::default()).unwrap();
    let mut config = neokv_raftstore::Config::new(1, dir.join("snapshots"));
    tune(&mut config);
    let machine = Arc::new(RedisMachine::default());
    let store = Store::open(engine.clone(), machine, config, Arc::new(NoPeers)).await.unwrap();
    let peers = vec![Peer { id: 1, store: 1, role: PeerRole::Voter }];
    let (slots, state, epoch) = (SlotRange::ALL, RegionState::Normal, EPOCH);
    let region = store.bootstrap(Descriptor { id: 1, slots, epoch, peers, state }).await.unwrap();
    region.wait_serving().await.unwrap();
    let mut batch = engine.batch();
    for n in 0..2 * BATCH {
        let key = UserKey::new(OPEN_NAMESPACE, format!("{{c}}{n}").into());
        batch.put(Family::Expire, key.expire(1), []);
    }
    engine.write(batch, Durability::Buffered).unwrap();
    (store, region)
}

const EPOCH: Epoch = Epoch { version: 1, conf_ver: 1 };

/// A Region that refuses what the cleaner proposes: no command is small enough for it.
#[tokio::test]
async fn a_region_that_refuses_does_not_hold_up_what_is_behind_it() {
    let dir = tempfile::tempdir().unwrap();
    let small = |config: &mut neokv_raftstore::Config| config.command_bytes = 0;
    let (store, region) = store_with_rows_that_stay(dir.path(), small).await;
    let purge = LogCommand::Purge { namespace: OPEN_NAMESPACE, keys: Vec::new() };
    let refused = region.propose(EPOCH, vec![purge]).await;
    assert!(matches!(refused, Err(ProposeError::TooBig { .. })));
    let (store, mut at, removed) = (Arc::new(store), Progress::default(), AtomicU64::new(0));
    let count = |_: u32, keys: u64| {
        removed.fetch_add(keys, Ordering::Relaxed);
    };
    assert!(!round(&store, None, &mut at, &count).await, "the next round comes after a pause");
    assert_eq!((at.next, removed.load(Ordering::Relaxed)), (7366, 0));
    // Its keys are found again when their turn comes.
    let found = find(store.engine(), 0, |_| Some(START_MS)).unwrap();
    assert_eq!(found.keys.len(), BATCH);
    store.shutdown().await;
}

/// More rows than a round takes stand before the key that has expired, and none of them can be
/// removed: their records have another expiry.
#[tokio::test]
async fn what_cannot_be_removed_does_not_hold_up_what_is_behind_it() {
    let dir = tempfile::tempdir().unwrap();
    let hands = Hands(Arc::new(AtomicU64::new(START_MS)));
    // "a" has slot 15495, "c" 7365.
    let by_hand = |config: &mut neokv_raftstore::Config| config.clock = Clock::new(hands.clone());
    let (store, region) = store_with_rows_that_stay(dir.path(), by_hand).await;
    let engine = store.engine().clone();
    let command = table::lookup(b"set").unwrap();
    let args = ["set", "a", "v", "px", "10"].map(Bytes::from).to_vec();
    let command = LogCommand::Client { namespace: OPEN_NAMESPACE, command, args };
    region.propose(EPOCH, vec![command]).await.unwrap();
    let expired = || find(&engine, 15_495, |_| Some(START_MS + 10)).unwrap();
    assert_eq!(names(&expired()), ["a"]);
    hands.0.fetch_add(100, Ordering::Relaxed);
    let (store, mut at, removed) = (Arc::new(store), Progress::default(), AtomicU64::new(0));
    let count = |_: u32, keys: u64| {
        removed.fetch_add(keys, Ordering::Relaxed);
    };
    // The first round meets only rows that stay, and asks for a pause.
    assert!(!round(&store, None, &mut at, &count).await);
    assert_eq!((at.next, removed.load(Ordering::Relaxed)), (7366, 0));
    round(&store, None, &mut at, &count).await;
    assert_eq!(removed.load(Ordering::Relaxed), 1);
    assert_eq!(names(&expired()), Vec::<String>::new());
    store.shutdown().await;
}

#[test]
fn slots_of_others_are_left_to_them() {
    let mut bench = Bench::new();
    bench.run("SET k v PX 1");
    bench.run("SET other v PX 1");
    let slot = neokv_encoding::slot::slot_of(b"k");
    let only = |other| (other == slot).then_some(bench.now_ms + 1);
    let found = find(&bench.engine, 0, only).unwrap();
    assert_eq!(names(&found), ["k"]);
    // The round begins behind it.
    let found = find(&bench.engine, slot + 1, only).unwrap();
    assert_eq!(names(&found), Vec::<String>::new());
}

/// The index of expiries is not sorted by namespace, so a flush leaves it to the cleaner.
#[test]
fn the_cleaner_removes_what_a_flush_left() {
    let mut bench = Bench::new();
    bench.run("SET other v");
    bench.namespace = 4;
    bench.run("SET k v PX 1000");
    bench.run("FLUSHDB");
    bench.run("SET k new");
    assert_eq!(bench.rows(Family::Expire).len(), 1);
    bench.advance(1000);
    let found = find(&bench.engine, 0, |_| Some(bench.now_ms)).unwrap();
    let keys = found.keys.into_iter().map(|expired| expired.key).collect();
    bench.apply(vec![LogCommand::Purge { namespace: 4, keys }]).unwrap();
    bench.check(&[("GET k", "\"new\""), ("DBSIZE", "1")]);
}

#[test]
fn the_engine_counts_the_deadlines_of_keys_and_fields() {
    let mut bench = Bench::new();
    for (line, counts) in [
        ("HSET h a 1 b 2 c 3", (0, 0)),
        ("SET k v EX 9", (1, 0)),
        ("DEL k", (1, 1)),
        // The hash itself has one too.
        ("HEXPIRE h 9 FIELDS 3 a b c", (5, 1)),
        ("HDEL h b", (5, 2)),
    ] {
        bench.run(line);
        assert_eq!(bench.engine.deadline_counts(), counts, "{line}");
    }
}
