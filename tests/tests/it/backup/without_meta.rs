//! A backup while every meta server is down.

use super::cluster::{ONE_ENDPOINT, connect, on};
use super::{digest, fails, fill, insist, path, run, say};
use crate::scenario::Scenario;
use crate::support::{ask, until};

const LIBRARY: &str = "#!lua name=shop\nredis.register_function('seven', function() return 7 end)";

#[test]
fn the_stores_alone_give_a_backup_with_namespaces_users_and_libraries() {
    let folder = tempfile::tempdir().unwrap();
    let mut source = Scenario::with_meta(&["--initial-regions=3"], &ONE_ENDPOINT);
    let location = path(folder.path(), "backups");
    let known = source.meta().describe().unwrap();
    let address = |store| {
        let client = source.address(store).unwrap().to_string();
        let mut stores = known.stores.iter().filter_map(|it| it.store.as_ref());
        stores.find(|it| it.client_address == client).unwrap().store_address.clone()
    };
    let stores = [0, 1, 2].map(address);
    let mut client = connect(&source);
    fill(&mut client, 1);
    let create = on(&source, &format!("backup create {location} --max-pause 2s"));
    let answer = run(&format!("{create} --fallback-stores {} --timeout 30s", stores[0]));
    assert!(answer["backup"]["lacks"].is_null(), "the meta servers answer: {answer}");

    // Store 2 misses these changes, and comes back with old caches.
    source.kill(2).unwrap();
    source.put_namespace(7, "shop", "blue").unwrap();
    say(&mut client, "ACL SETUSER ada on >green ~* +get");
    insist(&mut client, &[b"FUNCTION", b"LOAD", b"REPLACE", LIBRARY.as_bytes()]);
    for store in [0, 1] {
        until("the store knows the token", || source.reply(store, "AUTH blue") == "OK");
    }
    let mut shop = connect(&source);
    say(&mut shop, "AUTH blue");
    say(&mut shop, "SET string blue");
    source.running_metas().into_iter().for_each(|meta| source.kill_meta(meta).unwrap());
    source.restart(2).unwrap();
    say(&mut client, "SET during-the-outage 1");
    let expected = digest(&mut client);

    fails(&format!("{create} --timeout 500ms"), 3, "--fallback-stores");
    fails(&format!("backup create {location} --fallback-stores {}", stores[0]), 2, "add --meta");
    let fall_back = |stores: &[String], timeout| {
        format!("{create} --fallback-stores {} --timeout {timeout}", stores.join(","))
    };
    run(&fall_back(&stores[2..], "10s"));
    // Without a quorum there is no backup, and the error names the store that is missing.
    [1, 2].into_iter().for_each(|store| source.kill(store).unwrap());
    fails(&fall_back(&stores, "500ms"), 6, &stores[2]);
    assert_eq!(run(&format!("backup list {location}")).to_string().matches("lacks").count(), 1);
    drop(source);

    let target = Scenario::start(1, &ONE_ENDPOINT);
    target.neoctl("meta settings --store-limit 9").unwrap();
    let restore = on(&target, &format!("restore {location} -w --timeout 30s"));
    fails(&restore, 0, "It was taken without meta servers");
    assert_eq!(target.meta().describe().unwrap().cluster.unwrap().store_limit, 9);
    assert_eq!(digest(&mut connect(&target)), expected);
    let mut client = connect(&target);
    until("the library is restored", || ask(&mut client, "FCALL seven 0") == "7");
    assert_eq!(ask(&mut client, "AUTH ada green"), "OK");
    assert!(ask(&mut client, "SET a b").starts_with("-NOPERM"));
    assert_eq!([ask(&mut client, "AUTH blue"), ask(&mut client, "DBSIZE")], ["OK", "1"]);
}
