//! Proxies as one server: subscribers, the order of messages, and clients across the stores.

use std::any::Any;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use neokv_raftstore::Consistency;
use neokv_raftstore::transport::{Endpoint, Message, MessageKind, TransportError};

use super::setups::{divided, proxies, until};
use crate::peers::rpc::{self, Body, Notices, Resync};
use crate::testing::client::Client;
use crate::testing::cluster::Cluster;

const SCRIPT: &str = r#"EVAL "return redis.call('publish', 'c', ARGV[1])" 1 k"#;

/// Three proxies at format level 5. Store 1 leads.
async fn one_server() -> Cluster {
    proxies(&[1]).await
}

/// A client of a store that has sent this command.
async fn after(cluster: &Cluster, store: u64, line: &str) -> Client {
    let mut client = cluster.client(store).await;
    client.ask(line).await;
    client
}

/// A store at which the notices of one sender arrive late.
struct Delayed {
    store: Arc<dyn Endpoint>,
    sender: u64,
    delay: Duration,
}

impl Endpoint for Delayed {
    fn receive(&self, message: Message) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        let is_late = message.kind == MessageKind::Command
            && match rpc::receive(message.body.clone()).unwrap().1 {
                Body::Notices(Notices { first: Some(it), .. })
                | Body::Resync(Resync { next: Some(it), .. }) => it.sender == self.sender,
                // A question does not name its sender.
                other => matches!(other, Body::Query(_)),
            };
        let (store, delay) = (Arc::clone(&self.store), self.delay * u32::from(is_late));
        Box::pin(async move {
            tokio::time::sleep(delay).await;
            store.receive(message).await
        })
    }

    fn compare(&self, region: u64) -> BoxFuture<'static, Result<Consistency, TransportError>> {
        self.store.compare(region)
    }

    fn connected(&self, from: u64) -> Box<dyn Any + Send + Sync> {
        self.store.connected(from)
    }
}

/// Delays what a sender tells store 3, for as long as the result is held.
fn delay(cluster: &Cluster, sender: u64, delay: Duration) -> Arc<dyn Endpoint> {
    let store = Arc::clone(cluster.endpoint(3));
    let delayed: Arc<dyn Endpoint> = Arc::new(Delayed { store, sender, delay });
    cluster.network.join(3, &delayed);
    delayed
}

