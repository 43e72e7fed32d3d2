//! Flow control: a store admits writes at the rate at which it finishes them.
//!
//! A write is acknowledged long before its work is done. Each kind of postponed work allows a rate
//! that falls as the backlog grows, and the lowest rate applies:
//!
//! | backlog | rate |
//! | --- | --- |
//! | dirty rows, while they are written behind | the room that is left, per `HORIZON` |
//! | compaction, expiry or followers | from `MAX_RATE` to `MIN_RATE`, halving in equal steps |
//!
//! No rate needs to know the machine: a backlog grows until its rate is what the store manages.
//! The Regions that have writes share the rate equally. Each collects its share as `Credit`, and
//! its proposer spends that before the log, where a refusal is safe to retry.

pub(crate) mod followers;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use neokv_engine::Engine;
use neokv_engine::debt::Debt;
use neokv_engine::simulation::{self, Place};
use tokio::time::Instant;

/// Bytes per second at the first sign of a backlog.
const MAX_RATE: u64 = 256 << 20;

/// Bytes per second at 100%. It is not zero, because other stores' leaders may cause the backlog.
const MIN_RATE: u64 = 1 << 20;

/// The debt of expiry goes on to 4 KiB/s, because a short script can create many deadlines.
pub const MAX_EXPIRY_PERCENT: u64 = 200;

/// Longer than the way from a proposal to apply, so that the writes in flight still find room.
const HORIZON: Duration = Duration::from_millis(150);

/// How long a Region without credit sleeps.
const TICK: Duration = Duration::from_millis(10);

/// For about this long after its last write, a Region has a share of the rate.
const ACTIVE: Duration = Duration::from_millis(100);

/// What a store is behind with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// Writing dirty rows to RocksDB.
    WriteBehind,
    /// Merging RocksDB's files.
    Compaction,
    /// Deleting expired keys and fields.
    Expiry,
    /// Apply or compaction on the followers that a quorum needs.
    Followers,
}

impl Cause {
    /// All causes.
    pub const ALL: [Cause; 4] =
        [Cause::WriteBehind, Cause::Compaction, Cause::Expiry, Cause::Followers];

    /// Its name in metrics and tools.
    pub fn name(self) -> &'static str {
        match self {
            Cause::WriteBehind => "write-behind",
            Cause::Compaction => "compaction",
            Cause::Expiry => "expiry",
            Cause::Followers => "followers",
        }
    }
}

/// The rate at which a store admits writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limit {
    /// Bytes of commands per second.
    pub rate: u64,
    /// The backlog that sets it.
    pub cause: Cause,
}

/// What flow control has done, for metrics and tools.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FlowStats {
    /// The last limit that made a write wait, if that was within the last second.
    pub limit: Option<Limit>,
    /// For how long any write was waiting, for each of [`Cause::ALL`].
    pub throttled: [Duration; 4],
    /// Commands that were refused after a wait.
    pub refused: u64,
    /// How long ago the oldest key that the latest scans found has expired.
    pub expiry_lag: Duration,
}

/// The admission controller of one store.
#[derive(Debug, Default)]
pub struct FlowControl {
    expiry_percent: AtomicU64,
    writers: parking_lot::Mutex<Writers>,
    /// With the end of the last sleep.
    stats: parking_lot::Mutex<(FlowStats, Option<Instant>)>,
}

impl FlowControl {
    /// The current numbers.
    pub fn stats(&self) -> FlowStats {
        let (stats, until) = *self.stats.lock();
        let is_recent = until.is_some_and(|until| until.elapsed() < Duration::from_secs(1));
        FlowStats { limit: stats.limit.filter(|_| is_recent), ..stats }
    }

    /// Reports the backlog of expired keys, and how much it should slow writes down.
    pub fn set_expiry_debt(&self, lag: Duration, percent: u64) {
        self.stats.lock().0.expiry_lag = lag;
        self.expiry_percent.store(percent, Ordering::Relaxed);
    }

    /// The current limit, if there is one, of a Region whose quorum has this debt.
    #[inline]
    pub(crate) fn limit(&self, engine: &Engine, quorum_percent: u8) -> Option<Limit> {
        if simulation::chooses(Place::Overload) {
            return Some(Limit { rate: 1 << 10, cause: Cause::WriteBehind });
        }
        limit(engine.debt(), self.expiry_percent.load(Ordering::Relaxed), quorum_percent.into())
    }

    /// The part of a limit that is due to a Region.
    pub(crate) fn share(&self, region: u64, limit: Limit, now: Instant) -> u64 {
        let Writers { regions, before, since } = &mut *self.writers.lock();
        if since.is_none_or(|since| now - since >= ACTIVE) {
            (*before, *since) = (std::mem::take(regions).len(), Some(now));
        }
        regions.insert(region);
        limit.rate / regions.len().max(*before) as u64
    }

    /// Sleeps while a Region collects credit.
    pub(crate) async fn sleep(&self, limit: Limit) {
        let end = Instant::now() + TICK;
        {
            // Sleeps that overlap count once.
            let (stats, until) = &mut *self.stats.lock();
            let added = until.replace(end).map_or(TICK, |until| TICK.min(end - until));
            let mut times = Cause::ALL.iter().zip(&mut stats.throttled);
            if let Some((_, time)) = times.find(|(cause, _)| **cause == limit.cause) {
                *time += added;
            }
            stats.limit = Some(limit);
        }
        tokio::time::sleep_until(end).await;
    }

    pub(crate) fn count_refused(&self, commands: usize) {
        self.stats.lock().0.refused += commands as u64;
    }
}

