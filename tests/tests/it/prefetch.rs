//! Pipelines over rows that are only in RocksDB, and reads that share a permission.

use std::ops::Range;

use neokv_tests::bench::procfs::threads_named;
use neokv_tests::client::Connection;
use neokv_tests::cluster::Node;

use crate::scenario::Scenario;
use crate::support::{neokv, show, until};

const KEYS: Range<u32> = 0..4000;

/// Sends the lines as one pipeline.
fn pipeline(connection: &mut Connection, lines: impl IntoIterator<Item = String>) -> Vec<String> {
    let queue = |line: String| connection.queue(&line.split(' ').collect::<Vec<_>>());
    let count = lines.into_iter().map(queue).count();
    connection.flush().unwrap();
    (0..count).map(|_| show(&connection.receive().unwrap()).replace('"', "")).collect()
}

#[test]
fn a_pipeline_of_reads_that_miss_the_cache_is_answered_in_order() {
    let mut server = neokv(&[]);
    pipeline(&mut server.connect().unwrap(), KEYS.map(|key| format!("SET {key} {key}")));
    server.terminate().unwrap();
    server.restart().unwrap();
    let mut connection = server.connect().unwrap();
    let values = pipeline(&mut connection, KEYS.map(|key| format!("GET {key}")));
    assert_eq!(values, KEYS.map(|key| key.to_string()).collect::<Vec<_>>());
}

#[test]
fn reads_of_one_pipeline_follow_its_writes_and_its_database() {
    let server = neokv(&[]);
    let lines = "GET a,SET a 0,GET a,GET a,SELECT 1,GET a,SET a 1,GET a,SELECT 0,GET a,DEL a,GET a";
    let replies = pipeline(&mut server.connect().unwrap(), lines.split(',').map(String::from));
    let nil = replies[0].as_str();
    assert_eq!(replies, [nil, "OK", "0", "0", "OK", nil, "OK", "1", "OK", "0", "1", nil]);
}

#[test]
fn time_passes_within_a_pipeline_of_reads_and_never_goes_back() {
    let server = neokv(&[]);
    let mut connection = server.connect().unwrap();
    connection.words("SET key value EX 1000").unwrap();
    connection.words(&format!("RPUSH list{}", " element".repeat(500))).unwrap();
    // Few enough bytes to arrive together, and enough work to take milliseconds.
    let lines = (0..101).map(|it| if it % 10 == 0 { "PTTL key" } else { "LRANGE list 0 -1" });
    let replies = pipeline(&mut connection, lines.map(String::from));
    let left: Vec<u32> = replies.iter().step_by(10).map(|it| it.parse().unwrap()).collect();
    assert!(left.is_sorted_by(|earlier, later| earlier >= later), "{left:?}");
    assert!(left.first() > left.last(), "{left:?}");
}

#[test]
fn leaders_and_followers_prefetch_cold_rows_and_apply_the_same() {
    let mut cluster = Scenario::start(1, &["--proxy", "--cluster-mode=no"]);
    let connect = |cluster: &Scenario| cluster.server(0).unwrap().connect().unwrap();
    let increment = |connection: &mut Connection, keys: Range<u32>| {
        pipeline(connection, keys.map(|key| format!("INCR {key}")))
    };
    assert!(increment(&mut connect(&cluster), KEYS).iter().all(|reply| reply == "1"));
    for store in 0..3 {
        cluster.stop(Node::Store(store)).unwrap();
        cluster.restart(store).unwrap();
        cluster.wait_until_whole().unwrap();
    }
    let (mut connection, mut next) = (connect(&cluster), KEYS.end);
    until("the cluster takes writes", || {
        increment(&mut connection, u32::MAX - 1..u32::MAX)[0].parse::<u32>().is_ok()
    });
    for first in KEYS.step_by(500) {
        assert!(increment(&mut connection, first..first + 500).iter().all(|reply| reply == "2"));
    }
    let prefetches =
        |store| !threads_named(cluster.server(store).unwrap(), "disk-read").unwrap().is_empty();
    until("every store has prefetched", || {
        next += 1000;
        increment(&mut connection, next..next + 1000);
        (0..3).all(prefetches)
    });
    cluster.compare_replicas().unwrap();
}
