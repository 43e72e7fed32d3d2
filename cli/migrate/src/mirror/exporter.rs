//! Beginning or resuming an export, and applying the feed.

use std::time::{Duration, Instant};

use neokv_encoding::catalog::{Catalog, LIBRARIES};
use neokv_encoding::journal::{Change, Id, Page, Position};
use neokv_encoding::slot::SlotRange;
use neokv_inspect::parts::Parts;

use super::copy::Copier;
use super::halt::{Halt, Result, failed};
use super::lag::Lag;
use super::nodes::unfit;
use super::origin::{Cut, Origin, Scope, each_key};
use super::probe::{self, Probe};
use super::record::{MARKER, Phase, Record};
use super::sink::{Flush, Idle, Retry, Target, Write};
use crate::error::MigrateError;
use crate::now_ms;
use crate::redis::items;
use crate::search::{self, Index};

/// A unit is held back until it is whole, or has this weight.
const UNIT_BYTES: usize = 16 << 20;

/// How often idle positions move, and libraries, indexes and the eviction policy are checked.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How long one read of the feed waits for a change.
pub(super) const FEED_WAIT: Duration = Duration::from_millis(250);

/// What one run of `export --follow` has done.
#[derive(Clone, Copy, Default)]
pub struct Followed {
    /// Whether it has gone on from the position of an earlier run.
    pub is_resumed: bool,
    /// Keys that it has copied.
    pub keys: u64,
    /// Effects that it has read, including any that another exporter has applied.
    pub effects: u64,
}

pub(super) struct Exporter<'o, 'a> {
    pub origin: &'o mut dyn Origin,
    pub scope: Scope,
    pub target: Target<'a>,
    /// The latest effect that was read and is no expiry.
    pub last_write: Position,
    /// The libraries that the target was last given.
    libraries: Option<Vec<u8>>,
    /// The search indexes that the target was last given.
    pub indexes: Option<Vec<Index>>,
    /// Whether an index that the target refuses is only listed.
    pub skips_unsupported: bool,
    counts: Followed,
}

/// One pass over the feed. After any failure another one begins, at the target's positions.
pub(super) struct Replay<'c> {
    /// The target has everything up to here.
    /// It names a record if one is known, so that a source without that record refuses it.
    pub applied: Record,
    /// How far the feed is applied. No change lies between `applied` and this.
    reached: Position,
    cursor: Id,
    /// The beginning of a unit.
    held: Vec<Write>,
    /// Whether the copy has a change already.
    is_copied: &'c dyn Fn(Position) -> bool,
}

impl Replay<'_> {
    pub(super) fn after(applied: Record) -> Self {
        Replay {
            applied,
            reached: applied.position(),
            cursor: applied.cursor,
            held: Vec::new(),
            is_copied: &|_| false,
        }
    }
}

impl<'a> Retry<'a> for Exporter<'_, 'a> {
    fn target(&mut self) -> &mut Target<'a> {
        &mut self.target
    }
}

impl<'o, 'a> Exporter<'o, 'a> {
    pub(super) fn new(origin: &'o mut dyn Origin, target: Target<'a>) -> Exporter<'o, 'a> {
        let (scope, (last_write, counts)) = (origin.scope().clone(), Default::default());
        Exporter {
            origin,
            scope,
            target,
            last_write,
            libraries: None,
            indexes: None,
            skips_unsupported: false,
            counts,
        }
    }

    pub(super) fn follow(
        mut self,
        full_copy: bool,
        is_dry_run: bool,
        lag: &Lag<'_>,
    ) -> Result<Followed> {
        let resumed = self.retry(|it| it.check(full_copy))?;
        self.counts.is_resumed = resumed.is_some();
        if is_dry_run {
            self.retry(Self::rehearse_indexes)?;
            return self.rehearse(resumed).map(|()| self.counts);
        }
        let copy = resumed.map_or_else(|| self.copy(), Ok)?.copy;
        self.target.patience = Duration::MAX;
        lag.show_during(|| self.retry(|it| it.follow_until_cut_over(copy, lag)))?;
        self.target.status.note("stopped by a cut-over, whose exit code says whether it succeeded");
        Ok(self.counts)
    }

