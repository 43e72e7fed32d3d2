//! Collects the [`Facts`]. No other place asks Regions, engine, counters, allocator and kernel.

use std::collections::BTreeMap;

use neokv_encoding::family::Family;
use neokv_encoding::field_expiry::Cause;
use neokv_encoding::raft::LogId;
use neokv_encoding::slot::SlotRange;
use neokv_encoding::slot_stats::SlotStats;
use neokv_encoding::{journal, key};
use neokv_engine::{Direction, Engine, EngineError, EngineStats, KeyRange, Read};
use neokv_raftstore::Status;

use super::Context;
use super::routing::scope::{self, SlotSet};
use crate::clock;
use crate::facts::{Activity, ExpiryFacts, Facts, RaftFacts, ServerFacts};
use crate::process::usage::{Cpu, Memory};
use crate::pubsub::ChannelKind;
use crate::schema::OPEN_NAMESPACE;
use crate::stats::errors::without_script_codes;

/// Up to so many keys with an expiry are counted one by one. Beyond that, RocksDB's estimate is
/// used.
const COUNTED_EXPIRES: u64 = 1_000;

/// Everything that INFO and the metrics tell. It takes about a millisecond, because it asks engine,
/// kernel and allocator.
///
/// With a `namespace` it is the view of INFO: the keys of that namespace in the slots that this
/// node covers, and counters since CONFIG RESETSTAT. Without one it is the view of the metrics: the
/// keys of all replicas here, and counters since the start, with a row for every command.
#[must_use]
pub fn facts(context: &Context, namespace: Option<u32>) -> Facts {
    let facts = facts_without_keys(context, namespace);
    let slots = if namespace.is_some() { scope::counted_slots(context) } else { SlotSet::all() };
    let counted = Counted { slots, namespace };
    let keys = keys(&context.engine, &counted).unwrap_or_default();
    let expires = expires(&context.engine, &facts.engine, &counted, keys).0;
    Facts { expires, keys: keys.counted, ..facts }
}

/// The facts that need no disk read.
pub(crate) fn facts_without_keys(context: &Context, namespace: Option<u32>) -> Facts {
    let engine = context.engine.stats();
    Facts {
        uptime_seconds: context.started.elapsed().as_secs(),
        time_usec: clock::now_us(),
        memory: Memory::now(),
        cpu: Cpu::now(),
        disk: context.disk.state(engine.disk_bytes),
        server: server(context, namespace),
        raft: raft(context),
        expires: ExpiryFacts::default(),
        engine,
        keys: 0,
    }
}

/// The rest of what INFO tells a client of this namespace.
pub(crate) fn activity(context: &Context, namespace: u32, with_keys: bool) -> Activity {
    let (clients, services) = (context.clients.all(), &context.services);
    let counted = with_keys.then(|| count_databases(context, namespace));
    let is_keyspace_incomplete = matches!(counted, Some(Err(_)));
    let counted = counted.and_then(Result::ok).unwrap_or_default();
    let others = counted.iter().filter(|(index, _)| **index != 0);
    let not_ready = services.admin.readiness.reasons(&context.schema);
    Activity {
        has_json: context.level() >= neokv_encoding::level::JSON,
        blocked_clients: clients.iter().filter(|client| client.is_blocked()).count(),
        pause: services.admin.pause.left(),
        blocking_keys: context.evaluator.interests().awaited_keys(),
        tracking: services.tracking().counts(namespace),
        cross_region: services.admin.cross_region.seen(),
        locks: context.engine.locks().len(),
        may_span: context.services.may_span(),
        read_pool: context.store.read_pool().stats(),
        flow: context.store.flow().stats(),
        replica_of: crate::command::sentinel::replica_of(context),
        pubsub_clients: clients.iter().filter(|client| client.is_subscribed()).count(),
        channels: services.pubsub.names(namespace, ChannelKind::Channel).len(),
        patterns: services.pubsub.names(namespace, ChannelKind::Pattern).len(),
        lookups: services.admin.keyspace.totals(),
        rates: context.stats.rates.per_second(),
        is_loading: context.schema.is_loading(),
        not_ready: not_ready.iter().map(|reason| reason.code).collect(),
        denials: services.admin.denials.totals(namespace),
        scripts: services.scripts.count(namespace),
        is_keyspace_incomplete,
        partial_expires: Default::default(),
        databases: others
            .map(|(index, [keys, expiring, _])| (*index, (*keys, *expiring)))
            .collect(),
        expiring_hashes: counted.iter().map(|(index, [.., hashes])| (*index, *hashes)).collect(),
        expired_fields: context.stats.since_reset().expired_fields,
    }
}

