//! Chooses the keys to evict.
//!
//! Keys lie in the order of their slots, which is a random one. So the sweep goes round them like
//! the hand of a clock, reads eight keys for each that must go, and takes the least valuable. The
//! next best wait in a pool, so that a stretch of hot keys does not lose any.
//!
//! A volatile policy goes round family `expire`, and so never crosses the keys without a deadline.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use neokv_commands::command::evict;
use neokv_encoding::eviction::{Order, Policy};
use neokv_encoding::family::Family;
use neokv_encoding::field_expiry::Cause;
use neokv_encoding::key::{self, ExpireKey, UserKey};
use neokv_encoding::metadata::decode_deadlines;
use neokv_engine::{KeyRange, Read, Snapshot};

use crate::error::CommandError;
use crate::machine::LogCommand;
use crate::state::maxmemory::accesses;
use crate::state::maxmemory::limit::Limit;
use crate::state::maxmemory::tally::Tally;
use crate::state::slots::SlotSet;

/// Keys that are sampled for each victim.
const SAMPLES: usize = 8;

/// The fewest and the most victims that a round samples for.
const MIN_VICTIMS: usize = 8;
const MAX_VICTIMS: usize = 2048;

/// Keys that stay in the pool between rounds.
const POOL_KEYS: usize = 512;

/// The most rows, and bytes of keys, that one round reads. The pool keeps as many bytes.
const MAX_ROWS: usize = 1 << 16;
const MAX_KEY_BYTES: usize = 4 << 20;

/// What a round should free.
pub(super) struct Demand {
    pub(super) bytes: u64,
    pub(super) limit: Arc<Limit>,
    /// The slots that are led here.
    pub(super) slots: SlotSet,
    /// The stored namespaces that have keys in them, and the sum of those keys.
    pub(super) databases: BTreeSet<u32>,
    pub(super) tally: Tally,
}

/// A key that is to be evicted.
pub(super) struct Victim {
    pub(super) slot: u16,
    pub(super) request: LogCommand,
    /// About how many bytes it has.
    pub(super) bytes: u64,
}

/// A sampled key. They sort by their rank.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    rank: u64,
    hash: u64,
    key: UserKey,
    /// Its deadline, if the policy is a volatile one.
    expire_ms: u64,
}

/// See the module.
#[derive(Default)]
pub(super) struct Sweep {
    /// The row at which the next round begins.
    position: Vec<u8>,
    pool: Vec<Candidate>,
    /// How often it has begun again at the first slot since it last found a key.
    empty_laps: u32,
    rounds: u64,
}

impl Sweep {
    /// Whether it has gone all the way round without finding a key.
    pub(super) fn is_exhausted(&self) -> bool {
        self.empty_laps >= 2
    }

    /// Samples the next keys, and returns the victims. Bounded work.
    ///
    /// # Errors
    /// The engine cannot be read.
    pub(super) fn choose(
        &mut self,
        snapshot: &Snapshot<'_>,
        demand: &Demand,
    ) -> Result<Vec<Victim>, CommandError> {
        let keys = demand.tally.keys.count.max(1).unsigned_abs();
        let mean_bytes = (demand.tally.bytes() / keys).max(1);
        let wanted = usize::try_from(demand.bytes.div_ceil(mean_bytes)).unwrap_or(MAX_VICTIMS);
        let wanted = wanted.clamp(MIN_VICTIMS, MAX_VICTIMS);
        let pooled = self.pool.len();
        self.sample(snapshot, demand, wanted * SAMPLES)?;
        let most = (self.pool.len() - pooled).div_ceil(SAMPLES).max(1);
        self.rank(&demand.limit);

        let mut victims = Vec::new();
        let mut freed = 0;
        let mut candidates = std::mem::take(&mut self.pool).into_iter();
        while freed < demand.bytes
            && victims.len() < most
            && let Some(candidate) = candidates.next()
        {
            if let Some(victim) = check(snapshot, demand, candidate.key)? {
                freed += victim.bytes;
                victims.push(victim);
            }
        }
        let mut bytes = 0;
        let fits = |candidate: &Candidate| {
            bytes += candidate.key.key.len();
            bytes <= MAX_KEY_BYTES
        };
        self.pool = candidates.take(POOL_KEYS).take_while(fits).collect();
        if !victims.is_empty() {
            self.empty_laps = 0;
        }
        Ok(victims)
    }

