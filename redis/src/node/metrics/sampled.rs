//! The metrics that are read from [`Facts`]. Collecting those reads from the disk, so a scrape
//! shows the last sample, and a hung disk cannot block it.

use std::time::Duration;

use neokv_engine::FamilyStats;
use neokv_raftstore::metrics::table::{Metric, Read, Series};

use crate::state::facts::{Facts, StoredFacts};
use crate::state::stats::CommandCount;
use crate::state::stats::errors::PUBLIC_CODES;

macro_rules! metrics_table {
    ($($name:literal, $kind:ident $(by $label:literal)?, $help:literal, $read:expr;)*) => {
        /// Those without a label come first.
        pub(crate) const METRICS: &[Metric<Facts>] =
            &[$(Metric { name: $name, help: $help, read: Read::$kind($($label,)? $read) }),*];
    };
}

metrics_table! {
    "neokv_uptime_seconds", WholeGauge, "Time since the server started.", |f| f.uptime_seconds;
    "neokv_clients", WholeGauge, "Open client connections.", |f| f.server.clients;
    "neokv_connections_total", Counter,
        "Client connections accepted, including those then rejected by maxclients.",
        |f| f.server.connections;
    "neokv_connections_rejected_total", Counter, "Client connections rejected by the maxclients \
        limit.",
        |f| f.server.rejected_connections;
    "neokv_commands_total", Counter, "Commands processed.", |f| f.server.commands;
    "neokv_input_bytes_total", Counter, "Bytes received from clients.", |f| f.server.input_bytes;
    "neokv_output_bytes_total", Counter, "Bytes sent to clients.", |f| f.server.output_bytes;
    "neokv_error_replies_total", Counter, "Error replies sent to \
        clients.", |f| f.server.error_replies;
    "neokv_expired_keys_total", Counter, "Expired keys deleted.",
        |f| f.server.expired_keys;
    "neokv_evicted_keys_total", Counter, "Keys evicted by a maxmemory policy.",
        |f| f.server.evicted_keys;
    "neokv_stored_bytes", WholeGauge,
        "Size of the live keys and values in this store's Regions, before compression.",
        |f| f.stored.bytes;
    "neokv_stored_bytes_complete", WholeGauge,
        "0 while keys of an earlier release are not counted yet, or this store lacks a recent \
        report of another.",
        |f| u64::from(f.namespaces.iter().all(|it| it.stored.is_complete));
    "neokv_maxmemory_used_percent", WholeGauge,
        "Stored bytes as a percentage of maxmemory, for the fullest namespace with noeviction.",
        |f| f.stored.fullest_percent;
    "neokv_keys", WholeGauge,
        "Keys in this store's Regions, including expired keys not yet deleted.", |f| f.keys;
    "neokv_keys_with_expiry", WholeGauge, "Keys with a TTL in this store's Regions.",
        |f| f.expires.count;
    "neokv_memory_allocated_bytes", WholeGauge,
        "Memory allocated by the process, including RocksDB.",
        |f| f.memory.allocated;
    "neokv_memory_resident_bytes", WholeGauge, "Resident memory of the process.", |f| f.memory.rss;
    "neokv_disk_free_bytes", WholeGauge,
        "Free space on the file system that holds the data directory.",
        |f| f.disk.free;
    "neokv_disk_used_bytes", WholeGauge,
        "Size of the data files; the write-ahead log and snapshots are not included.",
        |f| f.disk.used;
    "neokv_disk_writes_refused", WholeGauge,
        "1 while writes are rejected because the disk is nearly full.",
        |f| u64::from(f.disk.refusing);
    "neokv_raft_regions_leading", WholeGauge, "Regions whose leader is on this store.",
        |f| f.raft.leading;
    "neokv_raft_ineligible", WholeGauge,
        "1 while this store is ineligible for leadership because of clock skew or a stalled disk.",
        |f| u64::from(f.raft.ineligible);
    "neokv_format_level", WholeGauge, "Active format level (version of the disk and wire \
        formats).", |f| f.raft.format_level;
    "neokv_raft_term", WholeGauge, "Highest Raft term among this store's Regions.", |f| f.raft.term;
    "neokv_raft_last_index", WholeGauge, "Last appended Raft log index, summed over this store's \
        Regions.",
        |f| f.raft.last;
    "neokv_raft_committed_index", WholeGauge,
        "Last committed Raft log index, summed over this store's Regions.",
        |f| f.raft.committed;
    "neokv_raft_applied_index", WholeGauge, "Last applied Raft log index, summed over this store's \
        Regions.",
        |f| f.raft.applied;
    "neokv_raft_purged_index", WholeGauge, "Last purged Raft log index, summed over this store's \
        Regions.",
        |f| f.raft.purged;
    "neokv_raft_log_entries", WholeGauge, "Raft log entries retained by this store's Regions.",
        |f| f.raft.log_entries;
    "neokv_row_table_rows", WholeGauge, "Rows in the row cache.", |f| f.engine.rows.rows;
    "neokv_row_table_bytes", WholeGauge, "Memory used by the row cache.", |f| f.engine.rows.bytes;
    "neokv_row_table_limit_bytes", WholeGauge,
        "Size limit of the row cache; rows are evicted above it.",
        |f| f.engine.rows.bytes_limit;
    "neokv_row_table_max_bytes", WholeGauge, "The same as neokv_row_table_limit_bytes.",
        |f| f.engine.rows.bytes_max;
    "neokv_row_table_dirty_bytes", WholeGauge, "Size of dirty rows (applied but not yet written to \
        RocksDB).",
        |f| f.engine.rows.dirty_bytes;
    "neokv_row_table_dirty_limit_bytes", WholeGauge,
        "Limit on the total size of dirty rows; Raft apply \
     stalls when it is exceeded.",
        |f| f.engine.rows.dirty_limit;
    "neokv_row_table_dirty_age_milliseconds", WholeGauge,
        "Age of the oldest write not yet in RocksDB; 0 if there is none.",
        |f| millis(f.engine.rows.oldest_dirty);
    "neokv_row_table_hits_total", Counter,
        "Row cache hits, including prefetched rows.",
        |f| f.engine.rows.hits;
    "neokv_row_table_misses_total", Counter, "Row cache misses that needed a RocksDB point lookup.",
        |f| f.engine.rows.misses;
    "neokv_row_table_evicted_total", Counter, "Rows evicted from the row cache.",
        |f| f.engine.rows.evicted;
    "neokv_write_behind_runs_total", Counter, "Number of times the row cache wrote dirty rows back \
     to RocksDB.",
        |f| f.engine.rows.drains;
    "neokv_write_behind_failures_total", Counter,
        "Failed write-back runs; the rows stay in memory and are retried.",
        |f| f.engine.rows.failed_drains;
    "neokv_write_behind_rows_total", Counter,
        "Rows written back to RocksDB; repeated updates to a row count once per run.",
        |f| f.engine.rows.drained_rows;
    "neokv_write_behind_bytes_total", Counter, "Key and value bytes written back to RocksDB.",
        |f| f.engine.rows.drained_bytes;
    "neokv_write_behind_microseconds_total", Counter, "Time spent writing dirty rows back to \
        RocksDB.",
        |f| micros(f.engine.rows.drain_time);
    "neokv_write_behind_last_microseconds", WholeGauge, "Duration of the last write-back run.",
        |f| micros(f.engine.rows.last_drain);
    "neokv_write_behind_waits_total", Counter,
        "Raft apply stalls caused by too many dirty rows.",
        |f| f.engine.rows.waits;
    "neokv_write_behind_wait_microseconds_total", Counter, "Time Raft apply spent stalled by too \
        many dirty rows.",
        |f| micros(f.engine.rows.wait_time);
    "neokv_rocksdb_memtable_bytes", WholeGauge, "Memory used by RocksDB memtables.",
        |f| f.engine.memtable_bytes;
    "neokv_rocksdb_block_cache_bytes", WholeGauge, "Memory used by the RocksDB block cache.",
        |f| f.engine.block_cache_bytes;
    "neokv_rocksdb_block_cache_pinned_bytes", WholeGauge,
        "Size of pinned blocks in the block cache.",
        |f| f.engine.block_cache_pinned_bytes;
    "neokv_rocksdb_table_reader_bytes", WholeGauge,
        "Memory used by SST indexes and filters outside the \
        block cache.",
        |f| f.engine.table_reader_bytes;
    "neokv_rocksdb_block_cache_hits_total", Counter, "Block cache hits.",
        |f| f.engine.block_cache_hits;
    "neokv_rocksdb_block_cache_misses_total", Counter, "Block cache misses.",
        |f| f.engine.block_cache_misses;
    "neokv_rocksdb_bloom_useful_total", Counter,
        "SST file reads avoided by bloom filters.", |f| f.engine.bloom_useful;
    "neokv_rocksdb_wal_bytes_total", Counter, "Bytes appended to the write-ahead log.",
        |f| f.engine.wal_bytes;
    "neokv_rocksdb_wal_syncs_total", Counter, "Syncs of the write-ahead log.",
        |f| f.engine.wal_syncs;
    "neokv_rocksdb_flush_bytes_total", Counter, "Bytes written by memtable flushes.",
        |f| f.engine.flush_bytes;
    "neokv_rocksdb_compaction_read_bytes_total", Counter, "Bytes read by compactions.",
        |f| f.engine.compaction_read_bytes;
    "neokv_rocksdb_compaction_write_bytes_total", Counter, "Bytes written by compactions.",
        |f| f.engine.compaction_write_bytes;
    "neokv_rocksdb_stall_microseconds_total", Counter,
        "Time writers spent stalled on flushes and compactions.", |f| f.engine.stall_micros;
    "neokv_rocksdb_stalls_total", Counter, "RocksDB write stalls (slowdowns and stops).",
        |f| f.engine.stalls;
    "neokv_rocksdb_running_flushes", WholeGauge, "Memtable flushes in \
        progress.", |f| f.engine.running_flushes;
    "neokv_rocksdb_running_compactions", WholeGauge, "Compactions in progress.",
        |f| f.engine.running_compactions;
    "neokv_rocksdb_open_snapshots", WholeGauge,
        "Open RocksDB snapshots.", |f| f.engine.open_snapshots;
    "neokv_command_calls_total", Counters by "command", "Number of calls, by command.",
        |f| by_command(f, |it| it.calls);
    "neokv_command_microseconds_total", Counters by "command",
        "Time from dispatch to reply, by command; the time of a write batch is divided equally \
        among its commands.",
        |f| by_command(f, |it| it.microseconds);
    "neokv_errors_total", Counters by "code",
        "Error replies by code; the codes that scripts make up count as OTHER.", errors;
    "neokv_namespace_stored_bytes", NamespaceGauges,
        "Size of a namespace's live keys and values in the whole cluster, before compression. \
        Every store reports it, so do not sum it. A store that is cut off keeps the last reports \
        of the others.",
        |f| by_namespace(f, |it| it.bytes);
    "neokv_namespace_maxmemory_bytes", NamespaceGauges,
        "Limit on a namespace's stored bytes; 0 for none.", |f| by_namespace(f, |it| it.limit);
    "neokv_rocksdb_family_bytes", WholeGauges by "family",
        "Size of the live files by column family.", |f| by_family(f, |it| it.live_file_bytes);
    "neokv_rocksdb_family_keys", WholeGauges by "family", "Estimated keys by column family.",
        |f| by_family(f, |it| it.keys);
}

fn by_command(facts: &Facts, read: fn(&CommandCount) -> u64) -> Series<u64> {
    facts.server.command_stats.iter().map(|count| (count.name, read(count))).collect()
}

fn by_namespace(facts: &Facts, read: fn(&StoredFacts) -> u64) -> Vec<(u32, u64)> {
    facts.namespaces.iter().map(|namespace| (namespace.id, read(&namespace.stored))).collect()
}

fn by_family(facts: &Facts, read: fn(&FamilyStats) -> u64) -> Series<u64> {
    facts.engine.families.iter().map(|stats| (stats.family.name(), read(stats))).collect()
}

/// Every code, also at zero: an alert on an increase misses an event that begins its series.
fn errors(facts: &Facts) -> Series<u64> {
    let count = |code| facts.server.error_stats.iter().find(|it| it.0 == code).map_or(0, |it| it.1);
    PUBLIC_CODES.iter().map(|code| (*code, count(*code))).collect()
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}
