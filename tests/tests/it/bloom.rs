//! Bloom filters with a stock client, through a kill, and across Regions.

use std::process::Command;

use neokv_resp::client::Value;
use neokv_tests::process::Server;

use crate::clients::{assert_success, installed, source};
use crate::support::{array, ask, check, neokv, send};

#[test]
fn redis_py_uses_filters() {
    let server = Server::neokv(&[]).unwrap();
    let mut python = Command::new(installed("python/bin/python"));
    python.arg(source("redis_py_bloom.py")).arg(format!("redis://127.0.0.1:{}", server.port()));
    assert_eq!(assert_success(&python.output().unwrap()), "ok\n");
}

/// In Lua, 0 is true.
#[test]
fn a_script_gets_booleans_in_resp3() {
    let script = "redis.setresp(3) return redis.call('BF.EXISTS', 'f', 'a') and 'yes' or 'no'";
    check(&mut neokv(&[]).connect().unwrap(), &[(&format!("EVAL \"{script}\" 1 f"), "\"no\"")]);
}

#[test]
fn a_default_filter_keeps_its_items_and_its_error_rate_through_a_kill() {
    let items = |from: u32| Vec::from_iter((from..from + 25_000).map(|it| format!("user:{it}")));
    let mut server = Server::neokv(&[]).unwrap();
    array(&mut server.connect().unwrap(), &format!("BF.MADD f {}", items(0).join(" ")));
    server.kill().unwrap();
    server.restart().unwrap();
    let mut client = server.connect().unwrap();
    let mut found = |from| {
        let answers = array(&mut client, &format!("BF.MEXISTS f {}", items(from).join(" ")));
        answers.iter().filter(|it| **it == Value::Integer(1)).count()
    };
    assert_eq!(found(0), 25_000);
    assert!(found(25_000) <= 250);
}

#[test]
fn a_transaction_across_regions_records_its_filters() {
    let server = neokv(&["--initial-regions=3"]);
    let mut client = server.connect().unwrap();
    check(&mut client, &[("BF.ADD a x", "1"), ("CONFIG SET journal-retention 1h", "OK")]);
    for line in ["MULTI", "BF.ADD a y", "COPY a b", "BF.ADD b z"] {
        send(&mut client, line);
    }
    check(&mut client, &[("EXEC", "[1 1 1]"), ("BF.MEXISTS b x y z w", "[1 1 1 0]")]);
    let feed = ask(&mut client, "XREAD BLOCK 10000 STREAMS __changes__ 0");
    assert_eq!(feed.matches("\"bf.add\"").count(), 2, "{feed}");
    assert_eq!(feed.matches("\"restore\"").count(), 1, "{feed}");
}
