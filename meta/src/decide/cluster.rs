//! A cluster begins: once, when as many stores have joined as every Region has replicas.
//!
//! ```text
//!   stores 1 2 3 4, three replicas, Regions as wished: two
//!   Region 5   slots 0-8191       peers 6 on 1 (first choice of leader), 7 on 2, 8 on 3
//!   Region 9   slots 8192-16383   peers 10 on 2, 11 on 3, 12 on 4
//! ```
//!
//! Before that the cluster does not serve: with fewer replicas than wanted it would lose writes
//! that it had acknowledged. All replicas of the first Regions are alike from their first moment:
//! every store makes its own, from the same descriptor.

use neokv_encoding::epoch::Epoch;
use neokv_encoding::meta::Name;
use neokv_encoding::meta::proto::{self, record::Kind};
use neokv_encoding::raft::{Peer, PeerRole};
use neokv_encoding::region::{Descriptor, RegionState};
use neokv_encoding::slot::{SLOTS, SlotRange};

use super::{Refusal, levels, regions, splitting};
use crate::api::ChangeSettings;
use crate::records::{Draft, Records};

/// The epoch of a Region that has just been made.
pub const FIRST_EPOCH: Epoch = Epoch { version: 1, conf_ver: 1 };

/// Below this, sizes cannot be told apart from the blocks of files.
pub const MIN_SPLIT_SIZE: u64 = 1 << 20;

/// Most replicas of a Region.
const MOST_REPLICAS: u32 = 7;

/// Makes the cluster, without Regions yet.
///
/// # Errors
///
/// It is made already, or nobody could serve it as it is wished.
pub fn make(draft: &mut Draft<'_>, cluster: proto::Cluster) -> Result<(), Refusal> {
    if let Some(made) = draft.records().cluster() {
        return Err(format!("the cluster is already bootstrapped, with id {:016x}", made.id));
    }
    if cluster.id == 0 {
        return Err("the cluster id must not be 0".into());
    }
    check_replicas(cluster.replicas)?;
    if !(1..=u32::from(SLOTS)).contains(&cluster.initial_regions) {
        let asked = cluster.initial_regions;
        return Err(format!("the initial Region count must be 1 to {SLOTS}, not {asked}"));
    }
    draft.put(Name::Cluster, Kind::Cluster(cluster));
    Ok(())
}

fn check_replicas(asked: u32) -> Result<(), Refusal> {
    match asked {
        1..=MOST_REPLICAS => Ok(()),
        _ => Err(format!("the replica count must be 1 to {MOST_REPLICAS}, not {asked}")),
    }
}

/// Changes how many replicas every Region has, or which labels keep them apart. The rules then
/// bring the Regions there.
///
/// # Errors
///
/// The cluster is not made, or its stores are too few for more replicas.
pub fn change(
    draft: &mut Draft<'_>,
    replicas: Option<u32>,
    labels: Option<&[String]>,
) -> Result<(), Refusal> {
    draft.put(Name::Cluster, Kind::Cluster(changed(draft.records(), replicas, labels)?));
    Ok(())
}

fn changed(
    records: &Records,
    replicas: Option<u32>,
    labels: Option<&[String]>,
) -> Result<proto::Cluster, Refusal> {
    let known = records.cluster().ok_or("the cluster is not bootstrapped yet")?;
    let replicas = replicas.unwrap_or(known.replicas);
    check_replicas(replicas)?;
    let stores = records.stores().filter(|(_, store)| !store.left && !store.drain).count();
    if replicas > known.replicas && u32::try_from(stores).is_ok_and(|stores| stores < replicas) {
        return Err(format!(
            "{stores} stores are not enough for {replicas} replicas per Region; add stores first"
        ));
    }
    let labels = labels.unwrap_or(&known.labels).to_vec();
    Ok(proto::Cluster { replicas, labels, ..known.clone() })
}

