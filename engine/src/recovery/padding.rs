//! Zeros ahead of the write-ahead log's writer, so that a sync overwrites instead of appending.
//!
//! A sync of appended bytes also writes the file's new length and block map. A sync of blocks that
//! are on the disk already writes only those blocks. So while syncs are small, the engine appends
//! zeros to the current log, and RocksDB, which keeps its own file offset, writes over them:
//!
//! ```text
//! 15.log  ██████████████████░░░░░░░░░░░░░░░░░░░░░░░░
//!                           ╰ RocksDB writes here   ╰ zeros are appended here
//! ```
//!
//! An append lands at the end of the file, so it cannot overwrite a record, whatever RocksDB does
//! meanwhile. RocksDB skips zeros when it replays a log, and cuts them off when it closes one. They
//! are what a lost page of an appended log reads as, so [`crate::recovery`] decides as it does
//! without them.
//!
//! # Why not `recycle_log_file_num`
//!
//! A recycled log ends in the records of its earlier use. RocksDB's replay stops at them, and goes
//! on in the next log only if no sequence number is missing; but every ingested file takes one. Its
//! secondary instance does not get past them at all. And nothing is recycled until the first logs
//! are obsolete.

use std::fs::File;
use std::io::{self, Write as _};
use std::path::Path;

use parking_lot::Mutex;

use crate::recovery::wal::{BLOCK, HEADER};

/// Bytes of zeros that are appended at a time.
const STEP: usize = 512 << 10;

/// Mean bytes per sync above which writing each byte twice costs more than it saves.
const MAX_MEAN_BYTES: usize = 64 << 10;

/// The mean follows about this many syncs.
const MEAN_SYNCS: usize = 8;

/// Bytes per write of zeros. Linux caches a larger write as one unit, and every later sync of a
/// part of it then goes through all of it.
const PAGE: usize = 4096;

/// Decides when the current log gets more zeros. Its counts are estimates: an error costs time, and
/// nothing else.
#[derive(Default)]
pub(crate) struct Padding(Mutex<State>);

struct State {
    /// How many logs had begun at the last sync.
    logs_begun: u64,
    /// Bytes of zeros that were ahead of the writer then.
    ahead: usize,
    /// Bytes written since.
    unsynced: usize,
    /// Moving mean of the bytes per sync.
    mean: usize,
}

impl Default for State {
    fn default() -> State {
        // A store that hardly writes needs no zeros: it takes some small syncs to lower this.
        State { logs_begun: 0, ahead: 0, unsynced: 0, mean: STEP }
    }
}

impl Padding {
    /// Counts a batch that was written to the log.
    pub(crate) fn wrote(&self, bytes: usize) {
        let mut state = self.0.lock();
        state.unsynced = state.unsynced.saturating_add(bytes + HEADER);
    }

    /// Counts a sync that is about to begin. Returns whether to [`append`] zeros before it.
    pub(crate) fn is_due(&self, logs_begun: u64) -> bool {
        let mut state = self.0.lock();
        let bytes = std::mem::take(&mut state.unsynced);
        let is_same_log = std::mem::replace(&mut state.logs_begun, logs_begun) == logs_begun;
        state.ahead = if is_same_log { state.ahead.saturating_sub(bytes) } else { 0 };
        state.mean = state.mean - state.mean / MEAN_SYNCS + bytes / MEAN_SYNCS;
        let is_due = state.mean <= MAX_MEAN_BYTES && state.ahead <= state.mean;
        if is_due {
            state.ahead += STEP;
        }
        is_due
    }
}

/// Appends zeros to a log, up to the end of a block.
pub(crate) fn append(log: &Path) -> io::Result<()> {
    let mut file = File::options().append(true).open(log)?;
    let mut length = usize::try_from(file.metadata()?.len()).map_err(io::Error::other)?;
    let end = (length + STEP).next_multiple_of(BLOCK);
    while length < end {
        let zeros = [0; PAGE];
        let zeros = zeros.get(length % PAGE..).unwrap_or(&zeros);
        file.write_all(zeros)?;
        length += zeros.len();
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How often zeros are appended during 1,000 syncs of this size.
    fn appends(padding: &Padding, bytes: usize, logs_begun: u64) -> usize {
        let sync = |_: &usize| {
            padding.wrote(bytes - HEADER);
            padding.is_due(logs_begun)
        };
        (0..1000).filter(sync).count()
    }

    #[test]
    fn small_syncs_get_as_many_zeros_as_they_overwrite_and_large_ones_none() {
        let padding = Padding::default();
        assert_eq!(appends(&padding, 4 * MAX_MEAN_BYTES, 0), 0);
        assert_eq!(appends(&padding, 100, 0), 1);
        assert_eq!(appends(&padding, 100, 0), 0, "there are zeros left");
        assert_eq!(appends(&padding, 100, 1), 1, "a new log has none");
        assert_eq!(appends(&padding, STEP / 100, 1), 10);
    }
}
