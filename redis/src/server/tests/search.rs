//! Search indexes on a standalone node. The simulator and the tests of processes cover clusters.

use std::sync::atomic::Ordering;

use neokv_encoding::family::Family;
use neokv_encoding::key::UserKey;
use neokv_encoding::search::backlog_key;
use neokv_engine::Durability;
use neokv_search::Index;

use super::namespace;
use super::setups::{standalone, until};
use crate::node::{Deployment, Node};
use crate::server::tools::verify_indexes;
use crate::state::search::MIN_QUEUE_LIMIT;
use crate::testing::client::Client;
use crate::testing::stores::settings;

const PATIENT: &[&str] = &["--write-timeout=60s"];
const CREATE: (&str, &str) = ("FT.CREATE i PREFIX 2 d: e: SCHEMA t TAG n NUMERIC", "OK");
const TAGGED: &str = "FT.SEARCH i @t:{x} NOCONTENT SORTBY n";
const COUNT: &str = "FT.SEARCH i * LIMIT 0 0";

async fn fill(client: &mut Client, count: usize) {
    client.pipeline(&Vec::from_iter((0..count).map(|it| format!("HSET d:{it} t x n {it}")))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_search_sees_every_way_to_change_a_key() {
    for (regions, packed) in [(1, "--packed-bytes=1024"), (16, "--packed-bytes=0")] {
        let (node, port, _dir) = standalone(regions, &[PATIENT[0], packed]).await;
        let mut client = Client::connect(port).await;
        client.check(&[("HSET d:1 t x n 1", "2"), ("HSET other t x", "1"), CREATE]).await;
        for (writes, expected) in [
            ("SET d:string x", "[1 d:1]"),
            ("HSET e:2 t x n 2", "[2 d:1 e:2]"),
            ("HINCRBY d:1 n 5", "[2 e:2 d:1]"),
            ("RENAME other d:3", "[3 e:2 d:1 d:3]"),
            ("MULTI; HSET d:1 t y; COPY e:2 d:4; EXEC", "[3 d:4 e:2 d:3]"),
            ("EVAL return(redis.call([[hdel]],[[d:3]],[[t]])) 0", "[2 d:4 e:2]"),
            ("MOVE d:4 1", "[1 e:2]"),
            ("HSET e:2 n many", "[0]"),
            ("HSET e:2 n 2", "[1 e:2]"),
            ("SWAPDB 0 1", "[1 d:4]"),
            ("SET d:4 x", "[0]"),
        ] {
            client.pipeline(&Vec::from_iter(writes.split("; "))).await;
            assert_eq!(client.ask(TAGGED).await, expected, "{writes}");
        }
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_progress_is_shown_during_a_long_pass() {
    let (node, port, _dir) = standalone(1, &["--write-timeout=12s"]).await;
    let mut client = Client::connect(port).await;
    client.check(&[CREATE, ("HSET d:1 t x", "1"), (COUNT, "[1]")]).await;
    // A pass takes this lock before it indexes anything.
    let context = std::sync::Arc::clone(node.context());
    let (locked, is_locked) = tokio::sync::oneshot::channel();
    let (release, released) = std::sync::mpsc::channel::<()>();
    let holder = std::thread::spawn(move || {
        let _held = context.services.indexes.neglected.lock();
        locked.send(()).unwrap();
        released.recv().unwrap_err();
    });
    is_locked.await.unwrap();
    client.check(&[("HSET d:2 t x", "1")]).await;
    let info = client.ask("FT.INFO i").await;
    drop(release);
    holder.join().unwrap();
    assert!(info.contains("num_docs 1 ") && info.contains("indexing 1 "), "{info}");
    let info = client.ask("FT.INFO i").await;
    assert!(info.contains("num_docs 2 ") && info.contains("indexing 0 "), "{info}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn json_is_indexed_and_returned_by_its_paths() {
    let (node, port, _dir) = standalone(3, PATIENT).await;
    let create = "FT.CREATE j ON JSON SCHEMA $.tags[*] AS tags TAG $.a.n AS n NUMERIC";
    let steps = [
        (create, "OK"),
        (r#"JSON.SET k $ '{"tags":["x","y"],"a":{"n":1}}'"#, "OK"),
        ("JSON.NUMINCRBY k $.a.n 1", "[2]"),
        ("FT.SEARCH j @tags:{y}@n:[2]", r#"[1 k [$ {"tags":["x","y"],"a":{"n":2}}]]"#),
        ("FT.SEARCH j * RETURN 2 tags $.a", r#"[1 k [tags x $.a {"n":2}]]"#),
    ];
    let mut client = Client::connect(port).await;
    client.check(&steps).await;
    assert!(
        client.ask("FT.CREATE b ON JSON SCHEMA $[ AS a TAG").await.contains("invalid JSON path")
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_has_expired_is_gone_before_it_is_purged() {
    let (node, port, _dir) = standalone(3, &[PATIENT[0], "--expire-interval=1h"]).await;
    let mut client = Client::connect(port).await;
    fill(&mut client, 3).await;
    client.check(&[CREATE, (TAGGED, "[3 d:0 d:1 d:2]")]).await;
    client.pipeline(&["PEXPIRE d:0 20", "HPEXPIRE d:1 20 FIELDS 1 t", "EXPIRE d:2 9000"]).await;
    tokio::time::sleep(std::time::Duration::from_millis(30)).await;
    let rest = "[2 d:1 [n 1] d:2 [n 2 t x]]";
    client.check(&[(TAGGED, "[1 d:2]"), ("FT.SEARCH i *", rest)]).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_index_ends_with_a_drop_or_a_flush_of_its_database() {
    let (node, port, _dir) = standalone(3, PATIENT).await;
    let (mut client, unknown) = (Client::connect(port).await, (COUNT, "Unknown index name"));
    fill(&mut client, 2100).await;
    let steps = [
        &[CREATE, (CREATE.0, "Index already exists"), ("FT._LIST", "[i]"), (COUNT, "[2100]")][..],
        &[("MULTI", "OK"), (COUNT, "QUEUED"), ("EXEC", "[[2100]]")],
        &[("FT.DROPINDEX i", "OK"), unknown, ("DBSIZE", "2100")],
        // The same name with another definition.
        &[
            ("FT.CREATE i PREFIX 1 d:209 SCHEMA t TAG", "OK"),
            (COUNT, "[11]"),
            ("FT.DROPINDEX i", "OK"),
        ],
        &[CREATE, ("SET d:string x", "OK"), ("FT.DROPINDEX i DD", "OK"), unknown, ("DBSIZE", "1")],
        &[CREATE, ("SELECT 1", "OK"), (CREATE.0, "Cannot create index on db != 0")],
        &[("FLUSHDB", "OK"), ("SELECT 0", "OK"), (COUNT, "[0]"), ("FLUSHDB", "OK"), unknown],
        // Inside a transaction the index stays, and loses its documents.
        &[CREATE, ("HSET d:1 t x", "1"), (COUNT, "[1]")],
        &[("MULTI", "OK"), ("FLUSHALL", "QUEUED"), ("EXEC", "[OK]"), (COUNT, "[0]")],
    ];
    client.check(&steps.concat()).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_index_shows_only_what_its_client_may_read() {
    let (node, port, _dir) = standalone(1, PATIENT).await;
    node.context().schema.learn([namespace(1, "shop", "blue")]);
    let (mut admin, mut other) = (Client::connect(port).await, Client::connect(port).await);
    admin
        .check(&[
            ("HSET d:1 t x", "1"),
            CREATE,
            ("FT.CREATE narrow PREFIX 1 d:1 SCHEMA t TAG", "OK"),
        ])
        .await;
    admin.check(&[("ACL SETUSER u on >p +@search %R~d:*", "OK")]).await;
    let denied = "NOPERM No permissions to access the keys of this index";
    let steps = [
        &[
            ("AUTH u p", "OK"),
            ("FT._LIST", "[narrow]"),
            ("FT.SEARCH narrow * NOCONTENT", "[1 d:1]"),
        ][..],
        &[(COUNT, denied), ("FT.INFO i", denied), ("FT.DROPINDEX i", denied)],
        &[("FT.DROPINDEX narrow DD", denied), ("FT.CREATE all SCHEMA t TAG", denied)],
        &[("FT.CREATE own PREFIX 1 d: SCHEMA t TAG", denied)],
        &[
            ("AUTH blue", "OK"),
            ("FT._LIST", "[]"),
            CREATE,
            ("HSET d:2 t x", "1"),
            (TAGGED, "[1 d:2]"),
        ],
        &[("FLUSHALL", "OK")],
    ];
    other.check(&steps.concat()).await;
    admin.check(&[(TAGGED, "[1 d:1]")]).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cursor_belongs_to_its_index() {
    let (node, port, _dir) = standalone(3, PATIENT).await;
    let mut client = Client::connect(port).await;
    fill(&mut client, 3).await;
    client.check(&[CREATE, ("FT.CREATE j SCHEMA t TAG", "OK")]).await;
    let first = client.ask("FT.AGGREGATE i * SORTBY 1 @n WITHCURSOR COUNT 1").await;
    let id = first.strip_prefix("[[3 [n 0]] ").unwrap().trim_end_matches(']');
    assert!(client.ask(&format!("FT.CURSOR READ j {id}")).await.starts_with("Cursor not found"));
    let read = format!("FT.CURSOR READ i {id} COUNT 5");
    assert_eq!(client.ask(&read).await, "[[3 [n 1] [n 2]] 0]");
    assert!(client.ask(&read).await.starts_with("Cursor not found"));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_writes_of_indexed_keys_wait_for_the_indexer() {
    let (node, port, _dir) = standalone(1, &["--write-timeout=60s"]).await;
    let (mut client, mut other) = (Client::connect(port).await, Client::connect(port).await);
    client.check(&[CREATE, (COUNT, "[0]")]).await;
    let indexes = &node.context().services.indexes;
    let stalled = indexes.indexer.lock().await;
    fill(&mut client, MIN_QUEUE_LIMIT + 1).await;
    indexes.queue_limit.store(MIN_QUEUE_LIMIT, Ordering::Relaxed);
    client.send("HSET d:late t x").await;
    while indexes.throttled.load(Ordering::Relaxed) == 0 {
        other.check(&[("SET other 1", "OK")]).await;
    }
    other.check(&[("SET other 2", "OK"), ("EXISTS d:late", "0")]).await;
    let late = other.ask("FT.SEARCH i * TIMEOUT 10").await;
    assert!(late.starts_with("TRYAGAIN failed to search all keys"), "{late}");
    drop(stalled);
    assert_eq!(client.receive().await, "1");
    client.check(&[(COUNT, "[10]")]).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stalled_indexer_delays_a_write_but_does_not_refuse_it() {
    let (node, port, _dir) = standalone(1, &["--write-timeout=10s"]).await;
    let mut client = Client::connect(port).await;
    client.check(&[CREATE, (COUNT, "[0]")]).await;
    let indexes = &node.context().services.indexes;
    let stalled = indexes.indexer.lock().await;
    fill(&mut client, MIN_QUEUE_LIMIT + 1).await;
    indexes.queue_limit.store(MIN_QUEUE_LIMIT, Ordering::Relaxed);
    client.check(&[("HSET d:late t x", "1")]).await;
    assert_eq!(indexes.throttled.load(Ordering::Relaxed), 1);
    // Writers that have waited go on only while the queue has room for those before them.
    assert_eq!([5, 5, 1].map(|keys| indexes.admit(0, keys)), [true, true, false]);
    drop(stalled);
    client.check(&[(COUNT, "[10]")]).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_document_beyond_what_the_indexer_reads_is_found_by_its_other_fields() {
    let (node, port, _dir) = standalone(1, PATIENT).await;
    let mut client = Client::connect(port).await;
    let long = "x".repeat(65 << 20);
    // Each of its 100 levels matches with all that is below it.
    let nested = format!("{}1{}", "[".repeat(100), "]".repeat(100));
    let nested = nested.replace('1', &format!("\"{}\"", &long[..1 << 20]));
    client
        .check(&[
            ("FT.CREATE h PREFIX 1 h: SCHEMA body TEXT t TAG", "OK"),
            ("FT.CREATE j ON JSON PREFIX 1 j: SCHEMA $..* AS all TEXT $.t AS t TAG", "OK"),
        ])
        .await;
    assert_eq!(client.text(&format!("HSET h:1 t x body {long}")).await, "2");
    assert_eq!(client.text(&format!(r#"JSON.SET j:1 $ {{"t":"x","a":{nested}}}"#)).await, "OK");
    client
        .check(&[
            ("FT.SEARCH h @t:{x} NOCONTENT", "[1 h:1]"),
            ("FT.SEARCH j @t:{x} NOCONTENT", "[1 j:1]"),
            ("FT.SEARCH h word NOCONTENT", "ERR the result depends on the key 'h:1'…"),
            ("FT.SEARCH j word NOCONTENT", "ERR the result depends on the key 'j:1'…"),
            ("HSET h:1 body word", "0"),
            ("FT.SEARCH h word NOCONTENT", "[1 h:1]"),
        ])
        .await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_needs_no_backfill_and_a_corrupt_index_gets_one() {
    let (node, port, dir) = standalone(1, PATIENT).await;
    let mut client = Client::connect(port).await;
    client.check(&[CREATE, (COUNT, "[0]")]).await;
    fill(&mut client, 100).await;
    client.check(&[(COUNT, "[100]")]).await;
    drop(client);
    node.stop().await;

    // Without the indexer's task, these writes stay queued.
    let node = Node::open(settings(&dir, PATIENT), Deployment::standalone(1)).await.unwrap();
    let (mut pipeline, _socket) = super::connect(node.context()).await;
    assert_eq!(super::run(&mut pipeline, &["HSET d:new t x", "DEL d:1 d:2"]).await, ["1", "2"]);
    drop(pipeline);
    node.stop().await;

    let mut node = Node::open(settings(&dir, PATIENT), Deployment::standalone(1)).await.unwrap();
    let engine = node.context().engine.clone();
    let report = verify_indexes(&engine, &[]);
    assert_eq!((report.documents, report.is_partial, &report.problems[..]), (100, true, &[][..]));
    assert_eq!(node.context().changed_keys.len(), 3);
    let mut client = Client::connect(node.serve().await.unwrap()).await;
    client.check(&[(COUNT, "[99]")]).await;

    let indexer = node.context().services.indexes.indexer.lock().await;
    let rows = Index::row_range(*indexer.open.as_ref().unwrap().indexes.keys().next().unwrap());
    drop(indexer);
    let mut batch = engine.log_batch();
    batch.put(Family::Default, [rows.start, b"kd:3".into()].concat(), "?");
    engine.write_log(batch, Durability::Buffered).unwrap();
    assert!(verify_indexes(&engine, &[]).problems[0].contains("corrupt"));
    client.check(&[("DEL d:3", "1")]).await;
    until(&mut client, COUNT, |reply| reply == "[98]").await;
    assert_eq!(verify_indexes(&engine, &[]).problems, [""; 0]);

    // Rows of another tokenizer are not corrupt.
    let mut batch = engine.log_batch();
    batch.put(Family::Default, [Index::row_range((0, 1 << 56)).start, b"k".into()].concat(), "?");
    engine.write_log(batch, Durability::Buffered).unwrap();
    let report = verify_indexes(&engine, &[]);
    assert_eq!((report.is_partial, &report.problems[..]), (true, &[][..]));
    drop(engine);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn more_changes_than_the_queue_holds_need_no_backfill() {
    let (node, port, dir) = standalone(1, PATIENT).await;
    let books = [("FT.CREATE b PREFIX 1 book: SCHEMA t TAG", "OK"), ("FT.SEARCH b *", "[0]")];
    Client::connect(port).await.check(&[CREATE, (COUNT, "[0]"), books[0], books[1]]).await;
    node.stop().await;

    // As in a replay, neither the indexer's task nor flow control runs.
    let node = Node::open(settings(&dir, PATIENT), Deployment::standalone(1)).await.unwrap();
    node.context().services.indexes.queue_limit.store(usize::MAX, Ordering::Relaxed);
    let (mut pipeline, _socket) = super::connect(node.context()).await;
    let writes = Vec::from_iter((0..10_000).map(|it| format!("HSET d:{it:0800} t x")));
    for writes in Vec::from_iter(writes.iter().map(String::as_str)).chunks(100) {
        super::run(&mut pipeline, writes).await;
    }
    drop(pipeline);
    node.stop().await;

    // A disk that counts as full holds the backlog up.
    let full = settings(&dir, &[PATIENT[0], "--disk-reserve=1024gb"]);
    let mut node = Node::open(full, Deployment::standalone(1)).await.unwrap();
    assert_eq!(verify_indexes(&node.context().engine, &[]).problems, [""; 0]);
    assert_eq!(node.context().unindexed_keys(), 10_000);
    let mut client = Client::connect(node.serve().await.unwrap()).await;
    client.check(&[books[1]]).await;
    assert_eq!(node.context().index_status().stale_slots, 0);
    if node.context().disk.refusing() {
        assert!(client.ask("FT.INFO i").await.contains("indexing 1 percent_indexed 0.0"));
        let refusal = client.ask("FT.SEARCH i * LIMIT 0 0 TIMEOUT 50").await;
        assert!(refusal.starts_with("TRYAGAIN"), "{refusal}");
    }
    drop(client);
    node.stop().await;

    let mut node = Node::open(settings(&dir, PATIENT), Deployment::standalone(1)).await.unwrap();
    Client::connect(node.serve().await.unwrap()).await.check(&[(COUNT, "[10000]")]).await;
    assert_eq!(node.context().unindexed_keys(), 0);
    assert_eq!(verify_indexes(&node.context().engine, &[]).problems, [""; 0]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backlog_slows_only_its_own_writers_and_may_become_a_backfill() {
    let (node, port, _dir) = standalone(1, PATIENT).await;
    let (mut client, mut other) = (Client::connect(port).await, Client::connect(port).await);
    client.check(&[CREATE, (COUNT, "[0]")]).await;
    let engine = &node.context().engine;
    let indexes = &node.context().services.indexes;
    let keys = [UserKey::new(0, "d:1".into())];

    let stalled = indexes.indexer.lock().await;
    assert!(node.context().changed_keys.add_to_backlog(engine, &keys));
    other.check(&[("HSET e:1 t x", "1"), ("SET other 1", "OK")]).await;
    assert_eq!(indexes.throttled.load(Ordering::Relaxed), 0);
    client.send("HSET d:2 t x").await;
    while indexes.throttled.load(Ordering::Relaxed) == 0 {
        other.check(&[("EXISTS d:2", "0")]).await;
    }
    // It is corrupt, too.
    let mut batch = engine.log_batch();
    batch.put(Family::Default, backlog_key((0, 0)), "?");
    engine.write_log(batch, Durability::Buffered).unwrap();
    drop(stalled);
    assert_eq!(client.receive().await, "1");
    client.check(&[(COUNT, "[2]")]).await;

    // Too long a backlog is given up in one pass, and so is that of no index.
    let stalled = indexes.indexer.lock().await;
    assert!(node.context().changed_keys.add_to_backlog(engine, &vec![keys[0].clone(); 1_100_000]));
    assert!(
        node.context().changed_keys.add_to_backlog(engine, &[UserKey::new(7, "dropped".into())])
    );
    drop(stalled);
    client.ask("FT.INFO i").await;
    assert!(!node.context().changed_keys.has_backlog());
    client.check(&[(COUNT, "[2]")]).await;
    node.stop().await;
}
