//! Collects the loads that commands need, and waits while the read pool runs them.

use std::ops::ControlFlow;
use std::time::Duration;

use neokv_engine::Engine;
use neokv_engine::read_pool::{Load, Purpose, ReadPool, Ticket};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

/// How often a request that waits looks after the pool.
const POLL: Duration = Duration::from_millis(20);

/// How long after its deadline a request still waits for a file read. A proxy must get the refusal
/// before its own timeout.
const GRACE: Duration = Duration::from_millis(200);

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
    /// Loads that are late only for lack of processor time are dropped without an error. Their
    /// commands then read what is missing themselves.
    ///
    /// # Errors
    /// The disk has kept them from ending by the deadline.
    pub async fn run(&self, mut plan: impl FnMut(&mut Loads<'_>)) -> Result<(), LoadTimedOut> {
        let LoadRequest { pool, tenant, purpose, .. } = *self;
        let (done, mut ended) = oneshot::channel::<()>();
        let mut wait = Wait::until(self.deadline);
        let submitted = loop {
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

/// Samples of what a request has waited for.
struct Wait {
    deadline: Instant,
    samples: u64,
    /// The samples in which it waited for the disk.
    disk_samples: u64,
    /// Whether the last sample was one of those.
    is_for_disk: bool,
}

impl Wait {
    fn until(deadline: Instant) -> Wait {
        // A caller allows no time if the disk has already made it wait in vain.
        let samples = u64::from(deadline <= Instant::now());
        Wait { deadline, samples, disk_samples: samples, is_for_disk: false }
    }

    fn record(&mut self, is_for_disk: bool) {
        self.samples += 1;
        self.disk_samples += u64::from(is_for_disk);
        self.is_for_disk = is_for_disk;
    }

    /// Breaks with the outcome of the request, if it should wait no longer.
    fn check(&self, now: Instant) -> ControlFlow<Result<(), LoadTimedOut>> {
        if now < self.deadline || self.samples == 0 {
            ControlFlow::Continue(())
        } else if 2 * self.disk_samples >= self.samples {
            ControlFlow::Break(Err(LoadTimedOut))
        } else if self.is_for_disk {
            // This read may hang, and a write that ran into it would hold up its whole Region.
            if now < self.deadline + GRACE {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(Err(LoadTimedOut))
            }
        } else {
            ControlFlow::Break(Ok(()))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_request_is_refused_only_for_waiting_for_the_disk() {
        let deadline = Instant::now() + Duration::from_secs(3600);
        // `d` is a wait for the disk, and `c` one for a core.
        let after = |samples: &str| {
            let mut wait = Wait::until(deadline);
            samples.chars().for_each(|it| wait.record(it == 'd'));
            assert!(wait.check(Instant::now()).is_continue());
            wait.check(deadline).break_value()
        };
        assert_eq!(["cccc", "dccc"].map(after), [Some(Ok(())); 2]);
        assert_eq!(["dddc", "cccddd"].map(after), [Some(Err(LoadTimedOut)); 2]);
        assert_eq!(["", "cccd"].map(after), [None; 2]);
        let hung = Wait { deadline, samples: 100, disk_samples: 10, is_for_disk: true };
        assert_eq!(hung.check(deadline + GRACE).break_value(), Some(Err(LoadTimedOut)));
    }
}
