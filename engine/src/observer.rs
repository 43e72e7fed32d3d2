//! How a feature learns of writes, without the engine knowing the feature.
//!
//! ```text
//! Batch::put ─────────────► commit ──────────► visible ──────► write-behind ──► RocksDB
//!   begin_write               writing            end_write       save
//!   (tracked rows only)                          written
//! ```

use std::any::Any;
use std::sync::{Arc, OnceLock};

use neokv_encoding::family::Family;

use crate::base::error::{EngineError, Result};
use crate::base::range::KeyRange;

const MAX_OBSERVERS: usize = 8;

/// Is told of the writes to the families that the row cache keeps, in their order. Every method is
/// optional. [`Engine::observe`](crate::Engine::observe) attaches one.
///
/// It must not own the engine, which would then never close.
///
/// ```
/// use std::sync::Arc;
/// use std::sync::atomic::{AtomicU64, Ordering};
///
/// use neokv_engine::{Engine, Family, Observer, Options, Write};
///
/// #[derive(Default)]
/// struct RowCounter(AtomicU64);
///
/// impl Observer for RowCounter {
///     fn writing(&self, write: &Write<'_>, publish: &mut dyn FnMut()) {
///         write.for_each_row(|_, _| _ = self.0.fetch_add(1, Ordering::Relaxed));
///         publish();
///     }
/// }
///
/// # let dir = tempfile::tempdir()?;
/// let engine = Engine::open(dir.path(), &Options::default())?;
/// let counter = Arc::new(RowCounter::default());
/// engine.observe(counter.clone())?;
/// engine.put(Family::Metadata, "earth", "1 moon")?;
/// assert_eq!(counter.0.load(Ordering::Relaxed), 1);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub trait Observer: Any + Send + Sync {
    /// A write is about to become visible. This must call `publish` once: every snapshot that is
    /// taken after that has the write. All other writes wait, so it must be quick, and must not use
    /// the engine.
    ///
    /// A write that goes straight to RocksDB may still fail, as on a full disk. The next write then
    /// has the same number.
    fn writing(&self, _write: &Write<'_>, publish: &mut dyn FnMut()) {
        publish();
    }

    /// A write is visible, and other writes go on.
    fn written(&self, _local: &dyn LocalRows) {}

    /// Writes are about to reach RocksDB. What it saves now survives every crash that they survive.
    ///
    /// # Errors
    /// An error keeps those writes out of RocksDB.
    fn save(&self, _local: &dyn LocalRows) -> Result<()> {
        Ok(())
    }

    /// The rows of which it must learn as soon as a batch writes them, such as locks. Only one
    /// observer of an engine may track rows.
    fn tracked(&self) -> Option<(Family, KeyRange)> {
        None
    }

    /// A tracked row may exist from now on: a batch writes it, or it was found in a file.
    fn begin_write(&self, _key: &[u8]) {}

    /// That write is visible, or was abandoned. `absent_at` returns the last write of the store, if
    /// the row is known to be absent then.
    fn end_write(&self, _key: &[u8], _absent_at: &dyn Fn() -> Option<u64>) {}

    /// Answers [`Read::may_be_locked`](crate::Read::may_be_locked) from the tracked rows, as of a
    /// write or else for the newest state.
    fn may_be_locked(&self, _slot: u16, _as_of: Option<u64>) -> bool {
        true
    }
}

/// What an [`Observer`] may do with its engine: keep rows of its own in family `default`.
pub trait LocalRows {
    /// Sets or deletes rows, all or none, without a sync. No observer is told.
    ///
    /// # Errors
    /// The disk is full or has failed.
    fn write_local(&self, rows: &[(&[u8], Option<&[u8]>)]) -> Result<()>;

    /// Whether the disk has room for a write of this many bytes.
    fn has_space_for(&self, bytes: usize) -> bool;

    /// The number of the last write that a new snapshot sees.
    fn last_write(&self) -> u64;
}

