//! A leader that hears no quorum asks a follower to take over.
//!
//! A leader that can send and not receive commits nothing, and its heartbeats keep the followers
//! from electing another one. Its own messages still arrive, so it tells a follower to campaign. It
//! changes nothing here: if nobody takes over and the quorum answers again, it goes on leading.
//!
//! So does a leader whose apply hangs while its log still takes writes.

use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::Duration;

use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver;

use crate::machine::StateMachine;
use crate::region::Region;
use crate::store::Inner;
use crate::task;

/// How often the leaders are checked.
const TICK: Duration = Duration::from_millis(250);

/// Ticks between two requests to take over.
const TICKS_PER_REQUEST: usize = 4;

/// By Region whose leader has committed entries to apply: its applied index, and for how many ticks
/// it has had that.
type Progress = BTreeMap<u64, (u64, u32)>;

/// Checks the leaders of a store until it ends.
pub(crate) async fn run<M: StateMachine>(store: Weak<Inner<M>>) {
    // By Region: for how many ticks it has had no quorum.
    let mut ticks: BTreeMap<u64, usize> = BTreeMap::new();
    let mut progress = Progress::new();
    while let Some(inner) = store.upgrade() {
        let before = std::mem::take(&mut ticks);
        let earlier = std::mem::take(&mut progress);
        for region in inner.directory.all_awake() {
            let why = match region.is_stuck(&earlier, &mut progress) {
                true => "the leader cannot apply its log",
                false if region.has_lost_quorum() => "the leader lost its quorum",
                false => continue,
            };
            let tick = before.get(&region.id).map_or(0, |tick| tick + 1);
            ticks.insert(region.id, tick);
            // Not at the first tick: a process that was paused has its answers a moment later.
            if tick % TICKS_PER_REQUEST == 1 {
                task::spawn_on(&inner.handle, async move {
                    region.resign(tick / TICKS_PER_REQUEST, why).await
                });
            }
        }
        drop(inner);
        tokio::time::sleep(TICK).await;
    }
}

impl<M: StateMachine> Region<M> {
    /// Whether this replica leads, and no quorum has answered it for an election timeout.
    pub(crate) fn has_lost_quorum(&self) -> bool {
        let raft =
            self.raft.get().filter(|_| !self.is_hibernating() && self.published.leads_others());
        let acked = raft.and_then(|raft| raft.metrics().borrow_watched().last_quorum_acked);
        let limit = self.config.election_max;
        acked.is_some_and(|at| at.elapsed() > limit)
            && !self.published.sleep.has_slept_within(limit)
    }

    /// Whether this replica leads, and has applied none of its committed entries for too long.
    fn is_stuck(&self, earlier: &Progress, progress: &mut Progress) -> bool {
        let applied = self.published.applied_index();
        if !self.published.leads_others() || self.published.read_index() <= applied {
            return false;
        }
        let ticks = earlier.get(&self.id).filter(|it| it.0 == applied).map_or(0, |it| it.1 + 1);
        progress.insert(self.id, (applied, ticks));
        // One large command may take long. A leader that does not serve yet has nothing to lose.
        let limit = if self.is_serving() {
            self.config.operation_timeout
        } else {
            self.config.stall_timeout
        };
        TICK * ticks > limit
    }

    /// Asks another voter with each attempt, beginning with the one that has the longest log.
    async fn resign(&self, attempt: usize, why: &str) {
        let Some((metrics, mut voters)) = self.successors() else { return };
        let turn = attempt % voters.len().max(1);
        voters.rotate_left(turn);
        if let Some(to) = voters.first() {
            self.ask_to_campaign(&metrics, to, why).await;
        }
    }
}
