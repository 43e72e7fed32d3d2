//! A tenant's statistics show what it does, and nothing of others.

use std::collections::BTreeMap;

use super::namespace;
use super::setups::{DEADLINE, proxies, standalone, until};
use crate::access::schema::Namespace;
use crate::testing::client::Client;

fn tenants() -> [Namespace; 2] {
    [namespace(1, "shop", "blue"), namespace(2, "blog", "red")]
}

async fn login(port: u16, token: &str) -> Client {
    let mut client = Client::connect(port).await;
    client.check(&[(&format!("AUTH {token}"), "OK")]).await;
    client
}

/// The fields in the reply to a command that runs INFO.
async fn fields(client: &mut Client, line: &str) -> BTreeMap<String, String> {
    let text = client.ask(line).await;
    let pairs = text.lines().filter_map(|line| line.split_once(':'));
    pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

/// Three hits, two misses, three writes, two errors, and one key that expires.
async fn work(client: &mut Client) {
    client
        .check(&[
            ("SELECT 2", "OK"),
            ("SET a 1", "OK"),
            ("MGET a a none", "[1 1 nil]"),
            (
                r#"EVAL "redis.call('set', 'b', 1) return redis.call('mget', 'b', 'c')" 0"#,
                "[1 nil]",
            ),
            ("LPUSH a x", "WRONGTYPE …"),
            ("GET", "ERR wrong number…"),
            ("SET brief 1 PX 1", "OK"),
        ])
        .await;
    until(client, "DBSIZE", |keys| keys == "2").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_sees_its_own_counts_on_the_leader_and_through_a_proxy() {
    let cluster = proxies(&[1]).await;
    (1..=3).for_each(|store| cluster.context(store).schema.learn(tenants()));
    work(&mut cluster.client(1).await).await;
    let mut blog = login(cluster.port(2), "red").await;
    work(&mut blog).await;
    let mut shop = login(cluster.port(2), "blue").await;
    work(&mut shop).await;
    until(&mut shop, "INFO stats", |it| !it.contains("expired_keys:0")).await;
    for mut client in [shop, login(cluster.port(1), "blue").await] {
        // An answer may be late on a busy machine.
        let began = std::time::Instant::now();
        let seen = loop {
            let seen = fields(&mut client, "INFO everything").await;
            if !seen.contains_key("stats_incomplete") {
                break seen;
            }
            assert!(began.elapsed() < DEADLINE, "{seen:?}");
        };
        for (name, expected) in [
            ("keyspace_hits", "3"),
            ("keyspace_misses", "2"),
            ("expired_keys", "1"),
            ("rdb_changes_since_last_save", "3"),
            ("total_error_replies", "2"),
            ("errorstat_WRONGTYPE", "count=1"),
            ("connected_clients", "1"),
            ("total_connections_received", "2"),
        ] {
            assert_eq!(seen[name], expected, "{name}");
        }
        assert!(seen["cmdstat_set"].starts_with("calls=3,"), "{seen:?}");
        assert!(seen["cmdstat_get"].ends_with("rejected_calls=1,failed_calls=0"), "{seen:?}");
    }
    // The operator sees the totals of a store.
    let mut operator = cluster.client(1).await;
    assert_eq!(fields(&mut operator, "INFO stats").await["keyspace_hits"], "9");
    cluster.network.cut(1, 2);
    assert_eq!(fields(&mut blog, "INFO commandstats").await["stats_incomplete"], "1");
    cluster.network.heal_all();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_that_a_tenant_sees_changes_with_the_work_of_others() {
    /// These follow the clock, or the tenant's own questions.
    const MOVING: &str = "server_time uptime_ total_commands total_net instantaneous cmdstat_info \
        cmdstat_eval cmdstat_role cmdstat_cluster mem_clients_normal stored_bytes_complete \
        number_of_cached_scripts";
    let (node, port, dir) = standalone(1, &[]).await;
    node.context().schema.learn(tenants());
    let mut shop = login(port, "blue").await;
    let mut look = async || {
        let mut all = Vec::new();
        for line in ["INFO everything", r#"EVAL "return redis.call('info', 'everything')" 0"#] {
            let mut seen = fields(&mut shop, line).await;
            seen.retain(|name, _| !MOVING.split(' ').any(|it| name.starts_with(it)));
            all.extend(seen.iter().map(|(name, value)| format!("{name}:{value}")));
        }
        all.extend(shop.ask_all(&["ROLE", "CLUSTER SHARDS"]).await);
        all
    };
    let before = look().await;
    let mut others = [Client::connect(port).await, login(port, "red").await];
    for other in &mut others {
        work(other).await;
        other.ask_all(&["WATCH a", "SUBSCRIBE c"]).await;
    }
    let after = look().await;
    let changed = Vec::from_iter(after.iter().filter(|line| !before.contains(line)));
    assert!(changed.is_empty(), "{changed:?}");
    let executable = std::env::current_exe().unwrap();
    for path in [dir.path(), &executable].map(|path| path.to_str().unwrap()) {
        assert!(!after.concat().contains(path), "{after:?}");
    }
    shop.check(&[("MEMORY DOCTOR", "NOPERM only clients of the default namespace…")]).await;
    node.stop().await;
}

#[tokio::test]
async fn a_monitor_sees_only_its_namespace() {
    let (node, port, _dir) = standalone(1, &[]).await;
    node.context().schema.learn(tenants());
    let mut pairs = Vec::new();
    for _ in 0..3 {
        pairs.push([Client::connect(port).await, Client::connect(port).await]);
    }
    for (pair, token) in pairs.iter_mut().zip(["blue", "red"]) {
        *pair = [login(port, token).await, login(port, token).await];
    }
    for [monitor, _] in &mut pairs {
        monitor.check(&[("MONITOR", "OK")]).await;
    }
    for (key, [_, client]) in pairs.iter_mut().enumerate() {
        client.ask(&format!("EVAL \"redis.call('get', KEYS[1])\" 1 {key}")).await;
    }
    for [_, client] in &mut pairs {
        client.ask("ECHO end").await;
    }
    for (key, [monitor, _]) in pairs.iter_mut().enumerate() {
        for end in [format!(r#""1" "{key}""#), format!(r#""get" "{key}""#), r#""end""#.into()] {
            let line = monitor.receive().await;
            assert!(line.ends_with(&end), "{line}");
        }
    }
    node.stop().await;
}
