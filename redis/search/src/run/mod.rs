//! Running a search on one state of an index.
//!
//! 1. The **universe** is the live documents of the searched slots that have not expired.
//! 2. [`matching`] narrows it to a bitmap, and [`vectors`] may keep only the nearest. That fails
//!    if it depends on what is not indexed of an [`oversized`] field.
//! 3. [`ranking`] finds the first hits, by their [`scores`] times a [`score_field`], or by a field.
//! 4. [`content`] reads what is returned of those, and [`excerpts`] may mark or shorten it.
//!
//! FT.INFO only [`counts`] the universe, and FT.TAGVALS lists its [`tags`].
//!
//! FT.AGGREGATE ranks nothing but neighbours. It takes each match through its first [`steps`].

mod content;
mod counts;
mod excerpts;
mod matching;
mod oversized;
mod ranking;
mod score_field;
mod scores;
mod steps;
mod tags;
mod vectors;

use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Range;

use neokv_encoding::search::{HIDDEN, Kind, SIZES_PER_BLOCK, Size, WHOLE_KEY};
use neokv_encoding::slot::{SLOTS, slot_of};
use roaring::RoaringBitmap;

use crate::error::{Error, Result, corrupt};
use crate::index::{Index, sizes};
use crate::keys::{blocks_of, deadline, each_numbered};
use crate::limits::{Limits, STEPS_PER_CHECK};
use crate::memory::{Held, Measured, Memory};
use crate::part::{Hit, Part};
use crate::query::{Node, Target};
use crate::search::{Purpose, Search};
use crate::source::{Document, Documents, Rows};

/// Which part of an index is searched, at which time and within which limits.
pub struct Scope<'a> {
    index: &'a Index,
    rows: &'a dyn Rows,
    documents: &'a dyn Documents,
    /// In order.
    spans: Vec<Span>,
    memory: Memory,
    is_interrupted: &'a dyn Fn() -> bool,
}

/// Slots that have one clock.
struct Span {
    slots: Range<u16>,
    now_ms: u64,
    /// The latest deadline that was found to have passed.
    expired_ms: Cell<u64>,
}

impl<'a> Scope<'a> {
    /// All slots of one state of an index, at a time in milliseconds since 1970, without limits.
    pub fn new(
        index: &'a Index,
        (rows, documents): (&'a dyn Rows, &'a dyn Documents),
        now_ms: u64,
    ) -> Scope<'a> {
        let memory = Memory::default();
        Scope { index, rows, documents, spans: Vec::new(), memory, is_interrupted: &|| false }
            .of_slots([(0..SLOTS, now_ms)])
    }

    /// Only these ranges of hash slots, each at its own time. They are in order, and disjoint.
    #[must_use]
    pub fn of_slots(self, ranges: impl IntoIterator<Item = (Range<u16>, u64)>) -> Scope<'a> {
        let span = |(slots, now_ms)| Span { slots, now_ms, expired_ms: Cell::new(0) };
        Scope { spans: ranges.into_iter().map(span).collect(), ..self }
    }

    /// Fails a search for which `memory` has no room, or that `is_interrupted`.
    #[must_use]
    pub fn limited(self, memory: &Memory, is_interrupted: &'a dyn Fn() -> bool) -> Scope<'a> {
        Scope { memory: memory.clone(), is_interrupted, ..self }
    }

    /// For each range of slots, the latest deadline that a search has taken for passed, or 0.
    pub fn expired_ms(&self) -> Vec<u64> {
        self.spans.iter().map(|span| span.expired_ms.get()).collect()
    }

    fn span(&self, slot: u16) -> Option<&Span> {
        let at = self.spans.partition_point(|span| span.slots.end <= slot);
        self.spans.get(at).filter(|span| span.slots.contains(&slot))
    }

    fn is_whole(&self) -> bool {
        self.spans.iter().map(|span| span.slots.len()).sum::<usize>() == usize::from(SLOTS)
    }

    fn has_expired(&self, slot: u16, expire_ms: u64) -> bool {
        let span = self.span(slot).filter(|span| (1..=span.now_ms).contains(&expire_ms));
        span.inspect(|span| span.expired_ms.update(|latest| latest.max(expire_ms))).is_some()
    }
}

