//! Collects the [`Facts`]. No other place asks Regions, engine, counters, allocator and kernel.

use std::collections::BTreeMap;

use neokv_encoding::catalog::LIBRARIES;
use neokv_encoding::count::Signed;
use neokv_encoding::raft::LogId;
use neokv_encoding::slot::SlotRange;
use neokv_engine::{Engine, EngineError, SlotTotals};
use neokv_raftstore::Status;

use super::routing::scope;
use super::{Context, stored_bytes};
use crate::access::schema::OPEN_NAMESPACE;
use crate::clients::pubsub::ChannelKind;
use crate::command::declare::Flag;
use crate::command::table;
use crate::process::clock;
use crate::process::usage::{Cpu, Memory};
use crate::state::facts::{Activity, ExpiryFacts, Facts, RaftFacts, ServerFacts, TenantActivity};
use crate::state::slots::SlotSet;
use crate::state::stats::errors::without_script_codes;

/// Everything that INFO and the metrics tell. It takes about a millisecond, because it asks engine,
/// kernel and allocator.
///
/// With a `namespace` it is the view of INFO: the keys of that namespace in the slots that this
/// node covers, and counters since CONFIG RESETSTAT. Without one it is the view of the metrics: the
/// keys of all replicas here, and counters since the start, with a row for every command.
#[must_use]
pub fn facts(context: &Context, namespace: Option<u32>) -> Facts {
    let mut facts = facts_without_keys(context, namespace);
    let slots = if namespace.is_some() { scope::counted_slots(context) } else { SlotSet::all() };
    let mut sum = SlotTotals::default();
    for (stored, totals) in context.engine.slot_totals(slots.ranges()).unwrap_or_default() {
        if namespace.is_none_or(|it| it == stored) {
            sum += totals;
        }
    }
    facts.keys = sum.keys;
    facts.expires = expiry_facts(&sum);
    if let Some(stored) = namespace {
        facts.stored =
            stored_bytes::of_namespace(context, context.services.databases.owner(stored));
    } else {
        facts.namespaces = stored_bytes::of_namespaces(context);
        facts.stored.bytes = unsigned(sum.usage.bytes);
        facts.stored.fullest_percent = stored_bytes::fullest_percent(&facts.namespaces);
    }
    facts
}

/// A corrupt count may be negative.
fn unsigned(count: Signed) -> u64 {
    count.0.max(0).cast_unsigned()
}

fn expiry_facts(totals: &SlotTotals) -> ExpiryFacts {
    ExpiryFacts { count: unsigned(totals.usage.expiring), exact: totals.usage.uncounted.0 == 0 }
}

/// The facts that need no disk read.
pub(crate) fn facts_without_keys(context: &Context, namespace: Option<u32>) -> Facts {
    let engine = context.engine.stats();
    let owner = namespace.map(|stored| context.services.databases.owner(stored));
    Facts {
        uptime_seconds: context.started.elapsed().as_secs(),
        time_usec: clock::now_us(),
        memory: Memory::recent(),
        cpu: Cpu::now(),
        disk: context.disk.state(engine.disk_bytes),
        server: server(context, namespace),
        raft: raft(context),
        expires: ExpiryFacts::default(),
        stored: owner.map(|owner| stored_bytes::limit_of(context, owner)).unwrap_or_default(),
        namespaces: Vec::new(),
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
    let hashes = counted.iter().map(|(index, it)| (*index, unsigned(it.usage.expiring_hashes)));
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
        databases: others.map(|(index, it)| (*index, (it.keys, expiry_facts(it).count))).collect(),
        expiring_hashes: hashes.collect(),
        avg_ttls_ms: match counted.values().any(|it| it.usage.expiring.0 > 0) {
            true => avg_ttls(context, namespace).unwrap_or_default(),
            false => BTreeMap::new(),
        },
        has_uncounted_keys: counted.values().any(|it| !expiry_facts(it).exact),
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

/// The counts of each database of a namespace, by its index.
fn count_databases(context: &Context, owner: u32) -> Result<BTreeMap<u8, SlotTotals>, EngineError> {
    let databases = &context.services.databases;
    let totals = context.engine.slot_totals(scope::counted_slots(context).ranges())?;
    let own = totals.into_iter().filter(|(stored, _)| databases.owner(*stored) == owner);
    Ok(own.map(|(stored, totals)| (databases.index(stored), totals)).collect())
}

/// The mean TTL of a sample of each database's keys in milliseconds, by its index.
fn avg_ttls(context: &Context, owner: u32) -> Result<BTreeMap<u8, u64>, EngineError> {
    let databases = &context.services.databases;
    let means = context.avg_ttls.get(&context.engine)?.into_iter();
    let own = means.filter(|(stored, _)| databases.owner(*stored) == owner);
    Ok(own.map(|(stored, mean)| (databases.index(stored), mean)).collect())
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
    let totals = engine.slot_totals(&[SlotRange::ALL]).ok()?;
    Some(totals.values().map(|it| it.keys).fold(0, u64::saturating_add))
}
