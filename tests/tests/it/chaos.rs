//! A cluster under faults keeps its promises: a fault of each category, and in the long run every
//! fault once. `make chaos` runs longer.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use neokv_check::history::Operation;
use neokv_encoding::slot::SlotRange;
use neokv_tests::chaos::record::{Load, read_all, record};
use neokv_tests::chaos::watchdog::{LIMIT, Watchdog};
use neokv_tests::chaos::{FAULTS, MIXED_RELEASES, Plan, check, run};
use neokv_tests::cluster::client::Client;
use neokv_tests::cluster::{Release, sandbox};
use neokv_tests::process::Server;

use crate::length::short_or_long;

/// Each of these faults, overlapped by others, with this round trip between the servers.
fn survive(seed: u64, faults: Vec<&'static str>, rtt: Duration, stores: &[&str]) {
    let kept = tempfile::tempdir().unwrap();
    let plan = Plan {
        seed,
        clients: short_or_long(4, 6),
        regions: short_or_long(6, 16),
        reshapes: short_or_long(faults != [MIXED_RELEASES], true),
        faults,
        time: Duration::ZERO,
        longest_wait: Duration::from_secs(short_or_long(2, 6)),
        overlaps: true,
        // The servers share the cores with other tests, and elect more slowly.
        stall_limit: LIMIT * short_or_long(3, 1),
        rtt,
        keep: kept.path().to_owned(),
        stores: stores.iter().map(ToString::to_string).collect(),
    };
    let result = run(&plan, &mut |what| eprintln!("{what}"));
    let summary = result.unwrap_or_else(|error| {
        // It says where they are.
        let _ = kept.keep();
        panic!("{error}");
    });
    assert!(summary.faults as usize >= plan.faults.len(), "{summary}");
    assert!(summary.answered > 200, "{summary}");
    assert_eq!(summary.applications.iter().filter(|it| it.completed > 0).count(), 4, "{summary}");
    assert!(plan.faults.len() == 1 || summary.splits.min(summary.merges) > 2, "{summary}");
}

/// Every other fault but the upgrade: two clusters share them, and run at the same time.
fn half_of_the_faults(half: usize) -> Vec<&'static str> {
    let names = FAULTS.iter().map(|fault| fault.name).filter(|name| *name != MIXED_RELEASES);
    names.skip(half).step_by(2).collect()
}

#[test]
fn a_cluster_under_faults_keeps_its_promises() {
    if sandbox::test("chaos::a_cluster_under_faults_keeps_its_promises") {
        let few = vec!["kill-leader", "clock", "isolate", "kill-meta", "power-loss"];
        survive(2_026, short_or_long(few, half_of_the_faults(0)), Duration::from_millis(4), &[]);
    }
}

#[test]
fn a_cluster_of_proxies_under_faults_keeps_its_promises() {
    if sandbox::test("chaos::a_cluster_of_proxies_under_faults_keeps_its_promises") {
        let few = vec!["transfer", "pause", "full-disk", "isolate-zone", "kill-any"];
        let stores = ["--proxy", "--cluster-mode=no"];
        survive(2_027, short_or_long(few, half_of_the_faults(1)), Duration::ZERO, &stores);
    }
}

#[test]
fn a_rolling_upgrade_under_load_loses_nothing() {
    let is_required = short_or_long(false, true);
    assert!(Release::previous_folder().is_some() || !is_required, "run `make previous-release`");
    survive(2_028, vec![MIXED_RELEASES], Duration::ZERO, &["--proxy"]);
    if is_required {
        survive(2_029, vec![MIXED_RELEASES], Duration::ZERO, &[]);
    }
}

/// What clients of one server write down while something happens.
pub fn recorded(server: SocketAddr, during: impl FnOnce(&Load)) -> io::Result<Vec<Operation>> {
    let client = || Client::new([server].into());
    let (load, mut history) = (Load::new().unwrap(), Vec::new());
    let clients = (0..4).map(|_| client()).collect();
    let random = &mut fastrand::Rng::with_seed(1);
    record(&load, clients, random, &mut history, || during(&load))?;
    read_all(&load, client(), &mut history)?;
    Ok(history)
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
    let history = history.unwrap();
    assert!(history.len() > 300, "{} operations", history.len());
    check(&history, 0).unwrap();
}

#[test]
fn the_watchdog_counts_time_without_a_write_only_with_a_healthy_majority() {
    let mut server = Server::neokv(&["--sync", "no"]).unwrap();
    let limit = Duration::from_secs(3);
    let watchdog = Watchdog::new(&[SlotRange::ALL], limit).unwrap();
    watchdog.set_stores(vec![(Ipv4Addr::LOCALHOST, server.port()).into()]);
    watchdog.watch(|| {
        watchdog.set_healthy(false);
        server.pause().unwrap();
        std::thread::sleep(limit);
        server.resume().unwrap();
        watchdog.check().unwrap();

        server.kill().unwrap();
        let error = watchdog.check().unwrap_err().to_string();
        assert!(error.contains("took no write"), "{error}");
    });
}

#[test]
fn every_thread_has_stopped_when_a_pause_returns() {
    let server = Server::neokv(&[]).unwrap();
    let threads = format!("/proc/{}/task", server.pid().unwrap());
    for _ in 0..100 {
        server.pause().unwrap();
        for thread in std::fs::read_dir(&threads).unwrap() {
            // A thread that was ending may be gone, or dead.
            let status = std::fs::read_to_string(thread.unwrap().path().join("status"));
            let status = status.unwrap_or_default();
            assert!(!status.contains("State:\tS"), "{status}");
        }
        server.resume().unwrap();
        std::thread::sleep(Duration::from_millis(1));
    }
}
