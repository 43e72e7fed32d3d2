//! `backup follow` of a cluster, and `restore --to` into one.

use std::sync::Mutex;

use neokv_resp::client::Value;
use neokv_tests::client::Connection;
use neokv_tests::cluster::client::{Outcome, key_in};

use super::archive::{JOURNAL_ON, Place, Running, between, ids_of, outlive_a_deadline, source};
use super::cluster::{ONE_ENDPOINT, connect, on, restore_record};
use super::{digest, fails, fill, neoctl, run, say};
use crate::scenario::{Scenario, repeating};
use crate::support::{array, ask, check, text, until};

/// The elements of all these lists, sorted.
fn numbers(client: &mut Connection, keys: &[String]) -> Vec<u64> {
    let all = keys.iter().flat_map(|key| array(client, &format!("LRANGE {key} 0 -1")));
    let mut all: Vec<u64> = all.map(|it| text(&it).parse().unwrap()).collect();
    all.sort_unstable();
    all
}

#[test]
fn after_splits_a_killed_leader_and_flushall_every_acknowledged_write_comes_back_once() {
    let (place, mut cluster) = (Place::new(), Scenario::start(3, &ONE_ENDPOINT));
    say(&mut connect(&cluster), JOURNAL_ON);
    let keys = cluster.regions().unwrap().into_iter().map(|slots| key_in(slots).unwrap());
    let keys: Vec<String> = keys.chain((0..9).map(|it| format!("list-{it}"))).collect();
    let (mut writer, mut turns) = (cluster.client(), (0u64..).zip(keys.iter().cycle()));
    let acknowledged = Mutex::new(Vec::new());
    let write = || {
        let (number, key) = turns.next().unwrap();
        let outcome = writer.call(key, &["RPUSH", key, &number.to_string()]);
        let is_done = matches!(outcome, Outcome::Answered(Value::Integer(_)));
        acknowledged.lock().unwrap().extend(is_done.then_some(number));
    };
    let count = || acknowledged.lock().unwrap().len();
    let write_more = || {
        let goal = count() + 50;
        until("clients write", || count() > goal);
    };
    let (mut follower, mut under_load) = (None, 0);
    repeating(write, || {
        write_more();
        follower = Some(place.follow(&format!("--meta {}", cluster.meta_addresses())));
        cluster.put_namespace(7, "shop", "blue").unwrap();
        let mut shop = connect(&cluster);
        for line in ["AUTH blue", "RPUSH cart a", "SELECT 3", "RPUSH cart b c"] {
            say(&mut shop, line);
        }
        for (region, regions) in cluster.descriptors().unwrap().iter().zip([4, 5]) {
            let slot = Some(region.slots.start + 2000);
            until("the Region splits", || {
                let _refused_while_busy = cluster.meta().split(region.id, slot);
                cluster.descriptors().is_ok_and(|all| all.len() >= regions)
            });
            write_more();
        }
        let leader = cluster.busiest().unwrap();
        cluster.kill(leader).unwrap();
        write_more();
        cluster.restart(leader).unwrap();
        under_load = place.catch_up();
        write_more();
    });
    let mut client = connect(&cluster);
    let (expected, before) = (digest(&mut client), between());
    say(&mut client, "FLUSHALL");
    place.catch_up();
    follower.unwrap().stop();
    let flushes = ids_of(&mut client, "flush", before);
    assert!(run(&on(&cluster, "backup unfollow -w"))["until"]["ms"].as_u64() > Some(before));
    drop(cluster);

    let cluster = Scenario::start(2, &ONE_ENDPOINT);
    run(&on(&cluster, &format!("restore {} -w --timeout 30s --to {}", place.location, flushes[0])));
    let (mut client, acknowledged) = (connect(&cluster), acknowledged.into_inner().unwrap());
    assert_eq!(digest(&mut client), expected);
    let all = numbers(&mut client, &keys);
    assert!(all.is_sorted_by(|a, b| a < b) && acknowledged.iter().all(|it| all.contains(it)));
    check(&mut client, &[("AUTH blue", "OK"), ("DBSIZE", "1"), ("SELECT 3", "OK")]);
    assert_eq!(ask(&mut client, "LLEN cart"), "2");

    // A cut has no write without those that were acknowledged before it.
    let [at_cut, latest] = [format!("{under_load} --at-cut"), "latest".into()].map(|to| {
        let restored = place.restore(to);
        numbers(&mut restored.connect().unwrap(), &keys)
    });
    let earlier = acknowledged.iter().filter(|it| Some(*it) <= at_cut.last());
    assert!(earlier.clone().count() > 50 && earlier.clone().all(|it| at_cut.contains(it)));
    assert!(at_cut.len() < all.len() && latest.is_empty());
}

