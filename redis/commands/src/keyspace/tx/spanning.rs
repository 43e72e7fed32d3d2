//! The rows that the [steps](crate::command::spanning) of a spanning transaction write.
//!
//! No limit applies to them: what has committed must be written, whichever store leads by then.

use neokv_encoding::family::Family;
use neokv_encoding::key::UserKey;
use neokv_encoding::slot_stats::Usage;
use neokv_encoding::spanning::{Change, REGION_LOCK, TransactionId, lock_key};

use super::Tx;
use crate::error::CommandError;

impl Tx<'_> {
    /// A value of the Region's clock that is above all versions so far.
    pub(crate) fn clock(&self) -> u64 {
        self.version() + 1
    }

    /// Stores or deletes the record of a transaction.
    pub(crate) fn put_transaction(&mut self, id: TransactionId, record: Option<Vec<u8>>) {
        match record {
            Some(record) => self.put_row(Family::Expire, &id.record_key(), record),
            None => self.delete_row(Family::Expire, &id.record_key()),
        }
    }

    /// Locks a key. Clients drop their copies now, because its change may arrive much later.
    pub(crate) fn lock(&mut self, key: &UserKey, id: TransactionId) {
        self.put_row(Family::Expire, &lock_key(&key.metadata()), id.encode());
        if key.namespace != REGION_LOCK {
            self.list_change(key);
        }
    }

    /// Unlocks a key, and gives its waiters the turn that they may have missed.
    pub(crate) fn unlock(&mut self, key: &UserKey) {
        self.delete_row(Family::Expire, &lock_key(&key.metadata()));
        self.source.batch.note_wakeup(key);
    }

    /// Writes the rows of a locked key. Other keys share the count of its slot, so that is not
    /// among them.
    pub(crate) fn write_change(
        &mut self,
        key: &UserKey,
        change: &Change,
    ) -> Result<(), CommandError> {
        for (family, row, value) in &change.rows {
            if *family == Family::Metadata {
                let usage = |record: &[u8]| Usage::of_record(&key.key, record);
                let old =
                    self.source.batch.get(*family, row)?.map(|old| usage(&old)).transpose()?;
                self.count_key(key, old, value.as_deref().map(usage).transpose()?)?;
            }
            match value {
                Some(value) => self.put_row(*family, row, value.to_vec()),
                None => self.delete_row(*family, row),
            }
        }
        if change.breaks_watches {
            self.source.batch.note_change(key);
        }
        Ok(())
    }
}
