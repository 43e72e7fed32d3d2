//! The settings of the Raft store, from the options of the node.

use std::sync::Arc;
use std::time::Duration;

use neokv_raftstore::SyncMode;

use super::Directory;
use super::resources::Resources;
use crate::config::{Config, Sync};
use crate::process;

/// Entries that a Region without followers keeps in memory, in bytes: only apply reads them, at
/// once.
const ALONE_TAIL_BYTES: usize = 2 << 20;
/// How long a change of a Region, or a command that is being applied, may take.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(30);
/// How often the space of deleted data is looked for.
const RECLAIM: Duration = Duration::from_secs(10);

pub(super) fn store_config(
    config: &Config,
    resources: &Resources,
    directory: &Directory,
    store_id: u64,
    stands_alone: bool,
) -> neokv_raftstore::Config {
    let defaults = neokv_raftstore::Config::new(store_id, config.dir.join("snapshots"));
    let (fence, monitor) = directory.run.get().cloned().unzip();
    // A second thread would only pass a lone voter's work back and forth.
    let is_one_enough = stands_alone && config.raft_threads == 0;
    let sync = match config.sync {
        Sync::Always => SyncMode::Always,
        Sync::EverySec => SyncMode::EverySecond,
        Sync::No => SyncMode::Never,
    };
    neokv_raftstore::Config {
        sync,
        fatal: Arc::new(process::die),
        clock: directory.clock.clone(),
        level: directory.level.clone(),
        fence,
        trust_directory: config.trust_directory,
        monitor,
        stands_alone,
        raft_threads: if is_one_enough { 1 } else { resources.raft_threads },
        apply_threads: resources.apply_threads,
        queue_bytes: resources.queue,
        tails_bytes: resources.log_tails,
        tail_bytes: if stands_alone { ALONE_TAIL_BYTES } else { defaults.tail_bytes },
        propose_timeout: config.write_timeout,
        operation_timeout: OPERATION_TIMEOUT,
        hibernate_after: Some(config.hibernate_after).filter(|after| !after.is_zero()),
        log_retention: if stands_alone { Duration::ZERO } else { config.raft_log_retention },
        reclaim_interval: Some(RECLAIM),
        entry_bytes: config.proposer_bytes,
        entry_commands: config.proposer_commands,
        window: config.proposer_window,
        lease_reads: config.lease_reads,
        follower_pause: config.follower_pause,
        snapshot_bytes_per_second: std::num::NonZeroU64::new(config.snapshot_io_limit),
        consistency_interval: Some(config.consistency_interval).filter(|time| !time.is_zero()),
        log_bytes: resources.raft_log,
        log_entries: config.raft_log_entries,
        ..defaults
    }
}
