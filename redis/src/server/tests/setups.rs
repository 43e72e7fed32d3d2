//! The deployments that transactions, scripts, blocking commands and messages are tested in.

use std::time::{Duration, Instant};

use neokv_encoding::slot::SlotRange;
use tempfile::TempDir;

use crate::node::{Deployment, Node};
use crate::testing::client::Client;
use crate::testing::cluster::{Cluster, Wires};
use crate::testing::stores::settings;

/// How long something that must happen may take on a busy machine.
pub(super) const DEADLINE: Duration = Duration::from_secs(60);

/// A standalone node that serves, and its port.
pub(super) async fn standalone(regions: u16, options: &[&str]) -> (Node, u16, TempDir) {
    let dir = tempfile::tempdir().unwrap();
    let deployment = Deployment::standalone(regions);
    let mut node = Node::open(settings(&dir, options), deployment).await.unwrap();
    let port = node.serve().await.unwrap();
    (node, port, dir)
}

/// Three proxies and one Region with replicas on these stores. Store 1 leads.
pub(super) async fn proxies(replicas: &[u64]) -> Cluster {
    let cluster = Cluster::open(3, Wires::Local, true).await;
    cluster.create(1, SlotRange::ALL, replicas).await;
    cluster.hand_over(1, 1).await;
    cluster
}

/// Three nodes that lead one Region each: those of `key:0`, `key:1` and `key:3`.
pub(super) async fn divided(proxy: bool, options: &[&str]) -> Cluster {
    Cluster::open_with(3, Wires::Local, proxy, options).await.divide().await
}

/// Runs a test with the port of a standalone node, and with that of a proxy without replicas.
pub(super) async fn both_ways(test: impl AsyncFn(u16)) {
    let (node, port, _dir) = standalone(1, &[]).await;
    test(port).await;
    node.stop().await;
    let cluster = proxies(&[1]).await;
    test(cluster.port(2)).await;
    cluster.stop().await;
}

/// Asks until the reply is the wanted one.
pub(super) async fn until(client: &mut Client, line: &str, is_wanted: impl Fn(&str) -> bool) {
    let began = Instant::now();
    loop {
        let reply = client.ask(line).await;
        if is_wanted(&reply) {
            return;
        }
        assert!(began.elapsed() < DEADLINE, "{line:.80}: {reply}");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}
