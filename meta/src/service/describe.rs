//! Everything that is known, for people.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Lead;
use crate::api;
use crate::cluster::{Cluster, Counted, Settings, Usage};
use crate::records::Records;
use crate::registry::Registry;
use crate::reports::Reports;
use crate::rules::split;

/// What the records alone tell: for a tool that reads one server, which may be dead.
///
/// The reports of the stores are in the leader's memory only. So this names no leader and no size,
/// and a store's state is empty.
pub fn describe_records(records: &Records) -> api::DescribeReply {
    let reports = Reports::since(Duration::ZERO);
    let cluster = reports.cluster(records, Settings::default());
    let mut described = known(records, &reports, &cluster, &BTreeMap::new(), Duration::ZERO);
    described.stores.iter_mut().for_each(|store| store.state.clear());
    described
}

/// The answer to Describe.
pub(super) fn describe(
    registry: &Registry,
    records: &Records,
    lead: &Lead,
    settings: Settings,
    now: Duration,
) -> api::DescribeReply {
    let cluster = lead.reports.cluster(records, settings);
    api::DescribeReply {
        leader: registry.server(),
        term: lead.term,
        members: registry.members(),
        ..known(records, &lead.reports, &cluster, &lead.waiting, now)
    }
}

/// All but who answers. `waiting` tells why the change of a Region waits.
fn known(
    records: &Records,
    reports: &Reports,
    cluster: &Cluster,
    waiting: &BTreeMap<u64, String>,
    now: Duration,
) -> api::DescribeReply {
    let operators = records.operators();
    let operators = operators.map(|(region, operator)| api::DescribedOperator {
        region,
        operator: Some(operator.clone()),
    });
    let namespaces = records.namespaces().map(|(id, namespace)| {
        let mut namespace = namespace.clone();
        namespace.token_sha256 = Default::default();
        api::DescribedNamespace { id, namespace: Some(namespace) }
    });
    api::DescribeReply {
        cluster: records.cluster().cloned(),
        stores: stores(records, reports, cluster, now),
        regions: regions(reports, cluster, waiting, now),
        operators: operators.collect(),
        namespaces: namespaces.collect(),
        ..api::DescribeReply::default()
    }
}

/// The answer to Rules.
pub(super) fn rules(cluster: &Cluster, now: Duration) -> api::RulesReply {
    let rules = crate::rules::ALL.iter().map(|&(name, rule, aim)| {
        let found = rule(cluster, now);
        api::DescribedRule {
            name: name.into(),
            aim: aim.into(),
            proposals: found.proposals.into_iter().map(|proposal| proposal.reason).collect(),
            left_out: found
                .left_out
                .iter()
                .map(|(id, why)| format!("region {id}: {why}"))
                .collect(),
        }
    });
    api::RulesReply { rules: rules.collect() }
}

/// The answer to Status.
pub(super) fn status(registry: &Registry) -> api::StatusReply {
    let status = registry.status();
    let ineligible = registry.region().config().monitor.as_ref().and_then(|it| it.ineligible());
    api::StatusReply {
        id: registry.server(),
        role: status.role.name().to_owned(),
        term: status.term,
        leader: status.leader_store.unwrap_or(0),
        last: status.last_index.unwrap_or(0),
        applied: status.applied.map_or(0, |applied| applied.index),
        members: registry.members(),
        servers: None,
        ineligible: ineligible.map(|why| why.why().to_owned()).unwrap_or_default(),
    }
}

/// Every store, those that have left too.
fn stores(
    records: &Records,
    reports: &Reports,
    cluster: &Cluster,
    now: Duration,
) -> Vec<api::DescribedStore> {
    let counted = Counted::new(cluster);
    let wide = |count: usize| u64::try_from(count).unwrap_or(u64::MAX);
    let stores = records.stores().map(|(id, store)| {
        let known = cluster.stores.get(&id);
        let silent = known.map_or(Default::default(), |_| now.saturating_sub(reports.heard(id)));
        let health = reports.health(id).cloned();
        api::DescribedStore {
            id,
            store: Some(store.clone()),
            state: cluster.state(id, now).to_string(),
            silent_ms: u64::try_from(silent.as_millis()).unwrap_or(u64::MAX),
            capacity: known.map_or(0, |at| at.capacity),
            used: known.map_or(0, |at| at.used),
            replicas: wide(counted.regions_on(id)),
            leaders: wide(counted.leaders_on(id)),
            health: health.map(|health| api::Health {
                active_peers: Vec::new(),
                indexed_peers: Vec::new(),
                ..health
            }),
            stale: reports.stale(id).unwrap_or_default().to_owned(),
        }
    });
    stores.collect()
}

fn regions(
    reports: &Reports,
    cluster: &Cluster,
    waiting: &BTreeMap<u64, String>,
    now: Duration,
) -> Vec<api::DescribedRegion> {
    let regions = cluster.regions.values().map(|region| api::DescribedRegion {
        descriptor: region.descriptor.encode().into(),
        leader: region.leader.unwrap_or(0),
        bytes: region.bytes,
        pending: region.pending.iter().copied().collect(),
        waiting: waiting.get(&region.id()).cloned().unwrap_or_default(),
        clock_ahead_ms: reports.clock_ahead_ms(region.id()),
        stuck: reports.lag.stuck(region.id()),
        usage: cluster.usage.get(&region.id()).map(usage),
        unsplittable: split::unsplittable(cluster, region, now).unwrap_or_default(),
        is_hibernating: reports.meters.is_hibernating(region.id()),
    });
    regions.collect()
}

fn usage(usage: &Usage) -> api::Usage {
    let Usage { size, keys, reads, writes, apply_busy, hot_slot, .. } = *usage;
    let apply_busy = u32::try_from(apply_busy).unwrap_or(u32::MAX);
    let load = api::Load { reads, writes, apply_busy, hot_slot: hot_slot.map(u32::from) };
    api::Usage { size, keys, load: Some(load) }
}
