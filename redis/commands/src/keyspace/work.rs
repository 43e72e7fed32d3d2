//! Counting the work of a request that holds up the writes of its Region.
//!
//! The limit on written bytes does not bound what a command only reads: LREM scans a whole list for
//! an absent element, and a transaction may repeat that a million times. Apply has no clock, so it
//! counts **steps**, each about the time of one row of a scan. A written row takes back the steps
//! that it usually needs, because the write limit bounds those already.
//!
//! Every replica must refuse at the same point. So nothing may be charged that depends on a cache,
//! and a change to these numbers, or to the rows that a write reads, needs a format level.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::error::CommandError;

/// The steps of one request. A command with the most arguments can still look up each of them.
const MAX_STEPS: u64 = 1 << 23;

/// The steps of a lookup or a seek.
pub(super) const LOOKUP_STEPS: u64 = 4;

/// Reading this many bytes takes one more step.
const BYTES_PER_STEP: usize = 512;

/// The steps that a written row takes back.
const STEPS_PER_WRITE: u64 = 32;

/// The steps that a request has taken. Only its own thread counts them.
#[derive(Debug, Default)]
pub(crate) struct Work(AtomicU64);

impl Work {
    /// The steps so far.
    #[inline]
    pub(crate) fn steps(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    /// Counts steps that have read this many bytes, and fails once there are too many.
    #[inline]
    pub(super) fn charge(&self, steps: u64, bytes: usize) -> Result<(), CommandError> {
        let steps = steps.saturating_add((bytes / BYTES_PER_STEP) as u64);
        self.0.store(self.steps().saturating_add(steps), Ordering::Relaxed);
        self.check()
    }

    /// Takes back the steps of a written row. A request that has failed stays failed.
    #[inline]
    pub(super) fn credit_write(&self) {
        if self.steps() <= MAX_STEPS {
            self.0.store(self.steps().saturating_sub(STEPS_PER_WRITE), Ordering::Relaxed);
        }
    }

    /// Fails if there have been too many steps.
    #[inline]
    pub(super) fn check(&self) -> Result<(), CommandError> {
        if self.steps() > MAX_STEPS { Err(CommandError::TooMuchWork) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_take_back_earlier_steps_but_never_a_refusal() {
        let work = Work::default();
        work.credit_write();
        work.charge(MAX_STEPS, BYTES_PER_STEP - 1).unwrap();
        work.credit_write();
        work.charge(STEPS_PER_WRITE, 0).unwrap();
        assert!(matches!(work.charge(0, BYTES_PER_STEP), Err(CommandError::TooMuchWork)));
        work.credit_write();
        assert!(work.check().is_err());
    }
}
