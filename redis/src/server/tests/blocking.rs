//! Blocking commands over sockets.

use std::sync::atomic::Ordering;

use super::setups::{both_ways, proxies, standalone, until};
use crate::testing::client::Client;

const GROUP_READ: &str = "XREADGROUP GROUP g c BLOCK 0 STREAMS k >";

/// A client that waits in this command, and its id.
async fn waiting(port: u16, line: &str) -> (Client, String) {
    let (mut client, mut observer) = (Client::connect(port).await, Client::connect(port).await);
    let id = client.ask("CLIENT ID").await;
    client.send(line).await;
    until(&mut observer, &format!("CLIENT LIST ID {id}"), |it| it.contains(" flags=b ")).await;
    (client, id)
}

/// Through a proxy the order is not promised.
#[tokio::test(flavor = "multi_thread")]
async fn waiters_are_served_in_the_order_of_their_arrival() {
    let (node, port, _dir) = standalone(1, &[]).await;
    let mut waiters = Vec::new();
    for line in ["BLPOP q 0", "BLPOP other q 0", "BLPOP q 0"] {
        waiters.push(waiting(port, line).await.0);
    }
    let lines = [("RPUSH q a b", "2"), ("LPOP q", "nil"), ("RPUSH q c d", "2"), ("LPOP q", "d")];
    Client::connect(port).await.check(&lines).await;
    for (waiter, expected) in waiters.iter_mut().zip(["[q a]", "[q b]", "[q c]"]) {
        assert_eq!(waiter.receive().await, expected);
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_element_travels_along_a_chain_of_moves() {
    both_ways(async |port| {
        let mut waiters = Vec::new();
        for line in ["BLPOP c 0", "BLMOVE b c LEFT RIGHT 0", "BLMOVE a b LEFT RIGHT 0"] {
            waiters.push(waiting(port, line).await.0);
        }
        let mut client = Client::connect(port).await;
        client.check(&[("RPUSH a x", "1")]).await;
        for (waiter, expected) in waiters.iter_mut().zip(["[c x]", "x", "x"]) {
            assert_eq!(waiter.receive().await, expected);
        }
        client.check(&[("EXISTS a b c", "0")]).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiter_sees_only_the_end_of_a_transaction() {
    both_ways(async |port| {
        let (mut waiter, _) = waiting(port, "BLPOP q 0").await;
        let mut client = Client::connect(port).await;
        client.pipeline(&["MULTI", "RPUSH q early", "DEL q", "BLPOP q 0"]).await;
        client.check(&[("EXEC", "[1 1 nil]"), ("RPUSH q late", "1")]).await;
        assert_eq!(waiter.receive().await, "[q late]");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unblocked_client_takes_nothing() {
    both_ways(async |port| {
        let mut client = Client::connect(port).await;
        for (how, expected) in [("TIMEOUT", "nil"), ("ERROR", "UNBLOCKED")] {
            let (mut waiter, id) = waiting(port, "BLPOP q 0").await;
            let unblock = format!("CLIENT UNBLOCK {id} {how}");
            // A proxy's client is not blocked while it asks the leader again.
            until(&mut client, &unblock, |reply| reply == "1").await;
            let reply = waiter.receive().await;
            assert!(reply.starts_with(expected), "{reply}");
            assert_eq!(client.ask(&unblock).await, "0");
            client.check(&[("RPUSH q a", "1"), ("LPOP q", "a")]).await;
        }
        client.check(&[("BLPOP q 0.01", "nil")]).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiter_that_has_left_takes_nothing() {
    both_ways(async |port| {
        let mut client = Client::connect(port).await;
        let (waiter, id) = waiting(port, "BLPOP q 0").await;
        drop(waiter);
        until(&mut client, &format!("CLIENT LIST ID {id}"), str::is_empty).await;
        client.check(&[("RPUSH q a b", "2"), ("LRANGE q 0 -1", "[a b]")]).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn waiters_follow_the_leader() {
    let cluster = proxies(&[1, 2]).await;
    let mut waiters = Vec::new();
    for node in 1..=3 {
        waiters.push(waiting(cluster.port(node), "BLPOP q 0").await.0);
    }
    cluster.hand_over(1, 2).await;
    let mut client = cluster.client(2).await;
    client.check(&[("RPUSH q a b c", "3")]).await;
    let mut replies = Vec::new();
    for waiter in &mut waiters {
        replies.push(waiter.receive().await);
    }
    replies.sort();
    assert_eq!(replies, ["[q a]", "[q b]", "[q c]"]);
    client.check(&[("EXISTS q", "0")]).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_from_the_end_of_a_stream_gets_the_next_entry() {
    both_ways(async |port| {
        let mut client = Client::connect(port).await;
        client.check(&[("XADD s 1-1 f old", "1-1")]).await;
        let (mut reader, _) = waiting(port, "XREAD BLOCK 0 STREAMS s $").await;
        client.check(&[("XADD s 2-1 f new", "2-1")]).await;
        assert_eq!(reader.receive().await, "[[s [[2-1 [f new]]]]]");
    })
    .await;
}

/// A command is submitted again by a proxy, and after a change of leader.
#[tokio::test(flavor = "multi_thread")]
async fn a_key_of_another_type_does_not_end_a_wait_that_has_begun() {
    let cluster = proxies(&[1, 2]).await;
    let mut waiters = Vec::new();
    for node in 1..=3 {
        for (line, expected) in [
            ("BLPOP a list 0", "[list x]"),
            ("BLMPOP 0 2 a list LEFT", "[list [x]]"),
            ("BLMOVE moved target LEFT LEFT 0", "x"),
            ("BZPOPMIN a zset 0", "[zset "),
            ("XREAD BLOCK 0 STREAMS a stream $ $", "[[stream [[1-0 [f v]]]]]"),
        ] {
            waiters.push((waiting(cluster.port(node), line).await.0, expected));
        }
    }
    cluster.client(1).await.check(&[("MSET a x moved x", "OK")]).await;
    cluster.hand_over(1, 2).await;
    let mut client = cluster.client(3).await;
    let lines = [
        ("BLPOP a list 0", "WRONGTYPE…"),
        ("RPUSH list x x x x x x", "6"),
        ("ZADD zset 1 x 1 y 1 z", "3"),
        ("XADD stream 1 f v", "1-0"),
        ("DEL moved", "1"),
        ("RPUSH moved x x x", "3"),
    ];
    client.check(&lines).await;
    for (mut waiter, expected) in waiters {
        let reply = waiter.receive().await;
        assert!(reply.starts_with(expected), "{expected}: {reply}");
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiter_for_two_keys_does_not_overtake_one_for_either() {
    let (node, port, _dir) = standalone(1, &[]).await;
    let (mut first, _) = waiting(port, "BLPOP a 0").await;
    let (mut second, _) = waiting(port, "BLPOP a b 0").await;
    Client::connect(port).await.pipeline(&["MULTI", "RPUSH b x", "RPUSH a y", "EXEC"]).await;
    assert_eq!(second.receive().await, "[b x]");
    assert_eq!(first.receive().await, "[a y]");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_expiry_of_a_stream_ends_the_wait_of_its_consumers() {
    both_ways(async |port| {
        let mut client = Client::connect(port).await;
        // The cleaner removes the stream, unless a command is quicker.
        for is_deleted in [false, true] {
            client.check(&[("XGROUP CREATE s g $ MKSTREAM", "OK")]).await;
            let (mut consumer, _) = waiting(port, "XREADGROUP GROUP g c BLOCK 0 STREAMS s >").await;
            client.check(&[("PEXPIRE s 5", "1")]).await;
            if is_deleted {
                until(&mut client, "EXISTS s", |reply| reply == "0").await;
                client.check(&[("DEL s", "0")]).await;
            }
            assert!(consumer.receive().await.starts_with("NOGROUP"));
        }
    })
    .await;
}

/// Half of the waiters can be fed, by a transaction, a script or a pipeline. The writes go on.
#[tokio::test(flavor = "multi_thread")]
async fn a_write_costs_the_waiters_that_it_serves_and_not_all() {
    const WAITERS: usize = 20;
    const WRITES: usize = 50;
    let (node, port, _dir) = standalone(1, &[]).await;
    let mut client = Client::connect(port).await;
    let turns = || node.context().evaluator.interests().turns.load(Ordering::Relaxed);
    let kinds = [
        ("RPUSH k a", "BLPOP k 0", "BZPOPMIN k 0"),
        ("ZINCRBY k 1 a", "BZPOPMIN k 0", "BLPOP k 0"),
        ("XADD k * a b", "XREAD BLOCK 0 STREAMS k $", "XREAD BLOCK 0 STREAMS k 9999999999999#"),
        ("XADD k * a b", GROUP_READ, GROUP_READ),
    ];
    for (write, fed, starved) in kinds {
        let words = write.replace(' ', "','");
        let script = format!("EVAL {} 0", format!("redis.call('{words}');").repeat(WRITES));
        let pipeline = vec![write; WRITES];
        let transaction = [&["MULTI"][..], &pipeline[..], &["EXEC"]].concat();
        for writes in [transaction, vec![script.as_str()], pipeline] {
            client.ask("DEL k").await;
            if fed == GROUP_READ {
                client.check(&[("XGROUP CREATE k g $ MKSTREAM", "OK")]).await;
            }
            let mut waiters = Vec::new();
            for (number, line) in [fed, starved].repeat(WAITERS / 2).into_iter().enumerate() {
                waiters.push(waiting(port, &line.replace('#', &number.to_string())).await);
            }
            let before = turns();
            client.pipeline(&writes).await;
            let taken = turns() - before;
            let most = WAITERS + 3 * if writes.len() == WRITES { WRITES } else { 1 };
            assert!(taken <= most, "{taken} turns for {:?}", &writes[..1]);
            let reply = waiters[0].0.receive().await;
            assert!(reply.contains("k "), "the first waiter is served: {reply}");
            for (_, id) in waiters {
                client.ask(&format!("CLIENT UNBLOCK {id}")).await;
                until(&mut client, &format!("CLIENT LIST ID {id}"), |it| !it.contains("=b ")).await;
            }
        }
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_group_serves_its_consumers_in_order_and_an_acknowledgement_wakes_none() {
    let (node, port, _dir) = standalone(1, &[]).await;
    let mut client = Client::connect(port).await;
    client.pipeline(&["XGROUP CREATE k g $ MKSTREAM", "XGROUP CREATE k h $"]).await;
    let other = GROUP_READ.replace(" g ", " h ");
    let readers = ["XREAD BLOCK 0 STREAMS k 2", "XREAD BLOCK 0 STREAMS k k 9 0"];
    let mut waiters = Vec::new();
    for line in [readers[0], GROUP_READ, &other, GROUP_READ, &other, readers[1]] {
        waiters.push(waiting(port, line).await.0);
    }
    let entry = |id: u8| format!("[[k [[{id}-0 [a b]]]]]");
    client.ask("XADD k 1 a b").await;
    for at in [1, 2, 5] {
        assert_eq!(waiters[at].receive().await, entry(1));
    }
    let turns = || node.context().evaluator.interests().turns.load(Ordering::Relaxed);
    let before = turns();
    client.check(&[("XACK k g 1", "1"), ("XDEL k 1", "1")]).await;
    assert_eq!(turns(), before);
    client.ask("XADD k 3 a b").await;
    for at in [0, 3, 4] {
        assert_eq!(waiters[at].receive().await, entry(3));
    }
    node.stop().await;
}
