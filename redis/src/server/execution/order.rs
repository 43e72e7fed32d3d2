//! How a pipeline keeps its order over several Regions.
//!
//! Outside cluster mode a client sees one server, so its commands take effect in the order sent.
//! There are two ways to that:
//!
//! ```text
//! Regions   1 1 1 2 2            a round for each run of one Region, one after the other
//! Regions   1 2 3 1 4 2 3 1      one spanning group: three commits, or two round trips for reads
//! ```
//!
//! In cluster mode clients split their pipelines by node, and cannot rely on that order. So there
//! all Regions work at the same time.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::command::declare::keys::keys;
use crate::command::declare::{CommandGroup, KeyFlag};
use crate::evaluate::groups::{MAX_KEYS, MAX_REQUESTS};
use crate::machine::LogCommand;
use crate::server::Context;

/// A group ends before this many commands in a row that need none.
const MAX_GAP: usize = 16;

/// Up to this many rounds take no longer than a group.
const MAX_ROUNDS: usize = 4;

/// A group ends at this many bytes of commands. Its Commit holds all that they write.
const MAX_BYTES: usize = 1 << 20;

/// Whether a command must take effect after those before it in other Regions too.
#[inline]
pub(crate) fn is_total(context: &Context) -> bool {
    !context.cluster_mode
}

/// What decides whether a command is worth a place in a group.
pub(crate) struct Footprint {
    /// The Region of its keys. `None` if they are in several, or if that is not known.
    pub(crate) region: Option<u64>,
    /// Whether it may turn out to need other Regions.
    pub(crate) may_span: bool,
    pub(crate) keys: usize,
    pub(crate) bytes: usize,
}

/// The first commands of a pipeline that would form one group.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Stretch {
    pub(crate) len: usize,
    /// How many rounds they take without a group.
    rounds: usize,
}

impl Stretch {
    /// Finds it among commands that may all share a group. It has the first one in any case.
    pub(crate) fn of(commands: impl Iterator<Item = Footprint>) -> Stretch {
        let mut stretch = Stretch { len: 1, rounds: 0 };
        let mut previous = None;
        let mut keys = 0;
        let mut bytes = 0;
        for (index, command) in commands.take(MAX_REQUESTS).enumerate() {
            keys += command.keys;
            bytes += command.bytes;
            if keys > MAX_KEYS || bytes > MAX_BYTES || index >= stretch.len + MAX_GAP {
                break;
            }
            // One without keys, such as a message, goes wherever the one before it does.
            let has_place = command.keys > 0;
            let changes = has_place && (command.region.is_none() || command.region != previous);
            if changes {
                stretch.rounds += 1;
                previous = command.region;
            }
            if changes || command.may_span {
                stretch.len = index + 1;
            }
        }
        stretch
    }

    /// Whether its commands change Regions so often that a group is faster than rounds.
    pub(crate) fn is_scattered(&self) -> bool {
        self.rounds > MAX_ROUNDS
    }
}

/// The keys that a group may give something for which a client is blocked. That client is served
/// only after the group, so no later command of the group may take it away.
#[derive(Default)]
pub(crate) struct FedKeys<'a>(BTreeSet<&'a Bytes>);

impl<'a> FedKeys<'a> {
    /// Whether a request pops from one of them, or deletes it.
    pub(crate) fn are_taken_by(&self, request: &LogCommand) -> bool {
        request.calls().any(|(command, args)| {
            let removes = command.keys.iter().any(|it| it.flags.contains(&KeyFlag::Delete));
            removes && keys(command.keys, args).any(|key| self.0.contains(key))
        })
    }

    /// Adds those of a request.
    pub(crate) fn add(&mut self, request: &'a LogCommand) {
        for (command, args) in request.calls() {
            let adds = command.keys.iter().any(|it| !it.flags.contains(&KeyFlag::Delete));
            let is_awaited_type = matches!(
                command.group,
                CommandGroup::List | CommandGroup::SortedSet | CommandGroup::Stream
            );
            if command.is_write() && adds && is_awaited_type {
                self.0.extend(keys(command.keys, args));
            }
        }
    }
}

/// How many commands a round may carry. If most of them come back, the next round carries fewer.
/// Otherwise a pipeline with many large reads would send its rest again after each of them.
#[derive(Clone, Copy)]
pub(crate) struct RoundLimit(usize);

impl Default for RoundLimit {
    fn default() -> RoundLimit {
        RoundLimit(usize::MAX)
    }
}

impl RoundLimit {
    #[inline]
    pub(crate) fn get(self) -> usize {
        self.0
    }

    /// Notes that a round has answered so many of the commands that it carried.
    pub(crate) fn note(&mut self, carried: usize, answered: usize) {
        self.0 = match answered < carried {
            true => answered.saturating_mul(2).saturating_add(2).max(carried / 2),
            false => self.0.saturating_mul(2),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each character is a command: a digit names its Region, `*` spans, and `m` has no keys.
    fn stretch(commands: &str) -> Stretch {
        Stretch::of(commands.chars().map(|it| Footprint {
            region: it.to_digit(10).map(u64::from),
            may_span: false,
            keys: usize::from(it != 'm'),
            bytes: 10,
        }))
    }

    #[test]
    fn a_stretch_ends_with_its_last_change_of_region() {
        assert_eq!(stretch("1111"), Stretch { len: 1, rounds: 1 });
        assert_eq!(stretch("1m1222"), Stretch { len: 4, rounds: 2 });
        assert_eq!(stretch("**1"), Stretch { len: 3, rounds: 3 });
        let gap = format!("12{}3", "2".repeat(MAX_GAP));
        assert_eq!(stretch(&gap), Stretch { len: 2, rounds: 2 });
        assert_eq!(stretch(&"12".repeat(1000)).len, MAX_REQUESTS);
        assert!(stretch("12121").is_scattered() && !stretch("11221122").is_scattered());
    }

    #[test]
    fn rounds_that_come_back_carry_a_few_times_the_pipeline_in_all() {
        let mut limit = RoundLimit::default();
        let mut all = 0;
        for left in (1..=4096).rev() {
            let carried = limit.get().min(left);
            limit.note(carried, 1);
            all += carried;
        }
        assert!(all < 7 * 4096, "{all}");
    }
}
