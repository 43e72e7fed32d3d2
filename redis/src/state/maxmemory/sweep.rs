//! Chooses the keys that this store offers for eviction.
//!
//! Keys lie in the order of their slots, which is a random one. So the sweep goes round them like
//! the hand of a clock, reads eight keys for each that must go, and offers the coldest. The
//! next best wait in a pool, so that a stretch of hot keys does not lose any.
//!
//! A volatile policy goes round family `expire`, and so never crosses the keys without a deadline.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use neokv_commands::command::evict;
use neokv_encoding::eviction::{Order, Policy};
use neokv_encoding::family::Family;
use neokv_encoding::field_expiry::Cause;
use neokv_encoding::key::{self, ExpireKey, UserKey};
use neokv_encoding::metadata::{Weight, decode_deadlines};
use neokv_encoding::slot_stats::SlotRecord;
use neokv_engine::{KeyRange, Read, Snapshot};
use tokio::time::Instant;

use super::accesses::{self, Accesses};
use crate::error::CommandError;
use crate::machine::LogCommand;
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

/// On a slow disk the sampling ends after this time, so that the coordinator gets an offer.
const MAX_SAMPLING: Duration = Duration::from_millis(250);

/// After a round without any key, the sweep rests for this many times its length, up to a limit.
const REST_FACTOR: u32 = 10;
const MAX_REST: Duration = Duration::from_secs(1);

/// What a round should free.
pub(crate) struct Demand {
    pub(crate) bytes: u64,
    pub(crate) policy: Policy,
    pub(crate) accesses: Option<Arc<Accesses>>,
    /// The slots that are led here, and the stored namespaces that have bytes in them.
    pub(crate) slots: SlotSet,
    pub(crate) databases: BTreeSet<u32>,
}

/// A key that may be evicted.
pub(crate) struct Victim {
    candidate: Candidate,
    pub(crate) request: LogCommand,
    pub(crate) bytes: u64,
}

impl Victim {
    pub(crate) fn slot(&self) -> u16 {
        self.candidate.key.slot
    }

    pub(crate) fn coldness(&self) -> u64 {
        self.candidate.coldness.0
    }
}

/// A sampled key. They sort with the coldest first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    coldness: Reverse<u64>,
    hash: u64,
    key: UserKey,
    /// Its deadline, if the policy is a volatile one.
    expire_ms: u64,
}

/// The sweep over the keys of one namespace.
#[derive(Default)]
pub(crate) struct Sweep {
    /// The victims of the last round, the coldest first.
    pub(crate) offer: Vec<Victim>,
    /// The number of that round.
    pub(crate) rounds: u64,
    /// The row at which the next round begins.
    position: Vec<u8>,
    pool: Vec<Candidate>,
    /// The mean size of the last victims, which tells how many keys to sample.
    mean_bytes: Option<u64>,
    /// How often it has begun again at the first slot since it last found a key.
    empty_laps: u32,
    rests_until: Option<Instant>,
}