/// By the index of each database: its keys, those that expire, and those whose fields do.
fn count_databases(context: &Context, owner: u32) -> Result<BTreeMap<u8, [u64; 3]>, EngineError> {
    let (engine, databases) = (&context.engine, &context.services.databases);
    let slots = scope::counted_slots(context);
    let (mut by_stored, mut all) = (BTreeMap::<u32, u64>::new(), 0_u64);
    let mut rows = engine.cursor(Family::SlotStats, KeyRange::all(), Direction::Forward)?;
    while let Some((row, value)) = rows.next()? {
        let of_slot = SlotStats::decode(value).map_or(0, |stats| stats.keys);
        all = all.saturating_add(of_slot);
        let Ok((slot, stored)) = key::decode_slot_stats(row) else { continue };
        if slots.contains(slot) && databases.owner(stored) == owner {
            let sum = by_stored.entry(stored).or_default();
            *sum = sum.saturating_add(of_slot);
        }
    }
    let described = by_stored.into_iter().map(|(stored, keys)| {
        let counted = Counted { slots: slots.clone(), namespace: Some(stored) };
        let (expiring, hashes) =
            expires(engine, &engine.stats(), &counted, Keys { counted: keys, all });
        (databases.index(stored), [keys, expiring.count, hashes])
    });
    Ok(described.collect())
}

/// Raft, summed over the Regions.
fn raft(context: &Context) -> RaftFacts {
    let config = context.store.config();
    let store = RaftFacts {
        format_level: config.level.get().into(),
        ineligible: config.monitor.as_ref().is_some_and(|monitor| monitor.ineligible().is_some()),
        ..RaftFacts::default()
    };
    context.store.regions().iter().map(|region| region.status()).fold(store, add)
}

/// Adds one Region's numbers to the sum.
fn add(sum: RaftFacts, region: Status) -> RaftFacts {
    let index = |id: Option<LogId>| id.map_or(0, |id| id.index);
    RaftFacts {
        regions: sum.regions + 1,
        leading: sum.leading + u64::from(region.serving),
        stopped: sum.stopped + u64::from(region.stopped.is_some()),
        term: sum.term.max(region.term),
        last: sum.last + region.last_index.unwrap_or(0),
        committed: sum.committed + index(region.committed),
        applied: sum.applied + index(region.applied),
        purged: sum.purged + index(region.purged),
        log_bytes: sum.log_bytes + region.log_bytes,
        log_entries: sum.log_entries + region.log_entries,
        ..sum
    }
}

/// Clients and commands.
fn server(context: &Context, namespace: Option<u32>) -> ServerFacts {
    let (stats, is_since_start) = (&context.stats, namespace.is_none());
    let mut totals = if is_since_start { stats.since_start() } else { stats.since_reset() };
    if namespace.map(|stored| context.services.databases.owner(stored)) != Some(OPEN_NAMESPACE) {
        totals.errors = without_script_codes(totals.errors);
    }
    let mut command_stats = stats.command_counts(&totals);
    command_stats.retain(|count| is_since_start || count.calls != 0 || count.rejected != 0);
    ServerFacts {
        clients: u64::try_from(context.clients.len()).unwrap_or(u64::MAX),
        connections: totals.connections,
        rejected_connections: totals.rejected_connections,
        commands: command_stats.iter().map(|count| count.calls).sum(),
        input_bytes: totals.input_bytes,
        output_bytes: totals.output_bytes,
        error_replies: totals.errors.values().sum(),
        expired_keys: totals.expired_keys,
        command_stats,
        error_stats: totals.errors.into_iter().collect(),
    }
}

/// Which keys are counted.
struct Counted {
    slots: SlotSet,
    /// `None`: all.
    namespace: Option<u32>,
}

impl Counted {
    fn has(&self, slot: u16, namespace: u32) -> bool {
        self.slots.contains(slot) && self.namespace.is_none_or(|counted| counted == namespace)
    }
}

/// Numbers of keys in this store.
#[derive(Clone, Copy, Default)]
struct Keys {
    counted: u64,
    all: u64,
}

/// The keys of all replicas in this store, in all namespaces.
pub(crate) fn all_keys(engine: &Engine) -> Option<u64> {
    keys(engine, &Counted { slots: SlotSet::all(), namespace: None }).ok().map(|keys| keys.all)
}

/// Adds up the counts that apply keeps. A count that cannot be read is left out of the sum.
fn keys(engine: &Engine, counted: &Counted) -> Result<Keys, EngineError> {
    keys_in(engine, counted, KeyRange::all())
}

