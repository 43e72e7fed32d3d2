//! An open stream: its record and its state row, read once, and the entries behind them.

use bytes::Bytes;
use neokv_encoding::DecodeError;
use neokv_encoding::level;
use neokv_encoding::metadata::KeyType;
use neokv_encoding::stream::{self, Group, Id, State, Subkey};
use neokv_engine::Direction;
use neokv_resp::{Bulks, Reply, Shape};

use super::parse::{ALL, Ids};
use crate::error::CommandError;
use crate::keyspace::{OpenKey, ReplyLimit, Tx, View};

/// A stored count or id that the rows contradict.
pub(super) const INCONSISTENT: DecodeError =
    DecodeError::Invalid { what: "stream", why: "its counts and rows do not agree" };

/// A stream. Changes to `rows.meta` and `state` are stored by [`OpenStream::save`].
pub(super) struct OpenStream {
    pub rows: OpenKey,
    pub state: State,
    stored: State,
}

impl OpenStream {
    /// The stream under `key`, if there is one.
    pub fn find(view: &View<'_>, key: &Bytes) -> Result<Option<OpenStream>, CommandError> {
        let Some(rows) = view.open(key, KeyType::Stream)? else { return Ok(None) };
        let stored = view.part(&rows, &Subkey::State.encode())?;
        let stored = stored.map(|value| State::decode(&value)).transpose()?.unwrap_or_default();
        Ok(Some(OpenStream { rows, state: stored, stored }))
    }

    /// An empty stream, of which nothing is written yet.
    pub fn create(tx: &mut Tx<'_>, key: &Bytes) -> Result<OpenStream, CommandError> {
        let rows = tx.create(key, KeyType::Stream)?;
        Ok(OpenStream { rows, state: State::default(), stored: State::default() })
    }

    /// Writes what has changed.
    pub fn save(self, tx: &mut Tx<'_>) -> Result<(), CommandError> {
        if self.state != self.stored {
            tx.put_part(&self.rows, &Subkey::State.encode(), &self.state.encode())?;
        }
        tx.store(self.rows)
    }

    pub fn length(&self) -> u64 {
        self.rows.size()
    }

    pub fn last_id(&self) -> Id {
        self.rows.meta.last_id()
    }

    /// How many entries were ever added. XSETID may set any number, so it wraps as in Redis.
    pub fn added(&self) -> u64 {
        self.state.removed.wrapping_add(self.length())
    }

    /// The stored fields of an entry.
    pub fn entry(&self, view: &View<'_>, id: Id) -> Result<Option<Bytes>, CommandError> {
        view.part(&self.rows, &Subkey::Entry(id).encode())
    }

    pub fn has_entry(&self, view: &View<'_>, id: Id) -> Result<bool, CommandError> {
        view.has_part(&self.rows, &Subkey::Entry(id).encode())
    }

    /// Deletes an entry that exists. The caller corrects `state.first`.
    pub fn remove(&mut self, tx: &mut Tx<'_>, id: Id) -> Result<(), CommandError> {
        tx.delete_part(&self.rows, &Subkey::Entry(id).encode())?;
        self.state.removed = self.state.removed.wrapping_add(1);
        self.rows.shrink()
    }

    /// Visits at most `count` entries with their stored fields.
    pub fn each_entry(
        &self,
        view: &View<'_>,
        ids: Ids,
        (count, direction): (u64, Direction),
        mut visit: impl FnMut(Id, &[u8]) -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        let mut left = count.min(self.length());
        if left == 0 {
            return Ok(());
        }
        let ids = self.state.first.max(*ids.start())..=self.last_id().min(*ids.end());
        walk(view, &self.rows, Subkey::Entry, ids, direction, |id, fields| {
            visit(id, fields)?;
            left -= 1;
            Ok(left > 0)
        })
    }

    /// At most `count` entries, as clients get them.
    pub fn entries(
        &self,
        view: &View<'_>,
        ids: Ids,
        (count, direction): (u64, Direction),
        limit: &mut ReplyLimit,
    ) -> Result<Vec<Reply>, CommandError> {
        let mut entries = Vec::new();
        self.each_entry(view, ids, (count, direction), |id, fields| {
            entries.push(entry_reply(id, fields, limit)?);
            Ok(())
        })?;
        Ok(entries)
    }

