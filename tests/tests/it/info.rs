//! INFO and MEMORY DOCTOR, as monitoring tools read them.

use std::collections::BTreeMap;
use std::time::UNIX_EPOCH;

use neokv_tests::client::Connection;
use neokv_tests::process::Server;

use crate::support::{ask, check, info, neokv, send, text, until};

/// The fields of Redis 8 for which NeoKV has no true value, by the reason. `*` ends a prefix.
const ABSENT: &[(&str, &str)] = &[
    (
        "they describe a build of Redis",
        "redis_git_* redis_build_id gcc_version atomicvar_api monotonic_clock",
    ),
    (
        "there is no single event loop, timer or main thread",
        "hz configured_hz io_thread* eventloop_* instantaneous_eventloop_* active_clients \
         total_client_processing_events clients_in_timeout_table used_cpu_sys_main_thread \
         used_cpu_user_main_thread",
    ),
    ("accesses are not tracked", "lru_clock"),
    (
        "keys are on disk, and the caches have their own fields",
        "used_memory_overhead used_memory_startup used_memory_dataset* db0_distrib_* \
         mem_not_counted_for_evict mem_overhead_db_hashtable_rehashing",
    ),
    (
        "Raft replicates, so 0 would be false",
        "cluster_connections mem_cluster_* mem_replica_full_sync_buffer total_net_repl_* \
         instantaneous_input_repl_kbps instantaneous_output_repl_kbps repl_backlog_size",
    ),
    (
        "the log is not an append-only file",
        "aof_current_size aof_base_size aof_buffer_length aof_pending_bio_fsync aof_delayed_fsync \
         mem_aof_buffer",
    ),
    (
        "expiry has neither cycles nor a lazy form",
        "expired_keys_active expired_subkeys_active expired_stale_perc \
         expired_time_cap_reached_count expire_cycle_cpu_milliseconds",
    ),
    ("LATENCY HISTOGRAM has only powers of two", "latency_percentiles_usec_*"),
    ("CONFIG GET has the addresses", "listener*"),
    (
        "they are not measured",
        "used_memory_lua* used_memory_vm_* used_memory_scripts* used_memory_functions \
         used_memory_peak_time allocator_muzzy mem_clients_normal_* client_recent_max_* \
         total_watched_keys current_fork_perc current_save_keys_* sync_full evicted_clients \
         evicted_scripts unexpected_error_replies dump_payload_sanitizations total_reads_processed \
         total_writes_processed client_query_buffer_limit_disconnections reply_buffer_* \
         client_output_buffer_limit_disconnections avg_pipeline_length* slowlog_commands_* \
         acl_access_denied_tls_cert",
    ),
];

/// The fields whose values depend on the process or on time, in the same form.
const OWN_VALUES: &str = "redis_version process_id run_id tcp_port server_time_usec executable \
    uptime_in_seconds used_* allocator_* rss_overhead_* mem_fragmentation_* mem_allocator \
    mem_clients_normal maxclients rdb_last_save_time rdb_last_bgsave_time_sec total_net_* \
    instantaneous_* master_replid master_repl_offset module cmdstat_* db0";

/// The value of each field, by its section and its name.
type Fields = BTreeMap<(String, String), String>;

fn fields(client: &mut Connection) -> Fields {
    let (reply, mut section) = (send(client, "INFO everything"), "");
    let fields = text(&reply).lines().filter_map(|line| {
        section = line.strip_prefix("# ").unwrap_or(section);
        let (name, value) = line.split_once(':')?;
        Some(((section.to_owned(), name.to_owned()), value.to_owned()))
    });
    fields.collect()
}

/// The numbers in a database's line.
fn database(client: &mut Connection, index: u8) -> BTreeMap<String, i64> {
    let line = &fields(client)[&("Keyspace".into(), format!("db{index}"))];
    let pairs = line.split(',').map(|pair| pair.split_once('=').unwrap());
    pairs.map(|(name, value)| (name.to_owned(), value.parse().unwrap())).collect()
}

/// `keys`, `expires` and `expires_exact`.
fn counts(client: &mut Connection, index: u8) -> (i64, i64, u64) {
    let line = database(client, index);
    (line["keys"], line["expires"], info(client, "neokv", "expires_exact"))
}

/// Sends a command so many times, with a number in place of `#`.
fn repeat(client: &mut Connection, count: u32, line: &str) {
    for first in (0..count).step_by(1000) {
        let numbers = first..count.min(first + 1000);
        for number in numbers.clone() {
            client.queue(&Vec::from_iter(line.replace('#', &number.to_string()).split(' ')));
        }
        client.flush().unwrap();
        numbers.for_each(|_| assert!(!client.receive().unwrap().is_error()));
    }
}

#[test]
fn expiring_keys_are_counted() {
    let server = neokv(&["--initial-regions", "4"]);
    let client = &mut server.connect().unwrap();
    repeat(client, 1500, "SET a# 1 EX 900");
    assert_eq!(counts(client, 0), (1500, 1500, 1));
    repeat(client, 40_000, "SET b# 1");
    repeat(client, 1200, "HSETEX c# EX 900 FIELDS 1 f 1");
    assert_eq!(counts(client, 0), (42_700, 1500, 1));
    assert_eq!(database(client, 0)["subexpiry"], 1200);
    check(client, &[("SELECT 1", "OK")]);
    repeat(client, 3000, &format!("SET a# {} EX 900", "x".repeat(4000)));
    repeat(client, 10, "SET b# 1");
    assert_eq!(counts(client, 1), (3010, 3000, 1));
}

