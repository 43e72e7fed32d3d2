//! The rows of a running server, page by page.

use bytes::Bytes;
use neokv_encoding::family::Family;
use neokv_engine::recovery::wal::dump::{LoggedWrite, WalWrite};
use neokv_engine::sst::{Entries, SstFile};
use neokv_engine::transfer::LivePage;
use neokv_engine::{Direction, FamilyStats, KeyRange, Space};

use super::Session;
use crate::backend::{Backend, Result, Rows, SstContent, Storage};
use crate::proto::question::Kind;
use crate::proto::{self, Disk, Empty, Failure, Get, ReadSst, Row, Scan};

/// Each page of a walk may have so many times the rows of the one before. Many walks want one row.
const GROWTH: u32 = 8;

impl Session {
    pub(super) fn row(&self, family: Family, key: &[u8], behind: bool) -> Result<Option<Bytes>> {
        let get = Get { family: family.name().into(), key: Bytes::copy_from_slice(key), behind };
        Ok(self.ask(Kind::Get(get))?.rows.pop().map(|row| row.value))
    }

    fn pages(&self, family: Family, rest: KeyRange, direction: Direction) -> Pages<'_> {
        let (page, row, failure) = Default::default();
        Pages { session: self, family, direction, rest, more: true, rows: 1, page, row, failure }
    }

    /// The last rows of a range, last first. The server ends the page early if it grows large.
    pub(crate) fn last_page(&self, family: Family, keys: KeyRange, rows: u32) -> Result<Vec<Row>> {
        let scan = Scan { range: Some(range(family, keys)), reverse: true, rows };
        Ok(self.ask(Kind::Scan(scan))?.rows)
    }
}

impl Backend for Session {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>> {
        self.row(family, key, false)
    }

    fn cursor(
        &self,
        family: Family,
        rest: KeyRange,
        direction: Direction,
    ) -> Result<Box<dyn Rows + '_>> {
        Ok(Box::new(self.pages(family, rest, direction)))
    }

    /// One call is enough for most collections.
    fn whole(&self, family: Family, range: KeyRange, rows: u64) -> Result<Box<dyn Rows + '_>> {
        let rows = u32::try_from(rows.saturating_add(1)).unwrap_or(u32::MAX);
        Ok(Box::new(Pages { rows, ..self.pages(family, range, Direction::Forward) }))
    }

    fn live_rows(&self, family: Family, keys: KeyRange) -> Result<LivePage> {
        let answer = self.ask(Kind::LiveRows(range(family, keys)))?;
        Ok(LivePage { rows: answer.run.into(), next: answer.next.map(Vec::from) })
    }

    fn storage(&self) -> Result<Storage> {
        let answer = self.ask(Kind::Storage(Empty {}))?;
        Ok(Storage {
            families: answer.families.iter().filter_map(family_stats).collect(),
            files: answer.files.into_iter().filter_map(sst_file).collect(),
        })
    }

    fn read_sst(
        &self,
        name: &str,
        entries: Entries,
        from: &[u8],
        limit: usize,
    ) -> Result<SstContent> {
        let (mut rows, mut from) = (Vec::new(), from.to_vec());
        loop {
            let missing = u32::try_from(limit - rows.len()).unwrap_or(u32::MAX);
            let read = ReadSst { name: name.into(), from: from.into(), rows: missing };
            let answer = self.ask(match entries {
                Entries::Rows => Kind::ReadSst(read),
                Entries::Tombstones => Kind::ReadTombstones(read),
            })?;
            let next = answer.rows.last().filter(|_| answer.more).map(|last| after(&last.key));
            rows.extend(answer.rows.into_iter().map(|row| (row.key, row.value)));
            match next.filter(|_| rows.len() < limit) {
                Some(next) => from = next,
                None => return Ok(SstContent { rows, properties: answer.properties }),
            }
        }
    }

    fn file_bytes(&self, family: Family, keys: KeyRange) -> Result<u64> {
        Ok(self.ask(Kind::Size(range(family, keys)))?.size)
    }

    fn space(&self) -> Result<Space> {
        let status = self.ask(Kind::Status(u64::MAX))?.status;
        let Disk { free, total, low, full } =
            status.and_then(|status| status.disk).unwrap_or_default();
        Ok(Space { free, total, low, full })
    }

    /// An older server does not know the question, and one with a corrupt row fails it.
    fn region_rows(&self) -> Result<Option<proto::RegionRows>> {
        Ok(self.exchange(Kind::RegionRows(Empty {}))?.region_rows)
    }

    fn wal_file_bytes(&self) -> Result<u64> {
        let usage = self.ask(Kind::Metrics(true))?.metrics.and_then(|metrics| metrics.usage);
        Ok(usage.map_or(0, |usage| usage.wal))
    }
}

