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

mod known;
mod log_store;
mod network;
mod pace;
pub(crate) mod propose;
pub(crate) mod read;
mod state_machine;
#[cfg(test)]
mod suite;
mod timers;
mod wake;

use std::sync::Arc;
use std::time::Duration;

pub(crate) use log_store::LogStore;
pub(crate) use network::{PeerConnections, Unlisted};
use openraft::errors::RaftError;
use openraft::{ConfigError, SnapshotPolicy};
pub(crate) use pace::{Pace, Periods};
pub(crate) use state_machine::Adapter;
pub(crate) use timers::{allow_campaigns, run_timers};
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
pub(crate) use wake::{wake, wake_leader};

use crate::base::error::StoreError;
use crate::config::Config;
use crate::state::types::TypeConfig;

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
) -> JoinHandle<Result<Raft, RaftError<TypeConfig, ConfigError>>> {
    runtime.spawn(Raft::new(peer, Arc::new(settings), links, log, adapter))
}

/// The group's settings. It starts without [`timers`].
pub(crate) fn settings(config: &Config, region: u64) -> Result<openraft::Config, StoreError> {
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
        enable_tick: false,
        enable_elect: false,
        enable_pre_vote: Some(true),
        enable_leader_restore: Some(false),
        // A directory that an operator has accepted although it is stale must catch up.
        allow_log_reversion: Some(config.fence.is_some()),
        ..openraft::Config::default()
    };
    let failed = |error: ConfigError| StoreError::Group { region, why: error.to_string() };
    group.validate().map_err(failed)
}
