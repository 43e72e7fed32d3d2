//! What waits for an entry under overload or on a full disk, and its part of the store's quota.

use std::sync::{OnceLock, Weak};

use neokv_encoding::family::Family;
use neokv_encoding::region::Descriptor;
use neokv_encoding::slot::SlotRange;
use neokv_engine::read_pool::ReadPool;
use neokv_engine::{Engine, KeyRange};

use super::*;
use crate::health::flow::{Cause, Limit};
use crate::machine::{ApplyContext, Stamp};
use crate::state::published::StartPoint;
use crate::testing::{self, NoRoutes};

/// Whose commands are their weights.
#[derive(Default)]
struct Weights {
    /// Becomes full while a command is weighed.
    fills_up: OnceLock<Weak<Proposer<Weights>>>,
}

impl StateMachine for Weights {
    type Command = usize;
    type Reply = ();
    type Pending = ();

    fn weight(&self, weight: &usize) -> usize {
        if let Some(proposer) = self.fills_up.get().and_then(Weak::upgrade) {
            proposer.stall(true);
        }
        *weight
    }

    fn encode(&self, _: Stamp, _: &[usize]) -> Bytes {
        Bytes::new()
    }

    fn decode(&self, _: &Bytes) -> Result<Vec<usize>, ApplyError> {
        Ok(Vec::new())
    }

    fn apply(&self, _: &mut ApplyContext<'_>, _: &Bytes) -> Result<Vec<Outcome<()>>, ApplyError> {
        Ok(Vec::new())
    }

    fn ranges(&self, _: &Descriptor) -> Vec<(Family, KeyRange)> {
        Vec::new()
    }
}

/// Entries have up to 100 bytes, and 1000 may wait in the store.
fn proposer() -> Arc<Proposer<Weights>> {
    let mut config = Config::new(1, "never used");
    config.entry_bytes = 100;
    let start = StartPoint { term: 0, index: 0, clock: 0, sole: true };
    let descriptor = testing::descriptor(1, SlotRange::ALL);
    // Nothing is written to it, so its directory need not last.
    let engine = Engine::open(tempfile::tempdir().unwrap().path(), &Default::default()).unwrap();
    let parts = ProposerParts {
        loader: Arc::new(Loader { pool: ReadPool::new(&engine, 0), level: config.level.clone() }),
        region: 1,
        machine: Arc::default(),
        published: Arc::new(Published::new(start, |_| {})),
        shape: Arc::new(Shape::new(descriptor, testing::member(1), Arc::new(NoRoutes))),
        clock: RegionClock::new(config.clock.clone(), 0),
        quota: QueueQuota::new(1000),
        untaken: UntakenReplies::default(),
        flow: Arc::default(),
    };
    Proposer::new(parts, &config)
}

fn shape() -> Arc<Descriptor> {
    Arc::new(testing::descriptor(1, SlotRange::ALL))
}

fn epoch() -> Epoch {
    shape().epoch
}

#[tokio::test]
async fn what_comes_while_the_disk_becomes_full_is_refused() {
    let proposer = proposer();
    proposer.parts.machine.fills_up.set(Arc::downgrade(&proposer)).unwrap();
    let refused = proposer.submit(epoch(), vec![1], None).map(drop);
    assert_eq!(refused, Err(ProposeError::NoSpace));
    assert_eq!(proposer.parts.quota.used(), 0);
}

#[tokio::test]
async fn an_entry_that_is_cut_while_the_disk_becomes_full_is_not_begun() {
    let proposer = proposer();
    let wait = proposer.submit(epoch(), vec![1], None).unwrap();
    let (_, draft, _) = proposer.cut(usize::MAX).unwrap();
    proposer.stall(true);
    assert!(proposer.begin(1, draft, None).is_none());
    assert_eq!(wait.await.unwrap(), Err(ProposeError::NoSpace));
    assert_eq!(proposer.in_flight(), 0, "the window is free");
    proposer.stall(false);
    let wait = proposer.submit(epoch(), vec![1], None).unwrap();
    let (_, draft, _) = proposer.cut(usize::MAX).unwrap();
    let entry = proposer.begin(1, draft, None).unwrap();
    proposer.stall(true);
    assert!(matches!(wait.await.unwrap(), Err(ProposeError::Unknown { .. })), "it is in the log");
    drop(entry);
}

#[tokio::test]
async fn what_is_held_for_a_later_entry_keeps_its_share_of_the_quota() {
    let proposer = proposer();
    let used = || proposer.parts.quota.used();
    let mut wait = proposer.submit(epoch(), vec![60, 30, 40, 50], None).unwrap();
    assert_eq!(used(), 180);
    let (_, draft, _) = proposer.cut(usize::MAX).unwrap();
    assert_eq!((draft.commands.len(), used()), (2, 90), "the others wait in the entry");
    let entry = proposer.begin(1, draft, None).unwrap();
    // The entry left all of them out: they are in the queue once more.
    entry.succeed(Vec::new(), vec![60, 30], &shape());
    drop(entry);
    assert_eq!(used(), 180);
    assert!(wait.try_recv().is_err(), "nothing of it was done");
    let (_, draft, _) = proposer.cut(usize::MAX).unwrap();
    let entry = proposer.begin(1, draft, None).unwrap();
    entry.succeed(vec![Outcome::Reply(()), Outcome::Reply(())], Vec::new(), &shape());
    drop(entry);
    assert_eq!(wait.await.unwrap().unwrap().rest, [40, 50], "the caller has them");
    assert_eq!(used(), 0);
}

