//! Function libraries: the replies of Redis, and what becomes of libraries in restarts and
//! failovers.

use neokv_resp::client::Value;
use neokv_tests::client::Connection;
use neokv_tests::cluster::PATIENCE;

use crate::scenario::Scenario;
use crate::support::{Both, ask, check, neokv, send, show, until};

/// A line that loads a library with one function. `fields` are more named arguments.
fn load(library: &str, function: &str, fields: &str, body: &str) -> String {
    format!(
        "FUNCTION LOAD REPLACE \"#!lua name={library}\\nredis.register_function{{function_name=\
         '{function}', callback=function(keys, args) {body} end, {fields}}}\""
    )
}

fn counter() -> String {
    load("shop", "Add", "", "return redis.call('incrby', keys[1], args[1])")
}

fn reader() -> String {
    let fields = "flags={'no-writes', 'allow-stale'}, description='reads a key'";
    load("views", "peek", fields, "return redis.call('get', keys[1])")
}

fn endless() -> String {
    load("loops", "spin", "", "redis.call('set', keys[1], 'half') while true do end")
}

fn restore(connection: &mut Connection, payload: &[u8], policy: &str) -> String {
    show(&connection.call(&[b"FUNCTION", &b"RESTORE"[..], payload, policy.as_bytes()]).unwrap())
}

fn dump(connection: &mut Connection) -> Vec<u8> {
    let Value::Bulk(payload) = send(connection, "FUNCTION DUMP") else { panic!("no payload") };
    payload.to_vec()
}

fn connect(cluster: &Scenario, store: usize) -> Connection {
    Connection::open_at(cluster.address(store).unwrap(), PATIENCE).unwrap()
}

#[test]
fn replies_are_those_of_redis() {
    let mut both = Both::start();
    let calls = "FCALL add 1 n 2, FCALL ADD 1 n x, FCALL_RO add 1 n 1, FCALL_RO peek 1 n, \
        FCALL peek 1 n, FCALL peek 0, FCALL nothing x, FCALL add x, FCALL add -1, FCALL add 2 n, \
        FCALL bad 0, FCALL globals 0, FUNCTION LIST LIBRARYNAME V*S WITHCODE, FUNCTION STATS, \
        FUNCTION LIST LIBRARYNAME, FUNCTION LIST x, FUNCTION KILL, FUNCTION DELETE SHOP, \
        FUNCTION FLUSH x, FUNCTION FLUSH SYNC x, FUNCTION RESTORE x, FUNCTION RESTORE x y, \
        FUNCTION LOAD x y, FLUSHALL, FCALL add 1 n 1, FUNCTION DELETE shop, FCALL add 1 n 1";
    let libraries = [
        counter(),
        reader(),
        load("a", "bad", "flags={'no-writes'}", "return redis.call('set', 'k', 1)"),
        load("b", "globals", "", "return KEYS"),
        load("c", "PEEK", "", ""),
        load("c", "f", "flags={'other'}", ""),
        load("c", "f", "", "not lua"),
        load("c-d", "f", "", ""),
        load("c d=e", "f", "", ""),
        counter().replace(" REPLACE", ""),
    ];
    let sources = ["x", "#!lua", "#!lua\\n", "#!js name=c\\n", "#!lua name=c\\n"];
    let top_levels = ["x = 1", "return math", "redis.call('ping')"];
    let sources = (sources.map(str::to_owned).into_iter())
        .chain(top_levels.map(|code| format!("#!lua name=c\\n{code}")))
        .map(|source| format!("FUNCTION LOAD \"{source}\""));
    let lines = libraries.into_iter().chain(sources).chain(calls.split(", ").map(str::to_owned));
    lines.for_each(|line| drop(both.ask(&line)));
    for connection in [&mut both.redis, &mut both.neokv] {
        send(connection, "HELLO 3");
    }
    for line in ["FUNCTION LIST LIBRARYNAME views", "FUNCTION STATS", "FUNCTION FLUSH ASYNC"] {
        both.ask(line);
    }
    both.check(&[("FUNCTION LIST", "[]")]);
}

