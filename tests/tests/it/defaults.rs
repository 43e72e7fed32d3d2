//! Every feature once with no option changed. Most other tests turn off fsync, shorten a timer or
//! choose their Regions, which can hide a fault that every user would meet.

use neokv_resp::inline::split_args;
use neokv_tests::client::Connection;
use neokv_tests::cluster::{Cluster, Node, Options, PATIENCE};
use neokv_tests::migration::Tool;
use neokv_tests::process::{Server, built_binary};

use crate::audit::neoctl;
use crate::backup::{path, run};
use crate::support::{ask, certificates, check, info, number, show, until};

/// Writes of every kind, each of which may take effect twice.
const WRITES: &[&str] = &[
    "FT.CREATE books PREFIX 1 book: SCHEMA genre TAG",
    "FUNCTION LOAD REPLACE \"#!lua name=shop\\n\
     redis.register_function('f', function() return 7 end)\"",
    "ACL SETUSER ada on >sesame ~* +get",
    "SET text hello EX 99999",
    "HSET book:1 genre poetry",
    "HEXPIREAT book:1 4102444800 FIELDS 1 genre",
    "SADD set a",
    "ZADD zset 1 a",
    "PFADD sketch a",
    "JSON.SET document $ [1]",
    "XGROUP CREATE stream readers $ MKSTREAM",
    "EVAL \"return redis.call('set', KEYS[1], 1)\" 1 scripted",
];

const READS: &[(&str, &str)] = &[
    ("GET text", "\"hello\""),
    ("HEXPIRETIME book:1 FIELDS 1 genre", "[4102444800]"),
    ("SMEMBERS set", "[\"a\"]"),
    ("ZRANK zset a", "0"),
    ("PFCOUNT sketch", "1"),
    ("JSON.GET document", "\"[1]\""),
    ("XPENDING stream readers - + 1", "[]"),
    ("GET scripted", "\"1\""),
    ("FCALL f 1 text", "7"),
    ("ACL DRYRUN ada GET text", "OK"),
    ("FT.SEARCH books @genre:{poetry} NOCONTENT", "[1 \"book:1\"]"),
];

/// Waits for the answer to each of [`READS`]: an index is built in the background.
fn check_reads(mut ask: impl FnMut(&str) -> String) {
    for (line, expected) in READS {
        until(line, || ask(line) == *expected);
    }
}

fn check_server(server: &Server) {
    let client = &mut server.connect().unwrap();
    check_reads(|line| ask(client, line));
}

fn filled_server() -> Server {
    let server = Server::neokv(&[]).unwrap();
    let client = &mut server.connect().unwrap();
    for line in WRITES {
        let reply = ask(client, line);
        assert!(!reply.starts_with('-'), "{line}: {reply}");
    }
    server
}

#[test]
fn a_server_keeps_everything_through_a_kill_and_a_backup() {
    let mut server = filled_server();
    server.kill().unwrap();
    server.restart().unwrap();
    check_server(&server);
    let folder = tempfile::tempdir().unwrap();
    let [backups, restored] = ["backups", "restored"].map(|name| path(folder.path(), name));
    run(&format!("--dir {} verify", server.data().display()));
    run(&format!("--dir {} backup create {backups}", server.data().display()));
    run(&format!("--dir {restored} restore {backups} -w"));
    check_server(&Server::neokv_in(restored.as_ref(), &[]).unwrap());
}

