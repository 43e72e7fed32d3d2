//! One cluster of real processes, and what people do with it: they read from replicas, add a store,
//! make a namespace, empty a store, lose another one. All of it is one story, because each start of
//! a cluster takes seconds.
//!
//! The scheduler gives a replica to any empty store that serves. So a step that needs to know where
//! the replicas are runs with three serving stores.
//!
//! A second, short test takes a cluster through a split and a failover under writes.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::process::Command;
use std::sync::Mutex;

use neokv_encoding::family::Family;
use neokv_encoding::key::{self, RaftStateKind};
use neokv_encoding::region::Descriptor;
use neokv_encoding::slot::slot_of;
use neokv_engine::{Durability, Engine};
use neokv_resp::client::Value;
use neokv_tests::client::Connection;
use neokv_tests::cluster::client::Outcome;
use neokv_tests::cluster::{Cluster, Options};
use neokv_tests::process::built_binary;
use redis::{Commands, RedisResult};

use crate::clients::assert_success;
use crate::scenario::{Scenario, repeating};
use crate::support::{self, until};

/// Keys of the default namespace.
const KEYS: usize = 60;

/// What clients of the namespace give.
const TOKEN: &str = "blue";

#[test]
fn a_cluster_serves_while_stores_come_and_go() {
    let arguments = ["--initial-regions=2", "--disconnected-after=2", "--down-after=5"];
    let meta_arguments = arguments.map(str::to_owned).into();
    let mut cluster = Cluster::start(Options { meta_arguments, ..Options::default() }).unwrap();
    replicas_answer_reads(&cluster);
    has_links(&cluster, 2, &[0, 1]);
    // Drained, it has no replica and still serves every key.
    let proxy = cluster.add_store(&["--proxy"]).unwrap();
    drain(&cluster, proxy);
    write_keys(&cluster, proxy).unwrap();
    namespaces_are_apart(&cluster, proxy);
    stores_know_their_keys(&cluster, proxy);

    serve(&cluster, proxy);
    drain(&cluster, 0);
    serve(&cluster, 0);
    stores_know_their_keys(&cluster, proxy);
    lose_a_store(&mut cluster, 1);
    stores_know_their_keys(&cluster, proxy);
    has_links(&cluster, 2, &[0, proxy]);
    for replicas in [1, 3] {
        change_replicas(&cluster, replicas);
        stores_know_their_keys(&cluster, proxy);
    }
    damage_a_replica(&mut cluster, 2);
    move_a_store(&mut cluster, 2);
    stores_know_their_keys(&cluster, proxy);
    assert_eq!(cluster.compare_replicas().unwrap(), 2);
}

#[test]
fn acknowledged_writes_survive_a_split_and_a_failover() {
    // Their slots are 3300 and 15495, one on each side of the split.
    const LISTS: [&str; 2] = ["b", "a"];
    let mut cluster = Scenario::start(1, &[]);
    let (mut writer, mut number) = (cluster.client(), 0u64);
    let acknowledged = LISTS.map(|_| Mutex::new(Vec::<u64>::new()));
    let write = || {
        for (key, numbers) in LISTS.into_iter().zip(&acknowledged) {
            number += 1;
            match writer.call(key, &["RPUSH", key, &number.to_string()]) {
                Outcome::Answered(Value::Integer(_)) => numbers.lock().unwrap().push(number),
                Outcome::Answered(other) => panic!("{key}: {other:?}"),
                Outcome::NotDone(_) | Outcome::Unknown(_) => {}
            }
        }
    };
    let both_lists_grow = || {
        for numbers in &acknowledged {
            let goal = numbers.lock().unwrap().len() + 20;
            until("writes are acknowledged", || numbers.lock().unwrap().len() >= goal);
        }
    };
    repeating(write, || {
        both_lists_grow();
        let region = cluster.descriptors().unwrap()[0].id;
        until("the Region splits", || {
            let _refused_while_busy = cluster.meta().split(region, Some(8192));
            cluster.descriptors().is_ok_and(|all| all.len() == 2)
        });
        both_lists_grow();
        let leader = cluster.busiest().unwrap();
        cluster.kill(leader).unwrap();
        both_lists_grow();
        cluster.restart(leader).unwrap();
        both_lists_grow();
    });
    for (key, numbers) in LISTS.into_iter().zip(acknowledged) {
        let reply = cluster.client().insist(&["LRANGE", key, "0", "-1"]).unwrap();
        let Value::Array(list) = &reply else { panic!("{key}: {reply:?}") };
        let mut found: Vec<u64> =
            list.iter().map(|it| support::text(it).parse().unwrap()).collect();
        assert_eq!(BTreeSet::from_iter(&found).len(), found.len(), "{key} has a write twice");
        // A write without an answer may be anywhere, or missing.
        let numbers = numbers.into_inner().unwrap();
        found.retain(|it| numbers.binary_search(it).is_ok());
        assert_eq!(found, numbers, "{key}");
    }
    cluster.wait_until_whole().unwrap();
    cluster.compare_replicas().unwrap();
}

