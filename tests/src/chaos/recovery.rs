//! How long a cluster takes to get over a loss: measured and printed, because it is what people
//! notice of a fault that is survived.
//!
//! | what | from | until |
//! | --- | --- | --- |
//! | a leader is killed | the kill | each Region that it led has taken a write |
//! | a store is lost for good | the kill | every Region has all its replicas again, elsewhere |
//! | a store was away for many writes | its start | it has them all, while clients go on to write |

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::cluster::client::{Client, key_in};
use crate::cluster::{Cluster, Options};

/// Writes that a store misses while it is away.
const MISSED: u64 = 100_000;

/// Clients that write them.
const WRITERS: u64 = 8;

/// Prints how long it takes: so many kills of leaders first, then the other losses.
///
/// # Errors
///
/// The cluster does not start, or does not recover at all.
pub fn measure(kills: u32, tell: &mut dyn FnMut(&str)) -> io::Result<()> {
    let quick = ["--disconnected-after=2", "--down-after=5"].map(str::to_owned).into();
    // Three stores: the replicas of one that is away have nowhere to go, so it has to catch up.
    let options = Options { meta_arguments: quick, ..Options::default() };
    let mut cluster = Cluster::start(options)?;
    let mut times = Vec::new();
    for _ in 0..kills {
        times.extend(under_load(&mut cluster, |cluster, _| lose_leader(cluster))?);
    }
    times.sort_unstable();
    let after = |percent: usize| {
        let at = times.len().saturating_sub(1) * percent / 100;
        times.get(at).copied().unwrap_or_default().as_secs_f64()
    };
    tell(&format!(
        "{kills} leaders killed under load, {} Regions without one: a write succeeded after \
         {:.2} s (median), {:.2} s (99 %), {:.2} s (longest)",
        times.len(),
        after(50),
        after(99),
        after(100),
    ));
    let (time, writes) = miss_writes(&mut cluster)?;
    tell(&format!(
        "a store was away for {MISSED} writes: it had them {:.1} s after its start, while clients \
         wrote {writes} more",
        time.as_secs_f64()
    ));
    let time = lose_store(&mut cluster)?;
    tell(&format!(
        "a store was lost for good: all replicas were there again after {:.1} s, of which 5 s were \
         to wait for it",
        time.as_secs_f64()
    ));
    tell(&format!("{} Regions: all replicas hold the same", cluster.compare_replicas()?));
    Ok(())
}

/// Kills the store that leads most Regions. Returns for each of these when it took a write.
fn lose_leader(cluster: &mut Cluster) -> io::Result<Vec<Duration>> {
    cluster.wait_until_whole()?;
    let leader = cluster.busiest()?;
    let mut probes = Vec::new();
    for slots in cluster.led_by(leader)? {
        let (mut client, key) = (cluster.client(), key_in(slots)?);
        // It knows whom to ask before the kill, as clients do.
        write(&mut client, &key)?;
        probes.push((client, key));
    }
    let times = std::thread::scope(|scope| {
        cluster.kill(leader)?;
        let killed = Instant::now();
        let probe = |(mut client, key): (Client, String)| {
            scope.spawn(move || write(&mut client, &key).map(|()| killed.elapsed()))
        };
        let probes: Vec<_> = probes.into_iter().map(probe).collect();
        let join = |probe: std::thread::ScopedJoinHandle<'_, io::Result<Duration>>| {
            probe.join().map_err(|_| io::Error::other("a client panicked"))?
        };
        probes.into_iter().map(join).collect::<io::Result<Vec<_>>>()
    })?;
    cluster.restart(leader)?;
    Ok(times)
}

/// A store misses writes. Returns how long it takes to catch up, and how many came meanwhile.
fn miss_writes(cluster: &mut Cluster) -> io::Result<(Duration, u64)> {
    cluster.wait_until_whole()?;
    let store = cluster.busiest()?;
    cluster.kill(store)?;
    under_load(cluster, |cluster, written| catch_up(cluster, store, written))
}

/// Does something while clients write. It is told how many writes they have begun.
fn under_load<T>(
    cluster: &mut Cluster,
    act: impl FnOnce(&mut Cluster, &AtomicU64) -> io::Result<T>,
) -> io::Result<T> {
    let (written, is_over) = (AtomicU64::new(0), AtomicBool::new(false));
    std::thread::scope(|scope| {
        let writers = (0..WRITERS).map(|writer| {
            let (mut client, written, is_over) = (cluster.client(), &written, &is_over);
            scope.spawn(move || {
                while !is_over.load(Ordering::SeqCst) {
                    let number = written.fetch_add(1, Ordering::SeqCst);
                    write(&mut client, &format!("load-{writer}-{number}"))?;
                }
                Ok::<(), io::Error>(())
            })
        });
        let writers: Vec<_> = writers.collect();
        let outcome = act(cluster, &written);
        is_over.store(true, Ordering::SeqCst);
        for writer in writers {
            writer.join().map_err(|_| io::Error::other("a client panicked"))??;
        }
        outcome
    })
}

fn catch_up(
    cluster: &mut Cluster,
    store: usize,
    written: &AtomicU64,
) -> io::Result<(Duration, u64)> {
    while written.load(Ordering::SeqCst) < MISSED {
        std::thread::sleep(Duration::from_millis(100));
    }
    let (began, before) = (Instant::now(), written.load(Ordering::SeqCst));
    cluster.restart(store)?;
    cluster.wait_until_whole()?;
    Ok((began.elapsed(), written.load(Ordering::SeqCst) - before))
}

/// A store never comes back. Returns how long it takes until nothing is missing.
fn lose_store(cluster: &mut Cluster) -> io::Result<Duration> {
    cluster.add_store(&[])?;
    cluster.wait_until_whole()?;
    let lost = cluster.busiest()?;
    let address = cluster.address(lost)?.to_string();
    cluster.kill(lost)?;
    let began = Instant::now();
    cluster.wait_until("the lost store has no replicas", || {
        Ok(cluster.meta().store(&address)?.replicas == 0)
    })?;
    cluster.wait_until_whole()?;
    Ok(began.elapsed())
}

/// Writes until a write is acknowledged.
fn write(client: &mut Client, key: &str) -> io::Result<()> {
    client.insist(&["SET", key, "x"]).map(drop)
}
