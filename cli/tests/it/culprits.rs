//! The tools find what fills a server and what keeps a cluster busy.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use neoctl::playground::until;
use neoctl::redis::{Connection, Credentials};
use serde_json::json;

use crate::real::{Real, TIMEOUT, column};

/// Ends a load when it is dropped, so that a test that fails does not hang.
struct EndOnDrop<'a>(&'a AtomicBool);

impl Drop for EndOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
fn the_largest_keys_are_those_with_the_most_bytes() {
    let real = Real::alone(&[]);
    let value = "x".repeat(3_000_000);
    let mut client = real.connect();
    client.call(&["HSET", "heavy", "a", &value, "b", &value, "c", &value]).unwrap();
    for field in 0..100 {
        client.call(&["HSET", "many", &field.to_string(), "1"]).unwrap();
    }
    client.call(&["HSET", "packed", "a", "1", "b", "2", "c", "3", "d", "4"]).unwrap();
    let big = real.json("keys big");
    let rows = big["rows"].as_array().unwrap().iter();
    let found = Vec::from_iter(rows.map(|it| json!([it["key"]["decoded"], it["bytes"]])));
    assert_eq!(json!(found), json!([["heavy", 9_000_003], ["many", 290], ["packed", 8]]));
}

#[test]
fn hot_keys_busy_clients_and_slow_commands_are_named() {
    let real = Real::alone(&[]);
    real.redis("CONFIG SET slowlog-log-slower-than 0");
    let is_over = AtomicBool::new(false);
    let [keys, clients] = std::thread::scope(|scope| {
        scope.spawn(|| {
            let mut client = real.connect();
            client.call(&["CLIENT", "SETNAME", "culprit"]).unwrap();
            while !is_over.load(Ordering::Relaxed) {
                client.call(&["MGET", "{é}hot", "{é}hot", "{é}warm"]).unwrap();
            }
        });
        let sample = |line| until(line, || Ok(real.json(line)["rows"].get(0).cloned()));
        let _load = EndOnDrop(&is_over);
        ["top keys", "top clients"].map(sample).map(Result::unwrap)
    });
    assert_eq!(keys["key"]["decoded"], "{é}hot");
    assert_eq!(clients["name"], "culprit");
    assert_eq!(clients["last_command"], "mget");
    assert!(real.json("top slow --limit 0").to_string().contains("MGET"));
    assert_eq!(real.json("top keys")["rows"], json!([]));
    assert_eq!(real.json("top clients")["rows"], json!([]));
}

#[test]
fn the_culprits_of_all_stores_are_in_one_list() {
    let real = Real::cluster(3);
    let is_over = AtomicBool::new(false);
    let load = |store: u16| {
        let address = real.0.address(store);
        let mut client = Connection::open(&address, &Credentials::default(), TIMEOUT).unwrap();
        client.call(&["CONFIG", "SET", "slowlog-log-slower-than", "0"]).unwrap();
        while !is_over.load(Ordering::Relaxed) {
            // One key of each Region. A store redirects those that it does not lead.
            for key in ["a", "b", "c"] {
                client.call(&["GET", key]).unwrap();
            }
        }
    };
    let lists = |line: &str, pointer: &str, wanted: [&str; 3]| {
        let wanted = BTreeSet::from(wanted.map(str::to_owned));
        let found = || BTreeSet::from_iter(column(&real.json(line)["rows"], pointer));
        until(line, || Ok((found() == wanted).then_some(())))
    };
    std::thread::scope(|scope| {
        let _load = EndOnDrop(&is_over);
        for store in 1..=3 {
            scope.spawn(move || load(store));
        }
        lists("top keys", "/key/decoded", ["a", "b", "c"]).unwrap();
        lists("top clients", "/store", ["1", "2", "3"]).unwrap();
        lists("top slow --limit 0", "/store", ["1", "2", "3"]).unwrap();
    });
}

#[test]
fn a_token_gets_the_hot_keys_of_its_tenant() {
    let real = Real::cluster(1);
    let mut put = real.command("namespace put 7 --name shop -w");
    assert!(put.env("NEOKV_TOKEN", "blue").output().unwrap().status.success());
    let mut shop = real.connect();
    assert!(!shop.call(&["AUTH", "blue"]).unwrap().is_error());
    let is_over = AtomicBool::new(false);
    let hot_keys = |token: Option<&str>| {
        until("a sample has keys", || {
            let mut top = real.command("-o json top keys");
            let output = top.envs(token.map(|it| ("NEOKV_PASSWORD", it))).output().unwrap();
            let printed: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
            let keys = column(&printed["answer"]["rows"], "/key/decoded");
            Ok((!keys.is_empty()).then_some(keys))
        })
    };
    std::thread::scope(|scope| {
        let _load = EndOnDrop(&is_over);
        scope.spawn(|| {
            let mut default = real.connect();
            while !is_over.load(Ordering::Relaxed) {
                shop.call(&["GET", "cart"]).unwrap();
                default.call(&["GET", "job"]).unwrap();
            }
        });
        assert_eq!(hot_keys(Some("blue")).unwrap(), ["cart"]);
        assert_eq!(hot_keys(None).unwrap(), ["job"]);
    });
}

#[test]
fn a_dump_has_the_rows_of_the_search_indexes() {
    let real = Real::alone(&[]);
    real.redis("FT.CREATE pets ON HASH PREFIX 1 pet: SCHEMA kind TAG age NUMERIC");
    real.redis("HSET pet:1 kind cat age 3");
    real.redis("HSET other kind cat age 3");
    let index = |key: &str| {
        let dump = real.json(&format!("dump-key {key}"));
        dump["groups"].as_array().unwrap().iter().find(|it| it["family"] == "default").cloned()
    };
    let group = until("the key is indexed", || Ok(index("pet:1"))).unwrap();
    let rows = group["rows"].as_array().unwrap().iter();
    let rows = Vec::from_iter(rows.map(|it| it["summary"].as_str().unwrap()));
    let kinds = Vec::from_iter(rows.iter().map(|it| it.split(' ').next().unwrap()));
    assert_eq!(kinds, ["key", "definition", "summary", "number", "term"], "{rows:?}");
    assert!(rows[1].contains("PREFIX 1 pet:") && rows[4].contains("\"cat\""), "{rows:?}");
    assert_eq!(index("other"), None);
}
