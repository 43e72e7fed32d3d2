//! The comparison of a cut-over, in either direction, while the source takes writes.
//!
//! ```text
//! all keys of the source ─► all keys of the target ─► those written since, in ever shorter rounds
//! ```
//!
//! A key is compared only after the target has applied its latest known write. If it is not written
//! again, the result therefore stands, and the source must stop its writes only for the last round.

mod digest;
mod json;
mod pages;
pub(crate) mod sides;
mod values;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use bytes::Bytes;
use neokv_resp::client::Value;

use self::sides::{Difference, KEY_BYTES, Key, MAX_WRITTEN_BYTES, Request, Rules, Side, Sides};
use self::values::Values;
use crate::follow::KEY_PREFIX;

/// The comparison stops once it has found this many differences.
pub const MAX_DIFFERENCES: usize = 100;
/// Keys that are compared at once.
pub(crate) const BATCH_KEYS: usize = 1024;
/// The scan is interrupted for a round at this much memory for written or suspect keys.
pub(crate) const ROUND_BYTES: usize = MAX_WRITTEN_BYTES / 4;
/// Maximum rounds that are too long for the pause, and no shorter than the one before.
const MAX_SLOW_ROUNDS: u32 = 10;
/// After a round as short as this, another one would gain little.
const SHORT_ROUND: Duration = Duration::from_millis(150);

/// What a comparison has found.
#[derive(Default)]
pub struct Compared {
    /// Keys of the source that the scan has compared.
    pub keys: u64,
    /// Keys that differed, but were being written. A cut-over that succeeds leaves none.
    pub undecided: u64,
    /// The other keys that differ, and the libraries and indexes.
    pub differences: BTreeMap<Key, Difference>,
}

/// A comparison in progress. The caller lists the keys of both sides.
pub(crate) struct Comparison<S> {
    pub sides: S,
    rules: Rules,
    pub found: Compared,
    /// Keys that differed when they were last compared, perhaps because of a concurrent write.
    suspects: BTreeSet<Key>,
    suspect_bytes: usize,
    /// Whether the user has been told that numbers in JSON are rounded differently.
    has_noted_rounding: bool,
    /// When the last round that compared all written keys began, if later ones do not.
    pub uncompared_since: Option<Instant>,
}

impl<S: Sides> Comparison<S> {
    pub(crate) fn new(sides: S, rules: Rules) -> Comparison<S> {
        Comparison {
            sides,
            rules,
            found: Compared::default(),
            suspects: BTreeSet::new(),
            suspect_bytes: 0,
            has_noted_rounding: false,
            uncompared_since: None,
        }
    }

    /// Whether any difference is certain.
    pub(crate) fn differs(&self) -> bool {
        !self.found.differences.is_empty()
    }

    /// Whether no more differences are wanted.
    pub(crate) fn is_full(&self) -> bool {
        self.found.differences.len() >= MAX_DIFFERENCES
    }

    /// Compares some keys that the source has listed.
    pub(crate) fn source_keys(&mut self, keys: &BTreeSet<Key>) -> Result<(), S::Error> {
        if self.is_full() {
            return Ok(());
        }
        self.compare(keys)?.into_iter().for_each(|(key, _)| self.suspect(key));
        self.found.keys = self.found.keys.saturating_add(keys.len() as u64);
        self.sides.show(&format!("comparing: {} keys", self.found.keys));
        self.bound_memory()
    }

    /// Looks for some keys that the target has listed in the source.
    pub(crate) fn target_keys(
        &mut self,
        database: u64,
        mut names: Vec<Bytes>,
    ) -> Result<(), S::Error> {
        names.retain(|name| !name.starts_with(KEY_PREFIX.as_bytes()));
        let exists: Vec<_> = names.iter().map(|name| Request::new("EXISTS", name, &[])).collect();
        let found = self.sides.read(Side::Source, database, &exists)?;
        for (name, _) in names.iter().zip(found).filter(|it| it.1 != Value::Integer(1)) {
            self.suspect((database, name.to_vec()));
        }
        self.sides.show("looking for keys that only the target has");
        self.bound_memory()
    }

