//! Elements of a collection at random, without reading all of it.
//!
//! Every element has the same chance. A collection is a run of sorted rows without numbers, so the
//! row with a given rank has to be found. The number wanted (`k`) and the size (`n`) decide how:
//!
//! | when | way | cost |
//! | --- | --- | --- |
//! | `n` ≤ 512, one element | draw a rank, count from the nearer end | ≤ 256 rows |
//! | `k` ≥ `n` / 128, or `n` ≤ 512 | one pass over the rows | `n` rows |
//! | otherwise | draw `k` ranks, and find them by the rank index: [`by_rank`] | ≤ 64 rows each |
//!
//! Below [`level::UNIFORM_DRAWS`], sets and hashes have no index. [Walks](walk) take its place
//! there, which are only nearly uniform. Old log entries need them to remove the same members.
//!
//! Everything here depends on the rows and on the generator's state alone, so SPOP removes the same
//! members on every replica: the generator is seeded by the log entry, and the floating-point steps
//! are single IEEE operations.

mod by_rank;
mod trie;
mod walk;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use neokv_encoding::level;
use neokv_engine::Direction;
use neokv_raftstore::SplitMix64;

use self::by_rank::Finder;
use self::walk::Walker;
use super::{OpenKey, ReplyLimit, View};
use crate::error::CommandError;

/// A subkey and its value.
pub type Element = (Bytes, Bytes);

/// Up to this size one element is found by counting rows.
const COUNTABLE: u64 = 512;
/// One draw costs at most about as much as reading this many rows in order. It decides which
/// members SPOP removes.
const DRAW_COST: u64 = 128;
/// When walks are to meet different elements, so many more repetitions than elements end them.
const TOLERATED_REPEATS: usize = 64;
/// The most bytes that elements drawn with repetition may add up to: a short command must not fill
/// the memory.
const MAX_REPEATED_BYTES: u64 = 512 << 20;
/// The most elements that may be drawn with repetition.
pub const MAX_REPEATED: u64 = 1 << 20;

/// One element, or `None` if the collection is empty.
pub fn pick_one(
    view: &View<'_>,
    from: &OpenKey,
    random: &mut SplitMix64,
) -> Result<Option<Element>, CommandError> {
    if from.size() <= COUNTABLE {
        return nth(view, from, random.below(from.size()));
    }
    if needs_walks(view, from) {
        return Walker::new(view, from)?.walk(random);
    }
    Finder::new(view, from)?.find(random.below(from.size()))
}

/// Whether the format level is too low for draws by rank.
fn needs_walks(view: &View<'_>, from: &OpenKey) -> bool {
    view.level() < level::UNIFORM_DRAWS && !from.meta.has_rank_index()
}

/// The elements that a count in a command asks for: up to `count` different ones, or, if `count`
/// is negative, `-count` drawn one by one from all.
pub fn pick(
    view: &View<'_>,
    from: &OpenKey,
    count: i64,
    random: &mut SplitMix64,
) -> Result<Vec<Element>, CommandError> {
    if count < 0 {
        // Each draw is work, however few rows there are.
        view.expect_rows(count.unsigned_abs())?;
        pick_repeated(view, from, count.unsigned_abs(), random)
    } else {
        view.expect_rows(count.unsigned_abs().min(from.size()))?;
        pick_distinct(view, from, count.unsigned_abs(), random)
    }
}

/// `count` different elements, or all if there are no more, sorted by subkey.
pub fn pick_distinct(
    view: &View<'_>,
    from: &OpenKey,
    count: u64,
    random: &mut SplitMix64,
) -> Result<Vec<Element>, CommandError> {
    let count = count.min(from.size());
    let (mut chosen, mut limit) = (BTreeMap::new(), view.reply_limit());
    let by_rank = !needs_walks(view, from);
    // Ranks take memory before any row confirms the stored size. A pass takes none.
    if is_dense(from.size(), count) || by_rank && count > MAX_REPEATED {
        complete(view, from, count, &mut chosen, &mut limit, random)?;
    } else if by_rank {
        let mut ranks = BTreeSet::new();
        // Few of the ranks are wanted, so few are drawn twice.
        while count_of(ranks.len()) < count {
            ranks.insert(random.below(from.size()));
        }
        let mut finder = Finder::new(view, from)?;
        for rank in ranks {
            let Some((subkey, value)) = finder.find(rank)? else { break };
            limit.add(subkey.len() + value.len())?;
            chosen.insert(subkey, value);
        }
    } else {
        let mut walker = Walker::new(view, from)?;
        // Few walks meet an element for the second time, unless they are badly biased or there are
        // fewer rows than the header says. Then one pass over the rows finishes what they have
        // begun.
        let mut repeats = 0;
        while count_of(chosen.len()) < count && repeats <= chosen.len() + TOLERATED_REPEATS {
            let Some((subkey, value)) = walker.walk(random)? else { break };
            let len = subkey.len() + value.len();
            match chosen.insert(subkey, value) {
                Some(_) => repeats += 1,
                None => limit.add(len)?,
            }
        }
        complete(view, from, count, &mut chosen, &mut limit, random)?;
    }
    Ok(chosen.into_iter().collect())
}

