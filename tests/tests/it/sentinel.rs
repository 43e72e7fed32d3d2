//! Stock clients that are configured for Redis Sentinel.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use neokv_resp::client::Value;
use neokv_tests::client::Connection;
use neokv_tests::cluster::{Direction, Node, sandbox};
use neokv_tests::process::{Server, neokv_binary};

use crate::clients::{assert_success, installed, source};
use crate::scenario::Scenario;
use crate::support::{DEADLINE, ask, certificates, check, neokv, show, until};

const WITH_PORT: &[&str] = &["--proxy", "--cluster-mode=no", "--sentinel-port=0"];

#[test]
fn sentinel_clients_write_on_through_the_death_of_the_leader() {
    write_through_a_failover(&["--proxy", "--cluster-mode=no"]);
}

#[test]
fn they_do_so_with_the_sentinel_port_too() {
    write_through_a_failover(WITH_PORT);
}

fn write_through_a_failover(options: &[&str]) {
    let mut cluster = Scenario::start(1, options);
    let address = |store| sentinel(&cluster, store).to_string();
    let stores: Vec<String> = cluster.running().into_iter().map(address).collect();
    let module = node_module("ioredis_sentinel.mjs");
    let python = (installed("python/bin/python"), source("redis_py_sentinel.py"));
    let clients = [python, ("node".into(), module)].map(|(program, script)| {
        let mut command = Command::new(program);
        command.arg(script).args(&stores).stdin(Stdio::piped());
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    });

    wait_for_writes(&cluster);
    let leader = cluster.busiest().unwrap();
    cluster.kill(leader).unwrap();
    wait_for_writes(&cluster);

    let port = cluster.address(cluster.busiest().unwrap()).unwrap().port();
    for mut client in clients {
        drop(client.stdin.take());
        assert_eq!(assert_success(&client.wait_with_output().unwrap()), format!("{port}\n"));
    }
}

#[test]
fn stores_name_their_master_through_pauses() {
    let cluster = Scenario::start(1, &["--proxy", "--cluster-mode=no"]);
    replicas_name_their_master(&cluster);
    a_store_that_is_cut_off_names_no_master(&cluster);
}

fn a_store_that_is_cut_off_names_no_master(cluster: &Scenario) {
    let is_down = |store| cluster.reply(store, "SENTINEL masters").contains("s_down");
    for is_leader in [true, false] {
        let leader = cluster.busiest().unwrap();
        let store = if is_leader { leader } else { cluster.others(leader)[0] };
        until("it names a master", || !is_down(store));
        cluster.others(store).into_iter().for_each(|other| cluster.pause(other).unwrap());
        until("it names none", || is_down(store));
        assert_eq!(cluster.reply(store, "SENTINEL get-master-addr-by-name mymaster"), "nil array");
        cluster.others(store).into_iter().for_each(|other| cluster.resume(other).unwrap());
        until("it names one again", || !is_down(store));
    }
}

#[test]
fn node_redis_leaves_a_paused_leader() {
    let cluster = Scenario::start(1, &["--proxy", "--cluster-mode=no"]);
    let leader = cluster.busiest().unwrap();
    let client = NodeRedis::start(&cluster, "plain", "{}", cluster.others(leader)[0]);
    cluster.pause(leader).unwrap();
    client.wait_until_it_leaves(&cluster, leader);
}

#[test]
fn node_redis_leaves_a_paused_leader_whichever_sentinel_port_it_listens_to() {
    let cluster = Scenario::start(1, WITH_PORT);
    let leader = cluster.busiest().unwrap();
    let pings = r#"{"scanInterval": 10000,
        "sentinelClientOptions": {"pingInterval": 1000, "socket": {"socketTimeout": 3000}}}"#;
    let clients = [
        NodeRedis::start(&cluster, "plain", "{}", cluster.others(leader)[0]),
        NodeRedis::start(&cluster, "pings", pings, leader),
    ];
    cluster.pause(leader).unwrap();
    clients.into_iter().for_each(|client| client.wait_until_it_leaves(&cluster, leader));
}

