//! Shares answers between tabs, and bounds how many are computed at once.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

use super::reply::Reply;
use crate::error::CliError;

/// How long an answer is reused, from when its work began. A page that asks once a second gets a
/// new one each time.
pub(super) const LIFETIME: Duration = Duration::from_millis(900);

/// An answer that may still be in progress.
type Pending = watch::Receiver<Option<Reply>>;

/// Recent answers, by request.
pub(super) struct Cache<K> {
    answers: Mutex<HashMap<K, (Instant, Pending)>>,
    lifetime: Duration,
    workers: Arc<Semaphore>,
}

impl<K: Eq + Hash> Cache<K> {
    pub(super) fn new(workers: usize, lifetime: Duration) -> Cache<K> {
        Cache { answers: Mutex::default(), lifetime, workers: Arc::new(Semaphore::new(workers)) }
    }

    /// Returns the answer to an equal request that is recent or in progress, or else runs `work`.
    pub(super) async fn get(
        &self,
        key: K,
        work: impl FnOnce() -> Result<Reply, CliError> + Send + 'static,
    ) -> Reply {
        let known = self.current().get(&key).map(|(_, pending)| pending.clone());
        if let Some(pending) = known {
            return wait(pending).await;
        }
        let Some(permit) = self.permit().await else { return Reply::internal_error() };
        // An equal request may have begun while this one waited.
        let begin = || (Instant::now(), spawn(permit, work));
        let pending = self.current().entry(key).or_insert_with(begin).1.clone();
        wait(pending).await
    }

    /// Runs work whose answer must not be shared.
    pub(super) async fn run(
        &self,
        work: impl FnOnce() -> Result<Reply, CliError> + Send + 'static,
    ) -> Reply {
        match self.permit().await {
            Some(permit) => wait(spawn(permit, work)).await,
            None => Reply::internal_error(),
        }
    }

    /// Forgets all answers, because a change has made them stale.
    pub(super) fn clear(&self) {
        self.current().clear();
    }

    async fn permit(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.workers).acquire_owned().await.ok()
    }

    /// The answers, without those that have expired.
    fn current(&self) -> MutexGuard<'_, HashMap<K, (Instant, Pending)>> {
        let mut answers = self.answers.lock().unwrap_or_else(PoisonError::into_inner);
        answers.retain(|_, (began, pending)| {
            let is_in_progress = pending.has_changed().is_ok();
            is_in_progress || began.elapsed() < self.lifetime
        });
        answers
    }
}

/// The work keeps its permit even if the client disconnects.
fn spawn(
    permit: OwnedSemaphorePermit,
    work: impl FnOnce() -> Result<Reply, CliError> + Send + 'static,
) -> Pending {
    let (done, pending) = watch::channel(None);
    tokio::task::spawn_blocking(move || {
        done.send_replace(Some(work().unwrap_or_else(Reply::from)));
        drop((done, permit));
    });
    pending
}

async fn wait(mut pending: Pending) -> Reply {
    let reply = pending.wait_for(Option::is_some).await.ok().and_then(|it| it.clone());
    reply.unwrap_or_else(Reply::internal_error)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

    use futures_util::future::join_all;

    use super::*;

    #[tokio::test]
    async fn equal_requests_share_their_work_and_workers_are_bounded() {
        static RUNS: AtomicUsize = AtomicUsize::new(0);
        static RUNNING: AtomicUsize = AtomicUsize::new(0);
        let work = || {
            assert!(RUNNING.fetch_add(1, SeqCst) < 2);
            std::thread::sleep(Duration::from_millis(10));
            RUNNING.fetch_sub(1, SeqCst);
            Reply::of(&RUNS.fetch_add(1, SeqCst))
        };
        let cache = Cache::new(2, Duration::MAX);
        let replies = join_all((0..50).map(|tab| cache.get(tab % 5, work))).await;
        assert!(replies.iter().all(|reply| reply.status.is_success()));
        assert_eq!(RUNS.load(SeqCst), 5);
        cache.clear();
        cache.get(0, work).await;
        assert_eq!(RUNS.load(SeqCst), 6);
    }
}
