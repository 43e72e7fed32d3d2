//! The table `redis`, which scripts also know as `server`.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use mlua::{Lua, MultiValue, Result, Table, Value};
use neokv_resp::{Reply, format_double};

use crate::convert::{ToLua, input_bytes, line};
use crate::limits::Abort;
use crate::native::{Args, define, line_value, number, refuse, truncate};
use crate::state::{Budget, HostCall, abort, check, convert, with_run};

/// Most lines that the scripts of a process log in a second.
const LOG_LINES: u32 = 100;
/// Most bytes of a logged message.
const LOG_BYTES: usize = 1024;

/// Bytes of the buffer that the short arguments of a call share, for each argument.
const ARGUMENT_BYTES: usize = 32;

/// Runs the commands of a script.
pub trait Host {
    /// `redis.call` and `redis.pcall`; `args` is never empty. `Ok(Reply::Error(..))` is a command's
    /// error.
    ///
    /// # Errors
    ///
    /// An [`Abort`] ends the script at once, and `pcall` cannot catch it.
    fn call(&mut self, args: Vec<Bytes>) -> std::result::Result<Reply, Abort>;

    /// `redis.acl_check_cmd`: whether the script's user may run a command. By default it may.
    ///
    /// # Errors
    ///
    /// The error that the script gets, if there is no such command.
    fn is_permitted(&self, _args: &[Bytes]) -> std::result::Result<bool, String> {
        Ok(true)
    }

    /// How long the last call has waited for others. That does not count against the time limit.
    fn take_waited(&mut self) -> Duration {
        Duration::ZERO
    }
}

/// The name of a script for `EVALSHA`: its SHA-1 in lower-case hexadecimal.
#[must_use]
pub fn sha1_hex(body: &[u8]) -> String {
    sha1_smol::Sha1::from(body).digest().to_string()
}

/// Runs one of the functions that need the host.
pub(crate) fn with_host(
    lua: &Lua,
    host: &mut dyn Host,
    (kind, args): (HostCall, MultiValue),
) -> Result<Value> {
    match kind {
        HostCall::CheckAcl => acl_check_cmd(lua, host, args).map(Value::Boolean),
        _ => call(lua, host, args, kind == HostCall::Call),
    }
}

/// `redis.call` if `raises`, else `redis.pcall`.
fn call(lua: &Lua, host: &mut dyn Host, args: MultiValue, raises: bool) -> Result<Value> {
    let mut budget = Budget::new(lua);
    let reply = match command(&mut budget, args)? {
        Ok(command) => host.call(command).map_err(|reason| abort(lua, reason))?,
        Err(text) => Reply::error(text),
    };
    let waited = host.take_waited();
    if !waited.is_zero() {
        with_run(lua, |run| run.deadline = run.deadline.and_then(|it| it.checked_add(waited)));
    }
    // The command may have taken long, and may be the script's last.
    check(lua)?;
    match reply {
        Reply::Error(text) if raises => refuse(&text),
        Reply::Integer(integer) => Ok(Value::Number(integer as f64)),
        reply => {
            let to_lua = ToLua { lua, resp3: with_run(lua, |run| run.resp3) };
            convert(lua, input_bytes(&reply), || to_lua.value(&reply))
        }
    }
}

fn acl_check_cmd(lua: &Lua, host: &dyn Host, args: MultiValue) -> Result<bool> {
    let command = command(&mut Budget::new(lua), args)?.or_else(refuse)?;
    let is_permitted = host.is_permitted(&command);
    // Matching patterns may have taken long.
    check(lua)?;
    is_permitted.or_else(|text| refuse(&text))
}

fn command(
    budget: &mut Budget<'_>,
    args: MultiValue,
) -> Result<std::result::Result<Vec<Bytes>, &'static str>> {
    if args.is_empty() {
        return Ok(Err("ERR Please specify at least one argument for this redis lib call"));
    }
    let mut command = Vec::with_capacity(args.len());
    let mut shared = BytesMut::with_capacity(args.len() * ARGUMENT_BYTES);
    let mut copy = |bytes: &[u8]| {
        if bytes.len() > shared.capacity() {
            return Bytes::copy_from_slice(bytes);
        }
        shared.extend_from_slice(bytes);
        shared.split().freeze()
    };
    for value in args {
        command.push(match (&value, number(&value)) {
            (Value::String(text), _) => {
                let bytes = text.as_bytes();
                budget.charge(bytes.len())?;
                copy(&bytes)
            }
            (_, Some(number)) => copy(format_double(number).as_bytes()),
            _ => return Ok(Err("ERR Lua redis lib command arguments must be strings or integers")),
        });
    }
    Ok(Ok(command))
}

