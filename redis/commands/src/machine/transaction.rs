//! Transactions: commands that take effect together.
//!
//! One that only writes is proposed as it is, and applied here. Every other one is evaluated by the
//! leader ([`super::Draft`]), so read handlers never become part of what the log means.
//!
//! * Every statement has its own position, hence its own version and seed. With a shared version,
//!   `HSET k; DEL k; HSET k` would revive old fields.
//! * A statement that fails is undone alone, as in Redis.
//! * A transaction that reads, writes or returns too much is undone as a whole.

use std::collections::BTreeMap;

use bytes::Bytes;
use neokv_encoding::family::Family;
use neokv_encoding::proto;
use neokv_engine::{Batch, Cursor, Direction, EngineError, KeyRange, Read, Slice};
use neokv_raftstore::{ApplyError, Outcome};
use neokv_resp::Reply;

use super::{Call, CommandEffect, EntryContext, Target, fault, write_command};
use crate::command::{Command, Handler};
use crate::error::CommandError;
use crate::keyspace::journal::Recorder;
use crate::keyspace::reply_limit::reply_bytes;
use crate::keyspace::{Work, WriteBatch};

/// The reply to a transaction that was undone because of its size.
pub const TOO_LARGE: &str = "EXECABORT Transaction discarded because it would write or return too \
                             much data; split it into smaller transactions";

/// The reply to a transaction that was undone because of its work.
pub const TOO_MUCH_WORK: &str = "EXECABORT Transaction discarded because it would read too much \
                                 data while other writes wait; split it into smaller transactions";

/// How often a transaction is run again, at most. See [`Unsaved`].
const MOST_RERUNS: usize = 64;

/// A client's command with the namespace of its keys.
#[derive(Clone)]
pub struct Statement {
    /// The namespace of its keys.
    pub namespace: u32,
    /// What it is.
    pub command: &'static Command,
    /// Its words. Their number fits the arity.
    pub args: Vec<Bytes>,
}

/// The commands between MULTI and EXEC. Its reply is the array of theirs.
#[derive(Clone, Default)]
pub struct Transaction {
    /// The commands, in order.
    pub statements: Vec<Statement>,
    /// The tokens that WATCH has returned. It runs only if all of them are still valid.
    pub watches: Vec<u64>,
}

impl Transaction {
    /// Whether it can be proposed without evaluation.
    #[must_use]
    pub fn is_write_only(&self) -> bool {
        self.watches.is_empty()
            && self.statements.iter().all(|it| {
                matches!(it.command.handler, Handler::Write(_))
                    && !it.command.is_leader_only(&it.args)
            })
    }
}

/// The batch as the statements of a transaction see it.
///
/// A batch has one savepoint, and the transaction needs it. So a statement that fails after it has
/// written, which is rare, is undone by running the transaction again without it.
struct Unsaved<'b, 'e> {
    batch: &'b mut Batch<'e>,
    needs_rerun: bool,
}

/// How one run of a transaction ended.
enum Run {
    Done(Vec<Reply>),
    /// The statement at this index failed after it had written.
    Failed(u64, Reply),
    TooLarge,
    TooMuchWork,
    Locked,
}

impl EntryContext {
    /// Applies a transaction whose first statement has this position.
    pub(super) fn transaction(
        &self,
        (cx, recorder): Target<'_, '_>,
        position: u64,
        transaction: &proto::Transaction,
        work: Option<&Work>,
    ) -> Result<CommandEffect, ApplyError> {
        let mut statements = Vec::with_capacity(transaction.statements.len());
        for (position, statement) in (position..).zip(&transaction.statements) {
            let (command, handler) = write_command(&statement.args)?;
            self.check(command, false)?;
            if !self.belongs_here(cx, command, &statement.args) {
                return Ok(CommandEffect { outcome: Outcome::Misrouted, undone_bytes: 0 });
            }
            let proto::Statement { namespace, args } = statement;
            statements.push(Call { command, handler, args, position, namespace: *namespace, work });
        }
        let mut failed = BTreeMap::new();
        let effects = recorder.as_ref().map_or(0, |it| it.count());
        while failed.len() <= MOST_RERUNS {
            cx.batch.savepoint();
            let run = self.run((cx, recorder), &statements, &failed)?;
            if let Run::Done(replies) = run {
                return Ok(CommandEffect::reply(Reply::Array(replies)));
            }
            cx.batch.rollback()?;
            recorder.iter_mut().for_each(|it| it.truncate(effects));
            match run {
                Run::Failed(index, reply) => failed.insert(index, reply),
                Run::TooMuchWork => return Ok(CommandEffect::reply(Reply::error(TOO_MUCH_WORK))),
                Run::Locked => return Ok(CommandEffect::LOCKED),
                _ => break,
            };
        }
        let outcome = Outcome::Reply(Reply::error(TOO_LARGE));
        Ok(CommandEffect { outcome, undone_bytes: self.command_bytes })
    }

