//! Tokens and namespaces, and when a change of them or of a user holds.

use neokv_tests::client::Connection;
use neokv_tests::cluster::{Direction, Node, PATIENCE, sandbox};
use neokv_tests::process::Server;

use crate::backup::{path, run};
use crate::scenario::Scenario;
use crate::support::{ask, check, show, until};

const PROXY: [&str; 2] = ["--proxy", "--cluster-mode=no"];
const NOAUTH: &str = "-NOAUTH Authentication required.";

fn connect(cluster: &Scenario, store: usize) -> Connection {
    Connection::open_at(cluster.address(store).unwrap(), PATIENCE).unwrap()
}

/// A connection that has logged in with these words of AUTH.
fn log_in(cluster: &Scenario, store: usize, words: &str) -> Connection {
    let mut client = connect(cluster, store);
    until("the login works", || ask(&mut client, &format!("AUTH {words}")) == "OK");
    client
}

fn set_token(cluster: &Scenario, id: u32, name: &str, token: &str) {
    cluster.put_limited_namespace(id, name, token, &["--new-token"]).unwrap();
}

fn meta(cluster: &Scenario) -> String {
    format!("--meta {} --timeout 30s", cluster.meta_addresses())
}

/// Gives the default namespace a key and the token `door`.
fn with_default_token() -> Scenario {
    let cluster = Scenario::with_meta(&[], &[]);
    assert_eq!(cluster.call("SET k v"), "OK");
    set_token(&cluster, 0, "default", "door");
    cluster
}

fn needs_default_token(cluster: &Scenario) {
    (0..3).for_each(|store| assert_eq!(cluster.reply(store, "GET k"), NOAUTH));
    let read = |store| ask(&mut log_in(cluster, store, "door"), "GET k");
    until("the leader serves the key", || (0..3).any(|store| read(store) == "\"v\""));
}

#[test]
fn a_token_for_the_default_namespace_ends_anonymous_access() {
    let cluster = with_default_token();
    needs_default_token(&cluster);
    cluster.neoctl("namespace put 0 --commands-per-second 5000").unwrap();
    needs_default_token(&cluster);
    cluster.neoctl("namespace remove 0").unwrap();
    assert_eq!(cluster.call("GET k"), "\"v\"");
}

/// `redis-cli` reports the failed login, and sends its command all the same.
#[test]
fn an_old_token_does_not_flush_the_default_namespace() {
    let cluster = Scenario::start(1, &PROXY);
    assert_eq!(cluster.call("SET k v"), "OK");
    let flush_with_old_token = || {
        let url = format!("redis://{}", cluster.address(0).unwrap());
        let words = ["-u", &url, "-a", "blue", "FLUSHALL"];
        let output = std::process::Command::new("redis-cli").args(words).output().unwrap();
        assert_eq!(cluster.call("GET k"), "\"v\"", "{output:?}");
        assert!(String::from_utf8_lossy(&output.stdout).contains("NOAUTH"), "{output:?}");
    };
    cluster.put_namespace(7, "shop", "blue").unwrap();
    set_token(&cluster, 7, "shop", "red");
    flush_with_old_token();
    // Now the stores know of no tenant at all.
    cluster.neoctl("namespace remove 7").unwrap();
    flush_with_old_token();
}

#[test]
fn no_rule_pretends_to_remove_the_password_of_another_store() {
    let mut cluster = Scenario::with_meta(&[], &[]);
    let guarded = cluster.add_store(&["--requirepass=leaked"]).unwrap();
    let is_refused = |line| cluster.reply(0, line).contains("the password of --requirepass");
    // This rule changes nothing while the store does not know the new one.
    until("the store asks the new one", || is_refused("ACL SETUSER default nopass"));
    assert!(is_refused("ACL SETUSER default resetpass >fresh"));
    cluster.kill(guarded).unwrap();
    let reply = cluster.reply(0, "ACL SETUSER default resetpass >fresh");
    assert!(reply.starts_with("-TRYAGAIN nothing was changed"), "{reply}");
}

#[test]
fn a_restore_keeps_the_token_of_the_default_namespace() {
    let folder = tempfile::tempdir().unwrap();
    let location = path(folder.path(), "backups");
    let source = with_default_token();
    run(&format!("{} backup create {location} --max-pause 2s", meta(&source)));
    drop(source);

    let dir = path(folder.path(), "restored");
    run(&format!("--dir {dir} restore {location} -w"));
    let alone = Server::neokv_in(dir.as_ref(), &[]).unwrap();
    let lines = [("GET k", NOAUTH), ("AUTH door", "OK"), ("GET k", "\"v\"")];
    check(&mut alone.connect().unwrap(), &lines);

    let target = Scenario::with_meta(&[], &[]);
    run(&format!("{} restore {location} -w", meta(&target)));
    needs_default_token(&target);
}

