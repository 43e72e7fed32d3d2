//! The proposer's part in [flow control](crate::health::flow): waiting for credit, and shedding
//! load.

use std::time::Duration;

use neokv_engine::simulation::{self, Place};
use tokio::time::Instant;

use super::{Proposer, SubmissionOf, refuse};
use crate::base::error::ProposeError;
use crate::group::propose::queue::Queue;
use crate::health::flow::{Credit, Limit};
use crate::machine::StateMachine;

impl<M: StateMachine> Proposer<M> {
    /// The rate at which the Region's writes are admitted, if there is a limit.
    #[inline]
    pub(super) fn limit(&self) -> Option<Limit> {
        let quorum =
            self.parts.published.follower_debts.of_quorum(|| self.parts.shape.descriptor());
        self.parts.flow.limit(self.loader().pool.engine(), quorum)
    }

    /// Sheds load while the task waits for entries that an overloaded store is slow to apply.
    pub(super) fn shed_behind_window(&self) {
        let mut queue = self.queue.lock();
        if !queue.is_empty() && !self.window.is_open(queue.bytes()) && self.limit().is_some() {
            let shed = self.arbitrate(&mut queue, 0);
            drop(queue);
            self.refuse_shed(shed);
        }
    }

    /// Returns the credit for the next entry. If there is too little, it sleeps and returns `None`.
    pub(super) async fn throttle(&self, credit: &mut Credit, limit: Limit) -> Option<usize> {
        let now = Instant::now();
        let share = self.parts.flow.share(self.parts.region, limit, now);
        let (balance, needed, shed) = {
            let mut queue = self.queue.lock();
            let wanted = queue.bytes().min(self.limits.entry_bytes);
            let saved = credit.refill(now, share, wanted);
            let balance = if limit.rate == 0 { 0 } else { saved };
            let shed = self.arbitrate(&mut queue, balance);
            (balance, queue.next_cost(&self.limits), shed)
        };
        self.refuse_shed(shed);
        if needed > balance {
            self.parts.flow.sleep(limit).await;
            return None;
        }
        Some(balance)
    }

    /// Decides who goes first, if not all can. Returns the submissions that must be refused.
    pub(super) fn arbitrate(
        &self,
        queue: &mut Queue<M::Command, M::Reply>,
        credit: usize,
    ) -> Vec<SubmissionOf<M>> {
        if !queue.is_contended(credit, &self.limits) {
            return Vec::new();
        }
        // A write that entered the log just before its deadline would end with an unknown outcome.
        // But the queue behind one slow command is no overload, so each may compete for a while.
        let (patience, reserve) = match simulation::chooses(Place::Overload) {
            true => (Duration::ZERO, self.timeout),
            false => (self.timeout / 4, self.timeout / 2),
        };
        let now = Instant::now();
        let shed = queue.shed(now, patience, reserve);
        queue.sort(now, &self.limits);
        shed
    }

    pub(super) fn refuse_shed(&self, shed: Vec<SubmissionOf<M>>) {
        if !shed.is_empty() {
            self.parts.flow.count_refused(shed.iter().map(|it| it.commands.len()).sum());
            let (region, waiting) = (self.parts.region, self.parts.quota.used());
            refuse::<M>(shed, &ProposeError::Busy { region, waiting });
        }
    }
}
