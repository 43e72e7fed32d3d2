//! A Region's leader reports its shape.
//!
//! A report counts if it is newer than what is known. The two parts of an epoch grow apart: the
//! version with the slots, conf_ver with the peers. A leader's descriptor is the Region as of its
//! last applied entry, so of two reports one is at least as new in both parts, unless something is
//! badly wrong.
//!
//! Each Region's record stands for itself. After a split the child's report may come before the
//! parent's, and then the two overlap: [`owners`] gives every slot to the Region of the greatest
//! version that has it.

use neokv_encoding::meta::Name;
use neokv_encoding::meta::proto::{self, record::Kind};
use neokv_encoding::raft::{Peer, PeerRole};
use neokv_encoding::region::Descriptor;
use neokv_encoding::slot::SlotRange;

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
                return Err(format!("region {id} cannot go from epoch {old} to {new} like this"));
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
    let wrong = |why: String| Err(format!("region {}: {why}", region.id));
    let peers = &region.peers;
    for (at, peer) in peers.iter().enumerate() {
        if records.store(peer.store).is_none() {
            return wrong(format!("store {} is not known", peer.store));
        }
        if peers.iter().take(at).any(|other| other.id == peer.id || other.store == peer.store) {
            return wrong(format!("peer {} or its store is listed twice", peer.id));
        }
    }
    if region.slots.is_empty() || peers.iter().all(|peer| peer.role != PeerRole::Voter) {
        return wrong("it has no slots, or no voter".into());
    }
    let Some(known) = records.region(region.id) else {
        // Only a split makes a Region that the meta servers have not made, and it raises the
        // version.
        let shares_slots = |other: &Descriptor| {
            other.slots.start < region.slots.end && region.slots.start < other.slots.end
        };
        let is_older = |other: &Descriptor| other.epoch.version < region.epoch.version;
        let owner = records.regions().find(|other| shares_slots(other) && !is_older(other));
        return owner.map_or(Ok(()), |owner| wrong(format!("region {} has its slots", owner.id)));
    };
    let (new, old) = (region.epoch, known.epoch);
    let step =
        new.conf_ver.saturating_sub(old.conf_ver).max(new.version.saturating_sub(old.version));
    if step > MAX_EPOCH_STEP || (new.version == old.version && region.slots != known.slots) {
        return wrong(format!("it cannot go from epoch {old} to {new} like this"));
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
        Some(peer) if new.conf_ver > old.conf_ver => {
            wrong(format!("it drops peer {}, which is in use and was not to be removed", peer.id))
        }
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
    // Between two neighbouring bounds nothing begins or ends.
    let slots = regions.iter().map(|region| region.slots).filter(|slots| !slots.is_empty());
    let mut bounds: Vec<u16> = slots.flat_map(|slots| [slots.start, slots.end]).collect();
    bounds.sort_unstable();
    bounds.dedup();
    let mut by_version: Vec<&Descriptor> = regions.iter().collect();
    by_version.sort_by_key(|region| (region.epoch.version, region.id));
    let mut owners: Vec<(SlotRange, &Descriptor)> = Vec::new();
    for (start, end) in bounds.iter().zip(bounds.iter().skip(1)) {
        let part = SlotRange { start: *start, end: *end };
        let owner = by_version.iter().rev().find(|region| region.slots.contains(part.start));
        let Some(owner) = owner else { continue };
        match owners.last_mut() {
            Some((last, region)) if region.id == owner.id && last.end == part.start => {
                last.end = part.end;
            }
            _ => owners.push((part, owner)),
        }
    }
    owners
}
