//! What the engine reads in a key: which collection a row belongs to, and whether it is a deadline.

use neokv_encoding::family::Family;
use neokv_encoding::field_expiry::BY_TIME;
use neokv_encoding::key::{ScoreRef, SubkeyFamilyRef, prefix_end};
use neokv_encoding::side;
use neokv_encoding::slot::SLOTS;

use crate::base::range::KeyRange;

/// Whether the family's filter knows collections.
pub(crate) fn has_prefix_filter(family: Family) -> bool {
    matches!(family, Family::Subkey | Family::ZsetScore)
}

/// Whether every key of `range` belongs to one collection, so that the prefix filter may be asked.
///
/// The prefix is the same computation in both families with one, so this needs no family.
pub(crate) fn in_one_collection(range: &KeyRange) -> bool {
    let Some(length) = collection_length(&range.start) else { return false };
    let Some(prefix) = range.start.get(..length) else { return false };
    // Without an allocation, unless the version ends with 0xff.
    match (prefix.split_last(), range.end.split_last()) {
        _ if range.end.starts_with(prefix) => true,
        (Some((last @ ..=0xfe, head)), Some(end)) => end == (&(last + 1), head),
        (_, end) => end.is_some() && range.end == prefix_end(prefix),
    }
}

/// Bytes that a key shares with all rows of its collection, if the key reaches that far and is not
/// a phase-1 string.
fn collection_length(key: &[u8]) -> Option<usize> {
    const BEFORE_KEY: usize = 2 + 4 + 4;
    let length: [u8; 4] = key.get(6..BEFORE_KEY)?.try_into().ok()?;
    let user_key = usize::try_from(u32::from_be_bytes(length)).ok()?;
    let prefix = BEFORE_KEY.checked_add(user_key)?.checked_add(8)?;
    (key.len() >= prefix).then_some(prefix)
}

pub(super) fn subkey_prefix(key: &[u8]) -> &[u8] {
    collection_of(key)
}

/// Whether a row belongs to no collection: a string of the older format.
pub(crate) fn in_no_collection(key: &[u8]) -> bool {
    collection_length(key).is_none()
}

/// What all rows of the collection begin with that a row belongs to; for a row that belongs to none
/// its whole key.
pub(crate) fn collection_of(key: &[u8]) -> &[u8] {
    collection_length(key).and_then(|length| key.get(..length)).unwrap_or(key)
}

/// Whether a row belongs to a collection with one of these versions.
#[inline]
pub(crate) fn has_version_in(family: Family, key: &[u8], versions: &std::ops::Range<u64>) -> bool {
    let version = || key.get(..collection_length(key)?)?.last_chunk().copied();
    let is_inside = |version| versions.contains(&side::owner(u64::from_be_bytes(version)));
    has_prefix_filter(family) && version().is_some_and(is_inside)
}

/// Whether a row is an entry of an index of keys or fields by their expiry time.
#[inline]
pub(crate) fn is_deadline(family: Family, key: &[u8]) -> bool {
    match family {
        // The change journal has the keys after the last slot.
        Family::Expire => key.first_chunk().is_some_and(|slot| u16::from_be_bytes(*slot) < SLOTS),
        Family::Subkey => is_field_deadline(key),
        _ => false,
    }
}

#[inline]
fn is_field_deadline(key: &[u8]) -> bool {
    let parts = collection_length(key).and_then(|length| key.split_at_checked(length));
    parts.is_some_and(|(collection, subkey)| {
        subkey.first() == Some(&BY_TIME)
            && collection.last_chunk().is_some_and(|it| side::is_side(u64::from_be_bytes(*it)))
    })
}

pub(super) fn score_prefix(key: &[u8]) -> &[u8] {
    subkey_prefix(key)
}

pub(super) fn in_subkey_domain(key: &[u8]) -> bool {
    collection_length(key).is_some()
}

pub(super) fn in_score_domain(key: &[u8]) -> bool {
    in_subkey_domain(key)
}

/// User key, version and slot of a row in a family of collections; `None` for rows that belong to
/// no collection (phase-1 strings) and for bytes that are not such a row.
pub(crate) struct CollectionRow<'a> {
    /// What all rows of the collection begin with.
    pub(crate) collection: &'a [u8],
    pub(crate) slot: u16,
    /// The version that keeps the row alive: of a side row, that of its collection.
    pub(crate) version: u64,
    pub(crate) metadata_key: Vec<u8>,
}

/// Reads the key of a row of `family`.
pub(crate) fn row(family: Family, key: &[u8]) -> Option<CollectionRow<'_>> {
    let collection = collection_length(key).and_then(|length| key.get(..length))?;
    match family {
        Family::Subkey => match SubkeyFamilyRef::decode(key).ok()? {
            SubkeyFamilyRef::Part(part) => Some(CollectionRow {
                collection,
                slot: part.slot,
                version: neokv_encoding::side::owner(part.version),
                metadata_key: part.metadata(),
            }),
            SubkeyFamilyRef::V1String { .. } => None,
        },
        Family::ZsetScore => {
            let score = ScoreRef::decode(key).ok()?;
            Some(CollectionRow {
                collection,
                slot: score.slot,
                version: score.version,
                metadata_key: score.metadata(),
            })
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use neokv_encoding::key::UserKey;

    use super::*;

    fn user() -> UserKey {
        UserKey::new(7, Bytes::from_static(b"user"))
    }

    #[test]
    fn the_prefix_ends_after_the_version() {
        let prefix = user().subkey_prefix(9);
        assert_eq!(subkey_prefix(&user().subkey(9, b"field")), prefix);
        assert_eq!(score_prefix(&user().score(9, 1.5, b"member")), prefix);
        assert_eq!(subkey_prefix(&prefix), prefix);
        assert!(in_subkey_domain(&prefix));
        for key in [user().v1_string(), prefix[..prefix.len() - 1].to_vec(), vec![], vec![0xff; 12]]
        {
            assert!(!in_subkey_domain(&key), "{key:?}");
            assert_eq!(subkey_prefix(&key), key);
        }
    }

    #[test]
    fn only_walks_inside_one_collection_ask_the_filter() {
        let prefix = user().subkey_prefix(9);
        assert!(in_one_collection(&KeyRange::prefix(&prefix)));
        assert!(in_one_collection(&KeyRange::prefix(&user().subkey(9, b"f"))));
        assert!(in_one_collection(&KeyRange::new(user().subkey(9, b"a"), user().subkey(9, b"b"))));
        assert!(!in_one_collection(&KeyRange::new(prefix.clone(), user().subkey_prefix(11))));
        assert!(!in_one_collection(&KeyRange::new(prefix.clone(), vec![])));
        assert!(!in_one_collection(&KeyRange::prefix(&prefix[..prefix.len() - 1])));
        assert!(!in_one_collection(&KeyRange::all()));
    }

    #[test]
    fn rows_name_their_metadata() {
        let row_of = |family, key: &[u8]| {
            row(family, key).map(|row| (row.version, row.slot, row.metadata_key))
        };
        let expected = Some((9, user().slot, user().metadata()));
        assert_eq!(row_of(Family::Subkey, &user().subkey(9, b"f")), expected);
        assert_eq!(row_of(Family::ZsetScore, &user().score(9, -1.0, b"m")), expected);
        assert_eq!(row_of(Family::Subkey, &user().v1_string()), None);
        assert_eq!(row_of(Family::Subkey, b"short"), None);
        assert_eq!(row_of(Family::Metadata, &user().metadata()), None);
    }
}