/// Shows each row of a write.
pub(crate) type EachRow<'a> = &'a dyn Fn(&mut dyn FnMut(&RowChange<'_>));

/// A row that a write sets or deletes.
#[derive(Clone, Copy, Debug)]
pub struct RowChange<'a> {
    /// Its column family.
    pub family: Family,
    /// Its key.
    pub key: &'a [u8],
    /// What it was before the write.
    pub before: Before<'a>,
    /// Its new value; `None` if the write deletes it.
    pub after: Option<&'a [u8]>,
}

/// What a row was before a write, as far as the row cache knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Before<'a> {
    /// It had this value.
    Value(&'a [u8]),
    /// It did not exist.
    Absent,
    /// It was not cached. Most new rows are such, and so are long ones.
    Unknown,
}

/// One write, as an [`Observer`] sees it.
pub struct Write<'a> {
    /// Its place in the order of writes since the engine opened.
    pub number: u64,
    /// The ranges that it deletes or replaces.
    pub ranges: &'a [(Family, KeyRange)],
    pub(crate) rows: EachRow<'a>,
}

impl Write<'_> {
    /// Shows the family and key of each row that it sets or deletes.
    pub fn for_each_row(&self, mut show: impl FnMut(Family, &[u8])) {
        (self.rows)(&mut |row| show(row.family, row.key));
    }

    /// The same, with the values.
    pub fn for_each_change(&self, mut show: impl FnMut(&RowChange<'_>)) {
        (self.rows)(&mut show);
    }
}

/// The observer that tracks rows, and those rows.
pub(crate) struct Tracker {
    pub(crate) family: Family,
    pub(crate) range: KeyRange,
    pub(crate) observer: Arc<dyn Observer>,
}

/// The observers of an engine. None is ever removed, so reads and writes take no lock for them.
#[derive(Default)]
pub(crate) struct Observers {
    slots: [OnceLock<Arc<dyn Observer>>; MAX_OBSERVERS],
    tracker: OnceLock<Tracker>,
    /// Set for a tool, which shows the rows as they are.
    ignores_locks: OnceLock<()>,
}

impl Observers {
    /// Adds an observer. The caller keeps others from doing so at the same time.
    pub(crate) fn add(&self, observer: Arc<dyn Observer>) -> Result<()> {
        let Some(slot) = self.slots.iter().find(|slot| slot.get().is_none()) else {
            let detail = format!("an engine takes at most {MAX_OBSERVERS} observers");
            return Err(EngineError::Invalid { detail });
        };
        if let Some((family, range)) = observer.tracked() {
            let tracker = Tracker { family, range, observer: Arc::clone(&observer) };
            if self.tracker.set(tracker).is_err() {
                let detail = "another observer of this engine tracks rows already".into();
                return Err(EngineError::Invalid { detail });
            }
        }
        slot.get_or_init(|| observer);
        Ok(())
    }

    pub(crate) fn ignore_locks(&self) {
        self.ignores_locks.get_or_init(|| ());
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Arc<dyn Observer>> {
        self.slots.iter().map_while(OnceLock::get)
    }

    pub(crate) fn tracker(&self) -> Option<&Tracker> {
        self.tracker.get()
    }

    #[inline]
    pub(crate) fn tracks(&self, family: Family, key: &[u8]) -> bool {
        self.tracker().is_some_and(|it| it.family == family && it.range.contains(key))
    }

    #[inline]
    pub(crate) fn may_be_locked(&self, slot: u16, as_of: Option<u64>) -> bool {
        match self.tracker() {
            Some(tracker) => tracker.observer.may_be_locked(slot, as_of),
            // Nobody knows better, so the reader must look.
            None => self.ignores_locks.get().is_none(),
        }
    }

    /// Shows a write to each observer, and calls `publish` while all of them are in their calls.
    pub(crate) fn announce(&self, write: &Write<'_>, mut publish: impl FnMut()) {
        let mut calls = 0;
        self.announce_from(0, write, &mut || {
            calls += 1;
            publish();
        });
        assert_eq!(calls, 1, "each observer must publish a write exactly once");
    }

    fn announce_from(&self, first: usize, write: &Write<'_>, publish: &mut dyn FnMut()) {
        match self.slots.get(first).and_then(OnceLock::get) {
            Some(it) => it.writing(write, &mut || self.announce_from(first + 1, write, publish)),
            None => publish(),
        }
    }
}

impl std::fmt::Debug for Observers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Observers({})", self.all().count())
    }
}
