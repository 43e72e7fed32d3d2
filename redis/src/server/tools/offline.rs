//! Replays archived changes into a store that no server has opened yet.

use std::sync::Arc;

use neokv_encoding::hlc;
use neokv_encoding::journal::Change;
use neokv_encoding::region::{Descriptor, Epoch, RegionState};
use neokv_encoding::slot::SlotRange;
use neokv_engine::Engine;
use neokv_raftstore::{ApplyContext, EvaluationContext, Outcome, Stamp, StateMachine};
use neokv_resp::Reply;

use super::replayer::{Failure, Replayer};
use crate::keyspace::cursor_table::CursorTable;
use crate::keyspace::lock_index::LockIndex;
use crate::machine::{Bounds, Draft, RedisMachine, Statement};

/// One Region with all slots, and without a log.
pub struct Offline<'e> {
    /// Holds the rows of a backup.
    pub engine: &'e Engine,
    /// The format level of the changes.
    pub level: u32,
    /// Above every version in the rows.
    pub clock: u64,
    /// The time at which the commands run.
    pub now_ms: u64,
}

impl Offline<'_> {
    /// Applies the next changes.
    ///
    /// # Errors
    /// The engine has failed, or a change does not fit the rows.
    pub fn replay(&mut self, changes: &[Change]) -> Result<(), Failure> {
        // Without the index, every command would look for a lock.
        LockIndex::of(self.engine)?;
        self.run(|replayer| replayer.replay(changes))
    }

    /// Hands all rows to RocksDB, and returns the Region's clock.
    ///
    /// # Errors
    /// The engine has failed.
    pub fn finish(mut self) -> Result<u64, Failure> {
        self.run(|replayer| replayer.forget())?;
        self.engine.drain()?;
        Ok(self.clock)
    }

    fn run<T>(&mut self, work: impl FnOnce(&mut Replayer<'_>) -> T) -> T {
        let engine = self.engine;
        let execute = &mut |writes: Vec<Statement>| self.execute(&writes);
        work(&mut Replayer { engine, slots: SlotRange::ALL, deadline: None, execute })
    }

    /// Evaluates as a leader does, because apply cannot run a JSON write.
    fn execute(&mut self, writes: &[Statement]) -> Result<Vec<Reply>, Failure> {
        let Offline { engine, level, clock, now_ms } = *self;
        let descriptor = Arc::new(Descriptor {
            id: 1,
            slots: SlotRange::ALL,
            epoch: Epoch { version: 1, conf_ver: 1 },
            peers: Vec::new(),
            state: RegionState::Normal,
        });
        let stamp = Stamp { hlc: clock.max(hlc::in_era_of(clock, now_ms)), seed: clock };
        let leader =
            EvaluationContext { engine: engine.clone(), descriptor, term: 0, clock, stamp, level };
        let cursors = CursorTable::new();
        let mut draft = Draft::new(&leader, Bounds::default(), &cursors);
        let (start, mut replies) = (draft.mark(), Vec::new());
        for write in writes {
            draft.begin_request();
            let before = draft.mark();
            replies.push(draft.run(write).unwrap_or_else(|error| error.reply()));
            draft.release(start, before);
            if draft.is_full() {
                break;
            }
        }
        if let (Some(payload), projection) = draft.project() {
            let mut cx = ApplyContext::new(engine.batch(), leader.descriptor, clock);
            cx.evaluated = projection.and_then(|it| it.writes);
            let outcomes = RedisMachine::default().apply(&mut cx, &payload)?;
            assert!(matches!(outcomes[..], [Outcome::Reply(_)]), "nothing else writes here");
            self.clock = cx.clock;
            engine.write_behind(vec![cx.batch])?;
        }
        Ok(replies)
    }
}
