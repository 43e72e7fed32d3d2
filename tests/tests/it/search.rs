//! Search indexes in real processes: stock packages, crashes, failovers and restores.

use std::process::Command;

use neokv_tests::process::{Server, built_binary};

use crate::clients::{assert_success, installed, source};
use crate::scenario::Scenario;
use crate::support::{ask, check, neokv, until};

const CREATE: &str = "FT.CREATE i PREFIX 1 d: SCHEMA n NUMERIC t TAG";
const COUNT: &str = "FT.SEARCH i @n:[0,inf] LIMIT 0 0";

fn run_package(name: &str) {
    for regions in ["--initial-regions=1", "--initial-regions=16"] {
        let server = neokv(&["--write-timeout=60s", regions]);
        let mut python = Command::new(installed("search/python/bin/python"));
        python.arg(source("search/packages.py")).args([name, &server.port().to_string()]);
        assert_eq!(assert_success(&python.output().unwrap()), "ok\n");
    }
}

#[test]
fn langgraph_keeps_its_checkpoints() {
    run_package("langgraph");
}

#[test]
fn redisvl_searches_text_and_vectors() {
    run_package("redisvl");
}

#[test]
fn redis_om_finds_its_models() {
    run_package("redis_om");
}

fn run_node_package(file: &str) {
    // Node resolves modules from the folder of the script.
    let script = installed("search/node/node_modules").with_file_name(file);
    std::fs::copy(source("search").join(file), &script).unwrap();
    for regions in ["--initial-regions=1", "--initial-regions=16"] {
        let server = neokv(&["--write-timeout=60s", regions]);
        let output = Command::new("node").arg(&script).arg(server.port().to_string()).output();
        assert_eq!(assert_success(&output.unwrap()), "ok\n");
    }
}

#[test]
fn langchain_js_stores_and_finds_documents_with_node_redis_4() {
    run_node_package("langchain.mjs");
}

#[test]
fn redis_om_for_node_finds_its_entities() {
    run_node_package("redis_om.mjs");
}

pub fn neoctl(line: &str) -> String {
    let output = Command::new(built_binary("neoctl").unwrap()).args(line.split(' ')).output();
    assert_success(&output.unwrap())
}

#[test]
fn an_index_survives_kills_and_a_restore() {
    let mut server = neokv(&["--write-timeout=60s"]);
    check(&mut server.connect().unwrap(), &[(CREATE, "OK"), (COUNT, "[0]")]);
    for round in 1..=3 {
        let mut client = server.connect().unwrap();
        (0..200).for_each(|it| drop(ask(&mut client, &format!("HSET d:{round}:{it} n {it} t x"))));
        server.kill().unwrap();
        // The index may be ahead of the keys now, which is no problem.
        neoctl(&format!("--dir {} verify", server.data().display()));
        server.restart().unwrap();
        check(&mut server.connect().unwrap(), &[(COUNT, &format!("[{}]", round * 200))]);
    }
    server.terminate().unwrap();
    let (dir, folder) = (server.data().display(), tempfile::tempdir().unwrap());
    let verified = neoctl(&format!("--dir {dir} verify"));
    assert!(verified.contains("600  indexed") && !verified.contains("not compared"), "{verified}");

    let [backups, restored] = ["backups", "restored"].map(|name| folder.path().join(name));
    neoctl(&format!("--dir {dir} backup create {}", backups.display()));
    neoctl(&format!("--dir {} restore {} --write", restored.display(), backups.display()));
    let server = Server::neokv_in(&restored, &["--write-timeout=60s"]).unwrap();
    check(&mut server.connect().unwrap(), &[(COUNT, "[600]")]);
}

#[test]
fn every_store_of_a_cluster_finds_every_write_also_after_a_failover() {
    let mut cluster = Scenario::start(4, &[]);
    until("the index", || {
        ["OK", "Index already exists"].contains(&cluster.reply(0, CREATE).trim_start_matches('-'))
    });
    let refusal = cluster.reply(0, "FT.CREATE late SKIPINITIALSCAN SCHEMA n NUMERIC");
    assert!(refusal.contains("only on a standalone server"), "{refusal}");
    let expect = |cluster: &Scenario, count: usize| {
        for store in cluster.running() {
            until("a result", || {
                let reply = cluster.reply(store, COUNT);
                let is_early = count == 0 && reply.contains("Unknown index name");
                let is_refused = reply.contains("TRYAGAIN") || is_early;
                assert!(reply == format!("[{count}]") || is_refused, "{reply}");
                reply.starts_with('[')
            });
        }
    };
    for count in 0..30 {
        match count {
            10 => cluster.kill(0).unwrap(),
            20 => cluster.restart(0).unwrap(),
            _ => {}
        }
        expect(&cluster, count);
        cluster.call(&format!("HSET d:{count} n {count}"));
    }
}