/// The Regions that have asked for credit in the current period of [`ACTIVE`].
#[derive(Debug, Default)]
struct Writers {
    regions: BTreeSet<u64>,
    /// Their number in the period before.
    before: usize,
    since: Option<Instant>,
}

fn limit(debt: Debt, expiry_percent: u64, quorum_percent: u64) -> Option<Limit> {
    // Write-behind has stopped, so the last of its room must stay free for entries in flight.
    if debt.compaction_percent >= 100 && debt.dirty_bytes > debt.dirty_limit / 16 * 15 {
        return Some(Limit { rate: 0, cause: Cause::Compaction });
    }
    let rates = [
        dirty_rate(debt),
        debt_rate(debt.compaction_percent),
        debt_rate(expiry_percent),
        debt_rate(quorum_percent.min(100)),
    ];
    if rates == [None; 4] {
        return None;
    }
    let limits = rates.into_iter().zip(Cause::ALL);
    limits.filter_map(|(rate, cause)| Some(Limit { rate: rate?, cause })).min_by_key(|it| it.rate)
}

fn dirty_rate(Debt { dirty_bytes, dirty_trigger, dirty_limit, .. }: Debt) -> Option<u64> {
    if dirty_bytes <= dirty_trigger {
        return None;
    }
    // An entry would now wait in apply, where it can no longer be refused.
    let Some(room) = dirty_limit.checked_sub(dirty_bytes) else { return Some(0) };
    // The last of the room is spent at the minimum rate, which keeps small writers going.
    let room = room.saturating_sub(dirty_limit / 16) as u64;
    Some(MIN_RATE.max(room.saturating_mul(1000) / u64::from(HORIZON.subsec_millis())))
}

fn debt_rate(percent: u64) -> Option<u64> {
    (percent > 0).then(|| {
        // In hundredths of a halving. Between two halvings the rate falls linearly.
        let halvings = percent.min(MAX_EXPIRY_PERCENT) * u64::from((MAX_RATE / MIN_RATE).ilog2());
        (MAX_RATE >> (halvings / 100)) * (200 - halvings % 100) / 200
    })
}

/// The bytes that one Region may propose: a token bucket.
#[derive(Debug, Default)]
pub(crate) struct Credit {
    bytes: usize,
    refilled: Option<Instant>,
}

impl Credit {
    /// Adds what has accrued at `rate`, and returns the balance. A Region may save up for the
    /// `wanted` bytes that wait in it, but not for a later burst.
    pub(crate) fn refill(&mut self, now: Instant, rate: u64, wanted: usize) -> usize {
        let accrued = |time: Duration| {
            usize::try_from(u128::from(rate) * time.as_micros() / 1_000_000).unwrap_or(usize::MAX)
        };
        let passed = self.refilled.replace(now).map_or(TICK, |last| ACTIVE.min(now - last));
        let most = wanted.saturating_add(accrued(2 * TICK));
        self.bytes = self.bytes.saturating_add(accrued(passed)).min(most);
        self.bytes
    }

    pub(crate) fn spend(&mut self, bytes: usize) {
        self.bytes = self.bytes.saturating_sub(bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit_at(dirty_mib: usize, compaction_percent: u64, expiry: u64) -> Option<(Cause, u64)> {
        let (dirty_bytes, dirty_trigger, dirty_limit) = (dirty_mib << 20, 48 << 20, 64 << 20);
        let debt = Debt { dirty_bytes, dirty_trigger, dirty_limit, compaction_percent };
        limit(debt, expiry, 0).map(|it| (it.cause, it.rate >> 20))
    }

    #[test]
    fn the_largest_backlog_sets_the_rate() {
        assert_eq!(limit_at(48, 0, 0), None);
        assert_eq!(limit_at(54, 25, 0), Some((Cause::WriteBehind, 40)));
        assert_eq!(limit_at(54, 50, 25), Some((Cause::Compaction, 16)));
        assert_eq!(limit_at(54, 50, 100), Some((Cause::Expiry, 1)));
        assert_eq!(limit_at(64, 0, 0), Some((Cause::WriteBehind, 1)));
        assert_eq!(limit_at(65, 99, 100), Some((Cause::WriteBehind, 0)));
        assert_eq!(limit_at(61, 100, 0), Some((Cause::Compaction, 0)));
        assert_eq!(debt_rate(MAX_EXPIRY_PERCENT), Some(4 << 10));
        assert!((1..100).all(|percent| debt_rate(percent + 1) < debt_rate(percent)));
    }

    #[test]
    fn credit_is_saved_only_for_writes_that_wait() {
        let (mut credit, start) = (Credit::default(), Instant::now());
        assert_eq!(credit.refill(start, 1000, 5000), 10);
        assert_eq!(credit.refill(start + 5 * TICK, 1000, 5000), 60);
        credit.spend(50);
        assert_eq!(credit.refill(start + 999 * TICK, 1000, 5000), 110, "not while it was idle");
        assert_eq!(credit.refill(start + 999 * TICK, 1000, 7), 27);
    }

    #[test]
    fn the_regions_that_write_share_one_rate() {
        let (flow, start) = (FlowControl::default(), Instant::now());
        let limit = Limit { rate: 800, cause: Cause::Expiry };
        let total = |regions, period: u32| -> u64 {
            (0..regions).map(|region| flow.share(region, limit, start + ACTIVE * period)).sum()
        };
        total(8, 0);
        assert_eq!([total(8, 1), total(2, 2), total(2, 3)], [800, 200, 800]);
    }
}
