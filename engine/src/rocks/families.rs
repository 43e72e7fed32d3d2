//! The nine column families and how RocksDB stores each: the one place where RocksDB is tuned.
//!
//! | family | shape of the data | so |
//! | --- | --- | --- |
//! | `metadata` | one record per user key, looked up by nearly every command, often absent | whole-key bloom in memory and on disk, hash index inside small blocks |
//! | `subkey`, `zset_score` | rows of one collection side by side; read singly and as ranges | bloom of whole keys and of collections, orphan filter |
//! | `expire` | ordered by time, read from the front | no bloom |
//! | `raft_log` | a queue per Region: appended, read once, deleted from the front | no bloom, large memtable: most entries die there and never reach a file |
//! | `default` | a few small records, and the rows of search indexes | bloom, because new terms are looked up |
//! | `raft_state`, `region`, `slot_stats` | a few small records | small memtables |
//!
//! # Who writes, and what follows
//!
//! One thread writes all the time: the log writer, whose batches must reach the disk. Applied rows
//! come now and then from the row table, as files that hold nobody up, or as a small batch. All
//! batches go through one write-ahead log, in order.
//!
//! * **A sync is a second step, not part of the write.** A write with RocksDB's `sync` flag holds
//!   the write queue during the fsync, and others would wait behind it. The engine writes without
//!   the flag and then syncs the log, which RocksDB does outside the queue: the next entries go on
//!   meanwhile ([`crate::Engine::write`]).
//! * **`enable_pipelined_write` is off.** It overlaps the memtable work of one write group with the
//!   log write of the next. With one writer there is rarely a next group, and each write would pay
//!   for a second queue.
//! * **`two_write_queues` is off.** It gives writes that skip the memtable a queue of their own;
//!   ours never skip it.
//! * **`unordered_write` is off, forever.** With it a snapshot may miss a write that a later one
//!   shows.
//! * **Log files are padded, not recycled.** A sync that overwrites blocks takes 30% to 50% less
//!   time on ext4 than one that appends. The engine gets that from zeros that it writes ahead
//!   (`padding.rs`). So no old records of a reused file follow a torn tail, and recovery can be
//!   strict ([`crate::recovery`]).
//! * **`avoid_unnecessary_blocking_io` is on.** Closing a cursor may be the last use of an obsolete
//!   file; a background thread deletes it then, not the thread that answers a client.
//!
//! # Compression
//!
//! The two youngest levels are rewritten soon and stay uncompressed, the middle ones take LZ4, and
//! the last level, where nine tenths of the data rest, takes zstd. In `metadata` it takes LZ4 too:
//! there nearly every read decompresses a block for one record. Blocks in the cache are
//! uncompressed in any case.
//!
//! # The format of the files
//!
//! Table files travel in snapshots, and stay when a server is rolled back, so the previous release
//! must read them. RocksDB changes its defaults between releases. So all that decides a format is
//! set here (`pin_table_format`, `pin_log_format`), and changing it needs a format level.
//!
//! # The prefix filter
//!
//! In `subkey` and `zset_score` the filter also knows the part of a key that all rows of one
//! collection share:
//!
//! ```text
//! slot u16 · namespace u32 · key length u32 · user key · version u64 │ field, position, or score
//! ╰───────────────────────── prefix of the collection ──────────────╯ and member
//! ```
//!
//! so a walk over a small hash skips every file that does not hold it. Only walks that stay in one
//! collection may ask it (`in_one_collection`); all others use total order.

mod keys;

use neokv_encoding::family::Family;
use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, BlockBasedPinningTier, Cache, ChecksumType,
    DBCompactionPri, DBCompressionType, DBRecoveryMode, DataBlockIndexType, EnvOptions, LogLevel,
    SliceTransform, WriteBufferManager,
};

pub(crate) use self::keys::{
    CollectionRow, collection_of, has_prefix_filter, has_version_in, in_no_collection,
    in_one_collection, is_deadline, row,
};
use self::keys::{in_score_domain, in_subkey_domain, score_prefix, subkey_prefix};
use crate::base::options::{DamagedLog, Options};
use crate::rocks::level0::{PARTITIONS, SMALL_DEPTH};
use crate::simulation;

