//! XINFO: descriptions of a stream, its groups and their consumers.

use neokv_engine::Direction;
use neokv_resp::Reply;

use super::open_group::OpenGroup;
use super::open_stream::{OpenStream, counted_id, id_reply};
use super::parse::{self, ALL};
use crate::command::args::{self, is};
use crate::command::declare::commands;
use crate::command::{Args, Command, CommandResult};
use crate::error::CommandError;
use crate::keyspace::{ReplyLimit, View};
use crate::number;

/// How many items each list of FULL has unless COUNT says otherwise.
const DEFAULT_COUNT: u64 = 10;

/// Stands for the times of a consumer that has never got an entry.
const NEVER: Reply = Reply::Integer(-1);

pub(super) const SUBCOMMANDS: &[Command] = commands! { Stream;
    "xinfo|stream", -3, Read(stream, Budgeted), [ReadOnly], "5.0.0", "O(1) per item returned",
        "Describe a stream; with FULL, also its entries, groups and consumers.",
        keys: &[at(2, &[Ro, Access])],
        arguments: &[KEY, block("full", &[super::COUNT]).after("FULL").optional()],
        history: &[
            ("6.0.0", "Accepts `FULL`."),
            ("7.0.0", "Also reports the counters and ids from which a group's lag follows."),
            ("7.2.0", "`seen-time` also counts attempts; `active-time` is the last success."),
        ],
        help: &[
            "STREAM key [FULL [COUNT count]]",
            "    Describes the stream. FULL adds entries, groups and consumers.",
        ];
    "xinfo|groups", 3, Read(groups, Budgeted), [ReadOnly], "5.0.0", "O(1) per group",
        "Describe each consumer group of a stream, including its lag.",
        keys: &[at(2, &[Ro, Access])],
        arguments: &[KEY],
        history: &[("7.0.0", "Also reports `entries-read` and `lag`.")],
        help: &["GROUPS key", "    Describes each group of the stream."];
    "xinfo|consumers", 4, Read(consumers, Budgeted), [ReadOnly], "5.0.0", "O(1) per consumer",
        "Describe each consumer of a group: its pending count and idle time.",
        keys: &[at(2, &[Ro, Access])],
        arguments: &[KEY, string("groupname")],
        history: &[("7.2.0", "`idle` also counts attempts; `inactive` counts from a success.")],
        tips: &["nondeterministic_output"],
        help: &["CONSUMERS key group", "    Describes each consumer of the group."];
    "xinfo|help", 2, Read(super::help, Latest), [Loading Stale], "5.0.0", "O(1)",
        "List the subcommands of XINFO.",
        scope: Some(Slot(|_| None));
};

fn map(fields: impl IntoIterator<Item = (&'static str, Reply)>) -> Reply {
    Reply::Map(fields.into_iter().map(|(name, value)| (Reply::bulk(name), value)).collect())
}

fn open(view: &View<'_>, args: &Args) -> Result<OpenStream, CommandError> {
    OpenStream::find(view, args::get(args, 2)?)?.ok_or(CommandError::NoSuchKey)
}

fn stream(view: &View<'_>, args: &Args) -> CommandResult {
    let stream = open(view, args)?;
    let full = match args::rest(args, 3) {
        [] => None,
        [full] if is(full, "FULL") => Some(DEFAULT_COUNT),
        [full, name, count] if is(full, "FULL") && is(name, "COUNT") => {
            let count = u64::try_from(number::integer(count)?);
            Some(count.map_or(DEFAULT_COUNT, parse::unlimited_if_zero))
        }
        _ => return Err(parse::subcommand_syntax("XINFO", args)),
    };
    // There is no radix tree, but clients expect its fields: a node of Redis holds 100 entries.
    let nodes = stream.length().div_ceil(100);
    let mut fields = vec![
        ("length", Reply::count(stream.length())),
        ("radix-tree-keys", Reply::count(nodes)),
        ("radix-tree-nodes", Reply::count(nodes + 1)),
        ("last-generated-id", id_reply(stream.last_id())),
        ("max-deleted-entry-id", id_reply(stream.state.max_deleted)),
        ("entries-added", Reply::Integer(stream.added().cast_signed())),
        ("recorded-first-entry-id", id_reply(stream.state.first)),
    ];
    let limit = &mut view.reply_limit();
    if let Some(count) = full {
        let entries = stream.entries(view, ALL, (count, Direction::Forward), limit)?;
        let groups = OpenGroup::all(view, &stream, limit)?;
        let groups = groups.iter().map(|group| full_group(view, &stream, group, count, limit));
        fields.push(("entries", Reply::Array(entries)));
        fields.push(("groups", Reply::Array(groups.collect::<Result<_, _>>()?)));
    } else {
        fields.push(("groups", Reply::count(stream.state.groups)));
        for (name, end) in [("first-entry", Direction::Forward), ("last-entry", Direction::Reverse)]
        {
            let entry = stream.entries(view, ALL, (1, end), limit)?.pop();
            fields.push((name, entry.unwrap_or(Reply::Nil)));
        }
    }
    Ok(map(fields))
}

/// How far a group has read.
fn progress(stream: &OpenStream, group: &OpenGroup<'_>) -> [(&'static str, Reply); 3] {
    let if_known = |number: Option<i64>| number.map_or(Reply::Nil, Reply::Integer);
    [
        ("last-delivered-id", id_reply(group.row.last_delivered)),
        ("entries-read", if_known(group.row.entries_read.map(u64::cast_signed))),
        ("lag", if_known(stream.lag(&group.row))),
    ]
}

