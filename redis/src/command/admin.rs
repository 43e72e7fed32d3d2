//! Commands for operators: SLOWLOG, COMMANDLOG, MONITOR, CLIENT PAUSE, SHUTDOWN and SWAPDB.

use std::sync::atomic::Ordering;
use std::time::Duration;

use neokv_resp::{Reply, parse_integer};

use super::container::subcommand_help;
use super::declare::{SessionCx, commands, session};
use super::{Args, Command, CommandResult, Handler, args, pubsub};
use crate::access::acl::Visibility;
use crate::error::CommandError;
use crate::namespace::parse_database;
use crate::peers::rpc::{Empty, PauseTerms, Question};
use crate::session::ReplyMode;
use crate::state::admin::CommandLog;
use crate::state::host::Host;

/// The commands of this file. PAUSE and UNPAUSE are declared with CLIENT.
pub(crate) const COMMANDS: &[Command] = commands! { Server;
    "commandlog", -2, Container, [], "8.1.0", "Depends on which subcommand is run",
        "Inspect the commands on this node that were slow, or had a large request or reply.",
        subcommands: commands! { Server;
            "commandlog|get", 4, session!(logged_entries), [Admin Loading Stale], "8.1.0",
                "O(N) for N entries in the reply",
                "Return the latest entries of a log, newest first; all for -1.",
                arguments: &[
                    integer("count"),
                    one_of("type", &[token("SLOW"), token("LARGE-REQUEST"), token("LARGE-REPLY")])
                ],
                tips: &["request_policy:all_nodes", "nondeterministic_output"],
                help: &[
                    "GET <count> (SLOW|LARGE-REQUEST|LARGE-REPLY)",
                    "    Returns entries as SLOWLOG GET does, with bytes in the last two logs.",
                ];
            "commandlog|help", 2, session!(subcommand_help), [Loading Stale], "8.1.0", "O(1)",
                "List the COMMANDLOG subcommands.";
            "commandlog|len", 3, session!(count_logged), [Admin Loading Stale], "8.1.0", "O(1)",
                "Count the entries of a log.",
                arguments: &[
                    one_of("type", &[token("SLOW"), token("LARGE-REQUEST"), token("LARGE-REPLY")])
                ],
                tips: &[
                    "request_policy:all_nodes", "response_policy:agg_sum", "nondeterministic_output"
                ],
                help: &["LEN <type>", "    Counts the entries."];
            "commandlog|reset", 3, session!(forget_logged), [Admin Loading Stale], "8.1.0",
                "O(N) for N entries",
                "Remove all entries of a log.",
                arguments: &[
                    one_of("type", &[token("SLOW"), token("LARGE-REQUEST"), token("LARGE-REPLY")])
                ],
                tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
                help: &["RESET <type>", "    Removes all entries."];
        };
    "monitor", 1, session!(monitor), [Admin NoScript Loading Stale], "1.0.0", "O(1)",
        "Stream the commands that other clients of this namespace send to this node.",
        roles: &[NotQueued, ShowsTraffic, ForTenants];
    "shutdown", -1, session!(shutdown), [Admin NoScript Loading Stale NoMulti AllowBusy], "1.0.0",
        "O(1)",
        "Stop this node as SIGTERM does; the connection closes without a reply.",
        arguments: &[
            one_of("nosave_save", &[token("NOSAVE"), token("SAVE")]).optional(),
            token("NOW").optional().since("7.0.0"), token("FORCE").optional().since("7.0.0"),
            token("ABORT").optional().since("7.0.0")
        ],
        history: &[("7.0.0", "Accepts `NOW`, `FORCE` and `ABORT`.")],
        roles: &[ShutsDown];
    "slowlog", -2, Container, [], "2.2.12", "Depends on which subcommand is run",
        "Inspect the commands that took long on this node.",
        subcommands: commands! { Server;
            "slowlog|get", -2, session!(slow_entries), [Admin Loading Stale], "2.2.12",
                "O(N) for N entries in the reply",
                "Return the latest slow commands, newest first.",
                arguments: &[integer("count").optional()],
                history: &[("4.0.0", "Entries end with the client's address and name.")],
                tips: &["request_policy:all_nodes", "nondeterministic_output"],
                help: &[
                    "GET [<count>]",
                    "    Returns the newest entries: 10 by default, all for -1. Each has an ID, a",
                    "    Unix time, microseconds, the command, and the client's address and name.",
                ];
            "slowlog|help", 2, session!(subcommand_help), [Loading Stale], "6.2.0", "O(1)",
                "List the SLOWLOG subcommands.";
            "slowlog|len", 2, session!(count_slow), [Admin Loading Stale], "2.2.12", "O(1)",
                "Count the slow commands that are remembered.",
                tips: &[
                    "request_policy:all_nodes", "response_policy:agg_sum", "nondeterministic_output"
                ],
                help: &["LEN", "    Counts the entries."];
            "slowlog|reset", 2, session!(forget_slow), [Admin Loading Stale], "2.2.12",
                "O(N) for N entries",
                "Forget the slow commands.",
                tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
                help: &["RESET", "    Removes all entries."];
        };
    "swapdb", 3, session!(swap), [Write Fast], "4.0.0", "O(N) for N open connections",
        "Exchange the contents of two databases of a standalone server.",
        arguments: &[integer("index1"), integer("index2")],
        categories: &["@keyspace", "@dangerous"],
        roles: &[SwapsDatabases, NotQueued];
};

