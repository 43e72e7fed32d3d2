//! `neometa` without stores: three of them, killed and stopped, over plain TCP and over TLS.

use std::ffi::OsString;
use std::path::Path;
use std::time::Duration;

use neokv_tests::cluster::Exit;
use neokv_tests::cluster::meta::{Meta, TlsFiles};
use neokv_tests::process::{Server, built_binary, free_port};
use rustix::process::Signal;
use tempfile::TempDir;

use crate::support::{DEADLINE, certificates, until};

fn neometa() -> Vec<OsString> {
    vec![built_binary("neometa").unwrap().into()]
}

/// Three servers with their directories. Unlike in a cluster, each start has its own arguments.
struct Group {
    running: Vec<Option<Server>>,
    folder: TempDir,
    members: Vec<String>,
    extra: Vec<String>,
}

impl Group {
    fn new(extra: Vec<String>) -> Group {
        let members = (1..=3).map(|id| format!("--member={id}=127.0.0.1:{}", free_port().unwrap()));
        let members = members.collect();
        let folder = tempfile::tempdir().unwrap();
        Group { folder, members, extra, running: (0..3).map(|_| None).collect() }
    }

    fn begin(extra: Vec<String>) -> Group {
        let mut group = Group::new(extra);
        for id in 1..=3 {
            group.start(id, &["--begin"]);
        }
        group
    }

    fn arguments<'a>(&'a self, id: &'a str, words: &[&'a str]) -> Vec<&'a str> {
        let shared = self.members.iter().chain(&self.extra).map(String::as_str);
        shared.chain(["--id", id, "--bind=127.0.0.1:0"]).chain(words.iter().copied()).collect()
    }

    fn spawn(&self, id: usize, words: &[&str]) -> Server {
        let (name, dir) = (id.to_string(), self.folder.path().join(id.to_string()));
        Server::spawn_member(neometa(), &self.arguments(&name, words), &dir).unwrap()
    }

    fn start(&mut self, id: usize, words: &[&str]) {
        let (name, dir) = (id.to_string(), self.folder.path().join(id.to_string()));
        let server = Server::member(neometa(), &[], &self.arguments(&name, words), Some(&dir));
        self.running[id - 1] = Some(server.unwrap());
    }

    fn addresses(&self) -> Vec<String> {
        self.running.iter().flatten().map(|it| format!("127.0.0.1:{}", it.port())).collect()
    }

    fn client(&self, tls: Option<&TlsFiles>) -> Meta {
        Meta::with_patience(&self.addresses(), tls, DEADLINE).unwrap()
    }

    /// Asks for a clean stop of all, and waits for their exit codes.
    fn stop(&mut self) -> Vec<Option<i32>> {
        self.running.iter().flatten().for_each(|server| server.signal(Signal::TERM).unwrap());
        let running = self.running.iter_mut().filter_map(Option::take);
        running.map(|mut server| server.wait().unwrap().code()).collect()
    }
}

#[test]
fn three_servers_survive_the_loss_of_any_one() {
    let mut group = Group::begin(Vec::new());
    let mut last = 0;
    for _ in 0..3 {
        let client = group.client(None);
        let first = client.timestamp().unwrap();
        assert!(first > last, "{first} after {last}");
        last = first;
        let leader = usize::try_from(client.describe().unwrap().leader).unwrap();
        // SIGKILL. Those that are left answer.
        drop(group.running[leader - 1].take());
        let first = group.client(None).timestamp().unwrap();
        assert!(first > last, "{first} after {last}");
        last = first;
        let described = group.client(None).describe().unwrap();
        assert_ne!(usize::try_from(described.leader).unwrap(), leader);
        assert_eq!(described.members, [1, 2, 3]);
        // It finds its directory, and needs no leave to begin.
        group.start(leader, &[]);
    }
    let cluster = group.client(None).describe().unwrap().cluster;
    assert_eq!(group.stop(), [Some(0), Some(0), Some(0)]);
    // All of them at once, again.
    for id in 1..=3 {
        group.start(id, &[]);
    }
    let first = group.client(None).timestamp().unwrap();
    assert!(first > last, "{first} after {last}");
    assert_eq!(group.client(None).describe().unwrap().cluster, cluster);
}

#[test]
fn the_options_of_a_bootstrap_outlast_a_run_without_a_quorum() {
    let mut group = Group::new(Vec::new());
    for id in 1..=3 {
        let options = ["--format-level=9", "--replicas=5", "--labels=zone", "--initial-regions=4"];
        group.start(id, &[&options[..], &["--bootstrap"]].concat());
        assert_eq!(group.stop(), [Some(0)]);
    }
    (1..=3).for_each(|id| group.start(id, &["--initial-regions=1"]));
    let describe = || group.client(None).describe().unwrap().cluster;
    until("the bootstrap", || describe().is_some());
    let cluster = describe().unwrap();
    assert_eq!((cluster.level, cluster.replicas), (9, 5));
    assert_eq!(cluster.labels, ["zone"]);
    assert_eq!(cluster.initial_regions, 1, "a later option wins, even with its default value");
}