/// `count` elements, each drawn from all, in the order of the draws; empty if the collection is.
/// More than [`MAX_REPEATED`] elements or 512 MiB of them are refused as out of range.
pub fn pick_repeated(
    view: &View<'_>,
    from: &OpenKey,
    count: u64,
    random: &mut SplitMix64,
) -> Result<Vec<Element>, CommandError> {
    if count > MAX_REPEATED {
        return Err(CommandError::OutOfRange);
    }
    if is_dense(from.size(), count) {
        return draw_ranks(Finder::scanning(view, from)?, from.size(), count, random);
    }
    if !needs_walks(view, from) {
        return draw_ranks(Finder::new(view, from)?, from.size(), count, random);
    }
    let mut drawn = Vec::new();
    let mut bytes = 0u64;
    let mut walker = Walker::new(view, from)?;
    for _ in 0..count {
        let Some(element) = walker.walk(random)? else { break };
        charge(&mut bytes, &element)?;
        drawn.push(element);
    }
    Ok(drawn)
}

/// Whether reading all of `size` rows costs no more than `count` draws.
fn is_dense(size: u64, count: u64) -> bool {
    size <= COUNTABLE || count >= size.div_ceil(DRAW_COST)
}

/// Adds an element to the bytes drawn so far, and refuses when they become too many.
fn charge(bytes: &mut u64, element: &Element) -> Result<(), CommandError> {
    *bytes += count_of(element.0.len()) + count_of(element.1.len());
    if *bytes > MAX_REPEATED_BYTES { Err(CommandError::OutOfRange) } else { Ok(()) }
}

/// A length as a number of elements or bytes.
fn count_of(len: usize) -> u64 {
    u64::try_from(len).unwrap_or(u64::MAX)
}

/// The element at `index` of those sorted by subkey, counted from the nearer end.
fn nth(view: &View<'_>, from: &OpenKey, index: u64) -> Result<Option<Element>, CommandError> {
    let Some(back) = from.size().checked_sub(index + 1) else { return Ok(None) };
    let (direction, skip) =
        if back < index { (Direction::Reverse, back) } else { (Direction::Forward, index) };
    let mut rows = view.parts(from, direction)?;
    for _ in 0..skip {
        rows.next_ref()?;
    }
    rows.next()
}

/// Adds elements that are not yet in `chosen`, each subset being equally likely, until it holds
/// `count`.
///
/// Selection sampling: of the `left` candidates still to come, `missing` are needed, so the next
/// one is taken with probability `missing / left`. Whatever is taken, the last candidates fill the
/// rest.
fn complete(
    view: &View<'_>,
    from: &OpenKey,
    count: u64,
    chosen: &mut BTreeMap<Bytes, Bytes>,
    limit: &mut ReplyLimit,
    random: &mut SplitMix64,
) -> Result<(), CommandError> {
    // `chosen` has at most `count` elements, and `count` is at most the size.
    let mut left = from.size() - count_of(chosen.len());
    let mut missing = count - count_of(chosen.len());
    if missing == 0 {
        return Ok(());
    }
    // Sorted like the rows, so each row is compared with one of them.
    let earlier: Vec<Bytes> = chosen.keys().cloned().collect();
    let (mut rows, mut earlier) =
        (view.parts(from, Direction::Forward)?, earlier.iter().peekable());
    while missing > 0 && left > 0 {
        let Some((subkey, value)) = rows.next_ref()? else { break };
        if earlier.next_if(|it| **it == subkey).is_some() {
            continue;
        }
        if random.below(left) < missing {
            limit.add(subkey.len() + value.len())?;
            chosen.insert(Bytes::copy_from_slice(subkey), Bytes::copy_from_slice(value));
            missing -= 1;
        }
        left -= 1;
    }
    Ok(())
}

/// Draws `count` ranks below `size` and finds their elements in ascending order, then puts them
/// back in the order of the draws.
fn draw_ranks(
    mut finder: Finder<'_>,
    size: u64,
    count: u64,
    random: &mut SplitMix64,
) -> Result<Vec<Element>, CommandError> {
    if size == 0 {
        return Ok(Vec::new());
    }
    let mut draws: Vec<(u64, u64)> = (0..count).map(|turn| (random.below(size), turn)).collect();
    draws.sort_unstable();
    let mut drawn = Vec::<(u64, Element)>::new();
    let mut bytes = 0;
    let mut previous = None;
    for (rank, turn) in draws {
        let element = if previous.replace(rank) == Some(rank) {
            drawn.last().map(|(_, element)| element.clone())
        } else {
            finder.find(rank)?
        };
        let Some(element) = element else { break };
        charge(&mut bytes, &element)?;
        drawn.push((turn, element));
    }
    drawn.sort_unstable_by_key(|(turn, _)| *turn);
    Ok(drawn.into_iter().map(|(_, element)| element).collect())
}

/// A number below 1, each multiple of 2^-53 equally likely.
fn unit(random: &mut SplitMix64) -> f64 {
    to_f64(random.next_u64() >> 11) / to_f64(1 << 53)
}

/// The double nearest to a number; exact up to 2^53.
#[expect(
    clippy::cast_precision_loss,
    reason = "sizes behind 2^53 do not occur, and would only be rounded"
)]
fn to_f64(number: u64) -> f64 {
    number as f64
}

#[cfg(test)]
mod tests;
