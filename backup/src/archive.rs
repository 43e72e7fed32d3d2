//! The archived changes in a location, and the times to which they lead from its backups.
//!
//! There is no index: a segment's name holds its range. Segments may overlap, because an upload can
//! arrive after its writer was killed, or two followers may run.

use std::fmt;

use neokv_encoding::backup::proto::{JournalClock, JournalCut};
use neokv_encoding::backup::segment::Segment;
use neokv_encoding::journal::{Id, Position};

use crate::catalog::{self, Backup, BackupId};
use crate::error::{BackupError, ErrorKind};
use crate::feed::Clocks;
use crate::location::{JOURNAL, Location};
use crate::progress::Progress;

/// The largest segment that is read. Its last effect may have 1 GiB.
const MAX_SEGMENT_BYTES: u64 = 2 << 30;

const AVOID: &str = "copy the file back, or choose a time before it or after a later backup; see \
                     neoctl backup list LOCATION";

impl From<&Clocks> for JournalCut {
    fn from(cut: &Clocks) -> JournalCut {
        let clock = |&(start, clock): &(u16, u64)| JournalClock { start: start.into(), clock };
        let clocks = cut.regions.iter().map(clock).collect();
        JournalCut { generation: cut.generation.into(), clocks }
    }
}

/// The clocks of a stored cut. Its decoder has checked the ranges.
pub(crate) fn clocks(cut: &JournalCut) -> Option<Clocks> {
    let regions = cut.clocks.iter().map(|it| Some((it.start.try_into().ok()?, it.clock)));
    let generation = cut.generation.try_into().ok()?;
    Some(Clocks { generation, regions: regions.collect::<Option<_>>()? })
}

/// The first millisecond that begins at or after a cursor.
pub(crate) fn ceil_ms(cursor: Position) -> u64 {
    cursor.ms() + u64::from(Position::before_ms(cursor.ms()) < cursor)
}

/// One generation of one source's journal. Only its own positions can be compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Journal {
    /// The high half of the source's id, as in the id of a backup.
    source: u64,
    pub(crate) generation: u8,
}

impl Journal {
    pub(crate) fn new(source: u64, generation: u8) -> Journal {
        Journal { source: source >> 32, generation }
    }

    pub(crate) fn id(self, position: Position) -> Id {
        Id { generation: self.generation, position }
    }
}

/// The name of a segment: `SOURCE_AFTER_END`, with both cursors as change IDs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Name {
    pub(crate) journal: Journal,
    pub(crate) after: Position,
    pub(crate) end: Position,
}

impl Name {
    pub(crate) fn parse(text: &str) -> Option<Name> {
        let (source, range) = text.split_once('_')?;
        let (after, end) = range.split_once('_')?;
        let (after, end): (Id, Id) = (after.parse().ok()?, end.parse().ok()?);
        let source = u32::from_str_radix(source, 16).ok()?.into();
        let journal = Journal { source, generation: after.generation };
        let name = Name { journal, after: after.position, end: end.position };
        (name.after < name.end && name.to_string() == text).then_some(name)
    }

    pub(crate) fn path(self) -> String {
        format!("{JOURNAL}/{self}")
    }

    /// Reads and checks the segment.
    pub(crate) fn read(self, location: &Location) -> Result<Segment, BackupError> {
        let bytes = location.get(&self.path(), MAX_SEGMENT_BYTES)?;
        let bytes = bytes.map_err(|why| self.corrupt(location, why))?;
        let segment = Segment::from_file(&bytes).map_err(|error| {
            let newer = catalog::newer(location, &self.path(), &error);
            newer.unwrap_or_else(|| self.corrupt(location, error))
        })?;
        let Segment { head, page } = &segment;
        let journal = Journal::new(head.source, head.generation.try_into().unwrap_or(0));
        match (Name { journal, after: page.after, end: page.end }) {
            found if found == self => Ok(segment),
            found => Err(self.corrupt(location, format!("it holds the segment {found}"))),
        }
    }

