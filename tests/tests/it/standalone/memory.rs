//! Clients that ask `neokv` to keep more than its memory allows, alone and together.

use bytes::BytesMut;
use neokv_resp::client::{Value, encode_command};
use neokv_tests::client::Connection;
use neokv_tests::process::Server;

use super::limited;
use crate::support::{text, until};

const MIB: usize = 1 << 20;

/// The number of threads, and so of stacks, must not depend on the machine.
const THREADS: [&str; 6] = ["--threads", "2", "--apply-threads", "2", "--background-jobs", "2"];

/// A server with 1 GiB of address space, as after `ulimit -v`.
fn confined() -> Server {
    limited("--as=1073741824", &THREADS)
}

/// A server with the smallest `--memory`.
fn small(options: &[&str]) -> Server {
    Server::neokv(&[&["--memory", "128mb"], &THREADS[..], options].concat()).unwrap()
}

fn is_error(reply: &Value, start: &str) -> bool {
    matches!(reply, Value::Error(text) if text.starts_with(start))
}

fn info(client: &mut Connection, name: &str) -> usize {
    crate::support::info(client, "default", name).try_into().unwrap()
}

/// Ordinary work, which no other client may keep from succeeding.
fn assert_serves(server: &Server) {
    let mut client = server.connect().unwrap();
    client.send_lines(&["WATCH w", "MULTI", "DEL w", "RPUSH w a", "EXEC", "BLPOP w 0"]).unwrap();
    let replies: Vec<Value> = (0..6).map(|_| client.receive().unwrap()).collect();
    assert!(replies[4..].iter().all(|it| matches!(it, Value::Array(_))), "{replies:?}");
}

#[test]
fn a_transaction_of_300_mib_is_refused_and_one_that_fits_runs() {
    let server = confined();
    let (mut client, value) = (server.connect().unwrap(), "v".repeat(MIB));
    let mut run = |count: usize| {
        client.words("MULTI").unwrap();
        let queue = |key| client.call(&["SET", &format!("k{key}"), &value]).unwrap();
        let refused = (0..count).map(queue).filter(|it| is_error(it, "ERR the transaction is too"));
        (refused.count(), client.words("EXEC").unwrap(), client.words("DBSIZE").unwrap())
    };
    let (refused, exec, keys) = run(300);
    assert!(is_error(&exec, "EXECABORT"), "{exec:?}");
    assert_eq!((refused, keys), (1, Value::Integer(0)));
    assert_eq!(run(20).2, Value::Integer(20));
}

#[test]
fn large_values_do_not_use_up_the_address_space() {
    // Only two or three writes of a round are admitted, so one slow sync would fail them all.
    let server = limited("--as=1073741824", &[&THREADS[..], &["--write-timeout", "1h"]].concat());
    let value = "v".repeat(8 * MIB);
    // A write may be refused, or its connection closed.
    let write = |key: usize, mut client: Connection| {
        client.call(&["SET", &key.to_string(), &value]).is_ok_and(|it| it.as_text() == Some("OK"))
    };
    for _ in 0..4 {
        let written = std::thread::scope(|scope| {
            let clients = (0..40).map(|key| (key, server.connect().unwrap()));
            let writers: Vec<_> =
                clients.map(|(key, client)| scope.spawn(move || write(key, client))).collect();
            writers.into_iter().filter_map(|it| it.join().unwrap().then_some(())).count()
        });
        assert!(written > 0, "every write failed: {}", server.log());
    }
    assert_eq!(text(&server.connect().unwrap().words("PING").unwrap()), "PONG");
}

