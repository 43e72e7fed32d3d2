//! Probes, INFO and `neoctl` agree on whether a server is ready, and a rolling restart that waits
//! for them loses nothing.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::Command;

use neokv_encoding::meta::proto::Restore;
use neokv_meta::api::change_request::Change;
use neokv_tests::client::Connection;
use neokv_tests::cluster::client::{Outcome, key_in};
use neokv_tests::cluster::{Cluster, Node};
use neokv_tests::process::{Server, built_binary, free_port};

use crate::scenario::{Scenario, repeating};
use crate::support::{DEADLINE, ask, info, neokv, until};

/// The status code and the body, such as `200 ok`, or why there are none.
fn probe(address: SocketAddr, path: &str) -> String {
    let page = TcpStream::connect(address).and_then(|mut stream| {
        stream.set_read_timeout(Some(DEADLINE))?;
        write!(stream, "GET {path} HTTP/1.1\r\nHost: x\r\n\r\n")?;
        let mut page = String::new();
        stream.read_to_string(&mut page).map(|_| page)
    });
    match page.as_ref().map(|page| page.split_once("\r\n\r\n")) {
        Ok(Some((head, body))) => format!("{} {}", &head[9..12], body.trim_end()),
        other => format!("{other:?}"),
    }
}

/// Waits until the answer of `/readyz` begins like this. The server is live all the same.
fn until_readyz(address: SocketAddr, answer: &str) {
    until(&format!("/readyz says `{answer}`"), || probe(address, "/readyz").starts_with(answer));
    assert_eq!(probe(address, "/livez"), "200 ok");
}

/// The exit code of `neoctl`, and what it has printed.
fn neoctl(line: &str) -> (i32, String) {
    let output = Command::new(built_binary("neoctl").unwrap()).args(line.split(' ')).output();
    let output = output.unwrap();
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.code().unwrap(), printed)
}

/// Runs `neoctl` on a cluster, which must exit with this code and print these words.
#[track_caller]
fn expect(cluster: &Cluster, words: &str, code: i32, texts: &[&str]) {
    let (exit, printed) = neoctl(&format!("--meta {} {words}", cluster.meta_addresses()));
    assert!(exit == code && texts.iter().all(|it| printed.contains(it)), "{exit}: {printed}");
}

fn until_healthy(cluster: &Cluster) {
    let line = format!("--meta {} status", cluster.meta_addresses());
    until("the status is healthy", || neoctl(&line).0 == 0);
}

/// Restarts a member with an HTTP endpoint.
fn with_probes(cluster: &mut Cluster, node: Node) -> SocketAddr {
    let address = cluster.add_probes(node).unwrap();
    cluster.stop(node).unwrap();
    cluster.restart_each(&[node]).unwrap();
    until_readyz(address, "200 ok");
    address
}

fn local_address() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], free_port().unwrap()))
}

#[test]
fn servers_answer_probes_before_they_serve() {
    let address = local_address();
    let mut server = neokv(&["--metrics-bind", &address.to_string()]);
    assert_eq!(probe(address, "/readyz"), "200 ok");
    assert_eq!(info(&mut server.connect().unwrap(), "neokv", "ready"), 1);
    let status = format!("--dir {} status", server.data().display());
    assert_eq!(neoctl(&status).0, 0);
    server.kill().unwrap();
    let (exit, printed) = neoctl(&status);
    assert!(exit == 1 && printed.contains("no server answers"), "{printed}");

    // It takes connections in place of the other meta servers, and never answers.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let (silent, dir) = (silent.local_addr().unwrap(), tempfile::tempdir().unwrap());
    let start = |program: &str, options: String| {
        let (address, command) = (local_address(), vec![built_binary(program).unwrap().into()]);
        let options = format!("{options} --metrics-bind={address} --log-format=json");
        let options: Vec<&str> = options.split(' ').collect();
        (Server::spawn_member(command, &options, &dir.path().join(program)).unwrap(), address)
    };
    let ports = format!("--port={} --store-port={}", free_port().unwrap(), free_port().unwrap());
    let (_store, address) = start("neostore", format!("--meta={silent} {ports}"));
    until_readyz(address, "503 starting: joining the cluster");
    assert!(probe(address, "/metrics").starts_with("503 "));

    let members = format!("--member=1={},2={silent}", local_address());
    let (mut meta, address) =
        start("neometa", format!("--id=1 {members} --bootstrap --bind={}", local_address()));
    until_readyz(address, "503 no-");
    until("metrics are served", || probe(address, "/metrics").starts_with("200 "));
    assert!(meta.terminate().unwrap().success());
    let lines = meta.log();
    let parsed = lines.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap());
    assert!(
        parsed.collect::<Vec<_>>().iter().any(|it| it["message"] == "shutting down"),
        "{lines}"
    );
}

