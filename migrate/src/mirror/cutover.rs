//! `export --cut-over`.
//!
//! ```text
//! catch up ─► compare ─► follow until the source is quiet ─► end ─► check that it has stayed quiet
//! ```
//!
//! Nothing makes the source refuse writes, so its clients must be stopped. They may run during the
//! comparison, which takes longest.

use std::time::{Duration, Instant};

use neokv_encoding::journal::{Effect, Id};

use super::compare::Compared;
use super::exporter::{Exporter, FEED_WAIT, Replay};
use super::halt::{Halt, Result};
use super::nodes::Request;
use super::record::{MARKER, Phase, Record};
use super::sink::{Idle, Retry as _, Target};
use crate::error::{ErrorKind, MigrateError};

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// When a source counts as no longer written to.
#[derive(Clone, Copy)]
pub struct Quiet {
    /// How long it must have taken no write.
    pub period: Duration,
    /// How long after the comparison it may still take writes.
    pub max_wait: Duration,
}

/// The result of a cut-over.
pub struct CutOver {
    /// Whether the application must now use the target.
    pub is_cut_over: bool,
    /// Whether a command has failed inside EXEC, or the target has lost positions.
    pub is_broken: bool,
    /// Unless it is broken, the target has every change up to here.
    pub position: Id,
    /// `None` without a source, and if an earlier cut-over was completed.
    pub compared: Option<Compared>,
}

impl CutOver {
    fn new(is_cut_over: bool, record: Record, compared: Option<Compared>) -> CutOver {
        let is_broken = record.phase == Phase::Broken;
        CutOver { is_cut_over, is_broken, position: record.cursor, compared }
    }
}

fn refused(what: &'static str, place: &str, why: impl ToString, hint: &'static str) -> Halt {
    let (place, why) = (place.to_owned(), why.to_string());
    MigrateError::Failed { code: ErrorKind::CutOver, what, place, why, hint }.into()
}

impl Target<'_> {
    /// Ends the export with whatever the target has.
    pub(super) fn cut_over_alone(&mut self, is_dry_run: bool) -> Result<CutOver> {
        let record = self.retry(Target::read)?;
        let record = self.expect_copy(record, is_dry_run)?;
        if !is_dry_run {
            self.retry(|it| it.end(record))?;
            self.commit(record)?;
        }
        Ok(CutOver::new(!is_dry_run, record, None))
    }

    /// Fails unless there is an export to end. Removes the positions that an ended one has left.
    fn expect_copy(&mut self, record: Option<Record>, is_dry_run: bool) -> Result<Record> {
        let follow = "run export --follow until it is following";
        let (why, hint) = match record {
            None => ("no export has begun, or the target has lost its data", follow),
            Some(Record { phase: Phase::Copying, .. }) => ("the copy has not finished", follow),
            Some(Record { phase: Phase::Ended, .. }) => {
                if !is_dry_run {
                    self.retry(|it| it.sink.remove(&mut it.nodes))?;
                }
                ("it has been cut over already", "point the application at the target")
            }
            Some(record) => return Ok(record),
        };
        Err(refused("the target does not follow a source", &self.nodes.place, why, hint))
    }

    /// Fences all exporters, and lets keys expire again.
    fn end(&mut self, record: Record) -> Result<()> {
        let ending = Record { phase: record.phase.max(Phase::Ending), ..record };
        self.mark(ending, &[b"NX"])?;
        self.apply(&[], ending, Idle::All)?;
        self.sink.release(&mut self.nodes)?;
        // The target may have lost writes during that scan, or have moved a slot.
        let is_intact = self.read()?.is_some_and(|it| it.leads_to(ending, ending.position()));
        if is_intact { Ok(()) } else { Err(Halt::Displaced) }
    }

    /// Records the success. Until then a cut-over can be repeated, with all its checks.
    fn commit(&mut self, record: Record) -> Result<()> {
        // No retry: on a new connection, the target may be in an older state than `end` has seen.
        self.mark(Record { phase: Phase::Ended, ..record }, &[])?;
        self.retry(|it| it.sink.remove(&mut it.nodes))
    }

    fn mark(&mut self, record: Record, options: &[&[u8]]) -> Result<()> {
        let text = record.to_string();
        let request =
            Request::new("SET", MARKER.as_bytes(), &[&[text.as_bytes()], options].concat());
        self.nodes.pipeline(0, [request]).map(drop)
    }
}

