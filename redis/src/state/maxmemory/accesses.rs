//! When and how often the keys of one namespace were used, approximately and in bounded memory.
//!
//! A key's hash picks a bucket of eight entries, which is one cache line. An entry is one word:
//!
//! ```text
//! tag of the key 16 bits · frequency 8 · state 2 · millisecond of the last use 38
//! ```
//!
//! A full bucket drops the entry that the policy values least. A key without an entry counts as
//! unused since the table was made. Entries change without a lock, so a race may lose a use.
//!
//! The frequency is a logarithmic counter (Morris, 1978), with the constants that Redis has by
//! default: about a million uses fill it, and it loses one for each idle minute.

use std::hash::BuildHasher;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use foldhash::quality::FixedState;
use neokv_encoding::eviction::{Order, fingerprint};

const TIME_BITS: u32 = 38;
const FREQUENCY_SHIFT: u32 = 40;
const TAG_SHIFT: u32 = 48;

/// The millisecond at which a table begins. RESTORE may name a use up to two years before it.
const START_MS: u64 = 1 << 36;

/// The states of an entry. A command is noted before it runs, so its key may not exist yet.
const NAMED: u64 = 0;
/// This store has seen the key being written.
const WRITTEN: u64 = 1;
/// RESTORE has set the entry, and is about to write the key.
const RESTORED: u64 = 2;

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
    fn new(hash: u64, frequency: u64, state: u64, used_ms: u64) -> Entry {
        let tag = hash >> TAG_SHIFT << TAG_SHIFT;
        Entry(tag | frequency << FREQUENCY_SHIFT | state << TIME_BITS | used_ms)
    }

    fn is_of(self, hash: u64) -> bool {
        self.0 != 0 && self.0 >> TAG_SHIFT == hash >> TAG_SHIFT
    }

    fn state(self) -> u64 {
        self.0 >> TIME_BITS & 0b11
    }

    fn used_ms(self) -> u64 {
        self.0 & ((1 << TIME_BITS) - 1)
    }

    fn frequency(self, now_ms: u64) -> u64 {
        let idle_minutes = now_ms.saturating_sub(self.used_ms()) / DECAY_MS;
        (self.0 >> FREQUENCY_SHIFT & MAX_FREQUENCY).saturating_sub(idle_minutes)
    }

    /// Colder keys go first. It holds no time of this table, so stores can compare it.
    fn coldness(self, order: Order, now_ms: u64) -> u64 {
        let idle_ms = now_ms.saturating_sub(self.used_ms());
        match order {
            Order::Lfu => (MAX_FREQUENCY - self.frequency(now_ms)) << TIME_BITS | idle_ms,
            _ => idle_ms,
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

/// A key of a stored namespace, as the tables of all stores know it.
pub(crate) fn hash(stored: u32, key: &[u8]) -> u64 {
    fingerprint(key) ^ fingerprint(&stored.to_be_bytes())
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

    /// Replaces the entry of a key, or else the coldest one in its bucket.
    fn update(
        &self,
        hash: u64,
        order: Order,
        now_ms: u64,
        new: impl FnOnce(Option<Entry>) -> Entry,
    ) {
        let entries = self.entries(hash);
        let coldness = |entry: &&AtomicU64| load(entry).coldness(order, now_ms);
        if let Some(entry) = entries.iter().find(|entry| load(entry).is_of(hash)) {
            entry.store(new(Some(load(entry))).0, Ordering::Relaxed);
        } else if let Some(coldest) = entries.iter().max_by_key(coldness) {
            coldest.store(new(None).0, Ordering::Relaxed);
        }
    }

    /// Notes a use of a key.
    pub(super) fn touch(&self, hash: u64, order: Order, now: Duration) {
        let now_ms = millis(now);
        self.update(hash, order, now_ms, |old| {
            let Some(old) = old else { return Entry::new(hash, NEW_FREQUENCY, NAMED, now_ms) };
            let mut frequency = old.frequency(now_ms);
            let odds = frequency.saturating_sub(NEW_FREQUENCY) * LOG_FACTOR + 1;
            if scramble(hash, now.subsec_nanos().into()).is_multiple_of(odds) {
                frequency = MAX_FREQUENCY.min(frequency + 1);
            }
            Entry::new(hash, frequency, old.state(), now_ms)
        });
    }

    /// Notes the options of RESTORE.
    pub(super) fn restore(&self, hash: u64, order: Order, idle: Duration, frequency: Option<u8>) {
        let now_ms = millis(self.now());
        // As in Redis, a policy ignores the option of the other one.
        let idle_ms = if order == Order::Lru { idle.as_millis() } else { 0 };
        let used_ms = now_ms.saturating_sub(idle_ms.try_into().unwrap_or(u64::MAX));
        let entry = Entry::new(hash, frequency.map_or(NEW_FREQUENCY, u64::from), RESTORED, used_ms);
        self.update(hash, order, now_ms, |_| entry);
    }

    /// Notes that a key is written which may not have existed.
    pub(super) fn note_created(&self, hash: u64, order: Order, now: Duration) {
        let now_ms = millis(now);
        self.update(hash, order, now_ms, |old| match old.filter(|it| it.state() != NAMED) {
            Some(old) if old.state() == RESTORED => {
                Entry::new(hash, old.frequency(now_ms), WRITTEN, old.used_ms())
            }
            Some(old) => Entry::new(hash, old.frequency(now_ms), WRITTEN, now_ms),
            // The commands that have missed it were no uses.
            None => Entry::new(hash, NEW_FREQUENCY, WRITTEN, now_ms),
        });
    }

    /// Drops the entry of a deleted key, unless RESTORE is about to write it again.
    pub(super) fn forget(&self, hash: u64) {
        let entry = self.entries(hash).iter().find(|entry| load(entry).is_of(hash));
        if let Some(entry) = entry.filter(|entry| load(entry).state() != RESTORED) {
            entry.store(0, Ordering::Relaxed);
        }
    }

    /// Colder keys are evicted first, on whichever store they are.
    pub(crate) fn coldness(&self, hash: u64, order: Order, now: Duration) -> u64 {
        let entry = self.entries(hash).iter().map(load).find(|entry| entry.is_of(hash));
        entry.unwrap_or(Entry::new(hash, 0, NAMED, START_MS)).coldness(order, millis(now))
    }
}

fn load(entry: &AtomicU64) -> Entry {
    Entry(entry.load(Ordering::Relaxed))
}

/// A time for an entry. It suffices for six years.
fn millis(time: Duration) -> u64 {
    let elapsed = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    elapsed.saturating_add(START_MS + 1).min((1 << TIME_BITS) - 1)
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
            let idle = |number| table.coldness(key(number), Order::Lru, at(10_000));
            assert!((9900..10_000).all(|number| idle(number) == 10_000 - number));
            assert!((0..5000).filter(|number| idle(*number) <= 10_000).count() < 5);
        }
    }

    #[test]
    fn frequency_outranks_recency_until_it_has_decayed() {
        let table = Accesses::resized(None, 4096);
        (0..1000).for_each(|nanos| table.touch(key(1), Order::Lfu, Duration::from_nanos(nanos)));
        let outranks_new_key = |now| {
            table.forget(key(2));
            table.touch(key(2), Order::Lfu, now);
            table.coldness(key(1), Order::Lfu, now) < table.coldness(key(2), Order::Lfu, now)
        };
        assert!(outranks_new_key(at(5 * DECAY_MS)));
        assert!(!outranks_new_key(at(30 * DECAY_MS)));
    }
}
