//! Attaches [observers](crate::observer), and calls them where no batch does.

use std::any::Any;
use std::sync::Arc;

use neokv_encoding::family::Family;

use super::{Durability, Engine};
use crate::base::error::Result;
use crate::base::range::Direction;
use crate::observer::{LocalRows, Observer};
use crate::read::Read;
use crate::write::batch::TrackedWrites;

impl Engine {
    /// Attaches an observer until the engine closes. Do so before the first batch.
    ///
    /// # Errors
    /// The engine has eight observers, or one that tracks rows too. Or its rows cannot be read.
    pub fn observe(&self, observer: Arc<dyn Observer>) -> Result<()> {
        let tracks_rows = observer.tracked().is_some();
        self.between_writes(|| self.0.rows.observers.add(observer))?;
        if tracks_rows { self.list_tracked() } else { Ok(()) }
    }

    /// The attached observer of this type.
    pub fn observer<T: Observer>(&self) -> Option<Arc<T>> {
        let mut all = self.0.rows.observers.all();
        all.find_map(|it| (Arc::clone(it) as Arc<dyn Any + Send + Sync>).downcast().ok())
    }

    /// Runs `work` after one write has become visible, and before observers see the next.
    pub fn between_writes<T>(&self, work: impl FnOnce() -> T) -> T {
        self.0.rows.between_writes(work)
    }

    /// The number of the last write that a new snapshot sees.
    pub fn last_write(&self) -> u64 {
        self.0.rows.last_published()
    }

    /// Tells the tracking observer whether a row exists, as if a batch had written it.
    pub fn check_tracked(&self, key: &[u8]) {
        TrackedWrites::new(&self.0.rows).add(key);
    }

    /// Shows the stored rows to the observer that tracks them.
    pub(crate) fn list_tracked(&self) -> Result<()> {
        let Some(tracker) = self.0.rows.observers.tracker() else { return Ok(()) };
        let mut rows = self.cursor(tracker.family, tracker.range.clone(), Direction::Forward)?;
        while let Some((key, _)) = rows.next()? {
            self.check_tracked(key);
        }
        Ok(())
    }

    /// Must be called before rows go to RocksDB.
    pub(crate) fn save_observers(&self) -> Result<()> {
        self.0.rows.observers.all().try_for_each(|observer| observer.save(self))
    }

    /// Must be called after a write, without a lock.
    #[inline]
    pub(super) fn tell_written(&self) {
        self.0.rows.observers.all().for_each(|observer| observer.written(self));
    }
}

impl LocalRows for Engine {
    fn write_local(&self, rows: &[(&[u8], Option<&[u8]>)]) -> Result<()> {
        let mut batch = self.log_batch();
        for (key, value) in rows {
            match value {
                Some(value) => batch.put(Family::Default, key, value),
                None => batch.delete(Family::Default, key),
            }
        }
        self.write_log(batch, Durability::Buffered)
    }

    fn has_space_for(&self, bytes: usize) -> bool {
        self.check_space_for(bytes).is_ok()
    }

    fn last_write(&self) -> u64 {
        Engine::last_write(self)
    }
}