fn keys_in(engine: &Engine, counted: &Counted, range: KeyRange) -> Result<Keys, EngineError> {
    let mut rows = engine.cursor(Family::SlotStats, range, Direction::Forward)?;
    let mut keys = Keys::default();
    while let Some((row, value)) = rows.next()? {
        let of_slot = SlotStats::decode(value).map_or(0, |stats| stats.keys);
        // Corrupt counts may be any number.
        keys.all = keys.all.saturating_add(of_slot);
        if key::decode_slot_stats(row).is_ok_and(|(slot, namespace)| counted.has(slot, namespace)) {
            keys.counted = keys.counted.saturating_add(of_slot);
        }
    }
    Ok(keys)
}

/// The keys with an expiry, and the number of hashes with expiring fields. Each has one row in
/// family `expire`: a few are counted, many are estimated.
fn expires(
    engine: &Engine,
    stats: &EngineStats,
    counted: &Counted,
    keys: Keys,
) -> (ExpiryFacts, u64) {
    let Ok(found) = count_expires(engine, counted) else { return Default::default() };
    let Sample { keys: mut count, mut hashes, rows, is_whole, .. } = found;
    if !is_whole {
        // RocksDB estimates the whole store; the counted keys get their share of that.
        let family = stats.families.iter().find(|stats| stats.family == Family::Expire);
        let all_rows = family.map_or(0, |stats| stats.keys).max(COUNTED_EXPIRES);
        let share = scaled(all_rows, keys.counted, keys.all).unwrap_or(0);
        let share = share.min(beside_journal(engine, counted, &found, keys).unwrap_or(u64::MAX));
        count = count.max(scaled(share, count, rows).unwrap_or(share));
        hashes = hashes.max(scaled(share, hashes, rows).unwrap_or(0));
    }
    (ExpiryFacts { count, exact: is_whole }, hashes)
}

/// The rows of all counted keys, extrapolated from the sampled slots, if RocksDB's estimate also
/// counts records of the change journal.
fn beside_journal(engine: &Engine, counted: &Counted, sample: &Sample, keys: Keys) -> Option<u64> {
    let (start, end) = journal::record_bounds(SlotRange::ALL);
    let bytes = engine.approximate_size(Family::Expire, &KeyRange::new(start, end));
    bytes.ok().filter(|bytes| *bytes > 0)?;
    let (slot, rows_of_slot) = sample.last_slot;
    let before =
        keys_in(engine, counted, KeyRange::new(Vec::new(), key::slot_prefix(slot))).ok()?;
    // The sample ends inside its last slot, of which only the expiring keys were seen.
    scaled(keys.counted, sample.rows, before.counted.saturating_add(rows_of_slot))
}

fn scaled(number: u64, part: u64, whole: u64) -> Option<u64> {
    u64::try_from((u128::from(number) * u128::from(part)).checked_div(whole.into())?).ok()
}

/// The rows of counted keys among the first ones of family `expire`.
#[derive(Default)]
struct Sample {
    rows: u64,
    /// Those of keys that expire.
    keys: u64,
    /// Those of hashes whose fields do.
    hashes: u64,
    is_whole: bool,
    /// The last slot that was examined, and how many of the rows are in it.
    last_slot: (u16, u64),
}

/// Counts among the first [`COUNTED_EXPIRES`] rows of the counted slots.
fn count_expires(engine: &Engine, counted: &Counted) -> Result<Sample, EngineError> {
    let (mut examined, mut sample) = (0_u64, Sample::default());
    for slots in counted.slots.ranges() {
        let (start, end) = key::slot_bounds(*slots);
        let mut rows =
            engine.cursor(Family::Expire, KeyRange::new(start, end), Direction::Forward)?;
        while let Some((row, value)) = rows.next()? {
            let key = key::ExpireKey::decode(row).ok();
            if let Some(key) = key.as_ref().filter(|key| key.slot != sample.last_slot.0) {
                sample.last_slot = (key.slot, 0);
            }
            if key.is_some_and(|key| counted.has(key.slot, key.namespace)) {
                sample.last_slot.1 += 1;
                let cause = Cause::decode(value).unwrap_or_default();
                sample.rows += 1;
                sample.keys += u64::from(cause != Cause::Fields);
                sample.hashes += u64::from(cause != Cause::Key);
            }
            examined += 1;
            if examined > COUNTED_EXPIRES {
                return Ok(sample);
            }
        }
    }
    Ok(Sample { is_whole: true, ..sample })
}
