//! A cluster under faults keeps its promise: a short mix. `make chaos` has the long one.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use neokv_check::history::Operation;
use neokv_tests::chaos::record::{Load, read_all, record};
use neokv_tests::chaos::{Plan, check, run};
use neokv_tests::cluster::client::Client;
use neokv_tests::cluster::sandbox;
use neokv_tests::process::Server;

#[test]
fn a_cluster_under_faults_keeps_its_promise() {
    if !sandbox::test("chaos::a_cluster_under_faults_keeps_its_promise") {
        return;
    }
    let kept = tempfile::tempdir().unwrap();
    let plan = Plan {
        seed: 2_026,
        clients: 5,
        faults: vec![
            "transfer",
            "kill-leader",
            "isolate",
            "kill-meta",
            "pause",
            "slow",
            "fall-behind",
            "full-disk",
        ],
        time: Duration::ZERO,
        keep: kept.path().to_owned(),
        stores: Vec::new(),
    };
    let result = run(&plan, &mut |what| eprintln!("{what}"));
    let summary = result.unwrap_or_else(|error| {
        // It says where they are.
        let _ = kept.keep();
        panic!("{error}");
    });
    assert_eq!(summary.faults, 8, "{summary}");
    assert!(summary.answered > 1_000, "{summary}");
}

/// What clients of one server write down while something happens.
pub fn recorded(server: SocketAddr, during: impl FnOnce(&Load)) -> Vec<Operation> {
    let client = || Client::new([server].into());
    let (load, mut history) = (Load::new().unwrap(), Vec::new());
    let clients = (0..4).map(|_| client()).collect();
    let random = &mut fastrand::Rng::with_seed(1);
    record(&load, clients, random, &mut history, || during(&load)).unwrap();
    read_all(&load, client(), &mut history).unwrap();
    history
}

#[test]
fn a_server_that_is_killed_again_and_again_is_not_accused() {
    let mut server = Server::neokv(&["--sync", "no"]).unwrap();
    let history = recorded((Ipv4Addr::LOCALHOST, server.port()).into(), |_| {
        for _ in 0..3 {
            std::thread::sleep(Duration::from_millis(700));
            server.kill().unwrap();
            server.restart().unwrap();
        }
        std::thread::sleep(Duration::from_millis(700));
    });
    assert!(history.len() > 300, "{} operations", history.len());
    check(&history, 0).unwrap();
}
