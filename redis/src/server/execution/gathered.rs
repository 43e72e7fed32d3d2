//! The writes that a connection gathers and then proposes together, and their replies.

use std::cell::OnceCell;
use std::mem;

use bytes::Bytes;
use neokv_encoding::slot::SlotRange;
use neokv_raftstore::Attachments;
use neokv_resp::Reply;

use super::state::Writer;
use crate::command::acl::check::ScriptUser;
use crate::command::declare::Role;
use crate::evaluate::groups::Requests;
use crate::keyspace::reply_limit::reply_bytes;
use crate::machine::{LogCommand, Statement};
use crate::peers::rpc::Requester;
use crate::server::admission::dispatch::Call;
use crate::server::connection::link::CloseReason;
use crate::server::leader::proposal::Proposal;
use crate::server::responder::Outcome;
use crate::server::routing::{Access, NoRoute};
use crate::server::spanning::coordinator::{self, Group};
use crate::server::{Context, ServerLimits};
use crate::session::Session;

/// Writes that wait to be proposed together.
#[derive(Default)]
pub struct GatheredWrites {
    in_order: WritesInOrder,
    bytes: usize,
}

/// Writes that are proposed together, in the order in which the client sent them.
#[derive(Default)]
pub struct WritesInOrder {
    /// What is known of each write.
    writes: Vec<Write>,
    /// The commands that have neither taken effect nor been refused, each with its place among
    /// `writes`, in order.
    open: Vec<(usize, LogCommand)>,
    /// Place of the first write whose reply has not been taken.
    next: usize,
    /// Bytes of the replies that are known and have not been taken.
    held: u64,
    /// Whether their leader must report the keys that they read.
    pub(super) report_keys: bool,
    /// How often a script without keys may still move to the Region of the key that it touches.
    pub(super) moves_left: u8,
    /// Copies of the requests on their way that may turn out to need other Regions, by place.
    pub(super) kept: Vec<(usize, LogCommand)>,
    /// Whether the next round runs the first open commands as a spanning group, wherever they go.
    pub(super) is_scattered: bool,
    /// Whether its commands no longer form such groups.
    pub(super) runs_alone: bool,
}

/// One write.
pub struct Write {
    /// Its declaration, and its position in the command table.
    pub call: Call,
    /// What the connection had said about where it may run.
    pub access: Access,
    /// Its slot, once it was routed: for MOVED.
    pub slot: u16,
    /// Slots that it is routed by besides those of its keys.
    pub slots: Vec<u16>,
    /// Its reply, once there is one.
    pub answer: Option<WriteAnswer>,
}

impl Write {
    /// A write that is not routed yet.
    pub fn new(call: Call, access: Access) -> Write {
        Write { call, access, slot: 0, slots: Vec::new(), answer: None }
    }
}

/// What became of a write.
pub enum WriteAnswer {
    /// It was handed to a Region, and this is what came of it.
    Called(Reply),
    /// It was not served here.
    Rejected(Reply),
}

impl WriteAnswer {
    #[inline]
    pub(super) fn into_outcome(self) -> Outcome {
        match self {
            WriteAnswer::Called(reply) => Outcome::Written(reply),
            WriteAnswer::Rejected(reply) => Outcome::Rejected(reply),
        }
    }

    /// About how many bytes of memory it takes.
    fn bytes(&self) -> u64 {
        let (WriteAnswer::Called(reply) | WriteAnswer::Rejected(reply)) = self;
        reply_bytes(reply)
    }
}

impl GatheredWrites {
    /// Whether no write waits.
    pub fn is_empty(&self) -> bool {
        self.in_order.writes.is_empty()
    }

    /// Whether as many writes wait as may wait.
    pub fn is_full(&self, limits: &ServerLimits) -> bool {
        self.bytes >= limits.pipeline_bytes
            || self.in_order.writes.len() >= limits.pipeline_commands
    }

