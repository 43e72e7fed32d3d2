//! What a command writes to: the engine's batch, as far as a transaction may use it.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use neokv_encoding::family::Family;
use neokv_encoding::journal::Effect;
use neokv_encoding::key::UserKey;
use neokv_engine::{Batch, KeyRange, Read};

use crate::error::CommandError;

/// How the change journal spells what a command has done.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Rule {
    /// By the rows that it has written. This is right for every command.
    #[default]
    Rows,
    /// As it was sent. Its first argument is its only key, and it uses neither time nor chance.
    Command,
    /// The same, but its last words are items, which may be divided among several effects.
    Items {
        /// The keyword that they follow. Without one, they follow the key.
        after: Option<&'static str>,
    },
    /// It has changed nothing but a deadline.
    Deadline,
    /// By its rows, as the removal of what has expired.
    Purge,
}

/// A command that has succeeded.
pub struct Written<'a> {
    pub(super) rule: Rule,
    pub(super) name: &'a str,
    pub(super) args: &'a [Bytes],
    /// The time by which it has seen keys as expired.
    pub(super) now_ms: u64,
    /// What the batch's meter may show.
    pub(super) full_at: u64,
}

/// What a transaction writes to: a batch that shows its own writes to its reads.
pub trait WriteBatch: Read {
    /// Stores a row.
    fn put(&mut self, family: Family, key: &[u8], value: Vec<u8>);
    /// Stores a row that is no change to the journal: a count, or an element that was packed.
    fn put_moved(&mut self, family: Family, key: &[u8], value: Vec<u8>) {
        self.put(family, key, value);
    }
    /// Notes that an element of a packed collection is stored or removed. Only the journal listens.
    fn note_packed(&mut self, _prefix: &[u8], _subkey: &[u8]) {}
    /// Removes a row.
    fn delete(&mut self, family: Family, key: &[u8]);
    /// Removes the rows from `start` (included) to `end` (excluded). Later reads through the batch
    /// do not see it.
    fn delete_range(&mut self, family: Family, start: &[u8], end: &[u8]);
    /// See [`Batch::discard`].
    fn discard(&mut self, _family: Family, _range: KeyRange) {}
    /// Marks the point to which [`WriteBatch::rollback`] returns; an earlier one is forgotten.
    fn savepoint(&mut self);
    /// Undoes everything since the savepoint.
    fn rollback(&mut self) -> Result<(), CommandError>;
    /// Bytes of the rows written since the log entry began.
    fn metered(&self) -> u64;
    /// Notes that a key changes in a way that clients can see. Only evaluation listens.
    fn note_change(&mut self, _key: &UserKey) {}
    /// Notes a change of a key that breaks no WATCH: its consumer groups change, or it is removed
    /// after it has expired. Only evaluation listens.
    fn note_signal(&mut self, _key: &UserKey) {}
    /// Notes a change that may end the wait of a key's waiters. Only evaluation listens.
    fn note_wakeup(&mut self, _key: &UserKey) {}
    /// Counts hash fields that are removed or replaced because their time has come.
    fn note_expired_fields(&mut self, _count: u64) {}
    /// Notes that the command's limit may change which rows it writes. Only evaluation listens.
    fn note_limited(&self) {}
    /// Turns the rows since the last call into effects. Only the journal listens.
    fn record(&mut self, _command: &Written<'_>) -> Result<(), CommandError> {
        Ok(())
    }
    /// Notes that the keys of a stored namespace are deleted as a range.
    fn record_flush(&mut self, _namespace: u32) {}
    /// Makes one unit of the effects of the entry's last commands.
    fn record_unit(&mut self, _commands: usize) {}
    /// Records these effects in place of the command's own, and nothing more before `clock`.
    fn record_spanning(&mut self, _clock: u64, _effects: &[Effect]) {}
    /// The batch as something to read from.
    fn as_read(&self) -> &dyn Read;
}

impl WriteBatch for Batch<'_> {
    fn put(&mut self, family: Family, key: &[u8], value: Vec<u8>) {
        Batch::put(self, family, key, value);
    }

    fn delete(&mut self, family: Family, key: &[u8]) {
        Batch::delete(self, family, key);
    }

    fn delete_range(&mut self, family: Family, start: &[u8], end: &[u8]) {
        Batch::delete_range(self, family, start, end);
    }

    fn discard(&mut self, family: Family, range: KeyRange) {
        Batch::discard(self, family, range);
    }

    fn savepoint(&mut self) {
        Batch::savepoint(self);
    }

    fn rollback(&mut self) -> Result<(), CommandError> {
        Ok(Batch::rollback(self)?)
    }

    fn metered(&self) -> u64 {
        u64::try_from(Batch::metered(self)).unwrap_or(u64::MAX)
    }

    fn note_expired_fields(&mut self, count: u64) {
        super::EXPIRED_FIELDS.fetch_add(count, Ordering::Relaxed);
    }

    fn as_read(&self) -> &dyn Read {
        self
    }
}
