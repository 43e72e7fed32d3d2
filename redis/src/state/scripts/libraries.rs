//! What [`Scripts`] does for function libraries: loading them, and telling of running functions.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use neokv_encoding::catalog::{Catalog, LIBRARIES};
use neokv_resp::Reply;
use neokv_script::{Abort, Interpreter, KillSwitch, Limits};

use super::Scripts;
use crate::catalog::functions::{BoundCall, Change, Loaded, STAMPS};
use crate::error::CommandError;
use crate::peers::rpc::RunningFunction;

/// How long one library may take to load, as in Redis.
const LOAD_TIME: Duration = Duration::from_millis(500);

/// How long all libraries of one command may take, unless their namespace has a quota.
const RESTORE_TIME: Duration = Duration::from_secs(5);

/// FUNCTION STATS shows this many words of a call, and this many bytes of each argument.
const SHOWN_WORDS: usize = 32;
const SHOWN_BYTES: usize = 128;

impl RunningFunction {
    /// The words to show of a call of this command.
    pub(crate) fn words(command: &'static str, call: &BoundCall<'_>) -> Vec<Bytes> {
        let rest = call.words.iter().take(SHOWN_WORDS).skip(2);
        let rest = rest.map(|word| word.slice(..word.len().min(SHOWN_BYTES)));
        [command.into(), call.name.to_owned().into()].into_iter().chain(rest).collect()
    }
}

/// When each library was last loaded. Interpreters keep a library's variables by its source, and a
/// new load of the same source must reset them in all.
#[derive(Default)]
pub(super) struct Loads {
    /// The number of catalogs that this node has put into effect.
    generation: u64,
    /// By namespace and source: the library's stamp, and the generation that brought it.
    libraries: HashMap<(u32, Bytes), (Option<Bytes>, u64)>,
}

impl Loads {
    pub(super) fn update(&self, namespace: u32, interpreter: &mut Interpreter) {
        interpreter.update_libraries(self.generation, |source| {
            self.libraries.get(&(namespace, source.clone())).map(|(_, since)| *since)
        });
    }

    fn next(&self, catalog: &Catalog) -> Loads {
        let (generation, mut libraries) = (self.generation + 1, HashMap::new());
        for namespace in catalog.namespaces() {
            for (name, source) in catalog.entries(namespace, LIBRARIES) {
                let key = (namespace, source.clone());
                let stamp = catalog.get(namespace, STAMPS, name).cloned();
                let known = self.libraries.get(&key).filter(|(known, _)| *known == stamp);
                libraries.insert(key, (stamp, known.map_or(generation, |(_, since)| *since)));
            }
        }
        Loads { generation, libraries }
    }
}

impl Scripts {
    /// Puts the libraries of a catalog into effect. Calls must not overlap.
    pub(crate) fn learn_libraries(&self, catalog: &Catalog) {
        let next = self.loads.read().next(catalog);
        *self.loads.write() = next;
    }

    /// Refuses a library that is longer than a script may be.
    pub(crate) fn check_library_size(&self, source: &[u8]) -> Result<(), CommandError> {
        match self.shares.script_source {
            limit if source.len() > limit => Err(CommandError::custom(format!(
                "ERR Error compiling function: source is longer than {limit} bytes"
            ))),
            _ => Ok(()),
        }
    }

    /// Runs the top level of each library of a change, within the limits of a script. It blocks.
    pub(crate) fn load_libraries(
        &self,
        namespace: u32,
        change: Change,
    ) -> Result<Change<Loaded>, CommandError> {
        let _slot = self.admit(namespace, &[])?;
        let mut interpreter = self.take_interpreter(namespace).map_err(failed)?;
        let (began, mut is_aborted) = (Instant::now(), false);
        let time = self.tenants.time_limit(namespace).unwrap_or(RESTORE_TIME);
        let loaded = change.load(|source| {
            let time = time.saturating_sub(began.elapsed()).min(LOAD_TIME);
            let loaded = interpreter.load(source, time, &KillSwitch::default());
            is_aborted = loaded.is_err();
            loaded.map_err(failed)?.map_err(refused)
        });
        if !is_aborted {
            self.return_interpreter(namespace, interpreter);
        }
        loaded
    }

    /// The function of a namespace that has been running longest on this node.
    pub(crate) fn running_function(&self, namespace: u32) -> Option<RunningFunction> {
        let running = self.running.lock();
        let own = running.values().filter(|it| it.namespace == namespace && it.call.is_some());
        let oldest = own.min_by_key(|it| it.since)?;
        let duration_ms = u64::try_from(oldest.since.elapsed().as_millis()).unwrap_or(u64::MAX);
        Some(RunningFunction { duration_ms, words: oldest.call.clone()? })
    }
}

/// Runs the top level of a library without a server, for a tool that checks its input. It blocks.
///
/// # Errors
/// What FUNCTION LOAD would answer on any server.
pub fn check_library(source: &Bytes) -> Result<(), CommandError> {
    let mut interpreter = Interpreter::new(Limits::default()).map_err(failed)?;
    let loaded = interpreter.load(source, RESTORE_TIME, &KillSwitch::default());
    loaded.map_err(failed)?.map(drop).map_err(refused)
}

fn refused(reply: Reply) -> CommandError {
    match reply {
        Reply::Error(text) => CommandError::custom(text),
        _ => CommandError::Syntax,
    }
}

fn failed(abort: Abort) -> CommandError {
    let why = match abort {
        Abort::TimeLimit => "FUNCTION LOAD timeout",
        Abort::MemoryLimit => "the library exceeded the memory limit of a script",
        Abort::Killed | Abort::Host => "internal error; see the log",
    };
    CommandError::custom(format!("ERR Error registering functions: ERR {why}"))
}
