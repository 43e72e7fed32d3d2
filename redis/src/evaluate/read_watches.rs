//! The watches that spanning reads hold on this store, in the Regions that it leads.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use neokv_engine::FrozenEngine;
use neokv_raftstore::ReadPoint;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::RedisEvaluator;
use crate::state::key_watches::KeyWatch;
use crate::state::scripts::TIME_LIMIT;

/// After this time a watch is dropped, because its coordinator may have died.
const LIFETIME: Duration = TIME_LIMIT.saturating_add(Duration::from_secs(5));

/// The part of a spanning read in one Region.
pub(crate) struct ReadWatch {
    /// The permission for all its reads.
    pub(crate) point: ReadPoint,
    pub(crate) keys: KeyWatch,
    /// Of a pin: the rows as they were.
    pub(crate) rows: Option<FrozenEngine>,
}

/// By token. Dropping the sender ends the watch's timer.
pub(super) type ReadWatches = Arc<Mutex<BTreeMap<u64, (Arc<ReadWatch>, oneshot::Sender<()>)>>>;

impl RedisEvaluator {
    /// Keeps a watch, and returns its token.
    pub(crate) fn keep_read_watch(&self, watch: Arc<ReadWatch>) -> u64 {
        let token = self.next_id();
        let mut all = self.read_watches.lock();
        all.insert(token, (watch, self.start_timer(token)));
        token
    }

    /// Gives a watch a new lifetime, and returns it.
    pub(crate) fn renew_read_watch(&self, token: u64) -> Option<Arc<ReadWatch>> {
        let mut all = self.read_watches.lock();
        let (watch, timer) = all.get_mut(&token)?;
        *timer = self.start_timer(token);
        Some(Arc::clone(watch))
    }

    fn start_timer(&self, token: u64) -> oneshot::Sender<()> {
        let (all, (sender, ended)) = (Arc::clone(&self.read_watches), oneshot::channel());
        tokio::spawn(async move {
            if tokio::time::timeout(LIFETIME, ended).await.is_err() {
                let _dropped_unlocked = all.lock().remove(&token);
            }
        });
        sender
    }

    /// The watch with this token, unless it has ended.
    pub(crate) fn read_watch(&self, token: u64) -> Option<Arc<ReadWatch>> {
        self.read_watches.lock().get(&token).map(|(watch, _)| Arc::clone(watch))
    }

    /// Forgets a token, and returns its watch.
    pub(crate) fn take_read_watch(&self, token: u64) -> Option<Arc<ReadWatch>> {
        self.read_watches.lock().remove(&token).map(|(watch, _)| watch)
    }

    /// The number of open watches.
    pub(crate) fn read_watch_count(&self) -> usize {
        self.read_watches.lock().len()
    }
}
