//! The rows of a dry run, which finds out the keys that requests have not declared.
//!
//! Locking each such key when it is named would cost a commit. So a dry run reads it from this
//! store, where it may be stale or have no replica. Its keys are then locked together, and the
//! requests run again. A wrong guess costs a needless lock or another run.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use bytes::Bytes;
use neokv_encoding::family::Family;
use neokv_encoding::spanning::owner_of;
use neokv_engine::{Direction, Engine, ForeignRows, KeyRange, Read, Result, Snapshot};
use parking_lot::Mutex;

use super::rows::{FetchedRows, INTERRUPTED};

/// A script may never end on wrong rows. So its dry run ends this long after its first guess, or at
/// this many bytes of keys.
const MAX_TIME: Duration = Duration::from_secs(1);
const MAX_BYTES: usize = 2 << 20;

/// What a key counts as, besides its bytes.
const OVERHEAD: usize = 64;

/// The rows of locked keys as they are, and of other keys as this store has them.
pub(super) struct Guesses<'a> {
    fetched: &'a FetchedRows,
    locked: BTreeSet<Bytes>,
    local: Snapshot<'a>,
    guessed: Mutex<Guessed>,
}

#[derive(Default)]
struct Guessed {
    keys: BTreeSet<Bytes>,
    bytes: usize,
    since: Option<Instant>,
}

impl<'a> Guesses<'a> {
    pub(super) fn new(fetched: &'a FetchedRows, locked: BTreeSet<Bytes>, own: &'a Engine) -> Self {
        Guesses { fetched, locked, local: own.snapshot(), guessed: Mutex::default() }
    }

    /// The keys that were read without a lock, by their rows in `metadata`.
    pub(super) fn into_keys(self) -> Vec<Bytes> {
        self.guessed.into_inner().keys.into_iter().collect()
    }

    /// Whether a row belongs to a key without a lock, which is then noted.
    fn is_guess(&self, family: Family, row: &[u8]) -> Result<bool> {
        let mut guessed = self.guessed.lock();
        if guessed.bytes > MAX_BYTES || guessed.since.is_some_and(|it| it.elapsed() > MAX_TIME) {
            return Err(INTERRUPTED);
        }
        let key = owner_of(family, row).map(|(prefix, name)| [prefix, name].concat());
        let Some(key) = key.filter(|key| !self.locked.contains(&key[..])) else { return Ok(false) };
        let bytes = key.len() + OVERHEAD;
        if guessed.keys.insert(key.into()) {
            guessed.bytes += bytes;
            guessed.since.get_or_insert_with(Instant::now);
        }
        Ok(true)
    }
}

impl ForeignRows for Guesses<'_> {
    fn clock(&self) -> u64 {
        self.fetched.clock()
    }

    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>> {
        if !self.is_guess(family, key)? {
            return self.fetched.get(family, key);
        }
        Ok(self.local.get(family, key)?.as_deref().map(Bytes::copy_from_slice))
    }

    fn first(
        &self,
        family: Family,
        range: KeyRange,
        direction: Direction,
    ) -> Result<Option<(Bytes, Bytes)>> {
        if family == Family::Metadata || !self.is_guess(family, &range.start)? {
            return self.fetched.first(family, range, direction);
        }
        let mut rows = self.local.cursor(family, range, direction)?;
        let row = rows.next()?;
        Ok(row.map(|(key, value)| (Bytes::copy_from_slice(key), Bytes::copy_from_slice(value))))
    }
}
