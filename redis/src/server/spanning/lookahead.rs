//! Which records to fetch together with a missing one: those that the request names next.

use std::collections::BTreeMap;

use bytes::Bytes;
use neokv_encoding::slot::SlotRange;

use super::waits::slot_of_row;

/// Bytes of records that all participants together return at once.
pub(super) const RECORD_BYTES: u64 = 1 << 20;

/// How many of the following keys are asked for with a record that is missing.
const RECORDS_AHEAD: u64 = 4096;

/// What a participant counts for the record of an absent key.
const MIN_RECORD_BYTES: u64 = 2 * size_of::<Bytes>() as u64;

/// The declared keys of a request, by Region and in the request's order.
pub(super) struct Lookahead {
    /// All keys, sorted, each with its position in the request.
    sorted: Vec<(Bytes, usize)>,
    /// The Regions that were asked so far, by their slots.
    regions: BTreeMap<(u16, u16), Vec<Bytes>>,
}

impl Lookahead {
    pub(super) fn new(declared: Vec<Bytes>) -> Lookahead {
        let mut sorted = Vec::from_iter(declared.into_iter().zip(0..));
        sorted.sort_unstable();
        sorted.dedup_by(|later, first| later.0 == first.0);
        Lookahead { sorted, regions: BTreeMap::new() }
    }

    /// The keys to ask of the Region with these slots, and the maximum bytes of its answer.
    pub(super) fn plan(&mut self, key: &Bytes, slots: SlotRange) -> (Vec<Bytes>, u64) {
        let region = (slots.start, slots.end);
        // The answers of all Regions must fit into the evaluation's cache together.
        let count = self.regions.len() + usize::from(!self.regions.contains_key(&region));
        let max_bytes = RECORD_BYTES / count as u64;
        let declared = self.regions.entry(region).or_insert_with(|| {
            let first = self.sorted.partition_point(|it| slot_of_row(&it.0) < slots.start);
            let rest = self.sorted.iter().skip(first);
            let mut own = Vec::from_iter(rest.take_while(|it| slots.contains(slot_of_row(&it.0))));
            own.sort_unstable_by_key(|it| it.1);
            own.into_iter().map(|it| it.0.clone()).collect()
        });
        (with_following(key, declared, max_bytes), max_bytes)
    }
}

/// A key, and as many of those after it as may fit into an answer. `declared` has a Region's keys
/// in the order of the request.
pub(super) fn with_following(key: &Bytes, declared: &[Bytes], max_bytes: u64) -> Vec<Bytes> {
    let count = (max_bytes / MIN_RECORD_BYTES).min(RECORDS_AHEAD) as usize;
    let following = declared.iter().skip_while(|it| *it != key).skip(1).take(count);
    std::iter::once(key).chain(following).cloned().collect()
}