/// The directory, inside that of the store, of files on their way into RocksDB.
pub(crate) const BEHIND_DIR: &str = "behind";

const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;

/// RocksDB's `format_version` of all table files.
const TABLE_FORMAT: i32 = 7;

/// Bits of bloom filter per key: one false positive in a hundred.
const BLOOM_BITS: f64 = 10.0;

/// The same for the files of write-behind: one in a thousand. A look-up consults dozens of them.
const NEW_BLOOM_BITS: f64 = 16.0;

/// The size of the files that a compaction writes, unless the disk is small.
const FILE_BYTES: u64 = 32 << 20;

/// The families whose compactions may not fit a disk.
pub(crate) const LARGE: [Family; 6] = [
    Family::Metadata,
    Family::Subkey,
    Family::ZsetScore,
    Family::Expire,
    Family::RaftLog,
    Family::Default,
];

/// The size of the level below level 0 in `metadata`, while the store is small.
pub(crate) const BASE_LEVEL_BYTES: u64 = 512 << 20;

/// Files of level 0 at which collections are compacted. More would rewrite the next level less
/// often, but a scan seeks in each of them.
pub(crate) const COLLECTIONS_TRIGGER: u8 = 8;

/// From this limit on, the rate of background writes follows their demand, down to 5% of the limit.
pub(crate) const MIN_TUNED_RATE: u64 = 2 << 30;

/// What the families share.
pub(crate) struct Shared {
    pub(crate) cache: Cache,
    cache_bytes: usize,
    pub(crate) memtables: WriteBufferManager,
    /// Bytes that all memtables may take together.
    memtable_bytes: usize,
    /// The size of the files that a compaction writes.
    pub(crate) file_bytes: u64,
    /// A family's pending compaction bytes at 0% and at 100% of debt.
    pub(crate) pending_bytes: (u64, u64),
    /// Whether the [`LARGE`] families open without RocksDB's own compactions.
    pub(crate) starts_held_back: bool,
}

impl Shared {
    pub(crate) fn new(options: &Options) -> Shared {
        let cache_bytes = options.block_cache_bytes.max(MIB);
        // With HyperClockCache, reads that miss took 20% to 45% more processor time.
        let cache = Cache::new_lru_cache(cache_bytes);
        // Writers are never stopped for the memtable budget: RocksDB flushes the largest memtable
        // instead.
        let memtable_bytes = options.memtable_bytes.max(MIB);
        let memtables = WriteBufferManager::new_write_buffer_manager(memtable_bytes, false);
        // Level 0 and all that it pushes down grow with the files of write-behind.
        let dirty_bytes = u64_of(options.dirty_bytes.max(64 * MIB));
        let pending_bytes = (dirty_bytes.saturating_mul(256), dirty_bytes.saturating_mul(768));
        Shared {
            cache,
            cache_bytes,
            memtables,
            memtable_bytes,
            file_bytes: FILE_BYTES,
            pending_bytes,
            starts_held_back: false,
        }
    }

    /// The most that RocksDB reads in a compaction below level 0, which is its default.
    pub(crate) fn max_compaction_bytes(&self) -> u64 {
        25 * self.file_bytes
    }
}

/// Options of the database as a whole.
pub(crate) fn database(options: &Options, shared: &Shared) -> rocksdb::Options {
    let mut db = rocksdb::Options::default();
    db.create_if_missing(true);
    db.create_missing_column_families(true);
    db.set_paranoid_checks(true);
    db.set_write_buffer_manager(&shared.memtables);
    write_ahead_log(&mut db, options);
    pin_log_format(&mut db);
    background_work(&mut db, options);
    let open_files = options.max_open_files.and_then(|files| i32::try_from(files).ok());
    db.set_max_open_files(open_files.unwrap_or(-1));
    if let Some(files) = options.max_open_files {
        // Each shard keeps at least one file open, whatever the limit.
        let bits = (files / 32).checked_ilog2().unwrap_or(0).min(6);
        db.set_table_cache_num_shard_bits(i32::try_from(bits).unwrap_or(0));
    }
    // RocksDB would take 70 MiB for each new log, or on a fuller disk all that is left.
    db.set_allow_fallocate(false);
    db.set_avoid_unnecessary_blocking_io(true);
    db.set_skip_stats_update_on_db_open(true);
    db.set_keep_log_file_num(4);
    db.set_max_log_file_size(16 * MIB);
    // Each write-behind adds to it, and each start reads it.
    db.set_max_manifest_file_size(64 * MIB);
    db.set_log_level(LogLevel::Info);
    db.set_stats_dump_period_sec(0);
    if options.statistics {
        db.enable_statistics();
        db.set_statistics_level(rocksdb::statistics::StatsLevel::ExceptHistogramOrTimers);
    }
    db
}

