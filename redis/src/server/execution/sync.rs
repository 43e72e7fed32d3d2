//! SYNC for `redis-cli --rdb`: one snapshot of the client's namespace, as an RDB file.
//!
//! ```text
//! REPLCONF capa eof · REPLCONF rdb-only 1 · SYNC   ──►
//!                                                  ◄──   $EOF:mark · the file · mark
//! ```
//!
//! A thread of the blocking pool encodes the file, and waits while the client is behind. No writes
//! follow the file, so a client that has not sent `rdb-only` is refused: it would take itself for
//! a replica.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use neokv_encoding::catalog::Catalog;
use neokv_encoding::slot::SlotRange;
use neokv_engine::FrozenEngine;
use tokio::sync::{Semaphore, mpsc};

use crate::command::Args;
use crate::command::replication::{NO_REPLICAS, NOT_STANDALONE};
use crate::error::CommandError;
use crate::keyspace::export::{Export, ExportError, Exported};
use crate::machine::has_committed_record;
use crate::process::identity;
use crate::server::Context;
use crate::server::admission;
use crate::server::admission::dispatch::Call;
use crate::server::connection::link::{CloseReason, Link};
use crate::server::responder::{Outcome, Responder, Words};
use crate::server::spanning::waits;
use crate::server::tools::locks::hold_commits;
use crate::session::Session;

/// Each transfer holds a thread, a snapshot and a batch of records.
static TRANSFERS: Semaphore = Semaphore::const_new(2);
const TOO_MANY: &str = "TRYAGAIN two RDB transfers are already in progress";
const NOT_EMBEDDED: &str = "ERR an embedded connection cannot receive an RDB file; use SAVE";
pub(super) const UNRESOLVED: &str = "TRYAGAIN a transaction across Regions has not finished";

/// Largest chunk on its way to the connection.
const CHUNK_BYTES: usize = 256 << 10;

/// A snapshot keeps deleted rows on disk, so a client that reads nothing for this long is dropped.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// Hands bytes to the connection's task.
struct Chunks(mpsc::Sender<Vec<u8>>);

impl Write for Chunks {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let chunk = bytes.get(..CHUNK_BYTES).unwrap_or(bytes);
        match self.0.blocking_send(chunk.to_vec()) {
            Ok(()) => Ok(chunk.len()),
            Err(_) => Err(io::ErrorKind::BrokenPipe.into()),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Runs SYNC. The connection ends after the file, so only an error is an outcome.
pub(crate) async fn send_rdb(
    link: &mut Link,
    session: &mut Session,
    call: Call,
    args: &Args,
) -> Result<Outcome, CloseReason> {
    let permit = match (link.context.store.config().stands_alone, session.is_rdb_only) {
        _ if link.client.is_embedded() => Err(NOT_EMBEDDED),
        (false, _) => Err(NOT_STANDALONE),
        (true, false) => Err(NO_REPLICAS),
        (true, true) => TRANSFERS.try_acquire().map_err(|_| TOO_MANY),
    };
    let permit = match permit {
        Ok(permit) => permit,
        Err(text) => return Ok(Outcome::Reply(Err(CommandError::custom(text)))),
    };
    let Some(contents) = Contents::take(&link.context, session.namespace()).await else {
        return Ok(Outcome::Reply(Err(CommandError::custom(UNRESOLVED))));
    };
    Responder { link, session, words: Words::Args(args) }.count(call);
    // The snapshot and the order of its databases are fixed, so SWAPDB may run again.
    link.client.end_work();
    let (sender, chunks) = mpsc::channel(2);
    let encoder = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        contents.encode(Export::new, Chunks(sender))
    });
    let mark = format!("{:020}{:020}", identity::random(), identity::random());
    link.output.buffer().extend_from_slice(format!("$EOF:{mark}\r\n").as_bytes());
    forward(link, session, call, args, chunks).await?;
    // Without the mark, the client knows that the file is incomplete.
    let outcome = encoder.await.map_err(|_| CloseReason::Panicked)?;
    let peer = link.client.peer;
    let exported = outcome.map_err(|error| {
        tracing::error!(%peer, %error, "failed to encode an RDB file");
        CloseReason::Io(io::Error::other(error.to_string()))
    })?;
    tracing::info!(%peer, keys = exported.keys, "sent an RDB file");
    link.output.buffer().extend_from_slice(mark.as_bytes());
    drain_output(link).await?;
    Err(CloseReason::Finished)
}

/// What an RDB file holds: one namespace at one instant.
pub(super) struct Contents {
    frozen: FrozenEngine,
    catalog: Arc<Catalog>,
    namespace: u32,
    databases: BTreeMap<u32, u8>,
    now_ms: u64,
}

impl Contents {
    /// `None` if a spanning transaction would be incomplete. SWAPDB must not run meanwhile.
    pub(super) async fn take(context: &Context, namespace: u32) -> Option<Contents> {
        let databases = context.services.databases.indexes(namespace);
        let now_ms = context.store.regions().iter().map(|it| it.now_ms()).min().unwrap_or(0);
        let catalog = context.schema.catalog().current();
        Some(Contents { frozen: snapshot(context).await?, catalog, namespace, databases, now_ms })
    }

    /// Writes the file. Blocks on the disk and on the sink.
    pub(super) fn encode<W: Write>(
        self,
        begin: fn(W, BTreeMap<u32, u8>) -> Export<W>,
        sink: W,
    ) -> Result<Exported, ExportError> {
        let mut export = begin(sink, self.databases);
        export.survey(self.frozen.snapshot(), SlotRange::ALL, self.now_ms)?;
        export.add_catalog(&self.catalog, self.namespace)?;
        export.add(self.frozen.snapshot(), SlotRange::ALL, self.now_ms)?;
        if let Some(key) = export.opaque_keys().first() {
            tracing::warn!(
                first = %key.name.escape_ascii(),
                kind = key.title,
                "the RDB file has keys of a type that only NeoKV loads; \
                 neoctl export --skip-unsupported leaves them out"
            );
        }
        export.finish()
    }
}

/// A state in which every spanning transaction is whole.
async fn snapshot(context: &Context) -> Option<FrozenEngine> {
    let held = hold_commits(context, waits::deadline(context)).await;
    let frozen = FrozenEngine::new(&context.engine);
    drop(held);
    let is_whole = |it: &FrozenEngine| {
        matches!(has_committed_record(it.snapshot(), SlotRange::ALL), Ok(false))
    };
    tokio::task::spawn_blocking(move || Some(frozen).filter(is_whole)).await.ok()?
}

async fn forward(
    link: &mut Link,
    session: &Session,
    call: Call,
    args: &Args,
    mut chunks: mpsc::Receiver<Vec<u8>>,
) -> Result<(), CloseReason> {
    while let Some(chunk) = link.while_open(chunks.recv()).await? {
        let is_allowed = admission::readmit(&link.context, session, call.command, args);
        is_allowed.map_err(|_| CloseReason::Killed)?;
        link.output.buffer().extend_from_slice(&chunk);
        drain_output(link).await?;
    }
    Ok(())
}

/// Waits until the socket has taken all output.
async fn drain_output(link: &mut Link) -> Result<(), CloseReason> {
    loop {
        link.flush()?;
        link.publish();
        if link.output.is_empty() && !link.stream.has_unsent() {
            return Ok(());
        }
        if link.client.is_closing() {
            return Err(CloseReason::Killed);
        }
        let writable = tokio::time::timeout(STALL_TIMEOUT, link.stream.socket().writable());
        link.while_open(writable).await?.map_err(|_| CloseReason::Idle)??;
    }
}
