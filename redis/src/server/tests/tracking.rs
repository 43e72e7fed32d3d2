//! Client-side caching: its modes, standalone and through a proxy without a replica.

mod cluster;

use super::namespace;
use super::setups::{proxies, standalone, until};
use crate::testing::client::Client;

const EVERYTHING: &str = ">[invalidate nil]";
const NO_TARGET: &str = "ERR The client ID you want redirect to does not exist";

/// Runs a test standalone, and on a proxy that must fetch the changes from the leader.
async fn both_ways(test: impl AsyncFn(u16)) {
    let (node, port, _dir) = standalone(1, &[]).await;
    test(port).await;
    node.stop().await;
    let cluster = proxies(&[1]).await;
    test(cluster.port(2)).await;
    cluster.stop().await;
}

/// A RESP3 client that has sent `CLIENT TRACKING ON` with these options.
async fn cache(port: u16, options: &str) -> Client {
    let mut client = Client::connect(port).await;
    client.ask("HELLO 3").await;
    client.check(&[(&format!("CLIENT TRACKING ON {options}"), "OK")]).await;
    client
}

/// A RESP2 subscriber of the invalidations, and its id.
async fn subscriber(port: u16) -> (Client, String) {
    let mut client = Client::connect(port).await;
    let id = client.ask("CLIENT ID").await;
    client.ask("SUBSCRIBE __redis__:invalidate").await;
    (client, id)
}

/// Sends commands, separated by semicolons, one at a time.
async fn run(client: &mut Client, lines: &str) {
    for line in lines.split(';') {
        let reply = client.ask(line).await;
        assert!(!reply.starts_with(['>', 'E']), "{line}: {reply}");
    }
}

