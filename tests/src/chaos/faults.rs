//! What befalls a cluster: one row for each fault, one function that does it and undoes it.
//!
//! Before a fault is undone, it must have shown: others lead, writes are refused, a snapshot was
//! needed. One that did nothing is an error, because who survives that has proved nothing.

use std::cmp::Ordering;
use std::io;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use fastrand::Rng;
use neokv_resp::client::Value;

use crate::cluster::client::{Client, Outcome};
use crate::cluster::meta::Wish;
use crate::cluster::{Cluster, Direction, METAS};

/// Longer than an election takes: a leader that is away for so long has a successor.
const LONG: Duration = Duration::from_secs(6);

/// How far a clock jumps, in milliseconds.
pub(super) const JUMP_MS: i64 = 2_000;

/// Size of the values that make a log long.
const LARGE: usize = 20_000;
/// How many of them: several times the log that stores keep here.
const MANY: u32 = 1_000;

/// A fault.
pub struct Fault {
    /// Its name on the command line.
    pub name: &'static str,
    /// What happens, for people.
    pub what: &'static str,
    /// Whether it needs a network and disks of its own.
    pub(super) needs_sandbox: bool,
    /// Does it, lets some time pass, sees that it had an effect, and undoes it.
    pub(super) strike: fn(&mut Stage<'_>) -> io::Result<()>,
}

/// What a fault works on.
pub(super) struct Stage<'a> {
    pub(super) cluster: &'a mut Cluster,
    pub(super) random: Rng,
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
    fault("fall-behind", "a store is away until the log that it needs is gone", fall_behind),
    in_sandbox("isolate", "the store that leads most Regions is cut off from the others", isolate),
    in_sandbox("mute", "what the store that leads most Regions sends is lost", mute),
    in_sandbox("deafen", "the store that leads most Regions hears nothing", deafen),
    in_sandbox("full-disk", "the disk of the store that leads most Regions is full", full_disk),
    in_sandbox("clock", "the clock of the store that leads most Regions jumps", clock),
    in_sandbox("part", "two stores do not reach each other, but all others", part),
];

