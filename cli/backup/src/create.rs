//! Makes a backup: takes a cut, copies the Regions that have changed, and writes the manifest.

use std::num::NonZeroU64;
use std::time::Duration;

use neokv_encoding::backup::file::DataFile;
use neokv_encoding::backup::proto::{BackupNamespace, BackupRegion, JournalCut, Manifest};
use neokv_encoding::backup::rows;
use neokv_encoding::catalog::{Catalog, LEVEL};
use neokv_encoding::family::Family;
use neokv_encoding::key::slot_bounds;
use neokv_encoding::meta::proto::record::Kind;
use neokv_encoding::meta::{Name, Stored};
use neokv_encoding::slot::{SLOTS, SlotRange};
use neokv_encoding::slot_stats::SlotStats;
use neokv_engine::KeyRange;
use neokv_engine::transfer::Pace;
use neokv_inspect::key_list::Part;
use neokv_inspect::{InspectError, Source};

use crate::archive::Archive;
use crate::boundary::ends_file;
use crate::catalog::{self, Age, Backup, BackupId};
use crate::cut::Cut;
use crate::error::{BackupError, ErrorKind};
use crate::feed::Feed;
use crate::history::{self, Fork};
use crate::location::{Location, MANIFESTS};
use crate::lock::Lock;
use crate::origin;
use crate::progress::{self, Progress};
use crate::segment::Journal;
use crate::snapshot::Snapshot;
use crate::target::Target;
use crate::upload::Uploader;

/// All families are read for so many slots before the next ones, which keeps the progress even.
const STEP_SLOTS: u16 = 128;

/// How many cuts are taken before a failing store ends the backup.
const ATTEMPTS: usize = 3;

/// How a backup is made.
#[derive(Clone, Copy)]
pub struct Options<'a> {
    /// Whether every file is written, also those that the location has.
    pub is_full: bool,
    /// Bytes of rows per second.
    pub rate: Option<NonZeroU64>,
    /// Longest pause of writes, for each attempt to take the cut.
    pub max_pause: Duration,
    /// Addresses of stores, for when no meta server answers.
    pub fallback: &'a [String],
}

/// A new backup.
pub struct Created {
    /// Its id and manifest.
    pub backup: Backup,
    /// Regions that were not read, because an earlier backup has them.
    pub unchanged: usize,
    /// Bytes that were added to the location.
    pub written: u64,
    /// An upper bound of how long writes were paused.
    pub paused: Duration,
    /// What the operator should know about it.
    pub notes: Vec<String>,
}

/// Backs up the cluster or standalone server that `target` names.
pub fn create(
    target: &dyn Target,
    location: &Location,
    options: Options<'_>,
    progress: &mut dyn Progress,
) -> Result<Created, BackupError> {
    let _lock = Lock::shared(location, progress)?;
    let uploader =
        if options.is_full { Uploader::rewriting(location) } else { Uploader::new(location)? };
    let pace = Pace::new(options.rate);
    let mut copier = Copier { uploader, pace, earlier: Vec::new(), unchanged: 0, read: 0 };
    let mut attempt = 1;
    let mut notes = Vec::new();
    let (manifest, catalog, history, snapshot) = loop {
        progress.say("taking a consistent snapshot");
        let archive = Archive::read(location)?;
        let first = || Cut::take_or_fall_back(target, options.max_pause, options.fallback);
        let snapshot = Snapshot::take_with(target, options.max_pause, first)?;
        let catalog = read_catalog(target, &snapshot.cut)?;
        let outline = snapshot.cut.keyspace.read(|parts| outline(target, &snapshot, parts));
        let (history, fork) =
            choose_history(target, (location, &archive), (&snapshot, &outline), &catalog)?;
        if copier.earlier.is_empty() || fork.is_some() {
            copier.earlier = last_regions(location, &archive, (outline.source, history));
        }
        notes.extend(fork);
        match copier.copy(target, outline, &snapshot.cut, progress) {
            // The snapshot was lost with its store. The next cut finds another leader.
            Err(BackupError::Inspect(InspectError::Server { .. }))
                if attempt < ATTEMPTS && snapshot.cut.cluster.is_some() =>
            {
                attempt += 1;
            }
            copied => break (copied?, catalog, history, snapshot),
        }
    };
    notes.extend(snapshot.warning().map(String::from));
    let Cut { keyspace, paused, cached, .. } = snapshot.cut;
    // The stores need not keep their snapshots during the last uploads.
    drop(keyspace);
    for id in cached.iter().flat_map(|cached| &cached.disputed) {
        notes.push(format!("the stores disagree on namespace {id}; check it after a restore"));
    }
    copier.uploader.finish()?;
    let backup = commit(location, (manifest, catalog, history), progress)?;
    let (unchanged, written) = (copier.unchanged, copier.uploader.written);
    Ok(Created { backup, unchanged, written, paused, notes })
}

