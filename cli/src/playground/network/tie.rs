//! Provokes a split vote, only by delaying messages.
//!
//! ```text
//!   store 2   times out ── pre-vote granted ┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┬─ candidate ── vote request ┄┬─ ✗
//!   store 3        times out ── pre-vote granted ┄┄┄┄┄┄┄┄┄┄┴─ candidate ── vote request ┄┴─ ✗
//! ```
//!
//! Election timeouts are random, so one follower normally wins before the other wakes up. Here the
//! answer to a pre-vote waits for the answer to the rival's, so that both become candidates. Each
//! vote request then waits for the rival's, so that both have already voted for themselves.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::{Mutex, oneshot};
use tokio::time::{Instant, sleep_until, timeout_at};

/// A store waits 1 s for an answer. Up to this age, a call is safely within that limit.
const FRESH: Duration = Duration::from_millis(850);

/// From this age, a call has timed out, and delivering it elects no leader.
const EXPIRED: Duration = Duration::from_millis(1100);

/// Maximum number of messages that wait in vain. After that the election runs undisturbed.
const MAX_MISSES: usize = 8;

/// One attempt to provoke a split vote.
#[derive(Default)]
pub(super) struct Tie {
    pre_votes: Rendezvous,
    votes: Rendezvous,
    misses: AtomicUsize,
}

impl Tie {
    /// Delays the answer to a pre-vote request that a store sent at this time.
    pub(super) async fn delay_pre_vote_answer(&self, store: u64, sent: Instant) {
        if self.is_active() && !self.pre_votes.meet(store, sent).await {
            self.misses.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Delays a vote request. Once two have crossed, nothing more is delayed.
    pub(super) async fn delay_vote_request(&self, store: u64) {
        if self.is_active() {
            let has_met = self.votes.meet(store, Instant::now()).await;
            self.misses.fetch_add(if has_met { MAX_MISSES } else { 1 }, Ordering::Relaxed);
        }
    }

    fn is_active(&self) -> bool {
        self.misses.load(Ordering::Relaxed) < MAX_MISSES
    }
}

/// Where the call of one store waits for that of another.
#[derive(Default)]
struct Rendezvous(Mutex<Option<Waiting>>);

struct Waiting {
    store: u64,
    sent: Instant,
    release: oneshot::Sender<()>,
}

impl Rendezvous {
    /// Returns true as soon as two stores have fresh calls here, or false when this one expires.
    async fn meet(&self, store: u64, sent: Instant) -> bool {
        let (release, released) = oneshot::channel();
        let mut waiting = self.0.lock().await;
        let rival = waiting.take_if(|it| it.store != store && it.sent.min(sent).elapsed() < FRESH);
        if let Some(rival) = rival {
            return rival.release.send(()).is_ok();
        }
        *waiting = Some(Waiting { store, sent, release });
        drop(waiting);
        let has_met = matches!(timeout_at(sent + EXPIRED, released).await, Ok(Ok(())));
        if !has_met {
            // A later call may have taken this one's place.
            sleep_until(sent + EXPIRED).await;
        }
        has_met
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_fresh_calls_of_two_stores_meet() {
        let (place, now) = (Rendezvous::default(), Instant::now);
        assert_eq!(tokio::join!(place.meet(1, now()), place.meet(2, now())), (true, true));
        assert_eq!(tokio::join!(place.meet(1, now()), place.meet(1, now())), (false, false));
        let old = now() - FRESH;
        assert_eq!(tokio::join!(place.meet(1, old), place.meet(2, now())), (false, false));
        assert!(old.elapsed() >= EXPIRED);
    }
}
