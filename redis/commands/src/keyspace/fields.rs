//! The fields of a hash and their expiry. [`neokv_encoding::field_expiry`] has the format.
//!
//! An expired field stays stored and counted in the record until the cleaner purges it or a write
//! replaces it. Until then [`View`] hides it from every look-up and scan. A hash whose fields have
//! all expired is hidden like an expired key. A hash without expiring fields pays one comparison.
//!
//! All times are milliseconds since 1970, where 0 is never.

use std::sync::atomic::AtomicU64;

use bytes::Bytes;
use neokv_encoding::DecodeError;
use neokv_encoding::family::Family;
use neokv_encoding::field_expiry::{self, Row, Summary};
use neokv_encoding::metadata::KeyType;
use neokv_engine::Direction;

use super::{OpenKey, Subkeys, Tx, View};
use crate::error::CommandError;

/// The fields that expiry has removed from the replicas of this process. Apply only adds to it.
pub static EXPIRED_FIELDS: AtomicU64 = AtomicU64::new(0);

pub(super) const INCONSISTENT: DecodeError = DecodeError::Invalid {
    what: "field expiry",
    why: "the record and the side rows of the hash do not agree",
};

/// The expiring fields of an open hash. [`Tx::store`] turns this into the record's [`Summary`].
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Expiries {
    count: u64,
    /// No field expires earlier.
    first: Bound,
    /// No field expires later.
    last: Bound,
}

/// A bound on the times of the fields. Saving reads the side rows only if it is not exact.
#[derive(Clone, Copy, Debug, Default)]
struct Bound {
    ms: u64,
    is_exact: bool,
}

impl Expiries {
    pub(super) fn new(Summary { count, first_ms, last_ms }: Summary) -> Expiries {
        let is_exact = last_ms != 0;
        let last = Bound { ms: if is_exact { last_ms } else { u64::MAX }, is_exact };
        Expiries { count, first: Bound { ms: first_ms, is_exact: true }, last }
    }

    fn add(&mut self, ms: u64) {
        if self.count == 0 || ms <= self.first.ms {
            self.first = Bound { ms, is_exact: true };
        }
        if self.count == 0 || ms >= self.last.ms {
            self.last = Bound { ms, is_exact: true };
        }
        self.count = self.count.saturating_add(1);
    }

    fn remove(&mut self, ms: u64) -> Result<(), DecodeError> {
        self.first.is_exact &= ms != self.first.ms;
        self.last.is_exact &= ms != self.last.ms;
        self.count = self.count.checked_sub(1).ok_or(INCONSISTENT)?;
        Ok(())
    }
}

impl OpenKey {
    /// The number of fields that have an expiry, whether or not it has passed.
    #[inline]
    pub(crate) fn expiring_fields(&self) -> u64 {
        self.expiries.count
    }

    fn expiry_row(&self, row: Row<'_>) -> Vec<u8> {
        self.key.subkey(neokv_encoding::side::version_of(self.meta.version), &row.encode())
    }
}

/// The expiring fields of a hash in the order of their times.
pub(crate) struct ByTime<'a>(Subkeys<'a>);

impl ByTime<'_> {
    /// The next time and field.
    pub(crate) fn next(&mut self) -> Result<Option<(u64, &[u8])>, CommandError> {
        match self.0.next_ref()?.map(|(subkey, _)| Row::decode(subkey)).transpose()? {
            Some(Row::ByTime(ms, field)) => Ok(Some((ms, field))),
            Some(Row::ByField(_)) => Err(INCONSISTENT.into()),
            None => Ok(None),
        }
    }
}

impl<'a> View<'a> {
    /// The collection under `key` for reading only. The size of a hash leaves out the expired
    /// fields, so this scans those that the cleaner has not purged yet.
    pub(crate) fn open_visible(
        &self,
        key: &Bytes,
        kind: KeyType,
    ) -> Result<Option<OpenKey>, CommandError> {
        let Some(mut hash) = self.open(key, kind)? else { return Ok(None) };
        if self.may_hide_fields(&hash) {
            let mut rows = self.by_time(&hash, Direction::Forward)?;
            while rows.next()?.is_some_and(|(ms, _)| self.is_expired(ms)) {
                hash.shrink()?;
            }
        }
        Ok(Some(hash))
    }

