//! Bringing the rows of an entry into memory before its commands run.

use neokv_encoding::family::Family;
use neokv_encoding::key;
use neokv_encoding::proto::write_command::Kind;
use neokv_engine::RowKeys;
use neokv_raftstore::ApplyContext;

use super::decoded::{Decoded, Item};
use crate::command::table;

/// How many records are fetched together. Of many more, the first would have left the processor's
/// cache again by the time that their commands run.
const WINDOW: usize = 512;

/// Fetches the records of the commands from index `first` on, as far as a window goes. Returns the
/// index of the first command after it.
///
/// Not the parts of collections: a field or an element may be long, and many of them together would
/// take memory in proportion to values that no command of the entry carries.
pub(super) fn fetch_records(cx: &ApplyContext<'_>, entry: &Decoded, first: usize) -> usize {
    let mut rows = RowKeys::default();
    rows.reserve(entry.commands.len().min(WINDOW));
    let mut next = first;
    while rows.len() < WINDOW
        && let Some(item) = entry.commands.get(next)
    {
        next += 1;
        match item {
            Item::Client { namespace, found: Some(command), words } => {
                command.records(*namespace, entry.args(words), &mut rows);
            }
            Item::Other(command) if let Some(Kind::Transaction(transaction)) = &command.kind => {
                for it in &transaction.statements {
                    if let Ok((_, command)) = table::find(&it.args) {
                        command.records(it.namespace, &it.args, &mut rows);
                    }
                }
            }
            _ => {}
        }
    }
    // Even a single one, because the time that it takes decides whether prefetching is on.
    if cx.batch.fetch_all(&rows) > rows.len() / 8 {
        // Keys are being created, and each changes the count of its slot.
        let prefixes = rows.iter().filter_map(|row| key::decode_metadata_prefix(row).ok());
        let counts: Vec<_> = prefixes.map(|(slot, it)| key::slot_stats(slot, it)).collect();
        cx.batch.fetch(Family::SlotStats, &counts);
    }
    next
}