#[test]
fn a_full_disk_is_not_healthy() {
    let full = neokv(&["--disk-reserve=1tb"]);
    until("the status tells of the disk", || {
        let (exit, printed) = neoctl(&format!("--dir {} status", full.data().display()));
        exit == 1 && printed.contains("out of disk space")
    });
    let (exit, printed) = neoctl(&format!("--dir {} doctor", full.data().display()));
    assert!(exit == 1 && printed.contains("so writes are rejected"), "{exit}: {printed}");
}

#[test]
fn a_rolling_restart_under_writes_keeps_every_quorum() {
    let mut cluster = Scenario::start(4, &[]);
    let keys: Vec<String> =
        cluster.regions().unwrap().into_iter().map(|slots| key_in(slots).unwrap()).collect();
    // The meta servers still hold a fresh heartbeat of a store that was just killed.
    cluster.kill(0).unwrap();
    expect(&cluster, "store wait --max-wait 1ms", 6, &["is unreachable"]);
    expect(&cluster, "status", 1, &["unreachable"]);
    cluster.restart(0).unwrap();

    let (mut client, mut counts) = (cluster.client(), vec![(0, 0); keys.len()]);
    let write = || {
        for (key, (answered, unknown)) in keys.iter().zip(&mut counts) {
            match client.call(key, &["INCR", key]) {
                Outcome::Answered(reply) if !reply.is_error() => *answered += 1,
                Outcome::Unknown(_) => *unknown += 1,
                other => panic!("{key}: {other:?}"),
            }
        }
    };
    let applied = |cluster: &Cluster, store| {
        info(&mut cluster.server(store).unwrap().connect().unwrap(), "raft", "raft_applied_index")
    };
    repeating(write, || {
        expect(&cluster, "store wait", 0, &["caught up"]);
        for store in 0..3 {
            cluster.stop(Node::Store(store)).unwrap();
            let (other, before) = ((store + 1) % 3, applied(&cluster, (store + 1) % 3));
            until("the others go on writing", || applied(&cluster, other) > before + 100);
            let missed = applied(&cluster, other);
            cluster.restart(store).unwrap();
            expect(&cluster, "store wait", 0, &["caught up"]);
            assert!(applied(&cluster, store) >= missed);
        }
    });
    for (key, (answered, unknown)) in keys.iter().zip(counts) {
        let count: u64 = cluster.call(&format!("GET {key}")).trim_matches('"').parse().unwrap();
        assert!((answered..=answered + unknown).contains(&count), "{key}: {count} of {answered}");
    }
    until_healthy(&cluster);
}

#[test]
fn store_wait_ends_only_after_a_drain() {
    let mut cluster = Scenario::start(3, &[]);
    until_healthy(&cluster);
    let id = cluster.id(0).unwrap();
    let spare = cluster.add_store(&[]).unwrap();
    until("the new store is ready", || cluster.says(spare, "INFO neokv", "ready:1"));
    // Now the replicas have nowhere to go.
    cluster.pause(spare).unwrap();
    cluster.neoctl(&format!("store drain {id}")).unwrap();
    expect(&cluster, "store wait --max-wait 1ms", 6, &[&format!("store {id} is being drained")]);
    cluster.resume(spare).unwrap();
    expect(&cluster, "store wait", 0, &["caught up"]);
    expect(&cluster, &format!("store show {id}"), 0, &["drained"]);
}

