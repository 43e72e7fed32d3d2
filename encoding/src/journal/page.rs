//! Effects in the order of their positions, as they travel between stores and to tools.
//!
//! ```text
//! after 14 · end 14 · (position 14 · effect) …
//! ```

use bytes::{Buf, Bytes};

use super::effect::Effect;
use super::id::Position;
use crate::error::DecodeError;
use crate::layout::{Off, Reader, Result};

/// An effect and its place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// Its place.
    pub position: Position,
    /// What has happened.
    pub effect: Effect,
}

impl Change {
    /// The memory that it takes, in bytes.
    pub fn weight(&self) -> usize {
        size_of::<Change>() + self.effect.bytes().len()
    }
}

/// All changes between two cursors. It may begin and end inside a unit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// The cursor before it.
    pub after: Position,
    /// The cursor after it, which may be past its last change.
    pub end: Position,
    /// In order.
    pub changes: Vec<Change>,
}

impl Page {
    /// A page that says that nothing has happened between two cursors.
    pub fn empty(after: Position, end: Position) -> Page {
        Page { after, end: end.max(after), changes: Vec::new() }
    }

    /// The changes that follow a cursor.
    pub fn since(&self, cursor: Position) -> &[Change] {
        let seen = self.changes.partition_point(|change| change.position <= cursor);
        self.changes.get(seen..).unwrap_or_default()
    }

    /// The memory that its changes take, in bytes.
    pub fn weight(&self) -> usize {
        self.changes.iter().map(Change::weight).sum()
    }

    /// Adds pages of other lanes after the same cursor. The result ends where the shortest does.
    pub fn merge(&mut self, others: impl IntoIterator<Item = Page>) {
        for other in others {
            self.end = self.end.min(other.end);
            self.changes.extend(other.changes);
        }
        self.changes.retain(|change| change.position <= self.end);
        self.changes.sort_by_key(|change| change.position);
    }

    /// Ends the page with the change that brings it to this weight.
    pub fn shorten(&mut self, max_weight: usize) {
        let mut weight = 0;
        let dropped = self.changes.iter().position(|change| {
            let is_full = weight >= max_weight.max(1);
            weight += change.weight();
            is_full
        });
        if let Some(first) = dropped.and_then(|at| self.changes.drain(at..).next()) {
            self.end = first.position.previous();
        }
    }

    /// The page's bytes.
    pub fn encode(&self) -> Vec<u8> {
        let bytes = self.changes.iter().map(|change| 14 + change.effect.bytes().len());
        let mut out = Vec::with_capacity(28 + bytes.sum::<usize>());
        self.after.put(&mut out);
        self.end.put(&mut out);
        for change in &self.changes {
            change.position.put(&mut out);
            out.extend_from_slice(change.effect.bytes());
        }
        out
    }

    /// Reads a page. Its effects share `bytes`.
    ///
    /// # Errors
    /// Bytes that no encoder writes.
    pub fn decode(mut bytes: Bytes) -> Result<Page> {
        const DISORDER: DecodeError =
            DecodeError::Invalid { what: "page of changes", why: "its positions are out of order" };
        let after = take_position(&mut bytes)?;
        let end = take_position(&mut bytes)?;
        let mut changes = Vec::new();
        let mut last = after;
        while !bytes.is_empty() {
            last = Some(take_position(&mut bytes)?).filter(|next| *next > last).ok_or(DISORDER)?;
            changes.push(Change { position: last, effect: Effect::take(&mut bytes)? });
        }
        if last <= end { Ok(Page { after, end, changes }) } else { Err(DISORDER) }
    }
}

fn take_position(bytes: &mut Bytes) -> Result<Position> {
    let mut reader = Reader::new(bytes, Off);
    let position = Position::read(&mut reader)?;
    let length = bytes.len() - reader.left();
    bytes.advance(length);
    Ok(position)
}
