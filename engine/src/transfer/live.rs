//! The rows that a backup copies: everything but orphans, a page at a time.

use neokv_encoding::backup::rows;
use neokv_encoding::family::Family;
use neokv_encoding::key::prefix_end;

use crate::base::error::Result;
use crate::base::range::KeyRange;
use crate::engine::orphans::OrphanTest;
use crate::read::snapshot::Snapshot;

/// A page ends after this many bytes were examined. Orphans count, so a page takes bounded time.
const PAGE_BYTES: usize = 256 << 10;

/// What the seek past a deleted collection counts for.
const SEEK_BYTES: usize = 256;

/// Some rows of a range.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LivePage {
    /// A run of [`rows`]. It may be empty although more follow.
    pub rows: Vec<u8>,
    /// The key at which the next page starts; `None` at the end of the range.
    pub next: Option<Vec<u8>>,
}

impl Snapshot<'_> {
    /// The first rows of a range, without those of deleted collections.
    ///
    /// # Errors
    /// A corrupt or unreadable file.
    pub fn live_rows(&self, family: Family, range: KeyRange) -> Result<LivePage> {
        let (mut cursor, mut orphans) = (self.scan(family, range)?, OrphanTest::new(self));
        let (mut page, mut skipped) = (LivePage::default(), 0);
        while let Some((key, value)) = cursor.next()? {
            if page.rows.len() + skipped >= PAGE_BYTES {
                page.next = Some(key.to_vec());
                break;
            } else if orphans.is_orphan(family, key)? {
                skipped += SEEK_BYTES;
                cursor.seek(&prefix_end(orphans.collection()))?;
            } else {
                rows::push(&mut page.rows, key, value);
            }
        }
        Ok(page)
    }
}
