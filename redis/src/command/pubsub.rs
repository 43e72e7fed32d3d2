//! Publishing and subscribing. Every node accepts every channel, shard channels included.

use bytes::Bytes;
use neokv_resp::Reply;

use super::container::subcommand_help;
use super::declare::{Role, SessionCx, commands, session};
use super::{Args, Command, CommandResult, args};
use crate::clients::pubsub::{ChannelKind, Message, Subscriber};
use crate::command::table;
use crate::error::CommandError;
use crate::keyspace::glob::Pattern;
use crate::state::services::Services;

/// The commands of this file.
pub(crate) const COMMANDS: &[Command] = commands! { PubSub;
    "subscribe", -2, session!(subscribe), [PubSub NoScript Loading Stale], "2.0.0",
        "O(N) for N channels",
        "Receive the messages of these channels, from all stores.",
        arguments: &[string("channel").multiple()],
        roles: &[Subscribes, ForSubscribers, NotQueued];
    "psubscribe", -2, session!(subscribe), [PubSub NoScript Loading Stale], "2.0.0",
        "O(N) for N patterns",
        "Receive the messages of all channels that match these glob patterns.",
        arguments: &[block("pattern", &[pattern("pattern")]).multiple()],
        roles: &[Subscribes, Patterns, ForSubscribers, NotQueued];
    "ssubscribe", -2, session!(subscribe), [PubSub NoScript Loading Stale], "7.0.0",
        "O(N) for N channels",
        "Receive the messages that SPUBLISH sends to these channels.",
        keys: &[all(&[NotKey])],
        arguments: &[string("shardchannel").multiple()],
        roles: &[Subscribes, Sharded, ForSubscribers, NotQueued];
    "unsubscribe", -1, session!(unsubscribe), [PubSub NoScript Loading Stale], "2.0.0",
        "O(N) for N channels",
        "End the subscriptions to these channels, or to all.",
        arguments: &[string("channel").optional().multiple()],
        roles: &[ForSubscribers, NotQueued, Essential];
    "punsubscribe", -1, session!(unsubscribe), [PubSub NoScript Loading Stale], "2.0.0",
        "O(N+M) for N patterns given and M subscribed",
        "End the subscriptions to these patterns, or to all.",
        arguments: &[pattern("pattern").optional().multiple()],
        roles: &[Patterns, ForSubscribers, NotQueued, Essential];
    "sunsubscribe", -1, session!(unsubscribe), [PubSub NoScript Loading Stale], "7.0.0",
        "O(N) for N channels",
        "End the subscriptions to these shard channels, or to all.",
        keys: &[all(&[NotKey])],
        arguments: &[string("shardchannel").optional().multiple()],
        roles: &[Sharded, ForSubscribers, NotQueued, Essential];
    "publish", 3, session!(publish), [PubSub Loading Stale Fast], "2.0.0",
        "O(N+M) for N subscribers and M patterns",
        "Send a message to a channel; returns the number of subscribers.",
        arguments: &[string("channel"), string("message")],
        roles: &[Publishes];
    "spublish", 3, session!(publish), [PubSub Loading Stale Fast], "7.0.0",
        "O(N) for N subscribers",
        "Send a message to a shard channel; returns the number of subscribers.",
        keys: &[one(&[NotKey])],
        arguments: &[string("shardchannel"), string("message")],
        roles: &[Publishes, Sharded];
    "pubsub", -2, Container, [], "2.8.0", "Depends on which subcommand is run",
        "Inspect the subscriptions; with --proxy, those of all stores.",
        subcommands: commands! { PubSub;
            "pubsub|channels", -2, session!(channels), [PubSub Loading Stale], "2.8.0",
                "O(N) for N channels with subscribers",
                "List the channels that have subscribers.",
                arguments: &[pattern("pattern").optional()],
                help: &["CHANNELS [<pattern>]", "    Lists the channels that have subscribers."];
            "pubsub|help", 2, session!(subcommand_help), [Loading Stale], "6.2.0", "O(1)",
                "List the PUBSUB subcommands.";
            "pubsub|numpat", 2, session!(count_patterns), [PubSub Loading Stale], "2.8.0", "O(1)",
                "Count the patterns that have subscribers.",
                help: &["NUMPAT", "    Counts the patterns that have subscribers."];
            "pubsub|numsub", -2, session!(count_subscribers), [PubSub Loading Stale], "2.8.0",
                "O(N) for N channels",
                "Count the subscribers of each channel, without patterns.",
                arguments: &[string("channel").optional().multiple()],
                help: &["NUMSUB [<channel> ...]", "    Counts the subscribers of each channel."];
            "pubsub|shardchannels", -2, session!(channels), [PubSub Loading Stale], "7.0.0",
                "O(N) for N shard channels with subscribers",
                "List the shard channels that have subscribers.",
                arguments: &[pattern("pattern").optional()],
                help: &["SHARDCHANNELS [<pattern>]", "    Like CHANNELS, for shard channels."],
                roles: &[Sharded];
            "pubsub|shardnumsub", -2, session!(count_subscribers), [PubSub Loading Stale], "7.0.0",
                "O(N) for N shard channels",
                "Count the subscribers of each shard channel.",
                arguments: &[string("shardchannel").optional().multiple()],
                help: &["SHARDNUMSUB [<channel> ...]", "    Like NUMSUB, for shard channels."],
                roles: &[Sharded];
        };
};

