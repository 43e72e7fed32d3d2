//! Answering writes that cannot go on: deadlines, a full disk, a suspended leader.

use tokio::time::Instant;

use super::{Proposer, SubmissionOf, refuse};
use crate::base::error::ProposeError;
use crate::health::monitor::Ineligible;
use crate::machine::StateMachine;

impl<M: StateMachine> Proposer<M> {
    /// The disk is full (`true`) or writable again. While it is full, those who wait are refused
    /// and those whose entry is in flight are told that its outcome is unknown: it takes effect
    /// when space returns.
    pub(crate) fn stall(&self, full: bool) {
        // First, so that no entry begins unseen between the two.
        let waiting = self.queue.lock().stall(full);
        refuse::<M>(waiting, &ProposeError::NoSpace);
        if full {
            let why = "the disk is full; the write may still take effect once space is freed";
            self.in_flight.abandon(why);
        }
    }

    /// The leader is suspended: nothing that waits here would get its answer.
    pub(crate) fn give_up(&self, why: Ineligible) {
        let waiting = self.queue.lock().drain();
        self.refuse_waiting(waiting, why.why());
        self.in_flight.abandon(why.why());
    }

    /// Answers those whose deadline has passed. Called several times a second.
    pub(crate) fn expire(&self) {
        let mut now = Instant::now();
        if self.window.in_flight() > 0 {
            // A command that takes long to apply is no outage.
            if self.in_flight.is_applying() {
                self.shed_behind_window();
                let Some(earlier) = now.checked_sub(self.apply_grace) else { return };
                now = earlier;
            }
            self.in_flight.expire(now);
        }
        let expired = self.queue.lock().expired(now);
        if !expired.is_empty() {
            let overloaded = "the Raft log cannot keep up with incoming writes";
            self.refuse_waiting(expired, self.overtaking.cause().unwrap_or(overloaded));
        }
    }

    /// Tells callers that nothing has happened, and that they may try again.
    pub(super) fn refuse_waiting(&self, submissions: Vec<SubmissionOf<M>>, why: &'static str) {
        refuse::<M>(submissions, &ProposeError::NotReady { region: self.parts.region, why });
    }
}
