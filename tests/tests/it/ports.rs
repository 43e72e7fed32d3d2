//! No port serves keys or secrets to a caller without the credential that the operator has set.
//!
//! The servers get only the options that a test names, unlike those of the cluster harness.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use neokv_tests::client::Connection;
use neokv_tests::cluster::network::{Network, Place};
use neokv_tests::cluster::{PATIENCE, sandbox};
use neokv_tests::process::{Server, built_binary, free_port};
use tempfile::TempDir;

use crate::audit::neoctl;
use crate::support::{ask, certificates, check, neokv, until};

const SECRET: &str = "--cluster-secret=planted-secret";
const OPEN: &str = "--cluster-secret-optional=yes";
const BYPASSED: &str = "would bypass users and tokens";
const DENIED: &str = "-DENIED Redis is running in protected mode";

/// Starts a command line at a place. The error has the log of a server that has refused to start.
fn start(place: &Place, line: &str, dir: Option<&Path>) -> Result<Server, String> {
    let words = Vec::from_iter(line.split_whitespace());
    let command = place.command(built_binary(words[0]).unwrap().into());
    Server::member(command, &[], &words[1..], dir).map_err(|error| error.to_string())
}

#[track_caller]
fn assert_refused(started: Result<Server, String>, why: &str) {
    let log = started.err().expect("the server has started");
    assert!(log.contains(why) && log.contains("--cluster-secret-file"), "{log}");
}

#[track_caller]
fn assert_denied(mut client: Connection, line: &str) {
    let reply = ask(&mut client, line);
    assert!(reply.starts_with(DENIED), "{line}: {reply}");
    assert!(client.receive().is_err(), "{line}: the connection is still open");
}

fn connect(place: &Place, port: u16) -> Connection {
    Connection::open_at(SocketAddr::from((place.ip, port)), PATIENCE).unwrap()
}

/// Runs `redis-cli` at a place, where it reaches the server over loopback unless it names a host.
fn redis_cli(place: &Place, line: &str) -> String {
    let words = place.command("redis-cli".into());
    let output = Command::new(&words[0]).args(&words[1..]).args(line.split(' ')).output().unwrap();
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap().trim().to_owned()
}

/// The addresses and directories of a cluster with one meta server and one store.
struct Small {
    folder: TempDir,
    place: Place,
    api_port: u16,
    member_port: u16,
    store_port: u16,
}

impl Small {
    fn at(place: Place) -> Small {
        let [api_port, member_port, store_port] = [(); 3].map(|()| free_port().unwrap());
        Small { folder: tempfile::tempdir().unwrap(), place, api_port, member_port, store_port }
    }

    fn meta(&self, options: &str) -> Result<Server, String> {
        let Small { api_port, member_port, .. } = self;
        let ip = self.place.ip;
        let line = format!(
            "neometa --id=1 --bootstrap --replicas=1 --member=1={ip}:{member_port} \
             --bind={ip}:{api_port} {options}"
        );
        start(&self.place, &line, Some(&self.folder.path().join("meta")))
    }

    fn store(&self, options: &str) -> Result<Server, String> {
        let Small { api_port, store_port, .. } = self;
        let ip = self.place.ip;
        let line = format!(
            "neostore --meta={ip}:{api_port} --bind={ip} --port=0 --store-bind={ip} \
             --store-port={store_port} {options}"
        );
        start(&self.place, &line, Some(&self.folder.path().join("store")))
    }

    fn neoctl(&self, line: &str) -> (i32, String) {
        neoctl(&format!("--meta {}:{} --timeout 60s {line}", self.place.ip, self.api_port))
    }

    fn put_namespace(&self, options: &str) -> (i32, String) {
        let file = self.folder.path().join("token");
        std::fs::write(&file, "blue").unwrap();
        let put = format!("namespace put 7 --name shop --token-file {} -w", file.display());
        self.neoctl(format!("{put} {options}").trim_end())
    }
}

