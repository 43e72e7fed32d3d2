//! Which backups a location holds, and reading them.

use std::collections::HashSet;
use std::fmt;

use neokv_encoding::DecodeError;
use neokv_encoding::backup::file::DataFile;
use neokv_encoding::backup::proto::{BackupFile, BackupRegion, Manifest};
use neokv_encoding::backup::rows;
use neokv_encoding::catalog::LEVEL;
use neokv_encoding::explain;

use crate::error::{BackupError, ErrorKind};
use crate::location::{DATA, Location, MANIFESTS};
use crate::origin;

/// The largest manifest that is read. It lists about five million files.
const MAX_MANIFEST_BYTES: u64 = 256 << 20;

/// The name of a backup, such as `7-20261226T020000Z-3fa1c2d9`. The number counts backups as they
/// finish. Which has the newer data follows from their [`Age`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BackupId {
    pub(crate) number: u64,
    time: String,
    /// Tells servers apart, and diverged copies of one.
    pub(crate) history: u32,
}

impl BackupId {
    /// The id that follows those of a location.
    pub(crate) fn after(known: &[BackupId], manifest: &Manifest, history: u32) -> BackupId {
        let number = known.last().map_or(1, |last| last.number.saturating_add(1));
        let time = BackupId::time_of(manifest.time_ms);
        BackupId { number, time, history }
    }

    /// These texts sort as the times do.
    fn time_of(time_ms: u64) -> String {
        const SECONDS: usize = "2023-11-14T22:13:20".len();
        let date = explain::utc(time_ms);
        let second = date.and_then(|it| Some(format!("{}Z", it.get(..SECONDS)?)));
        second.unwrap_or_else(|| format!("{time_ms} ms")).replace(['-', ':', ' '], "")
    }

    /// Whether the backup was taken before the second of this Unix time.
    pub(crate) fn is_before(&self, time_ms: u64) -> bool {
        self.time < BackupId::time_of(time_ms)
    }

    pub(crate) fn parse(name: &str) -> Option<BackupId> {
        let (number, rest) = name.split_once('-')?;
        let (time, history) = rest.split_once('-')?;
        let id = BackupId {
            number: number.parse().ok()?,
            time: time.into(),
            history: u32::from_str_radix(history, 16).ok()?,
        };
        let is_plain = time.bytes().all(|it| it.is_ascii_alphanumeric());
        (is_plain && id.to_string() == name).then_some(id)
    }

    pub(crate) fn path(&self) -> String {
        format!("{MANIFESTS}/{self}")
    }
}

impl fmt::Display for BackupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{:08x}", self.number, self.time, self.history)
    }
}

/// The history of a cluster or server that has never forked: the high half of its id.
pub(crate) fn first_history(source: u64) -> u32 {
    let [a, b, c, d, ..] = source.to_be_bytes();
    u32::from_be_bytes([a, b, c, d])
}

/// Orders the backups of one history by their cuts, whenever they finished. The newer is greater.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Age {
    /// The sum of all slots' clocks. Writes raise it, and no split, merge or rewind lowers it.
    writes: u128,
    /// The lowest journal clock, which also moves without writes.
    journal: Option<u64>,
    catalog_version: u64,
    number: u64,
}

impl Age {
    pub(crate) fn new(manifest: &Manifest, catalog_version: u64, number: u64) -> Age {
        let slots = |region: &BackupRegion| u128::from(region.end.saturating_sub(region.start));
        let writes = manifest.regions.iter().map(|it| u128::from(it.clock) * slots(it)).sum();
        let journal = manifest.journal.iter().flat_map(|cut| &cut.clocks).map(|it| it.clock).min();
        Age { writes, journal, catalog_version, number }
    }
}

/// A backup whose manifest was read.
pub struct Backup {
    /// The name of its manifest.
    pub id: BackupId,
    /// What it holds.
    pub manifest: Manifest,
}

impl Backup {
    /// Reads and checks the manifest.
    pub fn read(location: &Location, id: BackupId) -> Result<Backup, BackupError> {
        let path = id.path();
        let bytes = location.get(&path, MAX_MANIFEST_BYTES)?;
        match Manifest::from_file(&bytes.map_err(|why| corrupt(location, &path, why))?) {
            Ok(manifest) => Ok(Backup { id, manifest }),
            Err(error) => Err(newer(location, &path, &error)
                .unwrap_or_else(|| corrupt(location, &path, error.to_string()))),
        }
    }

    pub(crate) fn age(&self) -> Age {
        let version = self.manifest.catalog.as_ref().map_or(0, |catalog| catalog.version);
        Age::new(&self.manifest, version, self.id.number)
    }

