//! The key of a row in an [`Overlay`](crate::Overlay).

use std::cmp::Ordering;
use std::ops::Deref;

use smallvec::SmallVec;

/// Bytes that sort as a slice does. Short ones need no allocation, and keys of different slots are
/// compared as numbers.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct RowKey {
    /// The first bytes, padded with zeros.
    head: u64,
    bytes: SmallVec<[u8; 64]>,
}

impl RowKey {
    #[inline]
    pub(crate) fn new(key: &[u8]) -> RowKey {
        let padded = || std::array::from_fn(|at| key.get(at).copied().unwrap_or(0));
        let head = u64::from_be_bytes(key.first_chunk().copied().unwrap_or_else(padded));
        RowKey { head, bytes: SmallVec::from_slice(key) }
    }
}

impl Ord for RowKey {
    #[inline]
    fn cmp(&self, other: &RowKey) -> Ordering {
        self.head.cmp(&other.head).then_with(|| (**self).cmp(other))
    }
}

impl PartialOrd for RowKey {
    fn partial_cmp(&self, other: &RowKey) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Deref for RowKey {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        &self.bytes
    }
}
