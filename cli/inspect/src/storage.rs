//! How the rows of a store lie on its disk: families, files, and the share of slots.

use bytes::Bytes;
use neokv_encoding::family::Family;
use neokv_encoding::key::{UserKey, decode_slot_stats, slot_bounds};
use neokv_encoding::slot::{SLOTS, SlotRange};
use neokv_encoding::slot_stats::SlotStats;
use neokv_engine::KeyRange;
use neokv_engine::sst::Entries;
pub use neokv_engine::sst::SstFile;

pub use crate::backend::{SstContent, Storage};
use crate::error::InspectError;
use crate::key_list::Part;
use crate::online::{FamilyStats, Usage};
use crate::scan::scan;
use crate::source::Source;

/// The families and their files.
///
/// # Errors
/// They cannot be listed.
pub fn storage(source: &Source) -> Result<Storage, InspectError> {
    source.backend.storage().map_err(|error| error.of("the list of files", &source.place))
}

/// The store's key count and the sizes of its files. Memory and free space are left out: only
/// [`Session::metrics`](crate::online::Session::metrics) reports them.
///
/// # Errors
/// The files cannot be listed.
pub fn usage(source: &Source) -> Result<Usage, InspectError> {
    let families = storage(source)?.families.into_iter().map(|stats| FamilyStats {
        family: stats.family.name().into(),
        keys: stats.keys,
        live_file_bytes: stats.live_file_bytes,
        total_file_bytes: stats.total_file_bytes,
        memtable_bytes: stats.memtable_bytes,
        level0_files: stats.level0_files,
        pending_compaction_bytes: stats.pending_compaction_bytes,
    });
    let keys = keys_by_slot(&[(source, SlotRange::ALL)]).ok();
    let wal = source.backend.wal_file_bytes();
    Ok(Usage {
        keys: keys.map(|keys| keys.into_iter().fold(0, u64::saturating_add)),
        wal: wal.map_err(|error| error.of("the write-ahead log", &source.place))?,
        families: families.collect(),
        ..Usage::default()
    })
}

/// The properties of a file, and so many of its rows from a key on.
///
/// # Errors
/// The file is damaged, or a compaction has replaced it.
pub fn read(
    source: &Source,
    file: &SstFile,
    from: &[u8],
    limit: usize,
) -> Result<SstContent, InspectError> {
    source
        .backend
        .read_sst(&file.name, Entries::Rows, from, limit)
        .map_err(|error| source.failed(file.family, error))
}

/// The first keys that a file deletes, without deleted ranges.
///
/// # Errors
/// The file is damaged, or a compaction has replaced it.
pub fn tombstones(
    source: &Source,
    file: &SstFile,
    limit: usize,
) -> Result<Vec<Bytes>, InspectError> {
    // If their number is known, the read can end with the last one.
    let known = usize::try_from(file.tombstones).ok().filter(|count| *count > 0);
    let limit = known.map_or(limit, |count| limit.min(count));
    let read = source.backend.read_sst(&file.name, Entries::Tombstones, &[], limit);
    let content = read.map_err(|error| source.failed(file.family, error))?;
    Ok(content.rows.into_iter().map(|(key, _)| key).collect())
}

/// The newest file that has this very row.
///
/// # Errors
/// A file cannot be read.
pub fn find(
    source: &Source,
    family: Family,
    key: &[u8],
    value: &[u8],
) -> Result<Option<SstFile>, InspectError> {
    for file in storage(source)?.files.into_iter().filter(|file| file.covers(family, key)) {
        if let Some((_, found)) = read(source, &file, key, 1)?.rows.pop().filter(|row| row.0 == key)
        {
            return Ok((found == value).then_some(file));
        }
    }
    Ok(None)
}

/// The slots from the first to the last key of a file; `None` if its keys begin with no slot.
#[must_use]
pub fn slots_of(file: &SstFile) -> Option<SlotRange> {
    // The end of a deleted range may stand in place of the last key.
    let slot = |key: &[u8]| Some(u16::from_be_bytes(*key.first_chunk()?).min(SLOTS - 1));
    SlotRange::new(slot(&file.first)?, slot(&file.last)? + 1)
        .filter(|_| Family::DATA.contains(&file.family))
        .filter(|_| file.family != Family::Expire || file.first < slot_bounds(SlotRange::ALL).1)
}

/// Whether a read of a user key has to ask a file: its record or parts are in the file's range.
#[must_use]
pub fn may_hold(file: &SstFile, user: &UserKey) -> bool {
    let has_parts = matches!(file.family, Family::Subkey | Family::ZsetScore)
        && file.first < user.subkey_prefix(u64::MAX)
        && user.subkey_prefix(0) <= file.last;
    has_parts || file.covers(Family::Metadata, &user.metadata())
}

/// Bytes that some slots have in the files of a family of data, about.
///
/// # Errors
/// RocksDB cannot tell.
pub fn file_bytes(source: &Source, family: Family, slots: SlotRange) -> Result<u64, InspectError> {
    let (start, end) = slot_bounds(slots);
    source
        .backend
        .file_bytes(family, KeyRange::new(start, end))
        .map_err(|error| source.failed(family, error))
}

/// How many keys each of the 16384 slots has. A count that is damaged is 0.
///
/// # Errors
/// The counts cannot be read.
pub fn keys_by_slot(parts: &[Part<'_>]) -> Result<Vec<u64>, InspectError> {
    let mut keys = vec![0_u64; SLOTS.into()];
    for &(source, slots) in parts {
        let (start, end) = slot_bounds(slots);
        scan(source, Family::SlotStats, KeyRange::new(start, end), &mut |_| {}, |key, value| {
            if let (Ok((slot, _)), Ok(stats)) = (decode_slot_stats(key), SlotStats::decode(value))
                && let Some(sum) = keys.get_mut(usize::from(slot))
            {
                *sum = sum.saturating_add(stats.keys);
            }
        })?;
    }
    Ok(keys)
}
