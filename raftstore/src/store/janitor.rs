//! Periodic work for all Regions, once a second.
//!
//! Nothing here waits for a Region: slow work runs in a task of its own, so that one Region
//! that does not answer holds up no other.
//!
//! # Logs
//!
//! A log that grows beyond its bound is purged to much less than the bound, and the memtable in
//! which RocksDB has the logs is flushed behind it: what was purged is not written to a file.
//! Entries can go as soon as their rows are in RocksDB, so the logs are also checked after each
//! write-back: under load the memtable fills several times a second.
//!
//! A purge of what a follower lacks costs it a snapshot; a purge while it gets one costs it the
//! next, and a busy Region would never have its replica back. So with `Config::log_retention` the
//! logs keep what live followers and briefly absent stores lack, as far as the disk has room.
//! Beyond that they still grow to a small multiple of their bound for live followers.

use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use neokv_encoding::region::ReplicaState;
use neokv_engine::Engine;
use neokv_engine::debt::Debt;
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout_at};

use super::Inner;
use crate::base::blocking::blocking;
use crate::base::metrics;
use crate::base::panics;
use crate::base::task;
use crate::config::Config;
use crate::log::LogWriter;
use crate::machine::StateMachine;
use crate::region::Region;
use crate::region::compact::DirtyRows;

/// How many times its limit a log may reach while a follower needs it that is a little behind.
const WHILE_BEHIND: u64 = 2;
/// The same while a follower gets a snapshot, and until it has caught up after that.
const WHILE_FILLED: u64 = 16;
/// The same while its rows gather for write-behind.
const WHILE_DIRTY: u64 = 4;

/// How often the deadlines of writes are checked.
const TICK: Duration = Duration::from_millis(250);
/// Ticks between two rounds of all other work.
const TICKS_PER_ROUND: u64 = 4;
/// Ticks between two rounds that include the hibernating followers.
const TICKS_PER_SCAN: u64 = 40;

/// Looks after the store until it ends.
pub(crate) async fn run<M: StateMachine>(store: Weak<Inner<M>>) {
    let written_back = Arc::new(Notify::new());
    if let Some(store) = store.upgrade() {
        let written_back = Arc::clone(&written_back);
        store.engine.on_write_back(move || written_back.notify_one());
    }
    // Whether rows were written back since the last round.
    let mut is_written_back = false;
    for tick in 1u64.. {
        let due = Instant::now() + TICK;
        while timeout_at(due, written_back.notified()).await.is_ok() {
            let Some(store) = store.upgrade() else { return };
            let purge = || store.compact_logs(&store.directory.all(), DirtyRows::Leave);
            // The next round meets the same panic, and reports it.
            is_written_back = panics::catch(purge).is_ok();
        }
        let Some(store) = store.upgrade() else { return };
        if tick % TICKS_PER_ROUND == 0 {
            // While rows are written back that often, a drain would only add a small file.
            let is_busy = std::mem::take(&mut is_written_back);
            let dirty = if is_busy { DirtyRows::Leave } else { DirtyRows::Drain };
            if tick % TICKS_PER_SCAN == 0 {
                store.look_after(dirty);
            } else {
                // A sleeping leader may have writes that wait.
                store.look_after_those(dirty, |it| {
                    !it.is_hibernating() || it.is_serving() || it.stopped().is_some()
                });
            }
        } else {
            // The next round meets the same panic, and reports it.
            let expire = || store.directory.all_awake().iter().for_each(|it| it.proposer.expire());
            let _panicked = panics::catch(expire);
        }
    }
}

impl<M: StateMachine> Inner<M> {
    /// Looks after every Region, then after what they share. A defect in one look must not end all
    /// later ones: it stops the Region that it is about, and no other.
    pub(super) fn look_after(self: &Arc<Self>, dirty: DirtyRows) {
        self.look_after_those(dirty, |_| true);
    }

    /// As [`look_after`](Self::look_after), but only the Regions that are due get a look of their
    /// own.
    fn look_after_those(self: &Arc<Self>, dirty: DirtyRows, is_due: fn(&Region<M>) -> bool) {
        let regions = self.directory.all();
        for region in regions.iter().filter(|region| is_due(region)) {
            if let Err(why) = panics::catch(|| self.look_after_region(region)) {
                region.failure_handler().panicked("the maintenance task", &why);
            }
        }
        if let Err(why) = panics::catch(|| self.look_after_store(&regions, dirty)) {
            metrics::PANICS.add(1);
            tracing::error!(why, "internal error: the maintenance task panicked");
        }
    }

    /// Answers proposals whose time is over, gives back what an idle Region holds in memory for its
    /// writes and its log, tries a removal again that did not succeed, has a replica start again
    /// whose group has panicked, and a change of voters or a merge end that was left half-way.
    fn look_after_region(&self, region: &Region<M>) {
        region.proposer.expire();
        region.proposer.release_memory();
        region.log.release_memory();
        if region.shape.replica().state == ReplicaState::Tombstone {
            self.operations.removed(region.id);
        } else if region.published.has_panicked() {
            self.operations.panicked(region.id);
        } else if region.is_serving() && region.is_frozen() && !region.published.is_merging() {
            self.operations.frozen(region.id);
        } else if region.is_half_changed() {
            self.operations.half_changed(region.id);
        }
    }

