//! Collects the [`Facts`]. No other place asks Regions, engine, counters, allocator and kernel.

use std::collections::BTreeMap;

use neokv_encoding::catalog::LIBRARIES;
use neokv_encoding::family::Family;
use neokv_encoding::key;
use neokv_encoding::raft::LogId;
use neokv_encoding::slot::SlotRange;
use neokv_encoding::slot_stats::SlotStats;
use neokv_engine::{Direction, Engine, EngineError, KeyRange, Read};
use neokv_raftstore::Status;

use super::expiring::Counted;
use super::routing::scope;
use super::{Context, stored_bytes};
use crate::access::schema::OPEN_NAMESPACE;
use crate::clients::pubsub::ChannelKind;
use crate::command::declare::Flag;
use crate::command::table;
use crate::process::clock;
use crate::process::usage::{Cpu, Memory};
use crate::state::facts::{
    Activity, Expiring, ExpiryFacts, Facts, RaftFacts, ServerFacts, TenantActivity,
};
use crate::state::slots::SlotSet;
use crate::state::stats::errors::without_script_codes;

/// Rows that may be read to count the keys that expire: for the metrics, which are sampled every
/// second, and for INFO, whose larger databases share them.
const METRICS_ROWS: u64 = 2_048;
const INFO_ROWS: u64 = 32_768;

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
    let group = |stored| namespace.is_none_or(|it| it == stored).then_some(namespace);
    let found = keys(&context.engine, &slots, group).unwrap_or_default();
    let counted = found.into_values().next().unwrap_or_default();
    let expiring =
        context.expiring.count(&context.engine, &counted, METRICS_ROWS).unwrap_or_default();
    let expires = ExpiryFacts { count: expiring.keys, exact: expiring.is_exact };
    Facts { expires, keys: counted.keys, ..facts }
}

/// The facts that need no disk read.
pub(crate) fn facts_without_keys(context: &Context, namespace: Option<u32>) -> Facts {
    let engine = context.engine.stats();
    Facts {
        uptime_seconds: context.started.elapsed().as_secs(),
        time_usec: clock::now_us(),
        memory: Memory::recent(),
        cpu: Cpu::now(),
        disk: context.disk.state(engine.disk_bytes),
        server: server(context, namespace),
        raft: raft(context),
        expires: ExpiryFacts::default(),
        stored: stored_bytes::facts(context, namespace),
        namespaces: match namespace {
            Some(_) => Vec::new(),
            None => stored_bytes::of_namespaces(context),
        },
        engine,
        keys: 0,
    }
}

/// The rest of what INFO tells a client of this namespace.
pub(crate) fn activity(context: &Context, namespace: u32, with_keys: bool) -> Activity {
    let services = &context.services;
    let is_tenant = namespace != OPEN_NAMESPACE;
    let mut clients = context.clients.all();
    clients.retain(|client| !is_tenant || client.tenant() == namespace);
    let counted = with_keys.then(|| count_databases(context, namespace));
    let is_keyspace_incomplete = matches!(counted, Some(Err(_)));
    let counted = counted.and_then(Result::ok).unwrap_or_default();
    let others = counted.iter().filter(|(index, _)| **index != 0);
    let not_ready = services.admin.readiness.reasons(&context.schema);
    let catalog = context.schema.catalog().current();
    Activity {
        blocked_clients: clients.iter().filter(|client| client.is_blocked()).count(),
        pause: services.admin.pause.left(),
        blocking_keys: context.evaluator.interests().awaited_keys(),
        tracking: services.tracking().counts(namespace),
        cross_region: services.cross_region.seen(),
        locks: context.locks.len(),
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
        databases: others.map(|(index, (keys, it))| (*index, (*keys, it.keys))).collect(),
        expiring_hashes: counted.iter().map(|(index, (_, it))| (*index, it.hashes)).collect(),
        expiring: counted.iter().map(|(index, (_, it))| (*index, *it)).collect(),
        children_cpu: Cpu::of_children(),
        is_under_systemd: neokv_meta::observe::systemd::is_listening(),
        watching_clients: clients.iter().filter(|client| client.is_watching()).count(),
        client_bytes: clients.iter().map(|client| client.buffered()).sum(),
        shard_channels: services.pubsub.names(namespace, ChannelKind::Shard).len(),
        functions: crate::catalog::functions::entries(&catalog, namespace).count(),
        libraries: catalog.entries(namespace, LIBRARIES).count(),
        saves: services.admin.saves.status(),
        writes: writes(context),
        expired_fields: context.stats.since_reset().expired_fields,
        tenant: is_tenant.then(|| TenantActivity {
            clients: clients.len() as u64,
            counts: context.stats.tenants.counts(namespace),
            is_incomplete: false,
        }),
    }
}

