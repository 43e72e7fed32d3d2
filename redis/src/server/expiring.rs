//! Counting the keys that expire, for INFO and the metrics.
//!
//! Apply counts only the keys of each slot, so this reads rows, within a budget:
//!
//! | rows | exact if | drawback |
//! | --- | --- | --- |
//! | the expiry index | few keys expire | a flush of one database leaves its rows behind |
//! | the keys' records | there are few keys | long values use the budget up |
//!
//! If neither is complete, the records that were read are a sample: slots are hashes of the keys.
//!
//! Many clients send INFO when they connect, so a count that has read many rows is used again.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use neokv_encoding::family::Family;
use neokv_encoding::field_expiry::Cause;
use neokv_encoding::key::{self, ExpireKey, UserKey};
use neokv_encoding::metadata::decode_deadlines;
use neokv_encoding::slot::SlotRange;
use neokv_engine::{Direction, Engine, EngineError, KeyRange, Read};
use parking_lot::Mutex;

use crate::process::clock;
use crate::state::facts::Expiring;
use crate::state::slots::SlotSet;

/// A value of this many bytes costs as much of the budget as one more row.
const BYTES_PER_ROW: usize = 256;

/// A seek costs as much as this many rows.
const ROWS_PER_SEEK: u64 = 4;

/// This many rows of the index are compared with their records.
const CHECKED_ROWS: usize = 64;

/// Up to this many keys are counted anew each time.
const FEW_KEYS: u64 = 2048;

/// How long a count of more keys is used again: an estimate always, an exact one until a deadline
/// changes.
const REUSED_FOR: Duration = Duration::from_secs(1);

/// The recent counts that were expensive, by [`Counted::namespace`] and budget.
#[derive(Default)]
pub(crate) struct RecentCounts(Mutex<BTreeMap<(Option<u32>, u64), Recent>>);

#[derive(Clone, Copy)]
struct Recent {
    expiring: Expiring,
    at: Instant,
    /// The number of all keys then, and of the writes to the expiry index.
    keys: u64,
    deadline_writes: u64,
}

impl RecentCounts {
    /// Counts the keys that expire, unless a recent count still holds.
    pub(super) fn count(
        &self,
        engine: &Engine,
        counted: &Counted,
        budget: u64,
    ) -> Result<Expiring, EngineError> {
        let name = (counted.namespace, budget);
        let deadline_writes = engine.deadline_writes();
        let recent = self.0.lock().get(&name).copied();
        if let Some(expiring) = recent.and_then(|it| it.as_of_now(counted.keys, deadline_writes)) {
            return Ok(expiring);
        }
        let expiring = count(engine, counted, budget)?;
        let mut all = self.0.lock();
        all.retain(|of, recent| *of != name && recent.at.elapsed() < REUSED_FOR);
        if counted.keys > FEW_KEYS {
            let recent =
                Recent { expiring, at: Instant::now(), keys: counted.keys, deadline_writes };
            all.insert(name, recent);
        }
        Ok(expiring)
    }
}

impl Recent {
    fn as_of_now(&self, keys: u64, deadline_writes: u64) -> Option<Expiring> {
        let is_unchanged = keys == self.keys && deadline_writes == self.deadline_writes;
        // An estimate is off by more than 1% anyway.
        let is_close = !self.expiring.is_exact && keys.abs_diff(self.keys) <= keys / 100;
        let holds = (is_unchanged || is_close) && self.at.elapsed() < REUSED_FOR;
        holds.then(|| Expiring { keys: self.expiring.keys.min(keys), ..self.expiring })
    }
}

/// Which keys are counted.
#[derive(Default)]
pub(super) struct Counted {
    /// A stored namespace, or `None` for all.
    pub(super) namespace: Option<u32>,
    /// The slots that have any of the keys.
    pub(super) slots: SlotSet,
    pub(super) keys: u64,
}

/// What one scan has found among the counted keys.
#[derive(Default)]
struct Tally {
    rows: u64,
    /// Those of keys that expire, and those of hashes whose fields do.
    keys: u64,
    hashes: u64,
    /// The sum and the number of the TTLs that are known.
    ttl_sum_ms: u128,
    ttls: u64,
    is_whole: bool,
}

impl Tally {
    fn add_ttl(&mut self, expire_ms: u64, now_ms: u64) {
        self.ttl_sum_ms += u128::from(expire_ms.saturating_sub(now_ms));
        self.ttls += u64::from(expire_ms > now_ms);
    }

    fn summary(&self) -> Expiring {
        let mean = self.ttl_sum_ms.checked_div(self.ttls.into()).unwrap_or(0);
        let avg_ttl_ms = u64::try_from(mean).unwrap_or(u64::MAX);
        Expiring { keys: self.keys, hashes: self.hashes, avg_ttl_ms, is_exact: self.is_whole }
    }
}