    /// Adds up to `count` keys to the pool. It stops at the end of the last slot.
    fn sample(
        &mut self,
        snapshot: &Snapshot<'_>,
        demand: &Demand,
        count: usize,
    ) -> Result<(), CommandError> {
        let is_volatile = matches!(demand.limit.setting.policy, Policy::Volatile(_));
        let family = if is_volatile { Family::Expire } else { Family::Metadata };
        let full = self.pool.len() + count;
        let mut read_rows = 0;
        let mut key_bytes = 0;
        for slots in demand.slots.ranges() {
            let mut range = KeyRange::of_slots(*slots);
            range.start = range.start.max(self.position.clone());
            let mut rows = snapshot.scan(family, range)?;
            while let Some((row, value)) = rows.next()? {
                if self.pool.len() >= full || read_rows >= MAX_ROWS || key_bytes >= MAX_KEY_BYTES {
                    self.position = row.to_vec();
                    return Ok(());
                }
                read_rows += 1;
                key_bytes += row.len();
                // A corrupt row is reported by the commands that meet it.
                if is_volatile {
                    let found = ExpireKey::decode(row).ok().filter(|it| {
                        demand.databases.contains(&it.namespace)
                            && Cause::decode(value) != Ok(Cause::Fields)
                    });
                    if let Some(ExpireKey { slot, expire_ms, namespace, key }) = found {
                        self.add(UserKey { slot, namespace, key }, expire_ms);
                    }
                } else if let Ok(user) = UserKey::decode_metadata(row) {
                    match next_row(&demand.databases, &user) {
                        None => self.add(user, 0),
                        Some(next) => rows.seek(&next)?,
                    }
                }
            }
        }
        self.position.clear();
        self.empty_laps = self.empty_laps.saturating_add(1);
        Ok(())
    }

    fn add(&mut self, key: UserKey, expire_ms: u64) {
        let hash = accesses::hash(key.namespace, &key.key);
        self.pool.push(Candidate { rank: 0, hash, key, expire_ms });
    }

    /// Sorts the pool, the least valuable key first. Those of earlier rounds may have been used.
    fn rank(&mut self, limit: &Limit) {
        self.rounds += 1;
        let order = limit.setting.policy.order().unwrap_or(Order::Random);
        let now = limit.accesses.as_ref().map_or(Duration::ZERO, |table| table.now());
        for candidate in &mut self.pool {
            candidate.rank = match (&limit.accesses, order) {
                (Some(table), _) => table.rank(candidate.hash, order, now),
                (None, Order::Ttl) => candidate.expire_ms,
                (None, _) => accesses::scramble(candidate.hash, self.rounds),
            };
        }
        self.pool.sort_unstable();
        self.pool.dedup_by(|first, second| first.key == second.key);
    }
}

/// Where the next of these databases begins, unless the key is in one of them.
fn next_row(databases: &BTreeSet<u32>, user: &UserKey) -> Option<[u8; 6]> {
    match databases.range(user.namespace..).next() {
        Some(next) if *next == user.namespace => None,
        Some(next) => Some(key::metadata_slot_prefix(user.slot, *next)),
        None => {
            let first = databases.first().copied().unwrap_or(u32::MAX);
            Some(key::metadata_slot_prefix(user.slot + 1, first))
        }
    }
}

/// The eviction of a sampled key, if the policy may take that key as it is now.
fn check(
    snapshot: &Snapshot<'_>,
    demand: &Demand,
    user: UserKey,
) -> Result<Option<Victim>, CommandError> {
    let row = user.metadata();
    let Some(record) = snapshot.get(Family::Metadata, &row)? else { return Ok(None) };
    let Ok((_, deadlines)) = decode_deadlines(&record) else { return Ok(None) };
    let needs_deadline = matches!(demand.limit.setting.policy, Policy::Volatile(_));
    if needs_deadline && deadlines.expire_ms == 0 || !demand.slots.contains(user.slot) {
        return Ok(None);
    }
    let bytes = demand.tally.weigh(&row, &record).max(1);
    let args = evict::words(user.key, &record);
    let request = LogCommand::Client { namespace: user.namespace, command: evict::EVICT, args };
    Ok(Some(Victim { slot: user.slot, request, bytes }))
}