#[tokio::test]
async fn a_region_that_is_idle_between_two_looks_gives_its_memory_back() {
    let proposer = proposer();
    let waits: Vec<_> = (0..50).map(|_| proposer.submit(epoch(), vec![1], None).unwrap()).collect();
    proposer.release_memory();
    proposer.release_memory();
    let (queue, _) = proposer.capacity();
    assert!(queue >= 50, "they wait still");
    proposer.stall(true);
    drop(waits);
    proposer.stall(false);
    let _wait = proposer.submit(epoch(), vec![1], None).unwrap();
    let (_, draft, _) = proposer.cut(usize::MAX).unwrap();
    let entry = proposer.begin(1, draft, None).unwrap();
    let touched = proposer.capacity();
    assert!(touched.0 > 0 && touched.1 > 0, "{touched:?}");
    proposer.release_memory();
    assert_eq!(proposer.capacity(), touched, "it was written to a moment ago");
    proposer.release_memory();
    assert_eq!(proposer.capacity(), (0, 1), "its entry is in flight");
    drop(entry);
    proposer.release_memory();
    assert_eq!(proposer.capacity(), (0, 0));
}

#[tokio::test]
async fn what_waits_in_a_region_that_leaves_its_store_goes_back_to_be_routed_again() {
    let proposer = proposer();
    let waiting = proposer.submit(epoch(), vec![1], None).unwrap();
    let late = proposer.submit(epoch(), vec![2], None).unwrap();
    let (_, draft, _) = proposer.cut(usize::MAX).unwrap();
    assert_eq!(draft.commands, [1, 2]);
    let entry = proposer.begin(1, draft, None).unwrap();
    let queued = proposer.submit(epoch(), vec![3], None).unwrap();
    proposer.parts.shape.remove();
    let back = |command| Done::Misrouted { command, descriptor: shape() };
    proposer.close();
    // The entry left the second one out.
    entry.succeed(vec![Outcome::Reply(())], vec![1, 2], &shape());
    assert_eq!(waiting.await.unwrap().unwrap().done, [Done::Reply(())]);
    assert_eq!(late.await.unwrap().unwrap().done, [back(2)]);
    assert_eq!(queued.await.unwrap().unwrap().done, [back(3)]);
    let after = proposer.submit(epoch(), vec![4], None).unwrap();
    assert_eq!(after.await.unwrap().unwrap().done, [back(4)]);
}

#[test]
fn a_hold_that_is_refused_does_not_end_the_first_one() {
    let proposer = proposer();
    let first = proposer.hold().unwrap();
    assert!(proposer.hold().is_none());
    assert!(!proposer.window.is_open(1));
    drop(first);
    assert!(proposer.window.is_open(1));
}

#[tokio::test(start_paused = true)]
async fn a_write_that_waited_for_a_client_that_has_left_is_not_proposed() {
    let (proposer, gone, patient) = (proposer(), Caller::default(), Caller::default());
    let abandoned = proposer.submit(epoch(), vec![1], Some(&gone)).unwrap();
    let _waited_for = proposer.submit(epoch(), vec![2], Some(&patient)).unwrap();
    tokio::time::advance(Caller::GRACE).await;
    // A client that closes its sending side right after its command still gets it done.
    let _half_closed = proposer.submit(epoch(), vec![3], Some(&gone)).unwrap();
    gone.leave();
    assert_eq!(proposer.cut(usize::MAX).unwrap().1.commands, [2, 3]);
    assert!(matches!(abandoned.await.unwrap(), Err(ProposeError::NotReady { .. })));
}

fn submit_as(
    proposer: &Proposer<Weights>,
    tenant: u32,
    weight: usize,
) -> AnswerReceiver<usize, ()> {
    proposer.submit(epoch(), vec![weight], Some(&Caller::default().of_tenant(tenant))).unwrap()
}

/// Ends the next entry at once, and returns its commands.
fn next_entry(proposer: &Arc<Proposer<Weights>>, credit: usize) -> Vec<usize> {
    let (_, draft, _) = proposer.cut(credit).unwrap();
    let commands = draft.commands.clone();
    drop(proposer.begin(1, draft, None));
    commands
}

#[tokio::test]
async fn a_small_write_passes_a_bulk_load() {
    let proposer = proposer();
    (0..10).for_each(|_| drop(submit_as(&proposer, 0, 90)));
    for _ in 0..100 {
        drop(submit_as(&proposer, 0, 1));
        assert_eq!(next_entry(&proposer, usize::MAX).iter().sum::<usize>(), 91);
        drop(submit_as(&proposer, 0, 90));
    }
}