impl Sweep {
    /// Whether it has gone all the way round without finding a key.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.empty_laps >= 2
    }

    /// Samples the next keys, and makes a new offer. Bounded work.
    ///
    /// # Errors
    /// The engine cannot be read.
    pub(crate) fn choose(
        &mut self,
        snapshot: &Snapshot<'_>,
        demand: &Demand,
    ) -> Result<(), CommandError> {
        let began = Instant::now();
        if self.rests_until.is_some_and(|until| began < until) {
            return Ok(());
        }
        self.pool.extend(self.offer.drain(..).map(|victim| victim.candidate));
        let wanted = self.mean_bytes.map_or(0, |mean| demand.bytes.div_ceil(mean));
        let wanted = usize::try_from(wanted).unwrap_or(MAX_VICTIMS).clamp(MIN_VICTIMS, MAX_VICTIMS);
        let pooled = self.pool.len();
        self.sample(snapshot, demand, wanted * SAMPLES)?;
        let most = (self.pool.len() - pooled).div_ceil(SAMPLES).max(1);
        self.rank(demand);

        let mut offered = 0u64;
        let mut candidates = std::mem::take(&mut self.pool).into_iter();
        while offered < demand.bytes
            && self.offer.len() < most
            && let Some(candidate) = candidates.next()
        {
            if let Some(victim) = check(snapshot, demand, candidate)? {
                offered = offered.saturating_add(victim.bytes);
                self.offer.push(victim);
            }
        }
        let mut bytes = 0;
        let fits = |candidate: &Candidate| {
            bytes += candidate.key.key.len();
            bytes <= MAX_KEY_BYTES
        };
        self.pool = candidates.take(POOL_KEYS).take_while(fits).collect();
        if let Some(mean) = offered.checked_div(self.offer.len() as u64) {
            self.mean_bytes = Some(mean);
            self.empty_laps = 0;
        } else if self.is_exhausted() {
            self.rests_until = Some(Instant::now() + (began.elapsed() * REST_FACTOR).min(MAX_REST));
        }
        Ok(())
    }

    /// Adds up to `count` keys to the pool. It stops at the end of the last slot.
    fn sample(
        &mut self,
        snapshot: &Snapshot<'_>,
        demand: &Demand,
        count: usize,
    ) -> Result<(), CommandError> {
        let is_volatile = matches!(demand.policy, Policy::Volatile(_));
        let family = if is_volatile { Family::Expire } else { Family::Metadata };
        let full = self.pool.len() + count;
        let deadline = Instant::now() + MAX_SAMPLING;
        let mut read_rows = 0;
        let mut key_bytes = 0;
        for slots in demand.slots.ranges() {
            let mut range = KeyRange::of_slots(*slots);
            range.start = range.start.max(self.position.clone());
            let mut rows = snapshot.scan(family, range)?;
            while let Some((row, value)) = rows.next()? {
                let is_late = read_rows >= MIN_VICTIMS * SAMPLES && Instant::now() >= deadline;
                let has_read_enough = read_rows >= MAX_ROWS || key_bytes >= MAX_KEY_BYTES;
                if self.pool.len() >= full || has_read_enough || is_late {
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
        self.pool.push(Candidate { coldness: Reverse(0), hash, key, expire_ms });
    }

    /// Sorts the pool, the coldest key first. Those of earlier rounds may have been used.
    fn rank(&mut self, demand: &Demand) {
        self.rounds += 1;
        let order = demand.policy.order().unwrap_or(Order::Random);
        let now = demand.accesses.as_ref().map_or(Duration::ZERO, |table| table.now());
        for candidate in &mut self.pool {
            candidate.coldness = Reverse(match (&demand.accesses, order) {
                (Some(table), _) => table.coldness(candidate.hash, order, now),
                (None, Order::Ttl) => u64::MAX - candidate.expire_ms,
                (None, _) => accesses::scramble(candidate.hash, self.rounds),
            });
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
    candidate: Candidate,
) -> Result<Option<Victim>, CommandError> {
    let user = &candidate.key;
    let Some(record) = snapshot.get(Family::Metadata, &user.metadata())? else { return Ok(None) };
    let Ok((_, deadlines)) = decode_deadlines(&record) else { return Ok(None) };
    let needs_deadline = matches!(demand.policy, Policy::Volatile(_));
    if needs_deadline && deadlines.expire_ms == 0 || !demand.slots.contains(user.slot) {
        return Ok(None);
    }
    // The eviction of a key that is not counted yet would not lower the count.
    let Some(value_bytes) = Weight::bytes_of(&record) else { return Ok(None) };
    let slot = snapshot.get(Family::SlotStats, &key::slot_stats(user.slot, user.namespace))?;
    if slot.and_then(|it| SlotRecord::decode(&it).ok()?.usage.exact()).is_none() {
        return Ok(None);
    }
    let bytes = value_bytes.saturating_add(user.key.len() as u64).max(1);
    let args = evict::words(user.key.clone(), &record);
    let request = LogCommand::Client { namespace: user.namespace, command: evict::EVICT, args };
    Ok(Some(Victim { candidate, request, bytes }))
}
