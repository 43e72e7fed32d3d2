//! Evaluated entries in flight together, while a follower's answers are held back.

#[path = "../../../../raftstore/tests/it/gate.rs"]
mod gate;

use std::sync::Arc;
use std::time::{Duration, Instant};

use neokv_encoding::level;
use neokv_raftstore::transport::Endpoint;
use neokv_raftstore::{SplitPlan, Status};

use self::gate::Gate;
use crate::testing::client::Client;
use crate::testing::stores::TwoStores;

/// The key `b` is in Region 1, which has two voters.
const INCR: &str = r#"EVAL "return redis.call('incr', KEYS[1])" 1 b"#;

struct Stage {
    stores: TwoStores,
    gate: Arc<Gate>,
    port: u16,
}

impl Stage {
    /// Nothing that Region 1 proposes from now on is committed.
    async fn held() -> Stage {
        let mut stores = TwoStores::open().await;
        stores.node.context().services.level.activate(level::MAX);
        let port = stores.node.serve().await.unwrap();
        Client::connect(port).await.check(&[("SET b 0", "OK")]).await;
        let gate = Gate::before(stores.follower.endpoint());
        stores.network.join(2, &(Arc::clone(&gate) as Arc<dyn Endpoint>));
        gate.close(1);
        let stage = Stage { stores, gate, port };
        stage.until(|now| now.in_flight == 0).await;
        stage
    }

    fn status(&self) -> Status {
        self.stores.node.context().store.region(1).unwrap().status()
    }

    async fn until(&self, is_wanted: impl Fn(&Status) -> bool) {
        let began = Instant::now();
        while !is_wanted(&self.status()) {
            assert!(began.elapsed() < Duration::from_secs(60), "{:?}", self.status());
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    /// A client whose command has been cut into an entry, which is in the log if it `writes`.
    async fn send(&self, line: &str, writes: bool) -> Client {
        let (before, mut client) = (self.status(), Client::connect(self.port).await);
        client.send(line).await;
        let is_logged = |now: &Status| !writes || now.last_index > before.last_index;
        self.until(|now| now.in_flight > before.in_flight && is_logged(now)).await;
        client
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn scripts_and_plain_writes_are_evaluated_on_the_entries_in_flight() {
    let stage = Stage::held().await;
    let mut clients = Vec::new();
    for line in [INCR, INCR, "INCR b", INCR, "INCR b", "INCR b", INCR] {
        clients.push(stage.send(line, true).await);
    }
    stage.gate.open();
    for (number, client) in (1..).zip(&mut clients) {
        assert_eq!(client.receive().await, format!("{number}"));
    }
    clients[0].check(&[("GET b", "7")]).await;
    stage.stores.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_leave_in_the_order_of_the_evaluations_and_not_before_the_commit() {
    const TELL: &str = r#"EVAL "redis.call('publish', 'c', redis.call('get', KEYS[1]))" 1 b"#;
    const BOTH: &str = r#"EVAL "redis.call('publish', 'c', redis.call('incr', KEYS[1]))" 1 b"#;
    let stage = Stage::held().await;
    let mut subscriber = Client::connect(stage.port).await;
    subscriber.check(&[("SUBSCRIBE c", "[subscribe c 1]")]).await;
    let mut clients = Vec::new();
    for line in [BOTH, TELL, BOTH, TELL, TELL, BOTH] {
        clients.push(stage.send(line, line == BOTH).await);
    }
    subscriber.check(&[("PING", "[pong ]")]).await;
    stage.gate.open();
    for number in [1, 1, 2, 2, 2, 3] {
        assert_eq!(subscriber.receive().await, format!("[message c {number}]"));
    }
    stage.stores.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replies_that_wait_for_a_quorum_count_against_the_window() {
    const LONG: &str = r#"EVAL "redis.call('incr', KEYS[1]) return string.rep('x', 2^21)" 1 b"#;
    let stage = Stage::held().await;
    let mut clients = vec![stage.send(LONG, true).await, stage.send(LONG, true).await];
    for _ in 0..4 {
        clients.push(Client::connect(stage.port).await);
        clients.last_mut().unwrap().send(LONG).await;
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert_eq!(stage.status().in_flight, 2);
    stage.gate.open();
    for client in &mut clients {
        assert_eq!(client.receive().await.len(), 1 << 21);
    }
    stage.stores.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn entries_behind_one_without_effect_are_evaluated_again() {
    let stage = Stage::held().await;
    let mut clients = vec![stage.send(INCR, true).await];
    let (region, before) = (stage.stores.node.context().store.region(1).unwrap(), stage.status());
    let plan = SplitPlan { slot: 8000, child: 9, child_peers: vec![91, 92] };
    let split = tokio::spawn(async move { region.split(region.descriptor().epoch, plan).await });
    stage.until(|now| now.last_index > before.last_index).await;
    for _ in 0..3 {
        clients.push(stage.send(INCR, true).await);
    }
    stage.gate.open();
    split.await.unwrap().unwrap();
    let mut replies = Vec::new();
    for client in &mut clients {
        replies.push(client.receive().await);
    }
    replies.sort();
    assert_eq!(replies, ["1", "2", "3", "4"]);
    clients[0].check(&[("GET b", "4")]).await;
    stage.stores.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_needs_no_quorum_but_its_transaction_does() {
    let stage = Stage::held().await;
    stage.stores.cut();
    let mut client = Client::connect(stage.port).await;
    client.check(&[("WATCH b", "OK"), ("MULTI", "OK"), ("GET b", "QUEUED")]).await;
    client.send("EXEC").await;
    assert_ne!(client.receive().await, "[0]");
    stage.stores.heal();
    stage.stores.stop().await;
}
