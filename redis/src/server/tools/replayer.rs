//! Replays archived changes exactly once, however often they are sent.
//!
//! Each slot of a namespace has a position key with the ID of its last change, which IMPORTAPPLY
//! writes with the changes. Splits and merges never divide a slot, so they need no bookkeeping.

use std::collections::{BTreeMap, VecDeque};
use std::sync::LazyLock;
use std::time::Instant;

use bytes::Bytes;
use neokv_encoding::family::Family;
use neokv_encoding::journal::{Change, Id, Position};
use neokv_encoding::key::{self, slot_bounds};
use neokv_encoding::slot::{SLOTS, SlotRange, slot_of};
use neokv_encoding::slot_stats::SlotStats;
use neokv_encoding::tools::Refusal;
use neokv_engine::{Direction, Engine, KeyRange, Read};
use neokv_resp::Reply;

use crate::command::import::KEY_PREFIX;
use crate::command::table;
use crate::keyspace::{View, ViewSource};
use crate::machine::Statement;
use crate::namespace::{database_of, in_database};

/// Changes in one IMPORTAPPLY, unless they write too much.
const MAX_CHANGES: usize = 1024;

/// Keys that are deleted at a time.
const MAX_KEYS: u64 = 4096;

pub(super) type Failure = Box<dyn std::error::Error>;

/// Runs at least the first of some writes, and returns the replies of those that it has run.
pub(super) type Execute<'a> = dyn FnMut(Vec<Statement>) -> Result<Vec<Reply>, Failure> + 'a;

/// Works on some slots of one Region.
pub(super) struct Replayer<'a> {
    pub(super) engine: &'a Engine,
    pub(super) slots: SlotRange,
    pub(super) deadline: Option<Instant>,
    pub(super) execute: &'a mut Execute<'a>,
}

impl Replayer<'_> {
    /// Applies the changes that their slots lack. All earlier ones must have been applied.
    pub(super) fn replay(&mut self, changes: &[Change]) -> Result<(), Failure> {
        let is_keyed = |change: &Change| change.effect.flushed().is_none();
        for run in changes.chunk_by(|left, right| is_keyed(left) && is_keyed(right)) {
            match run {
                [flush] if let Some(slots) = flush.effect.flushed() => self.flush(flush, slots)?,
                _ => self.write(run)?,
            }
        }
        Ok(())
    }

    /// Deletes the position keys.
    pub(super) fn forget(&mut self) -> Result<(), Failure> {
        self.sweep(self.slots, None, |fence, _| {
            let is_there = !fence.stored.is_empty();
            is_there.then(|| Ok((fence.import(None, Vec::new())?, 1))).transpose()
        })
    }

    fn write(&mut self, changes: &[Change]) -> Result<(), Failure> {
        let mut groups = BTreeMap::<_, Vec<&Change>>::new();
        for change @ Change { effect, .. } in changes {
            let place = (slot_of(effect.key()), in_database(effect.namespace(), 0));
            groups.entry(place).or_default().push(change);
        }
        let mut open: Vec<_> = groups.iter().map(|(place, all)| (*place, &all[..])).collect();
        let mut limit = MAX_CHANGES;
        loop {
            let (mut imports, mut sent) = (Vec::new(), Vec::new());
            let snapshot = self.engine.snapshot();
            for (place, rest) in &mut open {
                let fence = Fence::read(&snapshot, *place)?;
                let applied = rest.partition_point(|it| it.position <= fence.position);
                *rest = rest.get(applied..).unwrap_or_default();
                if let Some(next @ [.., last]) = rest.chunks(limit).next() {
                    let words = next.iter().flat_map(|it| inner(it, it.effect.command()));
                    imports.push(fence.import(Some(last.position), words.collect())?);
                    sent.push(next);
                }
            }
            drop(snapshot);
            open.retain(|(_, rest)| !rest.is_empty());
            if open.is_empty() {
                return Ok(());
            }
            let replies = (self.execute)(imports)?;
            match replies.into_iter().zip(sent).find(|(reply, _)| reply.is_error()) {
                Some((Reply::Error(why), [Change { position, effect }])) => {
                    let key = effect.key().chunks(100).next().unwrap_or_default().escape_ascii();
                    let ms = position.ms();
                    return Err(format!("failed to change key \"{key}\" as at {ms}: {why}").into());
                }
                // Short commands can write much. Halving also finds the one that fails.
                Some((_, refused)) => limit = refused.len().div_ceil(2),
                None => self.check_time()?,
            }
        }
    }

    /// An empty slot keeps its position: it stays empty until a later change moves that.
    fn flush(&mut self, change: &Change, flushed: SlotRange) -> Result<(), Failure> {
        let (start, end) = (flushed.start.max(self.slots.start), flushed.end.min(self.slots.end));
        let Some(slots) = SlotRange::new(start, end).filter(|it| !it.is_empty()) else {
            return Ok(());
        };
        self.sweep(slots, Some(change.effect.namespace()), |fence, keys| {
            if change.position <= fence.position {
                return Ok(None);
            }
            let line = format!("FLUSHDB {} {} {MAX_KEYS}", fence.slot, fence.slot + 1);
            let words = inner(change, line.split(' ').map(|it| it.to_owned().into()).collect());
            Ok(Some((fence.import(Some(change.position), words.collect())?, keys)))
        })
    }

    /// Writes to each slot that has keys of a stored namespace, or of any database 0, until `plan`
    /// has nothing more for it. That is given its number of keys, and returns how many it deletes.
    fn sweep(
        &mut self,
        slots: SlotRange,
        only: Option<u32>,
        plan: impl Fn(Fence, u64) -> Result<Option<(Statement, u64)>, Failure>,
    ) -> Result<(), Failure> {
        let (start, end) = slot_bounds(slots);
        let range = KeyRange::new(start, end);
        let mut rows = self.engine.cursor(Family::SlotStats, range, Direction::Forward)?;
        let mut open = VecDeque::new();
        while let Some((row, value)) = rows.next()? {
            let (slot, namespace) = key::decode_slot_stats(row)?;
            let owner = in_database(namespace, 0);
            if namespace == only.unwrap_or(owner) {
                open.push_back(((slot, owner), SlotStats::decode(value)?.keys));
            }
        }
        drop(rows);
        loop {
            let (mut imports, mut sent, mut total) = (Vec::new(), Vec::new(), 0u64);
            let snapshot = self.engine.snapshot();
            while total < MAX_KEYS
                && let Some((place, keys)) = open.pop_front()
            {
                if let Some((import, deleted)) = plan(Fence::read(&snapshot, place)?, keys)? {
                    imports.push(import);
                    sent.push((place, keys));
                    total = total.saturating_add(deleted);
                }
            }
            drop(snapshot);
            if imports.is_empty() {
                return Ok(());
            }
            open.extend(sent);
            let replies = (self.execute)(imports)?;
            if let Some(Reply::Error(why)) = replies.into_iter().find(Reply::is_error) {
                return Err(why.into());
            }
            self.check_time()?;
        }
    }

    fn check_time(&self) -> Result<(), Failure> {
        let is_over = self.deadline.is_some_and(|deadline| Instant::now() > deadline);
        if is_over { Err(Refusal::Unfinished(()).into()) } else { Ok(()) }
    }
}