/// The write commands that have succeeded since the start, those of scripts included.
pub(crate) fn writes(context: &Context) -> u64 {
    let counts = context.stats.command_counts(&context.stats.since_start());
    let writes = table::all().zip(counts).filter(|(command, _)| command.has(Flag::Write));
    writes.map(|(_, count)| count.calls.saturating_sub(count.failed)).sum()
}

/// By the index of each database: its keys, and those that expire.
fn count_databases(
    context: &Context,
    owner: u32,
) -> Result<BTreeMap<u8, (u64, Expiring)>, EngineError> {
    let (engine, databases) = (&context.engine, &context.services.databases);
    let group = |stored| (databases.owner(stored) == owner).then_some(Some(stored));
    let found = keys(engine, &scope::counted_slots(context), group)?;
    let larger = found.values().filter(|it| it.keys > METRICS_ROWS).count().max(1);
    let described = found.values().map(|counted| {
        let expiring = context.expiring.count(engine, counted, INFO_ROWS / larger as u64);
        let index = databases.index(counted.namespace.unwrap_or(owner));
        (index, (counted.keys, expiring.unwrap_or_default()))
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

/// Clients and commands, of all namespaces.
fn server(context: &Context, namespace: Option<u32>) -> ServerFacts {
    let (stats, is_since_start) = (&context.stats, namespace.is_none());
    let mut totals = if is_since_start { stats.since_start() } else { stats.since_reset() };
    let mut command_stats = stats.command_counts(&totals);
    command_stats.retain(|count| is_since_start || count.calls != 0 || count.rejected != 0);
    let commands = command_stats.iter().map(|count| count.calls).sum();
    let error_replies = totals.errors.values().sum();
    if is_since_start {
        // Anyone may read the metrics.
        totals.errors = without_script_codes(totals.errors);
    }
    ServerFacts {
        clients: u64::try_from(context.clients.len()).unwrap_or(u64::MAX),
        connections: totals.connections,
        rejected_connections: totals.rejected_connections,
        commands,
        input_bytes: totals.input_bytes,
        output_bytes: totals.output_bytes,
        error_replies,
        expired_keys: totals.expired_keys,
        evicted_keys: totals.evicted_keys,
        command_stats,
        error_stats: totals.errors.into_iter().collect(),
    }
}

/// The keys of all replicas in this store, in all namespaces.
pub(crate) fn all_keys(engine: &Engine) -> Option<u64> {
    let found = keys(engine, &SlotSet::all(), |_| Some(None)).ok()?;
    Some(found.values().map(|counted| counted.keys).sum())
}

/// Adds up the counts that apply keeps for these slots. `group` says whether a stored namespace is
/// counted, and as which [`Counted::namespace`]. A count that cannot be read is left out.
fn keys(
    engine: &Engine,
    slots: &SlotSet,
    group: impl Fn(u32) -> Option<Option<u32>>,
) -> Result<BTreeMap<Option<u32>, Counted>, EngineError> {
    let mut found = BTreeMap::new();
    let mut add = |stored: u32, run: SlotRange, keys: u64| {
        let Some(namespace) = group(stored) else { return };
        let counted = found.entry(namespace).or_insert(Counted { namespace, ..Counted::default() });
        // Corrupt counts may be any number.
        counted.keys = counted.keys.saturating_add(keys);
        counted.slots.insert(run);
    };
    if engine.visit_key_counts(slots.ranges(), |stored| group(stored).is_some(), &mut add) {
        return Ok(found);
    }
    let mut rows = engine.cursor(Family::SlotStats, KeyRange::all(), Direction::Forward)?;
    while let Some((row, value)) = rows.next()? {
        let Ok((slot, stored)) = key::decode_slot_stats(row) else { continue };
        if slots.contains(slot) {
            let keys = SlotStats::decode(value).map_or(0, |it| it.keys);
            add(stored, SlotRange { start: slot, end: slot.saturating_add(1) }, keys);
        }
    }
    Ok(found)
}