#[test]
fn a_call_in_a_transaction_sees_the_changes_before_it() {
    let mut both = Both::start();
    let (first, second) = (load("v", "v", "", "return 1"), load("v", "v", "", "return 2"));
    let (call, clash) = ("FCALL v 0", load("w", "v", "", "return 3"));
    both.ask(&first);
    for line in ["MULTI", call, &second, call, &clash, call, "FUNCTION FLUSH", call, &first] {
        both.ask(line);
    }
    let replies = r#"[1 "v" 2 -ERR Function v already exists 2 OK -ERR Function not found "v"]"#;
    both.check(&[("EXEC", replies), (call, "1")]);
    for line in ["WATCH k", "SET k 1", "MULTI", &second, call] {
        both.ask(line);
    }
    both.check(&[("EXEC", "nil array"), (call, "1")]);
}

#[test]
fn payloads_are_exchanged_with_redis() {
    let mut both = Both::start();
    // Redis compresses a source that is this long.
    let long = load("long", "long", "", &format!("return '{}'", "ab".repeat(500)));
    both.ask(&long);
    both.ask(&reader());
    let (ours, theirs) = (dump(&mut both.neokv), dump(&mut both.redis));
    assert!(theirs.len() < ours.len());
    both.ask("FUNCTION FLUSH");
    both.ask(&counter());
    for (connection, payload) in [(&mut both.redis, &ours), (&mut both.neokv, &theirs)] {
        assert_eq!(restore(connection, payload, "APPEND"), "OK");
        assert!(restore(connection, payload, "APPEND").ends_with("already exists"));
        assert_eq!(restore(connection, payload, "REPLACE"), "OK");
        assert_eq!(ask(connection, "FCALL add 1 n 1"), "1");
        assert!(restore(connection, &payload[1..], "FLUSH").contains("checksum"));
        let Value::Bulk(key) = send(connection, "DUMP n") else { panic!("no payload") };
        assert_eq!(restore(connection, &key, "FLUSH"), "-ERR given type is not a function");
        assert_eq!(restore(connection, payload, "FLUSH"), "OK");
    }
    for line in ["FUNCTION STATS", "FUNCTION LIST LIBRARYNAME v* WITHCODE", "FCALL long 0"] {
        both.ask(line);
    }
}

#[test]
fn libraries_survive_a_crash_and_refused_ones_change_nothing() {
    let mut server = neokv(&["--memory", "256mb"]);
    let mut client = server.connect().unwrap();
    check(&mut client, &[(&counter(), "\"shop\"")]);
    let refused = [
        ("while true do end".to_owned(), "FUNCTION LOAD timeout"),
        ("local s = 'x' while true do s = s .. s end".to_owned(), "memory limit"),
        (" ".repeat(2 << 20), "source is longer"),
    ];
    for (code, expected) in refused {
        let reply =
            ask(&mut client, &format!("FUNCTION LOAD REPLACE \"#!lua name=shop\\n{code}\""));
        assert!(reply.contains(expected), "{reply}");
    }
    server.kill().unwrap();
    server.restart().unwrap();
    check(&mut server.connect().unwrap(), &[("FCALL add 1 n 5", "5")]);
}

/// Starts a function that never ends, finds it and kills it.
fn kill_a_function(caller: &mut Connection, operator: &mut Connection, meanwhile: &[(&str, &str)]) {
    check(caller, &[(&endless(), "\"loops\"")]);
    caller.send(&["FCALL", "spin", "1", "k"]).unwrap();
    let shown = r#"["name" "spin" "command" ["fcall" "spin" "1" "k"] "duration_ms""#;
    until("the function's start", || ask(operator, "FUNCTION STATS").contains(shown));
    for (line, start) in meanwhile {
        until(line, || ask(operator, line).starts_with(start));
    }
    check(operator, &[("FUNCTION KILL", "OK")]);
    let reply = show(&caller.receive().unwrap());
    assert_eq!(reply, "-ERR Script killed by user with FUNCTION KILL.");
    check(caller, &[("GET k", "nil"), ("PING", "PONG")]);
}

#[test]
fn a_killed_function_leaves_nothing() {
    let server = neokv(&[]);
    let (mut caller, mut operator) = (server.connect().unwrap(), server.connect().unwrap());
    check(&mut operator, &[("CONFIG SET busy-reply-threshold 1", "OK")]);
    let busy = "-BUSY Redis is busy running a script. You can only call FUNCTION KILL";
    let meanwhile = [("PING", busy), ("SCRIPT KILL", busy), ("SET k v", busy), ("GET k", "nil")];
    kill_a_function(&mut caller, &mut operator, &meanwhile);
}

