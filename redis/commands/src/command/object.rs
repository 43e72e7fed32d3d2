//! What there is to tell about a value besides its content: OBJECT and MEMORY USAGE.
//!
//! Values have none of Redis's encodings here. OBJECT ENCODING names the one that Redis 7.0 with
//! its default settings would choose for the value as it is now, and reads at most a small
//! collection to find out. Eviction keeps its accesses to itself, and no value is shared.

use neokv_encoding::chunk::CHUNK_BYTES;
use neokv_encoding::family::Family;
use neokv_encoding::key::prefix_end;
use neokv_encoding::metadata::KeyRecord;
use neokv_encoding::rank::Shape;
use neokv_encoding::side;
use neokv_engine::{Direction, KeyRange};
use neokv_resp::Reply;

use super::declare::commands;
use super::{Args, Command, CommandResult, Handler, args};
use crate::error::CommandError;
use crate::keyspace::{TypeOps, View};
use crate::number;

/// Rows that MEMORY USAGE reads unless it is told otherwise.
const SAMPLES: u64 = 5;

const VARIES: &[&str] = &["nondeterministic_output"];
const NO_FREQUENCY: &str = "ERR An LFU maxmemory policy is not selected, access frequency not \
                            tracked. Please note that when switching between policies at runtime \
                            LRU and LFU data will take some time to adjust.";
const NO_IDLE_TIME: &str = "ERR idle time is not tracked";

const NO_SERVER: &str = "ERR MEMORY DOCTOR needs a server";

const OBJECT: &[Command] = commands! { Generic;
    "object|encoding", 3, Read(encoding, Budgeted), [ReadOnly], "2.2.3", "O(1)",
        "Name the encoding that Redis would choose for a value like this one.",
        keys: &[at(2, &[Ro])],
        roles: &[NoTouch],
        arguments: &[KEY],
        tips: VARIES,
        help: &["ENCODING <key>", "    Name the encoding that Redis would choose for the value."];
    "object|freq", 3, Read(freq, Latest), [ReadOnly], "4.0.0", "O(1)",
        "Fail for a key that exists: its frequency is not reported.",
        keys: &[at(2, &[Ro])],
        roles: &[NoTouch],
        arguments: &[KEY],
        tips: VARIES,
        help: &["FREQ <key>", "    Fail if the key exists: its frequency is not reported."];
    "object|idletime", 3, Read(idletime, Latest), [ReadOnly], "2.2.3", "O(1)",
        "Fail for a key that exists: its idle time is not reported.",
        keys: &[at(2, &[Ro])],
        roles: &[NoTouch],
        arguments: &[KEY],
        tips: VARIES,
        help: &["IDLETIME <key>", "    Fail if the key exists: its idle time is not reported."];
    "object|refcount", 3, Read(refcount, Latest), [ReadOnly], "2.2.3", "O(1)",
        "Answer 1 for a key that exists: values are never shared.",
        keys: &[at(2, &[Ro])],
        roles: &[NoTouch],
        arguments: &[KEY],
        tips: VARIES,
        help: &["REFCOUNT <key>", "    Answer 1 if the key exists: values are never shared."];
    "object|help", 2, Read(object_help, Latest), [Loading Stale], "6.2.0", "O(1)",
        "List the subcommands of OBJECT.",
        scope: Some(Slot(|_| None));
};

const MEMORY: &[Command] = commands! { Server;
    "memory|usage", -3, Read(usage, Budgeted), [ReadOnly], "4.0.0", "O(N) for N sampled rows",
        "Estimate the bytes of a key's rows, before compression.",
        keys: &[at(2, &[Ro])],
        roles: &[NoTouch],
        arguments: &[KEY, integer("count").after("SAMPLES").optional()],
        help: &[
            "USAGE <key> [SAMPLES <count>]",
            "    Estimate the stored bytes of a key from <count> rows: 5 by default, all if 0.",
        ];
    "memory|doctor", 2, Handler::Session(|_, _| Err(CommandError::custom(NO_SERVER))), [], "4.0.0",
        "O(1)",
        "Describe this node's use of memory in words, with advice on any problem.",
        tips: &["nondeterministic_output", "request_policy:all_shards", "response_policy:special"],
        help: &["DOCTOR", "    Describe this node's use of memory, and any problem with it."],
        roles: &[DiagnosesMemory];
    "memory|help", 2, Read(memory_help, Latest), [Loading Stale], "4.0.0", "O(1)",
        "List the subcommands of MEMORY.",
        scope: Some(Slot(|_| None));
};

/// The commands of this file.
pub(crate) const COMMANDS: &[Command] = commands! { Generic;
    "object", -2, Container, [], "2.2.3", "Depends on which subcommand is run",
        "Describe a value in the terms of Redis's objects.",
        subcommands: OBJECT;
    "memory", -2, Container, [], "4.0.0", "Depends on which subcommand is run",
        "Estimate the size of keys, and diagnose the use of memory.",
        group: CommandGroup::Server,
        subcommands: MEMORY;
};

