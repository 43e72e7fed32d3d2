//! The commands that a connection gathers and then proposes together, and their replies.
//!
//! They are writes, and what has [joined](crate::evaluate::joined) them. Some only take a place
//! among the replies, such as a command that is queued in a transaction.

mod spanning;

use std::cell::OnceCell;
use std::mem;

use bytes::Bytes;
use neokv_raftstore::Attachments;
use neokv_resp::Reply;

use super::exec::Exec;
use super::order::RoundLimit;
use crate::command::acl::check::ScriptUser;
use crate::evaluate::joined::{SUBMISSION_REPLY_BYTES, is_joined, only_joins};
use crate::keyspace::reply_limit::reply_bytes;
use crate::machine::{LogCommand, Statement, Transaction};
use crate::peers::rpc::Requester;
use crate::server::admission::dispatch::Call;
use crate::server::leader::proposal::Proposal;
use crate::server::responder::Outcome;
use crate::server::routing::Access;
use crate::server::{Context, ServerLimits};
use crate::session::Session;

/// Writes that wait to be proposed together.
#[derive(Default)]
pub struct GatheredWrites {
    in_order: WritesInOrder,
    bytes: usize,
    has_write: bool,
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
    /// Whether its commands no longer form spanning groups.
    pub(super) runs_alone: bool,
    /// Whether reads may join its writes.
    pub(crate) takes_joined: bool,
    /// Whether a read or a message has joined them.
    has_joined: bool,
    /// Whether it has had a round.
    pub(super) has_begun: bool,
    pub(super) limit: RoundLimit,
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
    /// Of a request that has only joined writes: it runs without them if they are refused.
    pub(super) copy: Option<Box<LogCommand>>,
    /// Of an EXEC: how its reply is put together.
    pub(super) exec: Option<Box<Exec>>,
}

impl Write {
    /// A write that is not routed yet.
    pub fn new(call: Call, access: Access) -> Write {
        Write { call, access, slot: 0, slots: Vec::new(), answer: None, copy: None, exec: None }
    }
}

/// What became of a write.
pub enum WriteAnswer {
    /// It was handed to a Region, and this is what came of it.
    Called(Reply),
    /// It was not served here.
    Rejected(Reply),
    /// It waits in a transaction.
    Queued,
}

impl WriteAnswer {
    #[inline]
    pub(crate) fn into_outcome(self) -> Outcome {
        match self {
            WriteAnswer::Called(reply) => Outcome::Written(reply),
            WriteAnswer::Rejected(reply) => Outcome::Rejected(reply),
            WriteAnswer::Queued => Outcome::Queued,
        }
    }

