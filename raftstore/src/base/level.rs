//! The format level that a store may use ([`neokv_encoding::level`]).

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use neokv_encoding::level;

/// The active format level of a cluster, as far as this process has heard. Clones share it.
/// The default is the lowest level, which is all that a server may assume until it has heard one.
#[derive(Clone, Debug)]
pub struct ActiveLevel(Arc<AtomicU32>);

impl Default for ActiveLevel {
    fn default() -> ActiveLevel {
        ActiveLevel(Arc::new(AtomicU32::new(level::BASE)))
    }
}

impl ActiveLevel {
    /// The newest level, for a store that no earlier release will read.
    pub fn newest() -> ActiveLevel {
        ActiveLevel(Arc::new(AtomicU32::new(level::MAX)))
    }

    /// The level as of now.
    pub fn get(&self) -> u32 {
        self.0.load(Ordering::Acquire)
    }

    /// Activates a level that every replica's directory has been raised to. A level never goes
    /// down, nor above what this release supports.
    pub fn activate(&self, to: u32) {
        let to = to.min(level::MAX);
        if self.0.fetch_max(to, Ordering::AcqRel) < to {
            tracing::info!(level = to, "format level activated");
        }
    }
}
