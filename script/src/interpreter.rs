//! Compiling, caching and running scripts.

use std::cell::RefCell;
use std::time::{Duration, Instant};

use bytes::Bytes;
use foldhash::HashMap;
use mlua::{
    Function, HookTriggers, Lua, LuaOptions, LuaString, RegistryKey, StdLib, Value, VmState,
};
use neokv_resp::Reply;

use crate::convert::{ToLua, ToReply, line};
use crate::limits::{Abort, KillSwitch, Limits};
use crate::native::error_value;
use crate::redis::{self, Host, sha1_hex};
use crate::sandbox::Sandbox;
use crate::state::{Budget, Run, check, guarded, with_run};
use crate::{loader, numbers, shebang};

/// Instructions between two looks at the limits. Making a long string causes one at once
/// (`string_hash.c`).
const HOOK_INSTRUCTIONS: u32 = 200;
/// Most cached scripts.
const CACHED_SCRIPTS: usize = 500;
/// Cached sources take at most this fraction of the memory limit.
const CACHE_SHARE: usize = 32;

/// One run of a script.
#[derive(Debug, Clone, Copy)]
pub struct Invocation<'a> {
    /// The source, with its `#!lua` line if it has one.
    pub body: &'a Bytes,
    /// The script's `KEYS`.
    pub keys: &'a [Bytes],
    /// The script's `ARGV`.
    pub args: &'a [Bytes],
    /// The seed of `math.random`.
    pub seed: u64,
    /// Ends the run from outside.
    pub kill: &'a KillSwitch,
}

/// A Lua state that runs one script at a time. Drop it after an [`Abort`].
pub struct Interpreter {
    /// Handles of functions would take slots from the 8,000 that hold a call's arguments.
    cache: HashMap<Bytes, RegistryKey>,
    cached_bytes: usize,
    sandbox: Sandbox,
    /// `KEYS`, `ARGV`, `call` and `pcall`, which every run sets.
    names: [LuaString; 4],
    limits: Limits,
    lua: Lua,
}

impl Interpreter {
    /// Builds the sandbox.
    ///
    /// # Errors
    ///
    /// [`Abort::MemoryLimit`] if the libraries alone exceed the limit.
    pub fn new(limits: Limits) -> Result<Interpreter, Abort> {
        let built = Interpreter::build(limits).ok();
        built.filter(|built| built.lua.used_memory() < limits.memory).ok_or(Abort::MemoryLimit)
    }

    fn build(limits: Limits) -> mlua::Result<Interpreter> {
        let libraries = StdLib::TABLE | StdLib::STRING | StdLib::MATH | StdLib::OS;
        let lua = Lua::new_with(libraries, LuaOptions::new())?;
        lua.set_app_data(Run::new(limits.memory));
        let sandbox = Sandbox::new(&lua)?;
        let name = |name: &str| lua.create_string(name);
        let names = [name("KEYS")?, name("ARGV")?, name("call")?, name("pcall")?];
        // Only a global hook reaches coroutines.
        let triggers = HookTriggers::new().every_nth_instruction(HOOK_INSTRUCTIONS);
        lua.set_global_hook(triggers, |lua, _| check(lua).map(|()| VmState::Continue))?;
        lua.set_memory_limit(limits.memory)?;
        Ok(Interpreter { cache: HashMap::default(), cached_bytes: 0, sandbox, names, limits, lua })
    }

    /// Replaces [`Limits::time`] for the runs that follow.
    pub fn set_time_limit(&mut self, time: Duration) {
        self.limits.time = time;
    }

    /// Checks a script and keeps its compiled form for [`Interpreter::run`].
    ///
    /// # Errors
    ///
    /// The reply for a script that does not compile, or whose first line is refused.
    pub fn compile(&mut self, body: &Bytes) -> Result<(), Reply> {
        self.function(body).map_err(|abort| Reply::error(abort.to_string()))?.map(drop)
    }

    /// Runs a script. Its own errors, those of compiling too, are `Ok(Reply::Error(..))`.
    ///
    /// # Errors
    ///
    /// Why the script was ended. The caller discards its writes.
    pub fn run(&mut self, invocation: Invocation<'_>, host: &mut dyn Host) -> Result<Reply, Abort> {
        let function = match self.function(invocation.body)? {
            Ok(function) => function,
            Err(reply) => return Ok(reply),
        };
        let mut run = Run::new(self.limits.memory);
        run.kill = Some(invocation.kill.clone());
        run.deadline = Instant::now().checked_add(self.limits.time);
        run.random = numbers::seeded(invocation.seed);
        with_run(&self.lua, |old| *old = run);
        let reply = self.execute(&function, invocation, host).or_else(|error| {
            let error = error_value(&self.lua, Value::Error(Box::new(error)))?;
            self.error_text(error).map(Reply::error)
        });
        if let Some(abort) = with_run(&self.lua, |run| run.abort) {
            return Err(abort);
        }
        // Lua does not collect when an allocation fails: garbage would count against the next run.
        if self.lua.used_memory() > self.limits.memory / 4 {
            self.release().map_err(|_| Abort::MemoryLimit)?;
        }
        // Only lack of memory keeps an error from becoming a reply.
        reply.map_err(|_| Abort::MemoryLimit)
    }

