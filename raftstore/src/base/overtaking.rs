//! Lets reads find keys expired while a long evaluation is running.
//!
//! An entry decides expiry by its stamp, which is taken before its evaluation. So it may still see,
//! and extend, a key whose deadline has passed since. A read that finds such a key normally waits
//! for the entry. Once an evaluation has run for [`PATIENCE_MS`], the read overtakes it instead:
//!
//! ```text
//!   stamp          deadline of k      GET k: nil          the evaluation ends
//!   ──●─────────────────●─────────────────●──────────────────────●──▶
//!                                    overtaken up to k's deadline
//! ```
//!
//! If the evaluation has seen no key with an overtaken deadline, it stands. Otherwise the evaluator
//! repeats it at the current time. The repetition cannot be overtaken, so that it ends: reads
//! decide expiry by its stamp while it runs.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::base::region_clock::RegionClock;

/// How long reads wait for an evaluation before they overtake it.
const PATIENCE_MS: u64 = 100;

/// What the running evaluation of one Region shares with the Region's readers.
pub struct Overtaking {
    clock: RegionClock,
    state: Mutex<State>,
    /// The stamp of the running repetition, or `u64::MAX`.
    held_ms: AtomicU64,
}

#[derive(Default)]
struct State {
    /// The stamp of the evaluation, while reads may overtake it.
    stamp_ms: Option<u64>,
    /// The latest deadline by which reads have overtaken it.
    passed_ms: u64,
    /// What to tell the writes that time out behind it.
    cause: Option<&'static str>,
}

impl Overtaking {
    pub(crate) fn new(clock: RegionClock) -> Overtaking {
        Overtaking { clock, state: Mutex::default(), held_ms: AtomicU64::new(u64::MAX) }
    }

    /// Lets reads overtake the evaluation with this stamp, until [`Overtaking::finish`]. Writes
    /// that time out behind it are told the `cause`.
    pub fn allow(&self, stamp_ms: u64, cause: &'static str) {
        *self.state.lock() = State { stamp_ms: Some(stamp_ms), passed_ms: 0, cause: Some(cause) };
    }

    /// Ends an evaluation that depends on keys being alive, the first of which expires at
    /// `live_until_ms`. If a read has overtaken that, returns the time at which to repeat it.
    pub fn finish(&self, live_until_ms: u64) -> Option<u64> {
        let mut state = self.state.lock();
        state.stamp_ms.take().filter(|_| live_until_ms <= state.passed_ms)?;
        let now_ms = self.clock.now_ms().max(state.passed_ms);
        self.held_ms.store(now_ms, Ordering::Release);
        Some(now_ms)
    }

    /// Forgets the evaluation, however it has ended.
    pub(crate) fn reset(&self) {
        let mut state = self.state.lock();
        *state = State::default();
        self.held_ms.store(u64::MAX, Ordering::Release);
    }

    /// The time by which reads decide expiry.
    #[inline]
    pub(crate) fn read_ms(&self) -> u64 {
        self.clock.now_ms().min(self.held_ms.load(Ordering::Acquire))
    }

    /// What is being evaluated, if it has been running for long.
    pub(crate) fn cause(&self) -> Option<&'static str> {
        let state = self.state.lock();
        state.cause.filter(|_| state.stamp_ms.is_none_or(|stamp_ms| self.is_long(stamp_ms)))
    }

    fn is_long(&self, stamp_ms: u64) -> bool {
        self.clock.now_ms().saturating_sub(stamp_ms) >= PATIENCE_MS
    }

    /// Has the running evaluation treat deadlines up to `until_ms` as passed, if it can. `settle`
    /// runs before the evaluation can end, and says whether nothing else is in flight.
    pub(crate) fn overtake(&self, until_ms: u64, settle: impl FnOnce() -> bool) {
        let mut state = self.state.lock();
        let is_possible = match (state.stamp_ms, self.held_ms.load(Ordering::Acquire)) {
            (Some(stamp_ms), _) => self.is_long(stamp_ms),
            (None, u64::MAX) => false,
            (None, held_ms) => until_ms <= held_ms,
        };
        if is_possible && settle() {
            state.passed_ms = state.passed_ms.max(until_ms);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::clock::Clock;

    fn overtakes(overtaking: &Overtaking, until_ms: u64) -> bool {
        let mut is_settled = false;
        overtaking.overtake(until_ms, || {
            is_settled = true;
            true
        });
        is_settled
    }

    #[test]
    fn only_an_overtaken_deadline_repeats_an_evaluation_and_only_once() {
        let overtaking = Overtaking::new(RegionClock::new(Clock::default(), 0));
        let stamp_ms = overtaking.read_ms() - 1000;
        assert!(!overtakes(&overtaking, stamp_ms + 10), "nothing is running");
        overtaking.allow(stamp_ms, "a test");
        assert!(overtakes(&overtaking, stamp_ms + 10));
        overtaking.overtake(stamp_ms + 20, || false);
        assert_eq!(overtaking.finish(stamp_ms + 11), None);
        assert!(!overtakes(&overtaking, stamp_ms + 20), "its writes are on their way");

        overtaking.allow(stamp_ms, "a test");
        assert!(overtakes(&overtaking, stamp_ms + 10));
        let held_ms = overtaking.finish(stamp_ms + 10).unwrap();
        std::thread::sleep(std::time::Duration::from_millis(2));
        assert_eq!(overtaking.read_ms(), held_ms);
        assert!(overtakes(&overtaking, held_ms) && !overtakes(&overtaking, held_ms + 1));
        assert_eq!(overtaking.finish(0), None);
        overtaking.reset();
        assert!(overtaking.read_ms() > held_ms);
    }
}