fn write_ahead_log(db: &mut rocksdb::Options, options: &Options) {
    // The engine has told a torn tail from damage before RocksDB opens, and has cut off what stands
    // behind a hole; RocksDB only has to stop at the tail.
    db.set_wal_recovery_mode(DBRecoveryMode::PointInTime);
    // RocksDB notes how long a closed log was when it was synced. A damaged log that was accepted
    // is shorter.
    db.set_track_and_verify_wals_in_manifest(options.damaged_log == DamagedLog::Refuse);
    db.set_max_total_wal_size(options.max_wal_bytes);
    db.set_recycle_log_file_num(0);
    db.set_enable_pipelined_write(false);
    db.set_unordered_write(false);
    db.set_atomic_flush(false);
    db.set_manual_wal_flush(false);
}

/// The kinds of records in the write-ahead log and the manifest. [`crate::recovery`] parses both.
fn pin_log_format(db: &mut rocksdb::Options) {
    db.set_wal_compression_type(DBCompressionType::None);
    db.set_track_and_verify_wals(false);
    db.set_write_dbid_to_manifest(true);
    db.set_write_identity_file(true);
}

/// How a file reaches the disk that RocksDB does not write in the background itself: in steps, and
/// each waits for the one before. So a sync of the log waits for two steps, not for a whole file.
pub(crate) fn file_steps() -> EnvOptions {
    let mut steps = EnvOptions::default();
    steps.set_bytes_per_sync(u64_of(MIB));
    steps.set_strict_bytes_per_sync(true);
    steps
}

fn background_work(db: &mut rocksdb::Options, options: &Options) {
    db.set_max_background_jobs(i32::from(options.background_jobs.max(1)));
    // Only one compaction of level 0 runs at a time, so further threads must share it.
    db.set_max_subcompactions(u32::from(options.background_jobs / 2).max(1));
    // Written pages go to the disk in small steps instead of in one burst that an fsync of the log
    // would wait behind.
    db.set_bytes_per_sync(u64_of(MIB));
    db.set_compaction_readahead_size(2 * MIB);
    // The limiter would mix the simulated clock with the real one of RocksDB's threads.
    if let Some(rate) = options.background_bytes_per_second.filter(|_| !simulation::is_active()) {
        // A compaction gets every tenth turn even when flushes could use them all.
        let limit = i64::try_from(rate.get()).unwrap_or(i64::MAX);
        if rate.get() >= MIN_TUNED_RATE {
            // RocksDB adjusts the rate by 5% after 100 refills, so once a second.
            db.set_auto_tuned_ratelimiter(limit, 10_000, 10);
        } else {
            db.set_ratelimiter(limit, 100_000, 10);
        }
    }
}

/// Options of one family. The orphan filter is added by [`crate::engine::orphans`].
pub(crate) fn family(family: Family, shared: &Shared) -> rocksdb::Options {
    with_table(family, shared, table(shared), BLOOM_BITS)
}

fn with_table(
    family: Family,
    shared: &Shared,
    mut table: BlockBasedOptions,
    bloom_bits: f64,
) -> rocksdb::Options {
    let mut cf = rocksdb::Options::default();
    pin_table_format(&mut cf, &mut table);
    levels(&mut cf, shared);
    // A simulation compacts by its own clock, because the files decide what a read costs.
    let is_held_back = shared.starts_held_back && LARGE.contains(&family);
    cf.set_disable_auto_compactions(simulation::is_active() || is_held_back);
    match family {
        Family::Metadata => metadata(&mut cf, &mut table),
        Family::Subkey => collections(
            &mut cf,
            &mut table,
            "neokv.subkey.collection",
            subkey_prefix,
            in_subkey_domain,
        ),
        Family::ZsetScore => {
            collections(&mut cf, &mut table, "neokv.zset.collection", score_prefix, in_score_domain)
        }
        Family::Expire => table.set_block_size(8 * KIB),
        Family::RaftLog => raft_log(&mut cf, &mut table),
        Family::Default | Family::RaftState | Family::Region | Family::SlotStats => {}
    }
    if matches!(family, Family::Metadata | Family::Default) || has_prefix_filter(family) {
        table.set_bloom_filter(bloom_bits, false);
    }
    memtable(&mut cf, family, shared.memtable_bytes);
    cf.set_block_based_table_factory(&table);
    cf
}

