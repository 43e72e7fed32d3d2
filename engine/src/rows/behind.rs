//! The row cache's side of write-behind: which rows are dirty, and when they become clean.
//!
//! Apply goes on while rows are written, so write-behind works on a **checkpoint**:
//!
//! 1. It takes the list of dirty rows, and opens a read at the last write. That read keeps the
//!    versions of the checkpoint, whatever overwrites them.
//! 2. RocksDB gets those versions, sorted.
//! 3. A row without a newer version is clean. Any other goes back on the list.
//!
//! Clean rows are [released](super::release) later, because open reads may still need them.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::sorted::Behind;
use super::{Order, Place, RowTable};
use crate::rows::readers::Readers;
use crate::simulation;

/// How often a writer that waits for room checks whether to give up. Nothing signals that.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The dirty rows as of one write.
#[derive(Debug)]
pub(super) struct Checkpoint {
    /// The number of that write.
    at: u64,
    /// The read that keeps their versions.
    ticket: u64,
    rows: Vec<Place>,
    bytes: usize,
}

impl RowTable {
    /// Bytes of the dirty rows, including those that are being written.
    pub(crate) fn dirty_bytes(&self) -> usize {
        self.dirty_total.load(Ordering::Relaxed)
    }

    /// The dirty bytes at which write-behind begins. Larger files cause less compaction, and the
    /// rest of the limit is for the writes that arrive meanwhile.
    pub(crate) fn dirty_trigger(&self) -> usize {
        self.bounds.dirty / 5 * 4
    }

    /// Whether the next checkpoint would reach the trigger.
    pub(crate) fn is_triggered(&self) -> bool {
        self.order.lock().dirty_bytes >= self.dirty_trigger()
    }

    /// Whether the dirty rows are close to their limit.
    pub(crate) fn is_filling(&self) -> bool {
        self.dirty_bytes() > self.bounds.dirty.midpoint(self.dirty_trigger())
    }

    /// Whether the dirty rows are within their limit.
    pub(crate) fn has_room(&self) -> bool {
        self.dirty_bytes() <= self.bounds.dirty
    }

    /// Waits until they are, or until `give_up`.
    pub(crate) fn wait_for_room(&self, mut give_up: impl FnMut() -> bool) {
        let (mut order, mut began) = (self.order.lock(), None);
        while !self.has_room() && !give_up() {
            began.get_or_insert_with(Instant::now);
            self.triggered.notify_one();
            self.drained.wait_for(&mut order, POLL_INTERVAL);
        }
        if let Some(began) = began {
            self.counts.waited(began.elapsed());
        }
    }

    /// Waits for the trigger, up to `timeout`. Returns whether any row is dirty.
    pub(crate) fn wait_for_work(&self, timeout: Duration, is_over: impl Fn() -> bool) -> bool {
        let mut order = self.order.lock();
        if order.dirty_bytes < self.dirty_trigger() && !is_over() {
            self.triggered.wait_for(&mut order, timeout);
        }
        !order.dirty.is_empty()
    }

    /// Ends a wait for work.
    pub(crate) fn wake(&self) {
        let _order = self.order.lock();
        self.triggered.notify_all();
    }