fn full_group(
    view: &View<'_>,
    stream: &OpenStream,
    group: &OpenGroup<'_>,
    count: u64,
    limit: &mut ReplyLimit,
) -> CommandResult {
    let mut consumers = Vec::new();
    for (name, consumer) in group.consumers(view, limit)? {
        let pending = pending(view, group, Some(&name), count, limit)?;
        consumers.push(map([
            ("name", Reply::Bulk(name)),
            ("seen-time", Reply::count(consumer.seen_ms)),
            ("active-time", consumer.active_ms.map_or(NEVER, Reply::count)),
            ("pel-count", Reply::count(consumer.pending)),
            ("pending", pending),
        ]));
    }
    let mut fields = vec![("name", Reply::Bulk(group.name.clone()))];
    fields.extend(progress(stream, group));
    fields.extend([
        ("pel-count", Reply::count(group.row.pending)),
        ("pending", pending(view, group, None, count, limit)?),
        ("consumers", Reply::Array(consumers)),
    ]);
    Ok(map(fields))
}

/// The first pending entries of a group, with their consumers, or those of one consumer.
fn pending(
    view: &View<'_>,
    group: &OpenGroup<'_>,
    consumer: Option<&[u8]>,
    count: u64,
    limit: &mut ReplyLimit,
) -> CommandResult {
    let mut listed = Vec::new();
    group.each_pending(view, consumer, ALL, |id, pending| {
        limit.add(pending.consumer.len())?;
        let mut item = vec![counted_id(id, limit)?];
        item.extend(consumer.is_none().then(|| Reply::bulk(pending.consumer)));
        item.push(Reply::count(pending.delivered_ms));
        item.push(Reply::Integer(pending.deliveries.cast_signed()));
        listed.push(Reply::Array(item));
        Ok((listed.len() as u64) < count)
    })?;
    Ok(Reply::Array(listed))
}

fn groups(view: &View<'_>, args: &Args) -> CommandResult {
    let stream = open(view, args)?;
    let groups = OpenGroup::all(view, &stream, &mut view.reply_limit())?;
    let describe = |group: &OpenGroup<'_>| {
        let counts = [
            ("name", Reply::Bulk(group.name.clone())),
            ("consumers", Reply::count(group.row.consumers)),
            ("pending", Reply::count(group.row.pending)),
        ];
        map(counts.into_iter().chain(progress(&stream, group)))
    };
    Ok(Reply::Array(groups.iter().map(describe).collect()))
}

fn consumers(view: &View<'_>, args: &Args) -> CommandResult {
    let (stream, key, name) = (open(view, args)?, args::get(args, 2)?, args::get(args, 3)?);
    let group = OpenGroup::find(view, &stream, name)?.ok_or_else(|| parse::no_group(key, name))?;
    let consumers = group.consumers(view, &mut view.reply_limit())?.into_iter();
    let since = |ms| Reply::count(view.now_ms().saturating_sub(ms));
    let described = consumers.map(|(name, consumer)| {
        map([
            ("name", Reply::Bulk(name)),
            ("pending", Reply::count(consumer.pending)),
            ("idle", since(consumer.seen_ms)),
            ("inactive", consumer.active_ms.map_or(NEVER, since)),
        ])
    });
    Ok(Reply::Array(described.collect()))
}
