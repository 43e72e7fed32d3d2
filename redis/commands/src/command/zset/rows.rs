//! The rows of a sorted set in both families: one member's score, writing and removing members, and
//! selecting ranges.

use bytes::Bytes;
use neokv_encoding::double;
use neokv_encoding::metadata::KeyType;
use neokv_engine::Direction;
use neokv_resp::Reply;

use super::survivors;
use crate::error::CommandError;
use crate::keyspace::range::{IndexRange, LexRange, ScoreRange};
use crate::keyspace::{OpenKey, RankIndex, ScoreSpan, Tx, View};

/// The type of every collection here.
pub const TYPE: KeyType = KeyType::Zset;

/// Up to this size Redis keeps a sorted set in an array, and a range by name over members of
/// *different* scores has a defined answer, which [`visit_lex`] gives too.
const COMPACT: u64 = 128;

/// A score and its member.
pub type ScoredMember = (f64, Bytes);

/// Called with the score and the name of one member after the other; returns whether it wants the
/// next one.
pub type Visitor<'v> = dyn FnMut(f64, &[u8]) -> bool + 'v;

/// The score of a member.
pub fn score(view: View<'_>, zset: &OpenKey, member: &[u8]) -> Result<Option<f64>, CommandError> {
    match view.part(zset, member)? {
        Some(value) => Ok(Some(double::decode_value(&value)?)),
        None => Ok(None),
    }
}

/// Gives a member its score. `old` is the one that it has now, if it is a member. The caller saves
/// the sorted set.
pub fn set(
    tx: &mut Tx<'_>,
    zset: &mut OpenKey,
    member: &[u8],
    old: Option<f64>,
    new: f64,
) -> Result<(), CommandError> {
    match old {
        Some(old) => tx.unindex_score(zset, old, member)?,
        None => zset.grow()?,
    }
    // Adding 0 turns -0 into 0 and changes nothing else: both families then hold the same score.
    let new = new + 0.0;
    tx.index_score(zset, new, member)?;
    let value = double::encode_value(new);
    tx.replace_part(zset, member, &value, old.map(|_| value.len()))
}

/// Replaces whatever is under `key` with these members, which must all differ; without any, deletes
/// the key. Returns their number.
pub fn store(
    tx: &mut Tx<'_>,
    key: &Bytes,
    members: impl IntoIterator<Item = ScoredMember>,
) -> Result<u64, CommandError> {
    let mut zset = tx.create(key, TYPE)?;
    for (score, member) in members {
        set(tx, &mut zset, &member, None, score)?;
    }
    let size = zset.size();
    tx.store(zset)?;
    Ok(size)
}

/// Members as a reply, with or without their scores.
pub fn reply(members: Vec<ScoredMember>, with_scores: bool) -> Reply {
    let members = members.into_iter();
    if with_scores {
        Reply::Pairs(
            members.map(|(score, member)| (Reply::Bulk(member), Reply::Double(score))).collect(),
        )
    } else {
        Reply::Array(members.map(|(_, member)| Reply::Bulk(member)).collect())
    }
}

/// Removes a member, whose score is `score`. The caller saves the sorted set.
pub fn remove(
    tx: &mut Tx<'_>,
    zset: &mut OpenKey,
    score: f64,
    member: &[u8],
) -> Result<(), CommandError> {
    zset.shrink()?;
    tx.unindex_score(zset, score, member)?;
    tx.remove_part(zset, member, size_of_val(&score))
}

/// Removes members, with their scores, and saves the sorted set.
pub fn remove_all(
    tx: &mut Tx<'_>,
    mut zset: OpenKey,
    rows: &[ScoredMember],
) -> Result<(), CommandError> {
    let removed = u64::try_from(rows.len()).unwrap_or(u64::MAX);
    if removed == zset.size() {
        // The key is deleted, and its rows with it.
        zset.meta.size = 0;
    } else if !survivors::keep_others(tx, &mut zset, rows)? {
        for (score, member) in rows {
            remove(tx, &mut zset, *score, member)?;
        }
    }
    tx.store(zset)
}

