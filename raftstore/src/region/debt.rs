//! A follower's part in [flow control](crate::health::flow).

use neokv_engine::reserve::Shortage;

use super::Region;
use crate::health::flow::followers::UNAPPLIED_BYTES;
use crate::machine::StateMachine;

impl<M: StateMachine> Region<M> {
    /// The backlog that this replica reports to its leader, from 0 to 100.
    pub(crate) fn debt_percent(&self) -> u8 {
        // The leader learns of that with its next probe, and must not fill the disk until then.
        if self.engine.shortage() > Shortage::None {
            return 100;
        }
        // One large entry is no backlog, so the next one to be applied does not count.
        let next = self.published.applied_index().saturating_add(1);
        let unapplied = self.log.bytes_after(next, UNAPPLIED_BYTES.1);
        let percent = neokv_engine::debt::percent(unapplied, UNAPPLIED_BYTES);
        u8::try_from(percent.max(self.engine.debt().compaction_percent)).unwrap_or(100)
    }
}