    fn corrupt(self, location: &Location, why: impl ToString) -> BackupError {
        let (code, what) = (ErrorKind::BadBackup, "a segment of the archive is corrupt or missing");
        let (place, why) = (location.place(&self.path()), why.to_string());
        BackupError::Failed { code, what, place, why, hint: AVOID }
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Name { journal, after, end } = *self;
        write!(f, "{:08x}_{}_{}", journal.source, journal.id(after), journal.id(end))
    }
}

/// The error for a gap from `reached` to a segment; `None` if it was never archived.
pub(crate) fn missing(
    location: &Location,
    reached: Position,
    next: &Segment,
) -> Option<BackupError> {
    let name = Name::parse(&next.head.previous)?;
    let mut why = String::from("the file is missing");
    if reached < name.after {
        why += &format!(", and so are the changes before it from {} on", name.journal.id(reached));
    }
    Some(name.corrupt(location, why))
}

/// A backup that was taken while the journal was on.
#[derive(Clone)]
pub(crate) struct Base {
    pub(crate) id: BackupId,
    pub(crate) journal: Journal,
    /// The cursor before the first change that it may lack.
    pub(crate) start: Position,
    /// The cursor after the last change that it may hold.
    pub(crate) end: Position,
}

impl Base {
    pub(crate) fn of(Backup { id, manifest }: &Backup) -> Option<Base> {
        let cut = clocks(manifest.journal.as_ref()?)?;
        let journal = Journal::new(manifest.source, cut.generation);
        Some(Base { id: id.clone(), journal, start: cut.start().position, end: cut.end().position })
    }

    /// Whether a restore from it can need a segment.
    pub(crate) fn needs(&self, segment: &Name) -> bool {
        segment.journal == self.journal && segment.end > self.start
    }
}

/// Times that can be restored, both ends included.
pub struct Interval {
    /// The oldest backup in it.
    pub base: BackupId,
    /// In milliseconds since 1970.
    pub from_ms: u64,
    /// Likewise.
    pub to_ms: u64,
}

/// What a location lists.
pub struct Archive {
    /// Oldest first.
    pub(crate) bases: Vec<Base>,
    /// Sorted.
    pub(crate) segments: Vec<Name>,
}

impl Archive {
    /// Lists the segments, and reads all manifests. One that cannot be decoded is no base.
    pub fn read(location: &Location) -> Result<Archive, BackupError> {
        let mut archive = Archive::without_bases(location)?;
        for id in catalog::ids(location)? {
            match Backup::read(location, id) {
                Err(error) if error.is_bad_file() => {}
                read => archive.add(&read?),
            }
        }
        Ok(archive)
    }

    /// Lists the segments, for a caller that reads the manifests itself.
    pub fn without_bases(location: &Location) -> Result<Archive, BackupError> {
        let mut segments = location.list_as(JOURNAL, |file| Name::parse(&file.name))?;
        segments.sort_unstable();
        Ok(Archive { bases: Vec::new(), segments })
    }

    /// Adds the next backup, if it is a base.
    pub fn add(&mut self, backup: &Backup) {
        self.bases.extend(Base::of(backup));
    }

    /// The last segment that follows a cursor without a gap.
    pub(crate) fn last_after(&self, journal: Journal, mut cursor: Position) -> Option<Name> {
        let mut last = None;
        for name in self.segments.iter().filter(|it| it.journal == journal) {
            if (name.after..name.end).contains(&cursor) {
                (cursor, last) = (name.end, Some(*name));
            }
        }
        last
    }

    /// How far the changes after a base go without a gap.
    pub(crate) fn reach(&self, base: &Base) -> Position {
        self.last_after(base.journal, base.start).map_or(base.start, |last| last.end)
    }

