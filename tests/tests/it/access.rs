//! What a client can reach and see: beyond its rules, on a stale store, and as a monitoring tool.

use neokv_resp::client::Value;
use neokv_tests::client::Connection;
use neokv_tests::cluster::PATIENCE;
use neokv_tests::process::{Server, free_port};

use crate::scenario::Scenario;
use crate::support::{ask, check, http, neokv, send, show, until};

const PROXY: [&str; 2] = ["--proxy", "--cluster-mode=no"];
const NOAUTH: &str = "-NOAUTH Authentication required.";

/// A connection of the user `u`, which gets these rules.
fn user(server: &Server, rules: &str) -> Connection {
    let mut client = server.connect().unwrap();
    check(
        &mut client,
        &[(&format!("ACL SETUSER u reset on >p {rules}"), "OK"), ("AUTH u p", "OK")],
    );
    client
}

fn connect(cluster: &Scenario, store: usize) -> Connection {
    Connection::open_at(cluster.address(store).unwrap(), PATIENCE).unwrap()
}

#[test]
fn an_import_runs_only_what_its_user_may() {
    let server = neokv(&[]);
    let flush = "IMPORTAPPLY p '' '' 0 0 3 SET k new 0 4 FLUSHDB 0 16384 9";
    check(&mut user(&server, "~* +@all -flushdb"), &[("IMPORTAPPLY p '' '' 0 0 3 SET k v", "OK")]);
    for (rules, line, name) in [
        ("+@all -@admin -flushdb -flushall", flush, "importapply"),
        ("+@all -@admin", "IMPORTMODE ON", "importmode"),
        ("+@all -flushdb -flushall", flush, "flushdb"),
        ("+get +@keyspace", flush, "set"),
    ] {
        let refusal = format!("-NOPERM User u has no permissions to run the '{name}' command");
        check(&mut user(&server, &format!("~* {rules}")), &[(line, &refusal), ("GET k", "\"v\"")]);
    }
}

#[test]
fn a_user_reaches_only_the_databases_that_it_may_select() {
    let server = neokv(&[]);
    // The stored numbers then differ from those that clients and rules name.
    check(&mut server.connect().unwrap(), &[("SWAPDB 1 2", "OK")]);
    for rules in ["~* &* +@all -select +select|1", "+select|1 (~* &* +@all -@connection)"] {
        let mut client = user(&server, rules);
        check(&mut client, &[("SET k v", "OK")]);
        for line in [
            "MOVE k 2",
            "COPY k k DB 1 DB 2",
            "SWAPDB 0 2",
            "SWAPDB 2 1",
            "FLUSHALL",
            "SYNC",
            "MONITOR",
            "IMPORTAPPLY p '' '' 0 2 3 SET k v",
            "IMPORTAPPLY p '' '' 0 0 3 MOVE k 2",
            r#"EVAL "return redis.call('move', 'k', 2)" 0"#,
        ] {
            let reply = ask(&mut client, line);
            assert!(reply.contains("no permissions to access database 2"), "{line}: {reply}");
        }
        check(&mut client, &[("MOVE k 1", "1"), ("SELECT 1", "OK"), ("MOVE k 0", "1")]);
    }
    // Rules that do not mention SELECT mean what they do in Redis.
    check(&mut user(&server, "~* +@write"), &[("MOVE k 2", "1"), ("FLUSHALL", "OK")]);
}

#[test]
fn a_paused_store_runs_nothing_for_a_user_that_was_disabled_meanwhile() {
    let cluster = Scenario::start(1, &PROXY);
    let leader = cluster.busiest().unwrap();
    let store = cluster.others(leader)[0];
    let mut early = connect(&cluster, store);
    check(&mut early, &[("SET k v", "OK")]);
    cluster.pause(store).unwrap();
    check(&mut connect(&cluster, leader), &[("ACL SETUSER default off", "OK")]);
    let mut late = [(); 4].map(|()| connect(&cluster, store));
    late.iter_mut().for_each(|client| client.send(&["DEL", "k"]).unwrap());
    cluster.resume(store).unwrap();
    assert_eq!(late.map(|mut client| show(&client.receive().unwrap())), [NOAUTH; 4]);
    until("the earlier client reads", || ask(&mut early, "GET k") == "\"v\"");
}

/// Restarts store 2 while nobody can tell it of this change, and lets a client log in there.
fn log_in_while_stale(login: &str, change: &str) -> (Scenario, Connection) {
    let mut cluster = Scenario::start(1, &PROXY);
    cluster.kill(2).unwrap();
    check(&mut connect(&cluster, 0), &[("ACL SETUSER ada on >a", "OK"), (change, "OK")]);
    cluster.running_metas().into_iter().for_each(|meta| cluster.pause_meta(meta).unwrap());
    (0..2).for_each(|store| cluster.pause(store).unwrap());
    cluster.restart(2).unwrap();
    let mut client = connect(&cluster, 2);
    assert!(!send(&mut client, login).is_error());
    cluster.running_metas().into_iter().for_each(|meta| cluster.resume_meta(meta).unwrap());
    (0..2).for_each(|store| cluster.resume(store).unwrap());
    until("the store catches up", || cluster.reply(2, "AUTH ada a") == "OK");
    (cluster, client)
}

