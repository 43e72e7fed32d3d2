//! The elements of a packed collection, as the rows that they stand for.

use neokv_encoding::double;
use neokv_encoding::family::Family;
use neokv_encoding::metadata::{KeyRecord, KeyType, Packed};

use super::{KeyRow, KeyRows, Role, RowGroup, row};

impl KeyRows {
    /// The collection, if its elements are stored in its metadata record.
    #[must_use]
    pub fn packed(&self) -> Option<Packed<&[u8]>> {
        let group = self.groups.iter().find(|group| group.family == Family::Metadata)?;
        match KeyRecord::decode(&group.rows.first()?.value) {
            Ok(KeyRecord::Packed(packed)) => Some(packed),
            _ => None,
        }
    }

    /// Whether the rows of one of its groups stand for packed elements, and are not stored.
    #[must_use]
    pub fn is_packed(&self, group: &RowGroup) -> bool {
        let has_elements = matches!(group.family, Family::Subkey | Family::ZsetScore);
        has_elements && group.role == Role::Live && self.packed().is_some()
    }

    /// Adds the live groups that a packed collection would have in rows.
    pub(super) fn with_packed_rows(mut self, limit: usize) -> KeyRows {
        let Some(packed) = self.packed() else { return self };
        let (kind, version) = (packed.header().kind, packed.header().version);
        let (mut subkeys, mut scores) = (Vec::new(), Vec::new());
        for element in packed.elements() {
            let (subkey, value) = (element.subkey(), element.value());
            let key = self.user.subkey(version, subkey);
            subkeys.push(row(Family::Subkey, &key, value, Some(kind)));
            if let (KeyType::Zset, Ok(score)) = (kind, double::decode_value(value)) {
                let key = self.user.score(version, score, subkey);
                scores.push(row(Family::ZsetScore, &key, &[], Some(kind)));
            }
        }
        scores.sort_by(|one, other| one.key.cmp(&other.key));
        self.insert_live(subkeys, &[Family::Metadata], limit);
        self.insert_live(scores, &[Family::Metadata, Family::Subkey], limit);
        self
    }

    /// Inserts a group behind those of the families `before`.
    fn insert_live(&mut self, mut rows: Vec<KeyRow>, before: &[Family], limit: usize) {
        let Some(family) = rows.first().map(|it| it.family) else { return };
        let more = rows.len() > limit;
        rows.truncate(limit);
        let at = self.groups.iter().take_while(|it| before.contains(&it.family)).count();
        self.groups.insert(at, RowGroup { family, role: Role::Live, rows, more });
    }
}
