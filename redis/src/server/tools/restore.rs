//! The steps of `neoctl restore`, and what `neoctl backup` records in the catalog.
//!
//! Each blocks until it is applied. An error says why it may not have been.

use std::sync::PoisonError;
use std::time::{Duration, Instant};

use bytes::Bytes;
use neokv_commands::command::journal::Control;
use neokv_commands::keyspace::journal;
use neokv_encoding::backup::rows;
use neokv_encoding::catalog::Catalog;
use neokv_encoding::family::Family;
use neokv_encoding::journal::Page;
use neokv_encoding::key::{self, RegionKind};
use neokv_encoding::proto::RestoreRows;
use neokv_encoding::region::{Applied, Descriptor, Epoch};
use neokv_encoding::tools::{ClearRegion, ForgetPositions, Refusal, ReplayPage, Slots, WriteRows};
use neokv_engine::{Direction, KeyRange, Read};
use neokv_raftstore::{Done, Region};
use neokv_resp::Reply;

use super::replayer::{Failure, Replayer};
use crate::access::schema::OPEN_NAMESPACE;
use crate::catalog::Until;
use crate::command::{catalog, table};
use crate::machine::{LogCommand, RedisMachine, Statement};
use crate::server::Context;
use crate::server::feed::leader;

/// After this time, a step of the replay ends as unfinished. A flush could outlast any timeout.
const STEP_TIME: Duration = Duration::from_secs(1);

pub(super) fn check_databases(context: &Context) -> Result<(), Failure> {
    if context.cluster_mode { Err(Refusal::ClusterMode(()).into()) } else { Ok(()) }
}

/// Fails unless this store is restoring that backup, and can write. Every step starts with it.
fn check_restoring(context: &Context, backup: &str) -> Result<(), Failure> {
    if backup.is_empty() || backup != context.schema.restoring() {
        return Err(format!("this store is not restoring backup {backup:?}").into());
    }
    Ok(context.disk.check().map_err(|error| error.to_string())?)
}

pub(super) fn replay(context: &Context, request: ReplayPage) -> Result<(), Failure> {
    check_restoring(context, &request.backup)?;
    let page = Page::decode(request.page)?;
    with_replayer(context, &request.backup, request.slots, |it| it.replay(&page.changes))
}

pub(super) fn forget(context: &Context, request: &ForgetPositions) -> Result<(), Failure> {
    check_restoring(context, &request.backup)?;
    with_replayer(context, &request.backup, request.slots, |it| it.forget())
}

