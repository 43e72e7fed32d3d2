//! How long the disk takes, and how many threads that calls for.

use std::time::{Duration, Instant};

/// About the processor time of a load that reads one block.
const WORK: Duration = Duration::from_micros(20);

/// Reads that take longer do not come from the page cache.
const SLOW: Duration = Duration::from_micros(60);

/// For sizing, a longer read counts as this. Its thread may only have lost its core, and a
/// saturated disk gains nothing from more threads.
const LONGEST: Duration = Duration::from_millis(1);

/// After this time, a measurement says nothing about the next read.
const VALID_FOR: Duration = Duration::from_secs(1);

/// The weight of a load in the moving averages is one in this many.
const WINDOW: u32 = 64;

/// On a fast disk one load in this many is timed. RocksDB reads the clock a dozen times for it.
const TIMED_EVERY: u32 = 8;

/// What the loads in progress may hold together.
const IN_FLIGHT_BYTES: u64 = 32 << 20;

/// The times and sizes of the loads that have read from files.
#[derive(Default)]
pub(super) struct Gauge {
    /// The moving average per block.
    pub(super) wait: Duration,
    /// The same, of times that are cut at [`LONGEST`].
    bounded_wait: Duration,
    /// The size of the largest recent load. It rises at once, because memory depends on it.
    bytes: u64,
    pub(super) measured_at: Option<Instant>,
    /// The loads that have read a file since then.
    untimed: u32,
}

impl Gauge {
    /// Whether the next load should be timed.
    pub(super) fn wants_time(&self, now: Instant) -> bool {
        self.untimed >= TIMED_EVERY - 1 || !self.is_fast(now)
    }

    /// Adds a load that has read a file and was not timed.
    pub(super) fn record_size(&mut self, bytes: u64) {
        self.bytes = bytes.max(self.bytes);
        self.untimed = self.untimed.saturating_add(1);
    }

    /// Adds a load that has read at least one block.
    pub(super) fn record(&mut self, blocks: u64, bytes: u64, time: Duration, now: Instant) {
        let sample = time / u32::try_from(blocks).unwrap_or(u32::MAX).max(1);
        let window = if self.is_current(now) { WINDOW } else { 1 };
        let add = |average: Duration, sample| (average * (window - 1) + sample) / window;
        self.wait = add(self.wait, sample);
        self.bounded_wait = add(self.bounded_wait, sample.min(LONGEST));
        self.bytes = bytes.max(if window > 1 { self.bytes / 8 * 7 } else { 0 });
        self.measured_at = Some(now);
        self.untimed = 0;
    }

    /// How many threads keep one core busy.
    pub(super) fn threads_per_core(&self) -> usize {
        (self.bounded_wait.subsec_micros() / WORK.subsec_micros()).max(1) as usize
    }

    /// Whether so many loads at once would hold too much memory. A row's size is unknown until it
    /// is read, so recent loads stand for the next ones.
    pub(super) fn is_too_many(&self, loads: usize) -> bool {
        loads > 1
            && self.bytes.saturating_mul(loads as u64) > IN_FLIGHT_BYTES
            && self.is_current(Instant::now())
    }

    /// Whether reads are known to take microseconds.
    pub(super) fn is_fast(&self, now: Instant) -> bool {
        self.bounded_wait < SLOW && self.is_current(now)
    }

    fn is_current(&self, now: Instant) -> bool {
        self.measured_at.is_some_and(|at| now.duration_since(at) < VALID_FOR)
    }
}
