//! How many keys of each type a store has, how large they are, and which are the largest.
//!
//! The size of a key is what its record says: the bytes of a string, the elements of anything else.
//! So one walk over family `metadata` tells all, in memory that does not grow with the store.
//!
//! The largest keys are those with the most bytes. To find them, the walk also reads the elements
//! of each collection that is not packed into its record.

use std::collections::BTreeMap;

use neokv_encoding::family::Family;
use neokv_encoding::key::UserKey;
use neokv_encoding::metadata::{KeyRecord, KeyType, Weight};
use neokv_engine::KeyRange;

use crate::error::InspectError;
use crate::key_dump::KeyState;
use crate::key_list::{KeySearch, Observer, Part, walk};
use crate::meta::is_record;
use crate::scan::Problems;
use crate::source::Source;

/// The keys of a store in numbers.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SizeReport {
    /// The types of which there are keys.
    pub types: Vec<TypeTotals>,
    /// The key before which the observer has ended the walk.
    pub next: Option<UserKey>,
    /// What cannot be read, one sentence each.
    pub problems: Vec<String>,
}

/// The keys of one type. Those that have expired count until they are removed, as for DBSIZE.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TypeTotals {
    /// The type.
    pub kind: KeyType,
    /// How many keys.
    pub keys: u64,
    /// Those of them that will expire.
    pub expiring: u64,
    /// Those of them that have expired.
    pub expired: u64,
    /// The sum of their sizes.
    pub total: u64,
    /// How many keys have a size up to each power of two, and above the one before it.
    pub by_size: BTreeMap<u64, u64>,
    /// The keys with the most bytes, the largest first.
    pub largest: Vec<LargeKey>,
}

/// One of the largest keys.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LargeKey {
    /// The key, its namespace and slot.
    pub user: UserKey,
    /// Its number of elements, or its length if it is a string.
    pub size: u64,
    /// The bytes of its value, or of its fields and elements, before compression.
    pub bytes: u64,
}

/// Measures the keys that a query names. Its limit is that of the largest keys of each type.
pub fn totals(parts: &[Part<'_>], query: &KeySearch, observer: Observer<'_>) -> SizeReport {
    let mut types: Vec<_> = KeyType::ALL.iter().copied().map(TypeTotals::new).collect();
    let mut problems = Problems::default();
    let all = KeySearch { limit: usize::MAX, ..query.clone() };
    let walked = walk(parts, &all, observer, &mut problems, |user, stored, source, problems| {
        match KeyRecord::decode(stored).and_then(|record| Ok((record, Weight::of(stored)?))) {
            Err(_) if is_record(&user.metadata(), stored) => {}
            Ok((record, weight)) => {
                let of_type = types.iter_mut().find(|sizes| sizes.kind == record.kind());
                let Some(sizes) = of_type else { return };
                sizes.count(&record, source.read_at_ms);
                if query.limit > 0
                    && let Some(bytes) = problems.note(weigh(source, &user, weight))
                {
                    sizes.rank(LargeKey { user, size: record.size(), bytes }, query.limit);
                }
            }
            Err(error) => problems.unreadable(Family::Metadata, &user.metadata(), &error),
        }
    });
    let next = problems.note(walked).flatten();
    types.retain(|sizes| sizes.keys > 0);
    types.iter_mut().for_each(|sizes| sizes.keep_largest(query.limit));
    SizeReport { types, next, problems: problems.sentences() }
}

/// The bytes of a key's value. It reads the key's rows if its record cannot tell.
fn weigh(source: &Source, user: &UserKey, weight: Weight) -> Result<u64, InspectError> {
    let (kind, version, elements) = match weight {
        Weight::Bytes(bytes) => return Ok(bytes),
        Weight::Rows { kind, version, elements } => (kind, version, elements),
    };
    let failed = |why| source.failed(Family::Subkey, why);
    let prefix = user.subkey_prefix(version);
    let range = KeyRange::prefix(&prefix);
    let mut rows = source.backend.whole(Family::Subkey, range, elements).map_err(failed)?;
    let mut bytes = 0_u64;
    while let Some((key, value)) = rows.next().map_err(failed)? {
        let subkey = key.get(prefix.len()..).unwrap_or_default();
        bytes = bytes.saturating_add_signed(Weight::of_element(kind, subkey, value.len()).0);
    }
    Ok(bytes)
}

impl TypeTotals {
    fn new(kind: KeyType) -> TypeTotals {
        let (by_size, largest) = Default::default();
        TypeTotals { kind, keys: 0, expiring: 0, expired: 0, total: 0, by_size, largest }
    }

    fn count(&mut self, record: &KeyRecord<&[u8]>, now_ms: u64) {
        let size = record.size();
        self.keys += 1;
        match KeyState::at(now_ms, record.deadlines().gone_ms()) {
            KeyState::Expired => self.expired += 1,
            _ => self.expiring += u64::from(record.expire_ms() != 0),
        }
        self.total = self.total.saturating_add(size);
        *self.by_size.entry(size.checked_next_power_of_two().unwrap_or(u64::MAX)).or_default() += 1;
    }

    fn rank(&mut self, key: LargeKey, limit: usize) {
        self.largest.push(key);
        if self.largest.len() > limit.saturating_mul(2) {
            self.keep_largest(limit);
        }
    }

    /// Of equal ones those stay that come first in the store.
    fn keep_largest(&mut self, limit: usize) {
        self.largest.sort_by_key(|key| std::cmp::Reverse(key.bytes));
        self.largest.truncate(limit);
    }
}