    /// Runs the statements, except for those that are known to fail.
    fn run(
        &self,
        (cx, recorder): Target<'_, '_>,
        statements: &[Call<'_>],
        failed: &BTreeMap<u64, Reply>,
    ) -> Result<Run, ApplyError> {
        let slots = cx.descriptor.slots;
        let mut batch = Unsaved { batch: &mut cx.batch, needs_rerun: false };
        let began = metered(&batch, recorder.as_deref());
        let mut answered = 0;
        let mut replies = Vec::with_capacity(statements.len());
        for (index, call) in (0u64..).zip(statements) {
            if let Some(reply) = failed.get(&index) {
                replies.push(reply.clone());
                continue;
            }
            let spent = metered(&batch, recorder.as_deref()).saturating_sub(began) + answered;
            let rest =
                EntryContext { command_bytes: self.command_bytes.saturating_sub(spent), ..*self };
            let reply = match rest.run_write(&mut batch, slots, (&mut cx.changes, recorder), call) {
                Ok(reply) => reply,
                Err(error) if error.is_fault() => return Err(fault(error)),
                Err(CommandError::LimitExceeded) => return Ok(Run::TooLarge),
                Err(CommandError::TooMuchWork) => return Ok(Run::TooMuchWork),
                Err(CommandError::Locked(_)) => return Ok(Run::Locked),
                Err(error) => error.reply(),
            };
            if batch.needs_rerun {
                return Ok(Run::Failed(index, reply));
            }
            answered += reply_bytes(&reply);
            // Handlers do not check what is small in one command: a short string that they return,
            // or the deletion of a record. Many statements add that up.
            if metered(&batch, recorder.as_deref()).saturating_sub(began) + answered
                > self.command_bytes
            {
                return Ok(Run::TooLarge);
            }
            replies.push(reply);
        }
        Ok(Run::Done(replies))
    }
}

/// Bytes of the entry's rows and effects.
fn metered(batch: &dyn WriteBatch, recorder: Option<&Recorder>) -> u64 {
    batch.metered().saturating_add(recorder.map_or(0, Recorder::metered))
}

impl WriteBatch for Unsaved<'_, '_> {
    fn put(&mut self, family: Family, key: &[u8], value: Vec<u8>) {
        self.batch.put(family, key, value);
    }

    fn delete(&mut self, family: Family, key: &[u8]) {
        self.batch.delete(family, key);
    }

    fn delete_range(&mut self, family: Family, start: &[u8], end: &[u8]) {
        self.batch.delete_range(family, start, end);
    }

    fn savepoint(&mut self) {}

    fn rollback(&mut self) -> Result<(), CommandError> {
        self.needs_rerun = true;
        Ok(())
    }

    fn metered(&self) -> u64 {
        WriteBatch::metered(self.batch)
    }

    fn as_read(&self) -> &dyn Read {
        self.batch
    }
}

impl Read for Unsaved<'_, '_> {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Slice<'_>>, EngineError> {
        self.batch.get(family, key)
    }

    fn cursor(
        &self,
        family: Family,
        range: KeyRange,
        direction: Direction,
    ) -> Result<Cursor<'_>, EngineError> {
        self.batch.cursor(family, range, direction)
    }
}
