//! Building rank indexes through the log.
//!
//! A read that has scanned far makes the server propose steps of the internal command
//! `ZBUILDINDEX key max-run max-entries rows`, until one answers 0. No client can send it. A write
//! that has scanned far is in the log already, so it takes a step itself.

use std::sync::atomic::AtomicU64;

use bytes::Bytes;
use neokv_encoding::level::{RANK_INDEX, UNIFORM_DRAWS};
use neokv_encoding::rank::Shape;
use neokv_resp::Reply;

use crate::command::declare::commands;
use crate::command::{Args, Command, CommandResult, args};
use crate::error::CommandError;
use crate::keyspace::{Tx, View};
use crate::number;

/// The rows of a step that the server proposes. Apply takes a few milliseconds for them.
const STEP_ROWS: u64 = 8192;

/// The most rows of a step.
const MAX_STEP_ROWS: u64 = 1 << 18;

/// The same for SPOP, whose scans are half of the set on average. Small steps would make a huge set
/// be scanned many times over.
const MAX_DRAW_STEP_ROWS: u64 = 1 << 20;

const BUILD: &str = "zbuildindex";

/// The commands that only the server proposes.
pub(crate) const COMMANDS: &[Command] = commands! { SortedSet;
    "zbuildindex", 5, Write(zbuildindex), [Write DenyOom], "7.0.0", "O(M) for M rows",
        "Extend the rank index of a collection; returns 1 if there is more to do.",
        keys: &[one(&[Rw, Update])],
        arguments: &[KEY, integer("max-run"), integer("max-entries"), integer("rows")],
        roles: &[BuildsIndex];
};

/// The words of the command that extends the rank index of `key` by one step.
pub fn build_step(key: Bytes) -> Vec<Bytes> {
    let numbers = [Shape::DEFAULT.max_run(), Shape::DEFAULT.max_entries() as u64, STEP_ROWS];
    let numbers = numbers.map(|number| Bytes::from(number.to_string()));
    [Bytes::from_static(BUILD.as_bytes()), key].into_iter().chain(numbers).collect()
}

fn zbuildindex(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    let number = |at| number::positive_count(args::get(args, at)?);
    let limits = u16::try_from(number(2)?).ok().zip(u16::try_from(number(3)?).ok());
    let shape = limits.and_then(|(max_run, max_entries)| Shape::new(max_run, max_entries));
    let (shape, rows) = (shape.ok_or(CommandError::OutOfRange)?, number(4)?.min(MAX_STEP_ROWS));
    Ok(Reply::Integer(build(tx, args::get(args, 1)?, shape, rows)?.into()))
}

/// Takes one step of a build. Its rows are bounded, and do not count as work.
fn build(tx: &mut Tx<'_>, key: &Bytes, shape: Shape, rows: u64) -> Result<bool, CommandError> {
    let work = tx.work.take();
    let has_more = tx.build_ranks(key, shape, rows);
    tx.work = work;
    has_more
}

/// How far a write has scanned for a rank.
#[derive(Default)]
pub(crate) struct Scanned(AtomicU64);

impl Scanned {
    /// The view through which the write finds ranks. Its scans do not count as work: a write that
    /// is refused would build no index, and so every retry would scan as far.
    pub(crate) fn view<'a>(&'a self, tx: &'a Tx<'_>) -> View<'a> {
        tx.view().charging(None).reporting(&self.0)
    }

    /// If the scan was long, extends the index of the set under `key` by about as many rows. The
    /// set must not be open.
    pub(super) fn build(self, tx: &mut Tx<'_>, key: &Bytes) -> Result<(), CommandError> {
        let rows = self.0.into_inner();
        if rows > 0 && tx.level() >= RANK_INDEX {
            build(tx, key, Shape::DEFAULT, rows.clamp(STEP_ROWS, MAX_STEP_ROWS))?;
        }
        Ok(())
    }

    /// The same after a random draw. The next draw may be of any rank, so the step is a full one.
    pub(crate) fn build_for_draws(self, tx: &mut Tx<'_>, key: &Bytes) -> Result<(), CommandError> {
        if self.0.into_inner() > 0 && tx.level() >= UNIFORM_DRAWS {
            build(tx, key, Shape::DEFAULT, MAX_DRAW_STEP_ROWS)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
