//! `top keys`, `top clients` and `top slow`: what keeps the stores busy, from their Redis ports.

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

use super::{limit, surveyed};
use crate::args::{Culprits, Globals, Sampling};
use crate::code::Exit;
use crate::concurrent::each;
use crate::environment::Environment;
use crate::error::CliError;
use crate::output::amount::Size;
use crate::output::columns::columns;
use crate::output::command_line::typed;
use crate::output::json::{Number, Timestamp, UserBytes};
use crate::output::listing::{Listed, Listing};
use crate::redis::{Connection, Credentials};
use crate::survey::{SourceKind, Survey};

/// Once a store's sample has this many bytes of names, only those keys are counted further. A hot
/// key comes early.
const SAMPLE_BYTES: usize = 4 << 20;

/// A store gets at least this long to begin its sample.
const MIN_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) fn run(
    args: &Globals,
    culprits: Culprits,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    let credentials = &Credentials::new(&args.target.redis, environment)?;
    credentials.warn(environment);
    let timeout = args.target.cluster.timeout;
    match culprits {
        Culprits::Keys(sampling) => surveyed(args, environment, |survey| {
            Ports { survey, credentials, timeout }.hot_keys(sampling)
        }),
        Culprits::Clients(sampling) => surveyed(args, environment, |survey| {
            Ports { survey, credentials, timeout }.busy_clients(sampling)
        }),
        Culprits::Slow { limit } => surveyed(args, environment, |survey| {
            Ports { survey, credentials, timeout }.slow_commands(limit)
        }),
    }
}

#[derive(Serialize)]
pub(crate) struct HotKey {
    key: UserBytes,
    slot: u16,
    commands_per_second: Number,
}

impl Listed for HotKey {
    const SCHEMA: &'static str = "top-keys";
    const NONE: &'static str = "No command named a key. Use --time to sample for longer.";
    const REMARK: &'static str = "sampled with MONITOR, which slows the stores meanwhile";

    columns! { it:
        ">commands/s" => it.commands_per_second,
        ">slot" => it.slot,
        "key" => it.key,
    }
}

#[derive(Serialize)]
pub(crate) struct BusyClient {
    store: Number,
    address: String,
    name: String,
    user: String,
    last_command: String,
    commands_per_second: Number,
    /// Requests and replies together.
    bytes_per_second: Number,
}

impl Listed for BusyClient {
    const SCHEMA: &'static str = "top-clients";
    const NONE: &'static str = "No client sent a command. Use --time to sample for longer.";
    const REMARK: &'static str = "connections that closed during the sample are missing";

    columns! { it:
        ">commands/s" => it.commands_per_second,
        ">bytes/s" => Size(it.bytes_per_second.0),
        ">store" => it.store,
        "address" => it.address,
        "user" => it.user,
        "last" => it.last_command,
        "name" => it.name,
    }
}

#[derive(Serialize)]
pub(crate) struct SlowCommand {
    store: Number,
    time: Timestamp,
    microseconds: u64,
    client: String,
    command: String,
}

impl Listed for SlowCommand {
    const SCHEMA: &'static str = "top-slow";
    const NONE: &'static str = "No command was slower than slowlog-log-slower-than.";
    const REMARK: &'static str = "the latest entries of SLOWLOG on all stores";

    columns! { it:
        "time" => it.time.second(),
        ">ms" => format!("{}.{:03}", it.microseconds / 1000, it.microseconds % 1000),
        ">store" => it.store,
        "client" => it.client,
        "command" => it.command,
    }
}

/// The Redis ports of the stores that have answered a survey.
pub(crate) struct Ports<'a> {
    pub(crate) survey: &'a Survey,
    pub(crate) credentials: &'a Credentials,
    pub(crate) timeout: Duration,
}

