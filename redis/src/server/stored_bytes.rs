//! The stored bytes of each namespace in the whole cluster, for INFO, metrics and tools.
//!
//! Apply counts them for each slot. A store adds up the counts of its replicas, and asks the
//! leaders of the other Regions once a second while those figures are wanted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use neokv_encoding::eviction::Policy;
use neokv_encoding::tools::{NamespaceBytes, Slots, StoredBytes};
use prost::Message;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::namespace::OPEN_NAMESPACE;
use crate::peers::rpc::{Data, Question, Response};
use crate::server::Context;
use crate::state::facts::{NamespaceFacts, StoredFacts};
use crate::state::host::Host;
use crate::state::reports::Report;
use crate::state::slots::SlotSet;

/// How often the other stores are asked.
const INTERVAL: Duration = Duration::from_secs(1);

/// For this long a store's last report still counts as current. That covers a failover.
const MAX_AGE: Duration = Duration::from_secs(5);

/// Keeps the reports current while they are wanted, until `stop` changes or its sender is gone.
pub(crate) async fn run(context: Arc<Context>, mut stop: watch::Receiver<bool>) {
    let asking = async {
        loop {
            while !context.reports.is_wanted() {
                context.reports.wanted.notified().await;
            }
            refresh(&context).await;
            sleep(INTERVAL).await;
        }
    };
    tokio::select! {
        _ = stop.changed() => {}
        () = asking => {}
    }
}

/// The slots of the replicas here that keep up with their leaders.
fn current_slots(context: &Context) -> SlotSet {
    let current = context.store.regions().into_iter().filter(|region| region.is_in_contact());
    current.map(|region| region.descriptor().slots).collect()
}

/// Asks the other stores for the bytes in the other slots.
pub(super) async fn refresh(context: &Context) {
    let missing = SlotSet::all().without(&current_slots(context));
    if missing.is_empty() {
        return;
    }
    let slots = missing.ranges().iter().copied().map(Slots::from).collect();
    let question = StoredBytes { slots, ..StoredBytes::default() }.encode_to_vec();
    let mut stores = context.services.peers.up();
    stores.retain(|store| !context.is_unreachable(*store));
    let question = Question::StoredBytes(question.into());
    let mut answers = context.services.peers.answers(question.into(), stores);
    while let Some((store, answer)) = answers.next().await {
        if let Some(report) = answer.data().and_then(decode) {
            context.reports.adopt(store, report);
        }
    }
}

fn decode(bytes: &Bytes) -> Option<Report> {
    let message = StoredBytes::decode(bytes.clone()).ok()?;
    Some(Report {
        slots: message.slots.iter().map(|slots| slots.range()).collect::<Option<_>>()?,
        by_owner: message.namespaces.iter().map(|it| (it.namespace, it.measured)).collect(),
        is_complete: message.is_complete,
        at: Instant::now(),
    })
}

fn encode(context: &Context, report: &Report) -> StoredBytes {
    let describe = |(namespace, bytes): (&u32, &u64)| {
        let setting = context.services.maxmemory.setting(*namespace);
        NamespaceBytes {
            namespace: *namespace,
            measured: *bytes,
            maxmemory: setting.bytes,
            maxmemory_policy: setting.policy.name().to_owned(),
        }
    };
    StoredBytes {
        slots: report.slots.ranges().iter().copied().map(Slots::from).collect(),
        namespaces: report.by_owner.iter().map(describe).collect(),
        is_complete: report.is_complete,
    }
}

/// Answers another store. `None` if its question is malformed.
pub(super) async fn answer(context: &Arc<Context>, question: &Bytes) -> Option<Response> {
    let asked = decode(question)?.slots;
    let led = context.store.regions().into_iter().filter(|region| region.is_serving());
    let led = led.map(|region| region.descriptor().slots).filter(|slots| asked.covers(*slots));
    let led = SlotSet::from_iter(led);
    let turn = Arc::clone(&context.services.counting).lock_owned().await;
    let context = Arc::clone(context);
    let counting = neokv_raftstore::spawn_blocking(move || {
        let _turn = turn;
        encode(&context, &count_here(&context, led)).encode_to_vec()
    });
    Some(Response::Data(Data { bytes: counting.await.ok()?.into() }))
}

