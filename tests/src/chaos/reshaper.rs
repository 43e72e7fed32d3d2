//! Splits and merges, asked for at random while the other faults come and go.
//!
//! Refusals are usual: a Region has an operator, a store is down, the meta servers elect. Only what
//! the meta servers show afterwards is counted, so the counts are lower bounds.

use std::collections::BTreeSet;
use std::io;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use fastrand::Rng;
use neokv_encoding::region::Descriptor;

use crate::cluster::meta::Meta;
use crate::cluster::shape::descriptors;

/// Pause between two requests.
const INTERVAL: Duration = Duration::from_millis(50);

/// How long a request may take: short, so that Regions also split while a meta server is paused.
pub(super) const PATIENCE: Duration = Duration::from_secs(2);

/// Keeps a cluster between half and twice its initial Regions.
pub(super) struct Reshaper {
    meta: Meta,
    regions: usize,
    is_held: AtomicBool,
    is_stopped: AtomicBool,
    splits: AtomicU64,
    merges: AtomicU64,
}

impl Reshaper {
    /// It does nothing if `regions` is zero.
    pub(super) fn new(meta: Meta, regions: usize) -> Reshaper {
        let (is_held, is_stopped, splits, merges) = Default::default();
        Reshaper { meta, regions, is_held, is_stopped, splits, merges }
    }

    /// Splits and merges while something happens.
    pub(super) fn run<T>(&self, random: Rng, during: impl FnOnce() -> T) -> T {
        std::thread::scope(|scope| {
            scope.spawn(|| self.work(random));
            // The scope waits for the thread, so that must stop also after a panic.
            let happened = std::panic::catch_unwind(AssertUnwindSafe(during));
            self.is_stopped.store(true, Ordering::SeqCst);
            happened.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }

    /// Asks for nothing while something happens.
    pub(super) fn holding<T>(&self, during: impl FnOnce() -> T) -> T {
        let was_held = self.is_held.swap(true, Ordering::SeqCst);
        let happened = during();
        self.is_held.store(was_held, Ordering::SeqCst);
        happened
    }

    /// Asks for nothing from now on, but still counts.
    pub(super) fn hold(&self) {
        self.is_held.store(true, Ordering::SeqCst);
    }

    /// How many splits and merges were seen.
    pub(super) fn counts(&self) -> (u64, u64) {
        (self.splits.load(Ordering::SeqCst), self.merges.load(Ordering::SeqCst))
    }

    /// Whether three splits and three merges were seen, or none is wanted.
    pub(super) fn has_done_enough(&self) -> bool {
        let (splits, merges) = self.counts();
        self.regions == 0 || splits.min(merges) > 2
    }

    fn work(&self, mut random: Rng) {
        let mut known: Option<BTreeSet<u64>> = None;
        while self.regions > 0 && !self.is_stopped.load(Ordering::SeqCst) {
            std::thread::sleep(INTERVAL);
            let Ok(described) = self.meta.describe() else { continue };
            let Ok(regions) = descriptors(&described) else { continue };
            let ids: BTreeSet<u64> = regions.iter().map(|region| region.id).collect();
            if let Some(before) = known.replace(ids.clone()) {
                self.splits.fetch_add(ids.difference(&before).count() as u64, Ordering::SeqCst);
                self.merges.fetch_add(before.difference(&ids).count() as u64, Ordering::SeqCst);
            }
            // Some Regions are left to repair and balance.
            let has_room = described.operators.len() <= self.regions / 2;
            if has_room && !self.is_held.load(Ordering::SeqCst) {
                let _refused = self.ask(&regions, &mut random);
            }
        }
    }

    /// The more Regions there are, the likelier is a merge.
    fn ask(&self, regions: &[Descriptor], random: &mut Rng) -> io::Result<()> {
        let wanted = random.usize(self.regions / 2..=self.regions * 2);
        if regions.len() > wanted {
            let Some([left, right]) = random.choice(regions.windows(2)) else { return Ok(()) };
            return self.meta.merge(left.id, right.id);
        }
        let Some(region) = random.choice(regions).filter(|it| it.slots.len() > 1) else {
            return Ok(());
        };
        let slot = random.bool().then(|| random.u16(region.slots.start + 1..region.slots.end));
        self.meta.split(region.id, slot)
    }
}
