//! What the server counts, without slowing down what it counts.
//!
//! A counter that every connection changes is a cache line that travels between the processors. So
//! a connection counts in its own [`ConnectionStats`], and adds to the shared [`ServerStats`] once
//! per batch, or when another command's turn comes:
//!
//! ```text
//! GET GET GET SET    ConnectionStats { get: 3 calls, 5 µs } ──add──► ServerStats.commands[get]
//!                    ConnectionStats { set: 1 call, 90 µs } ──add──► ServerStats.commands[set]
//! ```
//!
//! [`ServerStats`] holds one row of atomics per command of the table and one per slot, allocated at
//! the start. What a tenant does is counted once more, in [`tenants`].

pub(crate) mod errors;
mod latency;
pub(crate) mod rates;
mod tenants;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use neokv_commands::command::{Command, Handler};
use neokv_encoding::slot::SLOTS;
use neokv_engine::histogram::Histogram;
use parking_lot::Mutex;

use self::latency::Latencies;
use self::rates::Rates;
use self::tenants::TenantStats;
use crate::peers::rpc::CallCounts;

/// The counters of a server. They only grow, until [`ServerStats::reset`].
pub struct ServerStats {
    /// Connections accepted.
    pub connections: AtomicU64,
    /// Connections refused because of the limit.
    pub rejected_connections: AtomicU64,
    /// Bytes received from clients.
    pub input_bytes: AtomicU64,
    /// Bytes sent to clients.
    pub output_bytes: AtomicU64,
    /// Expired keys that were removed.
    pub expired_keys: AtomicU64,
    /// Keys that this node has evicted.
    pub evicted_keys: AtomicU64,
    /// Connections closed because their client did not read.
    pub output_limit_closed: AtomicU64,
    /// Commands by the duration of their pipeline batch, whose replies are sent together. It is
    /// never reset.
    pub(crate) latency: Histogram,
    pub(crate) rates: Rates,
    pub(crate) tenants: TenantStats,
    commands: Vec<CommandStats>,
    errors: Mutex<BTreeMap<String, u64>>,
    /// What resets have taken out of the counters.
    cleared: Mutex<Totals>,
    /// Commands by slot. These are never reset: tools take the difference of two looks.
    reads: Vec<AtomicU64>,
    writes: Vec<AtomicU64>,
    /// Reads and writes by slot that other nodes have forwarded. Tools add up all nodes, and find
    /// these where they came from.
    forwarded: Vec<[AtomicU64; 2]>,
}

/// The values of the counters that [`ServerStats::reset`] clears.
#[derive(Clone, Debug, Default)]
pub(crate) struct Totals {
    pub(crate) connections: u64,
    pub(crate) rejected_connections: u64,
    pub(crate) input_bytes: u64,
    pub(crate) output_bytes: u64,
    pub(crate) expired_keys: u64,
    pub(crate) evicted_keys: u64,
    pub(crate) expired_fields: u64,
    /// Of every command, by its position: calls, nanoseconds, rejected and failed calls.
    commands: Vec<[u64; 4]>,
    pub(crate) errors: BTreeMap<String, u64>,
}

/// What a command does with a slot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Use {
    /// It reads a key.
    #[default]
    Read,
    /// It may change a key.
    Write,
}

impl Use {
    /// What this command does with its keys.
    #[inline]
    pub(crate) fn of(command: &Command) -> Use {
        if matches!(command.handler, Handler::Read(..)) { Use::Read } else { Use::Write }
    }
}

/// The counters of one command.
#[derive(Debug)]
pub struct CommandStats {
    name: &'static str,
    calls: AtomicU64,
    nanos: AtomicU64,
    rejected: AtomicU64,
    failed: AtomicU64,
    latencies: Latencies,
}

/// The counters of one command, read at one instant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommandCount {
    /// Its name in lower case.
    pub name: &'static str,
    /// Calls that ran.
    pub calls: u64,
    /// Microseconds from dispatch to reply, all calls together.
    pub microseconds: u64,
    /// Calls refused before they ran: arity, authentication, routing, a full disk.
    pub rejected: u64,
    /// Calls that ran and answered an error.
    pub failed: u64,
}

