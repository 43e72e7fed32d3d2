//! EVAL and SCRIPT. The node that receives a script resolves its digest; the leader of its Region
//! runs it (`evaluate::script`).

use std::collections::HashMap;

use bytes::Bytes;
use neokv_resp::Reply;
use neokv_script::sha1_hex;

use super::container::subcommand_help;
use super::declare::argument::words::{integer, string};
use super::declare::{Argument, Role, SessionCx, commands, session};
use super::{Args, Command, CommandResult, Handler, args};
use crate::error::CommandError;
use crate::machine::Statement;
use crate::number;
use crate::peers::Peers;
use crate::peers::notice::Notice;
use crate::peers::rpc::{Body, Response};
use crate::state::scripts::Scripts;

pub(super) const NUMKEYS: Argument = integer("numkeys");
pub(super) const ARGS: Argument = string("arg").optional().multiple();

/// The commands of this file.
pub(crate) const COMMANDS: &[Command] = commands! { Scripting;
    "eval", -3, Evaluated, [NoScript Stale SkipMonitor NoMandatoryKeys], "2.6.0",
        "Depends on the script",
        "Run a Lua script atomically on the leader; only its writes are replicated.",
        keys: &[counted_at(2, &[Rw, Access, Update]).note("A script may write any key")],
        arguments: &[string("script"), NUMKEYS, KEYS.optional(), ARGS];
    "eval_ro", -3, Evaluated, [ReadOnly NoScript Stale SkipMonitor NoMandatoryKeys], "7.0.0",
        "Depends on the script",
        "Run a Lua script that may not write.",
        keys: &[counted_at(2, &[Ro, Access]).note("A script may read any of its keys")],
        arguments: &[string("script"), NUMKEYS, KEYS.optional(), ARGS];
    "evalsha", -3, Evaluated, [NoScript Stale SkipMonitor NoMandatoryKeys], "2.6.0",
        "Depends on the script",
        "Run the cached script that has this SHA-1 digest.",
        keys: &[counted_at(2, &[Rw, Access, Update])],
        arguments: &[string("sha1"), NUMKEYS, KEYS.optional(), ARGS],
        with_source: Some("eval");
    "evalsha_ro", -3, Evaluated, [ReadOnly NoScript Stale SkipMonitor NoMandatoryKeys], "7.0.0",
        "Depends on the script",
        "Run a cached script that may not write.",
        keys: &[counted_at(2, &[Ro, Access])],
        arguments: &[string("sha1"), NUMKEYS, KEYS.optional(), ARGS],
        with_source: Some("eval_ro");
    "script", -2, Container, [], "2.6.0", "Depends on which subcommand is run",
        "Manage cached and running Lua scripts.",
        subcommands: commands! { Scripting;
            "script|exists", -3, session!(exists), [NoScript], "2.6.0", "O(N) for N digests",
                "Tell for each digest whether this node has its script.",
                arguments: &[string("sha1").multiple()],
                tips: &["request_policy:all_shards", "response_policy:agg_logical_and"],
                help: &["EXISTS <sha1> [...]", "    Tells which of these scripts are cached."];
            "script|flush", -2, session!(flush), [NoScript], "2.6.0", "O(N) for N cached scripts",
                "Empty this namespace's script cache on all reachable stores.",
                arguments: &[
                    one_of("async", &[token("ASYNC"), token("SYNC")]).optional().since("6.2.0")
                ],
                history: &[("6.2.0", "Takes `ASYNC` and `SYNC`.")],
                tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
                help: &["FLUSH [ASYNC|SYNC]", "    Empties the script cache."],
                roles: &[FlushesScripts];
            "script|help", 2, session!(subcommand_help), [Loading Stale], "5.0.0", "O(1)",
                "List the SCRIPT subcommands.";
            "script|kill", 2, session!(kill), [NoScript AllowBusy], "2.6.0", "O(1)",
                "End and undo running scripts on all stores. A tenant ends only its own.",
                tips: &["request_policy:all_shards", "response_policy:one_succeeded"],
                help: &["KILL", "    Ends the running scripts and discards their writes."];
            "script|load", 3, session!(load), [NoScript Stale], "2.6.0",
                "O(N) for a script of N bytes",
                "Compile a script, cache it on all reachable stores and return its digest.",
                arguments: &[string("script")],
                tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
                help: &["LOAD <script>", "    Caches a script for EVALSHA without running it."],
                roles: &[LoadsScript];
            "script|show", 3, session!(show), [NoScript], "8.0.0", "O(1)",
                "Return the source of a script that this node has cached.",
                arguments: &[string("sha1")],
                help: &["SHOW <sha1>", "    Returns the source of a cached script."];
        };
};

/// The keys and the other arguments of a call of a script.
///
/// # Errors
/// The number of keys is invalid.
pub fn keys_and_args(args: &Args) -> Result<(&Args, &Args), CommandError> {
    let count = usize::try_from(number::integer(args::get(args, 2)?)?);
    let count = count.map_err(|_| CommandError::custom("ERR Number of keys can't be negative"))?;
    args::rest(args, 3).split_at_checked(count).ok_or(CommandError::TooManyKeys)
}

/// Puts the script in place of the digest of an EVALSHA, and caches the script of an EVAL. The
/// leader then needs no cache.
///
/// # Errors
/// NOSCRIPT, the script is too long, or the number of keys is invalid.
pub fn resolve(
    scripts: &Scripts,
    namespace: u32,
    statement: &mut Statement,
) -> Result<(), CommandError> {
    let (is_digest, word) = (takes_digest(statement.command), script_word(statement)?);
    *word = match is_digest {
        true => scripts.get(namespace, word).ok_or_else(missing)?,
        false => scripts.check_size(word).map(|()| scripts.remember(namespace, word))?,
    };
    Ok(())
}