/// How long a pause waits for a store that counts as down. It may just have come back.
const DOWN_TIMEOUT: Duration = Duration::from_millis(250);

/// The reply to SWAPDB on a store of a cluster.
pub(crate) const NOT_ALONE: &str = "ERR SWAPDB is supported only on a standalone server";

fn monitor(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let (_, command) = cx.commands.find(args).map_err(|_| CommandError::Syntax)?;
    pubsub::subscriber(cx).monitor(command);
    Ok(pubsub::IN_INBOX)
}

/// The options of SHUTDOWN that change anything. Every acknowledged write is in the log already.
pub(crate) struct Shutdown {
    pub(crate) saves: bool,
    /// Whether it stops although the save has failed.
    pub(crate) is_forced: bool,
}

impl Shutdown {
    pub(crate) fn parse(args: &Args) -> Result<Shutdown, CommandError> {
        const OPTIONS: [&str; 5] = ["nosave", "save", "now", "force", "abort"];
        let given = args::rest(args, 1);
        let [nosave, save, now, force, abort] =
            OPTIONS.map(|option| given.iter().any(|word| args::is(word, option)));
        let are_known = given.iter().all(|word| OPTIONS.iter().any(|it| args::is(word, it)));
        if !are_known || (save && nosave) || (abort && (save || nosave || now || force)) {
            return Err(CommandError::Syntax);
        }
        if abort {
            return Err(CommandError::custom("ERR No shutdown in progress."));
        }
        Ok(Shutdown { saves: save, is_forced: force })
    }
}

/// Asks the node to stop. The connection has saved first, if it was told to.
fn shutdown(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    Shutdown::parse(args)?;
    tracing::info!(peer = %cx.session.client.peer, "received SHUTDOWN");
    cx.host.services().admin.shutdown.notify_one();
    // Clients take any reply for a failure.
    (cx.session.replies, cx.session.closing) = (ReplyMode::Off, true);
    Ok(Reply::Ok)
}

fn slow_entries(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let count = match args::rest(args, 2) {
        [] => 10,
        [count] => entry_count(count)?,
        _ => return Err(CommandError::Syntax),
    };
    visible_entries(cx, args, cx.host.services().admin.slow_log.newest(count))
}

/// Entries of a log, without the arguments that the client's user may not see. Monitoring needs
/// only names and times, and its accounts usually have neither keys nor channels.
fn visible_entries(cx: &SessionCx<'_>, args: &Args, mut entries: Vec<Reply>) -> CommandResult {
    let (_, reader) = cx.commands.find(args).map_err(|_| CommandError::Syntax)?;
    let visibility = cx.session.user().map(|user| user.permissions.visibility(reader, args));
    let Some(visibility) = visibility.filter(|it| *it != Visibility::Everything) else {
        return Ok(Reply::Array(entries));
    };
    let is_visible = |command: &Command| {
        use Handler::{Read, Write, WriteAlone};
        visibility == Visibility::DataCommands
            && matches!(command.handler, Read(..) | Write(_) | WriteAlone(_))
    };
    for entry in &mut entries {
        CommandLog::redact(entry, |words| match cx.commands.find(words) {
            Ok((_, command)) if is_visible(command) => words.len(),
            Ok((_, command)) => 1 + usize::from(command.is_subcommand()),
            Err(_) => 0,
        });
    }
    Ok(Reply::Array(entries))
}

/// How many entries are asked for; -1 is all.
fn entry_count(word: &[u8]) -> Result<usize, CommandError> {
    let wrong = || CommandError::custom("ERR count should be greater than or equal to -1");
    let count = parse_integer(word).filter(|count| *count >= -1).ok_or_else(wrong)?;
    Ok(usize::try_from(count).unwrap_or(usize::MAX))
}

/// The log that the last word of a COMMANDLOG names.
fn named_log<'h>(host: &'h dyn Host, args: &Args) -> Result<&'h CommandLog, CommandError> {
    let admin = &host.services().admin;
    match args.last().map(|word| word.to_ascii_lowercase()).as_deref() {
        Some(b"slow") => Ok(&admin.slow_log),
        Some(b"large-request") => Ok(&admin.large_requests),
        Some(b"large-reply") => Ok(&admin.large_replies),
        _ => Err(CommandError::custom("ERR type should be slow, large-request or large-reply")),
    }
}