    /// Fails if the target would refuse the changes after a position, or without one a copy.
    pub(super) fn rehearse(&mut self, position: Option<Record>) -> Result<()> {
        let sink = std::mem::replace(&mut self.target.sink, Box::new(Probe::default()));
        let outcome = self.retry(|it| {
            // NeoKV takes no FUNCTION in a transaction.
            if !it.target.nodes.is_neokv {
                let words = ["FUNCTION", "RESTORE", ""].map(Into::into);
                probe::queue(&mut it.target.nodes, 0, &words, "FUNCTION")?;
            }
            if let Some(position) = position {
                return it.catch_up(&mut Replay::after(position));
            }
            let cut = it.origin.cut()??;
            it.copy_keys(&cut.keyspace, it.new_record())
        });
        self.target.sink = sink;
        outcome
    }

    /// Checks both sides before anything is deleted. Returns the position to resume from, if any.
    fn check(&mut self, full_copy: bool) -> Result<Option<Record>> {
        self.origin.now()??;
        self.target.nodes.expect_no_eviction()?;
        if self.origin.catalog()?.is_importing(self.scope.namespace) {
            let why = "an import or another export writes to it, perhaps from this target";
            let hint = "finish that with its --cut-over first";
            return Err(MigrateError::usage("the source is in import mode", why, hint).into());
        }
        let position = if full_copy { None } else { self.position()? };
        let (why, hint) = match position {
            Some(Record { phase: Phase::Following, cursor, .. }) => {
                return Ok(self.origin.read(cursor, Duration::ZERO)?.map(|_| position)?);
            }
            Some(Record { phase: Phase::Ending, .. }) => {
                ("a cut-over has not finished".to_owned(), "run export --cut-over again")
            }
            _ if self.target.marker()?.is_some() => (
                format!("a cut-over has left the key {MARKER}, so clients may be using it"),
                "if none of its data is needed, delete that key and add --full-copy",
            ),
            None if !full_copy => return self.expect_empty().map(|()| None),
            _ => return Ok(None),
        };
        Err(unfit(&self.target.nodes.place, why, hint))
    }

    /// Reads the target's position. Fails if it is broken, or of another source.
    pub(super) fn position(&mut self) -> Result<Option<Record>> {
        // A cut-over changes the phase before the mode, so they are read in the other order.
        let lacks_import_mode = self.target.nodes.lacks_import_mode()?;
        let why = match self.target.read()? {
            Some(it)
                if (it.cluster, it.namespace) != (self.scope.cluster, self.scope.namespace) =>
            {
                "the target holds an export of another cluster or namespace"
            }
            Some(Record { phase: Phase::Broken, .. }) => {
                "a command has failed inside an earlier EXEC, or the target has lost positions"
            }
            Some(Record { phase: Phase::Following, .. }) if lacks_import_mode => {
                "the target has left import mode, so it may have removed keys that the source keeps"
            }
            // A copy of the source may have the oldest position, and lack what other ranges got.
            record @ Some(Record { phase: Phase::Following, .. }) => {
                self.origin.read(self.target.furthest, Duration::ZERO)??;
                return Ok(record);
            }
            record => return Ok(record),
        };
        Err(Halt::needs_full_copy(&self.target.nodes.place, why))
    }

    fn expect_empty(&mut self) -> Result<()> {
        let nodes = &mut self.target.nodes;
        let place = nodes.place.clone();
        let occupied = |why: &str| {
            let hint = "add --full-copy to DELETE its keys, functions and search indexes first";
            Err(failed("the target is not empty", &place, why, hint).into())
        };
        for database in nodes.databases()? {
            nodes.scan(database, |_, _| occupied(&format!("database {database} has keys")))?;
        }
        if nodes.on_each(&["FUNCTION", "LIST"])?.iter().any(|it| !items(it).is_empty()) {
            return occupied("it has function libraries");
        }
        if let Some(name) = self.foreign_index()? {
            return occupied(&format!("it has the {}", search::in_words(&name)));
        }
        Ok(())
    }

    /// Stops a NeoKV from expiring keys. If the source sees that, it is the target itself.
    fn enter_import_mode(&mut self) -> Result<()> {
        let nodes = &mut self.target.nodes;
        nodes.call((0, 0), &["IMPORTMODE", "ON"])?;
        if !self.origin.catalog()?.is_importing(self.scope.namespace) {
            return Ok(());
        }
        nodes.call((0, 0), &["IMPORTMODE", "OFF"])?;
        Err(unfit(&nodes.place, "it is the source itself", "name another server in --to"))
    }