fn connect(cluster: &Cluster, store: usize) -> Connection {
    cluster.server(store).unwrap().connect().unwrap()
}

/// Asks until a store can answer: the leader of a Region may change at any time.
fn ask(connection: &mut Connection, line: &str) -> String {
    let mut reply = String::new();
    until(line, || {
        reply = support::ask(connection, line);
        !reply.starts_with("-TRYAGAIN") && !reply.starts_with("-CLUSTERDOWN")
    });
    reply
}

/// After READONLY every replica answers, and knows all that was acknowledged.
fn replicas_answer_reads(cluster: &Cluster) {
    let mut writer = cluster.client();
    let stores = cluster.running().into_iter();
    let mut readers: Vec<Connection> = stores.map(|store| connect(cluster, store)).collect();
    readers.iter_mut().for_each(|reader| assert_eq!(ask(reader, "READONLY"), "OK"));
    for number in 0..100 {
        let written = writer.call("n", &["SET", "n", &number.to_string()]);
        assert_eq!(written, Outcome::Answered(Value::Simple("OK".into())));
        let expected = format!("\"{number}\"");
        readers.iter_mut().for_each(|reader| assert_eq!(ask(reader, "GET n"), expected));
    }
    readers.iter_mut().for_each(|reader| assert_eq!(ask(reader, "READWRITE"), "OK"));
    until("all but the leader send their clients to it", || {
        let replies = readers.iter_mut().map(|reader| ask(reader, "GET n"));
        replies.filter(|reply| reply.starts_with("-MOVED ")).count() == 2
    });
    writer.call("n", &["DEL", "n"]);
}

/// A client that knows of no cluster.
fn client(cluster: &Cluster, store: usize) -> RedisResult<redis::Connection> {
    let address = cluster.address(store)?;
    redis::Client::open(format!("redis://{address}/"))?.get_connection()
}

fn write_keys(cluster: &Cluster, proxy: usize) -> RedisResult<()> {
    let mut client = client(cluster, proxy)?;
    for number in 0..KEYS {
        let () = client.set(format!("key-{number}"), number)?;
        assert_eq!(client.get::<_, usize>(format!("key-{number}"))?, number);
    }
    Ok(())
}

/// DBSIZE and SCAN cover the whole keyspace on the proxy. On another store they cover the slots
/// that it leads, or all if it only follows. SCAN also covers those that it has just lost.
fn stores_know_their_keys(cluster: &Cluster, proxy: usize) {
    for store in cluster.running() {
        until("the store counts and scans its keys", || {
            let led = own_slots(cluster, store);
            let has_all =
                store == proxy || ask(&mut connect(cluster, store), "ROLE").contains("slave");
            let is_led = |key: &String| led.iter().any(|it| it.contains(&slot_of(key.as_bytes())));
            let keys = (0..KEYS).map(|number| format!("key-{number}"));
            let expected: BTreeSet<_> = keys.filter(|key| has_all || is_led(key)).collect();
            let mut client = client(cluster, store).unwrap();
            let found: RedisResult<BTreeSet<String>> = client.scan().and_then(Iterator::collect);
            let mut connection = connect(cluster, store);
            let counted = format!("db0:keys={},", expected.len());
            ask(&mut connection, "DBSIZE") == expected.len().to_string()
                && (expected.is_empty() || ask(&mut connection, "INFO").contains(&counted))
                && found.is_ok_and(|found| found.is_superset(&expected))
        });
    }
}

/// The slots that a store tells clients it is the master of.
fn own_slots(cluster: &Cluster, store: usize) -> Vec<RangeInclusive<u16>> {
    let nodes = cluster.ask(store, "CLUSTER NODES").unwrap();
    let line = nodes.as_text().unwrap().lines().find(|line| line.contains("myself")).unwrap();
    let range = |text: &str| -> RangeInclusive<u16> {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        first.parse().unwrap()..=last.parse().unwrap()
    };
    line.split(' ').skip(8).map(range).collect()
}

/// Runs `neoctl` with these words.
fn neoctl(cluster: &Cluster, words: &str) {
    let mut command = Command::new(built_binary("neoctl").unwrap());
    command.args(["--write", "--yes", "--meta", &cluster.meta_addresses()]).args(words.split(' '));
    assert_success(&command.env("NEOKV_TOKEN", TOKEN).output().unwrap());
}

/// A namespace that was made with `neoctl` is on every store, and neither sees the other's keys.
fn namespaces_are_apart(cluster: &Cluster, proxy: usize) {
    neoctl(cluster, "namespace put 7 --name shop");
    let mut shop = connect(cluster, proxy);
    let mut elsewhere = connect(cluster, 0);
    for client in [&mut shop, &mut elsewhere] {
        until("the store knows the namespace", || {
            support::ask(client, &format!("AUTH {TOKEN}")) == "OK"
        });
    }
    assert_eq!(ask(&mut shop, "GET key-1"), "nil");
    assert_eq!(ask(&mut shop, "SET key-1 blue"), "OK");
    assert_eq!(ask(&mut elsewhere, "READONLY"), "OK");
    assert_eq!(ask(&mut elsewhere, "GET key-1"), "\"blue\"");
    assert_eq!(ask(&mut shop, "DBSIZE"), "1");
    assert_eq!(ask(&mut connect(cluster, proxy), "GET key-1"), "\"1\"");
    // It empties all Regions of this namespace alone.
    assert_eq!(ask(&mut shop, "SET key-2 blue"), "OK");
    assert_eq!(ask(&mut shop, "FLUSHALL"), "OK");
    assert_eq!(ask(&mut shop, "DBSIZE"), "0");
}

