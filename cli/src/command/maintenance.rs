//! `flush` and `compact`: work on the files of one store. No value changes.
//!
//! A running server does the work itself. The directory of a stopped one is opened as by a server,
//! under its lock. Either way it may be interrupted: RocksDB replaces files only when new ones are
//! whole.

use std::path::Path;

use neokv_encoding::family::Family;
use neokv_engine::permissions::{KeepOwner, restrict_umask};
use neokv_engine::{Engine, EngineError, KeyRange, Options, identity};
use neokv_inspect::online::{Maintenance, Session};
use neokv_inspect::storage::storage;
use neokv_inspect::{InspectError, Source};
use neokv_redis::state::observers::Observers;
use serde::Serialize;

use super::levels::{Merge, merges};
use super::storage::{FamilyRow, families as family_rows};
use super::{allow, answer};
use crate::args::Globals;
use crate::code::Exit;
use crate::environment::Environment;
use crate::error::CliError;
use crate::guard::{Plan, WriteToken};
use crate::output::Answer;
use crate::output::listing::{self, Listed as _, Listing};
use crate::output::table::Page;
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

/// All families as they are after a compaction, and what it has done.
#[derive(Serialize)]
struct Compacted {
    #[serde(flatten)]
    families: Listing<FamilyRow>,
    merged: Vec<Merge>,
}

impl Answer for Compacted {
    const SCHEMA: &'static str = FamilyRow::SCHEMA;
    const ROWS: Option<&'static str> = Some("rows");

    fn page(&self, page: &mut Page) {
        listing::table(&self.merged, page);
        page.blank();
        self.families.page(page);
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
    let now_ms = environment.now_ms;
    let mut each = families
        .iter()
        .inspect(|family| environment.progress(&format!("compacting column family {family}")));
    let flushed = if let Some(session) = session {
        maintain(&session, Maintenance::Flush)?;
        // The source is dropped at once, because its snapshot would keep old rows alive.
        let flushed = storage(&Source::online(&session, now_ms)?)?.files;
        each.try_for_each(|it| maintain(&session, Maintenance::Compact(*it, KeyRange::all())))?;
        flushed
    } else {
        let failed = |why| CliError::local("flush or compact the store", why);
        let (_owner, engine) = claim(&args.target.dir, &token)?;
        let flushed = engine.flush().and_then(|()| engine.sst_files()).map_err(failed)?;
        each.try_for_each(|it| engine.compact(*it, &KeyRange::all())).map_err(failed)?;
        flushed
    };
    environment.progress("");
    if families.is_empty() {
        return answer(args, About::Store, environment, family_rows);
    }
    answer(args, About::Store, environment, |source| {
        let merged = merges(families, &flushed, &storage(source)?.files);
        Ok(Compacted { families: family_rows(source)?, merged })
    })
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
    // Only a server's directory has an identity. Another program's rows may look like orphans.
    if identity::read(&engine).is_ok_and(|found| found.is_some()) {
        engine.collect_orphans();
    }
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
