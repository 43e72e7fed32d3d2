//! The state of the server that no released type shows.
//!
//! `Context` and `Services` are released with all their fields, so they cannot grow. New state goes
//! here, and is reached through `Services::state`.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use arc_swap::ArcSwap;

use super::feed::Feed;
use super::gate::Gate;
use super::refusals::Refusals;
use super::relays::Relays;
use super::search::Indexes;
use crate::access::tenants::Tenants;
use crate::session::tracking::Tracking;

/// What all connections and the evaluator share, besides the released parts.
#[derive(Default)]
pub(crate) struct State {
    /// Whether the node serves all slots: it is standalone, or a proxy.
    pub(crate) serves_all: bool,
    pub(crate) tenants: Arc<Tenants>,
    pub(crate) tracking: Arc<Tracking>,
    pub(crate) feed: Arc<Feed>,
    pub(crate) relays: Relays,
    pub(crate) indexes: Indexes,
    pub(crate) search_pins: super::search_pins::Pins,
    /// The namespaces that have a [write fence](crate::catalog::fence).
    pub(crate) fenced: ArcSwap<Vec<u32>>,
    pub(crate) gate: Gate,
    /// Held while INFO counts keys, so that a disk that hangs takes only one thread.
    pub(crate) counting: Arc<tokio::sync::Mutex<()>>,
    /// The requests that were refused because their keys are in several Regions.
    pub(crate) cross_region: Refusals,
    /// Spanning reads that were answered, and their attempts that had to be repeated.
    pub(crate) spanning_reads: AtomicU64,
    pub(crate) spanning_conflicts: AtomicU64,
}
