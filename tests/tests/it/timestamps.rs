//! TIMESTAMP: unique and increasing, whatever happens between two calls.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use neokv_resp::client::Value;
use neokv_tests::client::Connection;
use neokv_tests::cluster::machine::Machine;
use neokv_tests::cluster::{PATIENCE, sandbox};
use neokv_tests::process::Server;

use crate::backup::{path, run};
use crate::scenario::Scenario;
use crate::support::{array, check, neokv, send, text, until};

/// Less than the hour beyond which a standalone server refuses to start.
const SET_BACK_MS: i64 = -1_800_000;

fn parse(value: &Value) -> u64 {
    text(value).parse().unwrap_or_else(|_| panic!("{value:?}"))
}

/// A timestamp, unless the meta servers have no leader.
fn try_take(client: &mut Connection) -> Option<u64> {
    let reply = send(client, "TIMESTAMP");
    (!text(&reply).starts_with("TRYAGAIN")).then(|| parse(&reply))
}

fn take(server: &Server) -> u64 {
    take_on(&mut server.connect().unwrap())
}

fn take_on(client: &mut Connection) -> u64 {
    let mut taken = None;
    until("there is a timestamp", || {
        taken = try_take(client);
        taken.is_some()
    });
    taken.unwrap()
}

#[test]
fn a_timestamp_is_the_time_and_a_counter() {
    let now_ms =
        || u64::try_from(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis());
    let (server, before) = (neokv(&[]), now_ms().unwrap());
    let (first, mut client) = (take(&server), server.connect().unwrap());
    assert!((before - 1000..now_ms().unwrap() + 1000).contains(&(first >> 18)), "{first}");
    let many: Vec<u64> = array(&mut client, "TIMESTAMP 1000").iter().map(parse).collect();
    assert!(first < many[0] && many == Vec::from_iter(many[0]..many[0] + 1000));
    check(&mut client, &[("MULTI", "OK"), ("TIMESTAMP", "QUEUED")]);
    assert!(parse(&array(&mut client, "EXEC")[0]) > many[999]);
    check(
        &mut client,
        &[
            ("TIMESTAMP 0", "-ERR count must be 1 to 1000"),
            ("TIMESTAMP 1001", "-ERR count must be 1 to 1000"),
            ("TIMESTAMP x", "-ERR value is not an integer or out of range"),
            ("TIMESTAMP 1 2", "-ERR wrong number of arguments for 'timestamp' command"),
        ],
    );
}

#[test]
fn they_increase_across_restarts_and_restores_while_the_clock_goes_back() {
    if !sandbox::test(
        "timestamps::they_increase_across_restarts_and_restores_while_the_clock_goes_back",
    ) {
        return;
    }
    let (machine, folder) = (Machine::new("alone").unwrap(), tempfile::tempdir().unwrap());
    let (location, dir) = (path(folder.path(), "backups"), path(folder.path(), "restored"));
    let environment = machine.environment();
    let environment = environment.each_ref().map(|(name, value)| (*name, value.as_os_str()));
    // Ahead at first, so that it is back for the servers that keep the real time too.
    machine.set_clock(-SET_BACK_MS).unwrap();
    let mut server = Server::neokv_under(&environment, &[]).unwrap();
    let mut taken = vec![take(&server)];
    machine.set_clock(0).unwrap();
    taken.push(take(&server));
    server.kill().unwrap();
    server.restart().unwrap();
    taken.push(take(&server));

    run(&format!("--dir {} backup create {location}", server.data().display()));
    let cluster = Scenario::start(1, &[]);
    let meta = format!("--meta {} --timeout 30s", cluster.meta_addresses());
    run(&format!("{meta} restore {location} -w"));
    let mut client = Connection::open_at(cluster.address(0).unwrap(), PATIENCE).unwrap();
    taken.push(take_on(&mut client));

    let location = path(folder.path(), "of-the-cluster");
    run(&format!("{meta} backup create {location} --max-pause 2s"));
    run(&format!("--dir {dir} restore {location} -w"));
    taken.push(take(&Server::neokv_in(dir.as_ref(), &[]).unwrap()));
    assert!(taken.is_sorted_by(|earlier, later| earlier < later), "{taken:?}");
}

#[test]
fn clients_of_all_stores_see_one_order_through_a_meta_failover() {
    let mut cluster = Scenario::start(1, &[]);
    let connect = |store: usize| Connection::open_at(cluster.address(store).unwrap(), PATIENCE);
    let clients: Vec<Connection> = (0..6).map(|it| connect(it % 3).unwrap()).collect();
    let (greatest, count, is_over) = (AtomicU64::new(0), AtomicU64::new(0), AtomicBool::new(false));
    let take_many = |mut client: Connection| {
        let (mut taken, mut late) = (Vec::new(), Vec::new());
        while !is_over.load(Ordering::SeqCst) {
            let received_before = greatest.load(Ordering::SeqCst);
            let Some(timestamp) = try_take(&mut client) else { continue };
            late.extend((timestamp <= received_before).then_some(timestamp));
            greatest.fetch_max(timestamp, Ordering::SeqCst);
            count.fetch_add(1, Ordering::SeqCst);
            taken.push(timestamp);
        }
        assert_eq!(late, [0; 0], "not greater than one that was received before");
        taken
    };
    let wait_for_more = || {
        let wanted = count.load(Ordering::SeqCst) + 300;
        until("timestamps are taken", || count.load(Ordering::SeqCst) > wanted);
    };
    let taken: Vec<u64> = std::thread::scope(|scope| {
        let threads = Vec::from_iter(clients.into_iter().map(|it| scope.spawn(|| take_many(it))));
        let failover = scope.spawn(|| {
            wait_for_more();
            cluster.kill_leading_meta().unwrap();
            wait_for_more();
        });
        let failover = failover.join();
        is_over.store(true, Ordering::SeqCst);
        failover.unwrap();
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    });
    assert_eq!(BTreeSet::from_iter(&taken).len(), taken.len());
    assert!(cluster.meta().timestamp().unwrap() > greatest.into_inner());

    cluster.kill_leading_meta().unwrap();
    assert!(cluster.reply(0, "TIMESTAMP").starts_with("-TRYAGAIN no timestamp"));
}
