//! `import --cut-over`: comparing both sides while `import --follow` runs, and ending that import.
//!
//! ```text
//! watch the source's writes ──────────────────────────────────────────►
//!   compare all keys ─► compare those written since, in ever shorter rounds
//!     ─► pause ─► last round ─► fence the source ─► end the import ─► unpause
//! ```
//!
//! A key is compared only after the target has applied its latest known write. If it is not written
//! again, the result therefore stands, and the pause has to cover only the keys of the last round.
//!
//! A busy source writes keys faster than they can be compared, so the rounds get no shorter. Later
//! rounds then compare only the keys that have not yet been seen equal, and the result says which
//! writes were applied but not compared.
//!
//! The fence makes the source refuse writes. Without it, the paused ones would be acknowledged
//! after the pause, and never reach the target.

pub(crate) mod compare;
pub(crate) mod digest;
mod pages;
mod source;
mod watch;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use bytes::Bytes;
use neokv_resp::client::Value;

pub use self::compare::Difference;
use self::compare::Sides;
use self::source::{Master, Request, Source, failed};
use self::watch::Watcher;
use crate::error::{ErrorKind, MigrateError};
use crate::listing::Lister;
use crate::live::Live;
use crate::options::Options;
use crate::preflight::Preflight;
use crate::sender::{Sender, Stores};
use crate::status::{Progress, Status};
use crate::{fence, follow};

/// The comparison stops once it has found this many differences.
pub const MAX_DIFFERENCES: usize = 100;
/// Keys that are compared at once.
const BATCH_KEYS: usize = 1024;
/// The scan is interrupted for a round at this much memory for written or suspect keys.
const ROUND_BYTES: usize = watch::MAX_BYTES / 4;
/// What a suspect takes besides its name.
const SUSPECT_BYTES: usize = 96;
/// Maximum rounds that are too long for the pause, and no shorter than the one before.
const MAX_SLOW_ROUNDS: u32 = 10;
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A database of the source, and a name.
pub type Key = (u64, Vec<u8>);

/// What the comparison has found.
pub struct Outcome {
    /// Whether the application must now use the target.
    pub is_cut_over: bool,
    /// Keys of the source that the scan has compared.
    pub keys: u64,
    /// The length of the pause and the keys compared in it, if the source was paused.
    pub pause: Option<(Duration, usize)>,
    /// For how long before the end writes were applied but not compared.
    pub uncompared: Option<Duration>,
    /// Whether the source is fenced.
    pub source_refuses_writes: bool,
    /// Keys that differed, but were being written.
    pub undecided: usize,
    /// The keys and libraries that differ.
    pub differences: BTreeMap<Key, Difference>,
}

struct Comparison<'a, 's> {
    live: &'a Live,
    stores: &'a Stores,
    sides: Sides<'a>,
    /// One for each master.
    watchers: Vec<Watcher>,
    status: Status<'s>,
    timeout: Duration,
    /// Keys that differed when they were last compared, perhaps because of a concurrent write.
    suspects: BTreeSet<Key>,
    suspect_bytes: usize,
    differences: BTreeMap<Key, Difference>,
    /// All databases in which the source was seen to have keys.
    databases: BTreeSet<u64>,
    keys: u64,
    /// When the last round that compared all written keys began, if later ones do not.
    uncompared_since: Option<Instant>,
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
    let (source, target) = (Source::open(live)?, Sender::new(stores));
    let mut comparison = Comparison {
        live,
        stores,
        sides: Sides { source, target, options, place: &place },
        watchers: Vec::new(),
        status: Status::new(progress),
        timeout: lister.timeout,
        suspects: BTreeSet::new(),
        suspect_bytes: 0,
        differences: BTreeMap::new(),
        databases: BTreeSet::new(),
        keys: 0,
        uncompared_since: None,
        deadline: None,
    };
    let pause = comparison.run(lister)?;
    Ok(comparison.outcome(pause))
}