impl ServerStats {
    /// Counters for the commands with these names, all zero. A command is counted by its position
    /// among them.
    #[must_use]
    pub fn new(names: impl IntoIterator<Item = &'static str>) -> ServerStats {
        ServerStats {
            connections: AtomicU64::new(0),
            rejected_connections: AtomicU64::new(0),
            input_bytes: AtomicU64::new(0),
            output_bytes: AtomicU64::new(0),
            expired_keys: AtomicU64::new(0),
            evicted_keys: AtomicU64::new(0),
            output_limit_closed: AtomicU64::new(0),
            latency: Histogram::default(),
            rates: Rates::default(),
            tenants: TenantStats::default(),
            commands: names.into_iter().map(CommandStats::new).collect(),
            errors: Mutex::new(BTreeMap::new()),
            cleared: Mutex::default(),
            reads: (0..SLOTS).map(|_| AtomicU64::new(0)).collect(),
            writes: (0..SLOTS).map(|_| AtomicU64::new(0)).collect(),
            forwarded: (0..SLOTS).map(|_| Default::default()).collect(),
        }
    }

    /// The counters of every command that was called or refused at all, in the order of the table.
    #[must_use]
    pub fn commands(&self) -> Vec<CommandCount> {
        let counts = self.commands.iter().map(CommandStats::read);
        counts.filter(|count| count.calls != 0 || count.rejected != 0).collect()
    }

    /// Every command's name, and how long its calls took.
    pub(crate) fn latencies(&self) -> impl Iterator<Item = (&'static str, &Latencies)> {
        self.commands.iter().map(|row| (row.name, &row.latencies))
    }

    /// Reads the counters that have [`Rates`].
    pub(crate) fn sample(&self, now: Instant) {
        let Totals { commands, input_bytes, output_bytes, .. } = self.since_start();
        let calls = commands.iter().map(|[calls, ..]| calls).sum();
        self.rates.sample(now, [calls, input_bytes, output_bytes]);
        self.tenants.sample(now);
    }

    /// Calls of all commands that ran.
    #[must_use]
    pub fn calls(&self) -> u64 {
        self.commands.iter().map(|row| row.calls.load(Ordering::Relaxed)).sum()
    }

    /// How many such commands each slot has had since the start.
    #[must_use]
    pub fn slots(&self, kind: Use) -> Vec<u64> {
        self.by_slot(kind).iter().map(|count| count.load(Ordering::Relaxed)).collect()
    }

    /// The same with those that other nodes have forwarded: the load of the Regions led here.
    pub(crate) fn served(&self, kind: Use) -> Vec<u64> {
        let forwarded = self.forwarded.iter().map(|both| Self::of_kind(both, kind));
        let both = self.by_slot(kind).iter().zip(forwarded);
        both.map(|(own, other)| own.load(Ordering::Relaxed) + other.load(Ordering::Relaxed))
            .collect()
    }

    /// Counts a command that another node has forwarded.
    pub(crate) fn count_forwarded(&self, slot: u16, kind: Use) {
        if let Some(both) = self.forwarded.get(usize::from(slot)) {
            Self::of_kind(both, kind).fetch_add(1, Ordering::Relaxed);
        }
    }

    fn of_kind([reads, writes]: &[AtomicU64; 2], kind: Use) -> &AtomicU64 {
        if kind == Use::Read { reads } else { writes }
    }

    fn by_slot(&self, kind: Use) -> &[AtomicU64] {
        match kind {
            Use::Read => &self.reads,
            Use::Write => &self.writes,
        }
    }

    /// Error replies by code (`ERR`, `WRONGTYPE`, …), ordered by it.
    #[must_use]
    pub fn errors(&self) -> Vec<(String, u64)> {
        self.errors.lock().iter().map(|(code, count)| (code.clone(), *count)).collect()
    }

    /// All error replies.
    #[must_use]
    pub fn error_replies(&self) -> u64 {
        self.errors.lock().values().sum()
    }

