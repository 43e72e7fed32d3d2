//! The invariants of a rank index, checked against the members of its set.

use bytes::Bytes;

use super::{Node, Root, Separator, Shape, corrupt};
use crate::error::DecodeError;
use crate::side::Subkey;

/// The rows of one collection with a rank index.
pub trait IndexRows {
    /// Why a row cannot be read, or the index is wrong.
    type Error: From<DecodeError>;

    /// The value of a side row.
    ///
    /// # Errors
    /// The row cannot be read.
    fn side_row(&mut self, subkey: Subkey) -> Result<Option<Bytes>, Self::Error>;

    /// The position of the next member, in ascending order.
    ///
    /// # Errors
    /// The row cannot be read.
    fn next_position(&mut self) -> Result<Option<Vec<u8>>, Self::Error>;
}

/// Checks every count and the balance of an index, in one pass over the members. Returns the
/// number of side rows that the index consists of.
///
/// # Errors
/// The first violation, or a row that cannot be read.
pub fn check<R: IndexRows>(rows: &mut R) -> Result<u64, R::Error> {
    let root = rows.side_row(Subkey::RankRoot)?.ok_or(corrupt("the root is missing"))?;
    let Root { shape, next_id, node } = Root::decode(&root)?;
    let next = rows.next_position()?;
    let mut checker = Checker { rows, shape, next_id, next, side_rows: 1 };
    require(node.height == 0 || node.entries.len() > 1, "the root has a single child")?;
    checker.node(&node, None)?;
    Ok(checker.side_rows)
}

struct Checker<'r, R> {
    rows: &'r mut R,
    shape: Shape,
    next_id: u64,
    /// The first member that no run has counted yet.
    next: Option<Vec<u8>>,
    side_rows: u64,
}

impl<R: IndexRows> Checker<'_, R> {
    /// Checks a node whose members are below `end`.
    fn node(&mut self, node: &Node, end: Option<&[u8]>) -> Result<(), R::Error> {
        require(node.entries.len() <= self.shape.max_entries(), "a node has too many entries")?;
        for (at, entry) in node.entries.iter().enumerate() {
            let following = node.entries.get(at + 1);
            let following = following.map(|it| self.whole(&it.separator)).transpose()?;
            let is_inside = following.as_deref().zip(end).is_none_or(|(inner, end)| inner < end);
            require(is_inside, "a separator is beyond the end of its node")?;
            let end = following.as_deref().or(end);
            let Some(height) = node.height.checked_sub(1) else {
                self.run(entry.members, end)?;
                continue;
            };
            let child = Node::decode(&self.row(Subkey::RankNode, entry.child)?)?;
            require(child.height == height, "a node has the wrong height")?;
            require(child.entries.len() >= self.shape.min_entries(), "a node has too few entries")?;
            require(child.members() == entry.members, "a count differs from the sum of its node")?;
            self.node(&child, end)?;
        }
        Ok(())
    }

    /// Checks a run. No run is empty, so separators that are out of order fail here too.
    fn run(&mut self, members: u64, end: Option<&[u8]>) -> Result<(), R::Error> {
        let mut found = 0;
        while self.next.as_deref().is_some_and(|next| end.is_none_or(|end| next < end)) {
            found += 1;
            self.next = self.rows.next_position()?;
        }
        require(found == members, "a count differs from the number of members in its run")?;
        require(members > 0, "a run is empty")?;
        Ok(require(members <= self.shape.max_run() || end.is_none(), "a run is too long")?)
    }

    fn whole(&mut self, separator: &Separator) -> Result<Vec<u8>, R::Error> {
        let rest = separator.overflow.map(|id| self.row(Subkey::RankOverflow, id)).transpose()?;
        Ok([&separator.inline[..], &rest.unwrap_or_default()].concat())
    }

    fn row(&mut self, subkey: fn(u64) -> Subkey, id: u64) -> Result<Bytes, R::Error> {
        require(id < self.next_id, "an id is not below the next id")?;
        self.side_rows += 1;
        Ok(self.rows.side_row(subkey(id))?.ok_or(corrupt("a row is missing"))?)
    }
}

fn require(holds: bool, why: &'static str) -> Result<(), DecodeError> {
    if holds { Ok(()) } else { Err(corrupt(why)) }
}
