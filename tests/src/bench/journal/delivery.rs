//! From a write's acknowledgement to its delivery by a blocked XREAD, on three stores.

use std::collections::HashMap;
use std::io;
use std::thread::{ScopedJoinHandle, sleep};
use std::time::{Duration, Instant};

use neokv_encoding::journal::Id;

use super::{ENABLED, Print, first_id, read};
use crate::bench::Size;
use crate::bench::figures::verdict;
use crate::bench::scaled;
use crate::client::Connection;
use crate::cluster::client::Client;
use crate::cluster::{Cluster, Options, PATIENCE};

/// Numbers of Regions, each with its target for the 99th percentile in milliseconds.
const TARGETS: [(u32, f64); 2] = [(1, 20.0), (16, 200.0)];

const WRITERS: u32 = 10;

/// The time between two writes, of all writers together.
const INTERVAL: Duration = Duration::from_millis(2);

const WRITES: u32 = 7500;

/// When each key was acknowledged, or delivered.
type Times = HashMap<String, Instant>;

pub fn measure(neostore: &[&str], size: Size, print: Print<'_>) -> io::Result<()> {
    for (regions, target) in TARGETS {
        let cluster = Cluster::start(Options {
            meta_arguments: vec![format!("--initial-regions={regions}")],
            store_arguments: [ENABLED].iter().chain(neostore).map(ToString::to_string).collect(),
            ..Options::default()
        })?;
        cluster.neoctl("meta settings --split off --merge off")?;
        cluster.wait_until_whole()?;
        cluster.wait_until_at_rest(Duration::from_secs(2).mul_f64(size.scale.min(1.0)))?;
        let (mut delays, rate) = delays_ms(&cluster, scaled(WRITES, size.scale).max(WRITERS))?;
        delays.sort_by(f64::total_cmp);
        let [p50, p99] =
            [50, 99].map(|it| delays.get(delays.len() * it / 100).copied().unwrap_or(f64::NAN));
        print(&format!(
            "acknowledgement to delivery, p99, Regions {regions}: {p99:.1} ms (median {p50:.1} ms, \
             {rate:.0} SETs per second; target: {target} at most) {}",
            verdict(p99 <= target)
        ));
    }
    Ok(())
}

/// The delay of each write, and their rate. One that is delivered before its reply counts as 0.
fn delays_ms(cluster: &Cluster, writes: u32) -> io::Result<(Vec<f64>, f64)> {
    // Not the leader of a single Region, whose readers need no other store.
    let store = (cluster.busiest()? + 1) % cluster.stores();
    let connect = || Connection::open_at(cluster.address(store)?, PATIENCE);
    cluster.wait_until("the feed is open", || Ok(first_id(&mut connect()?, "$").is_ok()))?;
    let mut connection = connect()?;
    let (start, began) = (first_id(&mut connection, "$")?, Instant::now());
    std::thread::scope(|scope| {
        let consumer = scope.spawn(move || consume(connection, start, writes));
        let writers = Vec::from_iter((0..WRITERS).map(|first| {
            let (client, numbers) = (cluster.client(), (first..writes).step_by(WRITERS as usize));
            scope.spawn(move || write(client, numbers, began))
        }));
        let acknowledged = writers.into_iter().map(joined).collect::<io::Result<Vec<_>>>()?;
        let rate = f64::from(writes) / began.elapsed().as_secs_f64();
        let delivered = joined(consumer)?;
        let delays = acknowledged.iter().flatten().map(|(key, at)| {
            let missing = || io::Error::other(format!("{key} was not delivered"));
            Ok(delivered.get(key).ok_or_else(missing)?.duration_since(*at).as_secs_f64() * 1e3)
        });
        Ok((delays.collect::<io::Result<_>>()?, rate))
    })
}

fn joined(client: ScopedJoinHandle<'_, io::Result<Times>>) -> io::Result<Times> {
    client.join().map_err(|_| io::Error::other("a client panicked"))?
}

fn write(
    mut client: Client,
    numbers: impl Iterator<Item = u32>,
    began: Instant,
) -> io::Result<Times> {
    let (mut times, value) = (Times::new(), "x".repeat(64));
    for number in numbers {
        sleep((INTERVAL * number).saturating_sub(began.elapsed()));
        let key = format!("key:{number}");
        client.insist(&["SET", &key, &value])?;
        times.insert(key, Instant::now());
    }
    Ok(times)
}

fn consume(mut connection: Connection, mut cursor: Id, writes: u32) -> io::Result<Times> {
    let mut times = Times::new();
    while times.len() < writes as usize {
        for (id, key) in read(&mut connection, "BLOCK 60000", &cursor.to_string())? {
            cursor = id;
            times.entry(key).or_insert_with(Instant::now);
        }
    }
    Ok(times)
}
