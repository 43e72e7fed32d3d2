//! One namespace at its limits, and another beside it that must not notice.

use bytes::Bytes;
use futures_util::FutureExt;
use neokv_encoding::slot::SlotRange;
use tempfile::TempDir;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use super::setups::{proxies, standalone, until};
use super::{limited, namespace};
use crate::access::schema::Namespace;
use crate::clients::pubsub::{ChannelKind, Message, Subscriber};
use crate::command::table;
use crate::machine::LogCommand;
use crate::node::Node;
use crate::testing::client::Client;
use crate::testing::cluster::{Cluster, Wires};

const ENDLESS: &str = r#"EVAL "redis.call('set', 'k', 'undone') while true do end" 0"#;
const OUT_OF_TIME: &str = "THROTTLED namespace \"shop\" exceeded its limit of 100 ms of run time";

/// The tokens of the namespace that misbehaves, and of the other one.
const SHOP: &str = "AUTH blue";
const BLOG: &str = "AUTH red";

fn both(shop: Namespace) -> [Namespace; 2] {
    [shop, namespace(2, "blog", "red")]
}

async fn node(shop: Namespace, options: &[&str]) -> (Node, u16, TempDir) {
    let (node, port, dir) = standalone(1, options).await;
    node.context().schema.learn(both(shop));
    (node, port, dir)
}

fn teach(cluster: &Cluster, shop: &Namespace) {
    (1..=3).for_each(|store| cluster.context(store).schema.learn(both(shop.clone())));
}

async fn client(port: u16, auth: &str) -> Client {
    let mut client = Client::connect(port).await;
    client.check(&[(auth, "OK")]).await;
    client
}

async fn subscriber(port: u16, auth: &str) -> Client {
    let mut subscriber = client(port, auth).await;
    subscriber.check(&[("SUBSCRIBE c", "[subscribe c 1]")]).await;
    subscriber
}

