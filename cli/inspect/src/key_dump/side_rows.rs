//! The side rows of a key. They are live, but no elements, so they get a group of their own.

use neokv_encoding::family::Family;
use neokv_encoding::key::SubkeyRef;
use neokv_encoding::metadata::KeyRecord;
use neokv_encoding::side;
use neokv_engine::KeyRange;

use super::{Collector, KeyRow, Role, RowGroup, Sorted, row};
use crate::error::InspectError;
use crate::scan;

impl RowGroup {
    /// Whether these are the key's live side rows, which are not elements.
    #[must_use]
    pub fn is_side(&self) -> bool {
        let is_side = |row: &KeyRow| {
            SubkeyRef::decode(&row.key).is_ok_and(|part| side::is_side(part.version))
        };
        (self.family, self.role) == (Family::Subkey, Role::Live)
            && self.rows.first().is_some_and(is_side)
    }
}

impl Collector<'_> {
    /// The side rows of the live version.
    pub(super) fn side_rows(&mut self) -> Result<(), InspectError> {
        let Some(KeyRecord::Parts(record)) = self.metadata else { return Ok(()) };
        let prefix = self.dump.user.subkey_prefix(side::version_of(record.version));
        let mut sorted = Sorted { family: Family::Subkey, limit: self.limit, groups: Vec::new() };
        scan::rows(self.source, Family::Subkey, KeyRange::prefix(&prefix), &mut |key, value| {
            sorted.push(Role::Live, row(Family::Subkey, key, value, None));
            !sorted.is_full(Role::Live)
        })?;
        if record.has_side_rows() == sorted.groups.is_empty() {
            let text = "the metadata record's flag for side rows does not match the stored rows";
            self.dump.problems.push(text.into());
        }
        self.dump.groups.append(&mut sorted.groups);
        Ok(())
    }
}
