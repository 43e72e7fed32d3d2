//! `import --cut-over`: comparing both sides while `import --follow` runs, and ending that import.
//!
//! ```text
//! watch the source's writes ──────────────────────────────────────────►
//!   compare all keys ─► compare those written since, in ever shorter rounds
//!     ─► pause ─► last round ─► fence the source ─► end the import ─► unpause
//! ```
//!
//! The fence makes the source refuse writes. Without it, the paused ones would be acknowledged
//! after the pause, and never reach the target.

mod indexes;
mod source;
mod watch;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use neokv_resp::client::Value;

use self::source::{Master, Source, failed};
use self::watch::Watcher;
pub use crate::compare::sides::{Difference, Key};
use crate::compare::sides::{MAX_WRITTEN_BYTES, Request, Rules, Side, Sides};
pub use crate::compare::{Compared, MAX_DIFFERENCES};
use crate::compare::{Comparison, ROUND_BYTES};
use crate::error::{ErrorKind, MigrateError};
use crate::listing::Lister;
use crate::live::Live;
use crate::options::Options;
use crate::preflight::Preflight;
use crate::redis::items;
use crate::search::Index;
use crate::sender::{Batch, Sender, Stores};
use crate::status::{Progress, Status};
use crate::{fence, follow};

const NOT_PAUSED: &str = "the source took writes during the pause";
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// What the comparison has found.
pub struct Outcome {
    /// Whether the application must now use the target.
    pub is_cut_over: bool,
    /// The keys and the differences.
    pub compared: Compared,
    /// The length of the pause and the keys compared in it, if the source was paused.
    pub pause: Option<(Duration, usize)>,
    /// For how long before the end writes were applied but not compared.
    pub uncompared: Option<Duration>,
    /// Whether the source is fenced.
    pub source_refuses_writes: bool,
    /// The restarts and failovers that would lift that fence, in words.
    pub fence_gaps: Vec<String>,
}

/// An import during its comparison.
struct Import<'a, 's> {
    live: &'a Live,
    stores: &'a Stores,
    source: Source,
    target: Sender<'a>,
    options: &'a Options,
    /// The source in words.
    place: &'a str,
    /// One for each master.
    watchers: Vec<Watcher>,
    status: Status<'s>,
    timeout: Duration,
    /// All databases in which the source was seen to have keys.
    databases: BTreeSet<u64>,
    /// The search indexes of the source that have been compared.
    indexes: Vec<Index>,
    /// The end of the pause, once the source is paused.
    deadline: Option<Instant>,
}

/// Compares both sides, and cuts over if they are equal, unless it is a dry run.
pub fn run(
    (live, stores): (&Live, &Stores),
    options: &Options,
    lister: &mut Lister,
    progress: &mut dyn Progress,
) -> Result<Outcome, MigrateError> {
    let place = live.url.address();
    let mut import = Import {
        live,
        stores,
        source: Source::open(live)?,
        target: Sender::new(stores),
        options,
        place: &place,
        watchers: Vec::new(),
        status: Status::new(progress),
        timeout: lister.timeout,
        databases: BTreeSet::new(),
        indexes: Vec::new(),
        deadline: None,
    };
    import.begin(lister)?;
    let rules = Rules {
        max_element_size: options.max_element_size,
        skips_unsupported: options.skip_unsupported,
        allows_uncompared: options.allow_uncompared,
        allows_rounding: true,
        target_deadline: |ms| ms,
    };
    let mut comparison = Comparison::new(import, rules);
    let pause = comparison.run(lister)?;
    let is_cut_over = pause.is_some() && !comparison.differs();
    let mut fence_gaps = Vec::new();
    if is_cut_over && !options.keep_source_writable {
        // An earlier restart breaks the connections, but nothing uses them while the import ends.
        let masters = &comparison.sides.source.masters;
        masters.iter().try_for_each(|master| fence::confirm(live, &master.address))?;
        fence_gaps.extend(masters.iter().flat_map(|it| fence::make_lasting(live, &it.address)));
    }
    let was_fenced = comparison.sides.source.masters.iter().any(|it| it.was_fenced);
    Ok(Outcome {
        is_cut_over,
        compared: comparison.found,
        pause,
        uncompared: comparison.uncompared_since.map(|it| it.elapsed()),
        source_refuses_writes: was_fenced || (is_cut_over && !options.keep_source_writable),
        fence_gaps,
    })
}

