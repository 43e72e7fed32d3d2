//! An open consumer group.
//!
//! A pending entry has two rows, one by group and one by consumer, and is counted by both. Only
//! [`OpenGroup::assign`] and [`OpenGroup::release`] change them, which keeps all four in step.

use std::collections::{BTreeMap, BinaryHeap};

use bytes::Bytes;
use neokv_encoding::key::prefix_end;
use neokv_encoding::level;
use neokv_encoding::stream::{ConsumerRow, Group, Id, Pending, Subkey};
use neokv_engine::Direction;

use super::open_stream::{INCONSISTENT, OpenStream, walk};
use super::parse::{self, ALL, Ids};
use crate::error::CommandError;
use crate::keyspace::{OpenKey, ReplyLimit, Tx, View};

/// How many pending entries are held in memory while all of them are released.
const PAGE: usize = 100;

/// The resolution of the time at which a consumer was seen. A busy consumer often finds nothing
/// just after it got an entry, and noting that would cost it another log entry.
const SEEN_RESOLUTION_MS: u64 = 50;

/// The next delivery count. It stops at `i64::MAX`, with which `XNACK … FATAL` of Redis marks an
/// entry, because a greater one would be reported as negative.
pub(super) fn one_more_delivery(tx: &Tx<'_>, deliveries: u64) -> u64 {
    let is_maximum = deliveries == i64::MAX.cast_unsigned() && tx.level() >= level::CORRECTIONS;
    deliveries.wrapping_add(u64::from(!is_maximum))
}

/// A group. Changes to `row` and to its consumers are stored by [`OpenGroup::save`].
pub(super) struct OpenGroup<'a> {
    rows: &'a OpenKey,
    pub name: Bytes,
    pub row: Group,
    stored: Group,
    /// Consumers that the command has used: as stored, and as they are now.
    used: BTreeMap<Vec<u8>, (Option<ConsumerRow>, ConsumerRow)>,
    /// `row.first_pending` was released, so it is only a lower bound.
    has_lost_first: bool,
}

impl<'a> OpenGroup<'a> {
    fn new(stream: &'a OpenStream, name: Bytes, row: Group) -> OpenGroup<'a> {
        let used = BTreeMap::new();
        OpenGroup { rows: &stream.rows, name, row, stored: row, used, has_lost_first: false }
    }

    /// The group of this name, if there is one.
    pub fn find(
        view: &View<'_>,
        stream: &'a OpenStream,
        name: &Bytes,
    ) -> Result<Option<OpenGroup<'a>>, CommandError> {
        let Some(value) = view.part(&stream.rows, &Subkey::Group(name).encode())? else {
            return Ok(None);
        };
        Ok(Some(OpenGroup::new(stream, name.clone(), Group::decode(&value)?)))
    }

