//! Limits on stored bytes and eviction in real processes, with no other option changed.

use std::sync::atomic::{AtomicU64, Ordering};

use neokv_tests::bench::cache::Zipf;
use neokv_tests::cluster::{Cluster, Node, Options};
use neokv_tests::process::Server;

use crate::backup::{path, run};
use crate::elastic::reshape;
use crate::scenario::Scenario;
use crate::support::{ask, check, http, info, show, until};

const LIMIT: u64 = 500_000;

/// Keys of 1,000 bytes that fill ten times the limit.
const KEYS: u32 = 5000;

fn value_of(key: &str) -> String {
    "v".repeat(1000 - key.len())
}

/// The stored bytes that `namespace list` shows.
fn listed(cluster: &Cluster, id: u32) -> Option<u64> {
    let answer = cluster.neoctl("namespace list").unwrap();
    let tenants = answer["answer"]["namespaces"].as_array().unwrap();
    let mut all = tenants.iter().chain([&answer["answer"]["default"]]);
    all.find(|it| it["id"] == id).and_then(|it| it["stored_bytes"].as_u64())
}

/// Whether some store gives a tenant a reply with this text.
fn replies(cluster: &Cluster, token: &str, line: &str, text: &str) -> bool {
    cluster.running().into_iter().any(|store| {
        let client = &mut cluster.server(store).unwrap().connect().unwrap();
        ask(client, &format!("AUTH {token}"));
        ask(client, line).contains(text)
    })
}

/// Whether some store has sent an error with this code, in any namespace.
fn has_sent(cluster: &Cluster, code: &str) -> bool {
    let line = format!("errorstat_{code}:");
    cluster.running().into_iter().any(|store| cluster.says(store, "INFO errorstats", &line))
}

#[test]
fn a_limit_survives_a_kill_and_a_restore() {
    let mut server = Server::neokv(&[]).unwrap();
    let client = &mut server.connect().unwrap();
    for number in 0..3 {
        assert_eq!(ask(client, &format!("HSET big field{number} {}", "v".repeat(100_000))), "1");
    }
    check(client, &[("CONFIG SET maxmemory 100kb", "OK")]);
    let folder = tempfile::tempdir().unwrap();
    let location = path(folder.path(), "backups");
    run(&format!("--dir {} backup create {location}", server.data().display()));
    let dir = path(folder.path(), "restored");
    run(&format!("--dir {dir} restore {location} -w"));
    server.kill().unwrap();
    server.restart().unwrap();
    for server in [server, Server::neokv_in(dir.as_ref(), &[]).unwrap()] {
        let client = &mut server.connect().unwrap();
        assert_eq!(info(client, "memory", "stored_bytes"), 300_021);
        assert!(ask(client, "SET k v").starts_with("-OOM "));
        check(client, &[("DEL big", "1"), ("SET k v", "OK")]);
    }
}

#[test]
fn keys_of_the_last_format_level_are_counted_once_and_then_evicted() {
    let mut server = Server::neokv(&["--format-level=9"]).unwrap();
    let client = &mut server.connect().unwrap();
    for number in 0..300 {
        let key = format!("k{number}");
        check(client, &[(&format!("SET {key} {} EX 9999", value_of(&key)), "OK")]);
        check(client, &[(&format!("SADD set {number:0>100}"), "1")]);
    }
    assert_eq!(info(client, "memory", "stored_bytes_complete"), 0);
    server.kill().unwrap();
    server.set_arguments(&["--maxmemory=130003", "--maxmemory-policy=volatile-random"]);
    server.restart().unwrap();
    let client = &mut server.connect().unwrap();
    until("the keys fit", || {
        info(client, "memory", "stored_bytes_complete") == 1
            && info(client, "memory", "stored_bytes") <= 130_003
    });
    check(client, &[("DBSIZE", "101")]);
    run(&format!("--dir {} verify", server.data().display()));
}

