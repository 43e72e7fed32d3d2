//! FLUSHDB, FLUSHALL and INFO inside transactions and scripts.

use tempfile::TempDir;

use crate::node::{Deployment, Node};
use crate::testing::client::Client;
use crate::testing::stores::settings;

async fn serve(dir: &TempDir, regions: u16) -> (Node, u16, Client) {
    let mut node = Node::open(settings(dir, &[]), Deployment::standalone(regions)).await.unwrap();
    let port = node.serve().await.unwrap();
    (node, port, Client::connect(port).await)
}

#[tokio::test]
async fn later_commands_of_a_transaction_see_its_flush() {
    let dir = tempfile::tempdir().unwrap();
    let (node, port, mut client) = serve(&dir, 1).await;
    let many: Vec<_> = (0..2500).map(|n| format!("SET k{n} v EX 1000")).collect();
    client.pipeline(&many).await;
    client.pipeline(&["SELECT 1", "SET other 1", "SELECT 0", "HSET h old 1"]).await;
    let mut watcher = Client::connect(port).await;
    watcher.check(&[("WATCH k7", "OK")]).await;
    client
        .pipeline(&["MULTI", "SET early 1", "FLUSHDB", "HSET h new 2", "HKEYS h", "DBSIZE"])
        .await;
    client.check(&[("EXEC", "[OK OK 1 [new] 1]"), ("KEYS *", "[h]")]).await;
    watcher.check(&[("MULTI", "OK"), ("PING", "QUEUED"), ("EXEC", "nil")]).await;
    node.stop().await;

    let (node, _, mut client) = serve(&dir, 1).await;
    client.check(&[("HKEYS h", "[new]"), ("SELECT 1", "OK"), ("DBSIZE", "1")]).await;
    let script = r#"EVAL "redis.call('flushall') return redis.call('incr', 'other')" 0"#;
    client.check(&[(script, "1"), ("SELECT 0", "OK"), ("DBSIZE", "0")]).await;
    let read_only = client.ask(r#"EVAL_RO "return redis.call('flushall')" 0"#).await;
    assert!(read_only.contains("Write commands are not allowed"), "{read_only}");
    node.stop().await;
}

#[tokio::test]
async fn in_cluster_mode_with_several_regions_a_flush_discards_its_transaction() {
    let (node, port, _dir) = super::setups::standalone(2, &["--cluster-mode"]).await;
    let mut client = Client::connect(port).await;
    let refusal = "ERR 'flushdb' inside a transaction needs a keyspace of one Region";
    client.check(&[("SET a 1", "OK"), ("MULTI", "OK"), ("FLUSHDB", refusal)]).await;
    client.check(&[("SET a 2", "QUEUED")]).await;
    assert!(client.ask("EXEC").await.starts_with("EXECABORT"));
    assert!(client.ask(r#"EVAL "return redis.call('flushdb')" 0"#).await.contains("other Regions"));
    client.check(&[("GET a", "1")]).await;
    node.stop().await;
}

#[tokio::test]
async fn a_script_reads_the_servers_version() {
    let dir = tempfile::tempdir().unwrap();
    let (node, _, mut client) = serve(&dir, 1).await;
    let script = r#""return redis.call('info', 'server'):match('redis_version:([%d.]+)')" 0"#;
    for command in ["EVAL", "EVAL_RO"] {
        assert_eq!(client.ask(&format!("{command} {script}")).await, crate::REDIS_VERSION);
    }
    client.check(&[("COMMAND GETKEYS EVAL return 0", "[]")]).await;
    assert!(client.ask("MODULE LIST").await.contains("ReJSON"));
    node.stop().await;
}
