//! The rows of a spanning request, as its evaluation sees them.
//!
//! The evaluation has a thread, which asks the coordinator's task for what it lacks, and waits.
//! Watched or locked rows do not change, so whatever was fetched may be dropped and fetched again.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Included, Unbounded};

use bytes::Bytes;
use neokv_encoding::family::Family;
use neokv_encoding::journal::Head;
use neokv_encoding::key::{SubkeyFamilyRef, prefix_end};
use neokv_encoding::metadata::KeyRecord;
use neokv_encoding::side;
use neokv_encoding::spanning::owner_of;
use neokv_engine::simulation::{self, Place};
use neokv_engine::{Direction, EngineError, ForeignRows, KeyRange, Result};
use neokv_raftstore::block_on;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};

use crate::peers::rpc::{ReadRange, RowPage};

/// Above this size, rows are evicted before the next fetch.
const MAX_BYTES: usize = 16 << 20;

/// Bytes that a row takes besides its key and value.
const OVERHEAD: usize = 128;

/// The rows of the smallest page, until the cache has been full, and of the largest.
const PAGE_ROWS: (u64, u64) = (64, 4096);

/// Ends an evaluation whose attempt has failed. The coordinator knows why.
pub(super) const INTERRUPTED: EngineError = EngineError::BudgetExceeded;

/// A key's row in `metadata`, and else its string of the older format. Empty means absent.
#[derive(Clone)]
pub(super) struct Record {
    pub(super) key: Bytes,
    pub(super) value: Bytes,
    pub(super) legacy_value: Bytes,
}

/// What an evaluation waits for.
pub(super) enum Fetch {
    /// A record. Those of further keys may come with it, and so does the latest clock.
    Record(Bytes, oneshot::Sender<(Vec<Record>, u64)>),
    /// Rows of a key whose record it has read, or the records or counts of some slots.
    Range(ReadRange, oneshot::Sender<RowPage>),
}

/// The source of an evaluation's rows.
pub(super) struct FetchedRows(Mutex<Cache>);

struct Cache {
    /// Set while an evaluation runs.
    coordinator: Option<mpsc::UnboundedSender<Fetch>>,
    records: BTreeMap<Bytes, Record>,
    /// By the start of their ranges.
    pages: BTreeMap<(Family, Vec<u8>), Page>,
    record_bytes: usize,
    page_bytes: usize,
    /// The rows of the smallest page.
    min_rows: u64,
    /// Reads of pages since the last one was fetched.
    hits: u64,
    has_missed: bool,
    clock: u64,
    has_journal: bool,
}

/// All rows of a range, in order.
struct Page {
    range: KeyRange,
    rows: Vec<(Bytes, Bytes)>,
}

impl FetchedRows {
    pub(super) fn new(first: Vec<Record>, has_journal: bool) -> Self {
        let mut cache = Cache {
            coordinator: None,
            records: BTreeMap::new(),
            pages: BTreeMap::new(),
            record_bytes: 0,
            page_bytes: 0,
            min_rows: PAGE_ROWS.0,
            hits: 0,
            has_missed: false,
            clock: 0,
            has_journal,
        };
        cache.add_records(first);
        FetchedRows(Mutex::new(cache))
    }

    /// Begins an evaluation at this clock. The coordinator serves it until the result is dropped.
    pub(super) fn connect(&self, to: mpsc::UnboundedSender<Fetch>, clock: u64) -> Connected<'_> {
        let mut cache = self.0.lock();
        (cache.coordinator, cache.clock) = (Some(to), clock);
        Connected(self)
    }

    /// Adds records, between two evaluations.
    pub(super) fn add(&self, records: Vec<Record>) {
        self.0.lock().add_records(records);
    }

    /// Whether the first records did not suffice.
    pub(super) fn has_missed(&self) -> bool {
        self.0.lock().has_missed
    }
}

/// An evaluation's connection to its coordinator.
pub(super) struct Connected<'a>(&'a FetchedRows);

impl Drop for Connected<'_> {
    fn drop(&mut self) {
        self.0.0.lock().coordinator = None;
    }
}

impl ForeignRows for FetchedRows {
    fn clock(&self) -> u64 {
        self.0.lock().clock
    }

    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>> {
        if family == Family::SlotStats {
            // Each Region counts its keys when it takes their rows.
            return Ok(None);
        } else if family == Family::Expire && key == Head::key(0) {
            let head = Head { is_on: self.0.lock().has_journal, ..Head::default() };
            return Ok(Some(head.encode().into()));
        }
        let (prefix, name) = owner_of(family, key).ok_or_else(|| no_key(family))?;
        let present = |value: &Bytes| (!value.is_empty()).then(|| value.clone());
        let mut cache = self.0.lock();
        if family == Family::Metadata {
            return Ok(present(&cache.record(key)?.value));
        } else if let Ok(SubkeyFamilyRef::V1String { .. }) = SubkeyFamilyRef::decode(key) {
            return Ok(present(&cache.record(&[prefix, name].concat())?.legacy_value));
        }
        let collection = collection_of(family, key).ok_or_else(|| no_key(family))?;
        if !cache.is_stored(family, collection)? {
            return Ok(None);
        }
        // The rows after it come too, because look-ups often follow the order of another key. Pops
        // from the tail of a list need those before it.
        let (range, direction) = match cache.precedes_pages(family, collection, key) {
            true => (KeyRange::new(collection, [key, &[0]].concat()), Direction::Reverse),
            false => (KeyRange::new(key, prefix_end(collection)), Direction::Forward),
        };
        let row = cache.page(family, &range, direction)?.first(&range, direction);
        Ok(row.filter(|row| row.0 == key).map(|row| row.1))
    }

