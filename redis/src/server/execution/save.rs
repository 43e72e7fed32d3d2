//! SAVE and BGSAVE: the file that SYNC sends, written to `dump.rdb` in the data directory.
//!
//! It is a copy for backup scripts, and the server never loads it. It is written aside, synced and
//! renamed, so `dump.rdb` is always whole. Clients' writes need the disk more: a save fails rather
//! than come near the reserve.

use std::fs::{self, File};
use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, UNIX_EPOCH};

use neokv_encoding::family::Family;
use neokv_engine::{Engine, KeyRange};
use neokv_resp::Reply;
use tokio::task::JoinHandle;

use super::last_save::{self, FILE};
use super::sync::{Contents, UNRESOLVED};
use crate::access::schema::{LOADING, OPEN_NAMESPACE};
use crate::command::admin::Shutdown;
use crate::command::declare::Role;
use crate::command::save::NOT_WHOLE;
use crate::command::{Args, Command, CommandResult, args};
use crate::error::CommandError;
use crate::keyspace::export::Export;
use crate::process::clock;
use crate::server::connection::link::{CloseReason, Link};
use crate::server::{Context, report};
use crate::state::services::Services;

const UNFINISHED_FILE: &str = "dump.rdb.new";

const IN_PROGRESS: &str = "ERR Background save already in progress";

/// The least space that a save leaves above the reserve.
const MIN_HEADROOM: u64 = 16 << 20;

/// The most bytes that are written after one look at the free space.
const CHUNK_BYTES: usize = 1 << 20;

/// The file is synced after this many bytes, so that no sync of the log waits behind all of it.
const SYNC_BYTES: usize = 16 << 20;

/// Runs SAVE or BGSAVE. Unless it `may_block`, it is part of a transaction.
pub(crate) async fn run(
    link: &Link,
    (command, args): (&Command, &Args),
    may_block: bool,
) -> Result<CommandResult, CloseReason> {
    let is_background = command.is(Role::InBackground);
    // SCHEDULE asks to wait for a rewrite of the AOF, and there is never one.
    let saving = match args::rest(args, 1) {
        [word] if !args::is(word, "schedule") => Err(CommandError::Syntax),
        [] | [_] => start(&link.context, is_background).await,
        _ => Err(CommandError::Syntax),
    };
    Ok(match saving {
        Ok(_) if is_background && may_block => Ok(Reply::simple("Background saving started")),
        Ok(_) if is_background => Ok(Reply::simple("Background saving scheduled")),
        Ok(saving) => {
            // The contents are fixed, so SWAPDB may run again.
            link.client.end_work();
            let outcome = link.while_open(saving).await?.map_err(|_| CloseReason::Panicked)?;
            link.begin_work().await;
            outcome
        }
        Err(error) => Err(error),
    })
}

/// Saves for SHUTDOWN SAVE, also if its client leaves. After an error the node goes on, as Redis
/// does: a script would take the previous file for the new one.
pub(crate) async fn before_shutdown(link: &Link, args: &Args) -> Result<(), CommandError> {
    let (options, saves) = (Shutdown::parse(args)?, &link.context.services.admin.saves);
    if !options.saves || !link.context.store.config().stands_alone {
        return Ok(());
    }
    let saved = if options.is_forced { Ok(()) } else { save_in_turn(link).await };
    // Clients may write until the node has stopped serving. A signal may have stopped it already.
    if saved.is_ok() || saves.is_cancelled.load(Ordering::Relaxed) {
        saves.is_due_at_stop.store(true, Ordering::Relaxed);
    }
    saved
}

/// Saves after any save in progress. SWAPDB may run during both waits.
async fn save_in_turn(link: &Link) -> Result<(), CommandError> {
    let saves = &link.context.services.admin.saves;
    while saves.status().running_since.is_some() {
        link.client.end_work();
        saves.idle().await;
        link.begin_work().await;
    }
    let saving = start(&link.context, false).await?;
    link.client.end_work();
    let saved = saving.await;
    link.begin_work().await;
    saved.map_err(|error| failed(error.into()))?.map(drop)
}

/// At a start: removes what a killed save has left, and finds the time for LASTSAVE.
pub(crate) fn recover(context: &Context) {
    let dir = context.engine.dir();
    let _usually_missing = fs::remove_file(dir.join(UNFINISHED_FILE));
    // Raising the format level has touched the marker, which the record describes too.
    last_save::adopt(&context.services, dir);
    // If a restart changed LASTSAVE, a script that polls it would take the old file for a new one.
    let modified = dir.join(FILE).metadata().and_then(|file| file.modified()).ok();
    let time = modified.and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    context.services.admin.saves.set_saved_at(time.unwrap_or_else(clock::since_epoch).as_secs());
}

/// At a stop, after the last client's write: waits for a cancelled save, and obeys SHUTDOWN SAVE.
/// A save that fails stays due.
pub(crate) async fn finish(context: &Context) {
    let saves = &context.services.admin.saves;
    saves.idle().await;
    if saves.is_due_at_stop.load(Ordering::Relaxed) {
        saves.is_cancelled.store(false, Ordering::Relaxed);
        let is_saved = match start(context, false).await {
            Ok(saving) => matches!(saving.await, Ok(Ok(_))),
            Err(error) => {
                tracing::error!(%error, "failed to save at shutdown");
                false
            }
        };
        saves.is_due_at_stop.store(!is_saved, Ordering::Relaxed);
    }
    last_save::stop_watching(&context.services);
}