    /// Every data file, with its Region.
    pub fn files(&self) -> impl Iterator<Item = (&BackupRegion, &BackupFile)> {
        let regions = self.manifest.regions.iter();
        regions.flat_map(|region| region.files.iter().map(move |file| (region, file)))
    }

    /// Whether it was taken while no meta server answered. Every cluster has a replica count, but
    /// its stores do not know it.
    pub fn is_from_stores(&self) -> bool {
        self.manifest.cluster.as_ref().is_some_and(|cluster| cluster.replicas == 0)
    }

    /// Says so if the source's catalog may be missing. Release 0.1.2 never wrote one, and 0.1.3
    /// left an empty one out, so their manifests cannot be told apart.
    pub fn warning(&self) -> Option<String> {
        (self.manifest.level >= LEVEL && self.manifest.catalog.is_none()).then(|| {
            format!(
                "backup {} was taken by an older neoctl, and has no ACL users, function libraries \
                 or CONFIG SET values; if its source has any, take a new backup with this neoctl, \
                 or set them again after a restore",
                self.id
            )
        })
    }

    /// The number of keys in all Regions.
    pub fn keys(&self) -> u64 {
        self.manifest.regions.iter().map(|region| region.keys).fold(0, u64::saturating_add)
    }

    /// Bytes of its data files, including those that it shares.
    pub fn size(&self) -> u64 {
        self.files().map(|(_, file)| file.size).fold(0, u64::saturating_add)
    }

    /// Reads and checks one of its files. The rows are as they are to be restored: each database
    /// under the index by which clients knew it.
    pub fn read_file(
        &self,
        location: &Location,
        (region, entry): (&BackupRegion, &BackupFile),
    ) -> Result<DataFile, BackupError> {
        let path = data_path(entry);
        let corrupt = |why: String| corrupt(location, &path, why);
        let bytes = location.get(&path, entry.size)?.map_err(corrupt)?;
        let mut file = DataFile::decode(&bytes, entry).map_err(|why| corrupt(why.to_string()))?;
        let (slots, at) = (region.slots(), rows::database_offset(file.family));
        if rows::iter(&file.rows).flatten().any(|it| !slots.contains(it.slot) || it.key.len() <= at)
        {
            return Err(corrupt(format!("it holds rows that are not of Region {}", region.id)));
        }
        let indexes = self.manifest.database_indexes();
        if let Some(indexes) = indexes.filter(|_| self.manifest.database_order != 0) {
            file.rows = renumbered(&file.rows, at, indexes);
        }
        Ok(file)
    }
}

/// The rows, with the database at offset `at` of each key replaced by its index.
fn renumbered(run: &[u8], at: usize, indexes: [u8; 16]) -> Vec<u8> {
    let mut out = Vec::with_capacity(run.len());
    for row in rows::iter(run).flatten() {
        let mut key = row.key.to_vec();
        if let Some(database) = key.get_mut(at) {
            *database = indexes.get(usize::from(*database)).copied().unwrap_or(*database);
        }
        rows::push(&mut out, &key, row.value);
    }
    out
}

/// The name of a data file within its folder.
pub(crate) fn data_name(file: &BackupFile) -> String {
    hex::encode(&file.sha256)
}

pub(crate) fn data_path(file: &BackupFile) -> String {
    format!("{DATA}/{}", data_name(file))
}

/// The backups of a location, by their numbers.
pub fn ids(location: &Location) -> Result<Vec<BackupId>, BackupError> {
    let manifests = location.list(MANIFESTS)?;
    let mut ids: Vec<_> = manifests.iter().filter_map(|it| BackupId::parse(&it.name)).collect();
    ids.sort();
    Ok(ids)
}

/// The backups of a location, with those of each history oldest first. One whose manifest is
/// corrupt stays where its number puts it, so that it is not silently passed over.
pub(crate) fn by_age(location: &Location) -> Result<Vec<BackupId>, BackupError> {
    let mut sorted: Vec<(BackupId, Option<Age>)> = Vec::new();
    for id in ids(location)? {
        let age = match Backup::read(location, id.clone()) {
            Err(error) if error.is_bad_file() => None,
            read => Some(read?.age()),
        };
        let newer = sorted.iter().position(|it| it.0.history == id.history && it.1 > age);
        sorted.insert(age.and(newer).unwrap_or(sorted.len()), (id, age));
    }
    Ok(sorted.into_iter().map(|(id, _)| id).collect())
}

