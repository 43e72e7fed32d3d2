//! A Region's leader reports its shape.
//!
//! A report counts if it is newer than what is known. The two parts of an epoch grow apart: the
//! version with the slots, conf_ver with the peers. A leader's descriptor is the Region as of its
//! last applied entry, so of two reports one is at least as new in both parts, unless something is
//! badly wrong.
//!
//! Each Region's record stands for itself. After a split the child's report may come before the
//! parent's, and then the two overlap: [`owners`] gives every slot to the Region of the greatest
//! version that has it. After a merge the source's record is removed ([`remove_merged`]).

use neokv_encoding::meta::Name;
use neokv_encoding::meta::proto::{self, record::Kind};
use neokv_encoding::raft::{Peer, PeerRole};
use neokv_encoding::region::Descriptor;
use neokv_encoding::slot::{SLOTS, SlotRange};

use super::Refusal;
use crate::records::{Draft, Records};

/// Most changes of a Region between two reports. `neoctl recover` makes the longest jumps.
const MAX_EPOCH_STEP: u64 = 20_000;

/// Records what a leader has reported. True if it is news.
///
/// # Errors
///
/// It cannot be: an epoch that is newer in one part and older in the other, or a change of the
/// shape without one of the epoch.
pub fn report(draft: &mut Draft<'_>, region: &Descriptor) -> Result<bool, Refusal> {
    if let Some(known) = draft.records().region(region.id) {
        let (new, old) = (region.epoch, known.epoch);
        let is_older = new.version < old.version || new.conf_ver < old.conf_ver;
        let is_newer = new.version > old.version || new.conf_ver > old.conf_ver;
        match (is_older, is_newer) {
            // A leader that was replaced, and has not heard of it.
            (true, false) => return Ok(false),
            (false, false) if *region == known => return Ok(false),
            (false, true) => {}
            _ => {
                let id = region.id;
                return Err(format!("Region {id}: invalid change from epoch {old} to {new}"));
            }
        }
    }
    put(draft, region);
    Ok(true)
}

/// Checks a reported descriptor before it is recorded. Stores destroy the replicas that a recorded
/// descriptor does not list, so one wrong report could destroy a Region.
///
/// `is_active` says whether a peer's own store reports that a leader counts on it.
///
/// # Errors
///
/// No leader of the recorded Region can have this descriptor.
pub fn check(
    records: &Records,
    region: &Descriptor,
    is_active: impl Fn(&Peer) -> bool,
) -> Result<(), Refusal> {
    let wrong = |why: String| Err(format!("Region {}: {why}", region.id));
    let peers = &region.peers;
    for (at, peer) in peers.iter().enumerate() {
        if records.store(peer.store).is_none() {
            return wrong(format!("store {} does not exist", peer.store));
        }
        if peers.iter().take(at).any(|other| other.id == peer.id || other.store == peer.store) {
            return wrong(format!("peer {} or its store is listed twice", peer.id));
        }
    }
    if Name::Region(region.id) == neokv_encoding::catalog::RECORD {
        return wrong("the id is reserved".into());
    }
    if region.slots.is_empty() || peers.iter().all(|peer| peer.role != PeerRole::Voter) {
        return wrong("the descriptor has no slots or no voters".into());
    }
    let Some(known) = records.region(region.id) else {
        // Only a split makes a Region that the meta servers have not made, and it raises the
        // version. Its id is newer too: one that is not was replaced by `neoctl recover recreate`.
        let shares_slots = |other: &Descriptor| {
            other.slots.start < region.slots.end && region.slots.start < other.slots.end
        };
        let is_older =
            |other: &Descriptor| other.epoch.version < region.epoch.version && other.id < region.id;
        let owner = records.regions().find(|other| shares_slots(other) && !is_older(other));
        return owner
            .map_or(Ok(()), |owner| wrong(format!("the slot range overlaps Region {}", owner.id)));
    };
    let (new, old) = (region.epoch, known.epoch);
    let is_far = |new: u64, old: u64| new.saturating_sub(old) > MAX_EPOCH_STEP;
    // A merge takes the version of the neighbour on.
    let is_beyond_all = || records.regions().all(|it| is_far(new.version, it.epoch.version));
    let has_jumped =
        is_far(new.conf_ver, old.conf_ver) || (is_far(new.version, old.version) && is_beyond_all());
    if has_jumped || (new.version == old.version && region.slots != known.slots) {
        return wrong(format!("invalid change from epoch {old} to {new}"));
    }
    let steps = || records.operator(region.id).into_iter().flat_map(|operator| &operator.steps);
    let is_being_removed = |peer: &Peer| {
        steps()
            .any(|it| matches!(it.kind, Some(proto::step::Kind::Remove(it)) if it.peer == peer.id))
    };
    let is_listed =
        |peer: &&Peer| peers.iter().any(|it| (it.id, it.store) == (peer.id, peer.store));
    let mut dropped = known.peers.iter().filter(|peer| !is_listed(peer));
    match dropped.find(|peer| is_active(peer) && !is_being_removed(peer)) {
        // A report from before a peer was added changes nothing.
        Some(peer) if new.conf_ver > old.conf_ver => wrong(format!(
            "active peer {} is missing from the descriptor, but its removal was not scheduled",
            peer.id
        )),
        _ => Ok(()),
    }
}

