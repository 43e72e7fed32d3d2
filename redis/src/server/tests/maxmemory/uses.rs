//! What counts as the use of a key.

use super::*;

const LRU: [&str; 4] = ["--maxmemory", "200000", "--maxmemory-policy", "allkeys-lru"];

/// Writes four times the limit. Before each part of that, `user` sends these lines.
async fn overflow(writer: &mut Client, user: &mut Client, lines: &[String]) {
    for round in 0..40 {
        user.ask_all(lines).await;
        // Other stores hear of the uses meanwhile.
        tokio::time::sleep(Duration::from_millis(25)).await;
        fill(writer, &format!("cold{round}:"), 20, "").await;
    }
    until_stored(writer, |stored| stored <= LIMIT).await;
}

/// A command for each of 20 keys, with the number in place of `#`.
fn for_each_key(line: &str) -> Vec<String> {
    Vec::from_iter((1000..1020).map(|number| line.replace('#', &number.to_string())))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_that_changes_nothing_uses_its_key() {
    let (node, port, _dir) = standalone(1, &LRU).await;
    let mut writer = Client::connect(port).await;
    let mut user = Client::connect(port).await;
    let prefixes = ["lock", "script", "queued"];
    for prefix in prefixes {
        fill(&mut writer, prefix, 20, "").await;
    }
    let lines = [
        for_each_key("SET lock# other NX"),
        for_each_key("EVAL \"return redis.call('PERSIST', KEYS[1])\" 1 script#"),
        vec!["MULTI".into()],
        for_each_key("SETNX queued# other"),
        vec!["EXEC".into()],
    ];
    overflow(&mut writer, &mut user, &lines.concat()).await;
    for prefix in prefixes {
        let strlens = writer.ask_all(&for_each_key(&format!("STRLEN {prefix}#"))).await;
        let kept = strlens.iter().filter(|length| length.len() == 3).count();
        assert!(kept >= 18, "{prefix}: {strlens:?}");
    }
    drop((writer, user));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_with_no_touch_keeps_only_what_it_touches() {
    let (node, port, _dir) = standalone(1, &LRU).await;
    let mut writer = Client::connect(port).await;
    let mut user = Client::connect(port).await;
    fill(&mut writer, "read", 20, "").await;
    fill(&mut writer, "touched", 20, "").await;
    user.check(&[("CLIENT NO-TOUCH ON", "OK")]).await;
    let lines = [
        for_each_key("STRLEN read#"),
        for_each_key("EVAL \"return redis.call('STRLEN', KEYS[1])\" 1 read#"),
        for_each_key("TOUCH touched#"),
    ];
    overflow(&mut writer, &mut user, &lines.concat()).await;
    assert!(count(&mut writer, "read").await <= 2);
    assert!(count(&mut writer, "touched").await >= 18);
    drop((writer, user));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_that_is_restored_as_idle_goes_first() {
    let (node, port, _dir) = standalone(1, &LRU).await;
    let mut client = Client::connect(port).await;
    fill(&mut client, "older", 50, "").await;
    let restore = "redis.call('RESTORE', KEYS[1], 0, redis.call('DUMP', KEYS[2]), 'IDLETIME', 900)";
    client.ask_all(&for_each_key(&format!("EVAL \"{restore}\" 2 idle# older#"))).await;
    assert_eq!(count(&mut client, "idle").await, 20);
    client.check(&[("CONFIG SET maxmemory 65000", "OK")]).await;
    until_stored(&mut client, |stored| stored <= 65_000).await;
    assert_eq!(count(&mut client, "older").await, 50);
    drop(client);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_across_regions_uses_its_keys_on_every_store() {
    let cluster = divided(true, &LRU).await;
    let mut writer = cluster.client(1).await;
    let mut user = cluster.client(2).await;
    fill(&mut writer, "hot", 20, "").await;
    let mget = format!("MGET {}", for_each_key("hot#").join(" "));
    overflow(&mut writer, &mut user, &[mget]).await;
    assert!(count(&mut writer, "hot").await >= 18);
    drop((writer, user));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_idle_keys_of_other_stores_go_before_new_ones() {
    let cluster = divided(true, &LRU).await;
    let mut client = cluster.client(3).await;
    fill(&mut client, "{key:0}idle", 90, "").await;
    fill(&mut client, "{key:1}idle", 90, "").await;
    fill(&mut client, "{key:3}new", 120, "").await;
    until_stored(&mut client, |stored| stored <= LIMIT).await;
    assert_eq!(count(&mut client, "{key:3}new").await, 120);
    client.check(&[("DBSIZE", "200")]).await;
    drop(client);
    cluster.stop().await;
}
