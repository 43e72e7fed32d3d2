//! Timestamps for clients, from the [timestamp oracle](neokv_meta::tso) of the meta servers or from
//! one of a standalone server.
//!
//! One request to the oracle is in progress at a time, and the clients that arrive meanwhile share
//! the next. Nothing is fetched ahead: a timestamp that waited here could be smaller than one that
//! another store has handed out since.

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};

use futures_util::future::BoxFuture;
use neokv_meta::client::Client;
use neokv_meta::tso;
use neokv_raftstore::Clock;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::catalog::CatalogCopy;

/// Maximum timestamps of one command. A millisecond has 2^18, so with larger counts one client
/// could push everybody's timestamps ahead of the clock.
pub(crate) const MAX_COUNT: u16 = 1000;

/// Maximum commands in one request to the oracle, which accepts a count of up to 2^18.
const MAX_BATCH: usize = (1 << 18) / MAX_COUNT as usize;

/// The first of some consecutive timestamps, or why there are none.
type Taken = Result<u64, String>;

/// An oracle.
pub(crate) trait Oracle: Send + Sync {
    /// Takes timestamps that are greater than all before. Calls do not overlap.
    fn take(&self, count: u64) -> BoxFuture<'_, Taken>;
}

impl Oracle for Arc<Client> {
    fn take(&self, count: u64) -> BoxFuture<'_, Taken> {
        Box::pin(async move { self.timestamps(count).await.map_err(|error| error.to_string()) })
    }
}

/// The oracle of a standalone server. Its high-water mark is in the catalog, and so in backups.
pub(crate) struct LocalOracle {
    catalog: Arc<CatalogCopy>,
    clock: Clock,
    /// The next timestamp; `None` before the first of this run.
    next: Mutex<Option<u64>>,
}

impl LocalOracle {
    pub(crate) fn new(catalog: Arc<CatalogCopy>, clock: Clock) -> LocalOracle {
        LocalOracle { catalog, clock, next: Mutex::default() }
    }
}

impl Oracle for LocalOracle {
    fn take(&self, count: u64) -> BoxFuture<'_, Taken> {
        Box::pin(async move {
            let (next, until_ms) = (*self.next.lock(), self.catalog.current().oracle_ms);
            let plan = tso::plan(next, until_ms, self.clock.now_ms(), count);
            let plan = plan.ok_or("the system clock is beyond the largest possible timestamp")?;
            if let Some(save_ms) = plan.save_ms {
                let saved = Arc::clone(&self.catalog).change(super::Until::Sent, move |catalog| {
                    catalog.oracle_ms = save_ms;
                    Ok(())
                });
                saved.await.map_err(|error| error.to_string())?;
            }
            *self.next.lock() = Some(plan.end);
            Ok(plan.first)
        })
    }
}

/// Batches the requests of this node's clients.
#[derive(Default)]
pub(crate) struct Timestamps {
    oracle: OnceLock<Box<dyn Oracle>>,
    queue: Mutex<Queue>,
}

#[derive(Default)]
struct Queue {
    waiting: VecDeque<(u16, oneshot::Sender<Taken>)>,
    /// Whether a task runs [`Timestamps::serve`].
    is_served: bool,
}

impl Timestamps {
    pub(crate) fn open(&self, oracle: impl Oracle + 'static) {
        self.oracle.get_or_init(|| Box::new(oracle));
    }

    /// The first of `count` consecutive timestamps, at most [`MAX_COUNT`]. They are greater than
    /// all that any client had received before this call.
    pub(crate) async fn take(self: Arc<Self>, count: u16) -> Taken {
        let (sender, taken) = oneshot::channel();
        let was_served = {
            let mut queue = self.queue.lock();
            queue.waiting.push_back((count, sender));
            std::mem::replace(&mut queue.is_served, true)
        };
        if !was_served {
            tokio::spawn(self.serve());
        }
        taken.await.unwrap_or_else(|_| Err("the server is shutting down".into()))
    }

    /// Asks the oracle until no client waits.
    async fn serve(self: Arc<Self>) {
        while let Some(mut batch) = self.next_batch() {
            let total = batch.iter().map(|(count, _)| u64::from(*count)).sum();
            let mut next = match self.oracle.get() {
                Some(oracle) => oracle.take(total).await,
                None => Err("this node has no timestamp oracle".into()),
            };
            if next.is_err() {
                // Otherwise each batch of a long queue would wait for a timeout of its own.
                batch.extend(self.queue.lock().waiting.drain(..));
            }
            for (count, sender) in batch {
                let _client_may_have_left = sender.send(next.clone());
                next = next.map(|first| first.saturating_add(count.into()));
            }
        }
    }

    fn next_batch(&self) -> Option<Vec<(u16, oneshot::Sender<Taken>)>> {
        let mut queue = self.queue.lock();
        let length = queue.waiting.len().min(MAX_BATCH);
        queue.is_served = length > 0;
        queue.is_served.then(|| queue.waiting.drain(..length).collect())
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::*;

    /// Starts each request at the next million, so a timestamp tells which request it came from.
    struct Millions(Mutex<u64>);

    impl Oracle for Millions {
        fn take(&self, count: u64) -> BoxFuture<'_, Taken> {
            assert!(count <= 1 << 18);
            let mut requests = self.0.lock();
            *requests += 1;
            Box::pin(std::future::ready(Ok(*requests * 1_000_000)))
        }
    }

    #[tokio::test]
    async fn waiting_clients_share_a_request_and_later_ones_do_not() {
        let timestamps = Arc::new(Timestamps::default());
        timestamps.open(Millions(Mutex::default()));
        let take = |count| Arc::clone(&timestamps).take(count);
        assert_eq!(join_all([1, 5, 2].map(take)).await, [1_000_000, 1_000_001, 1_000_006].map(Ok));
        assert_eq!(take(1).await, Ok(2_000_000));
        let many = join_all([MAX_COUNT; MAX_BATCH + 1].map(take)).await;
        assert_eq!(many[MAX_BATCH - 1..], [Ok(3_261_000), Ok(4_000_000)]);
    }
}
