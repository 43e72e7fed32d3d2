//! Counts the blocks that a thread reads from files, and tells from that whether commands should
//! have their rows loaded before they run.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use rocksdb::{PerfContext, PerfMetric, PerfStatsLevel};

/// How many commands are loaded in advance for each block that one has needed. A needless load
/// takes about this fraction of a disk read.
const COMMANDS_PER_BLOCK: u64 = 32;

/// After this many commands without a miss, none is loaded in advance.
const MAX_CREDIT: i64 = 4096;

/// A batch is loaded whole, so it may overdraw the credit by this much. Without a debt, one miss
/// would pay for a batch of any size.
const MAX_DEBT: i64 = 2048;

thread_local! {
    static PERF: PerfContext = PerfContext::default();
}

/// How many blocks this thread has read from files. Only differences have a meaning.
pub(crate) fn blocks_read() -> u64 {
    PERF.try_with(|perf| perf.metric(PerfMetric::BlockReadCount)).unwrap_or(0)
}

/// What some work has read from files.
pub(crate) struct FileReads {
    pub(crate) blocks: u64,
    /// Of those blocks, which may be compressed, and of the rows that RocksDB has returned.
    pub(crate) bytes: u64,
    /// The time of the whole work would include its waits for a core, and make the page cache of
    /// a busy machine look like a slow disk.
    pub(crate) time: Duration,
}

/// Runs `work`, and returns what it has read. Timing costs clock reads, so it is optional.
pub(crate) fn measure_reads<T>(is_timed: bool, work: impl FnOnce() -> T) -> (T, FileReads) {
    use PerfMetric::{BlockReadByte, BlockReadTime, GetReadBytes, IterReadBytes};
    let metric = |it| PERF.try_with(|perf| perf.metric(it)).unwrap_or(0);
    let bytes = || metric(BlockReadByte) + metric(GetReadBytes) + metric(IterReadBytes);
    let before = (blocks_read(), bytes(), metric(BlockReadTime));
    if is_timed {
        rocksdb::perf::set_perf_stats(PerfStatsLevel::EnableTimeExceptForMutex);
    }
    let result = work();
    rocksdb::perf::set_perf_stats(PerfStatsLevel::EnableCount);
    let time = Duration::from_nanos(metric(BlockReadTime).saturating_sub(before.2));
    let (blocks, bytes) =
        (blocks_read().saturating_sub(before.0), bytes().saturating_sub(before.1));
    (result, FileReads { blocks, bytes, time })
}

/// How many more commands are loaded in advance. Misses earn credit, and loads spend it.
#[derive(Debug)]
pub(crate) struct Credit(AtomicI64);

impl Default for Credit {
    /// Nothing is cached for the first commands.
    fn default() -> Credit {
        Credit(AtomicI64::new(1))
    }
}

impl Credit {
    #[inline]
    pub(crate) fn is_left(&self) -> bool {
        self.0.load(Ordering::Relaxed) > 0
    }

    /// Notes that so many commands were loaded in advance, and so many blocks were needed.
    pub(crate) fn record(&self, commands: u64, blocks: u64) {
        self.change(commands, blocks.saturating_mul(COMMANDS_PER_BLOCK));
    }

    /// Lets one command find out whether it misses.
    pub(crate) fn grant_one(&self) {
        if !self.is_left() {
            self.0.store(1, Ordering::Relaxed);
        }
    }

    fn change(&self, spent: u64, earned: u64) {
        // An update that another thread overwrites is no loss.
        let left = self.0.load(Ordering::Relaxed).saturating_sub_unsigned(spent);
        let left = left.max(-MAX_DEBT).saturating_add_unsigned(earned);
        self.0.store(left.min(MAX_CREDIT), Ordering::Relaxed);
    }

    pub(crate) fn counter(&self) -> MissCounter<'_> {
        MissCounter { credit: self, before: blocks_read() }
    }
}

/// Counts the blocks that its thread reads, until it is dropped.
#[derive(Debug)]
pub struct MissCounter<'a> {
    credit: &'a Credit,
    before: u64,
}

impl Drop for MissCounter<'_> {
    fn drop(&mut self) {
        let blocks = blocks_read().saturating_sub(self.before);
        if blocks > 0 {
            self.credit.record(0, blocks);
        }
    }
}
