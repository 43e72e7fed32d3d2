//! When and how often the keys of one namespace were used, approximately and in bounded memory.
//!
//! A key's hash picks a bucket of eight entries, which is one cache line. An entry is one word:
//!
//! ```text
//! tag of the key 16 bits · frequency 8 · millisecond of the last use 40
//! ```
//!
//! A full bucket drops the entry that the policy values least, and a key without an entry is the
//! first to be evicted. Entries change without a lock, so a race may lose a use.
//!
//! The frequency is a logarithmic counter (Morris, 1978), with the constants that Redis has by
//! default: about a million uses fill it, and it loses one for each idle minute.

use std::hash::BuildHasher;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use foldhash::quality::FixedState;
use neokv_encoding::eviction::Order;

const TIME_BITS: u32 = 40;
const TAG_SHIFT: u32 = 48;

/// The frequency of a new key, so that it is not the first to go before it had a chance.
const NEW_FREQUENCY: u64 = 5;
const MAX_FREQUENCY: u64 = 255;
const LOG_FACTOR: u64 = 10;
const DECAY_MS: u64 = 60_000;

#[derive(Debug, Default)]
#[repr(align(64))]
struct Bucket([AtomicU64; 8]);

/// What is known of one key. It is zero for none.
#[derive(Clone, Copy)]
struct Entry(u64);

impl Entry {
    fn new(hash: u64, frequency: u64, now_ms: u64) -> Entry {
        Entry(hash >> TAG_SHIFT << TAG_SHIFT | frequency << TIME_BITS | now_ms)
    }

    fn is_of(self, hash: u64) -> bool {
        self.0 != 0 && self.0 >> TAG_SHIFT == hash >> TAG_SHIFT
    }

    fn used_ms(self) -> u64 {
        self.0 & ((1 << TIME_BITS) - 1)
    }

    fn frequency(self, now_ms: u64) -> u64 {
        let idle_minutes = now_ms.saturating_sub(self.used_ms()) / DECAY_MS;
        (self.0 >> TIME_BITS & MAX_FREQUENCY).saturating_sub(idle_minutes)
    }

    /// Keys with lower ranks go first.
    fn rank(self, order: Order, now_ms: u64) -> u64 {
        match order {
            Order::Lfu => self.frequency(now_ms) << TIME_BITS | self.used_ms(),
            _ => self.used_ms(),
        }
    }
}

/// See the module.
#[derive(Debug)]
pub(crate) struct Accesses {
    /// Their number is a power of two.
    buckets: Box<[Bucket]>,
    started: Instant,
}

/// A key of a stored namespace, as the table knows it.
pub(crate) fn hash(stored: u32, key: &[u8]) -> u64 {
    FixedState::default().hash_one((stored, key))
}

/// A number that looks random, and differs for each salt.
pub(crate) fn scramble(hash: u64, salt: u64) -> u64 {
    FixedState::default().hash_one((hash, salt))
}

impl Accesses {
    /// A table of at most this many bytes, which keeps what it can of an earlier one.
    pub(super) fn resized(earlier: Option<&std::sync::Arc<Accesses>>, bytes: usize) -> Accesses {
        let count = Accesses::buckets_in(bytes);
        let Some(earlier) = earlier else {
            let buckets = (0..count).map(|_| Bucket::default()).collect();
            return Accesses { buckets, started: Instant::now() };
        };
        // The lowest bits of a hash pick its bucket, so a key is found in a copy of its old one.
        let copy = |bucket: &Bucket| Bucket(bucket.0.each_ref().map(|it| load(it).0.into()));
        let buckets = earlier.buckets.iter().cycle().take(count).map(copy).collect();
        Accesses { buckets, started: earlier.started }
    }

    fn buckets_in(bytes: usize) -> usize {
        1 << (bytes / size_of::<Bucket>()).max(1).ilog2()
    }

    /// Whether [`Accesses::resized`] would give a table of this one's size.
    pub(super) fn has_size(&self, bytes: usize) -> bool {
        self.buckets.len() == Accesses::buckets_in(bytes)
    }

    /// The time of the table.
    pub(crate) fn now(&self) -> Duration {
        self.started.elapsed()
    }

    fn entries(&self, hash: u64) -> &[AtomicU64] {
        let index = usize::try_from(hash % self.buckets.len() as u64).unwrap_or(0);
        self.buckets.get(index).map_or(&[], |bucket| &bucket.0)
    }

    /// Notes a use of a key.
    pub(super) fn touch(&self, hash: u64, order: Order, now: Duration) {
        let now_ms = millis(now);
        let entries = self.entries(hash);
        if let Some(entry) = entries.iter().find(|entry| load(entry).is_of(hash)) {
            let mut frequency = load(entry).frequency(now_ms);
            let odds = frequency.saturating_sub(NEW_FREQUENCY) * LOG_FACTOR + 1;
            if scramble(hash, now.subsec_nanos().into()).is_multiple_of(odds) {
                frequency = MAX_FREQUENCY.min(frequency + 1);
            }
            entry.store(Entry::new(hash, frequency, now_ms).0, Ordering::Relaxed);
        } else if let Some(least) = entries.iter().min_by_key(|it| load(it).rank(order, now_ms)) {
            least.store(Entry::new(hash, NEW_FREQUENCY, now_ms).0, Ordering::Relaxed);
        }
    }

    /// Drops the entry of a deleted key.
    pub(super) fn forget(&self, hash: u64) {
        if let Some(entry) = self.entries(hash).iter().find(|entry| load(entry).is_of(hash)) {
            entry.store(0, Ordering::Relaxed);
        }
    }

    /// Keys with lower ranks are evicted first.
    pub(crate) fn rank(&self, hash: u64, order: Order, now: Duration) -> u64 {
        let entry = self.entries(hash).iter().map(load).find(|entry| entry.is_of(hash));
        entry.map_or(0, |entry| entry.rank(order, millis(now)))
    }
}

fn load(entry: &AtomicU64) -> Entry {
    Entry(entry.load(Ordering::Relaxed))
}

/// A time for an entry. It is never 0, and suffices for 34 years.
fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis() + 1).unwrap_or(u64::MAX).min((1 << TIME_BITS) - 1)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    fn at(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn key(number: u64) -> u64 {
        hash(0, &number.to_be_bytes())
    }

    #[test]
    fn a_full_table_keeps_the_recent_keys_also_when_it_grows() {
        let small = Arc::new(Accesses::resized(None, 4096));
        (0..10_000).for_each(|number| small.touch(key(number), Order::Lru, at(number)));
        let large = Accesses::resized(Some(&small), 1 << 20);
        for table in [&*small, &large] {
            let rank = |number| table.rank(key(number), Order::Lru, at(10_000));
            assert!((9900..10_000).all(|number| rank(number) == number + 1));
            assert!((0..5000).filter(|number| rank(*number) != 0).count() < 5);
        }
    }

    #[test]
    fn frequency_outranks_recency_until_it_has_decayed() {
        let table = Accesses::resized(None, 4096);
        (0..1000).for_each(|nanos| table.touch(key(1), Order::Lfu, Duration::from_nanos(nanos)));
        let outranks_new_key = |now| {
            table.forget(key(2));
            table.touch(key(2), Order::Lfu, now);
            table.rank(key(1), Order::Lfu, now) > table.rank(key(2), Order::Lfu, now)
        };
        assert!(outranks_new_key(at(5 * DECAY_MS)));
        assert!(!outranks_new_key(at(30 * DECAY_MS)));
    }
}
