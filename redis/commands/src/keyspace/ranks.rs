//! Ranks in O(log N): reading the rank index of a sorted set, a set or a hash. Sets and hashes
//! have one only for [random draws](super::sample). [`neokv_encoding::rank`] has its format, and
//! `edit` builds and maintains it.
//!
//! An index makes every write to its set cost more, so a set has none until a query scans more
//! than [`LONG_SCAN`] rows only to count them. The query reports that to the [`RankDemand`] of its
//! view. A rank or a count never depends on the index: where there is none, or the build has
//! not got that far, the query scans.

mod edit;

use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use neokv_encoding::DecodeError;
use neokv_encoding::key::UserKey;
use neokv_encoding::rank::{Entry, Node, Root, Separator, corrupt};
use neokv_encoding::side::Subkey;
use neokv_engine::Direction;

pub(super) use self::edit::{Edit, Editor};
use super::{OpenKey, ScoreSpan, Subkeys, View};
use crate::error::CommandError;

/// Up to this many rows, a scan costs about as much as a request's way through the network.
pub(super) const LONG_SCAN: u64 = 256;

const MISSING: DecodeError = corrupt("a row is missing");
const MISCOUNTED: DecodeError = corrupt("a count does not match the members");

/// Learns which collections need a rank index.
pub trait RankDemand: Sync {
    /// A query has scanned this many rows of the set under `key`, only to count them.
    fn report(&self, key: &UserKey, rows: u64);
}

/// Keeps the longest scan, for a command that reads a single set.
impl RankDemand for AtomicU64 {
    fn report(&self, _: &UserKey, rows: u64) {
        self.fetch_max(rows, Ordering::Relaxed);
    }
}

/// The rank index of one collection, for reading.
pub(crate) struct RankIndex<'a> {
    view: View<'a>,
    owner: &'a OpenKey,
    root: Root,
}

/// Consecutive members that the index counts together.
struct Run {
    /// The number of members before it.
    before: u64,
    members: u64,
    start: Separator,
    /// `None` for the last run.
    end: Option<Separator>,
}

/// The beginning of a run.
pub(super) struct ScanStart {
    pub(super) position: Vec<u8>,
    /// The rank of the first member from that position on.
    pub(super) rank: u64,
}

