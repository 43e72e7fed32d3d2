//! What wakes a hibernating replica, and what it knows of its peers meanwhile.

use std::time::Duration;

use super::Region;
use crate::base::task;
use crate::group;
use crate::machine::StateMachine;
use crate::transport::wire::Writer;
use crate::transport::{Message, MessageKind};

/// How old the last answer of a leader's store may be for a sleeping follower to vouch for it: one
/// interval of the probes, and a little.
const VOUCHED: Duration = Duration::from_millis(1250);

impl<M: StateMachine> Region<M> {
    /// Awaits the proposal of one entry that must not delay hibernation.
    pub async fn staying_idle<T>(&self, proposal: impl Future<Output = T>) -> T {
        let sleep = &self.published.sleep;
        let index = self.last_index();
        let since = self.config.hibernate_after.and_then(|after| sleep.idle_since(index, after));
        if since.is_some() {
            // A follower that has not applied it refuses to sleep.
            self.pace.hurry_all();
        }
        let outcome = proposal.await;
        if let Some(since) = since {
            sleep.stay_idle(index + 1, since);
        }
        outcome
    }

    /// Whether this replica hibernates: its Region is idle, and its timers are stopped.
    pub fn is_hibernating(&self) -> bool {
        self.published.sleep.is_asleep()
    }

    /// How long ago the last heartbeat or append of a leader came.
    pub(crate) fn heartbeat_age(&self) -> Option<Duration> {
        self.heartbeat_at.lock().map(|at| at.elapsed())
    }

    /// Wakes the replica. As a follower it may campaign after `grace`.
    pub(crate) fn wake_within(&self, grace: Duration) {
        if let Some(raft) = self.raft.get() {
            group::wake(raft, &self.published, grace);
        }
    }

    /// Wakes the replica. As a follower it waits for its leader, which is awake too if it lives.
    pub(crate) fn wake(&self) {
        self.wake_within(self.config.election_min);
    }

    /// Asks the other replicas to wake, without waiting for them.
    pub(crate) fn wake_peers(&self) {
        for peer in self.descriptor().peers.iter().filter(|peer| peer.id != self.peer) {
            let (link, body) =
                (self.sender.link(peer.id, peer.store), Writer::new().u8(0).finish());
            task::spawn(async move { link.ask(MessageKind::Hibernate, body).await });
        }
    }

    /// Wakes a leader that is about to make an entry.
    pub(crate) async fn wake_leader(&self) {
        if let Some(raft) = self.raft.get() {
            group::wake_leader(raft, &self.published, self.config.read_timeout).await;
        }
    }

    /// Wakes the replica if a message calls for that. Reads, and their heartbeats, do not.
    ///
    /// # Errors
    ///
    /// The message is a pre-vote against a leader that lives. Raft would grant it, because the last
    /// heartbeat is long ago.
    pub(crate) fn wake_for(&self, message: &Message) -> Result<(), &'static str> {
        use MessageKind::{Digest, Heartbeat, Hibernate, PreVote, ReadIndex, Reshape};
        if !matches!(message.kind, Heartbeat | ReadIndex | Digest | Hibernate | Reshape) {
            self.wake();
        }
        if message.kind != PreVote || !self.vouches_for_leader(message.from) {
            return Ok(());
        }
        // Or this replica would miss the heartbeats, and campaign itself.
        self.wake_peers();
        Err("no election is needed: the leader is alive and the Region was hibernating")
    }

    /// Whether the leader that this replica slept under lives, and is not the candidate.
    ///
    /// It holds beyond the sleep, until a heartbeat can have come: a peer that got the same
    /// pre-vote first may have woken this replica.
    fn vouches_for_leader(&self, candidate: u64) -> bool {
        let nap = self.published.sleep.nap_within(self.config.election_min);
        let Some(leader) = nap.map(|nap| nap.leader_store) else { return false };
        if self.descriptor().peers.iter().any(|it| it.id == candidate && it.store == leader) {
            return false;
        }
        let monitor = self.config.monitor.as_ref();
        self.is_serving() || monitor.is_some_and(|it| it.is_fit_to_lead(leader, VOUCHED))
    }

    /// On the leader: whether a follower counts as alive, whose last answer is so old. Around a
    /// sleep there are no heartbeats, and the probes of its store decide.
    pub(crate) fn is_alive(&self, peer: u64, answered: Option<Duration>) -> bool {
        let limit = self.config.election_max;
        let is_reachable = || {
            let descriptor = self.descriptor();
            let found = descriptor.peers.iter().find(|one| one.id == peer);
            let probed = found.zip(self.config.monitor.as_ref());
            probed.is_some_and(|(peer, monitor)| !monitor.is_unreachable(peer.store))
        };
        answered.is_some_and(|ago| ago < limit)
            || (self.published.sleep.has_slept_within(limit) && is_reachable())
    }
}
