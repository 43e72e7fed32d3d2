//! GROUPBY. It keeps the groups, and never their rows.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::reducer::Reducer;
use super::{MAX_KEY_WORDS, Output, property, values_of};
use crate::error::{Result, corrupt};
use crate::limits::Limits;
use crate::memory::{Held, Measured};
use crate::part::{Accumulator, Cell, Group, Partial, Row};
use crate::words::Words;

/// What an entry of [`Groups::places`] takes besides the bytes of its key.
const ENTRY_BYTES: usize = 64;

/// A GROUPBY step.
pub(super) struct Grouping {
    keys: Vec<String>,
    reducers: Vec<Reducer>,
}

impl Grouping {
    pub(super) fn parse(words: &mut Words<'_>) -> Result<Grouping> {
        let mut grouping = Grouping { keys: Vec::new(), reducers: Vec::new() };
        let mut listed = words.counted_up_to("GROUPBY", MAX_KEY_WORDS)?;
        while !listed.is_empty() {
            grouping.keys.push(property(&mut listed, "GROUPBY")?);
        }
        while words.eat("REDUCE") {
            grouping.reducers.push(Reducer::parse(words)?);
        }
        Ok(grouping)
    }

    /// The properties that it reads.
    pub(super) fn properties(&self) -> Vec<&str> {
        let reduced = self.reducers.iter().flat_map(Reducer::properties);
        self.keys.iter().map(String::as_str).chain(reduced).collect()
    }

    /// The properties of the rows that it makes.
    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.keys.iter().chain(self.reducers.iter().map(|it| &it.name)).map(String::as_str)
    }
}

/// The groups of the rows so far.
pub(super) struct Groups<'a> {
    grouping: &'a Grouping,
    limits: &'a Limits<'a>,
    groups: Vec<Group>,
    /// Where each is in `groups`, by the [identity](write_identity) of its values.
    places: BTreeMap<Vec<u8>, usize>,
    /// The identity that is looked up. Its buffer serves all rows.
    identity: Vec<u8>,
    held: Held,
}

impl<'a> Groups<'a> {
    pub(super) fn new(grouping: &'a Grouping, limits: &'a Limits<'a>) -> Groups<'a> {
        Groups {
            grouping,
            limits,
            groups: Vec::new(),
            places: BTreeMap::new(),
            identity: Vec::new(),
            held: limits.memory.empty(),
        }
    }

    /// Adds a row to its group. A row with several values is in the group of each.
    pub(super) fn add(&mut self, row: &Row) -> Result<()> {
        let keys = self.grouping.keys.iter().map(|name| values_of(&row.cells, name));
        if keys.clone().all(|values| values.len() <= 1) {
            return self.add_to(keys.map(<[Cell]>::first), row);
        }
        let count: usize = keys.clone().map(<[Cell]>::len).sum();
        let _lists = self.limits.memory.hold(count * size_of::<&Cell>())?;
        let lists = Vec::from_iter(keys.map(different));
        let mut choice = vec![0; lists.len()];
        loop {
            self.add_to(lists.iter().zip(&choice).map(|(list, at)| list.get(*at).copied()), row)?;
            if !advance(&mut choice, &lists) {
                return Ok(());
            }
        }
    }

    fn add_to<'c>(
        &mut self,
        values: impl Iterator<Item = Option<&'c Cell>> + Clone,
        row: &Row,
    ) -> Result<()> {
        let place = self.place(values)?;
        let accumulators =
            self.groups.get_mut(place).into_iter().flat_map(|it| &mut it.accumulators);
        for (reducer, accumulator) in self.grouping.reducers.iter().zip(accumulators) {
            self.limits.spend(1 + reducer.properties().count() * row.cells.len() / 16)?;
            reducer.add(accumulator, row, &mut self.held)?;
        }
        Ok(())
    }

