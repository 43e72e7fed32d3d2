//! Walking over all keys: SCAN and KEYS.
//!
//! Keys are visited slot by slot, within a slot by name. A cursor of SCAN carries the slot in its
//! upper bits, so every call goes to the Region of that slot, and one that is no longer remembered
//! concerns no other slot (see [`crate::keyspace::cursor_table`]). Behind the last key of a Region
//! the cursor names the first slot of the next one; the server skips what others lead. HSCAN, SSCAN
//! and ZSCAN are with their types; what all have in common is in [`page`].

pub mod page;

use neokv_encoding::key::{UserKey, slot_bounds};
use neokv_encoding::metadata::{KeyType, decode_deadlines};
use neokv_encoding::slot::SlotRange;
use neokv_engine::KeyRange;
use neokv_resp::Reply;

use self::page::{ScanOptions, page_reply, parse_cursor};
use super::declare::commands;
use super::{Args, Command, CommandResult, args};
use crate::error::CommandError;
use crate::keyspace::View;
use crate::keyspace::cursor_table::{
    CursorMeaning, Layout, Order, Owner, slot_cursor, slot_of_cursor,
};
use crate::keyspace::glob::Pattern;

/// The commands of this file.
pub(crate) const COMMANDS: &[Command] = commands! { Generic;
    "scan", -2, Read(scan, Blocking), [ReadOnly], "2.8.0",
        "O(1) per page for a fixed COUNT, as long as the cursor is cached",
        "Return the next page of key names, in slot order, starting at a cursor.",
        scope: Some(Slot(cursor_slot)),
        arguments: &[
            integer("cursor"), pattern("pattern").after("MATCH").optional(),
            integer("count").after("COUNT").optional(),
            string("type").after("TYPE").optional().since("6.0.0")
        ],
        history: &[("6.0.0", "Can filter by `TYPE`.")],
        tips: &["nondeterministic_output", "request_policy:special"],
        roles: &[ScansSlots];
    "keys", 2, Read(keys, Blocking), [ReadOnly], "1.0.0",
        "O(N) for N keys in the namespace, matching or not",
        "List all key names that match a glob pattern, in a single reply.",
        scope: Some(EveryRegion(join_arrays)),
        arguments: &[pattern("pattern")],
        tips: &["request_policy:all_shards", "nondeterministic_output_order"],
        categories: &["@dangerous"],
        roles: &[ListsKeys];
};

/// The slot that SCAN goes on with.
fn cursor_slot(args: &Args) -> Option<u16> {
    parse_cursor(args.get(1)?).ok().map(slot_of_cursor)
}

fn scan(view: &View<'_>, args: &Args) -> CommandResult {
    let cursor = parse_cursor(args::get(args, 1)?)?;
    let scan = KeyScan::new(*view, ScanOptions::parse(args, 2, true)?);
    let slots = view.slots();
    let slot = slot_of_cursor(cursor);
    // The slot of the cursor may have left the Region since the cursor was made: then the scan goes
    // on at the Region's first slot, or has come to its end.
    if !slots.contains(slot) {
        return scan.by_name(scan.slot_start(slots.start.max(slot)));
    }
    let meaning = view.cursors().map(|table| table.meaning(scan.owner, cursor));
    match meaning.unwrap_or(CursorMeaning::Beginning) {
        CursorMeaning::Beginning => scan.by_name(scan.slot_start(slot)),
        CursorMeaning::At(row) => scan.by_name(row.into()),
        CursorMeaning::Forgotten(hash) => match scan.find_hash(slot, hash)? {
            Some(row) => scan.by_name(row),
            None => scan.by_hash(slot, 0),
        },
        CursorMeaning::HashOrder(hash) => scan.by_hash(slot, hash),
    }
}

/// One call of SCAN.
struct KeyScan<'a> {
    view: View<'a>,
    owner: Owner<'static>,
    options: ScanOptions,
    /// TYPE: `Some(None)` is a type that no key has.
    wanted: Option<Option<KeyType>>,
}

