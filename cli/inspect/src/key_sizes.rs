//! How many keys of each type a store has, how large they are, and which are the largest.
//!
//! The size of a key is what its record says: the bytes of a string, the elements of anything else.
//! So one walk over family `metadata` tells all, in memory that does not grow with the store.

use std::collections::BTreeMap;

use neokv_encoding::family::Family;
use neokv_encoding::key::UserKey;
use neokv_encoding::metadata::{KeyRecord, KeyType};

use crate::key_dump::KeyState;
use crate::key_list::{KeySearch, Observer, Part, walk};
use crate::meta::is_record;
use crate::scan::Problems;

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
    /// The largest keys with their sizes, the largest first.
    pub largest: Vec<(u64, UserKey)>,
}

/// Measures the keys that a query names. Its limit is that of the largest keys of each type.
pub fn totals(parts: &[Part<'_>], query: &KeySearch, observer: Observer<'_>) -> SizeReport {
    let mut types: Vec<_> = KeyType::ALL.iter().copied().map(TypeTotals::new).collect();
    let mut problems = Problems::default();
    let all = KeySearch { limit: usize::MAX, ..query.clone() };
    let walked = walk(parts, &all, observer, &mut problems, |user, record, now_ms, problems| {
        match KeyRecord::decode(record) {
            Err(_) if is_record(&user.metadata(), record) => {}
            Ok(record) => {
                if let Some(sizes) = types.iter_mut().find(|sizes| sizes.kind == record.kind()) {
                    sizes.add(user, &record, now_ms, query.limit);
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

impl TypeTotals {
    fn new(kind: KeyType) -> TypeTotals {
        let (by_size, largest) = Default::default();
        TypeTotals { kind, keys: 0, expiring: 0, expired: 0, total: 0, by_size, largest }
    }

    fn add(&mut self, user: UserKey, record: &KeyRecord<&[u8]>, now_ms: u64, limit: usize) {
        let size = record.size();
        self.keys += 1;
        match KeyState::at(now_ms, record.deadlines().gone_ms()) {
            KeyState::Expired => self.expired += 1,
            _ => self.expiring += u64::from(record.expire_ms() != 0),
        }
        self.total = self.total.saturating_add(size);
        *self.by_size.entry(size.checked_next_power_of_two().unwrap_or(u64::MAX)).or_default() += 1;
        self.largest.push((size, user));
        if self.largest.len() > limit.saturating_mul(2) {
            self.keep_largest(limit);
        }
    }

    /// Of equal ones those stay that come first in the store.
    fn keep_largest(&mut self, limit: usize) {
        self.largest.sort_by_key(|(size, _)| std::cmp::Reverse(*size));
        self.largest.truncate(limit);
    }
}
