//! The one way to a Region's leader, whether that is in this store or in another.
//!
//! ```text
//! connection ─► Leader ─┬─ local ───► checks ─► the Region
//!                       │                ▲
//!                       └─ remote ═► endpoint, on the store that leads
//! ```
//!
//! | module | what a [`Leader`] does |
//! | --- | --- |
//! | [`read`], [`region_read`] | permits reads and runs them: in memory, after a load, on a thread |
//! | [`in_order`] | runs the reads of a pipeline on the read pool |
//! | [`snapshot`] | runs transactions and scripts that only read |
//! | [`checks`], [`proposal`] | checks writes, and proposes them |
//! | [`wait`] | lets a blocking command wait |
//! | [`calls`] | answers the coordinator of a request across Regions |
//! | [`unattended`] | takes a write for which no client waits |
//! | [`loads`], [`indexing`] | waits until rows are in memory, or the indexer has room |
//!
//! For writes, the caller puts the `Leader` into a [`Proposal`](proposal::Proposal), has that
//! [checked](checks::Checks::run), and proposes it. Each operation is one attempt; the
//! [`driver`](super::driver) repeats it. The [fast path](super::execution::immediate) and forwarded
//! reads know that their Region is here, and call its side of an operation directly.

mod calls;
pub(crate) mod checks;
pub(crate) mod eviction;
pub(crate) mod in_order;
pub(crate) mod indexing;
pub(crate) mod loads;
pub(crate) mod proposal;
pub(crate) mod read;
pub(crate) mod region_read;
pub(crate) mod snapshot;
pub(crate) mod unattended;
mod wait;

use std::sync::Arc;

use neokv_encoding::region::{Descriptor, Epoch};
use neokv_raftstore::Region;

use super::Context;
use super::routing::destination::Destination;
use super::routing::{NoRoute, leader_of_slot};
use crate::machine::RedisMachine;

/// The replica that serves a Region, as it was when it was looked up. After READONLY or ASKING it
/// may be a follower.
pub(crate) struct Leader<'c> {
    context: &'c Arc<Context>,
    to: Destination,
}

impl<'c> Leader<'c> {
    /// The one that a route names.
    #[inline]
    pub(crate) fn new(context: &'c Arc<Context>, to: Destination) -> Leader<'c> {
        Leader { context, to }
    }

    /// That of a slot, on whichever store.
    pub(crate) fn of_slot(context: &'c Arc<Context>, slot: u16) -> Result<Leader<'c>, NoRoute> {
        Ok(Leader::new(context, leader_of_slot(context, slot)?))
    }

    /// A replica of this store, for a request that was routed by `epoch`.
    pub(crate) fn local(
        context: &'c Arc<Context>,
        region: &Arc<Region<RedisMachine>>,
        epoch: Epoch,
    ) -> Leader<'c> {
        let mut descriptor = region.descriptor();
        if descriptor.epoch != epoch {
            // The Region must see the old epoch, to give the request back.
            Arc::make_mut(&mut descriptor).epoch = epoch;
        }
        Leader::new(context, Destination::here(Arc::clone(region), descriptor))
    }

    /// What its Region was when it was looked up.
    #[inline]
    pub(crate) fn descriptor(&self) -> &Descriptor {
        &self.to.descriptor
    }
}