/// The layout of the table files of flushes, compactions, write-behind and exports.
fn pin_table_format(cf: &mut rocksdb::Options, table: &mut BlockBasedOptions) {
    table.set_format_version(TABLE_FORMAT);
    table.set_checksum_type(ChecksumType::XXH3);
    table.set_data_block_index_type(DataBlockIndexType::BinarySearch);
    table.set_separate_key_value_in_data_block(false);
    // Any other value sets a flag in the footers of blocks with uniform keys.
    table.set_uniform_cv_threshold(-1.0);
    cf.set_enable_blob_files(false);
}

/// How large a family's memtable becomes, and in which steps it takes memory, where all of them
/// together have `bytes`.
///
/// A memtable takes a block of memory for its first row, and one with a bloom filter the filter,
/// which is a tenth of its size, before that. If these alone were more than `bytes`, every write
/// would flush a memtable with next to nothing in it. So both shrink with `bytes`: together they
/// are less than a half.
fn memtable(cf: &mut rocksdb::Options, family: Family, bytes: usize) {
    let size = memtable_bytes(family, bytes);
    cf.set_write_buffer_size(size);
    cf.set_arena_block_size((size / 8).min(bytes / 32).min(MIB));
}

/// Bytes at which a family's memtable is flushed, where all of them together have `bytes`.
pub(crate) fn memtable_bytes(family: Family, bytes: usize) -> usize {
    let (size, most) = match family {
        // Most entries die there and never reach a file.
        Family::RaftLog => (64 * MIB, bytes),
        Family::Metadata | Family::Subkey | Family::ZsetScore => (8 * MIB, bytes / 4),
        Family::Expire | Family::Default => (16 * MIB, bytes / 4),
        Family::RaftState | Family::Region | Family::SlotStats => (4 * MIB, bytes / 4),
    };
    size.min(most)
}

/// What all families agree on about files.
fn table(shared: &Shared) -> BlockBasedOptions {
    let mut table = BlockBasedOptions::default();
    table.set_block_cache(&shared.cache);
    table.set_block_size(8 * KIB);
    // Indexes and filters grow with the data, so they are cut into partitions that the cache can
    // evict. Only their small top level is pinned, and all of the few files of level 0.
    table.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
    table.set_partition_filters(true);
    table.set_cache_index_and_filter_blocks(true);
    table.set_cache_index_and_filter_blocks_with_high_priority(true);
    table.set_top_level_index_pinning_tier(BlockBasedPinningTier::All);
    table.set_partition_pinning_tier(BlockBasedPinningTier::FlushAndSimilar);
    table.set_unpartitioned_pinning_tier(BlockBasedPinningTier::FlushAndSimilar);
    table.set_optimize_filters_for_memory(true);
    table
}

fn levels(cf: &mut rocksdb::Options, shared: &Shared) {
    cf.set_max_write_buffer_number(4);
    cf.set_level_compaction_dynamic_level_bytes(true);
    cf.set_max_bytes_for_level_base(u64_of(256 * MIB));
    cf.set_target_file_size_base(shared.file_bytes);
    cf.set_level_zero_file_num_compaction_trigger(4);
    stalls(cf, 1);
    let stall_bytes = usize::try_from(shared.pending_bytes.0).unwrap_or(usize::MAX);
    cf.set_soft_pending_compaction_bytes_limit(stall_bytes.saturating_mul(4));
    cf.set_hard_pending_compaction_bytes_limit(stall_bytes.saturating_mul(16));
    cf.set_compaction_pri(DBCompactionPri::MinOverlappingRatio);
    cf.set_compression_per_level(&[
        DBCompressionType::None,
        DBCompressionType::None,
        DBCompressionType::Lz4,
        DBCompressionType::Lz4,
        DBCompressionType::Lz4,
        DBCompressionType::Lz4,
        DBCompressionType::Lz4,
    ]);
    cf.set_bottommost_compression_type(DBCompressionType::Zstd);
}