/// Moves all replicas off a store.
fn drain(cluster: &Cluster, store: usize) {
    neoctl(cluster, &format!("store drain {}", cluster.id(store).unwrap()));
    has_no_replicas(cluster, store);
}

/// Lets a drained store take replicas again.
fn serve(cluster: &Cluster, store: usize) {
    neoctl(cluster, &format!("store serve {}", cluster.id(store).unwrap()));
}

/// A store never comes back: others take its replicas, and it is removed.
fn lose_a_store(cluster: &mut Cluster, store: usize) {
    let id = cluster.id(store).unwrap();
    cluster.kill(store).unwrap();
    has_no_replicas(cluster, store);
    neoctl(cluster, &format!("store drain {id}"));
    neoctl(cluster, &format!("store remove {id}"));
}

/// Waits until no replica is on a store, and every Region has all that it shall have.
fn has_no_replicas(cluster: &Cluster, store: usize) {
    let address = cluster.address(store).unwrap().to_string();
    let is_empty = || Ok(cluster.meta().store(&address)?.replicas == 0);
    cluster.wait_until("the store has no replicas", is_empty).unwrap();
    cluster.wait_until_whole().unwrap();
}

/// Waits until CLUSTER LINKS of a store names these others, each in both directions, and no more.
fn has_links(cluster: &Cluster, store: usize, others: &[usize]) {
    let text = |value: &Value| value.as_text().unwrap().to_owned();
    let names = others.iter().map(|other| text(&cluster.ask(*other, "CLUSTER MYID").unwrap()));
    let expected: Vec<String> =
        names.flat_map(|name| [format!("to {name}"), format!("from {name}")]).collect();
    until("the store has its links", || {
        let Ok(Value::Array(links)) = cluster.ask(store, "CLUSTER LINKS") else { return false };
        let found = links.iter().map(|link| match link {
            Value::Array(fields) => format!("{} {}", text(&fields[1]), text(&fields[3])),
            other => panic!("{other:?}"),
        });
        found.eq(expected.iter().cloned())
    });
}

/// Both Regions get so many replicas.
fn change_replicas(cluster: &Cluster, replicas: u64) {
    neoctl(cluster, &format!("meta settings --replicas {replicas}"));
    let has_them = || {
        let stores = cluster.meta().describe()?.stores;
        Ok(stores.iter().map(|store| store.replicas).sum::<u64>() == 2 * replicas)
    };
    cluster.wait_until("the Regions have their replicas", has_them).unwrap();
    cluster.wait_until_whole().unwrap();
}

/// A replica that cannot start is made anew, on the same store because there is no other.
fn damage_a_replica(cluster: &mut Cluster, store: usize) {
    let id = cluster.id(store).unwrap();
    let replica = |cluster: &Cluster| {
        let described = cluster.meta().describe().unwrap();
        let region = Descriptor::decode(&described.regions[0].descriptor).unwrap();
        region.peers.iter().find(|peer| peer.store == id).map(|peer| (region.id, peer.id))
    };
    let (region, damaged) = replica(cluster).unwrap();
    cluster.kill(store).unwrap();
    let engine = Engine::open(cluster.server(store).unwrap().data(), &Default::default()).unwrap();
    let mut batch = engine.log_batch();
    batch.put(Family::RaftState, key::raft_state(region, RaftStateKind::Vote), b"no vote");
    engine.write_log(batch, Durability::Synced).unwrap();
    drop(engine);
    cluster.restart(store).unwrap();
    let is_new = || Ok(replica(cluster).is_some_and(|(_, peer)| peer != damaged));
    cluster.wait_until("the store has another replica", is_new).unwrap();
    cluster.wait_until_whole().unwrap();
}

/// A store comes back at another address, which is not the one that it listens on. It keeps its
/// name, and clients are sent to what it advertises.
fn move_a_store(cluster: &mut Cluster, store: usize) {
    let name = cluster.ask(store, "CLUSTER MYID").unwrap();
    cluster.move_store(store, "localhost").unwrap();
    let address = format!("localhost:{}", cluster.address(store).unwrap().port());
    let node = format!("{} {address}@", name.as_text().unwrap());
    until("the others know the address", || cluster.says(0, "CLUSTER NODES", &node));
    for other in cluster.running().into_iter().filter(|other| *other != store) {
        neoctl(cluster, &format!("store evict {}", cluster.id(other).unwrap()));
    }
    let moved = format!("-MOVED 15495 {address}");
    until("it leads", || ask(&mut connect(cluster, 0), "GET a") == moved);
    cluster.wait_until_whole().unwrap();
}
