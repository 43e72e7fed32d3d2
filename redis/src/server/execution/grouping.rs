//! Dividing the open writes of a connection among their Regions, for one round.

use std::collections::BTreeSet;
use std::mem;

use neokv_encoding::slot::{SLOTS, SlotRange, slot_of};

use super::gathered::{WriteAnswer, WritesInOrder};
use super::state::Writer;
use crate::command::declare::Scope;
use crate::command::declare::keys::keys;
use crate::evaluate::groups::{MAX_KEYS, MAX_REQUESTS};
use crate::evaluate::{has_script, is_read_only};
use crate::machine::LogCommand;
use crate::server::Context;
use crate::server::leader::Leader;
use crate::server::leader::proposal::{Proposal, Terms};
use crate::server::routing::{
    NoRoute, Router, Target, changing, leader_of_slot, needs_all_keys, unnamed_slots,
};

/// A spanning group ends before this many writes in a row that need none.
const MAX_GAP: usize = 16;

/// What a round does.
pub(super) enum Plan<'c> {
    /// Each Region gets its writes.
    Propose(Vec<Proposal<'c>>),
    /// So many of the first open commands run as a spanning group.
    Coordinate(usize),
}

/// Routes the open commands. If one must wait for the next round, so do all after it, because they
/// may be about the same key. In the last round, one whose Region is not ready is refused.
pub(super) fn plan<'c>(
    writer: &mut Writer<'c>,
    writes: &mut WritesInOrder,
    is_last: bool,
    terms: &Terms,
) -> Plan<'c> {
    if mem::take(&mut writes.is_scattered) && writes.open().next().is_some_and(may_join) {
        return coordinate(writes);
    }
    let (context, mut open) = (writer.context, writes.take_open().into_iter());
    let mut groups = Vec::<Proposal<'c>>::new();
    // The Region of a request that may still need others. Later commands must not overtake it.
    let (mut confined, mut is_spanning) = (None, false);
    writes.kept.clear();
    let waiting = loop {
        let Some((place, command)) = open.next() else { break None };
        let to = match route(context, &mut writer.routes.router, writes, place, &command) {
            Ok(Target::One(to)) => to.destination,
            // `Every` cannot occur: commands for every Region are not gathered.
            Ok(Target::Spanning | Target::Every(..)) => {
                is_spanning = true;
                break Some((place, command));
            }
            Err(NoRoute::NotYet(_)) if !is_last => break Some((place, command)),
            Err(refusal) => {
                reject(writer, writes, place, refusal);
                continue;
            }
        };
        let region = to.descriptor.id;
        let is_for_snapshot = is_read_only(&command);
        // Nearly always the last one.
        let known = groups.iter_mut().rev().find(|it| it.leader.descriptor().id == region);
        // Only a further round keeps the order between writes and requests on a snapshot.
        let is_mixed = known.as_ref().is_some_and(|it| it.is_for_snapshot != is_for_snapshot);
        if is_mixed || confined.is_some_and(|confined| confined != region) {
            break Some((place, command));
        }
        // Keep a copy: the command may need a key of another Region, and be routed again.
        if writes.moves_left > 0 && has_script(&command)
            || may_span(context, to.descriptor.slots, &command)
        {
            writes.kept.push((place, command.clone()));
            confined = Some(region);
        }
        let group = match known {
            Some(group) => group,
            None => {
                // Those that follow the first command usually go to its Region.
                let room = if groups.is_empty() { open.len() + 1 } else { 1 };
                let (places, commands) = (Vec::with_capacity(room), Vec::with_capacity(room));
                let (leader, terms) = (Leader::new(context, to.clone()), terms.clone());
                groups.push_mut(Proposal { leader, places, commands, terms, is_for_snapshot })
            }
        };
        group.places.push(place);
        group.commands.push(command);
    };
    if let Some(first) = waiting {
        writes.reopen([first]);
        writes.reopen(open);
        writes.is_scattered = confined.is_some() && is_scattered(writer, writes);
    }
    // A spanning request waits for the writes before it.
    if is_spanning && groups.is_empty() { coordinate(writes) } else { Plan::Propose(groups) }
}

