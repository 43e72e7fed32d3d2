//! The replicas of a Region are compared: each hashes what it holds as of one entry of the log.
//!
//! ```text
//!   propose      the leader; the entry says nothing but its place in the log
//!   apply        nothing changes
//!   on applied   the state is frozen, and hashed by another thread (`digest`)
//!   after that   the leader asks every peer for its digest, until it has it or knows why there is
//!                none, and compares
//! ```
//!
//! Apply is a function of state and entry, so replicas cannot differ. If they do, a disk has lost
//! something that it had confirmed, or the program has a defect; both must be known before the
//! replica that is wrong leads. Nothing is repaired: which replica is right cannot be told by their
//! number. An operator removes the one that is wrong, and the group fills a new one.
//!
//! Every leader compares its Regions again and again ([`Config::consistency_interval`]), one after
//! the other and evenly spread, so that the disks never have to read them all at once.
//!
//! [`Config::consistency_interval`]: crate::Config::consistency_interval

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use neokv_encoding::proto::admin_command::Kind;
use neokv_encoding::proto::{AdminCommand, CheckConsistency};
use neokv_encoding::raft::Peer;
use neokv_encoding::region::Descriptor;
use tokio::time::Instant;

use crate::base::backoff::Backoff;
use crate::base::error::StoreError;
use crate::base::metrics;
use crate::machine::StateMachine;
use crate::region::Region;
use crate::snapshot::digest::{self, DigestAnswer, State};
use crate::store::Inner;
use crate::transport::comparison::{Consistency, ReplicaDigest};
use crate::transport::{MessageKind, TransportError};

/// Pause before a peer is asked again, at first. It doubles.
const SHORTEST_PAUSE: Duration = Duration::from_millis(20);
/// The longest pause.
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// Counts a comparison, and says what every replica has if they differ.
fn report(found: &Consistency) {
    metrics::compared(found.is_violated());
    if !found.is_violated() {
        return;
    }
    let replica = |(peer, found): &(Peer, ReplicaDigest)| format!("store {}: {found}", peer.store);
    let digests = found.replicas.iter().map(replica).collect::<Vec<_>>().join(", ");
    let Consistency { region, index, .. } = found;
    tracing::error!(
        region,
        index,
        digests,
        "consistency check failed: the Region's replicas differ"
    );
}

// Propose, and compare.

impl<M: StateMachine> Region<M> {
    /// Compares what all replicas hold as of one entry of the log. That takes as long as they need
    /// to read their rows at the rate of snapshots; reads and writes go on. A difference is also
    /// logged and counted.
    ///
    /// # Errors
    ///
    /// [`StoreError::NotLeader`] if another replica leads, [`StoreError::Unknown`] if the entry was
    /// not committed in time. A replica without a digest is no error, but a part of the answer.
    pub async fn check_consistency(&self) -> Result<Consistency, StoreError> {
        let command = AdminCommand { kind: Some(Kind::CheckConsistency(CheckConsistency {})) };
        let index = self.propose_admin(self.descriptor().epoch, command).await?;
        let peers = self.descriptor().peers.clone();
        let answers = join_all(peers.iter().map(|peer| self.digest_of(peer, index))).await;
        let replicas = peers.into_iter().zip(answers).collect();
        let found = Consistency { region: self.id, index, replicas };
        report(&found);
        Ok(found)
    }

    /// Asks a peer until it has its digest, or there is a reason why it has none. One that fails
    /// its probes, or has not answered for as long as an election takes, is down.
    async fn digest_of(&self, peer: &Peer, index: u64) -> ReplicaDigest {
        let began = Instant::now();
        let (mut answered, mut timeout) = (began, self.config.catch_up_timeout);
        let mut backoff = Backoff::exponential(SHORTEST_PAUSE, LONGEST_PAUSE);
        loop {
            // A Region may have any size, so peers get twice the time that the leader needs.
            let own = self.digests.answer(index, self.published.applied_index());
            if own == DigestAnswer::Underway && self.is_serving() {
                let needed = began.elapsed() + LONGEST_PAUSE;
                timeout = self.config.catch_up_timeout.saturating_add(2 * needed);
            }
            let answer = self.ask_digest(peer, index).await;
            if answer.is_ok() {
                answered = Instant::now();
            }
            let monitor = self.config.monitor.as_ref().filter(|_| answer.is_err());
            let is_down = answered.elapsed() > self.config.election_max
                || monitor.is_some_and(|monitor| monitor.is_unreachable(peer.store));
            let found = match answer {
                Ok(DigestAnswer::Found(digest)) => return ReplicaDigest::Digest(digest),
                Ok(DigestAnswer::Missing(why)) => return ReplicaDigest::Missing { why },
                Ok(DigestAnswer::Behind(applied)) => ReplicaDigest::Lagging { applied },
                Ok(DigestAnswer::Underway) => ReplicaDigest::Unfinished,
                Err(error) => ReplicaDigest::Unreachable { why: error.to_string() },
            };
            let can_answer =
                !is_down && began.elapsed() < timeout && self.published.stopped().is_none();
            let Some(pause) = backoff.next().filter(|_| can_answer) else { return found };
            tokio::time::sleep(pause).await;
        }
    }

