//! Liveness: a Region with a healthy majority takes a write at least every [`LIMIT`].
//!
//! Each Region is probed at each store by a thread and a connection of its own, so that a store
//! that does not answer delays no other probe. Time without a write counts unless the faults in
//! progress impair stores of more than one zone: every Region has a voter in each of three.

use std::io;
use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use neokv_encoding::slot::SlotRange;
use neokv_resp::client::Value;

use crate::client::Connection;
use crate::cluster::client::key_in;

/// Longest time without a write.
pub const LIMIT: Duration = Duration::from_secs(10);

/// Most stores that are members at one time.
const STORES: usize = 5;

/// A Region that has taken a write this recently is not probed, which saves load.
const FRESH: Duration = Duration::from_millis(700);

/// Pause between two probes of a Region at a store.
const INTERVAL: Duration = Duration::from_millis(250);

/// Timeout of a probe.
const TIMEOUT: Duration = Duration::from_secs(5);

/// When each Region last took a write.
pub struct Watchdog {
    /// The slots of each Region, and a key in them.
    regions: Vec<(SlotRange, String)>,
    limit: Duration,
    state: Mutex<State>,
}

struct State {
    stores: Vec<SocketAddr>,
    /// By the index of the Region.
    written_at: Vec<Instant>,
    /// Since when every Region has a healthy majority; `None` while one may not.
    healthy_since: Option<Instant>,
    /// The longest time without a write since the last check, and the index of its Region.
    longest: (Duration, usize),
    is_stopped: bool,
}

impl State {
    /// Accounts for the time without a write up to now.
    fn measure(&mut self) {
        let Some(since) = self.healthy_since else { return };
        let gaps = self.written_at.iter().map(|at| since.max(*at).elapsed());
        self.longest = gaps.zip(0..).fold(self.longest, Ord::max);
    }
}

impl Watchdog {
    /// A watchdog of these Regions, which tolerates `limit` without a write.
    pub fn new(regions: &[SlotRange], limit: Duration) -> io::Result<Watchdog> {
        let keys = regions.iter().map(|slots| Ok((*slots, key_in(*slots)?)));
        let state = State {
            stores: Vec::new(),
            written_at: vec![Instant::now(); regions.len()],
            healthy_since: Some(Instant::now()),
            longest: (Duration::ZERO, 0),
            is_stopped: false,
        };
        let regions = keys.collect::<io::Result<_>>()?;
        Ok(Watchdog { regions, limit, state: Mutex::new(state) })
    }

    /// Probes while something happens.
    pub fn watch<T>(&self, during: impl FnOnce() -> T) -> T {
        /// Stops the probes also if `during` panics, which the scope would otherwise wait for.
        struct Stop<'a>(&'a Watchdog);
        impl Drop for Stop<'_> {
            fn drop(&mut self) {
                self.0.state().is_stopped = true;
            }
        }
        std::thread::scope(|scope| {
            let _stop = Stop(self);
            for (region, (_, key)) in self.regions.iter().enumerate() {
                for store in 0..STORES {
                    scope.spawn(move || self.probe(region, key, store));
                }
            }
            during()
        })
    }

    /// Sets where the members of the cluster serve clients.
    pub fn set_stores(&self, stores: Vec<SocketAddr>) {
        self.state().stores = stores;
    }

    /// Says whether every Region has a healthy majority from now on.
    pub fn set_healthy(&self, is_healthy: bool) {
        let mut state = self.state();
        state.measure();
        state.healthy_since = is_healthy.then(|| state.healthy_since.unwrap_or_else(Instant::now));
    }

    /// Waits until every Region has taken another write. Returns the longest time that one took
    /// none since the last call.
    ///
    /// # Errors
    ///
    /// That time is above the limit.
    pub fn check(&self) -> io::Result<Duration> {
        self.wait_for_writes()?;
        Ok(std::mem::take(&mut self.state().longest).0)
    }

    /// As [`check`](Self::check), for a fault that is still in effect: the longest time is kept.
    pub fn wait_for_writes(&self) -> io::Result<()> {
        let began = Instant::now();
        self.set_healthy(true);
        loop {
            let mut state = self.state();
            state.measure();
            let (gap, region) = state.longest;
            if let Some((slots, _)) = self.regions.get(region).filter(|_| gap > self.limit) {
                return Err(io::Error::other(format!(
                    "the Region of slots {slots} had a healthy majority and took no write for \
                     {:.1} s",
                    gap.as_secs_f64()
                )));
            }
            if state.written_at.iter().all(|at| *at > began) {
                return Ok(());
            }
            drop(state);
            std::thread::sleep(INTERVAL / 5);
        }
    }

    fn probe(&self, region: usize, key: &str, store: usize) {
        let mut connection: Option<(SocketAddr, Connection)> = None;
        while !self.state().is_stopped {
            std::thread::sleep(INTERVAL);
            let state = self.state();
            let is_due = state.written_at.get(region).is_some_and(|at| at.elapsed() >= FRESH);
            let Some(address) = state.stores.get(store).copied().filter(|_| is_due) else {
                continue;
            };
            drop(state);
            let kept = connection.take().filter(|(at, _)| *at == address).map(|(_, open)| open);
            let open = kept.or_else(|| Connection::open_at(address, TIMEOUT).ok());
            let Some(mut open) = open else { continue };
            let Ok(reply) = open.call(&["SET", key, "x"]) else { continue };
            connection = Some((address, open));
            if matches!(reply, Value::Simple(_)) {
                let mut state = self.state();
                state.measure();
                state.written_at.get_mut(region).into_iter().for_each(|at| *at = Instant::now());
            }
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