impl Comparison<'_, '_> {
    /// Returns the length of the pause and the keys compared in it, if it came to that.
    fn run(&mut self, lister: &mut Lister) -> Result<Option<(Duration, usize)>, MigrateError> {
        let options = self.sides.options;
        // Without an import there is no backlog either, and PSYNC would make the source fork.
        self.check_import()?;
        let sides = (self.live, self.stores);
        let preflight = Preflight::new(sides, options, &lister.survey()?)?;
        preflight.enforce()?.into_iter().for_each(|warning| self.status.warn(warning));
        let limit = watch::MAX_BYTES / self.sides.source.masters.len().max(1);
        for master in &mut self.sides.source.masters {
            if !options.is_dry_run && !options.keep_source_writable {
                master.prepare_fence()?;
            }
            let connection = self.live.connect(&master.address)?;
            self.watchers.push(Watcher::start(master, connection, limit)?);
        }
        self.round()?;
        self.scan_source()?;
        self.scan_target(lister)?;
        self.compare_libraries()?;
        self.settle()?;
        if options.is_dry_run || !self.differences.is_empty() {
            return Ok(None);
        }
        // The target may have split during the scan.
        let preflight = Preflight::new(sides, options, &lister.survey()?)?;
        self.converge()?;
        if !self.differences.is_empty() {
            return Ok(None);
        }
        self.sides.source.check_slots(self.live)?;
        let start = Instant::now();
        self.deadline = Some(start + options.max_pause);
        let switched = self.switch(&preflight);
        // The pause ends by itself if this fails.
        self.sides.source.masters.iter_mut().for_each(|master| drop(master.unpause()));
        Ok(Some((start.elapsed(), switched?)))
    }

