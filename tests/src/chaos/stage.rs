//! What faults work on, and how they overlap.
//!
//! While a fault is in effect it calls [`Stage::wait`]. Every other time, a second fault comes and
//! goes during that wait, on a member that the first has left alone. If both impair a store,
//! Regions may have no majority: answers are checked as always, but the watchdog pauses.

use std::io;
use std::time::Duration;

use fastrand::Rng;

use super::record::Load;
use super::reshaper::Reshaper;
use super::watchdog::Watchdog;
use crate::cluster::{Cluster, Node, sandbox};

/// How long each sync of a slow disk takes.
const SLOW_SYNC: Duration = Duration::from_millis(200);

/// A second fault. It waits for nothing of the cluster, which the first fault may prevent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Overlap {
    KillMeta,
    PauseMeta,
    Kill,
    Pause,
    Part,
    SlowDisk,
    PowerLoss,
}

/// What a fault works on.
pub(super) struct Stage<'a> {
    pub(super) cluster: &'a mut Cluster,
    pub(super) load: &'a Load,
    pub(super) watchdog: &'a Watchdog,
    pub(super) reshaper: &'a Reshaper,
    pub(super) random: Rng,
    /// Longest time for which a fault lasts after it has shown.
    pub(super) longest_wait: Duration,
    /// Whether faults overlap.
    pub(super) overlaps: bool,
    /// The second faults since this was last emptied.
    pub(super) overlapped: Vec<&'static str>,
}

impl Stage<'_> {
    /// Lets clients go on for a while, perhaps under a second fault. `impaired` are the stores that
    /// the first one concerns.
    pub(super) fn wait(&mut self, impaired: &[usize]) -> io::Result<()> {
        self.wait_without(&impaired.iter().copied().map(Node::Store).collect::<Vec<_>>())
    }

    /// As [`wait`](Self::wait), for a fault that concerns these members.
    pub(super) fn wait_without(&mut self, impaired: &[Node]) -> io::Result<()> {
        if !self.overlaps || self.random.bool() {
            self.sleep();
            return Ok(());
        }
        let mut others = self.cluster.running();
        others.retain(|store| !impaired.contains(&Node::Store(*store)));
        self.random.shuffle(&mut others);
        let mut metas = self.cluster.running_metas();
        metas.retain(|meta| !impaired.contains(&Node::Meta(*meta)));
        let meta = self.random.choice(metas);
        let meta = meta.ok_or_else(|| io::Error::other("every meta server is impaired"))?;
        let mut possible =
            vec![Overlap::KillMeta, Overlap::PauseMeta, Overlap::Kill, Overlap::Pause];
        if sandbox::is_inside() {
            possible.extend([Overlap::Part, Overlap::SlowDisk, Overlap::PowerLoss]);
        }
        let overlap = self.random.choice(possible).unwrap_or(Overlap::KillMeta);
        let spares_stores = matches!(overlap, Overlap::KillMeta | Overlap::PauseMeta);
        self.watchdog.set_healthy(spares_stores || impaired.iter().all(|it| it.store().is_none()));
        let name = self.overlap(overlap, &others, meta)?;
        self.watchdog.set_healthy(true);
        self.overlapped.push(name);
        Ok(())
    }

    /// Does a second fault to the first of these stores or to this meta server, undoes it, and
    /// returns its name.
    fn overlap(
        &mut self,
        overlap: Overlap,
        stores: &[usize],
        meta: usize,
    ) -> io::Result<&'static str> {
        match (overlap, stores) {
            (Overlap::Kill, &[store, ..]) => {
                self.cluster.kill(store)?;
                self.sleep();
                self.cluster.restart(store).map(|()| "a store killed")
            }
            (Overlap::Pause, &[store, ..]) => {
                self.cluster.pause(store)?;
                self.sleep();
                self.cluster.resume(store).map(|()| "a store paused")
            }
            (Overlap::Part, &[one, other, ..]) => {
                self.cluster.part(one, other)?;
                self.sleep();
                self.cluster.reconnect(one, other).map(|()| "two stores parted")
            }
            (Overlap::SlowDisk, &[store, ..]) => {
                self.cluster.machine(store)?.delay_syncs(SLOW_SYNC)?;
                self.sleep();
                self.cluster.machine(store)?.delay_syncs(Duration::ZERO).map(|()| "a slow disk")
            }
            (Overlap::PowerLoss, &[store, ..]) => {
                self.cluster.kill(store)?;
                self.cluster.machine(store)?.lose_unsynced(&mut self.random)?;
                self.sleep();
                self.cluster.restart(store).map(|()| "a store without power")
            }
            (Overlap::PauseMeta, _) => {
                self.cluster.pause_meta(meta)?;
                self.sleep();
                self.cluster.resume_meta(meta).map(|()| "a meta server paused")
            }
            _ => {
                self.cluster.kill_meta(meta)?;
                self.sleep();
                self.cluster.restart_meta(meta).map(|()| "a meta server killed")
            }
        }
    }

    /// Lets clients go on for a random time.
    pub(super) fn sleep(&mut self) {
        std::thread::sleep(self.longest_wait.mul_f64(self.random.f64()));
    }

    /// A store that runs.
    pub(super) fn any(&mut self) -> io::Result<usize> {
        let running = self.cluster.running();
        self.random.choice(running).ok_or_else(|| io::Error::other("no store runs"))
    }

    /// A meta server that runs.
    pub(super) fn any_meta(&mut self) -> io::Result<usize> {
        let running = self.cluster.running_metas();
        self.random.choice(running).ok_or_else(|| io::Error::other("no meta server runs"))
    }

    /// Kills a store, waits, and starts it again.
    pub(super) fn kill(&mut self, store: usize) -> io::Result<()> {
        self.cluster.kill(store)?;
        self.wait(&[store])?;
        self.cluster.restart(store)
    }

    /// Waits until every Region is whole, which none stays while Regions split and merge.
    pub(super) fn wait_until_whole(&self) -> io::Result<()> {
        self.reshaper.holding(|| self.cluster.wait_until_whole())
    }

    /// Lets the watchdog probe the stores that run now.
    pub(super) fn watch_running(&self) -> io::Result<()> {
        let addresses = self.cluster.running().into_iter().map(|it| self.cluster.address(it));
        self.watchdog.set_stores(addresses.collect::<io::Result<_>>()?);
        Ok(())
    }
}
