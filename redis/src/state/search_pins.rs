//! The states of this store that searches keep between their rounds.

use std::collections::BTreeMap;
use std::sync::Arc;

use neokv_raftstore::{ReadPoint, Region};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::search::View;
use crate::machine::RedisMachine;

/// A Region whose read is permitted.
pub(crate) type Permitted = (Arc<Region<RedisMachine>>, ReadPoint);

/// The store of a search's client, and a number.
pub(crate) type PinId = (u64, u64);

/// One state of the searched Regions.
#[derive(Clone)]
pub(crate) struct Pinned {
    pub(crate) regions: Vec<Permitted>,
    /// The time of each Region.
    pub(crate) times_ms: Vec<u64>,
    pub(crate) view: Arc<View>,
    /// Whether it is known to have each transaction across Regions wholly or not at all.
    pub(crate) is_valid: bool,
    /// Which attempt of its search has taken it.
    pub(crate) attempt: u32,
}

/// Each with the time at which its search ends.
#[derive(Default)]
pub(crate) struct Pins(Mutex<BTreeMap<PinId, (Pinned, Instant)>>);

impl Pins {
    /// Replaces the state of an earlier attempt. A call of one may arrive late.
    pub(crate) fn keep(&self, id: PinId, pinned: Pinned, until: Instant) {
        let mut pins = self.0.lock();
        if pins.get(&id).is_none_or(|(kept, _)| kept.attempt < pinned.attempt) {
            pins.insert(id, (pinned, until));
        }
    }

    pub(crate) fn remove(&self, id: PinId, attempt: u32) -> Option<Pinned> {
        let mut pins = self.0.lock();
        pins.get(&id).filter(|(kept, _)| kept.attempt == attempt)?;
        pins.remove(&id).map(|(pinned, _)| pinned)
    }

    /// Drops those whose searches have ended. Returns whether any are left.
    pub(crate) fn expire(&self) -> bool {
        let now = Instant::now();
        let mut pins = self.0.lock();
        pins.retain(|_, (_, until)| *until > now);
        !pins.is_empty()
    }

    /// They hold Regions and snapshots, which must not outlive the store.
    pub(crate) fn clear(&self) {
        self.0.lock().clear();
    }
}
