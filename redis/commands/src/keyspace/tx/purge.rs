//! Removing what has expired: a key, or fields of a hash.

use bytes::Bytes;
use neokv_encoding::family::Family;
use neokv_encoding::metadata::{KeyRecord, KeyType};
use neokv_engine::Direction;

use super::Tx;
use crate::error::CommandError;
use crate::keyspace::fields::INCONSISTENT;

/// Bytes of rows that one purge deletes for expired fields, which bounds how long it holds up its
/// Region. Every hash loses at least one field. Replicas must agree on this number.
pub(crate) const PURGE_BYTES: usize = 1 << 20;

/// What a row counts as, besides its key.
const ROW: usize = 128;

/// What a purge has done to one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Removed {
    Nothing,
    /// The key, whose own time had come.
    Key,
    /// A hash, all of whose fields had expired.
    Hash,
    /// Some fields of a hash.
    Fields,
}

impl Tx<'_> {
    /// Removes what has expired of `key`, if its row in `expire` has exactly the time `expire_ms`
    /// and that time has come: the record, or a bounded number of fields. Otherwise removes only
    /// the `expire` row of that time, unless the record still has it. True if a record was removed.
    pub fn purge(&mut self, key: &Bytes, expire_ms: u64) -> Result<bool, CommandError> {
        let mut budget = PURGE_BYTES;
        let removed = self.purge_within(key, expire_ms, &mut budget)?;
        Ok(matches!(removed, Removed::Key | Removed::Hash))
    }

    /// Like [`Tx::purge`]. The rows of fields are taken from `budget`, in bytes.
    pub(crate) fn purge_within(
        &mut self,
        key: &Bytes,
        expire_ms: u64,
        budget: &mut usize,
    ) -> Result<Removed, CommandError> {
        let user = self.view().user_key(key);
        // The holder of a Region lock fetches records and key counts at different times.
        let is_region_locked = !self.view().region_locks(user.namespace)?.is_empty();
        if expire_ms == 0 || is_region_locked || self.view().holder(&user)?.is_some() {
            return Ok(Removed::Nothing);
        }
        let stored = self.stored(&user)?.0;
        if !stored.record || stored.expire_ms != expire_ms {
            self.delete_row(Family::Expire, &user.expire(expire_ms));
            return Ok(Removed::Nothing);
        }
        if expire_ms > self.now_ms() {
            return Ok(Removed::Nothing);
        }
        if stored.live {
            return self.purge_fields(key, budget).map(|()| Removed::Fields);
        }
        let mut removed = Removed::Key;
        if stored.has_expiring_fields() {
            let record = self.view().row(&user)?.map(|row| row.metadata()).transpose()?;
            if let Some(KeyRecord::Parts(hash)) = record
                && hash.deadlines().ends_with_fields()
            {
                self.note_expired_fields(hash.size);
                removed = Removed::Hash;
            }
        }
        self.drop_record(&user, stored)?;
        Ok(removed)
    }

    /// Removes expired fields of a hash that also has others.
    fn purge_fields(&mut self, key: &Bytes, budget: &mut usize) -> Result<(), CommandError> {
        let mut hash = self.open_existing(key, KeyType::Hash)?.ok_or(INCONSISTENT)?;
        let (mut rows, mut expired) = (self.view().by_time(&hash, Direction::Forward)?, Vec::new());
        while (expired.is_empty() || *budget > 0)
            && let Some((ms, field)) = rows.next()?.filter(|(ms, _)| *ms <= self.now_ms())
        {
            *budget = budget.saturating_sub(3 * (ROW + hash.prefix_len() + field.len()));
            expired.push((ms, field.to_vec()));
        }
        drop(rows);
        if expired.is_empty() {
            return Err(INCONSISTENT.into());
        }
        // A purge has no client to refuse, so only its budget limits it. And a watch has its own
        // deadline, so it must not break on a field that had expired before the WATCH.
        self.full_at = u64::MAX;
        self.spare_watches();
        for (ms, field) in &expired {
            self.drop_field(&mut hash, field, *ms)?;
        }
        self.note_expired_fields(expired.len() as u64);
        self.store(hash)
    }
}
