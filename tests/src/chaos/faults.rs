//! What befalls a cluster: one row for each fault, one function that does it and undoes it.
//!
//! Before a fault is undone, it must have shown: others lead, writes are refused, a snapshot was
//! needed. One that did nothing is an error, because who survives that has proved nothing.

use std::cmp::Ordering;
use std::io;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use neokv_resp::client::Value;

use super::meta_faults::{
    isolate_meta, kill_any_meta, kill_meta, part_meta, pause_meta, replace_meta,
};
use super::stage::Stage;
use super::upgrade::upgrade;
use super::zones::{grow, isolate_zone, kill_zone, replace};
use crate::client::Connection;
use crate::cluster::client::{Client, Outcome, key_in};
use crate::cluster::meta::Wish;
use crate::cluster::{Cluster, Direction, Exit, Node, Release};

/// The fault that needs a cluster of the previous release, and so comes first and once.
pub const MIXED_RELEASES: &str = "mixed-releases";

/// Longer than an election takes.
const ELECTION: Duration = Duration::from_secs(4);

/// How long a leader that has resumed may take to answer or refuse a read.
const RESUMED_READ: Duration = Duration::from_secs(30);

/// How far a clock jumps, in milliseconds.
const JUMP_MS: i64 = 2_000;

/// How far a wrong clock is off, in milliseconds.
const DAYS_MS: i64 = 3 * 86_400_000;

/// For how long the log is kept for a store that is away.
pub(super) const RETENTION: Duration = Duration::from_secs(2);

/// Size of the values that make a log long.
const LARGE: usize = 100_000;
/// How many of them: several times the log that stores keep here.
const MANY: u32 = 100;

