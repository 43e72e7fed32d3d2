//! The expiry of hash fields over sockets: its level, WATCH, the cleaner, splits and failovers.

use std::sync::Arc;
use std::time::Duration;

use neokv_encoding::family::Family;
use neokv_engine::{Direction, KeyRange, Read};
use neokv_raftstore::SplitPlan;

use super::cluster::lead;
use super::setups::{proxies, standalone, until};
use crate::node::cleaner;
use crate::testing::client::Client;

/// A time that never passes during a test.
const LATE: &str = "4102444800000";

async fn commits(client: &mut Client) -> bool {
    client.check(&[("MULTI", "OK"), ("SET other 1", "QUEUED")]).await;
    client.ask("EXEC").await == "[OK]"
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_breaks_when_a_field_expires_but_not_when_it_is_purged() {
    let (node, port, _dir) = standalone(1, &["--expire-interval", "1h"]).await;
    let (mut client, mut other) = (Client::connect(port).await, Client::connect(port).await);
    client.check(&[("HSET h stays v", "1"), ("HSETEX h PX 1 FIELDS 1 early v", "1")]).await;
    until(&mut client, "HLEN h", |reply| reply == "1").await;
    // On a busy machine the field may be gone before it is watched.
    for ms in [100, 1_000, 10_000] {
        client.check(&[(&format!("HSETEX h PX {ms} FIELDS 1 f v"), "1"), ("WATCH h", "OK")]).await;
        if client.ask("HEXISTS h f").await == "1" {
            break;
        }
        client.check(&[("UNWATCH", "OK")]).await;
    }
    until(&mut client, "HEXISTS h f", |reply| reply == "0").await;
    assert!(!commits(&mut client).await);

    // With events on, a read that meets an expired field has it purged.
    client.check(&[("CONFIG SET notify-keyspace-events Ex", "OK"), ("WATCH h", "OK")]).await;
    other.ask("SUBSCRIBE __keyevent@0__:hexpired").await;
    client.check(&[("HGET h f", "nil")]).await;
    assert_eq!(other.receive().await, "[message __keyevent@0__:hexpired h]");
    assert!(commits(&mut client).await);

    client.check(&[("WATCH h", "OK"), ("HEXPIRE h 999 FIELDS 1 stays", "[1]")]).await;
    assert!(!commits(&mut client).await);
    let keyspace = client.text("INFO keyspace").await;
    let line = "db0:keys=2,expires=0,avg_ttl=0,keys_with_volatile_items=1,subexpiry=1\r\n";
    assert!(keyspace.contains(line), "{keyspace}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn times_survive_a_split_and_a_failover_and_every_replica_is_purged() {
    let cluster = proxies(&[1, 2, 3]).await;
    let mut client = cluster.client(2).await;
    // Their slots are 15495 and 3300.
    for key in ["a", "b"] {
        client.check(&[(&format!("HSETEX {key} PXAT {LATE} FIELDS 2 f v g w"), "1")]).await;
    }
    let (region, child_peers) = (cluster.region(1, 1), vec![21, 22, 23]);
    let plan = SplitPlan { slot: 8192, child: 2, child_peers };
    region.split(region.descriptor().epoch, plan).await.unwrap();
    cluster.leader(2).await;
    lead(&cluster, 1, 3).await;
    lead(&cluster, 2, 2).await;
    for key in ["a", "b"] {
        let times = format!("[{LATE} {LATE}]");
        client.check(&[(&format!("HPEXPIRETIME {key} FIELDS 2 f g"), &times)]).await;
    }
    let script = "EVAL \"return redis.call('hpexpire', KEYS[1], 1, 'fields', 1, 'f')\" 1 b";
    client.check(&[("HPEXPIRE a 1 FIELDS 2 f g", "[1 1]"), (script, "[1]")]).await;
    client.check(&[("HPERSIST b FIELDS 1 g", "[1]")]).await;
    let (stop, stopped) = tokio::sync::watch::channel(false);
    let cleaners = [2, 3].map(|node| {
        let (store, pause) = (Arc::clone(&cluster.context(node).store), Duration::from_millis(5));
        tokio::spawn(cleaner::run(store, pause, stopped.clone(), |_, _| {}))
    });
    for store in 1..=3 {
        let engine = cluster.store(store).engine();
        let is_purged = || {
            let mut rows = engine.cursor(Family::Expire, KeyRange::all(), Direction::Forward);
            rows.as_mut().unwrap().next().unwrap().is_none()
        };
        until(&mut client, "HGETALL b", |reply| reply == "[g w]" && is_purged()).await;
    }
    client.check(&[("DBSIZE", "1")]).await;
    drop(stop);
    futures_util::future::try_join_all(cleaners).await.unwrap();
    cluster.stop().await;
}