    /// About how many bytes of memory it takes.
    fn bytes(&self) -> u64 {
        match self {
            WriteAnswer::Called(reply) | WriteAnswer::Rejected(reply) => reply_bytes(reply),
            WriteAnswer::Queued => 0,
        }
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

    /// Whether one of them is more than a read, a message or a known reply.
    pub(crate) fn has_write(&self) -> bool {
        self.has_write
    }

    /// Adds a command.
    #[inline]
    pub fn push(&mut self, call: Call, access: Access, statement: Statement) {
        let Statement { namespace, command, args } = statement;
        self.bytes += args.iter().map(Bytes::len).sum::<usize>();
        let request = LogCommand::Client { namespace, command, args };
        let mut write = Write::new(call, access);
        if is_joined(&request) {
            write.copy = Some(Box::new(request.clone()));
            self.in_order.has_joined = true;
        } else {
            self.has_write = true;
        }
        self.in_order.open.push((self.in_order.writes.len(), request));
        self.in_order.writes.push(write);
    }

    /// Adds the EXEC of a transaction.
    pub(crate) fn push_exec(
        &mut self,
        call: Call,
        access: Access,
        transaction: Transaction,
        exec: Exec,
    ) {
        let mut write = Write { exec: Some(Box::new(exec)), ..Write::new(call, access) };
        self.has_write = true;
        if transaction.statements.is_empty() {
            // All its commands have failed already.
            write.answer = Some(WriteAnswer::Called(Reply::Array(Vec::new())));
            self.in_order.held += write.answer.as_ref().map_or(0, WriteAnswer::bytes);
        } else {
            let request = LogCommand::Transaction(Box::new(transaction));
            self.bytes += request.weight();
            self.in_order.has_joined |= only_joins(&request);
            self.in_order.open.push((self.in_order.writes.len(), request));
        }
        self.in_order.writes.push(write);
    }

    /// Adds a command that has run, and whose reply waits for those before it.
    pub(crate) fn push_answered(&mut self, call: Call, answer: WriteAnswer) {
        let place = self.in_order.writes.len();
        self.bytes += usize::try_from(answer.bytes()).unwrap_or(usize::MAX / 2);
        self.in_order.writes.push(Write::new(call, Access::default()));
        self.in_order.answer(place, answer);
    }

    /// Takes all out.
    pub fn take(&mut self) -> WritesInOrder {
        self.bytes = 0;
        self.has_write = false;
        mem::take(&mut self.in_order)
    }

    /// Takes finished writes back, so that the next ones use their memory.
    pub fn reuse(&mut self, finished: WritesInOrder) {
        let WritesInOrder { mut writes, mut open, .. } = finished;
        writes.clear();
        open.clear();
        self.in_order = WritesInOrder { writes, open, ..WritesInOrder::default() };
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
        let no_touch = session.client.is_no_touch();
        if session.user().is_none() && !self.report_keys && !no_touch {
            return;
        }
        let rules = OnceCell::new();
        for group in groups {
            let requesters = group.places.iter().zip(&group.commands).map(|(place, request)| {
                let running = self.writes.get(*place).map_or("", |it| it.call.command.name);
                let user = ScriptUser::of_request((session, &rules), request, running);
                Requester::new(user, self.report_keys, no_touch)
            });
            group.attach(Attachments::new(requesters));
        }
    }

    /// The commands that have neither taken effect nor been refused.
    pub(crate) fn open(&self) -> impl ExactSizeIterator<Item = &LogCommand> {
        self.open.iter().map(|(_, command)| command)
    }

    /// Whether the next thing to do is a round. A read or message that an earlier round has left at
    /// the front goes no faster with the writes after it, and might come back again.
    #[inline]
    pub(super) fn needs_round(&self) -> bool {
        self.open().next().is_some_and(|first| !(self.has_begun && is_joined(first)))
    }

    /// Whether every reply has been taken.
    #[inline]
    pub(crate) fn is_answered(&self) -> bool {
        self.next == self.writes.len()
    }

    /// Takes out the reads and messages whose turn it is. The caller runs and answers them.
    pub(crate) fn take_leading(&mut self) -> Vec<(Call, Vec<Bytes>)> {
        let in_turn = self.open.iter().zip(self.next..);
        let leading = in_turn.take_while(|((place, it), turn)| place == turn && is_joined(it));
        let count = leading.count();
        self.next += count;
        let calls = self.open.drain(..count).filter_map(|(place, request)| match request {
            LogCommand::Client { args, .. } => Some((self.writes.get(place)?.call, args)),
            _ => None,
        });
        calls.collect()
    }

    /// Keeps a copy of a transaction while it joins writes, and drops it when it no longer does.
    pub(super) fn keep_copy(&mut self, place: usize, request: Option<&LogCommand>) {
        if let Some(write) = self.writes.get_mut(place) {
            write.copy = request.cloned().map(Box::new);
        }
    }

    /// Opens a request again if it had only joined writes. False if it is a write.
    pub(super) fn reopen_joined(&mut self, place: usize) -> bool {
        let Some(copy) = self.writes.get(place).and_then(|it| it.copy.clone()) else {
            return false;
        };
        self.open.push((place, *copy));
        true
    }

    /// Notes how many of the commands of a round have been answered.
    #[inline]
    pub(super) fn note_round(&mut self, carried: usize, answered: usize) {
        // After large replies the others come back. Sending them all in each round is quadratic.
        let has_large_replies = self.held >= SUBMISSION_REPLY_BYTES;
        if self.has_joined || has_large_replies || answered == carried {
            self.limit.note(carried, answered);
        }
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

    /// Takes the open commands out, in order.
    pub fn take_open(&mut self) -> Vec<(usize, LogCommand)> {
        mem::take(&mut self.open)
    }

    /// Refuses all open commands but the reads and messages, which their connection then runs.
    pub(super) fn reject_open(&mut self, reply: &Reply) {
        for (place, request) in self.take_open() {
            match is_joined(&request) {
                true => self.open.push((place, request)),
                false => self.answer(place, WriteAnswer::Rejected(reply.clone())),
            }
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
    #[inline]
    pub fn next_answer(&mut self) -> Option<(&mut Write, WriteAnswer)> {
        let write = self.writes.get_mut(self.next)?;
        let answer = write.answer.take()?;
        self.next += 1;
        self.held -= answer.bytes();
        Some((write, answer))
    }

    /// Bytes of the replies that are known and have not been taken.
    pub fn held(&self) -> u64 {
        self.held
    }
}
