//! One pass over a database: scans that report their progress, and writes in bounded batches.

use std::time::{Duration, Instant};

use neokv_encoding::family::Family;
use neokv_encoding::key::decode_metadata_prefix;
use neokv_encoding::slot::SLOTS;
use rocksdb::{ColumnFamily, DB, ReadOptions, WriteBatch, WriteOptions};

use crate::base::error::{EngineError, Result};
use crate::recovery::synced::SyncedNotes;

/// Interval between log lines during a scan.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// A database and the batch that is being filled for it.
pub(super) struct Pass<'a> {
    db: &'a DB,
    /// `None` in a dry run, which only counts what it would write.
    notes: Option<SyncedNotes>,
    batch: WriteBatch,
    batch_bytes: usize,
    bytes: usize,
}

impl<'a> Pass<'a> {
    pub(super) fn new(db: &'a DB, notes: Option<SyncedNotes>, batch_bytes: usize) -> Pass<'a> {
        Pass { db, notes, batch: WriteBatch::default(), batch_bytes, bytes: 0 }
    }

    pub(super) fn is_dry_run(&self) -> bool {
        self.notes.is_none()
    }

    /// Bytes of all keys and values that were put.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn handle(&self, family: Family) -> Result<&'a ColumnFamily> {
        self.db.cf_handle(family.name()).ok_or_else(|| EngineError::Corruption {
            file: None,
            detail: format!("column family {family} is missing"),
        })
    }

    pub(super) fn get(&self, family: Family, key: &[u8]) -> Result<Option<Vec<u8>>> {
        Ok(self.db.get_cf(self.handle(family)?, key)?)
    }

    /// Whether a column family is absent or has no row.
    pub(super) fn is_empty(&self, family: Family) -> Result<bool> {
        let Some(handle) = self.db.cf_handle(family.name()) else { return Ok(true) };
        let mut rows = self.db.raw_iterator_cf(handle);
        rows.seek_to_first();
        rows.status()?;
        Ok(!rows.valid())
    }

    /// Calls `each` for the rows from `start` on, in order. It does not see what `each` writes.
    pub(super) fn scan(
        &mut self,
        family: Family,
        start: &[u8],
        mut each: impl FnMut(&mut Self, &[u8], &[u8]) -> Result<()>,
    ) -> Result<()> {
        let (db, handle) = (self.db, self.handle(family)?);
        let step = if self.is_dry_run() { "check" } else { "convert" };
        let mut options = ReadOptions::default();
        options.set_total_order_seek(true);
        options.fill_cache(false);
        let mut cursor = db.raw_iterator_cf_opt(handle, options);
        cursor.seek(start);
        let (mut rows, mut reported) = (0u64, Instant::now());
        while let Some((key, value)) = cursor.item() {
            each(self, key, value)?;
            rows += 1;
            if reported.elapsed() >= PROGRESS_INTERVAL {
                let percent = percent_scanned(family, key);
                tracing::info!(step, %family, rows, percent, "migration in progress");
                reported = Instant::now();
            }
            cursor.next();
        }
        Ok(cursor.status()?)
    }

    pub(super) fn put(&mut self, family: Family, key: &[u8], value: &[u8]) -> Result<()> {
        self.bytes = self.bytes.saturating_add(key.len()).saturating_add(value.len());
        if !self.is_dry_run() {
            let handle = self.handle(family)?;
            self.batch.put_cf(handle, key, value);
        }
        Ok(())
    }

    pub(super) fn delete(&mut self, family: Family, key: &[u8]) -> Result<()> {
        if !self.is_dry_run() {
            let handle = self.handle(family)?;
            self.batch.delete_cf(handle, key);
        }
        Ok(())
    }

    /// Commits a batch that is large enough. Call it only where a crash may interrupt the work.
    pub(super) fn commit_if_full(&mut self) -> Result<()> {
        if self.batch.size_in_bytes() >= self.batch_bytes { self.commit() } else { Ok(()) }
    }

    /// Writes the batch atomically and syncs it.
    pub(super) fn commit(&mut self) -> Result<()> {
        let Some(notes) = &self.notes else { return Ok(()) };
        let batch = std::mem::take(&mut self.batch);
        notes.write(batch, |batch| self.db.write_opt(batch, &WriteOptions::default()))?;
        // Recovery takes an unknown log for the newest, and all of these writes are synced.
        notes.sync(|| Ok(self.db.flush_wal(true)?), |_| u64::MAX)
    }
}

/// How far a scan of the keys is, in percent of the slots. `None` for other column families.
fn percent_scanned(family: Family, key: &[u8]) -> Option<u32> {
    let (slot, _) = decode_metadata_prefix(key).ok().filter(|_| family == Family::Metadata)?;
    Some(u32::from(slot) * 100 / u32::from(SLOTS))
}
