//! WATCH and EXEC, on the leader.

use std::time::Instant;

use bytes::Bytes;
use neokv_resp::Reply;

use super::RedisEvaluator;
use super::run::Run;
use super::watches::Watch;
use crate::access::schema::OPEN_NAMESPACE;
use crate::catalog::fence::REFUSAL;
use crate::command::declare::Role;
use crate::command::{CommandResult, Handler};
use crate::error::CommandError;
use crate::machine::{TOO_LARGE, TOO_MUCH_WORK, Transaction};
use crate::state::scripts::TIME_LIMIT;

impl Run<'_> {
    /// Registers a WATCH, and returns its token.
    pub(super) fn watch(&mut self, namespace: u32, keys: &[Bytes]) -> CommandResult {
        let view = self.draft.view(namespace);
        let mut watch = Watch { namespace, keys: Vec::new(), exists: false, expire_ms: None };
        for key in keys {
            // An argument shares the connection's read buffer.
            watch.keys.push(Bytes::copy_from_slice(key));
            let Some(expire_ms) = view.next_expiry(key)? else { continue };
            watch.exists = true;
            if expire_ms != 0 {
                watch.expire_ms = Some(watch.expire_ms.map_or(expire_ms, |it| it.min(expire_ms)));
            }
        }
        let token = self.evaluator.next_id();
        self.evaluator.interests.watch(self.region(), self.tenure(), token, watch);
        Ok(Reply::count(token))
    }

    /// Runs the commands between MULTI and EXEC, unless a watch is broken.
    pub(super) fn transaction(&mut self, transaction: &Transaction) -> CommandResult {
        let Transaction { statements, watches } = transaction;
        let RedisEvaluator { interests, services, .. } = self.evaluator;
        let until_ms = interests.hold_until((self.region(), self.tenure()), watches);
        // A view notes the deadline, so that a read which overtakes it also breaks the watch.
        let holds = until_ms.is_some_and(|ms| !self.draft.view(OPEN_NAMESPACE).is_expired(ms));
        if !holds {
            return Ok(Reply::NilArray);
        } else if !watches.is_empty() {
            self.check_watched_locks(watches)?;
        }
        if statements.iter().any(|it| self.fenced.refuses(it)) {
            let text = format!("EXECABORT Transaction discarded because of: {REFUSAL}");
            return Err(CommandError::custom(text));
        }
        let quota = statements.first().and_then(|it| services.tenants().time_limit(it.namespace));
        let began = Instant::now();
        let limit = quota.unwrap_or(TIME_LIMIT);
        let start = self.draft.mark();
        let mut replies = Vec::with_capacity(statements.len());
        let waited = self.waited();
        self.stopped = None;
        for statement in statements {
            // A Region's writes wait for the whole transaction, whatever that waits for.
            let exempt = self.waited().saturating_sub(waited).min(TIME_LIMIT);
            if began.elapsed() >= if self.holds_writes { limit } else { limit + exempt } {
                let text = format!(
                    "EXECABORT Transaction discarded because it exceeded the time limit of \
                     {limit:?}; split it into smaller transactions"
                );
                let error = CommandError::custom(text.clone());
                (self.aborted, self.stopped) = (Some(error.reply()), Some(text.into()));
                return Err(error);
            }
            let before = self.draft.mark();
            let result = match statement.command.handler {
                Handler::Evaluated => Ok(self.script(statement, false)),
                Handler::Session(_) if statement.command.is(Role::Publishes) => {
                    self.queued_message(statement)
                }
                _ => self.command(statement),
            };
            self.draft.release(start, before);
            let reply = match result {
                _ if self.deferral.is_some() => return self.end_deferred(),
                Ok(reply) => reply,
                Err(CommandError::LimitExceeded) => return Err(CommandError::custom(TOO_LARGE)),
                Err(CommandError::TooMuchWork) => return Err(CommandError::custom(TOO_MUCH_WORK)),
                Err(error) if error.is_fault() => return Err(error),
                Err(error) => error.reply(),
            };
            self.draft.hold(&reply);
            // Nothing else counts the replies of scripts that call no command.
            if self.draft.is_over_limit() {
                return Err(CommandError::custom(TOO_LARGE));
            }
            replies.push(reply);
        }
        Ok(Reply::Array(replies))
    }
}
