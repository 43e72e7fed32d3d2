//! A read that follows no gathered write.

use std::mem;

use super::{Pipeline, waiting};
use crate::command::declare::{ReadHandler, ReadMode, Role};
use crate::server::admission::dispatch::Call;
use crate::server::connection::link::CloseReason;
use crate::server::execution::immediate::{self, Attempt};
use crate::server::execution::reads::Routed;
use crate::server::execution::scan;
use crate::server::responder::{Outcome, count_slot};
use crate::state::stats::Use;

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
        let route = if how.1 == ReadMode::Blocking || !self.waiting.is_empty() {
            self.exchange.reader(call, how).route()
        } else {
            let exchange = &mut self.exchange;
            let mut attempt = immediate::read_immediately(exchange.reader(call, how));
            if matches!(attempt, Attempt::Missed) {
                let user = exchange.session.shared_user();
                let loading =
                    immediate::read_after_load(exchange.reader(call, how), user.as_deref());
                attempt = Box::pin(loading).await?;
            }
            match attempt {
                Attempt::Ran(result) => {
                    exchange.finish(call, Outcome::Reply(result));
                    exchange.reads.take_turns().await;
                    return Ok(());
                }
                Attempt::Routed(route) => route,
                Attempt::TooLarge | Attempt::Missed => {
                    how.1 = ReadMode::Blocking;
                    self.exchange.reader(call, how).route()
                }
            }
        };
        match route {
            Ok(Routed::One(part)) if waiting::may_wait(&self.exchange.session, how.1, &part) => {
                self.waiting.push(call, how, mem::take(&mut self.exchange.args), part);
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
}