impl Ports<'_> {
    /// The keys that commands name most often during a short MONITOR.
    pub(crate) fn hot_keys(&self, sampling: Sampling) -> Result<Listing<HotKey>, CliError> {
        // An idle store sends nothing, so only the timeout ends its sample.
        let monitors = Ports { timeout: sampling.time.max(MIN_TIMEOUT), ..*self };
        let rates = monitors.ask(|_, mut store| {
            store.call(&["MONITOR"])?;
            sample_keys(store.connection, sampling.time)
        })?;
        let mut sums = BTreeMap::<Bytes, u64>::new();
        for (key, rate) in rates.rows {
            let sum = sums.entry(key).or_default();
            *sum = sum.saturating_add(rate);
        }
        let hot = |(key, rate): (Bytes, u64)| HotKey {
            slot: slot_of(&key),
            key: UserBytes(key),
            commands_per_second: Number(rate),
        };
        let all = Listing { problems: rates.problems, ..sums.into_iter().map(hot).collect() };
        Ok(highest(all, sampling.limit, |it| it.commands_per_second))
    }

    /// The connections that send the most commands between two calls of CLIENT LIST.
    pub(crate) fn busy_clients(&self, sampling: Sampling) -> Result<Listing<BusyClient>, CliError> {
        let all = self.ask(|id, store| sample_clients(id, store, sampling.time))?;
        Ok(highest(all, sampling.limit, |it| it.commands_per_second))
    }

    /// The latest slow commands of all stores.
    pub(crate) fn slow_commands(&self, most: usize) -> Result<Listing<SlowCommand>, CliError> {
        let all = self.ask(|id, mut store| {
            let Value::Array(entries) = store.call(&["SLOWLOG", "GET", "-1"])? else {
                return Ok(Vec::new());
            };
            Ok(entries.iter().filter_map(|entry| slow_command(id, entry)).collect())
        })?;
        Ok(highest(all, most, |it| (it.time.0, it.microseconds)))
    }

    /// Asks all stores at once. Each store that is missing is a problem of the answer.
    fn ask<T: Send>(
        &self,
        ask: impl Fn(u64, Port) -> Result<Vec<T>, CliError> + Sync,
    ) -> Result<Listing<T>, CliError> {
        if self.survey.kind == SourceKind::Files {
            let why = format!("{} has only files", self.survey.asked);
            return Err(CliError::usage("no server is running", why, "start one, or use --meta"));
        }
        let ask = &|store, clients| {
            let address = self.credentials.address(clients)?;
            let pid = self.survey.pids.get(&store).copied().unwrap_or(0);
            match Connection::to_process(&address, pid, self.credentials, self.timeout)? {
                Some(connection) => ask(store, Port { address, connection }),
                None => {
                    let why = format!("on this machine, {address} points to a different server");
                    Err(CliError::Redis { address, why })
                }
            }
        };
        let mut all =
            Listing { problems: self.survey.silent().collect(), ..Listing::from_iter([]) };
        let stores = self.survey.stores.iter().filter_map(|(id, it)| Some((*id, it.as_ref()?)));
        for (store, answer) in each(stores, |(id, clients)| (id, ask(id, clients))) {
            match answer {
                Ok(found) => all.rows.extend(found),
                Err(error) => all.problems.push(format!("store {store}: {}", error.why())),
            }
        }
        Ok(all)
    }
}

/// The Redis port of one store.
struct Port {
    address: String,
    connection: Connection,
}

impl Port {
    /// Sends a command, and returns its reply unless that is an error.
    fn call(&mut self, words: &[&str]) -> Result<Value, CliError> {
        match self.connection.call(words)? {
            Value::Error(why) => Err(CliError::Redis { address: self.address.clone(), why }),
            reply => Ok(reply),
        }
    }
}

/// Keeps the rows with the highest rank; a limit of 0 keeps all.
fn highest<R, K: Ord>(mut all: Listing<R>, most: usize, rank: fn(&R) -> K) -> Listing<R> {
    all.rows.sort_by_key(|row| Reverse(rank(row)));
    all.more = all.rows.len() > limit(most);
    all.rows.truncate(limit(most));
    all
}

/// A rate, rounded up so that only no activity is 0.
fn per_second(count: u64, time: Duration) -> u64 {
    let rate = (u128::from(count) * 1_000_000).div_ceil(time.as_micros().max(1));
    u64::try_from(rate).unwrap_or(u64::MAX)
}

