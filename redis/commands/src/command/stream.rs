//! Streams: entries in the order of their ids, and consumer groups that share the reading.
//!
//! [`neokv_encoding::stream`] has the rows. Unlike other collections, a stream exists while it is
//! empty: it must remember its last id and its groups.
//!
//! Queues delete at the front, where RocksDB keeps a tombstone per row until compaction. So a
//! stream records its first id, a group its first pending id, and no walk starts before them.
//!
//! | module | job |
//! | --- | --- |
//! | `parse` | ids and ranges in arguments |
//! | `open_stream`, `open_group` | the rows, and the counts that must agree with them |
//! | `write` | XADD, XTRIM, XSETID |
//! | `delete` | XDEL, XDELEX, XACKDEL |
//! | `policy` | KEEPREF, DELREF and ACKED |
//! | `read` | XLEN, XRANGE, XREVRANGE, XREAD, XREADGROUP |
//! | `groups` | XGROUP |
//! | `pending` | XACK, XPENDING, XCLAIM, XAUTOCLAIM |
//! | `info` | XINFO |
//! | `reads` | which rows are loaded for each command |
//! | `imported` | what only the commands of an import may do |

mod delete;
mod groups;
mod imported;
mod info;
mod open_group;
mod open_stream;
mod parse;
mod pending;
mod policy;
mod read;
mod write;

use neokv_encoding::level;
use neokv_resp::Reply;

pub use self::read::single_xread;
pub use self::read::{Awaited, awaited, until_claimable};
use super::declare::words::{block, integer, named_token, one_of, string, token};
use super::declare::{Argument, commands, words};
use super::{Args, Command, CommandResult, args, table};
use crate::error::CommandError;
use crate::keyspace::View;

const TRIM: Argument = block(
    "trim",
    &[
        one_of("strategy", &[token("MAXLEN"), token("MINID").since("6.2.0")]),
        one_of("operator", &[named_token("equal", "="), named_token("approximately", "~")])
            .optional(),
        string("threshold"),
        integer("count").after("LIMIT").optional().since("6.2.0"),
    ],
);
const POLICY: Argument =
    one_of("policy", &[token("KEEPREF"), token("DELREF"), token("ACKED")]).optional();
const IDS: Argument = block("ids", &[integer("numids"), string("id").multiple()]).after("IDS");
const COUNT: Argument = integer("count").after("COUNT").optional();
const BLOCK: Argument = integer("milliseconds").after("BLOCK").optional();
const STREAMS: Argument =
    block("streams", &[words::KEYS, string("id").multiple()]).after("STREAMS");

