//! Restores a backup into the data directory of a new standalone server.

use std::path::Path;

use neokv_encoding::audit::{Actor, Record};
use neokv_encoding::backup::rows;
use neokv_encoding::catalog::LEVEL;
use neokv_encoding::hlc;
use neokv_engine::staging::Staging;
use neokv_engine::{Durability, Engine, EngineError, Options};
use neokv_redis::node::deployment::establish_restored;

use super::bar::Bar;
use super::catalog::Backup;
use super::location::Location;
use super::workers;
use crate::code::Code;
use crate::error::CliError;
use crate::guard::WriteToken;
use crate::{cluster, environment};

/// Refuses a directory that holds anything but an unfinished restore.
pub(crate) fn check(dir: &Path) -> Result<(), CliError> {
    Staging::check(dir).map_err(|error| failed(dir, error))
}

/// Writes all rows and one Region for them. The directory opens only once all of it is durable.
pub(crate) fn restore(
    dir: &Path,
    (location, backup): (&Location, &Backup),
    bar: &mut Bar<'_>,
    _: &WriteToken,
) -> Result<(), CliError> {
    let failed = |error| failed(dir, error);
    let staging = Staging::begin(dir).map_err(failed)?;
    let engine = Engine::open(&staging.path(), &engine_options()).map_err(failed)?;
    // Files arrive in any order, so rows look like orphans until their metadata is there.
    let held = engine.hold_orphans();
    workers::for_each(&backup.files().collect::<Vec<_>>(), ("restoring", bar), |(), job| {
        let (file, mut batch) = (backup.read_file(location, job)?, engine.log_batch());
        rows::iter(&file.rows).flatten().for_each(|row| batch.put(file.family, row.key, row.value));
        engine.write_log(batch, Durability::Buffered).map_err(failed)
    })?;
    bar.say("flushing");
    let manifest = &backup.manifest;
    let clock = manifest.regions.iter().map(|region| region.clock).fold(0, hlc::merge);
    establish_restored(&engine, manifest.level, clock).map_err(failed)?;
    engine.flush().map_err(failed)?;
    drop(held);
    drop(engine);
    // A standalone server serves only namespace 0.
    let mut catalog = backup.manifest.catalog.clone().unwrap_or_default();
    catalog.retain_namespaces(|namespace| namespace == 0);
    if manifest.level >= LEVEL {
        let actor = Actor { name: cluster::caller(), ..Actor::default() };
        let detail = format!("backup {}", backup.id);
        catalog.audit(Record::new(environment::now_ms(), &actor, "restore finish", &detail));
    }
    if !catalog.is_empty() {
        let written = neokv_redis::catalog::write(&staging.path(), &catalog);
        written.map_err(|error| failed(EngineError::Io { detail: error.to_string() }))?;
    }
    staging.commit().map_err(failed)
}

/// Nothing is read and no client is served, so the caches are small and the disk is not shared.
fn engine_options() -> Options {
    Options {
        block_cache_bytes: 8 << 20,
        memtable_bytes: 24 << 20,
        // Each open file keeps its index in memory.
        max_open_files: Some(64),
        background_bytes_per_second: None,
        statistics: false,
        ..Options::default()
    }
}

fn failed(dir: &Path, error: EngineError) -> CliError {
    let (place, again) = (dir.display().to_string(), "fix the cause, then run the restore again");
    let (code, what, why, hint) = match error {
        EngineError::ForeignDirectory { found, .. } => {
            let hint = "move the directory away, or choose a new one with --dir";
            (&Code::NOT_EMPTY, "the directory is not empty", format!("it contains {found}"), hint)
        }
        EngineError::NoSpace { detail } => {
            (&Code::CANNOT_OPEN, "no space left for the restored store", detail, again)
        }
        other => (&Code::CANNOT_OPEN, "failed to write the store", other.to_string(), again),
    };
    CliError::Transfer { code, what, place, why, hint }
}
