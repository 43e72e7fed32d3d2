//! What a process keeps for the metrics of events.

use std::collections::VecDeque;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use neokv_engine::histogram::Histogram;
use parking_lot::Mutex;

use super::table;

const QUANTILES: [f64; 7] = [0.0, 0.5, 0.9, 0.95, 0.99, 0.999, 1.0];

/// Quantiles cover about this long, or the time since the last scrape if that is longer.
const WINDOW: Duration = Duration::from_secs(60);

/// The least time between two readings that are kept.
const STEP: Duration = Duration::from_secs(10);

/// A number that only grows.
pub(crate) struct Counter(AtomicU64);

impl Counter {
    pub(super) const fn new() -> Counter {
        Counter(AtomicU64::new(0))
    }

    pub(crate) fn add(&self, count: u64) {
        self.0.fetch_add(count, Ordering::Relaxed);
    }

    pub(crate) fn read(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// A number that goes up and down.
pub(crate) struct Gauge(AtomicU64);

impl Gauge {
    pub(super) const fn new() -> Gauge {
        Gauge(AtomicU64::new(0))
    }

    pub(crate) fn set(&self, value: f64) {
        #[cfg(test)]
        assert!(!super::ARE_GAUGES_BROKEN.get(), "told to");
        self.0.store(value.to_bits(), Ordering::Relaxed);
    }

    pub(super) fn read(&self) -> f64 {
        f64::from_bits(self.0.load(Ordering::Relaxed))
    }
}

/// The buckets of a histogram at an instant.
type Reading = (Instant, Vec<(u64, u64)>);

/// Durations, which are reported in seconds.
pub(crate) struct Summary {
    times: LazyLock<Histogram>,
    nanos: AtomicU64,
    /// Of recent scrapes, the oldest first.
    readings: Mutex<VecDeque<Reading>>,
}

impl Summary {
    pub(super) const fn new() -> Summary {
        Summary {
            times: LazyLock::new(Histogram::default),
            nanos: AtomicU64::new(0),
            readings: Mutex::new(VecDeque::new()),
        }
    }

    pub(crate) fn record(&self, time: Duration) {
        self.times.record(time, 1);
        self.nanos.fetch_add(u64::try_from(time.as_nanos()).unwrap_or(0), Ordering::Relaxed);
    }

    pub(super) fn read(&self) -> table::Summary {
        self.read_at(Instant::now())
    }

    fn read_at(&self, now: Instant) -> table::Summary {
        let mut readings = self.readings.lock();
        let is_old = |(at, _): &Reading| now - *at >= WINDOW;
        // The window begins with the newest reading that is old enough, or else with the process.
        while readings.get(1).is_some_and(is_old) {
            readings.pop_front();
        }
        let earlier = readings.front().filter(|it| is_old(it)).map_or(&[][..], |it| &it.1);
        let recent = Vec::from_iter(self.times.buckets_since(earlier));
        let all = Vec::from_iter(self.times.buckets());
        let count = all.iter().map(|(_, count)| count).sum();
        if readings.back().is_none_or(|(at, _)| now - *at >= STEP) {
            readings.push_back((now, all));
        }
        let quantiles = QUANTILES.map(|part| (part, quantile(&recent, part) as f64 / 1e9)).into();
        table::Summary { quantiles, count, sum: self.nanos.load(Ordering::Relaxed) as f64 / 1e9 }
    }
}

/// The lowest bound that this part of the counts does not exceed; 0 without any.
fn quantile(buckets: &[(u64, u64)], part: f64) -> u64 {
    let wanted = part * buckets.iter().map(|(_, count)| count).sum::<u64>() as f64;
    let mut seen = 0;
    let found = buckets.iter().find(|(_, count)| {
        seen += count;
        seen as f64 >= wanted
    });
    found.map_or(0, |(bound, _)| *bound)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_forget_and_totals_do_not() {
        let summary = Summary::new();
        let start = Instant::now();
        let longest = |seconds| {
            let read = summary.read_at(start + Duration::from_secs(seconds));
            (read.quantiles[6].1, read.count)
        };
        summary.record(Duration::from_nanos(1023));
        assert_eq!(longest(0), (1023e-9, 1));
        summary.record(Duration::from_nanos(7));
        assert_eq!(longest(30), (1023e-9, 2));
        assert_eq!(longest(60), (7e-9, 2));
        assert_eq!(longest(90), (0.0, 2));
    }
}
