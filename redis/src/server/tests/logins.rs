//! A connection whose login has failed acts in no namespace.

use super::setups::{proxies, standalone};
use super::{NOAUTH, WRONG, namespace};
use crate::testing::client::Client;

/// Every way in which a login fails, each after the commands that it needs.
const FAILURES: &[&[&str]] = &[
    &["AUTH old"],
    &["AUTH default old"],
    &["AUTH clerk@shop wrong"],
    &["AUTH neoctl:identify old"],
    &["AUTH"],
    &["AUTH default blue more"],
    &["HELLO 3 AUTH default old"],
    &["HELLO 4 AUTH default blue"],
    &["HELLO 3 AUTH blue"],
    &["HELLO 3 AUTH default blue SETNAME 'a b'"],
    &["MULTI", "AUTH blue", "EXEC"],
    &["MULTI", "HELLO 2 AUTH default blue", "EXEC"],
    &["SUBSCRIBE c", "AUTH blue"],
];

#[tokio::test(flavor = "multi_thread")]
async fn the_commands_after_a_failed_login_run_nowhere() {
    let cluster = proxies(&[1]).await;
    for store in 1..=3 {
        let namespaces = [namespace(1, "shop", "blue"), namespace(2, "blog", "red")];
        cluster.context(store).schema.learn(namespaces);
    }
    // The client was anonymous before, or another tenant.
    for (store, before) in [(1, "PING"), (2, "PING"), (1, "AUTH red"), (2, "AUTH red")] {
        let mut owner = cluster.client(store).await;
        owner.ask(before).await;
        for failure in FAILURES {
            let lines: [&[&str]; 3] =
                [&[before, "SET k kept"], *failure, &["FLUSHALL", "RESET", "FLUSHALL"]];
            let replies = cluster.client(store).await.ask_all(&lines.concat()).await;
            assert_eq!(replies[replies.len() - 3..], [NOAUTH, "RESET", NOAUTH], "{failure:?}");
            owner.check(&[("GET k", "kept"), ("DEL k", "1")]).await;
        }
    }
    cluster.stop().await;
}

#[tokio::test]
async fn a_login_after_a_logout_keeps_the_database_only_in_its_namespace() {
    let (node, port, _dir) = standalone(1, &["--requirepass", "root"]).await;
    node.context().schema.learn([namespace(1, "shop", "blue")]);
    let mut client = Client::connect(port).await;
    client.check(&[("AUTH root", "OK"), ("SET k root", "OK")]).await;
    client.check(&[("AUTH blue", "OK"), ("SELECT 3", "OK"), ("SET k shop", "OK")]).await;
    node.context().schema.learn([namespace(1, "shop", "green")]);
    client.check(&[("GET k", NOAUTH), ("AUTH green", "OK"), ("GET k", "shop")]).await;
    client.check(&[("AUTH blue", WRONG), ("AUTH green", "OK"), ("GET k", "shop")]).await;
    client.check(&[("AUTH blue", WRONG), ("AUTH root", "OK"), ("GET k", "root")]).await;
    node.stop().await;
}

#[tokio::test]
async fn a_client_that_is_logged_out_in_a_transaction_can_discard_it() {
    let (node, port, _dir) = standalone(1, &[]).await;
    node.context().schema.learn([namespace(1, "shop", "blue")]);
    let mut client = Client::connect(port).await;
    client.check(&[("MULTI", "OK"), ("AUTH blue", "ERR Command 'auth' not allowed…")]).await;
    client.check(&[("DISCARD", "OK"), ("DISCARD", NOAUTH), ("AUTH blue", "OK")]).await;
    node.stop().await;
}

#[tokio::test]
async fn a_subscriber_whose_login_fails_is_disconnected() {
    let (node, port, _dir) = standalone(1, &[]).await;
    node.context().schema.learn([namespace(1, "shop", "blue")]);
    let mut client = Client::connect(port).await;
    client.ask_all(&["HELLO 3", "SUBSCRIBE c"]).await;
    client.check(&[("AUTH old", WRONG)]).await;
    tokio::time::timeout(super::setups::DEADLINE, client.until_closed()).await.unwrap();
    node.stop().await;
}

#[tokio::test]
async fn what_is_no_login_logs_nobody_out() {
    let (node, port, _dir) = standalone(1, &[]).await;
    node.context().schema.learn([namespace(1, "shop", "blue")]);
    let mut client = Client::connect(port).await;
    client.check(&[("AUTH neoctl:identify ''", "WRONGPASS process_id:…")]).await;
    client.check(&[("HELLO 4", "NOPROTO …"), ("RESET", "RESET"), ("GET k", "nil")]).await;
    node.stop().await;
}

/// As in Redis. ioredis, for one, only warns of a password that the server does not need.
#[tokio::test]
async fn a_server_without_tenants_leaves_the_client_as_it_was() {
    let (node, port, _dir) = standalone(1, &[]).await;
    let mut client = Client::connect(port).await;
    client.check(&[("AUTH any", "ERR AUTH <password> called without…"), ("GET k", "nil")]).await;
    client.check(&[("AUTH ada any", WRONG), ("RESET", "RESET"), ("GET k", "nil")]).await;
    node.stop().await;
}
