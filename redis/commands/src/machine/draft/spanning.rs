//! A draft over the rows of several Regions. It becomes no entry, but the writes of a transaction.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use neokv_encoding::family::Family;
use neokv_encoding::hlc;
use neokv_encoding::key::{self, ExpireKey, UserKey};
use neokv_encoding::slot::SlotRange;
use neokv_encoding::slot_stats::SlotStats;
use neokv_encoding::spanning::{Change, Writes, owner_of};
use neokv_engine::{Direction, ForeignRows, KeyRange};

use super::Draft;
use crate::command::CommandResult;
use crate::command::spanning::predates_rewind;
use crate::error::CommandError;
use crate::machine::Statement;

impl<'e> Draft<'e> {
    /// Makes it read these rows in place of the store's. Only before its first command.
    pub fn redirect(&mut self, rows: &'e dyn ForeignRows) {
        self.scratch.overlay.redirect(rows);
        self.foreign = Some(rows);
        self.advance_clock(rows.clock());
    }

    /// Moves the entry's stamp up to another Region's clock. Only before its first command.
    pub fn advance_clock(&mut self, clock: u64) {
        assert!(self.logged.is_empty(), "a draft's stamp has changed after a write");
        if !predates_rewind(clock, self.head.stamp.hlc) {
            self.head.stamp.hlc = hlc::merge(self.head.stamp.hlc, clock);
        }
    }

    /// Whether a command has asked a view for the time, as TTL and `SET EX` do.
    pub fn has_read_time(&self) -> bool {
        self.time_use.is_read.load(Ordering::Relaxed)
    }

    /// Runs a command with a version that none of its keys has ever had.
    #[cold]
    pub(super) fn run_foreign(&mut self, rows: &dyn ForeignRows, it: &Statement) -> CommandResult {
        loop {
            self.positions += rows.clock().saturating_sub(self.next_version());
            let (mark, version) = (self.mark(), self.next_version());
            let result = self.run_once(it);
            // A key that it was the first to name has brought the clock of its Region along.
            if rows.clock() <= version || !self.has_written_since(mark) {
                return result;
            }
            self.rollback(mark);
        }
    }

    /// Corrects the key counts of the slots that it has written to, before a command reads them.
    /// Its writes have counted from zero, because fetching a count takes a Region lock.
    pub fn correct_counts(&mut self) -> Result<(), CommandError> {
        let Some(rows) = self.foreign else { return Ok(()) };
        let (written, mut changes) = (self.scratch.overlay.writes(), BTreeMap::<_, i64>::new());
        for (_, row, value) in written.iter().filter(|it| it.0 == Family::Metadata) {
            let (slot, namespace) = key::decode_metadata_prefix(row)?;
            let existed = rows.get(Family::Metadata, row)?.is_some();
            *changes.entry(key::slot_stats(slot, namespace)).or_default() +=
                i64::from(value.is_some()) - i64::from(existed);
        }
        for (row, change) in changes {
            // The following counts come in the same page.
            let rest = KeyRange::new(&row[..], key::slot_bounds(SlotRange::ALL).1);
            let stored = match rows.first(Family::SlotStats, rest, Direction::Forward)? {
                Some((found, value)) if found[..] == row[..] => SlotStats::decode(&value)?.keys,
                _ => 0,
            };
            let keys = stored.saturating_add_signed(change);
            let value = (keys > 0).then(|| SlotStats { keys }.encode());
            self.scratch.overlay.write(Family::SlotStats, &row, value);
        }
        Ok(())
    }

    /// The changes of the keys that it has written, and their effects if the journal is on.
    pub fn into_writes(self) -> (Writes, Bytes) {
        let mut changes = BTreeMap::<Vec<u8>, Change>::new();
        let written = self.scratch.overlay.writes();
        for (family, row, value) in written.iter().filter(|it| it.0 != Family::SlotStats) {
            let Some(key) = key_of(family, row) else { unreachable!("{row:?} belongs to no key") };
            let row = (family, Bytes::copy_from_slice(row), value.map(Bytes::copy_from_slice));
            changes.entry(key).or_default().rows.push(row);
        }
        for key in &self.scratch.changes {
            changes.entry(key.metadata()).or_default().breaks_watches = true;
        }
        let changes = changes.into_iter().map(|(key, it)| Change { key: key.into(), ..it });
        let clock = hlc::merge(self.next_version(), self.head.stamp.hlc);
        let effects = self.recorder.map(|it| Bytes::copy_from_slice(it.bytes()));
        (Writes { clock, changes: changes.collect() }, effects.unwrap_or_default())
    }
}

/// The row in `metadata` of the key that a row belongs to.
fn key_of(family: Family, row: &[u8]) -> Option<Vec<u8>> {
    if family == Family::Expire {
        let ExpireKey { slot, namespace, key, .. } = ExpireKey::decode(row).ok()?;
        return Some(UserKey { slot, namespace, key }.metadata());
    }
    owner_of(family, row).map(|(prefix, name)| [prefix, name].concat())
}