/// The catalog of the cluster, or of the standalone server.
pub fn read_catalog(target: &dyn Target, cut: &Cut) -> Result<Catalog, BackupError> {
    if let Some(cached) = &cut.cached {
        return Ok(cached.catalog.clone());
    }
    match cut.cluster.as_ref().and_then(|known| known.cluster.as_ref()) {
        Some(cluster) if cluster.level >= LEVEL => target.catalog(cluster.id),
        Some(_) => Ok(Catalog::default()),
        None => cut.keyspace.read(|parts| match parts.first() {
            Some((source, _)) => target.server_catalog(source),
            None => Ok(Catalog::default()),
        }),
    }
}

/// The history under which a snapshot is filed, and a note if that is a new one.
///
/// `archive` is what the location held before the snapshot, so the snapshot must not be behind it.
fn choose_history(
    target: &dyn Target,
    (location, archive): (&Location, &Archive),
    (snapshot, manifest): (&Snapshot, &Manifest),
    catalog: &Catalog,
) -> Result<(u32, Option<String>), BackupError> {
    let history = history::of(manifest.source, catalog);
    // The stores' copies of the catalog may lag without any fork.
    let version = if snapshot.cut.cached.is_some() { u64::MAX } else { catalog.version };
    let age = Age::new(manifest, version, u64::MAX);
    let mut has_forked = archive.newest.get(&history).is_some_and(|newest| newest.age > age);
    let mut compared = None;
    if let Some(clocks) = &snapshot.clocks {
        let (journal, end) = (Journal { history, generation: clocks.generation }, clocks.end());
        has_forked |= archive.written().any(|it| it.journal == journal && it.end > end.position);
        // A backup must not depend on the feed, which a stopped server does not have.
        if snapshot.cut.cached.is_none()
            && let Ok(mut feed) = Feed::open(target)
            && let Ok(contradicts) = history::has_forked(&mut feed, (location, archive), journal)?
        {
            has_forked |= contradicts;
            compared = Some(journal.generation);
        }
    }
    let own = &manifest.origin;
    has_forked |=
        snapshot.cut.cached.is_none() && history::has_missed_backup(own, archive, history, catalog);
    if !has_forked && !history::is_stranger(own, archive, history, compared) {
        return Ok((history, history::news(archive, manifest.source, history)));
    }
    let Fork { history, mut message, recorded } = history::begin(target, manifest.source, history);
    if let Err(error) = recorded {
        let why = error.why();
        message +=
            &format!("; failed to tell the server, so its next backup begins another: {why}");
    }
    Ok((history, Some(message)))
}

/// Writes the manifest, if all its files are there.
fn commit(
    location: &Location,
    (mut manifest, catalog, history): (Manifest, Catalog, u32),
    progress: &mut dyn Progress,
) -> Result<Backup, BackupError> {
    // The first lock may have expired while this process was suspended, and let a prune in.
    let lock = Lock::shared(location, progress)?;
    let id = BackupId::after(&catalog::ids(location)?, &manifest, history);
    let has_catalog = manifest.level >= LEVEL || !catalog.is_empty();
    manifest.catalog = has_catalog.then(|| catalog.for_backup());
    let backup = Backup { id, manifest };
    missing_file(location, &backup)?.map_or(Ok(()), Err)?;
    location.put(&backup.id.path(), backup.manifest.to_file())?;
    // Retries can outlast this lock too. A prune that starts from now on sees the manifest.
    if lock.check().is_err() {
        let _lock = Lock::shared(location, progress)?;
        if let Some(error) = missing_file(location, &backup)? {
            location.delete(MANIFESTS, &[backup.id.to_string()])?;
            return Err(error);
        }
    }
    Ok(backup)
}