/// A choice of members, as a command's arguments describe it.
#[derive(Clone, Debug, PartialEq)]
pub enum Selection {
    /// By rank.
    Index(IndexRange),
    /// By score.
    Score(ScoreRange),
    /// By name.
    Lex(LexRange),
}

/// A part of a selection: LIMIT.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limit {
    /// How many members are passed over.
    pub skip: u64,
    /// How many are then taken, at most.
    pub take: u64,
}

impl Limit {
    /// All members.
    pub const ALL: Limit = Limit { skip: 0, take: u64::MAX };
}

/// The selected members in ascending or descending order. The limit does not apply to ranks.
pub fn select(
    view: View<'_>,
    zset: &OpenKey,
    selection: &Selection,
    direction: Direction,
    limit: Limit,
) -> Result<Vec<ScoredMember>, CommandError> {
    let Limit { skip, take } = limit;
    match selection {
        Selection::Index(range) => by_index(view, zset, *range, direction),
        Selection::Score(range) => match range.span() {
            Some(span) => {
                collect(view, take, |visit| visit_scores(view, zset, &span, direction, skip, visit))
            }
            None => Ok(Vec::new()),
        },
        Selection::Lex(range) => collect(view, take, |visit| {
            visit_lex(view, zset, (range, lex_order(view, zset, range)?), direction, skip, visit)
        }),
    }
}

/// The first members in `direction`, `most` of them if there are so many.
pub fn first(
    view: View<'_>,
    zset: &OpenKey,
    direction: Direction,
    most: u64,
) -> Result<Vec<ScoredMember>, CommandError> {
    collect(view, most, |visit| visit_scores(view, zset, &ScoreSpan::all(), direction, 0, visit))
}

/// How many members lie in a range of scores.
pub fn count_scores(
    view: View<'_>,
    zset: &OpenKey,
    range: &ScoreRange,
) -> Result<u64, CommandError> {
    if range.is_everything() {
        return Ok(zset.size());
    }
    range.span().map_or(Ok(0), |span| count_span(view, zset, &span))
}

/// How many members lie in a range of names.
pub fn count_lex(view: View<'_>, zset: &OpenKey, range: &LexRange) -> Result<u64, CommandError> {
    match lex_order(view, zset, range)? {
        LexOrder::Span(span) => count_span(view, zset, &span),
        order => count(|visit| visit_lex(view, zset, (range, order), Direction::Forward, 0, visit)),
    }
}

/// How many members lie in a stretch of the score index.
fn count_span(view: View<'_>, zset: &OpenKey, span: &ScoreSpan) -> Result<u64, CommandError> {
    if let Some(index) = RankIndex::open(view, zset)?
        && let Some(count) = index.count(span)?
    {
        return Ok(count);
    }
    let mut counted = Counted { view, zset, rows: 0 };
    visit_scores(view, zset, span, Direction::Forward, 0, &mut |_, _| {
        counted.rows += 1;
        true
    })?;
    Ok(counted.rows)
}

/// The rows that a query scans only to count them. They are reported even if the scan fails, or a
/// query that always runs out of time would never get its index.
struct Counted<'a> {
    view: View<'a>,
    zset: &'a OpenKey,
    rows: u64,
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.view.note_counted(self.zset, self.rows);
    }
}

/// How many members come before this one, which has this score. Without an index it scans away
/// from the member in both directions at once, which costs twice the distance to the nearer end.
pub fn rank(
    view: View<'_>,
    zset: &OpenKey,
    score: f64,
    member: &[u8],
) -> Result<u64, CommandError> {
    let here = ScoreSpan::position(score, member);
    if let Some(index) = RankIndex::open(view, zset)?
        && let Some(rank) = index.below(Some(&here))?
    {
        return Ok(rank);
    }
    let mut after = here.clone();
    after.push(0);
    let mut lower =
        view.by_score(zset, &ScoreSpan { start: Vec::new(), end: Some(here) }, Direction::Reverse)?;
    let mut higher =
        view.by_score(zset, &ScoreSpan { start: after, end: None }, Direction::Forward)?;
    let mut counted = Counted { view, zset, rows: 0 };
    let rank = loop {
        let steps = counted.rows / 2;
        if lower.next_ref()?.is_none() {
            break steps;
        }
        if higher.next_ref()?.is_none() {
            break zset.behind(steps)?;
        }
        counted.rows += 2;
    };
    Ok(rank)
}

