//! Clusters that released programs wrote raise their format level, and then serve all their keys.

use std::collections::VecDeque;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use neokv_encoding::level;
use neokv_engine::identity::stored_format_level;
use neokv_tests::cluster::client::{Client, Outcome};
use neokv_tests::cluster::{Release, sandbox};
use neokv_tests::process::{Server, built_binary};
use serde_json::Value;
use tempfile::TempDir;

use crate::stored_data::{check_keys, inspect, spawn_within_retention, unpack};

/// The samples have had users since format 5, and those need protected internal ports.
const SECRET: &str = "sample";

#[test]
fn a_cluster_of_format_2_opens_whole() {
    if sandbox::test("stored_clusters::a_cluster_of_format_2_opens_whole") {
        check_cluster("format-2-bd4e984-cluster");
    }
}

#[test]
fn a_cluster_of_format_4_opens_whole() {
    if sandbox::test("stored_clusters::a_cluster_of_format_4_opens_whole") {
        check_cluster("format-4-668cd97-cluster");
    }
}

#[test]
fn a_cluster_of_format_5_opens_whole() {
    if sandbox::test("stored_clusters::a_cluster_of_format_5_opens_whole") {
        check_cluster("format-5-0903af1-cluster");
    }
}

#[test]
fn a_cluster_of_format_6_opens_whole() {
    if sandbox::test("stored_clusters::a_cluster_of_format_6_opens_whole") {
        check_cluster("format-6-d9b886b-cluster");
    }
}

#[test]
fn a_cluster_of_format_7_opens_whole() {
    if sandbox::test("stored_clusters::a_cluster_of_format_7_opens_whole") {
        check_cluster("format-7-1deadd4-cluster");
    }
}

#[test]
fn a_cluster_of_format_8_opens_whole() {
    if sandbox::test("stored_clusters::a_cluster_of_format_8_opens_whole") {
        check_cluster("format-8-8b3cbfa-cluster");
    }
}

#[test]
fn a_cluster_of_format_9_opens_whole() {
    if sandbox::test("stored_clusters::a_cluster_of_format_9_opens_whole") {
        check_cluster("format-9-958e203-cluster");
    }
}

/// Release 0.1.6 wrote it at level 3. Store 3 lacks a SPOP, which draws other members today, and a
/// `SET IFEQ` that was refused then.
#[test]
fn a_lagging_replica_of_a_cluster_applies_old_entries_as_their_leader_did() {
    let name = "a_lagging_replica_of_a_cluster_applies_old_entries_as_their_leader_did";
    if sandbox::test(&format!("stored_clusters::{name}")) {
        check_cluster("format-3-8b3cbfa-lagging-cluster");
    }
}

#[test]
fn an_old_cluster_waits_for_a_store_that_is_down() {
    if sandbox::test("stored_clusters::an_old_cluster_waits_for_a_store_that_is_down") {
        let mut cluster = Sample::with_a_store_down();
        cluster.start("store-3");
        cluster.check();
    }
}

#[test]
fn an_old_cluster_serves_once_a_lost_store_is_replaced() {
    if sandbox::test("stored_clusters::an_old_cluster_serves_once_a_lost_store_is_replaced") {
        let mut cluster = Sample::with_a_store_down();
        let meta = cluster.meta();
        let secret = format!("--cluster-secret={SECRET}");
        let words = ["--meta", &meta, "--port=16379", "--store-port=8110", &secret];
        let dir = cluster.dir.path().join("store-4");
        cluster.stores.push(spawn_within_retention(&cluster.program("neostore"), &words, &dir));
        cluster.neoctl_until("store drain 1 -w", |succeeded, _| succeeded);
        cluster.neoctl_until("store remove 1 -w --yes", |succeeded, _| succeeded);
        cluster.check();
    }
}

#[test]
fn a_waiting_cluster_serves_again_with_the_previous_release() {
    if sandbox::test("stored_clusters::a_waiting_cluster_serves_again_with_the_previous_release") {
        let mut cluster = Sample::with_a_store_down();
        cluster.stores.clear();
        cluster.meta_server = None;
        cluster.programs = Some(Release::previous_folder().unwrap());
        cluster.meta_server = Some(cluster.spawn("meta-1"));
        cluster.start("store-1");
        cluster.start("store-2");
        cluster.check_keys();
    }
}

fn check_cluster(name: &str) {
    let mut cluster = Sample::new(name);
    for store in ["store-1", "store-2", "store-3"] {
        cluster.start(store);
    }
    cluster.check();
}

/// A sample cluster. Its directories name the ports that it had, so it needs a network of its own.
struct Sample {
    stores: Vec<Server>,
    meta_server: Option<Server>,
    expected: Value,
    dir: TempDir,
    /// The folder of the servers' programs, unless they are those of this release.
    programs: Option<PathBuf>,
}

impl Sample {
    /// Starts only the meta server.
    fn new(name: &str) -> Sample {
        let (dir, expected) = unpack(name);
        let mut cluster =
            Sample { stores: Vec::new(), meta_server: None, expected, dir, programs: None };
        cluster.meta_server = Some(cluster.spawn("meta-1"));
        cluster
    }

