//! Keeps the [census](crate::state::maxmemory::census) of stored bytes current, and reports it.
//!
//! A store measures all its replicas, so a follower that becomes the leader knows its bytes
//! already. For the other Regions it asks their leaders.
//!
//! | module | what it does |
//! | --- | --- |
//! | [`scan`] | measures the keys of this store's replicas |
//! | [`exchange`] | follows this store's Regions, and asks other stores for the rest |

pub(super) mod exchange;
mod scan;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use neokv_encoding::eviction::Policy;
use neokv_encoding::tools::{NamespaceBytes, StoredBytes};
use neokv_engine::EngineError;
use tokio::sync::watch;

use self::scan::Pace;
use crate::namespace::OPEN_NAMESPACE;
use crate::server::Context;
use crate::state::facts::{NamespaceFacts, StoredFacts};
use crate::state::maxmemory::Maxmemory;
use crate::state::slots::SlotSet;

/// How long a tool waits until all keys are measured.
const TOOL_PATIENCE: Duration = Duration::from_secs(1);

/// Runs the census whenever it is wanted, until `stop` changes or its sender is gone.
pub(crate) async fn run(context: Arc<Context>, mut stop: watch::Receiver<bool>) {
    let maxmemory = &context.services.maxmemory;
    let census = async {
        loop {
            while !maxmemory.is_wanted() {
                maxmemory.wanted.notified().await;
            }
            set_active(&context, true).await?;
            tokio::select! {
                biased;
                () = exchange::while_wanted(&context) => {}
                () = scan::run(&context, Pace::Urgent) => {}
                () = scan::run(&context, Pace::Idle) => {}
            }
            set_active(&context, false).await?;
        }
    };
    let outcome: Result<(), EngineError> = tokio::select! {
        _ = stop.changed() => Ok(()),
        outcome = census => outcome,
    };
    if let Err(error) = outcome {
        tracing::error!(%error, "failed to follow the stored bytes; maxmemory is not enforced");
    }
    // A scan that is in progress ends at its next row.
    maxmemory.set_active(false);
    drop(maxmemory.scanning.write().await);
}

async fn set_active(context: &Context, is_active: bool) -> Result<(), EngineError> {
    let engine = context.engine.clone();
    let maxmemory = Arc::clone(&context.services.maxmemory);
    let scanning = Arc::clone(&maxmemory.scanning).read_owned().await;
    // It waits for the write in progress, which may wait for the disk.
    let switching = neokv_raftstore::spawn_blocking(move || {
        let _scanning = scanning;
        let engine = engine;
        if !engine.observer::<Maxmemory>().is_some_and(|it| Arc::ptr_eq(&it, &maxmemory)) {
            engine.observe(maxmemory.clone())?;
        }
        engine.between_writes(|| maxmemory.set_active(is_active));
        Ok(())
    });
    switching.await.unwrap_or(Ok(()))
}

/// What INFO shows of a stored namespace, or without one what the metrics show.
pub(super) fn facts(context: &Context, stored: Option<u32>) -> StoredFacts {
    let maxmemory = &context.services.maxmemory;
    if let Some(stored) = stored {
        return of_namespace(maxmemory, context.services.databases.owner(stored));
    }
    maxmemory.ask();
    let report = maxmemory.census.lock().report(SlotSet::all());
    let bytes = report.by_owner.values().flat_map(|bytes| [bytes.measured, bytes.assumed]);
    let limits = maxmemory.limits();
    let refusing = limits.values().filter(|limit| limit.setting.policy == Policy::NoEviction);
    let percents = refusing.map(|it| it.stored().saturating_mul(100) / it.setting.bytes.max(1));
    StoredFacts {
        bytes: bytes.fold(0, u64::saturating_add),
        fullest_percent: percents.max().unwrap_or(0),
        ..StoredFacts::default()
    }
}

fn of_namespace(maxmemory: &Maxmemory, owner: u32) -> StoredFacts {
    let (bytes, is_complete) = maxmemory.census.lock().total(owner);
    let setting = maxmemory.setting(owner);
    StoredFacts {
        bytes: bytes.measured.saturating_add(bytes.assumed),
        is_complete,
        limit: setting.bytes,
        policy: setting.policy,
        ..StoredFacts::default()
    }
}

/// What the metrics show of the default namespace and of each tenant, also of an empty one.
pub(super) fn of_namespaces(context: &Context) -> Vec<NamespaceFacts> {
    let mut ids = BTreeSet::from([OPEN_NAMESPACE]);
    if let Some(known) = context.schema.namespaces_copy() {
        ids.extend(known.namespaces.iter().map(|namespace| namespace.id));
    }
    let maxmemory = &context.services.maxmemory;
    ids.into_iter().map(|id| NamespaceFacts { id, stored: of_namespace(maxmemory, id) }).collect()
}

/// The bytes and limits of all namespaces in the whole cluster, for a tool.
pub(super) async fn report(context: &Context) -> StoredBytes {
    let maxmemory = &context.services.maxmemory;
    maxmemory.ask();
    let deadline = tokio::time::Instant::now() + TOOL_PATIENCE;
    // Only once the keys are counted is it known which namespaces have any.
    maxmemory.settle(&[OPEN_NAMESPACE], TOOL_PATIENCE).await;
    let owners = maxmemory.census.lock().owners();
    let left = deadline.saturating_duration_since(tokio::time::Instant::now());
    maxmemory.settle(&owners, left).await;
    let (_, is_complete) = maxmemory.census.lock().total(OPEN_NAMESPACE);
    let mut report = StoredBytes { is_complete, ..StoredBytes::default() };
    for namespace in owners {
        let (bytes, is_complete) = maxmemory.census.lock().total(namespace);
        let setting = maxmemory.setting(namespace);
        report.is_complete &= is_complete;
        report.namespaces.push(NamespaceBytes {
            namespace,
            measured: bytes.measured,
            assumed: bytes.assumed,
            maxmemory: setting.bytes,
            maxmemory_policy: setting.policy.name().to_owned(),
        });
    }
    report
}