#[test]
fn a_restore_into_other_regions_resumes_in_every_phase() {
    let (place, (_server, mut client, dir)) = (Place::new(), source(&["--initial-regions=3"]));
    let push = |client: &mut Connection, prefix: &str| {
        let keys = (0..6000).map(|it| format!("{prefix}-{}", if it < 4000 { it % 100 } else { 0 }));
        keys.zip(0..).for_each(|(key, it)| client.queue(&["RPUSH", &key, &format!("{it}")]));
        client.flush().unwrap();
        (0..6000).for_each(|_| assert!(!client.receive().unwrap().is_error()));
    };
    fill(&mut client, 0);
    say(&mut client, JOURNAL_ON);
    // More keys in one slot than a flush deletes at a time.
    let pairs: String = (0..5000).map(|it| format!(" {{tag}}{it} v")).collect();
    say(&mut client, &format!("MSET{pairs}"));
    say(&mut client, "SELECT 3");
    outlive_a_deadline(&mut client, &format!("{dir} backup create {}", place.location));
    let (follower, began) = (place.follow(&dir), between());
    push(&mut client, "kept");
    say(&mut client, "SELECT 0");
    push(&mut client, "again");
    say(&mut client, "FLUSHDB");
    push(&mut client, "again");
    let expected = digest(&mut client);
    assert!(expected.contains_key(&(3, "extended".into())));
    check(&mut client, &[("SELECT 5", "OK"), ("JSON.SET document $ [1,2]", "OK")]);
    let to = place.catch_up();
    follower.stop();
    let flushes = ids_of(&mut client, "flush", began);
    // Refused, or noted if the Regions were slow.
    let line = format!("{dir}-new restore {} --dry-run --to {}", place.location, flushes[1]);
    assert!(String::from_utf8_lossy(&neoctl(&line).output().unwrap().stderr).contains(&flushes[0]));
    let alone = place.restore(to);
    assert_eq!(digest(&mut alone.connect().unwrap()), expected);

    let mut cluster = Scenario::start(2, &ONE_ENDPOINT);
    let restore = on(&cluster, &format!("restore {} -w --timeout 30s", place.location));
    let start = || Running::start(neoctl(&format!("{restore} --to {to}")));
    let is_in = |cluster: &Scenario, phase| {
        restore_record(cluster).is_some_and(|it| it.is_loading && it.backup.ends_with(phase))
    };
    let running = start();
    until("rows are loaded", || is_in(&cluster, ""));
    drop(running);
    fails(&format!("{restore} --to {began}"), 4, &format!("--to {to}-"));
    fails(&restore, 4, "resume with --backup");
    assert!(cluster.reply(0, "DBSIZE").starts_with("-LOADING"));

    // On a busy machine, the restore may finish before this thread looks again.
    let is_done = |cluster: &Scenario| restore_record(cluster).is_none();
    let running = start();
    until("changes are replayed", || is_in(&cluster, "+") || is_done(&cluster));
    let list = on(&cluster, "keys list --prefix neoctl:follow: --limit 1");
    let has_positions = || neoctl(&list).output().unwrap().status.success();
    until("some are applied", || has_positions() || is_done(&cluster));
    drop(running);
    let region = cluster.descriptors().unwrap().remove(0);
    until("a Region splits", || {
        let _refused_while_busy = cluster.meta().split(region.id, Some(region.slots.start + 999));
        cluster.descriptors().is_ok_and(|all| all.len() > 2)
    });
    let running = start();
    cluster.kill(1).unwrap();
    until("positions are deleted", || is_in(&cluster, "++") || is_done(&cluster));
    drop(running);
    cluster.restart(1).unwrap();
    assert!(is_done(&cluster) || start().0.wait().unwrap().success());
    let mut client = connect(&cluster);
    assert_eq!(digest(&mut client), expected);
    check(&mut client, &[("SELECT 5", "OK"), ("JSON.ARRLEN document", "2")]);
    cluster.compare_replicas().unwrap();
}

#[test]
fn a_replay_onto_an_empty_base_is_not_journaled_again() {
    let (place, (_server, mut client, dir)) = (Place::new(), source(&[]));
    say(&mut client, JOURNAL_ON);
    let follower = place.follow(&dir);
    say(&mut client, "SET replayed 1");
    follower.stop();
    let cluster = Scenario::start(1, &ONE_ENDPOINT);
    say(&mut connect(&cluster), JOURNAL_ON);
    run(&on(&cluster, &format!("restore {} -w --timeout 30s --to latest", place.location)));
    let mut client = connect(&cluster);
    assert_eq!(ask(&mut client, "EXISTS replayed"), "1");
    until("the journal starts again", || {
        say(&mut client, "SET later 1");
        let changes = ask(&mut client, "XREAD STREAMS __changes__ 0");
        assert!(!changes.contains("replayed"), "{changes}");
        changes.contains("later")
    });
}