#[test]
fn a_pattern_of_30_mib_takes_about_its_own_size() {
    let server = confined();
    let (mut client, pattern) = (server.connect().unwrap(), "p".repeat(30 * MIB));
    let refusal = client.call(&["PSUBSCRIBE", &pattern]).unwrap();
    assert!(is_error(&refusal, "ERR the subscriptions of a connection may take at most 16 MiB"));
    let mut subscriber = server.connect().unwrap();
    assert!(!is_error(&subscriber.call(&["PSUBSCRIBE", &pattern[..12 * MIB]]).unwrap(), ""));
    client.send_lines(&["HSET h f v", "PUBLISH c m"]).unwrap();
    assert_eq!(
        [client.receive().ok(), client.receive().ok()],
        [1, 0].map(|it| Some(Value::Integer(it)))
    );
    for command in [
        "KEYS",
        "SCAN 0 MATCH",
        "HSCAN h 0 MATCH",
        "PUBSUB CHANNELS",
        "CONFIG GET",
        "COMMAND LIST FILTERBY PATTERN",
    ] {
        let words: Vec<&str> = command.split(' ').chain([pattern.as_str()]).collect();
        assert!(matches!(client.call(&words).unwrap(), Value::Array(_)), "{command}");
    }
}

#[test]
fn queued_commands_keep_no_read_buffers() {
    let server = small(&[]);
    let (mut client, mut other) = (server.connect().unwrap(), server.connect().unwrap());
    let before = info(&mut other, "used_memory");
    client.words("MULTI").unwrap();
    for _ in 0..50_000 {
        assert_eq!(text(&client.words("INCR n").unwrap()), "QUEUED");
    }
    let taken = info(&mut other, "used_memory").saturating_sub(before);
    assert!(taken < 20 * MIB, "{} MiB", taken / MIB);
    client.words("EXEC").unwrap();
    assert_eq!(text(&client.words("GET n").unwrap()), "50000");
}

#[test]
fn connections_share_one_budget_and_return_their_parts() {
    let server = small(&[]);
    let (mut observer, word) = (server.connect().unwrap(), "w".repeat(5 * MIB));
    let holders: [(&str, &[&str]); 5] = [
        ("MULTI", &["SET", "k", &word]),
        ("PING", &["SUBSCRIBE", &word]),
        ("PING", &["CLIENT", "SETNAME", &word]),
        ("PING", &["CLIENT", "SETINFO", "LIB-VER", &word]),
        ("PING", &["HELLO", "2", "SETNAME", &word]),
    ];
    for (first, words) in holders {
        let mut clients: Vec<Connection> = (0..6).map(|_| server.connect().unwrap()).collect();
        let refused = clients.iter_mut().map(|client| {
            client.words(first).unwrap();
            is_error(&client.call(words).unwrap(), "OOM ")
        });
        // Large holders may take 24 of the 32 MiB.
        let expected = [false, false, false, false, true, true];
        assert_eq!(refused.collect::<Vec<_>>(), expected, "{}", words[0]);
        assert_serves(&server);
        drop(clients);
        until("the clients' end", || info(&mut observer, "connected_clients") == 1);
    }
}

#[test]
fn blocked_commands_count_their_keys() {
    let server = small(&[]);
    let keys: Vec<String> = (0..20_000).map(|key| format!("k{key}")).collect();
    let line = format!("BLPOP {} 0", keys.join(" "));
    let (mut first, mut second) = (server.connect().unwrap(), server.connect().unwrap());
    first.send_lines(&[&line]).unwrap();
    until("the first to block", || info(&mut second, "blocked_clients") == 1);
    let brief = format!("{line}.01");
    assert!(is_error(&second.words(&brief).unwrap(), "OOM "));
    second.words("RPUSH k7 a").unwrap();
    assert!(matches!(first.receive().ok(), Some(Value::Array(_))));
    assert!(!is_error(&second.words(&brief).unwrap(), ""));
}

#[test]
fn the_watches_of_all_regions_share_one_limit() {
    let server = small(&["--initial-regions", "3"]);
    let long = |tag: &str, mib: usize| format!("{{{tag}}}{}", "k".repeat(mib * MIB));
    let commits = |client: &mut Connection| {
        client.words("MULTI").unwrap();
        matches!(client.words("EXEC").unwrap(), Value::Array(_))
    };
    let mut clients = [(); 3].map(|()| server.connect().unwrap());
    assert!(is_error(&clients[0].call(&["WATCH", &long("a", 7)]).unwrap(), "ERR too many keys"));
    assert!(!commits(&mut clients[0]));
    // One in each Region. Together they exceed 6.4 MiB.
    for (client, key) in clients.iter_mut().zip([long("a", 0), long("b", 4), long("c", 3)]) {
        assert_eq!(text(&client.call(&["WATCH", &key]).unwrap()), "OK");
    }
    assert_eq!(clients.each_mut().map(commits), [true, false, true]);
}

