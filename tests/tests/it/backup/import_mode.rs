//! Import mode that was left on is reported, and is not restored.

use neokv_tests::client::Connection;
use neokv_tests::process::Server;

use super::cluster::{ONE_ENDPOINT, PATIENT, connect, on};
use super::{fails, path, run, say};
use crate::scenario::Scenario;
use crate::support::{ask, neokv, until};

fn finding(namespace: u32) -> String {
    format!("namespace {namespace} is in import mode, so its expired keys are not freed")
}

#[test]
fn status_and_doctor_report_it_on_a_standalone_server() {
    let mut server = neokv(&[]);
    let [status, doctor] =
        ["status", "doctor"].map(|it| format!("--dir {} {it}", server.data().display()));
    say(&mut server.connect().unwrap(), "IMPORTMODE ON");
    fails(&status, 0, &finding(0));
    fails(&doctor, 1, &finding(0));
    server.kill().unwrap();
    fails(&doctor, 1, &finding(0));
    server.restart().unwrap();
    say(&mut server.connect().unwrap(), "IMPORTMODE OFF");
    assert!(run(&status)["warnings"].is_null());
    assert_eq!(run(&doctor)["is_well"], true);
}

#[test]
fn status_and_doctor_name_the_namespace_of_a_cluster() {
    let cluster = Scenario::start(1, &ONE_ENDPOINT);
    cluster.put_namespace(7, "shop", "blue").unwrap();
    let mut shop = connect(&cluster);
    say(&mut shop, "AUTH blue");
    say(&mut shop, "IMPORTMODE ON");
    fails(&on(&cluster, "doctor --timeout 30s"), 1, &finding(7));
    let status = super::neoctl(&on(&cluster, "status --timeout 30s -o json")).output().unwrap();
    let status: serde_json::Value = serde_json::from_slice(&status.stdout).unwrap();
    assert_eq!(status["answer"]["warnings"], serde_json::json!([finding(7)]));
}

#[test]
fn a_restored_server_or_cluster_frees_its_expired_keys() {
    let (folder, server) = (tempfile::tempdir().unwrap(), neokv(&[]));
    let (location, dir) = (path(folder.path(), "backups"), path(folder.path(), "restored"));
    for line in ["IMPORTMODE ON", "ACL SETUSER ada on >green", "SET brief 1 PX 1", "SET kept 1"] {
        say(&mut server.connect().unwrap(), line);
    }
    let create = format!("--dir {} backup create {location} {PATIENT}", server.data().display());
    assert_eq!(run(&create)["backup"]["keys"], 2);
    let check = |mut client: Connection| {
        until("the catalog is restored", || ask(&mut client, "ACL USERS").contains("ada"));
        assert_eq!(ask(&mut client, "IMPORTMODE"), "0");
        until("the expired key is freed", || ask(&mut client, "DBSIZE") == "1");
    };
    run(&format!("--dir {dir} restore {location} -w"));
    let restored = Server::neokv_in(dir.as_ref(), &[]).unwrap();
    check(restored.connect().unwrap());
    let cluster = Scenario::start(1, &ONE_ENDPOINT);
    let restore = on(&cluster, &format!("restore {location} -w --timeout 30s"));
    fails(&restore, 0, "during an import into namespace 0");
    check(connect(&cluster));
}
