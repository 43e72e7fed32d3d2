//! The rows of a stream in family `subkey`: entries, consumer groups and pending entries.
//!
//! ```text
//! 0 · id                            (length 4 · field · length 4 · value) …
//! 1 · group                         last delivered id · entries read · consumers · pending ·
//!                                   first pending id
//! 2 · length 4 · group · consumer   seen_ms · pending [· active_ms]
//! 3 · length 4 · group · id         delivered_ms · deliveries · consumer …
//! 4 · length 4 · group · length 4 · consumer · id       (empty)
//! 5                                 first id · greatest deleted id · removed · groups
//! ```
//!
//! Numbers have 8 bytes, and an id has two of them. A name that ends its subkey has no length, so
//! groups and consumers sort by name, as Redis lists them.
//!
//! The metadata record holds what every append changes: the number of entries and the last id
//! (`Header::last_id`). The rest is in the [`State`] row, so an append writes two rows. No row
//! contains the key's name or version: a copy of the record and all rows is an equal stream.

use std::fmt;

use crate::{
    error::DecodeError,
    layout::{self, Field, Reader, Result, Trace, show},
};

const ENTRY: u8 = 0;
const GROUP: u8 = 1;
const CONSUMER: u8 = 2;
const PENDING: u8 = 3;
const OWNED: u8 = 4;
const STATE: u8 = 5;

/// Stands for an unknown number of entries read, and for a consumer that was never active.
const UNKNOWN: u64 = u64::MAX;

const TAG: &Field = &Field::new("stream row tag", "the kind of row");
const MS: &Field = &Field::new("milliseconds", "the first part of a stream id");
const SEQ: &Field = &Field::new("sequence", "orders the ids of one millisecond");
const ID: &Field = &Field::new("id", "entries sort by id");
const LENGTH: &Field = &Field::new("length", "number of bytes that follow");
const NAME: &Field = &Field::new("name", "name of a group or a consumer");
const FIELD: &Field = &Field::new("field", "fields keep their order, and may be repeated");
const VALUE: &Field = &Field::new("value", "value of the preceding field");
const FIRST: &Field = &Field::new("first id", "walks start here, past trimmed rows; 0-0 if empty");
const MAX_DELETED: &Field = &Field::new("greatest deleted id", "tells whether a lag is exact");
const REMOVED: &Field =
    &Field::new("removed", "entries ever added minus the length, so that XADD need not change it");
const GROUPS: &Field = &Field::new("groups", "number of consumer groups");
const DELIVERED: &Field = &Field::new("last delivered id", "the group reads on after this id");
const READ: &Field =
    &Field::new("entries read", "position among all entries ever added; all bits set if unknown")
        .show(|read| if read == UNKNOWN { "unknown".into() } else { read.to_string() });
const CONSUMERS: &Field = &Field::new("consumers", "number of consumers in the group");
const PENDING_COUNT: &Field = &Field::new("pending", "entries delivered but not acknowledged");
const FIRST_PENDING: &Field =
    &Field::new("first pending id", "walks start here, past acknowledged rows; 0-0 if none");
const SEEN_MS: &Field =
    &Field::new("seen_ms", "when the consumer last tried to read or claim").show(show::time);
const ACTIVE_MS: &Field =
    &Field::new("active_ms", "when it last got an entry; all bits set if never; absent if seen_ms")
        .show(|ms| if ms == UNKNOWN { "never".into() } else { show::time(ms) });
const DELIVERED_MS: &Field =
    &Field::new("delivered_ms", "the idle time counts from here").show(show::time);
const DELIVERIES: &Field = &Field::new("deliveries", "how often the entry was delivered");
const OWNER: &Field = &Field::new("consumer", "who must acknowledge the entry");

/// The id of an entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Id {
    /// Usually milliseconds since 1970.
    pub ms: u64,
    /// Orders the ids of one millisecond.
    pub seq: u64,
}

impl Id {
    /// The smallest id. No entry has it.
    pub const ZERO: Id = Id { ms: 0, seq: 0 };
    /// The greatest id.
    pub const MAX: Id = Id { ms: u64::MAX, seq: u64::MAX };