#[test]
fn stores_stay_ready_while_regions_move_and_are_not_during_a_restore() {
    let mut cluster = Scenario::start(3, &[]);
    let address = with_probes(&mut cluster, Node::Store(0));
    until_healthy(&cluster);
    let new = cluster.add_store(&[]).unwrap();
    until("the new store is ready", || cluster.says(new, "INFO neokv", "ready:1"));
    let is_ready = || {
        assert_eq!(probe(address, "/readyz"), "200 ok");
        for store in cluster.running() {
            let mut connection = cluster.server(store).unwrap().connect().unwrap();
            assert_eq!(info(&mut connection, "neokv", "ready"), 1, "store {store}");
        }
        std::thread::sleep(std::time::Duration::from_millis(100));
    };
    repeating(is_ready, || {
        let id = cluster.id(0).unwrap();
        cluster.neoctl(&format!("store drain {id}")).unwrap();
        let is_empty = || Ok(cluster.says(0, "INFO raft", "raft_regions:0"));
        cluster.wait_until("the store is drained", is_empty).unwrap();
        cluster.wait_until_whole().unwrap();
    });

    let restore = Restore { backup: "nightly".into(), is_loading: false };
    cluster.meta().change(Change::Restore(restore.clone())).unwrap();
    until_readyz(address, "503 restoring: ");
    for store in cluster.running() {
        until("INFO tells of the restore", || cluster.says(store, "INFO", "loading:1"));
        assert!(cluster.says(store, "INFO", "ready:0\r\nnot_ready_reasons:restoring"));
        assert!(cluster.says(store, "CLUSTER INFO", "cluster_state:fail"));
        assert!(cluster.reply(store, "PING").starts_with("-LOADING"));
    }
    expect(&cluster, "status", 1, &["Unavailable", "backup nightly is being restored"]);
    expect(&cluster, "store wait --max-wait 1ms", 6, &["is not ready: restoring"]);
    cluster.meta().change(Change::EndRestore(restore)).unwrap();
    until_readyz(address, "200 ok");
    assert_eq!(ask(&mut cluster.server(0).unwrap().connect().unwrap(), "PING"), "PONG");
    until_healthy(&cluster);
}

#[test]
fn a_store_needs_its_quorum_and_not_the_meta_servers() {
    let mut cluster = Scenario::start(2, &["--hibernate-after=1s"]);
    let [store, meta] = [Node::Store(0), Node::Meta(0)].map(|it| with_probes(&mut cluster, it));
    until_healthy(&cluster);

    // Idle Regions miss no heartbeat.
    cluster.wait_until_hibernating().unwrap();
    cluster.kill_together(&[Node::Store(1), Node::Store(2)]).unwrap();
    until_readyz(store, "503 no-quorum: ");
    assert!(cluster.says(0, "INFO neokv", "ready:0\r\nnot_ready_reasons:no-quorum"));
    until("no slot is served", || cluster.says(0, "CLUSTER INFO", "cluster_slots_ok:0\r"));
    assert!(cluster.says(0, "CLUSTER INFO", "cluster_state:fail"));
    expect(&cluster, "status", 1, &["Unavailable", "2 without a quorum"]);
    cluster.restart(1).unwrap();
    until_readyz(store, "200 ok");
    cluster.wait_until_ok().unwrap();
    expect(&cluster, "status", 1, &["Degraded", "2 under-replicated"]);
    cluster.restart(2).unwrap();
    until_healthy(&cluster);

    // The last meta server takes as long to give up as a store would.
    cluster.kill_together(&[Node::Meta(1), Node::Meta(2)]).unwrap();
    until("the meta server has no quorum", || {
        assert_eq!(probe(store, "/readyz"), "200 ok");
        probe(meta, "/readyz").starts_with("503 no-quorum: ")
    });
    let port = cluster.server(0).unwrap().port().to_string();
    expect(&cluster, "status --timeout 3s", 1, &["Unknown", &port]);
    assert_eq!(probe(store, "/readyz"), "200 ok");

    // Now only both other stores together can vouch for a restarted one.
    cluster.kill_together(&[Node::Store(0), Node::Store(2)]).unwrap();
    cluster.restart(0).unwrap();
    until_readyz(store, "503 fenced: ");
    cluster.restart(2).unwrap();
    until_readyz(store, "200 ok");
}

