//! Archives the change journal, and takes a base backup whenever none leads up to it.
//!
//! The location is the only state: each *run* begins with its listing. One thread turns the feed
//! into segments, and never waits for the meta servers. A second takes the [`base`] meanwhile,
//! because that may take longer than the journal is kept. A third is the [`watcher`].

mod base;
mod watcher;

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use neokv_encoding::backup::proto::JournalSegment;
use neokv_encoding::backup::segment::Segment;
use neokv_encoding::journal::feed::FeedError;
use neokv_encoding::journal::{Id, Page, Position};
use neokv_inspect::Source;

use self::watcher::{NAP, Run, Watcher, flatten, line};
pub use self::watcher::{Options, Origin};
use crate::archive::Archive;
use crate::checkpoint::Checkpoint;
use crate::error::{BackupError, ErrorKind};
use crate::feed::Feed;
use crate::location::Location;
use crate::segment::{Journal, Name, Tip};
use crate::target::Target;
use crate::{catalog, history};

/// A segment is written once its changes take this much memory.
const SEGMENT_BYTES: usize = 16 << 20;

/// The pause before a run or a read is tried again.
const RETRY: Duration = Duration::from_millis(500);

/// How long it goes on to catch up after it was told to stop.
const DRAIN: Duration = Duration::from_secs(5);

/// What a follower has archived.
#[derive(Default)]
pub struct Followed {
    /// Segments written.
    pub segments: u64,
    /// The changes in them.
    pub changes: u64,
    /// The latest time that can be restored; `None` without a base.
    pub until_ms: Option<u64>,
}

/// Archives until `stop` is set. An outage of the source does not end it.
pub fn follow(
    (target, origin): (&dyn Target, &dyn Origin),
    location: &Location,
    options: Options<'_>,
    (stop, log): (&AtomicBool, &mut dyn FnMut(&str)),
) -> Result<Followed, BackupError> {
    let mut feed = Feed::open(target)?;
    if feed.oldest()? == Err(FeedError::Off) {
        let why = format!("{} records no changes", target.place());
        let hint = "enable it with CONFIG SET journal-retention 1d";
        return Err(BackupError::usage("the change journal is off", why, hint));
    }
    let (done, source) = (Followed::default(), (target, origin));
    let mut follower = Follower { location, feed, stop, log, done, is_waiting: false };
    loop {
        // A signal between two runs, or a gap that the last one has found, needs one more.
        let is_last = stop.load(Ordering::Relaxed);
        if follower.attempt(source, options)? || is_last {
            return Ok(follower.done);
        }
    }
}

/// The source as a run finds it.
struct Identity {
    source: u64,
    level: u32,
    journal: Journal,
    /// Where it is.
    origin: String,
    /// The oldest and the newest cursor.
    oldest: Position,
    now: Id,
}

/// Does not advance the journal, which would hide that an idle copy is behind its archive.
fn identify(
    (target, origin): (&dyn Target, &dyn Origin),
    feed: &mut Feed<'_>,
) -> Result<Identity, String> {
    let now = flatten(feed.end())?;
    let oldest = flatten(feed.oldest())?;
    let is_cluster = target.asks_cluster().map_err(line)?;
    let known = is_cluster.then(|| target.describe()).transpose().map_err(line)?;
    let read = || -> Result<_, BackupError> {
        if let Some(known) = &known {
            return Ok(known.cluster.as_ref().map(|it| (it.id, it.level)));
        }
        let source = target.session()?.map(|it| Source::online(&it, 0)).transpose()?;
        Ok(source.and_then(|it| it.identity).map(|it| (it.cluster_id, it.format_version)))
    };
    let found = read().map_err(line)?.filter(|_| oldest.generation == now.generation);
    let (source, level) = found.ok_or("the server or its journal is restarting")?;
    let catalog = origin.catalog(source, None).map_err(line)?.unwrap_or_default();
    let journal = Journal { history: history::of(source, &catalog), generation: now.generation };
    let origin = crate::origin::of(target, known.as_ref());
    Ok(Identity { source, level, journal, origin, oldest: oldest.position, now })
}

struct Follower<'a> {
    location: &'a Location,
    feed: Feed<'a>,
    stop: &'a AtomicBool,
    log: &'a mut dyn FnMut(&str),
    done: Followed,
    /// Whether the current stall has been logged.
    is_waiting: bool,
}

/// The segment in the making.
struct Open {
    /// The segments that were listed after a gap which this run fills.
    ahead: Archive,
    level: u32,
    previous: Option<Name>,
    /// The tip as this run has last read or written it.
    tip: Option<Tip>,
    /// Where the page begins.
    start: Checkpoint,
    page: Page,
    weight: usize,
    since: Instant,
    /// Whether the source was found to contradict the archive.
    has_forked: bool,
}