impl<'a> KeyScan<'a> {
    fn new(view: View<'a>, options: ScanOptions) -> KeyScan<'a> {
        let wanted = options.kind.as_ref().map(|name| KeyType::from_name(name));
        let owner = Owner::Keys { namespace: view.namespace() };
        KeyScan { view, owner, options, wanted }
    }

    /// The first row that a slot may have.
    fn slot_start(&self, slot: u16) -> Vec<u8> {
        slot_bounds(SlotRange { start: slot, end: self.view.slots().end.max(slot) }).0
    }

    /// The keys from the row `start` to the end of the Region, by slot and name.
    fn by_name(&self, start: Vec<u8>) -> CommandResult {
        let mut budget = self.options.budget(&self.view);
        let mut items = Vec::new();
        let (_, end) = slot_bounds(self.view.slots());
        let range = KeyRange::new(start.min(end.clone()), end);
        let mut next = None;
        self.view.each_record(range, |row, record| {
            let user = UserKey::decode_metadata(row)?;
            if budget.is_spent() {
                next = page::cursor_at(&self.view, self.owner, user.slot, row);
                if next.is_some() {
                    return Ok(false);
                }
            }
            let taken = self.takes(&user, record)?;
            budget.examined(taken.then_some(user.key.len()));
            if taken {
                items.push(Reply::Bulk(user.key));
            }
            Ok(true)
        })?;
        Ok(page_reply(next.unwrap_or_else(|| self.after(None)), items))
    }

    /// The cursor behind the last key of a slot; of the Region, if no slot is given.
    fn after(&self, slot: Option<u16>) -> u64 {
        let following = slot.map(|slot| slot + 1).filter(|next| *next < self.view.slots().end);
        following.or(self.view.next_slot()).map_or(0, slot_cursor)
    }

    /// Whether a key belongs to the reply.
    fn takes(&self, user: &UserKey, record: &[u8]) -> Result<bool, CommandError> {
        let (kind, deadlines) = decode_deadlines(record)?;
        let fits = self.wanted.is_none_or(|wanted| wanted == Some(kind))
            && self.options.matches(&user.key);
        Ok(fits && !self.view.is_expired(deadlines.gone_ms()))
    }

    /// Calls `visit` with the rows of one slot until it returns false.
    fn each_row(
        &self,
        slot: u16,
        visit: impl FnMut(&[u8], &[u8]) -> Result<bool, CommandError>,
    ) -> Result<(), CommandError> {
        let (start, end) = slot_bounds(SlotRange { start: slot, end: slot + 1 });
        self.view.each_record(KeyRange::new(start, end), visit)
    }

    /// The only row of a slot with this hash. Going on from the first of several could repeat the
    /// same pages forever.
    fn find_hash(&self, slot: u16, hash: u64) -> Result<Option<Vec<u8>>, CommandError> {
        let layout = Layout::new(self.owner, Order::Bytes);
        let mut found = Vec::new();
        self.each_row(slot, |row, _| {
            if layout.hash(row) == hash {
                found.push(row.to_vec());
            }
            Ok(found.len() < 2)
        })?;
        Ok(found.pop().filter(|_| found.is_empty()))
    }

    /// The keys of a slot with the smallest hashes from `from` on.
    fn by_hash(&self, slot: u16, from: u64) -> CommandResult {
        let layout = Layout::new(self.owner, Order::Hashes);
        let mut page = self.options.hash_page(&self.view, from);
        self.each_row(slot, |row, record| {
            let hash = layout.hash(row);
            if page.wants(hash) {
                let user = UserKey::decode_metadata(row)?;
                if self.takes(&user, record)? {
                    let bytes = user.key.len();
                    page.add(hash, vec![Reply::Bulk(user.key)], bytes);
                }
            }
            Ok(true)
        })?;
        let (items, next) = page.finish();
        let next = match next {
            Some(hash) => layout.cursor(slot, hash),
            None => self.after(Some(slot)),
        };
        Ok(page_reply(next, items))
    }
}

/// KEYS of several Regions: the keys of all.
fn join_arrays(replies: Vec<Reply>, _: u64) -> Reply {
    let items = |reply| match reply {
        Reply::Array(items) => items,
        _ => Vec::new(),
    };
    Reply::Array(replies.into_iter().flat_map(items).collect())
}

fn keys(view: &View<'_>, args: &Args) -> CommandResult {
    let pattern = args::get(args, 1)?;
    let pattern = (pattern.as_ref() != b"*").then(|| Pattern::new(pattern.clone()));
    let (start, end) = slot_bounds(view.slots());
    let (mut found, mut limit) = (Vec::new(), view.reply_limit());
    view.each_record(KeyRange::new(start, end), |row, record| {
        let user = UserKey::decode_metadata(row)?;
        let matches = pattern.as_ref().is_none_or(|pattern| pattern.matches(&user.key));
        if matches && !view.is_expired(decode_deadlines(record)?.1.gone_ms()) {
            limit.add(user.key.len())?;
            found.push(Reply::Bulk(user.key));
        }
        Ok(true)
    })?;
    Ok(Reply::Array(found))
}

#[cfg(test)]
mod tests;