/// Checks that the next messages invalidate these keys, one each.
async fn told(client: &mut Client, keys: &str) {
    for key in keys.split(' ') {
        assert_eq!(client.receive().await, format!(">[invalidate [{key}]]"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_was_read_is_invalidated_once_and_after_the_reply() {
    both_ways(async |port| {
        let (mut cache, mut writer) = (cache(port, "").await, Client::connect(port).await);
        run(&mut cache, "MGET a b;HGET h f;XLEN s;EXISTS last;SET unread 1").await;
        run(&mut writer, "SET unread 2;DEL a;SET a 1;SET a 2;LPUSH b x;HSET h f v g w").await;
        run(&mut writer, "MULTI;XADD s * f v;EXEC;SELECT 3;SET last 1").await;
        told(&mut cache, "a b h s last").await;
        // The write is applied before either reply leaves.
        let replies = cache.pipeline(&["GET p", "SET p 1", "STRLEN other"]).await;
        assert_eq!(replies[1].as_text(), Some("OK"));
        told(&mut cache, "p").await;
        run(&mut cache, "GET q;CLIENT TRACKING OFF;CLIENT TRACKING ON;GET r;MSET q 1 r 1").await;
        told(&mut cache, "r").await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn transactions_and_scripts_track_what_they_read() {
    both_ways(async |port| {
        let (mut cache, mut writer) = (cache(port, "").await, Client::connect(port).await);
        cache
            .check(&[
                (r#"EVAL "redis.call('set', 'w', 1) return {redis.call('llen', 'a')}" 1 x"#, "[0]"),
                (r#"EVAL_RO "return redis.call('strlen', 'b')" 0"#, "0"),
                (r#"EVAL "redis.call('get', 'c') error('late')" 0"#, "ERR…"),
                ("MULTI", "OK"),
                ("INCR y", "QUEUED"),
                ("GET d", "QUEUED"),
                (r#"EVAL "return redis.call('get', 'e')" 0"#, "QUEUED"),
                ("EXEC", "[1 nil nil]"),
                ("WATCH y", "OK"),
            ])
            .await;
        run(&mut writer, "MSET w 2 x 2 y 2 a 2 b 2 c 2 d 2 e 2").await;
        told(&mut cache, "a b c d e").await;
        cache.check(&[("MULTI", "OK"), ("GET a", "QUEUED"), ("EXEC", "nil")]).await;
        // Tracking starts after the transaction's reads have run.
        run(&mut cache, "CLIENT TRACKING OFF;MULTI;CLIENT TRACKING ON;GET a;EXEC").await;
        assert_eq!(cache.receive().await, EVERYTHING);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_function_tracks_what_it_reads() {
    let (node, port, _dir) = standalone(1, &[]).await;
    let mut cache = cache(port, "").await;
    let function = "redis.register_function('f', function() return redis.call('get', 'k') end)";
    run(&mut cache, &format!("FUNCTION LOAD \"#!lua name=l\\n{function}\";FCALL f 0;SET k 1"))
        .await;
    told(&mut cache, "k").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn caching_chooses_for_the_next_command_or_transaction() {
    let (node, port, _dir) = standalone(1, &[]).await;
    let (mut opt_in, mut opt_out) = (cache(port, "OPTIN").await, cache(port, "OPTOUT").await);
    for (client, choice) in [(&mut opt_in, "YES"), (&mut opt_out, "NO")] {
        let lines = "GET a;?;GET b;GET c;?;PING;GET d;?;MULTI;GET e;GET f;EXEC;MULTI;?;GET g;EXEC";
        run(client, &lines.replace('?', &format!("CLIENT CACHING {choice}"))).await;
    }
    run(&mut Client::connect(port).await, "MSET a 1 b 1 c 1 d 1 e 1 f 1 g 1").await;
    told(&mut opt_in, "b e f g").await;
    told(&mut opt_out, "a c d g").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn broadcast_reports_the_keys_of_its_prefixes() {
    both_ways(async |port| {
        let mut some = cache(port, "BCAST PREFIX a: PREFIX b:").await;
        let (mut all, mut writer) = (cache(port, "BCAST").await, Client::connect(port).await);
        run(&mut writer, "MSET a:1 1 c 1 b:1 1 a:2 1").await;
        assert_eq!(some.receive().await, ">[invalidate [a:1 a:2]]");
        told(&mut some, "b:1").await;
        assert_eq!(all.receive().await, ">[invalidate [a:1 a:2 b:1 c]]");
        run(&mut writer, "FLUSHALL").await;
        assert_eq!([some.receive().await, all.receive().await], [EVERYTHING; 2]);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn noloop_skips_the_writes_of_its_client_and_no_others() {
    both_ways(async |port| {
        let mut writer = Client::connect(port).await;
        for (options, key) in [("NOLOOP", "a"), ("NOLOOP BCAST PREFIX b", "b")] {
            let mut cache = cache(port, options).await;
            let lines = "MGET ? ?2;SET ? 1;MULTI;INCR ?;INCR ?;EXEC;\
                         EVAL \"redis.call('incr', '?')\" 0;SETNX ? 9";
            run(&mut cache, &lines.replace('?', key)).await;
            run(&mut writer, &format!("SET {key}2 1")).await;
            told(&mut cache, &format!("{key}2")).await;
            // The SETNX has changed nothing, so it must not excuse this write.
            writer.check(&[(&format!("INCR {key}"), "5")]).await;
            told(&mut cache, key).await;
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn expiry_flushes_and_swaps_invalidate() {
    let (node, port, _dir) = standalone(1, &["--expire-interval", "10"]).await;
    let (mut cache, mut writer) = (cache(port, "NOLOOP").await, Client::connect(port).await);
    run(&mut writer, "SET k v;HSET h f v g w").await;
    run(&mut cache, "GET k;HGET h f;PEXPIRE k 20").await;
    told(&mut cache, "k").await;
    run(&mut cache, "HPEXPIRE h 20 FIELDS 1 f").await;
    told(&mut cache, "h").await;
    for line in ["FLUSHDB", "SWAPDB 0 1"] {
        run(&mut cache, "GET k").await;
        run(&mut writer, line).await;
        assert_eq!(cache.receive().await, EVERYTHING);
    }
    run(&mut cache, "SET k v;GET k").await;
    run(&mut writer, "MULTI;FLUSHALL;EXEC").await;
    told(&mut cache, "k").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_blocked_client_is_told_and_keeps_waiting() {
    both_ways(async |port| {
        let (mut cache, mut writer) = (cache(port, "").await, Client::connect(port).await);
        cache.send("GET k").await;
        cache.send("BLPOP q 0").await;
        assert_eq!(cache.receive().await, "nil");
        until(&mut writer, "INFO clients", |info| info.contains("blocked_clients:1")).await;
        run(&mut writer, "SET k v").await;
        told(&mut cache, "k").await;
        run(&mut writer, "RPUSH q x").await;
        assert_eq!(cache.receive().await, "[q x]");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn redirect_reaches_a_subscriber_and_reports_its_end() {
    let (node, port, _dir) = standalone(1, &[]).await;
    let (mut target, id) = subscriber(port).await;
    let mut resp2 = Client::connect(port).await;
    run(&mut resp2, &format!("CLIENT TRACKING ON REDIRECT {id};GET k;SET k 1")).await;
    assert_eq!(target.receive().await, "[message __redis__:invalidate [k]]");
    run(&mut resp2, "FLUSHALL").await;
    assert_eq!(target.receive().await, "[message __redis__:invalidate nil]");

    let mut resp3 = cache(port, &format!("REDIRECT {id} BCAST PREFIX p")).await;
    drop(target);
    assert_eq!(resp3.receive().await, format!(">[tracking-redir-broken {id}]"));
    let line = resp3.ask("CLIENT INFO").await;
    assert!(line.contains(" flags=tRB ") && line.contains(&format!(" redir={id} ")), "{line}");
    let info = format!("[flags [on broken_redirect] redirect {id} prefixes []]");
    resp2.check(&[("CLIENT TRACKINGINFO", &info), ("CLIENT GETREDIR", &id)]).await;
    resp2.check(&[("RESET", "RESET"), ("CLIENT GETREDIR", "-1")]).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn names_of_keys_stay_with_their_namespace_and_user() {
    let (node, port, _dir) = standalone(1, &[]).await;
    node.context().schema.learn([namespace(1, "shop", "blue")]);
    let mut admin = Client::connect(port).await;
    run(&mut admin, "ACL SETUSER ann on >pw +@all ~ann:*").await;
    for login in ["AUTH blue", "AUTH ann pw"] {
        let mut other = Client::connect(port).await;
        run(&mut other, "HELLO 3").await;
        let redirect = format!("REDIRECT {}", other.ask("CLIENT ID").await);
        let mut owner = cache(port, &format!("BCAST {redirect}")).await;
        run(&mut other, &format!("{login};CLIENT TRACKING ON BCAST PREFIX ann:")).await;
        admin.check(&[(&format!("CLIENT TRACKING ON {redirect}"), NO_TARGET)]).await;
        run(&mut admin, "SET secret 1").await;
        assert!(owner.receive().await.starts_with(">[tracking-redir-broken "));
        run(&mut other, "SET ann:1 1").await;
        told(&mut other, "ann:1").await;
        // Its cache would be that of another user.
        owner.check(&[(login, "OK")]).await;
        owner.until_closed().await;
    }
    let mut ann = Client::connect(port).await;
    ann.check(&[("AUTH ann pw", "OK"), ("CLIENT TRACKING ON BCAST", "NOPERM …")]).await;
    run(&mut ann, "HELLO 3;CLIENT TRACKING ON BCAST PREFIX ann:").await;
    run(&mut admin, "ACL SETUSER ann resetkeys").await;
    ann.until_closed().await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_table_is_counted_and_bounded() {
    let (node, port, _dir) = standalone(1, &[]).await;
    let mut caches = [cache(port, "").await, cache(port, "").await];
    let _broadcast = cache(port, "BCAST PREFIX x PREFIX y").await;
    run(&mut caches[0], "MGET a b;PING").await;
    run(&mut caches[1], "GET b;PING").await;
    let mut admin = Client::connect(port).await;
    let info = admin.ask("INFO").await;
    for field in ["clients:3", "total_keys:2", "total_items:3", "total_prefixes:2"] {
        assert!(info.contains(&format!("\ntracking_{field}\r")), "{field}: {info}");
    }
    run(&mut admin, "CONFIG SET tracking-table-max-keys 1").await;
    told(&mut caches[0], "b").await;
    told(&mut caches[1], "b").await;
    node.stop().await;
}

/// The texts of `redis-server` 7.0.15.
#[tokio::test]
async fn options_that_do_not_fit_are_refused() {
    let (node, port, _dir) = standalone(1, &[]).await;
    let lines = [
        ("CACHING YES", "ERR CLIENT CACHING can be called only when the client is in tracking …"),
        ("TRACKING ON PREFIX", "ERR syntax error"),
        ("TRACKING ON REDIRECT x", "ERR value is not an integer or out of range"),
        ("TRACKING ON REDIRECT 999", NO_TARGET),
        ("TRACKING ON REDIRECT -1", NO_TARGET),
        ("TRACKING ON PREFIX a", "ERR PREFIX option requires BCAST mode to be enabled"),
        ("TRACKING ON BCAST OPTIN", "ERR OPTIN and OPTOUT are not compatible with BCAST"),
        ("TRACKING ON OPTIN OPTOUT", "ERR You can't specify both OPTIN mode and OPTOUT mode"),
        ("TRACKING ON BCAST PREFIX ab PREFIX a", "ERR Prefix 'ab' overlaps with another provided…"),
        ("GETREDIR", "-1"),
        ("TRACKING ON OPTIN", "OK"),
        ("CACHING NO", "ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT m…"),
        ("TRACKING ON OPTOUT", "ERR You can't switch OPTIN/OPTOUT mode before disabling …"),
        ("TRACKING ON BCAST", "ERR You can't switch BCAST mode on/off before disabling …"),
        ("CACHING YES", "OK"),
        ("TRACKINGINFO", "[flags [on optin caching-yes] redirect 0 prefixes []]"),
        ("TRACKING OFF", "OK"),
        ("TRACKING ON BCAST PREFIX ab NOLOOP", "OK"),
        ("TRACKING ON BCAST PREFIX c PREFIX a", "ERR Prefix 'a' overlaps with an existing prefix…"),
        ("TRACKINGINFO", "[flags [on bcast noloop] redirect 0 prefixes [ab]]"),
        ("TRACKING ON BCAST", "OK"),
        ("TRACKINGINFO", "[flags [on bcast] redirect 0 prefixes [ ab]]"),
    ];
    let mut client = Client::connect(port).await;
    for (line, expected) in lines {
        client.check(&[(&format!("CLIENT {line}"), expected)]).await;
    }
    node.stop().await;
}
