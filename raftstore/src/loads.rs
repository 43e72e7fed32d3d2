//! Collects the loads that commands need, and waits while the read pool runs them.

use std::time::Duration;

use neokv_engine::Engine;
use neokv_engine::read_pool::{Load, Purpose, ReadPool, Ticket};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

/// How often a request that waits looks after the pool.
const POLL: Duration = Duration::from_millis(20);

/// The loads of one request.
pub struct Loads<'a> {
    /// The engine, to see what is in memory.
    pub engine: &'a Engine,
    /// About the time at which the commands will run, in milliseconds since 1970.
    pub now_ms: u64,
    /// The format level at which they will run.
    pub level: u32,
    /// Whether a load would wait so long that a command should first be tried in memory.
    pub tries_memory: bool,
    list: Vec<Load>,
    /// Commands that need no load.
    hits: u64,
}

/// The disk has not delivered the rows in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LoadTimedOut;

impl<'a> Loads<'a> {
    /// Maximum loads. Of many more, the first rows would be evicted before they are needed.
    pub(crate) const MAX: usize = 4096;

    /// A request without loads.
    pub fn new(engine: &'a Engine, now_ms: u64, level: u32) -> Loads<'a> {
        Loads { engine, now_ms, level, tries_memory: false, list: Vec::new(), hits: 0 }
    }

    /// Whether it ignores further loads.
    pub fn is_full(&self) -> bool {
        self.list.len() >= Self::MAX
    }

    /// Adds the loads of one command.
    pub fn add(&mut self, loads: impl IntoIterator<Item = Load>) {
        let before = self.list.len();
        self.list.extend(loads.into_iter().take(Self::MAX - before));
        match self.list.get_mut(before) {
            Some(first) => first.is_first = true,
            None => self.hits += 1,
        }
    }

    /// The loads, for a caller that runs them itself.
    pub fn into_list(self) -> Vec<Load> {
        self.list
    }
}

/// A client's or a Region's wait for the pool.
pub struct LoadRequest<'a> {
    /// The store's pool.
    pub pool: &'a ReadPool,
    /// Whose turn it takes.
    pub tenant: u32,
    /// Why the rows are loaded.
    pub purpose: Purpose,
    /// See [`Loads::now_ms`].
    pub now_ms: u64,
    /// See [`Loads::level`].
    pub level: u32,
    /// When it gives up.
    pub deadline: Instant,
}

/// Cancels a request that is not waited for any more, so that its arguments are freed.
struct Submitted<'a>(&'a ReadPool, Ticket);

impl Drop for Submitted<'_> {
    fn drop(&mut self) {
        self.0.cancel(&self.1);
    }
}

impl LoadRequest<'_> {
    /// Runs the loads that `plan` adds. It is called again after a wait for room in the queue.
    ///
    /// # Errors
    /// They have not ended by the deadline.
    pub async fn run(&self, mut plan: impl FnMut(&mut Loads<'_>)) -> Result<(), LoadTimedOut> {
        let LoadRequest { pool, tenant, purpose, .. } = *self;
        let (done, mut ended) = oneshot::channel::<()>();
        let _submitted = loop {
            let mut loads = Loads::new(pool.engine(), self.now_ms, self.level);
            loads.tries_memory = purpose == Purpose::Advance && pool.is_behind();
            plan(&mut loads);
            if purpose != Purpose::Miss {
                pool.count_hits(loads.hits);
            }
            if loads.list.is_empty() {
                return Ok(());
            } else if pool.has_room(tenant) {
                break Submitted(pool, pool.submit((tenant, purpose), loads.list, done));
            }
            drop(loads);
            while !pool.has_room(tenant) {
                tokio::time::sleep_until(self.next_poll()?).await;
            }
        };
        while timeout_at(self.next_poll()?, &mut ended).await.is_err() {
            pool.remind(tenant);
        }
        Ok(())
    }

    fn next_poll(&self) -> Result<Instant, LoadTimedOut> {
        let now = Instant::now();
        if now < self.deadline { Ok(now + POLL) } else { Err(LoadTimedOut) }
    }
}
