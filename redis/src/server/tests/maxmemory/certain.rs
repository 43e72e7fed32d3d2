//! A limit acts only on bytes that are certainly there.

use super::*;

/// Long enough for several rounds of eviction, if any were due.
const ROUNDS: Duration = Duration::from_millis(400);

/// Sends a command with these numbers as its last arguments, a thousand at a time.
async fn add_numbers(client: &mut Client, command: &str, count: u32) {
    for chunk in Vec::from_iter(0..count).chunks(1000) {
        let numbers = Vec::from_iter(chunk.iter().map(u32::to_string));
        let reply = client.ask(&format!("{command} {}", numbers.join(" "))).await;
        assert!(reply.parse::<u32>().is_ok(), "{reply}");
    }
}

async fn evicted_by_all(cluster: &Cluster) -> u64 {
    let mut evicted = 0;
    for store in 1..=3 {
        evicted += info(&mut cluster.client(store).await, "evicted_keys").await;
    }
    evicted
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_queue_of_mixed_sizes_evicts_nothing_below_the_limit() {
    let options = ["--maxmemory", "2mb", "--maxmemory-policy", "volatile-lru"];
    let (node, port, _dir) = standalone(1, &options).await;
    let mut client = Client::connect(port).await;
    add_numbers(&mut client, "RPUSH queue", 20_000).await;
    fill(&mut client, "session", 100, "EX 9999").await;
    let stored = info(&mut client, "stored_bytes").await;
    assert_eq!(stored, 5 + 88_890 + 100_000);
    let push = format!("LPUSH queue {}", "v".repeat(500_000));
    for _ in 0..30 {
        client.check(&[(&push, "20001")]).await;
        assert_eq!(info(&mut client, "stored_bytes").await, stored + 500_000);
        client.ask("LPOP queue").await;
        assert_eq!(info(&mut client, "stored_bytes").await, stored);
    }
    assert_eq!(count(&mut client, "session").await, 100);
    drop(client);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lower_limit_evicts_no_more_than_the_difference() {
    let (node, port, _dir) = standalone(1, &["--maxmemory-policy", "volatile-lru"]).await;
    let mut client = Client::connect(port).await;
    add_numbers(&mut client, "SADD {tag}set", 10_000).await;
    for number in 100..300 {
        let set = format!("HSET {{tag}}{number} f {}", "v".repeat(20_000 - 9));
        client.check(&[(&set, "1"), (&format!("EXPIRE {{tag}}{number} 9999"), "1")]).await;
    }
    let limit = info(&mut client, "stored_bytes").await - 10 * 20_000;
    client.check(&[(&format!("CONFIG SET maxmemory {limit}"), "OK")]).await;
    until_stored(&mut client, |stored| stored <= limit).await;
    tokio::time::sleep(ROUNDS).await;
    client.check(&[("DBSIZE", "191")]).await;
    drop(client);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_delete_makes_room_at_every_leader_at_once() {
    for policy in ["allkeys-lru", "noeviction"] {
        let cluster = divided(true, &["--maxmemory", "200000", "--maxmemory-policy", policy]).await;
        let mut client = cluster.client(1).await;
        fill(&mut client, "stays", 120, "").await;
        let value = "v".repeat(60_000);
        for key in ["key:0", "key:1", "key:3"].repeat(4) {
            client
                .check(&[(&format!("SET {key} {value}"), "OK"), ("SET {key:3}small 1", "OK")])
                .await;
            // The other stores hear of the value meanwhile.
            tokio::time::sleep(Duration::from_millis(120)).await;
            client.check(&[(&format!("DEL {key}"), "1")]).await;
        }
        assert_eq!(evicted_by_all(&cluster).await, 0, "{policy}");
        drop(client);
        cluster.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_has_missed_a_delete_causes_no_eviction_and_no_refusal() {
    for policy in ["allkeys-lru", "noeviction"] {
        let options = ["--maxmemory", "200000", "--maxmemory-policy", policy];
        let cluster = Cluster::open_with(3, Wires::Local, true, &options).await;
        // Those of `key:0` and `key:3`.
        cluster.create(1, SlotRange { start: 0, end: 8192 }, &[1, 2, 3]).await;
        cluster.create(2, SlotRange { start: 8192, end: 16384 }, &[3]).await;
        cluster.hand_over(1, 1).await;
        let mut leader = cluster.client(1).await;
        let mut lagging = cluster.client(3).await;
        leader.check(&[(&format!("SET key:0 {}", "v".repeat(150_000)), "OK")]).await;
        until_stored(&mut lagging, |stored| stored == 150_005).await;
        cluster.network.cut(1, 3);
        leader.check(&[("DEL key:0", "1")]).await;
        fill(&mut lagging, "{key:3}", 150, "").await;
        tokio::time::sleep(ROUNDS).await;
        assert_eq!(info(&mut lagging, "evicted_keys").await, 0, "{policy}");
        drop((leader, lagging));
        cluster.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_delete_makes_room_for_the_rest_of_its_pipeline() {
    for regions in [1, 3] {
        let (node, port, _dir) = standalone(regions, &["--maxmemory", "200000"]).await;
        let mut client = Client::connect(port).await;
        for key in ["key:0", "key:1", "key:3"] {
            client.check(&[(&format!("SET {key} {}", "v".repeat(300_000)), "OK")]).await;
            let lines = ["SET p 1", &format!("DEL {key}"), "SET p 2", "GET p"];
            assert_eq!(client.ask_all(&lines).await, [OOM, "1", "OK", "2"]);
        }
        drop(client);
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_delete_across_regions_makes_room_for_a_script_behind_it() {
    let (node, port, _dir) = standalone(3, &["--maxmemory", "200000"]).await;
    let mut client = Client::connect(port).await;
    let value = "v".repeat(150_000);
    client.check(&[(&format!("MSET key:0 {value} key:3 {value}"), "OK")]).await;
    until_stored(&mut client, |stored| stored > LIMIT).await;
    client.check(&[("SET p 1", OOM)]).await;
    let script = "EVAL \"return redis.call('MSET', KEYS[1], 1, KEYS[2], 1)\" 2 key:0 key:1";
    assert_eq!(client.ask_all(&["DEL key:0 key:3", script]).await, ["2", "OK"]);
    drop(client);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transactions_across_regions_meet_the_limit() {
    let (node, port, _dir) = standalone(3, &["--maxmemory", "200000"]).await;
    let push = |key| format!("RPUSH {key} {}", "v".repeat(1000));
    let lines = ["MULTI".into(), push("key:0"), push("key:3"), "EXEC".into()];
    let writers = (0..4).map(async |_| {
        let mut client = Client::connect(port).await;
        for _ in 0..60 {
            client.ask_all(&lines).await;
        }
    });
    futures_util::future::join_all(writers).await;
    let stored = info(&mut Client::connect(port).await, "stored_bytes").await;
    assert!((LIMIT..LIMIT * 5 / 4).contains(&stored), "{stored}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_paused_store_does_not_stop_the_eviction_on_others() {
    let options = ["--maxmemory", "200000", "--maxmemory-policy", "allkeys-lru"];
    let cluster = divided(false, &options).await;
    let mut paused = cluster.client(2).await;
    fill(&mut paused, "{key:1}", 100, "").await;
    paused.check(&[("CLIENT PAUSE 600000 WRITE", "OK")]).await;
    fill(&mut cluster.client(1).await, "{key:0}", 300, "").await;
    paused.check(&[("DBSIZE", "100"), ("CLIENT UNPAUSE", "OK")]).await;
    drop(paused);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_consumers_of_an_empty_stream_count() {
    let (node, port, _dir) = standalone(1, &["--maxmemory", "1mb"]).await;
    let mut client = Client::connect(port).await;
    client.check(&[("XGROUP CREATE s g $ MKSTREAM", "OK")]).await;
    let create = |number| format!("XGROUP CREATECONSUMER s g {number}{}", "c".repeat(100_000));
    for number in 0..11 {
        client.check(&[(&create(number), "1")]).await;
    }
    client.check(&[(&create(11), OOM), ("XGROUP DESTROY s g", "1")]).await;
    assert!(info(&mut client, "stored_bytes").await < 100);
    drop(client);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_function_or_a_script_with_flags_does_not_start_when_full() {
    let (node, port, _dir) = standalone(1, &["--maxmemory", "1000"]).await;
    let mut client = Client::connect(port).await;
    let body = "redis.call('DEL', 'none') return redis.call('SET', 'k', 1)";
    let library = format!("#!lua name=l\\nredis.register_function('f', function() {body} end)");
    let lines = [
        (&format!("FUNCTION LOAD \"{library}\"")[..], "l"),
        (&format!("SET big {}", "v".repeat(2000)), "OK"),
        ("FCALL f 0", "OOM …"),
        (&format!("EVAL \"#!lua\\n{body}\" 0"), "OOM …"),
        ("EVAL \"#!lua\\nreturn 1\" 0", "OOM …"),
        ("EVAL \"#!lua flags=no-writes\\nreturn redis.call('EXISTS', 'k')\" 0", "0"),
        (&format!("EVAL \"#!lua flags=allow-oom\\n{body}\" 0"), "OK"),
        ("DEL big", "1"),
        ("FCALL f 0", "OK"),
    ];
    client.check(&lines).await;
    drop(client);
    node.stop().await;
}
