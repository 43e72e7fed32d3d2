//! What the catalog guarantees for users and function libraries.

use neokv_tests::client::Connection;
use neokv_tests::cluster::PATIENCE;
use neokv_tests::process::Server;

use crate::backup::{path, run};
use crate::scenario::Scenario;
use crate::support::{array, ask, check, show, until};

const PROXY: [&str; 2] = ["--proxy", "--cluster-mode=no"];

const ADD_USER: &str = "ACL SETUSER ada on >secret +@all ~*";
const LOG_IN: &str = "AUTH ada secret";

fn load(name: &str, padding: usize) -> String {
    let code = format!("redis.register_function('{name}', function() return 7 end)");
    format!(r##"FUNCTION LOAD "#!lua name={name}\n{code} --{}""##, "-".repeat(padding))
}

fn connect(cluster: &Scenario, store: usize) -> Connection {
    Connection::open_at(cluster.address(store).unwrap(), PATIENCE).unwrap()
}

fn tenant(cluster: &Scenario, token: &str) -> Connection {
    let mut client = connect(cluster, 0);
    until("the token works", || ask(&mut client, &format!("AUTH {token}")) == "OK");
    client
}

#[test]
fn the_stores_of_a_cluster_share_one_catalog() {
    let cluster = Scenario::start(1, &PROXY);
    concurrent_changes_on_all_stores_lose_nothing(&cluster);
    a_namespace_has_a_share_and_takes_its_entries_with_it(&cluster);
}

fn concurrent_changes_on_all_stores_lose_nothing(cluster: &Scenario) {
    std::thread::scope(|scope| {
        for store in 0..3 {
            let (mut client, mut next) =
                (connect(cluster, store), connect(cluster, (store + 1) % 3));
            scope.spawn(move || {
                for name in (0..10).map(|number| format!("n{store}_{number}")) {
                    assert_eq!(ask(&mut client, &format!("ACL SETUSER shared ~{name}")), "OK");
                    assert_eq!(ask(&mut client, &load(&name, 0)), format!("\"{name}\""));
                    assert_eq!(ask(&mut next, &format!("FCALL {name} 0")), "7", "at once");
                }
            });
        }
    });
    for store in 0..3 {
        assert_eq!(cluster.reply(store, "ACL GETUSER shared").matches("~n").count(), 30);
        assert_eq!(array(&mut connect(cluster, store), "FUNCTION LIST").len(), 30);
    }
}

fn a_namespace_has_a_share_and_takes_its_entries_with_it(cluster: &Scenario) {
    cluster.put_namespace(7, "shop", "blue").unwrap();
    let mut shop = tenant(cluster, "blue");
    assert_eq!(ask(&mut shop, &load("first", 600_000)), "\"first\"");
    assert!(ask(&mut shop, &load("second", 600_000)).contains("may take at most 1 MiB"));
    assert_eq!(ask(&mut connect(cluster, 1), &load("second", 600_000)), "\"second\"");

    cluster.neoctl("namespace remove 7").unwrap();
    cluster.put_namespace(7, "other", "red").unwrap();
    assert_eq!(ask(&mut tenant(cluster, "red"), "FUNCTION LIST"), "[]");
    assert_eq!(cluster.reply(0, "FCALL second 0"), "7");
}

#[test]
fn users_outlast_the_meta_servers_while_a_majority_of_the_stores_runs() {
    let mut cluster = Scenario::start(1, &PROXY);
    check(&mut connect(&cluster, 0), &[(ADD_USER, "OK"), ("ACL SETUSER bob on >b +@all", "OK")]);
    cluster.kill(2).unwrap();
    check(&mut connect(&cluster, 0), &[("ACL DELUSER bob", "1")]);
    cluster.running_metas().into_iter().for_each(|meta| cluster.kill_meta(meta).unwrap());
    let refusal = cluster.reply(0, "ACL DELUSER ada");
    assert!(refusal.contains("nothing was changed") && refusal.contains("meta"), "{refusal}");

    // Store 2 has missed the deletion, and nobody can tell it so.
    (0..2).for_each(|store| cluster.kill(store).unwrap());
    cluster.restart(2).unwrap();
    for line in [LOG_IN, "AUTH bob b"] {
        assert!(cluster.reply(2, line).starts_with("-TRYAGAIN"), "{line}");
    }
    cluster.restart(1).unwrap();
    until("the stores confirm each other", || cluster.reply(2, LOG_IN) == "OK");
    assert!(cluster.reply(2, "AUTH bob b").starts_with("-WRONGPASS"));
}

#[test]
fn the_first_change_on_a_restarted_store_is_acknowledged() {
    let mut cluster = Scenario::with_meta(&[], &[]);
    (0..3).for_each(|store| cluster.kill(store).unwrap());
    // The first to start fails to reach the others.
    (0..3).for_each(|store| cluster.restart(store).unwrap());
    cluster.wait_until_whole().unwrap();
    cluster.wait_for_heartbeat(0).unwrap();
    check(&mut connect(&cluster, 0), &[("FT.CREATE books SCHEMA title TEXT", "OK")]);
}

#[test]
fn backups_carry_users_and_libraries_and_no_report_shows_a_hash() {
    let (folder, source) = (tempfile::tempdir().unwrap(), Scenario::start(1, &PROXY));
    let (location, dir) = (path(folder.path(), "backups"), path(folder.path(), "restored"));
    source.put_namespace(7, "shop", "blue").unwrap();
    check(&mut connect(&source, 0), &[(ADD_USER, "OK"), (&load("mine", 0), "\"mine\"")]);
    check(&mut tenant(&source, "blue"), &[(&load("theirs", 0), "\"theirs\"")]);
    let meta = |cluster: &Scenario| format!("--meta {} --timeout 30s", cluster.meta_addresses());
    let reports = [
        run(&format!("{} backup create {location} --max-pause 2s", meta(&source))),
        run(&format!("backup verify {location}")),
        run(&format!("{} region list", meta(&source))),
    ];
    let user = array(&mut connect(&source, 0), "ACL GETUSER ada");
    let hash = show(&user[3]).replace(['[', ']', '"'], "");
    let texts = reports.iter().map(ToString::to_string).chain(source.logs().map(|(_, log)| log));
    assert!(hash.len() == 64 && !texts.collect::<String>().contains(&hash));
    drop(source);

    let target = Scenario::start(1, &PROXY);
    run(&format!("{} restore {location} -w", meta(&target)));
    check(&mut connect(&target, 1), &[(LOG_IN, "OK"), ("FCALL mine 0", "7")]);
    check(&mut tenant(&target, "blue"), &[("FCALL theirs 0", "7")]);
    let trail = run(&format!("{} audit", meta(&target)));
    let actions = trail["rows"].as_array().unwrap().iter().map(|it| it["action"].as_str().unwrap());
    let actions = Vec::from_iter(actions).join(", ");
    assert!(actions.starts_with("namespace put, acl setuser, function load"), "{actions}");
    assert!(actions.contains("restore start") && actions.ends_with("restore finish"), "{actions}");
    run(&format!("--dir {dir} restore {location} -w"));
    let alone = Server::neokv_in(dir.as_ref(), &[]).unwrap();
    check(&mut alone.connect().unwrap(), &[(LOG_IN, "OK"), ("FCALL mine 0", "7")]);
}