const fn fault(
    name: &'static str,
    what: &'static str,
    strike: fn(&mut Stage<'_>) -> io::Result<()>,
) -> Fault {
    Fault { name, what, needs_sandbox: false, strike }
}

const fn in_sandbox(
    name: &'static str,
    what: &'static str,
    strike: fn(&mut Stage<'_>) -> io::Result<()>,
) -> Fault {
    Fault { name, what, needs_sandbox: true, strike }
}

impl Stage<'_> {
    /// Lets clients go on for a while: shorter or longer than an election takes.
    fn wait(&mut self) {
        std::thread::sleep(LONG.mul_f64(self.random.f64()));
    }

    fn any(&mut self) -> io::Result<usize> {
        let running = self.cluster.running();
        self.random.choice(running).ok_or_else(|| io::Error::other("no store runs"))
    }

    fn cut_off(&mut self, direction: Direction) -> io::Result<()> {
        let leader = self.cluster.busiest()?;
        self.cluster.isolate(leader, direction)?;
        std::thread::sleep(LONG);
        self.leads_nothing(leader)?;
        self.wait();
        self.cluster.heal()
    }

    /// Waits until others lead what a store has led.
    fn leads_nothing(&self, store: usize) -> io::Result<()> {
        let address = self.cluster.address(store)?.to_string();
        self.cluster.wait_until("the store leads nothing", || {
            Ok(self.cluster.meta().store(&address)?.leaders == 0)
        })
    }

    fn kill(&mut self, store: usize) -> io::Result<()> {
        self.cluster.kill(store)?;
        self.wait();
        self.cluster.restart(store)
    }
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
    let stores = stage.cluster.running();
    stores.iter().try_for_each(|store| stage.cluster.kill(*store))?;
    (0..METAS).try_for_each(|number| stage.cluster.kill_meta(number))?;
    (0..METAS).try_for_each(|number| stage.cluster.restart_meta(number))?;
    stores.iter().try_for_each(|store| stage.cluster.restart(*store))
}

fn kill_meta(stage: &mut Stage<'_>) -> io::Result<()> {
    let number = stage.cluster.kill_leading_meta()?;
    stage.wait();
    stage.cluster.restart_meta(number)
}

fn kill_any_meta(stage: &mut Stage<'_>) -> io::Result<()> {
    let number = stage.random.usize(..METAS);
    stage.cluster.kill_meta(number)?;
    stage.wait();
    stage.cluster.restart_meta(number)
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

fn pause(stage: &mut Stage<'_>) -> io::Result<()> {
    let leader = stage.cluster.busiest()?;
    stage.cluster.pause(leader)?;
    std::thread::sleep(LONG);
    stage.leads_nothing(leader)?;
    stage.cluster.resume(leader)
}

fn transfer(stage: &mut Stage<'_>) -> io::Result<()> {
    let leader = stage.cluster.busiest()?;
    let id = stage.cluster.id(leader)?;
    stage.cluster.meta().wish(id, Wish::EvictLeaders)?;
    stage.leads_nothing(leader)?;
    stage.cluster.meta().wish(id, Wish::Serve)
}

fn replace(stage: &mut Stage<'_>) -> io::Result<()> {
    let old = stage.any()?;
    let (id, address) = (stage.cluster.id(old)?, stage.cluster.address(old)?.to_string());
    stage.cluster.add_store(&[])?;
    stage.cluster.meta().wish(id, Wish::Drain)?;
    // While replicas move.
    stage.wait();
    kill_any(stage)?;
    stage.cluster.wait_until("the store is empty", || {
        Ok(stage.cluster.meta().store(&address)?.replicas == 0)
    })?;
    stage.cluster.meta().leave(id)?;
    stage.cluster.kill(old)
}

fn fall_behind(stage: &mut Stage<'_>) -> io::Result<()> {
    let store = stage.any()?;
    stage.cluster.kill(store)?;
    let mut client = stage.cluster.client();
    let value = "x".repeat(LARGE);
    for number in 0..MANY {
        let key = format!("large-{number}");
        if let Outcome::NotDone(why) = client.call(&key, &["SET", &key, &value]) {
            return Err(io::Error::other(format!("no write while one store is away: {why}")));
        }
    }
    let before = snapshots(stage.cluster, store)?;
    stage.cluster.restart(store)?;
    stage.cluster.wait_until("the store has needed a snapshot", || {
        Ok(snapshots(stage.cluster, store)? > before)
    })?;
    stage.cluster.wait_until_whole()
}

/// How many snapshots a store has got, as its log says.
fn snapshots(cluster: &Cluster, store: usize) -> io::Result<usize> {
    Ok(cluster.server(store)?.log().matches("snapshot installed").count())
}

fn isolate(stage: &mut Stage<'_>) -> io::Result<()> {
    stage.cut_off(Direction::Both)
}

fn mute(stage: &mut Stage<'_>) -> io::Result<()> {
    stage.cut_off(Direction::Outgoing)
}

fn deafen(stage: &mut Stage<'_>) -> io::Result<()> {
    stage.cut_off(Direction::Incoming)
}

fn part(stage: &mut Stage<'_>) -> io::Result<()> {
    let one = stage.cluster.busiest()?;
    let others = stage.cluster.running().into_iter().filter(|store| *store != one);
    let other = stage.random.choice(others.collect::<Vec<_>>());
    let other = other.ok_or_else(|| io::Error::other("one store runs alone"))?;
    stage.cluster.part(one, other)?;
    // To count the keys of a slot, it has to ask the store that leads it.
    let slot = stage.cluster.led_by(one)?.first().map(|slots| slots.start);
    let count = |slot| stage.cluster.ask(other, &format!("CLUSTER COUNTKEYSINSLOT {slot}"));
    if let Some(Ok(Value::Integer(_))) = slot.map(count)
        && stage.cluster.led_by(one)?.first().map(|slots| slots.start) == slot
    {
        return Err(io::Error::other("the two stores still reach each other"));
    }
    std::thread::sleep(LONG);
    stage.wait();
    stage.cluster.heal()
}

fn full_disk(stage: &mut Stage<'_>) -> io::Result<()> {
    let leader = stage.cluster.busiest()?;
    stage.cluster.machine(leader)?.fill_disk()?;
    stage.cluster.wait_until("the store refuses writes", || {
        Ok(stage.cluster.says(leader, "INFO neokv", "disk_writes_refused:1"))
    })?;
    stage.leads_nothing(leader)?;
    // The others take all writes, also those of a client that knows only the full store.
    for number in 0..50 {
        let (key, address) = (format!("full-{number}"), stage.cluster.address(leader)?);
        if let Outcome::NotDone(why) = Client::new([address].into()).call(&key, &["SET", &key, "x"])
        {
            return Err(io::Error::other(format!("no write while one disk is full: {why}")));
        }
    }
    stage.wait();
    stage.cluster.machine(leader)?.free_disk()
}

/// Forth, then back, and one restart: a store adopts the time at its start.
fn clock(stage: &mut Stage<'_>) -> io::Result<()> {
    let leader = stage.cluster.busiest()?;
    for (jump, shown) in [(JUMP_MS, Ordering::Greater), (-JUMP_MS, Ordering::Less)] {
        stage.cluster.machine(leader)?.set_clock(jump)?;
        stage.cluster.wait_until("the store shows another time", || {
            Ok(wall_clock(stage.cluster, leader) == Some(shown))
        })?;
        stage.wait();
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