/// Reads the lines of MONITOR, and returns how often each key is named per second.
fn sample_keys(mut monitor: Connection, time: Duration) -> Result<Vec<(Bytes, u64)>, CliError> {
    let began = Instant::now();
    let mut counts = BTreeMap::<Bytes, u64>::new();
    let mut bytes = 0;
    while began.elapsed() < time {
        let line = match monitor.reply() {
            Err(idle) if idle.why().contains("timed out") => break,
            reply => reply?,
        };
        let command = line.as_text().and_then(|line| line.split_once("] "));
        let words = command.and_then(|(_, words)| split_args(words.as_bytes()).ok());
        let words: Vec<_> = words.into_iter().flatten().map(Bytes::from).collect();
        let Ok((_, command)) = table::find(&words) else { continue };
        for key in keys(command.keys, &words) {
            if let Some(count) = counts.get_mut(key) {
                *count += 1;
            } else if bytes < SAMPLE_BYTES {
                bytes += key.len();
                counts.insert(key.clone(), 1);
            }
        }
    }
    let elapsed = began.elapsed();
    Ok(counts.into_iter().map(|(key, count)| (key, per_second(count, elapsed))).collect())
}

/// The fields of one line of CLIENT LIST, by name.
type Fields<'a> = BTreeMap<&'a str, &'a str>;

/// The lines of CLIENT LIST, by the ID of their connection.
fn connections(list: &Value) -> BTreeMap<&str, Fields<'_>> {
    let lines = list.as_text().unwrap_or_default().lines();
    let all =
        lines.map(|line| Fields::from_iter(line.split(' ').filter_map(|it| it.split_once('='))));
    all.filter_map(|fields| Some((*fields.get("id")?, fields))).collect()
}

fn sample_clients(id: u64, mut store: Port, time: Duration) -> Result<Vec<BusyClient>, CliError> {
    let own = store.call(&["CLIENT", "INFO"])?;
    let began = Instant::now();
    let before = store.call(&["CLIENT", "LIST"])?;
    std::thread::sleep(time);
    let elapsed = began.elapsed();
    let after = store.call(&["CLIENT", "LIST"])?;

    let own = connections(&own);
    let before = connections(&before);
    let others = connections(&after).into_iter().filter(|(client, _)| !own.contains_key(client));
    let clients = others.map(|(client, now)| {
        let text = |name| now.get(name).copied().unwrap_or_default().to_owned();
        let rate = |name| {
            let total = |fields: &Fields<'_>| fields.get(name)?.parse::<u64>().ok();
            // A connection that has opened during the sample counts from 0.
            let earlier = before.get(client).and_then(total).unwrap_or(0);
            per_second(total(&now).unwrap_or(0).saturating_sub(earlier), elapsed)
        };
        BusyClient {
            store: Number(id),
            address: text("addr"),
            name: text("name"),
            user: text("user"),
            last_command: text("cmd"),
            commands_per_second: Number(rate("tot-cmds")),
            bytes_per_second: Number(rate("tot-net-in").saturating_add(rate("tot-net-out"))),
        }
    });
    Ok(clients.filter(|it| it.commands_per_second.0 > 0).collect())
}

fn slow_command(store: u64, entry: &Value) -> Option<SlowCommand> {
    use Value::{Array, Bulk, Integer};
    let Array(fields) = entry else { return None };
    let [_, Integer(seconds), Integer(microseconds), Array(words), client, ..] = &fields[..] else {
        return None;
    };
    // The server has already shortened long arguments.
    let words = words
        .iter()
        .map(|word| if let Bulk(it) = word { Bytes::copy_from_slice(it) } else { Bytes::new() });
    Some(SlowCommand {
        store: Number(store),
        time: Timestamp(u64::try_from(*seconds).ok()?.saturating_mul(1000)),
        microseconds: u64::try_from(*microseconds).ok()?,
        client: client.as_text()?.to_owned(),
        command: typed(&words.collect::<Vec<_>>()),
    })
}
