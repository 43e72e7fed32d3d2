//! Archives the change journal, and takes a base backup whenever none leads up to it.
//!
//! The location is the only state: each *run* begins with its listing. One thread turns the feed
//! into segments, and never waits for the meta servers. A second takes the base meanwhile, because
//! that may take longer than the journal is kept. A third is the [`watcher`].

mod watcher;

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use neokv_encoding::backup::proto::JournalSegment;
use neokv_encoding::backup::segment::Segment;
use neokv_encoding::journal::feed::FeedError;
use neokv_encoding::journal::{Id, Page, Position};
use neokv_inspect::Source;

use self::watcher::{NAP, Run, Watcher};
pub use self::watcher::{Options, Origin};
use crate::archive::{Archive, Base, Journal, Name};
use crate::create;
use crate::error::{BackupError, ErrorKind};
use crate::feed::Feed;
use crate::location::Location;
use crate::progress::Progress;
use crate::target::Target;

/// A segment is written once its changes take this much memory.
const SEGMENT_BYTES: usize = 16 << 20;

/// The pause before a run or a read is tried again.
const RETRY: Duration = Duration::from_millis(500);

/// The first and the longest pause before a base is tried again.
const BASE_RETRY: [Duration; 2] = [Duration::from_secs(2), Duration::from_secs(900)];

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

/// Archives until `stop` is set. Once it has started, only a failure of the location ends it.
pub fn follow(
    (target, origin): (&dyn Target, &dyn Origin),
    location: &Location,
    options: Options<'_>,
    (stop, log): (&AtomicBool, &mut dyn FnMut(&str)),
) -> Result<Followed, BackupError> {
    let mut feed = Feed::open(target)?;
    if feed.oldest()? == Err(FeedError::Off) {
        let why = format!("{} records no changes", target.place());
        let hint = "enable it with CONFIG SET journal-retention 1d, which needs format level 6";
        return Err(BackupError::usage("the change journal is off", why, hint));
    }
    let done = Followed::default();
    let mut follower = Follower { location, feed, stop, log, done, is_waiting: false };
    while !stop.load(Ordering::Relaxed) {
        match identify(target, &mut follower.feed) {
            Ok((source, level, [oldest, now])) => {
                let journal = Journal::new(source, now.generation);
                let run = Run::new((target, origin), location, options, (source, journal));
                follower.run(&run, level, [oldest.position, now.position])?;
            }
            Err(why) => follower.wait(&why),
        }
    }
    Ok(follower.done)
}

/// The source's id and format level, and the oldest and the newest cursor of its journal.
fn identify(target: &dyn Target, feed: &mut Feed<'_>) -> Result<(u64, u32, [Id; 2]), String> {
    let now = watcher::flatten(feed.now(true))?;
    let oldest = watcher::flatten(feed.oldest())?;
    let read = || -> Result<_, BackupError> {
        if target.asks_cluster()? {
            return Ok(target.describe()?.cluster.map(|it| (it.id, it.level)));
        }
        let source = target.session()?.map(|it| Source::online(&it, 0)).transpose()?;
        Ok(source.and_then(|it| it.identity).map(|it| (it.cluster_id, it.format_version)))
    };
    let found = read().map_err(|error| error.in_one_line())?;
    let found = found.filter(|_| oldest.generation == now.generation);
    let (source, level) = found.ok_or("the server or its journal is restarting")?;
    Ok((source, level, [oldest, now]))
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
    page: Page,
    weight: usize,
    since: Instant,
}

impl Follower<'_> {
    /// Archives until it is stopped, or the listing must be read again.
    fn run(
        &mut self,
        run: &Run<'_>,
        level: u32,
        [oldest, now]: [Position; 2],
    ) -> Result<(), BackupError> {
        let mut ahead = Archive::read(self.location)?;
        // The earliest end that the journal still has, so that a gap is filled if it can be.
        let bases = ahead.bases.iter().rev().filter(|base| base.journal == run.journal);
        let ends = bases.map(|base| (ahead.reach(base), base)).filter(|(end, _)| *end >= oldest);
        let (cursor, base) = ends.min_by_key(|(end, _)| *end).unzip();
        let (cursor, base) = (cursor.unwrap_or(now), base.cloned());
        let previous = base.as_ref().and_then(|base| ahead.last_after(run.journal, base.start));
        ahead.segments.retain(|it| it.journal == run.journal && it.end > cursor);
        ahead.segments.shrink_to_fit();
        let (id, needs_base) = (run.journal.id(cursor), base.is_none());
        (self.log)(&match &base {
            Some(base) => format!("archiving after {id}, on top of backup {}", base.id),
            None => format!("archiving after {id}, and taking a base backup"),
        });
        run.state().base = base;
        run.state().archived = cursor;
        let page = Page::empty(cursor, cursor);
        let mut open = Open { ahead, level, previous, page, weight: 0, since: Instant::now() };
        std::thread::scope(|scope| {
            scope.spawn(|| Watcher::watch(run));
            let base = needs_base.then(|| scope.spawn(|| take_base(run, cursor)));
            let archived = self.archive(run, &mut open);
            run.end();
            let taken = base.map_or(Ok(Ok(())), |thread| thread.join());
            archived.and(taken.unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
        })?;
        if self.stop.load(Ordering::Relaxed) {
            self.drain(run, &mut open)?;
        }
        self.done.until_ms = run.restorable_ms();
        if let Err(why) = run.record() {
            run.say(format!("failed to record the progress: {why}"));
        }
        self.relay(run);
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
        }
        let last = open.ahead.last_after(run.journal, name.end).unwrap_or(name);
        let page = std::mem::replace(&mut open.page, Page::empty(last.end, last.end));
        (open.weight, open.since) = (0, Instant::now());
        let head = JournalSegment {
            source: run.source,
            generation: run.journal.generation.into(),
            level: open.level,
            previous: open.previous.replace(last).map(|it| it.to_string()).unwrap_or_default(),
            ..run.take_marks(name.end)
        };
        self.done.segments += 1;
        self.done.changes += page.changes.len() as u64;
        self.location.put(&name.path(), Segment { head, page }.into_file())?;
        tracing::debug!("wrote {}", name.path());
        run.state().archived = last.end;
        Ok(())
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

/// Tries until there is a base from which the changes after `cursor` go on, or the run ends.
fn take_base(mut run: &Run<'_>, cursor: Position) -> Result<(), BackupError> {
    let [mut pause, max_pause] = BASE_RETRY;
    while !run.has_ended() {
        let why = match create::create(run.target, run.location, run.options.base, &mut run) {
            Ok(created) => match Base::of(&created.backup) {
                Some(base) if base.journal == run.journal && base.start >= cursor => {
                    run.say(format!("created the base backup {}", base.id));
                    run.state().base = Some(base);
                    break;
                }
                _ => "the journal was restarted meanwhile".into(),
            },
            Err(_) if run.has_ended() => break,
            Err(
                error @ (BackupError::Usage { .. }
                | BackupError::Failed { code: ErrorKind::Location, .. }),
            ) => {
                run.end();
                return Err(error);
            }
            Err(error) => error.in_one_line(),
        };
        run.say(format!("failed to take a base backup, and trying again in {pause:?}: {why}"));
        run.sleep(pause);
        pause = max_pause.min(pause * 2);
    }
    Ok(())
}

/// A service has no progress bar.
impl Progress for &Run<'_> {
    fn show(&mut self, _: &str, _: (u64, u64), _: u64) {}

    fn say(&mut self, activity: &str) {
        tracing::debug!("{activity}");
    }

    fn is_cancelled(&self) -> bool {
        self.has_ended()
    }
}
