//! Each server refuses the directory of another kind of server, and changes nothing in it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use neokv_tests::cluster::{Exit, Node};
use neokv_tests::process::{Server, built_binary, free_port};

use crate::scenario::Scenario;
use crate::support::{check, neokv};

/// The name, time and bytes of everything in a directory.
fn contents(dir: &Path) -> BTreeMap<PathBuf, (SystemTime, Vec<u8>)> {
    let entries = std::fs::read_dir(dir).unwrap().map(Result::unwrap);
    let described = entries.map(|entry| {
        let modified = entry.metadata().unwrap().modified().unwrap();
        (entry.path(), (modified, std::fs::read(entry.path()).unwrap_or_default()))
    });
    described.collect()
}

fn assert_refused(program: &str, dir: &Path, owner: &str, meta: &str) {
    let arguments = match program {
        "neokv" => "--port=0".to_owned(),
        "neostore" => format!("--port=0 --store-port=0 --meta={meta}"),
        _ => {
            format!(
                "--id=1 --bootstrap --bind=127.0.0.1:0 --member=1=127.0.0.1:{}",
                free_port().unwrap()
            )
        }
    };
    let arguments = Vec::from_iter(arguments.split(' '));
    let before = contents(dir);
    let command = vec![built_binary(program).unwrap().into()];
    let mut server = Server::spawn_member(command, &arguments, dir).unwrap();
    Exit::refused(&mut server, &[&format!("({owner}); nothing was changed")]).unwrap();
    assert!(contents(dir) == before, "{program} has changed the directory of {owner}");
}

#[test]
fn a_standalone_server_and_the_servers_of_a_cluster_refuse_each_others_directories() {
    let mut cluster = Scenario::start(1, &[]);
    assert_eq!(cluster.call("SET k cluster"), "OK");
    let meta = cluster.meta_addresses();

    let mut alone = neokv(&[]);
    check(&mut alone.connect().unwrap(), &[("SET k alone", "OK")]);
    alone.terminate().unwrap();
    assert_refused("neostore", alone.data(), "neokv", &meta);
    assert_refused("neometa", alone.data(), "neokv", &meta);
    alone.restart().unwrap();
    check(&mut alone.connect().unwrap(), &[("GET k", "\"alone\"")]);

    // One of them has the id of a standalone server.
    for store in 0..3 {
        cluster.stop(Node::Store(store)).unwrap();
        let dir = cluster.server(store).unwrap().data().to_owned();
        assert_refused("neokv", &dir, "neostore", &meta);
        assert_refused("neometa", &dir, "neostore", &meta);
        std::fs::remove_file(dir.join("routes")).unwrap();
        assert_refused("neokv", &dir, "neostore", &meta);
        cluster.restart(store).unwrap();
    }
    assert_eq!(cluster.call("GET k"), "\"cluster\"");

    let stores = [0, 1, 2].map(|store| cluster.server(store).unwrap().data().to_owned());
    let is_meta = |dir: &PathBuf| !stores.contains(dir);
    let dirs = Vec::from_iter(cluster.processes().map(|it| it.data().to_owned()).filter(is_meta));
    for node in cluster.nodes() {
        cluster.stop(node).unwrap();
    }
    assert!(!dirs.is_empty());
    for dir in dirs {
        assert_refused("neokv", &dir, "neometa", &meta);
        assert_refused("neostore", &dir, "neometa", &meta);
    }
}