    /// Empties the target and copies a cut. The phase ends only after the last change that the cut
    /// may hold, so that no later run needs to know the cut.
    fn copy(&mut self) -> Result<Record> {
        // An index that the target refuses stops the export before any key is deleted or written.
        self.retry(|it| {
            let catalog = it.origin.catalog()?;
            it.load_indexes(&catalog)
        })?;
        if self.target.nodes.is_neokv {
            self.retry(Self::enter_import_mode)?;
        }
        let first = self.new_record();
        let emptied = first.at(Position::before(1));
        self.target.status.note(&format!("copying namespace {}", first.namespace));
        self.target.retry(|it| it.sink.reset(&mut it.nodes, first))?;
        self.target.retry(|it| {
            let all =
                |database| Flush { position: emptied.position(), database, slots: SlotRange::ALL };
            let flushes: Vec<Flush> = it.nodes.databases()?.into_iter().map(all).collect();
            it.sink.flush(&mut it.nodes, &flushes, first)?;
            it.apply(&[], emptied, Idle::All)
        })?;

        let Cut { keyspace, start, holds } = self.retry(|it| Ok(it.origin.cut()??))?;
        let end = self.retry(|it| Ok(it.origin.now()??))?;
        self.copy_keys(&keyspace, emptied)?;
        drop(keyspace);

        let joined = self.retry(|it| {
            let copied = Record { cursor: start, ..first };
            let mut replay = Replay { is_copied: &holds, ..Replay::after(copied) };
            it.drain(&mut replay, end).map(|()| replay.applied)
        })?;
        let following = Record { phase: Phase::Following, ..joined };
        self.target.retry(|it| it.apply(&[], following, Idle::All)).map(|()| following)
    }

    /// The first record of a new copy.
    fn new_record(&self) -> Record {
        let Scope { cluster, namespace, .. } = self.scope;
        let copy = fastrand::u64(..);
        Record { cluster, namespace, copy, phase: Phase::Copying, cursor: Id::OLDEST }
    }

    fn copy_keys(&mut self, keyspace: &Parts, emptied: Record) -> Result<()> {
        let mut copier = Copier::new(&mut self.target, emptied);
        each_key(keyspace, &self.scope, |key, elements| {
            copier.key(key, elements, self.counts.keys).map(|()| self.counts.keys += 1)
        })?;
        copier.flush()
    }

    fn follow_until_cut_over(&mut self, copy: u64, lag: &Lag<'_>) -> Result<()> {
        loop {
            let record = self.position()?;
            let why = "the position is gone: the target was flushed, or has lost its data";
            let record =
                record.ok_or_else(|| Halt::needs_full_copy(&self.target.nodes.place, why))?;
            match record.phase {
                Phase::Ending | Phase::Ended => return Ok(()),
                Phase::Following if record.copy == copy => {}
                _ => return Err(Halt::Displaced),
            }
            match self.follow_from(record, lag) {
                Err(Halt::Displaced) => self.target.nodes.reconnect()?,
                outcome => return outcome,
            }
        }
    }

    /// Returns only with an error.
    fn follow_from(&mut self, record: Record, lag: &Lag<'_>) -> Result<()> {
        let mut replay = Replay::after(record);
        // The target may have lost them with its latest writes.
        self.libraries = None;
        self.indexes = None;
        loop {
            self.target.nodes.expect_no_eviction()?;
            if self.target.nodes.lacks_import_mode()? {
                return Err(Halt::Displaced);
            }
            self.target.nodes.find_members()?;
            self.target.apply(&[], replay.applied, Idle::Some)?;
            // Without its meta servers a cluster still has a feed, and its libraries cannot change.
            let asked = Instant::now();
            if let Ok(catalog) = self.origin.catalog() {
                self.load_libraries(&catalog)?;
                self.load_indexes(&catalog)?;
            }
            let next_poll = Instant::now() + POLL_INTERVAL.max(asked.elapsed() * 10);
            while Instant::now() < next_poll {
                let latest = self.step(&mut replay)?;
                let behind_ms = latest.map_or(0, |it| now_ms().saturating_sub(it.ms()));
                lag.record(self.counts.effects, Duration::from_millis(behind_ms));
            }
        }
    }