#[test]
fn a_new_server_takes_the_place_of_a_lost_one() {
    let mut group = Group::begin(Vec::new());
    let first = group.client(None).timestamp().unwrap();
    drop(group.running[2].take());
    std::fs::remove_dir_all(group.folder.path().join("3")).unwrap();
    let meta = format!("--meta={}", group.addresses().join(","));
    let words = ["--replace=3", &meta];
    // Not under its old number: it has forgotten its votes. Nothing is left of the attempt.
    let refused = Exit::refused(&mut group.spawn(3, &words), &["id 3 cannot be reused"]).unwrap();
    assert_eq!(refused.status.code(), Some(3), "{}", refused.log);
    assert!(!group.folder.path().join("3").exists());
    // The new one has options of its own, the others keep theirs.
    let old = group.members.clone();
    let new = vec![
        old[0].clone(),
        old[1].clone(),
        format!("--member=4=127.0.0.1:{}", free_port().unwrap()),
    ];
    group.members.clone_from(&new);
    group.running.push(None);
    group.start(4, &words);
    let client = group.client(None);
    until("its vote", || client.describe().unwrap().members == [1, 2, 4]);
    group.stop();
    group.members = old;
    group.start(1, &[]);
    group.start(2, &[]);
    let leader = usize::try_from(group.client(None).describe().unwrap().leader).unwrap();
    group.members = new;
    group.start(4, &[]);
    // It is needed now, and the leader finds it.
    drop(group.running[2 - leader].take());
    let last = group.client(None).timestamp().unwrap();
    assert!(last > first, "{last} after {first}");
}

#[test]
fn a_directory_with_only_lost_and_found_counts_as_empty() {
    let mut group = Group::new(Vec::new());
    for id in 1..=4 {
        std::fs::create_dir_all(group.folder.path().join(format!("{id}/lost+found"))).unwrap();
    }
    for id in 1..=3 {
        group.start(id, &["--bootstrap"]);
    }
    group.client(None).timestamp().unwrap();
    drop(group.running[2].take());
    group.client(None).timestamp().unwrap();
    let meta = format!("--meta={}", group.addresses().join(","));
    group.members[2] = format!("--member=4=127.0.0.1:{}", free_port().unwrap());
    group.running.push(None);
    group.start(4, &["--replace=3", &meta]);
    let client = group.client(None);
    until("its vote", || client.describe().unwrap().members == [1, 2, 4]);
    assert!(group.folder.path().join("4/lost+found").is_dir());
}

#[test]
fn certificates_keep_others_out() {
    let folder = tempfile::tempdir().unwrap();
    let files = certificates(folder.path(), Some("neokv.internal"));
    let flag = |name: &str, path: &Path| format!("--tls-{name}={}", path.display());
    let mut group = Group::begin(vec![
        flag("ca", &files.authority),
        flag("cert", &files.certificate),
        flag("key", &files.key),
        "--tls-name=neokv.internal".into(),
    ]);
    // The members found each other over TLS, or there would be no leader.
    group.client(Some(&files)).timestamp().unwrap();
    // Without a certificate, and with one of another authority.
    let brief = Duration::from_secs(2);
    let plain = Meta::with_patience(&group.addresses(), None, brief).unwrap();
    assert!(plain.timestamp().is_err());
    let elsewhere = tempfile::tempdir().unwrap();
    let strange = certificates(elsewhere.path(), Some("neokv.internal"));
    let strange = TlsFiles { authority: files.authority.clone(), ..strange };
    let strange = Meta::with_patience(&group.addresses(), Some(&strange), brief).unwrap();
    assert!(strange.timestamp().is_err());
    assert_eq!(group.stop(), [Some(0), Some(0), Some(0)]);
}

/// Nothing but the one line goes to stdout.
#[test]
fn a_server_alone_says_one_line() {
    let member = format!("--member=1=127.0.0.1:{}", free_port().unwrap());
    let arguments = ["--id=1", "--begin", "--bind=127.0.0.1:0", &member];
    let mut server = Server::member(neometa(), &[], &arguments, None).unwrap();
    server.signal(Signal::INT).unwrap();
    server.wait().unwrap();
    assert_eq!(server.output(), format!("NEOMETA_READY port={}\n", server.port()));
}