#[test]
fn a_cache_keeps_to_its_limit_through_a_failover_beside_other_tenants() {
    let mut cluster = Cluster::start(Options::default()).unwrap();
    cluster.wait_until_whole().unwrap();
    let limit = format!("--maxmemory={LIMIT}");
    let options = [&limit, "--maxmemory-policy=allkeys-lru"];
    cluster.put_limited_namespace(1, "cache", "blue", &options).unwrap();
    cluster.put_limited_namespace(2, "full", "red", &["--maxmemory=1"]).unwrap();
    let refusal = cluster.neoctl("namespace put 0 --maxmemory 1gb").unwrap_err().to_string();
    assert!(refusal.contains("CONFIG SET maxmemory"), "{refusal}");
    cluster.client().insist(&["SET", "job", "1"]).unwrap();

    let peak = AtomicU64::new(0);
    let load = |cluster: &Cluster, seed| {
        let mut cache = cluster.client().with_token("blue");
        let mut random = fastrand::Rng::with_seed(seed);
        let zipf = Zipf::new(KEYS);
        for number in 0..700 {
            let key = format!("k{}", zipf.draw(&mut random));
            cache.insist(&["SET", &key, &value_of(&key)]).unwrap();
            if number % 20 == 0 {
                let text = show(&cache.insist(&["INFO", "memory"]).unwrap());
                let stored = text.split("stored_bytes:").nth(1).unwrap();
                let digits = stored.split(|it: char| !it.is_ascii_digit()).next().unwrap();
                peak.fetch_max(digits.parse().unwrap(), Ordering::Relaxed);
            }
        }
    };
    for round in 0..2 {
        std::thread::scope(|scope| {
            for client in 0..4 {
                let load = &load;
                let cluster = &cluster;
                scope.spawn(move || load(cluster, 4 * round + client));
            }
        });
        // The clients repeat a refused write, so only the stores can tell that there was none.
        for code in ["OOM", "BUSY"] {
            assert!(!has_sent(&cluster, code), "{code}");
        }
        if round == 0 {
            cluster.kill(cluster.busiest().unwrap()).unwrap();
        }
    }
    // Only now, because the operator sees the errors of all tenants together.
    until("the tenant is full", || replies(&cluster, "red", "SET key value", "-OOM "));
    assert!(has_sent(&cluster, "OOM"));
    assert!(peak.into_inner() <= LIMIT * 115 / 100);
    let leader = cluster.busiest().unwrap();
    let client = &mut cluster.server(leader).unwrap().connect().unwrap();
    check(client, &[("AUTH blue", "OK")]);
    let stored = 1000 * ask(client, "DBSIZE").parse::<u64>().unwrap();
    assert!(stored.abs_diff(LIMIT) <= LIMIT * 15 / 100, "{stored}");
    until("the list has them", || {
        listed(&cluster, 1).is_some_and(|it| it.abs_diff(stored) < 50_000)
    });
    until("and the others", || [listed(&cluster, 0), listed(&cluster, 2)] == [Some(4), Some(8)]);
}

