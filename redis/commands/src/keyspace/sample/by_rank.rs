//! Finding elements by their ranks, in ascending order.
//!
//! The [rank index](crate::keyspace::ranks) tells where the run of a rank starts, and a scan does
//! the rest. Without an index, all ranks share one scan from the first row. A long scan asks for an
//! index, so only the first draws from a large collection are slow.

use bytes::Bytes;
use neokv_encoding::double;
use neokv_encoding::metadata::KeyType;
use neokv_engine::Direction;

use super::{Element, count_of};
use crate::error::CommandError;
use crate::keyspace::iterate::NO_SCORE;
use crate::keyspace::{OpenKey, RankIndex, Subkeys, View};

/// A scan that finds elements by rank.
pub(super) struct Finder<'a> {
    view: View<'a>,
    from: &'a OpenKey,
    index: Option<RankIndex<'a>>,
    /// With an index, the ranks in it of a hash's expired fields, which it still counts. Those that
    /// are passed have left; the highest comes first.
    expired: Vec<u64>,
    /// How many have left.
    passed_expired: u64,
    rows: Subkeys<'a>,
    /// The rank of the next row.
    next: u64,
    /// Whether a long scan asks for an index.
    wants_index: bool,
}

impl<'a> Finder<'a> {
    /// For so many ranks that one pass over the rows is cheapest.
    pub(super) fn scanning(view: &View<'a>, from: &'a OpenKey) -> Result<Finder<'a>, CommandError> {
        Ok(Finder::over(view, from, view.parts(from, Direction::Forward)?))
    }

    /// For a few ranks of a large collection. Its size must leave out the expired fields.
    pub(super) fn new(view: &View<'a>, from: &'a OpenKey) -> Result<Finder<'a>, CommandError> {
        let Some(index) = RankIndex::open(*view, from)? else {
            return Ok(Finder { wants_index: true, ..Finder::scanning(view, from)? });
        };
        let Some(expired) = expired_ranks(view, from, &index)? else {
            return Finder::scanning(view, from);
        };
        let finder = Finder::over(view, from, Subkeys::positions(view, from, &[], None)?);
        Ok(Finder { index: Some(index), expired, wants_index: true, ..finder })
    }

    fn over(view: &View<'a>, from: &'a OpenKey, rows: Subkeys<'a>) -> Finder<'a> {
        Finder {
            view: *view,
            from,
            index: None,
            expired: Vec::new(),
            passed_expired: 0,
            rows,
            next: 0,
            wants_index: false,
        }
    }

    /// The element with a rank that is above all earlier ones; `None` if the rows end before it.
    pub(super) fn find(&mut self, rank: u64) -> Result<Option<Element>, CommandError> {
        while self.expired.pop_if(|it| *it <= rank + self.passed_expired).is_some() {
            self.passed_expired += 1;
        }
        let rank = rank + self.passed_expired;
        if let Some(index) = &self.index {
            let start = index.start_of_scan(rank)?;
            if start.rank > self.next {
                self.rows.seek(&start.position)?;
                self.next = start.rank;
            }
        }
        if self.wants_index {
            self.view.note_counted(self.from, rank - self.next);
        }
        while self.next < rank && self.rows.next_ref()?.is_some() {
            self.next += 1;
        }
        self.next = rank + 1;
        let row = self.rows.next()?;
        let is_by_score = self.index.is_some() && self.from.meta.kind == KeyType::Zset;
        if is_by_score { row.map(|(position, _)| scored(&position)).transpose() } else { Ok(row) }
    }
}

/// The ranks of a hash's expired fields, the highest first. `None` if the index does not know them
/// yet, or if there are so many that one pass over the rows is cheaper.
fn expired_ranks(
    view: &View<'_>,
    from: &OpenKey,
    index: &RankIndex<'_>,
) -> Result<Option<Vec<u64>>, CommandError> {
    let mut ranks = Vec::new();
    if view.may_hide_fields(from) {
        let mut rows = view.by_time(from, Direction::Forward)?;
        while let Some((_, field)) = rows.next()?.filter(|(ms, _)| view.is_expired(*ms)) {
            let is_few = count_of(ranks.len()) < from.size() / index.max_run();
            let Some(rank) = index.below(Some(field))?.filter(|_| is_few) else { return Ok(None) };
            ranks.push(rank);
        }
    }
    ranks.sort_unstable_by(|left, right| right.cmp(left));
    Ok(Some(ranks))
}

/// The member and the score at a position of the score index, as family `subkey` has them.
fn scored(position: &Bytes) -> Result<Element, CommandError> {
    let score = position.first_chunk::<8>().ok_or(NO_SCORE)?;
    let value = double::encode_value(double::decode_key(*score));
    Ok((position.slice(score.len()..), Bytes::copy_from_slice(&value)))
}

#[cfg(test)]
mod tests;
