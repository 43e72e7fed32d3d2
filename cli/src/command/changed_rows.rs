//! The rows that a command has written, as `trace` and `time` list them.

use neokv_inspect::key_diff::Change;
use neokv_inspect::key_dump::KeyRow;
use serde::Serialize;

use crate::output::columns::Columns;
use crate::output::json::UserBytes;
use crate::output::stored_key::{StoredKey, in_words};
use crate::output::table::Page;

/// Rows of one key and family that are compared.
pub(super) const COMPARED: usize = 2000;

/// Rows that a page lists.
const SHOWN: usize = 20;

/// One row.
#[derive(Debug, Serialize)]
pub(super) struct ChangedRow {
    change: &'static str,
    family: &'static str,
    pub(super) key: StoredKey,
    /// Null unless it was put.
    pub(super) value: Option<UserBytes>,
    /// Its line on a page.
    summary: String,
}

impl From<(Change, KeyRow)> for ChangedRow {
    fn from((change, row): (Change, KeyRow)) -> ChangedRow {
        let mut words = in_words(&row.explained_key());
        if change == Change::Put && !row.value.is_empty() {
            words = format!("{words} → {}", in_words(&row.explained_value()));
        }
        ChangedRow {
            change: change.name(),
            family: row.family.name(),
            key: StoredKey { family: row.family, bytes: row.key },
            value: (change == Change::Put).then_some(UserBytes(row.value)),
            summary: words,
        }
    }
}

/// Writes the first rows. `is_cut`: a key has more rows than were compared.
pub(super) fn table(rows: &[ChangedRow], is_cut: bool, page: &mut Page) {
    let (shown, more) = rows.split_at(rows.len().min(SHOWN));
    Columns::of(shown)
        .column("row", |it| it.change)
        .column("family", |it| it.family)
        .column("key → value", |it| &it.summary)
        .write_or("No rows changed. Writing a value that a row already has changes nothing.", page);
    if !more.is_empty() {
        page.dim(&format!("{} more rows; use -o json to see all", more.len()));
    }
    if is_cut {
        page.dim(&format!("only the first {COMPARED} rows of the key were compared"));
    }
}
