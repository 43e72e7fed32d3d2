//! Strings and other blobs: whole in their record, or in chunks.
//!
//! ```text
//! up to 16 KiB   metadata  slot ns "s"            → string, expiry, value
//! longer         metadata  slot ns "s"            → string in chunks, expiry, version, length
//!                subkey    slot ns len "s" v · n  → bytes n × 8192 to (n + 1) × 8192
//! ```
//!
//! [`neokv_encoding::chunk`] says which bytes stand where. What follows for commands:
//!
//! * What asks for existence, type, expiry or length reads the record, which is short either way.
//!   EXPIRE, PERSIST and GETEX rewrite the record alone.
//! * GETRANGE reads the chunks of its range, GET and its relatives read them all. A reader that may
//!   not read so much is told before the first one ([`View::expect_rows`]), and what would be too
//!   long a reply is refused before memory is taken for it.
//! * SETRANGE and APPEND read and write the chunks that they touch, so what they write is in
//!   proportion to what they carry: two chunks more, at most. A string that grows over the
//!   threshold is written into chunks by the command that makes it grow.
//! * SETRANGE behind the end writes nothing in between: what no chunk holds is zeros.
//! * A new value gets the version of its command, so the chunks of the old one are orphans at once.
//!   Only a command that stores a key twice (`MSET k … k …`) would give both the same version; it
//!   removes its own chunks of that key before it writes others.

mod sparse;

use std::ops::Range;

use bytes::Bytes;
use neokv_encoding::chunk::{self, CHUNK_BYTES, LONGEST_WHOLE};
use neokv_encoding::family::Family;
use neokv_encoding::key::UserKey;
use neokv_encoding::metadata::{KeyRecord, KeyType};
use neokv_encoding::{DecodeError, v1};
use neokv_engine::Direction;

pub use self::sparse::Chunks;
use super::view::{HeaderRow, Stored};
use super::{OpenKey, Tx, View};
use crate::error::CommandError;

/// The longest string.
pub(crate) const MAX_STRING: u64 = 512 * 1024 * 1024;

/// What a chunk counts as, in rows of a reader's budget: a budget has a row for every 256 bytes,
/// and a chunk has a key besides its 8192.
const CHUNK_ROWS: u64 = 36;

/// The bytes of a blob, or where they are.
#[derive(Clone, Debug)]
#[expect(clippy::large_enum_variant, reason = "it lives on the stack for one command")]
#[non_exhaustive]
pub enum Blob {
    /// It stands in the record, or in a row of the older format.
    Whole(Bytes),
    /// It stands in chunks.
    Chunked(OpenKey),
}

impl Blob {
    /// Length in bytes.
    pub fn length(&self) -> u64 {
        match self {
            Blob::Whole(value) => length(value),
            Blob::Chunked(c) => c.meta.size,
        }
    }
}

/// A key that is open as a blob: its value, and what must be known to write it back without
/// reading again.
#[derive(Clone, Debug)]
pub struct BlobEntry {
    user: UserKey,
    kind: KeyType,
    stored: Stored,
    /// The value and its expiry, if the key exists.
    pub current: Option<(Blob, u64)>,
}

impl BlobEntry {
    /// Length of the value; 0 if the key does not exist.
    pub fn length(&self) -> u64 {
        self.current.as_ref().map_or(0, |(value, _)| value.length())
    }

    /// The expiry, which a command that does not mention expiry leaves in place.
    pub fn expire_ms(&self) -> u64 {
        self.current.as_ref().map_or(0, |(_, expire_ms)| *expire_ms)
    }
}

impl HeaderRow<'_> {
    /// The bytes of a blob of this type, or where they are. `None`: it is something else.
    #[inline]
    fn blob(
        &self,
        wanted: KeyType,
        user: &UserKey,
        stored: Stored,
    ) -> Result<Option<Blob>, DecodeError> {
        Ok(match self.metadata()? {
            KeyRecord::Inline { kind, value, .. } if kind == wanted => Some(Blob::Whole(value)),
            KeyRecord::Parts(meta) if meta.kind == wanted && wanted.is_blob() => {
                let c = OpenKey::new(user.clone(), meta, stored, true);
                Some(Blob::Chunked(c))
            }
            _ => None,
        })
    }

    /// The length of a string, without copying its value. `None`: it is no string.
    fn string_length(&self) -> Result<Option<u64>, DecodeError> {
        Ok(match self {
            HeaderRow::Record(bytes) => {
                let record = KeyRecord::decode(bytes)?;
                (record.kind() == KeyType::String).then(|| record.size())
            }
            HeaderRow::V1(bytes) => Some(length(v1::decode_value(bytes)?.1)),
        })
    }
}

