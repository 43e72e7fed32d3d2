//! Dividing the open writes of a connection among their Regions, for one round.

use std::sync::Arc;

use neokv_encoding::slot::{SlotRange, slot_of};
use neokv_resp::Reply;

use super::gathered::{Group, Terms, WriteAnswer, WritesInOrder};
use super::read_only::is_for_snapshot;
use super::state::Writer;
use crate::command::declare::Role;
use crate::command::declare::keys::keys;
use crate::command::table::Declared;
use crate::evaluate::{has_script, is_read_only};
use crate::machine::LogCommand;
use crate::server::Context;
use crate::server::admission::dispatch::discarded;
use crate::server::routing::destination::Destination;
use crate::server::routing::refusals::{NoRoute, changing};
use crate::server::routing::{Route, Router, unnamed_slots};
use crate::server::spanning::waits;

/// A group's [`Group::destination`] and [`Group::reader`].
type Target<'e> = (&'e Destination, Option<&'e Arc<Context>>);

/// Routes the open commands. One whose Region is not ready waits for the next round, and all
/// behind it with it, because they may be about the same key; in the last round it is refused.
pub(super) fn groups(
    writer: &mut Writer<'_>,
    writes: &mut WritesInOrder,
    is_last: bool,
    terms: &Terms,
) -> Vec<Group> {
    let (mut groups, mut open) = (Vec::new(), writes.take_open().into_iter());
    // The Region of a request that may still need others. Later commands must not overtake it.
    let mut confined = None;
    writes.kept.clear();
    while let Some((place, command)) = open.next() {
        match route_write(writer.context, &mut writer.routes.router, writes, place, &command) {
            Ok((to, _)) if confined.is_some_and(|region| region != to.descriptor.id) => {
                writes.reopen([(place, command)]);
                writes.reopen(open);
                break;
            }
            Ok(to) => {
                if may_leave(writer.context, to.0.descriptor.slots, &command) {
                    writes.kept.push((place, command.clone()));
                    confined = Some(to.0.descriptor.id);
                }
                if let Err(other) = add(&mut groups, to, (place, command), (terms, open.len())) {
                    // The next round keeps the order between writes and read-only requests.
                    writes.reopen([other]);
                    writes.reopen(open);
                    break;
                }
            }
            // This command and all behind it wait for the next round.
            Err(NoRoute::NotYet(_))
                if !is_last || writes.is_spanning(writer.context, place, &command) =>
            {
                writes.reopen([(place, command)]);
                writes.reopen(open);
                writer.routes.router.forget();
                break;
            }
            // Its Region was waited for long enough.
            Err(NoRoute::NotYet(reply)) => {
                writer.routes.wait.give_up();
                writes.answer(place, WriteAnswer::Rejected(reply));
            }
            Err(NoRoute::Refused(reply)) => writes.answer(place, WriteAnswer::Rejected(reply)),
        }
    }
    for group in groups.iter_mut().filter(|group| group.reader.is_none()) {
        writer.state.written.insert(group.destination.descriptor.slots);
        if waits::has_locks(writer.context) {
            group.locks = Some(Arc::clone(writer.context));
        }
    }
    groups
}

/// Where one write goes, and the node if it only reads and runs on a snapshot.
fn route_write<'e>(
    context: &'e Arc<Context>,
    router: &'e mut Router,
    writes: &mut WritesInOrder,
    place: usize,
    command: &LogCommand,
) -> Result<Target<'e>, NoRoute> {
    let write = writes.write(place).ok_or_else(|| NoRoute::Refused(changing()))?;
    let declared = write.call.command;
    let to = match command {
        LogCommand::Client { args, .. } if declared.is_write() && write.slots.is_empty() => {
            match router.route(context, declared, args, write.access)? {
                Route::One(to) => to,
                // Cannot be: commands for every Region are not gathered.
                Route::Every(..) => return Err(NoRoute::Refused(changing())),
            }
        }
        _ => {
            if let LogCommand::Transaction(_) = command
                && context.services.may_span()
            {
                let sorts = command.calls().filter(|(it, _)| it.keys.len() > 1);
                write.slots.extend(sorts.flat_map(|(it, args)| unnamed_slots(it, args)));
            }
            let keys = command.calls().flat_map(|(command, args)| keys(command.keys, args));
            let slots = keys.map(|key| slot_of(key)).chain(write.slots.iter().copied());
            let allows_follower = write.access.readonly && is_read_only(command);
            router.route_slots(
                context,
                declared,
                slots,
                allows_follower,
                !declared.is(Role::Watches),
            )?
        }
    };
    write.slot = to.slot;
    if is_for_snapshot(context, to.destination, command) {
        return Ok((to.destination, Some(context)));
    }
    // Another node knows about its own disk and scripts.
    if !to.destination.is_elsewhere() {
        let region = to.destination.descriptor.id;
        context.admit(region, command).map_err(|error| {
            let is_busy = || context.services.scripts.check_not_busy(region).is_err();
            NoRoute::Refused(match declared.is(Role::RunsTransaction) && is_busy() {
                true => Reply::error(discarded(&error.to_string())),
                false => error.reply(),
            })
        })?;
    }
    Ok((to.destination, None))
}

/// Whether a request may turn out to need more than its Region.
#[inline]
fn may_leave(context: &Context, region: SlotRange, request: &LogCommand) -> bool {
    let names_keys = || request.calls().any(|(it, _)| it.spec().unnamed_keys.is_some());
    let is_simple = || {
        matches!(request, LogCommand::Client { command, .. }
        if command.is_write() && command.keys.len() == 1)
    };
    region != SlotRange::ALL
        && !is_simple()
        && context.services.may_span()
        && (has_script(request) || names_keys())
}

/// Adds a command, with its place among the writes, to the group of its Region. It comes back if
/// only one of the two runs on a snapshot.
fn add(
    groups: &mut Vec<Group>,
    (to, reader): Target<'_>,
    (place, command): (usize, LogCommand),
    (terms, following): (&Terms, usize),
) -> Result<(), (usize, LogCommand)> {
    let is_same = |group: &Group| group.destination.descriptor.id == to.descriptor.id;
    // Nearly always the last one.
    let known = match groups.last() {
        Some(last) if is_same(last) => groups.last_mut(),
        _ => groups.iter_mut().find(|group| is_same(group)),
    };
    match known {
        Some(group) if group.reader.is_some() != reader.is_some() => return Err((place, command)),
        Some(group) => {
            group.places.push(place);
            group.commands.push(command);
        }
        None => {
            // Those that follow the first command usually go to its Region.
            let room = if groups.is_empty() { following + 1 } else { 1 };
            let (mut places, mut commands) = (Vec::with_capacity(room), Vec::with_capacity(room));
            places.push(place);
            commands.push(command);
            let (terms, reader) = (terms.clone(), reader.cloned());
            groups.push(Group {
                destination: to.clone(),
                places,
                commands,
                terms,
                reader,
                locks: None,
            });
        }
    }
    Ok(())
}