    /// Fails unless an import follows the same databases. Completes a cut-over that was
    /// interrupted while it ended the import.
    fn check_import(&mut self) -> Result<(), MigrateError> {
        let (options, positions) = (self.sides.options, follow::positions(self.stores)?);
        let masters = &self.sides.source.masters;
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
            }
            return Err(fence::already_cut_over(self.sides.place));
        }
        let layout = follow::layout(options, &self.live.masters()?);
        if positions.iter().any(|position| position.layout != layout) {
            let hint = "give the cut-over the same --database, --into-database and database in \
                        the URL as --follow";
            return Err(MigrateError::usage(
                "the import follows other databases",
                self.sides.place,
                hint,
            ));
        }
        for Master { address, .. } in masters.iter().filter(|it| it.was_fenced) {
            self.status.note(&format!(
                "{address} refuses writes since an earlier cut-over; if this one fails, lift that \
                 with CONFIG SET min-replicas-to-write 0"
            ));
        }
        Ok(())
    }

    fn is_selected(&self, database: u64) -> bool {
        self.sides.options.database.is_none_or(|selected| selected == database)
    }

    fn scan_source(&mut self) -> Result<(), MigrateError> {
        let selected = self.databases.iter().copied().filter(|it| self.is_selected(*it));
        for database in selected.collect::<Vec<u64>>() {
            for index in 0..self.sides.source.masters.len() {
                let mut cursor = "0".to_owned();
                while let Some(master) = self.sides.source.masters.get_mut(index) {
                    let names;
                    (cursor, names) = master.scan(database, &cursor)?;
                    let names: Vec<&[u8]> = names.iter().map(Bytes::as_ref).collect();
                    for (name, _) in self.sides.compare(database, &names)? {
                        self.suspect((database, name.to_vec()));
                    }
                    self.keys = self.keys.saturating_add(names.len() as u64);
                    self.status.show(|| format!("comparing: {} keys", self.keys));
                    if !self.goes_on()? || cursor == "0" {
                        break;
                    }
                }
            }
        }
        Ok(())
    }

    /// Finds the keys that only the target has.
    fn scan_target(&mut self, lister: &mut Lister) -> Result<(), MigrateError> {
        let (options, mut listed) = (self.sides.options, 0_usize);
        let databases = options.database.map_or_else(|| lister.databases(), |it| Ok([it].into()));
        for database in databases? {
            for mut scan in lister.scans(options.into_database.unwrap_or(database))? {
                while self.goes_on()?
                    && let Some(mut names) = scan.next()?
                {
                    names.retain(|name| !name.starts_with(follow::KEY_PREFIX.as_bytes()));
                    let exists = names.iter().map(|name| Request::new("EXISTS", name, &[]));
                    let found = self.sides.source.read(database, &exists.collect::<Vec<_>>())?;
                    for (name, _) in names.iter().zip(found).filter(|it| it.1 != Value::Integer(1))
                    {
                        self.suspect((database, name.to_vec()));
                    }
                    listed = listed.saturating_add(names.len());
                    self.status.show(|| format!("listing the target: {listed} keys"));
                }
            }
        }
        Ok(())
    }

    fn compare_libraries(&mut self) -> Result<(), MigrateError> {
        let names = self.sides.compare_libraries()?.into_iter();
        self.differences.extend(names.map(|name| ((0, name.into_bytes()), Difference::Library)));
        Ok(())
    }

    fn suspect(&mut self, key: Key) {
        self.suspect_bytes = self.suspect_bytes.saturating_add(SUSPECT_BYTES + key.1.len());
        self.suspects.insert(key);
    }

    /// Keeps the memory of a scan bounded. Returns whether more differences are wanted.
    fn goes_on(&mut self) -> Result<bool, MigrateError> {
        let limit = ROUND_BYTES / self.watchers.len().max(1);
        if self.suspect_bytes > ROUND_BYTES || self.watchers.iter().any(|it| it.bytes() > limit) {
            self.round()?;
        }
        Ok(self.differences.len() < MAX_DIFFERENCES)
    }

    /// Decides about the suspects of the scan, and about the keys written during it.
    fn settle(&mut self) -> Result<(), MigrateError> {
        self.round()?;
        self.round().map(drop)
    }

    /// Runs rounds until one is short enough for the pause, and another would gain little.
    fn converge(&mut self) -> Result<(), MigrateError> {
        let (limit, mut previous, mut slow) = (self.sides.options.max_pause, Duration::MAX, 0);
        while self.differences.is_empty() {
            let start = Instant::now();
            let keys = self.round()?;
            let took = start.elapsed();
            let is_shorter = took < std::mem::replace(&mut previous, took) / 5 * 4;
            if took <= limit / 10 || (took <= limit / 2 && !is_shorter) {
                break;
            }
            if !is_shorter && self.uncompared_since.is_none() {
                self.uncompared_since = Some(start);
            }
            slow += u32::from(!is_shorter);
            if slow >= MAX_SLOW_ROUNDS {
                let why = format!(
                    "catching up and comparing the {keys} keys written last takes {took:.1?}, \
                     which is more than half of --max-pause; the source was not paused"
                );
                return Err(self.too_slow(why));
            }
        }
        Ok(())
    }

    /// Waits until the target has all writes so far, and compares their keys. Returns how many.
    fn round(&mut self) -> Result<usize, MigrateError> {
        let (mut written, offsets) = self.written()?;
        self.wait_for_target(&offsets)?;
        if self.uncompared_since.is_some() {
            written.retain(|key| self.suspects.contains(key));
        }
        let mut unwritten = std::mem::take(&mut self.suspects);
        unwritten.retain(|key| !written.contains(key));
        self.suspect_bytes = 0;
        // These differed although no write was on its way. Only expiry can have changed that.
        let differing = self.compare(&unwritten)?;
        let room = MAX_DIFFERENCES.saturating_sub(self.differences.len());
        self.differences.extend(differing.into_iter().take(room));
        self.compare(&written)?.into_iter().for_each(|(key, _)| self.suspect(key));
        Ok(written.len())
    }

    /// The keys written since the last call, and the offset of each master that they reach.
    fn written(&mut self) -> Result<(BTreeSet<Key>, Vec<u64>), MigrateError> {
        let (mut taken, mut offsets) = (Vec::new(), Vec::new());
        for (master, watcher) in self.sides.source.masters.iter_mut().zip(&self.watchers) {
            let (keys, offset) = watcher.take(master.offset()?)?;
            taken.push(keys);
            offsets.push(offset);
        }
        self.databases.extend(self.sides.source.databases()?);
        let mut written = BTreeSet::new();
        for (database, name) in taken.into_iter().flatten() {
            let unknown = self.databases.iter().copied().filter(|_| database.is_none());
            let databases = unknown.chain(database).filter(|it| self.is_selected(*it));
            written.extend(databases.map(|database| (database, name.clone())));
        }
        Ok((written, offsets))
    }

    fn compare(&mut self, keys: &BTreeSet<Key>) -> Result<Vec<(Key, Difference)>, MigrateError> {
        let (keys, mut differing) = (keys.iter().collect::<Vec<&Key>>(), Vec::new());
        let batches = keys.chunk_by(|a, b| a.0 == b.0).flat_map(|keys| keys.chunks(BATCH_KEYS));
        for batch in batches {
            self.check_deadline()?;
            self.status.show(|| format!("comparing {} keys that were written", keys.len()));
            let database = batch.first().map_or(0, |key| key.0);
            let names: Vec<&[u8]> = batch.iter().map(|key| key.1.as_slice()).collect();
            let found = self.sides.compare(database, &names)?.into_iter();
            differing.extend(found.map(|(name, how)| ((database, name.to_vec()), how)));
        }
        Ok(differing)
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
        self.sides.source.masters.iter().map(offset).collect()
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
                return Err(not_following(self.sides.place, &why));
            }
            self.status.show(|| format!("waiting for the import: {lag} bytes behind"));
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Everything during the pause. Returns how many keys it has compared. Unless it succeeds
    /// without a difference, the source keeps taking writes.
    fn switch(&mut self, preflight: &Preflight<'_>) -> Result<usize, MigrateError> {
        let limit = self.sides.options.max_pause;
        self.sides.source.masters.iter_mut().try_for_each(|master| master.pause(limit))?;
        let keys = self.round()?;
        if !self.suspects.is_empty() {
            self.round()?;
        }
        self.compare_libraries()?;
        preflight.check_spans()?;
        self.check_deadline()?;
        if !self.differences.is_empty() {
            return Ok(keys);
        }
        // The fence stays even if the import fails to end: it may have stopped copying.
        let Err(error) = self.fence() else { return self.finish().map(|()| keys) };
        for master in &mut self.sides.source.masters {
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
        self.sides.source.masters.iter_mut().try_for_each(Master::fence)?;
        // The clock cannot tell whether the pause has lasted: another client may have ended it.
        if !self.written()?.0.is_empty() || !self.suspects.is_empty() {
            return Err(failed(self.sides.place, "the source took writes during the pause"));
        }
        self.sides.source.check_slots(self.live)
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
            place: self.sides.place.to_owned(),
            why,
            hint: "keep the application on the source; try at a quieter time, or raise --max-pause",
        }
    }

    fn outcome(self, pause: Option<(Duration, usize)>) -> Outcome {
        let is_cut_over = pause.is_some() && self.differences.is_empty();
        let was_fenced = self.sides.source.masters.iter().any(|it| it.was_fenced);
        Outcome {
            is_cut_over,
            keys: self.keys,
            pause,
            uncompared: self.uncompared_since.map(|it| it.elapsed()),
            source_refuses_writes: was_fenced
                || (is_cut_over && !self.sides.options.keep_source_writable),
            undecided: self.suspects.len(),
            differences: self.differences,
        }
    }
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
