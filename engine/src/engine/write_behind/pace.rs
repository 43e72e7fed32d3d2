//! The rate limit of write-behind's files.
//!
//! They share the disk with the Raft log, whose syncs every client waits for. So they are written
//! in small steps, at the rate of RocksDB's background work. The limit is lifted only while a
//! caller waits for the rows, as a flush, a split or a shutdown does.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

use super::super::Engine;
use crate::base::token_bucket::{TokenBucket, nanos};
use crate::rocks::families::MIN_TUNED_RATE;

/// Bytes between two checks of the rate.
const STEP: u64 = 256 << 10;
/// How often a pause checks whether it is over.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The pace of the files of one drain.
pub(super) struct Pace<'a> {
    engine: &'a Engine,
    /// Bytes written and read that the bucket has not seen.
    moved: u64,
    began: Instant,
    /// The time that the drain spends on other work is never lost.
    bucket: TokenBucket<{ u64::MAX }>,
}

impl Engine {
    /// Lifts the limit while the result lives.
    #[must_use]
    pub(crate) fn hurry(&self) -> Arc<()> {
        Arc::clone(&self.0.waiting)
    }
}

impl Pace<'_> {
    pub(super) fn new(engine: &Engine) -> Pace<'_> {
        Pace { engine, moved: 0, began: Instant::now(), bucket: TokenBucket::default() }
    }

    /// Counts bytes that were written or read, and pauses if they exceed the rate.
    pub(super) fn moved(&mut self, bytes: usize) {
        self.moved += bytes as u64;
        if self.moved < STEP {
            return;
        }
        let moved = std::mem::take(&mut self.moved);
        // What is moved in a hurry leaves no debt to sleep off later.
        if !self.is_urgent() {
            self.bucket.take(0, self.rate(), moved);
        }
        while self.is_early() && !self.is_urgent() {
            thread::sleep(POLL_INTERVAL);
        }
    }

    /// Bytes per second; 0 for no limit.
    fn rate(&self) -> u64 {
        let limit = self.engine.options().background_bytes_per_second.map_or(0, u64::from);
        // Like RocksDB, it uses 5% of a high limit until there is need for more.
        let is_relaxed = limit >= MIN_TUNED_RATE && !self.engine.0.rows.is_filling();
        if is_relaxed { limit / 20 } else { limit }
    }

    fn is_early(&self) -> bool {
        !self.bucket.debt(nanos(self.began.elapsed())).is_zero()
    }

    fn is_urgent(&self) -> bool {
        let is_closing = self.engine.0.compactions.are_cancelled.load(Ordering::Relaxed);
        is_closing || Arc::strong_count(&self.engine.0.waiting) > 1
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU64;

    use neokv_encoding::family::Family;

    use super::*;
    use crate::base::options::Options;

    #[test]
    fn bytes_are_due_at_the_rate() {
        let (_dir, engine) = slow(1 << 20);
        let began = Instant::now() - Duration::from_secs(10);
        let is_early = |bytes| {
            let pace = Pace { began, ..Pace::new(&engine) };
            pace.bucket.take(0, pace.rate(), bytes);
            pace.is_early()
        };
        assert_eq!([0, 10, 1000, u64::MAX].map(is_early), [false, false, true, true]);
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
        let (dir, engine) = slow(64 << 20);
        for round in 0..2 {
            fill(&engine, round * 40, 40);
            engine.drain().unwrap();
        }
        fill(&engine, 80, 40);
        engine.0.rows.wake();
        drop(engine);
        let engine = Engine::open(dir.path(), &Options::default()).unwrap();
        for row in 0..120_u32 {
            let found = engine.get_behind(Family::Metadata, &row.to_be_bytes()).unwrap();
            assert!(found.is_some(), "{row}");
        }
    }

    #[test]
    fn the_limit_holds_while_the_dirty_rows_fill_up() {
        let (_dir, engine) = slow(4 << 20);
        let _nobody_drains = engine.0.rows.hold_drain();
        fill(&engine, 0, 60);
        assert!(engine.0.rows.is_filling());
        let pace = Pace::new(&engine);
        pace.bucket.take(0, pace.rate(), STEP);
        assert!(pace.is_early() && !pace.is_urgent());
    }
}