    /// Blocks write-behind while the result lives.
    #[cfg(test)]
    pub(crate) fn hold_drain(&self) -> impl Sized + '_ {
        self.drain.lock()
    }

    /// Passes a checkpoint to `write`.
    ///
    /// # Errors
    /// Those of `write`. The rows stay dirty.
    pub(crate) fn drain<E>(
        &self,
        readers: &Readers,
        write: impl FnOnce(&Behind<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let _one_at_a_time = simulation::lock(&self.drain);
        self.drain_locked(readers, write)
    }

    /// The same, for a caller that holds the lock `drain`.
    pub(super) fn drain_locked<E>(
        &self,
        readers: &Readers,
        write: impl FnOnce(&Behind<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        self.release_locked(readers);
        let mut checkpoint = self.begin_checkpoint(&mut self.order.lock(), readers);
        let written = self.write_checkpoint(&mut checkpoint, readers, write);
        self.end_checkpoint(&mut self.order.lock(), checkpoint, written.is_ok());
        self.release_locked(readers);
        written
    }

    /// Takes the list of dirty rows, and keeps their current versions readable.
    pub(super) fn begin_checkpoint(&self, order: &mut Order, readers: &Readers) -> Checkpoint {
        assert_eq!(order.dirty_bytes, self.dirty_bytes(), "two checkpoints overlap");
        let rows = std::mem::take(&mut order.dirty);
        let bytes = std::mem::take(&mut order.dirty_bytes);
        order.ages.cut();
        let ticket = readers.mark();
        Checkpoint { at: self.reads.open(ticket, || order.last), ticket, rows, bytes }
    }

    /// Writes a checkpoint, and leaves in it the rows that are still dirty.
    pub(super) fn write_checkpoint<E>(
        &self,
        checkpoint: &mut Checkpoint,
        readers: &Readers,
        write: impl FnOnce(&Behind<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        // In this order, each shard is locked once.
        checkpoint.rows.sort_unstable();
        let (rows, began) = (Behind::new(self, &checkpoint.rows, checkpoint.at), Instant::now());
        let mut written = Ok(());
        if rows.len() > 0 {
            written = write(&rows);
            self.counts.drained(rows.len(), rows.bytes(), began.elapsed(), written.is_ok());
        }
        drop(rows);
        self.reads.close(checkpoint.ticket);
        written.map(|()| self.mark_clean(checkpoint, readers))
    }

    /// Takes out of a written checkpoint the rows that have no newer version.
    fn mark_clean(&self, checkpoint: &mut Checkpoint, readers: &Readers) {
        // Before the mark: a survey either sees this, or holds the rows.
        let before = self.ranges.written_back.swap(checkpoint.at, Ordering::SeqCst);
        assert!(before <= checkpoint.at, "write-behind has replaced rows with older ones");
        let (mark, needed) = (readers.mark(), self.needed());
        let round = self.unreleased.lock().next_round();
        let rows = std::mem::take(&mut checkpoint.rows);
        let mut clean = Vec::with_capacity(rows.len());
        checkpoint.bytes = 0;
        self.shards.at_places(rows, |shard, place| {
            let Some(row) = shard.at(place.at) else { unreachable!("a dirty row was evicted") };
            let freed = row.trim(&needed);
            if row.settle(checkpoint.at) {
                row.round = round;
                clean.push(place);
            } else {
                checkpoint.bytes += row.weight();
                checkpoint.rows.push(place);
            }
            shard.weigh(freed, 0);
        });
        self.unreleased.lock().push_round(round, mark, clean);
    }

    /// Puts the rows that are left in a checkpoint back on the list, and wakes waiting writers.
    pub(super) fn end_checkpoint(&self, order: &mut Order, mut left: Checkpoint, is_written: bool) {
        order.ages.put_back(is_written, !left.rows.is_empty());
        order.dirty.append(&mut left.rows);
        order.dirty_bytes += left.bytes;
        self.dirty_total.store(order.dirty_bytes, Ordering::Relaxed);
        self.drained.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use neokv_encoding::family::Family;

    use super::super::{Bounds, Sight};
    use super::*;
    use crate::base::range::{Direction, KeyRange};

    const KEY: &[u8] = b"\0\x01key";

    fn table() -> RowTable {
        RowTable::new(Bounds::both(1 << 20, 1 << 20))
    }

    fn commit(table: &RowTable, value: &[u8]) {
        let mut pending = table.begin();
        table.write(&mut pending, Family::Metadata, KEY, Some(value));
        table.commit(&mut [pending]);
    }

    /// What a walk finds that sees the state as of a write.
    fn walked(table: &RowTable, at: u64) -> Option<Vec<u8>> {
        let range = KeyRange::all();
        let walk = table.walk(Family::Metadata, &range, Direction::Forward, Sight::AsOf(at));
        walk.row().and_then(|(_, value)| value.map(<[u8]>::to_vec))
    }

    #[test]
    fn a_checkpoint_keeps_its_versions_whatever_is_written_meanwhile() {
        let (table, readers) = (table(), Readers::new());
        commit(&table, b"old");
        let mut checkpoint = table.begin_checkpoint(&mut table.order.lock(), &readers);
        // Only the checkpoint still needs the older version.
        commit(&table, b"new");
        let mut written = Vec::new();
        let result = table.write_checkpoint(&mut checkpoint, &readers, |rows| {
            commit(&table, b"newest");
            rows.each_of(Family::Metadata, |_, value| {
                written.push(value.map(<[u8]>::to_vec));
                Ok::<_, ()>(())
            })
        });
        assert_eq!((written, result), (vec![Some(b"old".to_vec())], Ok(())));
        assert!(checkpoint.rows.len() == 1, "it is still dirty");
    }

    #[test]
    fn a_read_that_opens_while_rows_are_written_behind_finds_them_here() {
        let (table, readers) = (table(), Readers::new());
        commit(&table, b"old");
        let mut open = None;
        let drained = table.drain(&readers, |_| {
            // RocksDB does not have the row yet, so neither has the snapshot of this read.
            open = Some(table.open(&readers, || ()).1);
            Ok::<_, ()>(())
        });
        assert_eq!(drained, Ok(()));
        let open = open.unwrap();
        assert!(!table.release_clean(&readers), "the row stays");
        assert_eq!(walked(&table, open.at).as_deref(), Some(&b"old"[..]));
        // A newer version does not take it away either, written behind or not.
        commit(&table, b"new");
        for _ in 0..2 {
            assert_eq!(walked(&table, open.at).as_deref(), Some(&b"old"[..]));
            table.drain(&readers, |_| Ok::<_, ()>(())).unwrap();
        }
        let at = open.at;
        drop(open);
        assert!(table.release_clean(&readers), "nobody looks for it any more");
        assert_eq!(walked(&table, at), None);
    }

    #[test]
    fn a_read_that_stays_open_finds_its_rows_however_many_rounds_pass() {
        const OTHER: &[u8] = b"\0\x01other";
        let (table, readers) = (table(), Readers::new());
        let drain = || table.drain(&readers, |_| Ok::<_, ()>(())).unwrap();
        let write_other = || {
            let mut pending = table.begin();
            table.write(&mut pending, Family::Metadata, OTHER, Some(b"value"));
            table.commit(&mut [pending]);
        };
        commit(&table, b"old");
        let mut open = None;
        let drained = table.drain(&readers, |_| {
            open = Some(table.open(&readers, || ()).1);
            Ok::<_, ()>(())
        });
        assert_eq!(drained, Ok(()));
        let open = open.unwrap();
        // A batch that is open too, so that no round can tell what its rows are needed for.
        let batch = readers.enter();
        for _ in 0..1000 {
            write_other();
            drain();
            assert!(table.unreleased.lock().rounds.len() <= 256);
            assert_eq!(walked(&table, open.at).as_deref(), Some(&b"old"[..]));
        }
        let at = table.last_published();
        drop((open, batch));
        assert!(table.release_clean(&readers));
        assert_eq!(walked(&table, at), None, "no row is left for walks");
    }
}
