//! RANDOMKEY, which gives every key the same chance.
//!
//! Keys are counted per slot. So a slot is drawn by its number of keys, and then a rank in it.

use neokv_encoding::key::{UserKey, slot_bounds};
use neokv_encoding::metadata::decode_deadlines;
use neokv_encoding::slot::SlotRange;
use neokv_engine::KeyRange;
use neokv_raftstore::SplitMix64;
use neokv_resp::Reply;

use crate::command::{Args, CommandResult};
use crate::error::CommandError;
use crate::keyspace::View;

/// After this many draws of expired keys, nearly all keys have expired, and one scan is cheaper.
const MAX_DRAWS: usize = 64;

pub(super) fn randomkey(view: &View<'_>, _: &Args) -> CommandResult {
    let mut scanned = Vec::new();
    if view.keys_in_memory(view.slots()).is_none() {
        view.count_by_slot(|slot, keys| scanned.push((slot, keys)))?;
    }
    let mut random = view.random();
    for _ in 0..MAX_DRAWS {
        let drawn = draw_by_weight(&scanned, |(_, keys)| *keys, &mut random).map(|(slot, _)| *slot);
        let Some(slot) = drawn.or_else(|| draw_slot(view, &mut random)) else { break };
        let keys = view.slot_keys(slot)?;
        // Its first key is newer than the view.
        if keys == 0 {
            continue;
        }
        // The counts include the keys that have expired but are not yet removed.
        if let Some(row) = live_row_at(view, slot, random.below(keys))? {
            return name_in(&row);
        }
    }
    any_live_row(view, &mut random)?.map_or(Ok(Reply::Nil), |row| name_in(&row))
}

/// A slot, with a chance in proportion to its keys, by halving the Region. `None` if there is no
/// key, or the counts are not in memory.
fn draw_slot(view: &View<'_>, random: &mut SplitMix64) -> Option<u16> {
    let mut slots = view.slots();
    while slots.end - slots.start > 1 {
        let middle = slots.start.midpoint(slots.end);
        let lower = SlotRange { end: middle, ..slots };
        let upper = SlotRange { start: middle, ..slots };
        let halves = [(lower, view.keys_in_memory(lower)?), (upper, view.keys_in_memory(upper)?)];
        slots = draw_by_weight(&halves, |(_, keys)| *keys, random)?.0;
    }
    Some(slots.start)
}

/// One of `choices`, with a chance in proportion to its weight; `None` if all weights are 0.
pub fn draw_by_weight<'c, T>(
    choices: &'c [T],
    weight: impl Fn(&T) -> u64,
    random: &mut SplitMix64,
) -> Option<&'c T> {
    let total = choices.iter().map(&weight).fold(0, u64::saturating_add);
    let drawn = random.below(total);
    let mut end = 0_u64;
    choices.iter().find(|choice| {
        end = end.saturating_add(weight(choice));
        drawn < end
    })
}

/// The replies of several Regions side by side. The server draws one by their numbers of keys.
pub(super) fn each_reply(replies: Vec<Reply>, _: u64) -> Reply {
    Reply::Array(replies)
}

/// The key of the record with this rank in a slot, unless it has expired.
fn live_row_at(view: &View<'_>, slot: u16, rank: u64) -> Result<Option<Vec<u8>>, CommandError> {
    let (start, end) = slot_bounds(SlotRange { start: slot, end: slot.saturating_add(1) });
    let mut found = None;
    let mut passed = 0;
    view.each_record(KeyRange::new(start, end), |row, record| {
        if passed == rank && is_live(view, record)? {
            found = Some(row.to_vec());
        }
        passed += 1;
        Ok(passed <= rank)
    })?;
    Ok(found)
}

/// The key of any record that has not expired, by reservoir sampling over all records.
fn any_live_row(view: &View<'_>, random: &mut SplitMix64) -> Result<Option<Vec<u8>>, CommandError> {
    let (start, end) = slot_bounds(view.slots());
    let mut chosen = None;
    let mut seen = 0;
    view.each_record(KeyRange::new(start, end), |row, record| {
        if is_live(view, record)? {
            seen += 1;
            // The n-th key replaces the earlier choice with probability 1/n, which makes all of
            // them equally likely.
            if random.below(seen) == 0 {
                chosen = Some(row.to_vec());
            }
        }
        Ok(true)
    })?;
    Ok(chosen)
}

fn is_live(view: &View<'_>, record: &[u8]) -> Result<bool, CommandError> {
    let (_, deadlines) = decode_deadlines(record)?;
    Ok(!view.is_expired(deadlines.gone_ms()))
}

fn name_in(row: &[u8]) -> CommandResult {
    Ok(Reply::Bulk(UserKey::decode_metadata(row)?.key))
}