#[test]
fn a_change_of_a_namespace_keeps_what_it_omits() {
    let cluster = Scenario::with_meta(&[], &[]);
    let stored = || {
        let namespace = cluster.meta().describe().unwrap().namespaces.remove(0).namespace.unwrap();
        (namespace.name, namespace.commands_per_second, namespace.bytes_per_second)
    };
    let quota = ["--commands-per-second=100", "--bytes-per-second=9000"];
    cluster.put_limited_namespace(7, "shop", "blue", &quota).unwrap();
    set_token(&cluster, 7, "shop", "red");
    assert_eq!(stored(), ("shop".into(), 100, 9000));
    cluster.neoctl("namespace put 7 --bytes-per-second 0").unwrap();
    assert_eq!(stored(), ("shop".into(), 100, 0));
    (0..3).for_each(|store| assert_eq!(cluster.reply(store, "AUTH red"), "OK"));
}

#[test]
fn a_new_tenant_gets_the_keys_of_a_removed_one_only_on_request() {
    let cluster = Scenario::start(2, &PROXY);
    cluster.put_namespace(7, "shop", "blue").unwrap();
    let mut shop = log_in(&cluster, 0, "blue");
    check(&mut shop, &[("SELECT 3", "OK"), ("SET card secret", "OK")]);
    let digest = ask(&mut shop, "SCRIPT LOAD return");
    assert!(ask(&mut shop, "AUTH clerk@shop wrong").starts_with("-WRONGPASS"));
    cluster.neoctl("namespace remove 7").unwrap();

    let refusal = cluster.put_namespace(7, "blog", "red").unwrap_err().to_string();
    assert!(refusal.contains("has left keys") && refusal.contains("--reuse-keys"), "{refusal}");
    cluster.put_limited_namespace(7, "heir", "red", &["--reuse-keys"]).unwrap();
    let mut heir = log_in(&cluster, 0, "red");
    assert!(!ask(&mut heir, "INFO commandstats").contains("cmdstat_set"));
    check(&mut heir, &[("ACL LOG", "[]"), (&format!("SCRIPT EXISTS {digest}"), "[0]")]);
    check(&mut heir, &[("SELECT 3", "OK"), ("GET card", "\"secret\""), ("FLUSHALL", "OK")]);

    // Keys of others are no obstacle.
    assert_eq!(cluster.call("SET card other"), "OK");
    cluster.neoctl("namespace remove 7").unwrap();
    cluster.put_namespace(7, "blog", "green").unwrap();
}

/// Makes a change while a proxy is paused, and sends that proxy writes of clients whom the change
/// has locked out.
fn a_paused_proxy_refuses(login: Option<&str>, change: impl FnOnce(&Scenario, &mut Connection)) {
    let cluster = Scenario::start(1, &PROXY);
    let leader = cluster.busiest().unwrap();
    let proxy = cluster.others(leader)[0];
    let mut operator = connect(&cluster, leader);
    check(&mut operator, &[("ACL SETUSER ada on >secret ~* +@all", "OK")]);
    cluster.put_namespace(7, "shop", "blue").unwrap();
    let open = || login.map_or_else(|| connect(&cluster, proxy), |it| log_in(&cluster, proxy, it));
    let mut clients = [(); 8].map(|()| open());
    clients.iter_mut().for_each(|client| check(client, &[("SET k before", "OK")]));

    cluster.pause(proxy).unwrap();
    change(&cluster, &mut operator);
    clients.iter_mut().for_each(|client| client.send(&["SET", "k", "after"]).unwrap());
    cluster.resume(proxy).unwrap();
    for mut client in clients {
        // The connection of a deleted user is closed.
        let reply = client.receive().map_or("-closed".into(), |reply| show(&reply));
        assert!(reply.starts_with('-'), "{reply}");
    }
}

#[test]
fn a_paused_proxy_refuses_a_deleted_user() {
    a_paused_proxy_refuses(Some("ada secret"), |_, operator| {
        check(operator, &[("ACL DELUSER ada", "1")]);
    });
}

