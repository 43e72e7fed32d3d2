//! The fields of Redis's INFO that count what never happens here, or say that it is off.

/// A section, a value, and the fields that always have it.
const FIELDS: &[(&str, &str, &str)] = &[
    // There are no Redis replicas.
    ("Memory", "0", "mem_replication_backlog mem_total_replication_buffers mem_clients_slaves"),
    ("Stats", "0", "sync_partial_ok sync_partial_err slave_expires_tracked_keys"),
    ("Replication", "0000000000000000000000000000000000000000", "master_replid2"),
    ("Replication", "-1", "second_repl_offset"),
    ("Replication", "0", "repl_backlog_active repl_backlog_first_byte_offset repl_backlog_histlen"),
    // The process never forks.
    ("Persistence", "0", "current_cow_peak current_cow_size current_cow_size_age"),
    ("Persistence", "0", "rdb_last_cow_size aof_last_cow_size"),
    ("Persistence", "0", "module_fork_in_progress module_fork_last_cow_size"),
    ("Stats", "0", "total_forks latest_fork_usec"),
    // The log is trimmed, never rewritten, and a start loads no RDB file.
    ("Persistence", "0", "aof_rewrite_in_progress aof_rewrite_scheduled aof_pending_rewrite"),
    ("Persistence", "0", "aof_rewrites aof_rewrites_consecutive_failures"),
    ("Persistence", "-1", "aof_last_rewrite_time_sec aof_current_rewrite_time_sec"),
    ("Persistence", "ok", "aof_last_bgrewrite_status"),
    ("Persistence", "0", "async_loading rdb_last_load_keys_expired rdb_last_load_keys_loaded"),
    // Memory is not defragmented, and no value is freed on another thread.
    ("Memory", "0", "active_defrag_running lazyfree_pending_objects lazyfreed_objects"),
    ("Stats", "0", "active_defrag_hits active_defrag_misses"),
    ("Stats", "0", "active_defrag_key_hits active_defrag_key_misses"),
    ("Stats", "0", "total_active_defrag_time current_active_defrag_time"),
    // Eviction never stops the node.
    ("Stats", "0", "total_eviction_exceeded_time current_eviction_exceeded_time"),
    // There is no MIGRATE.
    ("Stats", "0", "migrate_cached_sockets"),
];

/// The names and values of those in the section with this title.
pub(super) fn fields(title: &str) -> impl Iterator<Item = (&'static str, &'static str)> {
    let rows = FIELDS.iter().filter(move |(section, ..)| *section == title);
    rows.flat_map(|(_, value, names)| names.split(' ').map(|name| (name, *value)))
}

/// Whether a field is one of those.
pub(super) fn has(name: &str) -> bool {
    FIELDS.iter().any(|(.., names)| names.split(' ').any(|listed| listed == name))
}
