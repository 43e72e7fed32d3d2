//! Hands the commands of log entries to the [loader](crate::machine::loader).
//!
//! It serves followers and recovery. A leader's commands were loaded before they were proposed.
//!
//! openraft hands entries over as they were committed, often one at a time, however many wait
//! behind them. A follower that loaded only those would wait for the disk once per commit, and fall
//! behind a leader whose loads overlap. So the preloader reads ahead in the log.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::EntryPayload;

use super::Applier;
use crate::log::GroupLog;
use crate::machine::StateMachine;
use crate::machine::loader::{LoadRequest, Loader, Plan};
use crate::state::types::{Data, Entry};

/// After this time, apply reads what is missing itself.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Bytes of entries that are loaded together. Raft's thread decodes them within milliseconds.
const WINDOW_BYTES: usize = 1 << 20;

/// No entry is added after this many commands, so that the last one still fits.
const WINDOW_COMMANDS: usize = Plan::MAX / 2;

/// Bytes of an entry per row that it reads, as an estimate before it is decoded.
const BYTES_PER_ROW: usize = 64;

/// What a Region needs to load rows.
pub(crate) struct Preloader {
    loader: Arc<Loader>,
    log: Arc<GroupLog>,
    /// The index of the first entry that was not loaded. An entry that replaces a loaded one is
    /// passed over, so apply reads its rows itself.
    next: u64,
}

impl Preloader {
    /// Bytes of entries that are applied together. Of many more, the first rows would be evicted
    /// while the last ones are loaded.
    pub(crate) const CHUNK_BYTES: usize = 32 * Plan::MAX;

    pub(crate) fn new(loader: Arc<Loader>, log: Arc<GroupLog>) -> Self {
        Preloader { loader, log, next: 0 }
    }

    #[inline]
    pub(crate) fn is_wanted(&self) -> bool {
        self.loader.pool.loads_in_advance()
    }

    /// Waits until the rows of a chunk are in memory, and those of some entries after it.
    pub(crate) async fn load<M: StateMachine>(&mut self, applier: &Applier<M>, chunk: &[Entry]) {
        for index in chunk.iter().map(|entry| entry.log_id.index) {
            if index >= self.next {
                // After a failure, apply reads the rows of this chunk itself.
                let Some(loaded) = self.load_from(applier, index).await else { return };
                self.next = index + loaded;
            }
        }
    }

    /// Loads the entries from `index` on that fit into one request, and returns their number.
    async fn load_from<M: StateMachine>(&self, applier: &Applier<M>, index: u64) -> Option<u64> {
        // If the log cannot be read, Raft reports it.
        let entries = self.log.read(index, u64::MAX, WINDOW_BYTES).await.ok()?;
        let parts = applier.parts();
        let now_ms = neokv_encoding::hlc::ms(parts.published.clock());
        let mut planned = 0;
        let add = |loads: &mut Plan<'_>| planned = plan(&*parts.machine, &entries, loads);
        self.loader.load(LoadRequest::of_store(now_ms, TIMEOUT), add).await.ok()?;
        Some(planned)
    }
}

impl<M: StateMachine> Applier<M> {
    /// Hints at the rows of entries that are being appended. Raft's thread does not decode them.
    pub(crate) fn hint(&self, loader: &Loader, entries: &[Entry]) {
        let (mut payloads, mut bytes) = (Vec::new(), 0);
        for payload in entries.iter().filter_map(payload) {
            if bytes < WINDOW_BYTES {
                bytes += payload.len();
                payloads.push(payload.clone());
            }
        }
        let machine = Arc::clone(&self.parts().machine);
        loader.pool.hint(bytes.div_ceil(BYTES_PER_ROW), move |keys| {
            let commands = payloads.iter().filter_map(|it| machine.decode(it).ok()).flatten();
            commands.for_each(|command| machine.prefetch(&command, keys));
        });
    }
}

/// Adds the loads of the first entries, and returns the number of those.
fn plan<M: StateMachine>(machine: &M, entries: &[Entry], loads: &mut Plan<'_>) -> u64 {
    let (mut planned, mut commands) = (0, 0);
    for entry in entries {
        // Apply reports an entry that cannot be decoded.
        let decoded = payload(entry).and_then(|it| machine.decode(it).ok()).unwrap_or_default();
        decoded.iter().for_each(|command| machine.add_loads(command, loads));
        planned += 1;
        commands += decoded.len();
        if commands >= WINDOW_COMMANDS || loads.is_full() {
            break;
        }
    }
    planned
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
