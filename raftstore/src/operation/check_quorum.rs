//! A leader that hears no quorum asks a follower to take over.
//!
//! A leader that can send and not receive commits nothing, and its heartbeats keep the followers
//! from electing another one. Its own messages still arrive, so it tells a follower to campaign. It
//! changes nothing here: if nobody takes over and the quorum answers again, it goes on leading.
//!
//! So does a leader whose apply hangs while its log still takes writes.
//!
//! The same check turns a leader's periodic heartbeats off while its appends do their job.
//! openraft's `heartbeat_min_interval` would also drop those that a leader transfer asks for.

use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::Duration;

use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver;

use crate::base::task;
use crate::machine::StateMachine;
use crate::region::Region;
use crate::store::Inner;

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
    // By Region that is led here: the last index of its log.
    let mut ends: BTreeMap<u64, u64> = BTreeMap::new();
    while let Some(inner) = store.upgrade() {
        let before = std::mem::take(&mut ticks);
        let earlier = std::mem::take(&mut progress);
        let earlier_ends = std::mem::take(&mut ends);
        for region in inner.directory.all_awake() {
            let end = region.is_serving().then(|| region.last_index());
            ends.extend(end.map(|end| (region.id, end)));
            let has_grown = earlier_ends.get(&region.id).is_some_and(|it| Some(*it) < end);
            region.adjust_heartbeats(has_grown);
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

    /// Turns periodic heartbeats off if the log `has_grown` and every follower has answered a
    /// message of the last tick, and on otherwise.
    fn adjust_heartbeats(&self, has_grown: bool) {
        let Some(raft) = self.raft.get() else { return };
        // After the last append: two ticks here, then Raft's interval.
        let longest_gap = TICK * 2 + self.config.heartbeat;
        let have_answered = || {
            let metrics = raft.metrics();
            metrics.borrow_watched().heartbeat.as_ref().is_some_and(|peers| {
                let mut followers = peers.iter().filter(|(peer, _)| **peer != self.peer);
                followers.all(|(_, sent)| sent.is_some_and(|at| at.elapsed() < TICK))
            })
        };
        let are_redundant = has_grown && longest_gap < self.config.election_min && have_answered();
        // Setting the switch wakes the group, even if nothing changes.
        if raft.runtime_config().is_heartbeat_enabled() == are_redundant {
            raft.runtime_config().heartbeat(!are_redundant);
        }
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
