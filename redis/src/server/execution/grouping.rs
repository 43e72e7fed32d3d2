//! Dividing the open writes of a connection among their Regions, for one round.

use std::sync::Arc;

use neokv_encoding::slot::{SLOTS, SlotRange, slot_of};

use super::gathered::{WriteAnswer, WritesInOrder};
use super::order::{self, FedKeys, Footprint, Stretch};
use super::state::Writer;
use crate::command::declare::Scope;
use crate::command::declare::keys::keys;
use crate::evaluate::joined::{has_only_short_reads, is_joined, is_message, only_joins};
use crate::evaluate::{has_script, is_read_only};
use crate::machine::LogCommand;
use crate::server::Context;
use crate::server::leader::Leader;
use crate::server::leader::proposal::{Proposal, Terms};
use crate::server::routing::destination::Destination;
use crate::server::routing::{NoRoute, Router, Target, changing, needs_all_keys, unnamed_slots};

/// What a round does.
pub(super) enum Plan<'c> {
    /// Each Region gets its writes.
    Propose(Vec<Proposal<'c>>),
    /// So many of the first open commands run as a spanning group.
    Coordinate(usize),
}

/// The proposals of a round, while commands are added.
struct Proposals<'c, 't> {
    context: &'c Arc<Context>,
    terms: &'t Terms,
    groups: Vec<Proposal<'c>>,
    /// The Region of a command that later ones must not overtake in another.
    confined: Option<u64>,
    /// How many commands the round may carry at most.
    room: usize,
}

/// Routes the open commands. If one must wait for the next round, so do all after it, because they
/// may be about the same key. In the last round, one whose Region is not ready is refused.
pub(super) fn plan<'c>(
    writer: &mut Writer<'c>,
    writes: &mut WritesInOrder,
    is_last: bool,
    terms: &Terms,
) -> Plan<'c> {
    if let Some(len) = scattered(writer, writes) {
        return Plan::Coordinate(len);
    }
    let context = writer.context;
    let mut open = writes.take_open().into_iter();
    let room = open.len().min(writes.limit.get());
    let mut round = Proposals { context, terms, groups: Vec::new(), confined: None, room };
    let mut is_spanning = false;
    let mut waiting = None;
    writes.kept.clear();
    for (place, command) in open.by_ref().take(room) {
        let is_message = is_joined(&command) && command.calls().any(|(it, _)| is_message(it));
        let left_over = if is_message {
            round.add_message(place, command)
        } else {
            match route(context, &mut writer.routes.router, writes, place, &command) {
                Ok(Target::One(to)) => round.add(writes, to.destination, place, command),
                // Its connection runs it, and knows how to wait or what to answer.
                _ if is_joined(&command) => Some(command),
                // `Every` cannot occur: commands for every Region are not gathered.
                Ok(Target::Spanning | Target::Every(..)) => {
                    is_spanning = true;
                    Some(command)
                }
                Err(NoRoute::NotYet(_)) if !is_last => Some(command),
                Err(refusal) => {
                    reject(writer, writes, place, refusal);
                    None
                }
            }
        };
        if let Some(command) = left_over {
            waiting = Some((place, command));
            break;
        }
    }
    writes.reopen(waiting.into_iter().chain(open));
    // A spanning request waits for the writes before it.
    if is_spanning && round.groups.is_empty() {
        return Plan::Coordinate(stretch(writer, writes).len);
    }
    Plan::Propose(round.groups)
}

impl<'c> Proposals<'c, '_> {
    /// Adds a command for this Region, or returns it if it must wait for the next round.
    #[inline]
    fn add(
        &mut self,
        writes: &mut WritesInOrder,
        to: &Destination,
        place: usize,
        command: LogCommand,
    ) -> Option<LogCommand> {
        let region = to.descriptor.id;
        // The usual case: one more plain write for the same Region.
        if let [only] = &mut self.groups[..]
            && only.leader.descriptor().id == region
            && !only.is_for_snapshot
            && is_simple_write(&command)
        {
            only.places.push(place);
            only.commands.push(command);
            return None;
        }
        if self.confined.is_some_and(|confined| confined != region) {
            return Some(command);
        }
        if has_message(&command) {
            // Like a message by itself, it follows all commands before it.
            if self.groups.iter().any(|it| it.leader.descriptor().id != region) {
                return Some(command);
            }
            self.confined = Some(region);
        }
        // Nearly always the last one.
        let known = self.groups.iter_mut().rev().find(|it| it.leader.descriptor().id == region);
        let mut is_for_snapshot = is_read_only(&command);
        if is_for_snapshot {
            let follows_writes = known.as_ref().is_some_and(|it| !it.is_for_snapshot);
            let joins = follows_writes && writes.takes_joined && has_only_short_reads(&command);
            writes.keep_copy(place, joins.then_some(&command));
            is_for_snapshot = !joins;
        }
        // Only a further round keeps the order between writes and requests on a snapshot.
        if known.as_ref().is_some_and(|it| it.is_for_snapshot != is_for_snapshot) {
            return Some(command);
        }
        // Keep a copy: the command may need a key of another Region, and be routed again.
        if writes.moves_left > 0 && has_script(&command)
            || may_span(self.context, to.descriptor.slots, &command)
        {
            writes.kept.push((place, command.clone()));
            self.confined = Some(region);
        }
        let group = match known {
            Some(group) => group,
            None => self.add_group(to, is_for_snapshot),
        };
        group.places.push(place);
        group.commands.push(command);
        None
    }

    /// Adds a message, or returns it. It must follow all commands before it, so they must be in one
    /// entry.
    fn add_message(&mut self, place: usize, message: LogCommand) -> Option<LogCommand> {
        match &mut self.groups[..] {
            [only] if !only.is_for_snapshot => {
                self.confined = Some(only.leader.descriptor().id);
                only.places.push(place);
                only.commands.push(message);
                None
            }
            _ => Some(message),
        }
    }

    fn add_group(&mut self, to: &Destination, is_for_snapshot: bool) -> &mut Proposal<'c> {
        if order::is_total(self.context) {
            self.confined = Some(to.descriptor.id);
        }
        // Those that follow the first command usually go to its Region.
        let room = if self.groups.is_empty() { self.room } else { 1 };
        self.groups.push_mut(Proposal {
            leader: Leader::new(self.context, to.clone()),
            places: Vec::with_capacity(room),
            commands: Vec::with_capacity(room),
            terms: self.terms.clone(),
            is_for_snapshot,
        })
    }
}