/// RocksDB's stalls would hit the Raft log, so they lie beyond the range of
/// [`crate::engine::debt`]. The small families get a file with each write-behind, also during a
/// long compaction.
fn stalls(cf: &mut rocksdb::Options, partitions: u16) {
    cf.set_level_zero_slowdown_writes_trigger(80 * i32::from(partitions));
    cf.set_level_zero_stop_writes_trigger(96 * i32::from(partitions));
}

fn metadata(cf: &mut rocksdb::Options, table: &mut BlockBasedOptions) {
    stalls(cf, PARTITIONS);
    // The partitions of level 0 take turns. By overlap, the same one would be picked again.
    cf.set_compaction_pri(DBCompactionPri::OldestSmallestSeqFirst);
    cf.set_level_zero_file_num_compaction_trigger(SMALL_DEPTH.into());
    cf.set_max_bytes_for_level_base(BASE_LEVEL_BYTES);
    // Nearly every read is of one record, for which a whole block is decompressed.
    cf.set_bottommost_compression_type(DBCompressionType::Lz4);
    cf.set_memtable_whole_key_filtering(true);
    cf.set_memtable_prefix_bloom_ratio(0.1);
    table.set_block_size(4 * KIB);
    table.set_data_block_index_type(DataBlockIndexType::BinaryAndHash);
    table.set_data_block_hash_ratio(0.75);
}

fn collections(
    cf: &mut rocksdb::Options,
    table: &mut BlockBasedOptions,
    name: &str,
    prefix: fn(&[u8]) -> &[u8],
    in_domain: fn(&[u8]) -> bool,
) {
    cf.set_level_zero_file_num_compaction_trigger(COLLECTIONS_TRIGGER.into());
    cf.set_prefix_extractor(SliceTransform::create(name, prefix, Some(in_domain)));
    cf.set_memtable_whole_key_filtering(true);
    cf.set_memtable_prefix_bloom_ratio(0.1);
    table.set_whole_key_filtering(true);
}

fn raft_log(cf: &mut rocksdb::Options, table: &mut BlockBasedOptions) {
    cf.set_max_write_buffer_number(3);
    // Entries are gone before zstd would pay; the oldest files hold the purged ones, so they are
    // merged away first.
    cf.set_bottommost_compression_type(DBCompressionType::Lz4);
    cf.set_compaction_pri(DBCompactionPri::OldestSmallestSeqFirst);
    // RocksDB would rewrite a file of the last level merely to drop its deleted entries, as soon
    // as it opens. The next purge deletes such a file unread, damage included.
    cf.set_bottommost_file_compaction_delay(24 * 60 * 60);
    table.set_block_size(32 * KIB);
}

/// Options for a file of `bytes` that were just written, which will be merged with others soon.
pub(crate) fn for_new_rows(family: Family, shared: &Shared, bytes: usize) -> rocksdb::Options {
    let mut table = table(shared);
    // Every look-up consults every such file. A whole filter costs one visit to the block cache
    // for a batch of keys, where partitions cost a search and a visit for each key. It is evicted
    // as a whole, though, so the cache must be large beside it.
    if bytes <= shared.cache_bytes / 3 {
        table.set_partition_filters(false);
        table.set_index_type(BlockBasedIndexType::BinarySearch);
    }
    let mut options = with_table(family, shared, table, NEW_BLOOM_BITS);
    options.set_compression_per_level(&[]);
    options.set_compression_type(DBCompressionType::None);
    options.set_bottommost_compression_type(DBCompressionType::None);
    options
}

/// Options of a read that reports *incomplete* instead of reading a file.
pub(crate) fn cached_reads() -> rocksdb::ReadOptions {
    let mut options = rocksdb::ReadOptions::default();
    options.set_read_tier(rocksdb::ReadTier::BlockCache);
    options
}

fn u64_of(bytes: usize) -> u64 {
    u64::try_from(bytes).unwrap_or(u64::MAX)
}
