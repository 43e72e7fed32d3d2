//! Commands that the leader evaluates, so that the log holds only the resulting writes.
//!
//! A script, or a write that depends on a condition outside the data, needs the state at its exact
//! place in the log, but must not run in apply. For an entry with such a command the proposer
//!
//! 1. waits until every earlier entry is applied, and takes the stamp;
//! 2. hands the entry's commands to the [`Evaluator`], on a thread that may block;
//! 3. proposes the payload that it returns, and holds the replies back;
//! 4. releases them if apply reports that the entry took effect. Otherwise the commands go back to
//!    their callers as misrouted.
//!
//! The payload carries [`EvaluationContext::clock`]. Apply compares it with the Region's clock,
//! which every entry moves: if they are equal, so are the states. If nothing was written, a
//! ReadIndex round replaces the entry.
//!
//! The leader's apply is handed the rows of the evaluation, and runs the commands again only if an
//! observer or the state machine needs them. Followers and recovery always do.
//!
//! # Evaluated entries overlap
//!
//! An evaluator that can tell the state after its entry skips step 1 for the next one. That is
//! evaluated on the applied state plus the rows of the entries in flight, and carries the clock
//! that they will leave. If one of them has no effect, the clock stays behind, and apply rejects
//! all that were built on it. Replies are released in the order of the evaluations.

use std::sync::Arc;

use bytes::Bytes;
use neokv_encoding::region::Descriptor;
use neokv_engine::{Engine, RowWrites, Unapplied};

use crate::base::overtaking::Overtaking;
use crate::machine::attachments::Attachments;
use crate::machine::{Outcome, Stamp, StateMachine};

/// Evaluates commands on the leader. See the module.
pub trait Evaluator<M: StateMachine>: Send + Sync + 'static {
    /// Whether an entry with these commands must be evaluated. Called once for every entry, in the
    /// order of the log and never during an evaluation of the same Region. It must not block.
    fn is_needed(&self, region: u64, commands: &[M::Command]) -> bool;

    /// Runs the commands against the engine's state, without changing it.
    fn evaluate(&self, cx: &EvaluationContext, commands: &[M::Command]) -> Evaluation<M::Reply>;

    /// Like [`evaluate`](Self::evaluate), with the rows of the entries in flight over the engine's
    /// state. `cx.clock` is the clock after those entries.
    ///
    /// Without a projection the next evaluation waits until this entry is applied, and `earlier` is
    /// empty then. An evaluator that returns one may also get commands that do not need it, except
    /// those that must be [alone](StateMachine::alone). One that may take long lets reads
    /// overtake it.
    fn evaluate_after(
        &self,
        cx: &EvaluationContext,
        _earlier: Unapplied,
        _overtaking: &Overtaking,
        commands: &[M::Command],
        _attachments: &Attachments,
    ) -> (Evaluation<M::Reply>, Option<Projection>) {
        (self.evaluate(cx, commands), None)
    }
}

/// The state of a Region once the entries in flight are applied.
pub struct Projection {
    /// The Region's clock.
    pub clock: u64,
    /// The rows that they write.
    pub rows: Unapplied,
    /// Those of the last entry alone, if apply may write them instead of running its commands.
    pub writes: Option<Arc<RowWrites>>,
    /// Bytes that the last evaluation holds until its replies are released.
    pub held: usize,
    /// Whether the replies of the last evaluation may show data. If they do not and nothing was
    /// written, a deposed leader may send them.
    pub shows_data: bool,
}

/// Where commands are evaluated.
pub struct EvaluationContext {
    /// Holds the state of the Region after all earlier entries, except those that overlap.
    pub engine: Engine,
    /// The Region.
    pub descriptor: Arc<Descriptor>,
    /// The term that this replica leads. While it lasts, the evaluator has seen every entry.
    pub term: u64,
    /// The Region's clock in that state.
    pub clock: u64,
    /// The stamp of the entry; its time is not below `clock`.
    pub stamp: Stamp,
    /// The active format level.
    pub level: u32,
}

/// The result of an evaluation.
pub struct Evaluation<R> {
    /// An outcome for each command, in order. As in apply, the last ones may be left out.
    pub outcomes: Vec<Outcome<R>>,
    /// The entry; `None` if nothing was written. Applying it must return one outcome, which is
    /// [`Outcome::Misrouted`] if it had no effect.
    pub payload: Option<Bytes>,
    /// Is told whether the evaluation took effect, before the callers are. It is dropped instead
    /// if that is unknown. It must not block.
    pub settle: Box<dyn FnOnce(bool) + Send>,
}
