//! Stock cluster clients, unmodified, while leaders move and a store is killed: no wrong reply, no
//! lost write, and nobody is stuck afterwards.
//!
//! All of them do the same rounds: `clients/round.json` has the commands with their replies, first
//! those that write, then those that look. A reply of `null` may be anything, because clients send
//! a command again whose connection broke.

use std::panic::AssertUnwindSafe;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use neokv_tests::cluster::Cluster;
use neokv_tests::cluster::meta::Wish;
use serde_json::Value as Json;

use crate::clients::{assert_success, installed, source};
use crate::elastic::reshape;
use crate::scenario::Scenario;

/// How long the clients work between two events.
const A_WHILE: Duration = Duration::from_secs(2);

/// What sends a command, and gives its reply as text, a line for each element.
type Send<'a> = dyn FnMut(&[String]) -> Result<String, String> + 'a;

/// Does the steps of a table with this key in place of `K`. An error of the client is no fault, a
/// wrong reply is.
fn carry_out(send: &mut Send<'_>, steps: &Json, key: &str) -> Result<(), String> {
    for step in steps.as_array().unwrap() {
        let words = step[0].as_array().unwrap().iter().map(|word| word.as_str().unwrap());
        let words: Vec<String> = words.map(|it| it.replace("K}", &format!("{key}}}"))).collect();
        let reply = send(&words)?;
        let text = |json: &Json| json.as_str().map_or_else(|| json.to_string(), str::to_owned);
        let expected = match &step[1] {
            Json::Null => continue,
            Json::Array(elements) => elements.iter().map(text).collect::<Vec<_>>().join("\n"),
            other => text(other),
        };
        assert_eq!(reply, expected, "{words:?}");
    }
    Ok(())
}

/// Does rounds until it is calm, then one more without any error, and looks at all of them.
/// Returns how many rounds met an error.
fn work(name: &str, send: &mut Send<'_>, is_calm: &AtomicBool) -> usize {
    let table = std::fs::read_to_string(source("round.json")).unwrap();
    let table: Json = serde_json::from_str(&table).unwrap();
    let (mut whole, mut number) = (Vec::new(), 0);
    while !is_calm.load(Ordering::SeqCst) {
        number += 1;
        let key = format!("{name}-{number}");
        if carry_out(send, &table["write"], &key).is_ok() {
            whole.push(key);
        }
    }
    let disturbed = number - whole.len();
    let last = format!("{name}-last");
    carry_out(send, &table["write"], &last).unwrap();
    whole.iter().chain([&last]).for_each(|key| carry_out(send, &table["look"], key).unwrap());
    eprintln!("{name}: {} rounds, {disturbed} disturbed", whole.len());
    disturbed
}

/// `redis-cli -c`, one command after the other; the next one asks another store.
fn redis_cli(cluster: &[String], is_calm: &AtomicBool) -> usize {
    let mut stores = cluster.iter().cycle();
    let mut send = |words: &[String]| {
        let (host, port) = stores.next().unwrap().rsplit_once(':').unwrap();
        let mut command = Command::new("redis-cli");
        let output = command.args(["-c", "-e", "-h", host, "-p", port]).args(words).output();
        let output = output.expect("redis-cli: run `make setup`");
        let reply = String::from_utf8(output.stdout).unwrap().trim_end().to_owned();
        if output.status.success() { Ok(reply) } else { Err(reply) }
    };
    work("cli", &mut send, is_calm)
}

fn redis_rs(cluster: &[String], is_calm: &AtomicBool) -> usize {
    let urls: Vec<String> = cluster.iter().map(|store| format!("redis://{store}/")).collect();
    let client = redis::cluster::ClusterClientBuilder::new(urls).max_retry_wait(500);
    let mut connection = client.build().unwrap().get_connection().unwrap();
    let mut send = |words: &[String]| {
        let (name, rest) = words.split_first().unwrap();
        let reply = redis::cmd(name).arg(rest).query::<redis::Value>(&mut connection);
        reply.map(|reply| text(&reply)).map_err(|error| error.to_string())
    };
    work("rs", &mut send, is_calm)
}

