//! Reads whose keys are in several Regions. `{key:0}`, `{key:1}` and `{key:3}` are in three.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use neokv_encoding::key::UserKey;

use super::setups::{DEADLINE, divided, standalone};
use crate::peers::rpc::{Body, EndWatch, ReadRecords, Response, Target};
use crate::server::spanning::participant::answer;
use crate::testing::client::Client;
use crate::testing::cluster::Cluster;
use crate::testing::stores::TwoStores;

async fn cluster() -> Cluster {
    divided(true, &[]).await
}

/// Stops a cluster once no watch is left, which must be well before any could time out.
async fn stop(cluster: Cluster) {
    let released = async {
        while (1..=3).any(|node| cluster.context(node).evaluator.read_watch_count() > 0) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(DEADLINE / 4, released).await.unwrap();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_transactions_and_scripts_read_any_keys() {
    let cluster = cluster().await;
    let mut client = cluster.client(1).await;
    let fill = ["SET key:0 a", "SET key:1 key:3", "SET key:3 c", "SADD {key:1}s x y"];
    client.pipeline(&fill).await;
    client.pipeline(&["SADD {key:3}s y z", "SELECT 1", "SET key:1 other", "SELECT 0"]).await;
    let undeclared =
        "EVAL_RO \"return redis.call('get', redis.call('get', KEYS[2]))\" 2 key:0 key:1";
    let lines = [
        ("MGET key:3 none key:0 key:3 {key:1}s", "[c nil a c nil]"),
        ("EXISTS key:0 key:1 key:1 none", "3"),
        ("SINTER {key:1}s {key:3}s", "[y]"),
        ("SUNION {key:1}s key:0", "WRONGTYPE …"),
        (undeclared, "c"),
        ("EVAL_RO \"return redis.call('del', KEYS[1])\" 2 key:0 key:1", "ERR Write commands…"),
    ];
    client.check(&lines).await;
    client.pipeline(&["MULTI", "MGET key:0 key:3", "SELECT 1", "GET key:1", "DBSIZE"]).await;
    client.check(&[("EXEC", "[[a c] OK other 1]")]).await;
    stop(cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_mode_and_stores_that_redirect_refuse() {
    let (node, port, _dir) = standalone(3, &["--cluster-mode=yes"]).await;
    let lines = [
        "MGET key:0 key:1",
        "DEL key:0 key:1",
        "EVAL_RO return 2 key:0 key:1",
        "BLPOP key:0 key:1 0",
    ];
    Client::connect(port).await.check(&lines.map(|line| (line, "CROSSSLOT …"))).await;
    node.stop().await;
    let cluster = divided(false, &[]).await;
    cluster.client(1).await.check(&[("MGET key:0 key:1", "CROSSSLOT …")]).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_validates_only_with_its_quorum_and_at_the_time_of_the_read() {
    let stores = TwoStores::open().await;
    let context = stores.node.context();
    let region = context.store.region(1).unwrap();
    let version = region.descriptor().epoch.version;
    let head = Target { region: 1, version, ..Target::default() }.head();
    let watch = async || {
        let keys = vec![UserKey::new(0, "key:0".into()).metadata().into()];
        let opened = answer(
            context,
            head,
            Body::ReadRecords(ReadRecords { watch: None, keys, holder: None }),
        );
        let Ok(Response::Records(records)) = opened.await else { panic!("no watch") };
        records.watch
    };
    let holds = async |watch, expired_ms, live_until_ms| {
        let end = EndWatch { watch, validates: true, expired_ms, live_until_ms, keeps: false };
        answer(context, head, Body::EndWatch(end)).await.is_ok_and(|it| it.has_effect())
    };
    let (past, future, first) = (region.now_ms() - 1000, region.now_ms() + 600_000, watch().await);
    assert!(holds(first, past, future).await);
    assert!(!holds(first, past, future).await, "it has ended");
    assert!(!holds(watch().await, 0, past).await, "a key has expired since");
    assert!(!holds(watch().await, future, u64::MAX).await, "a key could come back");
    let last = watch().await;
    stores.cut();
    assert!(!holds(last, past, future).await, "another store may lead");
    stores.heal();
    stores.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pipeline_keeps_its_order_around_them() {
    let cluster = cluster().await;
    let script =
        "EVAL_RO return(redis.call('get',KEYS[1])+redis.call('get',KEYS[2])) 2 key:1 key:3";
    let lines = ["INCR key:1", "INCR key:3", script].repeat(30);
    let replies = cluster.client(1).await.pipeline(&lines).await;
    for (round, replies) in (1..).zip(replies.chunks(3)) {
        assert_eq!(replies[2], neokv_resp::client::Value::Integer(2 * round));
    }
    stop(cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn large_values_come_in_pages_and_read_as_in_one_region() {
    let (cluster, (node, port, _dir)) = (cluster().await, standalone(1, &[]).await);
    let (mut many, mut one) = (cluster.client(1).await, Client::connect(port).await);
    let words = |count, word: &dyn Fn(usize) -> String| String::from_iter((0..count).map(word));
    let mut lines = vec![
        format!("ZADD key:1{}", words(9000, &|n| format!(" {} m{n}", n % 700))),
        format!("SADD key:3{}", words(3000, &|n| format!(" m{}", 5 * n))),
        format!("RPUSH {{key:1}}l{}", words(3000, &|n| format!(" {n}"))),
        format!("SET {{key:3}}long {}", words(150_000, &|n| n.to_string())),
    ];
    // More than the coordinator keeps at once.
    lines.extend((0..2500).map(|n| format!("SET s{n} {n:08000}")));
    let keys = words(2600, &|n| format!(" s{n}"));
    lines.push(format!("MGET{keys} s0 {{key:3}}long"));
    let reads = [
        "ZINTER 2 key:1 key:3 WITHSCORES",
        "ZDIFF 2 key:3 key:1",
        "MULTI",
        "ZRANGE key:1 300 302 BYSCORE",
        "ZREVRANGE key:1 0 -1",
        "ZRANGE key:1 0 -1",
        "ZRANK key:1 m4444",
        "LPOS {key:1}l 7 RANK -1",
        "SMISMEMBER key:3 m9995 m5 m6 m14995 z",
        "GETRANGE {key:3}long 500000 500020",
        "EXEC",
    ];
    lines.extend(reads.map(String::from));
    let (ours, expected) = (many.pipeline(&lines).await, one.pipeline(&lines).await);
    for ((line, ours), expected) in lines.iter().zip(ours).zip(expected) {
        assert!(!ours.is_error() && ours == expected, "{line:.50}: {:.200}", format!("{ours:?}"));
    }
    let too_many = format!("EXISTS{}", words(100_001, &|n| format!(" {n}")));
    assert!(many.text(&too_many).await.contains("at most 100000 keys"));
    node.stop().await;
    stop(cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_never_sees_a_write_without_the_one_before_it() {
    let (cluster, is_done) = (cluster().await, AtomicBool::new(false));
    let (mut writer, mut reader) = (cluster.client(2).await, cluster.client(1).await);
    let conflicts = || cluster.context(1).services.spanning_conflicts.load(Ordering::Relaxed);
    // It reads the key that is written first, takes its time, and only then names the other.
    let script = "EVAL_RO \"local first = redis.call('strlen', KEYS[2]) for i = 1, 3e5 do end \
        return first - redis.call('strlen', 'key:3')\" 2 key:0 key:1";
    let writing = async {
        while conflicts() < 20 {
            writer.call("APPEND key:1 x").await;
            writer.call("APPEND key:3 x").await;
        }
        is_done.store(true, Ordering::Relaxed);
    };
    let reading = async {
        while !is_done.load(Ordering::Relaxed) {
            let reply = reader.ask(script).await;
            assert!(["0", "1"].contains(&&*reply), "{reply}");
        }
    };
    tokio::join!(writing, reading);
    reader.check(&[(script, "0")]).await;
    stop(cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_script_obeys_its_user_and_tracks_what_it_reads() {
    let (node, port, _dir) = standalone(3, &[]).await;
    let (mut client, mut other) = (Client::connect(port).await, Client::connect(port).await);
    other.pipeline(&["ACL SETUSER u on >p ~key:* +@all", "SET secret 1", "SET key:3 c"]).await;
    client.pipeline(&["HELLO 3 AUTH u p", "CLIENT TRACKING ON"]).await;
    let script = "EVAL_RO \"return redis.call('get', ARGV[1])\" 2 key:0 key:1";
    client
        .check(&[(&format!("{script} secret"), "ERR …"), (&format!("{script} key:3"), "c")])
        .await;
    other.call("DEL key:3").await;
    assert_eq!(client.receive().await, ">[invalidate [key:3]]");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_region_fails_only_the_reads_that_need_it() {
    let mut cluster = cluster().await;
    cluster.stop_node(3).await;
    let mut client = cluster.client(1).await;
    let reply = client.ask("MGET key:1 key:3").await;
    assert!(reply.starts_with("TRYAGAIN") || reply.starts_with("CLUSTERDOWN"), "{reply}");
    client.check(&[("MGET key:0 key:1", "[nil nil]")]).await;
    cluster.stop().await;
}
