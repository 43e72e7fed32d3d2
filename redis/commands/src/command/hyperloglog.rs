//! HyperLogLog: an estimate of the number of distinct elements, in 16,384 small registers.
//!
//! A sketch is an ordinary string in Redis's format, so GET and SET move it between the two
//! servers. That also means that a client can store any bytes there: a malformed sketch is an error
//! reply, never a fault of the store.
//!
//! PFCOUNT is a read. It uses a count that Redis has cached in the header, but never stores one.
//!
//! * `sketch`: the header and the dense encoding.
//! * `sparse`: the run-length encoding of small sketches.
//! * `estimate`: from an element to a register, and from the registers to a count.

mod estimate;
mod sketch;
mod sparse;

use bytes::Bytes;
use neokv_resp::Reply;

use self::sketch::Sketch;
use super::declare::commands;
use super::{Args, Command, CommandResult, args};
use crate::error::CommandError;
use crate::keyspace::{Blob, BlobEntry, Tx, View};

/// The number of registers of a sketch.
const REGISTERS: usize = 1 << 14;

/// The values of all registers, each below 64.
type Registers = [u8; REGISTERS];

/// The commands of this file.
pub(crate) const COMMANDS: &[Command] = commands! { HyperLogLog;
    "pfadd", -2, Write(pfadd), [Write DenyOom Fast], "2.8.9", "O(1) per element",
        "Record elements in a HyperLogLog; returns 1 if that created or changed it.",
        keys: &[one(&[Rw, Insert])],
        arguments: &[KEY, string("element").optional().multiple()],
        events: Some(|it| it.if_counted('$', "pfadd")),
        effects: Some(Rule::Command);
    "pfcount", -2, Read(pfcount, Budgeted), [ReadOnly], "2.8.9", "O(1) per key",
        "Estimate how many distinct elements one or more HyperLogLogs have recorded together.",
        keys: &[all(&[Rw, Access]).note("Declared `RW` for compatibility; it never writes.")],
        arguments: &[KEYS];
    "pfmerge", -2, Write(pfmerge), [Write DenyOom], "2.8.9", "O(N) for N keys",
        "Extend a HyperLogLog by everything that others have recorded.",
        keys: &[one(&[Rw, Access, Insert]), from(2, &[Ro, Access])],
        arguments: &[key("destkey", 0), key("sourcekey", 1).multiple()],
        events: Some(|it| it.always('$', "pfadd"));
};

/// What decoding one sketch counts as, in rows of a reader's budget.
const SKETCH_ROWS: u64 = 32;

/// The work of passing over the registers of a sketch, however few bytes it has.
const SKETCH_STEPS: u64 = 256;

fn corrupt() -> CommandError {
    CommandError::custom("INVALIDOBJ Corrupted HLL object detected")
}

/// Reads no more of a string than it takes to see that it is too long for a sketch.
fn load(view: &View<'_>, value: &Blob) -> Result<Sketch, CommandError> {
    let length = value.length().min(sketch::MAX_BYTES as u64 + 1);
    Sketch::parse(&view.blob_bytes(value, 0..length)?)
}

fn open(view: &View<'_>, key: &Bytes) -> Result<Option<Sketch>, CommandError> {
    view.find_string(key)?.map(|(value, _)| load(view, &value)).transpose()
}

/// The registers of the union of sketches, and whether one of them is dense.
fn union(view: &View<'_>, keys: &Args) -> Result<(Registers, bool), CommandError> {
    let (mut registers, mut has_dense) = ([0; REGISTERS], false);
    for key in keys {
        if let Some(sketch) = open(view, key)? {
            view.charge(SKETCH_STEPS)?;
            has_dense |= sketch.is_dense();
            sketch.merge_into(&mut registers)?;
        }
    }
    Ok((registers, has_dense))
}

/// Opens a key for writing, with its sketch if it exists.
fn open_entry(tx: &mut Tx<'_>, key: &Bytes) -> Result<(BlobEntry, Option<Sketch>), CommandError> {
    let entry = tx.edit_string(key)?;
    let sketch = entry.current.as_ref().map(|(value, _)| load(&tx.view(), value)).transpose()?;
    Ok((entry, sketch))
}

fn pfadd(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    let (entry, old) = open_entry(tx, args::get(args, 1)?)?;
    let mut is_changed = old.is_none();
    let mut sketch = old.unwrap_or_else(Sketch::empty);
    for element in args::rest(args, 2) {
        let (register, value) = estimate::observe(element);
        tx.view().charge(sketch.steps_per_raise())?;
        is_changed |= sketch.raise(register, value)?;
    }
    if is_changed {
        sketch.forget_count();
        tx.put_blob(&entry, &sketch.encode(), entry.expire_ms())?;
    }
    Ok(Reply::Integer(i64::from(is_changed)))
}

fn pfcount(view: &View<'_>, args: &Args) -> CommandResult {
    let keys = args::rest(args, 1);
    view.expect_rows((keys.len() as u64).saturating_mul(SKETCH_ROWS))?;
    let [key] = keys else { return Ok(Reply::Integer(estimate::count(&union(view, keys)?.0))) };
    let Some(sketch) = open(view, key)? else { return Ok(Reply::Integer(0)) };
    if let Some(count) = sketch.cached_count() {
        return Ok(Reply::Integer(count));
    }
    view.charge(SKETCH_STEPS)?;
    let mut registers = [0; REGISTERS];
    sketch.merge_into(&mut registers)?;
    Ok(Reply::Integer(estimate::count(&registers)))
}

fn pfmerge(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    let (registers, has_dense) = union(&tx.view(), args::rest(args, 1))?;
    let (entry, old) = open_entry(tx, args::get(args, 1)?)?;
    let mut sketch = old.clone().unwrap_or_else(Sketch::empty);
    if has_dense {
        sketch.make_dense()?;
    }
    for (register, value) in registers.into_iter().enumerate().filter(|(_, value)| *value != 0) {
        tx.view().charge(sketch.steps_per_raise())?;
        sketch.raise(register, value)?;
    }
    sketch.forget_count();
    if old.as_ref() != Some(&sketch) {
        tx.put_blob(&entry, &sketch.encode(), entry.expire_ms())?;
    }
    Ok(Reply::Ok)
}

#[cfg(test)]
mod tests;