impl<'a> RankIndex<'a> {
    /// The index of a set, if it has one.
    pub(crate) fn open(
        view: View<'a>,
        owner: &'a OpenKey,
    ) -> Result<Option<RankIndex<'a>>, CommandError> {
        if !owner.meta.has_rank_index() {
            return Ok(None);
        }
        let root = Root::decode(&row(view, owner, Subkey::RankRoot)?)?;
        // The size of a hash that is open for reading leaves out its expired fields.
        let size = owner.saved.filter(|_| owner.expiring_fields() > 0).unwrap_or(owner.meta).size;
        if root.node.members() != size {
            return Err(MISCOUNTED.into());
        }
        Ok(Some(RankIndex { view, owner, root }))
    }

    /// The most rows that a look-up scans.
    pub(crate) fn max_run(&self) -> u64 {
        self.root.shape.max_run()
    }

    /// Whether the build has reached the last member.
    #[cfg(test)]
    pub(crate) fn is_complete(&self) -> Result<bool, CommandError> {
        Ok(self.is_built(&self.run_of_rank(self.owner.size().saturating_sub(1))?))
    }

    /// Whether a run is not the part that the build has still to reach.
    fn is_built(&self, run: &Run) -> bool {
        run.members <= self.max_run()
    }

    /// The number of members below a position, where `None` is above all. The result is `None` if
    /// the build has not got there.
    pub(crate) fn below(&self, position: Option<&[u8]>) -> Result<Option<u64>, CommandError> {
        let position = match position {
            None => return Ok(Some(self.owner.size())),
            Some([]) => return Ok(Some(0)),
            Some(position) => position,
        };
        let run = self.descend(|node, _| find(self.view, self.owner, node, position))?;
        if !self.is_built(&run) {
            return Ok(None);
        }
        let start = whole(self.view, self.owner, &run.start)?;
        let mut rows = Subkeys::positions(&self.view, self.owner, &start, Some(position))?;
        let mut below = run.before;
        while rows.next_ref()?.is_some() {
            below += 1;
        }
        Ok(Some(below))
    }

    /// The number of members in a span; `None` if the build has not got there.
    pub(crate) fn count(&self, span: &ScoreSpan) -> Result<Option<u64>, CommandError> {
        let Some(end) = self.below(span.end.as_deref())? else { return Ok(None) };
        Ok(self.below(Some(&span.start))?.map(|start| end.saturating_sub(start)))
    }

    /// A span and a number to skip that select the same members as the given ones, but skip less
    /// than a run. `None` if the build has not got there.
    pub(crate) fn skip(
        &self,
        span: &ScoreSpan,
        direction: Direction,
        skip: u64,
    ) -> Result<Option<(ScoreSpan, u64)>, CommandError> {
        let edge = match direction {
            Direction::Forward => Some(span.start.as_slice()),
            Direction::Reverse => span.end.as_deref(),
        };
        let Some(edge) = self.below(edge)? else { return Ok(None) };
        let rank = match direction {
            Direction::Forward => edge.checked_add(skip),
            Direction::Reverse => edge.checked_sub(skip).and_then(|rank| rank.checked_sub(1)),
        };
        let nothing = || (ScoreSpan { start: Vec::new(), end: Some(Vec::new()) }, 0);
        let Some(rank) = rank.filter(|rank| *rank < self.owner.size()) else {
            return Ok(Some(nothing()));
        };
        let run = self.run_of_rank(rank)?;
        if !self.is_built(&run) {
            return Ok(None);
        }
        let offset = rank - run.before;
        let whole = |it| whole(self.view, self.owner, it);
        let (start, end, skip) = match direction {
            Direction::Forward => (whole(&run.start)?, span.end.clone(), offset),
            Direction::Reverse => {
                let end = run.end.as_ref().map(whole).transpose()?;
                (span.start.clone(), end, run.members - 1 - offset)
            }
        };
        let is_beyond = end.as_ref().is_some_and(|end| *end <= start);
        Ok(Some(if is_beyond { nothing() } else { (ScoreSpan { start, end }, skip) }))
    }

    /// Where a scan for the member with this rank starts.
    pub(super) fn start_of_scan(&self, rank: u64) -> Result<ScanStart, CommandError> {
        let run = self.run_of_rank(rank)?;
        Ok(ScanStart { position: whole(self.view, self.owner, &run.start)?, rank: run.before })
    }

    /// The run that has the member with this rank.
    fn run_of_rank(&self, rank: u64) -> Result<Run, CommandError> {
        self.descend(|node, mut end| {
            let at = node.entries.iter().position(|entry| {
                end = end.saturating_add(entry.members);
                rank < end
            });
            Ok(at.ok_or(MISCOUNTED)?)
        })
    }

    /// Goes from the root to a run. `choose` gets each node with the number of members before it,
    /// and picks an entry.
    fn descend(
        &self,
        choose: impl Fn(&Node, u64) -> Result<usize, CommandError>,
    ) -> Result<Run, CommandError> {
        let mut run = Run { before: 0, members: 0, start: Separator::default(), end: None };
        let mut child = None;
        loop {
            let node = child.as_ref().unwrap_or(&self.root.node);
            let at = choose(node, run.before)?;
            let Some((before, [entry, after @ ..])) = node.entries.split_at_checked(at) else {
                return Err(MISCOUNTED.into());
            };
            // `child_of` has checked that all counts add up to the size.
            run.before += before.iter().map(|it| it.members).sum::<u64>();
            run.members = entry.members;
            if at > 0 {
                run.start = entry.separator.clone();
            }
            if let Some(next) = after.first() {
                run.end = Some(next.separator.clone());
            }
            if node.height == 0 {
                return Ok(run);
            }
            let bytes = row(self.view, self.owner, Subkey::RankNode(entry.child))?;
            child = Some(child_of(node.height, entry, &bytes)?);
        }
    }
}

/// A row of the index that must exist.
fn row(view: View<'_>, owner: &OpenKey, subkey: Subkey) -> Result<Bytes, CommandError> {
    Ok(view.side_row(owner, subkey)?.ok_or(MISSING)?)
}

/// Decodes the child of an entry in a node of this height. The height must fall, so that a corrupt
/// index cannot lead in a circle.
fn child_of(height: u8, entry: &Entry, bytes: &Bytes) -> Result<Node, DecodeError> {
    let child = Node::decode(bytes)?;
    if child.height + 1 != height || child.members() != entry.members {
        return Err(corrupt("a node does not match its parent"));
    }
    Ok(child)
}

/// All bytes of a separator.
fn whole(view: View<'_>, owner: &OpenKey, of: &Separator) -> Result<Vec<u8>, CommandError> {
    let rest = of.overflow.map(|id| row(view, owner, Subkey::RankOverflow(id))).transpose()?;
    Ok([&of.inline[..], &rest.unwrap_or_default()].concat())
}

/// The entry of a node that a position belongs to: the last one that does not start above it.
fn find(
    view: View<'_>,
    owner: &OpenKey,
    node: &Node,
    position: &[u8],
) -> Result<usize, CommandError> {
    let (mut low, mut high) = (0, node.entries.len());
    while high - low > 1 {
        let middle = low.midpoint(high);
        let separator = &node.entries.get(middle).ok_or(MISSING)?.separator;
        let is_reached = match (separator.overflow, position.strip_prefix(&separator.inline[..])) {
            (Some(id), Some(rest)) => *row(view, owner, Subkey::RankOverflow(id))? <= *rest,
            _ => *separator.inline <= *position,
        };
        if is_reached { low = middle } else { high = middle }
    }
    Ok(low)
}
