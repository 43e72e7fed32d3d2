//! The batches of the write-ahead log with their writes, for tools. RocksDB is not asked, so it
//! works on a directory that does not open.
//!
//! ```text
//! write:  type u8 · [family varint] · key · [value, or the end of a range]
//!         key and value each with a varint of their length before them
//! type:   1 put · 0 delete · 15 delete range       in family 0
//!         5 put · 4 delete · 14 delete range       with the number of a family
//!         3 bytes that are for the log only
//! ```
//!
//! The source of the format is `db/write_batch.cc` of RocksDB.

use std::collections::VecDeque;
use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use neokv_encoding::family::Family;
use neokv_encoding::synced::Tag;

use super::{BATCH_HEADER, BLOCK, Fragment, HEADER, LOG_DATA, Part, fragment, note, sequences};
use crate::base::error::{EngineError, Result};
use crate::disk::marker;

/// Writes that take effect together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WalBatch {
    /// Number of the log file.
    pub file: u64,
    /// Where it begins there.
    pub offset: u64,
    /// Sequence number of its first write.
    pub sequence: u64,
    /// The last write that was known to be on the disk before it.
    pub synced: Option<u64>,
    /// What it does.
    pub writes: Vec<WalWrite>,
}

/// One write of a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WalWrite {
    /// `put`, `delete` or `delete range`.
    pub kind: &'static str,
    /// The family.
    pub family: Family,
    /// The key, or the first one of the range.
    pub key: Vec<u8>,
    /// Length of the value that is put.
    pub value_bytes: usize,
}

/// A write, and where it is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoggedWrite {
    /// Number of the log file.
    pub file: u64,
    /// Where its batch begins there.
    pub offset: u64,
    /// Its sequence number.
    pub sequence: u64,
    /// The last write that was known to be on the disk before its batch.
    pub synced: Option<u64>,
    /// What it does.
    pub write: WalWrite,
}

/// The end of the write-ahead log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WalTail {
    /// The oldest first.
    pub writes: Vec<LoggedWrite>,
    /// Whether older ones were left out.
    pub more: bool,
    /// What [`read`] returns.
    pub problems: Vec<String>,
}

/// The last writes, to one family or to all: at most so many, in about so many bytes of memory.
/// The last one is kept however long its key is.
///
/// # Errors
/// Those of [`read`].
pub fn tail(dir: &Path, family: Option<Family>, most: usize, most_bytes: usize) -> Result<WalTail> {
    let size = |write: &WalWrite| size_of::<LoggedWrite>() + write.key.len();
    let (mut last, mut bytes, mut more) = (VecDeque::new(), 0, false);
    let problems = read(dir, &mut |WalBatch { file, offset, sequence, synced, writes }| {
        let writes = writes.into_iter().zip(sequence..u64::MAX);
        for (write, sequence) in
            writes.filter(|(it, _)| family.is_none_or(|only| only == it.family))
        {
            bytes += size(&write);
            last.push_back(LoggedWrite { file, offset, sequence, synced, write });
            while (last.len() > most || (bytes > most_bytes && last.len() > 1))
                && let Some(oldest) = last.pop_front()
            {
                (bytes, more) = (bytes - size(&oldest.write), true);
            }
        }
    })?;
    Ok(WalTail { writes: last.into(), more, problems })
}

/// Shows each batch in the logs of a directory, the oldest first. Returns a sentence for each log
/// that cannot be read to its end. A crash may leave the last one so, and so may a running server.
///
/// # Errors
/// There is no store, or the directory cannot be read.
pub fn read(dir: &Path, visit: &mut dyn FnMut(WalBatch)) -> Result<Vec<String>> {
    let tag = marker::read(dir)?;
    let files = std::fs::read_dir(dir).map_err(|error| EngineError::from_io(dir, error))?;
    let number =
        |file: std::fs::DirEntry| file.file_name().to_str()?.strip_suffix(".log")?.parse().ok();
    let mut numbers: Vec<u64> = files.flatten().filter_map(number).collect();
    numbers.sort_unstable();
    let unread = numbers.into_iter().filter_map(|number| {
        let name = super::file_name(number);
        read_log(&dir.join(&name), number, &tag, visit).err().map(|why| format!("{name}: {why}"))
    });
    Ok(unread.collect())
}

fn read_log(
    path: &Path,
    number: u64,
    tag: &Tag,
    visit: &mut dyn FnMut(WalBatch),
) -> std::io::Result<()> {
    let bad = |offset, what| std::io::Error::other(format!("at offset {offset}: {what}"));
    let mut file = File::open(path)?;
    let (mut block, mut base) = (Vec::new(), 0);
    let (mut record, mut begin) = (Vec::new(), 0);
    while file.by_ref().take(BLOCK as u64).read_to_end(&mut block)? > 0 {
        let mut at = 0;
        while let Some(rest) = block.get(at..).filter(|rest| rest.len() >= HEADER) {
            let offset = base + at as u64;
            let (part, payload, length) = match fragment(rest, number) {
                Fragment::Good { part, payload, length } => (part, payload, length),
                Fragment::Blank | Fragment::Stale => return Ok(()),
                Fragment::Bad(what) => return Err(bad(offset, what)),
            };
            at += length;
            if matches!(part, Part::Full | Part::First) {
                (record, begin) = (Vec::new(), offset);
            }
            record.extend_from_slice(payload);
            if matches!(part, Part::Full | Part::Last) {
                visit(
                    batch(&record, number, begin, tag)
                        .ok_or_else(|| bad(begin, "a record that is not a write batch"))?,
                );
            }
        }
        // What a server has added since would not begin at the edge of a block.
        if block.len() < BLOCK {
            break;
        }
        base += BLOCK as u64;
        block.clear();
    }
    Ok(())
}

fn batch(record: &[u8], file: u64, offset: u64, tag: &Tag) -> Option<WalBatch> {
    let (sequence, _) = sequences(record)?;
    let (rest, mut writes) = (&mut record.get(BATCH_HEADER..)?, Vec::new());
    while let Some(&code) = rest.split_off_first() {
        // RocksDB numbers the families as they were made: in the order of this list.
        let family =
            *Family::ALL.get(if matches!(code, 4 | 5 | 14) { varint(rest)? } else { 0 })?;
        let key = with_length(rest)?.to_vec();
        let (kind, value_bytes) = match code {
            1 | 5 => ("put", with_length(rest)?.len()),
            0 | 4 => ("delete", 0),
            14 | 15 => with_length(rest).map(|_end| ("delete range", 0))?,
            LOG_DATA => continue,
            _ => return None,
        };
        writes.push(WalWrite { kind, family, key, value_bytes });
    }
    Some(WalBatch {
        file,
        offset,
        sequence,
        synced: note(record, tag).map(|note| note.synced),
        writes,
    })
}

fn with_length<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = varint(rest)?;
    rest.split_off(..length)
}

/// Seven bits in each byte, the lowest first; the eighth says that more follow.
fn varint(rest: &mut &[u8]) -> Option<usize> {
    let last = rest.iter().take(5).position(|byte| byte & 0x80 == 0)?;
    Some(rest.split_off(..=last)?.iter().rfold(0, |sum, byte| sum << 7 | usize::from(byte & 0x7f)))
}