#[test]
fn a_login_on_a_stale_store_ends_if_it_should_have_failed() {
    for (login, rule) in [("PING", "off"), ("AUTH default ''", ">secret")] {
        let (_cluster, mut client) =
            log_in_while_stale(login, &format!("ACL SETUSER default {rule}"));
        check(&mut client, &[("PING", NOAUTH)]);
    }
}

#[test]
fn a_login_on_a_stale_store_stays_once_it_is_confirmed() {
    let (cluster, mut client) = log_in_while_stale("PING", "ACL SETUSER bob");
    let mut operator = connect(&cluster, 2);
    until("the change", || ask(&mut operator, "ACL SETUSER default off") == "OK");
    check(&mut client, &[("PING", "PONG")]);
}

#[test]
fn the_error_codes_of_scripts_stay_out_of_the_metrics() {
    let port = free_port().unwrap();
    let server = neokv(&[&format!("--metrics-bind=127.0.0.1:{port}")]);
    let mut client = server.connect().unwrap();
    // More than are told apart, which must not crowd out the server's own codes.
    for number in 0..200 {
        send(&mut client, &format!(r#"EVAL "return redis.error_reply('SECRET{number} x')" 0"#));
    }
    assert!(ask(&mut client, "HELLO 9").starts_with("-NOPROTO"));
    assert!(ask(&mut client, "INFO errorstats").contains("errorstat_SECRET0:count=1"));
    until("the counts", || {
        let page = http(port, "/metrics");
        assert_eq!(page.lines().find(|line| line.contains("SECRET")), None);
        page.contains("{code=\"OTHER\"} 200\n") && page.contains("{code=\"NOPROTO\"} 1\n")
    });
}

#[test]
fn a_tenant_does_not_see_the_commands_and_errors_of_others() {
    let cluster = Scenario::start(1, &PROXY);
    cluster.put_namespace(7, "shop", "blue").unwrap();
    let mut client = connect(&cluster, 0);
    check(&mut client, &[(r#"EVAL "return redis.error_reply('SECRET x')" 0"#, "-SECRET x")]);
    let page = ask(&mut client, "INFO everything");
    assert!(page.contains("errorstat_SECRET:") && page.contains("cmdstat_eval:"), "{page}");
    check(&mut client, &[("SET k v", "OK"), ("GET k", "\"v\""), ("AUTH blue", "OK")]);
    check(&mut client, &[("GET k", "nil")]);
    let page = ask(&mut client, "INFO everything");
    for own in ["keyspace_hits:0", "rdb_changes_since_last_save:0", "cmdstat_get:calls=1,"] {
        assert!(page.contains(own), "{own}: {page}");
    }
    for foreign in ["errorstat_", "cmdstat_eval", "data_directory"] {
        assert!(!page.contains(foreign), "{foreign}: {page}");
    }
}

#[test]
fn a_client_in_wait_gets_invalidations_and_ends_with_its_user() {
    let server = neokv(&[]);
    let (mut client, mut other) = (user(&server, "~* +@all"), server.connect().unwrap());
    send(&mut client, "HELLO 3");
    check(&mut client, &[("SET k 1", "OK"), ("CLIENT TRACKING ON", "OK")]);
    client.send_lines(&["GET k", "WAIT 1 0"]).unwrap();
    assert_eq!(show(&client.receive().unwrap()), "\"1\"");
    check(&mut other, &[("SET k 2", "OK")]);
    let Value::Push(parts) = client.receive().unwrap() else { panic!("no invalidation") };
    assert_eq!(show(&Value::Array(parts)), r#"["invalidate" ["k"]]"#);
    check(&mut other, &[("ACL DELUSER u", "1")]);
    until("the connection closes", || !client.is_open().unwrap());
}

#[test]
fn the_slow_log_hides_the_arguments_that_a_user_may_not_see() {
    let server = neokv(&[]);
    let mut root = server.connect().unwrap();
    for line in ["CONFIG SET slowlog-log-slower-than 0", "SET k v", "PUBLISH c m"] {
        send(&mut root, line);
    }
    let (set, publish) = (r#"["SET" "k" "v"]"#, r#"["PUBLISH" "c" "m"]"#);
    let (no_set, no_publish) = (r#"["SET" "(redacted)"]"#, r#"["PUBLISH" "(redacted)"]"#);
    for (rules, expected) in [
        ("~*", [set, no_publish]),
        ("~* &*", [set, publish]),
        ("", [no_set, no_publish]),
        ("~* &* +select|1", [no_set, no_publish]),
        ("(~* &* +type)", [no_set, no_publish]),
    ] {
        let mut client = user(&server, &format!("+slowlog +commandlog {rules}"));
        for line in ["SLOWLOG GET -1", "COMMANDLOG GET -1 SLOW"] {
            let log = ask(&mut client, line);
            assert!(expected.iter().all(|words| log.contains(words)), "{rules}: {log}");
        }
    }
}

#[test]
fn rules_may_name_what_only_redis_8_has() {
    let server = neokv(&[]);
    let rules = "+@json -@search +@array +JSON.GET -ft.config|set +vadd -xnack +hotkeys|get +ping";
    let mut client = user(&server, &format!("~* {rules}"));
    check(&mut client, &[("PING", "PONG")]);
    assert!(ask(&mut client, "GET k").starts_with("-NOPERM"));
    for typo in ["-@jsn", "-config.set", "+@json|get"] {
        let reply = ask(&mut server.connect().unwrap(), &format!("ACL SETUSER u {typo}"));
        assert!(reply.contains("Unknown command or category"), "{typo}: {reply}");
    }
}
