//! Search beside transactions, heavy writers, tenants and moves, with default options.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use neokv_tests::client::Connection;
use neokv_tests::cluster::{Cluster, Options, PATIENCE};
use neokv_tests::process::Server;

use crate::length::short_or_long;
use crate::support::{ask, check, number, show, until};

/// A text of this many bytes, whose words nearly all differ.
pub fn text(seed: u64, bytes: usize) -> String {
    let mut random = fastrand::Rng::with_seed(seed);
    (0..bytes).map(|at| if at % 17 == 16 { ' ' } else { random.lowercase() }).collect()
}

fn connect(cluster: &Cluster, store: usize) -> Connection {
    Connection::open_at(cluster.address(store).unwrap(), PATIENCE).unwrap()
}

/// Sets a flag when it is dropped, so that a failed assertion ends the other threads too.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Sums up accounts while four clients transfer between them.
fn sums_stay_the_same(rounds: usize, connect: impl Fn(usize) -> Connection + Sync) {
    const ACCOUNTS: usize = 20;
    let client = &mut connect(0);
    check(client, &[("FT.CREATE bank PREFIX 1 account: SCHEMA n NUMERIC SORTABLE", "OK")]);
    (0..ACCOUNTS).for_each(|it| drop(ask(client, &format!("HSET account:{it} n 100"))));
    let is_over = AtomicBool::new(false);
    let transfer = |seed: usize| {
        let mut client = connect(seed);
        let mut random = fastrand::Rng::with_seed(seed as u64);
        let mut commits = 0;
        while !is_over.load(Ordering::Relaxed) {
            let [debit, credit] =
                [-1, 1].map(|by| format!("HINCRBY account:{} n {by}", random.usize(..ACCOUNTS)));
            client.send_lines(&["MULTI", &debit, &credit, "EXEC"]).unwrap();
            let replies = [(); 4].map(|()| client.receive().unwrap());
            commits += usize::from(!replies[3].is_error());
        }
        commits
    };
    thread::scope(|scope| {
        let writers = [0, 1, 2, 3].map(|seed| scope.spawn(move || transfer(seed)));
        let stop = Stop(&is_over);
        let mut readers = [0, 1, 2].map(&connect);
        for round in 0..rounds {
            let sum = "FT.AGGREGATE bank * GROUPBY 0 REDUCE SUM 1 @n AS sum TIMEOUT 60000";
            assert_eq!(ask(&mut readers[round % 3], sum), r#"[1 ["sum" "2000"]]"#);
        }
        drop(stop);
        assert!(writers.into_iter().all(|writer| writer.join().unwrap() > 0));
    });
}

#[test]
fn a_search_sees_whole_transactions_across_the_regions_of_a_server() {
    let server = Server::neokv(&["--initial-regions=4"]).unwrap();
    sums_stay_the_same(short_or_long(300, 5000), |_| server.connect().unwrap());
}

#[test]
fn a_search_sees_whole_transactions_across_the_stores_of_a_cluster() {
    // No store has all Regions.
    let options = Options {
        stores: 5,
        meta_arguments: vec!["--initial-regions=4".into()],
        store_arguments: vec!["--proxy".into(), "--cluster-mode=no".into()],
        ..Options::default()
    };
    let cluster = Cluster::start(options).unwrap();
    cluster.wait_until_whole().unwrap();
    sums_stay_the_same(short_or_long(90, 5000), |store| connect(&cluster, store));
}

#[test]
fn no_more_keys_await_indexing_than_their_writers_have_in_flight() {
    const WRITERS: u64 = 200;
    let server = Server::neokv(&[]).unwrap();
    let client = &mut server.connect().unwrap();
    check(client, &[("FT.CREATE i PREFIX 1 d: SCHEMA t TEXT", "OK"), ("FT.SEARCH i *", "[0]")]);
    let write = |writer: u64| {
        let mut client = server.connect().unwrap();
        client.socket().set_read_timeout(None).unwrap();
        for number in (0..2).map(|round| round * WRITERS + writer) {
            let words = ["HSET", &format!("d:{number}"), "t", &text(number, 80_000)];
            assert_eq!(show(&client.call(&words).unwrap()), "1");
        }
    };
    thread::scope(|scope| {
        let writers = Vec::from_iter((0..WRITERS).map(|it| scope.spawn(move || write(it))));
        while !writers.iter().all(|writer| writer.is_finished()) {
            let written = number(client, "DBSIZE");
            let info = ask(client, "FT.INFO i");
            let indexed = info.split("num_docs ").nth(1).expect(&info).trim_start_matches('"');
            let indexed: i64 = indexed.split([' ', '"']).next().unwrap().parse().unwrap();
            assert!(written - indexed <= WRITERS as i64 * 5 / 4, "{indexed} of {written}");
            thread::sleep(std::time::Duration::from_millis(100));
        }
    });
    until("the backlog ends", || ask(client, "FT.SEARCH i * LIMIT 0 0") == "[400]");
}

#[test]
fn a_drop_with_documents_that_is_killed_can_be_repeated() {
    const DOCUMENTS: i64 = 30_000;
    let mut server = Server::neokv(&[]).unwrap();
    let client = &mut server.connect().unwrap();
    check(client, &[("FT.CREATE i PREFIX 1 d: SCHEMA n NUMERIC", "OK"), ("SET other 1", "OK")]);
    for page in 0..DOCUMENTS / 1000 {
        (0..1000).for_each(|it| client.queue(&["HSET", &format!("d:{page}:{it}"), "n", "1"]));
        client.flush().unwrap();
        (0..1000).for_each(|_| assert_eq!(show(&client.receive().unwrap()), "1"));
    }
    let mut dropper = server.connect().unwrap();
    dropper.send_lines(&["FT.DROPINDEX i DD"]).unwrap();
    until("a document is deleted", || number(client, "DBSIZE") <= DOCUMENTS);
    server.kill().unwrap();
    server.restart().unwrap();
    let client = &mut server.connect().unwrap();
    until("the drop", || !ask(client, "FT.DROPINDEX i DD").starts_with("-TRYAGAIN"));
    check(client, &[("FT._LIST", "[]"), ("KEYS *", r#"["other"]"#)]);
}

#[test]
fn indexing_counts_against_the_quota_of_a_tenant_of_a_cluster() {
    let cluster = Cluster::start(Options::default()).unwrap();
    cluster.wait_until_whole().unwrap();
    cluster.put_limited_namespace(7, "shop", "blue", &["--commands-per-second=1000"]).unwrap();
    let leader = cluster.busiest().unwrap();
    let other = &mut connect(&cluster, leader);
    check(other, &[("FT.CREATE own SCHEMA t TAG", "OK")]);
    let shop = &mut connect(&cluster, leader);
    check(shop, &[("AUTH blue", "OK")]);
    let insist = |client: &mut Connection, line: &str| {
        until(line, || !ask(client, line).starts_with("-THROTTLED"));
    };
    for index in 0..100 {
        insist(shop, &format!("FT.CREATE i{index} SCHEMA t TEXT"));
        insist(shop, &format!("FT.SEARCH i{index} *"));
    }
    until("the write", || !shop.call(&["HSET", "k", "t", &text(1, 530_000)]).unwrap().is_error());
    until("the quota is used up", || ask(shop, "EXISTS k").contains("ms of run time"));
    for count in 1..=20 {
        check(other, &[(&format!("HSET k{count} t x"), "1")]);
        check(other, &[("FT.SEARCH own @t:{x} LIMIT 0 0", &format!("[{count}]"))]);
    }
    // The indexer leaves the tenant some of its time, with which it can end the work. One step of
    // indexing is a debt of ten times its length, so only the reply knows how long to wait.
    let is_flushed = (0..5).any(|_| {
        let reply = ask(shop, "FLUSHALL");
        if let Some((_, wait)) = reply.split_once("retry in ") {
            let wait_ms = wait.trim_end_matches(" ms").parse().unwrap();
            thread::sleep(std::time::Duration::from_millis(wait_ms));
        }
        reply == "OK"
    });
    assert!(is_flushed, "the tenant was throttled each time that it was told to come back");
}

#[test]
fn a_cluster_serves_searches_while_all_its_stores_are_replaced() {
    let mut cluster = Cluster::start(Options::default()).unwrap();
    cluster.wait_until_whole().unwrap();
    let client = &mut connect(&cluster, cluster.busiest().unwrap());
    check(client, &[("FT.CREATE i SCHEMA t TEXT", "OK")]);
    let documents = short_or_long(1000, 10_000);
    for number in 0..documents {
        client.call(&["HSET", &format!("d:{number}"), "t", &text(number, 8000)]).unwrap();
    }
    let count = "FT.SEARCH i * LIMIT 0 0";
    until("the index", || {
        (0..3).all(|store| cluster.ask(store, count).is_ok_and(|it| !it.is_error()))
    });
    let new = [(); 3].map(|()| cluster.add_store(&[]).unwrap());
    let old = [0, 1, 2].map(|store| cluster.id(store).unwrap());
    for id in old {
        cluster.neoctl(&format!("store drain {id}")).unwrap();
    }
    let is_complete = |store: &usize| {
        let reply = cluster.ask(*store, "FT.INFO i").map(|it| show(&it)).unwrap_or_default();
        reply.contains("indexing 0") && reply.contains(&format!("num_docs {documents}"))
    };
    let give_up = std::time::Instant::now() + 4 * PATIENCE;
    loop {
        // FT.INFO prefers the replica of the store that it is sent to.
        let voters = cluster.descriptors().unwrap().remove(0).peers;
        let voters = voters.iter().filter(|it| it.role == neokv_encoding::raft::PeerRole::Voter);
        let voters = Vec::from_iter(voters.map(|it| it.store));
        let promoted = new.iter().filter(|store| voters.contains(&cluster.id(**store).unwrap()));
        let promoted = Vec::from_iter(promoted.copied());
        assert!(promoted.iter().all(is_complete), "a voter lacks its index");
        if promoted.len() == 3 {
            break;
        }
        assert!(std::time::Instant::now() < give_up, "the drain never ends");
        thread::sleep(std::time::Duration::from_millis(200));
    }
    assert_eq!(show(&cluster.ask(new[0], count).unwrap()), format!("[{documents}]"));
}
