//! What a command reads from when it runs on the read pool.
//!
//! A command looks its rows up one after the other. So after a few disk reads, a row that is not in
//! memory is reported as absent and left to other threads. The run is then a dry one: its result
//! may be wrong, and must be discarded.

use std::cell::{Cell, RefCell};

use neokv_encoding::family::Family;
use rocksdb::ReadOptions;

use crate::budget::{ReadBudget, Remaining};
use crate::cursor::Cursor;
use crate::engine::Engine;
use crate::error::Result;
use crate::families::cached_reads;
use crate::misses::blocks_read;
use crate::range::{Direction, KeyRange};
use crate::read::{Read, Slice};
use crate::read_pool::Load;
use crate::simulation::{self, Place};
use crate::snapshot::Snapshot;
use crate::source::Caching;

/// Misses that it waits for. They suffice for a small collection, or for one element.
const SERIAL_MISSES: u8 = 4;

/// Maximum threads for the other rows. Neighbours stay together, because they may share a block.
const MAX_PARTS: usize = 16;

/// A snapshot that fills the caches, within a budget.
pub struct DryRead<'a> {
    snapshot: Snapshot<'a>,
    remaining: Remaining,
    /// Look-ups that have read a file.
    misses: Cell<u8>,
    deferred: RefCell<Vec<(Family, Vec<u8>)>>,
    is_for_reply: bool,
}

impl<'a> DryRead<'a> {
    /// A read of the present state.
    pub fn new(engine: &'a Engine, budget: ReadBudget) -> DryRead<'a> {
        DryRead {
            snapshot: engine.snapshot(),
            remaining: Remaining::new(budget),
            misses: Cell::new(0),
            deferred: RefCell::default(),
            is_for_reply: false,
        }
    }

    /// Makes it refuse at once what cannot fit its budget. A load would read the first part.
    #[must_use]
    pub fn for_reply(self) -> DryRead<'a> {
        DryRead { is_for_reply: true, ..self }
    }

    /// Whether it has shown every row that was asked for, so that the command's result counts.
    pub fn is_exact(&self) -> bool {
        !self.remaining.is_spent() && self.deferred.borrow().is_empty()
    }

    /// The loads of the rows that it has not waited for.
    pub fn finish(self) -> Vec<Load> {
        let mut rows = self.deferred.into_inner();
        rows.sort_unstable();
        let parts = rows.chunks(rows.len().div_ceil(MAX_PARTS).max(1));
        let load = |part: Vec<(Family, Vec<u8>)>| {
            Load::last(move |engine| part.iter().for_each(|(of, key)| drop(engine.get(*of, key))))
        };
        parts.map(|part| load(part.to_vec())).collect()
    }

    fn defer(&self, family: Family, key: &[u8]) -> Option<Slice<'_>> {
        self.deferred.borrow_mut().push((family, key.to_vec()));
        None
    }

    fn cached_options(&self) -> ReadOptions {
        let mut options = cached_reads();
        self.snapshot.bind(&mut options);
        options
    }
}

impl Read for DryRead<'_> {
    fn may_be_locked(&self, slot: u16) -> bool {
        self.snapshot.may_be_locked(slot)
    }

    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Slice<'_>>> {
        self.remaining.charge_look_up(key.len())?;
        let found = if simulation::chooses(Place::SmallBudget) {
            self.defer(family, key)
        } else if self.misses.get() < SERIAL_MISSES {
            let (before, found) = (blocks_read(), self.snapshot.get(family, key)?);
            self.misses.update(|misses| misses + u8::from(blocks_read() != before));
            found
        } else {
            let cached = self.snapshot.get_with(family, key, &self.cached_options());
            cached.unwrap_or_else(|_| self.defer(family, key))
        };
        // A large row has been read by now. Refusing it would only have it read again.
        self.remaining.overdraw(found.as_ref().map_or(0, |value| value.len()));
        Ok(found)
    }

    fn expect_rows(&self, rows: u64) -> Result<()> {
        if self.is_for_reply { self.remaining.expect(rows) } else { Ok(()) }
    }

    fn cursor(&self, family: Family, range: KeyRange, direction: Direction) -> Result<Cursor<'_>> {
        self.remaining.charge_seek()?;
        Ok(self.snapshot.cursor_with(family, range, direction, Caching::Warm(&self.remaining)))
    }
}
