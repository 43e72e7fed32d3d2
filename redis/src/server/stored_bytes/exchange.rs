//! Follows this store's Regions, and asks other stores for the bytes of the rest.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes as Buffer;
use futures_util::stream::{FuturesUnordered, StreamExt};
use neokv_encoding::slot::SlotRange;
use neokv_encoding::tools::{NamespaceBytes, Slots, StoredBytes};
use prost::Message;
use tokio::time::Instant;

use crate::peers::rpc::{Data, Question, Response};
use crate::server::Context;
use crate::state::host::Host;
use crate::state::maxmemory::census::{Bytes, Report};
use crate::state::slots::SlotSet;

/// How often the others are asked while a limit is set or an answer is missing, and otherwise.
const INTERVAL: Duration = Duration::from_millis(100);
const IDLE_INTERVAL: Duration = Duration::from_secs(1);

/// For this long a replica without a leader, or a store's last report, still counts as current.
/// That covers a failover.
const MAX_SILENCE: Duration = Duration::from_secs(5);

/// Runs until the census is no longer wanted.
pub(super) async fn while_wanted(context: &Context) {
    let maxmemory = &context.services.maxmemory;
    // One question for each store at a time, so that a slow store delays no other's answer.
    let mut asked = BTreeSet::new();
    let mut answers = FuturesUnordered::new();
    let mut last_contacts = BTreeMap::new();
    let mut last_reports = BTreeMap::<u64, Instant>::new();
    while maxmemory.is_wanted() {
        let replicas = current_replicas(context, &mut last_contacts);
        let missing = maxmemory.census.lock().set_replicas(&replicas);
        if !missing.is_empty() {
            for store in context.services.peers.up() {
                if !context.is_unreachable(store) && asked.insert(store) {
                    answers.push(ask(context, store, &missing));
                }
            }
        }
        last_reports.retain(|_, at| at.elapsed() < MAX_SILENCE);
        maxmemory.census.lock().outdate(|store| !last_reports.contains_key(&store));
        let is_urgent = maxmemory.has_limits() || !maxmemory.census.lock().has_all_reports();
        let mut pause =
            std::pin::pin!(tokio::time::sleep(if is_urgent { INTERVAL } else { IDLE_INTERVAL }));
        loop {
            tokio::select! {
                () = &mut pause => break,
                Some((store, report)) = answers.next() => {
                    asked.remove(&store);
                    if let Some(report) = report {
                        last_reports.insert(store, Instant::now());
                        maxmemory.census.lock().adopt(store, report);
                    }
                }
            }
        }
    }
}

/// The slots of the replicas here, without those that their leader has left behind. It updates when
/// each Region was last in contact.
fn current_replicas(context: &Context, contacts: &mut BTreeMap<u64, Instant>) -> Vec<SlotRange> {
    let now = Instant::now();
    let before = std::mem::take(contacts);
    let mut replicas = Vec::new();
    for region in context.store.regions() {
        let earlier = before.get(&region.id()).filter(|_| !region.is_in_contact());
        let contact = earlier.copied().unwrap_or(now);
        contacts.insert(region.id(), contact);
        let slots = region.descriptor().slots;
        if !slots.is_empty() && now - contact < MAX_SILENCE {
            replicas.push(slots);
        }
    }
    replicas
}

/// Asks a store for its report on those of these slots that it leads.
fn ask(
    context: &Context,
    store: u64,
    slots: &SlotSet,
) -> impl Future<Output = (u64, Option<Report>)> + use<> {
    let slots = slots.ranges().iter().copied().map(Slots::from).collect();
    let question = StoredBytes { slots, ..StoredBytes::default() }.encode_to_vec();
    let question = Question::StoredBytes(question.into());
    let asking = context.services.peers.ask_each(question.into(), BTreeSet::from([store]));
    async move { (store, asking.await.first().and_then(Response::data).and_then(decode)) }
}

fn decode(bytes: &Buffer) -> Option<Report> {
    let message = StoredBytes::decode(bytes.clone()).ok()?;
    let bytes_of = |it: &NamespaceBytes| Bytes { measured: it.measured, assumed: it.assumed };
    Some(Report {
        slots: message.slots.iter().map(|slots| slots.range()).collect::<Option<_>>()?,
        by_owner: message.namespaces.iter().map(|it| (it.namespace, bytes_of(it))).collect(),
        is_complete: message.is_complete,
    })
}

/// Answers another store. `None` if its question is malformed.
pub(in crate::server) fn answer(context: &Context, question: &Buffer) -> Option<Response> {
    let asked = decode(question)?.slots;
    let maxmemory = &context.services.maxmemory;
    maxmemory.ask();
    let led = context.store.regions().into_iter().filter(|region| region.is_serving());
    let led = led.map(|region| region.descriptor().slots).filter(|slots| asked.covers(*slots));
    let report = maxmemory.census.lock().report(led.collect());
    let describe = |(namespace, bytes): (&u32, &Bytes)| NamespaceBytes {
        namespace: *namespace,
        measured: bytes.measured,
        assumed: bytes.assumed,
        ..NamespaceBytes::default()
    };
    let message = StoredBytes {
        slots: report.slots.ranges().iter().map(|slots: &SlotRange| (*slots).into()).collect(),
        namespaces: report.by_owner.iter().map(describe).collect(),
        is_complete: report.is_complete,
    };
    Some(Response::Data(Data { bytes: message.encode_to_vec().into() }))
}