/// Adds up the counts of these slots in the replicas here. It may read the disk.
fn count_here(context: &Context, slots: SlotSet) -> Report {
    let totals = context.engine.slot_totals(slots.ranges());
    let mut is_complete = totals.is_ok();
    let mut by_owner = BTreeMap::<u32, u64>::new();
    for (stored, totals) in totals.unwrap_or_default() {
        let sum = by_owner.entry(context.services.databases.owner(stored)).or_default();
        *sum = sum.saturating_add_signed(totals.usage.bytes.0);
        is_complete &= totals.usage.uncounted.0 == 0;
    }
    Report { slots, by_owner, is_complete, at: Instant::now() }
}

/// The bytes in the whole cluster. Each slot counts once: by a replica here that keeps up, or else
/// by a report, or else by a replica that does not.
fn count_all(context: &Context) -> Report {
    let current = current_slots(context);
    let mut reported = SlotSet::default();
    let mut elsewhere = Vec::new();
    let mut is_complete = true;
    let by_store = context.reports.by_store.lock();
    for report in
        by_store.values().filter(|it| !it.slots.is_empty() && !it.slots.intersects(&current))
    {
        report.slots.ranges().iter().for_each(|slots| reported.insert(*slots));
        elsewhere.extend(report.by_owner.iter().map(|(owner, bytes)| (*owner, *bytes)));
        is_complete &= report.is_complete && report.at.elapsed() < MAX_AGE;
    }
    drop(by_store);
    let unreported = SlotSet::all().without(&reported);
    is_complete &= unreported.without(&current).is_empty();
    let mut all = count_here(context, unreported);
    all.slots = SlotSet::all();
    all.is_complete &= is_complete;
    for (owner, bytes) in elsewhere {
        let sum = all.by_owner.entry(owner).or_default();
        *sum = sum.saturating_add(bytes);
    }
    all
}

/// The limit of a namespace, with the bytes that writers go by. That reads no disk.
pub(super) fn limit_of(context: &Context, owner: u32) -> StoredFacts {
    let limit = context.services.maxmemory.limits().get(&owner).cloned();
    limit.map_or_else(StoredFacts::default, |limit| StoredFacts {
        bytes: limit.stored(),
        limit: limit.setting.bytes,
        policy: limit.setting.policy,
        ..StoredFacts::default()
    })
}

fn facts_in(context: &Context, all: &Report, owner: u32) -> StoredFacts {
    let bytes = all.by_owner.get(&owner).copied().unwrap_or(0);
    StoredFacts { bytes, is_complete: all.is_complete, ..limit_of(context, owner) }
}

/// What INFO shows of a namespace.
pub(super) fn of_namespace(context: &Context, owner: u32) -> StoredFacts {
    facts_in(context, &count_all(context), owner)
}

/// What the metrics show of the default namespace and of each tenant, also of an empty one.
pub(super) fn of_namespaces(context: &Context) -> Vec<NamespaceFacts> {
    context.reports.ask();
    let mut ids = BTreeSet::from([OPEN_NAMESPACE]);
    if let Some(known) = context.schema.namespaces_copy() {
        ids.extend(known.namespaces.iter().map(|namespace| namespace.id));
    }
    let all = count_all(context);
    ids.into_iter().map(|id| NamespaceFacts { id, stored: facts_in(context, &all, id) }).collect()
}

/// How full the fullest of the namespaces is that have a limit and no eviction, in percent.
pub(super) fn fullest_percent(namespaces: &[NamespaceFacts]) -> u64 {
    let refusing =
        namespaces.iter().map(|it| it.stored).filter(|it| it.policy == Policy::NoEviction);
    refusing.filter_map(|it| it.bytes.saturating_mul(100).checked_div(it.limit)).max().unwrap_or(0)
}

/// The bytes and limits of all namespaces, for a tool. It may read the disk.
pub(super) async fn report(context: &Context) -> StoredBytes {
    let _as_far_as_they_answer = timeout(INTERVAL, refresh(context)).await;
    let mut all = count_all(context);
    for owner in context.services.maxmemory.limits().keys() {
        all.by_owner.entry(*owner).or_default();
    }
    encode(context, &all)
}