/// All but the functions that borrow the host of a run.
pub(crate) fn library(lua: &Lua) -> Result<Table> {
    let redis = lua.create_table_from([
        ("LOG_DEBUG", 0),
        ("LOG_VERBOSE", 1),
        ("LOG_NOTICE", 2),
        ("LOG_WARNING", 3),
        ("REPL_NONE", 0),
        ("REPL_AOF", 1),
        ("REPL_SLAVE", 2),
        ("REPL_REPLICA", 2),
        ("REPL_ALL", 3),
        ("REDIS_VERSION_NUM", 0x07_02_04),
    ])?;
    redis.raw_set("REDIS_VERSION", "7.2.4")?;
    define(lua, &redis, "error_reply", |args| tagged_reply(args, "err"))?;
    define(lua, &redis, "status_reply", |args| tagged_reply(args, "ok"))?;
    define(lua, &redis, "log", log)?;
    define(lua, &redis, "replicate_commands", |_| Ok(true))?;
    define(lua, &redis, "breakpoint", |_| Ok(false))?;
    define(lua, &redis, "debug", |_| Ok(()))?;
    define(lua, &redis, "sha1hex", |args| match args.len() {
        1 => Ok(args.string(1).map_or_else(|_| sha1_hex(b""), |text| sha1_hex(&text.as_bytes()))),
        _ => refuse("ERR wrong number of arguments"),
    })?;
    define(lua, &redis, "setresp", |args| match (args.len(), args.integer(1)) {
        (1, Ok(version @ (2 | 3))) => {
            with_run(args.lua, |run| run.resp3 = version == 3);
            Ok(())
        }
        (1, _) => refuse("ERR RESP version must be 2 or 3."),
        _ => refuse("ERR redis.setresp() requires one argument."),
    })?;
    // Every write is replicated: replicas that differ are not an option under Raft.
    define(lua, &redis, "set_repl", |args| match (args.len(), args.integer(1).unwrap_or(0)) {
        (1, 0..=3) => Ok(()),
        (1, _) => refuse(
            "ERR Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.",
        ),
        _ => refuse("ERR redis.set_repl() requires two arguments."),
    })?;
    Ok(redis)
}

fn tagged_reply(args: &Args<'_>, tag: &str) -> Result<Value> {
    let to_lua = ToLua { lua: args.lua, resp3: false };
    let (1, Value::String(text)) = (args.len(), args.get(1)) else {
        return to_lua.tagged("err", "ERR wrong number or type of arguments");
    };
    if tag == "ok" {
        return to_lua.tagged(tag, text);
    }
    let mut budget = Budget::new(args.lua);
    let text = line(&mut budget, &text.as_bytes())?;
    let text = text.strip_prefix('-').unwrap_or(&text);
    // A single word is a message without a code.
    let code = if text.contains(' ') { "" } else { "ERR " };
    to_lua.tagged(tag, line_value(args.lua, &format!("{code}{text}"))?)
}

fn log(args: &Args<'_>) -> Result<()> {
    if args.len() < 2 {
        return refuse("ERR redis.log() requires two arguments or more.");
    }
    let level = match args.number(1).map(truncate) {
        Ok(level @ 0..=3) => level,
        Ok(_) => return refuse("ERR Invalid debug level."),
        Err(_) => return refuse("ERR First argument must be a number (log level)."),
    };
    let is_enabled = level >= 2 || tracing::enabled!(tracing::Level::DEBUG);
    if !is_enabled || !may_log() {
        return Ok(());
    }
    let mut message = Vec::new();
    for text in (2..=args.len()).filter_map(|at| args.string(at).ok()) {
        let room = LOG_BYTES.saturating_sub(message.len());
        message.extend(text.as_bytes().iter().chain(b" ").take(room));
    }
    let text = message.trim_ascii_end().escape_ascii();
    match level {
        3 => tracing::warn!("a script logs: {text}"),
        2 => tracing::info!("a script logs: {text}"),
        _ => tracing::debug!("a script logs: {text}"),
    }
    Ok(())
}

/// The count belongs to the process, because a script can get itself a new interpreter.
fn may_log() -> bool {
    static WINDOW: Mutex<Option<(Instant, u32)>> = Mutex::new(None);
    let mut window = WINDOW.lock().unwrap_or_else(PoisonError::into_inner);
    window.take_if(|(start, _)| start.elapsed() >= Duration::from_secs(1));
    let (_, lines) = window.get_or_insert_with(|| (Instant::now(), 0));
    *lines = lines.saturating_add(1);
    *lines <= LOG_LINES
}
