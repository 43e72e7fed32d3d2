//! `export --cut-over`.
//!
//! ```text
//! catch up ─► compare, in ever shorter rounds ─► fence the source ─► last round ─► end
//! ```
//!
//! The source's clients may run until the fence refuses their writes. If the last round fails, the
//! fence is lifted. Once the export has begun to end, the fence stays, and a repeated cut-over goes
//! on from there.

use std::time::{Duration, Instant};

use neokv_encoding::catalog::Catalog;
use neokv_encoding::journal::{Effect, Id};
use neokv_redis::catalog::fence;

use super::deadline;
use super::expiring::Expiring;
use super::exporter::{Exporter, FEED_WAIT};
use super::halt::{Halt, Result, not_cut_over, too_slow};
use super::nodes::Request;
use super::record::{MARKER, Phase, Record};
use super::sides::Export;
use super::sink::{Idle, Retry as _, Target};
use crate::compare::sides::Difference;
use crate::compare::{Compared, Comparison};

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How the source's writes come to an end.
#[derive(Clone, Copy)]
pub enum Stop {
    /// The cut-over makes the source refuse them, once a round takes at most half of this time.
    /// It lifts the fence again if the last round takes longer than all of it.
    Fence(Duration),
    /// The operator stops the clients, and the source stays writable.
    Quiet(Quiet),
}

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
    /// The time from the fence to the end, if the cut-over has come that far.
    pub pause: Option<Duration>,
}

impl CutOver {
    fn new(is_cut_over: bool, record: Record, compared: Option<Compared>) -> CutOver {
        let is_broken = record.phase == Phase::Broken;
        CutOver { is_cut_over, is_broken, position: record.cursor, compared, pause: None }
    }
}

