//! What can be tuned, with the reason for each default.

use std::num::NonZeroU64;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use crate::base::clock::Clock;
use crate::base::level::ActiveLevel;
use crate::health::fence::Fence;
use crate::health::monitor::Monitor;

/// When an appended entry counts as durable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum SyncMode {
    /// After an fsync. An acknowledged write survives power loss.
    #[default]
    Always,
    /// After the write; the file is synced once a second. A power loss may cost the last second.
    EverySecond,
    /// After the write; the operating system syncs when it likes. A crash of the process alone
    /// loses nothing.
    Never,
}

/// A failure after which the process must not go on: see [`Config::fatal`].
#[derive(Debug, Clone, thiserror::Error)]
#[error(
    "{what}: {cause}; the on-disk state is unknown, so the process must exit and recover on restart"
)]
pub struct FatalError {
    /// What failed.
    pub what: &'static str,
    /// How.
    pub cause: String,
}

/// What is done on a [`FatalError`].
pub type FatalHook = Arc<dyn Fn(&FatalError) + Send + Sync>;

/// Where the work of a store runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Execution {
    /// On threads of the store's own: a runtime for the groups, one thread for the log, some for
    /// apply.
    #[default]
    Threads,
    /// On the caller's runtime, log and apply included, without ticks: for tests that step through
    /// a history. The runtime must have one thread.
    Stepped,
}

/// Settings of a [`Store`](crate::Store).
#[derive(Clone)]
pub struct Config {
    /// This store's id, as in the peers of descriptors.
    pub store_id: u64,
    /// Directory for snapshots on their way in and out. On the same file system as the engine's.
    pub snapshot_dir: PathBuf,
    /// When an appended entry counts as durable. Votes are always synced: they are rare, and a
    /// forgotten one could elect two leaders in one term.
    pub sync: SyncMode,
    /// Called when a write or sync of the log failed for another reason than a full disk. Must end
    /// the process: after a failed fsync the kernel may have dropped the dirty pages, so a retry
    /// that succeeds proves nothing. The default logs and aborts.
    pub fatal: FatalHook,
    /// What entries are stamped with, and what readers decide expiry by.
    pub clock: Clock,
    /// The format level that entries may use.
    pub level: ActiveLevel,
    /// Keeps an emptied or stale directory from voting. With `None` the store opens its own, which
    /// works over any transport, and [`Store::config`](crate::Store::config) shows it. Set one only
    /// if another service vouches for directories; the gRPC settings must then have the same one.
    pub fence: Option<Arc<Fence>>,
    /// Makes the store's own fence accept this directory unchecked, although it may be an old copy
    /// or have been emptied. **Acknowledged writes can be lost.** Set it for one start only.
    pub trust_directory: bool,
    /// Probes the other stores, and keeps this one from leading with a wrong clock or a stalled
    /// disk. It must have the same `clock`. `None`: nothing is probed.
    pub monitor: Option<Arc<Monitor>>,
    /// How long a small write or sync of the log may take before the disk counts as stalled.
    pub stall_timeout: Duration,

    /// Where the work runs.
    pub execution: Execution,
    /// Whether this is the only store: no Region has a replica elsewhere. Then nobody waits for
    /// heartbeats, and short work that may block need not be handed to another thread.
    pub stands_alone: bool,
    /// Threads of the runtime that runs the Raft groups. They never block, unless the store stands
    /// alone, so few suffice for hundreds of Regions.
    pub raft_threads: usize,
    /// OS threads that apply entries. A Region always uses the same one.
    pub apply_threads: usize,

    /// Target size of one entry in bytes: submissions that wait are packed together up to it.
    pub entry_bytes: usize,
    /// Commands in one entry.
    pub entry_commands: usize,
    /// Entries of one Region that may wait for apply, and full entries that may be in flight. Small
    /// ones count by their bytes, so that they need not wait for distant followers.
    pub window: usize,
    /// Bytes that are worth an entry of their own, however busy the log is: every entry costs a
    /// share of an fsync, and few clients are served better by one entry of all than by two of
    /// half.
    pub eager_bytes: usize,
    /// Bytes that may wait for entries, in all Regions together, before writes are refused.
    pub queue_bytes: usize,
    /// Commands that may wait in one Region.
    pub queue_commands: usize,
    /// Largest command.
    pub command_bytes: usize,
    /// How long a write may take. One that still waits is refused; one in the log is answered with
    /// *outcome unknown*. A large write gets a second more for every 8 MiB.
    pub propose_timeout: Duration,
    /// The same for a split, a change of peers, and writes that wait for a committed entry to be
    /// applied. Less than `propose_timeout` counts as that.
    pub operation_timeout: Duration,
    /// How long a new learner may take to catch up, before the wait for it ends.
    pub catch_up_timeout: Duration,
    /// Entries are applied in one engine write until they, or their effects, have so many bytes.
    pub apply_bytes: usize,

