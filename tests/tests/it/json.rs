//! JSON with stock clients, and beside Kvrocks.

use std::process::Command;

use fastrand::Rng;
use neokv_resp::client::Value;
use neokv_tests::process::Server;
use serde_json::Value as Json;

use crate::clients::{assert_success, installed, source};
use crate::length::short_or_long;
use crate::scenario::Scenario;
use crate::support::neokv;

fn run_clients(address: &str, mode: &str) {
    // Node resolves modules from the folder of the script.
    let module = installed("node/node_modules").with_file_name(format!("json_{mode}.mjs"));
    std::fs::copy(source("node_redis_json.mjs"), &module).unwrap();
    let mut clients =
        vec![(installed("python/bin/python"), source("redis_py_json.py")), ("node".into(), module)];
    if short_or_long(false, true) {
        clients.push((installed("om/python/bin/python"), source("om/models.py")));
    }
    for (program, script) in clients {
        let url = format!("redis://{address}");
        let output = Command::new(program).arg(script).args([&url, mode]).output().unwrap();
        assert_eq!(assert_success(&output), "ok\n");
    }
}

#[test]
fn stock_clients_use_documents_on_one_server() {
    let server = neokv(&[]);
    run_clients(&format!("127.0.0.1:{}", server.port()), "standalone");
}

#[test]
fn stock_clients_use_documents_on_a_cluster() {
    let cluster = Scenario::start(3, &[]);
    run_clients(&cluster.address(0).unwrap().to_string(), "cluster");
}

/// `P` is a path, `V` a value, and `N` an index.
const COMMANDS: &[&str] = &[
    "GET k P",
    "MGET k none P",
    "TYPE k P",
    "STRLEN k P",
    "ARRLEN k P",
    "OBJLEN k P",
    "OBJKEYS k P",
    "ARRINDEX k P V",
    "SET k P V",
    "MSET k P V",
    "DEL k P",
    "FORGET k P",
    "CLEAR k P",
    "TOGGLE k P",
    "NUMINCRBY k P N",
    "NUMMULTBY k P 1.5",
    "STRAPPEND k P \"x\"",
    "ARRAPPEND k P V V",
    "ARRINSERT k P 0 V",
    "ARRPOP k P N",
    "ARRTRIM k P N N",
    "MERGE k $.a V",
];

const SEGMENTS: &[&str] =
    &[".a", ".b", ".*", "[*]", "[0]", "[-1]", "[0,1]", "[1:]", "['a','c']", "..c", "[?(@.a>1)]"];

/// Members come in the order of their names, because Kvrocks sorts them. Those named `c` hold no
/// others, because it changes matches inside each other in its own order.
fn value(rng: &mut Rng, depth: u8) -> Json {
    match rng.u8(if depth == 0 { 4..8 } else { 0..6 }) {
        0 | 1 => (0..rng.u8(1..4)).map(|_| value(rng, depth - 1)).collect(),
        2 | 3 => {
            let members = [("a", depth - 1), ("b", depth - 1), ("c", 0)].into_iter();
            members.map(|(name, depth)| (name, value(rng, depth))).collect()
        }
        4 | 6 => rng.u8(1..4).into(),
        5 => rng.choice(["", "é", "\"]"]).into(),
        _ => rng.bool().into(),
    }
}

/// A reply with its JSON parsed, and every number as a double.
fn meaning(reply: &Value) -> Json {
    fn doubles(json: Json) -> Json {
        match json {
            Json::Number(number) => number.as_f64().into(),
            Json::Array(all) => all.into_iter().map(doubles).collect(),
            Json::Object(all) => all.into_iter().map(|(name, it)| (name, doubles(it))).collect(),
            other => other,
        }
    }
    match reply {
        Value::Array(items) => items.iter().map(meaning).collect(),
        Value::Integer(number) => (*number).into(),
        Value::Bulk(text) if let Ok(json) = serde_json::from_slice(text) => doubles(json),
        other => other.as_text().into(),
    }
}

/// Kvrocks replies to a write with its last match first, unlike Redis.
fn unordered(mut reply: Json) -> Json {
    if let Json::Array(items) = &mut reply {
        items.sort_by_key(Json::to_string);
    }
    reply
}

#[test]
fn random_commands_agree_with_kvrocks() {
    let servers = [neokv(&[]), Server::kvrocks(&[], &[]).unwrap()];
    let mut connections = servers.each_ref().map(|server| server.connect().unwrap());
    let mut both = |line: &str| {
        connections.each_mut().map(|it| meaning(&it.words(&format!("JSON.{line}")).unwrap()))
    };
    let mut differences = Vec::new();
    for seed in 0..short_or_long(3000, 100_000) {
        let rng = &mut Rng::with_seed(seed);
        let document = serde_json::json!({ "a": value(rng, 3), "z": null });
        let segments = (0..rng.u8(..3)).map(|_| *rng.choice(SEGMENTS).unwrap());
        let path = format!("$.a{}", String::from_iter(segments));
        let words = rng.choice(COMMANDS).unwrap().split(' ').map(|word| match word {
            "P" => path.clone(),
            "V" => value(rng, 1).to_string(),
            "N" => rng.i8(-3..4).to_string(),
            word => word.into(),
        });
        let command = Vec::from_iter(words).join(" ");
        both(&format!("SET k $ {document}"));
        let matches = both(&format!("GET k {path}"));
        let mut results = vec![matches.clone()];
        // Without a match, Kvrocks creates parents and has other replies than Redis.
        if matches[0] != serde_json::json!([]) {
            results.extend([both(&command).map(unordered), both("GET k $")]);
        }
        if let Some([ours, theirs]) = results.iter().find(|[ours, theirs]| ours != theirs) {
            differences.push(format!("{command} on {document}: {ours}, not {theirs}"));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
