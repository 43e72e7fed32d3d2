//! A cluster is loaded with sixteen times its split size, gets a fourth store, and is emptied.

use std::collections::BTreeMap;
use std::io;
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use neokv_encoding::region::Descriptor;

use super::super::figures::Figure;
use super::super::procfs::bytes_in;
use super::super::scaled;
use super::client::Client;
use super::elastic::{QUIET, figure, start};
use super::systems::connect;
use crate::cluster::Cluster;

/// Bytes of a value.
const VALUE: usize = 4_000;

/// Clients that load the data.
const CLIENTS: u32 = 64;

/// How long an emptied cluster may take to shrink.
const PATIENCE: Duration = Duration::from_secs(600);

pub(super) fn growth(arguments: &[&str], scale: f64) -> io::Result<Vec<Figure>> {
    let mut cluster = start(3, 1, arguments)?;
    let split_size = u64::from(scaled(64_000_000, scale)).max(1 << 20);
    cluster.neoctl(&format!("meta settings --split-size {split_size}"))?;
    load(&cluster, split_size * 1000 / 64)?;
    cluster.wait_until_at_rest(QUIET * 3)?;
    let (regions, full) = (cluster.regions()?.len(), disk_bytes(&cluster)?);

    cluster.add_store(&[])?;
    cluster.wait_until_at_rest(QUIET * 3)?;
    let (sizes, leaders) = shares(&cluster)?;
    let before = cluster.descriptors()?;
    std::thread::sleep((QUIET * 6).mul_f64(scale));
    let moves = cluster.descriptors()?.iter().filter(|region| !before.contains(region)).count();

    let began = Instant::now();
    // Without --proxy, a store empties the Regions that it leads.
    for store in cluster.running() {
        cluster.ask(store, "FLUSHALL")?;
    }
    let wait = |is_so: &dyn Fn() -> io::Result<bool>| {
        while !is_so()? && began.elapsed() < PATIENCE {
            std::thread::sleep(Duration::from_secs(1));
        }
        Ok::<f64, io::Error>(began.elapsed().as_secs_f64())
    };
    let merged = wait(&|| Ok(cluster.regions()?.len() == 1))?;
    let freed = wait(&|| Ok(disk_bytes(&cluster)? < full / 10))?;
    let what = |of: &str| format!("{regions} Regions, 4 stores: {of} furthest from even");
    Ok(vec![
        figure(&what("size"), unevenness(&sizes), 15.0, "%"),
        figure(&what("leaders"), unevenness(&leaders), 15.0, "%"),
        figure("Regions that changed afterwards", moves as f64, 0.0, ""),
        figure("FLUSHALL until there is one Region", merged, 300.0, "s"),
        figure(
            &format!("FLUSHALL until 90 % of {} MB are free", full / 1_000_000),
            freed,
            300.0,
            "s",
        ),
    ])
}

/// Writes so many bytes that cannot be compressed much.
pub(super) fn load(cluster: &Cluster, bytes: u64) -> io::Result<()> {
    let keys = bytes / VALUE as u64 / u64::from(CLIENTS);
    let fill = async |(number, client): (u64, &mut Client)| {
        let mut random = fastrand::Rng::with_seed(number);
        for key in 0..keys {
            let value: String = (0..VALUE).map(|_| random.alphanumeric()).collect();
            client.set(&format!("key:{number}:{key}"), &value).await?;
        }
        Ok::<(), io::Error>(())
    };
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let mut clients = connect(cluster, CLIENTS).await?;
        try_join_all((0..).zip(&mut clients).map(fill)).await.map(drop)
    })
}

/// The bytes and the leaders of each store.
fn shares(cluster: &Cluster) -> io::Result<(Vec<u64>, Vec<u64>)> {
    let described = cluster.meta().describe()?;
    let mut sizes: BTreeMap<u64, u64> = described.stores.iter().map(|it| (it.id, 0)).collect();
    for region in &described.regions {
        for peer in Descriptor::decode(&region.descriptor).map_err(io::Error::other)?.peers {
            *sizes.entry(peer.store).or_default() += region.usage.map_or(0, |usage| usage.size);
        }
    }
    Ok((sizes.into_values().collect(), described.stores.iter().map(|it| it.leaders).collect()))
}

/// The greatest distance from the mean, in percent of it.
fn unevenness(values: &[u64]) -> f64 {
    let mean = values.iter().sum::<u64>() as f64 / values.len() as f64;
    values.iter().map(|value| (*value as f64 - mean).abs() / mean * 100.0).fold(0.0, f64::max)
}

/// Bytes in the directories of all stores.
fn disk_bytes(cluster: &Cluster) -> io::Result<u64> {
    cluster.running().into_iter().map(|store| Ok(bytes_in(cluster.server(store)?.data()))).sum()
}