/// Whether a command is EVALSHA or EVALSHA_RO.
pub(crate) fn takes_digest(command: &Command) -> bool {
    matches!(command.handler, Handler::Evaluated)
        && command.with_source.is_some()
        && !command.is(Role::CallsFunction)
}

fn missing() -> CommandError {
    CommandError::custom("NOSCRIPT No matching script. Please use EVAL.")
}

/// The script or the digest of a call whose number of keys is valid.
fn script_word(statement: &mut Statement) -> Result<&mut Bytes, CommandError> {
    if takes_digest(statement.command) && args::get(&statement.args, 1)?.len() != 40 {
        return Err(missing());
    }
    keys_and_args(&statement.args)?;
    statement.args.get_mut(1).ok_or(CommandError::Syntax)
}

/// The script cache as the earlier commands of a transaction will leave it.
///
/// Digests are resolved before a transaction is sent, but the real cache may change only after it
/// has committed, in the order of its commands.
pub(crate) struct PlannedCache<'s> {
    scripts: &'s Scripts,
    namespace: u32,
    /// Whether any command of the transaction has a digest. Otherwise nothing is tracked.
    is_needed: bool,
    is_flushed: bool,
    /// Scripts by digest.
    added: HashMap<Vec<u8>, Bytes>,
}

impl<'s> PlannedCache<'s> {
    pub(crate) fn new(scripts: &'s Scripts, namespace: u32, is_needed: bool) -> PlannedCache<'s> {
        PlannedCache { scripts, namespace, is_needed, is_flushed: false, added: HashMap::new() }
    }

    /// Takes note of a command that will run on the connection.
    pub(crate) fn note(&mut self, command: &Command, args: &Args) {
        match args::rest(args, 2) {
            _ if !self.is_needed => {}
            [body]
                if command.is(Role::LoadsScript)
                    && self.scripts.compile(self.namespace, body).is_ok() =>
            {
                self.add(body);
            }
            _ if command.is(Role::FlushesScripts) && check_flush(args).is_ok() => {
                self.is_flushed = true;
                self.added.clear();
            }
            _ => {}
        }
    }

    /// Like [`resolve`], but returns the script of an EVAL instead of caching it.
    pub(crate) fn resolve(
        &mut self,
        statement: &mut Statement,
    ) -> Result<Option<Bytes>, CommandError> {
        let (is_digest, word) = (takes_digest(statement.command), script_word(statement)?);
        if !is_digest {
            self.add(word);
            return Ok(Some(word.clone()));
        }
        let cached = || self.scripts.get(self.namespace, word).filter(|_| !self.is_flushed);
        let added = self.added.get(&word.to_ascii_lowercase()).cloned();
        *word = added.or_else(cached).ok_or_else(missing)?;
        Ok(None)
    }

    fn add(&mut self, body: &Bytes) {
        if self.is_needed {
            self.added.insert(sha1_hex(body).into_bytes(), body.clone());
        }
    }
}

fn exists(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let (scripts, namespace) = (&cx.host.services().scripts, cx.session.namespace());
    let found = args::rest(args, 2).iter().map(|digest| scripts.get(namespace, digest).is_some());
    Ok(Reply::Array(found.map(|found| Reply::Integer(found.into())).collect()))
}

fn show(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let source = cx.host.services().scripts.get(cx.session.namespace(), args::get(args, 2)?);
    source.map(Reply::Bulk).ok_or_else(missing)
}

fn check_flush(args: &Args) -> Result<(), CommandError> {
    match args::rest(args, 2) {
        [] => Ok(()),
        [mode] if args::is(mode, "SYNC") || args::is(mode, "ASYNC") => Ok(()),
        _ => Err(CommandError::custom("ERR SCRIPT FLUSH only support SYNC|ASYNC option")),
    }
}

fn flush(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    check_flush(args)?;
    let namespace = cx.session.namespace();
    cx.host.services().scripts.flush(namespace);
    cx.session.broadcast = Some(Notice::FlushScripts { namespace });
    Ok(Reply::Ok)
}

fn kill(cx: &mut SessionCx<'_>, _: &Args) -> CommandResult {
    let namespace = cx.session.namespace();
    cx.session.broadcast = Some(Notice::KillScripts { namespace });
    cx.host.services().scripts.kill_kind(namespace, false).map(|()| Reply::Ok)
}

/// Sends SCRIPT KILL or FUNCTION KILL to the other stores that are up. `here` is this store's
/// reply. The command succeeds if a script was running anywhere.
pub(crate) fn kill_elsewhere(
    peers: &Peers,
    request: Body,
    here: CommandResult,
) -> impl Future<Output = CommandResult> + Send + use<> {
    let stores = peers.up();
    let expected = stores.len();
    let answers = peers.ask_each(request, stores);
    async move {
        let answers = answers.await;
        match expected.saturating_sub(answers.len()) {
            _ if answers.iter().any(Response::has_effect) => Ok(Reply::Ok),
            missing @ 1.. if here.is_err() => Err(CommandError::custom(format!(
                "ERR outcome unknown: {missing} of the stores did not answer; no script was \
                 killed on the rest"
            ))),
            _ => here,
        }
    }
}

fn load(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let (namespace, body) = (cx.session.namespace(), args::get(args, 2)?);
    if let Err(reply) = cx.host.services().scripts.load(namespace, body) {
        return Ok(reply);
    }
    // A client's pool of connections may span several stores.
    cx.session.broadcast = Some(Notice::LoadScript { namespace, body: body.clone() });
    Ok(Reply::bulk(sha1_hex(body)))
}