    /// Back to zero: CONFIG RESETSTAT. The metrics, which count since the start, do not notice it.
    pub fn reset(&self) {
        let mut cleared = self.cleared.lock();
        self.add_to(&mut cleared, |counter| counter.swap(0, Ordering::Relaxed));
        let counts = std::mem::take(&mut *self.errors.lock());
        add_errors(&mut cleared, errors::without_script_codes(counts));
        self.output_limit_closed.store(0, Ordering::Relaxed);
        self.commands.iter().for_each(|row| row.latencies.reset());
        self.tenants.retain(|_| false);
    }

    /// The counters since the last reset.
    pub(crate) fn since_reset(&self) -> Totals {
        self.added_to(Totals::default())
    }

    /// The counters since the start, whatever was reset.
    pub(crate) fn since_start(&self) -> Totals {
        // Held to the end: a reset in between would lower the sum.
        let cleared = self.cleared.lock();
        self.added_to(cleared.clone())
    }

    /// The counts of every command in `totals`, in the order of the table.
    pub(crate) fn command_counts(&self, totals: &Totals) -> Vec<CommandCount> {
        let count = |(row, &[calls, nanos, rejected, failed]): (&CommandStats, &[u64; 4])| {
            CommandCount { name: row.name, calls, microseconds: nanos / 1000, rejected, failed }
        };
        self.commands.iter().zip(&totals.commands).map(count).collect()
    }

    fn added_to(&self, mut totals: Totals) -> Totals {
        self.add_to(&mut totals, |counter| counter.load(Ordering::Relaxed));
        add_errors(&mut totals, self.errors());
        totals
    }

    /// Adds every atomic counter, as `read` reads it.
    fn add_to(&self, totals: &mut Totals, read: impl Fn(&AtomicU64) -> u64) {
        totals.commands.resize(self.commands.len(), [0; 4]);
        let plain = [
            (&mut totals.connections, &self.connections),
            (&mut totals.rejected_connections, &self.rejected_connections),
            (&mut totals.input_bytes, &self.input_bytes),
            (&mut totals.output_bytes, &self.output_bytes),
            (&mut totals.expired_keys, &self.expired_keys),
            (&mut totals.evicted_keys, &self.evicted_keys),
            (&mut totals.expired_fields, &crate::keyspace::EXPIRED_FIELDS),
        ];
        let commands = totals.commands.iter_mut().zip(&self.commands).flat_map(|(sums, row)| {
            sums.iter_mut().zip([&row.calls, &row.nanos, &row.rejected, &row.failed])
        });
        for (sum, counter) in plain.into_iter().chain(commands) {
            *sum = sum.saturating_add(read(counter));
        }
    }

    /// Counts an error reply. Takes a lock: errors are not what a busy connection mostly gets.
    pub fn count_error(&self, text: &str) {
        errors::count(&mut self.errors.lock(), text);
    }

    /// Counts a call that has no connection: a script's, which may be a tenant's.
    pub(crate) fn count_call(
        &self,
        tenant: Option<u32>,
        position: usize,
        time: Duration,
        has_failed: bool,
    ) {
        let Some(row) = self.commands.get(position) else { return };
        let nanos = u64::try_from(time.as_nanos()).unwrap_or(u64::MAX / 2);
        row.calls.fetch_add(1, Ordering::Relaxed);
        row.nanos.fetch_add(nanos, Ordering::Relaxed);
        row.failed.fetch_add(has_failed.into(), Ordering::Relaxed);
        row.latencies.record(nanos, 1);
        if let Some(tenant) = tenant {
            let call = CallCounts { calls: 1, nanos, rejected: 0, failed: has_failed.into() };
            self.tenants.update(tenant, |counts| counts.count_calls(row.name, call));
        }
    }

    /// Counts a call that was refused before it ran.
    pub fn count_rejected(&self, position: usize) {
        if let Some(row) = self.commands.get(position) {
            row.rejected.fetch_add(1, Ordering::Relaxed);
        }
    }
}

fn add_errors(totals: &mut Totals, errors: impl IntoIterator<Item = (String, u64)>) {
    for (code, count) in errors {
        *totals.errors.entry(code).or_default() += count;
    }
}

impl CommandStats {
    fn new(name: &'static str) -> CommandStats {
        CommandStats {
            name,
            calls: AtomicU64::new(0),
            nanos: AtomicU64::new(0),
            rejected: AtomicU64::new(0),
            failed: AtomicU64::new(0),
            latencies: Latencies::default(),
        }
    }