fn text(reply: &redis::Value) -> String {
    match reply {
        redis::Value::Okay => "OK".into(),
        redis::Value::Int(number) => number.to_string(),
        redis::Value::SimpleString(text) => text.clone(),
        redis::Value::BulkString(bytes) => String::from_utf8(bytes.clone()).unwrap(),
        redis::Value::Array(elements) => elements.iter().map(text).collect::<Vec<_>>().join("\n"),
        other => format!("{other:?}"),
    }
}

/// A client of another language. It works until its standard input is closed.
fn start(program: PathBuf, script: PathBuf, store: &str) -> Child {
    let mut command = Command::new(program);
    command.arg(script).arg(store).arg(source("round.json"));
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command.spawn().unwrap()
}

#[test]
fn stock_clients_follow_a_cluster_whose_leaders_move() {
    under_stock_clients(move_leaders);
}

#[test]
fn stock_clients_are_not_disturbed_by_splits_and_merges() {
    let disturbed = under_stock_clients(|cluster| {
        std::thread::sleep(A_WHILE);
        [true, true, false, true, false, false].into_iter().for_each(|it| reshape(cluster, it));
        Ok(())
    });
    assert_eq!(disturbed, 0);
}

/// Lets every client work while something happens. Returns how many saw an error.
fn under_stock_clients(during: fn(&mut Cluster) -> std::io::Result<()>) -> usize {
    let mut cluster = Scenario::start(6, &[]);
    let stores: Vec<String> = cluster
        .running()
        .iter()
        .map(|store| cluster.address(*store).unwrap().to_string())
        .collect();
    // Node resolves modules from the folder of the script.
    let module = installed("node/node_modules").with_file_name("ioredis_cluster.mjs");
    std::fs::copy(source("ioredis_cluster.mjs"), &module).unwrap();
    let others = [
        start(installed("python/bin/python"), source("redis_py_cluster.py"), &stores[0]),
        start("node".into(), module, &stores[0]),
    ];
    let is_calm = AtomicBool::new(false);
    let mut disturbed = std::thread::scope(|scope| {
        let own = [redis_cli, redis_rs].map(|client| {
            let (stores, is_calm) = (&stores, &is_calm);
            scope.spawn(move || client(stores, is_calm))
        });
        let result = std::panic::catch_unwind(AssertUnwindSafe(|| during(&mut cluster)));
        is_calm.store(true, Ordering::SeqCst);
        result.unwrap().unwrap();
        own.into_iter().map(|client| client.join().unwrap()).filter(|it| *it > 0).count()
    });
    for mut other in others {
        drop(other.stdin.take());
        let said = assert_success(&other.wait_with_output().unwrap());
        assert!(said.starts_with("ok: "), "{said}");
        eprint!("{said}");
        disturbed += usize::from(!said.contains(", 0 disturbed"));
    }
    cluster.compare_replicas().unwrap();
    disturbed
}

/// These clients send READONLY only to nodes that lead nothing, so they ask by their name.
#[test]
fn node_clients_read_from_followers() {
    let cluster = Scenario::start(6, &[]);
    let stores = cluster.running().into_iter();
    let stores: Vec<String> = stores.map(|it| cluster.address(it).unwrap().to_string()).collect();
    let module = installed("node/node_modules").with_file_name("follower_reads.mjs");
    std::fs::copy(source("follower_reads.mjs"), &module).unwrap();
    let run = || Command::new("node").arg(&module).args(&stores).output().unwrap();
    // The scheduler still moves leaders, and node-redis does not retry after TRYAGAIN.
    let output = (0..3).map(|_| run()).find(|output| output.status.success()).unwrap_or_else(run);
    assert_eq!(assert_success(&output), "ok\n");
}

/// Every store in turn leads nothing, and the last one is killed.
fn move_leaders(cluster: &mut Cluster) -> std::io::Result<()> {
    for store in cluster.running() {
        std::thread::sleep(A_WHILE);
        let id = cluster.id(store)?;
        cluster.meta().wish(id, Wish::EvictLeaders)?;
        cluster.wait_until("it leads nothing", || Ok(cluster.led_by(store)?.is_empty()))?;
        cluster.meta().wish(id, Wish::Serve)?;
    }
    let leader = cluster.busiest()?;
    cluster.kill(leader)?;
    std::thread::sleep(A_WHILE);
    cluster.restart(leader)?;
    cluster.wait_until_whole()?;
    std::thread::sleep(A_WHILE);
    Ok(())
}