    /// Where a later generation takes over. After a clock rewind, the old one reaches beyond that.
    pub(crate) fn superseded_at(&self, base: &Base) -> Option<Position> {
        let later = self.bases.iter().filter(|it| it.id.number > base.id.number);
        let others =
            later.filter(|it| it.id.source == base.id.source && it.journal != base.journal);
        others.map(|it| it.end).filter(|end| *end > base.end).min()
    }

    /// By the names alone, oldest first.
    pub fn intervals(&self) -> Vec<Interval> {
        let mut seen = Vec::new();
        let intervals = self.bases.iter().filter_map(|base| {
            let last = self.last_after(base.journal, base.start).filter(|it| !seen.contains(it))?;
            seen.push(last);
            let end = self.superseded_at(base).map_or(last.end, |at| at.min(last.end));
            let (from_ms, to_ms) = (ceil_ms(base.end), end.ms());
            (from_ms <= to_ms).then(|| Interval { base: base.id.clone(), from_ms, to_ms })
        });
        intervals.collect()
    }

    /// Reads the segments after a backup, or `with_older` after any backup of its source. Returns
    /// their number, and an error for each that is corrupt or missing.
    pub fn verify(
        &self,
        location: &Location,
        (id, with_older): (&BackupId, bool),
        progress: &mut dyn Progress,
    ) -> Result<(usize, Vec<BackupError>), BackupError> {
        let is_asked = |it: &&Base| it.id == *id || with_older && it.id.source == id.source;
        let bases: Vec<&Base> = self.bases.iter().filter(is_asked).collect();
        let start = |name| bases.iter().filter(|it| it.needs(name)).map(|it| it.start).min();
        let needed: Vec<_> = self.segments.iter().filter_map(|it| Some((it, start(it)?))).collect();
        let (mut problems, mut last, mut bytes) = (Vec::new(), None, 0);
        for (done, (name, start)) in (0..).zip(&needed) {
            let same = last.filter(|(journal, _)| *journal == name.journal);
            let reached = same.map_or(*start, |(_, end)| end);
            match name.read(location) {
                Ok(segment) if reached < name.after => {
                    problems.extend(missing(location, reached, &segment));
                }
                Err(error) if error.is_bad_file() => problems.push(error),
                read => bytes += read?.page.weight() as u64,
            }
            last = Some((name.journal, reached.max(name.end)));
            progress.show("verifying changes", (done, needed.len() as u64), bytes);
        }
        Ok((needed.len(), problems))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(generation: u8, after: u64, end: u64) -> Name {
        let [after, end] = [after, end].map(Position::before_ms);
        Name { journal: Journal::new(0xab << 32, generation), after, end }
    }

    #[test]
    fn only_our_own_names_are_segments() {
        let text = "000000ab_5-36028797018963968_9-36028797018963968";
        assert_eq!(Name::parse(text), Some(name(1, 5, 9)));
        for other in [format!("{text}.bak"), name(1, 9, 5).to_string(), "ab_5_9".into()] {
            assert_eq!(Name::parse(&other), None, "{other}");
        }
    }

    #[test]
    fn an_interval_spans_overlaps_but_no_gap_or_generation() {
        let ranges = [(1, 10, 20), (1, 10, 30), (1, 20, 25), (1, 25, 40), (1, 50, 60), (2, 40, 99)];
        let segments = ranges.map(|(generation, after, end)| name(generation, after, end)).into();
        let bases = [(5, 11), (12, 13), (22, 22), (55, 56), (70, 70)].map(|(start, end)| {
            let Name { journal, after, end } = name(1, start, end);
            Base { id: BackupId::parse("1-x-000000ab").unwrap(), journal, start: after, end }
        });
        let intervals = Archive { bases: bases.into(), segments }.intervals();
        let found: Vec<_> = intervals.iter().map(|it| (it.from_ms, it.to_ms)).collect();
        assert_eq!(found, [(13, 40), (56, 60)]);
    }
}