/// One search in progress.
struct Run<'a> {
    search: &'a Search,
    scope: &'a Scope<'a>,
    index: &'a Index,
    rows: &'a dyn Rows,
    universe: Cow<'a, RoaringBitmap>,
    /// By field: the documents in which it has expired.
    expired: BTreeMap<u16, RoaringBitmap>,
    /// By field: the documents in which it is not indexed whole.
    oversized: BTreeMap<u16, RoaringBitmap>,
    /// The vectors of the query that have a name.
    distances: Vec<(&'a str, &'a Target)>,
    limits: Limits<'a>,
    /// The most that was passed to [`Run::check_bytes`].
    working: RefCell<Held>,
    /// The largest document that was read. Only one is kept at a time.
    document: RefCell<Held>,
    _search: Held,
    /// The universe and the matches.
    _bitmaps: Held,
}

/// What two subsets of these documents take at most.
fn bytes_of_two_subsets(ids: &RoaringBitmap) -> usize {
    // A bitmap has a bit for each ID where they are dense, and two bytes for each member elsewhere.
    let dense = ids.max().map_or(0, |id| u64::from(id) / 8);
    usize::try_from(2 * dense.min(2 * ids.len())).unwrap_or(usize::MAX)
}

impl Search {
    /// Finds the first hits in a scope. `statistics` is the [sum](Part::sum) over all stores, if
    /// the search [needs](Search::needs_statistics) that and there are several.
    ///
    /// # Errors
    /// A limit was reached, a row cannot be read, or one of the slots is stale.
    pub fn run(&self, scope: &Scope<'_>, statistics: Option<&Part>) -> Result<Part> {
        let run = Run::new(self, scope)?;
        if let Purpose::Info = self.purpose {
            return run.add_figures(run.info());
        } else if let Purpose::Tags(field) = self.purpose {
            return run.tags(field);
        }
        run.check_decidable(&self.query.filter)?;
        let found = run.matches(&self.query.filter, &run.universe)?;
        if let Some(nearest) = &self.query.nearest {
            let count = usize::try_from(found.len()).unwrap_or(usize::MAX).min(nearest.count);
            run.check_bytes(count.saturating_mul(Hit::default().bytes()))?;
        } else if let Purpose::Aggregate(pipeline) = &self.purpose {
            return run.first_stage(pipeline, &found, statistics);
        }
        let (total, mut hits) = run.rank(found, statistics)?;
        // Only the part that covers everything knows which hits the page skips.
        let skipped =
            if scope.is_whole() && self.query.nearest.is_none() { self.offset } else { 0 };
        run.add_content(&mut hits, skipped)?;
        run.add_excerpts(&mut hits, statistics)?;
        hits.shrink_to_fit();
        drop(run.document.take());
        Part { total, hits, ..Part::default() }.counted_in(run.take_working_memory())
    }

    /// Counts what scores depend on in a scope.
    ///
    /// # Errors
    /// As for [`Search::run`].
    pub fn statistics(&self, scope: &Scope<'_>) -> Result<Part> {
        Run::new(self, scope)?.statistics()
    }
}

