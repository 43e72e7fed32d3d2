//! Finishes the transactions that have left locks or records in the Regions that this store leads.
//!
//! Settling is safe at any time. The delay, and the question to the coordinator, only spare a slow
//! transaction its abort. One that holds up a flush is not spared, because the other Regions have
//! been flushed already.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use neokv_encoding::slot::SlotRange;
use neokv_encoding::spanning::{RowKey, TransactionId, lock_bounds, record_bounds};
use neokv_resp::Protocol;
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep, timeout};

use super::calls::Participants;
use super::settle::settle;
use super::waits;
use crate::keyspace::lock_index::read_listed;
use crate::peers::rpc::{Body, Call};
use crate::server::Context;
use crate::server::remote::Origin;

const INTERVAL: Duration = Duration::from_millis(250);

/// How long a transaction is left alone, and how long its coordinator may take to answer.
const GRACE: Duration = Duration::from_millis(500);

/// Maximum transactions that are settled at once.
const MAX_SETTLING: usize = 256;

/// Sweeps until `stop` changes or its sender is gone.
pub(crate) async fn run(context: Arc<Context>, mut stop: watch::Receiver<bool>) {
    let contention = &context.evaluator.contention;
    // When each was first seen, and the last try to settle it.
    let mut known = BTreeMap::<TransactionId, (Instant, Option<(Instant, AbortHandle)>)>::new();
    let mut settling = JoinSet::new();
    while timeout(INTERVAL, stop.changed()).await.is_err() {
        while settling.try_join_next().is_some() {}
        let found = find(&context).await;
        known.retain(|id, _| found.contains_key(id));
        // Those that fail again and again, for lack of a quorum, must not starve the others.
        let mut found = Vec::from_iter(found);
        found.sort_by_key(|(id, _)| known.get(id).and_then(|(_, last)| Some(last.as_ref()?.0)));
        for (id, keys) in found {
            let (seen, last) = known.entry(id).or_insert_with(|| (Instant::now(), None));
            let is_due = seen.elapsed() >= GRACE && last.iter().all(|(_, task)| task.is_finished());
            if is_due && settling.len() < MAX_SETTLING {
                let task = settling.spawn(sweep(Arc::clone(&context), id, keys));
                *last = Some((Instant::now(), task));
            }
        }
        let oldest = known.values().map(|(seen, _)| seen.elapsed().as_millis()).max().unwrap_or(0);
        contention.oldest_ms.store(oldest.try_into().unwrap_or(u64::MAX), Ordering::Relaxed);
    }
    settling.shutdown().await;
    // Those of this store have a moment to finish, so that a stopped server has none.
    let began = Instant::now();
    while !contention.running.lock().is_empty() && began.elapsed() < GRACE {
        sleep(Duration::from_millis(5)).await;
    }
}

/// The transactions with rows in the Regions that are led here, each with its locked keys.
pub(super) async fn find(context: &Arc<Context>) -> BTreeMap<TransactionId, Vec<Bytes>> {
    if !waits::has_locks(context) {
        return BTreeMap::new();
    }
    let context = Arc::clone(context);
    neokv_raftstore::spawn_blocking(move || read_rows(&context)).await.unwrap_or_default()
}

/// The same, on a thread that may wait for the disk.
pub(crate) fn read_rows(context: &Context) -> BTreeMap<TransactionId, Vec<Bytes>> {
    let all = (lock_bounds(SlotRange::ALL).0, record_bounds(SlotRange::ALL).1);
    let is_led = |slot| context.store.region_of_slot(slot).is_some_and(|it| it.is_serving());
    let mut found = BTreeMap::<_, Vec<_>>::new();
    for row in context.locks.rows(all) {
        // A corrupt row is reported by the commands that meet it.
        let Ok(Some(value)) = read_listed(&context.engine, &row) else { continue };
        match RowKey::decode(&row).ok().filter(|key| is_led(key.slot())) {
            Some(RowKey::Record(id)) => drop(found.entry(id).or_default()),
            Some(RowKey::Lock(key)) if let Ok(id) = TransactionId::decode(&value) => {
                found.entry(id).or_default().push(key.metadata().into());
            }
            _ => {}
        }
    }
    found
}

async fn sweep(context: Arc<Context>, id: TransactionId, keys: Vec<Bytes>) {
    let is_in_the_way = keys.iter().any(|key| waits::holds_up_flush(&context, key));
    if !is_in_the_way && is_running(&context, id).await {
        return;
    }
    let origin = Origin { is_proxied: true, ..Origin::direct(0, Protocol::Resp2) };
    if settle(&Participants::new(context, origin), id, keys).await.is_ok() {
        tracing::debug!(transaction = %id, "settled a transaction for its coordinator");
    }
}

/// Whether the coordinator says that it is still working on a transaction.
async fn is_running(context: &Context, id: TransactionId) -> bool {
    if id.coordinator == context.store.id() {
        return context.evaluator.contention.running.lock().contains(&id);
    }
    let call = Call::new(None, Body::IsRunning(id.encode().into()));
    let answer = timeout(GRACE, call.send(&*context.transport, id.coordinator)).await;
    matches!(answer, Ok(Ok(response)) if response.has_effect())
}
