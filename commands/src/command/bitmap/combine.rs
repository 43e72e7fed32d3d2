//! BITOP: the result is computed one window of chunks at a time, from one source after the other,
//! so memory depends neither on the length of the sources nor on their number.

use std::ops::{ControlFlow, Range};

use bytes::Bytes;
use neokv_encoding::chunk;
use neokv_resp::Reply;

use crate::command::{Args, CommandResult, args};
use crate::error::CommandError;
use crate::keyspace::{Chunks, ReplyLimit, Tx, View};

/// What one BITOP may read. The limit on writes does not bound it: a call can name a long string
/// any number of times. Part of the state machine: every replica must refuse at the same point.
const MAX_READ_BYTES: u64 = 2 << 30;

/// What opening a source for one window counts as, even if nothing is stored there.
const SEEK_BYTES: u64 = 4 << 10;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Operation {
    And,
    Or,
    Xor,
    Not,
}

impl Operation {
    fn parse(word: &[u8]) -> Result<Operation, CommandError> {
        let all = [("AND", Self::And), ("OR", Self::Or), ("XOR", Self::Xor), ("NOT", Self::Not)];
        let found = all.into_iter().find(|(name, _)| args::is(word, name));
        found.map(|(_, operation)| operation).ok_or(CommandError::Syntax)
    }

    /// The chunks to which the first source is applied: NOT is an XOR with ones.
    fn initial(self, window: Range<u64>) -> Chunks {
        if self != Operation::Not {
            return Chunks::new();
        }
        chunk::pieces(window).map(|piece| (piece.number, vec![u8::MAX; piece.len])).collect()
    }

    /// Applies the chunks of a source to the result so far.
    fn apply(self, result: &mut Chunks, source: Chunks) {
        if self == Operation::And {
            result.retain(|number, _| source.contains_key(number));
        }
        for (number, part) in source {
            let row = result.entry(number).or_default();
            let length = match self {
                Operation::And => row.len().min(part.len()),
                _ => row.len().max(part.len()),
            };
            row.resize(length, 0);
            let pairs = row.iter_mut().zip(part);
            match self {
                Operation::And => pairs.for_each(|(byte, other)| *byte &= other),
                Operation::Or => pairs.for_each(|(byte, other)| *byte |= other),
                Operation::Xor | Operation::Not => pairs.for_each(|(byte, other)| *byte ^= other),
            }
        }
    }
}

pub(super) fn bitop(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    let operation = Operation::parse(args::get(args, 1)?)?;
    let (destination, sources) = (args::get(args, 2)?, args::rest(args, 3));
    if operation == Operation::Not && sources.len() != 1 {
        return Err(CommandError::custom("ERR BITOP NOT must be called with a single source key."));
    }
    let mut total = 0;
    for key in sources {
        total = total.max(tx.view().string_length(key)?.unwrap_or(0));
    }
    if total == 0 {
        tx.delete(destination)?;
        return Ok(Reply::Integer(0));
    }
    let mut budget = ReplyLimit::new(MAX_READ_BYTES);
    tx.build_string(destination, total, |view, window| {
        let mut result = operation.initial(window.clone());
        for (position, key) in sources.iter().enumerate() {
            let source = read(view, key, window.clone(), &mut budget)?;
            if position == 0 && operation != Operation::Not {
                result = source;
            } else {
                operation.apply(&mut result, source);
            }
        }
        Ok(result)
    })?;
    Ok(Reply::count(total))
}

/// The stored chunks of one window of a source.
fn read(
    view: &View<'_>,
    key: &Bytes,
    window: Range<u64>,
    budget: &mut ReplyLimit,
) -> Result<Chunks, CommandError> {
    let (mut chunks, mut cost) = (Chunks::new(), SEEK_BYTES);
    if let Some((value, _)) = view.find_string(key)? {
        view.blob_parts(&value, window, |at, part| {
            cost += chunk::CHUNK_BYTES;
            chunks.insert(chunk::number_of(at), part.to_vec());
            ControlFlow::Continue(())
        })?;
    }
    budget.add_bytes(cost)?;
    Ok(chunks)
}