impl<'a> Run<'a> {
    fn new(search: &'a Search, scope: &'a Scope<'a>) -> Result<Run<'a>> {
        let Scope { index, rows, .. } = *scope;
        let mut run = Run {
            search,
            scope,
            index,
            rows,
            universe: Cow::Borrowed(&index.ids.live),
            expired: BTreeMap::new(),
            oversized: BTreeMap::new(),
            distances: search.query.distances(),
            limits: Limits::new(&scope.memory, scope.is_interrupted),
            working: RefCell::new(scope.memory.empty()),
            document: RefCell::new(scope.memory.empty()),
            _search: search.count_in(&scope.memory)?,
            _bitmaps: scope.memory.hold(bytes_of_two_subsets(&index.ids.live))?,
        };
        if search.needs_backfill() && run.stale_slots() > 0 {
            return Err(Error::Storage("its backfill is not complete".into()));
        }
        if !scope.is_whole() {
            let mut inside = RoaringBitmap::new();
            run.each_size(&index.ids.live, &mut |id, size| {
                inside.extend(scope.span(size.slot).and(Some(id)));
            })?;
            run.universe = Cow::Owned(inside);
        }
        run.expired = run.find_expired()?;
        if let Some(gone) = run.expired.remove(&WHOLE_KEY) {
            *run.universe.to_mut() -= gone;
        }
        if index.first_deadline_ms != u64::MAX {
            let marked = run.matches(&Node::Missing { field: HIDDEN }, &run.universe)?;
            let hidden = run.unexpired(HIDDEN, &marked).into_owned();
            if !hidden.is_empty() {
                *run.universe.to_mut() -= hidden;
            }
        }
        run.oversized = run.find_oversized()?;
        Ok(run)
    }

    fn stale_slots(&self) -> u32 {
        self.scope.spans.iter().map(|span| self.index.stale_slots(span.slots.clone())).sum()
    }

    fn info(&self) -> Part {
        let header = &self.index.header;
        Part {
            total: self.universe.len(),
            stale_slots: self.stale_slots(),
            failures: header.failures,
            last_error: header.last_error.clone(),
            last_error_key: header.last_error_key.clone(),
            uses_graph: self.has_many_vectors(),
            ..Part::default()
        }
    }

    /// The documents whose deadlines have passed, by field. The cleaner keeps them few.
    fn find_expired(&self) -> Result<BTreeMap<u16, RoaringBitmap>> {
        let latest_ms = self.scope.spans.iter().map(|span| span.now_ms).max().unwrap_or(0);
        let mut expired = BTreeMap::<u16, RoaringBitmap>::new();
        if latest_ms < self.index.first_deadline_ms {
            return Ok(expired);
        }
        let [start, end] = [0, latest_ms.saturating_add(1)].map(u64::to_be_bytes);
        let [start, end] = [start, end].map(|time| self.index.keys.of(Kind::Deadline, &time));
        self.rows.scan(&start, &end, &mut |key, _| {
            let (entry, id) = self.index.keys.split(key)?;
            let (expire_ms, field, slot) = deadline(entry)?;
            if self.scope.has_expired(slot, expire_ms) {
                let ids = expired.entry(field).or_default();
                // A filter may show and hide a document in turn, with a deadline each.
                if !ids.insert(id) && field == HIDDEN {
                    ids.remove(id);
                }
            }
            self.spend(1).map(|()| true)
        })?;
        Ok(expired)
    }

    /// Those of these documents in which a field has not expired.
    fn unexpired<'b>(&self, field: u16, ids: &'b RoaringBitmap) -> Cow<'b, RoaringBitmap> {
        self.expired.get(&field).map_or(Cow::Borrowed(ids), |expired| Cow::Owned(ids - expired))
    }

    fn each_size(&self, ids: &RoaringBitmap, visit: &mut dyn FnMut(u32, Size)) -> Result<()> {
        let (prefix, blocks) =
            (self.index.keys.of(Kind::Sizes, &[]), blocks_of(ids, SIZES_PER_BLOCK));
        each_numbered(self.rows, &prefix, &blocks, &mut |number, block| {
            sizes(number, block).filter(|it| ids.contains(it.0)).for_each(|(id, it)| visit(id, it));
            self.spend(8)
        })
    }

    /// Reads values of a document that the index has, without those that have expired.
    fn document(&self, key: &[u8], paths: Option<&[&str]>) -> Result<Document> {
        self.spend(STEPS_PER_CHECK / 4)?;
        let found = self.scope.documents.read(key, self.index.definition.on, paths)?;
        let mut document = found.ok_or(corrupt("an indexed key does not exist"))?;
        let bytes = document.values.iter().map(|it| it.path.heap_bytes() + it.bytes.heap_bytes());
        let bytes = size_of_val(&document.values[..]) + bytes.sum::<usize>();
        self.document.borrow_mut().grow_to(bytes)?;
        document.values.retain(|value| !self.scope.has_expired(slot_of(key), value.expire_ms));
        Ok(document)
    }

    /// Counts work, and fails if the search is interrupted.
    fn spend(&self, steps: usize) -> Result<()> {
        self.limits.spend(steps)
    }

    /// Counts that the current phase keeps this many bytes in all, and fails if they do not fit.
    fn check_bytes(&self, bytes: usize) -> Result<()> {
        self.working.borrow_mut().grow_to(bytes)
    }

    /// Ends a phase whose memory is still needed. The next one is counted on top of it.
    fn take_working_memory(&self) -> Held {
        self.working.replace(self.scope.memory.empty())
    }
}
