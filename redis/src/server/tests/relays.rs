//! Clients that wait on a proxy.

use std::collections::BTreeSet;
use std::future::pending;
use std::time::Duration;

use neokv_encoding::slot::SlotRange;

use super::setups::{proxies, until};
use crate::command::table;
use crate::machine::Statement;
use crate::process::open_files::OpenFiles;
use crate::server::blocking::attempt::WaitTerms;
use crate::server::blocking::park;
use crate::server::leader::loads::Loaded;
use crate::testing::client::Client;
use crate::testing::cluster::{Cluster, Wires};

/// The ids of the waiters on store 1, as soon as there are this many.
async fn parked(cluster: &Cluster, count: usize) -> BTreeSet<u64> {
    let waiting = async {
        loop {
            let ids = cluster.context(1).evaluator.interests().parked();
            if ids.len() == count {
                return ids;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), waiting).await.expect("the waiters of store 1")
}

/// A client of this node that waits in a command, as the leader's waiter of this number.
async fn worker(cluster: &Cluster, node: u64, line: &str, number: usize) -> Client {
    let mut client = cluster.client(node).await;
    let id = client.ask("CLIENT ID").await;
    client.send(line).await;
    let listed = format!("CLIENT LIST ID {id}");
    until(&mut cluster.client(node).await, &listed, |it| it.contains(" flags=b ")).await;
    parked(cluster, number).await;
    client
}

/// The next reply. A waiter asks again after 30 seconds, whether or not it was woken.
async fn woken(client: &mut Client) -> String {
    tokio::time::timeout(Duration::from_secs(25), client.receive()).await.expect("a wake-up")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiter_that_leaves_a_proxy_leaves_the_leaders_queue() {
    let cluster = proxies(&[1]).await;
    let first = worker(&cluster, 2, "BLPOP q 0", 1).await;
    let mut second = worker(&cluster, 2, "BLPOP q 0", 2).await;
    let last = parked(&cluster, 2).await.pop_last();
    drop(first);
    assert_eq!(parked(&cluster, 1).await.pop_last(), last);
    cluster.client(3).await.check(&[("RPUSH q job", "1")]).await;
    assert_eq!(woken(&mut second).await, "[q job]");
    cluster.client(2).await.check(&[("BLPOP q 0.05", "nil")]).await;
    cluster.stop().await;
}

/// The leader does not know yet that the first waiter has gone.
#[tokio::test(flavor = "multi_thread")]
async fn a_wake_up_that_is_not_used_is_passed_on() {
    for node in [1, 3] {
        let cluster = proxies(&[1]).await;
        let first = worker(&cluster, 2, "BLPOP q 0", 1).await;
        let mut second = worker(&cluster, node, "BLPOP q 0", 2).await;
        cluster.network.cut(1, 2);
        drop(first);
        cluster.client(1).await.check(&[("RPUSH q job", "1")]).await;
        assert_eq!(woken(&mut second).await, "[q job]");
        cluster.stop().await;
    }
}

/// The wake-up may be passed on too late, for example behind a slow script.
#[tokio::test(flavor = "multi_thread")]
async fn a_waiter_does_not_time_out_beside_an_unused_element() {
    let cluster = proxies(&[1]).await;
    let region = cluster.region(1, 1);
    let pass_over = async |node: u64| {
        let (command, args) = (table::lookup(b"blpop").unwrap(), ["blpop", "q", "0"]);
        let mut statement = Statement { namespace: 0, command, args: args.map(Into::into).into() };
        let mut terms = WaitTerms { arrived: 0, takes: false, is_resumed: false, limit: None };
        let (place, terms) =
            ((&region, region.descriptor().epoch), (&mut terms, Loaded::default()));
        let first =
            park::attempt(cluster.context(1), place, &mut statement, terms, pending::<()>());
        let second = async {
            parked(&cluster, 1).await;
            let mut producer = cluster.client(1).await;
            let mut client = worker(&cluster, node, "BLPOP q 4", 2).await;
            producer.check(&[("RPUSH q job", "1")]).await;
            client.receive().await
        };
        tokio::join!(first, second).1
    };
    assert_eq!([pass_over(1).await, pass_over(2).await], ["[q job]"; 2]);
    drop(region);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiter_outlasts_its_session_and_follows_the_leader() {
    let cluster = proxies(&[1, 3]).await;
    let mut client = worker(&cluster, 2, "XREAD BLOCK 0 STREAMS s $", 1).await;
    cluster.network.cut(1, 2);
    parked(&cluster, 0).await;
    cluster.client(1).await.check(&[("XADD s 1 f v", "1-0")]).await;
    cluster.network.heal_all();
    assert_eq!(woken(&mut client).await, "[[s [[1-0 [f v]]]]]");
    let mut client = worker(&cluster, 2, "BLPOP q 0", 1).await;
    cluster.hand_over(1, 3).await;
    cluster.client(3).await.check(&[("RPUSH q job", "1")]).await;
    assert_eq!(woken(&mut client).await, "[q job]");
    cluster.stop().await;
}

/// More than the 4,096 calls that may be in flight to one store.
#[tokio::test(flavor = "multi_thread")]
async fn idle_waiters_take_no_calls_from_writes_and_cost_the_leader_nothing() {
    const WAITERS: usize = 5000;
    let _raised = OpenFiles::raise();
    let cluster = Cluster::open(2, Wires::Grpc, true).await;
    cluster.create(1, SlotRange::ALL, &[1]).await;
    let mut workers = Vec::new();
    for number in 0..WAITERS {
        let mut client = cluster.client(2).await;
        client.send(&format!("BLPOP q{number} 0")).await;
        workers.push(client);
    }
    let mut client = cluster.client(2).await;
    until(&mut client, "INFO clients", |it| it.contains("blocked_clients:5000")).await;
    let before = parked(&cluster, WAITERS).await;
    for _ in 0..100 {
        client.check(&[("SET k v", "OK")]).await;
    }
    tokio::time::sleep(Duration::from_millis(1200)).await;
    // Each attempt has a new id. A waiter asks again once in 30 to 60 seconds.
    let renewed = parked(&cluster, WAITERS).await.difference(&before).count();
    assert!(renewed < WAITERS / 2, "{renewed}");
    client.check(&[("RPUSH q4999 job", "1")]).await;
    assert_eq!(woken(&mut workers[WAITERS - 1]).await, "[q4999 job]");
    drop(workers);
    parked(&cluster, 0).await;
    cluster.stop().await;
}
