//! JSON with stock clients, beside Kvrocks, and with many or deep paths in large documents.

use std::process::Command;

use fastrand::Rng;
use neokv_resp::client::Value;
use neokv_tests::client::Connection;
use neokv_tests::process::Server;
use serde_json::{Value as Json, json};

use crate::clients::{assert_success, installed, source};
use crate::length::short_or_long;
use crate::scenario::Scenario;
use crate::support::{neokv, send, text};

fn run_clients(address: &str, mode: &str) {
    // Node resolves modules from the folder of the script.
    let module = installed("node/node_modules").with_file_name(format!("json_{mode}.mjs"));
    std::fs::copy(source("node_redis_json.mjs"), &module).unwrap();
    let mut clients =
        vec![(installed("python/bin/python"), source("redis_py_json.py")), ("node".into(), module)];
    if short_or_long(false, true) {
        clients.push((installed("search/python/bin/python"), source("search/models.py")));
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

/// Sends words that are separated by spaces, and returns a reply that is no error.
fn call(client: &mut Connection, line: &str) -> Value {
    let reply = client.call(&Vec::from_iter(line.split(' '))).unwrap();
    assert!(!reply.is_error(), "{line:.60}: {reply:?}");
    reply
}

fn parsed(reply: &Value) -> Json {
    serde_json::from_str(text(reply)).unwrap()
}

/// A document of 1 MB, in which `$.users.uN.id` is N.
fn users() -> Json {
    let user = |id: u32| (format!("u{id}"), json!({"bio": "x".repeat(1000), "id": id}));
    json!({"users": Json::from_iter((0..1000).map(user))})
}

#[test]
fn any_number_of_static_paths_is_read() {
    let server = neokv(&[]);
    let client = &mut server.connect().unwrap();
    call(client, &format!("JSON.SET k $ {}", users()));
    for (count, more) in [(250, ""), (1000, ""), (1000, " $..none")] {
        let paths = Vec::from_iter((0..count).map(|id| format!("$.users.u{id}.id")));
        let mut expected =
            Json::from_iter(paths.iter().zip(0..).map(|(path, id)| (path, json!([id]))));
        if !more.is_empty() {
            expected[more.trim()] = json!([]);
        }
        assert_eq!(
            parsed(&call(client, &format!("JSON.GET k {}{more}", paths.join(" ")))),
            expected
        );
    }
}

#[test]
fn a_static_path_is_read_from_any_number_of_keys() {
    let server = neokv(&[]);
    let client = &mut server.connect().unwrap();
    call(client, &format!("JSON.SET k $ {}", users()));
    let reply = call(client, &format!("JSON.MGET{} $.users.u999.id", " k".repeat(2000)));
    assert_eq!(reply, Value::Array(vec![Value::Bulk("[999]".into()); 2000]));
}

#[test]
fn many_static_paths_are_written() {
    let (server, mut expected) = (neokv(&[]), users());
    let client = &mut server.connect().unwrap();
    call(client, &format!("JSON.SET k $ {expected}"));
    let mut line = "JSON.MSET".to_owned();
    for (id, name) in (0..1000).flat_map(|id| [(id, "id"), (id, "new")]) {
        line += &format!(" k $.users.u{id}.{name} -{id}.5");
        expected["users"][format!("u{id}")][name] = json!(-f64::from(id) - 0.5);
    }
    call(client, &line);
    assert_eq!(parsed(&send(client, "JSON.GET k")), expected);
}

#[test]
fn a_static_path_may_be_as_deep_as_its_document() {
    let server = neokv(&[]);
    let client = &mut server.connect().unwrap();
    let inner = format!(r#"{{"long":"{}","n":1}}"#, "x".repeat(2 << 20));
    call(client, &format!("JSON.SET k $ {}{inner}{}", "[".repeat(120), "]".repeat(120)));
    let path = format!("${}", "[0][-1]".repeat(60));
    assert_eq!(text(&call(client, &format!("JSON.NUMINCRBY k {path}.n 1"))), "[2]");
    call(client, &format!("JSON.SET k {path}.new 3"));
    assert_eq!(text(&call(client, &format!("JSON.GET k {path}.new"))), "[3]");
    assert_eq!(call(client, &format!("JSON.DEL k {path}.n")), Value::Integer(1));
}