/// Changes when Regions split and merge, and the limit per store. What is absent stays.
///
/// # Errors
///
/// A value is out of range.
pub fn tune(cluster: &mut proto::Cluster, asked: &ChangeSettings) -> Result<(), Refusal> {
    let before = cluster.clone();
    if asked.split_size.is_some_and(|size| (1..MIN_SPLIT_SIZE).contains(&size)) {
        return Err(format!("the split size must be at least {} MiB", MIN_SPLIT_SIZE >> 20));
    } else if asked.min_regions.is_some_and(|count| !(1..=u32::from(SLOTS)).contains(&count)) {
        return Err(format!("the minimum Region count must be 1 to {SLOTS}"));
    } else if asked.store_limit == Some(0) {
        return Err("the operator limit per store must be at least 1".into());
    }
    cluster.split_size = asked.split_size.unwrap_or(before.split_size);
    cluster.no_split = asked.split.map_or(before.no_split, |is_on| !is_on);
    cluster.no_merge = asked.merge.map_or(before.no_merge, |is_on| !is_on);
    cluster.min_regions = asked.min_regions.unwrap_or(before.min_regions);
    cluster.store_limit = asked.store_limit.unwrap_or(before.store_limit);
    Ok(())
}

/// [`change`] and [`tune`] in one write.
///
/// # Errors
///
/// Theirs.
pub fn configure(draft: &mut Draft<'_>, asked: &ChangeSettings) -> Result<(), Refusal> {
    let labels = asked.labels.as_ref().map(|labels| labels.names.as_slice());
    let mut cluster = changed(draft.records(), asked.replicas, labels)?;
    let untuned = cluster.clone();
    tune(&mut cluster, asked)?;
    if cluster != untuned {
        // A meta server of an earlier release would drop the fields.
        levels::check_floor(draft.records())?;
    }
    if asked.split == Some(true) {
        splitting::record_request(draft)?;
    }
    draft.put(Name::Cluster, Kind::Cluster(cluster));
    Ok(())
}

/// How many ids [`first_regions`] needs: one for each Region and each of its peers.
pub fn ids_needed(cluster: &proto::Cluster) -> u64 {
    u64::from(cluster.initial_regions) * (1 + u64::from(cluster.replicas))
}

/// The first Regions: all slots in parts of about the same size, each on as many stores as it has
/// replicas, the stores in turn. The first peer of each is meant to lead it. `ids` begin where
/// nobody has one. `None` if there are too few stores.
pub fn first_regions(
    cluster: &proto::Cluster,
    stores: &[u64],
    ids: std::ops::Range<u64>,
) -> Option<Vec<Descriptor>> {
    let replicas = usize::try_from(cluster.replicas).ok()?;
    if stores.len() < replicas || replicas == 0 {
        return None;
    }
    let mut ids = ids;
    let count = cluster.initial_regions;
    let bound = |part: u32| u16::try_from(u32::from(SLOTS) * part / count).ok();
    let mut regions = Vec::new();
    let mut turn = stores.iter().copied().cycle();
    for part in 0..count {
        let slots = SlotRange { start: bound(part)?, end: bound(part + 1)? };
        let id = ids.next()?;
        let peer = |store| Some(Peer { id: ids.next()?, store, role: PeerRole::Voter });
        let peers = turn.clone().take(replicas).map(peer).collect::<Option<_>>()?;
        turn.next();
        let (epoch, state) = (FIRST_EPOCH, RegionState::Normal);
        regions.push(Descriptor { id, slots, epoch, peers, state });
    }
    Some(regions)
}

/// Records the first Regions, if there is none.
///
/// # Errors
///
/// There are some, or the cluster is not made.
pub fn begin(draft: &mut Draft<'_>, first: &[Descriptor]) -> Result<(), Refusal> {
    let cluster = draft.records().cluster().ok_or("the cluster is not bootstrapped yet")?;
    if draft.records().regions().next().is_some() {
        return Err("the cluster already has Regions".into());
    }
    // An attempt whose outcome was unknown may still take effect after the next one has looked. Its
    // Regions have other ids, so only a record that both replace keeps the second from it.
    draft.put(Name::Cluster, Kind::Cluster(cluster.clone()));
    for region in first {
        regions::put(draft, region);
    }
    Ok(())
}