impl Exporter<'_, '_> {
    pub(super) fn cut_over(mut self, quiet: Quiet, is_dry_run: bool) -> Result<CutOver> {
        let record = self.retry(Self::position)?;
        let mut record = self.target.expect_copy(record, is_dry_run)?;
        let mut compared = None;
        if record.phase == Phase::Following {
            if !is_dry_run {
                record = self.retry(|it| {
                    let mut replay = it.resume(record)?;
                    it.catch_up(&mut replay).map(|()| replay.applied)
                })?;
            }
            compared = Some(self.retry(|it| it.compare(record.cursor))?);
        }
        if is_dry_run || compared.as_ref().is_some_and(|it| !it.differences.is_empty()) {
            return Ok(CutOver::new(false, record, compared));
        }
        if compared.is_some() {
            self.target
                .status
                .note("no difference was found; waiting for the source's writes to stop");
            record = self.retry(|it| it.wait_until_quiet(record, quiet))?;
        }
        self.retry(|it| it.target.end(record).and_then(|()| it.expect_no_write(record.cursor)))?;
        self.target.commit(record)?;
        Ok(CutOver::new(true, record, compared))
    }

    /// A pass from the target's positions, which must still be of the same copy and phase.
    fn resume(&mut self, known: Record) -> Result<Replay<'static>> {
        self.target.nodes.expect_no_eviction()?;
        let record = self.position()?.filter(|it| (it.copy, it.phase) == (known.copy, known.phase));
        record.map(Replay::after).ok_or(Halt::Displaced)
    }

    fn catch_up(&mut self, replay: &mut Replay<'_>) -> Result<()> {
        let now = self.origin.now()??;
        self.drain(replay, now)
    }

    /// Follows the source until it is quiet, and returns the target's position then.
    fn wait_until_quiet(&mut self, record: Record, quiet: Quiet) -> Result<Record> {
        let mut replay = self.resume(record)?;
        self.catch_up(&mut replay)?;
        let began = Instant::now();
        let mut quiet_since = began;
        loop {
            std::thread::sleep(POLL_INTERVAL);
            let (last_write, quiet_for) = (self.last_write, quiet_since.elapsed());
            self.catch_up(&mut replay)?;
            if self.last_write != last_write {
                quiet_since = Instant::now();
            } else if quiet_for >= quiet.period {
                // A repeated cut-over checks the source from the oldest position on.
                self.target.apply(&[], replay.applied, Idle::All)?;
                let catalog = self.origin.catalog()?;
                return self.load_libraries(&catalog).map(|()| replay.applied);
            }
            if quiet_since - began > quiet.max_wait {
                let latest = Id { position: self.last_write, ..record.cursor };
                return Err(refused(
                    "the source is still written to",
                    "the source",
                    format!("its latest change is {latest}; the export has not been ended"),
                    "stop its clients, and run the cut-over again; neoctl changes shows the writes",
                ));
            }
        }
    }

    fn expect_no_write(&mut self, ended: Id) -> Result<()> {
        let (mut cursor, now) = (ended, self.origin.now()??);
        let is_write = |it: &Effect| !it.is_expiry() && self.scope.database(it).is_some();
        while cursor.position < now.position || cursor.generation != now.generation {
            let page = self.origin.read(cursor, FEED_WAIT)??;
            if page.changes.iter().any(|change| is_write(&change.effect)) {
                return Err(refused(
                    "the source was written to while the export ended",
                    "the source",
                    format!("the target may lack the changes after {ended}"),
                    "keep the application on the source, and run export --follow --full-copy",
                ));
            }
            cursor.position = page.end;
        }
        Ok(())
    }
}