    /// Adds a write.
    pub fn push(&mut self, call: Call, access: Access, statement: Statement) {
        let Statement { namespace, command, args } = statement;
        self.bytes += args.iter().map(Bytes::len).sum::<usize>();
        let WritesInOrder { writes, open, .. } = &mut self.in_order;
        let command = LogCommand::Client { namespace, command, args };
        open.push((writes.len(), command));
        writes.push(Write::new(call, access));
    }

    /// Takes all out.
    pub fn take(&mut self) -> WritesInOrder {
        self.bytes = 0;
        mem::take(&mut self.in_order)
    }

    /// Takes finished writes back, so that the next ones use their memory.
    pub fn reuse(&mut self, mut writes: WritesInOrder) {
        writes.writes.clear();
        writes.open.clear();
        writes.kept.clear();
        writes.next = 0;
        writes.held = 0;
        (writes.is_scattered, writes.runs_alone) = (false, false);
        self.in_order = writes;
    }
}

impl WritesInOrder {
    /// A single write.
    pub fn one(write: Write, command: LogCommand) -> WritesInOrder {
        WritesInOrder { writes: vec![write], open: vec![(0, command)], ..WritesInOrder::default() }
    }

    /// Tells the leaders of these groups what they must know of the client. Every script passes
    /// here, under the grant that has admitted it.
    #[inline]
    pub(super) fn attach_requesters(&self, session: &Session, groups: &mut [Proposal<'_>]) {
        if session.user().is_none() && !self.report_keys {
            return;
        }
        let rules = OnceCell::new();
        for group in groups {
            let requesters = group.places.iter().zip(&group.commands).map(|(place, request)| {
                let running = self.writes.get(*place).map_or("", |it| it.call.command.name);
                let user = ScriptUser::of_request((session, &rules), request, running);
                Requester::new(user, self.report_keys)
            });
            group.attach(Attachments::new(requesters));
        }
    }

    /// The commands that have neither taken effect nor been refused.
    pub(crate) fn open(&self) -> impl Iterator<Item = &LogCommand> {
        self.open.iter().map(|(_, command)| command)
    }

    /// Opens a request again that has turned out to need another Region, or else refuses it.
    #[cold]
    pub(super) fn reroute(&mut self, context: &Context, place: usize, slot: u16) {
        let kept = self.kept.iter().position(|(of, _)| *of == place);
        // It has moved too often.
        let Some((kept, write)) = kept.zip(self.writes.get_mut(place)) else {
            let why = "the script was not executed; it needs the Region of slot";
            let error = Reply::error(format!("TRYAGAIN {why} {slot}"));
            return self.answer(place, WriteAnswer::Rejected(error));
        };
        // It cannot have both Regions, so it gives up the first.
        if !context.services.may_span() {
            write.slots.clear();
            self.moves_left = self.moves_left.saturating_sub(1);
        }
        write.slots.push(slot);
        self.open.push(self.kept.swap_remove(kept));
    }

    /// Runs the first open commands as a spanning group. False if the first must be tried again.
    pub(super) async fn run_spanning(
        &mut self,
        writer: &mut Writer<'_>,
        count: usize,
    ) -> Result<bool, CloseReason> {
        let (mut group, session) = (self.group(writer, count)?, &*writer.session);
        let may_publish = writer.context.services.may_publish(&group.requests.commands);
        let mut is_guarded = true;
        if let [LogCommand::Transaction(transaction)] = &mut group.requests.commands[..] {
            // A watch without its keys has failed, or is from before the first split.
            is_guarded = mem::take(&mut transaction.watches).len() == session.watched_rows.len();
            group.requests.watch(&session.watched_rows);
        }
        let (stopped, wait) = (group.requests.stopped.clone(), &mut writer.routes.wait);
        let outcome = match is_guarded {
            true => coordinator::run(writer.link, group, wait).await?,
            false => Ok(vec![Reply::NilArray]),
        };
        let answers = match outcome {
            Ok(replies) => {
                writer.state.written.insert(SlotRange::ALL);
                writer.session.has_unacknowledged |= may_publish;
                replies.into_iter().map(WriteAnswer::Called).collect()
            }
            Err(NoRoute::NotYet(_)) if wait.spanning.is_none() && !wait.is_over() => Vec::new(),
            Err(NoRoute::NotYet(reply) | NoRoute::Refused(reply)) => {
                vec![WriteAnswer::Rejected(reply)]
            }
        };
        // The group was dissolved, and the next one would probably fail too.
        self.runs_alone |= count > 1 && answers.len() <= 1;
        let (is_progress, mut answers) = (!answers.is_empty(), answers.into_iter());
        for (index, (place, command)) in self.take_open().into_iter().enumerate() {
            // A script that was stopped has had no effect, and never runs again.
            let stopped = || stopped.get(index)?.get().cloned().map(WriteAnswer::Called);
            match answers.next().or_else(stopped) {
                Some(answer) => self.end_spanning(writer, place, answer),
                None => self.open.push((place, command)),
            }
        }
        Ok(is_progress)
    }

    /// The first open commands, as a group.
    fn group(&self, writer: &Writer<'_>, count: usize) -> Result<Group, CloseReason> {
        let (mut requests, rules, mut slot) = (Requests::default(), OnceCell::new(), None);
        for (place, command) in self.open.iter().take(count) {
            let Write { call, slots, .. } = self.writes.get(*place).ok_or(CloseReason::Panicked)?;
            let user = ScriptUser::of_request((writer.session, &rules), command, call.command.name);
            requests.push(command.clone(), Requester::new(user, self.report_keys));
            slot = slot.or(slots.first().copied());
        }
        let mut group = Group::new(writer.context, writer.origin(), requests);
        group.slot = slot.unwrap_or(0);
        Ok(group)
    }

    fn end_spanning(&mut self, writer: &mut Writer<'_>, place: usize, answer: WriteAnswer) {
        let Some(&Write { call, .. }) = self.writes.get(place) else { return };
        if matches!(answer, WriteAnswer::Called(_)) {
            writer.responder().count(call);
        }
        if call.command.is(Role::RunsTransaction) {
            // Their leaders have only checked them.
            writer.session.unwatch();
        }
        self.answer(place, answer);
    }

    /// Takes the open commands out, in order.
    pub fn take_open(&mut self) -> Vec<(usize, LogCommand)> {
        mem::take(&mut self.open)
    }

    /// Refuses all open commands.
    pub(super) fn reject_open(&mut self, reply: &Reply) {
        for (place, _) in self.take_open() {
            self.answer(place, WriteAnswer::Rejected(reply.clone()));
        }
    }

    /// Puts back commands that have not taken effect.
    pub fn reopen(&mut self, commands: impl IntoIterator<Item = (usize, LogCommand)>) {
        self.open.extend(commands);
    }

    /// Sorts the open commands, after several Regions have put some back.
    pub fn sort(&mut self) {
        self.open.sort_unstable_by_key(|(place, _)| *place);
    }

    /// The write at a place.
    pub fn write(&mut self, place: usize) -> Option<&mut Write> {
        self.writes.get_mut(place)
    }

    /// Notes what became of the write at a place.
    pub fn answer(&mut self, place: usize, answer: WriteAnswer) {
        if let Some(write) = self.writes.get_mut(place) {
            self.held += answer.bytes();
            write.answer = Some(answer);
        }
    }

    /// Takes the next reply in the client's order; `None` if it is not known yet.
    pub fn next_answer(&mut self) -> Option<(Call, WriteAnswer)> {
        let write = self.writes.get_mut(self.next)?;
        let answer = write.answer.take()?;
        self.next += 1;
        self.held -= answer.bytes();
        Some((write.call, answer))
    }

    /// Bytes of the replies that are known and have not been taken.
    pub fn held(&self) -> u64 {
        self.held
    }
}
