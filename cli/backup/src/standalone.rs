//! Restores a backup into the data directory of a new standalone server.

use std::path::Path;

use neokv_encoding::audit::{Actor, Record};
use neokv_encoding::backup::rows;
use neokv_encoding::catalog::LEVEL;
use neokv_encoding::hlc;
use neokv_engine::permissions::KeepOwner;
use neokv_engine::staging::Staging;
use neokv_engine::{Durability, Engine, EngineError, Options};
use neokv_redis::access::schema::{TokenSum, add_default_password};
use neokv_redis::node::establish_restored;
use neokv_redis::server::tools::Offline;

use crate::catalog::Backup;
use crate::error::{BackupError, ErrorKind};
use crate::location::Location;
use crate::now_ms;
use crate::progress::Progress;
use crate::replay::Replay;
use crate::target::WritePermit;
use crate::{preflight, workers};

/// Refuses a directory that holds anything but an unfinished restore.
pub fn check(dir: &Path) -> Result<(), BackupError> {
    Staging::check(dir).map_err(|error| failed(dir, error))
}

/// Writes all rows and one Region for them. The directory opens only once all of it is durable.
/// `caller` is recorded in the audit trail.
pub fn restore(
    dir: &Path,
    (location, backup, replay): (&Location, &Backup, Option<&Replay>),
    caller: String,
    progress: &mut dyn Progress,
    _: &dyn WritePermit,
) -> Result<(), BackupError> {
    let failed = |error| failed(dir, error);
    let _owner = KeepOwner::of(dir);
    let staging = Staging::begin(dir).map_err(failed)?;
    let engine = Engine::open(&staging.path(), &engine_options()).map_err(failed)?;
    // Files arrive in any order, so rows look like orphans until their metadata is there.
    let held = engine.hold_orphans();
    workers::for_each(&backup.files().collect::<Vec<_>>(), ("restoring", progress), |(), job| {
        let (file, mut batch) = (backup.read_file(location, job)?, engine.log_batch());
        rows::iter(&file.rows).flatten().for_each(|row| batch.put(file.family, row.key, row.value));
        engine.write_log(batch, Durability::Buffered).map_err(failed)
    })?;
    let manifest = &backup.manifest;
    let mut clock = manifest.regions.iter().map(|region| region.clock).fold(0, hlc::merge);
    if let Some(replay) = replay {
        let misfit = |why| BackupError::local("replay the changes", why);
        let mut region =
            Offline { engine: &engine, level: manifest.level, clock, now_ms: now_ms() };
        replay.for_each_batch(location, progress, |batch| region.replay(batch).map_err(misfit))?;
        clock = region.finish().map_err(misfit)?;
    }
    progress.say("flushing");
    establish_restored(&engine, manifest.level, clock).map_err(failed)?;
    engine.flush().map_err(failed)?;
    drop(held);
    drop(engine);
    // A standalone server serves only namespace 0.
    let mut catalog = backup.manifest.catalog.clone().unwrap_or_default();
    catalog.retain_namespaces(|namespace| namespace == 0);
    let default = manifest.namespaces.iter().find(|it| it.id == 0);
    let token = default.and_then(|it| it.namespace.as_ref()).map(|it| &it.token_sha256[..]);
    if let Some(token) = token.filter(|token| !token.is_empty()) {
        // A hash of another length admits nobody, as in the cluster.
        add_default_password(&mut catalog, TokenSum::try_from(token).unwrap_or_default());
    }
    if manifest.level >= LEVEL {
        let actor = Actor { name: caller, ..Actor::default() };
        let detail = format!("backup {}", preflight::name(backup, replay));
        catalog.audit(Record::new(now_ms(), &actor, "restore finish", &detail));
    }
    if !catalog.is_empty() {
        let written = neokv_redis::catalog::write(&staging.path(), &catalog);
        written.map_err(|error| failed(EngineError::Io { detail: error.to_string() }))?;
    }
    staging.commit().map_err(failed)
}

/// Little is read and no client is served, so the caches are small and the disk is not shared.
fn engine_options() -> Options {
    Options {
        block_cache_bytes: 8 << 20,
        memtable_bytes: 24 << 20,
        dirty_bytes: 32 << 20,
        row_bytes: 48 << 20,
        // Each open file keeps its index in memory.
        max_open_files: Some(64),
        background_bytes_per_second: None,
        statistics: false,
        ..Options::default()
    }
}

fn failed(dir: &Path, error: EngineError) -> BackupError {
    let (place, again) = (dir.display().to_string(), "fix the cause, then run the restore again");
    let (code, what, why, hint) = match error {
        EngineError::ForeignDirectory { found, .. } => {
            let hint = "move the directory away, or choose a new one with --dir";
            (
                ErrorKind::NotEmpty,
                "the directory is not empty",
                format!("it contains {found}"),
                hint,
            )
        }
        EngineError::NoSpace { detail } => {
            (ErrorKind::CannotOpen, "no space left for the restored store", detail, again)
        }
        other => (ErrorKind::CannotOpen, "failed to write the store", other.to_string(), again),
    };
    BackupError::Failed { code, what, place, why, hint }
}