    async fn ask_digest(&self, peer: &Peer, index: u64) -> Result<DigestAnswer, TransportError> {
        if peer.id == self.peer {
            return Ok(self.digests.answer(index, self.published.applied_index()));
        }
        let link = self.sender.link(peer.id, peer.store);
        digest::answer_in(link.ask(MessageKind::Digest, digest::question_out(index)).await?)
    }
}

// On applied.

/// Freezes the state as of the entry, and has it hashed.
pub(super) fn applied<M: StateMachine>(store: &Arc<Inner<M>>, new: &Arc<Descriptor>) {
    let Some(region) = store.directory.get(new.id) else { return };
    let published = Arc::clone(&region.published);
    match State::freeze(&store.engine, new.id, store.machine.ranges(new)) {
        Ok(state) => region
            .digests
            .begin(state, &store.digesting, &store.handle, move || published.stopped().is_some()),
        Err(error) => {
            tracing::error!(region = new.id, %error, "failed to compute the Region digest")
        }
    }
}

// Again and again.

/// Compares the Regions that this store leads, each once in `interval`, until the store ends.
pub(crate) async fn run<M: StateMachine>(store: Weak<Inner<M>>, interval: Duration) {
    /// How often it is asked whether the next one is due.
    const LOOK: Duration = Duration::from_secs(1);
    /// A check is followed by a pause this many times as long. Otherwise a store with more data
    /// than it can read in the interval would hash without end.
    const REST: u32 = 9;
    let (mut last, mut began) = (0, Instant::now());
    loop {
        tokio::time::sleep(LOOK).await;
        let next = {
            let Some(store) = store.upgrade() else { return };
            next_due(&store.directory.all_living(), last, interval, began.elapsed())
        };
        let Some(region) = next else { continue };
        (last, began) = (region.id, Instant::now());
        let found = region.check_consistency().await.inspect_err(|error| {
            tracing::debug!(region = last, %error, "failed to run the consistency check");
        });
        drop(region);
        // Time spent waiting for a digest that never came was no work.
        let has_digest = |(_, it): &(Peer, ReplicaDigest)| matches!(it, ReplicaDigest::Digest(_));
        let was_work = found.is_ok_and(|found| found.replicas.iter().all(has_digest));
        let rest = began.elapsed() * REST;
        tokio::time::sleep(if was_work { rest } else { rest.min(interval) }).await;
    }
}

/// The Region to compare next: the one behind `last` of those that are led here and have other
/// peers, once its share of the interval has passed.
fn next_due<M: StateMachine>(
    regions: &[Arc<Region<M>>],
    last: u64,
    interval: Duration,
    passed: Duration,
) -> Option<Arc<Region<M>>> {
    let is_led =
        |region: &&Arc<Region<M>>| region.is_serving() && region.descriptor().peers.len() > 1;
    let led: Vec<&Arc<Region<M>>> = regions.iter().filter(is_led).collect();
    let share = interval.checked_div(u32::try_from(led.len()).unwrap_or(u32::MAX))?;
    if passed < share {
        return None;
    }
    let next = led.iter().find(|region| region.id > last).or(led.first());
    next.map(|region| Arc::clone(region))
}

#[cfg(test)]
mod tests {
    use neokv_encoding::raft::PeerRole;

    use super::*;

    #[test]
    fn a_difference_is_counted_and_a_missing_digest_is_none() {
        let missing = || ReplicaDigest::Missing { why: "restarted".into() };
        let differences = |found: Vec<ReplicaDigest>| {
            let peer = |id| Peer { id, store: id, role: PeerRole::Voter };
            let replicas = (1..).map(peer).zip(found).collect();
            let found = Consistency { region: 1, index: 7, replicas };
            let before = metrics::DIFFERENT.read();
            report(&found);
            let count = metrics::DIFFERENT.read() - before;
            assert_eq!(found.is_violated(), count == 1);
            count
        };
        let digest = ReplicaDigest::Digest;
        assert_eq!(differences(vec![digest(5), digest(5), digest(5)]), 0);
        assert_eq!(differences(vec![missing(), digest(5), digest(5)]), 0);
        assert_eq!(differences(vec![missing(), digest(5), digest(6)]), 1);
        assert_eq!(differences(vec![digest(5), digest(5), digest(6)]), 1);
        assert_eq!(differences(vec![missing(), missing()]), 0);
    }
}
