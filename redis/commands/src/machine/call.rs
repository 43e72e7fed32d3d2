//! One write command out of a log entry: finding it, and running it.

use bytes::Bytes;
use neokv_encoding::proto::WriteCommand;
use neokv_encoding::proto::write_command::Kind;
use neokv_encoding::slot::SlotRange;
use neokv_raftstore::{ApplyError, DataChange};

use super::{EntryContext, ExpiredKey, LogCommand, Statement, Transaction};
use crate::command::declare::WriteHandler;
use crate::command::{Args, Command, CommandResult, table};
use crate::keyspace::journal::{Recorder, recorded};
use crate::keyspace::{Work, WriteBatch};

/// A write that has been checked.
pub(super) struct Call<'a> {
    pub(super) command: &'static Command,
    pub(super) handler: WriteHandler,
    pub(super) args: &'a Args,
    /// Its position in the entry.
    pub(super) position: u64,
    pub(super) namespace: u32,
    /// The work of its request, if that is limited.
    pub(super) work: Option<&'a Work>,
}

/// Whether a write may be refused for its work. An import would lose data then. The writes to a
/// whole Region must not fail, like the commit of a spanning transaction, and bound themselves.
#[inline]
pub(super) fn has_work_limit(write: &Command) -> bool {
    write.scope.is_none() && !write.is_import()
}

impl EntryContext {
    /// Runs a write, and undoes it if it fails.
    #[inline(always)]
    pub(super) fn run_write(
        &self,
        batch: &mut dyn WriteBatch,
        slots: SlotRange,
        (changes, recorder): (&mut Option<Vec<DataChange>>, &mut Option<Box<Recorder>>),
        call: &Call<'_>,
    ) -> CommandResult {
        let is_recorded = recorder.is_some();
        recorded(
            recorder,
            batch,
            #[inline(always)]
            |batch| {
                let mut tx = self.tx(batch, slots, call.position, call.namespace);
                tx.changes = changes.as_mut();
                tx.work = call.work.filter(|_| has_work_limit(call.command));
                let mut result = tx.run(|tx| (call.handler)(tx, call.args));
                if is_recorded {
                    result = call.command.record(&mut tx, call.args, result);
                }
                if result.as_ref().is_err_and(|error| !error.is_fault()) {
                    tx.rollback()?;
                }
                result
            },
        )
    }
}

pub(super) fn client_of(namespace: u32, args: Vec<Bytes>) -> Result<LogCommand, ApplyError> {
    Ok(LogCommand::Client { namespace, command: write_command(&args)?.0, args })
}

/// A command out of an entry, as it was when it went in.
pub(super) fn command_of(command: WriteCommand) -> Result<LogCommand, ApplyError> {
    let namespace = command.namespace;
    match command.kind {
        Some(Kind::Client(client)) => client_of(namespace, client.args),
        Some(Kind::Purge(purge)) => {
            let keys = purge.keys.into_iter().map(ExpiredKey::from).collect();
            Ok(LogCommand::Purge { namespace, keys })
        }
        Some(Kind::Transaction(transaction)) => {
            let statements = transaction.statements.into_iter().map(|it| {
                let command = write_command(&it.args)?.0;
                Ok(Statement { namespace: it.namespace, command, args: it.args })
            });
            let statements = statements.collect::<Result<_, ApplyError>>()?;
            Ok(LogCommand::Transaction(Box::new(Transaction { statements, watches: Vec::new() })))
        }
        Some(Kind::Restore(rows)) => Ok(LogCommand::Restore(Box::new(rows))),
        None => Err(ApplyError::Undecodable("unknown command type".to_owned())),
    }
}

/// The write command that `args` name, with its code.
pub(super) fn write_command(
    args: &[Bytes],
) -> Result<(&'static Command, WriteHandler), ApplyError> {
    check_write(table::find(args).ok().map(|(_, command)| command), args)
}

/// The same for a command that has been looked up.
pub(super) fn check_write(
    found: Option<&'static Command>,
    args: &[Bytes],
) -> Result<(&'static Command, WriteHandler), ApplyError> {
    let name = || args.first().map(|name| String::from_utf8_lossy(name)).unwrap_or_default();
    let why = match found.map(|command| (command, command.write_handler())) {
        Some((command, Some(code))) if command.check_arity(args).is_ok() => {
            return Ok((command, code));
        }
        Some((_, Some(_))) => {
            format!(
                "wrong number of arguments for {:?}: {}, including the name",
                name(),
                args.len()
            )
        }
        Some((_, None)) => format!("{:?} is not a write command", name()),
        None => format!("unknown command {:?}", name()),
    };
    Err(ApplyError::Undecodable(why))
}
