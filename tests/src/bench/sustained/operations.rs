//! Times what an operator does to a loaded system: restart, repair, backup, flush and restore.
//!
//! No client sends anything meanwhile, and `neoctl` has its defaults, such as the rate limit of a
//! backup. The backup is on the same disk as the data, which therefore needs room for both.

use std::io;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use neokv_resp::client::Value;

use super::plan::{Kind, Plan};
use super::systems::System;
use crate::bench::procfs::bytes_in;
use crate::caretaker::Caretaker;
use crate::cluster::Cluster;
use crate::process::{Server, built_binary};

/// How long a wait may take: for a drain, or for the space of flushed keys.
const PATIENCE: Duration = Duration::from_mins(15);
/// A flushed store may keep a tenth of its space or this much for its logs, whichever is more.
const LOG_BYTES: u64 = 256 << 20;

/// Runs every operation once, and prints a line for each.
pub fn measure(
    plan: &Plan,
    kind: Kind,
    mut system: System,
    print: &mut impl FnMut(&str),
) -> io::Result<()> {
    let mut time = |what: &str, operation: &mut dyn FnMut() -> io::Result<()>| {
        let began = Instant::now();
        operation().map_err(|error| io::Error::other(format!("{what}: {error}")))?;
        print(&format!("{what}: {:.1} s", began.elapsed().as_secs_f64()));
        Ok::<(), io::Error>(())
    };
    let folder = tempfile::tempdir()?;
    let _caretaker = Caretaker::of(folder.path())?;
    let backups = folder.path().join("backups");
    let keys = count_keys(&system)?;

    time("restart after kill -9", &mut || restart(&mut system))?;
    expect_keys(&system, keys, "the restart")?;
    if let System::Cluster(cluster) = &mut system {
        time("replacing a store", &mut || replace_store(cluster))?;
        time("consistency check", &mut || cluster.neoctl("region consistency").map(drop))?;
    }
    time("backup", &mut || neoctl(&system, &["backup", "create"], &backups))?;

    let full = disk_bytes(&system)?;
    time("FLUSHALL", &mut || flush(&system))?;
    time("until the space has returned", &mut || wait_for_space(&system, full))?;
    drop(system);

    let target = if kind.is_cluster() {
        let target = System::start(kind, plan)?;
        time("restore", &mut || neoctl(&target, &["restore", "--write"], &backups))?;
        target
    } else {
        // A standalone server is restored into a directory, and started afterwards.
        let dir = folder.path().join("restored");
        time("restore", &mut || neoctl_in(&dir, &["restore", "--write"], &backups))?;
        let memory = format!("--memory={}", plan.memory);
        System::Server(Box::new(Server::neokv_in(&dir, &[&memory])?))
    };
    expect_keys(&target, keys, "the restore")
}

/// Kills the server or one store, and waits until it answers `DBSIZE` again.
fn restart(system: &mut System) -> io::Result<()> {
    match system {
        System::Server(server) => server.restart()?,
        System::Cluster(cluster) => {
            cluster.kill(0)?;
            cluster.restart(0)?;
            // A proxy forwards the command, so its reply does not show that the store has rejoined.
            cluster.wait_until_whole()?;
        }
    }
    count_keys(system).map(drop)
}

/// Kills a store, and follows `docs/recovery.md`: a new store joins, and the dead one is drained.
fn replace_store(cluster: &mut Cluster) -> io::Result<()> {
    let dead = cluster.id(0)?;
    cluster.kill(0)?;
    cluster.add_store(&[])?;
    cluster.neoctl(&format!("store drain {dead}"))?;
    let began = Instant::now();
    let has_replica = |cluster: &Cluster| {
        let mut peers = cluster.descriptors()?.into_iter().flat_map(|region| region.peers);
        Ok::<bool, io::Error>(peers.any(|peer| peer.store == dead))
    };
    while has_replica(cluster)? {
        pause(began, "the dead store still has replicas")?;
    }
    cluster.neoctl(&format!("store remove {dead}")).map(drop)
}

fn flush(system: &System) -> io::Result<()> {
    match ask(system, "FLUSHALL")? {
        Value::Error(text) => Err(io::Error::other(text)),
        _ => Ok(()),
    }
}

fn wait_for_space(system: &System, full: u64) -> io::Result<()> {
    let began = Instant::now();
    while disk_bytes(system)? > LOG_BYTES.max(full / 10) {
        pause(began, "the space has not returned")?;
    }
    Ok(())
}

/// Waits before the next look, or fails with this complaint once patience has run out.
fn pause(began: Instant, complaint: &str) -> io::Result<()> {
    if began.elapsed() > PATIENCE {
        return Err(io::Error::other(format!("{complaint} after {PATIENCE:?}")));
    }
    std::thread::sleep(Duration::from_millis(500));
    Ok(())
}

/// The disk use of the fullest store.
fn disk_bytes(system: &System) -> io::Result<u64> {
    Ok(system.stores()?.iter().map(|store| bytes_in(store.data())).max().unwrap_or(0))
}

fn expect_keys(system: &System, expected: i64, step: &str) -> io::Result<()> {
    let found = count_keys(system)?;
    if found != expected {
        return Err(io::Error::other(format!("{found} of {expected} keys are there after {step}")));
    }
    Ok(())
}

fn count_keys(system: &System) -> io::Result<i64> {
    match ask(system, "DBSIZE")? {
        Value::Integer(keys) => Ok(keys),
        other => Err(io::Error::other(format!("DBSIZE returned {other:?}"))),
    }
}

fn ask(system: &System, command: &str) -> io::Result<Value> {
    let stores = system.stores()?;
    let store = stores.first().ok_or_else(|| io::Error::other("no store is running"))?;
    store.connect()?.words(command)
}

/// Runs a command of `neoctl` whose argument is the location of the backups.
fn neoctl(system: &System, words: &[&str], backups: &Path) -> io::Result<()> {
    match system {
        System::Server(server) => neoctl_in(server.data(), words, backups),
        System::Cluster(cluster) => {
            let mut command = Command::new(built_binary("neoctl")?);
            succeed(command.arg("--meta").arg(cluster.meta_addresses()).args(words).arg(backups))
        }
    }
}

fn neoctl_in(dir: &Path, words: &[&str], backups: &Path) -> io::Result<()> {
    let mut command = Command::new(built_binary("neoctl")?);
    succeed(command.arg("--dir").arg(dir).args(words).arg(backups))
}

fn succeed(command: &mut Command) -> io::Result<()> {
    let status = command.stdin(Stdio::null()).stdout(Stdio::null()).status()?;
    if !status.success() {
        return Err(io::Error::other(format!("{command:?}: {status}")));
    }
    Ok(())
}
