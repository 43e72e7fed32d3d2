//! The commands for operators, over sockets.

use std::time::Duration;

use neokv_resp::client::Value;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;

use crate::node::{Deployment, Node};
use crate::testing::client::{Client, text};
use crate::testing::stores::settings;

async fn serve(dir: &TempDir) -> (Node, u16, Client) {
    let mut node = Node::open(settings(dir, &[]), Deployment::standalone(1)).await.unwrap();
    let port = node.serve().await.unwrap();
    (node, port, Client::connect(port).await)
}

/// Checks the replies to commands that are sent one by one.
async fn check(client: &mut Client, steps: &[(&str, &str)]) {
    for (line, expected) in steps {
        assert_eq!(client.text(line).await, *expected, "{line}");
    }
}

/// Sends a command on a new connection, and returns once it is the only blocked one.
async fn blocked(port: u16, admin: &mut Client, line: &'static str) -> JoinHandle<Value> {
    let task = tokio::spawn(async move { Client::connect(port).await.call(line).await });
    while !admin.text("INFO clients").await.contains("blocked_clients:1\r\n") {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    task
}

fn items(value: Value) -> Vec<Value> {
    let Value::Array(items) = value else { panic!("{value:?} is no array") };
    items
}

/// The words of the newest entry of the slow log.
async fn newest(client: &mut Client) -> String {
    let entry = items(client.call("SLOWLOG GET 1").await).remove(0);
    items(items(entry).remove(3)).iter().map(text).collect::<Vec<_>>().join(" ")
}

#[tokio::test]
async fn the_slow_log_is_bounded_and_has_no_secrets() {
    let dir = tempfile::tempdir().unwrap();
    let (node, _, mut client) = serve(&dir).await;
    check(&mut client, &[("CONFIG SET slowlog-log-slower-than 0 slowlog-max-len 3", "OK")]).await;
    let long = |bytes: usize| format!("SET k {}", "x".repeat(bytes));
    let many = |keys: usize| format!("DEL{}", " k".repeat(keys));
    for (line, shown) in [
        ("GET k".to_owned(), "GET k".to_owned()),
        (long(130), format!("{}... (2 more bytes)", long(128))),
        (many(40), format!("{} ... (10 more arguments)", many(30))),
        ("AUTH secret".into(), "AUTH (redacted)".into()),
        ("HELLO 2 AUTH me secret".into(), "HELLO 2 AUTH (redacted) (redacted)".into()),
        ("CONFIG SET requirepass secret".into(), "CONFIG SET requirepass (redacted)".into()),
    ] {
        client.call(&line).await;
        assert_eq!(newest(&mut client).await, shown);
    }
    let steps = [
        ("SLOWLOG LEN", "3"),
        ("SLOWLOG GET -2", "ERR count should be greater than or equal to -1"),
        ("CONFIG SET slowlog-log-slower-than -1", "OK"),
        ("SLOWLOG RESET", "OK"),
        ("SLOWLOG LEN", "0"),
    ];
    check(&mut client, &steps).await;
    node.stop().await;
}

#[tokio::test]
async fn a_monitor_sees_commands_but_no_secrets() {
    let dir = tempfile::tempdir().unwrap();
    let (node, port, mut client) = serve(&dir).await;
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    stream.write_all(b"MONITOR\r\n").await.unwrap();
    let mut lines = BufReader::new(stream).lines();
    assert_eq!(lines.next_line().await.unwrap().unwrap(), "+OK");
    client.pipeline(&["SET k a\r\n\"", "CONFIG GET port", "AUTH secret"]).await;
    for words in [r#"] "SET" "k" "a\r\n\"""#, r#"] "AUTH" "(redacted)""#] {
        let line = lines.next_line().await.unwrap().unwrap();
        assert!(line.contains(" [0 127.0.0.1:") && line.ends_with(words), "{line}");
    }
    node.stop().await;
}

#[tokio::test]
async fn a_pause_holds_commands_until_it_is_lifted_or_over() {
    let dir = tempfile::tempdir().unwrap();
    let (node, port, mut client) = serve(&dir).await;
    check(&mut client, &[("CLIENT PAUSE 600000 WRITE", "OK")]).await;
    let write = blocked(port, &mut client, "SET k 1").await;
    check(&mut client, &[("GET k", "nil"), ("CLIENT UNPAUSE", "OK")]).await;
    assert_eq!(text(&write.await.unwrap()), "OK");
    let began = std::time::Instant::now();
    check(&mut client, &[("CLIENT PAUSE 50", "OK"), ("GET k", "1")]).await;
    assert!(began.elapsed() >= Duration::from_millis(50));
    node.stop().await;
}

#[tokio::test]
async fn a_swap_serves_waiters_breaks_watches_and_survives_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let (node, port, mut client) = serve(&dir).await;
    let steps = [("SET k zero", "OK"), ("SELECT 1", "OK"), ("RPUSH l a b", "2"), ("WATCH l", "OK")];
    check(&mut client, &steps).await;
    let pop = blocked(port, &mut client, "BLPOP l 0").await;
    let steps = [
        ("SWAPDB 0 x", "ERR invalid second DB index"),
        ("SWAPDB 0 16", "ERR DB index is out of range"),
        ("SWAPDB 0 1", "OK"),
        ("MULTI", "OK"),
        ("GET k", "QUEUED"),
        ("EXEC", "nil"),
        ("MULTI", "OK"),
        ("SWAPDB 0 1", "ERR Command 'swapdb' not allowed inside a transaction"),
        ("DISCARD", "OK"),
        ("SET other 1 EX 1000", "OK"),
    ];
    check(&mut client, &steps).await;
    assert_eq!(text(&items(pop.await.unwrap())[1]), "a");
    assert_eq!(
        client.text("INFO keyspace").await.rsplit_once(",avg_ttl=").unwrap().0,
        "# Keyspace\r\ndb0:keys=1,expires=0,avg_ttl=0\r\ndb1:keys=2,expires=1"
    );
    node.stop().await;
    let (node, _, mut client) = serve(&dir).await;
    check(&mut client, &[("LLEN l", "1"), ("SELECT 1", "OK"), ("GET k", "zero")]).await;
    node.stop().await;
}

