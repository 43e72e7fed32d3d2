//! What splits, merges, more stores, hibernation and backups cost and gain. Each measure starts its
//! own cluster, with default settings unless it says otherwise.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use neokv_encoding::slot::{SLOTS, SlotRange};

use super::super::figures::Figure;
use super::super::median;
use super::super::procfs::{peak_bytes, processor_time};
use super::super::scaled;
use super::growth::growth;
use super::load::paced;
use super::systems::connect;
use crate::cluster::client::{Client, key_in};
use crate::cluster::{Cluster, Options};

/// A measure, given further arguments of the stores and a scale that is one for the full size.
pub type Measure = fn(&[&str], f64) -> io::Result<Vec<Figure>>;

/// Every measure, by the name that `--only` takes.
pub const MEASURES: &[(&str, Measure)] = &[
    ("pause", pause),
    ("scale", scale_out),
    ("idle", idle),
    ("growth", growth),
    ("backup", backup),
    ("large", large),
];

/// How long nothing must change for a cluster to be at rest.
pub(in crate::bench) const QUIET: Duration = Duration::from_secs(5);

/// Writes per second under which three and six stores are compared.
const RATE: u32 = 2_000;

pub(super) fn start(stores: usize, regions: usize, arguments: &[&str]) -> io::Result<Cluster> {
    let cluster = Cluster::start(Options {
        stores,
        meta_arguments: vec![format!("--initial-regions={regions}")],
        store_arguments: arguments.iter().map(ToString::to_string).collect(),
        ..Options::default()
    })?;
    cluster.wait_until_whole()?;
    Ok(cluster)
}

pub(super) fn figure(what: &str, value: f64, target: f64, unit: &'static str) -> Figure {
    Figure { what: what.into(), value, target, unit }
}

/// The longest write of three clients, in each of many splits and merges of one Region. Two write
/// to its halves and one to another Region. The leader transfer that may follow is not included.
fn pause(arguments: &[&str], scale: f64) -> io::Result<Vec<Figure>> {
    let cluster = start(3, 2, arguments)?;
    let quarter = SLOTS / 4;
    let key =
        |number: u16| key_in(SlotRange { start: number * quarter, end: (number + 1) * quarter });
    let keys = [key(0)?, key(1)?, key(2)?];
    let (mut splits, mut merges, mut others) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..scaled(20, scale) {
        for is_split in [true, false] {
            cluster.wait_until_at_rest(Duration::from_secs(1))?;
            let ids: Vec<u64> = cluster.descriptors()?.iter().map(|region| region.id).collect();
            let &[left, right, ..] = ids.as_slice() else { return Err(io::Error::other("merged")) };
            let [one, two, other] = longest_writes(&cluster, &keys, || {
                match is_split {
                    true => cluster.meta().split(left, Some(quarter))?,
                    false => cluster.meta().merge(left, right)?,
                }
                cluster.wait_until("it is done", || Ok(cluster.regions()?.len() != ids.len()))?;
                // Until the clients have found the new Region.
                std::thread::sleep(Duration::from_millis(100));
                Ok(())
            })?;
            if is_split { &mut splits } else { &mut merges }.push(one.max(two));
            others.push(other);
        }
    }
    let worst = |all: &[f64]| all.iter().copied().fold(0.0, f64::max);
    Ok(vec![
        figure("longest write in a split, median", median(splits.clone()), 50.0, "ms"),
        figure("longest write in any split", worst(&splits), 50.0, "ms"),
        figure("longest write in a merge, median", median(merges.clone()), 200.0, "ms"),
        figure("longest write in any merge", worst(&merges), 200.0, "ms"),
        figure("longest write of another Region meanwhile, median", median(others), 20.0, "ms"),
    ])
}

/// The longest write of three clients, one for each Region, during each of many backups.
fn backup(arguments: &[&str], scale: f64) -> io::Result<Vec<Figure>> {
    let (cluster, folder) = (start(3, 3, arguments)?, tempfile::tempdir()?);
    cluster.wait_until_at_rest(QUIET)?;
    let keys: Vec<String> = cluster.regions()?.into_iter().map(key_in).collect::<Result<_, _>>()?;
    let keys = keys.try_into().map_err(|_| io::Error::other("expected three Regions"))?;
    let create = format!("backup create {}", folder.path().display());
    let mut longest = Vec::new();
    for _ in 0..scaled(20, scale) {
        let writes = longest_writes(&cluster, &keys, || cluster.neoctl(&create).map(drop))?;
        longest.push(writes.into_iter().fold(0.0, f64::max));
    }
    let worst = longest.iter().copied().fold(0.0, f64::max);
    Ok(vec![
        figure("longest write in a backup, median", median(longest), 200.0, "ms"),
        figure("longest write in any backup", worst, 200.0, "ms"),
    ])
}

/// The peak memory of each store after one SET of 100 MB that does not compress.
fn large(arguments: &[&str], scale: f64) -> io::Result<Vec<Figure>> {
    let cluster = start(3, 1, arguments)?;
    let (leader, mut value) = (cluster.busiest()?, vec![0; scaled(100_000_000, scale) as usize]);
    fastrand::Rng::with_seed(1).fill(&mut value);
    let reply = cluster.server(leader)?.connect()?.call(&[&b"SET"[..], b"large", &value])?;
    if reply.is_error() {
        return Err(io::Error::other(format!("failed to set the value: {reply:?}")));
    }
    // Until the log is flushed and the rows are written behind.
    std::thread::sleep(2 * QUIET);
    let peak = |store| {
        let role = if store == leader { "the leader" } else { "a follower" };
        let megabytes = peak_bytes(cluster.server(store)?)? as f64 / 1e6;
        Ok(figure(&format!("SET of 100 MB: peak memory of {role}"), megabytes, 350.0, "MB"))
    };
    (0..cluster.stores()).map(peak).collect()
}

