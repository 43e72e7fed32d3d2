//! Clients of several namespaces at one node: what each of them sees, and when it must authenticate
//! or wait.

mod acl;
mod admin;
mod blocking;
mod cluster;
mod contention;
mod feed;
mod fields;
mod groups;
mod keyspace;
mod locks;
mod logins;
mod maxmemory;
mod nested;
mod newer;
mod observed;
mod one_server;
mod operators;
mod overlap;
mod overload;
mod pipelines;
mod pubsub;
mod ranks;
mod relays;
mod scripts;
mod search;
mod sentinel;
mod setups;
mod snapshots;
mod spanning;
mod tenant_stats;
mod tenants;
mod tracking;
mod transactions;

use std::sync::Arc;

use sha2::{Digest, Sha256};
use tempfile::TempDir;

use super::Context;
use super::execution::reads::tests::{connect, run};
use crate::access::quota::Limits;
use crate::access::schema::Namespace;
use crate::node::{Deployment, Node};
use crate::testing::stores::settings;

const NOAUTH: &str = "NOAUTH Authentication required.";
const WRONG: &str = "WRONGPASS invalid username-password pair or user is disabled.";

/// A node with three Regions.
async fn open(options: &[&str]) -> (Node, Arc<Context>, TempDir) {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::open(settings(&dir, options), Deployment::standalone(3)).await.unwrap();
    let context = Arc::clone(node.context());
    (node, context, dir)
}

fn namespace(id: u32, name: &str, token: &str) -> Namespace {
    let token = Some(Sha256::digest(token).into());
    Namespace { id, name: name.to_owned(), token, limits: Limits::default() }
}

fn limited(commands: u64, bytes: u64) -> Namespace {
    Namespace { limits: Limits { commands, bytes }, ..namespace(1, "shop", "blue") }
}

#[tokio::test]
async fn a_token_decides_which_keys_a_client_sees() {
    let (node, context, _dir) = open(&[]).await;
    context.schema.learn([namespace(1, "shop", "blue"), namespace(2, "blog", "red")]);
    let (mut default, _a) = connect(&context).await;
    let (mut shop, _b) = connect(&context).await;
    let keys = ["SET key:0 s", "SET key:1 s", "SADD key:3 s", "DBSIZE"];
    assert_eq!(run(&mut shop, &["AUTH blue"]).await, ["OK"]);
    assert_eq!(run(&mut shop, &keys).await, ["OK", "OK", "1", "3"]);
    assert_eq!(
        run(&mut default, &["GET key:0", "DBSIZE", "SET key:0 d"]).await,
        ["nil", "0", "OK"]
    );
    // The namespace changes in the middle of a pipeline. A wrong token leads nowhere.
    let lines =
        ["SET key:0 t", "AUTH any red", "GET key:0", "SET key:0 b", "AUTH green", "GET key:0"];
    assert_eq!(run(&mut shop, &lines).await, ["OK", "OK", "nil", "OK", WRONG, NOAUTH]);
    assert_eq!(run(&mut shop, &["HELLO 2 AUTH any blue", "GET key:0"]).await[1], "t");
    // The server is not the tenant's.
    let refused = run(&mut shop, &["CLIENT LIST", "CONFIG GET requirepass"]).await;
    assert!(refused.iter().all(|reply| reply.starts_with("NOPERM ")), "{refused:?}");
    let info = run(&mut shop, &["INFO keyspace"]).await;
    assert!(info[0].contains("db0:keys=3,"), "{info:?}");
    assert_eq!(run(&mut shop, &["FLUSHALL", "DBSIZE"]).await, ["OK", "0"]);
    assert_eq!(run(&mut default, &["GET key:0", "DBSIZE"]).await, ["d", "1"]);
    assert_eq!(run(&mut shop, &["RESET", "GET key:0"]).await, ["RESET", NOAUTH]);
    drop((default, shop));
    node.stop().await;
}

#[tokio::test]
async fn who_has_lost_a_namespace_must_authenticate_anew() {
    let (node, context, _dir) = open(&["--requirepass", "secret"]).await;
    context.schema.learn([namespace(1, "shop", "blue"), namespace(2, "blog", "red")]);
    let (mut shop, _a) = connect(&context).await;
    let (mut blog, _b) = connect(&context).await;
    let (mut default, _c) = connect(&context).await;
    assert_eq!(run(&mut shop, &["GET k", "AUTH blue", "SET k 1"]).await, [NOAUTH, "OK", "OK"]);
    assert_eq!(run(&mut blog, &["AUTH red", "SET k 2"]).await, ["OK", "OK"]);
    assert_eq!(run(&mut default, &["AUTH secret", "SET k 0"]).await, ["OK", "OK"]);
    context.schema.learn([namespace(1, "shop", "green")]);
    let lines = ["GET k", "SET k 3", "AUTH blue", "AUTH green", "GET k"];
    assert_eq!(run(&mut shop, &lines).await, [NOAUTH, NOAUTH, WRONG, "OK", "1"]);
    assert_eq!(run(&mut blog, &["GET k", "AUTH red"]).await, [NOAUTH, WRONG]);
    assert_eq!(run(&mut default, &["GET k"]).await, ["0"]);
    drop((shop, blog, default));
    node.stop().await;
}

