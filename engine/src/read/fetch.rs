//! Loads rows into the row cache before they are looked up, many at a time.
//!
//! It is only a hint: a row that was not loaded, or was evicted since, is read by its look-up, and
//! what fails here fails again there.

use std::time::Instant;

use neokv_encoding::family::Family;
use rocksdb::ReadOptions;

use crate::rocks::db::Db;
use crate::rocks::read_probe::may_read_file;
use crate::rows::RowTable;

/// Maximum keys of one MultiGet. Their blocks stay pinned meanwhile.
const MULTI_GET_KEYS: usize = 32;

/// Keys of rows, in one allocation.
#[derive(Debug, Default)]
pub struct RowKeys {
    bytes: Vec<u8>,
    /// The family of each key, and where it starts.
    starts: Vec<(Family, usize)>,
}

impl RowKeys {
    /// Maximum number of keys. Of many more, the first would be evicted before they are needed.
    const MAX_KEYS: usize = 1 << 14;
    /// Maximum bytes, apart from the last key.
    const MAX_BYTES: usize = 2 << 20;

    /// Adds the key that `write` appends, unless the list [is full](Self::is_full).
    #[inline]
    pub fn push(&mut self, family: Family, write: impl FnOnce(&mut Vec<u8>)) {
        if !self.is_full() {
            self.starts.push((family, self.bytes.len()));
            write(&mut self.bytes);
        }
    }

    /// Reserves memory for this many more keys of a usual length.
    pub fn reserve(&mut self, keys: usize) {
        let keys = keys.min(Self::MAX_KEYS);
        self.starts.reserve(keys);
        self.bytes.reserve(keys * 32);
    }

    /// Whether it ignores further keys.
    #[inline]
    pub fn is_full(&self) -> bool {
        self.starts.len() >= Self::MAX_KEYS || self.bytes.len() >= Self::MAX_BYTES
    }

    /// Number of keys.
    pub fn len(&self) -> usize {
        self.starts.len()
    }

    /// Whether there are no keys.
    pub fn is_empty(&self) -> bool {
        self.starts.is_empty()
    }

    /// Moves up to `count` of the last keys to the end of `other`.
    pub(crate) fn move_last(&mut self, count: usize, other: &mut RowKeys) {
        let first = self.len().saturating_sub(count);
        let Some(&(_, start)) = self.starts.get(first) else { return };
        let base = other.bytes.len();
        other.starts.extend(self.starts.drain(first..).map(|(it, at)| (it, at - start + base)));
        other.bytes.extend(self.bytes.drain(start..));
    }

    /// The keys, in order.
    pub fn iter(&self) -> impl Iterator<Item = &[u8]> {
        let ends = self.starts.iter().skip(1).map(|(_, start)| *start).chain([self.bytes.len()]);
        self.starts.iter().zip(ends).filter_map(|((_, start), end)| self.bytes.get(*start..end))
    }

    /// Shows the keys, in runs of one family.
    pub(crate) fn by_family(&self, mut show: impl FnMut(Family, &[&[u8]])) {
        let (mut keys, mut run) = (self.iter(), Vec::with_capacity(self.len()));
        for starts in self.starts.chunk_by(|one, next| one.0 == next.0) {
            run.clear();
            run.extend(keys.by_ref().take(starts.len()));
            starts.first().into_iter().for_each(|(family, _)| show(*family, &run));
        }
    }
}

/// Loads the rows that the table lacks, and notes what that has cost. Returns about how many of
/// the rows do not exist.
pub(crate) fn fetch(
    db: &Db,
    reads: &ReadOptions,
    table: &RowTable,
    family: Family,
    keys: &[impl AsRef<[u8]>],
) -> usize {
    let (missing, mut absent) = table.warm(family, keys);
    let began = (!missing.is_empty()).then(Instant::now);
    let mut missing = missing.into_iter().filter_map(|at| keys.get(at)).map(AsRef::as_ref);
    let (handle, mut some, mut can_keep) = (db.handle(family), Vec::new(), false);
    loop {
        // Before the table is checked: a write that lands after the check must count as newer than
        // what is read here, or the old value could be kept in its place.
        let at = table.last_published();
        // Another thread may be loading the same rows, so each is checked just before its turn.
        some.extend(missing.by_ref().filter(|key| !table.has(family, key)).take(MULTI_GET_KEYS));
        let found = match some[..] {
            [] => break,
            [key] => vec![may_read_file(|| db.raw().get_pinned_cf_opt(handle, key, reads))],
            _ => may_read_file(|| {
                db.raw().batched_multi_get_cf_opt(handle, some.iter().copied(), false, reads)
            }),
        };
        for (key, found) in some.drain(..).zip(found) {
            if let Ok(value) = found {
                absent += usize::from(value.is_none());
                can_keep |= RowTable::fits(key.len() + value.as_deref().map_or(0, <[u8]>::len));
                table.keep(family, key, value.as_deref(), at);
            }
        }
    }
    // Fetching rows that are too long to keep gains nothing, so it must not turn prefetching on.
    let time = began.filter(|_| can_keep).map(|began| began.elapsed());
    table.fetch_cost.record(time.unwrap_or_default(), keys.len());
    absent
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listed(keys: &RowKeys) -> Vec<(Family, Vec<String>)> {
        let mut runs = Vec::new();
        keys.by_family(|family, run| {
            runs.push((family, run.iter().map(|key| key.escape_ascii().to_string()).collect()));
        });
        runs
    }

    #[test]
    fn keys_move_whole_and_with_their_families() {
        let (mut from, mut to) = (RowKeys::default(), RowKeys::default());
        to.push(Family::Metadata, |out| out.extend(b"old"));
        for (family, key) in
            [(Family::Metadata, "a"), (Family::Metadata, ""), (Family::Expire, "c")]
        {
            from.push(family, |out| out.extend(key.bytes()));
        }
        from.move_last(2, &mut to);
        assert_eq!(listed(&from), [(Family::Metadata, vec!["a".to_owned()])]);
        let metadata = vec!["old".to_owned(), String::new()];
        assert_eq!(listed(&to), [(Family::Metadata, metadata), (Family::Expire, vec!["c".into()])]);
    }

    #[test]
    fn a_full_list_ignores_keys() {
        let mut keys = RowKeys::default();
        (0..9).for_each(|_| keys.push(Family::Metadata, |out| out.extend(vec![0; 1 << 20])));
        assert_eq!(keys.len(), 2);
    }
}
