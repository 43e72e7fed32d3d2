//! Steps that the meta servers ask of the leader of a Region.
//!
//! A step comes with every heartbeat until the Region's report shows that it is done. So at most
//! one is carried out for a Region at a time, one that fails is not repeated here, and one that was
//! made for another shape than the Region has by now is left alone.

use std::collections::BTreeSet;
use std::sync::Arc;

use neokv_encoding::raft::{Peer, PeerRole};
use neokv_encoding::region::{Descriptor, Epoch};
use neokv_meta::api;
use neokv_meta::decide::operators::read_step;
use neokv_meta::operator::{Cut, Step};
use neokv_raftstore::task;
use neokv_raftstore::{Region, SplitPlan, Store, StoreError};
use parking_lot::Mutex;

use super::meter::Meter;
use crate::machine::RedisMachine;

/// The errands of one store.
#[derive(Clone)]
pub struct Errands {
    store: Arc<Store<RedisMachine>>,
    /// Finds the middle of a Region. Without it, that is the middle of its slots.
    meter: Option<Arc<Meter>>,
    under_way: Regions,
}

/// Regions for which a step is under way.
type Regions = Arc<Mutex<BTreeSet<u64>>>;

/// A step that is under way until this is dropped: also by a panic.
struct UnderWay {
    region: u64,
    all: Regions,
}

impl UnderWay {
    /// Begins a step, unless one is under way for this Region.
    fn begin(region: u64, all: &Regions) -> Option<UnderWay> {
        let is_first = all.lock().insert(region);
        is_first.then(|| UnderWay { region, all: Arc::clone(all) })
    }
}

impl Drop for UnderWay {
    fn drop(&mut self) {
        self.all.lock().remove(&self.region);
    }
}

impl Errands {
    /// None yet.
    #[must_use]
    pub fn new(store: Arc<Store<RedisMachine>>) -> Errands {
        Errands { store, meter: None, under_way: Arc::default() }
    }

    pub(super) fn with_meter(self, meter: Arc<Meter>) -> Errands {
        Errands { meter: Some(meter), ..self }
    }

    /// Begins steps, each in a task of its own: one may take seconds.
    pub fn begin(&self, errands: &[api::Errand]) {
        for errand in errands {
            let region = errand.region;
            let step = errand.step.as_ref().and_then(read_step);
            let found = self.store.region(region).filter(|found| found.is_serving());
            let (Some(step), Some(found)) = (step, found) else { continue };
            let descriptor = found.descriptor();
            let reshapes = matches!(step, Step::Split { .. } | Step::Merge { .. });
            let Epoch { version, conf_ver } = descriptor.epoch;
            if conf_ver != errand.conf_ver || (reshapes && version != errand.version) {
                continue;
            }
            let Some(under_way) = UnderWay::begin(region, &self.under_way) else { continue };
            let (errands, errand) = (self.clone(), errand.clone());
            task::spawn(async move {
                let _under_way = under_way;
                match carry_out(&errands, &found, &descriptor, step, &errand).await {
                    Ok(()) => tracing::info!(region, %step, "scheduler step completed"),
                    Err(error) => tracing::info!(region, %step, %error, "scheduler step failed"),
                }
            });
        }
    }

    /// Splits a Region. `ids` are that of the child, then those of its peers.
    async fn split(
        &self,
        region: &Region<RedisMachine>,
        seen: &Descriptor,
        cut: Cut,
        ids: &[u64],
    ) -> Result<(), StoreError> {
        let refused = |why: String| StoreError::Refused { region: seen.id, why };
        let (child, peers) = ids
            .split_first()
            .ok_or_else(|| refused("the split request has no ID for the new Region".into()))?;
        let (meter, measured) = (self.meter.clone(), seen.clone());
        let slot = neokv_raftstore::spawn_blocking(move || match (meter, cut) {
            (Some(meter), _) => meter.cut(&measured, cut),
            (None, Cut::At(slot)) => slot,
            (None, _) => measured.slots.start.midpoint(measured.slots.end),
        });
        let slot = slot.await.map_err(|error| refused(error.to_string()))?;
        region.flush_replicas().await;
        region
            .split(seen.epoch, SplitPlan { slot, child: *child, child_peers: peers.to_vec() })
            .await
    }
}

/// Does what a step says to the Region as it was when the step was looked at.
async fn carry_out(
    errands: &Errands,
    region: &Region<RedisMachine>,
    seen: &Descriptor,
    step: Step,
    errand: &api::Errand,
) -> Result<(), StoreError> {
    let on = |store: u64| {
        let peer = seen.peers.iter().find(|peer| peer.store == store);
        let why = || format!("the Region has no replica on store {store}");
        peer.ok_or_else(|| StoreError::Refused { region: seen.id, why: why() })
    };
    let voters = || {
        let voters = seen.peers.iter().filter(|peer| peer.role == PeerRole::Voter);
        voters.map(|peer| peer.id).collect::<BTreeSet<u64>>()
    };
    match step {
        Step::AddLearner { store } => {
            let peer = Peer { id: errand.new_peer, store, role: PeerRole::Learner };
            // The meta servers wait until it has caught up, or ask for another step.
            region.admit_learner(seen.epoch, peer).await.map(drop)
        }
        Step::Promote { store } => {
            let mut voters = voters();
            voters.insert(on(store)?.id);
            voters.retain(|peer| !errand.new_ids.contains(peer));
            region.change_voters(seen.epoch, voters).await
        }
        Step::TransferLeader { store } => {
            region.transfer_leadership(on(store)?.id, &errand.reason).await
        }
        Step::Split { cut } => errands.split(region, seen, cut, &errand.new_ids).await,
        Step::Merge { target } => errands.store.merge(seen.id, seen.epoch, target).await,
        Step::Remove { peer, .. } => {
            let mut voters = voters();
            if voters.remove(&peer) {
                region.change_voters(seen.epoch, voters).await
            } else {
                region.remove_learners(seen.epoch, BTreeSet::from([peer])).await
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_step_that_panics_is_not_under_way_any_more() {
        let all = Regions::default();
        let step = UnderWay::begin(7, &all).unwrap();
        assert!(UnderWay::begin(7, &all).is_none() && UnderWay::begin(8, &all).is_some());
        let panicked = tokio::spawn(async move {
            let _step = step;
            panic!("a defect");
        });
        assert!(panicked.await.is_err());
        assert!(UnderWay::begin(7, &all).is_some());
    }
}
