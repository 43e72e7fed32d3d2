//! What watches the writes of a server's engine.

use std::sync::Arc;

use neokv_engine::{Engine, Result};

use super::changed_keys::ChangedKeys;
use super::key_watches::KeyWatches;
use crate::keyspace::lock_index::LockIndex;

/// The observers of one engine.
#[derive(Clone, Debug)]
pub struct Observers {
    pub(crate) locks: Arc<LockIndex>,
    pub(crate) changed_keys: Arc<ChangedKeys>,
    pub(crate) key_watches: Arc<KeyWatches>,
}

impl Observers {
    /// The first call attaches them. Whoever opens a server's directory must call it before any
    /// write of data, or search indexes would miss that write.
    ///
    /// # Errors
    /// The stored locks or the queue of changed keys cannot be read.
    pub fn of(engine: &Engine) -> Result<Observers> {
        let locks = LockIndex::of(engine)?;
        let changed_keys = ChangedKeys::of(engine)?;
        let key_watches = match engine.observer() {
            Some(attached) => attached,
            None => {
                let new = Arc::new(KeyWatches::default());
                engine.observe(new.clone())?;
                new
            }
        };
        Ok(Observers { locks, changed_keys, key_watches })
    }
}
