//! Applying an evaluated entry. The leader already has its rows, and need not run it twice.
//!
//! Without this, the row `limiter` of `make bench-cost` takes 20% more instructions.

use neokv_engine::simulation;
use neokv_raftstore::ApplyError;

use super::decoded::Decoded;
use super::{EntryContext, Target};

impl EntryContext {
    /// Applies an evaluated entry whose clock is the Region's.
    pub(super) fn apply_evaluated(
        &self,
        (cx, recorder): Target<'_, '_>,
        entry: &Decoded,
    ) -> Result<(), ApplyError> {
        let rows = cx.evaluated.take();
        // Only the commands can tell an observer or the journal which keys change.
        let must_run = cx.changes.is_some() || recorder.is_some() || self.compares();
        if let Some(rows) = rows.as_ref().filter(|_| !must_run) {
            rows.write_to(&mut cx.batch);
            return Ok(());
        }
        self.apply((cx, recorder), entry, u64::MAX, false)?;
        if let Some(rows) = rows.filter(|_| self.compares()) {
            assert!(rows.are_those_of(&cx.batch)?, "apply and evaluation wrote different rows");
        }
        Ok(())
    }

    /// Whether the leader computes both and compares: in tests, and for half of a simulation.
    fn compares(&self) -> bool {
        if simulation::is_active() { self.seed.is_multiple_of(2) } else { cfg!(debug_assertions) }
    }
}
