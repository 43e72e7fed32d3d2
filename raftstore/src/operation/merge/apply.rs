//! What the four entries of a merge do on every replica.

use std::sync::Arc;

use neokv_encoding::family::Family;
use neokv_encoding::hlc;
use neokv_encoding::key::{self, RegionKind};
use neokv_encoding::proto::{AbortMerge, CommitMerge, PrepareMerge};
use neokv_encoding::region::{Descriptor, Epoch, RegionState, Replica, ReplicaState};
use neokv_encoding::slot::SlotRange;

use super::stores;
use crate::apply::{AdminOutcome, AdminRefusal, OperationContext};
use crate::machine::ApplyError;
use crate::operation::damaged;
use crate::state::types::Origin;
use crate::{state::records, state::shape};

fn unfit(why: &str) -> AdminOutcome {
    Err(AdminRefusal::Unfit(why.to_owned()))
}

fn reshape(cx: &mut OperationContext<'_, '_>, version: u64, state: RegionState) {
    let epoch = Epoch { version, ..cx.descriptor.epoch };
    *cx.descriptor = Arc::new(Descriptor { epoch, state, ..(**cx.descriptor).clone() });
}

/// Whether a Region that serves can take on a merge's version, and count on from there.
fn may_raise(cx: &OperationContext<'_, '_>, merge: u64) -> bool {
    cx.descriptor.state == RegionState::Normal
        && merge > cx.descriptor.epoch.version
        && Origin::Peer.number("version", merge).is_ok()
}

/// Freezes the source.
pub(crate) fn prepare(cx: &mut OperationContext<'_, '_>, prepare: &PrepareMerge) -> AdminOutcome {
    if !may_raise(cx, prepare.merge) {
        return unfit("a merge is already in progress");
    }
    reshape(cx, prepare.merge, RegionState::Merging);
    Ok(())
}

/// Widens the target over the source, and retires the source's replica in the same write.
pub(crate) fn commit(
    cx: &mut OperationContext<'_, '_>,
    commit: &CommitMerge,
) -> Result<AdminOutcome, ApplyError> {
    let slots = commit.source_slots.and_then(|slots| {
        SlotRange::new(u16::try_from(slots.start).ok()?, u16::try_from(slots.end).ok()?)
    });
    let is_sound = may_raise(cx, commit.merge) && Origin::Peer.clock(commit.source_clock).is_ok();
    let Some(slots) = slots.filter(|slots| is_sound && slots.start == cx.descriptor.slots.end)
    else {
        return Ok(unfit(
            "the source Region does not immediately follow the target Region, or the target is \
             itself being merged",
        ));
    };
    // Every store of the target has confirmed this before the entry was proposed. A replica that
    // finds otherwise must not guess.
    let source = commit.source;
    let is_frozen = |found: &Descriptor| {
        (found.state, found.epoch.version, found.slots)
            == (RegionState::Merging, commit.merge, slots)
    };
    let frozen = records::descriptor(&*cx.batch, source).map_err(damaged)?.filter(is_frozen);
    if let Some(frozen) = &frozen {
        assert_eq!(
            stores(frozen),
            stores(cx.descriptor),
            "a replica of Region {} would take over slots without the rows of Region {source}",
            cx.descriptor.id
        );
    }
    let replica = frozen.and(records::replica(&*cx.batch, source).map_err(damaged)?);
    let replica = replica.filter(|replica| replica.state == ReplicaState::Member);
    let replica = replica.ok_or(ApplyError::MissingSource { merged: source })?;
    shape::write_replica(cx.batch, source, &Replica { state: ReplicaState::Tombstone, ..replica });
    cx.batch.delete(Family::Region, key::region(source, RegionKind::Descriptor));
    // Versions of the source's collections must not be used again.
    cx.clock = hlc::merge(cx.clock, commit.source_clock);
    reshape(cx, commit.merge + 1, RegionState::Normal);
    Arc::make_mut(cx.descriptor).slots.end = slots.end;
    Ok(Ok(()))
}

/// Takes the target past the only epoch in which the merge could be committed.
pub(crate) fn abort(cx: &mut OperationContext<'_, '_>, abort: &AbortMerge) -> AdminOutcome {
    if !may_raise(cx, abort.merge) {
        return unfit(
            "the merge is already committed or aborted, or the target is itself being merged",
        );
    }
    reshape(cx, abort.merge, RegionState::Normal);
    Ok(())
}

/// Thaws the source. The entry's epoch names the merge.
pub(crate) fn rollback(cx: &mut OperationContext<'_, '_>) -> AdminOutcome {
    if cx.descriptor.state != RegionState::Merging {
        return unfit("no merge is in progress");
    }
    reshape(cx, cx.descriptor.epoch.version + 1, RegionState::Normal);
    Ok(())
}
