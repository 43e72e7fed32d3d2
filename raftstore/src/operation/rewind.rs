//! The clock of a Region goes back to the right time, after a wrong clock has carried it ahead.
//!
//! ```text
//!   propose   the leader, whose own clock is right by now: the first stamp of the next era
//!   apply     the Region's clock becomes that stamp
//! ```
//!
//! Keys that were purged meanwhile stay gone. Keys that had expired and were not purged yet come
//! back, and an expiry that was computed from the wrong time stays as it was stored.

use std::time::Duration;

use neokv_encoding::proto::admin_command::Kind;
use neokv_encoding::proto::{AdminCommand, RewindClock};
use neokv_encoding::{hlc, level};

use crate::apply::{AdminOutcome, AdminRefusal, OperationContext};
use crate::base::error::StoreError;
use crate::machine::StateMachine;
use crate::region::Region;

impl<M: StateMachine> Region<M> {
    /// How far the Region's time is ahead of this machine's clock.
    pub fn clock_ahead(&self) -> Duration {
        Duration::from_millis(self.clock.ahead_ms().saturating_add(self.store_ahead_ms()))
    }

    /// The store's clock follows a corrected wall clock only slowly.
    fn store_ahead_ms(&self) -> u64 {
        self.config.clock.offset_ms().min(0).unsigned_abs()
    }

    /// Takes the Region's time back to this store's, and returns by how much: zero if it was less
    /// than a minute ahead.
    ///
    /// # Errors
    ///
    /// [`StoreError::NotLeader`] if another replica leads. [`StoreError::Refused`] below format
    /// level 3, after [`hlc::MAX_ERA`] rewinds, and while the store's own clock is ahead.
    pub async fn rewind_clock(&self) -> Result<Duration, StoreError> {
        let refused = |why: String| StoreError::Refused { region: self.id, why };
        let ahead = self.clock_ahead();
        if !self.is_serving() {
            return Err(self.not_serving().into());
        }
        if ahead < Duration::from_millis(hlc::MIN_REWIND_MS) {
            return Ok(Duration::ZERO);
        }
        if self.store_ahead_ms() >= hlc::MIN_REWIND_MS {
            let why = "the system clock was set back, but the store's internal clock is still \
                ahead of it; restart the meta servers and then the stores, one at a time";
            return Err(refused(why.into()));
        }
        if self.is_frozen() {
            return Err(refused("a merge is in progress; retry when it has ended".into()));
        }
        if self.config.level.get() < level::CLOCK_REWIND {
            return Err(refused(format!(
                "rewinding the clock requires format level {}",
                level::CLOCK_REWIND
            )));
        }
        let hlc = hlc::rewind(self.published.clock(), self.config.clock.now_ms());
        let hlc = hlc.ok_or_else(|| {
            refused(format!(
                "the Region's clock has already been rewound {} times, which is the maximum",
                hlc::MAX_ERA
            ))
        })?;
        let command = AdminCommand { kind: Some(Kind::RewindClock(RewindClock { hlc })) };
        self.propose_admin(self.descriptor().epoch, command).await?;
        tracing::warn!(region = self.id, by = ?ahead, "rewound the Region's clock");
        Ok(ahead)
    }
}

/// Starts the next era. A rewind that another one has overtaken has no effect.
pub(super) fn apply(cx: &mut OperationContext<'_, '_>, rewind: &RewindClock) -> AdminOutcome {
    let era = hlc::era(rewind.hlc);
    if era != hlc::era(cx.clock) + 1 || era > hlc::MAX_ERA {
        return Err(AdminRefusal::Unfit(
            "the Region's clock was rewound by another request".into(),
        ));
    }
    cx.clock = rewind.hlc;
    Ok(())
}