#[test]
fn a_server_is_restored_to_a_point_in_time() {
    let server = filled_server();
    let client = &mut server.connect().unwrap();
    check(client, &[("CONFIG SET journal-retention 1d", "OK")]);
    let folder = tempfile::tempdir().unwrap();
    let [backups, restored] = ["backups", "restored"].map(|name| path(folder.path(), name));
    let neoctl = |line: String| {
        let mut command = std::process::Command::new(built_binary("neoctl").unwrap());
        command.args(line.split(' '));
        command
    };
    let dir = server.data().display();
    run(&format!("--dir {dir} backup create {backups}"));
    let _archiver = Tool::start(&mut neoctl(format!("--dir {dir} backup follow {backups}")));
    check(client, &[("SET late 1", "OK"), ("FLUSHDB", "OK"), ("SET later 1", "OK")]);
    assert!(ask(client, "XREAD STREAMS __changes__ 0").contains("late"));
    let found = run(&format!("--dir {dir} changes --op flush"));
    let id = found["changes"][0]["id"].as_str().unwrap_or_else(|| panic!("{found}"));
    let mut restore = neoctl(format!("--dir {restored} restore {backups} --to {id} -w"));
    until("the archive", || restore.output().unwrap().status.success());
    let restored = Server::neokv_in(restored.as_ref(), &[]).unwrap();
    check(&mut restored.connect().unwrap(), &[("MGET text late later", r#"["hello" "1" nil]"#)]);
}

#[test]
fn a_server_wakes_its_clients_and_frees_expired_keys() {
    let server = Server::neokv(&[]).unwrap();
    let [mut client, mut waiter, mut subscriber] = [(); 3].map(|()| server.connect().unwrap());
    let received = |connection: &mut Connection| show(&connection.receive().unwrap());
    waiter.send_lines(&["BLPOP queue 0"]).unwrap();
    until("the waiter", || info(&mut client, "clients", "blocked_clients") == 1);
    check(&mut client, &[("MULTI", "OK"), ("RPUSH queue job", "QUEUED"), ("EXEC", "[1]")]);
    assert_eq!(received(&mut waiter), r#"["queue" "job"]"#);

    ask(&mut subscriber, "SUBSCRIBE __keyevent@0__:expired");
    check(&mut client, &[("CONFIG SET notify-keyspace-events Ex", "OK"), ("SET k v PX 1", "OK")]);
    assert_eq!(received(&mut subscriber), r#"["message" "__keyevent@0__:expired" "k"]"#);
    assert_eq!(number(&mut client, "DBSIZE"), 0);
}

#[test]
fn a_cluster_keeps_everything_through_a_failover_and_a_backup() {
    let mut cluster = Cluster::start(Options::default()).unwrap();
    cluster.wait_until_whole().unwrap();
    let call = |cluster: &Cluster, line: &str| {
        let words = split_args(line.as_bytes()).unwrap();
        let words: Vec<&str> = words.iter().map(|word| str::from_utf8(word).unwrap()).collect();
        cluster.client().insist(&words).map_or_else(|error| format!("-{error}"), |it| show(&it))
    };
    for line in WRITES {
        call(&cluster, line);
    }
    check_reads(|line| call(&cluster, line));
    cluster.kill(cluster.busiest().unwrap()).unwrap();
    check_reads(|line| call(&cluster, line));
    let folder = tempfile::tempdir().unwrap();
    let [backups, restored] = ["backups", "restored"].map(|name| path(folder.path(), name));
    until("a backup", || cluster.neoctl(&format!("backup create {backups}")).is_ok());
    run(&format!("--dir {restored} restore {backups} -w"));
    check_server(&Server::neokv_in(restored.as_ref(), &[]).unwrap());
}

#[test]
fn a_store_of_the_default_cluster_that_leads_nothing_is_a_replica() {
    let cluster = Cluster::start(Options::default()).unwrap();
    cluster.wait_until_whole().unwrap();
    cluster.client().insist(&["HSET", "book:1", "genre", "poetry"]).unwrap();
    let leads_nothing = |store: &usize| cluster.led_by(*store).unwrap().is_empty();
    let follower = cluster.running().into_iter().find(leads_nothing).unwrap();
    let mut client = Connection::open(cluster.address(follower).unwrap().port()).unwrap();
    check(
        &mut client,
        &[
            ("FT.CREATE books PREFIX 1 book: SCHEMA genre TAG", "OK"),
            ("FLUSHALL", "-READONLY You can't write against a read only replica."),
            ("FT._LIST", r#"["books"]"#),
            ("DBSIZE", "1"),
            ("KEYS *", r#"["book:1"]"#),
            ("SCAN 0", r#"["0" ["book:1"]]"#),
            ("RANDOMKEY", r#""book:1""#),
        ],
    );
}

#[test]
fn keys_from_the_directory_of_a_follower_of_a_cluster_are_marked() {
    let mut cluster = Cluster::start(Options::default()).unwrap();
    cluster.wait_until_whole().unwrap();
    cluster.client().insist(&["SET", "k", "old"]).unwrap();
    let leads_nothing = |store: &usize| cluster.led_by(*store).unwrap().is_empty();
    let follower = cluster.running().into_iter().find(leads_nothing).unwrap();
    let [on_leader, on_follower] = [cluster.busiest().unwrap(), follower].map(|store| {
        let dir = cluster.server(store).unwrap().data().display().to_string();
        move |words: &str| neoctl(&format!("--dir {dir} {words}"))
    });
    until("the leader's answer", || on_leader("get k").0 == 0);
    until("the follower's copy", || on_follower("get k").1.contains("old"));
    assert_eq!(on_follower("get k").0, 5);
    cluster.stop(Node::Store(follower)).unwrap();
    cluster.client().insist(&["SET", "k", "new"]).unwrap();
    for words in ["get k", "keys list"] {
        let (exit, said) = on_follower(words);
        assert!(exit == 5 && said.contains("keys may be out of date"), "{exit}: {said}");
    }
    assert_eq!(on_follower("--offline get k").0, 0);
}

#[test]
fn members_with_rare_names_are_drawn_no_more_often_than_others() {
    let server = Server::neokv(&[]).unwrap();
    let mut client = server.connect().unwrap();
    let mut random = fastrand::Rng::with_seed(1);
    let common = (0..19_000).map(|number| format!("user:{number}"));
    let rare = (0..1000).map(|_| format!("{:032x}", random.u128(..)));
    let members = Vec::from_iter(common.chain(rare));
    check(&mut client, &[(&format!("SADD s {}", members.join(" ")), "20000")]);
    let draws = (0..2000).map(|_| ask(&mut client, "SRANDMEMBER s"));
    let wins = draws.filter(|member| !member.contains("user:")).count();
    // A fair draw gives 100, with a standard deviation of 10.
    assert!((40..=160).contains(&wins), "{wins}");
}

/// A cluster whose stores have only the options that turn a feature on.
fn cluster_with(store_arguments: &[&str]) -> Cluster {
    let store_arguments = store_arguments.iter().map(ToString::to_string).collect();
    let cluster = Cluster::start(Options { store_arguments, ..Options::default() }).unwrap();
    cluster.wait_until_whole().unwrap();
    cluster
}

fn connect(cluster: &Cluster, store: usize) -> Connection {
    Connection::open_at(cluster.address(store).unwrap(), PATIENCE).unwrap()
}

#[test]
fn a_cluster_of_proxies_serves_everything_through_a_failover_and_names_its_master() {
    let mut cluster = cluster_with(&["--proxy", "--cluster-mode=no"]);
    let leader = cluster.busiest().unwrap();
    let client = &mut connect(&cluster, (leader + 1) % 3);
    for line in WRITES {
        let reply = ask(client, line);
        assert!(!reply.starts_with('-'), "{line}: {reply}");
    }
    let names_the_leader = |cluster: &Cluster, client: &mut Connection| {
        let port = cluster.address(cluster.busiest().unwrap()).unwrap().port();
        ask(client, "SENTINEL get-master-addr-by-name mymaster").contains(&format!("\"{port}\""))
    };
    until("Sentinel names the leader", || names_the_leader(&cluster, client));
    cluster.kill(leader).unwrap();
    check_reads(|line| ask(client, line));
    until("Sentinel names the new leader", || names_the_leader(&cluster, client));
}

#[test]
fn a_cluster_keeps_its_tenants_apart() {
    let cluster = cluster_with(&[]);
    cluster.put_namespace(7, "shop", "blue").unwrap();
    let mut shop = connect(&cluster, cluster.busiest().unwrap());
    check(&mut shop, &[("AUTH blue", "OK"), ("SET card secret", "OK"), ("DBSIZE", "1")]);
    let mut other = connect(&cluster, cluster.busiest().unwrap());
    check(&mut other, &[("GET card", "nil"), ("FLUSHALL", "OK")]);
    check(&mut shop, &[("GET card", "\"secret\"")]);
}

#[test]
fn a_server_serves_redis_cli_over_tls() {
    let folder = tempfile::tempdir().unwrap();
    let files = certificates(folder.path(), None);
    let [ca, cert, key] = [&files.authority, &files.certificate, &files.key].map(|it| it.display());
    let tls = format!("--redis-tls-port=0 --redis-tls-cert={cert} --redis-tls-key={key}");
    let server = Server::neokv(&Vec::from_iter(tls.split(' '))).unwrap();
    let client = &mut server.connect().unwrap();
    let port = server.tls_port().unwrap();
    let mut cli = std::process::Command::new("redis-cli");
    let words = format!("-e -h 127.0.0.1 -p {port} --tls --cacert {ca} SET greeting hello");
    let output = cli.args(words.split(' ')).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    check(client, &[("GET greeting", "\"hello\"")]);
}

/// It writes over a gibibyte, so only `make test-long` runs it.
mod real_timers {
    use super::*;

    #[test]
    fn a_cluster_splits_as_it_grows() {
        const KEYS: usize = 1400;
        let cluster = cluster_with(&[]);
        let mut client = cluster.client();
        let mut random = fastrand::Rng::with_seed(1);
        let value: String = (0..1_000_000).map(|_| random.alphanumeric()).collect();
        for key in 0..KEYS {
            client.insist(&["SET", &format!("key{key}"), &value]).unwrap();
        }
        cluster.wait_until("a split", || Ok(cluster.regions()?.len() > 1)).unwrap();
        for key in 0..KEYS {
            let length = client.insist(&["STRLEN", &format!("key{key}")]).unwrap();
            assert_eq!(show(&length), "1000000");
        }
    }
}
