//! The rows of a key. One of a later type has no `kind`.

use bytes::Bytes;
use neokv_encoding::explain::Explained;
use neokv_encoding::family::Family;
use neokv_encoding::key::UserKey;
use neokv_encoding::metadata::DataType;

use crate::error::InspectError;
use crate::key_diff::{Change, changes};
use crate::key_dump::{KeyRow, KeyRows, KeyState, Role, RowGroup, read};
use crate::source::Source;

/// Everything stored for one user key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[deprecated(note = "use `KeyRows`")]
pub struct KeyDump {
    /// The key, its namespace and slot.
    pub user: UserKey,
    /// Id of the Region that holds the slot, if one of this store does.
    pub region: Option<u64>,
    /// Type as TYPE answers it; `None` without a live record.
    pub kind: Option<DataType>,
    /// Whether clients see the key.
    pub state: KeyState,
    /// When it expires, or its last field does; `None` for never.
    pub expire_ms: Option<u64>,
    /// Number of elements that the metadata record says, of a string in chunks its length; `None`
    /// for other strings.
    pub size: Option<u64>,
    /// Version that live parts carry; `None` for strings that stand in their record.
    pub version: Option<u64>,
    /// The rows, by family and role. The elements of a packed collection come as rows too.
    pub groups: Vec<Group>,
    /// What is damaged, and what does not agree, one sentence each.
    pub problems: Vec<String>,
}

/// Rows of one family in one role.
#[derive(Clone, Debug, PartialEq, Eq)]
#[deprecated(note = "use `RowGroup`")]
pub struct Group {
    /// The family.
    pub family: Family,
    /// What the rows are to the key.
    pub role: Role,
    /// The rows, in the order of the store.
    pub rows: Vec<StoredRow>,
    /// Whether rows were left out because of the limit.
    pub more: bool,
}

/// One record.
#[derive(Clone, Debug, PartialEq, Eq)]
#[deprecated(note = "use `KeyRow`")]
pub struct StoredRow {
    /// Family that it is in.
    pub family: Family,
    /// Its key.
    pub key: Bytes,
    /// Its value.
    pub value: Bytes,
    /// Type of what the value is known to be part of.
    pub part_of: Option<DataType>,
}

impl StoredRow {
    fn of(KeyRow { family, key, value, part_of }: KeyRow) -> StoredRow {
        StoredRow { family, key, value, part_of: part_of.and_then(DataType::of) }
    }

    fn row(&self) -> KeyRow {
        let StoredRow { family, key, value, part_of } = self.clone();
        KeyRow { family, key, value, part_of: part_of.map(DataType::key_type) }
    }

    /// See [`KeyRow::explained_key`].
    #[must_use]
    pub fn explained_key(&self) -> Explained {
        self.row().explained_key()
    }

    /// See [`KeyRow::explained_value`].
    #[must_use]
    pub fn explained_value(&self) -> Explained {
        self.row().explained_value()
    }

    /// See [`KeyRow::problems`].
    #[must_use]
    pub fn problems(&self) -> Vec<String> {
        self.row().problems()
    }
}

/// [`read`] for the released types.
#[deprecated(note = "use `read`")]
pub fn dump(source: &Source, user: UserKey, limit: usize) -> Result<KeyDump, InspectError> {
    let KeyRows { user, region, kind, state, expire_ms, size, version, groups, problems } =
        read(source, user, limit)?;
    let group = |RowGroup { family, role, rows, more }| Group {
        family,
        role,
        rows: rows.into_iter().map(StoredRow::of).collect(),
        more,
    };
    let groups = groups.into_iter().map(group).collect();
    let kind = kind.and_then(DataType::of);
    Ok(KeyDump { user, region, kind, state, expire_ms, size, version, groups, problems })
}

/// [`changes`] for the released types.
#[deprecated(note = "use `changes`")]
#[must_use]
pub fn compare(before: &KeyDump, after: &KeyDump) -> Vec<(Change, StoredRow)> {
    let changes = changes(&before.rows(), &after.rows()).into_iter();
    changes.map(|(change, row)| (change, StoredRow::of(row))).collect()
}

impl KeyDump {
    fn rows(&self) -> KeyRows {
        let KeyDump { user, region, kind, state, expire_ms, size, version, groups, problems } =
            self.clone();
        let group = |Group { family, role, rows, more }| RowGroup {
            family,
            role,
            rows: rows.iter().map(StoredRow::row).collect(),
            more,
        };
        let groups = groups.into_iter().map(group).collect();
        let kind = kind.map(DataType::key_type);
        KeyRows { user, region, kind, state, expire_ms, size, version, groups, problems }
    }
}
