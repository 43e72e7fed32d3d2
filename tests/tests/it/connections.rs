//! Servers and tools that find each other by name, while lookups are slow or addresses change.

use std::net::{Ipv4Addr, TcpStream};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use neokv_tests::client::Connection;
use neokv_tests::cluster::name_server::NameServer;
use neokv_tests::cluster::network::{Network, Place};
use neokv_tests::cluster::sandbox;
use neokv_tests::process::{Server, built_binary};

use crate::support::{ask, until};

const SECRET: &str = "--cluster-secret=s3cret";

/// Starts a command line at a place, and does not wait until it serves.
fn spawn(place: &Place, dir: &Path, line: &str) -> Server {
    let words = Vec::from_iter(line.split(' '));
    let command = place.command(built_binary(words[0]).unwrap().into());
    Server::spawn_member(command, &[&words[1..], &[SECRET]].concat(), dir).unwrap()
}

/// Starts the only meta server of a cluster that has one store.
fn lone_meta(place: &Place, dir: &Path) -> Server {
    let line = "neometa --id=1 --begin --replicas=1 --member=1=meta.test:8011 --bind=0.0.0.0:8010";
    spawn(place, &dir.join("meta"), line)
}

/// Starts a store whose Redis port is 7000 plus its number.
fn store(dir: &Path, number: u16, metas: &str) -> Server {
    let line = format!(
        "neostore --meta={metas} --proxy --port=700{number} --store-port=811{number} \
         --store-advertise=store{number}.test:811{number}"
    );
    spawn(&Place::LOOPBACK, &dir.join(format!("store{number}")), &line)
}

fn until_accepted(line: &str) {
    until(line, || Connection::open(7001).is_ok_and(|mut it| ask(&mut it, line) == "OK"));
}

#[test]
fn a_store_follows_a_meta_server_that_vanishes_and_returns_at_another_address() {
    if !sandbox::test(
        "connections::a_store_follows_a_meta_server_that_vanishes_and_returns_at_another_address",
    ) {
        return;
    }
    let (dir, mut network) = (tempfile::tempdir().unwrap(), Network::default());
    let [old, new] = [(); 2].map(|()| network.place().unwrap());
    let names = NameServer::start(Duration::ZERO).unwrap();
    names.point_to(old.ip);
    let mut meta = lone_meta(&old, dir.path());
    let _store = store(dir.path(), 1, "meta.test:8010");
    until_accepted("ACL SETUSER before");

    // The store is on the bridge, and must not hear that the connection was closed.
    let mut bridge = Place::LOOPBACK;
    bridge.ip = Ipv4Addr::new(10, 0, 0, 1);
    network.cut(&old, &bridge).unwrap();
    meta.kill().unwrap();
    names.point_to(new.ip);
    let _meta = lone_meta(&new, dir.path());
    until_accepted("ACL SETUSER after");
}

#[test]
fn a_meta_server_probes_its_idle_clients() {
    if !sandbox::test("connections::a_meta_server_probes_its_idle_clients") {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let _names = NameServer::start(Duration::ZERO).unwrap();
    let _meta = lone_meta(&Place::LOOPBACK, dir.path());
    until("the meta server listens", || TcpStream::connect("127.0.0.1:8010").is_ok());
    let _client = TcpStream::connect("127.0.0.1:8010").unwrap();
    until("its socket has a keepalive timer", || {
        let sockets = Command::new("ss").args(["-tno", "sport = :8010"]).output().unwrap();
        String::from_utf8_lossy(&sockets.stdout).contains("keepalive")
    });
}

#[test]
fn a_cluster_forms_and_tools_work_with_a_slow_name_server() {
    if !sandbox::test("connections::a_cluster_forms_and_tools_work_with_a_slow_name_server") {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    // Longer than every timeout for connecting.
    let _names = NameServer::start(Duration::from_secs(3)).unwrap();
    let members = [1, 2, 3].map(|id| format!("--member={id}=meta{id}.test:802{id}")).join(" ");
    let _metas = [1, 2, 3].map(|id| {
        let line = format!("neometa --id={id} --begin {members} --bind=0.0.0.0:801{id}");
        spawn(&Place::LOOPBACK, &dir.path().join(format!("meta{id}")), &line)
    });
    let metas = [1, 2, 3].map(|id| format!("meta{id}.test:801{id}")).join(",");
    let _stores = [1, 2, 3].map(|number| store(dir.path(), number, &metas));
    until_accepted("SET k v");

    let neoctl = |line: &str| {
        let mut command = Command::new(built_binary("neoctl").unwrap());
        command.args(["--meta", &metas, SECRET]).args(line.split(' ')).output().unwrap()
    };
    until("all servers are healthy", || neoctl("status").status.success());
    let compared = neoctl("region consistency");
    assert!(compared.status.success(), "{compared:?}");
}
