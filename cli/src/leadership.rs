//! Checks that a store which is read as a leader still is one.
//!
//! The meta servers name the leader of its last heartbeat. If that store was deposed or cut off
//! since, its keys are still shown, but marked as a problem. The check asks no quorum, so a leader
//! that is cut off passes it for one election timeout.

use std::collections::BTreeSet;

use neokv_encoding::raft::PeerRole;
use neokv_encoding::region::Descriptor;
use neokv_inspect::Source;
use neokv_inspect::records::RegionRecords;

use crate::error::CliError;
use crate::output::header::Header;

/// How the problem of a failed check begins.
const STALE: &str = "keys may be out of date";

/// Adds a problem to the source unless it leads the Regions of these slots with a quorum.
pub(crate) fn check(
    source: &mut Source,
    slots: impl IntoIterator<Item = u16>,
) -> Result<(), CliError> {
    let Some(session) = &source.session else { return Ok(()) };
    let (status, _) = session.status(u64::MAX)?;
    let silent = session.metrics(false)?.map(|it| it.silent_peers).unwrap_or_default();
    let silent = BTreeSet::from_iter(silent);
    let has_quorum = |region: &Descriptor| {
        let voters = region.peers.iter().filter(|peer| peer.role == PeerRole::Voter);
        let answering = voters.clone().filter(|peer| !silent.contains(&peer.id));
        answering.count() > voters.count() / 2
    };
    let led = status.replicas.iter().filter(|replica| replica.role == "leader");
    let led = led.filter_map(|replica| Descriptor::decode(&replica.descriptor).ok());
    let led: Vec<Descriptor> = led.filter(has_quorum).collect();
    for slot in slots.into_iter().filter(|slot| !led.iter().any(|it| it.slots.contains(*slot))) {
        source.problems.push(format!(
            "{STALE}: store {} has lost the leadership or the quorum of the Region of slot {slot}",
            status.store
        ));
    }
    Ok(())
}

/// Adds a problem to the source of a directory, unless no other store can have later writes of this
/// slot, or else of any of its own.
pub(crate) fn check_directory(source: &mut Source, slot: Option<u16>) -> Result<(), CliError> {
    let living = source.regions.iter().filter(|region| !region.is_tombstone());
    let replicated = living.filter_map(RegionRecords::descriptor).filter(|it| it.peers.len() > 1);
    let asked = replicated.filter(|region| slot.is_none_or(|slot| region.slots.contains(slot)));
    let slots = Vec::from_iter(asked.map(|region| slot.unwrap_or(region.slots.start)));
    // A meta server has no user keys, and a problem that is already known says more.
    if slots.is_empty() || source.is_meta_server() || !source.problems.is_empty() {
        return Ok(());
    }
    check(source, slots)?;
    if source.session.is_none() || !source.problems.is_empty() {
        source.problems = vec![format!(
            "{STALE}: this store does not lead them now, so others may have later writes; ask the \
             cluster with --meta"
        )];
    }
    Ok(())
}

/// Whether [`check`] has marked one of the header's stores.
pub(crate) fn is_stale(header: &Header) -> bool {
    header.problems().iter().any(|problem| problem.starts_with(STALE))
}
