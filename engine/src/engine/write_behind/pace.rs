//! The rate limit of write-behind's files.
//!
//! They share the disk with the Raft log, whose syncs every client waits for. So they are written
//! in small steps, at the rate of RocksDB's background work. The limit is lifted while a caller
//! waits for the rows, or the dirty rows are close to their limit.

use std::num::NonZeroU64;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use super::super::Engine;
use crate::families::MIN_TUNED_RATE;

/// Bytes between two checks of the rate.
const STEP: usize = 256 << 10;
/// How often a pause checks whether it has become urgent.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The number of callers that wait for write-behind.
#[derive(Debug, Default)]
pub(crate) struct Waiting(AtomicUsize);

/// Counts as one of them until it is dropped.
pub(crate) struct Waits<'a>(&'a Waiting);

impl Waiting {
    pub(crate) fn enter(&self) -> Waits<'_> {
        self.0.fetch_add(1, Ordering::Relaxed);
        Waits(self)
    }

    fn is_any(&self) -> bool {
        self.0.load(Ordering::Relaxed) > 0
    }
}

impl Drop for Waits<'_> {
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The pace of the files of one drain.
pub(super) struct Pace<'a> {
    engine: &'a Engine,
    begun: Instant,
    /// Bytes written and read since then.
    moved: u64,
    /// Bytes since the last check.
    step: usize,
}

impl Pace<'_> {
    pub(super) fn new(engine: &Engine) -> Pace<'_> {
        Pace { engine, begun: Instant::now(), moved: 0, step: 0 }
    }

    /// Counts bytes that were written or read, and pauses if they exceed the rate.
    pub(super) fn moved(&mut self, bytes: usize) {
        self.step += bytes;
        if self.step < STEP {
            return;
        }
        self.moved += std::mem::take(&mut self.step) as u64;
        let Some(rate) = self.engine.options().background_bytes_per_second else { return };
        // Like RocksDB, it uses 5% of a high limit until there is need for more.
        let due = due(self.moved, rate) * if rate.get() >= MIN_TUNED_RATE { 20 } else { 1 };
        loop {
            let early = due.saturating_sub(self.begun.elapsed());
            if early.is_zero() || self.is_urgent() {
                return;
            }
            thread::sleep(early.min(POLL_INTERVAL));
        }
    }

    fn is_urgent(&self) -> bool {
        self.engine.0.waiting.is_any() || self.engine.0.rows.is_filling()
    }
}

/// How long these bytes take at a rate.
fn due(bytes: u64, rate: NonZeroU64) -> Duration {
    let nanos = u128::from(bytes) * Duration::from_secs(1).as_nanos() / u128::from(rate.get());
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use neokv_encoding::family::Family;

    use super::*;
    use crate::options::Options;

    #[test]
    fn bytes_are_due_at_the_rate() {
        let due = |bytes, rate| due(bytes, NonZeroU64::new(rate).unwrap());
        assert_eq!(due(1 << 20, 1 << 22), Duration::from_millis(250));
        assert_eq!(due(0, 1), Duration::ZERO);
        assert_eq!(due(u64::MAX, 1), Duration::from_nanos(u64::MAX));
    }

    /// A store that would take days to write at its pace what `fill` leaves.
    fn slow(dirty_bytes: usize) -> (tempfile::TempDir, Engine) {
        let dir = tempfile::tempdir().unwrap();
        let rate = NonZeroU64::new(1);
        let options =
            Options { background_bytes_per_second: rate, dirty_bytes, ..Options::default() };
        let engine = Engine::open(dir.path(), &options).unwrap();
        (dir, engine)
    }

    fn fill(engine: &Engine, from: u32, rows: u32) {
        for row in from..from + rows {
            let mut batch = engine.batch();
            batch.put(Family::Metadata, row.to_be_bytes(), vec![7; 64 << 10]);
            engine.write_behind(vec![batch]).unwrap();
        }
    }

    #[test]
    fn a_pace_holds_nobody_up_who_waits() {
        // Whoever asks for it, or closes the store.
        let (_dir, engine) = slow(64 << 20);
        for round in 0..2 {
            fill(&engine, round * 40, 40);
            engine.drain().unwrap();
        }
        fill(&engine, 80, 40);
        engine.0.rows.wake();
        drop(engine);
        // And whoever writes more than may wait.
        let (dir, engine) = slow(4 << 20);
        fill(&engine, 0, 1000);
        drop(engine);
        let engine = Engine::open(dir.path(), &Options::default()).unwrap();
        for row in 0..1000_u32 {
            let found = engine.get_behind(Family::Metadata, &row.to_be_bytes()).unwrap();
            assert!(found.is_some(), "{row}");
        }
    }
}
