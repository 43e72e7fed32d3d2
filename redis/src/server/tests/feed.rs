//! XREAD on `__changes__`.

use neokv_encoding::audit::{Actor, Record};
use neokv_encoding::catalog::{Catalog, REMOVAL_MARGIN_MS};
use neokv_encoding::family::Family;
use neokv_encoding::journal::{Id, record_bounds};
use neokv_encoding::slot::SlotRange;
use neokv_engine::{Direction, Durability, KeyRange, Read};
use neokv_resp::client::Value;

use super::setups::{standalone, until};
use super::{limited, namespace};
use crate::state::feed::ONLY_XREAD;
use crate::testing::client::{Client, text};
use crate::testing::cluster::{Cluster, Wires};

const ON: &[&str] = &["--journal-retention", "1h"];
const FROM_START: &str = "XREAD STREAMS __changes__ 0";

struct Consumer {
    client: Client,
    cursor: String,
}

impl Consumer {
    async fn new(port: u16, cursor: &str) -> Consumer {
        Consumer { client: Client::connect(port).await, cursor: cursor.into() }
    }

    fn line(&self, options: &str) -> String {
        format!("XREAD {options} STREAMS __changes__ {}", self.cursor).replace("  ", " ")
    }

    /// The fields of the next entries.
    async fn read(&mut self, options: &str) -> Vec<String> {
        let items = |value: &Value| match value {
            Value::Array(items) => items.clone(),
            Value::Error(why) => panic!("{why}"),
            _ => Vec::new(),
        };
        let streams = items(&self.client.call(&self.line(options)).await);
        let entries = streams.iter().flat_map(|stream| items(&items(stream)[1])).map(|entry| {
            self.cursor = text(&items(&entry)[0]);
            items(&items(&entry)[1]).iter().map(text).collect::<Vec<_>>().join(" ")
        });
        entries.collect()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_name_is_a_key_until_the_journal_is_enabled_and_each_start_loses_old_cursors() {
    let (node, port, _dir) = standalone(3, &[]).await;
    let mut client = Client::connect(port).await;
    client
        .check(&[
            ("XADD __changes__ 1 a b", "1-0"),
            (FROM_START, "[[__changes__ [[1-0 [a b]]]]]"),
            ("CONFIG SET journal-retention soon", "ERR CONFIG SET failed…"),
            ("CONFIG SET journal-retention 2h", "OK"),
            ("SET k v", "OK"),
            ("CONFIG GET journal-retention", "[journal-retention 7200]"),
            ("XADD __changes__ 2 a b", ONLY_XREAD),
            ("XREADGROUP GROUP g c STREAMS __changes__ >", ONLY_XREAD),
            ("XREAD STREAMS __changes__ other 0 0", ONLY_XREAD),
            ("EVAL \"return redis.pcall('xread','streams',KEYS[1],0)\" 1 __changes__", ONLY_XREAD),
            ("XREAD STREAMS __changes__ +", "ERR Invalid stream ID for __changes__…"),
            ("XREAD STREAMS __changes__ 1700000000000", "CHANGESLOST …"),
            ("SWAPDB 0 1", "ERR SWAPDB is not allowed while the change journal is on"),
            ("journalstop 1", "ERR unknown command…"),
            ("MULTI", "OK"),
            (FROM_START, ONLY_XREAD),
            ("EXEC", "EXECABORT…"),
        ])
        .await;
    let mut consumer = Consumer::new(port, "0").await;
    assert_eq!(consumer.read("").await, ["db 0 key k op set 1 v"]);
    client
        .check(&[
            (&consumer.line("BLOCK 10"), "nil"),
            ("CONFIG SET journal-retention 0", "OK"),
            (&consumer.line(""), "ERR the change journal is off…"),
            ("CONFIG SET journal-retention 1d", "OK"),
            (&consumer.line(""), "CHANGESLOST …"),
            (FROM_START, "nil"),
        ])
        .await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trim_loses_only_the_cursors_that_are_behind() {
    let (node, port, _dir) = standalone(1, ON).await;
    let mut client = Client::connect(port).await;
    client.pipeline(&["INCR n"; 100]).await;
    let mut slow = Consumer::new(port, "0").await;
    let mut idle = Consumer::new(port, "0").await;
    assert_eq!(slow.read("COUNT 1").await.len(), 1);
    assert_eq!(idle.read("").await.len(), 100);
    client.check(&[("CONFIG SET journal-size 1kb", "OK")]).await;
    until(&mut client, &slow.line(""), |reply| reply.starts_with("CHANGESLOST")).await;
    client.check(&[("INCR n", "101")]).await;
    assert_eq!(idle.read("").await, ["db 0 key n op set 1 101"]);
    client.check(&[("CONFIG SET journal-retention 1", "OK")]).await;
    until(&mut client, FROM_START, |reply| reply == "nil").await;
    let lost = format!("CHANGESLOST {} …", idle.cursor);
    client.check(&[(&slow.line(""), &lost), (&idle.line(""), "nil")]).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn trimmed_rows_that_a_store_has_kept_go_without_another_write() {
    let (node, port, _dir) = standalone(1, ON).await;
    let (mut client, engine) = (Client::connect(port).await, node.context().engine.clone());
    let record = || {
        engine.drain().unwrap();
        let (start, end) = record_bounds(SlotRange::ALL);
        let rows = engine.cursor(Family::Expire, KeyRange::new(start, end), Direction::Forward);
        rows.unwrap().next().unwrap().map(|(key, value)| (key.to_vec(), value.to_vec()))
    };
    client.check(&[("SET k v", "OK")]).await;
    let (key, value) = record().unwrap();
    client.check(&[("CONFIG SET journal-retention 1", "OK")]).await;
    until(&mut client, FROM_START, |reply| reply == "nil").await;
    // As if a crash had lost the deletion.
    let mut batch = engine.log_batch();
    batch.put(Family::Expire, &key, &value);
    engine.write_log(batch, Durability::Buffered).unwrap();
    let keeper = &node.context().services.feed().configured;
    for _ in 0..10_000 {
        if record().is_none() {
            return node.stop().await;
        }
        keeper.notify_one();
        tokio::time::sleep(std::time::Duration::from_millis(1)).await;
    }
    panic!("the row is still there");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_sees_its_namespace_and_the_keys_that_it_may_dump() {
    let (node, port, _dir) = standalone(1, ON).await;
    // So many commands come with ample run time: only bytes can run out.
    node.context().schema.learn([limited(1_000_000, 10_000), namespace(2, "blog", "red")]);
    let mut client = Client::connect(port).await;
    let user = "ACL SETUSER ada on >pw +xread +dump ~a* %R~__changes__";
    client.pipeline(&[user, "SELECT 3", "MSET a1 1 b 1 a2 1 c 1", "FLUSHDB"]).await;
    let mut ada = Consumer::new(port, "0").await;
    ada.client.check(&[("AUTH ada pw", "OK")]).await;
    let flush = "db 3 key  op flush 1 0 2 16384";
    assert_eq!(
        ada.read("").await,
        ["db 3 key a1 op set 1 1 more 1", "db 3 key a2 op set 1 1", flush]
    );
    // A unit whose end is hidden and in another reply still ends.
    ada.cursor = "0".into();
    assert!(ada.read("COUNT 2").await[1].ends_with("more 1"));
    assert_eq!(ada.read("").await, ["op progress", flush]);
    ada.client.send(&ada.line("BLOCK 0")).await;
    until(&mut client, "INFO clients", |info| info.contains("blocked_clients:1")).await;
    client.pipeline(&["ACL SETUSER ada resetkeys ~b %R~__changes__", "MSET a1 2 b 2"]).await;
    let reply = ada.client.receive().await;
    assert!(reply.contains("key b ") && !reply.contains("key a1"), "{reply}");

    client.check(&[("ACL SETUSER ada -select +select|1", "OK")]).await;
    assert!(!ada.client.ask(FROM_START).await.contains("db 3"));

    let mut blog = Consumer::new(port, "0").await;
    blog.client.check(&[("AUTH red", "OK")]).await;
    assert_eq!(blog.read("BLOCK 0").await, ["op progress"]);
    blog.client.check(&[("SET own 1", "OK")]).await;
    assert_eq!(blog.read("").await, ["db 0 key own op set 1 1"]);
    assert!(!client.ask(FROM_START).await.contains("own"));

    // A neighbour's bytes do not count against the quota, and its own do.
    client.ask(&format!("SET long {}", "v".repeat(60_000))).await;
    let mut shop = Client::connect(port).await;
    let read = (FROM_START, "[[__changes__ …");
    let long = ("EVAL \"return redis.call('set', 'k', ('v'):rep(60000))\" 0", "OK");
    shop.check(&[("AUTH blue", "OK"), read, long, read, (FROM_START, "THROTTLED…")]).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reuse_that_left_only_an_audit_record_hides_the_earlier_tenant() {
    let (node, port, _dir) = standalone(1, ON).await;
    node.context().schema.learn([namespace(7, "shop", "blue"), namespace(2, "blog", "red")]);
    let (mut shop, mut blog) = (Consumer::new(port, "0").await, Consumer::new(port, "0").await);
    blog.client.check(&[("AUTH red", "OK"), ("SET a 1", "OK"), ("SET b 2", "OK")]).await;
    assert_eq!(blog.read("COUNT 1").await, ["db 0 key a op set 1 1"]);
    shop.client.check(&[("AUTH blue", "OK"), ("SET card secret", "OK")]).await;
    assert_eq!(shop.read("").await, ["db 0 key card op set 1 secret"]);
    let start_ms = shop.cursor.parse::<Id>().unwrap().position.ms() + 1;
    while node.context().store.config().clock.now_ms() < start_ms + 10 {
        tokio::time::sleep(std::time::Duration::from_millis(1)).await;
    }
    shop.client.check(&[("SET post hello", "OK")]).await;

    let (copy, stale) = (node.context().schema.catalog(), shop.line(""));
    let (original, removal_ms) = (copy.current(), start_ms - REMOVAL_MARGIN_MS);
    // After a rollback, the ID may have a start from an earlier reuse.
    for has_start in [false, true] {
        let mut catalog = Catalog::clone(&original);
        let removal = |ms| Record::new(ms, &Actor::default(), "namespace remove", "namespace 7");
        if has_start {
            catalog.audit(removal(removal_ms - 60_000));
            catalog.set_feed_start(7, Id::OLDEST);
        }
        catalog.audit(removal(removal_ms));
        catalog.version = copy.current().version + 1;
        copy.adopt(catalog, None);
        shop.client.check(&[(stale.as_str(), "CHANGESLOST …")]).await;
        shop.cursor = "0".into();
        assert_eq!(shop.read("").await, ["db 0 key post op set 1 hello"]);
    }
    assert_eq!(blog.read("").await[0], "db 0 key b op set 1 2");
    drop(copy);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn any_store_serves_all_regions_and_names_the_one_that_stalls_the_feed() {
    let mut cluster = Cluster::open_with(3, Wires::Grpc, false, ON).await;
    cluster.create(1, SlotRange { start: 0, end: 8000 }, &[1]).await;
    cluster.create(2, SlotRange { start: 8000, end: 16384 }, &[2]).await;
    let mut left = cluster.client(1).await;
    until(&mut left, FROM_START, |reply| reply == "nil").await;
    left.check(&[("SET b before", "OK")]).await;
    let mut consumer = Consumer::new(cluster.port(3), "$").await;
    assert_eq!(consumer.read("").await, ["op progress"]);
    for (store, key) in [(2, "a"), (1, "b"), (1, "b"), (2, "a")] {
        let mut writer = cluster.client(store).await;
        let set = format!("SET {key} v");
        let (entries, _) = tokio::join!(consumer.read("BLOCK 0"), writer.ask(&set));
        assert_eq!(entries, [format!("db 0 key {key} op set 1 v")]);
    }
    cluster.stop_node(2).await;
    left.check(&[("SET b after", "OK")]).await;
    let reply = consumer.client.ask(&consumer.line("")).await;
    assert!(reply.starts_with("TRYAGAIN the change feed is stalled"), "{reply}");
    assert!(reply.contains("Region 2") || reply.contains("slot 8000"), "{reply}");
    cluster.stop().await;
}
