//! The Regions of a store propose together.
//!
//! ```text
//!   each by itself   Region 1  ├─ a ─────┤├─ d ─────┤       six entries, six frames, six syncs
//!                    Region 2     ├─ b ─────┤├─ e ─────┤
//!                    Region 3        ├─ c ─────┤├─ f ─────┤
//!   in rounds        Region 1  ├─ a ─────┤├─ d ─────┤       four entries, two frames, two syncs
//!                    Region 2             ├─ b e ───┤
//!                    Region 3             ├─ c f ───┤
//! ```
//!
//! This is group commit, one step earlier: while one round is replicated the next one gathers. A
//! round begins at once if none is under way, and it is over when its entries are applied. A
//! Region that has lost its majority must not hold up the others, so a round is also over after
//! `Config::round_timeout`.

use std::convert::Infallible;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};

/// The rounds of a store. Clones share them. By default there are none, and nobody waits.
#[derive(Clone, Default)]
pub(crate) struct Rounds(Option<mpsc::UnboundedSender<oneshot::Sender<Round>>>);

/// A round under way. It is over when all clones are dropped.
#[derive(Clone)]
pub(super) struct Round {
    _under_way: mpsc::Sender<Infallible>,
}

impl Rounds {
    /// Starts the task that begins one round after the other. It ends with the last clone.
    pub(crate) fn start(runtime: &Handle, timeout: Duration) -> Rounds {
        if timeout.is_zero() {
            return Rounds(None);
        }
        // Bounded by the number of Regions: each has one proposer.
        let (join, joining) = mpsc::unbounded_channel();
        runtime.spawn(run(joining, timeout));
        Rounds(Some(join))
    }

    /// Waits until the next round begins.
    pub(super) async fn next(&self) -> Option<Round> {
        let (begin, begun) = oneshot::channel();
        self.0.as_ref()?.send(begin).ok()?;
        begun.await.ok()
    }
}

async fn run(mut joining: mpsc::UnboundedReceiver<oneshot::Sender<Round>>, timeout: Duration) {
    while let Some(first) = joining.recv().await {
        // Proposers that are ready to run join this round.
        tokio::task::yield_now().await;
        let (under_way, mut over) = mpsc::channel(1);
        let others = std::iter::from_fn(|| joining.try_recv().ok());
        for proposer in std::iter::once(first).chain(others) {
            // Its Region may have ended.
            let _ = proposer.send(Round { _under_way: under_way.clone() });
        }
        drop(under_way);
        let _ = tokio::time::timeout(timeout, over.recv()).await;
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;

    const TIMEOUT: Duration = Duration::from_millis(100);

    /// When Regions propose, each of which is ready after so many milliseconds and needs so many
    /// for its entry.
    async fn proposed_at(regions: &[(u64, u64)]) -> Vec<u128> {
        let (rounds, began) = (Rounds::start(&Handle::current(), TIMEOUT), Instant::now());
        let regions = regions.iter().map(async |(ready, needs)| {
            sleep(Duration::from_millis(*ready)).await;
            let (_round, at) = (rounds.next().await, began.elapsed());
            sleep(Duration::from_millis(*needs)).await;
            at.as_millis()
        });
        futures_util::future::join_all(regions).await
    }

    #[tokio::test(start_paused = true)]
    async fn those_that_come_during_a_round_share_the_next_one() {
        let regions = [(0, 10), (2, 10), (7, 20), (15, 1), (50, 1)];
        assert_eq!(proposed_at(&regions).await, [0, 10, 10, 30, 50]);
    }

    #[tokio::test(start_paused = true)]
    async fn an_entry_that_hangs_holds_the_others_up_once() {
        assert_eq!(proposed_at(&[(0, 60_000), (1, 5), (110, 5)]).await, [0, 100, 110]);
    }
}
