//! A stock client with a client-side cache.

use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};

use crate::clients::{assert_success, installed, source};
use crate::scenario::Scenario;

/// The version that redis-py demands for its cache.
const VERSION: &str = "--redis-version=7.4.0";

#[test]
fn redis_py_caches_behind_proxies() {
    follows_a_key_through_the_death_of_the_leader(
        "proxy",
        &["--proxy", "--cluster-mode=no", VERSION],
    );
}

#[test]
fn redis_py_caches_in_cluster_mode() {
    follows_a_key_through_the_death_of_the_leader("cluster", &[VERSION]);
}

fn follows_a_key_through_the_death_of_the_leader(kind: &str, options: &[&str]) {
    let mut cluster = Scenario::start(1, options);
    let address = |cluster: &Scenario, store| cluster.address(store).unwrap().to_string();
    let mut python = Command::new(installed("python/bin/python"))
        .arg(source("redis_py_cache.py"))
        .arg(kind)
        .args(cluster.running().into_iter().map(|store| address(&cluster, store)))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut input = python.stdin.take().unwrap();
    let mut output = BufReader::new(python.stdout.take().unwrap()).lines();

    for number in (1..=40).map(|number: u32| number.to_string()) {
        let mut killed = String::new();
        if number == "20" {
            let leader = cluster.busiest().unwrap();
            killed = address(&cluster, leader);
            cluster.kill(leader).unwrap();
        }
        cluster.client().insist(&["SET", "n", &number]).unwrap();
        writeln!(input, "{number} {killed}").unwrap();
        assert_eq!(output.next().map(Result::unwrap), Some(number));
    }
    drop(input);
    assert_success(&python.wait_with_output().unwrap());
}