#[test]
fn a_store_on_an_empty_volume_is_ready_once_the_next_one_may_stop() {
    let mut cluster = Scenario::with_meta(&["--initial-regions=2", "--disconnected-after=3"], &[]);
    assert_eq!(cluster.call("SET k v"), "OK");
    let (lost, address) = (cluster.id(0).unwrap(), cluster.add_probes(Node::Store(0)).unwrap());
    cluster.kill(0).unwrap();
    let (data, old) = (cluster.server(0).unwrap().data(), cluster.address(0).unwrap().to_string());
    let status = format!("--dir {} status", data.display());
    std::fs::remove_dir_all(data).unwrap();
    until("the address is free", || cluster.meta().store(&old).unwrap().silent_ms > 3000);
    cluster.restart(0).unwrap();
    let reason = format!("replacing: store {lost} is unreachable");
    until("the store names the lost one", || {
        let answer = probe(address, "/readyz");
        assert_ne!(answer, "200 ok");
        answer.starts_with(&format!("503 {reason}"))
    });
    // It serves clients all the same.
    cluster.wait_until_ok().unwrap();
    expect(&cluster, "status", 1, &["Degraded", "is not ready: replacing"]);
    let (exit, printed) = neoctl(&status);
    assert!(exit == 1 && printed.contains("Degraded") && printed.contains(&reason), "{printed}");

    cluster.neoctl(&format!("store drain {lost}")).unwrap();
    until_readyz(address, "200 ok");
    cluster.kill(1).unwrap();
    assert_eq!(cluster.call("SET k w GET"), "\"v\"");
    cluster.restart(1).unwrap();
    until_healthy(&cluster);
}

#[test]
fn a_restarted_store_is_ready_once_it_has_caught_up() {
    // The store will need a snapshot, which takes a few seconds.
    let slow = ["--raft-log-entries=100", "--raft-log-retention=0", "--snapshot-io-limit=1mb"];
    let mut cluster = Scenario::start(1, &slow);
    let address = cluster.add_probes(Node::Store(0)).unwrap();
    cluster.stop(Node::Store(0)).unwrap();
    let mut client = cluster.client();
    for key in 0..600 {
        let value: String = std::iter::repeat_with(fastrand::alphanumeric).take(8000).collect();
        client.insist(&["SET", &key.to_string(), &value]).unwrap();
    }
    let applied = |cluster: &Cluster, store| {
        info(&mut cluster.server(store).unwrap().connect().unwrap(), "raft", "raft_applied_index")
    };
    let missed = applied(&cluster, 1);
    cluster.restart(0).unwrap();
    until_readyz(address, "200 ok");
    let reached = applied(&cluster, 0);
    assert!(reached >= missed, "ready at entry {reached} of {missed}");
    until_healthy(&cluster);
}

/// The findings of a `neoctl doctor` that must fail, as JSON.
#[track_caller]
fn findings(cluster: &Cluster, options: &str) -> String {
    let meta = cluster.meta_addresses();
    let (exit, printed) = neoctl(&format!("--meta {meta} -o json doctor{options}"));
    assert_eq!(exit, 1, "{printed}");
    printed
}

#[test]
fn doctor_sees_dead_stores_at_once_and_advises_a_drain_only_with_a_quorum() {
    let mut cluster = Scenario::start(1, &[]);
    until_healthy(&cluster);
    let [first, second, last] = [0, 1, 2].map(|store| cluster.id(store).unwrap());
    cluster.kill(0).unwrap();
    let found = findings(&cluster, "");
    assert!(
        found.contains(&format!("store drain {first} -w")) && !found.contains("recover"),
        "{found}"
    );

    cluster.kill(1).unwrap();
    let found = findings(&cluster, "");
    let recover = format!("neoctl recover plan --lost {},{}", first.min(second), first.max(second));
    assert!(found.contains("has no quorum") && !found.contains("drain"), "{found}");
    until("the heartbeats are missed", || findings(&cluster, "").contains(&recover));
    assert!(!findings(&cluster, "").contains("drain"));

    until("the survivor is not ready", || cluster.says(2, "INFO neokv", "ready:0"));
    assert!(findings(&cluster, &format!(" --store {last}")).contains("is not ready"));
}

#[test]
fn doctor_names_options_that_must_be_equal_and_differ() {
    let mut cluster = Scenario::start(1, &[]);
    let options = ["--lease-reads", "--notify-keyspace-events=KEA", "--sentinel-name=other"];
    let added = cluster.add_store(&options).unwrap();
    let (id, found) = (cluster.id(added).unwrap(), findings(&cluster, ""));
    let values = format!("failover: no on store 1, store 2, store 3; yes on store {id}");
    for words in [&values, "--notify-keyspace-events differs", "--sentinel-name differs"] {
        assert!(found.contains(words), "{found}");
    }
}