    fn release(&self) -> mlua::Result<()> {
        let [keys, args, ..] = &self.names;
        self.sandbox.globals.raw_set(keys, false)?;
        self.sandbox.globals.raw_set(args, false)?;
        self.lua.gc_collect()
    }

    fn function(&mut self, body: &Bytes) -> Result<Result<Function, Reply>, Abort> {
        if let Some(key) = self.cache.get(body) {
            return self.lua.registry_value(key).map(Ok).map_err(|_| Abort::MemoryLimit);
        }
        let source = match shebang::split(body) {
            Ok((_, source)) => source,
            Err(reply) => return Ok(Err(reply)),
        };
        // Starting over is cheap, and a hit needs no bookkeeping.
        let is_full = self.cached_bytes + body.len() > self.limits.memory / CACHE_SHARE;
        if is_full || self.cache.len() == CACHED_SCRIPTS {
            self.cache.clear();
            self.lua.expire_registry_values();
            self.cached_bytes = 0;
        }
        if self.lua.used_memory() > self.limits.memory / 4 {
            self.release().map_err(|_| Abort::MemoryLimit)?;
        }
        let loaded = loader::load(&self.lua, source, "@user_script", &self.sandbox.proxy);
        let loaded = loaded.map_err(|_| Abort::MemoryLimit)?;
        if let Ok(function) = &loaded {
            let key = self.lua.create_registry_value(function).map_err(|_| Abort::MemoryLimit)?;
            // A copy, because the body may be a slice of a connection's large buffer.
            self.cache.insert(Bytes::copy_from_slice(body), key);
            self.cached_bytes += body.len();
        }
        let refusal = |why| format!("ERR Error compiling script (new function): {why}");
        Ok(loaded.map_err(|why| Reply::error(refusal(why))))
    }

    fn execute(
        &self,
        function: &Function,
        invocation: Invocation<'_>,
        host: &mut dyn Host,
    ) -> mlua::Result<Reply> {
        let Interpreter { lua, sandbox, names: [keys, args, call, pcall], .. } = self;
        if invocation.kill.is_killed() {
            check(lua)?;
        }
        let to_lua = ToLua { lua, resp3: false };
        sandbox.globals.raw_set(keys, to_lua.strings(invocation.keys)?)?;
        sandbox.globals.raw_set(args, to_lua.strings(invocation.args)?)?;
        let host = &RefCell::new(host);
        let (succeeded, value): (bool, Value) = lua.scope(|scope| {
            for (name, raises) in [(call, true), (pcall, false)] {
                let function = scope.create_function(move |lua, args| {
                    guarded(lua, || redis::call(lua, &mut **host.borrow_mut(), args, raises))
                })?;
                sandbox.redis.raw_set(name, function)?;
            }
            sandbox.xpcall.call((function, &sandbox.handler))
        })?;
        if succeeded {
            let resp3 = with_run(lua, |run| run.resp3);
            return ToReply { budget: Budget::new(lua), resp3 }.reply(&value, 0);
        }
        let text = self.error_text(error_value(lua, value)?)?;
        let place = with_run(lua, |run| run.failed_at.take());
        let (sha, place) =
            (sha1_hex(invocation.body), place.as_deref().unwrap_or("@user_script:?"));
        Ok(Reply::error(format!("{text} script: {sha}, on {place}.")))
    }

    fn error_text(&self, error: Value) -> mlua::Result<String> {
        let (code, message) = match error {
            Value::Table(table) => ("", table.raw_get("err")?),
            Value::Nil => return Ok("ERR nil".to_owned()),
            Value::Boolean(boolean) => return Ok(format!("ERR {boolean}")),
            other => ("ERR ", other),
        };
        let Some(text) = self.lua.coerce_string(message)? else {
            return Ok("ERR unknown error".to_owned());
        };
        Ok(format!("{code}{}", line(&mut Budget::new(&self.lua), &text.as_bytes())?))
    }
}
