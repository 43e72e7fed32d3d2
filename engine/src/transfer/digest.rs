//! What ranges of keys hold, in one number: replicas compare their data without sending them.
//!
//! ```text
//!   apply thread      FrozenEngine::new ── the state as of one entry
//!                           │
//!   another thread          └─▶ Digest::rows, row by row, at a limited rate ─▶ Digest::finish
//! ```
//!
//! Two states have the same digest if they mean the same, whatever their stores have done in the
//! background. So orphans do not count: compactions drop them on each store at another time
//! ([`crate::engine::orphans`]). The rule that says what an orphan is is that of the compaction
//! filter. Trimmed records of the change journal do not count either.
//!
//! The number is a 128-bit XXH3: it finds mistakes, and is no defence against somebody who looks
//! for two states with the same one.

use neokv_encoding::family::Family;
use neokv_encoding::journal::{self, Head, Position, RowKey};
use neokv_encoding::slot::SLOTS;
use self_cell::self_cell;
use xxhash_rust::xxh3::Xxh3;

use crate::base::error::Result;
use crate::base::range::KeyRange;
use crate::engine::Engine;
use crate::engine::orphans::OrphanTest;
use crate::read::Read;
use crate::read::snapshot::Snapshot;
use crate::transfer::Pace;

self_cell!(
    struct Frozen {
        owner: Engine,
        #[covariant]
        dependent: Snapshot,
    }
);

/// A state of the store that can be handed to another thread.
pub struct FrozenEngine(Frozen);

impl FrozenEngine {
    /// Freezes the present state.
    pub fn new(engine: &Engine) -> FrozenEngine {
        FrozenEngine(Frozen::new(engine.clone(), Engine::snapshot))
    }

    /// The state.
    pub fn snapshot(&self) -> &Snapshot<'_> {
        self.0.borrow_dependent()
    }
}

impl std::fmt::Debug for FrozenEngine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "FrozenEngine({:?})", self.snapshot())
    }
}

/// Adds up what it is given, in order. See the module.
#[derive(Default)]
pub struct Digest(Xxh3);

impl Digest {
    /// Adds a number.
    pub fn number(&mut self, number: u64) {
        self.0.update(&number.to_be_bytes());
    }

    /// Adds bytes, with their length: other bytes cannot be taken for them.
    fn bytes(&mut self, bytes: &[u8]) {
        self.number(bytes.len() as u64);
        self.0.update(bytes);
    }

    /// Adds what a state holds in a range of a family, orphans left out. Keeps to `pace`, and needs
    /// the memory of one row. `goes_on` is asked now and then; `false` if it has ended the work.
    ///
    /// # Errors
    /// A damaged or unreadable file.
    pub fn rows(
        &mut self,
        snapshot: &Snapshot<'_>,
        (family, range): (Family, KeyRange),
        pace: &Pace,
        goes_on: &dyn Fn() -> bool,
    ) -> Result<bool> {
        // Earlier releases lack the ranges after the slots, and must agree while those are empty.
        if family != Family::Expire || range.start[..] < Head::key(0)[..] {
            self.bytes(family.name().as_bytes());
        }
        let horizon = horizon(snapshot, family, &range)?;
        let is_trimmed = |key: &[u8]| {
            horizon.is_some_and(
                |it| matches!(RowKey::decode(key), Ok(RowKey::Record(last, _)) if last <= it),
            )
        };
        let mut orphans = OrphanTest::new(snapshot);
        let mut rows = snapshot.scan(family, range)?;
        let mut ahead = 0;
        while let Some((key, value)) = rows.next()? {
            ahead += (key.len() + value.len()) as u64;
            if !is_trimmed(key) && !orphans.is_orphan(family, key)? {
                self.bytes(key);
                self.bytes(value);
            }
            if ahead >= pace.step() {
                pace.wait_for(ahead);
                ahead = 0;
                if !goes_on() {
                    return Ok(false);
                }
            }
        }
        pace.wait_for(ahead);
        Ok(goes_on())
    }

    /// The sum.
    #[must_use]
    pub fn finish(&self) -> u128 {
        self.0.digest128()
    }
}

/// The horizon of the Region whose journal this range belongs to, if it does.
fn horizon(snapshot: &Snapshot<'_>, family: Family, range: &KeyRange) -> Result<Option<Position>> {
    let prefix =
        range.start.first_chunk().filter(|it| family == Family::Expire && journal::is_row(*it));
    let Some(prefix) = prefix else { return Ok(None) };
    let head = snapshot.get(family, &Head::key(u16::from_be_bytes(*prefix) % SLOTS))?;
    Ok(head.and_then(|head| Head::decode(&head).ok()).map(|head| head.horizon))
}

impl std::fmt::Debug for Digest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Digest({:032x})", self.finish())
    }
}
