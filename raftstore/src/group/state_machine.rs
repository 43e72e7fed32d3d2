//! What Raft wants from a state machine, on top of [`Applier`].
//!
//! # Snapshots are virtual until a peer needs one
//!
//! The engine itself is the snapshot: everything applied is in it. So building one is reading the
//! applied record, which is enough to let Raft purge the log. The data is taken when a peer must
//! have it, from one engine snapshot, whose applied record then *is* the meta that travels with it
//! (see [`crate::snapshot`]).
//!
//! # The machine's type is erased
//!
//! openraft is generic over its state machine. If [`Adapter`] were generic too, all of openraft
//! would be compiled again for each machine, in each crate that names one.

use std::io;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use futures_util::{Stream, StreamExt};
use openraft::RaftSnapshotBuilder;
use openraft::alias::SnapshotOf;
use openraft::storage::{ApplyResponder, EntryResponder, RaftStateMachine, Snapshot};
use tokio::sync::oneshot;

use crate::apply::{Applier, Chunk, ChunkEnd, Job, Lane, Preloader};
use crate::base::blocking::blocking;
use crate::base::error::StoreError;
use crate::inspection::EventKind;
use crate::log::LogWriter;
use crate::log::deferred::CommandLoader;
use crate::machine::StateMachine;
use crate::snapshot::{SnapshotData, Snapshots};
use crate::state::published::Published;
use crate::state::types::{
    Entry, LogId, SnapshotMeta, StoredMembership, TypeConfig, entry_weight, log_id_in,
    membership_in,
};

/// Entries handed to the apply thread at a time.
const CHUNK_ENTRIES: usize = 1024;
/// Bytes handed to the apply thread at a time.
const CHUNK_BYTES: usize = 2 << 20;

/// An apply of so few entries is short.
const SHORT_ENTRIES: usize = 8;
/// An apply of so few bytes is short.
const SHORT_BYTES: usize = 256 << 10;

/// What the adapter needs of a Region, without the type of its state machine.
trait Replica: Send + Sync {
    /// The applied state as a snapshot.
    fn snapshot(&self) -> SnapshotOf<TypeConfig, SnapshotData>;
    /// The job that applies these entries, and its result.
    fn chunk(&self, entries: Vec<Entry>, responders: Responders) -> (Box<dyn Job>, ChunkEnd);
    /// Brings the rows of these entries into memory.
    fn load<'a>(&'a self, with: &'a mut Preloader, entries: &'a [Entry]) -> BoxFuture<'a, ()>;
    /// Replaces the Region's data with a snapshot. Blocks on disk.
    fn install(&self, data: SnapshotData, expected: Option<LogId>) -> Result<(), StoreError>;
    /// Stops the Region.
    fn stop(&self, why: &str);
}

type Responders = Vec<Option<ApplyResponder<TypeConfig>>>;

struct ReplicaOf<M: StateMachine> {
    applier: Arc<Applier<M>>,
    snapshots: Arc<Snapshots<M>>,
}

impl<M: StateMachine> Replica for ReplicaOf<M> {
    fn snapshot(&self) -> SnapshotOf<TypeConfig, SnapshotData> {
        let applied = self.applier.applied();
        let meta = SnapshotMeta {
            last_log_id: applied.log_id.map(log_id_in),
            last_membership: membership_in(&applied.membership),
        };
        Snapshot { meta, snapshot: SnapshotData::Here(self.snapshots.source()) }
    }

    fn chunk(&self, entries: Vec<Entry>, responders: Responders) -> (Box<dyn Job>, ChunkEnd) {
        let (chunk, end) = Chunk::new(Arc::clone(&self.applier), entries, responders);
        (Box::new(chunk), end)
    }

    fn install(&self, data: SnapshotData, expected: Option<LogId>) -> Result<(), StoreError> {
        self.snapshots.install(self.snapshots.received(data)?, expected, &self.applier)
    }

    fn load<'a>(&'a self, with: &'a mut Preloader, entries: &'a [Entry]) -> BoxFuture<'a, ()> {
        Box::pin(with.load(&self.applier, entries))
    }

    fn stop(&self, why: &str) {
        self.applier.stop(why);
    }
}

/// A Region as openraft's state machine.
pub(crate) struct Adapter {
    replica: Arc<dyn Replica>,
    published: Arc<Published>,
    writer: LogWriter,
    lane: Lane,
    commands: CommandLoader,
    preloader: Option<Preloader>,
    /// Dropped with the adapter: Raft's worker drains its queue before it lets go, and a store that
    /// ends must wait.
    _alive: Option<oneshot::Sender<()>>,
}

