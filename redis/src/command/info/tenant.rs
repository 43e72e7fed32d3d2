//! INFO for a tenant, which must learn neither what others do nor how the machine is set up.
//!
//! [`narrow`] puts the tenant's own counts in place of the store's. Then [`filter`] keeps only the
//! fields that are listed here, so a new field is hidden from tenants until it is added.

use super::constant;
use crate::command::declare::Flag;
use crate::command::table;
use crate::process::usage::Memory;
use crate::state::facts::{Activity, Facts, ServerFacts};
use crate::state::stats::CommandCount;

/// The fields that describe only the client's namespace.
const OWN: &str = "connected_clients blocked_clients tracking_clients pubsub_clients \
    watching_clients used_memory maxmemory maxmemory_policy stored_bytes stored_bytes_complete \
    number_of_cached_scripts number_of_functions number_of_libraries mem_clients_normal \
    rdb_changes_since_last_save total_connections_received total_commands_processed \
    total_net_input_bytes total_net_output_bytes rejected_connections expired_keys evicted_keys \
    total_error_replies keyspace_hits keyspace_misses instantaneous_ops_per_sec \
    instantaneous_input_kbps instantaneous_output_kbps pubsub_channels pubsub_patterns \
    pubsubshard_channels tracking_total_keys tracking_total_items tracking_total_prefixes \
    acl_access_denied_auth acl_access_denied_cmd acl_access_denied_key acl_access_denied_channel \
    stats_incomplete expires_exact keyspace_incomplete";

/// How the names of the other such fields begin.
const OWN_PREFIXES: [&str; 2] = ["cmdstat_", "errorstat_"];

/// The fields by which clients and tools learn what the server is, and whether it serves.
const PUBLIC: &str = "redis_version neokv_version redis_mode os arch_bits multiplexing_api \
    process_id run_id tcp_port server_time_usec uptime_in_seconds uptime_in_days maxclients \
    paused_reason paused_actions paused_timeout_milliseconds mem_allocator aof_enabled fsync_mode \
    aof_last_write_status loading rdb_bgsave_in_progress rdb_last_save_time \
    rdb_last_bgsave_status role master_host master_port master_link_status slave_read_only \
    connected_slaves master_failover_state master_replid master_repl_offset module \
    cluster_enabled cluster_id store_id format_version disk_writes_refused cross_region_enabled \
    ready not_ready_reasons raft_format_level";

/// Replaces the store's totals by those of the tenant, if the client is one.
pub(super) fn narrow(facts: &mut Facts, activity: &mut Activity) {
    let Some(tenant) = &activity.tenant else { return };
    let counts = &tenant.counts;
    let mut command_stats = Vec::new();
    let mut writes: u64 = 0;
    for command in table::all() {
        let Some(counted) = counts.commands.get(command.name) else { continue };
        command_stats.push(CommandCount {
            name: command.name,
            calls: counted.calls,
            microseconds: counted.nanos / 1000,
            rejected: counted.rejected,
            failed: counted.failed,
        });
        if command.has(Flag::Write) {
            writes = writes.saturating_add(counted.calls.saturating_sub(counted.failed));
        }
    }
    facts.server = ServerFacts {
        clients: tenant.clients,
        connections: counts.connections,
        rejected_connections: counts.rejected_connections,
        commands: counts.calls(),
        input_bytes: counts.input_bytes,
        output_bytes: counts.output_bytes,
        error_replies: counts.errors.values().copied().fold(0, u64::saturating_add),
        expired_keys: counts.expired_keys,
        evicted_keys: counts.evicted_keys,
        command_stats,
        error_stats: counts.errors.clone().into_iter().collect(),
    };
    // The memory of the process grows with the data of all, and the log index with their writes.
    facts.memory = Memory { allocated: facts.stored.bytes, ..Memory::default() };
    facts.raft.applied = 0;
    activity.lookups = [counts.hits, counts.misses];
    activity.rates =
        [counts.commands_per_second, counts.input_bytes_per_second, counts.output_bytes_per_second];
    activity.writes = writes;
    activity.saves.saved_writes = 0;
}

/// The lines of INFO that a tenant may see.
pub(super) fn filter(text: &str) -> String {
    // Titles and empty lines have no colon.
    let is_kept = |line: &&str| line.split_once(':').is_none_or(|(name, _)| is_shown(name));
    text.split_inclusive("\r\n").filter(is_kept).collect()
}

fn is_shown(field: &str) -> bool {
    let name = field.strip_suffix("_human").unwrap_or(field);
    let is_database = name.strip_prefix("db").is_some_and(|index| index.parse::<u8>().is_ok());
    is_database
        || OWN_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
        || OWN.split(' ').chain(PUBLIC.split(' ')).any(|listed| listed == name)
        || constant::has(name)
}