    fn first(
        &self,
        family: Family,
        mut range: KeyRange,
        direction: Direction,
    ) -> Result<Option<(Bytes, Bytes)>> {
        let mut cache = self.0.lock();
        match family {
            _ if range.end.is_empty() => return Err(no_key(family)),
            Family::Metadata | Family::SlotStats if direction == Direction::Forward => {}
            Family::Subkey | Family::ZsetScore => {
                let collection =
                    collection_of(family, &range.start).ok_or_else(|| no_key(family))?;
                if !cache.is_stored(family, collection)? {
                    return Ok(None);
                }
            }
            _ => return Err(no_key(family)),
        }
        while !range.is_empty() {
            let page = cache.page(family, &range, direction)?;
            match (page.first(&range, direction), direction) {
                (Some(row), _) => return Ok(Some(row)),
                (None, Direction::Forward) => range.start.clone_from(&page.range.end),
                (None, Direction::Reverse) => range.end.clone_from(&page.range.start),
            }
        }
        Ok(None)
    }
}

/// What all rows of one version of a key begin with.
fn collection_of(family: Family, row: &[u8]) -> Option<&[u8]> {
    let (prefix, name) = owner_of(family, row)?;
    row.get(..prefix.len() + size_of::<u32>() + name.len() + size_of::<u64>())
}

fn no_key(family: Family) -> EngineError {
    let detail = format!("a spanning request needs rows of {} outside its keys", family.name());
    EngineError::Invalid { detail }
}

impl Cache {
    /// Whether a collection is the stored one of its key. One that the request has created is not.
    fn is_stored(&mut self, family: Family, collection: &[u8]) -> Result<bool> {
        let (prefix, name) = owner_of(family, collection).ok_or_else(|| no_key(family))?;
        let version = collection.last_chunk().map(|it| side::owner(u64::from_be_bytes(*it)));
        let record = KeyRecord::decode(&self.record(&[prefix, name].concat())?.value);
        Ok(matches!(record, Ok(KeyRecord::Parts(header)) if Some(header.version) == version))
    }

    fn record(&mut self, key: &[u8]) -> Result<&Record> {
        if !self.records.contains_key(key) {
            let (records, clock) =
                self.fetch(|reply| Fetch::Record(Bytes::copy_from_slice(key), reply))?;
            self.add_records(records);
            self.clock = clock;
        }
        self.records.get(key).ok_or(INTERRUPTED)
    }

    fn add_records(&mut self, records: Vec<Record>) {
        for it in records {
            let bytes = OVERHEAD + it.key.len() + it.value.len() + it.legacy_value.len();
            if self.records.insert(it.key.clone(), it).is_none() {
                self.record_bytes += bytes;
            }
        }
    }

    /// Whether a collection has pages, and all of them start after this row.
    fn precedes_pages(&self, family: Family, collection: &[u8], row: &[u8]) -> bool {
        let first = self.pages.range((family, collection.to_vec())..).next();
        first.is_some_and(|((of, start), _)| {
            *of == family && start.starts_with(collection) && row < start.as_slice()
        })
    }

    /// A page that covers the edge at which a scan enters a range.
    fn page(&mut self, family: Family, range: &KeyRange, direction: Direction) -> Result<&Page> {
        self.hits += 1;
        if self.cached_page(family, range, direction).is_none() {
            let page = self.fetch_page(family, range, direction)?;
            let bytes = page.rows.iter().map(|(key, value)| OVERHEAD + key.len() + value.len());
            self.page_bytes += OVERHEAD + 3 * page.range.start.len() + bytes.sum::<usize>();
            // A page that starts inside the new one would hide the rest of it.
            let (start, end) =
                ((family, page.range.start.clone()), (family, page.range.end.clone()));
            self.pages.extract_if(start.clone()..end, |_, _| true).for_each(drop);
            self.pages.insert(start, page);
        }
        self.cached_page(family, range, direction).ok_or(INTERRUPTED)
    }

    fn cached_page(&self, family: Family, range: &KeyRange, direction: Direction) -> Option<&Page> {
        let edge = match direction {
            Direction::Forward => Included((family, range.start.clone())),
            Direction::Reverse => Excluded((family, range.end.clone())),
        };
        let ((found, _), page) = self.pages.range((Unbounded, edge)).next_back()?;
        let covers = match direction {
            Direction::Forward => range.start < page.range.end,
            Direction::Reverse => range.end <= page.range.end,
        };
        (*found == family && covers).then_some(page)
    }