    /// The expiry of a field that clients can see; `None` if there is no such field.
    pub(crate) fn field_expiry(
        &self,
        hash: &OpenKey,
        field: &[u8],
    ) -> Result<Option<u64>, CommandError> {
        Ok(self.stored_field(hash, field)?.filter(|ms| !self.is_expired(*ms)))
    }

    /// When the value of `key` next changes by itself, because it or one of its fields expires.
    /// `None` if there is no such key.
    pub fn next_expiry(&self, key: &Bytes) -> Result<Option<u64>, CommandError> {
        let Some((_, _, deadlines)) = self.live_row(&self.user_key(key))? else { return Ok(None) };
        if !self.is_expired(deadlines.fields.first_ms) {
            return Ok(Some(deadlines.purge_ms()));
        }
        let hash = self.open(key, KeyType::Hash)?.ok_or(INCONSISTENT)?;
        let mut rows = self.by_time(&hash, Direction::Forward)?;
        rows.0.seek(&Row::ByTime(self.now_ms().saturating_add(1), &[]).encode())?;
        let next_ms = rows.next()?.map_or(0, |(ms, _)| ms);
        Ok(Some(field_expiry::earlier(deadlines.expire_ms, next_ms)))
    }

    /// Whether some stored fields may have expired.
    #[inline]
    pub(super) fn may_hide_fields(&self, c: &OpenKey) -> bool {
        c.expiries.count != 0 && self.is_expired(c.expiries.first.ms)
    }

    /// Whether a stored subkey is a field that has expired.
    #[inline]
    pub(super) fn hides(&self, c: &OpenKey, subkey: &[u8]) -> Result<bool, CommandError> {
        Ok(self.may_hide_fields(c) && self.is_expired(self.stored_expiry(c, subkey)?))
    }

    /// The expiry of a stored field, even if it has passed; `None` if the field is not stored.
    fn stored_field(&self, hash: &OpenKey, field: &[u8]) -> Result<Option<u64>, CommandError> {
        match self.stored_expiry(hash, field)? {
            0 => Ok(self.stored_length(hash, field)?.map(|_| 0)),
            ms => Ok(Some(ms)),
        }
    }

    /// The expiry of a field that is known to be stored.
    pub(crate) fn stored_expiry(&self, hash: &OpenKey, field: &[u8]) -> Result<u64, CommandError> {
        if hash.expiries.count == 0 {
            return Ok(0);
        }
        let value = self.subkey_row(&hash.expiry_row(Row::ByField(field)))?;
        Ok(value.map_or(Ok(0), |value| field_expiry::decode_time(&value))?)
    }

    /// Scans the expiring fields. The bounds keep it off the tombstones of purged ones.
    pub(crate) fn by_time(
        &self,
        hash: &OpenKey,
        direction: Direction,
    ) -> Result<ByTime<'a>, CommandError> {
        let Expiries { first, last, .. } = hash.expiries;
        let [start, end] =
            [first.ms, last.ms.saturating_add(1)].map(|ms| Row::ByTime(ms, &[]).encode());
        Subkeys::new(self, &hash.side(), Some(&start), Some(&end), direction).map(ByTime)
    }
}