#[test]
fn a_paused_proxy_refuses_a_replaced_token() {
    a_paused_proxy_refuses(Some("blue"), |cluster, _| set_token(cluster, 7, "shop", "red"));
}

#[test]
fn a_paused_proxy_obeys_the_first_rule_of_the_default_user() {
    a_paused_proxy_refuses(None, |_, operator| {
        check(operator, &[("ACL SETUSER default -set", "OK")]);
    });
}

#[test]
fn a_store_that_is_cut_off_from_the_meta_servers_refuses_a_replaced_token() {
    let name = "tenants::a_store_that_is_cut_off_from_the_meta_servers_refuses_a_replaced_token";
    if !sandbox::test(name) {
        return;
    }
    let mut cluster = Scenario::start(1, &PROXY);
    cluster.put_namespace(7, "shop", "blue").unwrap();
    let proxy = cluster.others(cluster.busiest().unwrap())[0];
    let mut client = log_in(&cluster, proxy, "blue");
    let metas = Vec::from_iter(cluster.running_metas().into_iter().map(Node::Meta));
    cluster.cut_off(&[Node::Store(proxy)], &metas, Direction::Both).unwrap();
    set_token(&cluster, 7, "shop", "red");
    let reply = ask(&mut client, "SET k old");
    assert!(reply == NOAUTH || reply.starts_with("-TRYAGAIN"), "{reply}");
    let mut client = log_in(&cluster, proxy, "red");
    until("the new token writes", || ask(&mut client, "SET k new") == "OK");
}

#[test]
fn without_the_meta_servers_a_store_learns_of_a_new_token_from_the_others() {
    let mut cluster = Scenario::start(1, &PROXY);
    cluster.put_namespace(7, "shop", "blue").unwrap();
    log_in(&cluster, 2, "blue");
    cluster.wait_for_heartbeat(2).unwrap();
    cluster.kill(2).unwrap();
    set_token(&cluster, 7, "shop", "red");
    log_in(&cluster, 0, "red");
    cluster.running_metas().into_iter().for_each(|meta| cluster.kill_meta(meta).unwrap());
    cluster.restart(2).unwrap();

    let mut old = connect(&cluster, 2);
    let is_accepted = ask(&mut old, "AUTH blue") == "OK";
    assert!(!is_accepted || ask(&mut old, "SET k old").starts_with('-'), "the old token writes");
    let mut new = log_in(&cluster, 2, "red");
    until("the new token writes", || ask(&mut new, "SET k new") == "OK");
}

#[test]
fn a_change_is_not_acknowledged_while_the_stores_without_it_could_serve() {
    let cluster = Scenario::with_meta(&[], &[]);
    cluster.put_namespace(7, "shop", "blue").unwrap();
    (1..3).for_each(|store| cluster.pause(store).unwrap());
    let failure = cluster.neoctl("namespace remove 7").unwrap_err().to_string();
    assert!(failure.contains("have not confirmed it"), "{failure}");
}

#[test]
fn a_blocked_client_ends_with_its_token() {
    let cluster = Scenario::start(1, &PROXY);
    cluster.put_namespace(7, "shop", "blue").unwrap();
    let mut client = log_in(&cluster, 0, "blue");
    client.send(&["BLPOP", "jobs", "0"]).unwrap();
    until("the client blocks", || cluster.says(0, "INFO clients", "blocked_clients:1"));
    set_token(&cluster, 7, "shop", "red");
    until("the wait ends", || cluster.says(0, "INFO clients", "blocked_clients:0"));
    assert_eq!(client.receive().map_or(NOAUTH.into(), |reply| show(&reply)), NOAUTH);
}

#[test]
fn reads_that_wait_together_do_not_pass_the_quota_of_bytes() {
    let cluster = Scenario::start(1, &PROXY);
    cluster.put_limited_namespace(7, "shop", "blue", &["--bytes-per-second=100000"]).unwrap();
    for store in 0..3 {
        let mut client = log_in(&cluster, store, "blue");
        let set = format!("SET big {}", "v".repeat(50_000));
        until("the value is stored", || ask(&mut client, &set) == "OK");
        client.send_lines(&["GET big"; 200]).unwrap();
        let replies = Vec::from_iter((0..200).map(|_| show(&client.receive().unwrap())));
        let refused = replies.iter().filter(|reply| reply.starts_with("-THROTTLED")).count();
        assert!(refused > 150, "store {store} refused {refused}");
    }
}