#[tokio::test]
async fn a_namespace_over_its_quota_waits_and_others_do_not() {
    let (node, context, _dir) = open(&[]).await;
    context.schema.learn([limited(1, 0), namespace(2, "blog", "red")]);
    let (mut shop, _a) = connect(&context).await;
    let (mut blog, _b) = connect(&context).await;
    assert_eq!(run(&mut shop, &["AUTH blue"]).await, ["OK"]);
    assert_eq!(run(&mut blog, &["AUTH red"]).await, ["OK"]);
    // More than a second's worth, in much less time than they would need.
    let lines = ["INCR n"; 500];
    let replies = run(&mut shop, &lines).await;
    let done = replies.iter().filter(|reply| reply.parse::<u32>().is_ok()).count();
    let refused = replies.iter().filter(|reply| {
        reply.starts_with(
            "THROTTLED namespace \"shop\" exceeded its limit of 1 commands per second; retry in ",
        )
    });
    assert!((1..500).contains(&done), "{done}");
    assert_eq!(refused.count() + done, 500);
    assert_eq!(run(&mut shop, &["PING"; 20]).await, ["PONG"; 20], "it is never refused");
    assert_eq!(run(&mut blog, &lines).await.last().unwrap(), "500");
    // What was refused has not happened.
    context.schema.learn([limited(0, 0)]);
    assert_eq!(run(&mut shop, &["GET n"]).await, [done.to_string()]);
    drop((shop, blog));
    node.stop().await;
}

/// Otherwise a client that asks again and again would never be served.
#[tokio::test]
async fn a_refusal_is_not_taken_out_of_the_quota() {
    let (node, context, _dir) = open(&[]).await;
    context.schema.learn([limited(0, 100)]);
    let (mut shop, _a) = connect(&context).await;
    // The debt must outlast the test.
    let set = format!("SET k {}", "x".repeat(30_000));
    assert_eq!(run(&mut shop, &["AUTH blue", &set]).await, ["OK", "OK"]);
    let replies = run(&mut shop, &["GET k"; 100]).await;
    let wait = replies[99].strip_suffix(" ms").and_then(|text| text.rsplit(' ').next());
    let wait: u32 = wait.unwrap().parse().unwrap();
    assert!(wait < 299_200, "300 seconds' worth was taken: {wait} ms");
    drop(shop);
    node.stop().await;
}

/// The size of a reply is known when it is there, so it is the next command that waits.
#[tokio::test]
async fn replies_count_like_requests() {
    let (node, context, _dir) = open(&[]).await;
    context.schema.learn([limited(0, 0)]);
    let (mut shop, _a) = connect(&context).await;
    let set = format!("SET k {}", "x".repeat(100_000));
    assert_eq!(run(&mut shop, &["AUTH blue", &set]).await, ["OK", "OK"]);
    context.schema.learn([limited(0, 100)]);
    let replies = run(&mut shop, &["GET k", "GET k"]).await;
    assert_eq!(replies[0].len(), 100_000);
    assert!(replies[1].contains("limit of 100 bytes per second"), "{}", replies[1]);
    // Another connection does not help.
    let (mut again, _b) = connect(&context).await;
    let replies = run(&mut again, &["AUTH blue", "GET k"]).await;
    assert!(replies[1].starts_with("THROTTLED "), "{replies:?}");
    drop((shop, again));
    node.stop().await;
}

/// The replies of `redis-server` 7.0.15 without replicas.
#[tokio::test]
async fn a_standalone_node_is_a_master_without_replicas() {
    let (node, context, _dir) = open(&[]).await;
    let (mut client, _a) = connect(&context).await;
    let lines = ["SET k 1", "WAIT 0 0", "WAIT -1 0", "WAIT x x", "WAIT 1 x", "WAIT 1 -1"];
    let expected = [
        "OK",
        "0",
        "0",
        "ERR value is not an integer or out of range",
        "ERR timeout is not an integer or out of range",
        "ERR timeout is negative",
    ];
    assert_eq!(run(&mut client, &lines).await, expected);
    assert_eq!(run(&mut client, &["WAIT 1 10"]).await, ["0"]);
    let role = crate::testing::TestHost::new().session("ROLE").unwrap();
    assert_eq!(crate::testing::wire(&role), "*3\r\n$6\r\nmaster\r\n:0\r\n*0\r\n");
    drop(client);
    node.stop().await;
}