/// A command as IMPORTAPPLY takes it, in the database of a change.
fn inner(change: &Change, words: Vec<Bytes>) -> impl Iterator<Item = Bytes> + use<> {
    let head = [database_of(change.effect.namespace()).to_string(), words.len().to_string()];
    head.into_iter().map(Bytes::from).chain(words)
}

/// A position key as it was read.
struct Fence {
    slot: u16,
    namespace: u32,
    key: Bytes,
    /// Empty if the key is missing.
    stored: Bytes,
    position: Position,
}

impl Fence {
    fn read(read: &dyn Read, (slot, namespace): (u16, u32)) -> Result<Fence, Failure> {
        static TAGS: LazyLock<BTreeMap<u16, u32>> = LazyLock::new(tags);
        let tag = TAGS.get(&slot).ok_or("the slot is out of range")?;
        let key = Bytes::from(format!("{KEY_PREFIX}{{{tag}}}:restore"));
        let view = View::new(ViewSource {
            read,
            now_ms: 0,
            namespace,
            slots: SlotRange::ALL,
            seed: 0,
            cursors: None,
            max_reply_bytes: 1 << 10,
        });
        let stored = view.string(&key)?.map(|(value, _)| value).unwrap_or_default();
        let id = if stored.is_empty() { Id::OLDEST } else { str::from_utf8(&stored)?.parse()? };
        Ok(Fence { slot, namespace, key, stored, position: id.position })
    }

    /// Runs commands and moves or deletes the key, unless it has changed since it was read.
    fn import(self, new: Option<Position>, words: Vec<Bytes>) -> Result<Statement, Failure> {
        let name = Bytes::from_static(b"IMPORTAPPLY");
        let command = table::lookup(&name).ok_or("IMPORTAPPLY is not in the command table")?;
        let new = new.map(|position| Id { generation: 0, position }.to_string());
        let head = [name, self.key, self.stored, new.unwrap_or_default().into(), "0".into()];
        let args = head.into_iter().chain(words).collect();
        Ok(Statement { namespace: self.namespace, command, args })
    }
}

/// For each slot, the least number that hashes to it.
fn tags() -> BTreeMap<u16, u32> {
    let (mut tags, mut number) = (BTreeMap::new(), 0u32);
    while tags.len() < usize::from(SLOTS) {
        tags.entry(slot_of(number.to_string().as_bytes())).or_insert(number);
        number += 1;
    }
    tags
}
