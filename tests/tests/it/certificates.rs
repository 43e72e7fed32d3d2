//! A cluster whose processes have certificates serves, and has nothing to do with those without.

use neokv_encoding::region::Descriptor;
use neokv_resp::client::Value;
use neokv_tests::cluster::client::Outcome;
use neokv_tests::cluster::meta::Meta;
use neokv_tests::cluster::{Cluster, Options};
use neokv_tests::process::{Server, built_binary};

use crate::backup::run;
use crate::support::certificates;

/// What a store says that does not get into a cluster.
fn refusal(cluster: &Cluster, extra: &[String]) -> String {
    let meta = format!("--meta={}", cluster.meta_addresses());
    let own = [meta.as_str(), "--port=0", "--store-port=0"];
    let arguments: Vec<&str> = own.into_iter().chain(extra.iter().map(String::as_str)).collect();
    // One that is not let in tries again and again.
    let command = vec!["timeout".into(), "10".into(), built_binary("neostore").unwrap().into()];
    Server::member(command, &[], &arguments, None).err().expect("it serves").to_string()
}

#[test]
fn a_cluster_with_certificates_keeps_others_out() {
    let folder = tempfile::tempdir().unwrap();
    let files = certificates(folder.path(), None);
    let flags = [("ca", &files.authority), ("cert", &files.certificate), ("key", &files.key)];
    let flags = flags.map(|(name, path)| format!("--tls-{name}={}", path.display()));
    let cluster = Cluster::start(Options {
        meta_arguments: flags.to_vec(),
        store_arguments: flags.to_vec(),
        tls: Some(files),
        ..Options::default()
    });
    let cluster = cluster.unwrap();
    let written = cluster.client().call("greeting", &["SET", "greeting", "hello"]);
    assert_eq!(written, Outcome::Answered(Value::Simple("OK".into())));

    // Its stores answer who has a certificate, and nobody else.
    cluster.compare_replicas().unwrap();
    let known = cluster.meta().describe().unwrap();
    let region = Descriptor::decode(&known.regions[0].descriptor).unwrap().id;
    let addresses: Vec<String> = cluster.meta_addresses().split(',').map(str::to_owned).collect();
    Meta::new(&addresses, None).unwrap().compare(&known, region).unwrap_err();
    for server in [&known.stores[0].store.as_ref().unwrap().store_address, &addresses[0]] {
        for (flags, exit) in [(&flags[..], 0), (&[], 3)] {
            let mut neoctl = std::process::Command::new(built_binary("neoctl").unwrap());
            let output =
                neoctl.args(["raft", "state", "--server", server]).args(flags).output().unwrap();
            assert_eq!(output.status.code(), Some(exit), "{output:?}");
        }
    }

    // The audit trail names the certificate by its fingerprint.
    let meta = format!("--meta {} --timeout 30s {}", cluster.meta_addresses(), flags.join(" "));
    run(&format!("{meta} meta settings --store-limit 7 -w"));
    let mut hash = std::process::Command::new("sh");
    hash.args(["-c", "grep -v ^- cert.pem | base64 -d | sha256sum"]).current_dir(folder.path());
    let printed = String::from_utf8(hash.output().unwrap().stdout).unwrap();
    let recorded = run(&format!("{meta} audit"))["rows"][0]["certificate"].take();
    assert_eq!(recorded.as_str(), printed.get(..64));

    let said = refusal(&cluster, &[]);
    assert!(said.contains("failed to register with the meta servers"), "{said}");
    let said = refusal(&cluster, &flags[..1]);
    assert!(said.contains("--tls-ca, --tls-cert and --tls-key must be set together"), "{said}");
}

#[test]
fn trace_and_bench_are_clients_of_ports_with_tls() {
    let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [files, foreign] = folders.each_ref().map(|folder| certificates(folder.path(), None));
    let [ca, cert, key] = [&files.authority, &files.certificate, &files.key].map(|it| it.display());
    let tls = format!(
        "--redis-tls-port=0 --redis-tls-ca={ca} --redis-tls-cert={cert} --redis-tls-key={key}"
    );
    // Its stores send clients to each other's plain ports.
    let store_arguments = tls.split(' ').map(str::to_owned).collect();
    let cluster = Cluster::start(Options { store_arguments, ..Options::default() }).unwrap();
    let plain = Server::neokv(&[]).unwrap();
    let meta = format!("--timeout 60s --meta {}", cluster.meta_addresses());
    let own = format!("--redis-ca {ca} --redis-cert {cert} --redis-key {key}");
    let (trace, foreign) = ("trace -w INCR n", foreign.authority.display());
    for (line, exit, words) in [
        (format!("{meta} --store 1 {own} {trace}"), 0, "(integer) 1"),
        (format!("{meta} --store 2 {own} {trace}"), 0, "(integer) 2"),
        (format!("{meta} {own} bench -w --clients 2 --time 200ms"), 0, "GET"),
        (format!("{meta} --redis-ca {ca} {trace}"), 3, "NEO-C-0007"),
        (format!("{meta} {own} --redis-name elsewhere {trace}"), 3, "not valid for name"),
        (format!("{meta} --redis-ca {foreign} {trace}"), 3, "invalid peer certificate"),
        (format!("{meta} --redis-ca {key} {trace}"), 2, "key.pem"),
        (format!("{meta} --redis-cert {cert} {trace}"), 2, "incomplete TLS options"),
        (format!("--dir {} {own} {trace}", plain.data().display()), 3, "not accept TLS"),
        (format!("{meta} {trace}"), 0, "(integer) 3"),
    ] {
        let mut neoctl = std::process::Command::new(built_binary("neoctl").unwrap());
        let output = neoctl.args(line.split(' ')).output().unwrap();
        let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.code() == Some(exit) && said.contains(words), "{line}: {said}");
    }
}
