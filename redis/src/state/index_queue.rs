//! The collections that wait for a rank index.
//!
//! The queue is in memory only. If a request is lost or does not fit, the next slow query repeats
//! it, and the build continues where the stored index ends.

use std::collections::VecDeque;

use bytes::Bytes;
use neokv_encoding::key::UserKey;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::keyspace::RankDemand;
use crate::namespace::in_database;
use crate::process::budget::is_within_share;

/// The most keys in the queue.
const MAX_KEYS: usize = 256;
/// Once the keys in the queue have this many bytes, no other is added.
const MAX_BYTES: usize = 1 << 20;

/// The keys of collections, each once, in the order of their next build steps.
#[derive(Default)]
pub(crate) struct IndexQueue {
    keys: Mutex<VecDeque<UserKey>>,
    added: Notify,
}

impl IndexQueue {
    /// Waits for the key whose turn it is. It stays in the queue until [`IndexQueue::end_turn`].
    pub(crate) async fn next(&self) -> UserKey {
        loop {
            if let Some(key) = self.keys.lock().front() {
                return key.clone();
            }
            self.added.notified().await;
        }
    }

    /// Removes the first key, or moves it to the end if its build `continues`.
    pub(crate) fn end_turn(&self, continues: bool) {
        let mut keys = self.keys.lock();
        let first = keys.pop_front();
        keys.extend(first.filter(|_| continues));
    }

    /// Moves all keys to another queue, as far as that has room.
    pub(crate) fn move_to(&self, other: &IndexQueue) {
        std::mem::take(&mut *self.keys.lock()).iter().for_each(|key| other.report(key, 0));
    }
}

impl RankDemand for IndexQueue {
    fn report(&self, key: &UserKey, _rows: u64) {
        let mut keys = self.keys.lock();
        let bytes: usize = keys.iter().map(|it| it.key.len()).sum();
        let owner = in_database(key.namespace, 0);
        let own = keys.iter().filter(|it| in_database(it.namespace, 0) == owner);
        let has_room = |held, used, limit: usize| {
            used < limit && is_within_share(owner, held + 1, limit - used)
        };
        if has_room(own.clone().count(), keys.len(), MAX_KEYS)
            && has_room(own.map(|it| it.key.len()).sum(), bytes, MAX_BYTES)
            && !keys.contains(key)
        {
            // An argument shares the connection's read buffer.
            keys.push_back(UserKey { key: Bytes::copy_from_slice(&key.key), ..*key });
            self.added.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(name: impl ToString) -> UserKey {
        UserKey::new(0, name.to_string().into())
    }

    #[tokio::test]
    async fn sets_take_turns() {
        let queue = IndexQueue::default();
        ["a", "b", "a"].iter().for_each(|name| queue.report(&key(name), 1000));
        for (name, continues) in [("a", true), ("b", false), ("a", false)] {
            assert_eq!(queue.next().await, key(name));
            queue.end_turn(continues);
        }
        assert!(queue.keys.lock().is_empty());
    }

    #[test]
    fn a_tenant_leaves_room_for_others() {
        let queue = IndexQueue::default();
        let report = |namespace, number: u32| {
            queue.report(&UserKey::new(namespace, number.to_string().into()), 1000);
        };
        (0..300).for_each(|number| report(1, number));
        assert_eq!(queue.keys.lock().len(), MAX_KEYS / 2);
        report(in_database(1, 3), 0);
        report(2, 0);
        assert_eq!(queue.keys.lock().len(), MAX_KEYS / 2 + 1);
    }

    #[test]
    fn the_queue_is_bounded() {
        for (width, expected) in [(1, MAX_KEYS), (MAX_BYTES / 32, 32)] {
            let queue = IndexQueue::default();
            (0..300).for_each(|number| queue.report(&key(format!("{number:width$}")), 1000));
            assert_eq!(queue.keys.lock().len(), expected);
        }
    }
}