fn encoding(view: &View<'_>, args: &Args) -> CommandResult {
    let key = args::get(args, 2)?;
    let Some(record) = view.record(key)? else { return Ok(Reply::Nil) };
    (TypeOps::of(record.kind()).encoding)(view, key, &record).map(Reply::bulk)
}

fn freq(view: &View<'_>, args: &Args) -> CommandResult {
    if view.exists(args::get(args, 2)?)? {
        return Err(CommandError::custom(NO_FREQUENCY));
    }
    Ok(Reply::Nil)
}

fn idletime(view: &View<'_>, args: &Args) -> CommandResult {
    if view.exists(args::get(args, 2)?)? {
        return Err(CommandError::custom(NO_IDLE_TIME));
    }
    Ok(Reply::Nil)
}

fn refcount(view: &View<'_>, args: &Args) -> CommandResult {
    Ok(if view.exists(args::get(args, 2)?)? { Reply::Integer(1) } else { Reply::Nil })
}

fn usage(view: &View<'_>, args: &Args) -> CommandResult {
    let (key, samples) = (args::get(args, 2)?, samples(args)?);
    let Some(record) = view.record(key)? else { return Ok(Reply::Nil) };
    let user = view.user_key(key);
    let mut bytes = length(&user.metadata()) + length(&record.encode());
    let (expire_ms, meta) = match record {
        KeyRecord::Inline { expire_ms, .. } => (expire_ms, None),
        KeyRecord::Parts(meta) => (meta.deadlines().purge_ms(), Some(meta)),
        KeyRecord::Packed(packed) => (packed.header().expire_ms, None),
        _ => return Err(KeyRecord::UNKNOWN.into()),
    };
    if expire_ms != 0 {
        bytes += length(&user.expire(expire_ms));
    }
    if let Some(meta) = meta {
        let rows = if meta.kind.is_blob() { meta.size.div_ceil(CHUNK_BYTES) } else { meta.size };
        let prefix = user.subkey_prefix(meta.version);
        for family in [Family::Subkey, Family::ZsetScore] {
            bytes = bytes.saturating_add(estimate(view, family, &prefix, rows, samples)?);
        }
        if meta.has_side_rows() {
            // A build fills runs to 75% and nodes to 50%.
            let per_node = Shape::DEFAULT.max_run() * Shape::DEFAULT.max_entries() as u64 * 3 / 8;
            let prefix = user.subkey_prefix(side::version_of(meta.version));
            let nodes = if meta.has_rank_index() { rows / per_node } else { 0 };
            let rows = meta.field_expiry().count.saturating_mul(2).saturating_add(nodes);
            let side_rows = estimate(view, Family::Subkey, &prefix, rows, samples)?;
            bytes = bytes.saturating_add(side_rows);
        }
    }
    Ok(Reply::count(bytes))
}

/// How many rows MEMORY USAGE may read in each family.
fn samples(args: &Args) -> Result<u64, CommandError> {
    let mut samples = SAMPLES;
    for option in args::rest(args, 3).chunks(2) {
        samples = match option {
            [word, count] if args::is(word, "SAMPLES") => {
                u64::try_from(number::integer(count)?).map_err(|_| CommandError::Syntax)?
            }
            _ => return Err(CommandError::Syntax),
        };
    }
    Ok(if samples == 0 { u64::MAX } else { samples })
}

/// Bytes of the rows with a prefix, of which there are about `rows`. Exact if they are no more
/// than the samples.
fn estimate(
    view: &View<'_>,
    family: Family,
    prefix: &[u8],
    rows: u64,
    samples: u64,
) -> Result<u64, CommandError> {
    view.expect_rows(rows.min(samples))?;
    let range = KeyRange::new(prefix, prefix_end(prefix));
    let mut cursor = view.read().cursor(family, range, Direction::Forward)?;
    let (mut seen, mut bytes) = (0u64, 0u64);
    while let Some((row, value)) = cursor.next()? {
        if seen == samples {
            return Ok(bytes.saturating_mul(rows.max(seen)).checked_div(seen).unwrap_or(0));
        }
        seen += 1;
        bytes = bytes.saturating_add(length(row) + length(value));
    }
    Ok(bytes)
}

fn length(bytes: &[u8]) -> u64 {
    u64::try_from(bytes.len()).unwrap_or(u64::MAX / 4)
}

fn object_help(_: &View<'_>, _: &Args) -> CommandResult {
    Ok(help("OBJECT", OBJECT))
}

fn memory_help(_: &View<'_>, _: &Args) -> CommandResult {
    Ok(help("MEMORY", MEMORY))
}

pub(super) fn help(container: &str, subcommands: &[Command]) -> Reply {
    let title = Reply::simple(format!("{container} <subcommand> [<arg> ...], with one of:"));
    let lines = subcommands.iter().flat_map(|it| it.help).chain(&["HELP", "    Show this list."]);
    Reply::Array(std::iter::once(title).chain(lines.map(|line| Reply::simple(*line))).collect())
}

#[cfg(test)]
mod tests;