/// Answers a write that has no route, and is not tried again.
fn reject(writer: &mut Writer<'_>, writes: &mut WritesInOrder, place: usize, refusal: NoRoute) {
    if matches!(refusal, NoRoute::NotYet(_)) {
        writer.routes.wait.give_up();
    }
    let (NoRoute::NotYet(reply) | NoRoute::Refused(reply)) = refusal;
    writes.answer(place, WriteAnswer::Rejected(reply));
}

fn coordinate<'c>(writes: &WritesInOrder) -> Plan<'c> {
    Plan::Coordinate(if writes.runs_alone { 1 } else { group_len(writes.open()) })
}

/// How many of these open commands form the group of the first.
fn group_len<'a>(open: impl Iterator<Item = &'a LogCommand>) -> usize {
    let (mut len, mut key_count) = (1, 0);
    for (index, command) in open.take(MAX_REQUESTS).enumerate() {
        let count = slots(command).count();
        key_count += count;
        if !may_join(command) || key_count > MAX_KEYS || index >= len + MAX_GAP {
            break;
        } else if count > 1 || has_script(command) {
            len = index + 1;
        }
    }
    len
}

/// Whether a command may share a group with the others of its pipeline.
fn may_join(request: &LogCommand) -> bool {
    matches!(request, LogCommand::Client { command, .. } if matches!(command.scope(), Scope::Keys))
        && !is_read_only(request)
}

/// Whether the open commands change Regions so often that a spanning group costs less. Each script
/// must end before the next one in another Region begins, so it has an entry to itself.
#[cold]
fn is_scattered(writer: &Writer<'_>, writes: &WritesInOrder) -> bool {
    let context = writer.context;
    if writes.runs_alone || writer.routes.wait.spanning.is_some() || !context.services.may_span() {
        return false;
    }
    let group = writes.open().take(group_len(writes.open())).filter(|it| has_script(it));
    let region = |request| leader_of_slot(context, slots(request).next()?).ok();
    let mut route = Vec::from_iter(group.filter_map(region).map(|it| it.descriptor.id));
    route.dedup();
    // A transaction has two entries in each Region and one more, which cost about twice as much.
    let entries = 2 * BTreeSet::from_iter(&route).len() + 1;
    route.len() > 2 * entries
}

/// The slots of the keys that a request declares.
fn slots(request: &LogCommand) -> impl Iterator<Item = u16> {
    request.calls().flat_map(|(command, args)| keys(command.keys, args)).map(|key| slot_of(key))
}

/// Where one write goes.
fn route<'r>(
    context: &Context,
    router: &'r mut Router,
    writes: &mut WritesInOrder,
    place: usize,
    command: &LogCommand,
) -> Result<Target<'r>, NoRoute> {
    let write = writes.write(place).ok_or_else(|| NoRoute::Refused(changing()))?;
    let declared = write.call.command;
    let target = match command {
        LogCommand::Client { args, .. } if declared.is_write() && write.slots.is_empty() => {
            router.target(context, declared, args, write.access)?
        }
        _ => {
            if let LogCommand::Transaction(_) = command
                && context.services.may_span()
            {
                let sorts = command.calls().filter(|(it, _)| it.keys.len() > 1);
                write.slots.extend(sorts.flat_map(|(it, args)| unnamed_slots(it, args)));
                if context.services.may_span() && command.calls().any(|(it, _)| needs_all_keys(it))
                {
                    write.slots.extend([0, SLOTS - 1]);
                }
            }
            let slots = || slots(command).chain(write.slots.iter().copied());
            let allows_follower = write.access.readonly && is_read_only(command);
            router.target_of_slots(context, declared, slots, allows_follower)?
        }
    };
    if let Target::One(to) = &target {
        write.slot = to.slot;
    }
    Ok(target)
}

/// Whether a request may turn out to span Regions.
#[inline]
fn may_span(context: &Context, region: SlotRange, request: &LogCommand) -> bool {
    let names_keys = || request.calls().any(|(it, _)| it.unnamed_keys.is_some());
    let is_simple = || {
        matches!(request, LogCommand::Client { command, .. }
        if command.is_write() && command.keys.len() == 1)
    };
    region != SlotRange::ALL
        && !is_simple()
        && context.services.may_span()
        && (has_script(request) || names_keys())
}