/// The reply of a command whose replies are in the connection's inbox.
pub(super) const IN_INBOX: Reply = Reply::Push(Vec::new());

/// The kind of channels that a call is about.
fn kind_of(args: &Args) -> ChannelKind {
    match table::find_logged(args) {
        Some(call) if call.is(Role::Patterns) => ChannelKind::Pattern,
        Some(call) if call.is(Role::Sharded) => ChannelKind::Shard,
        _ => ChannelKind::Channel,
    }
}

pub(super) fn subscriber<'s>(cx: &'s mut SessionCx<'_>) -> &'s mut Subscriber {
    let (pubsub, session) = (&cx.host.services().pubsub, &mut *cx.session);
    session.has_unacknowledged = cx.host.services().peers.is_one_server();
    let (namespace, client) = (session.namespace(), &session.client);
    session
        .subscriber
        .get_or_insert_with(|| Subscriber::new(pubsub.clone(), namespace, client.clone()))
}

fn subscribe(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    subscriber(cx).subscribe(kind_of(args), args::rest(args, 1))?;
    Ok(IN_INBOX)
}

fn unsubscribe(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let protocol = cx.session.protocol;
    subscriber(cx).unsubscribe(kind_of(args), args::rest(args, 1), protocol);
    Ok(IN_INBOX)
}

/// The message of a call of PUBLISH or SPUBLISH.
///
/// # Errors
/// An argument is missing.
pub fn message(namespace: u32, args: &Args) -> Result<Message, CommandError> {
    let [name, channel, payload] = args else { return Err(CommandError::Syntax) };
    let is_sharded = table::lookup(name).is_some_and(|it| it.is(Role::Sharded));
    Ok(Message { namespace, is_sharded, channel: channel.clone(), payload: payload.clone() })
}

fn publish(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    cx.session.has_unacknowledged = cx.host.services().peers.is_one_server();
    Ok(Reply::count(cx.host.services().publish(message(cx.session.namespace(), args)?)))
}

/// The reply to a PUBLISH or SPUBLISH that a leader has sent for a client of this node.
pub(crate) fn reach(services: &Services, namespace: u32, args: &Args) -> Reply {
    let reached = message(namespace, args).map(|message| services.pubsub.reach(&message));
    reached.map_or_else(|error| error.reply(), Reply::count)
}

fn channels(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let pattern = match args::rest(args, 2) {
        [] => None,
        [pattern] => Some(Pattern::new(pattern.clone())),
        _ => return Err(CommandError::Syntax),
    };
    let mut names = cx.host.services().pubsub.names(cx.session.namespace(), kind_of(args));
    names.retain(|name| pattern.as_ref().is_none_or(|pattern| pattern.matches(name)));
    Ok(Reply::Array(names.into_iter().map(Reply::Bulk).collect()))
}

fn count_patterns(cx: &mut SessionCx<'_>, _: &Args) -> CommandResult {
    let patterns = cx.host.services().pubsub.names(cx.session.namespace(), ChannelKind::Pattern);
    Ok(Reply::count(patterns.len() as u64))
}

fn count_subscribers(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let (pubsub, namespace) = (&cx.host.services().pubsub, cx.session.namespace());
    let count = |name: &Bytes| Reply::count(pubsub.subscribers(namespace, kind_of(args), name));
    let pairs =
        args::rest(args, 2).iter().flat_map(|name| [Reply::Bulk(name.clone()), count(name)]);
    Ok(Reply::Array(pairs.collect()))
}