    /// The id right after this one.
    pub fn successor(self) -> Option<Id> {
        Some(match self.seq.checked_add(1) {
            Some(seq) => Id { seq, ..self },
            None => Id { ms: self.ms.checked_add(1)?, seq: 0 },
        })
    }

    /// The id right before this one.
    pub fn predecessor(self) -> Option<Id> {
        Some(match self.seq.checked_sub(1) {
            Some(seq) => Id { seq, ..self },
            None => Id { ms: self.ms.checked_sub(1)?, seq: u64::MAX },
        })
    }

    fn bytes(self) -> Vec<u8> {
        numbers(&[self.ms, self.seq])
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.ms, self.seq)
    }
}

/// The subkey of a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subkey<'a> {
    /// An entry; its value is read by [`decode_fields`].
    Entry(Id),
    /// A [`Group`], by its name.
    Group(&'a [u8]),
    /// A [`Consumer`], by its group and its name.
    Consumer(&'a [u8], &'a [u8]),
    /// A [`Pending`] entry, by its group and its id.
    Pending(&'a [u8], Id),
    /// The index of pending entries by group, consumer and id. Its value is empty.
    Owned(&'a [u8], &'a [u8], Id),
    /// The [`State`].
    State,
}

impl<'a> Subkey<'a> {
    /// The subkey's bytes.
    pub fn encode(self) -> Vec<u8> {
        let (tag, names, last): (u8, &[&[u8]], &[u8]) = match self {
            Subkey::Entry(id) => (ENTRY, &[], &id.bytes()),
            Subkey::Group(group) => (GROUP, &[], group),
            Subkey::Consumer(group, consumer) => (CONSUMER, &[group], consumer),
            Subkey::Pending(group, id) => (PENDING, &[group], &id.bytes()),
            Subkey::Owned(group, consumer, id) => (OWNED, &[group, consumer], &id.bytes()),
            Subkey::State => (STATE, &[], &[]),
        };
        let mut out = vec![tag];
        names.iter().for_each(|name| put_sized(name, &mut out));
        out.extend_from_slice(last);
        out
    }

    /// Reads a subkey.
    ///
    /// # Errors
    /// Bytes that no encoder writes.
    pub fn decode(bytes: &'a [u8]) -> std::result::Result<Subkey<'a>, DecodeError> {
        layout::decode(bytes, "stream subkey", |r| {
            Ok(match r.u8(TAG)? {
                ENTRY => Subkey::Entry(read_id(r, ID)?),
                GROUP => Subkey::Group(r.rest(NAME)),
                CONSUMER => Subkey::Consumer(read_sized(r, NAME)?, r.rest(NAME)),
                PENDING => Subkey::Pending(read_sized(r, NAME)?, read_id(r, ID)?),
                OWNED => Subkey::Owned(read_sized(r, NAME)?, read_sized(r, NAME)?, read_id(r, ID)?),
                STATE => Subkey::State,
                tag => return Err(DecodeError::Unknown { what: TAG.name, value: tag.into() }),
            })
        })
    }

    /// The id that the subkey ends with, if any.
    pub fn id(self) -> Option<Id> {
        match self {
            Subkey::Entry(id) | Subkey::Pending(_, id) | Subkey::Owned(_, _, id) => Some(id),
            Subkey::Group(_) | Subkey::Consumer(..) | Subkey::State => None,
        }
    }
}

impl fmt::Display for Subkey<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = show::bytes;
        match *self {
            Subkey::Entry(id) => write!(f, "entry {id}"),
            Subkey::Group(group) => write!(f, "group {}", name(group)),
            Subkey::Consumer(group, consumer) => {
                write!(f, "group {} consumer {}", name(group), name(consumer))
            }
            Subkey::Pending(group, id) => write!(f, "group {} pending {id}", name(group)),
            Subkey::Owned(group, consumer, id) => {
                write!(f, "group {} consumer {} owns {id}", name(group), name(consumer))
            }
            Subkey::State => f.write_str("state"),
        }
    }
}

