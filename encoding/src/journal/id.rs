//! The place of an effect in the journal, and its spelling as a stream ID.

use std::fmt;
use std::str::FromStr;

use crate::error::DecodeError;
use crate::hlc;
use crate::layout::{Field, Reader, Result, Trace, show};
use crate::slot::SLOTS;

const INDEX_BITS: u32 = 25;
const COUNTER_SHIFT: u32 = INDEX_BITS + 14;
const GENERATION_SHIFT: u32 = COUNTER_SHIFT + hlc::COUNTER_BITS;

pub(super) const TIMESTAMP: &Field =
    &Field::new("timestamp", "orders the records of all Regions").show(show::hlc);
const LANE: &Field = &Field::new("lane", "the first slot of the Region that wrote it");
const INDEX: &Field = &Field::new("index", "counts the effects of one record from 1");

/// A place in the order of all effects. As a cursor, it stands for everything up to and including
/// itself. No effect has index 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Position {
    /// That of its record: milliseconds since 1970, and a counter of 16 bits.
    pub timestamp: u64,
    /// The first slot of the Region that wrote the record.
    pub lane: u16,
    /// Its number in the record.
    pub index: u32,
}

impl Position {
    /// The most effects that a record can have.
    pub const MAX_INDEX: u32 = (1 << INDEX_BITS) - 1;

    /// The place before all records of this timestamp.
    pub fn before(timestamp: u64) -> Position {
        Position { timestamp, lane: 0, index: 0 }
    }

    /// The place before all records of this millisecond.
    pub fn before_ms(ms: u64) -> Position {
        Position::before(hlc::from_ms(ms))
    }

    /// The place just before this effect.
    #[must_use]
    pub fn previous(self) -> Position {
        Position { index: self.index.saturating_sub(1), ..self }
    }

    /// The first effect of its record, by which records are compared. Index 0 stays.
    #[must_use]
    pub fn record(self) -> Position {
        Position { index: self.index.min(1), ..self }
    }

    /// The place just after the last effect of its record. Index 0 stays.
    #[must_use]
    pub fn after_record(self) -> Position {
        Position { index: if self.index == 0 { 0 } else { Position::MAX_INDEX }, ..self }
    }

    /// An equivalent cursor that names a record, given the last effect up to this one. A server can
    /// check that its own history has that record, which it cannot do for a mere time.
    #[must_use]
    pub fn anchored_to(self, last: Position) -> Position {
        self.min(last.after_record())
    }

    /// Its milliseconds since 1970.
    pub fn ms(self) -> u64 {
        self.timestamp >> hlc::COUNTER_BITS
    }

    pub(crate) fn put(self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.timestamp.to_be_bytes());
        out.extend_from_slice(&self.lane.to_be_bytes());
        out.extend_from_slice(&self.index.to_be_bytes());
    }

    pub(crate) fn read<T: Trace>(r: &mut Reader<'_, T>) -> Result<Position> {
        let timestamp = r.counter(TIMESTAMP)?;
        Position { timestamp, lane: r.u16(LANE)?, index: r.u32(INDEX)? }.checked()
    }

    pub(super) fn checked(self) -> Result<Position> {
        let why = "its lane or index is out of range";
        let is_valid = self.lane < SLOTS && self.index <= Position::MAX_INDEX;
        is_valid.then_some(self).ok_or(DecodeError::Invalid { what: "journal position", why })
    }
}

/// A position as clients see it: `milliseconds-sequence`. The sequence has 63 bits: generation 8,
/// counter 16, lane 14 and index 25.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Id {
    /// Tells the journal from earlier ones; 0 stands for the current one.
    pub generation: u8,
    /// The place in it.
    pub position: Position,
}

impl Id {
    /// Stands for the oldest cursor that is valid.
    pub const OLDEST: Id =
        Id { generation: 0, position: Position { timestamp: 0, lane: 0, index: 0 } };

    /// The cursor before this millisecond, in the current generation.
    pub fn before_ms(ms: u64) -> Id {
        Id { generation: 0, position: Position::before_ms(ms) }
    }

    /// The ID with these two numbers; `None` if either is out of range.
    pub fn new(ms: u64, sequence: u64) -> Option<Id> {
        let position = Position {
            timestamp: ms.checked_mul(1 << hlc::COUNTER_BITS).filter(|it| hlc::era(*it) == 0)?
                | hlc::counter(sequence >> COUNTER_SHIFT),
            lane: ((sequence >> INDEX_BITS) % u64::from(SLOTS)).try_into().ok()?,
            index: (sequence & u64::from(Position::MAX_INDEX)).try_into().ok()?,
        };
        Some(Id { generation: (sequence >> GENERATION_SHIFT).try_into().ok()?, position })
    }

    /// The number after the hyphen.
    pub fn sequence(self) -> u64 {
        u64::from(self.generation) << GENERATION_SHIFT
            | hlc::counter(self.position.timestamp) << COUNTER_SHIFT
            | u64::from(self.position.lane) << INDEX_BITS
            | u64::from(self.position.index)
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.position.ms(), self.sequence())
    }
}

impl FromStr for Id {
    type Err = DecodeError;

    fn from_str(text: &str) -> Result<Id> {
        let (ms, sequence) = text.split_once('-').unwrap_or((text, "0"));
        let numbers = ms.parse().ok().zip(sequence.parse().ok());
        numbers.and_then(|(ms, sequence)| Id::new(ms, sequence)).ok_or(DecodeError::Invalid {
            what: "change ID",
            why: "expected the ID of an entry, or milliseconds since 1970",
        })
    }
}