/// An error that names the first file that the location lacks.
fn missing_file(location: &Location, backup: &Backup) -> Result<Option<BackupError>, BackupError> {
    let present = Uploader::new(location)?;
    let why = "the file was deleted or changed while the backup was being written";
    let missing = backup.files().find(|(_, file)| !present.has(file));
    // Not the code of a corrupt backup, after which a scheduler does not try again.
    Ok(missing.map(|(_, file)| BackupError::Failed {
        code: ErrorKind::Location,
        what: "failed to complete the backup",
        place: location.place(&catalog::data_path(file)),
        why: why.into(),
        hint: "run the command again; a prune may have run while its lock could not be renewed",
    }))
}

struct Copier<'l> {
    uploader: Uploader<'l>,
    pace: Pace,
    /// Regions of the same source that were copied before: by its last backup, or an attempt.
    earlier: Vec<BackupRegion>,
    unchanged: usize,
    /// Bytes of rows that were read.
    read: u64,
}

impl Copier<'_> {
    fn copy(
        &mut self,
        target: &dyn Target,
        mut manifest: Manifest,
        cut: &Cut,
        progress: &mut dyn Progress,
    ) -> Result<Manifest, BackupError> {
        cut.keyspace.read(|parts| {
            if let Some(cached) = &cut.cached {
                manifest.namespaces.clone_from(&cached.namespaces);
            } else if let Some(known) = &cut.cluster {
                // After the cut, so that every namespace that has rows in it is found.
                manifest.namespaces = namespaces(target, known.leader)?;
            }
            self.unchanged = 0;
            for (region, (source, _)) in manifest.regions.iter_mut().zip(parts) {
                if let Some(same) = self.find_unchanged(region) {
                    *region = same.clone();
                    self.unchanged += 1;
                } else {
                    self.copy_region(source, region, progress)?;
                    self.earlier.push(region.clone());
                }
            }
            Ok(manifest)
        })
    }

    /// Every write advances a Region's clock, so the same clock means the same rows.
    fn find_unchanged(&self, region: &BackupRegion) -> Option<&BackupRegion> {
        let state = |it: &BackupRegion| (it.id, it.start, it.end, it.clock);
        let mut same = self.earlier.iter().filter(|earlier| state(earlier) == state(region));
        same.find(|earlier| earlier.files.iter().all(|file| self.uploader.has(file)))
    }

    fn copy_region(
        &mut self,
        source: &Source,
        region: &mut BackupRegion,
        progress: &mut dyn Progress,
    ) -> Result<(), BackupError> {
        let slots = region.slots();
        let mut open = Family::DATA.map(|family| DataFile { family, rows: Vec::new() });
        for start in (slots.start..slots.end).step_by(STEP_SLOTS.into()) {
            let step = SlotRange { start, end: slots.end.min(start + STEP_SLOTS) };
            for file in &mut open {
                let (first, end) = slot_bounds(step);
                let mut next = Some(first);
                while let Some(from) = next {
                    let page = source.live_rows(file.family, KeyRange::new(from, end.clone()))?;
                    self.append(region, file, &page.rows)?;
                    next = page.next;
                    progress::check(progress)?;
                    progress.show("copying", (start.into(), SLOTS.into()), self.read);
                }
            }
        }
        for file in open.iter().filter(|file| !file.rows.is_empty()) {
            region.files.push(self.uploader.add(file)?);
        }
        Ok(())
    }

    /// Adds rows to the open file of their family. Where files end depends only on the rows, so a
    /// backup that is run again finds the files that it has written already.
    fn append(
        &mut self,
        region: &mut BackupRegion,
        file: &mut DataFile,
        run: &[u8],
    ) -> Result<(), BackupError> {
        let (id, family) = (region.id, file.family);
        let invalid = |why| BackupError::local(format!("decode the {family} of Region {id}"), why);
        for row in rows::iter(run) {
            let row = row.map_err(invalid)?;
            if family == Family::SlotStats {
                let keys = SlotStats::decode(row.value).map_err(invalid)?.keys;
                region.keys = region.keys.saturating_add(keys);
            }
            rows::push(&mut file.rows, row.key, row.value);
            if ends_file(row.key, row.key.len() + row.value.len(), file.rows.len()) {
                region.files.push(self.uploader.add(file)?);
                file.rows = Vec::new();
            }
        }
        self.read += run.len() as u64;
        self.pace.wait_for(run.len() as u64);
        Ok(())
    }
}