/// What is known about a stream besides its record. An absent row is the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct State {
    /// The id of the first entry; zero if there is none.
    pub first: Id,
    /// The greatest id that XDEL has removed.
    pub max_deleted: Id,
    /// The number of entries ever added, minus those that are still there.
    pub removed: u64,
    /// The number of consumer groups.
    pub groups: u64,
}

/// A consumer group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Group {
    /// The group reads on after this id.
    pub last_delivered: Id,
    /// Its position among all entries ever added, if known. Below `u64::MAX`.
    pub entries_read: Option<u64>,
    /// The number of its consumers.
    pub consumers: u64,
    /// The number of its pending entries.
    pub pending: u64,
    /// The id of the first of them; zero if there is none.
    pub first_pending: Id,
}

/// A member of a group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Consumer {
    /// When it last tried to read or claim, in milliseconds since 1970.
    pub seen_ms: u64,
    /// The number of its pending entries.
    pub pending: u64,
}

/// A [`Consumer`] with the time of its last success.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ConsumerRow {
    /// When it last tried to read or claim.
    pub seen_ms: u64,
    /// The number of its pending entries.
    pub pending: u64,
    /// When an entry last became pending for it. Below level 5 that always equals `seen_ms`.
    pub active_ms: Option<u64>,
}

/// An entry that was delivered and not yet acknowledged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pending {
    /// When it was last delivered, in milliseconds since 1970.
    pub delivered_ms: u64,
    /// How often it was delivered.
    pub deliveries: u64,
    /// To whom.
    pub consumer: Vec<u8>,
}

impl State {
    /// The row's value.
    pub fn encode(&self) -> Vec<u8> {
        let State { first, max_deleted, removed, groups } = *self;
        numbers(&[first.ms, first.seq, max_deleted.ms, max_deleted.seq, removed, groups])
    }

    /// Reads the row's value.
    ///
    /// # Errors
    /// Bytes that no encoder writes.
    pub fn decode(bytes: &[u8]) -> std::result::Result<State, DecodeError> {
        layout::decode(bytes, "stream state", read_state)
    }
}

impl Group {
    /// The row's value.
    pub fn encode(&self) -> Vec<u8> {
        let Group { last_delivered: last, consumers, pending, first_pending: first, .. } = *self;
        let read = self.entries_read.unwrap_or(UNKNOWN);
        numbers(&[last.ms, last.seq, read, consumers, pending, first.ms, first.seq])
    }

    /// Reads the row's value.
    ///
    /// # Errors
    /// Bytes that no encoder writes.
    pub fn decode(bytes: &[u8]) -> std::result::Result<Group, DecodeError> {
        layout::decode(bytes, "stream group", read_group)
    }
}

impl Consumer {
    /// The row's value.
    pub fn encode(&self) -> Vec<u8> {
        numbers(&[self.seen_ms, self.pending])
    }

    /// Reads the row's value.
    ///
    /// # Errors
    /// Bytes that no encoder writes.
    pub fn decode(bytes: &[u8]) -> std::result::Result<Consumer, DecodeError> {
        ConsumerRow::decode(bytes)
            .map(|row| Consumer { seen_ms: row.seen_ms, pending: row.pending })
    }
}

impl ConsumerRow {
    /// The row's value: that of a [`Consumer`], unless the two times differ.
    pub fn encode(&self) -> Vec<u8> {
        if self.active_ms == Some(self.seen_ms) {
            return numbers(&[self.seen_ms, self.pending]);
        }
        numbers(&[self.seen_ms, self.pending, self.active_ms.unwrap_or(UNKNOWN)])
    }

    /// Reads the row's value.
    ///
    /// # Errors
    /// Bytes that no encoder writes.
    pub fn decode(bytes: &[u8]) -> std::result::Result<ConsumerRow, DecodeError> {
        layout::decode(bytes, "stream consumer", read_consumer)
    }
}