fn set_key(client: &mut Connection) {
    until("the cluster serves", || ask(client, "SET key the-value") == "OK");
}

#[test]
fn a_store_that_asks_clients_for_credentials_needs_a_cluster_secret() {
    let cluster = Small::at(Place::LOOPBACK);
    let meta = cluster.meta("").unwrap();
    assert_refused(cluster.store("--requirepass=pw"), "without the password");
    let files = certificates(cluster.folder.path(), None);
    let [ca, cert, key] = [&files.authority, &files.certificate, &files.key].map(|it| it.display());
    let tls = format!("--redis-tls-ca={ca} --redis-tls-cert={cert} --redis-tls-key={key}");
    assert_refused(cluster.store(&format!("--redis-tls-port=0 {tls}")), "without a certificate");

    drop(meta);
    let _meta = cluster.meta(SECRET).unwrap();
    let store = cluster.store(&format!("--requirepass=pw {SECRET}")).unwrap();
    let mut client = store.connect().unwrap();
    check(&mut client, &[("AUTH pw", "OK")]);
    set_key(&mut client);
    let direct = neoctl(&format!("--server 127.0.0.1:{} get key", cluster.store_port));
    for (exit, said) in [cluster.neoctl("get key"), direct] {
        assert!(exit != 0 && said.contains("requires --cluster-secret"), "{said}");
    }
    let get = format!("{SECRET} get key");
    until("the secret opens the ports", || cluster.neoctl(&get).1.contains("the-value"));
}

#[test]
fn a_meta_server_without_a_secret_refuses_a_store_that_has_one() {
    let cluster = Small::at(Place::LOOPBACK);
    let _meta = cluster.meta("").unwrap();
    assert_refused(cluster.store(SECRET), "the meta server has none");
}

