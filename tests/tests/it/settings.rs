//! Settings made with CONFIG SET: on every store, and after restarts.

use neokv_meta::api::store_wish::Wish;
use neokv_tests::client::Connection;
use neokv_tests::cluster::PATIENCE;

use crate::scenario::Scenario;
use crate::support::{ask, neokv, show, until};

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
    let mut server = neokv(&[]);
    assert_eq!(ask(&mut server.connect().unwrap(), SET), "OK");
    server.kill().unwrap();
    server.set_arguments(&["--notify-keyspace-events=Kx"]);
    server.restart().unwrap();
    assert!(is_set(&ask(&mut server.connect().unwrap(), GET)));
    expect_event(|| server.connect().unwrap());
    assert!(server.log().contains("CONFIG SET overrides --notify-keyspace-events"));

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