    /// The first `count` ids in this direction.
    pub fn edge(
        &self,
        view: &View<'_>,
        count: u64,
        direction: Direction,
    ) -> Result<Vec<Id>, CommandError> {
        let mut ids = Vec::new();
        self.each_entry(view, ALL, (count, direction), |id, _| {
            ids.push(id);
            Ok(())
        })?;
        Ok(ids)
    }

    /// A group's count of entries read once it gets the entry `id`.
    pub fn read_with(&self, group: &Group, id: Id, level: u32) -> Option<u64> {
        let last = group.last_delivered;
        let is_next = match level >= level::CORRECTIONS {
            true => last >= self.state.first && !self.has_deleted_from(last),
            // This misses the entries that were trimmed or deleted between the two ids.
            false => !self.has_gap_from(id),
        };
        match group.entries_read {
            Some(read) if is_next => read.checked_add(1).filter(|n| *n < u64::MAX),
            _ if level >= level::CORRECTIONS => self.exact_position(id),
            _ => self.position(id),
        }
    }

    /// How many entries a group has yet to read, if the counts tell.
    pub fn lag(&self, group: &Group) -> Option<i64> {
        let last = group.last_delivered;
        let is_counted = self.added() != 0 && !self.has_deleted_from(last);
        let read =
            group.entries_read.filter(|_| is_counted).or_else(|| self.exact_position(last))?;
        Some(self.added().wrapping_sub(read).cast_signed())
    }

    /// Whether XDEL has removed an entry at or after `id`, so that counting would go wrong.
    fn has_deleted_from(&self, id: Id) -> bool {
        self.length() > 0 && self.state.max_deleted != Id::ZERO && self.state.max_deleted >= id
    }

    /// Whether such an entry was also after the first one.
    fn has_gap_from(&self, id: Id) -> bool {
        self.has_deleted_from(self.state.first.max(id))
    }

    /// The [`position`](Self::position) of an id, unless an entry after it was deleted.
    fn exact_position(&self, id: Id) -> Option<u64> {
        let is_before_gap = self.length() > 0 && id != Id::ZERO && id < self.state.max_deleted;
        self.position(id).filter(|_| !is_before_gap)
    }

    /// How many entries were added up to and including `id`. Only the stream's ends tell.
    fn position(&self, id: Id) -> Option<u64> {
        let State { first, removed, .. } = self.state;
        if self.added() == 0 {
            Some(0)
        } else if id == self.last_id() || (self.length() == 0 && id < self.last_id()) {
            Some(self.added())
        } else if id > self.last_id() || id > first || self.has_gap_from(Id::ZERO) {
            None
        } else {
            Some(removed.wrapping_add(u64::from(id == first)))
        }
    }
}

/// Visits the rows whose subkeys `subkey` makes of `ids`, until `visit` returns false.
pub(super) fn walk<'a>(
    view: &View<'_>,
    rows: &OpenKey,
    subkey: impl Fn(Id) -> Subkey<'a>,
    ids: Ids,
    direction: Direction,
    mut visit: impl FnMut(Id, &[u8]) -> Result<bool, CommandError>,
) -> Result<(), CommandError> {
    if ids.is_empty() {
        return Ok(());
    }
    let (start, mut end) = (subkey(*ids.start()).encode(), subkey(*ids.end()).encode());
    end.push(0);
    let mut cursor = view.parts_between(rows, &start, &end, direction)?;
    while let Some((subkey, value)) = cursor.next_ref()? {
        if !visit(Subkey::decode(subkey)?.id().ok_or(INCONSISTENT)?, value)? {
            break;
        }
    }
    Ok(())
}

pub(super) fn id_reply(id: Id) -> Reply {
    Reply::bulk(id.to_string())
}

/// An id, counted as part of a long reply.
pub(super) fn counted_id(id: Id, limit: &mut ReplyLimit) -> Result<Reply, CommandError> {
    let text = id.to_string();
    limit.add(text.len())?;
    Ok(Reply::bulk(text))
}

/// An entry as clients get it: its id, then its fields and values.
pub(super) fn entry_reply(
    id: Id,
    fields: &[u8],
    limit: &mut ReplyLimit,
) -> Result<Reply, CommandError> {
    let id = counted_id(id, limit)?;
    let words = stream::decode_fields(fields)?;
    let mut bulks = Bulks::expecting(words.len() as u64);
    for word in words {
        limit.add(word.len())?;
        bulks.push(word);
    }
    Ok(Reply::Array(vec![id, Reply::Bulks(Shape::Array, bulks)]))
}
