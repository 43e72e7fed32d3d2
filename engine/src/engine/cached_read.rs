//! Look-ups in the newest state that never wait for the disk.

use std::cell::Cell;

use neokv_encoding::family::Family;
use rocksdb::ErrorKind;

use crate::base::error::{EngineError, Result};
use crate::base::range::{Direction, KeyRange};
use crate::engine::{Engine, Inner};
use crate::read::cursor::Cursor;
use crate::read::fetch::{RowKeys, fetch};
use crate::read::{Read, Slice};
use crate::simulation::{self, Place};

/// Looks up single rows in the row cache, the memtables and the block cache. It refuses everything
/// else with [`EngineError::BudgetExceeded`].
pub struct CachedRead<'a> {
    engine: &'a Inner,
    needs_disk: Cell<bool>,
}

impl Engine {
    /// The newest state, as far as it is in memory.
    #[inline]
    pub fn cached_read(&self) -> CachedRead<'_> {
        CachedRead { engine: &self.0, needs_disk: Cell::new(false) }
    }

    /// Loads rows into the row cache, on this thread. See [`Batch::fetch`](crate::Batch::fetch).
    pub fn fetch_all(&self, keys: &RowKeys) {
        keys.by_family(|family, keys| {
            fetch(&self.0.db, &self.0.reads, &self.0.rows, family, keys);
        });
    }

    /// The same for those of the rows that need no disk read.
    pub fn fetch_cached(&self, keys: &RowKeys) {
        keys.by_family(|family, keys| {
            fetch(&self.0.db, &self.0.cached_reads, &self.0.rows, family, keys);
        });
    }

    /// Whether [`Engine::prefetch`] saves more than it costs.
    #[inline]
    pub fn prefetch_pays(&self) -> bool {
        self.0.rows.prefetch_pays() || simulation::chooses(Place::Prefetch)
    }

    /// Brings those of the rows that are in the row cache into the processor's caches.
    pub fn prefetch(&self, keys: &RowKeys) {
        keys.by_family(|family, keys| self.0.rows.prefetch(family, keys));
    }

    /// What the row cache knows of a row. It counts neither as a look-up nor as a use.
    pub fn peek(&self, family: Family, key: &[u8]) -> Option<Option<Slice<'_>>> {
        self.0.rows.peek(family, key).map(|found| found.map(Slice::of_row))
    }
}

impl CachedRead<'_> {
    /// Whether a look-up was refused. Then no answer built from this read counts.
    #[inline]
    pub fn needs_disk(&self) -> bool {
        self.needs_disk.get()
    }

    fn refusal(&self) -> EngineError {
        self.needs_disk.set(true);
        EngineError::BudgetExceeded
    }
}

impl Read for CachedRead<'_> {
    fn may_be_locked(&self, slot: u16) -> bool {
        self.engine.rows.observers.may_be_locked(slot, None)
    }

    #[inline]
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Slice<'_>>> {
        let Inner { db, rows, cached_reads, .. } = self.engine;
        let at = match rows.get_last(family, key) {
            Ok(found) => return Ok(found.map(Slice::of_row)),
            Err(_) if simulation::chooses(Place::Prefetch) => return Err(self.refusal()),
            Err(at) => at,
        };
        let found = match db.raw().get_pinned_cf_opt(db.handle(family), key, cached_reads) {
            Err(error) if error.kind() == ErrorKind::Incomplete => return Err(self.refusal()),
            found => found?,
        };
        rows.keep(family, key, found.as_deref(), at);
        Ok(found.map(Slice::pinned))
    }

    fn cursor(&self, _: Family, _: KeyRange, _: Direction) -> Result<Cursor<'_>> {
        Err(EngineError::BudgetExceeded)
    }
}
