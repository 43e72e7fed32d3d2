//! The ballast: disk space that is allocated in advance for what the store has in memory.
//!
//! After a write has found the disk full, RocksDB takes no other until it has flushed its
//! memtables, and a range delete needs the dirty rows written first. If another program has taken
//! the last byte, no delete could make room for those. So a part of the reserve is held as a file,
//! and released at that moment.
//!
//! The file has no name. It is in no copy of the directory, and a crash releases it for recovery.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::fs::{FallocateFlags, fallocate};

/// How long the ballast keeps a size that it no longer needs. Each write-behind empties the rows.
const PEAK_TIME: Duration = Duration::from_secs(10);

/// The largest size that was needed lately, and when.
#[derive(Default)]
pub(crate) struct Peak(Option<(u64, Instant)>);

impl Peak {
    /// Notes the size that is needed now, and returns the peak.
    pub(crate) fn with(&mut self, bytes: u64) -> u64 {
        let larger = self.0.filter(|(peak, at)| *peak > bytes && at.elapsed() < PEAK_TIME);
        self.0.insert(larger.unwrap_or_else(|| (bytes, Instant::now()))).0
    }
}

#[derive(Default)]
pub(crate) struct Ballast {
    file: Mutex<Option<File>>,
    /// Raised before the file grows, so that growth does not look like a loss of space.
    bytes: AtomicU64,
    /// Counts the starts and ends of resizes, so it is odd during one.
    resizes: AtomicU64,
    /// The last free space that was measured outside a resize.
    last_free: Mutex<Option<u64>>,
}

impl Ballast {
    /// The most bytes that it takes of a reserve.
    pub(crate) fn limit(reserve: u64) -> u64 {
        reserve / 2
    }

    /// What the store may still write. The ballast counts for no more than the `available` bytes,
    /// so that writers are stopped before those run out.
    pub(crate) fn free_space(available: u64, ballast: u64) -> u64 {
        available.saturating_add(ballast.min(available))
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::SeqCst)
    }

    /// Measures the free space. A resize counts its bytes twice, so it may not raise the figure.
    pub(crate) fn measure<E>(&self, available: impl FnOnce() -> Result<u64, E>) -> Result<u64, E> {
        let (resizes, before) = (self.resizes.load(Ordering::SeqCst), self.bytes());
        let free = Ballast::free_space(available()?, before.max(self.bytes()));
        let mut last = self.last_free.lock();
        if resizes % 2 == 0 && resizes == self.resizes.load(Ordering::SeqCst) {
            *last = Some(free);
        }
        Ok(last.map_or(free, |last| free.min(last)))
    }

    /// Makes it this large. It is empty after a failure.
    pub(crate) fn resize(&self, dir: &Path, bytes: u64) -> io::Result<()> {
        let mut held = self.file.lock();
        if self.bytes() == bytes {
            return Ok(());
        }
        self.resizes.fetch_add(1, Ordering::SeqCst);
        let before = self.bytes.fetch_max(bytes, Ordering::SeqCst);
        let file = held.take().map_or_else(|| tempfile::tempfile_in(dir), Ok);
        let resized = file.and_then(|file| {
            if bytes > before {
                allocate(&file, bytes)?;
                return Ok(file);
            }
            file.set_len(bytes)?;
            self.bytes.store(bytes, Ordering::SeqCst);
            // A journalling file system may hand the blocks out only after a commit.
            file.sync_all().map(|()| file)
        });
        let resized = resized.inspect_err(|_| self.bytes.store(0, Ordering::SeqCst));
        self.resizes.fetch_add(1, Ordering::SeqCst);
        *held = Some(resized?);
        Ok(())
    }
}

fn allocate(file: &File, bytes: u64) -> io::Result<()> {
    fallocate(file, FallocateFlags::empty(), 0, bytes)?;
    // A copy-on-write file system may report success and allocate nothing.
    match file.metadata()?.blocks().saturating_mul(512) >= bytes {
        true => Ok(()),
        false => Err(io::ErrorKind::Unsupported.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resize_does_not_look_like_new_space() {
        let (dir, ballast) = (tempfile::tempdir().unwrap(), Ballast::default());
        assert_eq!(ballast.measure(|| io::Result::Ok(8 << 20)).unwrap(), 8 << 20);
        // The file system is asked just before the ballast grows.
        let growing = || ballast.resize(dir.path(), 1 << 20).map(|()| 8 << 20);
        assert_eq!(ballast.measure(growing).unwrap(), 8 << 20);
        assert_eq!(ballast.measure(|| io::Result::Ok(9 << 20)).unwrap(), 10 << 20);
    }
}
