//! The switch by which a process becomes a deterministic simulation of many servers.
//!
//! The simulator replaces clocks, entropy and sockets at the C library, so most code never asks.
//! What remains is work that has a thread of its own, and measurements of the real machine.

use std::sync::OnceLock;
use std::time::Duration;

static DISK_DELAY: OnceLock<fn() -> Duration> = OnceLock::new();

/// From now on the servers of this process run on the caller's thread. `disk_delay` says how long
/// the next write of a Raft log takes.
pub fn activate(disk_delay: fn() -> Duration) {
    DISK_DELAY.get_or_init(|| disk_delay);
}

/// Whether this process is a simulation.
#[inline]
pub fn is_active() -> bool {
    DISK_DELAY.get().is_some()
}

/// How long the next write of a Raft log takes.
pub fn disk_delay() -> Duration {
    DISK_DELAY.get().map_or(Duration::ZERO, |delay| delay())
}