#[test]
fn node_redis_leaves_a_sentinel_that_is_cut_off() {
    if !sandbox::test("sentinel::node_redis_leaves_a_sentinel_that_is_cut_off") {
        return;
    }
    let mut cluster = Scenario::start(1, &["--proxy", "--cluster-mode=no"]);
    let leader = cluster.busiest().unwrap();
    let client = NodeRedis::start(&cluster, "scans", r#"{"scanInterval": 10000}"#, leader);
    cluster.isolate(&[Node::Store(leader)], Direction::Both).unwrap();
    client.wait_until_it_leaves(&cluster, leader);
}

fn replicas_name_their_master(cluster: &Scenario) {
    let leader = cluster.busiest().unwrap();
    let at = cluster.address(leader).unwrap();
    let fields = format!(r#""master-host" "{}" "master-port" "{}""#, at.ip(), at.port());
    let replicas = cluster.reply(leader, "SENTINEL slaves mymaster");
    assert_eq!(replicas.matches(&fields).count(), 2, "{replicas}");
    assert!(cluster.says(cluster.others(leader)[0], "INFO replication", "role:master"));
}

#[test]
fn no_client_can_announce_a_master() {
    let server = neokv(&[]);
    let [mut listener, mut forger] = [(); 2].map(|()| server.connect().unwrap());
    ask(&mut listener, "SUBSCRIBE +switch-master");
    let publish = "PUBLISH +switch-master x";
    let script = r#"EVAL "return redis.call('publish', '+switch-master', 'x')" 0"#;
    check(&mut forger, &[(publish, "0"), (script, "0"), ("MULTI", "OK"), ("SET k v", "QUEUED")]);
    check(&mut forger, &[(publish, "QUEUED"), ("EXEC", "[OK 0]")]);
    check(&mut listener, &[("PING", r#"["pong" ""]"#)]);
}

#[test]
fn the_sentinel_port_is_a_sentinel_and_nothing_else() {
    let server = neokv(&["--sentinel-port=0", "--requirepass=secret"]);
    let mut client = Connection::open(server.sentinel_port().unwrap()).unwrap();
    let question = "SENTINEL get-master-addr-by-name mymaster";
    check(&mut client, &[(question, "-NOAUTH Authentication required."), ("AUTH secret", "OK")]);
    check(&mut client, &[(question, &format!(r#"["127.0.0.1" "{}"]"#, server.port()))]);
    check(&mut client, &[("ROLE", r#"["sentinel" ["mymaster"]]"#), ("INFO replication", r#""""#)]);
    assert!(ask(&mut client, "INFO server").contains("redis_mode:sentinel"));
    assert!(ask(&mut client, "HELLO 2").ends_with(r#""mode" "sentinel" "modules" []]"#));
    for line in ["GET k", "PUBLISH c m", "MULTI", "EVAL return 0", "CONFIG GET port"] {
        let reply = ask(&mut client, line);
        assert!(reply.ends_with("on the Sentinel port; use the Redis port"), "{line}: {reply}");
    }
}

#[test]
fn the_sentinel_port_has_tls_if_the_master_has_nothing_else() {
    let folder = tempfile::tempdir().unwrap();
    let files = certificates(folder.path(), None);
    let cert = format!("--redis-tls-cert={}", files.certificate.display());
    let key = format!("--redis-tls-key={}", files.key.display());
    let options = ["--sentinel-port=0", "--port=off", "--redis-tls-port=0", &cert, &key];
    let server = Server::member(vec![neokv_binary().unwrap().into()], &[], &options, None).unwrap();
    let mut cli = Command::new("redis-cli");
    cli.args(["--tls", "--cacert"]).arg(&files.authority);
    cli.args(["-p", &server.sentinel_port().unwrap().to_string()]);
    let output = cli.args(["SENTINEL", "get-master-addr-by-name", "mymaster"]).output().unwrap();
    assert_eq!(assert_success(&output), format!("127.0.0.1\n{}\n", server.tls_port().unwrap()));
}

#[test]
fn sentinel_ports_name_each_other_and_tell_every_pattern_of_a_failover() {
    let mut cluster = Scenario::start(1, WITH_PORT);
    let leader = cluster.busiest().unwrap();
    let follower = cluster.others(leader)[0];
    let mut client = Connection::open_at(sentinel(&cluster, follower), DEADLINE).unwrap();
    for other in cluster.others(follower) {
        let port = format!(r#""port" "{}""#, sentinel(&cluster, other).port());
        until("it is listed", || ask(&mut client, "SENTINEL sentinels mymaster").contains(&port));
    }
    assert!(ask(&mut client, "INFO").contains("redis_mode:sentinel"));
    // StackExchange.Redis picks its master by these.
    until("the follower is a replica", || cluster.says(follower, "INFO", "role:slave"));
    assert!(cluster.reply(follower, "HELLO 2").contains(r#""role" "replica""#));
    until("the leader is the master", || cluster.says(leader, "INFO", "role:master"));

    ask(&mut client, "PSUBSCRIBE *");
    assert_eq!(cluster.reply(follower, "PUBLISH news private"), "0");
    let old = cluster.address(leader).unwrap();
    let old = format!("{} {} ", old.ip(), old.port());
    let mut expect = |channels: &[&str]| {
        let mut missing = channels.to_vec();
        while !missing.is_empty() {
            let event = show(&client.receive().unwrap()).replace('"', " ");
            assert!(!event.contains("private"), "{event}");
            missing.retain(|channel| !(event.contains(channel) && event.contains(&old)));
        }
    };
    cluster.pause(leader).unwrap();
    expect(&["+switch-master", "+slave", "+sdown"]);
    cluster.resume(leader).unwrap();
    expect(&["-sdown"]);

    cluster.others(follower).into_iter().for_each(|other| cluster.kill(other).unwrap());
    until("it has no master", || cluster.says(follower, "INFO", "master_link_status:down"));
}

/// A client of node-redis that keeps writing the address of its master to a key.
struct NodeRedis(Child, &'static str);

impl NodeRedis {
    /// Starts one that asks the store `first` before the others, and waits until it writes.
    fn start(cluster: &Scenario, key: &'static str, options: &str, first: usize) -> NodeRedis {
        let stores = [first].into_iter().chain(cluster.others(first));
        let mut command = Command::new("node");
        command.arg(node_module("node_redis_sentinel.mjs")).args([key, options]);
        command.args(stores.map(|store| sentinel(cluster, store).to_string()));
        let client = NodeRedis(command.stdin(Stdio::piped()).spawn().unwrap(), key);
        until("its first write", || cluster.reply(first, &format!("EXISTS {key}")) == "1");
        client
    }

    fn wait_until_it_leaves(self, cluster: &Scenario, leader: usize) {
        let is_its_master = |store| {
            let address = format!("\"{}\"", cluster.address(store).unwrap());
            cluster.reply(store, "ROLE").starts_with("[\"master\"")
                && cluster.reply(store, &format!("GET {}", self.1)) == address
        };
        let what = format!("a write of '{}' to the new leader", self.1);
        until(&what, || cluster.others(leader).into_iter().any(is_its_master));
    }
}

impl Drop for NodeRedis {
    fn drop(&mut self) {
        let _gone = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// Copies a script to where Node finds its modules. Another test may be reading the last copy.
fn node_module(name: &str) -> PathBuf {
    let module = installed("node/node_modules").with_file_name(name);
    let copy = module.with_extension(std::process::id().to_string());
    std::fs::copy(source(name), &copy).unwrap();
    std::fs::rename(copy, &module).unwrap();
    module
}

/// The Sentinel port of a store, or else its Redis port.
fn sentinel(cluster: &Scenario, store: usize) -> SocketAddr {
    let redis = cluster.address(store).unwrap();
    let port = cluster.server(store).unwrap().sentinel_port();
    SocketAddr::new(redis.ip(), port.unwrap_or(redis.port()))
}

/// Waits until each client has added 50 more members.
fn wait_for_writes(cluster: &Scenario) {
    let members = |set| match cluster.client().insist(&["SCARD", set]).unwrap() {
        Value::Integer(count) => count,
        other => panic!("{other:?}"),
    };
    for set in ["python", "node"] {
        let before = members(set);
        cluster.wait_until("the client writes", || Ok(members(set) >= before + 50)).unwrap();
    }
}
