//! The commands with which servers maintain the change journal. No client can send them.

use bytes::Bytes;
use neokv_encoding::hlc;
use neokv_encoding::level::JOURNAL;
use neokv_resp::Reply;

use super::declare::commands;
use super::{Args, Command, CommandResult, args};
use crate::error::CommandError;
use crate::keyspace::{Tx, journal};
use crate::number;

/// Their scope keeps them from a Region that is frozen, or has changed since they were proposed.
pub(crate) const COMMANDS: &[Command] = commands! { Server, level: JOURNAL;
    "journalstart", 4, WriteAlone(start), [Write], "7.2.0", "O(1)",
        "Replace a generation of the journal by an empty one.",
        arguments: &[integer("generation"), integer("timestamp"), integer("next")],
        scope: Some(Slot(|_| None)),
        roles: &[KeepsJournal];
    "journalstop", 2, WriteAlone(stop), [Write], "7.2.0", "O(1)",
        "Switch the journal off, and delete its records.",
        arguments: &[integer("generation")],
        scope: Some(Slot(|_| None)),
        roles: &[KeepsJournal];
    "journaltick", 3, WriteAlone(tick), [Write], "7.2.0", "O(1)",
        "Raise the journal clock.",
        arguments: &[integer("generation"), integer("timestamp")],
        scope: Some(Slot(|_| None)),
        roles: &[KeepsJournal, KeepsClock];
    "journaltrim", 3, WriteAlone(trim), [Write], "7.2.0", "O(N) for N lanes",
        "Delete the records before a timestamp.",
        arguments: &[integer("generation"), integer("timestamp")],
        scope: Some(Slot(|_| None)),
        roles: &[KeepsJournal, KeepsClock];
    "journalunit", 2, Write(unit), [Write], "7.2.0", "O(N) for N effects",
        "Record the preceding commands of an evaluated entry as one unit.",
        arguments: &[integer("commands")],
        scope: Some(Slot(|_| None)),
        roles: &[KeepsJournal];
};

/// What a leader proposes for its Region's journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Control {
    /// Begins this generation, not before this timestamp.
    Start(u8, u64),
    /// Switches the journal off.
    Stop,
    /// Raises the journal clock to this timestamp.
    Tick(u64),
    /// Deletes the records before this timestamp.
    Trim(u64),
}

impl Control {
    /// The command, which has an effect only while the Region has this generation.
    pub fn words(self, generation: u8) -> Vec<Bytes> {
        let generation = generation.into();
        match self {
            Control::Start(next, at) => words("journalstart", &[generation, at, next.into()]),
            Control::Stop => words("journalstop", &[generation]),
            Control::Tick(clock) => words("journaltick", &[generation, clock]),
            Control::Trim(before) => words("journaltrim", &[generation, before]),
        }
    }
}

/// The command that follows this many writes of one script or transaction.
pub(crate) fn unit_words(commands: usize) -> Vec<Bytes> {
    words("journalunit", &[commands as u64])
}

fn words(name: &'static str, numbers: &[u64]) -> Vec<Bytes> {
    std::iter::once(name.into()).chain(numbers.iter().map(|it| it.to_string().into())).collect()
}

/// A number that is below every timestamp with an era.
fn argument<T: TryFrom<u64>>(args: &Args, index: usize) -> Result<T, CommandError> {
    let number = Some(number::positive_count(args::get(args, index)?)?);
    number
        .filter(|it| hlc::era(*it) == 0)
        .and_then(|it| it.try_into().ok())
        .ok_or(CommandError::OutOfRange)
}

fn start(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    // Past this millisecond, which may hold writes that have no record.
    let clock = hlc::from_ms(tx.now_ms() + 1).max(argument(args, 2)?);
    journal::start(tx.journal(), argument(args, 1)?, argument(args, 3)?, clock).map(|()| Reply::Ok)
}

fn stop(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    journal::stop(tx.journal(), argument(args, 1)?).map(|()| Reply::Ok)
}

fn tick(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    journal::tick(tx.journal(), argument(args, 1)?, argument(args, 2)?).map(|()| Reply::Ok)
}

fn trim(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    journal::trim(tx.journal(), argument(args, 1)?, argument(args, 2)?).map(|()| Reply::Ok)
}

fn unit(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    tx.journal().0.record_unit(argument(args, 1)?);
    Ok(Reply::Ok)
}
