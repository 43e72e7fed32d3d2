//! The cluster secret changes while clients write.

use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};

use neokv_inspect::online::Session;
use neokv_tests::cluster::meta::ClusterSecret;
use neokv_tests::cluster::{Cluster, Options, PATIENCE};
use neokv_tests::process::Server;
use rustix::process::Signal;

use crate::audit::neoctl;
use crate::scenario::repeating;
use crate::support::{show, until};

const RELOADED: &str = "cluster secret reloaded";

/// Sends SIGHUP, and waits for one more log line with these words.
fn hang_up(server: &Server, words: &str) {
    let before = server.log().matches(words).count();
    server.signal(Signal::HUP).unwrap();
    until(words, || server.log().matches(words).count() > before);
}

/// How many of the servers at these addresses accept a secret.
fn accepting(addresses: &[String], secret: &str) -> usize {
    let accepts = |address: &&String| {
        let line = format!("--server {address} --timeout 60s {secret} log-level");
        let (exit, said) = neoctl(&line);
        assert!(exit == 0 || said.contains("the cluster secret is wrong"), "{said}");
        exit == 0
    };
    addresses.iter().filter(accepts).count()
}

fn start(file: &Path) -> (Cluster, Vec<String>) {
    let flag = vec![format!("--cluster-secret-file={}", file.display())];
    let options = Options {
        meta_arguments: flag.clone(),
        store_arguments: flag,
        secret: ClusterSecret::new("planted-old"),
        ..Options::default()
    };
    let cluster = Cluster::start(options).unwrap();
    cluster.wait_until_whole().unwrap();
    let stores = cluster.meta().describe().unwrap().stores;
    let stores = stores.into_iter().map(|store| store.store.unwrap().store_address);
    let addresses = stores.chain(cluster.meta_addresses().split(',').map(str::to_owned)).collect();
    (cluster, addresses)
}

#[test]
fn a_store_that_is_a_step_ahead_is_neither_healthy_nor_safe_to_rely_on() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("secret");
    std::fs::write(&file, "planted-old\n").unwrap();
    let (cluster, _) = start(&file);
    std::fs::write(&file, "planted-new\nplanted-old\n").unwrap();
    hang_up(cluster.server(0).unwrap(), RELOADED);
    let target = format!("--meta {} --cluster-secret planted-old", cluster.meta_addresses());
    for (words, code) in [("status", 1), ("store wait --max-wait 1ms", 6)] {
        until(words, || {
            let (exit, said) = neoctl(&format!("{target} {words}"));
            exit == code && said.contains("the meta servers do not hear from it")
        });
    }
}

#[test]
fn no_write_is_lost_and_no_server_refuses_another() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("secret");
    let write = |text: &str| std::fs::write(&file, text).unwrap();
    write("planted-old\n");
    let (mut cluster, addresses) = start(&file);
    let [old, new] = ["old", "new"].map(|which| format!("--cluster-secret planted-{which}"));
    let filed = format!("--cluster-secret-file {}", file.display());
    let (mut client, written) = (cluster.client(), AtomicUsize::new(0));
    let writer = || {
        let number = written.load(Ordering::SeqCst).to_string();
        client.insist(&["SADD", "all", &number]).unwrap();
        written.fetch_add(1, Ordering::SeqCst);
    };
    repeating(writer, || {
        let more_writes = || {
            let goal = written.load(Ordering::SeqCst) + 5;
            until("more writes", || written.load(Ordering::SeqCst) >= goal);
        };
        let steps = ["planted-old\nplanted-new\n", "planted-new\nplanted-old\n", "planted-new\n"];
        for (step, text) in steps.into_iter().enumerate() {
            write(text);
            // Open connections would hide a wrong secret. This store makes new ones, and has the
            // new file while no other server does.
            cluster.kill(step).unwrap();
            cluster.restart(step).unwrap();
            for server in cluster.processes() {
                more_writes();
                hang_up(server, RELOADED);
            }
            let counts = [&old, &new, &filed].map(|secret| accepting(&addresses, secret));
            assert_eq!(counts, [if step == 2 { 0 } else { 6 }, 6, 6], "step {step}");
        }
        // The other two must now take each other's new secret to have a quorum.
        cluster.kill(0).unwrap();
        cluster.restart(0).unwrap();
        cluster.kill(2).unwrap();
        more_writes();
        cluster.restart(2).unwrap();
    });
    let count = show(&cluster.client().insist(&["SCARD", "all"]).unwrap());
    assert_eq!(count, written.into_inner().to_string());

    for invalid in ["", "planted-1\nplanted-2\nplanted-3\n", "# planted\nplanted-new\n"] {
        write(invalid);
        cluster.processes().for_each(|it| hang_up(it, "failed to reload the cluster secret"));
    }
    assert_eq!(accepting(&addresses, &new), 6);
    let (meta, bundle) = (cluster.meta_addresses(), folder.path().join("bundle.json"));
    let line = format!("--meta {meta} --timeout 60s {new} debug bundle {}", bundle.display());
    assert_eq!(neoctl(&line).0, 0);
    let header = ClusterSecret::new("planted-new").unwrap().authorization().replace("Bearer ", "");
    let texts = cluster.logs().chain([("bundle".into(), std::fs::read_to_string(bundle).unwrap())]);
    for (name, text) in texts {
        let words = ["planted", "the cluster secret is wrong", &header];
        let line = text.lines().find(|line| words.iter().any(|word| line.contains(word)));
        assert_eq!(line, None, "{name}");
    }
}

#[test]
fn a_session_of_a_tool_ends_with_its_secret() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("secret");
    std::fs::write(&file, "planted-old\n").unwrap();
    let (cluster, addresses) = start(&file);
    let old = ClusterSecret::new("planted-old").unwrap();
    let session = Session::authorized(&addresses[0], None, Some(old.authorization()), PATIENCE);
    let session = session.unwrap();
    for (text, is_served) in [("planted-new\nplanted-old\n", true), ("planted-new\n", false)] {
        std::fs::write(&file, text).unwrap();
        cluster.processes().for_each(|server| server.signal(Signal::HUP).unwrap());
        let reloads = if is_served { 1 } else { 2 };
        let has_reloaded = |server: &Server| server.log().matches(RELOADED).count() == reloads;
        until(RELOADED, || cluster.processes().all(has_reloaded));
        assert_eq!(session.status(u64::MAX).is_ok(), is_served, "{text}");
    }
}
