//! A read that follows no gathered write.

use std::mem;

use super::Pipeline;
use super::waiting;
use super::waiting_read::{Stage, WaitingRead};
use crate::command::declare::keys::keys;
use crate::command::declare::{ReadHandler, ReadMode, Role};
use crate::server::admission::dispatch::Call;
use crate::server::connection::link::CloseReason;
use crate::server::exchange::Exchange;
use crate::server::execution::immediate::{self, Attempt};
use crate::server::execution::reads::Routed;
use crate::server::execution::scan;
use crate::server::responder::{Outcome, count_slot};
use crate::state::stats::Use;

/// Fewer keys gain less from a prefetch than their reads pay for waiting together.
const MIN_PREFETCHED: usize = 4;

/// About the length of a `GET` in the input.
const USUAL_READ_BYTES: usize = 32;

impl Pipeline {
    /// Runs a read and answers it, or lets it wait together with others.
    pub(super) async fn read(
        &mut self,
        call: Call,
        mut how: (ReadHandler, ReadMode),
    ) -> Result<(), CloseReason> {
        if how.1 == ReadMode::Blocking
            && call.command.is(Role::ScansSlots)
            && scan::is_divided(&self.exchange.context)
        {
            self.answer_waiting().await?;
            let outcome = Box::pin(scan::scan(self.exchange.reader(call, how))).await?;
            self.exchange.finish(call, outcome);
            return Ok(());
        }
        let may_wait = waiting::may_wait(&self.exchange.session, how.1);
        let joins_others = may_wait && (!self.waiting.is_empty() || self.begins_segment(call));
        let mut stage = Stage::New;
        let route = if joins_others || how.1 == ReadMode::Blocking || !self.waiting.is_empty() {
            self.exchange.reader(call, how).route()
        } else {
            match immediate::read_immediately(self.exchange.reader(call, how)) {
                Attempt::Ran(result) => {
                    self.exchange.finish(call, Outcome::Reply(result));
                    self.exchange.reads.take_turns().await;
                    return Ok(());
                }
                Attempt::Routed(route) => route,
                Attempt::Missed(part) => {
                    stage = Stage::Missed;
                    Ok(Routed::One(part))
                }
                Attempt::TooLarge => {
                    how.1 = ReadMode::Blocking;
                    self.exchange.reader(call, how).route()
                }
            }
        };
        match route {
            Ok(Routed::One(part)) if may_wait && how.1 != ReadMode::Blocking => {
                let args = mem::take(&mut self.exchange.args);
                self.waiting.push(WaitingRead::new(call, how, args, part, stage));
                if self.waiting.is_full(&self.exchange.context.limits) {
                    self.answer_waiting().await?;
                }
                Ok(())
            }
            route => {
                // Counted here, so that a retry does not count again.
                if let Ok(Routed::One(part)) = &route {
                    count_slot(&mut self.exchange.link, call, part.slot, Use::Read);
                }
                self.answer_waiting().await?;
                let outcome = self.exchange.reader(call, how).run(Some(route)).await?;
                self.exchange.finish(call, outcome);
                self.exchange.reads.take_turns().await;
                Ok(())
            }
        }
    }

    /// Whether a read should wait, so that its rows are prefetched together with others.
    #[inline]
    fn begins_segment(&self, call: Call) -> bool {
        let Exchange { context, link, args, .. } = &self.exchange;
        let has_many_keys = || keys(call.command.keys, args).nth(MIN_PREFETCHED - 1).is_some();
        let is_followed = link.input.len() >= (MIN_PREFETCHED - 1) * USUAL_READ_BYTES;
        (is_followed || args.len() > MIN_PREFETCHED && has_many_keys())
            && context.engine.prefetch_pays()
    }
}