#[test]
fn client_kill_says_when_it_has_missed_a_store() {
    let mut cluster = Scenario::start(1, &["--proxy"]);
    let id = cluster.reply(2, "CLIENT ID");
    assert_eq!(cluster.reply(0, "CLIENT KILL TYPE pubsub"), "0");
    cluster.kill(2).unwrap();
    for line in ["CLIENT KILL TYPE pubsub", &format!("CLIENT UNBLOCK {id}")] {
        let reply = cluster.reply(0, line);
        assert!(reply.starts_with("-ERR outcome unknown: 1 of the stores"), "{line}: {reply}");
    }
    let id = cluster.reply(1, "CLIENT ID");
    assert_eq!(cluster.reply(0, &format!("CLIENT UNBLOCK {id}")), "0");
}

#[test]
fn script_kill_says_when_it_has_missed_a_store_and_script_load_goes_on() {
    let mut cluster = Scenario::start(1, &["--proxy"]);
    until("all stores answer", || cluster.reply(0, "SCRIPT KILL").starts_with("-NOTBUSY"));
    cluster.kill(2).unwrap();
    for line in ["SCRIPT KILL", "FUNCTION KILL"] {
        let reply = cluster.reply(0, line);
        assert!(reply.starts_with("-ERR outcome unknown: 1 of the stores"), "{line}: {reply}");
    }
    for line in ["SCRIPT LOAD return(7)", "SCRIPT FLUSH"] {
        assert!(!cluster.reply(0, line).starts_with('-'), "{line}");
    }
}

#[test]
fn function_stats_says_when_it_has_missed_a_store() {
    let mut cluster = Scenario::start(1, &["--proxy"]);
    until("all stores answer", || cluster.reply(0, "FUNCTION STATS").contains("running_script"));
    cluster.kill(2).unwrap();
    let reply = cluster.reply(0, "FUNCTION STATS");
    assert!(reply.starts_with("-TRYAGAIN") && reply.contains("1 of the stores"), "{reply}");
}

#[test]
fn info_says_when_it_has_not_counted_all_keys() {
    let mut cluster = Scenario::start(1, &["--proxy"]);
    assert_eq!(cluster.call("SET k v"), "OK");
    let outsider = cluster.add_store(&[]).unwrap();
    until("the count is complete", || {
        let info = cluster.reply(outsider, "INFO keyspace");
        info.contains("db0:keys=1") && !info.contains("incomplete")
    });
    assert!(cluster.reply(outsider, "INFO keyspace").contains("avg_ttl=0,expires_partial=1"));
    assert!(!cluster.reply(0, "INFO keyspace").contains("partial"));
    (0..3).for_each(|store| cluster.kill(store).unwrap());
    let info = cluster.reply(outsider, "INFO keyspace");
    assert_eq!(info, r##""# Keyspace\r\nkeyspace_incomplete:1\r\n""##);
}

#[test]
fn a_namespace_whose_keys_another_would_see_is_removed_only_when_empty() {
    // This ID is that of database 1 of namespace 7. Only the restore of an old backup may use it.
    let cluster = Scenario::with_meta(&[], &["--proxy"]);
    let id = (1 << 24) + 7;
    let restore = Restore { backup: "old".into(), is_loading: false };
    cluster.meta().change(Change::Restore(restore.clone())).unwrap();
    cluster.put_namespace(id, "old", "token").unwrap();
    cluster.meta().change(Change::EndRestore(restore)).unwrap();
    let mut client = Connection::open_at(cluster.address(0).unwrap(), DEADLINE).unwrap();
    until("the store knows the token", || ask(&mut client, "AUTH token") == "OK");
    until("the store knows that the restore is over", || ask(&mut client, "SET k v") == "OK");
    assert_eq!(cluster.call("SET other v"), "OK");
    let remove = format!("namespace remove {id} -w --yes");
    expect(&cluster, &remove, 4, &["database 1 of namespace 7"]);
    assert_eq!(ask(&mut client, "FLUSHALL"), "OK");
    expect(&cluster, &remove, 0, &["was removed"]);
}

#[test]
fn every_server_starts_with_plain_lines() {
    let (server, cluster) = (neokv(&[]), Scenario::start(1, &[]));
    until("the log has arrived", || server.log().contains("ready"));
    for (name, log) in cluster.logs().chain([("neokv".into(), server.log())]) {
        let version = concat!(" ", env!("CARGO_PKG_VERSION"), "\n");
        for words in [version, "ready address=127.", " dir=/", "connect with: "] {
            assert!(log.contains(words), "{name} lacks {words}: {log}");
        }
        assert!(!log.contains(" { ") && !log.contains("Some("), "{name}: {log}");
    }
}
