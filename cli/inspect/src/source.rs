//! The store that an answer comes from.
//!
//! | state of the directory | opened as | sees |
//! | --- | --- | --- |
//! | no server runs on it: stopped, or killed | read-only | everything up to the last complete write |
//! | it was copied ([`StoreCopy`]) | read-only | what whoever changed the copy has made of it |
//! | a server runs on it | a secondary, with a copy of the write-ahead log in a scratch folder that is removed afterwards | everything in RocksDB up to now |
//! | a server runs on it, and is asked ([`Source::online`]) | not at all | everything that the server has applied |
//!
//! Either way nothing in the directory is created, changed or removed, and the server is not
//! disturbed. The source sees one state of the store: all answers agree.
//!
//! Offline, rows are those in RocksDB. The effects of the last entries are not among them
//! ([`crate::progress`]). A server writes many rows at once as files that RocksDB takes in one
//! after the other; what is read between the first and the last of them is half of a write, and is
//! told as a problem.
//!
//! A tool must not make a store look better than it is. The write-ahead log of a stopped store is
//! checked for damage before anything is reported about it.

use std::collections::BTreeMap;
use std::path::Path;
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use neokv_encoding::family::Family;
use neokv_encoding::identity::Identity;
use neokv_encoding::key;
use neokv_encoding::meta::{self, Name, Stored};
use neokv_encoding::raft::{Entry, Payload};
use neokv_engine::transfer::LivePage;
use neokv_engine::{Direction, Engine, EngineError, KeyRange, recovery};
use tempfile::TempDir;

use crate::backend::{Backend, Rows};
use crate::copy::StoreCopy;
use crate::error::{InspectError, ReadError};
use crate::online::Session;
use crate::progress::{self, Progress};
use crate::records::{self, RegionRecords};
use crate::server::Server;

/// How often opening is tried while a server moves its files.
const ATTEMPTS: usize = 5;
/// Ids of other Regions that an error names.
const NEAREST: usize = 5;
/// How often, and in which intervals, it is looked whether a server has taken its files in.
const LOOKS: usize = 50;
const BETWEEN_LOOKS: Duration = Duration::from_millis(20);

/// An open store.
pub struct Source {
    // Dropped in this order: the store before its scratch folder.
    pub(crate) backend: Box<dyn Backend>,
    _scratch: Option<TempDir>,
    /// The data directory or the address of the server, as it was given.
    pub place: String,
    /// The session in which its server is asked; `None` if its files are read.
    pub session: Option<Session>,
    /// Whether a server runs on it.
    pub server: Server,
    /// Whose directory it is; `None` before the store joined a cluster.
    pub identity: Option<Identity>,
    /// The records of its Regions, by id.
    pub regions: Vec<RegionRecords>,
    /// How far each living Region is, by id.
    pub progress: BTreeMap<u64, Progress>,
    /// When it was opened, in milliseconds since 1970. Keys are expired or not as of this time.
    pub read_at_ms: u64,
    /// What is wrong with the store as a whole.
    pub problems: Vec<String>,
}

impl Source {
    /// Opens the store in `dir` for looking at it. The time comes from the caller.
    ///
    /// # Errors
    /// There is no store, it has another format, or it cannot be read.
    pub fn open(dir: &Path, now_ms: u64) -> Result<Source, InspectError> {
        let failed = |source| InspectError::Open { place: dir.display().to_string(), source };
        let (engine, scratch, server) = open(dir).map_err(failed)?;
        Source::offline(dir, engine, scratch, server, now_ms)
    }

    /// Opens a copy. The answers name the directory that it was made of.
    ///
    /// # Errors
    /// The copy cannot be read.
    pub fn of_copy(copy: StoreCopy, now_ms: u64) -> Result<Source, InspectError> {
        let StoreCopy { scratch, dir } = copy;
        let failed = |source| InspectError::Open { place: dir.display().to_string(), source };
        let engine = Engine::open_read_only(scratch.path()).map_err(failed)?;
        let server = Server { running: false, pid: None };
        Source::offline(&dir, engine, Some(scratch), server, now_ms)
    }

    /// Asks a running server. Earlier sources of the same session then read its newer state too.
    ///
    /// # Errors
    /// The server gives no answer.
    pub fn online(session: &Session, now_ms: u64) -> Result<Source, InspectError> {
        session.release().map_err(|error| error.of("the store", &session.place))?;
        Source::of_cut(session, now_ms)
    }

