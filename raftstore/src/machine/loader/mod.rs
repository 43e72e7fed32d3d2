//! The loader brings the rows of commands into memory, on the threads of the read pool.
//!
//! | commands | are loaded |
//! | --- | --- |
//! | reads | after a miss, together with the rest of their pipeline |
//! | writes, on a slow disk | before the leader proposes them, and before a follower applies them |
//! | writes, on a fast disk | while their entry is synced: a hint, which nobody waits for |
//!
//! The state machine says what a command reads, in a [`Plan`]. A load that is late, wrong or
//! dropped only costs time, because the command reads whatever is still missing.

mod plan;
mod wait;

use std::ops::ControlFlow;
use std::time::Duration;

use neokv_engine::read_pool::{Purpose, ReadPool, Ticket};
use neokv_engine::simulation::{self, Place};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

pub use self::plan::{Charge, Plan, Run};
pub use self::wait::LoadTimedOut;
use self::wait::Wait;
use crate::base::level::ActiveLevel;

/// How often a request that waits looks after the pool.
const POLL: Duration = Duration::from_millis(20);

/// The loader of one store.
pub struct Loader {
    pub(crate) pool: ReadPool,
    pub(crate) level: ActiveLevel,
}

/// A client's or a Region's wait for the loader.
pub struct LoadRequest {
    /// Whose turn it takes.
    pub tenant: u32,
    /// Why the rows are loaded.
    pub purpose: Purpose,
    /// See [`Plan::now_ms`].
    pub now_ms: u64,
    /// When it gives up.
    pub deadline: Instant,
    /// Who pays for its runs.
    pub charge: Option<Charge>,
}

impl LoadRequest {
    /// A request for commands that have no client here.
    pub fn of_store(now_ms: u64, timeout: Duration) -> LoadRequest {
        let (tenant, deadline) = (ReadPool::STORE, Instant::now() + timeout);
        LoadRequest { tenant, purpose: Purpose::Apply, now_ms, deadline, charge: None }
    }
}

/// Cancels a request that is not waited for any more, so that its arguments are freed.
struct Submitted<'a>(&'a ReadPool, Ticket);

impl Drop for Submitted<'_> {
    fn drop(&mut self) {
        self.0.cancel(&self.1);
    }
}

impl Loader {
    /// Whether writes miss the row cache, but on a disk so fast that they do not wait for loads.
    #[inline]
    pub(crate) fn wants_hints(&self) -> bool {
        match simulation::simulator() {
            Some(simulator) => simulator.chooses(Place::Prefetch),
            None => self.pool.hints_pay() && !self.pool.loads_in_advance(),
        }
    }

    /// Loads what `add` puts into a plan. It is called again after a wait for room in the queue.
    ///
    /// Loads that are late only for lack of processor time are dropped without an error.
    ///
    /// # Errors
    /// The disk has kept them from ending by the deadline.
    pub async fn load(
        &self,
        request: LoadRequest,
        mut add: impl FnMut(&mut Plan<'_>),
    ) -> Result<(), LoadTimedOut> {
        let LoadRequest { tenant, purpose, now_ms, deadline, charge } = request;
        let (pool, mut wait) = (&self.pool, Wait::until(deadline));
        let (done, mut ended) = oneshot::channel::<()>();
        let submitted = loop {
            let mut plan = Plan::new(pool.engine(), now_ms, self.level.get());
            plan.tries_memory = purpose == Purpose::Advance && pool.is_behind();
            add(&mut plan);
            let loads = plan.into_loads(purpose, charge.clone());
            if loads.is_empty() {
                return Ok(());
            } else if pool.has_room(tenant) {
                break Submitted(pool, pool.submit((tenant, purpose), loads, done));
            }
            // Requests that wait outside the queue hold no memory.
            drop(loads);
            while !pool.has_room(tenant) {
                if let ControlFlow::Break(outcome) = wait.check(Instant::now()) {
                    return outcome;
                }
                sleep(POLL).await;
                wait.record(pool.waits_for_disk(tenant, None));
            }
        };
        loop {
            if let ControlFlow::Break(outcome) = wait.check(Instant::now()) {
                return outcome;
            }
            if timeout(POLL, &mut ended).await.is_ok() {
                return Ok(());
            }
            wait.record(pool.waits_for_disk(tenant, Some(&submitted.1)));
            if wait.is_for_disk {
                pool.remind(tenant);
            }
        }
    }
}