    /// Replaces the target's libraries in one step per master, if those of the source have changed.
    pub(super) fn load_libraries(&mut self, catalog: &Catalog) -> Result<()> {
        let sources = catalog.entries(self.scope.namespace, LIBRARIES).map(|it| &it.1[..]);
        let payload = neokv_rdb::dump_libraries(sources);
        if self.libraries.as_ref() != Some(&payload) {
            self.target.nodes.on_each(&[&b"FUNCTION"[..], b"RESTORE", &payload, b"FLUSH"])?;
            self.libraries = Some(payload);
        }
        Ok(())
    }

    /// A pass from the target's positions, which must still be of the same copy and phase.
    pub(super) fn resume(&mut self, known: Record) -> Result<Replay<'static>> {
        self.target.nodes.expect_no_eviction()?;
        let record = self.position()?.filter(|it| (it.copy, it.phase) == (known.copy, known.phase));
        record.map(Replay::after).ok_or(Halt::Displaced)
    }

    /// Applies all writes so far.
    pub(super) fn catch_up(&mut self, replay: &mut Replay<'_>) -> Result<()> {
        let now = self.origin.now()??;
        self.drain(replay, now)
    }

    /// Applies the feed at least up to `end`.
    pub(super) fn drain(&mut self, replay: &mut Replay<'_>, end: Id) -> Result<()> {
        // In another generation positions do not compare, and the feed refuses the cursor.
        while replay.reached < end.position || replay.cursor.generation != end.generation {
            self.step(replay)?;
            self.target.status.show(|| format!("catching up: {} effects", self.counts.effects));
        }
        Ok(())
    }

    /// Applies the next page. Returns the position of its last change.
    fn step(&mut self, replay: &mut Replay<'_>) -> Result<Option<Position>> {
        let page = self.origin.read(replay.cursor, FEED_WAIT)??;
        let mut flushes = Vec::new();
        for &Change { position, ref effect } in page.since(replay.cursor.position) {
            let database = self.scope.database(effect).filter(|_| !(replay.is_copied)(position));
            let Some(database) = database else { continue };
            self.counts.effects += 1;
            if !effect.is_expiry() {
                self.last_write = self.last_write.max(position);
            }
            if let Some(slots) = effect.flushed() {
                // Flushes in a row share their scan of the target.
                if flushes.is_empty() {
                    self.apply_until(replay, &page, position.previous())?;
                }
                flushes.push(Flush { position, database, slots });
                continue;
            }
            self.flush(replay, &mut flushes)?;
            let (key, words) = (effect.share(effect.key()), effect.command());
            replay.held.push(Write { position, database, key, words, has_more: effect.has_more() });
        }
        self.flush(replay, &mut flushes)?;
        replay.cursor.position = page.end;
        let unit = replay.held.rsplit(|write| !write.has_more).next().unwrap_or_default();
        let fits = unit.iter().map(Write::weight).sum::<usize>() < UNIT_BYTES;
        let end = unit.first().filter(|_| fits).map_or(page.end, |it| it.position.previous());
        self.apply_until(replay, &page, end)?;
        Ok(page.changes.last().map(|change| change.position))
    }

    fn apply_until(&mut self, replay: &mut Replay<'_>, page: &Page, end: Position) -> Result<()> {
        let count = replay.held.partition_point(|write| write.position <= end);
        let writes: Vec<Write> = replay.held.drain(..count).collect();
        let last = page.changes.iter().map(|change| change.position).rfind(|it| *it <= end);
        let last = last.or(Some(replay.applied.position()).filter(|it| it.index != 0));
        replay.applied = replay.applied.at(last.map_or(end, |last| end.anchored_to(last)));
        replay.reached = end;
        self.target.apply(&writes, replay.applied, Idle::None)
    }

    fn flush(&mut self, replay: &Replay<'_>, flushes: &mut Vec<Flush>) -> Result<()> {
        if flushes.is_empty() {
            return Ok(());
        }
        self.target.sink.flush(&mut self.target.nodes, &std::mem::take(flushes), replay.applied)
    }
}