/// A fault.
pub struct Fault {
    /// Its name on the command line.
    pub name: &'static str,
    /// What happens, for people.
    pub what: &'static str,
    /// Whether it needs a network and disks of its own.
    pub(super) needs_sandbox: bool,
    /// How far it lets the clock of a leader be wrong.
    pub(super) skew: Duration,
    /// Does it, lets some time pass, sees that it had an effect, and undoes it.
    pub(super) strike: fn(&mut Stage<'_>) -> io::Result<()>,
}

/// Every fault.
pub const FAULTS: &[Fault] = &[
    fault("kill-leader", "the store that leads most Regions is killed", kill_leader),
    fault("kill-any", "a store is killed", kill_any),
    fault("kill-all", "all stores and meta servers are killed at once", kill_all),
    fault("kill-meta", "the meta server that leads is killed", kill_meta),
    fault("kill-any-meta", "a meta server is killed", kill_any_meta),
    fault("slow", "a store runs for a hundredth of the time", slow),
    fault("pause", "the store that leads most Regions stands still for a while", pause),
    fault("transfer", "the store that leads most Regions hands them over", transfer),
    fault("replace", "a store is added, another one is emptied, and one is killed", replace),
    fault("grow", "the cluster grows from three stores to five, and back", grow),
    fault("fall-behind", "a store is away until the log that it needs is gone", fall_behind),
    fault("hibernate", "all Regions hibernate, and then a store stops", hibernate),
    fault("stale-copy", "a store is started on an old copy of its directory", stale_copy),
    fault("clone", "a copy of a running store is started elsewhere", clone),
    fault("replace-meta", "a meta server is lost, and its replacement leads", replace_meta),
    fault("pause-meta", "the meta server that leads stands still for a while", pause_meta),
    fault("kill-zone", "a zone is killed while replicas move between its stores", kill_zone),
    fault(MIXED_RELEASES, "a rolling upgrade with a roll-back; once, at the start", upgrade),
    in_sandbox("isolate", "the store that leads most Regions is cut off from the others", isolate),
    in_sandbox("mute", "what the store that leads most Regions sends is lost", mute),
    in_sandbox("deafen", "the store that leads most Regions hears nothing", deafen),
    in_sandbox("full-disk", "the disk of the store that leads most Regions is full", full_disk),
    in_sandbox("hung-disk", "no sync of the store that leads most Regions returns", hung_disk),
    in_sandbox("power-loss", "all members lose power, and what they had not synced", power_loss),
    Fault {
        skew: Duration::from_millis(JUMP_MS.unsigned_abs()),
        ..in_sandbox("clock", "the clock of the store that leads most Regions jumps", clock)
    },
    Fault {
        // The maximum offset of 5 s, and the time until a store notices that it is exceeded.
        skew: Duration::from_secs(10),
        ..in_sandbox("wrong-clock", "the clock of a store is off by days", wrong_clock)
    },
    in_sandbox("part", "two stores do not reach each other, but all others", part),
    in_sandbox("isolate-meta", "the meta server that leads loses the other two", isolate_meta),
    in_sandbox("part-meta", "some or all stores are cut off from the meta servers", part_meta),
    in_sandbox("isolate-zone", "the zone of the meta server that leads is cut off", isolate_zone),
];

const fn fault(
    name: &'static str,
    what: &'static str,
    strike: fn(&mut Stage<'_>) -> io::Result<()>,
) -> Fault {
    Fault { name, what, needs_sandbox: false, skew: Duration::ZERO, strike }
}

const fn in_sandbox(
    name: &'static str,
    what: &'static str,
    strike: fn(&mut Stage<'_>) -> io::Result<()>,
) -> Fault {
    Fault { needs_sandbox: true, ..fault(name, what, strike) }
}

fn kill_leader(stage: &mut Stage<'_>) -> io::Result<()> {
    let leader = stage.cluster.busiest()?;
    stage.kill(leader)
}

fn kill_any(stage: &mut Stage<'_>) -> io::Result<()> {
    let store = stage.any()?;
    stage.kill(store)
}

fn kill_all(stage: &mut Stage<'_>) -> io::Result<()> {
    stage.watchdog.set_healthy(false);
    stage.cluster.restart_all(|_, _| Ok(()))?;
    stage.watchdog.set_healthy(true);
    Ok(())
}

fn power_loss(stage: &mut Stage<'_>) -> io::Result<()> {
    stage.watchdog.set_healthy(false);
    stage.cluster.restart_all(|cluster, nodes| {
        let lost = nodes.iter().map(|it| cluster.machine_of(*it)?.lose_unsynced(&mut stage.random));
        match lost.sum::<io::Result<u64>>()? {
            0 => Err(io::Error::other("no unsynced byte was lost")),
            _ => Ok(()),
        }
    })?;
    stage.watchdog.set_healthy(true);
    Ok(())
}

/// It is never silent for as long as an election timeout.
fn slow(stage: &mut Stage<'_>) -> io::Result<()> {
    let store = stage.any()?;
    for _ in 0..20 {
        stage.cluster.pause(store)?;
        std::thread::sleep(Duration::from_millis(297));
        stage.cluster.resume(store)?;
        std::thread::sleep(Duration::from_millis(3));
    }
    Ok(())
}

/// The old leader also resumes with reads in its sockets that were sent after its successors wrote.
/// The other clients have mostly turned away from it by then.
fn pause(stage: &mut Stage<'_>) -> io::Result<()> {
    let leader = stage.cluster.busiest()?;
    let mut readers = Vec::new();
    for slots in stage.cluster.led_by(leader)? {
        let connection = Connection::open_at(stage.cluster.address(leader)?, RESUMED_READ)?;
        readers.push((format!("{{{}}}paused", key_in(slots)?), connection));
    }
    stage.cluster.pause(leader)?;
    stage.cluster.wait_until_deposed(leader)?;
    stage.wait(&[leader])?;
    let others = stage.cluster.running().into_iter().filter(|store| *store != leader);
    let others = others.map(|store| stage.cluster.address(store));
    let (mut writer, mut counts) = (Client::new(others.collect::<io::Result<_>>()?), Vec::new());
    for (key, connection) in &mut readers {
        counts.push(writer.insist(&["INCR", key.as_str()])?);
        connection.queue(&["GET", key.as_str()]);
        connection.flush()?;
    }
    stage.cluster.resume(leader)?;
    for ((key, mut connection), count) in readers.into_iter().zip(counts) {
        let reply = connection.receive()?;
        let read: i64 = reply.as_text().and_then(|text| text.parse().ok()).unwrap_or(0);
        if !reply.is_error() && !matches!(count, Value::Integer(count) if read >= count) {
            let why = format!("stale read at a paused leader: {key} is {count:?}, not {reply:?}");
            return Err(io::Error::other(why));
        }
    }
    Ok(())
}

fn transfer(stage: &mut Stage<'_>) -> io::Result<()> {
    let leader = stage.cluster.busiest()?;
    let id = stage.cluster.id(leader)?;
    stage.cluster.meta().wish(id, Wish::EvictLeaders)?;
    stage.cluster.wait_until_deposed(leader)?;
    stage.cluster.meta().wish(id, Wish::Serve)
}

fn fall_behind(stage: &mut Stage<'_>) -> io::Result<()> {
    let store = stage.any()?;
    stage.cluster.kill(store)?;
    // The others notice within a second that it is away.
    std::thread::sleep(RETENTION + Duration::from_secs(1));
    let mut client = stage.cluster.client();
    let value = "x".repeat(LARGE);
    for number in 0..MANY {
        let key = format!("large-{number}");
        if let Outcome::NotDone(why) = client.call(&key, &["SET", &key, &value]) {
            return Err(io::Error::other(format!("no write while one store is away: {why}")));
        }
    }
    let before = stage.cluster.snapshots(store)?;
    stage.cluster.restart(store)?;
    stage.cluster.wait_until("the store has needed a snapshot", || {
        Ok(stage.cluster.snapshots(store)? > before)
    })?;
    stage.wait_until_whole()
}

/// Either the clients wake the Regions of the store, or the other stores notice that it is gone.
fn hibernate(stage: &mut Stage<'_>) -> io::Result<()> {
    stage.watchdog.set_healthy(false);
    stage.watchdog.set_stores(Vec::new());
    stage.load.set_resting(true);
    let (reshaper, is_killed) = (stage.reshaper, stage.random.bool());
    let leader = reshaper.holding(|| {
        stage.cluster.wait_until_whole()?;
        stage.cluster.wait_until_hibernating()?;
        let leader = stage.cluster.busiest()?;
        if is_killed { stage.cluster.kill(leader) } else { stage.cluster.pause(leader) }?;
        if stage.random.bool() {
            stage.cluster.wait_until_deposed(leader)?;
        }
        Ok::<usize, io::Error>(leader)
    })?;
    stage.load.set_resting(false);
    stage.watch_running()?;
    stage.watchdog.set_healthy(true);
    stage.cluster.wait_until_deposed(leader)?;
    stage.wait(&[leader])?;
    if is_killed { stage.cluster.restart(leader) } else { stage.cluster.resume(leader) }?;
    stage.watch_running()
}

fn stale_copy(stage: &mut Stage<'_>) -> io::Result<()> {
    let store = stage.any()?;
    let copy = stage.cluster.copy_directory(store)?;
    stage.cluster.wait_for_heartbeat(store)?;
    stage.cluster.kill(store)?;
    Exit::refused(&mut stage.cluster.spawn_instead_of(store, copy.path())?, &["is stale"])?;
    stage.wait(&[store])?;
    stage.cluster.restart(store)
}

fn clone(stage: &mut Stage<'_>) -> io::Result<()> {
    let store = stage.any()?;
    let (id, copy) = (stage.cluster.id(store)?, stage.cluster.copy_directory(store)?);
    let mut clone = stage.cluster.spawn_elsewhere(Release::Current, copy.path())?;
    Exit::refused(&mut clone, &["is stale", "is already running"])?;
    stage.cluster.wait_for_heartbeat(store)?;
    match stage.cluster.id(store)? == id {
        true => Ok(()),
        false => Err(io::Error::other("the store has lost its address to its clone")),
    }
}

fn cut_off(stage: &mut Stage<'_>, direction: Direction) -> io::Result<()> {
    let leader = stage.cluster.busiest()?;
    stage.cluster.isolate(&[Node::Store(leader)], direction)?;
    stage.cluster.wait_until_deposed(leader)?;
    stage.wait(&[leader])?;
    stage.cluster.heal()
}

fn isolate(stage: &mut Stage<'_>) -> io::Result<()> {
    cut_off(stage, Direction::Both)
}

fn mute(stage: &mut Stage<'_>) -> io::Result<()> {
    cut_off(stage, Direction::Outgoing)
}

fn deafen(stage: &mut Stage<'_>) -> io::Result<()> {
    cut_off(stage, Direction::Incoming)
}

fn part(stage: &mut Stage<'_>) -> io::Result<()> {
    let one = stage.cluster.busiest()?;
    let others = stage.cluster.running().into_iter().filter(|store| *store != one);
    let other = stage.random.choice(others.collect::<Vec<_>>());
    let other = other.ok_or_else(|| io::Error::other("one store runs alone"))?;
    stage.cluster.part(one, other)?;
    stage.cluster.wait_until("a leader misses a replica", || {
        Ok(stage.cluster.meta().describe()?.regions.iter().any(|it| !it.pending.is_empty()))
    })?;
    std::thread::sleep(ELECTION);
    stage.wait(&[one, other])?;
    stage.cluster.heal()
}

fn full_disk(stage: &mut Stage<'_>) -> io::Result<()> {
    let leader = stage.cluster.busiest()?;
    stage.cluster.machine(leader)?.fill_disk()?;
    stage.cluster.wait_until("the store refuses writes", || {
        Ok(stage.cluster.says(leader, "INFO neokv", "disk_writes_refused:1"))
    })?;
    stage.cluster.wait_until_deposed(leader)?;
    // The others take all writes, also those of a client that knows only the full store.
    for number in 0..50 {
        let (key, address) = (format!("full-{number}"), stage.cluster.address(leader)?);
        if let Outcome::NotDone(why) = Client::new([address].into()).call(&key, &["SET", &key, "x"])
        {
            return Err(io::Error::other(format!("no write while one disk is full: {why}")));
        }
    }
    stage.wait(&[leader])?;
    stage.cluster.machine(leader)?.free_disk()
}

fn hung_disk(stage: &mut Stage<'_>) -> io::Result<()> {
    let leader = stage.cluster.busiest()?;
    stage.cluster.machine(leader)?.delay_syncs(Duration::MAX)?;
    stage.cluster.wait_until_deposed(leader)?;
    stage.wait(&[leader])?;
    stage.cluster.machine(leader)?.delay_syncs(Duration::ZERO)
}

/// The clock of a leader jumps ahead. Then the store restarts with a clock that is ahead or behind.
fn wrong_clock(stage: &mut Stage<'_>) -> io::Result<()> {
    let leader = stage.cluster.busiest()?;
    stage.cluster.machine(leader)?.set_clock(DAYS_MS)?;
    stage.cluster.wait_until_deposed(leader)?;
    stage.cluster.kill(leader)?;
    let offset = if stage.random.bool() { DAYS_MS } else { -DAYS_MS };
    stage.cluster.machine(leader)?.set_clock(offset)?;
    stage.cluster.restart(leader)?;
    stage.cluster.wait_for_finding("clock")?;
    stage.wait(&[leader])?;
    if !stage.cluster.led_by(leader)?.is_empty() {
        return Err(io::Error::other("a store leads although its clock is off by days"));
    }
    stage.cluster.machine(leader)?.set_clock(0)?;
    stage
        .cluster
        .wait_until("the store leads again", || Ok(!stage.cluster.led_by(leader)?.is_empty()))
}

/// Forth, then back, and one restart: a store adopts the time at its start.
fn clock(stage: &mut Stage<'_>) -> io::Result<()> {
    let leader = stage.cluster.busiest()?;
    for (jump, shown) in [(JUMP_MS, Ordering::Greater), (-JUMP_MS, Ordering::Less)] {
        stage.cluster.machine(leader)?.set_clock(jump)?;
        stage.cluster.wait_until("the store shows another time", || {
            Ok(wall_clock(stage.cluster, leader) == Some(shown))
        })?;
        stage.wait(&[])?;
    }
    stage.kill(leader)?;
    stage.cluster.machine(leader)?.set_clock(0)
}

/// Whether the wall clock of a store is ahead of ours, or behind.
fn wall_clock(cluster: &Cluster, store: usize) -> Option<Ordering> {
    let Value::Array(time) = cluster.ask(store, "TIME").ok()? else { return None };
    let theirs: u64 = time.first()?.as_text()?.parse().ok()?;
    let ours = SystemTime::now().duration_since(UNIX_EPOCH).ok()?;
    Some(theirs.cmp(&ours.as_secs()))
}
