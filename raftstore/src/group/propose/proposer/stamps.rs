//! Time and chance enter the log here, so that apply needs neither.

use std::sync::atomic::Ordering;

use neokv_encoding::hlc;

use super::Proposer;
use crate::base::random::SplitMix64;
use crate::machine::{Stamp, StateMachine};

/// The stamps of one proposer: strictly growing clock values, and seeds.
pub(super) struct Stamps {
    next: u64,
    seeds: SplitMix64,
}

impl Stamps {
    pub(super) fn new() -> Stamps {
        Stamps { next: 0, seeds: SplitMix64::from_entropy() }
    }

    /// The stamp of an entry with so many commands. Each command owns one value of the clock.
    pub(super) fn next(&mut self, commands: usize, now_ms: u64, applied: u64) -> Stamp {
        let hlc = self.next.max(applied).max(hlc::in_era_of(applied, now_ms));
        self.next = hlc + commands as u64;
        Stamp { hlc, seed: self.seeds.next_u64() }
    }

    /// Later stamps are not below `clock`: the last entry has taken more values than it reserved.
    pub(super) fn skip_to(&mut self, clock: u64) {
        self.next = self.next.max(clock);
    }
}

impl<M: StateMachine> Proposer<M> {
    /// The time before which no entry is stamped that is not applied yet. `now_ms` was read before
    /// this call, and an entry counts as in flight before it is stamped.
    pub(crate) fn settled_ms(&self, now_ms: u64) -> u64 {
        if self.window.in_flight() == 0 {
            return now_ms;
        }
        let applied = hlc::ms(self.parts.published.clock());
        // Not across a rewind.
        let since = Some(self.busy_since_ms.load(Ordering::Acquire)).filter(|ms| *ms <= now_ms);
        applied.max(since.unwrap_or(0))
    }

    /// Settles the time up to `until_ms`, if only a long evaluation keeps it from that.
    pub(crate) fn overtake(&self, until_ms: u64) {
        self.overtaking.overtake(until_ms, || {
            let is_alone = self.window.in_flight() == 1;
            if is_alone {
                self.busy_since_ms.fetch_max(until_ms, Ordering::AcqRel);
            }
            is_alone
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stamps_grow_by_the_number_of_commands_even_when_the_clock_stands_still_or_goes_back() {
        let mut stamps = Stamps::new();
        let first = stamps.next(3, 1000, 0);
        let second = stamps.next(2, 1000, 0);
        let third = stamps.next(1, 10, 0);
        assert_eq!(first.hlc, 1000 << 16);
        assert_eq!((second.hlc, third.hlc), (first.hlc + 3, first.hlc + 5));
        assert_ne!(first.seed, second.seed);
        assert_eq!(stamps.next(1, 1001, 0).hlc, 1001 << 16);
    }

    #[test]
    fn stamps_continue_where_an_earlier_leader_stopped() {
        let mut stamps = Stamps::new();
        assert_eq!(stamps.next(1, 1000, 77 << 32).hlc, 77 << 32);
    }
}