/// Counts by two scans at most, each of `budget` rows.
fn count(engine: &Engine, counted: &Counted, budget: u64) -> Result<Expiring, EngineError> {
    let now_ms = clock::now_us() / 1000;
    let (index, checked) = scan_index(engine, counted, budget, now_ms)?;
    let is_current = have_records(engine, &checked)?;
    let is_exact = index.is_whole && is_current;
    if is_exact && (index.rows == checked.len() as u64 || counted.keys > budget) {
        return Ok(index.summary());
    }
    let records = scan_records(engine, counted, budget, now_ms)?;
    if records.is_whole || is_exact {
        return Ok(if records.is_whole { records.summary() } else { index.summary() });
    }
    let estimate = |sampled: u64, indexed: u64| {
        let all = (u128::from(sampled) * u128::from(counted.keys)).checked_div(records.rows.into());
        let all = all.and_then(|all| u64::try_from(all).ok()).unwrap_or(0);
        if is_current { all.max(indexed) } else { all }
    };
    let (keys, hashes) =
        (estimate(records.keys, index.keys), estimate(records.hashes, index.hashes));
    Ok(Expiring { keys, hashes, ..records.summary() })
}

/// Also returns the first rows.
fn scan_index(
    engine: &Engine,
    counted: &Counted,
    budget: u64,
    now_ms: u64,
) -> Result<(Tally, Vec<ExpireKey>), EngineError> {
    let (mut tally, mut first) = (Tally::default(), Vec::new());
    tally.is_whole = scan(engine, Family::Expire, budget, |row, value| {
        let Ok(row) = ExpireKey::decode(row) else { return Step::Next };
        match counted.slots.first_from(row.slot) {
            Some(slot) if slot > row.slot => return Step::Seek(key::slot_prefix(slot).into()),
            Some(_) if counted.namespace.is_none_or(|it| it == row.namespace) => {}
            Some(_) => return Step::Next,
            None => return Step::End,
        }
        let cause = Cause::decode(value).unwrap_or_default();
        tally.rows += 1;
        tally.keys += u64::from(cause != Cause::Fields);
        tally.hashes += u64::from(cause != Cause::Key);
        // The time of any other row may be that of a field.
        if cause == Cause::Key {
            tally.add_ttl(row.expire_ms, now_ms);
        }
        if first.len() < CHECKED_ROWS {
            first.push(row);
        }
        Step::Next
    })?;
    Ok((tally, first))
}

/// Whether each of these rows of the index belongs to a key that still has this deadline.
fn have_records(engine: &Engine, rows: &[ExpireKey]) -> Result<bool, EngineError> {
    for ExpireKey { slot, expire_ms, namespace, key } in rows.iter().cloned() {
        // A cursor, because a lookup would count as a hit or a miss of the row cache.
        let start = UserKey { slot, namespace, key }.metadata();
        let range = KeyRange::new(start.clone(), [&start[..], &[0]].concat());
        let mut found = engine.cursor(Family::Metadata, range, Direction::Forward)?;
        let record = found.next()?.and_then(|(_, record)| decode_deadlines(record).ok());
        if record.is_none_or(|(_, deadlines)| deadlines.purge_ms() != expire_ms) {
            return Ok(false);
        }
    }
    Ok(true)
}

fn scan_records(
    engine: &Engine,
    counted: &Counted,
    budget: u64,
    now_ms: u64,
) -> Result<Tally, EngineError> {
    let mut tally = Tally::default();
    tally.is_whole = scan(engine, Family::Metadata, budget, |row, record| {
        let Ok((slot, namespace)) = key::decode_metadata_prefix(row) else { return Step::Next };
        let wanted = counted.namespace.unwrap_or(namespace);
        if namespace != wanted || !counted.slots.contains(slot) {
            let next = counted.slots.first_from(slot + u16::from(namespace > wanted));
            let start = |slot| key::metadata_slot_prefix(slot, counted.namespace.unwrap_or(0));
            return next.map_or(Step::End, |slot| Step::Seek(start(slot).into()));
        }
        if let Ok((_, deadlines)) = decode_deadlines(record) {
            tally.rows += 1;
            tally.keys += u64::from(deadlines.expire_ms != 0);
            tally.hashes += u64::from(deadlines.fields.count != 0);
            tally.add_ttl(deadlines.expire_ms, now_ms);
        }
        Step::Next
    })?;
    Ok(tally)
}

/// How a scan goes on after a row.
enum Step {
    Next,
    Seek(Vec<u8>),
    End,
}

/// Visits the rows of all slots. Returns whether the budget was enough.
fn scan(
    engine: &Engine,
    family: Family,
    budget: u64,
    mut visit: impl FnMut(&[u8], &[u8]) -> Step,
) -> Result<bool, EngineError> {
    let (start, end) = key::slot_bounds(SlotRange::ALL);
    let mut rows = engine.cursor(family, KeyRange::new(start, end), Direction::Forward)?;
    let mut spent = 0;
    while let Some((row, value)) = rows.next()? {
        if spent >= budget {
            return Ok(false);
        }
        spent += 1 + ((row.len() + value.len()) / BYTES_PER_ROW) as u64;
        match visit(row, value) {
            Step::Next => {}
            Step::Seek(target) => {
                spent += ROWS_PER_SEEK;
                rows.seek(&target)?;
            }
            Step::End => break,
        }
    }
    Ok(true)
}