#[test]
fn the_metrics_of_every_store_show_each_namespace_of_the_whole_cluster() {
    // One of the four stores has no replica, and must ask the others.
    let mut cluster = Cluster::start(Options { stores: 4, ..Options::default() }).unwrap();
    cluster.wait_until_whole().unwrap();
    let mut ports = Vec::new();
    for store in cluster.running() {
        ports.push(cluster.add_probes(Node::Store(store)).unwrap().port());
        cluster.stop(Node::Store(store)).unwrap();
        cluster.restart(store).unwrap();
    }
    cluster.wait_until_whole().unwrap();
    cluster.put_limited_namespace(7, "cache", "blue", &["--maxmemory=5000"]).unwrap();
    cluster.put_namespace(8, "empty", "red").unwrap();
    cluster.client().insist(&["SET", "job", "1"]).unwrap();
    let mut cache = cluster.client().with_token("blue");
    cache.insist(&["SET", "page", &value_of("page")]).unwrap();
    let until_all_show = |lines: &[&str]| {
        for port in &ports {
            until("the store shows them", || {
                let page = http(*port, "/metrics");
                let shown = page.lines().filter_map(|it| it.strip_prefix("neokv_namespace_"));
                let is_complete = page.contains("\nneokv_stored_bytes_complete 1\n");
                is_complete && shown.eq(lines.iter().copied())
            });
        }
    };
    until_all_show(&[
        r#"stored_bytes{namespace="0"} 4"#,
        r#"stored_bytes{namespace="7"} 1000"#,
        r#"stored_bytes{namespace="8"} 0"#,
        r#"maxmemory_bytes{namespace="0"} 0"#,
        r#"maxmemory_bytes{namespace="7"} 5000"#,
        r#"maxmemory_bytes{namespace="8"} 0"#,
    ]);
    cache.insist(&["DEL", "page"]).unwrap();
    cluster.neoctl("namespace remove 8").unwrap();
    until_all_show(&[
        r#"stored_bytes{namespace="0"} 4"#,
        r#"stored_bytes{namespace="7"} 0"#,
        r#"maxmemory_bytes{namespace="0"} 0"#,
        r#"maxmemory_bytes{namespace="7"} 5000"#,
    ]);
}

#[test]
fn the_last_report_of_an_unreachable_leader_is_marked_incomplete() {
    let cluster = Cluster::start(Options { stores: 4, ..Options::default() }).unwrap();
    cluster.wait_until_whole().unwrap();
    cluster.client().insist(&["SET", "job", "1"]).unwrap();
    let mut stores = cluster.running();
    let has_no_replica = |store: &usize| cluster.says(*store, "INFO raft", "raft_regions:0");
    let spare = stores.remove(stores.iter().position(has_no_replica).unwrap());
    let client = &mut cluster.server(spare).unwrap().connect().unwrap();
    let mut until_shown = |is_complete: bool| {
        until("the store shows it", || {
            info(client, "memory", "stored_bytes_complete") == u64::from(is_complete)
                && info(client, "memory", "stored_bytes") == 4
        });
    };
    until_shown(true);
    for store in &stores {
        cluster.pause(*store).unwrap();
    }
    until_shown(false);
    for store in &stores {
        cluster.resume(*store).unwrap();
    }
    until_shown(true);
}

#[test]
fn stored_bytes_stay_the_same_through_splits_and_merges() {
    let cluster = Scenario::start(1, &[]);
    cluster.put_namespace(1, "shop", "blue").unwrap();
    let mut client = cluster.client().with_token("blue");
    for number in 0..100 {
        let key = format!("k{number}");
        client.insist(&["SET", &key, &value_of(&key)]).unwrap();
    }
    for (written, splits) in (100..).zip([true, true, false, false]) {
        until("the keys are listed", || listed(&cluster, 1) == Some(written * 1000));
        reshape(&cluster, splits);
        // With another key, an old figure cannot pass for the new one.
        let key = format!("k{written}");
        client.insist(&["SET", &key, &value_of(&key)]).unwrap();
    }
    until("the keys are listed", || listed(&cluster, 1) == Some(104_000));
}

#[test]
fn a_restored_cluster_has_the_limits_and_the_bytes_of_its_tenants() {
    let folder = tempfile::tempdir().unwrap();
    let location = path(folder.path(), "backups");
    let meta = |cluster: &Scenario| format!("--meta {} --timeout 30s", cluster.meta_addresses());
    let source = Scenario::with_meta(&[], &[]);
    source.put_limited_namespace(2, "full", "red", &["--maxmemory=1"]).unwrap();
    source.client().with_token("red").insist(&["SET", "key", "value"]).unwrap();
    run(&format!("{} backup create {location} --max-pause 2s", meta(&source)));
    drop(source);

    let target = Scenario::with_meta(&[], &[]);
    run(&format!("{} restore {location} -w", meta(&target)));
    until("the key is listed", || listed(&target, 2) == Some(8));
    until("the tenant is full", || replies(&target, "red", "SET key value", "-OOM "));
}
