//! `flush` and `compact`: work on the files of one store. No value changes.
//!
//! A running server does the work itself. The directory of a stopped one is opened as by a server,
//! under its lock. Either way it may be interrupted: RocksDB replaces files only when new ones are
//! whole.

use std::path::Path;

use neokv_encoding::family::Family;
use neokv_engine::permissions::{KeepOwner, restrict_umask};
use neokv_engine::{Engine, EngineError, KeyRange, Options};
use neokv_inspect::InspectError;
use neokv_inspect::online::{Maintenance, Session};
use neokv_redis::state::observers::Observers;

use super::{allow, answer, storage};
use crate::args::Globals;
use crate::code::Exit;
use crate::environment::Environment;
use crate::error::CliError;
use crate::guard::{Plan, WriteToken};
use crate::target::About;

pub(super) fn flush(args: &Globals, environment: &mut Environment<'_>) -> Result<Exit, CliError> {
    run(args, "flush all in-memory rows of this store to SST files".into(), &[], environment)
}

pub(super) fn compact(
    args: &Globals,
    family: Option<Family>,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    match family {
        Some(family) => {
            run(args, format!("compact column family {family}"), &[family], environment)
        }
        None => {
            run(args, "compact all column families of this store".into(), &Family::ALL, environment)
        }
    }
}

/// Flushes, compacts these families, and prints all families as they are then.
fn run(
    args: &Globals,
    effect: String,
    families: &[Family],
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    if args.target.replay {
        return Err(CliError::usage(
            "this command cannot be used with --replay",
            "--replay operates on a temporary copy",
            "rerun without --replay",
        ));
    }
    let (session, header) = args
        .target
        .open(About::Store, environment.now_ms)
        .map(|(source, header)| (source.session, header))?;
    let Some(token) = allow(args, &Plan::new(effect), &header, environment)? else {
        return Ok(Exit::Ok);
    };
    environment.progress("flushing");
    let mut families = families
        .iter()
        .inspect(|family| environment.progress(&format!("compacting column family {family}")));
    if let Some(session) = session {
        maintain(&session, Maintenance::Flush)?;
        families.try_for_each(|family| {
            maintain(&session, Maintenance::Compact(*family, KeyRange::all()))
        })?;
    } else {
        let (_owner, engine) = claim(&args.target.dir, &token)?;
        let done = engine.flush().and_then(|()| {
            families.try_for_each(|family| engine.compact(*family, &KeyRange::all()))
        });
        done.map_err(|why| CliError::local("flush or compact the store", why))?;
    }
    environment.progress("");
    answer(args, About::Store, environment, storage::families)
}

/// Has a running server do the work.
fn maintain(session: &Session, work: Maintenance) -> Result<(), InspectError> {
    session.maintain(work).map_err(|error| match error {
        // A call without an answer ends the session. If it still works, the server has answered.
        InspectError::Server { place, why } if session.status(u64::MAX).is_ok() => {
            InspectError::Maintenance { place, why }
        }
        other => other,
    })
}

/// Opens the directory of a stopped store for writing. The caller has seen that it holds one.
pub(super) fn claim(dir: &Path, _: &WriteToken) -> Result<(KeepOwner, Engine), CliError> {
    restrict_umask(dir);
    let owner = KeepOwner::of(dir);
    let opened = Engine::open(dir, &Options::default());
    let observed = opened.and_then(|engine| Observers::of(&engine).map(|_| engine));
    let engine = observed.map_err(|source| match source {
        EngineError::Locked { .. } => in_use(dir),
        source => InspectError::Open { place: dir.display().to_string(), source }.into(),
    })?;
    Ok((owner, engine))
}

/// Why a directory is not written to.
pub(super) fn in_use(dir: &Path) -> CliError {
    let why = format!("a server holds the lock on {}", dir.display());
    CliError::NotAllowed {
        what: "the data directory is in use",
        why,
        hint: "stop that server, then retry",
    }
}