impl View<'_> {
    /// The string under `key` with its expiry, all of it; WRONGTYPE if there is something else.
    pub fn string(&self, key: &Bytes) -> Result<Option<(Bytes, u64)>, CommandError> {
        let user = self.user_key(key);
        let Some((row, _, deadlines)) = self.live_row(&user)? else { return Ok(None) };
        // The usual case needs no `Blob`, which is large to move.
        if let HeaderRow::Record(bytes) = &row
            && let KeyRecord::Inline { kind: KeyType::String, value, .. } =
                KeyRecord::decode(bytes)?
        {
            return Ok(Some((Bytes::copy_from_slice(value), deadlines.expire_ms)));
        }
        let value = row.blob(KeyType::String, &user, row.stored(deadlines, true))?;
        let value = value.ok_or(CommandError::WrongType)?;
        Ok(Some((self.blob_bytes(&value, 0..value.length())?, deadlines.expire_ms)))
    }

    /// The string under `key` with its expiry, without its chunks; WRONGTYPE if there is something
    /// else.
    pub fn find_string(&self, key: &Bytes) -> Result<Option<(Blob, u64)>, CommandError> {
        self.find_blob(key, KeyType::String)
    }

    /// Like [`View::find_string`], for a blob of any type.
    #[inline]
    pub fn find_blob(
        &self,
        key: &Bytes,
        kind: KeyType,
    ) -> Result<Option<(Blob, u64)>, CommandError> {
        let user = self.user_key(key);
        let Some((row, _, deadlines)) = self.live_row(&user)? else { return Ok(None) };
        let value = row.blob(kind, &user, row.stored(deadlines, true))?;
        Ok(Some((value.ok_or(CommandError::WrongType)?, deadlines.expire_ms)))
    }

    /// The length of the string under `key`; WRONGTYPE if there is something else.
    pub fn string_length(&self, key: &Bytes) -> Result<Option<u64>, CommandError> {
        match self.live_row(&self.user_key(key))? {
            Some((row, ..)) => Ok(Some(row.string_length()?.ok_or(CommandError::WrongType)?)),
            None => Ok(None),
        }
    }

    /// A part of a string, which must lie within it.
    ///
    /// # Errors
    /// [`CommandError::LimitExceeded`] if it is too much for a reply.
    pub fn blob_bytes(&self, value: &Blob, range: Range<u64>) -> Result<Bytes, CommandError> {
        debug_assert!(range.start <= range.end && range.end <= value.length(), "{range:?}");
        match value {
            Blob::Whole(value) => Ok(value.slice(size(range.start)..size(range.end))),
            Blob::Chunked(c) => self.chunked_bytes(c, range),
        }
    }

    fn chunked_bytes(&self, c: &OpenKey, range: Range<u64>) -> Result<Bytes, CommandError> {
        let Some(last) = range.end.checked_sub(1).filter(|last| *last >= range.start) else {
            return Ok(Bytes::new());
        };
        let (first, last) = (chunk::number_of(range.start), chunk::number_of(last));
        // Refused here, it costs nothing.
        self.expect_rows((last - first + 1).saturating_mul(CHUNK_ROWS))?;
        self.check_reply(size(range.end - range.start))?;
        let mut bytes = vec![0; size(range.end - range.start)];
        if first == last {
            if let Some(row) = self.subkey_row(&c.row(&chunk::subkey(first)))? {
                chunk::decode(&chunk::subkey(first), &row)?;
                copy_chunk(first, &row, &mut bytes, range.start);
            }
            return Ok(bytes.into());
        }
        let (start, end) = (chunk::subkey(first), chunk::subkey(last + 1));
        let mut rows = self.parts_between(c, &start, &end, Direction::Forward)?;
        while let Some((subkey, row)) = rows.next_ref()? {
            copy_chunk(chunk::decode(subkey, row)?, row, &mut bytes, range.start);
        }
        Ok(bytes.into())
    }
}

