//! The order of submissions that cannot all go at once: weighted fair queuing.
//!
//! Imagine that all tenants were served at the same time and rate, and so were the connections of
//! each. Submissions go in the order in which they would then finish. So a small write passes a
//! bulk load, and a tenant gains nothing by opening more connections. A connection has one
//! submission at a time, so its own writes keep their order.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::{EntryLimits, Queue, Submission};

/// Connections that are added to each tenant's. Large submissions then leave before their time is
/// up, and a small one that arrives finds none overdue ahead of it.
const SLACK: u64 = 2;

/// The bytes that each tenant would have been served so far.
#[derive(Debug, Default)]
pub(super) struct VirtualClock {
    now: u64,
    tenants: usize,
}

impl VirtualClock {
    pub(super) fn advance(&mut self, cost: usize) {
        self.now += cost.div_ceil(self.tenants.max(1)) as u64;
    }
}

/// The place of a submission. The variants are in the order in which they go.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Turn {
    /// It was admitted, and has come back from a full entry.
    Paid,
    /// It has not had to compete. The store's own submissions never do.
    New,
    /// It would finish at this time of the [`VirtualClock`].
    Competing { finish: u64, since: Instant },
}

impl Turn {
    /// It was next, but did not fit. One that needs a whole entry would otherwise lose to any small
    /// submission, each time.
    pub(super) fn keep_first(&mut self) {
        if let Turn::Competing { finish, .. } = self {
            *finish = 0;
        }
    }
}

impl<C, R> Submission<C, R> {
    /// Whose share it takes. A command that must be alone is free: it is a flush, which a refusal
    /// in one Region would leave half done.
    fn tenant(&self) -> Option<u32> {
        let is_free = self.has_alone || self.turn == Turn::Paid;
        self.answer.caller.as_ref().filter(|_| !is_free)?.0.tenant()
    }

    /// The credit that it needs. One entry's worth is enough, or a large command could never go.
    pub(super) fn cost(&self, limits: &EntryLimits) -> usize {
        self.tenant().map_or(0, |_| self.weight.min(limits.entry_bytes))
    }
}

impl<C, R> Queue<C, R> {
    /// Whether more waits than the next entry may take with this credit.
    pub(in crate::group::propose) fn is_contended(
        &self,
        credit: usize,
        limits: &EntryLimits,
    ) -> bool {
        self.bytes > credit.min(limits.entry_bytes) || self.commands > limits.entry_commands
    }

    /// Whether only other tenants are waiting. They must not keep this one from competing.
    pub(in crate::group::propose) fn is_newcomer(&self, new: &Submission<C, R>) -> bool {
        let mut others = self.waiting.iter().filter_map(Submission::tenant).peekable();
        new.tenant().is_some_and(|own| others.peek().is_some() && others.all(|it| it != own))
    }

    /// The credit that the next submission needs.
    pub(in crate::group::propose) fn next_cost(&self, limits: &EntryLimits) -> usize {
        self.waiting.front().map_or(0, |next| next.cost(limits))
    }

    /// Takes out the submissions that have competed for `patience`, and have only `reserve` left.
    pub(in crate::group::propose) fn shed(
        &mut self,
        now: Instant,
        patience: Duration,
        reserve: Duration,
    ) -> Vec<Submission<C, R>> {
        self.take_if(|it| {
            matches!(it.turn, Turn::Competing { since, .. } if since + patience <= now)
                && it.deadline <= now + reserve
        })
    }

    /// Brings the submissions into the fair order. Equal ones keep the order of their arrival.
    pub(in crate::group::propose) fn sort(&mut self, now: Instant, limits: &EntryLimits) {
        let waiting = self.waiting.make_contiguous();
        let mut connections = BTreeMap::new();
        for tenant in waiting.iter().filter_map(Submission::tenant) {
            *connections.entry(tenant).or_insert(SLACK) += 1;
        }
        self.clock.tenants = connections.len();
        for new in waiting.iter_mut().filter(|it| it.turn == Turn::New) {
            if let Some(sharing) = new.tenant().and_then(|tenant| connections.get(&tenant)) {
                let finish = self.clock.now + new.cost(limits) as u64 * sharing;
                new.turn = Turn::Competing { finish, since: now };
            }
        }
        waiting.sort_by_key(|it| it.turn);
    }
}