/// The newest backup of each history, newest first. There is at least one.
pub fn newest_of_each(location: &Location) -> Result<Vec<BackupId>, BackupError> {
    let (mut ids, mut seen) = (by_age(location)?, HashSet::new());
    ids.reverse();
    ids.retain(|id| seen.insert(id.history));
    if ids.is_empty() { Err(missing(location, None)) } else { Ok(ids) }
}

/// The backup with this id or number; without one, the newest, if all are of the same source.
pub fn choose(location: &Location, asked: Option<&str>) -> Result<BackupId, BackupError> {
    let Some(asked) = asked else {
        return match &newest_of_each(location)?[..] {
            [only] => Ok(only.clone()),
            several => {
                let ids: Vec<String> = several.iter().map(|id| with_origin(location, id)).collect();
                let why = format!(
                    "the location holds backups of {} servers or clusters, counting diverged \
                     copies of one; their newest are {}",
                    ids.len(),
                    ids.join(", ")
                );
                let hint = "choose one with --backup ID; see neoctl backup list LOCATION";
                Err(BackupError::usage("the backup is ambiguous", why, hint))
            }
        };
    };
    let ids = ids(location)?;
    let is_asked = |id: &&BackupId| id.to_string() == asked || asked.parse() == Ok(id.number);
    match ids.iter().filter(is_asked).collect::<Vec<_>>()[..] {
        [] => Err(missing(location, ids.last())),
        [only] => Ok(only.clone()),
        ref several => {
            let why = format!("{} backups have the number {asked}", several.len());
            Err(BackupError::usage("the backup is ambiguous", why, "use its full id"))
        }
    }
}

/// An id, and where its backup was taken if that is known.
fn with_origin(location: &Location, id: &BackupId) -> String {
    match Backup::read(location, id.clone()).map(|backup| backup.manifest.origin) {
        Ok(origin) if !origin.is_empty() => format!("{id} (from {})", origin.escape_debug()),
        _ => id.to_string(),
    }
}

/// Says so if another backup of the same history came from elsewhere. That is a new container as a
/// rule, but a snapshot of its volume looks the same until the original is backed up again.
pub fn origin_warning(location: &Location, backup: &Backup) -> Option<String> {
    let own = Some(&backup.manifest.origin).filter(|origin| !origin.is_empty())?;
    let ids = ids(location).ok()?.into_iter().rev().filter(|id| id.history == backup.id.history);
    let mut others = ids.flat_map(|id| Backup::read(location, id));
    let other = others.find(|it| !origin::may_be_same(own, &it.manifest.origin))?;
    let [this, that] = [backup, &other].map(|it| it.manifest.origin.escape_debug());
    Some(format!(
        "backup {} is from {this}, but {} from {that}; check that one is not of a clone",
        backup.id, other.id
    ))
}

pub(crate) fn missing(location: &Location, newest: Option<&BackupId>) -> BackupError {
    let why = match newest {
        Some(newest) => format!("no backup has that id or number; the newest is {newest}"),
        None => "the location holds no complete backup".into(),
    };
    let (code, what) = (ErrorKind::Missing, "there is no such backup");
    let hint = "neoctl backup list LOCATION";
    BackupError::Failed { code, what, place: location.name.clone(), why, hint }
}

/// The error for a file that cannot be decoded, if that is because a newer release wrote it.
pub(crate) fn newer(location: &Location, path: &str, error: &DecodeError) -> Option<BackupError> {
    matches!(error, DecodeError::Unknown { .. }).then(|| BackupError::Failed {
        code: ErrorKind::NewerBackup,
        what: "the backup is in a format that this release does not know",
        place: location.place(path),
        why: error.to_string(),
        hint: "use the neoctl of the release that wrote it, or a later one",
    })
}

pub(crate) fn corrupt(location: &Location, path: &str, why: String) -> BackupError {
    let hint = "use another backup with --backup ID, and take the next one with --full";
    let (code, what) = (ErrorKind::BadBackup, "the backup is corrupt or incomplete");
    BackupError::Failed { code, what, place: location.place(path), why, hint }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_ordered_by_number_whatever_the_clock_says() {
        let at = |time_ms| {
            let mut manifest = Manifest::default();
            manifest.time_ms = time_ms;
            manifest
        };
        let ninth = BackupId::parse("9-20231114T221320Z-000000ab").unwrap();
        let next = BackupId::after(std::slice::from_ref(&ninth), &at(1_600_000_000_000), 0xab);
        assert_eq!(next.to_string(), "10-20200913T122640Z-000000ab");
        assert!(ninth < next);
        for other in ["notes.txt", "09-x-000000ab", "9-x-000000ab.bak", "9-x-000000ab copy"] {
            assert_eq!(BackupId::parse(other), None, "{other}");
        }
    }
}
