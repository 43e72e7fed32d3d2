//! The one trait behind which a store is read: offline from its files, or online through its server
//! ([`crate::online`]). Every answer of this crate is made of these few reads.

use bytes::Bytes;
use neokv_encoding::family::Family;
use neokv_engine::sst::{Entries, SstFile};
use neokv_engine::transfer::LivePage;
use neokv_engine::{Cursor, Direction, Engine, FamilyStats, KeyRange, Read, Space};

use crate::error::ReadError;
use crate::proto::RegionRows;

pub(crate) type Result<T> = std::result::Result<T, ReadError>;

/// Reads of one state of a store.
pub(crate) trait Backend: Send + Sync {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>>;
    fn cursor(
        &self,
        family: Family,
        range: KeyRange,
        direction: Direction,
    ) -> Result<Box<dyn Rows + '_>>;
    /// A forward cursor that will be read to its end, after about this many rows.
    fn whole(&self, family: Family, range: KeyRange, _rows: u64) -> Result<Box<dyn Rows + '_>> {
        self.cursor(family, range, Direction::Forward)
    }
    fn live_rows(&self, family: Family, range: KeyRange) -> Result<LivePage>;
    fn storage(&self) -> Result<Storage>;
    /// At most `limit` entries of a file, and at least one if it has any from that key on.
    fn read_sst(
        &self,
        name: &str,
        entries: Entries,
        from: &[u8],
        limit: usize,
    ) -> Result<SstContent>;
    fn file_bytes(&self, family: Family, range: KeyRange) -> Result<u64>;
    fn space(&self) -> Result<Space>;
    /// The size of the write-ahead log's files.
    fn wal_file_bytes(&self) -> Result<u64>;
    /// What opening the store reads, in one call. `None` if it must be read row by row.
    fn region_rows(&self) -> Result<Option<RegionRows>> {
        Ok(None)
    }
    /// The engine, if the store's files are read.
    fn engine(&self) -> Option<&Engine> {
        None
    }
}

/// A walk over a range.
pub(crate) trait Rows {
    fn next(&mut self) -> Result<Option<(&[u8], &[u8])>>;
    /// A forward walk goes on at a key behind the last one that it has returned.
    fn seek(&mut self, key: &[u8]) -> Result<()>;
}

/// What RocksDB says about its families and files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Storage {
    /// Every family, in its usual order.
    pub families: Vec<FamilyStats>,
    /// Every file, by family and the newest first.
    pub files: Vec<SstFile>,
}

/// A part of one file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SstContent {
    /// Keys and values. The value of a tombstone is empty.
    pub rows: Vec<(Bytes, Bytes)>,
    /// Of the whole file, as `name=value; …`.
    pub properties: String,
}

impl Backend for Engine {
    fn engine(&self) -> Option<&Engine> {
        Some(self)
    }

    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>> {
        Ok(Engine::get(self, family, key)?.map(|value| Bytes::copy_from_slice(&value)))
    }

    fn cursor(
        &self,
        family: Family,
        range: KeyRange,
        direction: Direction,
    ) -> Result<Box<dyn Rows + '_>> {
        Ok(Box::new(Read::cursor(self, family, range, direction)?))
    }

    fn live_rows(&self, family: Family, range: KeyRange) -> Result<LivePage> {
        Ok(self.snapshot().live_rows(family, range)?)
    }

    fn storage(&self) -> Result<Storage> {
        Ok(Storage {
            families: Family::ALL.map(|family| self.family_stats(family)).into(),
            files: self.sst_files()?,
        })
    }

    fn read_sst(
        &self,
        name: &str,
        entries: Entries,
        from: &[u8],
        limit: usize,
    ) -> Result<SstContent> {
        let mut rows = Vec::new();
        let properties = Engine::read_sst(self, name, entries, from, &mut |key, value| {
            rows.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
            rows.len() < limit
        })?;
        Ok(SstContent { rows, properties })
    }

    fn file_bytes(&self, family: Family, range: KeyRange) -> Result<u64> {
        Ok(Engine::file_bytes(self, &[(family, range)])?)
    }

    fn space(&self) -> Result<Space> {
        Ok(Engine::space(self)?)
    }

    fn wal_file_bytes(&self) -> Result<u64> {
        Ok(Engine::wal_file_bytes(self))
    }
}

impl Rows for Cursor<'_> {
    fn next(&mut self) -> Result<Option<(&[u8], &[u8])>> {
        Ok(Cursor::next(self)?)
    }

    fn seek(&mut self, key: &[u8]) -> Result<()> {
        Ok(Cursor::seek(self, key)?)
    }
}