/// Whether a request is a transaction that sends a message.
#[inline]
fn has_message(request: &LogCommand) -> bool {
    matches!(request, LogCommand::Transaction(transaction)
        if transaction.statements.iter().any(|it| is_message(it.command)))
}

/// Answers a write that has no route, and is not tried again.
fn reject(writer: &mut Writer<'_>, writes: &mut WritesInOrder, place: usize, refusal: NoRoute) {
    if matches!(refusal, NoRoute::NotYet(_)) {
        writer.routes.wait.give_up();
    }
    let (NoRoute::NotYet(reply) | NoRoute::Refused(reply)) = refusal;
    writes.answer(place, WriteAnswer::Rejected(reply));
}

/// How many of the first open commands change Regions so often that they should form a group.
#[inline]
fn scattered(writer: &mut Writer<'_>, writes: &WritesInOrder) -> Option<usize> {
    let context = writer.context;
    if writes.open().len() == 1
        || !context.services.may_span()
        || writer.routes.wait.spanning.is_some()
    {
        return None;
    }
    let (command, _) = writes.open().next()?.calls().next()?;
    let first = writer.routes.router.find(context, command, 0, false);
    if first.is_ok_and(|region| region.descriptor.slots == SlotRange::ALL) {
        return None;
    }
    let stretch = stretch(writer, writes);
    stretch.is_scattered().then_some(stretch.len)
}

/// The open commands that would form the group of the first.
fn stretch(writer: &mut Writer<'_>, writes: &WritesInOrder) -> Stretch {
    // If a group fails, its first request runs alone under locks. A read needs none.
    let is_led_by_write = writes.open().next().is_some_and(|it| !only_joins(it));
    let most = if is_led_by_write && !writes.runs_alone { writes.limit.get() } else { 1 };
    let mut fed = FedKeys::default();
    let sharing = writes.open().take(most).take_while(|it| may_share_group(it));
    Stretch::of(sharing.map_while(|request| {
        let footprint = footprint(writer, request);
        // One that spans Regions would take three commits of its own.
        if footprint.region.is_some() && fed.are_taken_by(request) {
            return None;
        }
        fed.add(request);
        Some(footprint)
    }))
}

/// Whether a request may share a group with the others of its pipeline.
fn may_share_group(request: &LogCommand) -> bool {
    let is_about_keys = request.calls().all(|(it, _)| matches!(it.scope(), Scope::Keys));
    only_joins(request) || is_about_keys && !is_read_only(request)
}

fn footprint(writer: &mut Writer<'_>, request: &LogCommand) -> Footprint {
    let mut region = None;
    if let Some((command, _)) = request.calls().next()
        && let Some(slot) = slots(request).next()
        && let Ok(found) = writer.routes.router.find(writer.context, command, slot, false)
        && slots(request).skip(1).all(|slot| found.descriptor.slots.contains(slot))
    {
        region = Some(found.descriptor.id);
    }
    let keys = request.calls().map(|(command, args)| keys(command.keys, args).count()).sum();
    Footprint { region, may_span: has_script(request), keys, bytes: request.weight() }
}

/// The slots of the keys that a request declares.
pub(super) fn slots(request: &LogCommand) -> impl Iterator<Item = u16> {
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
    region != SlotRange::ALL
        && !is_simple_write(request)
        && context.services.may_span()
        && (has_script(request) || names_keys())
}

/// Whether a request is a write whose keys are all in one place of its words.
#[inline]
fn is_simple_write(request: &LogCommand) -> bool {
    matches!(request, LogCommand::Client { command, .. }
        if command.is_write() && command.keys.len() == 1)
}
