//! Tells the prefetcher which rows apply will read, as early as this replica knows.

use std::sync::Arc;

use neokv_engine::RowKeys;
use openraft::EntryPayload;

use super::Region;
use crate::machine::StateMachine;
use crate::types::{Data, Entry};

/// Bytes of an entry per row that it reads, as an estimate before it is decoded.
const BYTES_PER_ROW: usize = 64;

/// A larger entry holds a few large values, and is not kept in memory for their keys.
const MAX_ENTRY_BYTES: usize = 2 << 20;

impl<M: StateMachine> Region<M> {
    /// On the leader: commands that are about to wait for their entry.
    pub(super) fn prefetch_commands(&self, commands: &[M::Command]) {
        if self.prefetcher.is_worthwhile() {
            let (machine, mut keys) = (&self.applier.parts().machine, RowKeys::default());
            keys.reserve(commands.len());
            commands.iter().for_each(|command| machine.prefetch(command, &mut keys));
            self.prefetcher.submit(keys);
        }
    }

    /// On a follower: entries that are about to be appended. Raft's thread does not decode them.
    pub(crate) fn prefetch_entries(&self, entries: &[Entry]) {
        if !self.prefetcher.is_worthwhile() || self.prefetcher.pool().loads_in_advance() {
            return;
        }
        let (mut payloads, mut bytes) = (Vec::new(), 0);
        for entry in entries {
            if let EntryPayload::Normal(Data::Command { command, .. }) = &entry.payload
                && bytes + command.len() <= MAX_ENTRY_BYTES
            {
                bytes += command.len();
                payloads.push(command.clone());
            }
        }
        let machine = Arc::clone(&self.applier.parts().machine);
        self.prefetcher.submit_with(bytes.div_ceil(BYTES_PER_ROW), move |keys| {
            // Apply reports an entry that cannot be decoded.
            let commands = payloads.iter().filter_map(|it| machine.decode(it).ok()).flatten();
            commands.for_each(|command| machine.prefetch(&command, keys));
        });
    }
}
