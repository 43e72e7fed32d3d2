//! The limits on the results, the memory and the time of a search.

use std::cell::Cell;

use crate::error::{Error, Result};
use crate::memory::Memory;

/// The most results that a search ranks, or that one store sends as rows to an aggregation.
pub(crate) const MAX_RESULTS: usize = 1_000_000;

/// The steps of work between two checks whether the search is interrupted.
pub(crate) const STEPS_PER_CHECK: usize = 256;

/// What some work may use.
pub(crate) struct Limits<'a> {
    pub(crate) memory: Memory,
    is_interrupted: &'a dyn Fn() -> bool,
    /// Since the last check.
    steps: Cell<usize>,
}

impl<'a> Limits<'a> {
    pub(crate) fn new(memory: &Memory, is_interrupted: &'a dyn Fn() -> bool) -> Limits<'a> {
        Limits { memory: memory.clone(), is_interrupted, steps: Cell::new(0) }
    }

    /// Counts work, and fails if the search is interrupted.
    pub(crate) fn spend(&self, steps: usize) -> Result<()> {
        self.steps.update(|done| done.saturating_add(steps));
        if self.steps.get() >= STEPS_PER_CHECK {
            self.steps.set(0);
            if (self.is_interrupted)() {
                return Err(Error::Timeout);
            }
        }
        Ok(())
    }
}