impl Comparison<Import<'_, '_>> {
    /// Returns the length of the pause and the keys compared in it, if it came to that.
    fn run(&mut self, lister: &mut Lister) -> Result<Option<(Duration, usize)>, MigrateError> {
        let Import { live, stores, options, .. } = self.sides;
        self.round()?;
        self.scan_source()?;
        self.scan_target(lister)?;
        self.compare_libraries()?;
        self.compare_indexes()?;
        self.end_scans()?;
        if options.is_dry_run || self.differs() {
            return Ok(None);
        }
        // The target may have split during the scan.
        let preflight = Preflight::new((live, stores), options, &lister.survey()?)?;
        if let Some((keys, took)) = self.converge(options.max_pause)? {
            return Err(self.sides.too_slow(format!(
                "catching up and comparing the {keys} keys written last takes {took:.1?}, which is \
                 more than half of --max-pause; the source was not paused"
            )));
        }
        if self.differs() {
            return Ok(None);
        }
        self.sides.source.check_slots(live)?;
        let start = Instant::now();
        self.sides.deadline = Some(start + options.max_pause);
        let switched = self.switch(&preflight);
        // The pause ends by itself if this fails.
        self.sides.source.masters.iter_mut().for_each(|master| drop(master.unpause()));
        Ok(Some((start.elapsed(), switched?)))
    }

    fn scan_source(&mut self) -> Result<(), MigrateError> {
        let selected = self.sides.databases.iter().filter(|it| self.sides.is_selected(**it));
        for database in selected.copied().collect::<Vec<u64>>() {
            for index in 0..self.sides.source.masters.len() {
                let mut cursor = "0".to_owned();
                while let Some(master) = self.sides.source.masters.get_mut(index) {
                    let names;
                    (cursor, names) = master.scan(database, &cursor)?;
                    self.source_keys(&names.iter().map(|it| (database, it.to_vec())).collect())?;
                    if self.is_full() || cursor == "0" {
                        break;
                    }
                }
            }
        }
        Ok(())
    }

    /// Finds the keys that only the target has.
    fn scan_target(&mut self, lister: &mut Lister) -> Result<(), MigrateError> {
        let options = self.sides.options;
        let databases = options.database.map_or_else(|| lister.databases(), |it| Ok([it].into()));
        for database in databases? {
            for mut scan in lister.scans(options.into_database.unwrap_or(database))? {
                while !self.is_full()
                    && let Some(names) = scan.next()?
                {
                    self.target_keys(database, names)?;
                }
            }
        }
        Ok(())
    }

    /// Finds the source's function libraries that the target lacks, or has with other code.
    fn compare_libraries(&mut self) -> Result<(), MigrateError> {
        let words = ["FUNCTION", "LIST", "WITHCODE"];
        let Some(master) = self.sides.source.masters.first_mut() else { return Ok(()) };
        let source = libraries(&master.call(&words)?);
        let request = Request { key: b"", words: words.map(str::as_bytes).into() };
        let target = self.sides.read(Side::Target, 0, &[request])?;
        let target = target.first().map(libraries).unwrap_or_default();
        for (name, _) in source.into_iter().filter(|(name, code)| target.get(name) != Some(code)) {
            self.found.differences.insert((0, name.into_bytes()), Difference::Library);
        }
        Ok(())
    }

    /// Everything during the pause. Returns how many keys it has compared. Unless it succeeds
    /// without a difference, the source keeps taking writes.
    fn switch(&mut self, preflight: &Preflight<'_>) -> Result<usize, MigrateError> {
        let limit = self.sides.options.max_pause;
        self.sides.source.masters.iter_mut().try_for_each(|master| master.pause(limit))?;
        let keys = self.round()?;
        if self.found.undecided > 0 {
            self.round()?;
        }
        self.compare_libraries()?;
        self.compare_indexes()?;
        preflight.check_spans()?;
        self.sides.check_deadline()?;
        if self.differs() {
            return Ok(keys);
        } else if self.found.undecided > 0 {
            return Err(failed(self.sides.place, NOT_PAUSED));
        }
        self.sides.commit().map(|()| keys)
    }
}

