//! How the free space is shared out. [`crate::space`] says why.

use std::path::Path;

use rustix::fs::statvfs;

use crate::base::options::Options;
use crate::simulation;

/// The reserve that the default sizes of buffers and files need.
const FULL_RESERVE: u64 = 256 << 20;

/// How much of the reserve is used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Shortage {
    /// Nothing.
    #[default]
    None = 0,
    /// Some. Writes that store more data are refused.
    Low = 1,
    /// More than half. So is every write but a delete.
    Critical = 2,
}

impl Shortage {
    /// With this many bytes of room.
    pub fn of(room: u64, reserve: u64) -> Shortage {
        Shortage::from(u8::from(room < reserve) + u8::from(room < reserve / 2))
    }
}

impl From<u8> for Shortage {
    fn from(number: u8) -> Shortage {
        match number {
            0 => Shortage::None,
            1 => Shortage::Low,
            _ => Shortage::Critical,
        }
    }
}

/// The sizes of buffers and files on a disk with a small reserve. Each is the same share of the
/// reserve as by default.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SmallDisk {
    pub(crate) dirty_bytes: usize,
    pub(crate) wal_bytes: u64,
    /// Of a table file, and of all Raft logs.
    pub(crate) file_bytes: u64,
}

impl SmallDisk {
    /// `None` unless both the reserve and the disk are small.
    pub(crate) fn of(dir: &Path, options: &Options) -> Option<SmallDisk> {
        // A large disk needs large files, whatever its reserve.
        let disk_bytes = statvfs(dir).ok().map(|it| it.f_blocks.saturating_mul(it.f_frsize))?;
        let reserve = options.low_space_bytes.max(disk_bytes / 128).max(8 << 20);
        let is_small = options.low_space_bytes > 0 && reserve < FULL_RESERVE;
        (is_small && !simulation::is_active()).then_some(SmallDisk {
            dirty_bytes: usize::try_from(reserve / 4).ok()?,
            wal_bytes: reserve / 2,
            file_bytes: reserve / 8,
        })
    }
}

/// Whether a compaction of all table files in `dir` would fit its budget.
pub(crate) fn has_room_to_compact(dir: &Path, options: &Options) -> bool {
    let free = statvfs(dir).map_or(u64::MAX, |it| it.f_bavail.saturating_mul(it.f_frsize));
    file_bytes(dir, "sst") <= compaction_budget(free, options.low_space_bytes)
}

/// Bytes of the files in `dir` that have this extension.
pub(crate) fn file_bytes(dir: &Path, extension: &str) -> u64 {
    let files = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let files = files.filter(|file| file.path().extension().is_some_and(|it| it == extension));
    files.filter_map(|file| Some(file.metadata().ok()?.len())).sum()
}

/// The bytes that one compaction may write. The other half is for the writes meanwhile.
pub(crate) fn compaction_budget(room: u64, reserve: u64) -> u64 {
    match room.checked_sub(reserve) {
        // Using the reserve would stop the writers, but the smallest files must still be merged.
        Some(spare) => (spare / 2).max(room / 16),
        // The writers are stopped already.
        None => room / 2,
    }
}
