//! ROLE, WAIT and WAITAOF, and what `redis-cli --rdb` sends: REPLCONF and SYNC.
//!
//! Every node is a master without replicas, as in CLUSTER NODES and INFO: it leads some Regions and
//! follows others. Only on a proxy does ROLE agree with SENTINEL instead. WAIT counts the followers
//! of Regions. A handler cannot wait, so the server runs WAIT and WAITAOF itself, with the
//! arguments that are read here. It also runs SYNC.

use std::time::Duration;

use neokv_resp::{Reply, parse_integer};

use super::declare::{Role, SessionCx, commands, session};
use super::{Args, Command, CommandResult, args};
use crate::error::CommandError;
use crate::number;

/// The commands of this file.
pub(crate) const COMMANDS: &[Command] = commands! { Server;
    "replconf", -1, session!(replconf), [Admin NoScript Loading Stale AllowBusy], "3.0.0", "O(1)",
        "Announce with 'rdb-only 1' that SYNC is only wanted for its RDB file.";
    "sync", 1, session!(sync), [Admin NoScript NoMulti], "1.0.0", "O(N) for N stored rows",
        "Send a snapshot of a standalone server as an RDB file, for redis-cli --rdb.",
        roles: &[SendsRdb];
    "role", 1, session!(role), [NoScript Loading Stale Fast], "2.8.12", "O(1)",
        "Report this node's role, with its applied log index.",
        categories: &["@admin", "@dangerous"],
        roles: &[Essential, ForSentinels];
    "wait", 3, session!(|_, args| wait(args)), [], "3.0.0", "O(1)",
        "Block until enough followers have replicated this connection's writes; returns their \
         count.",
        group: CommandGroup::Generic,
        arguments: &[integer("numreplicas"), integer("timeout")],
        tips: &["request_policy:all_shards", "response_policy:agg_min"],
        categories: &["@connection"],
        roles: &[AwaitsFollowers],
        in_script: Some(|_, args| wait(args));
    "waitaof", 4, session!(|_, args| wait_for_sync(args)), [], "7.2.0", "O(1)",
        "Block until this connection's writes are synced to disk here and on enough followers.",
        group: CommandGroup::Generic,
        arguments: &[integer("numlocal"), integer("numreplicas"), integer("timeout")],
        tips: &["request_policy:all_shards", "response_policy:agg_min"],
        categories: &["@connection"],
        roles: &[AwaitsFollowers, AwaitsSync],
        in_script: Some(|_, args| wait_for_sync(args));
};

/// The reply to a server that tries to become a replica.
pub(crate) const NO_REPLICAS: &str = "ERR Redis replicas are not supported; for an RDB file, use \
    neoctl export, or --rdb of redis-cli 6.2 or later";

/// The reply to SYNC on a store of a cluster.
pub(crate) const NOT_STANDALONE: &str =
    "ERR SYNC is supported only on a standalone server; use neoctl export for a cluster";

fn replconf(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    if args.len().is_multiple_of(2) {
        return Err(CommandError::Syntax);
    }
    for (option, value) in args::pairs(args, 1) {
        if args::is(option, "rdb-only") {
            cx.session.is_rdb_only = number::integer_between(value, 0, 1)? == 1;
        } else if !args::is(option, "capa") {
            return Err(CommandError::custom(NO_REPLICAS));
        }
    }
    Ok(Reply::Ok)
}

/// SYNC without a server around it.
fn sync(_: &mut SessionCx<'_>, _: &Args) -> CommandResult {
    Err(CommandError::custom(NOT_STANDALONE))
}

fn role(cx: &mut SessionCx<'_>, _: &Args) -> CommandResult {
    if cx.session.client.is_for_sentinel {
        return Ok(super::sentinel::port::role(cx));
    }
    let (nodes, me) = (super::cluster::visible_nodes(cx), &cx.host.identity().node);
    let applied = nodes.iter().find(|node| node.id == *me).map_or(0, |node| node.applied);
    let master = vec![Reply::bulk("master"), Reply::count(applied), Reply::Array(Vec::new())];
    Ok(super::sentinel::follower_role(cx, applied).unwrap_or(Reply::Array(master)))
}

/// WAIT in a script, whose writes are not committed yet, or without a server.
fn wait(args: &Args) -> CommandResult {
    WaitRequest::of_wait(args).map(|request| request.reply(false, 0))
}

/// The same for WAITAOF.
fn wait_for_sync(args: &Args) -> CommandResult {
    WaitRequest::of_waitaof(args).map(|request| request.reply(false, 0))
}

/// The arguments of WAIT or WAITAOF.
pub(crate) struct WaitRequest {
    /// How many followers to wait for.
    pub(crate) followers: usize,
    /// `None`: no limit.
    pub(crate) timeout: Option<Duration>,
    /// Whether it also asks about the leader's own log.
    pub(crate) syncs: bool,
}

impl WaitRequest {
    /// Reads the arguments, with the errors of Redis.
    pub(crate) fn parse(command: &Command, args: &Args) -> Result<WaitRequest, CommandError> {
        if command.is(Role::AwaitsSync) { Self::of_waitaof(args) } else { Self::of_wait(args) }
    }

    fn of_wait(args: &Args) -> Result<WaitRequest, CommandError> {
        let followers = usize::try_from(number::integer(args::get(args, 1)?)?).unwrap_or(0);
        Ok(WaitRequest { followers, timeout: timeout(args::get(args, 2)?)?, syncs: false })
    }

    /// The log is synced whatever `numlocal` says, because the reply always tells whether it is.
    fn of_waitaof(args: &Args) -> Result<WaitRequest, CommandError> {
        number::integer_between(args::get(args, 1)?, 0, 1)?;
        let followers = parse_integer(args::get(args, 2)?).and_then(|it| usize::try_from(it).ok());
        let followers = followers.ok_or(CommandError::NotPositive)?;
        Ok(WaitRequest { followers, timeout: timeout(args::get(args, 3)?)?, syncs: true })
    }

    /// The reply, given whether the leader's log is synced and how many followers have the writes.
    pub(crate) fn reply(&self, is_synced: bool, followers: usize) -> Reply {
        let followers = Reply::count(u64::try_from(followers).unwrap_or(0));
        match self.syncs {
            true => Reply::Array(vec![Reply::Integer(is_synced.into()), followers]),
            false => followers,
        }
    }
}

fn timeout(arg: &[u8]) -> Result<Option<Duration>, CommandError> {
    let ms = parse_integer(arg)
        .ok_or_else(|| CommandError::custom("ERR timeout is not an integer or out of range"))?;
    let ms = u64::try_from(ms).map_err(|_| CommandError::custom("ERR timeout is negative"))?;
    Ok((ms > 0).then(|| Duration::from_millis(ms)))
}
