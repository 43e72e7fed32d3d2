//! Running gathered commands as one spanning group.

use std::cell::OnceCell;
use std::mem;

use neokv_encoding::slot::SlotRange;
use neokv_resp::Reply;

use super::{Write, WriteAnswer, WritesInOrder};
use crate::command::acl::check::ScriptUser;
use crate::command::declare::Role;
use crate::evaluate::groups::Requests;
use crate::machine::LogCommand;
use crate::peers::rpc::Requester;
use crate::server::connection::link::CloseReason;
use crate::server::execution::grouping::slots;
use crate::server::execution::state::Writer;
use crate::server::responder::count_slot;
use crate::server::routing::NoRoute;
use crate::server::spanning::coordinator::{self, Group};
use crate::state::stats::Use;

impl WritesInOrder {
    /// Runs the first open commands as a spanning group. False if the first must be tried again.
    pub(in crate::server::execution) async fn run_spanning(
        &mut self,
        writer: &mut Writer<'_>,
        count: usize,
    ) -> Result<bool, CloseReason> {
        let mut group = self.group(writer, count)?;
        let session = &*writer.session;
        let may_publish = writer.context.services.may_publish(&group.requests.commands);
        let mut is_guarded = true;
        if let [LogCommand::Transaction(transaction)] = &mut group.requests.commands[..] {
            // A watch without its keys has failed, or is from before the first split.
            is_guarded = mem::take(&mut transaction.watches).len() == session.watched_rows.len();
            group.requests.watch(&session.watched_rows);
        }
        let stopped = group.requests.stopped.clone();
        let wait = &mut writer.routes.wait;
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
        self.note_round(count, answers.len());
        let is_progress = !answers.is_empty();
        let mut answers = answers.into_iter();
        for (index, (place, command)) in self.take_open().into_iter().enumerate() {
            // A script that was stopped has had no effect, and never runs again.
            let stopped = || stopped.get(index)?.get().cloned().map(WriteAnswer::Called);
            match answers.next().or_else(stopped) {
                Some(answer) => self.end_spanning(writer, place, &command, answer),
                None => self.open.push((place, command)),
            }
        }
        Ok(is_progress)
    }

    /// The first open commands, as a group.
    fn group(&self, writer: &Writer<'_>, count: usize) -> Result<Group, CloseReason> {
        let mut requests = Requests::default();
        let rules = OnceCell::new();
        let mut slot = None;
        for (place, command) in self.open.iter().take(count) {
            let Write { call, slots, .. } = self.writes.get(*place).ok_or(CloseReason::Panicked)?;
            let user = ScriptUser::of_request((writer.session, &rules), command, call.command.name);
            let no_touch = writer.session.client.is_no_touch();
            requests.push(command.clone(), Requester::new(user, self.report_keys, no_touch));
            slot = slot.or(slots.first().copied());
        }
        let mut group = Group::new(writer.context, writer.origin(), requests);
        group.slot = slot.unwrap_or(0);
        Ok(group)
    }

    fn end_spanning(
        &mut self,
        writer: &mut Writer<'_>,
        place: usize,
        request: &LogCommand,
        answer: WriteAnswer,
    ) {
        let Some(&Write { call, .. }) = self.writes.get(place) else { return };
        if matches!(answer, WriteAnswer::Called(_)) {
            writer.responder().count(call);
            if let Some(slot) = slots(request).next() {
                count_slot(writer.link, call, slot, Use::of(call.command));
            }
        }
        if call.command.is(Role::RunsTransaction) {
            // Their leaders have only checked them.
            writer.session.unwatch();
        }
        self.answer(place, answer);
    }
}
