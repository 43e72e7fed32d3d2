//! The switch by which a process becomes a deterministic simulation of many servers.
//!
//! The simulator replaces clocks, entropy and sockets at the C library, so most code never asks.
//! What remains is work that has a thread of its own, measurements of the real machine, and marked
//! [`Place`]s, where a seed makes the code slow or sends it down a rare path. Outside a simulation,
//! a mark costs one load and one branch.

use std::sync::OnceLock;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

static SIMULATOR: OnceLock<&'static dyn Simulator> = OnceLock::new();

macro_rules! places {
    ($($place:ident: $name:literal,)*) => {
        /// A marked place. Whatever a simulation does there could also happen in production.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Place {
            $(#[doc = $name] $place,)*
        }

        impl Place {
            /// All places.
            pub const ALL: &[Place] = &[$(Place::$place,)*];

            /// What happens there.
            pub fn name(self) -> &'static str {
                match self {
                    $(Place::$place => $name,)*
                }
            }
        }
    };
}

places! {
    Routed: "a delay between routing and proposing",
    Stamped: "a delay between an entry's stamp and its append",
    Forwarded: "a delay of a forwarded request",
    Confirmed: "a delay after a read's confirmation",
    Permitted: "a delay between a read's permission and its rows",
    Parked: "a delay after a waiter is parked",
    Received: "a delay before a snapshot is installed",
    Blocking: "a delay of the blocking pool",
    Apply: "a delay before apply",
    Staged: "a delay between apply and its write",
    Written: "a delay between a write and its applied index",
    Command: "a delay between the commands of an evaluation",
    Repetition: "a delay of an overtaken evaluation",
    Snapshot: "a delay with an open snapshot",
    Miss: "a delay between a cache miss and its fill",
    Load: "a delay before a load",
    Range: "a delay before a complete range is added",
    WriteBehind: "a delay of write-behind",
    Ingest: "a delay between the files of a write-behind",
    EarlyWriteBehind: "an early write-behind",
    Files: "a write-behind through files",
    Eviction: "an eviction of all clean rows",
    Compaction: "a compaction",
    Prefetch: "a prefetch",
    SmallBudget: "a read with a tiny budget",
    SmallEntry: "an entry with a tiny bound",
    Overload: "a limit of flow control",
    Step: "a delay before a step of a transaction",
    LostStep: "a step of a transaction without an answer",
    EarlySweep: "a sweep of a running transaction",
    Indexing: "a stall of the search indexer",
    Backlog: "changed keys that go to the backlog",
}

/// What the servers ask of a simulation.
pub trait Simulator: Sync {
    /// How long the next write of a Raft log takes.
    fn disk_delay(&self) -> Duration;
    /// Bytes that are free on the current server's disk.
    fn free_space(&self) -> u64;
    /// Whether the rare path is taken this time.
    fn chooses(&self, place: Place) -> bool;
    /// How long a task waits at a place.
    fn delay(&self, place: Place) -> Duration;
    /// Starts a simulated thread, and returns when it ends, stalls or sleeps.
    fn spawn(&self, work: Box<dyn FnOnce() + Send>);
    /// Sets whether the current thread may stall, and returns the previous setting.
    fn allow_stalls(&self, are_allowed: bool) -> bool;
    /// Lets the rest of the simulation run for a while, if the current thread may stall.
    fn stall(&self, place: Place);
    /// Runs the current server's stalled threads until they may not stall any more.
    fn hurry(&self);
}

/// From now on the servers of this process run on the caller's thread.
pub fn activate(simulator: &'static dyn Simulator) {
    SIMULATOR.get_or_init(|| simulator);
}

/// The simulator, if this process is a simulation.
#[inline]
pub fn simulator() -> Option<&'static dyn Simulator> {
    SIMULATOR.get().copied()
}

/// Whether this process is a simulation.
#[inline]
pub fn is_active() -> bool {
    simulator().is_some()
}

/// Marks a rare path, and returns whether to take it.
#[inline]
pub fn chooses(place: Place) -> bool {
    simulator().is_some_and(|it| it.chooses(place))
}

/// Marks a place at which a thread may lose its core. It has an effect only in [`with_stalls`].
#[inline]
pub fn stall(place: Place) {
    if let Some(simulator) = simulator() {
        simulator.stall(place);
    }
}

/// Runs work that may [`stall`]. A lock that it holds meanwhile must always be taken with [`lock`],
/// because all simulated threads share one real thread.
#[inline]
pub fn with_stalls<T>(work: impl FnOnce() -> T) -> T {
    let before = simulator().map(|it| (it, it.allow_stalls(true)));
    let result = work();
    if let Some((simulator, were_allowed)) = before {
        simulator.allow_stalls(were_allowed);
    }
    result
}

/// Must be called before a wait for something that a stalled thread may hold.
pub fn hurry() {
    if let Some(simulator) = simulator() {
        simulator.hurry();
    }
}

/// Takes a lock that a stalled thread may hold.
#[inline]
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.try_lock().unwrap_or_else(|| {
        hurry();
        mutex.lock()
    })
}