    /// Keeps logs and transfers within their bounds, and measures.
    fn look_after_store(self: &Arc<Self>, regions: &[Arc<Region<M>>], dirty: DirtyRows) {
        let receiver = Arc::clone(&self.receiver);
        // Removes directories.
        task::spawn_on(&self.handle, blocking(move || receiver.drop_stuck()));
        self.compact_logs(regions, dirty);
        let stopped = regions.iter().filter(|region| region.published.stopped().is_some()).count();
        metrics::regions(regions.len(), stopped);
        metrics::clock_offset(self.config.clock.offset_ms());
    }

    /// Purges logs that have too many entries, and the largest ones while all of them together have
    /// too many bytes.
    fn compact_logs(&self, regions: &[Arc<Region<M>>], dirty: DirtyRows) {
        let sizes: Vec<(u64, u64)> = regions.iter().map(|region| region.log.size()).collect();
        let total: u64 = sizes.iter().map(|(bytes, _)| bytes).sum();
        metrics::log_bytes(total);
        let are_replicated = regions.iter().any(|region| region.descriptor().peers.len() > 1);
        let limits = LogLimits::new(&self.config, self.engine.max_file_bytes(), are_replicated);
        if dirty == DirtyRows::Drain && waits_for_write_behind(&sizes, &limits, self.engine.debt())
        {
            return;
        }
        let (may_retain, mut tasks) = (self.may_retain(total), Vec::new());
        for (number, purge) in purges(&sizes, &limits) {
            let Some(region) = regions.get(number) else { continue };
            // A snapshot that starts while the purge waits for the disk needs the log from here on.
            let applied = region.published.applied_index();
            let followers = region.followers();
            let most = if followers.are_filled { WHILE_FILLED } else { WHILE_BEHIND };
            let live = followers.hold.filter(|_| may_retain || purge.times <= most);
            let absent = may_retain.then(|| region.hold_for_absent()).flatten();
            let upto = live.into_iter().chain(absent).fold(applied, u64::min);
            tasks.push(task::spawn_on(
                &self.handle,
                compact(Arc::clone(region), upto, purge, dirty),
            ));
        }
        if !tasks.is_empty() {
            task::spawn_on(
                &self.handle,
                flush_log(tasks, self.engine.clone(), self.writer.clone()),
            );
        }
    }

    /// Whether logs of `total` bytes may grow further for replicas that lack them.
    fn may_retain(&self, total: u64) -> bool {
        let room = self.free_bytes.load(Ordering::Relaxed).saturating_add(total) / 4;
        !self.config.log_retention.is_zero() && total < room.min(self.config.log_retention_bytes)
    }
}

/// Purges one log; `true` if there was something to purge.
async fn compact<M: StateMachine>(
    region: Arc<Region<M>>,
    upto: u64,
    purge: Purge,
    dirty: DirtyRows,
) -> bool {
    let purged = region.compact_log_up_to(upto, purge.keep_bytes, purge.keep_entries, dirty).await;
    purged.unwrap_or_else(|error| {
        tracing::warn!(region = region.id, %error, "failed to purge the Raft log");
        false
    })
}

/// Flushes the memtable of the logs after all these purges, while little of what it holds is left.
async fn flush_log(purges: Vec<JoinHandle<bool>>, engine: Engine, writer: LogWriter) {
    if !join_all(purges).await.into_iter().any(|purged| purged.unwrap_or(false)) {
        return;
    }
    // The purge is in the queue of the writer.
    let purged = writer.barrier().await;
    let flushed = match purged {
        Ok(()) => blocking(move || engine.flush_purged_log().map_err(io::Error::other)).await,
        Err(error) => Err(error),
    };
    if let Err(error) = flushed.and_then(|flushed| flushed) {
        tracing::warn!(%error, "failed to flush the Raft log memtable");
    }
}

/// What the logs of a store may hold.
struct LogLimits {
    /// Bytes of all of them together.
    bytes: u64,
    /// What a purge leaves of those bytes. Much less than the bound, so that purges are few and
    /// large.
    keep: u64,
    /// Entries of each.
    entries: u64,
}

impl LogLimits {
    /// The limits of a store whose Regions have replicas elsewhere, or have not.
    fn new(config: &Config, max_bytes: u64, are_replicated: bool) -> LogLimits {
        let (bytes, entries) = (config.log_bytes.min(max_bytes), config.log_entries);
        // Nobody but another replica reads entries again that are in RocksDB.
        let keep = if are_replicated { bytes / 2 } else { bytes / 16 };
        LogLimits { bytes, keep, entries }
    }
}

