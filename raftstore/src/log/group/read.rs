//! Reads a group's log across the engine and the tail.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use neokv_encoding::family::Family;
use neokv_encoding::key;
use neokv_encoding::raft as stored;
use neokv_engine::{Direction, Read};
use openraft::EntryPayload;

use super::GroupLog;
use crate::base::blocking::blocking;
use crate::log::deferred::{INLINE_BYTES, defer};
use crate::log::on_disk::{damaged, log_range};
use crate::state::types::{Data, Entry, entry_in, entry_weight};

/// What a read does with large commands.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Commands {
    Whole,
    Deferred,
}

impl GroupLog {
    /// Entries of `start..end`, as far as they are in the log, up to `limit` bytes but at least
    /// one. Only the part that is no longer in memory blocks on the engine.
    pub(crate) async fn read(
        self: &Arc<Self>,
        start: u64,
        end: u64,
        limit: usize,
    ) -> io::Result<Vec<Entry>> {
        self.read_as(start, end, limit, Commands::Whole).await
    }

    /// The same entries, with their large commands [deferred](crate::log::deferred).
    pub(crate) async fn read_deferred(
        self: &Arc<Self>,
        start: u64,
        end: u64,
        limit: usize,
    ) -> io::Result<Vec<Entry>> {
        let mut entries = self.read_as(start, end, limit, Commands::Deferred).await?;
        entries.iter_mut().for_each(defer);
        Ok(entries)
    }

    async fn read_as(
        self: &Arc<Self>,
        start: u64,
        end: u64,
        limit: usize,
        commands: Commands,
    ) -> io::Result<Vec<Entry>> {
        loop {
            let generation = self.state.lock().generation;
            let read = self.read_once(start, end, limit, commands).await;
            // What looks like damage may be the trace of a truncation: entries that it removed are
            // gone from the engine, and those that were appended after it are not there yet.
            if read.is_ok() || self.state.lock().generation == generation {
                return read;
            }
        }
    }

    async fn read_once(
        self: &Arc<Self>,
        start: u64,
        end: u64,
        limit: usize,
        commands: Commands,
    ) -> io::Result<Vec<Entry>> {
        let (start, end, cold_end) = {
            let state = self.state.lock();
            let start = start.max(state.first);
            let end = end.min(state.last.map_or(0, |id| id.index + 1));
            let first = state.tail.first().unwrap_or(u64::MAX);
            if start >= end {
                return Ok(Vec::new());
            }
            if start >= first {
                return Ok(state.tail.read(start, end, limit));
            }
            (start, end, end.min(first))
        };
        let log = Arc::clone(self);
        let turn = self.limits.budget.turn_to_read().await;
        let read = blocking(move || {
            let _turn = turn;
            log.scan(start, cold_end, limit, commands)
        });
        let mut entries = read.await??;
        // The rest is in memory, unless it was evicted or truncated while we read.
        let read_end = entries.last().map_or(start, |entry| entry.log_id.index + 1);
        if read_end == cold_end && cold_end < end {
            let bytes: usize = entries.iter().map(entry_weight).sum();
            let state = self.state.lock();
            if bytes < limit && state.tail.first() <= Some(cold_end) {
                entries.extend(state.tail.read(cold_end, end, limit - bytes));
            }
        }
        Ok(entries)
    }

    /// Entries from the engine. A hole means damage, unless the entries were purged while we read.
    pub(crate) fn read_engine(&self, start: u64, end: u64, limit: usize) -> io::Result<Vec<Entry>> {
        self.scan(start, end, limit, Commands::Whole)
    }

    fn scan(
        &self,
        start: u64,
        end: u64,
        limit: usize,
        commands: Commands,
    ) -> io::Result<Vec<Entry>> {
        let mut entries = Vec::new();
        let mut bytes = 0;
        let mut next = start;
        let range = log_range(self.region, start, end);
        let mut cursor = self
            .engine
            .cursor(Family::RaftLog, range, Direction::Forward)
            .map_err(io::Error::other)?;
        while next < end && bytes < limit {
            let Some((key, value)) = cursor.next().map_err(io::Error::other)? else { break };
            let (_, index) = key::decode_raft_log(key).map_err(io::Error::other)?;
            if index != next {
                break;
            }
            let entry = match commands {
                Commands::Whole => decode(value)?,
                Commands::Deferred => decode_deferred(value)?,
            };
            if entry.log_id.index != index {
                return Err(damaged(
                    self.region,
                    index,
                    "the index in the entry does not match its key",
                ));
            }
            bytes += entry_weight(&entry);
            entries.push(entry);
            next += 1;
        }
        let complete = next >= end || bytes >= limit;
        if !complete && !self.is_gone(next) {
            return Err(damaged(self.region, next, "the entry is missing"));
        }
        Ok(entries)
    }

    /// Whether `index` is outside the log by now.
    fn is_gone(&self, index: u64) -> bool {
        let state = self.state.lock();
        index < state.first || state.last.is_none_or(|id| id.index < index)
    }
}

fn decode(record: &[u8]) -> io::Result<Entry> {
    stored::Entry::decode(&Bytes::copy_from_slice(record)).map(entry_in).map_err(io::Error::other)
}

/// Decodes a record without copying a large command. A command is the rest of its record, so the
/// beginning of such a record decodes too.
fn decode_deferred(record: &[u8]) -> io::Result<Entry> {
    if let Some((beginning, rest)) = record.split_at_checked(2 * INLINE_BYTES)
        && let Ok(Entry { log_id, payload }) = decode(beginning)
        && let EntryPayload::Normal(Data::Command { command, .. }) = payload
    {
        let payload = EntryPayload::Normal(Data::Deferred { bytes: command.len() + rest.len() });
        return Ok(Entry { log_id, payload });
    }
    decode(record)
}