    /// Bytes of recent entries that one Region keeps in memory, so that neither replication nor
    /// apply reads the engine.
    pub tail_bytes: usize,
    /// Bytes of recent entries that all Regions keep in memory together. As many again, and at
    /// least 6 MiB, may be on their way to each apply thread and to each other store.
    pub tails_bytes: usize,
    /// Bytes of applied log to keep, in all Regions together. Above it the largest logs are purged.
    pub log_bytes: u64,
    /// Applied entries to keep per Region.
    pub log_entries: u64,
    /// How long logs are kept beyond these bounds for a store that is unreachable. They are kept
    /// without a time limit for a replica that catches up. Zero turns both off.
    pub log_retention: Duration,
    /// Bytes that all logs may reach in this way; never more than a quarter of the free disk space.
    pub log_retention_bytes: u64,
    /// How often the engine looks for the space of deleted data; `None`: never.
    pub reclaim_interval: Option<Duration>,

    /// How long a follower may have to wait for entries for which others make the majority. The
    /// commit index travels with the next append or heartbeat. Zero: both are sent at once.
    pub follower_pause: Duration,
    /// The Regions of a store propose their entries together, in rounds. The longest time for which
    /// a round gathers, however busy the stores are. Zero: each Region proposes when it can.
    pub round_timeout: Duration,
    /// Interval of a leader's heartbeats.
    pub heartbeat: Duration,
    /// Shortest election timeout.
    pub election_min: Duration,
    /// Longest election timeout; also the time for which followers keep their promise to a leader.
    pub election_max: Duration,
    /// When the process of their leader is gone, voters campaign in turns of this length. An
    /// election that takes longer, as on busy disks, may fail; then the election timeout follows.
    pub takeover_turn: Duration,
    /// For this long after its start a recovered replica with other voters neither votes nor
    /// campaigns, because it has forgotten which leader it promised to follow. `None` means
    /// `election_max`, and so does less than that with `lease_reads`. A lone voter needs no such
    /// pause.
    pub quiet_period: Option<Duration>,
    /// Whether a leader answers reads without asking its majority, for as long as that has promised
    /// to follow it. That saves a round trip. It is correct only if all stores of the cluster have
    /// it on, and their clocks run at the same speed but for a tenth. The price: a leader whose
    /// process is gone is replaced when that promise is over, and not at once.
    pub lease_reads: bool,
    /// A Region that has taken no write for this long stops its heartbeats and election timers, and
    /// relies on the probes of the `monitor`. `None`, or without a monitor: never.
    pub hibernate_after: Option<Duration>,
    /// Longest wait for a majority to confirm a read.
    pub read_timeout: Duration,
    /// Longest wait for the answer to a small message.
    pub message_timeout: Duration,
    /// Slowest link that is good enough: a message of so many bytes gets a second more.
    pub message_bytes_per_second: NonZeroU64,

    /// Bytes of a snapshot sent in one message.
    pub snapshot_chunk: usize,
    /// Bytes per second that building snapshots and comparing replicas may read, all of it
    /// together; `None` for as fast as it goes.
    pub snapshot_bytes_per_second: Option<NonZeroU64>,
    /// Snapshots that are sent at the same time.
    pub snapshots_sent: usize,
    /// Snapshots that are received at the same time.
    pub snapshots_received: usize,
    /// A transfer that has not moved for so long gives up its place.
    pub snapshot_idle_timeout: Duration,

    /// Where there are other stores, a replica whose group has panicked starts again at once. How
    /// long it waits if it panics again; the pause doubles each time.
    pub restart_pause: Duration,
    /// How often the leader of a Region compares what its replicas hold; `None`: only when it is
    /// told to.
    pub consistency_interval: Option<Duration>,
}