fn with_replayer(
    context: &Context,
    phase: &str,
    slots: Option<Slots>,
    work: impl FnOnce(&mut Replayer<'_>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let slots = slots.and_then(Slots::range).ok_or("invalid range of slots")?;
    let moved = || format!("this store has no Region with all of slots {slots}");
    let region = context.store.region_of_slot(slots.start).ok_or_else(moved)?;
    let (runtime, Descriptor { epoch, slots: owned, .. }) =
        (context.store.runtime(), &*region.descriptor());
    if !owned.contains(slots.start) || owned.end < slots.end {
        return Err(moved().into());
    }
    let execute = &mut |writes: Vec<Statement>| {
        // The positions that were just read are missing if the next phase has deleted them.
        if context.schema.restoring() != phase {
            return Err(Failure::from("another run of the restore has got further"));
        }
        let commands = writes.into_iter().map(|Statement { namespace, command, args }| {
            LogCommand::Client { namespace, command, args }
        });
        let done = runtime.block_on(region.propose(*epoch, commands.collect()))?;
        let replies = done.into_iter().map(|done| match done {
            Done::Reply(reply) => Ok(reply),
            Done::Misrouted { .. } | Done::Needs { .. } => Err(moved().into()),
        });
        replies.collect::<Result<Vec<Reply>, Failure>>()
    };
    // Slots that look empty are skipped, so the rows must be the leader's from start to end.
    runtime.block_on(region.read_index(*epoch))?;
    // A Region that got no rows still has its journal, which nothing trims during a restore.
    let head = journal::head(&context.engine, *owned)?;
    if head.is_on {
        runtime.block_on(leader::propose(&region, head.generation, Control::Stop));
    }
    let deadline = Some(Instant::now() + STEP_TIME);
    work(&mut Replayer { engine: &context.engine, slots, deadline, execute })?;
    runtime.block_on(region.read_index(*epoch))?;
    Ok(())
}

pub(super) fn record(
    context: &Context,
    set: impl Fn(&mut Catalog) + Copy + Send + Sync + 'static,
) -> Result<(), Failure> {
    let recording = catalog::changing(context, Until::Sent, move |catalog| {
        set(catalog);
        Ok(())
    });
    Ok(context.store.runtime().block_on(recording)?)
}

pub(super) fn write(context: &Context, request: WriteRows) -> Result<(), Failure> {
    check_restoring(context, &request.backup)?;
    let restore = RestoreRows { family: request.family, rows: request.rows, clock: request.clock };
    let Some(first) = rows::iter(&restore.rows).next() else { return Ok(()) };
    let slot = first?.slot;
    let region = context.store.region_of_slot(slot);
    let region = region.ok_or_else(|| format!("this store has no replica of slot {slot}"))?;
    let _no_clear = context.schema.restore_lock.read().unwrap_or_else(PoisonError::into_inner);
    propose(context, &region, region.descriptor().epoch, LogCommand::Restore(Box::new(restore)))
}

/// Restored records bring their versions back, which would revive the orphans of those versions.
/// Each replica compacts on its own, so even a leader without orphans must clear through the log.
pub(super) fn clear(context: &Context, request: &ClearRegion) -> Result<(), Failure> {
    check_restoring(context, &request.backup)?;
    let Descriptor { id, slots, epoch, .. } = Descriptor::decode(&request.descriptor)?;
    let region = context.store.region_of_slot(slots.start).filter(|region| region.id() == id);
    let region = region.ok_or_else(|| format!("this store has no replica of Region {id}"))?;
    // A late request, or one of a second run, must not delete rows that were restored meanwhile.
    // Those have advanced the clock, and the lock keeps more from coming until this is applied.
    let _no_rows = context.schema.restore_lock.write().unwrap_or_else(PoisonError::into_inner);
    context.store.runtime().block_on(region.read_index(epoch))?;
    let applied = context.engine.get(Family::Region, &key::region(id, RegionKind::Applied))?;
    let applied = applied.map(|bytes| Applied::decode(&bytes)).transpose()?;
    if applied.map(|it| it.clock) != Some(request.clock) {
        return Err(format!("Region {id} has changed since it was found empty").into());
    }
    // Where no other namespace has keys, this deletes the Region's range in every data family, at
    // every format level.
    let command = table::lookup(b"FLUSHALL").ok_or("FLUSHALL is not in the command table")?;
    let args = vec![Bytes::from_static(b"FLUSHALL")];
    let flush = LogCommand::Client { namespace: OPEN_NAMESPACE, command, args };
    propose(context, &region, epoch, flush)?;
    let (start, end) = key::slot_bounds(slots);
    for family in Family::DATA {
        let range = KeyRange::new(start.clone(), end.clone());
        if context.engine.cursor(family, range, Direction::Forward)?.next()?.is_some() {
            return Err(format!("failed to clear column family {family} of Region {id}").into());
        }
    }
    Ok(())
}

fn propose(
    context: &Context,
    region: &Region<RedisMachine>,
    epoch: Epoch,
    command: LogCommand,
) -> Result<(), Failure> {
    match context.store.runtime().block_on(region.propose(epoch, vec![command]))?.pop() {
        Some(Done::Reply(Reply::Error(why))) => Err(why.into()),
        Some(Done::Reply(_)) => Ok(()),
        _ => Err(format!("the slots of Region {} have changed", region.id()).into()),
    }
}