/// How many replies to these commands begin with `prefix`.
async fn count(client: &mut Client, lines: &[impl AsRef<str>], prefix: &str) -> usize {
    let replies = client.pipeline(lines).await;
    replies.iter().filter(|it| it.as_text().is_some_and(|it| it.starts_with(prefix))).count()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_endless_script_ends_with_its_quota_and_others_see_no_error() {
    let cluster = proxies(&[1]).await;
    teach(&cluster, &limited(1, 0));
    let mut shop = client(cluster.port(2), SHOP).await;
    let mut blog = client(cluster.port(3), BLOG).await;
    shop.send(ENDLESS).await;
    let work = async {
        loop {
            blog.check(&[("SET k v", "OK")]).await;
        }
    };
    let reply = tokio::select! {
        reply = shop.receive() => reply,
        never = work => never,
    };
    assert!(reply.starts_with("ERR Script exceeded the time limit"), "{reply}");
    teach(&cluster, &limited(0, 0));
    shop.check(&[("GET k", "nil")]).await;
    cluster.stop().await;
}

/// All of them are admitted before the first one runs.
#[tokio::test(flavor = "multi_thread")]
async fn scripts_that_wait_behind_a_slow_one_are_refused() {
    let (node, port, _dir) = node(limited(1000, 0), &[]).await;
    let scripts = ["EVAL repeat\tuntil\tfalse 1 k"; 100];
    let mut shop = client(port, SHOP).await;
    let refused = count(&mut shop, &scripts, OUT_OF_TIME).await;
    assert!(refused > 90, "{refused}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_of_endless_scripts_is_undone() {
    let (node, port, _dir) = node(limited(1000, 0), &[]).await;
    let mut shop = client(port, SHOP).await;
    shop.check(&[("MULTI", "OK"), ("SET k v", "QUEUED")]).await;
    shop.check(&[(ENDLESS, "QUEUED"); 20]).await;
    shop.check(&[("EXEC", "EXECABORT …")]).await;
    node.context().schema.learn(both(limited(0, 0)));
    shop.check(&[("GET k", "nil")]).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_reads_writes_and_read_only_scripts_count_as_run_time() {
    let (node, port, _dir) = node(limited(0, 0), &[]).await;
    let mut shop = client(port, SHOP).await;
    let members: Vec<String> = (0..5000).map(|it| it.to_string()).collect();
    shop.check(&[(&format!("SADD s {}", members.join(" ")), "5000")]).await;
    let slow = ["SINTERCARD 2 s s", "SUNIONSTORE t s s", "EVAL_RO repeat\tuntil\tfalse 1 s"];
    for (commands, line) in (998..).zip(slow) {
        // A changed limit is a new quota, of which nothing is used.
        node.context().schema.learn(both(limited(commands, 0)));
        let refused = count(&mut shop, &[line; 500], OUT_OF_TIME).await;
        assert!((1..500).contains(&refused), "{line}: {refused}");
    }
    node.stop().await;
}

/// Whether the script ends in time or not, its 8 MiB are over twice what a second allows.
#[tokio::test(flavor = "multi_thread")]
async fn what_a_script_publishes_counts_as_run_time() {
    let (node, port, _dir) = node(limited(1000, 0), &[]).await;
    let mut shop = client(port, SHOP).await;
    shop.ask(r#"EVAL "redis.call('publish', 'c', string.rep(string.rep('x', 8192), 1024))" 0"#)
        .await;
    let quota = node.context().services.tenants().quota(1).unwrap();
    assert!(quota.check_time().is_err());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_operator_ends_any_script_and_a_tenant_only_its_own() {
    let cluster = proxies(&[1]).await;
    teach(&cluster, &limited(0, 0));
    let mut shop = client(cluster.port(1), SHOP).await;
    let mut blog = client(cluster.port(1), BLOG).await;
    for (store, script) in [(1, ENDLESS), (3, ENDLESS), (3, "EVAL_RO 'repeat until false' 1 k")] {
        shop.send(script).await;
        let mut operator = cluster.client(store).await;
        blog.check(&[("SCRIPT KILL", "NOTBUSY …"); 20]).await;
        until(&mut operator, "SCRIPT KILL", |reply| reply == "OK").await;
        let reply = shop.receive().await;
        assert!(reply.starts_with("ERR Script killed"), "{reply}");
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn beyond_its_quota_a_client_can_only_connect_find_its_way_and_leave() {
    let (node, port, _dir) = node(limited(0, 100), &[]).await;
    let (mut shop, mut listener) = (client(port, SHOP).await, subscriber(port, SHOP).await);
    shop.check(&[(&format!("PUBLISH nobody {}", "x".repeat(100_000)), "0")]).await;
    for line in ["PUBLISH c m", "SCRIPT LOAD return", "SUBSCRIBE c", "INFO", "PUBSUB NUMPAT"] {
        shop.check(&[(line, "THROTTLED …")]).await;
    }
    shop.check(&[("BGSAVE", "NOPERM …"), ("SAVE", "NOPERM …")]).await;
    let essential = [
        (SHOP, "OK"),
        ("PING", "PONG"),
        ("SELECT 0", "OK"),
        ("CLIENT SETNAME shop", "OK"),
        ("ROLE", "[master …"),
        ("SCRIPT KILL", "NOTBUSY …"),
        ("MULTI", "OK"),
        ("SET k v", "THROTTLED …"),
        ("EXEC", "EXECABORT …"),
        ("QUIT", "OK"),
    ];
    shop.check(&essential).await;
    listener.check(&[("UNSUBSCRIBE", "[unsubscribe c 0]")]).await;
    node.stop().await;
}

/// The first message may begin, because the quota is unused.
#[tokio::test(flavor = "multi_thread")]
async fn a_tenants_messages_do_not_disconnect_the_subscriber_of_another() {
    let cluster = Cluster::open_with(3, Wires::Local, true, &["--memory=128MiB"]).await;
    cluster.create(1, SlotRange::ALL, &[1]).await;
    teach(&cluster, &limited(0, 1000));
    let mut listener = subscriber(cluster.port(2), BLOG).await;
    let mut shop = client(cluster.port(1), SHOP).await;
    let mut blog = client(cluster.port(1), BLOG).await;
    let lines = vec![format!("PUBLISH c {}", "x".repeat(1 << 20)); 65];
    blog.ask("PUBLISH c 1").await;
    assert_eq!(count(&mut shop, &lines, "THROTTLED ").await, 64);
    blog.ask("PUBLISH c 2").await;

    // Without a quota, the outbox overflows while the stores do not reach each other.
    teach(&cluster, &limited(0, 0));
    let mut own = subscriber(cluster.port(2), SHOP).await;
    cluster.network.cut(1, 2);
    blog.ask("PUBLISH c 3").await;
    assert_eq!(count(&mut shop, &lines[..16], "THROTTLED ").await, 0);
    blog.ask("PUBLISH c 4").await;
    cluster.network.heal_all();
    for number in 1..=4 {
        assert_eq!(listener.receive().await, format!("[message c {number}]"));
    }
    own.until_closed().await;
    listener.check(&[("PING", "[pong ]")]).await;
    cluster.stop().await;
}

/// Each of the tenant's subscribers is less behind than the other namespace's.
#[tokio::test(flavor = "multi_thread")]
async fn a_full_backlog_disconnects_the_namespace_that_holds_the_most() {
    let (node, port, _dir) = node(limited(0, 0), &["--memory=128MiB"]).await;
    let (pubsub, clients) = (&node.context().services.pubsub, &node.context().clients);
    // Subscribers without a connection, so that no socket takes their messages.
    let fall_behind = |namespace, channel: u8, mebibytes: usize| {
        let address = ([127, 0, 0, 1], port).into();
        let client = clients.admit(usize::MAX, address, address).unwrap();
        let mut subscriber = Subscriber::new(pubsub.clone(), namespace, client.clone());
        let channel = Bytes::from(vec![channel]);
        subscriber.subscribe(ChannelKind::Channel, std::slice::from_ref(&channel)).unwrap();
        let payload = vec![0; mebibytes << 20].into();
        pubsub.deliver(&Message { namespace, is_sharded: false, channel, payload });
        clients.remove(client.id);
        (client, subscriber)
    };
    let blog = fall_behind(2, 0, 4);
    let shop: Vec<_> = (0..20).map(|channel| fall_behind(1, channel, 1)).collect();
    assert!(!blog.0.is_killed());
    assert_eq!(shop.iter().filter(|(client, _)| client.is_killed()).count(), 12);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_gets_half_of_the_connections() {
    let (node, port, _dir) = node(limited(0, 0), &["--maxclients=8"]).await;
    let mut all = Vec::new();
    for _ in 0..4 {
        all.push(client(port, SHOP).await);
    }
    let mut refused = Client::connect(port).await;
    refused.check(&[(SHOP, "ERR max number of clients reached for this namespace")]).await;
    refused.until_closed().await;
    client(port, BLOG).await.check(&[("SET k v", "OK")]).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenants_transactions_leave_memory_to_others() {
    let (node, port, _dir) = node(limited(0, 0), &["--memory=128MiB"]).await;
    let set = format!("SET k {}", "x".repeat(250_000));
    let mut holders = Vec::new();
    let refusal = loop {
        let mut shop = client(port, SHOP).await;
        shop.check(&[("MULTI", "OK")]).await;
        match shop.ask(&set).await {
            reply if reply == "QUEUED" => holders.push(shop),
            reply => break reply,
        }
    };
    assert!(refusal.starts_with("OOM ") && refusal.contains("this namespace"), "{refusal}");
    let lines = [("MULTI", "OK"), (&set, "QUEUED"), (&set, "QUEUED"), ("EXEC", "[OK OK]")];
    client(port, BLOG).await.check(&lines).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenants_watches_push_out_only_its_own() {
    let (node, port, _dir) = node(limited(0, 0), &["--memory=128MiB"]).await;
    let (mut shop, mut blog) = (client(port, SHOP).await, client(port, BLOG).await);
    blog.check(&[("WATCH k", "OK")]).await;
    let keys: Vec<String> = (0..1000).map(|it| it.to_string()).collect();
    shop.check(&[(format!("WATCH {}", keys.join(" ")).as_str(), "OK"); 14]).await;
    shop.check(&[("MULTI", "OK"), ("SET k v", "QUEUED"), ("EXEC", "nil")]).await;
    blog.check(&[("MULTI", "OK"), ("SET k v", "QUEUED"), ("EXEC", "[OK]")]).await;
    node.stop().await;
}

/// The limit of all buffers is 4 MiB. Each connection keeps 0.9 MiB of an unfinished command.
#[tokio::test(flavor = "multi_thread")]
async fn a_tenants_buffers_leave_room_for_others() {
    let (node, port, _dir) = node(limited(0, 0), &["--client-output-buffer-limit=1MiB"]).await;
    let head = format!("{SHOP}\r\n*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1000000\r\n");
    let mut holders = Vec::new();
    for _ in 0..4 {
        let mut socket = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        // The server may close it meanwhile.
        let _closed = socket.write_all(&[head.as_bytes(), &[0; 950_000]].concat()).await;
        holders.push(socket);
    }
    let mut operator = Client::connect(port).await;
    let is_settled =
        |info: &str| ["2", "3"].iter().any(|it| info.contains(&format!("ents:{it}\r")));
    until(&mut operator, "INFO clients", is_settled).await;
    let set = format!("SET k {}", "x".repeat(1_000_000));
    client(port, BLOG).await.check(&[(&set, "OK")]).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_gets_its_share_of_the_blocking_pool_and_the_write_queue() {
    let (node, port, _dir) = node(limited(0, 0), &["--memory=128MiB"]).await;
    let (context, mut turns) = (node.context(), Vec::new());
    let (tenants, places) = (context.services.tenants(), &context.blocking_reads);
    while let Some(turn) = tenants.read_turn(1, places).now_or_never() {
        turns.push(turn.unwrap());
    }
    assert_eq!(turns.len(), places.available_permits());
    let args = vec!["set".into(), "k".into(), vec![0; 3 << 20].into()];
    let command = table::find(&args).unwrap().1;
    let share = tenants.reserve_writes(1, [&LogCommand::Client { namespace: 1, command, args }]);
    let set = format!("SET k {}", "x".repeat(1 << 20));
    let mut shop = client(port, SHOP).await;
    shop.check(&[(&set, "BUSY the namespace has too many writes…")]).await;
    client(port, BLOG).await.check(&[(&set, "OK"), ("KEYS *", "[k]")]).await;
    // A write waits for the share before it is refused.
    shop.send(&set).await;
    tokio::time::sleep(std::time::Duration::from_millis(200)).await;
    drop((share, turns));
    assert_eq!(shop.receive().await, "OK");
    shop.check(&[("KEYS *", "[k]")]).await;
    node.stop().await;
}
