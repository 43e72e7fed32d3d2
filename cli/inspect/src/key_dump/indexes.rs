//! The rows that search indexes hold for a key.

use neokv_encoding::family::Family;
use neokv_encoding::key::prefix_end;
use neokv_encoding::search::{Entries, IndexId, Kind, POSTINGS_PER_BLOCK, ROWS};
use neokv_engine::{Direction, KeyRange};

use super::{KeyRow, KeyRows, Role, RowGroup};
use crate::error::InspectError;
use crate::source::Source;

impl RowGroup {
    /// Whether its rows are those of a search index. The first one then lists all that is indexed
    /// of the key, and the second one defines the index.
    #[must_use]
    pub fn is_search_index(&self) -> bool {
        self.family == Family::Default
    }
}

impl KeyRows {
    /// Adds a group for each index of its namespace that lists the key.
    pub(super) fn add_index_rows(
        &mut self,
        source: &Source,
        limit: usize,
    ) -> Result<(), InspectError> {
        for index in indexes(source, self.user.namespace)? {
            let row = |rest: &[u8]| -> Result<Option<KeyRow>, InspectError> {
                let key = [&index.prefix(), rest].concat();
                let value = source.get(Family::Default, &key)?;
                Ok(value.map(|value| KeyRow::new(Family::Default, key.into(), value)))
            };
            let Some(own) = row(&[&[Kind::Key as u8], &self.user.key[..]].concat())? else {
                continue;
            };
            self.problems.extend(own.problems());
            let mut others = vec![vec![Kind::Definition as u8]];
            others.extend(Entries::decode(&own.value).iter().flat_map(listing_rows));
            let mut rows = vec![own];
            for rest in others.iter().take(limit.saturating_sub(1)) {
                rows.extend(row(rest)?);
            }
            let more = others.len() >= limit;
            self.groups.push(RowGroup { family: Family::Default, role: Role::Live, rows, more });
        }
        Ok(())
    }
}

/// The indexes of a namespace of which this store has rows.
fn indexes(source: &Source, namespace: u32) -> Result<Vec<IndexId>, InspectError> {
    let failed = |error| source.failed(Family::Default, error);
    let range = KeyRange::prefix(&[ROWS, &namespace.to_be_bytes()].concat());
    let mut cursor = source.cursor(Family::Default, range, Direction::Forward)?;
    let mut found = Vec::new();
    while let Some((key, _)) = cursor.next().map_err(failed)? {
        let Some((index, _)) = IndexId::of_row(key) else { continue };
        found.push(index);
        cursor.seek(&prefix_end(&index.prefix())).map_err(failed)?;
    }
    Ok(found)
}

/// The keys of the rows that name a document, each from its kind on.
fn listing_rows(document: &Entries<'_>) -> Vec<Vec<u8>> {
    let id = document.id.to_be_bytes();
    let block = (document.id / POSTINGS_PER_BLOCK).to_be_bytes();
    let mut rows = vec![[&[Kind::Summary as u8], &id[..]].concat()];
    for (entry, _) in &document.entries {
        match entry.first().copied().and_then(Kind::from_code) {
            Some(Kind::Term | Kind::Stem | Kind::Missing) => {
                rows.push([entry, &block[..]].concat())
            }
            Some(Kind::Number | Kind::Place | Kind::Deadline) => {
                rows.push([entry, &id[..]].concat())
            }
            // A row of vectors is large, and mostly holds those of other documents.
            _ => {}
        }
    }
    rows
}
