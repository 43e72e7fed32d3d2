//! The write-ahead log of format 1, whose batches have no notes.
//!
//! Without notes a hole from a power loss cannot be told from corruption, so the rule is that of
//! the release that wrote the log: bad bytes are a torn tail only if no good record follows them. A
//! later log may follow if it continues at the sequence number where the torn one ends.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

use super::history::Place;
use super::{Keep, copy, cut, needed_logs, path_of};
use crate::base::error::{EngineError, Result};
use crate::base::options::DamagedLog;
use crate::recovery::wal::{self, BLOCK, Fragment, HEADER, Part};

/// Checks the write-ahead logs in `dir` and makes them durable. The caller holds the lock.
///
/// # Errors
/// A corrupt log, with file and offset, unless that is accepted; or one that cannot be read or cut.
pub(crate) fn recover(dir: &Path, damaged: DamagedLog) -> Result<()> {
    let logs = needed_logs(dir)?;
    // Where an earlier log is torn, and the sequence number that has to follow.
    let mut torn: Option<(Place, Option<u64>)> = None;
    for (log, (number, path)) in logs.iter().enumerate() {
        let scan = Scan::of(path, *number).map_err(|error| EngineError::from_io(path, error))?;
        let bad = scan.bad.map(|offset| Place { log, number: *number, offset });
        let gap = torn.filter(|(_, next)| scan.first.is_some() && scan.first != *next);
        if let Some(at) = gap.map(|(at, _)| at).or(bad.filter(|_| scan.is_good_after_bad)) {
            let (file, offset) = (path_of(&logs, at), at.offset);
            if damaged == DamagedLog::Refuse {
                let detail = format!(
                    "the write-ahead log is corrupt at offset {offset}, and the writes after it \
                     may have been acknowledged; the store can start only if you accept losing \
                     those writes"
                );
                return Err(EngineError::Corruption { file: Some(file), detail });
            }
            tracing::error!(
                file = %file.display(), offset,
                "the write-ahead log is corrupt; dropping the writes after this offset"
            );
            return cut(dir, &logs, at, Keep::Always, copy);
        }
        if scan.first.is_some() || torn.is_none() {
            torn = bad.map(|at| (at, scan.next));
        }
    }
    Ok(())
}

/// What one log holds.
#[derive(Default)]
struct Scan {
    /// Sequence number of the first batch.
    first: Option<u64>,
    /// Sequence number after the last complete batch before any bad bytes.
    next: Option<u64>,
    /// Offset and end sequence number of a batch whose last fragment is still to come.
    open: Option<(u64, Option<u64>)>,
    /// Offset of the first batch that cannot be read.
    bad: Option<u64>,
    is_good_after_bad: bool,
}

impl Scan {
    /// Reads a log a block at a time.
    fn of(path: &Path, number: u64) -> io::Result<Scan> {
        let mut file = File::open(path)?;
        // A killed server leaves writes that are not on the disk yet. A power loss must not make a
        // hole in them after this check.
        file.sync_all()?;
        let (mut scan, mut block, mut base) = (Scan::default(), Vec::with_capacity(BLOCK), 0);
        while !scan.is_good_after_bad {
            block.clear();
            if file.by_ref().take(BLOCK as u64).read_to_end(&mut block)? == 0 {
                break;
            }
            scan.block(&block, base, number);
            base += block.len() as u64;
        }
        if scan.open.is_some() {
            scan.stop(base);
        }
        Ok(scan)
    }

    fn block(&mut self, block: &[u8], base: u64, number: u64) {
        let mut at = 0;
        while let Some(rest) = block.get(at..).filter(|rest| rest.len() >= HEADER) {
            let offset = base + at as u64;
            if let Fragment::Good { part, payload, length } = wal::fragment(rest, number) {
                self.fragment(part, payload, offset);
                at += length;
            } else {
                // A corrupt length hides where the next fragment begins: try every byte.
                self.stop(offset);
                at += 1;
            }
        }
        // Only a full block ends in padding.
        if block.len() < BLOCK && at < block.len() {
            self.stop(base + at as u64);
        }
    }

    fn fragment(&mut self, part: Part, payload: &[u8], offset: u64) {
        if matches!(part, Part::Middle | Part::Last) != self.open.is_some() {
            self.stop(offset);
        }
        if self.bad.is_some() {
            self.is_good_after_bad = true;
            return;
        }
        if matches!(part, Part::Full | Part::First) {
            let sequences = wal::sequences(payload);
            self.first = self.first.or(sequences.map(|(first, _)| first));
            self.open = Some((offset, sequences.map(|(_, next)| next)));
        }
        if matches!(part, Part::Full | Part::Last) {
            self.next = self.open.take().and_then(|(_, next)| next).or(self.next);
        }
    }

    /// Notes bad bytes. A batch that spans them is bad from its first fragment on.
    fn stop(&mut self, offset: u64) {
        let offset = self.open.take().map_or(offset, |(start, _)| start);
        self.bad.get_or_insert(offset);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log_bytes::encode;

    /// A record with a batch of one write.
    fn batch(sequence: u64) -> Vec<u8> {
        encode(1, None, &[&sequence.to_le_bytes()[..], &1u32.to_le_bytes(), b"write"].concat())
    }

    fn is_accepted(logs: &[&[u8]]) -> bool {
        let dir = tempfile::tempdir().unwrap();
        for (number, log) in logs.iter().enumerate() {
            std::fs::write(dir.path().join(format!("00001{number}.log")), log).unwrap();
        }
        recover(dir.path(), DamagedLog::Refuse).is_ok()
    }

    #[test]
    fn only_the_end_of_the_log_may_be_bad() {
        let log = [batch(1), batch(2), batch(3)].concat();
        for at in 0..log.len() {
            assert!(is_accepted(&[&log[..at]]), "cut at {at}");
            let mut flipped = log.clone();
            flipped[at] ^= 0x10;
            assert_eq!(is_accepted(&[&flipped]), at >= 2 * batch(1).len(), "flip at {at}");
        }
        assert!(is_accepted(&[&[log.clone(), vec![0; 2 * BLOCK]].concat()]));
        assert!(!is_accepted(&[&[log.clone(), vec![0; BLOCK], batch(9)].concat()]));
        let torn = &log[..log.len() - 3];
        assert!(is_accepted(&[torn, b"", &batch(3)]));
        assert!(!is_accepted(&[torn, b"", &batch(4)]));
    }
}