/// Takes the contents, and begins to write them. `is_polled`: a client may wait for LASTSAVE.
async fn start(
    context: &Context,
    is_polled: bool,
) -> Result<JoinHandle<CommandResult>, CommandError> {
    if !context.store.config().stands_alone {
        return Err(CommandError::custom(NOT_WHOLE));
    } else if context.schema.is_loading() {
        return Err(CommandError::custom(LOADING));
    }
    let attempt = context.services.admin.saves.begin().ok_or(CommandError::custom(IN_PROGRESS))?;
    let reserve = context.settings.config.disk_reserve;
    let target = Target {
        engine: context.engine.clone(),
        services: Arc::clone(&context.services),
        kept_free: reserve.saturating_add((reserve / 16).max(MIN_HEADROOM)),
    };
    let checking = neokv_raftstore::spawn_blocking(move || {
        last_save::check_replaceable(target.engine.dir())?;
        target.check_estimate().map(|()| target)
    });
    let target = checking.await.unwrap_or_else(|error| Err(error.into())).map_err(failed)?;
    let writes = report::writes(context);
    let contents = Contents::take(context, OPEN_NAMESPACE).await;
    let contents = contents.ok_or(CommandError::custom(UNRESOLVED))?;
    // The runtime of a connection would end before the node has waited for the save.
    Ok(context.store.runtime().spawn_blocking(move || {
        let saved_at = target.replace(contents, is_polled).map_err(failed)?;
        attempt.succeed(saved_at, writes);
        Ok(Reply::Ok)
    }))
}

fn failed(error: io::Error) -> CommandError {
    tracing::error!(%error, "failed to save {FILE}");
    CommandError::custom(format!("ERR failed to save {FILE}: {error}"))
}

/// The data directory, as a place for the file.
struct Target {
    engine: Engine,
    services: Arc<Services>,
    kept_free: u64,
}

impl Target {
    /// Refuses early what is not likely to fit. The file is not compressed, as the tables are.
    fn check_estimate(&self) -> io::Result<()> {
        let ranges = [Family::Metadata, Family::Subkey].map(|family| (family, KeyRange::all()));
        self.check_space(self.engine.file_bytes(&ranges).map_err(io::Error::other)?)
    }

    fn check_space(&self, bytes: u64) -> io::Result<()> {
        let (free, kept) = (self.engine.free_space().map_err(io::Error::other)?, self.kept_free);
        if free >= kept.saturating_add(bytes) {
            return Ok(());
        }
        Err(io::Error::other(format!(
            "not enough disk space: {free} bytes are free, of which {kept} must stay free for \
             --disk-reserve; use redis-cli --rdb or neoctl backup create"
        )))
    }

    /// Replaces the file durably, and returns its Unix time.
    fn replace(self, contents: Contents, is_polled: bool) -> io::Result<u64> {
        let (dir, unfinished) = (self.engine.dir(), self.engine.dir().join(UNFINISHED_FILE));
        let write = || {
            // Never through a link that has this name.
            let _usually_missing = fs::remove_file(&unfinished);
            let file = File::create_new(&unfinished)?;
            let sink = Sink { file: &file, target: &self, unsynced: 0 };
            let exported = contents.encode(Export::for_redis, sink).map_err(io::Error::other)?;
            let saved_at = self.next_time(is_polled);
            file.set_modified(UNIX_EPOCH + Duration::from_secs(saved_at))?;
            file.sync_all()?;
            last_save::replace_with(&self.services, dir, &unfinished)?;
            tracing::info!(keys = exported.keys, version = exported.version, "saved {FILE}");
            Ok(saved_at)
        };
        write().inspect_err(|_| drop(fs::remove_file(&unfinished)))
    }

    /// LASTSAVE counts seconds, so a client that polls it would never see a second save within one.
    fn next_time(&self, is_polled: bool) -> u64 {
        let earliest = self.services.admin.saves.status().saved_at.saturating_add(is_polled.into());
        let wait = Duration::from_secs(earliest).saturating_sub(clock::since_epoch());
        // A longer wait would be for a clock that has gone back.
        std::thread::sleep(wait.min(Duration::from_secs(1)));
        clock::since_epoch().as_secs().max(earliest)
    }
}

/// Writes while there is space and the node runs.
struct Sink<'a> {
    file: &'a File,
    target: &'a Target,
    unsynced: usize,
}

impl Write for Sink<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.target.services.admin.saves.is_cancelled.load(Ordering::Relaxed) {
            return Err(io::Error::other("the server is shutting down"));
        }
        let chunk = bytes.get(..CHUNK_BYTES).unwrap_or(bytes);
        self.target.check_space(chunk.len() as u64)?;
        let written = self.file.write(chunk)?;
        self.unsynced += written;
        if self.unsynced >= SYNC_BYTES {
            self.unsynced = 0;
            self.file.sync_data()?;
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
