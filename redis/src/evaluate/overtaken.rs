//! Evaluations that may take long, and so let reads overtake them: see [`Overtaking`].

use neokv_engine::Unapplied;
use neokv_engine::simulation::{self, Place};
use neokv_raftstore::{Evaluation, Outcome, Overtaking, Projection};
use neokv_resp::Reply;

use super::run::Run;
use crate::machine::LogCommand;

impl Run<'_> {
    /// Like [`Run::evaluate`], while reads may find keys expired. If the writes depend on such a
    /// key being alive, the requests run once more, at the current time.
    pub(super) fn evaluate_overtaken(
        mut self,
        (overtaking, cause): (&Overtaking, &'static str),
        commands: &[LogCommand],
    ) -> (Evaluation<Reply>, Option<Projection>) {
        overtaking.allow(self.draft.now_ms(), cause);
        let outcomes = self.requests(commands);
        let Some(now_ms) = overtaking.finish(self.draft.live_until_ms()) else {
            return self.finish(commands, outcomes);
        };
        simulation::stall(Place::Repetition);
        // A request that was killed, or has exceeded a limit, must not start again.
        let aborted = self.aborted.take();
        let count = outcomes.len() - usize::from(aborted.is_some());
        let Run { evaluator, cx, requesters, .. } = self;
        (self.finish(commands, outcomes).0.settle)(false);
        // Reads overtake only while no other entry is in flight, so the engine has all rows.
        let mut again = Run::new(evaluator, cx, Unapplied::default(), requesters);
        again.draft.advance_to(now_ms);
        let mut outcomes = again.requests(commands.get(..count).unwrap_or_default());
        if let Some(reply) = aborted {
            outcomes.resize_with(count, || Outcome::Misrouted);
            outcomes.push(Outcome::Reply(reply));
        }
        // Its projection would not continue those of the earlier entries.
        (again.finish(commands, outcomes).0, None)
    }
}
