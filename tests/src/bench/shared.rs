//! One connection that 64 tasks share, as ioredis, Lettuce and other clients do. To the server that
//! is a pipeline in which reads and writes alternate.

use std::io;
use std::time::Duration;

use super::cluster::Plan;
use super::columns::{self, Column, column, number};
use super::peers::{VALKEY, start_if_installed};
use super::{Size, median, node};
use crate::cluster::{Cluster, Options};
use crate::process::Server;

/// A kind of request, and its targets: against Valkey, and in a cluster against its own SETs.
struct Test {
    /// As the script knows it.
    name: &'static str,
    title: &'static str,
    targets: Option<[f64; 2]>,
}

const TESTS: [Test; 6] = [
    Test { name: "set", title: "SET", targets: None },
    Test { name: "get", title: "GET", targets: None },
    Test { name: "mix10", title: "10% SET, else GET", targets: Some([0.6, 0.7]) },
    Test { name: "mix50", title: "50% SET, else GET", targets: Some([0.6, 0.7]) },
    Test { name: "multi", title: "MULTI, INCR, EXPIRE, EXEC", targets: Some([0.6, 0.45]) },
    Test { name: "ttl", title: "INCR and TTL", targets: Some([0.6, 0.45]) },
];

struct Row {
    title: &'static str,
    rate: f64,
    /// The rate that it is compared with.
    reference: Option<f64>,
    target: Option<f64>,
}

const COLUMNS: &[Column<Row>] = &[
    column("", "test", 25, |row| row.title.into()),
    column("requests/s", "NeoKV", 7, |row| number(Some(row.rate), 0)),
    column("requests/s", "against", 7, |row| number(row.reference, 0)),
    column("requests/s", "ratio", 5, |row| number(row.reference.map(|it| row.rate / it), 2)),
    column("requests/s", "target", 6, |row| number(row.target, 2)),
];

/// One server against Valkey.
pub fn measure(neokv: &[&str], size: Size, mut print: impl FnMut(&str)) -> io::Result<()> {
    let own = Server::neokv(neokv)?;
    let valkey = start_if_installed(&VALKEY, "1", &mut print)?;
    let ports = Vec::from_iter([&own].into_iter().chain(&valkey).map(Server::port));
    let rates = rates(&ports, size.rounds, Duration::from_secs_f64(size.scale))?;
    print(&format!("a shared connection, against Valkey\n{}", columns::header(COLUMNS)));
    for (Test { title, targets, .. }, rates) in TESTS.into_iter().zip(rates) {
        let rate = rates.first().copied().unwrap_or_default();
        let target = targets.map(|[alone, _]| alone);
        let row = Row { title, rate, reference: rates.get(1).copied(), target };
        print(&columns::line(COLUMNS, &row));
    }
    Ok(())
}

/// Three proxy stores against their own SETs. The client's store leads the first Region.
pub fn measure_cluster(plan: &Plan, mut print: impl FnMut(&str)) -> io::Result<()> {
    for regions in plan.regions.as_deref().unwrap_or(&[1]) {
        let proxies = ["--proxy", "--cluster-mode=no"].map(String::from);
        let cluster = Cluster::start(Options {
            meta_arguments: vec![format!("--initial-regions={regions}")],
            store_arguments: [&proxies[..], &plan.stores].concat(),
            rtt: plan.rtt,
            ..Options::default()
        })?;
        cluster.wait_until_whole()?;
        cluster.wait_until_at_rest(super::cluster::elastic::QUIET)?;
        let leads = |store: &usize| cluster.led_by(*store).is_ok_and(|led| !led.is_empty());
        let store = (0..cluster.stores()).find(leads).unwrap_or_default();
        let rates = rates(&[cluster.address(store)?.port()], plan.rounds, plan.turn)?.concat();
        let header = columns::header(COLUMNS);
        print(&format!("a shared connection to {regions} Regions, against its SETs\n{header}"));
        for (Test { title, targets, .. }, &rate) in TESTS.into_iter().zip(&rates) {
            let target = targets.map(|[_, in_cluster]| in_cluster);
            let row = Row { title, rate, reference: rates.first().copied(), target };
            print(&columns::line(COLUMNS, &row));
        }
    }
    Ok(())
}

/// For each test, the median rate on each port. The ports take turns.
fn rates(ports: &[u16], rounds: usize, turn: Duration) -> io::Result<Vec<Vec<f64>>> {
    let mut measured = vec![vec![Vec::new(); ports.len()]; TESTS.len()];
    for _ in 0..rounds {
        for (index, port) in ports.iter().enumerate() {
            let mut command = node::command(include_str!("../../applications/shared_bench.mjs"));
            command.args([port.to_string(), turn.as_secs_f64().to_string()]);
            command.args(TESTS.map(|test| test.name));
            let of_port = measured.iter_mut().filter_map(|test| test.get_mut(index));
            of_port.zip(node::numbers("ioredis", command)?).for_each(|(all, rate)| all.push(rate));
        }
    }
    Ok(measured.into_iter().map(|test| test.into_iter().map(median).collect()).collect())
}
