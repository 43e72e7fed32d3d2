//! Rows that come from elsewhere than this store, for a command whose keys span Regions.

use bytes::Bytes;
use neokv_encoding::family::Family;

use crate::base::error::Result;
use crate::base::range::{Direction, KeyRange};

/// What an [`Overlay`](crate::Overlay) can read in place of its snapshot. Calls may block.
pub trait ForeignRows: Sync {
    /// A clock that is not behind the Region of any key that has been read.
    fn clock(&self) -> u64;

    /// The value of a row.
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>>;

    /// The key and value of a range's first row in this direction.
    fn first(
        &self,
        family: Family,
        range: KeyRange,
        direction: Direction,
    ) -> Result<Option<(Bytes, Bytes)>>;
}