    fn fetch_page(&mut self, family: Family, range: &KeyRange, to: Direction) -> Result<Page> {
        // Pages grow in a scan, and stay small for scattered look-ups.
        let rows = (4 * std::mem::take(&mut self.hits)).clamp(self.min_rows, PAGE_ROWS.1);
        let call = ReadRange {
            watch: 0,
            holder: None,
            is_by_score: family == Family::ZsetScore,
            is_of_records: family == Family::Metadata,
            is_of_counts: family == Family::SlotStats,
            start: range.start.clone().into(),
            end: range.end.clone().into(),
            is_reverse: to == Direction::Reverse,
            max_rows: if simulation::chooses(Place::SmallBudget) { 4 } else { rows },
        };
        let RowPage { keys, values, is_last } = self.fetch(|reply| Fetch::Range(call, reply))?;
        // A page that was cut short covers the range only up to its last row.
        let mut range = range.clone();
        match (keys.last().filter(|_| !is_last), to) {
            (Some(last), Direction::Forward) => range.end = [last, &[0][..]].concat(),
            (Some(last), Direction::Reverse) => range.start = last.to_vec(),
            (None, _) => {}
        }
        let mut rows = Vec::from_iter(keys.into_iter().zip(values));
        if to == Direction::Reverse {
            rows.reverse();
        }
        Ok(Page { range, rows })
    }

    /// Drops all pages, and the records too if they take most of the room.
    fn evict(&mut self) {
        // SINTER reads its sets in turns, so from now on a page of each must fit.
        let collections = self.pages.keys().map(|(family, start)| collection_of(*family, start));
        let collections = BTreeSet::from_iter(collections).len();
        let rows = self.pages.values().map(|page| page.rows.len()).sum::<usize>();
        if let Some(share) = rows.checked_div(2 * collections) {
            self.min_rows = (share as u64).min(PAGE_ROWS.0);
        }
        (self.pages, self.page_bytes) = Default::default();
        if self.record_bytes > MAX_BYTES / 2 {
            (self.records, self.record_bytes) = Default::default();
        }
    }

    /// Asks the coordinator, and waits for its answer.
    fn fetch<T>(&mut self, request: impl FnOnce(oneshot::Sender<T>) -> Fetch) -> Result<T> {
        self.has_missed = true;
        if self.record_bytes + self.page_bytes > MAX_BYTES {
            self.evict();
        }
        let (sender, answer) = oneshot::channel();
        let coordinator = self.coordinator.as_ref().ok_or(INTERRUPTED)?;
        coordinator.send(request(sender)).map_err(|_| INTERRUPTED)?;
        block_on(&Handle::current(), answer).and_then(|it| it.ok()).ok_or(INTERRUPTED)
    }
}

impl Page {
    /// The first of its rows in a range.
    fn first(&self, range: &KeyRange, direction: Direction) -> Option<(Bytes, Bytes)> {
        let before = |bound: &[u8]| self.rows.partition_point(|(key, _)| **key < *bound);
        let at = match direction {
            Direction::Forward => before(&range.start),
            Direction::Reverse => before(&range.end).checked_sub(1)?,
        };
        self.rows.get(at).filter(|(key, _)| range.contains(key)).cloned()
    }
}

#[cfg(test)]
mod tests {
    use neokv_encoding::key::{UserKey, list_subkey};
    use neokv_encoding::metadata::{Header, KeyType};

    use super::*;

    /// Looks up these elements of a list of 1,000, and returns the number of pages that this took.
    async fn pages(positions: Vec<u64>) -> usize {
        let list = UserKey::new(0, "list".into());
        let element = |it| Bytes::from(list.subkey(7, &list_subkey(it)));
        let stored = Vec::from_iter((0..1000).map(element));
        let wanted = Vec::from_iter(positions.into_iter().map(element));
        let mut header = Header::new(KeyType::List, 7);
        header.set_positions(0..1000);
        let value = header.encode().into();
        let record = Record { key: list.metadata().into(), value, legacy_value: Bytes::new() };
        let (sender, mut fetches) = mpsc::unbounded_channel();
        let thread = tokio::task::spawn_blocking(move || {
            let rows = FetchedRows::new(vec![record], false);
            let _connected = rows.connect(sender, 0);
            for row in wanted {
                assert_eq!(rows.get(Family::Subkey, &row).unwrap(), Some(row));
            }
        });
        let mut count = 0;
        while let Some(Fetch::Range(call, reply)) = fetches.recv().await {
            let mut keys = stored.clone();
            keys.retain(|it| (&call.start..&call.end).contains(&it));
            if call.is_reverse {
                keys.reverse();
            }
            let max_rows = usize::try_from(call.max_rows).unwrap();
            let is_last = keys.len() <= max_rows;
            keys.truncate(max_rows);
            reply.send(RowPage { values: keys.clone(), keys, is_last }).unwrap();
            count += 1;
        }
        thread.await.unwrap();
        count
    }

    #[tokio::test]
    async fn pops_from_either_end_of_a_list_share_pages() {
        assert_eq!(pages(Vec::from_iter(0..1000)).await, 3);
        assert_eq!(pages(Vec::from_iter((0..1000).rev())).await, 4);
    }
}