impl Target<'_> {
    /// Ends the export with whatever the target has.
    pub(super) fn cut_over_alone(&mut self, is_dry_run: bool) -> Result<CutOver> {
        let record = self.retry(Target::read)?;
        let record = self.expect_copy(record, is_dry_run)?;
        if !is_dry_run {
            self.retry(|it| it.end(record, None))?;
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
        Err(not_cut_over("the target does not follow a source", &self.nodes.place, why, hint))
    }

    /// Fences all exporters, and lets keys expire again.
    fn end(&mut self, record: Record, expiring: Option<&Expiring>) -> Result<()> {
        let ending = Record { phase: record.phase.max(Phase::Ending), ..record };
        self.mark(ending, &[b"NX"])?;
        self.apply(&[], ending, Idle::All)?;
        if self.nodes.is_neokv {
            self.nodes.call((0, 0), &["IMPORTMODE", "OFF"])?;
        } else {
            deadline::restore(&mut self.nodes, expiring)?;
        }
        // The target may have lost writes meanwhile, or have moved a slot.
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

fn unstoppable(why: String) -> Halt {
    let hint = "if a store is down, stop the clients yourself and add --keep-source-writable";
    not_cut_over("failed to stop the source's writes", "the source", why, hint)
}

/// Where a comparison has ended.
struct Verified {
    record: Record,
    compared: Option<Compared>,
    expiring: Option<Expiring>,
    /// When the source's writes were stopped; `None` unless the export may end.
    stopped: Option<Instant>,
}

impl Comparison<Export<'_, '_, '_>> {
    /// Stops the source's writes and compares the last keys. Unless both sides are equal then, the
    /// source is left as it was.
    fn finish(&mut self, stop: Stop) -> Result<()> {
        let exporter = &mut *self.sides.exporter;
        if let Stop::Quiet(quiet) = stop {
            exporter.wait_until_quiet(self.sides.replay.applied, quiet)?;
            return self.last_round();
        }
        // A store may have failed during the comparison.
        exporter.origin.check_fence().map_err(unstoppable)?;
        let was_fenced = fence::is_set(&exporter.origin.catalog()?, exporter.scope.namespace);
        if !was_fenced && let Stop::Fence(limit) = stop {
            self.sides.pause_end = Instant::now().checked_add(limit);
        }
        let outcome = self.sides.exporter.fence().and_then(|()| self.last_round());
        if !was_fenced && (outcome.is_err() || self.differs()) {
            self.sides.exporter.lift_fence();
        }
        outcome
    }

    fn last_round(&mut self) -> Result<()> {
        self.round()?;
        self.decide()?;
        let Export { exporter, replay, .. } = &mut self.sides;
        // A repeated cut-over checks the source from the oldest position on.
        exporter.target.apply(&[], replay.applied, Idle::All)?;
        let catalog = exporter.origin.catalog()?;
        exporter.load_libraries(&catalog)?;
        self.compare_indexes(&catalog, false)?;
        self.sides.check_pause()
    }

    /// Finds the source's indexes that the target lacks. Unless it is a dry run, the target first
    /// gets those that it takes.
    fn compare_indexes(&mut self, catalog: &Catalog, is_dry_run: bool) -> Result<()> {
        let exporter = &mut *self.sides.exporter;
        if !is_dry_run {
            exporter.load_indexes(catalog)?;
        }
        exporter.await_indexing(catalog)?;
        for name in exporter.missing_indexes(catalog)? {
            self.found.differences.insert((0, name.to_vec()), Difference::Index);
        }
        Ok(())
    }
}

impl Exporter<'_, '_> {
    pub(super) fn cut_over(mut self, stop: Stop, is_dry_run: bool) -> Result<CutOver> {
        // An index that the target refuses is reported as a difference.
        self.skips_unsupported = true;
        let outcome = self.try_cut_over(stop, is_dry_run);
        if !outcome.as_ref().is_ok_and(|it| it.is_cut_over)
            && self.origin.catalog().is_ok_and(|it| fence::is_set(&it, self.scope.namespace))
        {
            self.target.status.note(
                "the source REFUSES writes; to keep the application there, run neoctl export \
                 --resume-writes",
            );
        }
        outcome
    }

    fn try_cut_over(&mut self, stop: Stop, is_dry_run: bool) -> Result<CutOver> {
        let record = self.retry(Self::position)?;
        let record = self.target.expect_copy(record, is_dry_run)?;
        let is_fenced = matches!(stop, Stop::Fence(_));
        if is_fenced {
            self.origin.check_fence().map_err(unstoppable)?;
        }
        let Verified { record, compared, expiring, stopped } = if record.phase == Phase::Following {
            self.retry(|it| it.verify(record, stop, is_dry_run))?
        } else {
            // An earlier run has compared both sides. Its fence may have been lifted since.
            self.retry(|it| it.expect_no_write(record.cursor))?;
            if is_fenced && !is_dry_run {
                self.fence()?;
            }
            let stopped = (!is_dry_run).then(Instant::now);
            Verified { record, compared: None, expiring: None, stopped }
        };
        let Some(stopped) = stopped else { return Ok(CutOver::new(false, record, compared)) };
        self.retry(|it| it.end(record, expiring.as_ref(), is_fenced))?;
        self.target.commit(record)?;
        let pause = is_fenced.then(|| stopped.elapsed());
        if matches!(stop, Stop::Fence(limit) if pause > Some(limit)) {
            self.target.status.note(
                "the pause was longer than --max-pause, because ending the export and restoring \
                 the deadlines cannot be interrupted",
            );
        }
        Ok(CutOver { pause, ..CutOver::new(true, record, compared) })
    }

    /// Compares both sides, and stops the source's writes if they are equal.
    fn verify(&mut self, known: Record, stop: Stop, is_dry_run: bool) -> Result<Verified> {
        self.target.nodes.expect_events(&self.origin.required_events()?)?;
        let mut replay = self.resume(known)?;
        if is_dry_run {
            self.rehearse(Some(replay.applied))?;
        } else {
            self.catch_up(&mut replay)?;
        }
        let (mut comparison, mut stopped) =
            (Comparison::of_export(self, replay, is_dry_run)?, None);
        let catalog = comparison.sides.exporter.origin.catalog()?;
        comparison.compare_indexes(&catalog, is_dry_run)?;
        if !is_dry_run
            && let Stop::Fence(limit) = stop
            && let Some((keys, took)) = comparison.converge(limit)?
        {
            return Err(too_slow(&format!(
                "comparing the {keys} keys written last takes {took:.1?}"
            )));
        }
        if !is_dry_run && !comparison.differs() {
            let began = Instant::now();
            comparison.finish(stop)?;
            stopped = (!comparison.differs()).then_some(began);
        }
        let Comparison { sides: Export { replay, expiring, .. }, found, .. } = comparison;
        Ok(Verified {
            record: replay.applied,
            compared: Some(found),
            expiring: Some(expiring),
            stopped,
        })
    }

    fn fence(&mut self) -> Result<()> {
        self.target.status.note(
            "stopping the source's writes; if this run fails, repeat it, or undo that with neoctl \
             export --resume-writes",
        );
        self.origin.fence().map_err(unstoppable)
    }

    /// Lifts the fence, unless another cut-over may have relied on it to end the export.
    fn lift_fence(&mut self) {
        let marker = self.target.nodes.reconnect().and_then(|()| self.target.marker());
        if matches!(marker, Ok(None)) {
            self.target.status.note(&match self.origin.lift_fence() {
                Ok(()) => "the source takes writes again".to_owned(),
                Err(why) => format!("the source may refuse writes until --resume-writes: {why}"),
            });
        }
    }

    /// Ends the export, and checks that the source has stayed as it was.
    fn end(&mut self, record: Record, expiring: Option<&Expiring>, is_fenced: bool) -> Result<()> {
        self.target.end(record, expiring)?;
        self.expect_no_write(record.cursor)?;
        if is_fenced && !fence::is_set(&self.origin.catalog()?, self.scope.namespace) {
            let (why, hint) = ("another command has resumed them", "run the cut-over again");
            return Err(not_cut_over("the source takes writes again", "the source", why, hint));
        }
        Ok(())
    }

    /// Follows the source until it is quiet.
    fn wait_until_quiet(&mut self, record: Record, quiet: Quiet) -> Result<()> {
        self.target.status.note("no difference was found; waiting for the source's writes to stop");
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
                return Ok(());
            }
            if quiet_since - began > quiet.max_wait {
                let latest = Id { position: self.last_write, ..record.cursor };
                return Err(not_cut_over(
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
                return Err(not_cut_over(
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