/// Copies what a chunk has of the bytes of a string that begin at `start`. The chunk is one of
/// theirs.
fn copy_chunk(number: u64, row: &[u8], bytes: &mut [u8], start: u64) {
    let begin = number * CHUNK_BYTES;
    // The first chunk begins before the range, every other within it.
    let (skip, at) = (size(start.saturating_sub(begin)), size(begin.saturating_sub(start)));
    let row = row.get(skip..).unwrap_or_default();
    let place = bytes.get_mut(at..).unwrap_or_default();
    let len = row.len().min(place.len());
    if let (Some(place), Some(row)) = (place.get_mut(..len), row.get(..len)) {
        place.copy_from_slice(row);
    }
}

impl Tx<'_> {
    /// Stores a string under `key`, whatever was there. `expire_ms` 0: never expires.
    pub fn set_string(
        &mut self,
        key: &Bytes,
        value: &[u8],
        expire_ms: u64,
    ) -> Result<(), CommandError> {
        self.set_blob(key, (KeyType::String, value), expire_ms)
    }

    /// Like [`Tx::set_string`], for a blob of any type.
    #[inline]
    pub(crate) fn set_blob(
        &mut self,
        key: &Bytes,
        blob: (KeyType, &[u8]),
        expire_ms: u64,
    ) -> Result<(), CommandError> {
        let user = self.view().user_key(key);
        let stored = self.stored(&user)?.0;
        self.put_value(&user, stored, blob, expire_ms)
    }

    /// Opens `key` as a string; WRONGTYPE if there is something else.
    pub fn edit_string(&mut self, key: &Bytes) -> Result<BlobEntry, CommandError> {
        self.edit_blob(key, KeyType::String)
    }

    /// Like [`Tx::edit_string`], for a blob of any type.
    #[inline]
    pub fn edit_blob(&mut self, key: &Bytes, kind: KeyType) -> Result<BlobEntry, CommandError> {
        let view = self.view();
        let user = view.user_key(key);
        let Some(row) = view.row(&user)? else {
            return Ok(BlobEntry { user, kind, stored: Stored::default(), current: None });
        };
        let (_, deadlines) = row.header()?;
        let live = !view.is_expired(deadlines.gone_ms());
        let stored = row.stored(deadlines, live);
        let current = if live {
            let value = row.blob(kind, &user, stored)?;
            Some((value.ok_or(CommandError::WrongType)?, deadlines.expire_ms))
        } else {
            None
        };
        drop(row);
        Ok(BlobEntry { user, kind, stored, current })
    }

    /// All of the value of a blob opened by [`Tx::edit_blob`].
    ///
    /// # Errors
    /// [`CommandError::LimitExceeded`] if it is too much for a reply.
    pub fn current_bytes(&self, entry: &BlobEntry) -> Result<Option<Bytes>, CommandError> {
        let value = entry.current.as_ref().map(|(value, _)| value);
        value.map(|value| self.view().blob_bytes(value, 0..value.length())).transpose()
    }

    /// Replaces a blob opened by [`Tx::edit_blob`], without having written that key in
    /// between.
    pub fn put_blob(
        &mut self,
        entry: &BlobEntry,
        value: &[u8],
        expire_ms: u64,
    ) -> Result<(), CommandError> {
        self.put_value(&entry.user, entry.stored, (entry.kind, value), expire_ms)
    }

    /// Gives a blob opened by [`Tx::edit_blob`] another expiry, without having written that
    /// key in between. Nothing happens if the key does not exist.
    pub fn put_blob_expiry(
        &mut self,
        entry: &BlobEntry,
        expire_ms: u64,
    ) -> Result<(), CommandError> {
        match &entry.current {
            Some((Blob::Whole(value), _)) => {
                self.put_inline(&entry.user, entry.stored, (entry.kind, value), expire_ms)
            }
            Some((Blob::Chunked(c), _)) => {
                let mut c = c.clone();
                c.meta.expire_ms = expire_ms;
                self.store(c)
            }
            None => Ok(()),
        }
    }

    /// Writes `bytes` into a blob opened by [`Tx::edit_blob`], without having written that key
    /// in between, at offset `at`; zeros fill what is between the end and `at`. The new string is
    /// not longer than a string may be. Returns its length.
    pub fn write_into_blob(
        &mut self,
        entry: BlobEntry,
        at: u64,
        bytes: &[u8],
    ) -> Result<u64, CommandError> {
        let expire_ms = entry.expire_ms();
        let new_length = entry.length().max(at + length(bytes));
        let BlobEntry { user, kind, stored, current } = entry;
        let mut c = match current {
            Some((Blob::Chunked(c), _)) => c,
            current => {
                let old = match current {
                    Some((Blob::Whole(value), _)) => value,
                    _ => Bytes::new(),
                };
                if new_length <= LONGEST_WHOLE {
                    let mut value = Vec::with_capacity(size(new_length));
                    value.extend_from_slice(&old);
                    overwrite(&mut value, size(at), bytes);
                    self.put_inline(&user, stored, (kind, &value), expire_ms)?;
                    return Ok(new_length);
                }
                // It grows over the threshold.
                let mut c = self.fresh_blob(user, stored, kind)?;
                c.meta.expire_ms = expire_ms;
                self.write_chunks(&mut c, 0, &old)?;
                c
            }
        };
        self.write_chunks(&mut c, at, bytes)?;
        self.store(c)?;
        Ok(new_length)
    }

    /// Deletes a blob opened by [`Tx::edit_blob`], without having written that key in between.
    ///
    /// # Errors
    /// If the store cannot be read.
    pub fn delete_blob(&mut self, entry: &BlobEntry) -> Result<(), CommandError> {
        self.drop_record(&entry.user, entry.stored)
    }

    /// Stores a new value over what stands under a key.
    pub(super) fn put_value(
        &mut self,
        user: &UserKey,
        stored: Stored,
        (kind, value): (KeyType, &[u8]),
        expire_ms: u64,
    ) -> Result<(), CommandError> {
        if length(value) <= LONGEST_WHOLE {
            return self.put_inline(user, stored, (kind, value), expire_ms);
        }
        let mut c = self.fresh_blob(user.clone(), stored, kind)?;
        c.meta.expire_ms = expire_ms;
        self.write_chunks(&mut c, 0, value)?;
        self.store(c)
    }

    /// A blob of this command's version, of which no chunk is stored.
    fn fresh_blob(
        &mut self,
        user: UserKey,
        stored: Stored,
        kind: KeyType,
    ) -> Result<OpenKey, CommandError> {
        let c = self.fresh(user, stored, kind);
        if std::mem::replace(&mut self.has_chunks, true) {
            // This command may have stored the key before, with the same version.
            let (mut chunks, view) = (Vec::new(), self.view());
            let mut rows = view.parts(&c, Direction::Forward)?;
            while let Some((subkey, _)) = rows.next_ref()? {
                chunks.push(c.row(subkey));
            }
            drop(rows);
            chunks.iter().for_each(|row| self.delete_row(Family::Subkey, row));
        }
        Ok(c)
    }

    /// Writes bytes into the chunks that they touch, and counts them.
    fn write_chunks(&mut self, c: &mut OpenKey, at: u64, bytes: &[u8]) -> Result<(), CommandError> {
        let (old_length, end) = (c.meta.size, at + length(bytes));
        let mut rest = bytes;
        for piece in chunk::pieces(at..end) {
            let Some((part, behind)) = rest.split_at_checked(piece.len) else { break };
            rest = behind;
            // What the string has in this chunk.
            let has = old_length.saturating_sub(piece.number * CHUNK_BYTES).min(CHUNK_BYTES);
            let is_covered = piece.start == 0 && has <= length(part);
            let subkey = chunk::subkey(piece.number);
            let mut value = if has == 0 || is_covered {
                Vec::with_capacity(piece.start + part.len())
            } else {
                self.chunk(c, &subkey)?
            };
            overwrite(&mut value, piece.start, part);
            self.put_owned_part(c, &subkey, value)?;
        }
        c.meta.size = old_length.max(end);
        Ok(())
    }

    /// What is stored of a chunk.
    fn chunk(&self, c: &OpenKey, subkey: &[u8]) -> Result<Vec<u8>, CommandError> {
        let view = self.view();
        let Some(row) = view.subkey_row(&c.row(subkey))? else {
            return Ok(Vec::new());
        };
        chunk::decode(subkey, &row)?;
        Ok(row.to_vec())
    }
}

/// Puts `bytes` at a place of `value`, which grows with zeros if it is too short.
fn overwrite(value: &mut Vec<u8>, at: usize, bytes: &[u8]) {
    let end = at + bytes.len();
    if value.len() < end {
        value.resize(end, 0);
    }
    if let Some(place) = value.get_mut(at..end) {
        place.copy_from_slice(bytes);
    }
}

fn length(bytes: &[u8]) -> u64 {
    u64::try_from(bytes.len()).unwrap_or(u64::MAX)
}

/// A length in memory. What does not fit into an address is refused as too long a reply.
fn size(length: u64) -> usize {
    usize::try_from(length).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests;
