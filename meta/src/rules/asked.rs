//! A change of one Region that people ask for. It is refused where it would cost the majority.
//!
//! The rules go on afterwards. They take back what does not fit the settings: a fourth voter of
//! three, or a leader too many on one store.

use std::time::Duration;

use super::{Proposal, can_lead, remove, replace};
use crate::api::ChangeRegion;
use crate::cluster::{Cluster, Counted, Region, State};
use crate::operator::{Operator, Step};

/// The operator that carries out what was asked.
///
/// # Errors
///
/// Why it cannot be done, as a sentence.
pub fn operator(
    cluster: &Cluster,
    asked: &ChangeRegion,
    now: Duration,
) -> Result<Operator, String> {
    let refused = |why: &str| format!("region {}: {why}", asked.region);
    let region = cluster.regions.get(&asked.region).ok_or_else(|| refused("it is not known"))?;
    let steps = cluster
        .why_not(region, now)
        .map_or_else(|| steps(&Counted::new(cluster), region, asked, now), Err);
    let proposal =
        Proposal::new(region, steps.map_err(|why| refused(&why))?, "a user asked for it");
    proposal.begin(region, proposal.deadline(region, now)).ok_or_else(|| refused("it has changed"))
}

fn steps(
    cluster: &Counted<'_>,
    region: &Region,
    asked: &ChangeRegion,
    now: Duration,
) -> Result<Vec<Step>, String> {
    let on = |store| region.on(store).ok_or_else(|| format!("store {store} has no replica of it"));
    match (asked.add, asked.lead, asked.remove) {
        (Some(store), ..) if region.on(store).is_some() => {
            Err(format!("store {store} has a replica of it already"))
        }
        (Some(store), ..) if cluster.state(store, now) != State::Up => {
            Err(cluster.describe(store, now))
        }
        (Some(store), None, None) => Ok(vec![Step::AddLearner { store }, Step::Promote { store }]),
        (Some(store), None, Some(old)) => Ok(replace(cluster, region, on(old)?, store, now)),
        (None, Some(store), None) if can_lead(cluster, region, on(store)?.store, now) => {
            Ok(vec![Step::TransferLeader { store }])
        }
        (None, Some(store), None) => {
            Err(format!("store {store} is not up, or its replica has no vote or lacks entries"))
        }
        (None, None, Some(store)) => {
            let peer = on(store)?;
            let rest = || region.voters().filter(|voter| voter.store != store);
            let ready = rest().filter(|voter| can_lead(cluster, region, voter.store, now)).count();
            if ready * 2 <= rest().count() {
                return Err(format!(
                    "without store {store} no majority of its voters is up and has the log"
                ));
            }
            remove(cluster, region, peer, now)
        }
        _ => Err("ask for another leader or for other replicas, one at a time".into()),
    }
}