    fn read(&self) -> CommandCount {
        CommandCount {
            name: self.name,
            calls: self.calls.load(Ordering::Relaxed),
            microseconds: self.nanos.load(Ordering::Relaxed) / 1000,
            rejected: self.rejected.load(Ordering::Relaxed),
            failed: self.failed.load(Ordering::Relaxed),
        }
    }
}

/// What one connection has counted and not yet added to the [`ServerStats`].
#[derive(Debug, Default)]
pub struct ConnectionStats {
    /// The namespace that it is logged in to, unless that is the default one.
    tenant: Option<u32>,
    position: usize,
    calls: u64,
    nanos: u64,
    failed: u64,
    /// Calls and nanoseconds of the whole batch so far.
    batch_calls: u64,
    batch_nanos: u64,
    /// The last commands about keys did the same with one slot; so many were they.
    slot: (u16, Use),
    slot_calls: u64,
    input: u64,
    output: u64,
}

impl ConnectionStats {
    /// Counts for this tenant from now on. It also gets the bytes of the batch with the login.
    pub(crate) fn set_tenant(&mut self, stats: &ServerStats, tenant: Option<u32>) {
        if self.tenant == tenant {
            return;
        }
        self.flush_command(stats);
        self.tenant = tenant;
        if let Some(tenant) = tenant {
            stats.tenants.update(tenant, |counts| counts.connections += 1);
        }
    }

    /// Counts `calls` calls of the command at `position` of the table, which took `time` together.
    pub fn count(&mut self, stats: &ServerStats, position: usize, calls: u64, time: Duration) {
        self.turn_to(stats, position);
        self.calls += calls;
        // 2^63 nanoseconds are 292 years.
        self.nanos += u64::try_from(time.as_nanos()).unwrap_or(u64::MAX / 2);
    }

    /// Counts a call that ran and answered the error `text`.
    pub fn count_failure(&mut self, stats: &ServerStats, position: usize, text: &str) {
        self.turn_to(stats, position);
        self.failed += 1;
        self.count_error(stats, text);
    }

    /// Counts an error reply.
    pub(crate) fn count_error(&self, stats: &ServerStats, text: &str) {
        stats.count_error(text);
        if let Some(tenant) = self.tenant {
            stats.tenants.update(tenant, |counts| counts.count_error(text));
        }
    }

    /// Counts a call that was refused before it ran.
    pub(crate) fn count_rejected(&self, stats: &ServerStats, position: usize) {
        stats.count_rejected(position);
        if let Some((tenant, row)) = self.tenant.zip(stats.commands.get(position)) {
            let call = CallCounts { rejected: 1, ..CallCounts::default() };
            stats.tenants.update(tenant, |counts| counts.count_calls(row.name, call));
        }
    }

    /// Counts a command whose first key is in this slot.
    pub fn count_slot(&mut self, stats: &ServerStats, slot: u16, kind: Use) {
        if self.slot != (slot, kind) {
            self.flush_slot(stats);
            self.slot = (slot, kind);
        }
        self.slot_calls += 1;
    }

    /// Counts bytes received.
    pub fn received(&mut self, bytes: usize) {
        self.input += bytes as u64;
    }

    /// Counts bytes sent.
    pub fn sent(&mut self, bytes: usize) {
        self.output += bytes as u64;
    }

    /// Adds everything to the shared counters.
    pub fn flush(&mut self, stats: &ServerStats) {
        self.flush_command(stats);
        self.flush_slot(stats);
        if self.batch_calls != 0 {
            let time = Duration::from_nanos(std::mem::take(&mut self.batch_nanos));
            stats.latency.record(time, std::mem::take(&mut self.batch_calls));
        }
        if let Some(tenant) = self.tenant
            && self.input + self.output != 0
        {
            stats.tenants.update(tenant, |counts| {
                counts.input_bytes += self.input;
                counts.output_bytes += self.output;
            });
        }
        for (mine, shared) in
            [(&mut self.input, &stats.input_bytes), (&mut self.output, &stats.output_bytes)]
        {
            if *mine != 0 {
                shared.fetch_add(std::mem::take(mine), Ordering::Relaxed);
            }
        }
    }

