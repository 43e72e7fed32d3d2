//! Which rows of a user key differ between two states of a store.

use std::collections::BTreeMap;

use bytes::Bytes;
use neokv_encoding::family::Family;

use crate::key_dump::{KeyRow, KeyRows, Role};

/// What has become of a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// It is new, or has another value.
    Put,
    /// It is gone.
    Deleted,
    /// Nothing was written to it, and its key has another version or none.
    Orphaned,
}

impl Change {
    /// Name as tools print it.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Change::Put => "put",
            Change::Deleted => "deleted",
            Change::Orphaned => "orphaned",
        }
    }
}

/// The rows that differ, by family and key. Those behind the limit of a dump are left out.
#[must_use]
pub fn changes(before: &KeyRows, after: &KeyRows) -> Vec<(Change, KeyRow)> {
    let (old, new) = (live(before), live(after));
    let put =
        new.iter().filter(|(place, row)| old.get(place).is_none_or(|old| old.value != row.value));
    let gone = old.iter().filter(|(place, _)| !new.contains_key(place)).map(|(_, row)| {
        let mut rows = after
            .groups
            .iter()
            .filter(|group| group.role == Role::Orphan)
            .flat_map(|group| &group.rows);
        let stays = rows.any(|other| (other.family, &other.key) == (row.family, &row.key));
        (if stays { Change::Orphaned } else { Change::Deleted }, (*row).clone())
    });
    let mut changes: Vec<_> =
        put.map(|(_, row)| (Change::Put, (*row).clone())).chain(gone).collect();
    let groups =
        before.groups.iter().chain(&after.groups).filter(|_| before.version == after.version);
    for last in groups
        .filter(|group| group.more && group.role == Role::Live)
        .filter_map(|group| group.rows.last())
    {
        changes.retain(|(_, row)| row.family != last.family || row.key <= last.key);
    }
    changes.sort_by_key(|(_, row)| (row.family, row.key.clone()));
    changes
}

fn live(dump: &KeyRows) -> BTreeMap<(Family, &Bytes), &KeyRow> {
    let rows =
        dump.groups.iter().filter(|group| group.role == Role::Live).flat_map(|group| &group.rows);
    rows.map(|row| ((row.family, &row.key), row)).collect()
}
