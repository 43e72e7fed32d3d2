//! What clients of Redis Sentinel ask.

use neokv_encoding::slot::SlotRange;

use super::setups::{divided, standalone, until};
use crate::testing::client::Client;
use crate::testing::cluster::{Cluster, Wires};

const ADDRESS: &str = "SENTINEL get-master-addr-by-name mymaster";

#[tokio::test(flavor = "multi_thread")]
async fn every_store_names_the_leader_and_announces_the_next() {
    let cluster = Cluster::open(3, Wires::Local, true).await;
    let mut client = cluster.client(3).await;
    assert_eq!(client.ask(ADDRESS).await, "nil");
    assert!(client.ask("SENTINEL masters").await.contains("master,s_down,o_down"));

    cluster.create(1, SlotRange::ALL, &[1, 2, 3]).await;
    cluster.hand_over(1, 1).await;
    let [first, second, third] = ["10.0.0.1", "10.0.0.2", "10.0.0.3"];
    until(&mut client, ADDRESS, |reply| reply.contains(first)).await;
    assert!(client.ask("ROLE").await.starts_with(&format!("[slave {first} 6379 connected ")));
    assert!(cluster.client(1).await.ask("ROLE").await.starts_with("[master "));
    for (question, listed) in [
        ("masters", [true, false, false]),
        ("master mymaster", [true, false, false]),
        ("replicas mymaster", [false, true, true]),
        ("sentinels mymaster", [true, true, false]),
    ] {
        let reply = client.ask(&format!("SENTINEL {question}")).await;
        let has = |host| reply.contains(&format!("ip {host} port 6379 "));
        assert_eq!([first, second, third].map(has), listed, "{reply}");
    }

    let mut pattern = cluster.client(3).await;
    pattern.ask("PSUBSCRIBE *").await;
    client.ask("SUBSCRIBE +switch-master").await;
    // The store looks the leader up now and then, so it may miss one that leads only briefly.
    let wanted = format!("mymaster {first} 6379 {second} 6379]");
    let moving = async {
        for store in [2, 1].into_iter().cycle() {
            cluster.hand_over(1, store).await;
            tokio::time::sleep(std::time::Duration::from_millis(500)).await;
        }
    };
    tokio::select! {
        () = moving => {}
        () = async { while !client.receive().await.ends_with(&wanted) {} } => {}
    }
    assert_eq!(pattern.ask("PING").await, "[pong ]");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standalone_server_names_itself_under_its_own_name_only() {
    let (node, port, _dir) = standalone(1, &[]).await;
    let unknown = "ERR No such master with that name: 'jobs'; use mymaster";
    let lines = [
        (ADDRESS, &*format!("[127.0.0.1 {port}]")),
        ("SENTINEL replicas mymaster", "[]"),
        ("SENTINEL get-master-addr-by-name jobs", "nil"),
        ("SENTINEL sentinels jobs", unknown),
    ];
    Client::connect(port).await.check(&lines).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_without_the_proxy_option_says_what_is_missing() {
    let cluster = divided(false, &[]).await;
    let refusal = "ERR SENTINEL needs stores that are started with --proxy";
    assert_eq!(cluster.client(2).await.ask(ADDRESS).await, refusal);
    cluster.stop().await;
}