impl Config {
    /// Whether the store runs on the caller's thread alone.
    pub(crate) fn is_single_threaded(&self) -> bool {
        self.execution == Execution::Stepped || neokv_engine::simulation::is_active()
    }

    /// Defaults for a store with this id, whose snapshots pass through `snapshot_dir`.
    pub fn new(store_id: u64, snapshot_dir: impl Into<PathBuf>) -> Config {
        Config {
            store_id,
            snapshot_dir: snapshot_dir.into(),
            sync: SyncMode::Always,
            fatal: Arc::new(abort),
            clock: Clock::default(),
            level: ActiveLevel::newest(),
            fence: None,
            trust_directory: false,
            monitor: None,
            stall_timeout: Duration::from_secs(3),
            execution: Execution::Threads,
            stands_alone: false,
            raft_threads: 1,
            apply_threads: 2,
            entry_bytes: 1 << 20,
            entry_commands: 4096,
            window: 3,
            eager_bytes: 16 << 10,
            queue_bytes: 256 << 20,
            queue_commands: 1 << 20,
            command_bytes: 1 << 30,
            propose_timeout: Duration::from_secs(30),
            operation_timeout: Duration::ZERO,
            catch_up_timeout: Duration::from_secs(600),
            apply_bytes: 1 << 20,
            tail_bytes: 8 << 20,
            tails_bytes: 64 << 20,
            log_bytes: 64 << 20,
            log_entries: 100_000,
            log_retention: Duration::ZERO,
            log_retention_bytes: u64::MAX,
            reclaim_interval: None,
            follower_pause: Duration::from_millis(25),
            round_timeout: Duration::from_millis(10),
            heartbeat: Duration::from_millis(500),
            election_min: Duration::from_millis(1500),
            election_max: Duration::from_millis(2000),
            takeover_turn: Duration::from_millis(100),
            quiet_period: None,
            lease_reads: false,
            hibernate_after: None,
            read_timeout: Duration::from_secs(2),
            message_timeout: Duration::from_secs(1),
            message_bytes_per_second: NonZeroU64::MIN.saturating_add((1 << 20) - 1),
            snapshot_chunk: 1 << 20,
            snapshot_bytes_per_second: NonZeroU64::new(64 << 20),
            snapshots_sent: 2,
            snapshots_received: 2,
            snapshot_idle_timeout: Duration::from_secs(60),
            restart_pause: Duration::from_secs(1),
            consistency_interval: Some(Duration::from_secs(3600)),
        }
    }

    /// The effective quiet period.
    pub(crate) fn quiet(&self) -> Duration {
        let least = if self.lease_reads { self.election_max } else { Duration::ZERO };
        self.quiet_period.unwrap_or(self.election_max).max(least)
    }

    /// The effective timeout of operations.
    pub(crate) fn operation_limit(&self) -> Duration {
        self.operation_timeout.max(self.propose_timeout)
    }

    /// How long to wait for the answer to a message of so many bytes.
    pub(crate) fn answer_timeout(&self, bytes: usize) -> Duration {
        let bytes = u64::try_from(bytes).unwrap_or(u64::MAX);
        let millis = bytes.saturating_mul(1000) / self.message_bytes_per_second;
        self.message_timeout + Duration::from_millis(millis)
    }
}

impl std::fmt::Debug for Config {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Config")
            .field("store_id", &self.store_id)
            .field("sync", &self.sync)
            .field("window", &self.window)
            .finish_non_exhaustive()
    }
}

/// The default [`Config::fatal`].
fn abort(error: &FatalError) {
    tracing::error!(%error, "fatal");
    std::process::abort();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_promise_that_reads_rely_on_is_kept_after_a_restart() {
        let mut config = Config::new(1, "unused");
        assert!(!config.lease_reads, "off unless it is wanted");
        config.quiet_period = Some(Duration::ZERO);
        assert_eq!(config.quiet(), Duration::ZERO);
        config.lease_reads = true;
        assert_eq!(config.quiet(), config.election_max);
    }

    #[test]
    fn large_messages_get_more_time() {
        let config = Config::new(1, "unused");
        assert_eq!(config.answer_timeout(0), Duration::from_secs(1));
        assert_eq!(config.answer_timeout(8 << 20), Duration::from_secs(9));
    }
}