impl Tx<'_> {
    /// Stores a field with this expiry, which must not have passed; `None` keeps the one that it
    /// has. Returns whether the field is new to clients. The caller saves the hash.
    #[inline]
    pub(crate) fn put_field(
        &mut self,
        hash: &mut OpenKey,
        (field, value): (&[u8], &[u8]),
        expire_ms: Option<u64>,
    ) -> Result<bool, CommandError> {
        let gets_no_expiry = expire_ms.is_none_or(|ms| ms == 0);
        if gets_no_expiry && let Some(is_new) = self.try_put_packed_field(hash, field, value)? {
            return Ok(is_new);
        }
        let mut old_length = None;
        let mut old_ms = 0;
        if !hash.is_empty() {
            let view = self.view();
            old_ms = view.stored_expiry(hash, field)?;
            old_length = view.stored_length(hash, field)?;
        }
        self.replace_part(hash, field, value, old_length)?;
        let is_new = old_length.is_none() && old_ms == 0;
        if is_new {
            hash.grow()?;
        }
        if old_ms == 0 && gets_no_expiry {
            return Ok(is_new);
        }
        let has_expired = self.view().is_expired(old_ms);
        self.note_expired_fields(has_expired.into());
        let kept_ms = if has_expired { 0 } else { old_ms };
        self.move_field_expiry(hash, field, old_ms, expire_ms.unwrap_or(kept_ms))?;
        Ok(is_new || has_expired)
    }

    /// Removes a stored field that has this expiry. The caller saves the hash.
    pub(crate) fn delete_field(
        &mut self,
        hash: &mut OpenKey,
        field: &[u8],
        expire_ms: u64,
    ) -> Result<(), CommandError> {
        self.note_change(&hash.key);
        self.drop_field(hash, field, expire_ms)?;
        self.check()
    }

    /// Changes the expiry of a stored field. The caller saves the hash.
    pub(crate) fn move_field_expiry(
        &mut self,
        hash: &mut OpenKey,
        field: &[u8],
        old_ms: u64,
        new_ms: u64,
    ) -> Result<(), CommandError> {
        if new_ms == 0 {
            self.drop_field_expiry(hash, field, old_ms)?;
        } else {
            // Only a hash in rows has side rows.
            self.unpack(hash)?;
            // Also if the time stays: the command counts as a write, and must be logged as one.
            if old_ms != 0 {
                self.delete_row(Family::Subkey, &hash.expiry_row(Row::ByTime(old_ms, field)));
                hash.expiries.remove(old_ms)?;
            }
            let time = field_expiry::encode_time(new_ms);
            self.put_row(Family::Subkey, &hash.expiry_row(Row::ByField(field)), time);
            self.put_row(Family::Subkey, &hash.expiry_row(Row::ByTime(new_ms, field)), Vec::new());
            hash.expiries.add(new_ms);
        }
        self.note_change(&hash.key);
        self.check()
    }

    /// Removes the rows of a field. That alone is no change for watches.
    pub(super) fn drop_field(
        &mut self,
        hash: &mut OpenKey,
        field: &[u8],
        expire_ms: u64,
    ) -> Result<(), CommandError> {
        if hash.counts_subkeys() {
            self.write_counted(hash, field, None)?;
        } else if !self.delete_packed(hash, field)? {
            self.count_write(hash, field, None)?;
            self.delete_row(Family::Subkey, &hash.row(field));
        }
        self.drop_field_expiry(hash, field, expire_ms)?;
        hash.shrink()
    }

    fn drop_field_expiry(
        &mut self,
        hash: &mut OpenKey,
        field: &[u8],
        expire_ms: u64,
    ) -> Result<(), CommandError> {
        if expire_ms != 0 {
            self.delete_row(Family::Subkey, &hash.expiry_row(Row::ByField(field)));
            self.delete_row(Family::Subkey, &hash.expiry_row(Row::ByTime(expire_ms, field)));
            hash.expiries.remove(expire_ms)?;
        }
        Ok(())
    }

    /// Brings the record of a hash that is being saved up to date with its side rows. If only
    /// expired fields are left, it makes the hash empty.
    #[inline]
    pub(super) fn summarize_fields(&mut self, c: &mut OpenKey) -> Result<(), CommandError> {
        if c.meta.kind != KeyType::Hash {
            return Ok(());
        }
        let Expiries { count, first, last } = c.expiries;
        let mut summary = Summary::default();
        if count > c.size() {
            return Err(INCONSISTENT.into());
        }
        if count != 0 {
            summary.count = count;
            summary.first_ms = self.exact(c, first, Direction::Forward)?;
            if count == c.size() {
                summary.last_ms = self.exact(c, last, Direction::Reverse)?;
            }
            if self.view().is_expired(summary.last_ms) {
                self.note_expired_fields(count);
                c.meta.size = 0;
            }
        }
        c.meta = c.meta.with_field_expiry(summary);
        Ok(())
    }

    /// The time of the first field in this direction, given the bound on that side.
    fn exact(&self, c: &OpenKey, bound: Bound, from: Direction) -> Result<u64, CommandError> {
        if bound.is_exact {
            return Ok(bound.ms);
        }
        let mut rows = self.view().by_time(c, from)?;
        Ok(rows.next()?.ok_or(INCONSISTENT)?.0)
    }
}