fn logged_entries(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let count = entry_count(args::get(args, 2)?)?;
    visible_entries(cx, args, named_log(cx.host, args)?.newest(count))
}

fn count_logged(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    Ok(Reply::count(named_log(cx.host, args)?.count() as u64))
}

fn forget_logged(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    named_log(cx.host, args)?.reset();
    Ok(Reply::Ok)
}

fn count_slow(cx: &mut SessionCx<'_>, _: &Args) -> CommandResult {
    Ok(Reply::count(cx.host.services().admin.slow_log.count() as u64))
}

fn forget_slow(cx: &mut SessionCx<'_>, _: &Args) -> CommandResult {
    cx.host.services().admin.slow_log.reset();
    Ok(Reply::Ok)
}

pub(super) fn pause(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let holds_reads = match args::rest(args, 3) {
        [] => true,
        [mode] if args::is(mode, "all") => true,
        [mode] if args::is(mode, "write") => false,
        [_] => return Err(CommandError::custom("ERR CLIENT PAUSE mode must be WRITE or ALL")),
        _ => return Err(CommandError::Syntax),
    };
    let ms = parse_integer(args::get(args, 2)?)
        .ok_or_else(|| CommandError::custom("ERR timeout is not an integer or out of range"))?;
    let ms = u64::try_from(ms).map_err(|_| CommandError::custom("ERR timeout is negative"))?;
    cx.host.services().admin.pause.begin(Duration::from_millis(ms), holds_reads);
    on_other_stores(cx, Question::PauseClients(PauseTerms { time_ms: ms, holds_reads }))
}

pub(super) fn unpause(cx: &mut SessionCx<'_>, _: &Args) -> CommandResult {
    cx.host.services().admin.pause.lift();
    on_other_stores(cx, Question::UnpauseClients(Empty {}))
}

/// Answers OK once the other stores have begun or ended a pause too, if this one is a proxy.
fn on_other_stores(cx: &mut SessionCx<'_>, question: Question) -> CommandResult {
    let peers = &cx.host.services().peers;
    if !peers.is_one_server() {
        return Ok(Reply::Ok);
    }
    let up = peers.up();
    let expected = up.len();
    let of_up = peers.ask_each(question.clone().into(), up);
    let of_down = peers.ask_each(question.into(), peers.down());
    cx.session.defer(async move {
        let (answers, _) = tokio::join!(of_up, tokio::time::timeout(DOWN_TIMEOUT, of_down));
        let confirmed = answers.iter().filter(|answer| answer.has_effect()).count();
        match expected.saturating_sub(confirmed) {
            0 => Ok(Reply::Ok),
            missing => Err(CommandError::custom(format!(
                "ERR outcome unknown: {missing} of the stores did not answer; the command has \
                 taken effect on the rest"
            ))),
        }
    })
}

/// SWAPDB without a server around it. A handler cannot wait, so the server runs SWAPDB itself.
fn swap(_: &mut SessionCx<'_>, _: &Args) -> CommandResult {
    Err(CommandError::custom(NOT_ALONE))
}

/// The two databases of a call of SWAPDB.
pub(crate) fn swapped(args: &Args) -> Result<[u8; 2], CommandError> {
    let (first, second) = (args::get(args, 1)?, args::get(args, 2)?);
    for (word, which) in [(first, "first"), (second, "second")] {
        if parse_integer(word).is_none_or(|index| i32::try_from(index).is_err()) {
            return Err(CommandError::custom(format!("ERR invalid {which} DB index")));
        }
    }
    Ok([parse_database(first)?, parse_database(second)?])
}

/// Hands the parameters that take effect to those who use them.
pub(super) fn apply_parameters(host: &dyn Host) {
    let (values, services) = (host.parameters().list(), host.services());
    let number = |wanted: &str| {
        let found = values.iter().find(|(name, _)| *name == wanted);
        found.and_then(|(_, value)| value.parse::<u64>().ok())
    };
    let (admin, entries) = (&services.admin, number("slowlog-max-len").unwrap_or(0));
    admin.slow_log.configure(number("slowlog-log-slower-than"), entries);
    for (log, kind) in [(&admin.large_requests, "request"), (&admin.large_replies, "reply")] {
        let entries = number(&format!("commandlog-large-{kind}-max-len")).unwrap_or(0);
        log.configure(number(&format!("commandlog-{kind}-larger-than")), entries);
    }
    admin.spikes.configure(number("latency-monitor-threshold").unwrap_or(0));
    services.admin.denials.set_limit(number("acllog-max-len").unwrap_or(0));
    services.tracking().set_max_keys(number("tracking-table-max-keys").unwrap_or(0));
    let busy_after_ms = number("busy-reply-threshold").unwrap_or(0);
    services.scripts.busy_after_ms.store(busy_after_ms, Ordering::Relaxed);
}
