//! Purging the applied part of a log.
//!
//! Raft purges only what a snapshot covers. Ours is virtual: building one is reading the applied
//! record. So a purge is three steps, each of which Raft may take its time for:
//!
//! ```text
//!   build a snapshot ──▶ wait until Raft has it ──▶ purge up to the cut ──▶ wait until it is done
//! ```
//!
//! Applied rows are in memory first and in RocksDB later. Until then the log is where they are
//! kept, so nothing is purged that the applied record *in RocksDB* does not cover.
//!
//! Every wait has an end: a Region whose group does not answer must not hold up the others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver;

use super::Region;
use crate::base::blocking::blocking;
use crate::base::error::StoreError;
use crate::machine::StateMachine;
use crate::state::records;
use crate::state::types::LogId;

/// How long one step may take.
const STEP: Duration = Duration::from_secs(10);

/// What a purge does about applied rows that RocksDB lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DirtyRows {
    /// It writes them back first, so that their entries can go.
    Drain,
    /// It keeps their entries.
    Leave,
}

/// Whether a purge of the Region is under way.
#[derive(Debug, Default)]
pub(crate) struct Compacting(AtomicBool);

impl Compacting {
    /// Begins, unless one is under way.
    fn begin(&self) -> Option<Ongoing<'_>> {
        (!self.0.swap(true, Ordering::AcqRel)).then(|| Ongoing(self))
    }
}

/// A purge under way. It ends when this is dropped.
struct Ongoing<'a>(&'a Compacting);

impl Drop for Ongoing<'_> {
    fn drop(&mut self) {
        self.0.0.store(false, Ordering::Release);
    }
}

/// Followers that needed a snapshot when they were last looked at, and are not level since.
#[derive(Debug, Default)]
pub(crate) struct Filled {
    peers: BTreeSet<u64>,
    /// The last entry that was applied at that look.
    last: u64,
}

/// What live followers need of a leader's log.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Followers {
    /// The last entry that all of them have. What is purged above it costs one of them a snapshot.
    /// `None`: there are none.
    pub(crate) hold: Option<u64>,
    /// Whether one of them gets a snapshot, or has not caught up since.
    pub(crate) are_filled: bool,
}

impl<M: StateMachine> Region<M> {
    /// Purges applied entries so that about `bytes` and `entries` of log remain; `true` if there
    /// was something to purge. One purge of a Region runs at a time: a second one does nothing.
    ///
    /// # Errors
    ///
    /// [`StoreError::Group`] if the group has died or does not answer.
    pub async fn compact_log(&self, bytes: u64, entries: u64) -> Result<bool, StoreError> {
        self.compact_log_up_to(u64::MAX, bytes, entries, DirtyRows::Drain).await
    }

    /// The same, but nothing above `index` is purged.
    pub(crate) async fn compact_log_up_to(
        &self,
        index: u64,
        bytes: u64,
        entries: u64,
        dirty: DirtyRows,
    ) -> Result<bool, StoreError> {
        // A frozen replica takes no snapshot, so it must be able to catch up from the log.
        if index <= self.log.ends().0.map_or(0, |purged| purged.index) || self.is_frozen() {
            return Ok(false);
        }
        let Some(_ongoing) = self.compacting.begin() else { return Ok(false) };
        let most = self.applied_behind(dirty).await?.min(index);
        let Some(upto) = self.log.cut(bytes, entries, most) else { return Ok(false) };
        let raft = self.group()?;
        let trigger = raft.trigger();
        trigger.snapshot().await.map_err(|fatal| self.group_error(&fatal))?;
        let reached = |id: &Option<LogId>| id.as_ref().is_some_and(|id| id.index >= upto);
        let mut progress = raft.watch_snapshot_progress();
        let covered = progress.wait_until(|id| reached(id));
        self.within("waiting for a snapshot before purging the Raft log", covered).await?;
        trigger.purge_log(upto).await.map_err(|fatal| self.group_error(&fatal))?;
        let waiting = raft.wait(None);
        let purged = waiting.metrics(|metrics| reached(&metrics.purged), "purge");
        self.within("the log purge", purged).await?;
        crate::base::metrics::PURGES.add(1);
        Ok(true)
    }

    /// The index of the applied record in RocksDB.
    async fn applied_behind(&self, dirty: DirtyRows) -> Result<u64, StoreError> {
        let (engine, region) = (self.engine.clone(), self.id);
        let applied = blocking(move || {
            if dirty == DirtyRows::Drain {
                engine.drain_at_pace()?;
            }
            records::applied_behind(&engine, region)
        });
        let applied = applied.await.map_err(|error| self.group_error(&error))??;
        Ok(applied.and_then(|applied| applied.log_id).map_or(0, |id| id.index))
    }

    /// On the leader: what its live followers need of the log.
    pub(crate) fn followers(&self) -> Followers {
        let live = self.live_followers().unwrap_or_default();
        let purged = self.log.ends().0.map_or(0, |id| id.index);
        let mut filled = self.filled.lock();
        // Whoever has what was the last entry at the look before is as good as level.
        let last = std::mem::replace(&mut filled.last, self.published.applied_index());
        filled.peers.retain(|peer| live.get(peer).is_some_and(|matched| *matched < last));
        filled.peers.extend(live.iter().filter(|(_, held)| **held < purged).map(|(peer, _)| *peer));
        // A snapshot may start before its receiver has answered a heartbeat.
        let snapshots = self.published.snapshots.all();
        filled.peers.extend(snapshots.iter().map(|it| it.peer));
        let hold = live.into_values().chain(snapshots.iter().map(|it| it.index)).min();
        Followers { hold, are_filled: !filled.peers.is_empty() }
    }

    /// The last entry that may be purged without costing a briefly absent store a snapshot; `None`
    /// if there is no such store. A follower keeps all it has, because it may lead by the time the
    /// other store returns.
    pub(crate) fn hold_for_absent(&self) -> Option<u64> {
        let monitor = self.config.monitor.as_ref()?;
        let descriptor = self.descriptor();
        let is_absent = |store| monitor.is_briefly_absent(store, self.config.log_retention);
        let mut absent = descriptor.peers.iter().filter(|peer| is_absent(peer.store)).peekable();
        absent.peek()?;
        let matched = self.status().matched;
        absent.map(|peer| matched.get(&peer.id).copied().flatten().unwrap_or(0)).min()
    }

    /// The followers that are alive, and the last entry that each has.
    fn live_followers(&self) -> Option<BTreeMap<u64, u64>> {
        let metrics = self.raft.get()?.metrics().borrow_watched().clone();
        let answered = metrics.heartbeat?;
        let is_live = |peer: &u64| {
            let last = answered.get(peer).and_then(|last| last.as_ref());
            self.is_alive(*peer, last.map(|last| last.elapsed()))
        };
        let followers = metrics.replication?.into_iter().filter(|(peer, _)| is_live(peer));
        Some(followers.map(|(peer, held)| (peer, held.map_or(0, |id| id.index))).collect())
    }

    /// Waits for a step.
    async fn within<T, E: ToString>(
        &self,
        what: &str,
        step: impl Future<Output = Result<T, E>>,
    ) -> Result<T, StoreError> {
        match tokio::time::timeout(STEP, step).await {
            Ok(done) => done.map_err(|error| self.group_error(&error)),
            Err(_) => Err(self.group_error(&format!("{what} timed out after {STEP:?}"))),
        }
    }
}
