//! The entries that a Region has applied while a command was traced.

use std::time::{Duration, Instant};

use neokv_inspect::Source;
use neokv_inspect::entry::LogEntry;
use neokv_inspect::raft::{self, LogQuery};

use super::session;
use crate::error::CliError;

/// How long the leader may take to write an entry that it has applied.
const OWN_LOG: Duration = Duration::from_secs(3);

/// A part of a log.
pub(super) struct Applied {
    pub(super) entries: Vec<LogEntry>,
    /// False if some were purged or not written in time, or the Region has left the store.
    pub(super) is_whole: bool,
}

/// The entries after this index, up to the last one that `source` has applied.
///
/// Followers can commit an entry before the leader has written it to its own log. This function
/// waits for that, which moves the session on to a newer state. So read rows before you call it.
pub(super) fn since(source: &Source, region: u64, index: u64) -> Result<Applied, CliError> {
    let Some(applied) = source.progress.get(&region).and_then(|it| it.applied) else {
        return Ok(Applied { entries: Vec::new(), is_whole: false });
    };
    let from = Some(index.saturating_add(1));
    let query = LogQuery { region: Some(region), from, to: Some(applied), limit: usize::MAX };
    let began = Instant::now();
    let mut entries = raft::log(source, &query)?.entries;
    while entries.last().map_or(index, |entry| entry.index) < applied && began.elapsed() < OWN_LOG {
        std::thread::sleep(OWN_LOG / 100);
        let later = Source::online(session(source)?, source.read_at_ms)?;
        entries = raft::log(&later, &query)?.entries;
    }
    let is_whole = entries.len() as u64 == applied.saturating_sub(index);
    Ok(Applied { entries, is_whole })
}