#[test]
fn the_subscribers_that_are_furthest_behind_are_disconnected() {
    let server = small(&[]);
    let subscribe = |channel: &str| {
        let mut client = server.connect().unwrap();
        client.words(&format!("SUBSCRIBE {channel}")).unwrap();
        client
    };
    let (mut publisher, mut healthy) = (server.connect().unwrap(), subscribe("0 1 2 3"));
    (1..4).for_each(|_| drop(healthy.receive().ok()));
    let _stalled = ["0", "1", "2", "3"].map(subscribe);
    let message = "m".repeat(MIB);
    // Each stays below its own limit of 32 MiB.
    for channel in ["0", "1", "2", "3"].repeat(24) {
        publisher.call(&["PUBLISH", channel, &message]).unwrap();
        let Value::Array(parts) = healthy.receive().unwrap() else { panic!("no message") };
        assert!(text(&parts[1]) == channel && text(&parts[2]) == message);
    }
    until("the end of the stalled", || info(&mut publisher, "pubsub_clients") <= 2);
}

#[test]
fn a_message_is_kept_once_for_all_subscribers_and_arrives_whole() {
    let server = small(&[]);
    let (mut publisher, message) = (server.connect().unwrap(), "m".repeat(10 * MIB));
    let mut subscribers: Vec<Connection> = (0..30).map(|_| server.connect().unwrap()).collect();
    subscribers.iter_mut().for_each(|client| drop(client.words("SUBSCRIBE c").unwrap()));
    let before = info(&mut publisher, "used_memory");
    assert_eq!(publisher.call(&["PUBLISH", "c", &message]).unwrap(), Value::Integer(30));
    // They are served in the middle of the message.
    for client in subscribers.iter_mut().take(2) {
        client.send_lines(&["PING"]).unwrap();
        let Value::Array(parts) = client.receive().unwrap() else { panic!("no message") };
        assert!(text(&parts[2]) == message);
        let Value::Array(parts) = client.receive().unwrap() else { panic!("no reply") };
        assert_eq!(text(&parts[0]), "pong");
    }
    let taken = info(&mut publisher, "used_memory").saturating_sub(before);
    assert!(taken < 40 * MIB, "{} MiB", taken / MIB);
}

#[test]
fn a_message_larger_than_the_limit_of_all_messages_arrives() {
    let server = small(&[]);
    let (mut subscriber, message) = (server.connect().unwrap(), "m".repeat(20 * MIB));
    subscriber.words("SUBSCRIBE c").unwrap();
    assert_eq!(
        server.connect().unwrap().call(&["PUBLISH", "c", &message]).unwrap(),
        Value::Integer(1)
    );
    let Value::Array(parts) = subscriber.receive().unwrap() else { panic!("no message") };
    assert!(text(&parts[2]) == message);
}

#[test]
fn the_source_behind_a_digest_does_not_enlarge_a_transaction() {
    let server = confined();
    let mut client = server.connect().unwrap();
    let writes =
        "local v = ('x'):rep(8000) for i = 1, 100 do redis.words('set', KEYS[1], v).unwrap() end";
    let script = format!("{writes} --{}", "x".repeat(900_000));
    let digest = client.call(&["SCRIPT", "LOAD", &script]).unwrap();
    client.words("MULTI").unwrap();
    (0..200).for_each(|_| drop(client.call(&["EVALSHA", text(&digest), "1", "k"]).unwrap()));
    let Value::Array(replies) = client.words("EXEC").unwrap() else {
        return assert_serves(&server);
    };
    let written = replies.iter().filter(|reply| !reply.is_error()).count();
    assert!(written < 50, "{written} scripts have written 800 kB each");
    assert_serves(&server);
}