#[tokio::test]
async fn a_swap_gives_up_on_a_client_that_stays_busy() {
    let dir = tempfile::tempdir().unwrap();
    let (node, _, mut client) = serve(&dir).await;
    let (busy, _socket) = super::connect(node.context()).await;
    busy.exchange.link.client.begin_work();
    check(&mut client, &[("SET k 1", "OK")]).await;
    assert!(client.text("SWAPDB 0 1").await.starts_with("TRYAGAIN "));
    check(&mut client, &[("GET k", "1")]).await;
    drop(busy);
    node.stop().await;
}

#[tokio::test]
async fn subscribers_are_counted_listed_and_killed() {
    let dir = tempfile::tempdir().unwrap();
    let (node, port, mut client) = serve(&dir).await;
    let mut subscriber = Client::connect(port).await;
    subscriber.pipeline(&["SUBSCRIBE a", "PSUBSCRIBE b*"]).await;
    client.pipeline(&["EVAL return 0"]).await;
    let info = client.text("INFO").await;
    for name in ["pubsub_clients", "pubsub_channels", "pubsub_patterns", "number_of_cached_scripts"]
    {
        assert!(info.contains(&format!("\n{name}:1\r")), "{name}: {info}");
    }
    assert_eq!(client.text("CLIENT LIST TYPE pubsub").await.lines().count(), 1);
    check(&mut client, &[("CLIENT KILL TYPE normal", "0"), ("CLIENT KILL TYPE pubsub", "1")]).await;
    node.stop().await;
}

#[tokio::test]
async fn shutdown_asks_for_a_stop_and_has_no_reply() {
    let dir = tempfile::tempdir().unwrap();
    let (node, port, mut client) = serve(&dir).await;
    let steps = [
        ("ACL WHOAMI", "default"),
        ("SHUTDOWN ABORT", "ERR No shutdown in progress."),
        ("SHUTDOWN SAVE NOSAVE", "ERR syntax error"),
    ];
    check(&mut client, &steps).await;
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    stream.write_all(b"SHUTDOWN NOSAVE NOW\r\n").await.unwrap();
    assert_eq!(BufReader::new(stream).lines().next_line().await.unwrap(), None);
    node.context().services.admin.shutdown.notified().await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_one_save_runs_at_a_time() {
    let dir = tempfile::tempdir().unwrap();
    let (node, _, mut client) = serve(&dir).await;
    let running = node.context().services.admin.saves.begin().unwrap();
    let busy = "ERR Background save already in progress";
    client.check(&[("BGSAVE", busy), ("BGSAVE SCHEDULE", busy), ("SAVE", busy)]).await;
    let info = client.text("INFO persistence").await;
    assert!(
        info.contains("rdb_bgsave_in_progress:1\r") && info.contains("rdb_saves:1\r"),
        "{info}"
    );
    drop(running);
    client.check(&[("SAVE", "OK")]).await;
    node.stop().await;
}