#[tokio::test(flavor = "multi_thread")]
async fn publish_counts_the_subscribers_of_all_stores() {
    let cluster = one_server().await;
    let mut listener = after(&cluster, 2, "SUBSCRIBE c").await;
    let script = format!("{SCRIPT} m");
    for store in 1..=3 {
        let mut client = cluster.client(store).await;
        client.check(&[("PUBLISH c m", "1"), (&script, "1"), ("PUBLISH other m", "0")]).await;
        client.check(&[("MULTI", "OK"), ("PUBLISH c m", "QUEUED"), ("EXEC", "[1]")]).await;
        client.check(&[("MULTI", "OK"), ("PUBLISH c m", "QUEUED"), (&script, "QUEUED")]).await;
        client.check(&[("EXEC", "[1 1]")]).await;
    }
    for _ in 0..15 {
        assert_eq!(listener.receive().await, "[message c m]");
    }
    let _more =
        [after(&cluster, 1, "PSUBSCRIBE c*").await, after(&cluster, 1, "SSUBSCRIBE c").await];
    let mut client = cluster.client(3).await;
    client.check(&[("PUBLISH c m", "2"), ("SPUBLISH c m", "1")]).await;
    listener.receive().await;
    listener.check(&[("UNSUBSCRIBE c", "[unsubscribe c 0]")]).await;
    client.check(&[("PUBLISH c m", "1")]).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscriber_does_not_count_after_reset() {
    let cluster = one_server().await;
    let _delayed = delay(&cluster, 2, Duration::from_millis(50));
    let mut client = cluster.client(3).await;
    after(&cluster, 2, "SUBSCRIBE c").await.check(&[("RESET", "RESET")]).await;
    client.check(&[("PUBLISH c m", "0")]).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pubsub_covers_all_stores() {
    let (cluster, mut listeners) = (one_server().await, Vec::new());
    for store in 1..=3 {
        let mut listener = after(&cluster, store, "SUBSCRIBE c").await;
        for line in ["SUBSCRIBE c#", "PSUBSCRIBE p", "PSUBSCRIBE p#", "SSUBSCRIBE s"] {
            listener.ask(&line.replace('#', &store.to_string())).await;
        }
        listeners.push(listener);
    }
    let mut client = cluster.client(2).await;
    client
        .check(&[
            ("PUBSUB NUMSUB c c3 s", "[c 3 c3 1 s 0]"),
            ("PUBSUB CHANNELS", "[c c1 c2 c3]"),
            ("PUBSUB CHANNELS *3", "[c3]"),
            ("PUBSUB NUMPAT", "4"),
            ("PUBSUB SHARDCHANNELS", "[s]"),
            ("PUBSUB SHARDNUMSUB s c", "[s 3 c 0]"),
        ])
        .await;
    drop(listeners);
    until(&mut client, "PUBSUB CHANNELS", |reply| reply == "[]").await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_proxies_each_node_answers_for_itself() {
    let cluster = divided(false, &[]).await;
    let mut listener = after(&cluster, 2, "SUBSCRIBE c").await;
    // Store 2 sends two batches, and could send its counts between them.
    let mut witness = after(&cluster, 1, "SUBSCRIBE w").await;
    for _ in 0..2 {
        after(&cluster, 2, "PUBLISH w m").await;
        witness.receive().await;
    }
    let mut client = cluster.client(1).await;
    client.check(&[("PUBLISH c m", "0"), ("PUBSUB NUMSUB c", "[c 0]")]).await;
    assert_eq!(listener.receive().await, "[message c m]");
    assert_eq!(client.ask("CLIENT LIST").await.lines().count(), 2);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_message_overtakes_an_earlier_one_on_a_slower_way() {
    let cluster = one_server().await;
    let mut listener = after(&cluster, 3, "SUBSCRIBE c").await;
    let mut clients = [cluster.client(1).await, cluster.client(2).await];
    clients[0].check(&[("CONFIG SET notify-keyspace-events K$", "OK")]).await;
    listener.ask("SUBSCRIBE __keyspace@0__:k").await;
    // The pipeline splits at spaces.
    let script = |text| format!("EVAL redis.call('publish','c',ARGV[1]) 1 k {text}");
    let lines = format!(
        "PUBLISH c 1;{};PUBLISH c 3;SET k v;PUBLISH c 4;MULTI;PUBLISH c 5;{};EXEC;\
         MULTI;GET k;PUBLISH c 7;EXEC;{}",
        script(2),
        script(6),
        script(8)
    );
    let lines: Vec<&str> = lines.split(';').collect();
    for slow in [1, 2] {
        let _delayed = delay(&cluster, slow, Duration::from_millis(30));
        clients[1].pipeline(&lines).await;
        // As a pool of connections behind a load balancer sends them.
        for (client, line) in [(0, "PUBLISH c 9"), (1, "PUBLISH c 10"), (0, &script(11))] {
            clients[client].call(line).await;
        }
        clients[1].call("PUBLISH c 12").await;
        for number in 1..=12 {
            assert_eq!(listener.receive().await, format!("[message c {number}]"));
            if number == 3 {
                assert_eq!(listener.receive().await, "[message __keyspace@0__:k set]");
            }
        }
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hung_store_is_not_waited_for_again_and_a_silent_one_is_not_counted() {
    let cluster = one_server().await;
    let _there = after(&cluster, 3, "SUBSCRIBE c").await;
    let (mut near, mut client) = (after(&cluster, 1, "SUBSCRIBE c").await, cluster.client(2).await);
    let hung = delay(&cluster, 2, Duration::from_secs(3600));
    // A wait for each would take more than 16 minutes.
    let publishing = async {
        for _ in 0..1000 {
            client.ask("PUBLISH c m").await;
            assert_eq!(near.receive().await, "[message c m]");
        }
    };
    tokio::time::timeout(Duration::from_secs(120), publishing).await.unwrap();
    client.check(&[("CLIENT LIST", "TRYAGAIN failed to list all clients: 1 of…")]).await;
    cluster.network.join(3, cluster.endpoint(3));
    drop(hung);

    let _other = after(&cluster, 3, "SUBSCRIBE d").await;
    let mut client = cluster.client(1).await;
    client.check(&[("PUBSUB NUMSUB d", "[d 1]")]).await;
    cluster.network.cut_one_way(3, 1);
    until(&mut client, "PUBSUB NUMSUB d", |reply| reply == "[d 0]").await;
    cluster.network.heal_all();
    let _again = after(&cluster, 3, "SUBSCRIBE e").await;
    until(&mut client, "PUBSUB NUMSUB e", |reply| reply == "[e 1]").await;
    cluster.stop().await;
}

/// The value of a field in a line of CLIENT LIST.
fn field<'l>(line: &'l str, name: &str) -> &'l str {
    line.split(' ').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('=')).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_of_all_stores_are_listed_unblocked_and_killed() {
    let cluster = one_server().await;
    let mut worker = after(&cluster, 2, "CLIENT SETNAME worker").await;
    let _listeners =
        [after(&cluster, 1, "SUBSCRIBE c").await, after(&cluster, 2, "SUBSCRIBE c").await];
    let (mut idle, mut admin) = (cluster.client(1).await, cluster.client(3).await);
    let (id, idle_id) = (worker.ask("CLIENT ID").await, idle.ask("CLIENT ID").await);
    let all = admin.ask("CLIENT LIST").await;
    assert_eq!(BTreeSet::from_iter(all.lines().map(|line| field(line, "id"))).len(), 5, "{all}");
    assert_eq!(admin.ask("CLIENT LIST TYPE pubsub").await.lines().count(), 2);
    assert_eq!(admin.ask("CLIENT LIST FLAGS P NOT-DB 1").await.lines().count(), 2);
    let two = admin.ask(&format!("CLIENT LIST ID {id} 5 -1 {idle_id}")).await;
    assert_eq!(Vec::from_iter(two.lines().map(|line| field(line, "name"))), ["worker", ""]);

    worker.send("BLPOP jobs 0").await;
    until(&mut admin, &format!("CLIENT UNBLOCK {id} ERROR"), |reply| reply == "1").await;
    assert!(worker.receive().await.starts_with("UNBLOCKED"));
    let address = field(two.lines().last().unwrap(), "addr");
    admin
        .check(&[
            (&format!("CLIENT UNBLOCK {id}"), "0"),
            (&format!("CLIENT KILL ID {id}"), "1"),
            (&format!("CLIENT KILL ID {id}"), "0"),
            (&format!("CLIENT KILL {address}"), "OK"),
            (&format!("CLIENT KILL {address}"), "ERR No such client"),
            ("CLIENT KILL TYPE pubsub", "2"),
            ("CLIENT KILL TYPE nonsense", "ERR Unknown client type 'nonsense'"),
        ])
        .await;
    assert_eq!(admin.ask("CLIENT LIST").await.lines().count(), 1);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pause_holds_the_writes_of_all_stores() {
    let cluster = one_server().await;
    let mut admin = cluster.client(2).await;
    admin.check(&[("CLIENT PAUSE 600000 WRITE", "OK")]).await;
    let mut writers = [cluster.client(1).await, cluster.client(3).await];
    for writer in &mut writers {
        writer.check(&[("GET k", "nil")]).await;
        writer.send("SET k v").await;
    }
    let is_held = |line: &&str| field(line, "flags").contains('b');
    until(&mut admin, "CLIENT LIST", |list| list.lines().filter(is_held).count() == 2).await;
    admin.check(&[("GET k", "nil")]).await;
    cluster.client(3).await.check(&[("CLIENT UNPAUSE", "OK")]).await;
    for writer in &mut writers {
        assert_eq!(writer.receive().await, "OK");
    }
    admin.check(&[("SET k w", "OK")]).await;

    cluster.network.cut_one_way(2, 3);
    admin.check(&[("CLIENT PAUSE 1 WRITE", "ERR outcome unknown: 1 of the stores…")]).await;
    cluster.stop().await;
}
