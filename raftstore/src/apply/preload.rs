//! Loads the rows of committed entries, all at once, before the apply thread gets them.
//!
//! It serves followers and recovery. A leader's commands were loaded before they were proposed.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use neokv_engine::Prefetcher;
use neokv_engine::read_pool::{Purpose, ReadPool};
use openraft::EntryPayload;
use tokio::time::Instant;

use super::Applier;
use crate::level::ActiveLevel;
use crate::loads::{LoadRequest, Loads};
use crate::machine::StateMachine;
use crate::types::{Data, Entry};

/// After this time, apply reads what is missing itself.
const TIMEOUT: Duration = Duration::from_secs(5);

/// What a Region needs to load rows.
pub(crate) struct Preloader {
    pub(crate) prefetcher: Arc<Prefetcher>,
    pub(crate) level: ActiveLevel,
}

impl Preloader {
    /// Bytes of entries that are loaded together. Their commands fit into one request, and Raft's
    /// thread decodes them within milliseconds.
    pub(crate) const CHUNK_BYTES: usize = 32 * Loads::MAX;

    #[inline]
    pub(crate) fn is_wanted(&self) -> bool {
        self.prefetcher.pool().loads_in_advance()
    }

    /// Waits until the rows of these entries are in memory.
    pub(crate) async fn load<M: StateMachine>(&self, applier: &Applier<M>, entries: &[Entry]) {
        let parts = applier.parts();
        let request = LoadRequest {
            pool: self.prefetcher.pool(),
            tenant: ReadPool::STORE,
            purpose: Purpose::Apply,
            now_ms: neokv_encoding::hlc::ms(parts.published.clock()),
            level: self.level.get(),
            deadline: Instant::now() + TIMEOUT,
        };
        let plan = |loads: &mut Loads<'_>| {
            // Apply reports an entry that cannot be decoded.
            let decoded = entries.iter().filter_map(|it| parts.machine.decode(payload(it)?).ok());
            decoded.flatten().for_each(|command| parts.machine.add_loads(&command, loads));
        };
        let _timed_out = request.run(plan).await;
    }
}

/// The commands of an entry, unless decoding them would delay heartbeats.
fn payload(entry: &Entry) -> Option<&Bytes> {
    match &entry.payload {
        EntryPayload::Normal(Data::Command { command, .. }) if command.len() <= 2 << 20 => {
            Some(command)
        }
        _ => None,
    }
}
