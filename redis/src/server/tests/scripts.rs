//! EVAL and SCRIPT over sockets.

use neokv_script::sha1_hex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::namespace;
use super::setups::{both_ways, divided, proxies, standalone, until};
use crate::testing::client::Client;

#[tokio::test(flavor = "multi_thread")]
async fn an_error_keeps_the_writes_before_it() {
    both_ways(async |port| {
        let lines = [
            (r#"EVAL "redis.call('incr', 'n') error('no')" 0"#, "ERR …"),
            (r#"EVAL "redis.call('incr', 'n') redis.call('lpop', 'n')" 0"#, "WRONGTYPE …"),
            (r#"EVAL_RO "redis.call('incr', 'n')" 0"#, "ERR Write commands are not allowed…"),
            ("GET n", "2"),
        ];
        Client::connect(port).await.check(&lines).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cached_script_can_be_shown() {
    let (_node, port, _dir) = standalone(1, &[]).await;
    let show = format!("SCRIPT SHOW {}", sha1_hex(b"return"));
    let lines = [(&*show, "NOSCRIPT …"), ("EVAL return 0", "nil"), (&show, "return")];
    Client::connect(port).await.check(&lines).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_script_leaves_nothing() {
    both_ways(async |port| {
        let (mut client, mut other) = (Client::connect(port).await, Client::connect(port).await);
        other.check(&[("SCRIPT KILL", "NOTBUSY …")]).await;
        client.send(r#"EVAL "redis.call('incr', 'n') while true do pcall(tostring) end" 0"#).await;
        until(&mut other, "SCRIPT KILL", |reply| reply == "OK").await;
        let reply = client.receive().await;
        assert!(reply.starts_with("ERR Script killed"), "{reply}");
        client.check(&[(r#"EVAL "return redis.call('incr', 'n')" 0"#, "1")]).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shutdown_ends_only_slow_scripts() {
    let short = "for i = 1, 1e7 do end return 1";
    for (busy_ms, script, expected) in [(5000, short, "1"), (200, "while 1 do end", "TRYAGAIN ")] {
        let (node, port, _dir) = standalone(1, &[]).await;
        let mut client = Client::connect(port).await;
        client.check(&[(&format!("CONFIG SET busy-reply-threshold {busy_ms}"), "OK")]).await;
        client.send(&format!("EVAL '{script}' 0")).await;
        let reply = tokio::spawn(async move { client.receive().await });
        while !node.context().services.scripts.is_any_running() && !reply.is_finished() {
            tokio::task::yield_now().await;
        }
        node.stop().await;
        let reply = reply.await.unwrap();
        assert!(reply.starts_with(expected), "{reply}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_script_over_the_memory_limit_leaves_nothing() {
    both_ways(async |port| {
        let bomb = r#"EVAL "redis.call('incr', 'n') local s = 'x' while 1 do s = s .. s end" 0"#;
        let lines = [
            (bomb, "ERR Script exceeded the memory limit…"),
            (r#"EVAL "return redis.call('incr', 'n')" 0"#, "1"),
        ];
        Client::connect(port).await.check(&lines).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn namespaces_share_no_scripts_keys_or_channels() {
    let (node, port, _dir) = standalone(1, &[]).await;
    node.context().schema.learn([namespace(1, "shop", "blue")]);
    let (mut default, mut shop) = (Client::connect(port).await, Client::connect(port).await);
    shop.check(&[("AUTH blue", "OK")]).await;
    let load = r#"SCRIPT LOAD "redis.call('select', 1) return redis.call('incr', 'n')""#;
    let call = format!("EVALSHA {} 0", default.ask(load).await);
    let call = call.as_str();
    default.check(&[(call, "1")]).await;
    shop.check(&[(call, "NOSCRIPT …"), (load, "…"), (call, "1"), ("SCRIPT FLUSH", "OK")]).await;
    default.check(&[(call, "2"), ("SUBSCRIBE c", "[subscribe c 1]")]).await;
    shop.check(&[(r#"EVAL "return redis.call('publish', 'c', 'm')" 0"#, "0")]).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_script_without_keys_runs_in_the_region_of_its_first_key() {
    let (node, port, _dir) = standalone(3, &["--cluster-mode"]).await;
    let cluster = divided(true, &["--cluster-mode=yes"]).await;
    for port in [port, cluster.port(1)] {
        let mut client = Client::connect(port).await;
        for key in ["key:0", "key:1", "key:3"] {
            let line = format!(r#"EVAL "return redis.call('incr', ARGV[1])" 0 {key}"#);
            assert_eq!(client.ask(&line).await, "1", "{key}");
            assert_eq!(client.ask(&format!("GET {key}")).await, "1", "{key}");
        }
        let two = r#"EVAL "redis.call('get', 'key:1') redis.call('incr', 'key:3')" 0"#;
        let refusal = "ERR Script attempted to access keys that do not hash…";
        client.check(&[(two, refusal), ("GET key:3", "1")]).await;
        // An error that reads like a reroute does not make the script run again.
        let line = "TRYAGAIN the script was not executed; it needs the Region of slot 7";
        let forged = format!(r#"EVAL "redis.call('incr', 'key:3') return {{err='{line}'}}" 0"#);
        assert!(client.ask(&forged).await.ends_with(line));
        client.check(&[("GET key:3", "2")]).await;
    }
    cluster.stop().await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn load_and_flush_reach_all_stores() {
    let cluster = proxies(&[1]).await;
    let (mut second, mut third) = (cluster.client(2).await, cluster.client(3).await);
    let call = format!("EVALSHA {} 0", sha1_hex(b"return 7"));
    let call = call.as_str();
    third.check(&[(call, "NOSCRIPT …")]).await;
    second.ask("SCRIPT LOAD 'return 7'").await;
    third.check(&[(call, "7"), ("SCRIPT FLUSH", "OK")]).await;
    second.check(&[(call, "NOSCRIPT …"), ("EVAL 'return 7' 0", "7"), (call, "7")]).await;
    cluster.stop().await;
}

/// The replies are those of `redis-server` 7.0.
#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_sees_its_own_changes_of_the_script_cache() {
    both_ways(async |port| {
        let (mut client, digest) = (Client::connect(port).await, sha1_hex(b"return(7)"));
        let (load, eval, flush) = ("SCRIPT LOAD return(7)", "EVAL return(7) 0", "SCRIPT FLUSH");
        let (call, exists) = (format!("EVALSHA {digest} 0"), format!("SCRIPT EXISTS {digest}"));
        let (call, exists) = (call.as_str(), exists.as_str());
        let upper = format!("EVALSHA_RO {} 0", digest.to_uppercase());
        let invalid = format!("EVALSHA {} 0", sha1_hex(b"+"));
        let missing = "NOSCRIPT No matching script. Please use EVAL.";
        let cases: [(&[&str], String); 7] = [
            (&[load, call, &upper, exists], format!("[{digest} 7 7 [1]]")),
            (&[call, flush, call, exists], format!("[7 OK {missing} [0]]")),
            (&[exists, call, eval, call, exists], format!("[[0] {missing} 7 7 [1]]")),
            (&[flush, eval, exists], "[OK 7 [1]]".to_owned()),
            (
                &["SCRIPT FLUSH NOW", call],
                "[ERR SCRIPT FLUSH only support SYNC|ASYNC option 7]".into(),
            ),
            (&[load, flush, call], format!("[{digest} OK {missing}]")),
            (&["SCRIPT LOAD +", &invalid], format!("near '+' {missing}]")),
        ];
        for (lines, expected) in cases {
            client.check(&[("MULTI", "OK")]).await;
            client.pipeline(lines).await;
            let reply = client.ask("EXEC").await;
            assert!(reply.ends_with(&expected), "{lines:?}: {reply}");
        }
        client.pipeline(&["WATCH k", "SET k v", "MULTI", load, eval, call]).await;
        client.check(&[("EXEC", "nil"), (exists, "[0]")]).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_status_and_an_error_keep_bytes_that_are_not_utf8() {
    both_ways(async |port| {
        let mut socket = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        let script = "return{{ok=ARGV[1]},{err=ARGV[1]},redis.pcall('xpending','k',ARGV[1])}";
        let mut request = bytes::BytesMut::new();
        let words: [&[u8]; 4] = [b"EVAL", script.as_bytes(), b"0", b"caf\xe9"];
        neokv_resp::client::encode_command(&words, &mut request);
        socket.write_all(&request).await.unwrap();
        let expected = b"*3\r\n+caf\xe9\r\n-caf\xe9\r\n\
            -NOGROUP No such key 'k' or consumer group 'caf\xe9'\r\n";
        let mut reply = vec![0; expected.len()];
        socket.read_exact(&mut reply).await.unwrap();
        assert_eq!(reply.escape_ascii().to_string(), expected.escape_ascii().to_string());
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proxy_counts_the_script_of_each_queued_digest() {
    let cluster = divided(true, &["--memory=128mb"]).await;
    let mut client = cluster.client(2).await;
    let digest = client.ask(&format!("SCRIPT LOAD --{}", "x".repeat(512 << 10))).await;
    client.check(&[("MULTI", "OK")]).await;
    let replies = client.pipeline(&vec![format!("EVALSHA {digest} 1 key:0"); 100]).await;
    assert!(replies[47].as_text().unwrap().starts_with("OOM "), "{:?}", replies[47]);
    client.check(&[("EXEC", "EXECABORT …")]).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_of_a_long_script_share_an_entry() {
    let (node, port, _dir) = standalone(1, &[]).await;
    let mut client = Client::connect(port).await;
    let script = format!("return(redis.call('incr',KEYS[1]))--{}", "x".repeat(500_000));
    let call = format!("EVALSHA {} 1 n", client.ask(&format!(r#"SCRIPT LOAD "{script}""#)).await);
    let region = node.context().store.region_of_slot(0).unwrap();
    let last_index = || region.status().last_index.unwrap();
    let before = last_index();
    client.pipeline(&[&call; 100]).await;
    client.check(&[("GET n", "100")]).await;
    // Only two of these sources would fit into an entry.
    let entries = last_index() - before;
    assert!(entries <= 25, "{entries} entries");
    node.stop().await;
}