/// A walk that asks for the next page when it needs it.
struct Pages<'a> {
    session: &'a Session,
    family: Family,
    direction: Direction,
    /// What was not asked for yet.
    rest: KeyRange,
    /// Whether that may have rows.
    more: bool,
    /// Most rows of the next page.
    rows: u32,
    page: std::vec::IntoIter<Row>,
    /// The row that was returned last.
    row: Option<Row>,
    /// What has ended the walk behind this page.
    failure: Option<Failure>,
}

impl Pages<'_> {
    fn turn(&mut self) -> Result<()> {
        let reverse = self.direction == Direction::Reverse;
        let scan =
            Scan { range: Some(range(self.family, self.rest.clone())), reverse, rows: self.rows };
        let answer = self.session.exchange(Kind::Scan(scan))?;
        self.more = answer.more;
        match answer.rows.last() {
            Some(last) if !reverse => self.rest.start = after(&last.key),
            // An empty end would mean no end.
            Some(last) if !last.key.is_empty() => self.rest.end = last.key.to_vec(),
            _ => self.more = false,
        }
        (self.page, self.failure) = (answer.rows.into_iter(), answer.failure);
        self.rows = self.rows.saturating_mul(GROWTH);
        Ok(())
    }
}

impl Rows for Pages<'_> {
    fn next(&mut self) -> Result<Option<(&[u8], &[u8])>> {
        if self.page.len() == 0 && self.more && !self.rest.is_empty() {
            self.turn()?;
        }
        self.row = self.page.next();
        match &self.row {
            Some(row) => Ok(Some((&row.key, &row.value))),
            None => self.failure.take().map_or(Ok(None), |failure| Err(failure.into())),
        }
    }

    fn seek(&mut self, key: &[u8]) -> Result<()> {
        (self.rest.start, self.more, self.rows) = (key.to_vec(), true, 1);
        (self.page, self.failure) = Default::default();
        Ok(())
    }
}

/// The first key behind this one.
fn after(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}

pub(super) fn range(family: Family, KeyRange { start, end }: KeyRange) -> proto::Range {
    proto::Range { family: family.name().into(), start: start.into(), end: end.into() }
}

fn family_stats(told: &proto::FamilyStats) -> Option<FamilyStats> {
    Some(FamilyStats {
        family: Family::from_name(&told.family)?,
        keys: told.keys,
        live_file_bytes: told.live_file_bytes,
        total_file_bytes: told.total_file_bytes,
        memtable_bytes: told.memtable_bytes,
        level0_files: told.level0_files,
        pending_compaction_bytes: told.pending_compaction_bytes,
    })
}

fn sst_file(told: proto::SstFile) -> Option<SstFile> {
    let proto::SstFile { name, family, level, bytes, entries, tombstones, first, last, sequence } =
        told;
    let (family, first, last) = (Family::from_name(&family)?, first.into(), last.into());
    Some(SstFile { name, family, level, bytes, entries, tombstones, first, last, sequence })
}

pub(super) fn logged_write(told: proto::WalWrite) -> Option<LoggedWrite> {
    let proto::WalWrite { file, offset, sequence, synced, kind, family, key, value_bytes } = told;
    let write = WalWrite {
        kind: ["put", "delete", "delete range"].into_iter().find(|known| *known == kind)?,
        family: Family::from_name(&family)?,
        key: key.into(),
        value_bytes: value_bytes.try_into().ok()?,
    };
    Some(LoggedWrite { file, offset, sequence, synced, write })
}
