//! When entries leave: the Regions of a store propose together, in rounds.
//!
//! ```text
//!   idle stores, far apart   ├─ a ────────────┤            every write leaves at once
//!                              ├─ b ────────────┤
//!                                 ├─ c ────────────┤
//!   busy stores              ├─ a ──┄┄┄┄┄┄┄┄──┤            ┄ waits for a disk or a core
//!                                    ├─ b c ──┄┄┄┄┄┄┄┄──┤
//! ```
//!
//! This is group commit, one step earlier: the entries of a round share frames and syncs. Waiting
//! for the next round pays only if an entry that left now would stand in a queue anyway. So writes
//! wait for as long as recent entries have stood in queues, and not for their time on the wire.
//!
//! That *queueing delay* is an entry's time to commit, less the best recent time of its Region
//! ([`Floor`]); TCP Vegas measures congestion the same way. It covers the disks and cores of leader
//! and followers. It is near zero on idle stores at any distance, and grows with the load until
//! batching has made room.
//!
//! A Region with a slow follower has a high floor, and one without a quorum commits nothing, so
//! neither adds to the delay. The next round also begins as soon as the last one is applied.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};

/// A round gathers for this many queueing delays. Its average write waits for half of that, so as
/// long as it would have queued.
const GATHER: u32 = 2;

/// A shorter wait costs more than it gathers.
const SHORTEST_WAIT: Duration = Duration::from_micros(100);

/// A floor is the best time of one to two such periods, so that it follows a change of the quorum.
const FLOOR_PERIOD: Duration = Duration::from_secs(5);

/// The rounds of a store. Clones share them. By default there are none, and nobody waits.
#[derive(Clone, Default)]
pub(crate) struct Rounds(Option<mpsc::UnboundedSender<oneshot::Sender<Round>>>);

/// A round under way. It is over when all clones are dropped.
#[derive(Clone)]
pub(super) struct Round(Arc<UnderWay>);

struct UnderWay {
    _over: mpsc::Sender<Infallible>,
    is_measured: AtomicBool,
    delay: Arc<Delay>,
}

/// The queueing delay of a store: a moving average.
struct Delay {
    average: Mutex<Duration>,
    /// No entry counts for more.
    limit: Duration,
}

/// The best recent time in which a Region has committed an entry.
#[derive(Default)]
pub(super) struct Floor(Mutex<Option<Periods>>);

struct Periods {
    began: Instant,
    current: Duration,
    previous: Duration,
}

impl Rounds {
    /// Starts the task that begins one round after the other. It ends with the last clone. No round
    /// gathers for longer than `limit`.
    pub(crate) fn start(runtime: &Handle, limit: Duration) -> Rounds {
        if limit.is_zero() {
            return Rounds(None);
        }
        // Bounded by the number of Regions: each has one proposer.
        let (join, joining) = mpsc::unbounded_channel();
        runtime.spawn(run(joining, Arc::new(Delay { average: Mutex::default(), limit })));
        Rounds(Some(join))
    }

    /// Waits until the next round begins.
    pub(super) async fn next(&self) -> Option<Round> {
        let (begin, begun) = oneshot::channel();
        self.0.as_ref()?.send(begin).ok()?;
        begun.await.ok()
    }
}

impl Round {
    /// One of its entries is committed, after this queueing delay. The first one counts.
    pub(super) fn committed(&self, queued: Duration) {
        let UnderWay { is_measured, delay, .. } = &*self.0;
        if !is_measured.swap(true, Ordering::Relaxed) {
            let mut average = delay.average.lock();
            *average = (*average * 3 + queued.min(delay.limit)) / 4;
        }
    }
}

impl Floor {
    /// Notes an entry's time to commit, and returns its queueing delay.
    pub(super) fn queued(&self, latency: Duration, now: Instant) -> Duration {
        let mut periods = self.0.lock();
        let fresh = Periods { began: now, current: latency, previous: latency };
        let periods = periods.get_or_insert(fresh);
        let age = now.saturating_duration_since(periods.began);
        if age >= FLOOR_PERIOD {
            let previous = if age < FLOOR_PERIOD * 2 { periods.current } else { latency };
            *periods = Periods { began: now, current: latency, previous };
        }
        periods.current = periods.current.min(latency);
        latency.saturating_sub(periods.current.min(periods.previous))
    }
}

async fn run(mut joining: mpsc::UnboundedReceiver<oneshot::Sender<Round>>, delay: Arc<Delay>) {
    let (mut last, mut began) = (mpsc::channel(1).1, Instant::now());
    while let Some(first) = joining.recv().await {
        let due = began + delay.limit.min(*delay.average.lock() * GATHER);
        tokio::select! {
            biased;
            _ = last.recv() => {}
            () = sleep_until(due) => {}
        }
        // Proposers that are ready to run join this round.
        tokio::task::yield_now().await;
        let (over, is_over) = mpsc::channel(1);
        (last, began) = (is_over, Instant::now());
        let (is_measured, delay) = (AtomicBool::new(false), Arc::clone(&delay));
        let round = Round(Arc::new(UnderWay { _over: over, is_measured, delay }));
        let others = std::iter::from_fn(|| joining.try_recv().ok());
        for proposer in std::iter::once(first).chain(others) {
            // Its Region may have ended.
            let _ = proposer.send(round.clone());
        }
    }
}

/// Tokio's timer rounds up to milliseconds, which is as long as a round trip between zones.
async fn sleep_until(due: Instant) {
    let left = move || due.saturating_duration_since(Instant::now());
    if neokv_engine::simulation::is_active() {
        tokio::time::sleep(left()).await;
    } else if left() >= SHORTEST_WAIT {
        // It fails only when the runtime ends.
        let _ = tokio::task::spawn_blocking(move || std::thread::sleep(left())).await;
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    const NEVER: Duration = Duration::from_secs(3600);

    fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    #[test]
    fn only_the_time_above_the_best_recent_one_is_a_queueing_delay() {
        let (floor, start) = (Floor::default(), Instant::now());
        let queued = |second: u64, latency| floor.queued(ms(latency), start + ms(second * 1000));
        assert_eq!([queued(0, 12), queued(1, 10), queued(2, 13)], [ms(0), ms(0), ms(3)]);
        // The near follower is gone.
        assert_eq!([queued(5, 30), queued(9, 30), queued(10, 31)], [ms(20), ms(20), ms(1)]);
        assert_eq!(queued(60, 50), ms(0), "an old floor says nothing");
    }

    #[tokio::test]
    async fn without_a_queueing_delay_no_round_waits_for_an_entry_that_hangs() {
        let rounds = Rounds::start(&Handle::current(), NEVER);
        let hanging = rounds.next().await.unwrap();
        let next = rounds.next().await.unwrap();
        assert!(!Arc::ptr_eq(&hanging.0, &next.0));
    }

    #[test]
    fn with_one_those_that_come_share_the_next_round_when_the_last_is_over() {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        runtime.block_on(async {
            let rounds = Rounds::start(&Handle::current(), NEVER);
            let busy = rounds.next().await.unwrap();
            busy.committed(ms(60_000));
            let (mut one, mut other) = (Box::pin(rounds.next()), Box::pin(rounds.next()));
            for next in [&mut one, &mut other] {
                for _ in 0..10 {
                    assert!(next.now_or_never().is_none());
                    tokio::task::yield_now().await;
                }
            }
            drop(busy);
            assert!(Arc::ptr_eq(&one.await.unwrap().0, &other.await.unwrap().0));
        });
        runtime.shutdown_background();
    }
}
