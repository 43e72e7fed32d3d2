//! Following a store that another process writes to.
//!
//! RocksDB's secondary instance reads each write-ahead log to the end of the file, and later goes
//! on from there. It would pass the zeros that the owner is about to overwrite
//! ([`crate::recovery::padding`]), and miss those writes. So it reads copies of the logs, which end
//! where the records end.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read as _, Seek as _, SeekFrom, Write as _};
use std::path::Path;

use rocksdb::DB;

use super::{Engine, Mode, Parts};
use crate::base::error::{EngineError, Result};
use crate::disk::permissions::create_private_dir;
use crate::recovery::wal::{self, BLOCK, HEADER};
use crate::{disk::marker, engine::orphans, recovery};

/// How often catching up is tried while the owner changes its list of files.
const ATTEMPTS: usize = 20;

impl Engine {
    /// Follows the store of a running process: [`Engine::catch_up`] moves to its newest state.
    /// `scratch` is an existing directory of the tool's own, with room for a copy of the
    /// write-ahead log.
    ///
    /// # Errors
    /// There is no store, it has another format, or its data are damaged.
    pub fn open_secondary(dir: &Path, scratch: &Path) -> Result<Engine> {
        marker::read(dir)?;
        let copies = scratch.join("wal");
        // Copies that an earlier call has left may be those of another store.
        let _none_yet = fs::remove_dir_all(&copies);
        create_private_dir(&copies).map_err(|error| EngineError::from_io(&copies, error))?;
        let mut parts = Parts::for_tool();
        parts.rocksdb_options.set_wal_dir(&copies);
        let engine = parts.open(dir, Mode::Secondary { copies: copies.into() }, None, |parts| {
            let descriptors = orphans::descriptors(&parts.shared, &parts.orphans);
            DB::open_cf_descriptors_as_secondary(&parts.rocksdb_options, dir, scratch, descriptors)
        })?;
        engine.catch_up()?;
        Ok(engine)
    }

    /// Moves a secondary to the newest state of the store that it follows.
    ///
    /// # Errors
    /// The engine is not a secondary, or the files cannot be read.
    pub fn catch_up(&self) -> Result<()> {
        let Mode::Secondary { copies } = &self.0.mode else {
            return Err(EngineError::Invalid {
                detail: "only a secondary instance can catch up with the primary".into(),
            });
        };
        // Two threads would append the same records to a copy.
        let copies = copies.lock();
        for _ in 0..ATTEMPTS {
            let before = recovery::manifest_end(self.dir())?;
            copy_logs(self.dir(), &copies)?;
            self.0.db.raw().try_catch_up_with_primary()?;
            // Otherwise data files may be newer than the copies, and the two are not one state.
            if recovery::manifest_end(self.dir())? == before {
                return Ok(());
            }
        }
        let detail = format!("the files in {} keep changing", self.dir().display());
        Err(EngineError::Busy { detail })
    }
}

/// Brings the copies of the logs in `dir` up to date.
fn copy_logs(dir: &Path, copies: &Path) -> Result<()> {
    // Oldest first, from one listing: a log is complete before the next one exists.
    let logs = recovery::logs(dir)?;
    for (number, copy) in recovery::logs(copies)? {
        if logs.iter().all(|(other, _)| *other != number) {
            fs::remove_file(&copy).map_err(|error| EngineError::from_io(&copy, error))?;
        }
    }
    for (number, log) in logs {
        let copy = copies.join(wal::file_name(number));
        match File::open(&log) {
            Ok(file) => {
                copy_records(file, number, &copy).map_err(|e| EngineError::from_io(&copy, e))?;
            }
            // RocksDB has deleted it meanwhile.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(EngineError::from_io(&log, error)),
        }
    }
    Ok(())
}

/// Appends to a copy the whole fragments that it lacks.
fn copy_records(mut log: File, number: u64, copy: &Path) -> io::Result<()> {
    let mut copy = File::options().append(true).create(true).open(copy)?;
    let mut at = log.seek(SeekFrom::Start(copy.metadata()?.len()))?;
    let mut bytes = Vec::with_capacity(BLOCK);
    loop {
        let rest_of_block = BLOCK as u64 - at % BLOCK as u64;
        bytes.clear();
        let read = (&mut log).take(rest_of_block).read_to_end(&mut bytes)?;
        let (good, rest) = wal::split_good(&bytes, number);
        if (read as u64) < rest_of_block || rest.len() >= HEADER {
            return copy.write_all(good);
        }
        copy.write_all(&bytes)?;
        at += rest_of_block;
    }
}
