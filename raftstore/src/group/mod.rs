//! One Raft group: openraft, and the three traits by which it uses this crate.
//!
//! ```text
//!                       ┌───────────── openraft ─────────────┐
//!   log_store     ◀─────┤ RaftLogStorage, RaftLogReader        │   log::GroupLog, log::LogWriter
//!   state_machine ◀─────┤ RaftStateMachine                     │   apply::Applier
//!   network       ◀─────┤ RaftNetworkFactory, RaftNetworkV2    │   transport::Link
//!                       └──────────────────────────────────────┘
//! ```
//!
//! Everything above this module speaks to a group through [`Raft`].
//!
//! # Faults of the pinned openraft
//!
//! openraft 0.10.2 fixes three faults that 0.10.0-alpha.37 has. None of them takes effect here:
//!
//! * **An append may carry the commit position of a later leadership.** The replication task checks
//!   that it still leads, and then reads the position. With several Raft threads the replica can
//!   be deposed, have its log overwritten, be elected again and commit in between. A follower that
//!   is still in the old term would apply the overwritten entries. A leader advances the position
//!   only to entries of its own term, so such a position always has a later term than the append's
//!   vote, and a correct one never has. `transport::wire` drops it, which only delays an apply.
//! * **A snapshot that is not needed is acknowledged at once.** A follower skips a snapshot that
//!   its commit position covers, but those entries may not be synced yet, and the leader counts
//!   the answer as a durable copy. Raft has queued them in the log writer before it answers, so
//!   `store::endpoint` waits for a sync of that queue.
//! * **The vote request of a leader transfer overrides the lease of any leader**, not only of the
//!   one that asked for it. The request is for the term after that leader's, `T + 1`. With one
//!   leader per term (`leader_id_std`), a follower of a leader of `T + 1` or later has a greater
//!   vote and rejects it. The leader of `T` answers no read by its lease once it has asked, and
//!   does not resume its term after a restart. Earlier leaders lost their leases before it won.
//!   The transfers that bypass Raft (`operation::takeover`, `operation::step_down`) are off where
//!   reads rely on leases.

mod known;
mod log_store;
mod network;
mod pace;
mod state_machine;
#[cfg(test)]
mod suite;
mod wake;

use std::sync::Arc;
use std::time::Duration;

pub(crate) use log_store::LogStore;
pub(crate) use network::{PeerConnections, Unlisted};
use openraft::SnapshotPolicy;
use openraft::errors::Fatal;
pub(crate) use pace::{Pace, Periods};
pub(crate) use state_machine::Adapter;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
pub(crate) use wake::{wake, wake_leader};

use crate::config::{Config, Execution};
use crate::error::StoreError;
use crate::types::TypeConfig;

/// A running group.
pub(crate) type Raft = openraft::Raft<TypeConfig, Adapter>;

/// Starts a group on a runtime.
///
/// This function is neither generic nor `async`, so openraft is compiled here, and not again in
/// every crate that opens a store.
#[inline(never)]
pub(crate) fn start(
    runtime: &Handle,
    peer: u64,
    settings: openraft::Config,
    links: PeerConnections,
    log: LogStore,
    adapter: Adapter,
) -> JoinHandle<Result<Raft, Fatal<TypeConfig>>> {
    runtime.spawn(Raft::new(peer, Arc::new(settings), links, log, adapter))
}

/// The group's settings. `elect`: it may campaign from the start.
pub(crate) fn settings(
    config: &Config,
    region: u64,
    elect: bool,
) -> Result<openraft::Config, StoreError> {
    let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let group = openraft::Config {
        cluster_name: format!("region-{region}"),
        heartbeat_interval: millis(config.heartbeat),
        heartbeat_min_interval: Some(0),
        election_timeout_min: millis(config.election_min),
        election_timeout_max: millis(config.election_max),
        install_snapshot_timeout: 600_000,
        max_payload_entries: 1024,
        replication_lag_threshold: 50_000,
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        purge_batch_size: 1,
        api_channel_size: Some(4096),
        enable_tick: config.execution == Execution::Threads,
        enable_elect: elect,
        enable_pre_vote: Some(true),
        enable_leader_restore: Some(false),
        // A directory that an operator has accepted although it is stale must catch up.
        allow_log_reversion: Some(config.fence.is_some()),
        ..openraft::Config::default()
    };
    let failed =
        |error: openraft::ConfigError| StoreError::Group { region, why: error.to_string() };
    group.validate().map_err(failed)
}