    fn suspect(&mut self, key: Key) {
        self.suspect_bytes = self.suspect_bytes.saturating_add(KEY_BYTES + key.1.len());
        self.suspects.insert(key);
    }

    fn bound_memory(&mut self) -> Result<(), S::Error> {
        if self.suspect_bytes > ROUND_BYTES || self.sides.is_round_due() {
            self.round()?;
        }
        Ok(())
    }

    /// Decides about the suspects of the scans, and about the keys written during them.
    pub(crate) fn end_scans(&mut self) -> Result<(), S::Error> {
        self.round()?;
        self.round().map(drop)
    }

    /// Runs rounds until one is short enough for a pause of `limit`, and another would gain little.
    /// If none is, returns the keys and the time of the last.
    pub(crate) fn converge(
        &mut self,
        limit: Duration,
    ) -> Result<Option<(usize, Duration)>, S::Error> {
        let (mut previous, mut slow) = (Duration::MAX, 0);
        while !self.differs() {
            let start = Instant::now();
            let keys = self.round()?;
            let took = start.elapsed();
            let is_shorter = took < std::mem::replace(&mut previous, took) / 5 * 4;
            if took <= SHORT_ROUND.min(limit / 10) || (took <= limit / 2 && !is_shorter) {
                break;
            }
            if !is_shorter && self.rules.allows_uncompared {
                self.uncompared_since.get_or_insert(start);
            }
            slow += u32::from(!is_shorter);
            if slow >= MAX_SLOW_ROUNDS {
                return Ok(Some((keys, took)));
            }
        }
        Ok(None)
    }

    /// Waits until the target has all writes so far, and compares their keys. Returns how many.
    pub(crate) fn round(&mut self) -> Result<usize, S::Error> {
        let mut written = self.sides.catch_up()?;
        if self.uncompared_since.is_some() {
            written.retain(|key| self.suspects.contains(key));
        }
        self.sides.show(&format!("comparing {} keys that were written", written.len()));
        self.suspects.retain(|key| !written.contains(key));
        self.decide()?;
        self.compare(&written)?.into_iter().for_each(|(key, _)| self.suspect(key));
        self.found.undecided = self.suspects.len() as u64;
        Ok(written.len())
    }

    /// Decides about suspects to which no write was on its way. Only expiry can have made them
    /// equal since.
    pub(crate) fn decide(&mut self) -> Result<(), S::Error> {
        let suspects = std::mem::take(&mut self.suspects);
        (self.suspect_bytes, self.found.undecided) = (0, 0);
        let differing = self.compare(&suspects)?;
        let wanted = MAX_DIFFERENCES.saturating_sub(self.found.differences.len());
        self.found.differences.extend(differing.into_iter().take(wanted));
        Ok(())
    }

    fn compare(&mut self, keys: &BTreeSet<Key>) -> Result<Vec<(Key, Difference)>, S::Error> {
        let (keys, mut differing) = (keys.iter().collect::<Vec<&Key>>(), Vec::new());
        let batches = keys.chunk_by(|a, b| a.0 == b.0).flat_map(|keys| keys.chunks(BATCH_KEYS));
        for batch in batches {
            let database = batch.first().map_or(0, |key| key.0);
            let names: Vec<&[u8]> = batch.iter().map(|key| key.1.as_slice()).collect();
            let Comparison { sides, rules, has_noted_rounding, .. } = self;
            let found = Values { sides, rules, database, has_noted_rounding }.compare(&names)?;
            differing.extend(found.into_iter().map(|(name, how)| ((database, name.to_vec()), how)));
        }
        Ok(differing)
    }
}

#[cfg(test)]
mod tests;