/// Records a Region.
pub(super) fn put(draft: &mut Draft<'_>, region: &Descriptor) {
    let record = proto::Region { descriptor: region.encode().into() };
    draft.put(Name::Region(region.id), Kind::Region(record));
}

/// Which Region has which slots: in order, without overlaps. Slots that no Region has are missing.
/// Of a Region that another one cuts in two, both parts are there.
pub fn owners(regions: &[Descriptor]) -> Vec<(SlotRange, &Descriptor)> {
    let mut by_version: Vec<&Descriptor> = regions.iter().collect();
    by_version.sort_by_key(|region| (region.epoch.version, region.id));
    // Newer Regions paint over older ones.
    let mut painted: Vec<Option<&Descriptor>> = vec![None; usize::from(SLOTS)];
    for region in by_version {
        let slots = usize::from(region.slots.start)..usize::from(region.slots.end);
        painted.get_mut(slots).unwrap_or_default().fill(Some(region));
    }
    let mut owners: Vec<(SlotRange, &Descriptor)> = Vec::new();
    for (slot, owner) in (0..SLOTS).zip(painted) {
        match (owners.last_mut(), owner) {
            (Some((last, region)), Some(owner)) if region.id == owner.id && last.end == slot => {
                last.end += 1;
            }
            (_, Some(owner)) => owners.push((SlotRange { start: slot, end: slot + 1 }, owner)),
            (_, None) => {}
        }
    }
    owners
}

/// The Region that has a slot, among [`owners`].
pub fn owner_of<T>(owners: &[(SlotRange, T)], slot: u16) -> Option<&T> {
    let found = owners.get(owners.partition_point(|(slots, _)| slots.end <= slot));
    found.filter(|(slots, _)| slots.contains(slot)).map(|(_, owner)| owner)
}

/// Whether a Region has been merged into another one, as one of [`owners`] proves.
pub fn is_merged(owners: &[(SlotRange, &Descriptor)], region: &Descriptor) -> bool {
    // An earlier Region with the same first slot is one that `region` was recreated for.
    let is_earlier =
        |owner: &Descriptor| owner.slots.start == region.slots.start && owner.id < region.id;
    owner_of(owners, region.slots.start).is_some_and(|it| it.supersedes(region) && !is_earlier(it))
}

/// Removes the records of the Regions that were merged into others, and returns their ids.
pub fn remove_merged(draft: &mut Draft<'_>) -> Vec<u64> {
    let regions: Vec<Descriptor> = draft.records().regions().collect();
    let owners = owners(&regions);
    let merged = regions.iter().filter(|region| is_merged(&owners, region));
    let merged: Vec<u64> = merged.map(|region| region.id).collect();
    merged.iter().for_each(|id| draft.remove(Name::Region(*id)));
    merged
}