    /// Counts the command at `position` from now on.
    fn turn_to(&mut self, stats: &ServerStats, position: usize) {
        if self.position != position {
            self.flush_command(stats);
            self.position = position;
        }
    }

    fn flush_slot(&mut self, stats: &ServerStats) {
        let (slot, kind) = self.slot;
        if self.slot_calls != 0
            && let Some(shared) = stats.by_slot(kind).get(usize::from(slot))
        {
            shared.fetch_add(std::mem::take(&mut self.slot_calls), Ordering::Relaxed);
        }
    }

    /// Adds the calls to the shared counters.
    pub(crate) fn flush_command(&mut self, stats: &ServerStats) {
        let Some(row) = stats.commands.get(self.position) else { return };
        if let Some(mean) = self.nanos.checked_div(self.calls) {
            row.latencies.record(mean, self.calls);
        }
        if let Some(tenant) = self.tenant
            && self.calls + self.failed != 0
        {
            let ConnectionStats { calls, nanos, failed, .. } = *self;
            let more = CallCounts { calls, nanos, rejected: 0, failed };
            stats.tenants.update(tenant, |counts| counts.count_calls(row.name, more));
        }
        self.batch_calls += self.calls;
        self.batch_nanos = self.batch_nanos.saturating_add(self.nanos);
        for (mine, shared) in [
            (&mut self.calls, &row.calls),
            (&mut self.nanos, &row.nanos),
            (&mut self.failed, &row.failed),
        ] {
            if *mine != 0 {
                shared.fetch_add(std::mem::take(mine), Ordering::Relaxed);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_adds_up_what_it_counted() {
        let stats = ServerStats::new(["get", "ping", "echo"]);
        let mut connection = ConnectionStats::default();
        let (ping, echo) = (1, 2);
        connection.count(&stats, ping, 2, Duration::from_micros(5));
        connection.count(&stats, echo, 1, Duration::from_micros(7));
        connection.count(&stats, ping, 1, Duration::from_micros(1));
        connection.count_failure(&stats, ping, "WRONGTYPE Operation against …");
        connection.received(10);
        connection.sent(20);
        connection.flush(&stats);
        connection.flush(&stats);
        stats.count_rejected(echo);
        let count = |name, calls, microseconds, rejected, failed| CommandCount {
            name,
            calls,
            microseconds,
            rejected,
            failed,
        };
        let mut commands = stats.commands();
        commands.sort_by_key(|count| count.name);
        assert_eq!(commands, [count("echo", 1, 7, 1, 0), count("ping", 3, 6, 0, 1)]);
        assert_eq!(stats.calls(), 4);
        assert_eq!(stats.errors(), [("WRONGTYPE".to_owned(), 1)]);
        assert_eq!(stats.input_bytes.load(Ordering::Relaxed), 10);
        assert_eq!(stats.output_bytes.load(Ordering::Relaxed), 20);
        stats.reset();
        assert_eq!((stats.calls(), stats.commands().len(), stats.error_replies()), (0, 0, 0));
    }

    #[test]
    fn every_command_of_a_batch_has_the_latency_of_the_batch() {
        let (stats, mut connection) =
            (ServerStats::new(["get", "set"]), ConnectionStats::default());
        connection.count(&stats, 0, 2, Duration::from_nanos(23));
        connection.count(&stats, 1, 1, Duration::from_nanos(1000));
        connection.flush(&stats);
        connection.count(&stats, 0, 1, Duration::from_nanos(9));
        connection.flush(&stats);
        connection.flush(&stats);
        stats.reset();
        assert_eq!(stats.latency.buckets().collect::<Vec<_>>(), [(9, 1), (1023, 3)]);
    }

    #[test]
    fn error_codes_are_bounded() {
        let stats = ServerStats::new([]);
        for number in 0..1000 {
            stats.count_error(&format!("E{number} x"));
        }
        assert_eq!((stats.errors().len(), stats.error_replies()), (errors::MAX_CODES + 1, 1000));
    }
}