/// Writes each key again and again while something happens. Returns milliseconds.
fn longest_writes(
    cluster: &Cluster,
    keys: &[String; 3],
    during: impl FnOnce() -> io::Result<()>,
) -> io::Result<[f64; 3]> {
    let is_over = &AtomicBool::new(false);
    let write = |mut client: Client, key: &str| {
        let mut longest = Duration::ZERO;
        while !is_over.load(Ordering::SeqCst) {
            let began = Instant::now();
            client.insist(&["SET", key, "x"])?;
            longest = longest.max(began.elapsed());
        }
        Ok::<f64, io::Error>(longest.as_secs_f64() * 1e3)
    };
    std::thread::scope(|scope| {
        let writers = keys.each_ref().map(|key| {
            let mut client = cluster.client();
            // Connected, and the Region awake.
            let warm = client.insist(&["SET", key, "x"]);
            scope.spawn(move || warm.and_then(|_| write(client, key)))
        });
        let happened = during();
        is_over.store(true, Ordering::SeqCst);
        let [one, two, three] = writers
            .map(|writer| writer.join().map_err(|_| io::Error::other("a client panicked"))?);
        happened.and(Ok([one?, two?, three?]))
    })
}

/// The processor time of the busiest store under a fixed rate of writes to twelve Regions.
fn scale_out(arguments: &[&str], scale: f64) -> io::Result<Vec<Figure>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let busiest = |stores: usize| {
        let cluster = start(stores, 12, arguments)?;
        let mut clients = runtime.block_on(connect(&cluster, 64))?;
        let time = Duration::from_secs(20).mul_f64(scale);
        // The scheduler balances by what it sees in the first turn.
        cluster.wait_until_at_rest(QUIET)?;
        runtime.block_on(paced(&mut clients, RATE, time))?;
        let times = || -> io::Result<Vec<Duration>> {
            (0..stores).map(|store| processor_time(cluster.server(store)?)).collect()
        };
        let before = times()?;
        let writes = runtime.block_on(paced(&mut clients, RATE, time))?;
        let spent = times()?.into_iter().zip(before).map(|(after, before)| after - before);
        Ok::<f64, io::Error>(spent.max().unwrap_or_default().as_secs_f64() / writes as f64)
    };
    let (three, six) = (busiest(3)?, busiest(6)?);
    let what = format!(
        "CPU per write of the busiest of 6 stores to 3 ({:.0} to {:.0} us)",
        six * 1e6,
        three * 1e6
    );
    Ok(vec![figure(&what, six / three, 0.65, "")])
}

/// What a thousand idle Regions cost the stores and meta servers, and how long they take to replace
/// a leader.
fn idle(arguments: &[&str], scale: f64) -> io::Result<Vec<Figure>> {
    let regions = scaled(1_000, scale) as usize;
    let began = Instant::now();
    let mut cluster = start(3, regions, arguments)?;
    let rest = |cluster: &Cluster| {
        cluster.wait_until_at_rest(QUIET)?;
        cluster.wait_until_hibernating()
    };
    let load = |seconds| {
        let time = || cluster.processes().map(processor_time).sum::<io::Result<Duration>>();
        let (before, watch) = (time()?, Duration::from_secs(seconds).mul_f64(scale));
        std::thread::sleep(watch);
        Ok::<f64, io::Error>((time()? - before).div_duration_f64(watch) * 100.0)
    };
    std::thread::sleep(Duration::from_secs(40).mul_f64(scale).saturating_sub(began.elapsed()));
    let early = format!("{regions} idle Regions, {:.0?} after their start", began.elapsed());
    let early = figure(&early, load(10)?, 10.0, "% of a core");
    rest(&cluster)?;
    let busy = load(30)?;

    let leader = cluster.busiest()?;
    let killed = failover(&mut cluster, leader, Cluster::kill)?;
    cluster.restart(leader)?;
    rest(&cluster)?;
    let leader = cluster.busiest()?;
    let silent = failover(&mut cluster, leader, |cluster, store| cluster.pause(store))?;
    cluster.resume(leader)?;
    Ok(vec![
        early,
        figure(&format!("{regions} idle Regions, at rest"), busy, 3.0, "% of a core"),
        figure("failover of hibernating Regions, store killed", killed, 3.0, "s"),
        figure("failover of hibernating Regions, store silent", silent, 3.0, "s"),
    ])
}

/// Seconds until the other stores lead all Regions. No client wakes them.
fn failover(
    cluster: &mut Cluster,
    lost: usize,
    lose: fn(&mut Cluster, usize) -> io::Result<()>,
) -> io::Result<f64> {
    let regions = cluster.regions()?.len();
    let began = Instant::now();
    lose(cluster, lost)?;
    let led = |store: usize| {
        let info = cluster.ask(store, "INFO everything")?;
        let mut lines = info.as_text().unwrap_or_default().lines();
        let count = lines.find_map(|line| line.strip_prefix("raft_regions_leading:")?.parse().ok());
        Ok::<usize, io::Error>(count.unwrap_or(0))
    };
    cluster.wait_until("the other stores lead", || {
        let others = (0..cluster.stores()).filter(|store| *store != lost);
        Ok(others.map(led).sum::<io::Result<usize>>()? >= regions)
    })?;
    Ok(began.elapsed().as_secs_f64())
}
