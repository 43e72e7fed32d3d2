//! What every other module uses.
//!
//! Each module uses only those above it:
//!
//! | module | what it is |
//! | --- | --- |
//! | [`error`] | errors, by what the caller should do |
//! | [`metrics`] | counters of events |
//! | [`level`] | the active format level |
//! | [`task`] | tasks that are cheap to compile |
//! | [`blocking`] | work that waits for the disk |
//! | [`mailbox`] | the queue of a thread that blocks |
//! | [`panics`] | panics as errors |
//! | [`runtime`] | the tasks, timers and channels that openraft runs on |
//! | [`random`] | deterministic random numbers |
//! | [`backoff`] | retries, also for the crates above |
//! | [`state_file`] | small files that are replaced atomically |
//! | [`clock`] | the one clock of a store |
//! | [`region_clock`] | the time of one Region |
//! | [`overtaking`] | reads that do not wait for a long evaluation |

pub(crate) mod backoff;
pub(crate) mod blocking;
pub(crate) mod clock;
pub(crate) mod error;
pub(crate) mod level;
pub(crate) mod mailbox;
pub mod metrics;
pub(crate) mod overtaking;
pub(crate) mod panics;
pub(crate) mod random;
pub(crate) mod region_clock;
pub(crate) mod runtime;
pub mod state_file;
pub mod task;