impl Pending {
    /// The row's value.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = numbers(&[self.delivered_ms, self.deliveries]);
        out.extend_from_slice(&self.consumer);
        out
    }

    /// Reads the row's value.
    ///
    /// # Errors
    /// Bytes that no encoder writes.
    pub fn decode(bytes: &[u8]) -> std::result::Result<Pending, DecodeError> {
        layout::decode(bytes, "pending entry", read_pending)
    }
}

/// The value of an entry. `words` are fields and values in turn, at least one pair.
pub fn encode_fields(words: &[impl AsRef<[u8]>]) -> Vec<u8> {
    let mut out = Vec::with_capacity(words.iter().map(|word| 4 + word.as_ref().len()).sum());
    words.iter().for_each(|word| put_sized(word.as_ref(), &mut out));
    out
}

/// The fields and values of an entry, in turn.
///
/// # Errors
/// Bytes that no encoder writes.
pub fn decode_fields(bytes: &[u8]) -> std::result::Result<Vec<&[u8]>, DecodeError> {
    layout::decode(bytes, "stream entry", read_fields)
}

fn numbers(numbers: &[u64]) -> Vec<u8> {
    numbers.iter().flat_map(|number| number.to_be_bytes()).collect()
}

fn put_sized(bytes: &[u8], out: &mut Vec<u8>) {
    // The protocol limits a word to far less than 4 GiB.
    out.extend_from_slice(&u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_be_bytes());
    out.extend_from_slice(bytes);
}

fn read_sized<'a, T: Trace>(r: &mut Reader<'a, T>, field: &'static Field) -> Result<&'a [u8]> {
    let length = r.u32(LENGTH)?;
    r.bytes(field, usize::try_from(length).unwrap_or(usize::MAX))
}

fn read_id<T: Trace>(r: &mut Reader<'_, T>, field: &'static Field) -> Result<Id> {
    r.group(field, |r| Ok(Id { ms: r.u64(MS)?, seq: r.u64(SEQ)? }))
}

pub(crate) fn read_fields<'a, T: Trace>(r: &mut Reader<'a, T>) -> Result<Vec<&'a [u8]>> {
    let mut words = Vec::new();
    while words.is_empty() || r.left() > 0 {
        words.extend([read_sized(r, FIELD)?, read_sized(r, VALUE)?]);
    }
    Ok(words)
}

pub(crate) fn read_state<T: Trace>(r: &mut Reader<'_, T>) -> Result<State> {
    Ok(State {
        first: read_id(r, FIRST)?,
        max_deleted: read_id(r, MAX_DELETED)?,
        removed: r.u64(REMOVED)?,
        groups: r.u64(GROUPS)?,
    })
}

pub(crate) fn read_group<T: Trace>(r: &mut Reader<'_, T>) -> Result<Group> {
    Ok(Group {
        last_delivered: read_id(r, DELIVERED)?,
        entries_read: Some(r.u64(READ)?).filter(|read| *read != UNKNOWN),
        consumers: r.u64(CONSUMERS)?,
        pending: r.u64(PENDING_COUNT)?,
        first_pending: read_id(r, FIRST_PENDING)?,
    })
}

pub(crate) fn read_consumer<T: Trace>(r: &mut Reader<'_, T>) -> Result<ConsumerRow> {
    let (seen_ms, pending) = (r.u64(SEEN_MS)?, r.u64(PENDING_COUNT)?);
    if r.left() == 0 {
        return Ok(ConsumerRow { seen_ms, pending, active_ms: Some(seen_ms) });
    }
    let active_ms = Some(r.u64(ACTIVE_MS)?).filter(|ms| *ms != UNKNOWN);
    if active_ms == Some(seen_ms) {
        return Err(DecodeError::Invalid { what: ACTIVE_MS.name, why: "it repeats seen_ms" });
    }
    Ok(ConsumerRow { seen_ms, pending, active_ms })
}

pub(crate) fn read_pending<T: Trace>(r: &mut Reader<'_, T>) -> Result<Pending> {
    Ok(Pending {
        delivered_ms: r.u64(DELIVERED_MS)?,
        deliveries: r.u64(DELIVERIES)?,
        consumer: r.rest(OWNER).to_vec(),
    })
}