    /// All groups, by name.
    pub fn all(
        view: &View<'_>,
        stream: &'a OpenStream,
        limit: &mut ReplyLimit,
    ) -> Result<Vec<OpenGroup<'a>>, CommandError> {
        named(view, &stream.rows, Subkey::Group(b""), limit, |name, value| {
            Ok(OpenGroup::new(stream, name, Group::decode(value)?))
        })
    }

    /// Writes what has changed.
    pub fn save(mut self, tx: &mut Tx<'_>) -> Result<(), CommandError> {
        if self.has_lost_first {
            self.row.first_pending = self.edge(&tx.view(), Direction::Forward)?.unwrap_or_default();
        }
        for (name, (stored, consumer)) in &self.used {
            if *stored != Some(*consumer) {
                let subkey = Subkey::Consumer(&self.name, name).encode();
                tx.put_part(self.rows, &subkey, &consumer.encode())?;
            }
        }
        if self.row != self.stored {
            tx.put_part(self.rows, &Subkey::Group(&self.name).encode(), &self.row.encode())?;
        }
        Ok(())
    }

    /// Deletes all rows of the group.
    pub fn destroy(mut self, tx: &mut Tx<'_>) -> Result<(), CommandError> {
        self.release_all(tx, None)?;
        let view = tx.view();
        for (name, _) in self.consumers(&view, &mut view.reply_limit())? {
            tx.delete_part(self.rows, &Subkey::Consumer(&self.name, &name).encode())?;
        }
        tx.delete_part(self.rows, &Subkey::Group(&self.name).encode())
    }

    /// A consumer as it is stored.
    pub fn consumer(
        &self,
        view: &View<'_>,
        name: &[u8],
    ) -> Result<Option<ConsumerRow>, CommandError> {
        let value = view.part(self.rows, &Subkey::Consumer(&self.name, name).encode())?;
        Ok(value.map(|value| ConsumerRow::decode(&value)).transpose()?)
    }

    /// All consumers as they are stored, by name.
    pub fn consumers(
        &self,
        view: &View<'_>,
        limit: &mut ReplyLimit,
    ) -> Result<Vec<(Bytes, ConsumerRow)>, CommandError> {
        named(view, self.rows, Subkey::Consumer(&self.name, b""), limit, |name, value| {
            Ok((name, ConsumerRow::decode(value)?))
        })
    }

    /// Notes that a consumer was seen, and creates it if necessary. It `is_active` if an entry has
    /// become pending for it; below level 5, a row has only one time for both.
    pub fn touch(
        &mut self,
        view: &View<'_>,
        name: &[u8],
        is_active: bool,
    ) -> Result<(), CommandError> {
        let (consumer, now_ms) = (self.member(view, name)?, view.now_ms());
        if is_active || view.level() < level::CORRECTIONS {
            (consumer.seen_ms, consumer.active_ms) = (now_ms, Some(now_ms));
        } else if now_ms.abs_diff(consumer.seen_ms) >= SEEN_RESOLUTION_MS {
            consumer.seen_ms = now_ms;
        }
        Ok(())
    }

    /// Notes that a consumer tries to read or claim. Below level 5, only a success leaves a trace.
    pub fn note_attempt(&mut self, view: &View<'_>, name: &[u8]) -> Result<(), CommandError> {
        if view.level() < level::CORRECTIONS { Ok(()) } else { self.touch(view, name, false) }
    }

    /// Deletes a consumer that exists, and its pending entries.
    pub fn dismiss(&mut self, tx: &mut Tx<'_>, name: &[u8]) -> Result<(), CommandError> {
        self.release_all(tx, Some(name))?;
        self.used.remove(name);
        step(&mut self.row.consumers, -1)?;
        tx.delete_part(self.rows, &Subkey::Consumer(&self.name, name).encode())
    }

    /// The pending entry with this id.
    pub fn pending(&self, view: &View<'_>, id: Id) -> Result<Option<Pending>, CommandError> {
        let value = view.part(self.rows, &Subkey::Pending(&self.name, id).encode())?;
        Ok(value.map(|value| Pending::decode(&value)).transpose()?)
    }

    /// Visits the pending entries of the group, or of one consumer, until `visit` returns false.
    pub fn each_pending(
        &self,
        view: &View<'_>,
        consumer: Option<&[u8]>,
        ids: Ids,
        mut visit: impl FnMut(Id, Pending) -> Result<bool, CommandError>,
    ) -> Result<(), CommandError> {
        if self.row.pending == 0 {
            return Ok(());
        }
        let ids = self.row.first_pending.max(*ids.start())..=*ids.end();
        let subkey = |id| match consumer {
            Some(consumer) => Subkey::Owned(&self.name, consumer, id),
            None => Subkey::Pending(&self.name, id),
        };
        walk(view, self.rows, subkey, ids, Direction::Forward, |id, value| match consumer {
            Some(_) => visit(id, self.pending(view, id)?.ok_or(INCONSISTENT)?),
            None => visit(id, Pending::decode(value)?),
        })
    }

    /// The delivery times and ids of the `count` entries that have been idle longest, in that
    /// order. It omits those that were deleted, or have been idle for less than `min_idle_ms`.
    ///
    /// Rows are sorted by id, so it scans them all, and keeps the best so far in a heap.
    pub fn longest_idle(
        &self,
        view: &View<'_>,
        stream: &OpenStream,
        min_idle_ms: u64,
        count: u64,
    ) -> Result<Vec<(u64, Id)>, CommandError> {
        let (mut best, mut limit) = (BinaryHeap::new(), view.reply_limit());
        self.each_pending(view, None, stream.state.first..=Id::MAX, |id, pending| {
            let (rank, is_full) = ((pending.delivered_ms, id), best.len() as u64 >= count);
            if view.now_ms().saturating_sub(pending.delivered_ms) >= min_idle_ms
                && (!is_full || best.peek().is_some_and(|worst| rank < *worst))
                && stream.has_entry(view, id)?
            {
                best.push(rank);
                if is_full {
                    best.pop();
                } else {
                    limit.add(0)?;
                }
            }
            Ok(true)
        })?;
        Ok(best.into_sorted_vec())
    }

    /// The first pending id in this direction.
    pub fn edge(&self, view: &View<'_>, direction: Direction) -> Result<Option<Id>, CommandError> {
        let mut found = None;
        if self.row.pending > 0 {
            let subkey = |id| Subkey::Pending(&self.name, id);
            walk(view, self.rows, subkey, self.row.first_pending..=Id::MAX, direction, |id, _| {
                found = Some(id);
                Ok(false)
            })?;
        }
        Ok(found)
    }

    /// Stores a pending entry. `old` is what is stored for this id now.
    pub fn assign(
        &mut self,
        tx: &mut Tx<'_>,
        id: Id,
        old: Option<&Pending>,
        new: &Pending,
    ) -> Result<(), CommandError> {
        if old == Some(new) {
            return Ok(());
        }
        match old {
            Some(old) if old.consumer == new.consumer => {}
            Some(old) => {
                self.disown(tx, id, &old.consumer)?;
                self.own(tx, id, &new.consumer)?;
            }
            None => {
                if self.row.pending == 0 || id < self.row.first_pending {
                    self.row.first_pending = id;
                }
                step(&mut self.row.pending, 1)?;
                self.own(tx, id, &new.consumer)?;
            }
        }
        let old_length = old.map(|old| old.encode().len());
        let subkey = Subkey::Pending(&self.name, id).encode();
        tx.replace_part(self.rows, &subkey, &new.encode(), old_length)
    }

    /// Deletes a pending entry that exists.
    pub fn release(&mut self, tx: &mut Tx<'_>, id: Id, old: &Pending) -> Result<(), CommandError> {
        self.disown(tx, id, &old.consumer)?;
        step(&mut self.row.pending, -1)?;
        self.has_lost_first |= id == self.row.first_pending;
        tx.remove_part(self.rows, &Subkey::Pending(&self.name, id).encode(), old.encode().len())
    }

    fn release_all(&mut self, tx: &mut Tx<'_>, owner: Option<&[u8]>) -> Result<(), CommandError> {
        let mut ids = ALL;
        loop {
            let mut page = Vec::new();
            self.each_pending(&tx.view(), owner, ids, |id, pending| {
                page.push((id, pending));
                Ok(page.len() < PAGE)
            })?;
            let Some((last, _)) = page.last() else { return Ok(()) };
            ids = parse::after(*last);
            page.iter().try_for_each(|(id, pending)| self.release(tx, *id, pending))?;
        }
    }

    fn own(&mut self, tx: &mut Tx<'_>, id: Id, consumer: &[u8]) -> Result<(), CommandError> {
        step(&mut self.member(&tx.view(), consumer)?.pending, 1)?;
        tx.replace_part(self.rows, &Subkey::Owned(&self.name, consumer, id).encode(), b"", None)
    }

    fn disown(&mut self, tx: &mut Tx<'_>, id: Id, consumer: &[u8]) -> Result<(), CommandError> {
        step(&mut self.member(&tx.view(), consumer)?.pending, -1)?;
        tx.remove_part(self.rows, &Subkey::Owned(&self.name, consumer, id).encode(), 0)
    }

    /// A consumer to be changed; a new one if there is none of this name.
    fn member(&mut self, view: &View<'_>, name: &[u8]) -> Result<&mut ConsumerRow, CommandError> {
        if !self.used.contains_key(name) {
            let stored = self.consumer(view, name)?;
            step(&mut self.row.consumers, i64::from(stored.is_none()))?;
            self.used.insert(name.to_vec(), (stored, stored.unwrap_or_default()));
        }
        Ok(&mut self.used.get_mut(name).ok_or(INCONSISTENT)?.1)
    }
}

