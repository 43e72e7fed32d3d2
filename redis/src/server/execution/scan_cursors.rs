//! The cursors of a SCAN that covers only some slots.
//!
//! The slots cannot be kept in the connection, because clients continue a scan on any connection of
//! their pool. So the client gets an *alias*: a cursor that stands for the cursor of the Region and
//! the slots that are left.
//!
//! An alias has the form of an ordinary cursor of its slot. One that was evicted, or that dates
//! from before a restart, therefore restarts that slot and covers all slots after it: the scan
//! returns duplicates, and misses nothing.

use std::sync::LazyLock;

use bytes::{Buf, BufMut, Bytes};
use neokv_encoding::slot::{SLOTS, SlotRange};
use neokv_resp::Reply;

use crate::command::scan::page::parse_cursor;
use crate::keyspace::cursor_table::CursorTable;
use crate::keyspace::cursor_table::{CursorMeaning, Owner, slot_cursor, slot_of_cursor};
use crate::state::slots::SlotSet;

/// What aliases stand for; bounded. An alias is a hash of its meaning, so the nodes of one process
/// can share the table. It is not the table of the Regions' cursors, whose entries are rows.
static ALIASES: LazyLock<CursorTable> = LazyLock::new(CursorTable::new);

/// The owner of all aliases. Namespaces need not be kept apart: an alias leads to a cursor, and the
/// Region checks whose that is.
const OWNER: Owner<'static> = Owner::Keys { namespace: 0 };

/// Replaces the cursor in a Region's page with the one that continues a scan over `slots`. Without
/// slots, and for an error, the reply stays as it is.
pub(crate) fn confine(mut reply: Reply, slots: Option<&SlotSet>) -> Reply {
    if let Some(slots) = slots
        && let Reply::Array(parts) = &mut reply
        && let Some(Reply::Bulk(word)) = parts.first_mut()
        && let Ok(cursor @ 1..) = parse_cursor(word)
    {
        *word = next_cursor(cursor, slots).to_string().into();
    }
    reply
}

/// The cursor for the client, given that of the Region.
fn next_cursor(cursor: u64, slots: &SlotSet) -> u64 {
    let reached = slot_of_cursor(cursor);
    let Some(slot) = slots.first_from(reached) else { return 0 };
    let cursor = if slot == reached { cursor } else { slot_cursor(slot) };
    if slots.covers(SlotRange { start: slot, end: SLOTS }) {
        // An ordinary cursor means just that.
        return cursor;
    }
    let mut meaning = Vec::new();
    meaning.put_u64(cursor);
    for range in slots.ranges().iter().filter(|range| range.end > slot) {
        meaning.put_u16(range.start);
        meaning.put_u16(range.end);
    }
    loop {
        if let Some(alias) = ALIASES.issue(OWNER, slot, &meaning) {
            return alias;
        }
        // An empty range of slots changes the hash, and not the meaning.
        meaning.put_u32(0);
    }
}

/// The Region's cursor and the slots that an alias stands for.
pub(super) fn resolve(alias: u64) -> Option<(u64, SlotSet)> {
    let meaning = ALIASES.meaning(OWNER, alias);
    let CursorMeaning::At(mut meaning) = meaning else { return None };
    let cursor = meaning.try_get_u64().ok()?;
    let range =
        |from: &mut Bytes| SlotRange::new(from.try_get_u16().ok()?, from.try_get_u16().ok()?);
    Some((
        cursor,
        std::iter::from_fn(|| range(&mut meaning)).filter(|it| it.start < it.end).collect(),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(ranges: &[(u16, u16)]) -> SlotSet {
        ranges.iter().map(|&(start, end)| SlotRange { start, end }).collect()
    }

    #[test]
    fn scans_of_different_slots_have_different_cursors() {
        let one = set(&[(0, 10), (20, 30)]);
        let other = set(&[(0, 10)]);
        let cursor = slot_cursor(5) | 77;
        let aliases = [&one, &other].map(|slots| next_cursor(cursor, slots));
        assert_eq!(aliases.map(slot_of_cursor), [5, 5]);
        let meanings = aliases.map(resolve);
        assert_eq!(meanings, [Some((cursor, one.clone())), Some((cursor, other))]);
        let skipped = resolve(next_cursor(slot_cursor(10), &one));
        assert_eq!(skipped, Some((slot_cursor(20), set(&[(20, 30)]))));
        assert_eq!(next_cursor(slot_cursor(30), &one), 0);
        assert_eq!(next_cursor(cursor, &SlotSet::all()), cursor);
        assert_eq!(resolve(cursor), None);
    }
}
