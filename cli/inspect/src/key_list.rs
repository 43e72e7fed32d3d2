//! The user keys of a store, in the order of the store: by slot, namespace and name.
//!
//! A key is what family `metadata` has a record of. Strings of the older format, which have none,
//! are not listed; [`crate::key_dump`] finds them by name. A search for a prefix or a namespace
//! reads every key of its slots until the limit is reached. A walk that ends early names the next
//! key, and [`KeySearch::from`] goes on there.

use bytes::Bytes;
use neokv_encoding::family::Family;
use neokv_encoding::key::{UserKey, slot_bounds};
use neokv_encoding::metadata::{KeyRecord, KeyType};
use neokv_encoding::slot::SlotRange;
pub use neokv_engine::Direction;
use neokv_engine::KeyRange;

use crate::error::InspectError;
use crate::key_dump::KeyState;
use crate::meta::is_record;
use crate::scan::Problems;
use crate::source::Source;

/// Which keys to list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeySearch {
    /// Only keys of these slots.
    pub slots: SlotRange,
    /// Only keys of this namespace; `None` for every one.
    pub namespace: Option<u32>,
    /// Only keys that begin with these bytes.
    pub prefix: Bytes,
    /// Only keys of this type.
    pub kind: Option<KeyType>,
    /// Where the walk begins. Forwards this key is included, backwards not. It need not exist.
    pub from: Option<UserKey>,
    /// Where it goes from there.
    pub direction: Direction,
    /// Most keys to list.
    pub limit: usize,
}

/// All keys.
impl Default for KeySearch {
    fn default() -> KeySearch {
        KeySearch {
            slots: SlotRange::ALL,
            namespace: None,
            prefix: Bytes::new(),
            kind: None,
            from: None,
            direction: Direction::Forward,
            limit: usize::MAX,
        }
    }
}

impl KeySearch {
    /// At most this many keys, from the first on.
    pub fn first(limit: usize) -> KeySearch {
        KeySearch { limit, ..KeySearch::default() }
    }

    /// Where those of its keys are in family `metadata` that are in these slots, if any can be.
    fn range(&self, slots: SlotRange) -> Option<KeyRange> {
        let both = SlotRange::new(slots.start.max(self.slots.start), slots.end.min(self.slots.end));
        let (start, end) = slot_bounds(both.filter(|both| !both.is_empty())?);
        let mut range = KeyRange::new(start, end);
        match (self.from.as_ref().map(UserKey::metadata), self.direction) {
            (Some(from), Direction::Forward) => range.start = range.start.max(from),
            (Some(from), Direction::Reverse) => range.end = range.end.min(from),
            (None, _) => {}
        }
        Some(range).filter(|range| !range.is_empty())
    }

    /// Whether a key of that range is one of them. One whose type cannot be read may be.
    fn names(&self, user: &UserKey, record: &[u8]) -> bool {
        self.namespace.is_none_or(|namespace| namespace == user.namespace)
            && user.key.starts_with(&self.prefix)
            && self.kind.is_none_or(|kind| {
                KeyRecord::decode(record).ok().is_none_or(|it| it.kind() == kind)
            })
    }
}

/// What a walk does with a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// It takes it, if the query names it.
    Take,
    /// It leaves it out.
    Skip,
    /// It ends before it.
    Stop,
}

/// Sees each key that a walk reads: to show progress, to filter, or to end it.
pub type Observer<'a> = &'a mut dyn FnMut(&UserKey) -> Step;

/// Some keys of a store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyListing {
    /// The keys, in the order of the walk.
    pub keys: Vec<KeySummary>,
    /// The key before which the limit or the observer has ended the walk.
    pub next: Option<UserKey>,
    /// What cannot be read, one sentence each.
    pub problems: Vec<String>,
}

/// One key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeySummary {
    /// The key, its namespace and slot.
    pub user: UserKey,
    /// Its type; `None` if its record cannot be read.
    pub kind: Option<KeyType>,
    /// Whether clients see it.
    pub state: KeyState,
    /// When it expires; `None` for never.
    pub expire_ms: Option<u64>,
    /// Number of elements, or bytes of a string; `None` if its record cannot be read.
    pub size: Option<u64>,
}