impl Import<'_, '_> {
    /// Checks both sides, and begins to watch the source's writes.
    fn begin(&mut self, lister: &mut Lister) -> Result<(), MigrateError> {
        // Without an import there is no backlog either, and PSYNC would make the source fork.
        self.check_import()?;
        let preflight = Preflight::new((self.live, self.stores), self.options, &lister.survey()?)?;
        preflight.enforce()?.into_iter().for_each(|warning| self.status.warn(warning));
        let limit = MAX_WRITTEN_BYTES / self.source.masters.len().max(1);
        for master in &mut self.source.masters {
            if !self.options.is_dry_run && !self.options.keep_source_writable {
                master.prepare_fence()?;
            }
            let connection = self.live.connect(&master.address)?;
            self.watchers.push(Watcher::start(master, connection, limit)?);
        }
        Ok(())
    }

    /// Fails unless an import follows the same databases. Completes a cut-over that was
    /// interrupted while it ended the import.
    fn check_import(&mut self) -> Result<(), MigrateError> {
        let (options, positions) = (self.options, follow::positions(self.stores)?);
        let masters = &self.source.masters;
        if let Err(error) = self.applied() {
            let is_ours = |id: &str| masters.iter().any(|it| it.replication_id == id);
            let mut ids = positions.iter().map(|it| it.replication_id.as_str());
            if !masters.iter().all(|it| it.was_fenced)
                || !ids.all(|id| id.is_empty() || is_ours(id))
            {
                return Err(error);
            }
            if !options.is_dry_run {
                follow::finish(self.stores)?;
                for gap in masters.iter().flat_map(|it| fence::make_lasting(self.live, &it.address))
                {
                    self.status.note(&format!("the source refuses writes, but {gap}"));
                }
            }
            return Err(fence::already_cut_over(self.place));
        }
        let layout = follow::layout(options, &self.live.masters()?);
        if positions.iter().any(|position| position.layout != layout) {
            let hint = "give the cut-over the same --database, --into-database and database in \
                        the URL as --follow";
            return Err(MigrateError::usage(
                "the import follows other databases",
                self.place,
                hint,
            ));
        }
        for Master { address, .. } in masters.iter().filter(|it| it.was_fenced) {
            self.status.note(&format!(
                "{address} refuses writes since an earlier cut-over; if this one fails, lift that \
                 there and on its replicas with CONFIG SET min-replicas-to-write 0 and CONFIG \
                 REWRITE"
            ));
        }
        Ok(())
    }

    fn is_selected(&self, database: u64) -> bool {
        self.options.database.is_none_or(|selected| selected == database)
    }

    /// The keys written since the last call, and the offset of each master that they reach.
    fn written(&mut self) -> Result<(BTreeSet<Key>, Vec<u64>), MigrateError> {
        let (mut taken, mut offsets) = (Vec::new(), Vec::new());
        for (master, watcher) in self.source.masters.iter_mut().zip(&self.watchers) {
            let (keys, offset) = watcher.take(master.offset()?)?;
            taken.push(keys);
            offsets.push(offset);
        }
        self.databases.extend(self.source.databases()?);
        let mut written = BTreeSet::new();
        for (database, name) in taken.into_iter().flatten() {
            let unknown = self.databases.iter().copied().filter(|_| database.is_none());
            let databases = unknown.chain(database).filter(|it| self.is_selected(*it));
            written.extend(databases.map(|database| (database, name.clone())));
        }
        Ok((written, offsets))
    }

    /// How far the target has applied the stream of each master.
    fn applied(&self) -> Result<Vec<u64>, MigrateError> {
        let positions = follow::positions(self.stores)?;
        let offset = |master: &Master| {
            let position = positions.iter().find(|it| it.replication_id == master.replication_id);
            let why = match position {
                Some(position) if !position.is_loading => return Ok(position.offset),
                _ if positions.iter().any(|it| it.is_loading) => {
                    "its snapshot is still being copied"
                }
                _ => "no import follows it into this target",
            };
            Err(not_following(&master.address, why))
        };
        self.source.masters.iter().map(offset).collect()
    }