#[test]
fn scripts_and_their_cache_follow_the_memory() {
    let server = small(&[]);
    let mut client = server.connect().unwrap();
    let mut allocate = |mib: usize| {
        let script = "local t = {} for i = 1, ARGV[1] do t[i] = ('x'):rep(2^20 - i) end return #t";
        client.call(&["EVAL", script, "0", &mib.to_string()]).unwrap()
    };
    assert_eq!(allocate(4), Value::Integer(4));
    assert!(is_error(&allocate(20), "ERR Script exceeded the memory limit"));

    let script = |number: usize, bytes| format!("return {number} --{}", "x".repeat(bytes));
    let too_long = "ERR Error compiling script (new function): source is longer than 1048576";
    assert!(is_error(&client.call(&["EVAL", &script(0, MIB), "0"]).unwrap(), too_long));
    assert!(is_error(&client.call(&["SCRIPT", "LOAD", &script(0, MIB)]).unwrap(), too_long));
    for number in 0..20 {
        client.call(&["SCRIPT", "LOAD", &script(number, MIB / 2)]).unwrap();
    }
    assert_eq!(info(&mut client, "number_of_cached_scripts"), 12);
}

#[test]
fn only_as_many_scripts_run_as_fit_the_memory() {
    let server = small(&["--initial-regions", "3"]);
    let mut clients = ["a", "b"].map(|key| {
        let mut client = server.connect().unwrap();
        client.send(&["EVAL", "while true do end", "1", key]).unwrap();
        client
    });
    let (mut third, brief) = (server.connect().unwrap(), ["EVAL", "return 1", "1", "c"]);
    until("a refusal", || {
        is_error(&third.call(&brief).unwrap(), "OOM the script was not executed")
    });
    third.send_lines(&["MULTI", "INCR c", "GET c", "EXEC"]).unwrap();
    assert!(matches!((0..4).filter_map(|_| third.receive().ok()).last(), Some(Value::Array(_))));
    third.words("SCRIPT KILL").unwrap();
    assert!(clients.iter_mut().all(|it| is_error(&it.receive().unwrap(), "ERR Script")));
    assert_eq!(third.call(&brief).unwrap(), Value::Integer(1));
}

#[test]
fn the_slow_log_follows_the_memory() {
    let server = small(&[]);
    let mut client = server.connect().unwrap();
    client.words("CONFIG SET slowlog-log-slower-than 0 slowlog-max-len 10000").unwrap();
    let line = format!("EXISTS{}", format!(" {}", "k".repeat(128)).repeat(31));
    (0..1000).for_each(|_| drop(client.words(&line).unwrap()));
    assert!(matches!(client.words("SLOWLOG LEN").unwrap(), Value::Integer(128..300)));
}

#[test]
fn unfinished_commands_of_many_connections_do_not_end_the_server() {
    let server = confined();
    let mut request = BytesMut::new();
    encode_command(&vec!["w".repeat(128 << 10); 192], &mut request);
    let mut clients: Vec<Connection> = (0..48).map(|_| server.connect().unwrap()).collect();
    let unfinished = &request[..request.len() - 1];
    let accepted =
        clients.iter_mut().map(|it| it.send_raw(unfinished).is_ok()).filter(|it| *it).count();
    assert!((1..48).contains(&accepted), "{accepted}");
    assert_serves(&server);

    let mut client = server.connect().unwrap();
    client.send_raw(b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$500000000\r\n").unwrap();
    assert!(is_error(&client.receive().unwrap(), "ERR Protocol error"));
}

#[test]
fn idle_connections_keep_nothing_of_a_large_command() {
    let server = small(&[]);
    let mut observer = server.connect().unwrap();
    let before = info(&mut observer, "used_memory");
    let mut request = BytesMut::new();
    encode_command(&vec!["PING"; 200_000], &mut request);
    encode_command(&["PING", "", &"w".repeat(8 * MIB)], &mut request);
    request.extend_from_slice(b"*1\r\n$4\r\nPI");
    let mut clients: Vec<Connection> = (0..8).map(|_| server.connect().unwrap()).collect();
    for client in &mut clients {
        assert!(client.send_raw(&request).is_ok());
        assert!((0..2).all(|_| is_error(&client.receive().unwrap(), "ERR wrong number")));
    }
    let taken = info(&mut observer, "used_memory").saturating_sub(before);
    assert!(taken < 16 * MIB, "{} MiB", taken / MIB);
}