    /// A cluster of level 8 that says what it waits for, and that its release could still open.
    fn with_a_store_down() -> Sample {
        let mut cluster = Sample::new("format-8-8b3cbfa-cluster");
        cluster.start("store-1");
        cluster.start("store-2");
        // The third directory has joined first.
        let waits = "serve only from level 9: store 1 is unreachable; start or remove it";
        let is_told = |said: &str| said.contains(waits) && said.contains("waiting for the format");
        cluster.neoctl_until("doctor -o json", |_, said| is_told(said));
        let refused = "must reach level 9 first";
        cluster.neoctl_until("meta settings --split-size 2gb -w", |_, said| said.contains(refused));
        for store in &cluster.stores {
            until(|| store.log().contains("waiting for the format level"), || store.log());
            assert_eq!(stored_format_level(store.data()), Some(8));
        }
        cluster
    }

    fn program(&self, name: &str) -> PathBuf {
        self.programs.as_ref().map_or_else(|| built_binary(name).unwrap(), |it| it.join(name))
    }

    /// The command line of a process.
    fn line(&self, name: &str) -> Vec<&str> {
        let words = self.expected["commands"][name].as_array().unwrap().iter();
        words.map(|word| word.as_str().unwrap()).collect()
    }

    fn meta(&self) -> String {
        self.line("store-1").into_iter().skip_while(|it| *it != "--meta").nth(1).unwrap().into()
    }

    fn spawn(&self, name: &str) -> Server {
        let secret = format!("--cluster-secret={SECRET}");
        let mut words = self.line(name);
        words.retain(|word| *word != "--dir" && *word != name);
        words.push(&secret);
        spawn_within_retention(&self.program(words[0]), &words[1..], &self.dir.path().join(name))
    }

    fn start(&mut self, store: &str) {
        self.stores.push(self.spawn(store));
    }

    /// Repeats a command until whether it has succeeded, and what it has said, are as wanted.
    fn neoctl_until(&self, line: &str, is_wanted: impl Fn(bool, &str) -> bool) {
        let run = || {
            let mut neoctl = Command::new(built_binary("neoctl").unwrap());
            neoctl.args(["--meta", &self.meta()]).env("NEOKV_CLUSTER_SECRET", SECRET);
            let output = neoctl.args(line.split(' ')).output().unwrap();
            let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
            (output.status.success(), said)
        };
        let is_done = || {
            let (succeeded, said) = run();
            is_wanted(succeeded, &said)
        };
        until(is_done, || format!("{line}: {}", run().1));
    }

    fn check_keys(&mut self) {
        self.stores.iter_mut().for_each(|store| store.wait_until_ready().unwrap());
        let address = |store: &Server| SocketAddr::from((Ipv4Addr::LOCALHOST, store.port()));
        let mut client = Client::new(self.stores.iter().map(address).collect::<VecDeque<_>>());
        let call = |words: &[&str]| {
            let key = words[if words[0] == "FCALL" { 3 } else { 1 }];
            match client.call(key, words) {
                Outcome::Answered(reply) => reply,
                failed => panic!("{words:?}: {failed:?}"),
            }
        };
        check_keys(call, &self.expected);
    }

    /// Checks every key, that the replicas are equal, and that the level is no higher than needed.
    fn check(mut self) {
        self.check_keys();
        // A deleted key that came back would be one too many.
        let count = i64::try_from(self.expected["keys"].as_object().unwrap().len()).unwrap();
        // Each store counts the slots that it leads, and a leader may move between two calls.
        let sum = || {
            let size = |store: &Server| store.connect().unwrap().keys_as_master().ok();
            self.stores.iter().map(size).sum::<Option<i64>>()
        };
        until(|| sum() == Some(count), || format!("{:?} keys, not {count}", sum()));
        self.neoctl_until("region consistency", |succeeded, _| succeeded);
        for store in &mut self.stores {
            assert!(store.terminate().unwrap().success(), "{}", store.log());
            inspect(store.data(), &["verify"]);
            assert_eq!(stored_format_level(store.data()), Some(level::FLOOR));
        }
    }
}

fn until(is_done: impl Fn() -> bool, failure: impl Fn() -> String) {
    let began = Instant::now();
    while !is_done() {
        assert!(began.elapsed() < Duration::from_secs(120), "{}", failure());
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// Unlike the tests above, this one needs no namespaces.
#[test]
fn every_directory_of_a_released_cluster_is_consistent() {
    for sample in [
        "format-2-bd4e984-cluster",
        "format-4-668cd97-cluster",
        "format-5-0903af1-cluster",
        "format-6-d9b886b-cluster",
        "format-7-1deadd4-cluster",
        "format-8-8b3cbfa-cluster",
        "format-9-958e203-cluster",
    ] {
        let (dir, _) = unpack(sample);
        for server in ["meta-1", "store-1", "store-2", "store-3"] {
            inspect(&dir.path().join(server), &["verify"]);
        }
    }
}