/// Acknowledges entries in a group, and returns those that were pending.
pub(super) fn acknowledge(
    tx: &mut Tx<'_>,
    stream: &OpenStream,
    group: &Bytes,
    ids: &[Bytes],
) -> Result<Vec<Id>, CommandError> {
    let Some(mut group) = OpenGroup::find(&tx.view(), stream, group)? else {
        return Ok(Vec::new());
    };
    let mut acknowledged = Vec::new();
    for id in parse::ids(ids)? {
        if let Some(pending) = group.pending(&tx.view(), id)? {
            group.release(tx, id, &pending)?;
            acknowledged.push(id);
        }
    }
    group.save(tx).map(|()| acknowledged)
}

/// Whether the stream under `key` has this consumer. One that cannot be read has none.
pub(super) fn has_consumer(view: &View<'_>, key: &Bytes, group: &[u8], name: &[u8]) -> bool {
    let subkey = Subkey::Consumer(group, name).encode();
    let stream = OpenStream::find(view, key).ok().flatten();
    stream.is_some_and(|stream| view.has_part(&stream.rows, &subkey).unwrap_or(false))
}

/// Changes a stored count.
pub(super) fn step(count: &mut u64, change: i64) -> Result<(), CommandError> {
    *count = count.checked_add_signed(change).ok_or(INCONSISTENT)?;
    Ok(())
}

/// Reads the rows whose subkeys are `nameless` followed by a name.
fn named<T>(
    view: &View<'_>,
    rows: &OpenKey,
    nameless: Subkey<'_>,
    limit: &mut ReplyLimit,
    read: impl Fn(Bytes, &[u8]) -> Result<T, CommandError>,
) -> Result<Vec<T>, CommandError> {
    /// About what the description of a group or a consumer adds to its name in a reply.
    const DESCRIPTION: usize = 512;
    let prefix = nameless.encode();
    let mut cursor = view.parts_between(rows, &prefix, &prefix_end(&prefix), Direction::Forward)?;
    let mut found = Vec::new();
    while let Some((subkey, value)) = cursor.next_ref()? {
        let name = subkey.get(prefix.len()..).unwrap_or_default();
        limit.add(name.len() + DESCRIPTION)?;
        found.push(read(Bytes::copy_from_slice(name), value)?);
    }
    Ok(found)
}