#[tokio::test]
async fn tenants_get_equal_bytes_whatever_their_connections_and_sizes() {
    // Each tenant is named by the size of its writes.
    for clients in [[(60, 15), (61, 1)], [(5, 100), (100, 2)]] {
        let proposer = proposer();
        let submit = |weight: usize| drop(submit_as(&proposer, weight.try_into().unwrap(), weight));
        clients.iter().for_each(|&(weight, count)| (0..count).for_each(|_| submit(weight)));
        let mut bytes = [0, 0];
        for weight in (0..1000).flat_map(|_| next_entry(&proposer, usize::MAX)) {
            bytes[usize::from(weight == clients[1].0)] += weight;
            submit(weight);
        }
        assert!((35..=65).contains(&(100 * bytes[0] / (bytes[0] + bytes[1]))), "{bytes:?}");
    }
}

#[tokio::test]
async fn a_tenant_competes_although_another_has_filled_the_queue() {
    let proposer = proposer();
    let is_queued = |tenant| {
        let caller = Caller::default().of_tenant(tenant);
        proposer.submit(epoch(), vec![100], Some(&caller)).is_ok()
    };
    assert!((0..10).all(|_| is_queued(0)));
    assert_eq!([0, 1, 1].map(is_queued), [false, true, false]);
}

#[tokio::test(start_paused = true)]
async fn writes_leave_at_the_rate_of_the_limit() {
    let (proposer, mut credit, began) = (proposer(), Credit::default(), Instant::now());
    let limit = Limit { rate: 100, cause: Cause::Compaction };
    (0..10).for_each(|_| drop(submit_as(&proposer, 0, 50)));
    while !proposer.queue.lock().is_empty() {
        if let Some(balance) = proposer.throttle(&mut credit, limit).await {
            credit.spend(next_entry(&proposer, balance).iter().sum());
        }
    }
    let stats = proposer.parts.flow.stats();
    assert_eq!(began.elapsed(), Duration::from_millis(4990));
    assert_eq!((stats.limit, stats.throttled[1]), (Some(limit), began.elapsed()));
}

#[tokio::test(start_paused = true)]
async fn a_stop_refuses_clients_at_half_their_timeout_and_lets_the_store_pass() {
    let (proposer, mut credit, began) = (proposer(), Credit::default(), Instant::now());
    let stop = Limit { rate: 0, cause: Cause::WriteBehind };
    let client = submit_as(&proposer, 0, 1);
    drop(proposer.submit(epoch(), vec![70], None));
    assert_eq!(proposer.throttle(&mut credit, stop).await, Some(0));
    assert_eq!(next_entry(&proposer, 0), [70]);
    while proposer.throttle(&mut credit, stop).await.is_none() {}
    assert_eq!(client.await.unwrap(), Err(ProposeError::Busy { region: 1, waiting: 1 }));
    assert_eq!((began.elapsed(), proposer.parts.quota.used()), (proposer.timeout / 2, 0));
    assert!(proposer.cut(usize::MAX).is_none());
}

#[tokio::test(start_paused = true)]
async fn large_writes_survive_a_slow_command_and_a_stream_of_small_ones() {
    let proposer = proposer();
    drop(submit_as(&proposer, 0, 200));
    tokio::time::advance(proposer.timeout * 3 / 4).await;
    for expected in [1, 200] {
        drop(submit_as(&proposer, 0, 1));
        assert_eq!(next_entry(&proposer, usize::MAX), [expected]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_throttled_write_is_dropped_only_if_its_client_has_left() {
    let (proposer, mut credit, began) = (proposer(), Credit::default(), Instant::now());
    let [_patient, timed_out] = [1, 2].map(|weight| {
        let caller = Caller::default().of_tenant(0);
        drop(proposer.submit(epoch(), vec![weight], Some(&caller)));
        caller
    });
    timed_out.leave();
    while began.elapsed() <= Caller::GRACE {
        proposer.throttle(&mut credit, Limit { rate: 0, cause: Cause::WriteBehind }).await;
    }
    assert_eq!(next_entry(&proposer, usize::MAX), [1]);
}

#[tokio::test(start_paused = true)]
async fn writes_behind_a_full_window_get_busy_only_under_overload() {
    let proposer = proposer();
    proposer.window.proposed(proposer.window.limit());
    let mut client = submit_as(&proposer, 0, 1);
    for (debt, expected) in [(0, None), (50, Some(ProposeError::Busy { region: 1, waiting: 1 }))] {
        proposer.parts.flow.set_expiry_debt(Duration::ZERO, debt);
        proposer.shed_behind_window();
        tokio::time::advance(proposer.timeout / 2).await;
        proposer.shed_behind_window();
        assert_eq!(client.try_recv().ok(), expected.map(Err));
    }
}