#[test]
fn proxies_run_the_functions_of_each_namespace_through_a_failover() {
    let mut cluster = Scenario::start(1, &["--proxy", "--cluster-mode=no", "--write-timeout=60s"]);
    let leader = cluster.busiest().unwrap();
    let [first, second] = cluster.others(leader)[..] else { panic!("not three stores") };
    let (mut loader, mut client) = (connect(&cluster, first), connect(&cluster, second));
    check(&mut loader, &[(&counter(), "\"shop\""), (&reader(), "\"views\"")]);
    let lines = [
        ("FCALL add 1 n 1", "1"),
        ("FCALL_RO peek 1 n", "\"1\""),
        ("MULTI", "OK"),
        ("FCALL add 1 n 1", "QUEUED"),
        ("FCALL peek 1 n", "QUEUED"),
        ("EXEC", "[2 \"2\"]"),
    ];
    check(&mut client, &lines);
    kill_a_function(&mut loader, &mut client, &[]);

    cluster.put_limited_namespace(7, "shop", "blue", &["--commands-per-second=99999"]).unwrap();
    let mut tenant = connect(&cluster, second);
    until("the namespace", || ask(&mut tenant, "AUTH blue") == "OK");
    let lines = [
        ("FCALL add 1 n 1", "-ERR Function not found"),
        ("FUNCTION FLUSH", "OK"),
        (&load("shop", "add", "", "return 'own'"), "\"shop\""),
        ("FCALL add 1 n 1", "\"own\""),
        (&endless(), "\"loops\""),
        ("FCALL spin 1 k", "-ERR Script exceeded the time limit, its writes were discarded"),
    ];
    check(&mut tenant, &lines);

    cluster.kill(leader).unwrap();
    until("the failover", || ask(&mut client, "FCALL_RO peek 1 n") == "\"2\"");
    check(&mut client, &[("FCALL add 1 n 1", "3"), ("FUNCTION DELETE shop", "OK")]);
    cluster.restart(leader).unwrap();
    until("the deletion", || cluster.reply(leader, "FCALL add 1 n 0") == "-ERR Function not found");
    until("the other library", || cluster.reply(leader, "FCALL peek 1 n") == "\"3\"");
}

#[test]
fn in_cluster_mode_a_call_goes_to_the_leader_of_its_keys() {
    let cluster = Scenario::start(3, &[]);
    let mut client = connect(&cluster, cluster.running()[0]);
    let alone = load("alone", "alone", "flags={'no-cluster'}", "return 1");
    check(&mut client, &[(&alone, "\"alone\""), (&reader(), "\"views\"")]);
    // As cluster clients do.
    for store in cluster.running() {
        let first_load = counter().replace(" REPLACE", "");
        let other_source = first_load.replace("incrby", "decrby");
        let lines = [
            (&*first_load, "\"shop\""),
            (&other_source, "-ERR Library 'shop' already exists"),
            ("FUNCTION DELETE views", "OK"),
        ];
        check(&mut connect(&cluster, store), &lines);
    }
    let some_store_says = |line: &str, start: &str| {
        let says = |store| cluster.reply(store, line).starts_with(start);
        until(line, || cluster.running().into_iter().any(says));
    };
    for key in ["key:0", "key:1", "key:3"] {
        some_store_says(&format!("FCALL add 1 {key} 0"), "0");
        some_store_says(&format!("FCALL add 1 {key} 0"), "-MOVED");
    }
    some_store_says("FCALL add 2 a b 1", "-CROSSSLOT");
    some_store_says("FCALL alone 1 a", "-ERR Can not run script on cluster");
}

#[test]
fn a_new_load_resets_the_variables_of_that_library_on_the_leader() {
    let cluster = Scenario::start(1, &["--proxy", "--cluster-mode=no"]);
    let mut client = connect(&cluster, cluster.others(cluster.busiest().unwrap())[0]);
    let [a, b] = ["a", "b"].map(|name| {
        load(name, name, "", "n = n + 1 return n").replace("redis.reg", "local n = 0 redis.reg")
    });
    for first in ["PING", "FUNCTION FLUSH", "FUNCTION DELETE a", "PING"] {
        assert!(!send(&mut client, first).is_error());
        check(&mut client, &[(&a, "\"a\""), ("FCALL a 1 k", "1")]);
        check(&mut client, &[(&b, "\"b\""), ("FCALL a 1 k", "2")]);
    }
}