/// Whether logs of so many bytes and entries wait for the next write-behind, and do not force one.
///
/// A forced one makes a small file, which costs compaction as much as a full one.
fn waits_for_write_behind(sizes: &[(u64, u64)], limits: &LogLimits, debt: Debt) -> bool {
    let total: u64 = sizes.iter().map(|(bytes, _)| bytes).sum();
    let has_room = total / WHILE_DIRTY < limits.bytes
        && sizes.iter().all(|(_, entries)| *entries <= limits.entries);
    // Writes to few keys fill the log, but never a file.
    let rows_gather = debt.dirty_bytes as u64 >= total / 3;
    // At 100%, further files would make RocksDB stall the Raft log.
    debt.compaction_percent >= 100 || (has_room && rows_gather)
}

/// What is to be purged of one log.
#[derive(Debug, PartialEq, Eq)]
struct Purge {
    /// About so many bytes remain.
    keep_bytes: u64,
    /// About so many entries remain.
    keep_entries: u64,
    /// So many times its limit is there, of this log or of all together: what live followers lack
    /// stays until it is too much.
    times: u64,
}

/// Which logs are to be purged, of those with so many bytes and entries, by their positions; the
/// largest ones first.
fn purges(sizes: &[(u64, u64)], limits: &LogLimits) -> Vec<(usize, Purge)> {
    let mut largest: Vec<(usize, u64, u64)> = sizes
        .iter()
        .enumerate()
        .map(|(number, (bytes, entries))| (number, *bytes, *entries))
        .collect();
    largest.sort_by_key(|(_, bytes, _)| std::cmp::Reverse(*bytes));
    let total: u64 = sizes.iter().map(|(bytes, _)| bytes).sum();
    let mut surplus = if total > limits.bytes { total - limits.keep } else { 0 };
    let mut purges = Vec::new();
    for (number, bytes, entries) in largest {
        let by_bytes = bytes.min(surplus);
        let too_many = entries > limits.entries;
        if by_bytes == 0 && !too_many {
            continue;
        }
        surplus -= by_bytes;
        let keep_entries = if too_many { limits.entries / 2 } else { u64::MAX };
        let times =
            total.div_ceil(limits.bytes.max(1)).max(entries.div_ceil(limits.entries.max(1)));
        purges.push((number, Purge { keep_bytes: bytes - by_bytes, keep_entries, times }));
    }
    purges
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: LogLimits = LogLimits { bytes: 1000, keep: 500, entries: 100 };

    fn purge(keep_bytes: u64, keep_entries: u64, times: u64) -> Purge {
        Purge { keep_bytes, keep_entries, times }
    }

    #[test]
    fn a_purge_forces_no_small_file_while_a_full_one_gathers() {
        let waits = |log, dirty_bytes, compaction_percent| {
            let debt = Debt { dirty_bytes, compaction_percent, ..Debt::default() };
            waits_for_write_behind(&[log], &LIMITS, debt)
        };
        assert!(waits((1100, 1), 600, 0));
        assert!(!waits((1100, 1), 100, 0), "the same keys are written again");
        assert!(!waits((4000, 1), 4000, 0) && !waits((1100, 101), 600, 0), "the log is too long");
        assert!(waits((4000, 101), 0, 100));
    }

    #[test]
    fn more_is_kept_for_replicas_elsewhere() {
        let config = Config { log_bytes: 1600, ..Config::new(1, "unused") };
        let kept = |are_replicated| LogLimits::new(&config, u64::MAX, are_replicated).keep;
        assert_eq!((kept(true), kept(false)), (800, 100));
    }

    #[test]
    fn the_largest_logs_are_purged_until_no_more_remains_than_is_kept() {
        assert_eq!(purges(&[(400, 1), (600, 1)], &LIMITS), [], "as much as may be");
        let purged = purges(&[(100, 1), (700, 1), (500, 1), (10, 1)], &LIMITS);
        assert_eq!(purged, [(1, purge(0, u64::MAX, 2)), (2, purge(390, u64::MAX, 2))]);
    }

    #[test]
    fn a_log_with_too_many_entries_is_purged_whatever_the_others_hold() {
        assert_eq!(purges(&[(5, 100), (7, 101)], &LIMITS), [(1, purge(7, 50, 2))]);
    }

    #[test]
    fn a_purge_says_how_many_times_too_much_there_is() {
        let times = |sizes: &[(u64, u64)]| {
            let purges = purges(sizes, &LIMITS).into_iter();
            purges.map(|(_, purge)| purge.times).collect::<Vec<_>>()
        };
        assert_eq!(times(&[(2000, 1)]), [2]);
        assert_eq!(times(&[(2001, 1)]), [3]);
        assert_eq!(times(&[(1000, 1), (1001, 1)]), [3, 3], "all together");
        assert_eq!(times(&[(1, 200)]), [2]);
        assert_eq!(times(&[(1, 1601), (1, 150)]), [17, 2], "each for itself");
        let none = LogLimits { bytes: 0, keep: 0, entries: 0 };
        assert_eq!(purges(&[(1, 1)], &none).len(), 1);
    }
}
