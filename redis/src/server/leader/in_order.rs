//! Reads that run on the read pool, one after the other, for a single hand-off.
//!
//! Each sees a state that is at least as new as that of the one before it. They stop early if one
//! has no result, if their replies grow large, or if the disk turns out to be slow.
//!
//! A MultiGet of their records before them gains nothing: random keys share no blocks.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use neokv_engine::read_pool::{Load, Purpose};
use neokv_raftstore::loader::Plan;
use parking_lot::Mutex;

use super::loads::Loaded;
use super::region_read::{Finished, RegionRead};
use crate::command::declare::ReadHandler;
use crate::error::CommandError;
use crate::server::Context;

/// No further read begins after this time. On a slow disk the others are better loaded at once.
const TIME_SLICE: Duration = Duration::from_millis(2);

/// Nor after replies of this many bytes, which no limit on buffers counts yet.
const MAX_REPLY_BYTES: u64 = 128 << 10;

/// A read on its way to the pool.
pub(crate) struct PoolRead {
    pub(crate) handler: ReadHandler,
    pub(crate) args: Vec<Bytes>,
    pub(crate) seed: u64,
}

/// What the caller shares with the pool.
struct Shared {
    context: Arc<Context>,
    reads: Vec<PoolRead>,
    finished: Mutex<Vec<Finished>>,
}

/// How far the reads have come. Each is a load of its own, so tenants take turns between them.
struct Progress {
    shared: Arc<Shared>,
    permitted: RegionRead,
    next: usize,
    reply_bytes: u64,
    began: Option<Instant>,
}

impl Progress {
    fn into_load(self) -> Load {
        let mut load = Load::new(move |_| Vec::from_iter(self.run_next().map(Progress::into_load)));
        load.is_first = true;
        load
    }

    /// Runs one read. `None` if no other follows.
    fn run_next(mut self) -> Option<Progress> {
        let Shared { context, reads, finished } = &*self.shared;
        let began = *self.began.get_or_insert_with(Instant::now);
        let read = reads.get(self.next)?;
        self.permitted.reuse(self.permitted.namespace, read.seed);
        let ran = self.permitted.run_on_pool(context, read.handler, &read.args)?;
        self.reply_bytes = self.reply_bytes.saturating_add(ran.reply_bytes());
        finished.lock().push(ran);
        self.next += 1;
        let has_room = self.reply_bytes < MAX_REPLY_BYTES;
        (self.next < reads.len() && has_room && began.elapsed() < TIME_SLICE).then_some(self)
    }
}

impl Loaded {
    /// Returns the results of the first reads, which may be none.
    ///
    /// # Errors
    /// The disk has kept the first one from finishing in time.
    pub(crate) async fn run_in_order(
        &mut self,
        context: &Arc<Context>,
        permitted: &RegionRead,
        reads: Vec<PoolRead>,
    ) -> Result<Vec<Finished>, CommandError> {
        let finished = Mutex::new(Vec::with_capacity(reads.len()));
        let shared = Arc::new(Shared { context: Arc::clone(context), reads, finished });
        let add = |plan: &mut Plan<'_>| {
            let progress = Progress {
                shared: Arc::clone(&shared),
                permitted: permitted.clone(),
                next: 0,
                reply_bytes: 0,
                began: None,
            };
            plan.add_load(progress.into_load());
        };
        let waited = self.wait(context, (permitted.namespace, Purpose::Miss), add).await;
        // Some may have finished although a later one waits for the disk in vain.
        let finished = std::mem::take(&mut *shared.finished.lock());
        if finished.is_empty() {
            waited?;
        }
        Ok(finished)
    }
}