/// The stream commands.
pub(crate) const COMMANDS: &[Command] = commands! { Stream;
    "xadd", -5, Write(write::xadd), [Write DenyOom Fast], "5.0.0",
        "O(1) to append, plus O(N) for N entries trimmed",
        "Append an entry to a stream, optionally trimming it; returns the entry's id.",
        keys: &[one(&[Rw, Update]).note("Trimming may remove existing entries.")],
        arguments: &[
            KEY, token("NOMKSTREAM").optional().since("6.2.0"), POLICY.since("8.2.0"),
            TRIM.optional(),
            one_of("id_or_auto", &[named_token("auto_id", "*"), string("id")]),
            block("field_value", &[string("field"), string("value")]).multiple()
        ],
        history: &[
            ("6.2.0", "Accepts `NOMKSTREAM`, `MINID` and `LIMIT`."),
            ("7.0.0", "Generates the sequence number of an id written as `<ms>-*`."),
            ("8.2.0", "Accepts `KEEPREF`, `DELREF` and `ACKED`."),
        ],
        tips: &["nondeterministic_output"],
        events: Some(write::xadd_events);
    "xtrim", -4, Write(write::xtrim), [Write], "5.0.0", "O(N) for N entries trimmed",
        "Remove a stream's oldest entries, down to a length or up to an id.",
        keys: &[one(&[Rw, Delete])],
        arguments: &[KEY, TRIM, POLICY.since("8.2.0")],
        history: &[
            ("6.2.0", "Accepts `MINID` and `LIMIT`."),
            ("8.2.0", "Accepts `KEEPREF`, `DELREF` and `ACKED`."),
        ],
        tips: &["nondeterministic_output"],
        events: Some(|it| it.if_counted('t', "xtrim"));
    "xdel", -3, Write(delete::xdel), [Write Fast], "5.0.0", "O(1) per id",
        "Delete stream entries by id; returns the number deleted.",
        keys: &[one(&[Rw, Delete])],
        arguments: &[KEY, string("id").multiple()],
        events: Some(|it| it.if_counted('t', "xdel"));
    "xdelex", -5, Write(delete::xdelex), [Write Fast], "8.2.0", "O(1) per id and group",
        "Delete stream entries by id, with a policy for the groups that still need them.",
        level: level::REDIS_8,
        keys: &[one(&[Rw, Delete])],
        arguments: &[KEY, POLICY, IDS],
        events: Some(|it| it.when(it.has_shrunk(), 't', "xdel"));
    "xackdel", -6, Write(delete::xackdel), [Write Fast], "8.2.0", "O(1) per id and group",
        "Acknowledge a group's pending entries, and delete them as XDELEX does.",
        level: level::REDIS_8,
        keys: &[one(&[Rw, Update, Delete])],
        arguments: &[KEY, string("group"), POLICY, IDS],
        events: Some(|it| it.when(it.has_shrunk(), 't', "xdel"));
    "xsetid", -3, Write(write::xsetid), [Write DenyOom Fast], "5.0.0", "O(1)",
        "Overwrite a stream's last id and, optionally, its counters.",
        keys: &[one(&[Rw, Update])],
        arguments: &[
            KEY, string("last-id"),
            integer("entries_added").after("ENTRIESADDED").optional().since("7.0.0"),
            string("max_deleted_entry_id").after("MAXDELETEDID").optional().since("7.0.0")
        ],
        history: &[("7.0.0", "Accepts `ENTRIESADDED` and `MAXDELETEDID`.")],
        events: Some(|it| it.always('t', "xsetid"));
    "xlen", 2, Read(read::xlen, Latest), [ReadOnly Fast], "5.0.0", "O(1)",
        "Count the entries that a stream holds.",
        keys: &[one(&[Ro])],
        arguments: &[KEY];
    "xrange", -4, Read(read::xrange, Budgeted), [ReadOnly], "5.0.0", "O(N) for N entries returned",
        "Read the stream entries between two ids, oldest first.",
        keys: &[one(&[Ro, Access])],
        arguments: &[KEY, string("start"), string("end"), COUNT],
        history: &[("6.2.0", "A leading `(` excludes a bound.")];
    "xrevrange", -4, Read(read::xrevrange, Budgeted), [ReadOnly], "5.0.0",
        "O(N) for N entries returned",
        "Read the stream entries between two ids, newest first.",
        keys: &[one(&[Ro, Access])],
        arguments: &[KEY, string("end"), string("start"), COUNT],
        history: &[("6.2.0", "A leading `(` excludes a bound.")];
    "xread", -4, Read(read::xread, Budgeted), [ReadOnly Blocking], "5.0.0",
        "O(N) for N entries returned",
        "Read the entries after given ids from several streams, optionally waiting for some.",
        blocks: Some(read::XREAD_BLOCKS),
        keys: &[streams(1, &[Ro, Access])],
        arguments: &[COUNT, BLOCK, STREAMS],
        history: &[("7.4.0", "The id `+` asks for the last entry.")],
        roles: &[ReadsFeed];
    "xreadgroup", -7, Write(read::xreadgroup), [Write Blocking], "5.0.0",
        "O(M) for M entries returned; CLAIM adds O(N) for N pending entries",
        "Deliver new entries to a group's consumer, or repeat those it has not acknowledged.",
        blocks: Some(read::XREADGROUP_BLOCKS),
        answers: Stored,
        keys: &[streams(4, &[Ro, Access])],
        arguments: &[
            block("group_consumer", &[string("group"), string("consumer")]).after("GROUP"),
            COUNT, BLOCK, integer("min-idle-time").after("CLAIM").optional().since("8.4.0"),
            token("NOACK").optional(), STREAMS
        ],
        roles: &[MayGrow],
        events: Some(|it| it.each_created('t', "xgroup-createconsumer")),
        has_part: Some(read::has_reader);
    "xack", -4, Write(pending::xack), [Write Fast], "5.0.0", "O(1) per id",
        "Acknowledge a group's pending entries; returns how many were pending.",
        keys: &[one(&[Rw, Update])],
        arguments: &[KEY, string("group"), string("id").multiple()],
        events: Some(|_| ());
    "xpending", -3, Read(pending::xpending, Budgeted), [ReadOnly], "5.0.0",
        "O(N) for N pending entries examined, or N consumers in the summary",
        "Summarize or list the entries that a group has not acknowledged.",
        keys: &[one(&[Ro, Access])],
        arguments: &[KEY, string("group"), block("filters", &[
            integer("min-idle-time").after("IDLE").optional().since("6.2.0"),
            string("start"), string("end"), integer("count"), string("consumer").optional()
        ]).optional()],
        history: &[("6.2.0", "Accepts `IDLE`; a leading `(` excludes a bound.")],
        tips: &["nondeterministic_output"];
    "xclaim", -6, Write(pending::xclaim), [Write Fast], "5.0.0",
        "O(log N) per id, among N pending entries",
        "Transfer the given pending entries to a consumer if they have been idle long enough.",
        answers: Stored,
        keys: &[one(&[Rw, Update])],
        arguments: &[
            KEY, string("group"), string("consumer"), string("min-idle-time"),
            string("id").multiple(), integer("ms").after("IDLE").optional(),
            unix_time("unix-time-milliseconds").after("TIME").optional(),
            integer("count").after("RETRYCOUNT").optional(), token("FORCE").optional(),
            token("JUSTID").optional(), string("id").after("LASTID").optional()
        ],
        tips: &["nondeterministic_output"],
        roles: &[MayGrow],
        events: Some(|it| it.each_created('t', "xgroup-createconsumer")),
        has_part: Some(pending::has_claimant);
    "xautoclaim", -6, Write(pending::xautoclaim), [Write Fast], "6.2.0",
        "O(1) per pending entry examined, at most ten times COUNT",
        "Scan a group's pending entries and transfer the idle ones to a consumer.",
        answers: Stored,
        keys: &[one(&[Rw, Delete])],
        arguments: &[
            KEY, string("group"), string("consumer"), string("min-idle-time"), string("start"),
            COUNT, token("JUSTID").optional()
        ],
        history: &[("7.0.0", "Also returns the pending ids whose entries no longer exist.")],
        tips: &["nondeterministic_output"],
        roles: &[MayGrow],
        events: Some(|it| it.each_created('t', "xgroup-createconsumer")),
        has_part: Some(pending::has_claimant);
    "xgroup", -2, Container, [], "5.0.0", "Varies by subcommand",
        "Manage a stream's consumer groups and their members.",
        subcommands: groups::SUBCOMMANDS;
    "xinfo", -2, Container, [], "5.0.0", "Varies by subcommand",
        "Inspect a stream, its groups or their consumers.",
        subcommands: info::SUBCOMMANDS;
};

/// HELP of the container that the first word names.
fn help(_: &View<'_>, args: &Args) -> CommandResult {
    let container = table::lookup(args::get(args, 0)?).ok_or(CommandError::Syntax)?;
    let name = container.name.to_ascii_uppercase();
    let head = Reply::simple(format!("Usage: {name} followed by one of these subcommands."));
    let lines = container.subcommands.iter().flat_map(|subcommand| subcommand.help);
    let lines = lines.chain(&["HELP", "    Lists these subcommands."]);
    Ok(Reply::Array([head].into_iter().chain(lines.map(|line| Reply::simple(*line))).collect()))
}

#[cfg(test)]
mod tests;