    /// Asks a running server about the state that [`Session::pause_writes`] has taken.
    ///
    /// # Errors
    /// The server gives no answer.
    pub fn of_cut(session: &Session, now_ms: u64) -> Result<Source, InspectError> {
        let server = Server { running: true, pid: Some(session.status(u64::MAX)?.0.pid) };
        let source =
            Source::read(Box::new(session.clone()), session.place.clone(), server, now_ms)?;
        Ok(Source { session: Some(session.clone()), ..source })
    }

    /// Reads an engine that the caller has open, and does not write to meanwhile.
    ///
    /// # Errors
    /// It cannot be read.
    pub fn of_engine(engine: &Engine, now_ms: u64) -> Result<Source, InspectError> {
        let server = Server { running: false, pid: None };
        Source::read(Box::new(engine.clone()), engine.dir().display().to_string(), server, now_ms)
    }

    /// The engine, if the store's files are read.
    pub fn engine(&self) -> Option<&Engine> {
        self.backend.engine()
    }

    fn offline(
        dir: &Path,
        engine: Engine,
        scratch: Option<TempDir>,
        server: Server,
        now_ms: u64,
    ) -> Result<Source, InspectError> {
        let place = dir.display().to_string();
        let mut problems = Vec::new();
        if !server.running
            && let Err(error) = recovery::check(engine.dir())
        {
            problems.push(format!(
                "the write-ahead log is truncated, so later writes are not shown: {error}"
            ));
        }
        let failed = |source| InspectError::Open { place: place.clone(), source };
        problems.extend(half_written(&engine, server).map_err(failed)?);
        let mut source = Source::read(Box::new(engine), place, server, now_ms)?;
        problems.append(&mut source.problems);
        Ok(Source { _scratch: scratch, problems, ..source })
    }

    fn read(
        backend: Box<dyn Backend>,
        place: String,
        server: Server,
        read_at_ms: u64,
    ) -> Result<Source, InspectError> {
        let failed = |error: ReadError| error.of("the Region records", &place);
        let (records, logs) = match backend.region_rows().map_err(failed)? {
            Some(rows) => (rows.records, rows.logs),
            None => (records::read(&*backend).map_err(failed)?, Vec::new()),
        };
        let (regions, mut problems) = records::decode(&records);
        // An engine does not open with an identity that it cannot read.
        let identity = backend.get(Family::Default, key::IDENTITY).map_err(failed)?;
        let identity = identity.and_then(|record| Identity::decode(&record).ok());
        let (progress, unknown) = progress::read(&*backend, &regions, &logs);
        problems.extend(unknown);
        Ok(Source {
            backend,
            _scratch: None,
            place,
            session: None,
            server,
            identity,
            regions,
            progress,
            read_at_ms,
            problems,
        })
    }

    /// The Region with this id; without an id, the only one that lives here.
    ///
    /// # Errors
    /// There is no such Region, or none was asked for and there are several.
    pub fn region(&self, id: Option<u64>) -> Result<&RegionRecords, InspectError> {
        let living: Vec<&RegionRecords> =
            self.regions.iter().filter(|region| !region.is_tombstone()).collect();
        match (id, living.as_slice()) {
            (None, [only]) => Ok(only),
            (None, [first, _, ..]) => Err(InspectError::SeveralRegions {
                place: self.place.clone(),
                count: living.len(),
                first: first.id,
            }),
            // A store without any Region lacks the first one that a server makes.
            (id, _) => self.named(id.unwrap_or(1)),
        }
    }

    fn named(&self, id: u64) -> Result<&RegionRecords, InspectError> {
        self.regions.iter().find(|region| region.id == id).ok_or_else(|| {
            let mut nearest: Vec<u64> = self.regions.iter().map(|region| region.id).collect();
            nearest.sort_by_key(|other| other.abs_diff(id));
            nearest.truncate(NEAREST);
            InspectError::NoRegion { place: self.place.clone(), id, nearest }
        })
    }

    /// The Region of this store that a slot belongs to.
    #[must_use]
    pub fn region_of(&self, slot: u16) -> Option<&RegionRecords> {
        let owns = |region: &&RegionRecords| {
            let descriptor = region.descriptor().filter(|_| !region.is_tombstone());
            descriptor.is_some_and(|descriptor| descriptor.slots.contains(slot))
        };
        self.regions.iter().find(owns)
    }

