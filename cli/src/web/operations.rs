//! What an operator looks for: the slow log, hot keys and the last backup.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use neokv_encoding::slot::slot_of;
use neokv_redis::command::declare::keys::keys;
use neokv_redis::command::table;
use neokv_resp::client::Value;
use neokv_resp::inline::split_args;
use serde::Serialize;

use super::keys::shown;
use crate::concurrent::each;
use crate::environment::now_ms;
use crate::error::CliError;
use crate::output::command_line::typed;
use crate::redis::{Connection, Credentials};
use crate::server_catalog;
use crate::survey::Survey;
use crate::target::{About, Target};

/// The maximum number of slow commands and of hot keys that are shown.
const LISTED: usize = 20;

/// A sample of a store's commands ends after this long, or after this many bytes of MONITOR.
const SAMPLE_TIME: Duration = Duration::from_secs(1);
const SAMPLE_BYTES: usize = 4 << 20;

#[derive(Serialize)]
pub(super) struct SlowCommand {
    store: u64,
    at_ms: i64,
    microseconds: i64,
    command: String,
    client: String,
}

#[derive(Serialize)]
pub(super) struct HotKey {
    name: String,
    slot: u16,
    per_second: f64,
}

/// When the last backup was taken, in milliseconds since 1970. `None` if none is recorded.
pub(super) fn last_backup(target: &Target) -> Result<Option<u64>, CliError> {
    let catalog = if target.asks_cluster()? {
        let Some(cluster) = target.model()?.id() else { return Ok(None) };
        target.open_cluster()?.catalog(cluster)?
    } else {
        server_catalog::read(&target.open(About::Store, now_ms())?.0, &target.dir)?
    };
    Ok(Some(catalog.last_backup_ms).filter(|at| *at != 0))
}

/// The Redis ports of the stores that have answered a survey.
pub(super) struct Ports<'a> {
    pub(super) survey: &'a Survey,
    pub(super) credentials: Credentials,
    pub(super) timeout: Duration,
}

impl Ports<'_> {
    /// The latest slow commands of all stores, and a sentence for each store that is missing.
    pub(super) fn slow_log(&self) -> (Vec<SlowCommand>, Vec<String>) {
        let command = ["SLOWLOG", "GET", &LISTED.to_string()];
        let (mut all, problems) = self.ask(&command, self.timeout, |store, reply, _| {
            let Value::Array(entries) = reply else { return Vec::new() };
            entries.iter().filter_map(|entry| slow_command(store, entry)).collect()
        });
        all.sort_by_key(|it| Reverse((it.at_ms, it.microseconds)));
        all.truncate(LISTED);
        (all, problems)
    }

    /// The keys that commands name most often during a short MONITOR.
    pub(super) fn hot_keys(&self) -> (Vec<HotKey>, Vec<String>) {
        let (rates, problems) = self.ask(&["MONITOR"], SAMPLE_TIME, |_, _, it| sample(it));
        let mut sums = BTreeMap::<Bytes, f64>::new();
        for (key, rate) in rates {
            *sums.entry(key).or_default() += rate;
        }
        let mut sums = Vec::from_iter(sums);
        sums.sort_by(|a, b| b.1.total_cmp(&a.1));
        let hottest = sums.into_iter().take(LISTED);
        let keys = hottest.map(|(key, per_second)| HotKey {
            name: shown(&key),
            slot: slot_of(&key),
            per_second,
        });
        (keys.collect(), problems)
    }

    /// Sends a command to all stores at once, and hands `read` each reply that is no error.
    fn ask<T: Send>(
        &self,
        command: &[&str],
        timeout: Duration,
        read: impl Fn(u64, Value, Connection) -> Vec<T> + Sync,
    ) -> (Vec<T>, Vec<String>) {
        let ask = &|store, clients| {
            let address = self.credentials.address(clients)?;
            let mut connection = Connection::open(&address, &self.credentials, timeout)?;
            match connection.call(command)? {
                Value::Error(why) => Err(CliError::Redis { address, why }),
                reply => Ok(read(store, reply, connection)),
            }
        };
        let (mut all, mut problems) = (Vec::new(), Vec::from_iter(self.survey.silent()));
        let stores = self.survey.stores.iter().filter_map(|(id, it)| Some((*id, it.as_ref()?)));
        for (store, answer) in each(stores, |(id, clients)| (id, ask(id, clients))) {
            match answer {
                Ok(found) => all.extend(found),
                Err(error) => problems.push(format!("store {store}: {}", error.why())),
            }
        }
        (all, problems)
    }
}

fn slow_command(store: u64, entry: &Value) -> Option<SlowCommand> {
    use Value::{Array, Bulk, Integer};
    let Array(fields) = entry else { return None };
    let [_, Integer(seconds), Integer(microseconds), Array(words), Bulk(client), ..] = &fields[..]
    else {
        return None;
    };
    // The server has already shortened long arguments.
    let words = words
        .iter()
        .map(|word| if let Bulk(it) = word { Bytes::copy_from_slice(it) } else { Bytes::new() });
    Some(SlowCommand {
        store,
        at_ms: seconds.saturating_mul(1000),
        microseconds: *microseconds,
        command: typed(&words.collect::<Vec<_>>()),
        client: shown(client),
    })
}

/// Reads the lines of MONITOR, and returns how often each key is named per second.
fn sample(mut monitor: Connection) -> Vec<(Bytes, f64)> {
    let began = Instant::now();
    let mut counts = BTreeMap::<Bytes, f64>::new();
    let mut bytes = 0;
    // An idle store sends nothing, and the read times out.
    while began.elapsed() < SAMPLE_TIME
        && bytes < SAMPLE_BYTES
        && let Ok(Value::Simple(line)) = monitor.reply()
    {
        bytes += line.len();
        let words = line.split_once("] ").and_then(|(_, words)| split_args(words.as_bytes()).ok());
        let words: Vec<_> = words.into_iter().flatten().map(Bytes::from).collect();
        if let Ok((_, command)) = table::find(&words) {
            keys(command.keys, &words).for_each(|it| *counts.entry(it.clone()).or_default() += 1.0);
        }
    }
    let seconds = began.elapsed().as_secs_f64();
    counts.into_iter().map(|(key, count)| (key, count / seconds)).collect()
}
