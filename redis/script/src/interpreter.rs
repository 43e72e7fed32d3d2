//! Compiling, caching and running scripts and function libraries.

use std::cell::RefCell;
use std::time::{Duration, Instant};

use bytes::Bytes;
use foldhash::HashMap;
use mlua::{
    Function, HookTriggers, Lua, LuaOptions, LuaString, RegistryKey, StdLib, Table, Value, VmState,
};
use neokv_resp::Reply;

use crate::convert::{ToLua, ToReply, line};
use crate::library::{self, Library};
use crate::limits::{Abort, KillSwitch, Limits};
use crate::native::{error_value, refuse};
use crate::redis::{self, Host, sha1_hex};
use crate::sandbox::Sandbox;
use crate::state::{Budget, Run, check, convert, guarded, host_call, with_run};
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
    /// The functions of each library, by its code.
    libraries: HashMap<Bytes, RegistryKey>,
    /// See [`Interpreter::update_libraries`].
    generation: u64,
    cached_bytes: usize,
    sandbox: Sandbox,
    /// `KEYS`, `ARGV` and `call`, which every run sets.
    names: [LuaString; 3],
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
        let names = [name("KEYS")?, name("ARGV")?, name("call")?];
        // Only a global hook reaches coroutines.
        let triggers = HookTriggers::new().every_nth_instruction(HOOK_INSTRUCTIONS);
        lua.set_global_hook(triggers, |lua, _| check(lua).map(|()| VmState::Continue))?;
        lua.set_memory_limit(limits.memory)?;
        let (cache, libraries) = Default::default();
        Ok(Interpreter {
            cache,
            libraries,
            generation: 0,
            cached_bytes: 0,
            sandbox,
            names,
            limits,
            lua,
        })
    }

    /// Replaces [`Limits::time`] for the runs that follow.
    pub fn set_time_limit(&mut self, time: Duration) {
        self.limits.time = time;
    }

    /// Drops the libraries, with their variables, that were deleted or loaded again since the last
    /// call. The caller counts changes by `generation`. `loaded_in` returns the generation in which
    /// a source was last loaded, if it still is.
    pub fn update_libraries(&mut self, generation: u64, loaded_in: impl Fn(&Bytes) -> Option<u64>) {
        let seen = std::mem::replace(&mut self.generation, generation);
        if seen != generation {
            self.libraries.retain(|code, _| loaded_in(code).is_some_and(|it| it <= seen));
            self.lua.expire_registry_values();
        }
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
        self.begin(invocation.kill, self.limits.time, invocation.seed);
        let reply = self.execute(&function, None, invocation, host);
        self.end(reply).map(|reply| reply.unwrap_or_else(|error| error))
    }

    /// Loads a function library, within `time`, and tells what it registers. The inner error is
    /// the reply for a library that is refused.
    ///
    /// # Errors
    ///
    /// Why loading was ended.
    pub fn load(
        &mut self,
        code: &Bytes,
        time: Duration,
        kill: &KillSwitch,
    ) -> Result<Result<Library, Reply>, Abort> {
        let name = match library::library_name(code) {
            Ok(name) => name,
            Err(reply) => return Ok(Err(reply)),
        };
        self.begin(kill, time, 0);
        // Loading the same code again resets its variables.
        if self.libraries.remove(code).is_some() {
            self.lua.expire_registry_values();
        }
        let functions = self.library(code).and_then(|it| library::describe(&self.lua, &it));
        Ok(self.end(functions)?.map(|functions| Library { name, functions }))
    }

    /// Like [`Interpreter::run`], for the function of this name in the library that is the
    /// invocation's body. The library is loaded first, unless this interpreter still has it.
    ///
    /// # Errors
    ///
    /// Why the function was ended. The caller discards its writes.
    pub fn call(
        &mut self,
        name: &str,
        invocation: Invocation<'_>,
        host: &mut dyn Host,
    ) -> Result<Reply, Abort> {
        self.begin(invocation.kill, self.limits.time, invocation.seed);
        let reply = self.library(invocation.body).and_then(|functions| {
            let record: Option<Table> = functions.raw_get(name.to_ascii_lowercase())?;
            let Some(record) = record else { return refuse("ERR Function not found") };
            self.execute(&record.raw_get("callback")?, Some(name), invocation, host)
        });
        self.end(reply).map(|reply| reply.unwrap_or_else(|error| error))
    }

    /// Whether the last run has met a limit that is lower than in Redis, such as on nesting. If its
    /// reply is an error, the caller discards its writes. Asking resets it.
    pub fn take_met_limit(&mut self) -> bool {
        with_run(&self.lua, |run| std::mem::take(&mut run.has_met_limit))
    }

    fn begin(&self, kill: &KillSwitch, time: Duration, seed: u64) {
        let mut run = Run::new(self.limits.memory);
        run.kill = Some(kill.clone());
        run.deadline = Instant::now().checked_add(time);
        run.random = numbers::seeded(seed);
        with_run(&self.lua, |old| *old = run);
    }

    /// Turns the error of a run into an abort or a reply.
    fn end<T>(&mut self, result: mlua::Result<T>) -> Result<Result<T, Reply>, Abort> {
        let result = result.map(Ok).or_else(|error| {
            let error = error_value(&self.lua, Value::Error(Box::new(error)))?;
            self.error_text(error).map(|text| Err(Reply::error(text)))
        });
        if let Some(abort) = with_run(&self.lua, |run| run.abort) {
            return Err(abort);
        }
        // Only lack of memory keeps an error from becoming a reply.
        self.release().and(result).map_err(|_| Abort::MemoryLimit)
    }

    /// Frees memory if more than 25% of the limit is in use. Lua does not collect when an
    /// allocation fails, so garbage would count against the next run.
    fn release(&mut self) -> mlua::Result<()> {
        if self.lua.used_memory() <= self.limits.memory / 4 {
            return Ok(());
        }
        let [keys, args, ..] = &self.names;
        self.sandbox.globals.raw_set(keys, false)?;
        self.sandbox.globals.raw_set(args, false)?;
        self.lua.gc_collect()?;
        // The variables of libraries outlive a run, and no limit covers an idle interpreter.
        if self.lua.used_memory() > self.limits.memory / 4 && !self.libraries.is_empty() {
            self.libraries.clear();
            self.lua.expire_registry_values();
            self.lua.gc_collect()?;
        }
        Ok(())
    }

    /// Compiles a source, after making room for it in the cache.
    fn compile_source(
        &mut self,
        source: &[u8],
        name: &str,
    ) -> mlua::Result<Result<Function, String>> {
        // Starting over is cheap, and a hit needs no bookkeeping.
        let is_full = self.cached_bytes + source.len() > self.limits.memory / CACHE_SHARE;
        if is_full || self.cache.len() + self.libraries.len() >= CACHED_SCRIPTS {
            self.cache.clear();
            self.libraries.clear();
            self.lua.expire_registry_values();
            self.cached_bytes = 0;
        }
        self.release()?;
        loader::load(&self.lua, source, name, &self.sandbox.proxy)
    }

    fn function(&mut self, body: &Bytes) -> Result<Result<Function, Reply>, Abort> {
        if let Some(key) = self.cache.get(body) {
            return self.lua.registry_value(key).map(Ok).map_err(|_| Abort::MemoryLimit);
        }
        let source = match shebang::split(body) {
            Ok((_, source)) => source,
            Err(reply) => return Ok(Err(reply)),
        };
        let loaded = self.compile_source(source, "@user_script").map_err(|_| Abort::MemoryLimit)?;
        if let Ok(function) = &loaded {
            let key = self.lua.create_registry_value(function).map_err(|_| Abort::MemoryLimit)?;
            // A copy, because the body may be a slice of a connection's large buffer.
            self.cache.insert(Bytes::copy_from_slice(body), key);
            self.cached_bytes += body.len();
        }
        let refusal = |why| format!("ERR Error compiling script (new function): {why}");
        Ok(loaded.map_err(|why| Reply::error(refusal(why))))
    }

    /// The functions that a library registers, from the cache or by running its top level.
    fn library(&mut self, code: &Bytes) -> mlua::Result<Table> {
        if let Some(key) = self.libraries.get(code) {
            return self.lua.registry_value(key);
        }
        let (_, source) =
            library::split(code).or_else(|_| refuse("ERR Invalid library metadata"))?;
        let chunk = self.compile_source(source, "@user_function")?;
        let chunk = chunk.or_else(|why| refuse(&format!("ERR Error compiling function: {why}")))?;
        let (outcome, functions) = library::collect(&self.lua, || self.sandbox.load(&chunk))?;
        if let (false, error) = outcome? {
            let text = self.error_text(error_value(&self.lua, error)?)?;
            return refuse(&format!("ERR Error registering functions: {text}"));
        }
        if functions.is_empty() {
            return refuse("ERR No functions registered");
        }
        let key = self.lua.create_registry_value(&functions)?;
        self.libraries.insert(Bytes::copy_from_slice(code), key);
        self.cached_bytes += code.len();
        Ok(functions)
    }

    /// Runs a script, or a library's function if it has a `name`.
    fn execute(
        &self,
        function: &Function,
        name: Option<&str>,
        invocation: Invocation<'_>,
        host: &mut dyn Host,
    ) -> mlua::Result<Reply> {
        let Interpreter { lua, sandbox, names: [keys, args, call], .. } = self;
        if invocation.kill.is_killed() {
            check(lua)?;
        }
        let (host, to_lua) = (&RefCell::new(host), ToLua { lua, resp3: false });
        let bytes = invocation.keys.iter().chain(invocation.args).map(|it| 1 + it.len()).sum();
        let (succeeded, value): (bool, Value) = lua.scope(|scope| {
            let bound = convert(lua, bytes, || {
                let lent = scope.create_function(move |lua, args| {
                    let call = host_call(lua, args);
                    guarded(lua, || redis::with_host(lua, &mut **host.borrow_mut(), call))
                })?;
                sandbox.lent.raw_seti(1, &lent)?;
                sandbox
                    .redis
                    .raw_set(call, if name.is_some() { &sandbox.forwarder } else { &lent })?;
                let mut lists =
                    (to_lua.strings(invocation.keys)?, to_lua.strings(invocation.args)?);
                // A function gets the lists as arguments, and has no such globals.
                let taken = name.map(|_| std::mem::take(&mut lists));
                sandbox.globals.raw_set(keys, lists.0)?;
                sandbox.globals.raw_set(args, lists.1)?;
                taken
                    .map(|(keys, args)| sandbox.bind.call::<Function>((function, keys, args)))
                    .transpose()
            })?;
            sandbox.xpcall.call((bound.as_ref().unwrap_or(function), &sandbox.handler))
        })?;
        if succeeded {
            let resp3 = with_run(lua, |run| run.resp3);
            // It makes only the names of the fields that it looks for.
            return convert(lua, 0, || {
                ToReply { budget: Budget::new(lua), resp3 }.reply(&value, 0)
            });
        }
        let text = self.error_text(error_value(lua, value)?)?;
        let unknown = if name.is_some() { "@user_function:?" } else { "@user_script:?" };
        let place = with_run(lua, |run| run.failed_at.take()).unwrap_or_else(|| unknown.into());
        let name = name.map_or_else(|| sha1_hex(invocation.body), str::to_owned);
        Ok(Reply::error(format!("{text} script: {name}, on {place}.")))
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