/// The manifest of a cut, without files and namespaces.
fn outline(target: &dyn Target, snapshot: &Snapshot, parts: &[Part<'_>]) -> Manifest {
    let Snapshot { cut, clocks, feed_id } = snapshot;
    let identities = || parts.iter().filter_map(|(source, _)| source.identity);
    let region = |(source, slots): &Part<'_>| {
        let records = source.region_of(slots.start);
        let applied = records.filter(|it| it.descriptor().is_some_and(|it| it.slots == *slots));
        let applied = applied.and_then(|records| Some((records.id, records.applied()?.clock)));
        assert!(applied.is_some(), "slots {slots} of the cut are not those of a Region");
        let (id, clock) = applied.unwrap_or_default();
        let (start, end) = (slots.start.into(), slots.end.into());
        BackupRegion { id, start, end, clock, ..BackupRegion::default() }
    };
    let mut manifest = Manifest::default();
    manifest.time_ms = cut.time_ms;
    manifest.source = identities().next().map_or(0, |identity| identity.cluster_id);
    manifest.level =
        identities().map(|it| it.format_version).fold(neokv_encoding::level::BASE, u32::max);
    manifest.regions = parts.iter().map(region).collect();
    manifest.cluster = cut.cluster.as_ref().and_then(|known| known.cluster.clone());
    manifest.database_order = cut.database_order;
    manifest.journal = clocks.as_ref().map(JournalCut::from);
    manifest.last_records = clocks.iter().flat_map(|it| it.checkpoint().ids()).collect();
    manifest.feed_id = feed_id.iter().map(ToString::to_string).collect();
    manifest.origin = origin::of(target, cut.cluster.as_ref());
    manifest
}

/// The Regions in the newest backup of a source's history.
fn last_regions(
    location: &Location,
    archive: &Archive,
    (source, history): (u64, u32),
) -> Vec<BackupRegion> {
    // One that cannot be read only means that everything is copied.
    let last =
        archive.newest.get(&history).and_then(|it| Backup::read(location, it.id.clone()).ok());
    let last = last.map(|backup| backup.manifest).filter(|last| last.source == source);
    last.map(|last| last.regions).unwrap_or_default()
}

/// The meta leader's own records. Unlike its description of the cluster, they have token hashes.
pub(crate) fn meta_records(
    target: &dyn Target,
    leader: u64,
) -> Result<Vec<(Name, Stored)>, BackupError> {
    let failed = |why: &str| InspectError::Server { place: target.place(), why: why.into() };
    let statuses = target.meta_statuses()?;
    let found = statuses.into_iter().find(|(_, it)| it.as_ref().is_ok_and(|it| it.id == leader));
    let (address, _) = found.ok_or_else(|| failed("the meta leader does not respond"))?;
    let source = Source::online(&target.session_at(&address)?, 0)?;
    let records = neokv_inspect::meta::records(&source).filter(|it| it.problems.is_empty());
    Ok(records.ok_or_else(|| failed("failed to read the meta leader's records"))?.records)
}

pub(crate) fn namespaces(
    target: &dyn Target,
    leader: u64,
) -> Result<Vec<BackupNamespace>, BackupError> {
    let found = meta_records(target, leader)?.into_iter().filter_map(|(name, stored)| {
        match (name, stored.record.kind) {
            (Name::Namespace(id), Some(Kind::Namespace(namespace))) => {
                Some(BackupNamespace { id, namespace: Some(namespace) })
            }
            _ => None,
        }
    });
    Ok(found.collect())
}
