//! The waiters of one key, sorted into lanes by what they wait for.
//!
//! If a waiter finds nothing, neither would those after it in its lane. So a write costs the
//! waiters that it serves and one more for each lane that it can feed, however many are waiting.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use bytes::Bytes;
use neokv_commands::command::stream::{self, Awaited};
use neokv_encoding::metadata::KeyType;
use neokv_encoding::stream::Id;

use super::Waiter;
use crate::command::declare::keys::keys;
use crate::command::{Args, Command};

/// A waiter's place in a queue: when it arrived, and its id.
type Place = (u64, u64);

/// What the waiters of a lane wait for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::evaluate) enum Lane {
    /// An element of a list or a sorted set.
    Pop(KeyType),
    /// A stream entry, without a consumer group.
    Read,
    /// A stream entry that the consumer group of this name has not read.
    Group(Bytes),
}

/// The order in a lane: that of arrival. Only in [`Lane::Read`], where no waiter takes anything
/// from another, the ID after which it reads comes first.
pub(in crate::evaluate) type Turn = (Id, Place);

/// The waiters of one key.
#[derive(Default)]
pub(in crate::evaluate) struct Queue {
    waiters: BTreeMap<Place, Arc<Waiter>>,
    lanes: BTreeMap<Lane, BTreeSet<Turn>>,
    /// Whether a waiter has got nothing because the elements were promised to earlier ones.
    pub(in crate::evaluate) has_passed_over: bool,
}

impl Queue {
    pub(in crate::evaluate) fn is_empty(&self) -> bool {
        self.waiters.is_empty()
    }

    /// All waiters, in the order of their arrival.
    pub(in crate::evaluate) fn waiters(&self) -> impl Iterator<Item = &Arc<Waiter>> {
        self.waiters.values()
    }

    pub(in crate::evaluate) fn insert(&mut self, waiter: &Arc<Waiter>, lane: Lane, after: Id) {
        let place = (waiter.arrived, waiter.id);
        self.waiters.insert(place, Arc::clone(waiter));
        self.lanes.entry(lane).or_default().insert((after, place));
    }

    pub(in crate::evaluate) fn remove(&mut self, waiter: &Waiter, lane: &Lane, after: Id) {
        let place = (waiter.arrived, waiter.id);
        self.waiters.remove(&place);
        let Some(turns) = self.lanes.get_mut(lane) else { return };
        turns.remove(&(after, place));
        if turns.is_empty() {
            self.lanes.remove(lane);
        }
    }

    /// The first waiter of a lane after a turn.
    pub(in crate::evaluate) fn next(
        &self,
        lane: &Lane,
        after: Option<Turn>,
    ) -> Option<(Turn, Arc<Waiter>)> {
        let later = (after.map_or(Unbounded, Excluded), Unbounded);
        let mut turns = self.lanes.get(lane)?.range(later);
        turns.find_map(|turn| Some((*turn, Arc::clone(self.waiters.get(&turn.1)?))))
    }

    /// Whether a waiter reads for a consumer group.
    pub(in crate::evaluate) fn has_groups(&self) -> bool {
        matches!(self.lanes.last_key_value(), Some((Lane::Group(_), _)))
    }

    /// The lanes of consumer groups.
    pub(in crate::evaluate) fn groups(&self) -> Vec<Lane> {
        self.lanes.range(Lane::Group(Bytes::new())..).map(|(lane, _)| lane.clone()).collect()
    }
}

/// The keys that a blocking command waits for, each with its lane and the ID of its turn.
pub(in crate::evaluate) fn awaited<'a>(
    command: &'static Command,
    args: &'a Args,
) -> Vec<(&'a Bytes, Lane, Id)> {
    let keys = keys(command.keys.get(..1).unwrap_or_default(), args);
    let Some(kind) = command.blocks.map(|blocks| blocks.waits_for) else { return Vec::new() };
    let (lane, ids) = match (kind == KeyType::Stream).then(|| stream::awaited(args)) {
        None => (Lane::Pop(kind), Vec::new()),
        Some(Awaited::After(ids)) => (Lane::Read, ids),
        // An argument shares the connection's read buffer.
        Some(Awaited::Group(name)) => (Lane::Group(Bytes::copy_from_slice(name)), Vec::new()),
    };
    let mut ids = ids.into_iter();
    keys.map(|key| (key, lane.clone(), ids.next().unwrap_or_default())).collect()
}