/// The opposite direction.
pub fn opposite(direction: Direction) -> Direction {
    match direction {
        Direction::Forward => Direction::Reverse,
        Direction::Reverse => Direction::Forward,
    }
}

/// Members by rank, where rank 0 is the first one in `direction`. Starts at whichever end is
/// nearer.
fn by_index(
    view: View<'_>,
    zset: &OpenKey,
    range: IndexRange,
    direction: Direction,
) -> Result<Vec<ScoredMember>, CommandError> {
    let ranks = range.resolve(zset.size());
    let take = ranks.end - ranks.start;
    if take == 0 {
        return Ok(Vec::new());
    }
    let behind = zset.size() - ranks.end;
    let skipped = if zset.meta.has_side_rows() { 0 } else { ranks.start.min(behind) };
    view.expect_rows(take + skipped)?;
    let everything = ScoreSpan::all();
    if ranks.start <= behind {
        return collect(view, take, |visit| {
            visit_scores(view, zset, &everything, direction, ranks.start, visit)
        });
    }
    let back = opposite(direction);
    let mut rows =
        collect(view, take, |visit| visit_scores(view, zset, &everything, back, behind, visit))?;
    rows.reverse();
    Ok(rows)
}

/// The first `take` members that `visit_all` visits. Stops it at the last one.
fn collect(
    view: View<'_>,
    mut take: u64,
    visit_all: impl FnOnce(&mut Visitor<'_>) -> Result<(), CommandError>,
) -> Result<Vec<ScoredMember>, CommandError> {
    let (mut rows, mut limit, mut counted) = (Vec::new(), view.reply_limit(), Ok(()));
    if take > 0 {
        visit_all(&mut |score, member| {
            counted = limit.add(member.len());
            rows.push((score, Bytes::copy_from_slice(member)));
            take -= 1;
            take > 0 && counted.is_ok()
        })?;
    }
    counted.map(|()| rows)
}

/// How many members `visit_all` visits.
fn count(
    visit_all: impl FnOnce(&mut Visitor<'_>) -> Result<(), CommandError>,
) -> Result<u64, CommandError> {
    let mut count = 0u64;
    visit_all(&mut |_, _| {
        count += 1;
        true
    })?;
    Ok(count)
}

/// Visits a stretch of the score index, but for its first `skip` members.
pub fn visit_scores(
    view: View<'_>,
    zset: &OpenKey,
    span: &ScoreSpan,
    direction: Direction,
    skip: u64,
    visit: &mut Visitor<'_>,
) -> Result<(), CommandError> {
    let index = if skip > 0 { RankIndex::open(view, zset)? } else { None };
    let shortcut = match index.filter(|index| skip > index.max_run()) {
        Some(index) => index.skip(span, direction, skip)?,
        None => None,
    };
    let (span, skip) = shortcut.as_ref().map_or((span, skip), |(span, skip)| (span, *skip));
    let (mut rows, mut skipped) =
        (view.by_score(zset, span, direction)?, Counted { view, zset, rows: 0 });
    while let Some((score, member)) = rows.next_ref()? {
        if skipped.rows < skip {
            skipped.rows += 1;
        } else if !visit(score, member) {
            break;
        }
    }
    Ok(())
}

/// How the members in a range of names are found.
///
/// Such a range has a meaning only if all members have the same score, because then members stand
/// in the order of their names. Otherwise Redis returns what its search happens to meet: in a
/// compact sorted set that is well defined ([`visit_mixed`]), in a larger one it depends on the
/// random heights of a skip list, and here members come by name.
enum LexOrder {
    /// There are none.
    Empty,
    /// All scores are equal, so they are this stretch of the score index.
    Span(ScoreSpan),
    /// By [`visit_mixed`].
    Mixed,
    /// By [`visit_names`].
    Names,
}

fn lex_order(view: View<'_>, zset: &OpenKey, range: &LexRange) -> Result<LexOrder, CommandError> {
    let Some((start, end)) = range.span() else { return Ok(LexOrder::Empty) };
    let everything = ScoreSpan::all();
    let lowest = view.by_score(zset, &everything, Direction::Forward)?.next()?;
    let highest = view.by_score(zset, &everything, Direction::Reverse)?.next()?;
    let Some(((score, first), (highest, last))) = lowest.zip(highest) else {
        return Ok(LexOrder::Empty);
    };
    Ok(if score == highest {
        let end = match end {
            Some(end) => Some(ScoreSpan::position(score, &end)),
            None => ScoreSpan::after(score),
        };
        LexOrder::Span(ScoreSpan { start: ScoreSpan::position(score, &start), end })
    } else if zset.size() > COMPACT {
        LexOrder::Names
    } else if range.reaches(&last) && range.holds(&first) {
        LexOrder::Mixed
    } else {
        LexOrder::Empty
    })
}

/// Visits a range of names, but for its first `skip` members.
fn visit_lex(
    view: View<'_>,
    zset: &OpenKey,
    (range, order): (&LexRange, LexOrder),
    direction: Direction,
    skip: u64,
    visit: &mut Visitor<'_>,
) -> Result<(), CommandError> {
    match order {
        LexOrder::Empty => Ok(()),
        LexOrder::Span(span) => visit_scores(view, zset, &span, direction, skip, visit),
        LexOrder::Mixed => visit_mixed(view, zset, range, direction, skip, visit),
        LexOrder::Names => visit_names(view, zset, range, direction, skip, visit),
    }
}

/// Visits what Redis finds when it looks for a range of names in a compact sorted set whose members
/// have different scores: it walks in the order of scores to the first member that is not before
/// the range, which must not be after it either, passes over `skip` members without looking at
/// them, and goes on up to one that is after the range.
fn visit_mixed(
    view: View<'_>,
    zset: &OpenKey,
    range: &LexRange,
    direction: Direction,
    mut skip: u64,
    visit: &mut Visitor<'_>,
) -> Result<(), CommandError> {
    let mut found = false;
    visit_scores(view, zset, &ScoreSpan::all(), direction, 0, &mut |score, member| {
        let (entered, stays) = match direction {
            Direction::Forward => (range.reaches(member), range.holds(member)),
            Direction::Reverse => (range.holds(member), range.reaches(member)),
        };
        if !found && !entered {
            return true;
        }
        let passes = skip > 0 && (found || stays);
        found = true;
        skip = skip.saturating_sub(1);
        passes || (stays && visit(score, member))
    })
}

/// Visits the members in a range of names by name, whatever their scores, but for the first `skip`.
fn visit_names(
    view: View<'_>,
    zset: &OpenKey,
    range: &LexRange,
    direction: Direction,
    mut skip: u64,
    visit: &mut Visitor<'_>,
) -> Result<(), CommandError> {
    let Some((start, end)) = range.span() else { return Ok(()) };
    let mut rows = match (direction, end) {
        (Direction::Forward, _) => view.parts_from(zset, &start, direction)?,
        (Direction::Reverse, Some(end)) => view.parts_between(zset, &start, &end, direction)?,
        (Direction::Reverse, None) => view.parts(zset, direction)?,
    };
    while let Some((member, value)) = rows.next_ref()? {
        if !range.reaches(member) || !range.holds(member) {
            break;
        }
        if skip > 0 {
            skip -= 1;
        } else if !visit(double::decode_value(value)?, member) {
            break;
        }
    }
    Ok(())
}
