//! Stock clients that are configured for Redis Sentinel.

use std::process::{Command, Stdio};

use neokv_resp::client::Value;

use crate::clients::{assert_success, installed, source};
use crate::scenario::Scenario;
use crate::support::until;

#[test]
fn sentinel_clients_write_on_through_the_death_of_the_leader() {
    let mut cluster = Scenario::start(1, &["--proxy", "--cluster-mode=no"]);
    let address = |store| cluster.address(store).unwrap().to_string();
    let stores: Vec<String> = cluster.running().into_iter().map(address).collect();
    // Node resolves modules from the folder of the script.
    let module = installed("node/node_modules").with_file_name("ioredis_sentinel.mjs");
    std::fs::copy(source("ioredis_sentinel.mjs"), &module).unwrap();
    let python = (installed("python/bin/python"), source("redis_py_sentinel.py"));
    let clients = [python, ("node".into(), module)].map(|(program, script)| {
        let mut command = Command::new(program);
        command.arg(script).args(&stores).stdin(Stdio::piped());
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    });

    wait_for_writes(&cluster);
    let leader = cluster.busiest().unwrap();
    cluster.kill(leader).unwrap();
    wait_for_writes(&cluster);

    let port = cluster.address(cluster.busiest().unwrap()).unwrap().port();
    for mut client in clients {
        drop(client.stdin.take());
        assert_eq!(assert_success(&client.wait_with_output().unwrap()), format!("{port}\n"));
    }
}

#[test]
fn a_store_that_is_cut_off_names_no_master() {
    let cluster = Scenario::start(1, &["--proxy", "--cluster-mode=no"]);
    let is_down = |store| cluster.reply(store, "SENTINEL masters").contains("s_down");
    for is_leader in [true, false] {
        let leader = cluster.busiest().unwrap();
        let store = if is_leader { leader } else { cluster.others(leader)[0] };
        until("it names a master", || !is_down(store));
        cluster.others(store).into_iter().for_each(|other| cluster.pause(other).unwrap());
        until("it names none", || is_down(store));
        assert_eq!(cluster.reply(store, "SENTINEL get-master-addr-by-name mymaster"), "nil array");
        cluster.others(store).into_iter().for_each(|other| cluster.resume(other).unwrap());
        until("it names one again", || !is_down(store));
    }
}

/// Waits until each client has added 50 more members.
fn wait_for_writes(cluster: &Scenario) {
    let members = |set| match cluster.client().insist(&["SCARD", set]).unwrap() {
        Value::Integer(count) => count,
        other => panic!("{other:?}"),
    };
    for set in ["python", "node"] {
        let before = members(set);
        cluster.wait_until("the client writes", || Ok(members(set) >= before + 50)).unwrap();
    }
}