impl Adapter {
    /// Joins a Region's apply and its thread; `snapshots` are the Region's, `writer` writes its
    /// log, `commands` loads from it, `alive` is dropped at the end.
    pub(crate) fn new<M: StateMachine>(
        applier: Arc<Applier<M>>,
        snapshots: Arc<Snapshots<M>>,
        writer: LogWriter,
        lane: Lane,
        commands: CommandLoader,
        alive: Option<oneshot::Sender<()>>,
    ) -> Adapter {
        let published = Arc::clone(&applier.parts().published);
        let replica = Arc::new(ReplicaOf { applier, snapshots });
        Adapter { replica, published, writer, lane, commands, preloader: None, _alive: alive }
    }

    /// The same adapter, which loads the rows of entries that were not proposed here.
    pub(crate) fn with_preloader(self, preloader: Preloader) -> Adapter {
        Adapter { preloader: Some(preloader), ..self }
    }

    /// Applies one chunk of so many bytes: on the Region's thread, unless it is short.
    async fn apply_chunk(
        &self,
        entries: Vec<Entry>,
        bytes: usize,
        responders: Responders,
    ) -> Result<(), io::Error> {
        let is_short = entries.len() <= SHORT_ENTRIES && bytes <= SHORT_BYTES;
        let (job, end) = self.replica.chunk(entries, responders);
        let ending = || io::Error::other("the apply thread has exited");
        let sent = match self.published.sole() {
            true if is_short => self.lane.send_short(job),
            true => self.lane.send(job),
            false => self.lane.send_with_others(job),
        };
        sent.map_err(|_| ending())?;
        end.await.map_err(|_| ending())?
    }
}

impl RaftStateMachine<TypeConfig> for Adapter {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        let meta = self.replica.snapshot().meta;
        Ok((meta.last_log_id, meta.last_membership))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + Send,
    {
        let mut more = true;
        while more {
            let mut chunk = Vec::new();
            let mut responders = Vec::new();
            let mut bytes = 0;
            let preloader =
                self.preloader.as_mut().filter(|it| !self.published.serving() && it.is_wanted());
            let limit = if preloader.is_some() { Preloader::CHUNK_BYTES } else { CHUNK_BYTES };
            while chunk.len() < CHUNK_ENTRIES && bytes < limit {
                let Some(item) = entries.next().await else {
                    more = false;
                    break;
                };
                let (entry, responder) = item?;
                bytes += entry_weight(&entry);
                chunk.push(entry);
                responders.push(responder);
            }
            let _share = self.commands.load(&mut chunk).await?;
            if let Some(preloader) = preloader {
                self.replica.load(preloader, &chunk).await;
            }
            if !chunk.is_empty() {
                self.apply_chunk(chunk, bytes, responders).await?;
            }
        }
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, _force: bool) -> Option<Builder> {
        Some(self.get_snapshot_builder().await)
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder(Arc::clone(&self.replica))
    }

    /// Not on the apply thread: other Regions share it, and taking files in may wait for the disk.
    /// Raft's worker applies nothing to this Region meanwhile.
    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        data: SnapshotData,
    ) -> Result<(), io::Error> {
        let (expected, replica) = (meta.last_log_id, Arc::clone(&self.replica));
        let installed = blocking(move || replica.install(data, expected));
        let outcome = match self.writer.synced_barrier().await {
            Ok(()) => installed.await.and_then(|outcome| outcome.map_err(io::Error::other)),
            Err(error) => Err(error),
        };
        outcome.inspect_err(|error| {
            self.replica.stop(&format!("failed to install a snapshot: {error}"));
        })?;
        let published = &self.published;
        published.events.record(EventKind::SnapshotInstalled, published.applied_index(), None);
        Ok(())
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> Result<Option<SnapshotOf<TypeConfig, SnapshotData>>, io::Error> {
        Ok(Some(self.replica.snapshot()).filter(|snapshot| snapshot.meta.last_log_id.is_some()))
    }
}

/// Builds the virtual snapshot.
pub(crate) struct Builder(Arc<dyn Replica>);

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> Result<SnapshotOf<TypeConfig, SnapshotData>, io::Error> {
        Ok(self.0.snapshot())
    }
}