    fn wait_for_target(&mut self, offsets: &[u64]) -> Result<(), MigrateError> {
        let (mut least, mut progress) = (u64::MAX, Instant::now());
        loop {
            let lags = offsets.iter().zip(self.applied()?).map(|(end, at)| end.saturating_sub(at));
            let lag = lags.fold(0, u64::saturating_add);
            if lag == 0 {
                return Ok(());
            }
            self.check_deadline()?;
            if lag < least {
                (least, progress) = (lag, Instant::now());
            } else if progress.elapsed() >= self.timeout {
                let why = format!("the target is {lag} bytes behind, and makes no progress");
                return Err(not_following(self.place, &why));
            }
            self.status.show(|| format!("waiting for the import: {lag} bytes behind"));
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Fences the paused source and ends the import. If the fence fails, it is removed again.
    fn commit(&mut self) -> Result<(), MigrateError> {
        // The fence stays even if the import fails to end: it may have stopped copying.
        let Err(error) = self.fence() else { return self.finish() };
        for master in &mut self.source.masters {
            if let Err(error) = master.remove_fence() {
                self.status.note(&format!(
                    "{} may refuse writes until you reset its min-replicas-to-write: {}",
                    master.address,
                    error.why()
                ));
            }
        }
        Err(error)
    }

    fn fence(&mut self) -> Result<(), MigrateError> {
        self.source.masters.iter_mut().try_for_each(Master::fence)?;
        // The clock cannot tell whether the pause has lasted: another client may have ended it.
        if !self.written()?.0.is_empty() {
            return Err(failed(self.place, NOT_PAUSED));
        }
        self.source.check_slots(self.live)
    }

    fn finish(&self) -> Result<(), MigrateError> {
        follow::finish(self.stores).map_err(|error| MigrateError::Failed {
            code: ErrorKind::Redis,
            what: "both sides are equal, but the import failed to end",
            place: "the target".to_owned(),
            why: error.why(),
            hint: "the source must take no writes, and refuses them unless you gave \
                   --keep-source-writable; fix the cause, and run the cut-over again",
        })
    }

    fn check_deadline(&self) -> Result<(), MigrateError> {
        if self.deadline.is_none_or(|deadline| Instant::now() < deadline) {
            return Ok(());
        }
        Err(self.too_slow("--max-pause has passed, so the source takes writes again".to_owned()))
    }

    fn too_slow(&self, why: String) -> MigrateError {
        MigrateError::Failed {
            code: ErrorKind::CutOver,
            what: "failed to cut over within the pause",
            place: self.place.to_owned(),
            why,
            hint: "keep the application on the source; try at a quieter time, raise --max-pause, \
                   or add --allow-uncompared",
        }
    }
}

impl Sides for Import<'_, '_> {
    type Error = MigrateError;

    fn read(
        &mut self,
        side: Side,
        database: u64,
        requests: &[Request<'_>],
    ) -> Result<Vec<Value>, MigrateError> {
        self.check_deadline()?;
        if side == Side::Source {
            return self.source.read(database, requests);
        }
        let mut batch = Batch::new(self.options.into_database.unwrap_or(database));
        requests.iter().for_each(|request| batch.push(request.key, &request.words));
        self.target.read(&batch)
    }

    fn has_field_expiry(&mut self) -> Result<bool, MigrateError> {
        let Some(master) = self.source.masters.first_mut() else { return Ok(false) };
        let known = master.call(&["COMMAND", "INFO", "HPEXPIRETIME"])?;
        Ok(items(&known).iter().any(|command| !items(command).is_empty()))
    }

    fn catch_up(&mut self) -> Result<BTreeSet<Key>, MigrateError> {
        let (written, offsets) = self.written()?;
        self.wait_for_target(&offsets).map(|()| written)
    }

    fn is_round_due(&mut self) -> bool {
        let limit = ROUND_BYTES / self.watchers.len().max(1);
        self.watchers.iter().any(|it| it.bytes() > limit)
    }

    fn show(&mut self, text: &str) {
        self.status.show(|| text.to_owned());
    }

    fn note(&mut self, text: &str) {
        self.status.note(text);
    }
}

/// The code of each library in a reply to FUNCTION LIST WITHCODE.
fn libraries(reply: &Value) -> BTreeMap<String, Value> {
    let library = |fields: &Value| {
        Some((items(fields).get(1)?.as_text()?.to_owned(), items(fields).last()?.clone()))
    };
    items(reply).iter().filter_map(library).collect()
}

fn not_following(place: &str, why: &str) -> MigrateError {
    MigrateError::Failed {
        code: ErrorKind::CutOver,
        what: "the target has not caught up with the source",
        place: place.to_owned(),
        why: why.to_owned(),
        hint: "run neoctl import --follow, and keep it running during the cut-over",
    }
}