    /// Adds the groups of a store, which `held` counts.
    pub(super) fn merge(&mut self, mut partial: Partial, held: &mut Held) -> Result<()> {
        let Grouping { keys, reducers } = self.grouping;
        while let Some(group) = held.pop(&mut partial.groups) {
            if group.values.len() != keys.len() || group.accumulators.len() != reducers.len() {
                return Err(corrupt("another store's groups are of another query"));
            }
            let place = self.place(group.values.iter().map(|cell| cell.values().first()))?;
            let own = self.groups.get_mut(place).into_iter().flat_map(|it| &mut it.accumulators);
            for ((reducer, own), other) in reducers.iter().zip(own).zip(group.accumulators) {
                self.limits.spend(1 + other.values.len())?;
                reducer.merge(own, other, &mut self.held)?;
            }
        }
        Ok(())
    }

    /// Finds or makes the group of these values.
    fn place<'c>(
        &mut self,
        values: impl Iterator<Item = Option<&'c Cell>> + Clone,
    ) -> Result<usize> {
        // A long value may be listed many times.
        let texts = values.clone().flatten().filter_map(|cell| cell.text.as_ref());
        let length: usize = texts.map(Bytes::len).sum();
        self.held.grow(length.saturating_sub(self.identity.capacity()))?;
        self.limits.spend(1 + length / 64)?;
        self.identity.clear();
        self.identity.reserve_exact(length);
        values.clone().for_each(|value| write_identity(value, &mut self.identity));
        if let Some(place) = self.places.get(&self.identity) {
            return Ok(*place);
        }
        let place = self.groups.len();
        self.held.grow(ENTRY_BYTES + self.identity.len())?;
        self.places.insert(self.identity.clone(), place);
        let values = values.map(|value| value.map(Cell::plain).unwrap_or_default()).collect();
        let accumulators = self.grouping.reducers.iter().map(|_| Accumulator::default()).collect();
        self.held.push(&mut self.groups, Group { values, accumulators })?;
        Ok(place)
    }

    pub(super) fn into_partial(self) -> (Partial, Held) {
        (Partial { groups: self.groups, ..Partial::default() }, self.held)
    }

    /// One row for each group, in the order of their values.
    pub(super) fn finish(self) -> Result<Output> {
        let Groups { grouping, limits, mut groups, places, mut held, .. } = self;
        drop(places);
        held.resize(groups.heap_bytes())?;
        groups.sort_unstable_by(|left, right| {
            let pairs = left.values.iter().zip(&right.values);
            super::first_difference(pairs.map(|(a, b)| Cell::order(Some(a), Some(b), false)))
        });
        let names = Vec::from_iter(grouping.names().map(|name| Bytes::from(name.to_owned())));
        let mut output = Output { rows: Vec::new(), skipped: 0, held: limits.memory.empty() };
        while let Some(group) = held.pop(&mut groups) {
            limits.spend(names.len() + 1)?;
            let reducers = grouping.reducers.iter().zip(group.accumulators);
            let results = reducers.map(|(reducer, accumulator)| reducer.finish(accumulator));
            let values = group.values.into_iter().chain(results);
            let mut cells = Vec::with_capacity(names.len());
            cells.extend(values.zip(&names).map(|(cell, name)| cell.named(name.clone())));
            output.held.push(&mut output.rows, Row { cells, ..Row::default() })?;
        }
        Ok(output)
    }
}

/// Each of these values once.
fn different(values: &[Cell]) -> Vec<&Cell> {
    let mut values = Vec::from_iter(values);
    values.sort_unstable_by(|left, right| left.order_values(right));
    values.dedup_by(|next, kept| next.order_values(kept).is_eq());
    values
}

/// Moves to the next choice of one value from each list. Returns `false` after the last.
fn advance(choice: &mut [usize], lists: &[Vec<&Cell>]) -> bool {
    choice.iter_mut().zip(lists).rev().any(|(at, list)| {
        *at = if *at + 1 < list.len() { *at + 1 } else { 0 };
        *at > 0
    })
}

/// Appends bytes that only equal values have. A number counts and not its text, so 1 equals 1.0.
fn write_identity(value: Option<&Cell>, identity: &mut Vec<u8>) {
    if let Some(number) = value.and_then(Cell::ordered_number) {
        identity.push(b'n');
        identity.extend_from_slice(&number.to_be_bytes());
    } else if let Some(text) = value.and_then(|cell| cell.text.as_ref()) {
        identity.push(b't');
        identity.extend_from_slice(&text.len().to_be_bytes());
        identity.extend_from_slice(text);
    } else {
        identity.push(b'-');
    }
}
