//! The archived changes in a location, and the times to which they lead from its backups.
//!
//! There is no index: a segment's name holds its range. Segments may overlap, because an upload can
//! arrive after its writer was killed, or two followers may run.

use std::collections::BTreeMap;

use neokv_encoding::backup::proto::{JournalClock, JournalCut};
use neokv_encoding::catalog::LEVEL;
use neokv_encoding::journal::Position;

use crate::catalog::{self, Age, Backup, BackupId};
use crate::checkpoint::Checkpoint;
use crate::error::BackupError;
use crate::feed::Clocks;
use crate::location::{JOURNAL, Location};
use crate::segment::{Journal, Name, Tip};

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
    Some(Clocks { generation, regions: regions.collect::<Option<_>>()?, newest: Vec::new() })
}

/// The first millisecond that begins at or after a cursor.
pub(crate) fn ceil_ms(cursor: Position) -> u64 {
    cursor.ms() + u64::from(Position::before_ms(cursor.ms()) < cursor)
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
    pub(crate) clocks: Clocks,
    /// Its start, with the evidence of its history.
    pub(crate) checkpoint: Checkpoint,
    /// Where it was taken; empty if that is unknown.
    pub(crate) origin: String,
    age: Age,
}

impl Base {
    pub(crate) fn of(backup: &Backup) -> Option<Base> {
        let Backup { id, manifest } = backup;
        let cut = clocks(manifest.journal.as_ref()?)?;
        let journal = Journal { history: id.history, generation: cut.generation };
        Some(Base {
            id: id.clone(),
            journal,
            start: cut.start().position,
            end: cut.end().position,
            checkpoint: Checkpoint::stored(cut.start(), &manifest.last_records),
            clocks: cut,
            origin: manifest.origin.clone(),
            age: backup.age(),
        })
    }

    /// Whether a restore from it can need a segment.
    pub(crate) fn needs(&self, segment: &Name) -> bool {
        segment.journal == self.journal && segment.end > self.start
    }
}

/// The newest backup of a history.
pub(crate) struct Newest {
    pub(crate) id: BackupId,
    pub(crate) age: Age,
    /// The id of its server or cluster.
    pub(crate) source: u64,
    pub(crate) origin: String,
    /// What its source has noted as its last backup, unless its format level is too low for that.
    pub(crate) noted_ms: Option<u64>,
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
#[derive(Default)]
pub struct Archive {
    /// Those of each history are oldest first.
    pub(crate) bases: Vec<Base>,
    /// Sorted.
    pub(crate) segments: Vec<Name>,
    /// The bytes of their files, in the same order.
    sizes: Vec<u64>,
    pub(crate) tips: Vec<Tip>,
    /// The newest backup of each history, which need not be a base.
    pub(crate) newest: BTreeMap<u32, Newest>,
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
        // The tips first: each is written after its segment, which the listing must then have.
        let tips = Tip::all(location)?;
        let mut files = location.list_as(JOURNAL, |it| Some((Name::parse(&it.name)?, it.size)))?;
        files.sort_unstable();
        let (segments, sizes) = files.into_iter().unzip();
        Ok(Archive { segments, sizes, tips, ..Archive::default() })
    }

    /// Adds the next backup.
    pub fn add(&mut self, backup: &Backup) {
        let (history, age) = (backup.id.history, backup.age());
        if self.newest.get(&history).is_none_or(|newest| newest.age <= age) {
            let Backup { id, manifest } = backup;
            let newest = Newest {
                id: id.clone(),
                age,
                source: manifest.source,
                origin: manifest.origin.clone(),
                noted_ms: (manifest.level >= LEVEL).then_some(manifest.time_ms),
            };
            self.newest.insert(history, newest);
        }
        if let Some(base) = Base::of(backup) {
            let newer = self.bases.iter().position(|it| it.id.history == history && it.age > age);
            self.bases.insert(newer.unwrap_or(self.bases.len()), base);
        }
    }

    /// The segments, each with the bytes of its file.
    pub(crate) fn files(&self) -> impl Iterator<Item = (Name, u64)> {
        self.segments.iter().copied().zip(self.sizes.iter().copied())
    }

    /// Only the segments that end after a cursor.
    pub(crate) fn after(&self, journal: Journal, cursor: Position) -> Archive {
        let files = self.files().filter(|(it, _)| it.journal == journal && it.end > cursor);
        let (segments, sizes) = files.unzip();
        Archive { segments, sizes, ..Archive::default() }
    }

    /// The segments that are listed, and the newest ones even if they are lost.
    pub(crate) fn written(&self) -> impl Iterator<Item = &Name> {
        self.segments.iter().chain(self.tips.iter().map(|tip| &tip.newest))
    }

    /// The tip, if the newest segment of its history is of this journal.
    pub(crate) fn tip(&self, journal: Journal) -> Option<&Tip> {
        self.tips.iter().find(|tip| tip.newest.journal == journal)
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
        let later = self.bases.iter().filter(|it| it.age > base.age);
        let others =
            later.filter(|it| it.id.history == base.id.history && it.journal != base.journal);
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
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(generation: u8, after: u64, end: u64) -> Name {
        let [after, end] = [after, end].map(Position::before_ms);
        Name { journal: Journal { history: 0xab, generation }, after, end }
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
            Base {
                id: BackupId::parse("1-x-000000ab").unwrap(),
                journal,
                start: after,
                end,
                clocks: Clocks::default(),
                checkpoint: Checkpoint::default(),
                origin: String::new(),
                age: Age::default(),
            }
        });
        let intervals = Archive { bases: bases.into(), segments, ..Archive::default() }.intervals();
        let found: Vec<_> = intervals.iter().map(|it| (it.from_ms, it.to_ms)).collect();
        assert_eq!(found, [(13, 40), (56, 60)]);
    }
}
