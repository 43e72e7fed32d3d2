//! Whether a replica hibernates. `operation::hibernate` tells when it does, and what wakes it.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The ids of a store's Regions that may be awake. A replica adds itself; readers remove sleepers.
pub(crate) type Awake = Mutex<BTreeSet<u64>>;

/// The hibernation state of one replica.
#[derive(Debug, Default)]
pub(crate) struct Sleep {
    /// Whether `State::nap` is set, for those who must not take the lock.
    is_asleep: AtomicBool,
    state: Mutex<State>,
    /// The Region's id, and where to add it on waking.
    awake: OnceLock<(u64, Arc<Awake>)>,
}

#[derive(Debug, Default)]
struct State {
    nap: Option<Nap>,
    /// When it woke last, and from which sleep.
    woke: Option<(Instant, Nap)>,
    /// The last index of the log when it was last looked at, and since when that is so.
    idle: Option<(u64, Instant)>,
}

/// What a replica knew when it fell asleep.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Nap {
    pub(crate) leader_store: u64,
    pub(crate) last_index: u64,
    pub(crate) since: Instant,
}

impl Sleep {
    /// Adds the Region to `awake`, now and whenever it wakes.
    pub(crate) fn report_to(&self, region: u64, awake: &Arc<Awake>) {
        self.awake.get_or_init(|| (region, Arc::clone(awake)));
        awake.lock().insert(region);
    }

    pub(crate) fn is_asleep(&self) -> bool {
        self.is_asleep.load(Ordering::Acquire)
    }

    /// `None` while it is awake.
    pub(crate) fn nap(&self) -> Option<Nap> {
        self.is_asleep().then(|| self.state.lock().nap).flatten()
    }

    /// Whether it has slept within this time, so that missing heartbeats mean nothing.
    pub(crate) fn has_slept_within(&self, time: Duration) -> bool {
        self.is_asleep() || self.nap_within(time).is_some()
    }

    /// Its present sleep, or one that has ended within this time.
    pub(crate) fn nap_within(&self, time: Duration) -> Option<Nap> {
        let state = self.state.lock();
        state.nap.or(state.woke.filter(|(at, _)| at.elapsed() < time).map(|(_, nap)| nap))
    }

    /// Falls asleep. The timer is switched under the lock, so that it follows the last change.
    pub(crate) fn begin(&self, nap: Nap, stop_timer: impl FnOnce()) {
        let mut state = self.state.lock();
        state.nap = Some(nap);
        self.is_asleep.store(true, Ordering::Release);
        stop_timer();
    }

    /// Wakes up; `false` if it was awake.
    pub(crate) fn end(&self) -> bool {
        if !self.is_asleep() {
            return false;
        }
        let mut state = self.state.lock();
        let Some(nap) = state.nap.take() else { return false };
        self.is_asleep.store(false, Ordering::Release);
        // After the flag: a reader that still sees it set holds the lock, and so removes it first.
        if let Some((region, awake)) = self.awake.get() {
            awake.lock().insert(*region);
        }
        state.woke = Some((Instant::now(), nap));
        state.idle = None;
        true
    }

    /// Starts the timer, unless the replica sleeps again by now.
    pub(crate) fn if_awake(&self, start_timer: impl FnOnce()) {
        let state = self.state.lock();
        if state.nap.is_none() {
            start_timer();
        }
    }

    /// Since when the log has ended at this index. It falls asleep after `idle_for`.
    pub(crate) fn idle_since(&self, last_index: u64, idle_for: Duration) -> Option<Instant> {
        let state = self.state.lock();
        let awake = state.idle.filter(|(index, _)| *index == last_index).map(|(_, since)| since);
        state.nap.map_or(awake, |nap| nap.since.checked_sub(idle_for))
    }

    /// Counts the log as unchanged since then, while it ends at this index.
    pub(crate) fn stay_idle(&self, last_index: u64, since: Instant) {
        self.state.lock().idle = Some((last_index, since));
    }

    /// Whether the log has ended at this index for so long. Then the time counts anew, so that a
    /// failed attempt to sleep is not repeated at once.
    pub(crate) fn is_due(&self, last_index: u64, idle_for: Duration) -> bool {
        let mut state = self.state.lock();
        let since = state.idle.filter(|(index, _)| *index == last_index).map(|(_, since)| since);
        let is_due = since.is_some_and(|since| since.elapsed() >= idle_for);
        state.idle = Some((last_index, since.filter(|_| !is_due).unwrap_or_else(Instant::now)));
        is_due
    }
}