#[test]
fn many_expiring_keys_are_exact_beside_a_small_database() {
    let server = neokv(&[]);
    let client = &mut server.connect().unwrap();
    repeat(client, 50_000, "SET a# 1 EX 900");
    assert_eq!(counts(client, 0), (50_000, 50_000, 1));
    repeat(client, 50_000, "SET b# 1");
    assert_eq!(counts(client, 0), (100_000, 50_000, 1));
    check(client, &[("SELECT 1", "OK")]);
    repeat(client, 7, "SET a# 1 EX 900");
    repeat(client, 5, "SET b# 1");
    assert_eq!(counts(client, 1), (12, 7, 1));
}

#[test]
fn flushed_keys_do_not_count_as_expiring() {
    let server = neokv(&[]);
    let client = &mut server.connect().unwrap();
    check(client, &[("SET other 1", "OK"), ("SELECT 1", "OK")]);
    repeat(client, 500, "SET a# 1 EX 900");
    check(client, &[("FLUSHDB", "OK")]);
    repeat(client, 500, "SET a# 1");
    repeat(client, 3, "EXPIRE a# 5000");
    assert_eq!(counts(client, 1), (500, 3, 1));
}

#[test]
fn avg_ttl_is_the_mean_of_the_ttls() {
    let server = neokv(&[]);
    let client = &mut server.connect().unwrap();
    let (a, b) = ("SET a 1 PXAT 4000000000000", "SET b 1 PXAT 4200000000000");
    check(client, &[(a, "OK"), (b, "OK"), ("SET c 1", "OK")]);
    let now_ms = || i64::try_from(UNIX_EPOCH.elapsed().unwrap().as_millis()).unwrap();
    let (before, mean, after) = (now_ms(), database(client, 0)["avg_ttl"], now_ms());
    assert!((before..=after).contains(&(4_100_000_000_000 - mean)), "{mean}");
}

fn is_match(pattern: &str, name: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == name, |prefix| name.starts_with(prefix))
}

/// What a tool must parse: an integer, a decimal, or text.
fn kind(value: &str) -> (bool, bool) {
    (value.parse::<i64>().is_ok(), value.parse::<f64>().is_ok() && value.contains('.'))
}

/// The fields of a server that has done a little of everything.
fn fields_after_work(server: &Server) -> Fields {
    let [mut client, mut subscriber, mut watcher] = [(); 3].map(|()| server.connect().unwrap());
    until("the end of loading", || !send(&mut client, "PING").is_error());
    send(&mut subscriber, "SSUBSCRIBE news");
    send(&mut watcher, "WATCH watched");
    let library = "#!lua name=l\\nredis.register_function('f', function() end) \
                   redis.register_function('g', function() end)";
    let load = format!("FUNCTION LOAD \"{library}\"");
    for line in ["CONFIG RESETSTAT", &load, "SCRIPT LOAD return", "SAVE", "SET a 1 EX 900"] {
        assert!(!send(&mut client, line).is_error(), "{line}");
    }
    for line in ["GET a", "GET b", "LPUSH a 1", "AUTH nobody wrong"] {
        send(&mut client, line);
    }
    fields(&mut client)
}

#[test]
fn every_field_is_compared_with_redis_8() {
    let program = std::env::home_dir().unwrap().join(".cache/neokv/redis8/bin/redis-server");
    let redis = Server::valkey_at(&program, &["--appendonly", "yes"]).unwrap();
    let (theirs, ours) = (fields_after_work(&redis), fields_after_work(&neokv(&[])));
    let absent = Vec::from_iter(ABSENT.iter().flat_map(|(_, names)| names.split(' ')));
    let mut wrong = Vec::new();
    for (field @ (_, name), expected) in &theirs {
        let is_listed = absent.iter().any(|pattern| is_match(pattern, name));
        let is_own = OWN_VALUES.split(' ').any(|pattern| is_match(pattern, name));
        let is_right = match ours.get(field) {
            None => is_listed,
            Some(found) if is_own => !is_listed && kind(found) == kind(expected),
            Some(found) => !is_listed && found == expected,
        };
        wrong.extend(
            (!is_right).then(|| format!("{field:?}: {:?}, not {expected}", ours.get(field))),
        );
    }
    let unused = absent.iter().filter(|it| !theirs.keys().any(|(_, name)| is_match(it, name)));
    wrong.extend(unused.map(|pattern| format!("Redis has no {pattern}")));
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn memory_doctor_describes_the_process() {
    let server = neokv(&["--memory", "300mb"]);
    let client = &mut server.connect().unwrap();
    let report = send(client, "MEMORY DOCTOR");
    assert!(text(&report).starts_with("No memory problem was found."), "{report:?}");
    assert!(text(&report).contains("--memory is 300.00M"), "{report:?}");
    assert!(ask(client, "MEMORY HELP").contains("DOCTOR"));
    check(client, &[("MULTI", "OK"), ("MEMORY DOCTOR", "QUEUED"), ("SET a 1", "QUEUED")]);
    assert!(ask(client, "EXEC").contains("No memory problem"));
}