#[test]
fn an_unprotected_cluster_takes_no_user_and_no_token() {
    let cluster = Small::at(Place::LOOPBACK);
    let _meta = cluster.meta("").unwrap();
    let store = cluster.store("").unwrap();
    let mut client = store.connect().unwrap();
    set_key(&mut client);
    for line in ["ACL SETUSER default >pw", "ACL SETUSER ada on >pw"] {
        let reply = ask(&mut client, line);
        assert!(
            reply.starts_with("-ERR nothing was changed") && reply.contains(BYPASSED),
            "{reply}"
        );
    }
    let (exit, said) = cluster.put_namespace("");
    assert!(exit != 0 && said.contains(BYPASSED), "{said}");
    // The rest of the catalog is no credential.
    check(&mut client, &[("CONFIG SET hz 20", "OK"), ("ACL USERS", r#"["default"]"#)]);
    until("tools need no secret", || cluster.neoctl("get key").1.contains("the-value"));
}

#[test]
fn an_unprotected_cluster_refuses_a_backup_with_users_before_it_changes() {
    let cluster = Small::at(Place::LOOPBACK);
    let source = neokv(&[]);
    check(&mut source.connect().unwrap(), &[("ACL SETUSER ada on >pw", "OK"), ("SET a b", "OK")]);
    let location = cluster.folder.path().join("backups").display().to_string();
    let (exit, said) =
        neoctl(&format!("--dir {} backup create {location}", source.data().display()));
    assert_eq!(exit, 0, "{said}");
    let _meta = cluster.meta("").unwrap();
    let store = cluster.store("").unwrap();
    let mut client = store.connect().unwrap();
    until("the cluster serves", || ask(&mut client, "GET a") == "nil");
    let (exit, said) = cluster.neoctl(&format!("restore {location} -w --yes"));
    assert!(exit == 4 && said.contains("internal ports are unprotected"), "{exit}: {said}");
    check(&mut client, &[("GET a", "nil")]);
}

/// This is also what an upgrade finds: credentials that were set while the ports were open.
#[test]
fn a_server_with_a_user_or_a_token_needs_a_cluster_secret() {
    for has_token in [false, true] {
        let cluster = Small::at(Place::LOOPBACK);
        let mut meta = cluster.meta(OPEN).unwrap();
        let mut store = cluster.store(OPEN).unwrap();
        let mut client = store.connect().unwrap();
        set_key(&mut client);
        if has_token {
            assert_eq!(cluster.put_namespace("").0, 0);
            until("the store knows the token", || ask(&mut client, "AUTH blue") == "OK");
        } else {
            check(&mut client, &[("ACL SETUSER ada on >pw", "OK")]);
        }
        assert!(store.terminate().unwrap().success());
        assert_refused(cluster.store(""), BYPASSED);
        // After a crash, it finds the last entries of its log only once it has been elected.
        meta.kill().unwrap();
        let exited = cluster.meta("").and_then(|mut meta| {
            assert!(!meta.wait().unwrap().success());
            Err(meta.log())
        });
        assert_refused(exited, BYPASSED);
        let _meta = cluster.meta(SECRET).unwrap();
        let _store = cluster.store(SECRET).unwrap();
        let (exit, said) = cluster.put_namespace(SECRET);
        assert_eq!(exit, 0, "{said}");
    }
}

#[test]
fn an_internal_port_off_loopback_needs_a_cluster_secret() {
    if !sandbox::test("ports::an_internal_port_off_loopback_needs_a_cluster_secret") {
        return;
    }
    let cluster = Small::at(Network::default().place().unwrap());
    let ip = cluster.place.ip;
    for addresses in [
        format!("--member=1={ip}:8011"),
        "--member=1=127.0.0.1:8011 --bind=0.0.0.0:8010".to_owned(),
        "--member=1=127.0.0.1:8011 --listen=0.0.0.0:8011".to_owned(),
    ] {
        let line = format!("neometa --id=1 --bootstrap {addresses}");
        assert_refused(start(&cluster.place, &line, None), "is not a loopback address");
    }
    let meta = cluster.meta(OPEN).unwrap();
    assert_refused(cluster.store(""), "--store-bind is not loopback");
    let store = cluster.store(OPEN).unwrap();
    for server in [meta, store] {
        assert!(server.log().contains("this internal port is unprotected"), "{}", server.log());
    }
}

#[test]
fn a_server_without_a_password_refuses_other_machines() {
    if !sandbox::test("ports::a_server_without_a_password_refuses_other_machines") {
        return;
    }
    let place = Network::default().place().unwrap();
    let _server = start(&place, "neokv --bind 0.0.0.0", None).unwrap();
    let remote = || connect(&place, 16379);
    let local = |line: &str| redis_cli(&place, &format!("-p 16379 {line}"));
    assert_eq!(local("SET key value"), "OK");
    assert_eq!(local("ACL SETUSER guest on nopass ~* +@all"), "OK");
    for line in [
        "GET key",
        "SET key other",
        "HELLO 3",
        "AUTH default any",
        "HELLO 2 AUTH default any",
        "AUTH guest any",
        "CONFIG SET protected-mode no",
    ] {
        assert_denied(remote(), line);
    }

    // A login holds until RESET.
    assert_eq!(local("ACL SETUSER ada on >pw ~* +@all"), "OK");
    let mut ada = remote();
    check(&mut ada, &[("AUTH ada pw", "OK"), ("GET key", "\"value\""), ("RESET", "RESET")]);
    assert_denied(ada, "GET key");

    assert_eq!(local("CONFIG SET protected-mode no"), "OK");
    check(&mut remote(), &[("CONFIG GET protected-mode", r#"["protected-mode" "no"]"#)]);
    assert_eq!(local("CONFIG SET protected-mode yes"), "OK");
    assert_denied(remote(), "GET key");

    assert_eq!(local("ACL SETUSER default >pw"), "OK");
    let mut client = remote();
    check(&mut client, &[("GET key", "-NOAUTH Authentication required."), ("AUTH pw", "OK")]);
    check(&mut remote(), &[("AUTH guest any", "OK")]);
    check(&mut client, &[("ACL SETUSER default nopass", "OK")]);
    assert_denied(remote(), "GET key");

    let _open =
        start(&place, "neokv --bind 0.0.0.0 --port 7000 --protected-mode no", None).unwrap();
    check(&mut connect(&place, 7000), &[("GET key", "nil")]);
}

#[test]
fn protected_mode_takes_a_client_certificate_but_not_tls_alone() {
    if !sandbox::test("ports::protected_mode_takes_a_client_certificate_but_not_tls_alone") {
        return;
    }
    let place = Network::default().place().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let files = certificates(folder.path(), Some(&place.ip.to_string()));
    let [ca, cert, key] = [&files.authority, &files.certificate, &files.key].map(|it| it.display());
    let line = format!(
        "neokv --bind 0.0.0.0 --redis-tls-port 16380 --redis-tls-cert {cert} --redis-tls-key {key}"
    );
    let ping =
        format!("-h {} -p 16380 --tls --cacert {ca} --cert {cert} --key {key} PING", place.ip);

    let server = start(&place, &line, None).unwrap();
    let said = redis_cli(&Place::LOOPBACK, &ping);
    assert!(said.contains("DENIED"), "{said}");
    drop(server);

    let _server = start(&place, &format!("{line} --redis-tls-ca {ca}"), None).unwrap();
    assert_eq!(redis_cli(&Place::LOOPBACK, &ping), "PONG");
    assert_denied(connect(&place, 16379), "PING");
}

#[test]
fn a_tenant_on_another_machine_does_not_open_the_default_namespace() {
    if !sandbox::test("ports::a_tenant_on_another_machine_does_not_open_the_default_namespace") {
        return;
    }
    let cluster = Small::at(Network::default().place().unwrap());
    let _meta = cluster.meta(SECRET).unwrap();
    let store = cluster.store(SECRET).unwrap();
    let remote = || connect(&cluster.place, store.port());
    assert_eq!(cluster.put_namespace(SECRET).0, 0);
    until("the store knows the token", || ask(&mut remote(), "AUTH blue") == "OK");
    let mut tenant = remote();
    check(&mut tenant, &[("AUTH blue", "OK")]);
    set_key(&mut tenant);
    assert_denied(remote(), "GET key");
}

#[test]
fn no_command_shows_the_password_or_the_cluster_secret() {
    let cluster = Small::at(Place::LOOPBACK);
    let _meta = cluster.meta(SECRET).unwrap();
    let store = cluster.store(&format!("--requirepass=planted-password {SECRET}")).unwrap();
    let mut client = store.connect().unwrap();
    check(&mut client, &[("AUTH planted-password", "OK")]);
    set_key(&mut client);
    check(
        &mut client,
        &[
            ("CONFIG GET cluster-secret", r#"["cluster-secret" "(hidden)"]"#),
            ("CONFIG GET requirepass", r#"["requirepass" "(hidden)"]"#),
            ("CONFIG SET slowlog-log-slower-than 0", "OK"),
            ("CONFIG SET requirepass planted-password", "OK"),
            ("CONFIG SET requirepass (hidden) cluster-secret (hidden)", "OK"),
        ],
    );
    let right = ask(&mut client, "CONFIG SET cluster-secret planted-secret");
    assert_eq!(right, ask(&mut client, "CONFIG SET cluster-secret planted-guess"));
    for line in ["CONFIG GET *", "SLOWLOG GET 100", "INFO everything", "ACL LIST", "CLIENT LIST"] {
        let reply = ask(&mut client, line);
        assert!(!reply.contains("planted"), "{line}: {reply}");
    }
    assert!(!store.log().contains("planted"), "{}", store.log());
}