    /// Whether this is the directory of a meta server: it has records of the cluster in place of
    /// user keys.
    #[must_use]
    pub fn is_meta_server(&self) -> bool {
        // One that was killed in its first seconds has all records in its log only.
        has_cluster_record(&*self.backend)
            || (self.session.is_none() && self.log_changes_records() == Some(true))
    }

    /// Whether the first command in the log is one of meta servers.
    fn log_changes_records(&self) -> Option<bool> {
        let mut log = self.cursor(Family::RaftLog, KeyRange::all(), Direction::Forward).ok()?;
        loop {
            let entry = Entry::decode(&Bytes::copy_from_slice(log.next().ok()??.1)).ok()?;
            if let Payload::Command { command, .. } = entry.payload {
                return Some(meta::is_command(&command));
            }
        }
    }

    /// The value of a key of a family, as it is stored.
    ///
    /// # Errors
    /// It cannot be read.
    pub fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, InspectError> {
        self.backend.get(family, key).map_err(|error| self.failed(family, error))
    }

    /// The first rows of a range, without those of deleted collections.
    ///
    /// # Errors
    /// They cannot be read.
    pub fn live_rows(&self, family: Family, range: KeyRange) -> Result<LivePage, InspectError> {
        self.backend.live_rows(family, range).map_err(|error| self.failed(family, error))
    }

    /// Walks a range.
    pub(crate) fn cursor(
        &self,
        family: Family,
        range: KeyRange,
        direction: Direction,
    ) -> Result<Box<dyn Rows + '_>, InspectError> {
        self.backend.cursor(family, range, direction).map_err(|error| self.failed(family, error))
    }

    /// The error of a failed read.
    pub(crate) fn failed(&self, family: Family, error: ReadError) -> InspectError {
        error.of(family.name(), &self.place)
    }
}

/// Whether a store has the record that only meta servers keep.
pub(crate) fn has_cluster_record(store: &dyn Backend) -> bool {
    let record = store.get(Family::Metadata, &Name::Cluster.key()).ok().flatten();
    record.is_some_and(|record| Stored::decode(&record).is_ok())
}

/// What to say of rows of which RocksDB may have a part.
fn half_written(engine: &Engine, server: Server) -> Result<Option<String>, EngineError> {
    let is_marked = || engine.get_behind(Family::Default, key::BEHIND).map(|mark| mark.is_some());
    if !server.running {
        return Ok(is_marked()?.then(|| {
            "the server stopped during an SST file ingestion, so the rows shown may reflect a \
             partial write; the server completes the ingestion on restart, and neoctl --replay \
             shows the resulting state"
                .into()
        }));
    }
    // A running server needs a moment.
    for _ in 0..LOOKS {
        if !is_marked()? {
            return Ok(None);
        }
        thread::sleep(BETWEEN_LOOKS);
        engine.catch_up()?;
    }
    Ok(is_marked()?.then(|| {
        "the server is ingesting SST files, so the rows shown may reflect a partial write; try \
         again"
            .into()
    }))
}

/// Opens the engine in the way that fits the directory. A server that starts, stops or moves files
/// meanwhile makes an attempt fail; the next one sees the new state.
fn open(dir: &Path) -> Result<(Engine, Option<TempDir>, Server), EngineError> {
    let mut attempt = 1;
    loop {
        let server = Server::on(dir);
        let opened = if server.running {
            beside(dir)
        } else {
            Engine::open_read_only(dir).map(|engine| (engine, None))
        };
        match opened {
            Ok((engine, scratch)) => return Ok((engine, scratch, server)),
            Err(EngineError::Io { .. } | EngineError::Busy { .. }) if attempt < ATTEMPTS => {
                attempt += 1;
            }
            Err(error) => return Err(error),
        }
    }
}

/// Opens a store that another process writes to.
fn beside(dir: &Path) -> Result<(Engine, Option<TempDir>), EngineError> {
    let io = |error: std::io::Error| EngineError::Io {
        detail: format!("failed to create a temporary directory: {error}"),
    };
    let scratch = tempfile::Builder::new().prefix("neokv-inspect-").tempdir().map_err(io)?;
    let engine = Engine::open_secondary(dir, scratch.path())?;
    Ok((engine, Some(scratch)))
}
