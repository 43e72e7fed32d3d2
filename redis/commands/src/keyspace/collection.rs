//! An open hash, set, list or sorted set, or a string in chunks: its header, read once, changed in
//! memory, written back by [`super::Tx::store`].

use neokv_encoding::key::UserKey;
use neokv_encoding::metadata::{Header, KeyRecord, KeyType, Packed};
use neokv_encoding::{DecodeError, side};

use super::fields::Expiries;
use super::packed::Elements;
use super::view::Stored;
use crate::error::CommandError;

/// The header of a collection, and where its rows are.
///
/// A handler opens it ([`super::View::open`], [`super::Tx::open_or_create`]), changes `meta`,
/// writes rows, and hands it to [`super::Tx::store`]. Between opening and saving nothing else may
/// write the same key, and a command holds at most one open `OpenKey` per key: commands with a
/// source and a destination must first ask whether both are the same key.
#[derive(Clone, Debug)]
pub struct OpenKey {
    /// The user key.
    pub key: UserKey,
    /// The header. Handlers change the size, a list's positions and a stream's last id.
    pub meta: Header,
    /// The header as it is stored now, if it is.
    pub(super) saved: Option<Header>,
    /// What was stored under this key when the collection was opened.
    pub(super) stored: Stored,
    /// What the keys of all rows of this version start with, in `subkey` and in `zset_score`.
    pub(super) prefix: Vec<u8>,
    /// Of a hash, its expiring fields. `meta` gets them when the hash is saved.
    pub(super) expiries: Expiries,
    /// Of a packed collection, the elements that it had when it was opened.
    pub(super) packed: Option<Elements>,
}

impl OpenKey {
    /// A collection over a header; `saved` if that header is what is stored.
    pub(super) fn new(key: UserKey, meta: Header, stored: Stored, saved: bool) -> OpenKey {
        let prefix = key.subkey_prefix(meta.version);
        let saved = saved.then_some(meta);
        let expiries = Expiries::new(meta.field_expiry());
        OpenKey { key, meta, saved, stored, prefix, expiries, packed: None }
    }

    /// The collection or blob in chunks that a stored record describes.
    #[inline]
    pub(super) fn of_record(key: UserKey, record: KeyRecord, stored: Stored) -> Option<OpenKey> {
        let meta = record.header()?;
        let packed = if let KeyRecord::Packed(packed) = record { Some(packed) } else { None };
        let packed = packed.map(Packed::into_editable);
        Some(OpenKey { packed, ..OpenKey::new(key, meta, stored, true) })
    }

    /// Whether its elements were in its record when it was opened. It then has no rows.
    pub fn is_packed(&self) -> bool {
        self.packed.is_some()
    }

    /// Whether a rank index counts its subkeys. That of a sorted set counts the score index.
    #[inline]
    pub(crate) fn counts_subkeys(&self) -> bool {
        self.meta.has_rank_index() && self.meta.kind != KeyType::Zset
    }

    /// Number of elements; of a string its length.
    pub fn size(&self) -> u64 {
        self.meta.size
    }

    /// Whether there are no elements; saving an empty collection other than a stream deletes it.
    pub fn is_empty(&self) -> bool {
        self.meta.size == 0
    }

    /// Counts an element that has been added.
    ///
    /// # Errors
    /// [`CommandError::Damaged`] if the stored size cannot be right.
    pub fn grow(&mut self) -> Result<(), CommandError> {
        self.meta.size = self.meta.size.checked_add(1).ok_or_else(wrong_size)?;
        Ok(())
    }

    /// Adds a position at the tail of a list, and returns it.
    pub(crate) fn grow_tail(&mut self) -> Result<u64, CommandError> {
        let old = self.meta.positions();
        self.meta.set_positions(old.start..old.end.checked_add(1).ok_or_else(wrong_size)?);
        Ok(old.end)
    }

    /// Counts an element that has been removed.
    ///
    /// # Errors
    /// [`CommandError::Damaged`] if there should have been none.
    pub fn shrink(&mut self) -> Result<(), CommandError> {
        self.meta.size = self.meta.size.checked_sub(1).ok_or_else(wrong_size)?;
        Ok(())
    }

    /// How many elements stand behind the one at `index`.
    ///
    /// # Errors
    /// [`CommandError::Damaged`] if by the stored size there is no such element.
    pub fn behind(&self, index: u64) -> Result<u64, CommandError> {
        let behind = self.meta.size.checked_sub(1).and_then(|last| last.checked_sub(index));
        behind.ok_or_else(wrong_size)
    }

    /// The first byte string that all rows of this collection start with. A
    /// [packed](OpenKey::is_packed) one has none; [`super::View::parts`] reads both layouts.
    pub fn prefix(&self) -> &[u8] {
        &self.prefix
    }

    /// What the rows of all collections of this key start with, whatever their version.
    pub fn key_prefix(&self) -> &[u8] {
        let version = self.prefix.len() - size_of_val(&self.meta.version);
        self.prefix.get(..version).unwrap_or_default()
    }

    /// Bytes of the engine's key of each row, without the subkey. The user's key is in it.
    pub fn prefix_len(&self) -> usize {
        self.prefix.len()
    }

    /// The engine's key of a side row.
    pub(super) fn side_row(&self, subkey: side::Subkey) -> Vec<u8> {
        self.key.subkey(side::version_of(self.meta.version), &subkey.encode())
    }

    /// The same collection, with its side rows in place of its elements.
    pub(crate) fn side(&self) -> OpenKey {
        let prefix = self.key.subkey_prefix(side::version_of(self.meta.version));
        OpenKey { prefix, expiries: Expiries::default(), packed: None, ..self.clone() }
    }

    /// The engine's key of the row of `subkey`.
    pub(super) fn row(&self, subkey: &[u8]) -> Vec<u8> {
        let mut row = Vec::with_capacity(self.prefix.len() + subkey.len());
        row.extend_from_slice(&self.prefix);
        row.extend_from_slice(subkey);
        row
    }
}

/// The stored size is a number that the rows contradict.
fn wrong_size() -> CommandError {
    CommandError::Damaged(DecodeError::Invalid {
        what: "collection",
        why: "the stored size does not match the number of elements",
    })
}