impl Follower<'_> {
    /// Makes a run if the source continues its history. Returns whether the follower has finished.
    fn attempt(
        &mut self,
        source: (&dyn Target, &dyn Origin),
        options: Options<'_>,
    ) -> Result<bool, BackupError> {
        // Also before the listing, which is too costly to repeat while the source is down.
        if let Err(why) = identify(source, &mut self.feed) {
            self.wait(&why);
            return Ok(self.stop.load(Ordering::Relaxed));
        }
        let last_backup = catalog::ids(self.location)?.last().map_or(0, |id| id.number);
        let listed = Archive::read(self.location)?;
        let Ok(found) = identify(source, &mut self.feed) else { return Ok(false) };
        let run = Run::new(source, self.location, options, (found.source, found.journal));
        let Journal { history, generation } = found.journal;
        match history::has_forked(&mut self.feed, (self.location, &listed), found.journal)? {
            Ok(false)
                if !history::is_stranger(&found.origin, &listed, history, Some(generation)) =>
            {
                let mut open = self.resume(&run, &found, listed)?;
                return self.run(&run, &mut open, last_backup);
            }
            Ok(_) => self.fork(&run)?,
            Err(why) => self.wait(&why.to_string()),
        }
        Ok(false)
    }

    /// Chooses the base and the first cursor of a run.
    fn resume(
        &mut self,
        run: &Run<'_>,
        found: &Identity,
        listed: Archive,
    ) -> Result<Open, BackupError> {
        // The earliest end that the journal still has, so that a gap is filled if it can be.
        let bases = listed.bases.iter().filter(|base| base.journal == run.journal);
        let ends = bases.map(|base| (listed.reach(base), base)).filter(|it| it.0 >= found.oldest);
        let base = ends.min_by_key(|(end, _)| *end).map(|(_, base)| base.clone());
        let previous = base.as_ref().and_then(|base| listed.last_after(run.journal, base.start));
        let start = match (previous, &base) {
            (Some(previous), _) => previous.checkpoint(self.location)?,
            (None, Some(base)) => base.checkpoint.clone(),
            (None, None) => Checkpoint::at(found.now),
        };
        let id = start.cursor;
        (self.log)(&match &base {
            Some(base) => format!("archiving after {id}, on top of backup {}", base.id),
            None => format!("archiving after {id}, and taking a base backup"),
        });
        run.state().base = base;
        run.state().archived = id.position;
        self.feed.resume(start.clone());
        let tip = listed.tips.iter().find(|it| it.newest.journal.history == run.journal.history);
        Ok(Open {
            ahead: listed.after(run.journal, id.position),
            level: found.level,
            previous,
            tip: tip.cloned(),
            start,
            page: Page::empty(id.position, id.position),
            weight: 0,
            since: Instant::now(),
            has_forked: false,
        })
    }

    /// Archives until it is stopped, or the listing must be read again. Returns whether the
    /// follower has finished.
    fn run(
        &mut self,
        run: &Run<'_>,
        open: &mut Open,
        last_backup: u64,
    ) -> Result<bool, BackupError> {
        let cursor = open.page.after;
        std::thread::scope(|scope| {
            scope.spawn(|| Watcher::watch(run));
            let base = scope.spawn(|| base::maintain(run, cursor, last_backup));
            let archived = self.archive(run, open);
            run.end();
            archived.and(base.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
        })?;
        let is_stopped = self.stop.load(Ordering::Relaxed);
        if is_stopped && !open.has_forked {
            self.drain(run, open)?;
        }
        self.relay(run);
        self.done.until_ms = None;
        if open.has_forked {
            self.fork(run)?;
        } else if base::has_gap(run)? {
            (self.log)(
                "segments are missing from the location; archiving them again, or taking a new \
                 base backup if the journal no longer has them",
            );
            return Ok(false);
        } else {
            self.done.until_ms = run.restorable_ms();
            if let Err(why) = run.record() {
                (self.log)(&format!("failed to record the progress: {why}"));
            }
        }
        Ok(is_stopped)
    }

    /// Gives the source a new history, for which the next run takes a base.
    fn fork(&mut self, run: &Run<'_>) -> Result<(), BackupError> {
        let fork = history::begin(run.target, run.source, run.journal.history);
        fork.recorded.map_err(|error| BackupError::Failed {
            code: ErrorKind::Unfinished,
            what: "the server does not continue this archive, and failed to begin a new history",
            place: run.target.place(),
            why: error.why(),
            hint: "run the command again, with a server of this release or another location",
        })?;
        (self.log)(&fork.message);
        Ok(())
    }

    fn archive(&mut self, run: &Run<'_>, open: &mut Open) -> Result<(), BackupError> {
        while !self.stop.load(Ordering::Relaxed) && !run.has_ended() {
            self.relay(run);
            self.read(run, open)?;
            if open.since.elapsed() < run.options.segment_interval {
                continue;
            }
            // A cut or a catalog needs a segment, even if no key changes.
            if open.page.after == open.page.end && run.has_marks() {
                let _tried_again = self.feed.now(true)?;
            }
            self.write(run, open)?;
        }
        self.write(run, open)
    }

    /// Archives the writes that were acknowledged until now, unless that takes long.
    fn drain(&mut self, run: &Run<'_>, open: &mut Open) -> Result<(), BackupError> {
        let (began, Ok(now)) = (Instant::now(), self.feed.now(true)?) else { return Ok(()) };
        while open.page.end < now.position && began.elapsed() < DRAIN && self.read(run, open)? {}
        self.write(run, open)
    }

    /// Reads one page. Returns whether the journal goes on from the cursor.
    fn read(&mut self, run: &Run<'_>, open: &mut Open) -> Result<bool, BackupError> {
        let cursor = run.journal.id(open.page.end);
        match self.feed.read(cursor, run.options.segment_interval)? {
            Ok((page, resolved)) => {
                if std::mem::take(&mut self.is_waiting) {
                    (self.log)("the change feed is available again");
                }
                run.state().observe(resolved.position.timestamp);
                open.weight += page.weight();
                open.page.end = page.end;
                open.page.changes.extend(page.changes);
                if open.weight >= SEGMENT_BYTES {
                    self.write(run, open)?;
                } else if page.end >= resolved.position {
                    // Fewer and larger pages cost the stores less.
                    std::thread::sleep(NAP);
                }
            }
            Err(refusal) if self.feed.seen().is_disowned_by(&refusal) => {
                open.has_forked = true;
                run.end();
                return Ok(false);
            }
            Err(FeedError::Lost(_)) => {
                (self.log)(&format!(
                    "the journal was trimmed or restarted after {cursor}, so the archive has a gap"
                ));
                run.end();
                std::thread::sleep(RETRY);
                return Ok(false);
            }
            Err(error) => self.wait(&error.to_string()),
        }
        Ok(true)
    }

    fn write(&mut self, run: &Run<'_>, open: &mut Open) -> Result<(), BackupError> {
        let name = Name { journal: run.journal, after: open.page.after, end: open.page.end };
        if name.after == name.end {
            return Ok(());
        } else if !self.agrees_with_tip(run, open)? {
            run.end();
            return Ok(());
        }
        // Once a gap is filled, the run goes on after the segments that follow it.
        let last = open.ahead.last_after(run.journal, name.end).unwrap_or(name);
        if last != name {
            self.feed.resume(last.checkpoint(self.location)?);
        }
        let start = std::mem::replace(&mut open.start, self.feed.seen().clone());
        assert_eq!(open.start.cursor.position, last.end, "the evidence is of another cursor");
        let page = std::mem::replace(&mut open.page, Page::empty(last.end, last.end));
        (open.weight, open.since) = (0, Instant::now());
        let head = JournalSegment {
            source: run.source,
            history: run.journal.history,
            generation: run.journal.generation.into(),
            level: open.level,
            previous: open.previous.replace(last).map(|it| it.to_string()).unwrap_or_default(),
            last_records: start.ids(),
            ..run.take_marks(name.end)
        };
        self.done.segments += 1;
        self.done.changes += page.changes.len() as u64;
        self.location.put(&name.path(), Segment { head, page }.into_file())?;
        tracing::debug!("wrote {}", name.path());
        run.state().archived = last.end;
        let is_behind = |tip: &Tip| tip.newest.journal != run.journal || tip.newest.end < last.end;
        if open.tip.as_ref().is_none_or(is_behind) {
            let tip = open.tip.insert(Tip { newest: last, end: open.start.clone() });
            tip.write(self.location, open.level)?;
        }
        Ok(())
    }

    /// Whether another archiver that has moved the tip, if any, is known to follow the same source.
    fn agrees_with_tip(&mut self, run: &Run<'_>, open: &mut Open) -> Result<bool, BackupError> {
        let found = Tip::read(self.location, run.journal.history)?;
        let is_foreign = match found.as_ref().filter(|_| found != open.tip) {
            None => Ok(false),
            Some(tip) if tip.newest.journal == run.journal => self.feed.disowns(&tip.end)?,
            // Two generations of one source cannot cover the same time.
            Some(tip) => match self.feed.oldest()? {
                Ok(oldest) if oldest.generation != run.journal.generation => return Ok(false),
                oldest => oldest.map(|oldest| tip.newest.end > oldest.position),
            },
        };
        open.has_forked |= is_foreign == Ok(true);
        if is_foreign == Ok(false) {
            open.tip = found;
        }
        Ok(is_foreign == Ok(false))
    }

    fn wait(&mut self, why: &str) {
        if !std::mem::replace(&mut self.is_waiting, true) {
            (self.log)(&format!("waiting for the change feed: {why}"));
        }
        std::thread::sleep(RETRY);
    }

    fn relay(&mut self, run: &Run<'_>) {
        let lines = std::mem::take(&mut run.state().lines);
        lines.iter().for_each(|line| (self.log)(line));
    }
}