/// Lists keys.
///
/// # Errors
/// The family cannot be read at all. Damage behind the first key is a problem of the answer.
pub fn search(source: &Source, query: &KeySearch) -> Result<KeyListing, InspectError> {
    search_parts(&[(source, SlotRange::ALL)], query, &mut |_| Step::Take)
}

/// A store, and the slots that it is asked about. The keys of a cluster are in several such parts.
pub type Part<'a> = (&'a Source, SlotRange);

/// As [`search`], from parts in the order of their slots.
///
/// # Errors
/// Those of [`search`].
pub fn search_parts(
    parts: &[Part<'_>],
    query: &KeySearch,
    observer: Observer<'_>,
) -> Result<KeyListing, InspectError> {
    let mut keys = Vec::new();
    let mut rest = search_in_batches(parts, query, observer, |batch| keys.extend(batch))?;
    keys.append(&mut rest.keys);
    Ok(KeyListing { keys, ..rest })
}

/// Keys that [`search_in_batches`] hands over at once.
pub const BATCH: usize = 4096;

/// As [`search_parts`], and hands `take` the keys while it reads. The answer has only the last
/// ones: at least one, if there is any.
///
/// # Errors
/// Those of [`search`].
pub fn search_in_batches(
    parts: &[Part<'_>],
    query: &KeySearch,
    observer: Observer<'_>,
    mut take: impl FnMut(Vec<KeySummary>),
) -> Result<KeyListing, InspectError> {
    let (mut list, mut problems) = (KeyListing::default(), Problems::default());
    list.next = walk(parts, query, observer, &mut problems, |user, record, source, _| {
        if list.keys.len() == BATCH {
            take(std::mem::replace(&mut list.keys, Vec::with_capacity(BATCH)));
        }
        list.push(user, record, source.read_at_ms);
    })?;
    list.problems.extend(problems.sentences());
    Ok(list)
}

/// Hands `visit` each key of a query with its record and its store. Returns the next key
/// if the walk has ended early.
pub(crate) fn walk(
    parts: &[Part<'_>],
    query: &KeySearch,
    observer: Observer<'_>,
    problems: &mut Problems,
    mut visit: impl FnMut(UserKey, &[u8], &Source, &mut Problems),
) -> Result<Option<UserKey>, InspectError> {
    let (mut parts, mut taken) = (parts.to_vec(), 0);
    if query.direction == Direction::Reverse {
        parts.reverse();
    }
    for (source, slots) in parts {
        let Some(range) = query.range(slots) else { continue };
        let mut cursor = source.cursor(Family::Metadata, range, query.direction)?;
        let failed = |error| source.failed(Family::Metadata, error);
        while let Some((key, record)) = problems.note(cursor.next().map_err(failed)).flatten() {
            let user = match UserKey::decode_metadata(key) {
                Ok(user) => user,
                Err(error) => {
                    problems.unreadable(Family::Metadata, key, &error);
                    continue;
                }
            };
            match observer(&user) {
                Step::Stop => return Ok(Some(user)),
                Step::Take if query.names(&user, record) => {
                    if taken == query.limit {
                        return Ok(Some(user));
                    }
                    taken += 1;
                    visit(user, record, source, problems);
                }
                Step::Take | Step::Skip => {}
            }
        }
    }
    Ok(None)
}

impl KeyListing {
    fn push(&mut self, user: UserKey, value: &[u8], now_ms: u64) {
        let mut listed =
            KeySummary { user, kind: None, state: KeyState::Damaged, expire_ms: None, size: None };
        match KeyRecord::decode(value) {
            Ok(metadata) => {
                let expire_ms = metadata.expire_ms();
                listed.kind = Some(metadata.kind());
                listed.state = KeyState::at(now_ms, metadata.deadlines().gone_ms());
                listed.expire_ms = (expire_ms != 0).then_some(expire_ms);
                listed.size = Some(metadata.size());
            }
            Err(_) if is_record(&listed.user.metadata(), value) => listed.state = KeyState::Meta,
            Err(error) => {
                let key = listed.user.key.escape_ascii();
                self.problems.push(format!("key \"{key}\", metadata: {error}"));
            }
        }
        self.keys.push(listed);
    }
}
