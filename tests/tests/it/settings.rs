//! Settings made with CONFIG SET: on every store, and after restarts.

use neokv_meta::api::store_wish::Wish;
use neokv_tests::client::Connection;
use neokv_tests::cluster::PATIENCE;

use crate::scenario::Scenario;
use crate::support::{ask, check, neokv, show, until};

const SET: &str = "CONFIG SET notify-keyspace-events Eg slowlog-max-len 7";
const GET: &str = "CONFIG GET notify-keyspace-events slowlog-max-len";

fn is_set(reply: &str) -> bool {
    reply.contains("\"gE\"") && reply.contains("\"7\"")
}

/// Deletes a key, and waits for its event.
fn expect_event(connect: impl Fn() -> Connection) {
    let (mut listener, mut client) = (connect(), connect());
    ask(&mut listener, "SUBSCRIBE __keyevent@0__:del");
    until("a write succeeds", || ask(&mut client, "SET k v") == "OK");
    assert_eq!(ask(&mut client, "DEL k"), "1");
    assert_eq!(show(&listener.receive().unwrap()), r#"["message" "__keyevent@0__:del" "k"]"#);
}

#[test]
fn a_standalone_server_keeps_them() {
    let mut server = neokv(&["--notify-keyspace-events=Kx"]);
    assert_eq!(ask(&mut server.connect().unwrap(), SET), "OK");
    server.kill().unwrap();
    server.restart().unwrap();
    assert!(is_set(&ask(&mut server.connect().unwrap(), GET)));
    expect_event(|| server.connect().unwrap());
    assert!(server.log().contains("a stored setting overrides --notify-keyspace-events"));

    server.kill().unwrap();
    std::fs::write(server.data().join("catalog"), "torn").unwrap();
    assert!(server.restart().is_err());
    let log = server.log();
    assert!(log.contains("catalog: the file's checksum is wrong"), "{log}");
    assert!(log.contains("try: remove the file catalog") && !log.contains("backup"), "{log}");
    std::fs::remove_file(server.data().join("catalog")).unwrap();
    server.restart().unwrap();
    assert!(!is_set(&ask(&mut server.connect().unwrap(), GET)));
}

#[test]
fn a_changed_option_wins_on_a_standalone_server() {
    let mut server = neokv(&[]);
    let client = &mut server.connect().unwrap();
    let limit = "CONFIG SET maxmemory 1000 maxmemory-policy allkeys-lru";
    check(client, &[(SET, "OK"), (limit, "OK")]);
    server.set_arguments(&["--maxmemory=0", "--notify-keyspace-events=Kx"]);
    // The second start has the same options as the first.
    for start in 0..2 {
        server.kill().unwrap();
        server.restart().unwrap();
        let client = &mut server.connect().unwrap();
        check(client, &[(&format!("SET k{start} {}", "v".repeat(5000)), "OK")]);
        let settings = ask(client, "CONFIG GET maxmemory* notify-keyspace-events slowlog-max-len");
        for pair in [r#""maxmemory" "0""#, r#""allkeys-lru""#, r#""xK""#, r#""7""#] {
            assert!(settings.contains(pair), "{settings}");
        }
    }
    check(&mut server.connect().unwrap(), &[("DBSIZE", "2")]);
}

#[test]
fn one_store_cannot_give_its_cluster_a_limit() {
    let mut cluster = Scenario::start(1, &["--proxy", "--cluster-mode=no"]);
    for number in 0..30 {
        cluster.client().insist(&["SET", &format!("k{number}"), &"v".repeat(1000)]).unwrap();
    }
    let limit = ["--maxmemory=1000", "--maxmemory-policy=allkeys-lru"];
    cluster.kill(0).unwrap();
    cluster.add_arguments(0, &limit).unwrap();
    for _ in 0..2 {
        assert!(cluster.restart(0).is_err());
    }
    let log = cluster.server(0).unwrap().log();
    assert!(log.contains("--maxmemory is 1000, but the cluster's maxmemory is 0"), "{log}");
    assert!(log.contains("use CONFIG SET"), "{log}");
    until("the keys are counted", || cluster.reply(1, "DBSIZE") == "30");

    // It waits for the lease of the store that is down.
    let client = &mut Connection::open_at(cluster.address(1).unwrap(), PATIENCE).unwrap();
    check(client, &[("CONFIG SET maxmemory 1000 maxmemory-policy allkeys-lru", "OK")]);
    cluster.restart(0).unwrap();
    // From now on its options are unchanged, and it starts whatever the cluster has.
    check(client, &[("CONFIG SET maxmemory 1gb", "OK")]);
    cluster.kill(0).unwrap();
    cluster.restart(0).unwrap();
    assert!(cluster.reply(0, "CONFIG GET maxmemory").contains("1073741824"));
}

#[test]
fn a_store_that_joins_cannot_bring_a_limit() {
    let mut cluster = Scenario::start(1, &[]);
    let refusal = cluster.add_store(&["--maxmemory=1000"]).unwrap_err().to_string();
    assert!(refusal.contains("the cluster's maxmemory is 0"), "{refusal}");
    assert_eq!(cluster.reply(0, "CONFIG GET maxmemory"), r#"["maxmemory" "0"]"#);
}

#[test]
fn the_options_of_a_new_cluster_become_its_limit() {
    let mut cluster = Scenario::start(1, &["--maxmemory=1gb"]);
    let added = cluster.add_store(&[]).unwrap();
    assert!(cluster.reply(added, "CONFIG GET maxmemory").contains("1073741824"));
    assert_eq!(cluster.reply(0, "CONFIG SET slowlog-max-len 7 journal-size 1mb"), "OK");
    cluster.kill(added).unwrap();
    cluster.add_arguments(added, &["--journal-size=2mb"]).unwrap();
    cluster.restart(added).unwrap();
    until("the changed option has won on all stores", || {
        cluster.reply(0, "CONFIG GET journal-size").contains("2097152")
    });
}

#[test]
fn they_reach_every_store_and_outlast_restarts_and_the_meta_servers() {
    let mut cluster = Scenario::start(1, &["--proxy", "--cluster-mode=no"]);
    cluster.kill(2).unwrap();
    assert_eq!(cluster.reply(0, SET), "OK");
    assert!(is_set(&cluster.reply(1, GET)), "the reply must wait for the stores that are up");
    cluster.restart(2).unwrap();
    until("the absent store has them", || is_set(&cluster.reply(2, GET)));
    cluster.kill(1).unwrap();
    cluster.restart(1).unwrap();
    cluster.meta().wish(cluster.id(0).unwrap(), Wish::EvictLeaders).unwrap();
    let restarted_leads = || Ok(!cluster.led_by(1)?.is_empty() || !cluster.led_by(2)?.is_empty());
    cluster.wait_until("a restarted store leads", restarted_leads).unwrap();
    expect_event(|| Connection::open_at(cluster.address(0).unwrap(), PATIENCE).unwrap());
    let added = cluster.add_store(&[]).unwrap();
    until("a new store has them", || is_set(&cluster.reply(added, GET)));
    cluster.wait_until_well().unwrap();

    cluster.running_metas().into_iter().for_each(|meta| cluster.kill_meta(meta).unwrap());
    cluster.kill(0).unwrap();
    cluster.restart(0).unwrap();
    assert!(is_set(&cluster.reply(0, GET)));
    assert_eq!(cluster.reply(0, SET), "OK", "it changes nothing");
    let refusal = cluster.reply(0, "CONFIG SET slowlog-max-len 8");
    assert!(refusal.contains("CONFIG SET failed") && refusal.contains("meta server"), "{refusal}");
    assert!(is_set(&cluster.reply(0, GET)));
}
