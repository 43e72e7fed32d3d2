//! Backups that could lack the catalog, as when `neoctl` is older than the server.

use std::fs;

use neokv_encoding::backup::proto::Manifest;
use neokv_encoding::family::Family;
use neokv_encoding::identity::Identity;
use neokv_encoding::{key, level};
use neokv_engine::Durability;
use neokv_redis::config::{self, Request};
use neokv_redis::node::{Deployment, Node};
use neokv_tests::process::{Server, built_binary, free_port};

use super::cluster::PATIENT;
use super::{fails, path, run, say};
use crate::support::{ask, neokv};

#[test]
fn a_manifest_of_release_0_1_2_is_reported_if_its_source_had_a_catalog() {
    for level in [4, 5] {
        let folder = tempfile::tempdir().unwrap();
        let server = neokv(&[]);
        let location = path(folder.path(), "backups");
        run(&format!("--dir {} backup create {location}", server.data().display()));
        let verify = format!("backup verify {location}");
        let backup = run(&verify)["backup"].take();
        assert!(backup["warning"].is_null(), "an empty catalog is not a missing one");

        // As that release wrote it: with a level of its time, and only the fields that it knew.
        let file = format!("{location}/manifests/{}", backup["id"].as_str().unwrap());
        let mut known = Manifest::from_file(&fs::read(&file).unwrap()).unwrap();
        known.catalog = None;
        known.level = level;
        fs::write(file, known.to_file()).unwrap();
        assert_eq!(run(&verify)["backup"]["warning"].is_string(), level == 5);
        if level == 5 {
            let restore = |mode| format!("--dir {location}-restored restore {location} {mode}");
            let list = format!("backup list {location}");
            for line in [verify, list, restore("--dry-run"), restore("-w")] {
                fails(&line, 0, "older neoctl");
            }
        }
    }
}

#[test]
fn a_server_that_is_named_by_its_address_is_backed_up_with_its_users() {
    let folder = tempfile::tempdir().unwrap();
    let (location, dir) = (path(folder.path(), "backups"), path(folder.path(), "restored"));
    let secret = "--cluster-secret=s3cret";
    let [raft, api, port] = [(); 3].map(|()| free_port().unwrap());
    let start = |program, line: String| {
        let words: Vec<&str> = line.split(' ').chain([secret]).collect();
        Server::member(vec![built_binary(program).unwrap().into()], &[], &words, None).unwrap()
    };
    let addresses = format!("--member=1=127.0.0.1:{raft} --bind=127.0.0.1:{api}");
    let _meta = start("neometa", format!("--id=1 {addresses} --bootstrap --replicas=1"));
    let store = start("neostore", format!("--meta=127.0.0.1:{api} --port=0 --store-port={port}"));
    for line in ["SET key value", "ACL SETUSER ada on >green"] {
        say(&mut store.connect().unwrap(), line);
    }
    run(&format!("--server 127.0.0.1:{port} {secret} backup create {location} {PATIENT}"));
    run(&format!("--dir {dir} restore {location} -w"));
    let restored = Server::neokv_in(dir.as_ref(), &[]).unwrap();
    assert_eq!(ask(&mut restored.connect().unwrap(), "AUTH ada green"), "OK");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_at_a_later_format_level_is_neither_backed_up_nor_exported() {
    let folder = tempfile::tempdir().unwrap();
    let dir = path(folder.path(), "data");
    let arguments = ["neokv", "--port=0", "--dir", &dir].map(std::ffi::OsString::from);
    let Request::Serve(settings) = config::load(arguments, []).unwrap() else { panic!() };
    let mut node = Node::open(settings, Deployment::standalone(1)).await.unwrap();
    node.serve().await.unwrap();
    // No such release exists yet, so this server only claims the level.
    let later = Identity { format_version: level::MAX + 1, cluster_id: 1, store_id: 1 };
    let engine = &node.context().engine;
    let mut batch = engine.log_batch();
    batch.put(Family::Default, key::IDENTITY, later.encode());
    engine.write_log(batch, Durability::Buffered).unwrap();
    for command in ["backup create", "export"] {
        fails(&format!("--dir {dir} {command} {dir}-{}", &command[..6]), 2, "neoctl is too old");
    }
    node.stop().await;
}
