//! What a deferred read holds, and who waits for whom.

use bytes::Bytes;
use futures_util::FutureExt;
use neokv_encoding::family::Family;
use neokv_encoding::key;
use neokv_encoding::region::Epoch;
use neokv_engine::Engine;

use super::*;
use crate::log::{TailBudget, TailLimits};
use crate::state::types::{entry_out, log_id};
use crate::testing;

const MIB: usize = 1 << 20;

/// Entries from index 0 on, with commands of these lengths.
fn entries(lengths: &[usize]) -> Vec<Entry> {
    let entry = |(index, length): (u64, &usize)| {
        let command = Bytes::from(vec![7; *length]);
        let payload = EntryPayload::Normal(Data::Command { epoch: Epoch::default(), command });
        Entry { log_id: log_id(1, index), payload }
    };
    (0..).zip(lengths).map(entry).collect()
}

fn open(engine: &Engine, budget: &Arc<TailBudget>) -> Arc<GroupLog> {
    let published = Arc::clone(&testing::applier(engine, 1).parts().published);
    let limits = TailLimits { bytes: usize::MAX, budget: Arc::clone(budget) };
    Arc::new(GroupLog::open(engine, 1, 1, limits, published).unwrap())
}

#[tokio::test]
async fn large_commands_stay_in_the_engine_or_the_tail_until_they_are_loaded() {
    let dir = tempfile::tempdir().unwrap();
    let engine = testing::engine(dir.path());
    let lengths = [0, INLINE_BYTES, INLINE_BYTES + 1, 2 * INLINE_BYTES, MIB, 1];
    let whole = entries(&[lengths, lengths].concat());
    let (stored, recent) = whole.split_at(lengths.len());
    for entry in stored {
        let key = key::raft_log(1, entry.log_id.index);
        engine.put(Family::RaftLog, key, entry_out(entry).encode()).unwrap();
    }
    let log = open(&engine, &TailBudget::new(usize::MAX));
    log.push(recent);

    let mut read = log.read_deferred(0, u64::MAX, usize::MAX).await.unwrap();
    let deferred = Vec::from_iter(read.iter().map(is_deferred));
    assert_eq!(deferred, [false, false, true, true, true, false].repeat(2));
    assert!(read.iter().map(entry_weight).eq(whole.iter().map(entry_weight)));
    let loader = LoadBudgets::new(0).loader(&log, Consumer::Store(2));
    let mut truncated = read.clone();
    loader.load(&mut read).await.unwrap();
    assert!(read == whole);

    log.truncate(Some(log_id(1, 8)));
    assert!(loader.load(&mut truncated).await.is_err());
}

#[tokio::test]
async fn a_load_waits_only_for_those_of_its_own_consumer() {
    let dir = tempfile::tempdir().unwrap();
    let log = open(&testing::engine(dir.path()), &TailBudget::new(usize::MAX));
    log.push(&entries(&[20 * MIB, MIB, 1000]));
    let budgets = LoadBudgets::new(0);
    let load = async |consumer, index| {
        let mut entries = log.read_deferred(index, index + 1, usize::MAX).await.unwrap();
        budgets.loader(&log, consumer).load(&mut entries).await.unwrap()
    };
    let more_than_the_budget = load(Consumer::Store(2), 0).await;
    assert!(load(Consumer::Store(2), 1).now_or_never().is_none());
    assert!(load(Consumer::Store(2), 2).now_or_never().is_some(), "a small one never waits");
    assert!(load(Consumer::Store(3), 1).now_or_never().is_some());
    drop(more_than_the_budget);
    assert!(load(Consumer::Store(2), 1).now_or_never().is_some());
}

#[test]
fn entries_that_wait_for_apply_do_not_fill_the_tails_without_bound() {
    let dir = tempfile::tempdir().unwrap();
    let budget = TailBudget::new(MIB);
    let log = open(&testing::engine(dir.path()), &budget);
    for entry in entries(&[MIB; 20]) {
        let ticket = log.push(std::slice::from_ref(&entry));
        log.mark_stored(ticket.generation, entry.log_id.index + 1);
        assert!(budget.used() <= 4 * MIB);
    }
}
