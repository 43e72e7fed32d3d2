//! What a seed draws for the change journal, and the plots that aim at its feed.

use std::ops::Range;

use fastrand::Rng;
use neokv_engine::simulation::Place;

use super::plots::every;
use super::{Fault, Kind, Moment, Plot, Scenario, Workload, pick};

/// [`Plot::UnreadMerges`] repeats after this time.
const PERIOD_MS: u64 = 10_000;

/// When in a period the feed has no reader, so that ticks end and the clocks drift apart.
pub(super) const UNREAD_MS: Range<u64> = 2500..9600;

/// When in a period nothing is written. A write would repair the clock of a merged Region.
pub(super) const UNWRITTEN_MS: Range<u64> = 7500..PERIOD_MS;

/// The settings of the journal, and what the feed's workload does to it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Journal {
    pub retention_ms: u64,
    /// `None` for the default, which no run reaches.
    pub max_bytes: Option<u64>,
    /// Whether CONFIG SET enables and disables it, instead of a flag.
    pub is_switched: bool,
    /// Whether FLUSHALL is sent, which no other checker of replies expects.
    pub has_flushes: bool,
}

impl Scenario {
    /// Gives half of the seeds a journal, and consumers to those of them that have no plot.
    pub(super) fn draw_journal(&mut self, rng: &mut Rng) {
        if rng.bool() {
            self.data_path.workloads.extend(self.plot.is_none().then_some(Workload::Feed));
            self.enable_journal(rng);
        }
    }

    /// Makes the feed the only workload. Its plots take turns with the seed's own faults.
    pub(super) fn draw_feed(&mut self, seed: u64, rng: &mut Rng) {
        let plot = match seed % 7 {
            0 => Some(Plot::UnreadMerges),
            1 => Some(Plot::TrimmedPages),
            2 => Some(Plot::SkewedLeaders),
            3 => Some(Plot::SwitchedJournal),
            _ if self.zones.len() > 5 || self.plot == Some(Plot::NoisyLoad) => {
                Some(pick(rng, [Plot::TrimmedPages, Plot::SwitchedJournal]))
            }
            _ => None,
        };
        if let Some(plot) = plot {
            (self.delay_ms, self.regions) = (self.delay_ms.min(4), 2);
            self.data_path.percent.retain(|place, _| *place != Place::Compaction);
            self.data_path.percent.insert(Place::SmallBudget, pick(rng, [20, 50]));
            self.follow((plot, 3, 3), rng);
        }
        // Each write costs a tick in every other Region.
        (self.regions, self.split_keys) = (self.regions.min(5), self.split_keys.max(64));
        (self.data_path.workloads, self.rest_ms) = (vec![Workload::Feed], 1000);
        self.enable_journal(rng);
        self.data_path.journal.has_flushes = rng.u8(..3) == 0;
    }

    pub(super) fn enable_journal(&mut self, rng: &mut Rng) {
        const HOUR_MS: u64 = 3_600_000;
        let is_trimmed = match self.plot {
            Some(Plot::TrimmedPages) => true,
            // A trim would end the silence that these need.
            Some(
                Plot::LostQuorum | Plot::DeposedLeaders | Plot::UnreadMerges | Plot::SkewedFeed,
            ) => false,
            _ => rng.u8(..3) == 0,
        };
        let (retention_ms, max_bytes) = match is_trimmed {
            true => pick(rng, [(HOUR_MS, Some(2048)), (HOUR_MS, Some(4096)), (4000, None)]),
            false => (HOUR_MS, None),
        };
        let is_switched = self.plot == Some(Plot::SwitchedJournal);
        self.data_path.journal =
            Journal { retention_ms, max_bytes, is_switched, has_flushes: false };
        let flags = [
            Some(self.data_path.flags.clone()).filter(|flags| !flags.is_empty()),
            (!is_switched).then(|| format!("--journal-retention {}s", retention_ms / 1000)),
            max_bytes.map(|bytes| format!("--journal-size {bytes}")),
        ];
        self.data_path.flags = Vec::from_iter(flags.into_iter().flatten()).join(" ");
    }

    pub(super) fn unread_merges(&mut self) {
        self.data_path.percent.retain(|place, _| *place == Place::SmallBudget);
        for start in (0..6).map(|period| period * PERIOD_MS) {
            self.command_at(start + UNWRITTEN_MS.start, Kind::Merge(0));
            self.command_at(start + PERIOD_MS + 1000, Kind::Split(0));
        }
    }

    pub(super) fn trimmed_pages(&mut self, rng: &mut Rng) {
        self.data_path.percent.extend([(Place::Snapshot, 40), (Place::Permitted, 20)]);
        self.split_and_merge(rng);
    }

    pub(super) fn switched_journal(&mut self, rng: &mut Rng) {
        self.split_and_merge(rng);
        for at in every(15_000) {
            let after = Some(Moment::Event(pick(rng, ["FROZEN", "SPLIT"])));
            let kind = pick(rng, [Kind::Kill, Kind::Stall(Place::Apply)]);
            self.faults.push(Fault { after, ..Fault::new(at..at + 1500, kind, Vec::new()) });
        }
    }

    pub(super) fn skewed_leaders(&mut self, rng: &mut Rng) {
        self.regions = 3;
        for at in every(7000) {
            let [skewed, failed] = [(); 2].map(|()| vec![rng.usize(self.stores())]);
            let offset = Kind::ClockOffset(pick(rng, [-3000, 3000]));
            let failure = pick(rng, [Kind::Kill, Kind::PowerLoss, Kind::Partition, Kind::Pause]);
            self.faults.push(Fault::new(at..at + 5000, offset, skewed));
            self.faults.push(Fault::new(at + 2000..at + rng.u64(2500..6000), failure, failed));
        }
    }

    fn split_and_merge(&mut self, rng: &mut Rng) {
        for at in every(6000) {
            self.command_at(at, Kind::Split(rng.usize(..2)));
            self.command_at(at + 3000, Kind::Merge(rng.usize(..2)));
        }
    }

    fn command_at(&mut self, at: u64, kind: Kind) {
        self.faults.push(Fault::new(at..at + 1, kind, vec![self.stores().start]));
    }

    /// Whether such a fault may have begun by a time.
    pub fn has_had(&self, until_ms: u64, is_it: fn(Kind) -> bool) -> bool {
        self.faults.iter().any(|fault| fault.during.start <= until_ms && is_it(fault.kind))
    }
}

/// The end of this part of the current period, if a time is within it.
pub(super) fn end_of(part: Range<u64>, now_ms: u64) -> Option<u64> {
    let offset = now_ms % PERIOD_MS;
    (now_ms < 6 * PERIOD_MS && part.contains(&offset)).then(|| now_ms - offset + part.end)
}
