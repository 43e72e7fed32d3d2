//! The two kinds of rows: a Region's head, and the pieces of its records.

use std::cmp::Ordering;

use super::effect::EffectWriter;
use super::id::{Position, TIMESTAMP};
use crate::error::DecodeError;
use crate::layout::{self, Field, Reader, Result, Trace, evidence, show};
use crate::slot::{SLOTS, SlotRange};
use crate::{hlc, raft};

const HEADS: u16 = 0x4000;
const RECORDS: u16 = 0x8000;

/// The most bytes of effects in one row.
pub const PIECE_BYTES: usize = 64 << 10;

const PREFIX: &Field =
    &Field::new("journal prefix", "0x4000 plus a Region's first slot, or 0x8000 plus a lane").show(
        |prefix| {
            let kind = if prefix < RECORDS.into() { "head of slot" } else { "record of lane" };
            format!("{kind} {}", prefix % u64::from(SLOTS))
        },
    );
const KEY_TIMESTAMP: &Field =
    &Field::new(TIMESTAMP.name, TIMESTAMP.why).show(show::hlc).evidence(evidence::hlc);
const LAST: &Field = &Field::new("last index", "of the row's effects, so one seek finds a cursor");
const PIECE: &Field = &Field::new("piece", "numbers the rows of an effect above 64 KiB");
const OFFSET: &Field = &Field::new("offset", "bytes written to the lane before; gives its size");
const FIRST: &Field = &Field::new("first index", "counts the effects of one record from 1");
const GENERATION: &Field = &Field::new("generation", "cursors of another one are refused");
const IS_ON: &Field = &Field::new("on", "whether apply writes records").show(show::boolean);
const CLOCK: &Field =
    &Field::new("journal clock", "no later record has a smaller timestamp").show(show::hlc);
const HORIZON: &Field = &Field::new("horizon", "the last effect that was trimmed");
const NEWEST: &Field = &Field::new("newest", "the Region's lanes hold no later effect");

/// The first key of the heads of these slots, and the end of their range.
pub fn head_bounds(slots: SlotRange) -> (Vec<u8>, Vec<u8>) {
    bounds(HEADS, slots)
}

/// The first key of the records of these lanes, and the end of their range.
pub fn record_bounds(lanes: SlotRange) -> (Vec<u8>, Vec<u8>) {
    bounds(RECORDS, lanes)
}

fn bounds(base: u16, slots: SlotRange) -> (Vec<u8>, Vec<u8>) {
    [slots.start, slots.end].map(|slot| base.saturating_add(slot).to_be_bytes().to_vec()).into()
}

/// Whether a key of family `expire` is one of the journal.
pub fn is_row(key: &[u8]) -> bool {
    key.first_chunk().is_some_and(|it| (HEADS..RECORDS + SLOTS).contains(&u16::from_be_bytes(*it)))
}

/// The key of a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowKey {
    /// The [`Head`] of the Region that starts at this slot.
    Head(u16),
    /// A [`Piece`], by the position of its last effect and its number.
    Record(Position, u16),
}

impl RowKey {
    /// The key's bytes.
    pub fn encode(self) -> Vec<u8> {
        match self {
            RowKey::Head(slot) => Head::key(slot).to_vec(),
            RowKey::Record(last, piece) => [
                &(RECORDS + last.lane).to_be_bytes()[..],
                &last.timestamp.to_be_bytes(),
                &last.index.to_be_bytes(),
                &piece.to_be_bytes(),
            ]
            .concat(),
        }
    }

    /// The key in a lane that divides the rows up to a cursor from those with later effects.
    pub fn after(lane: u16, cursor: Position) -> Vec<u8> {
        let index = match lane.cmp(&cursor.lane) {
            Ordering::Less => u32::MAX,
            Ordering::Equal => cursor.index + 1,
            Ordering::Greater => 0,
        };
        RowKey::Record(Position { lane, index, ..cursor }, 0).encode()
    }

    /// Reads a key.
    ///
    /// # Errors
    /// Bytes that no encoder writes.
    pub fn decode(bytes: &[u8]) -> Result<RowKey> {
        layout::decode(bytes, "journal key", read_key)
    }
}

pub(crate) fn read_key<T: Trace>(r: &mut Reader<'_, T>) -> Result<RowKey> {
    match r.u16(PREFIX)? {
        prefix @ ..HEADS => Err(DecodeError::Unknown { what: PREFIX.name, value: prefix.into() }),
        prefix @ HEADS..RECORDS => Ok(RowKey::Head(prefix - HEADS)),
        prefix => {
            let timestamp = r.counter(KEY_TIMESTAMP)?;
            let last = Position { timestamp, lane: prefix - RECORDS, index: r.u32(LAST)? };
            Ok(RowKey::Record(last.checked()?, r.u16(PIECE)?))
        }
    }
}

/// The state of one Region's journal. A Region that has never had one has the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Head {
    /// From 1 to 255, and the same in all Regions while the feed is open.
    pub generation: u8,
    /// Whether apply writes records.
    pub is_on: bool,
    /// No later record of these slots has a smaller timestamp.
    pub clock: u64,
    /// The oldest cursor that has missed nothing: the last trimmed effect, or the journal's start.
    pub horizon: Position,
    /// The Region's lanes hold no later effect.
    pub newest: Position,
    /// The [`Piece::offset`] of the next row.
    pub offset: u64,
}

impl Head {
    /// The key of the head of the Region that starts at this slot.
    pub fn key(first_slot: u16) -> [u8; 2] {
        (HEADS + first_slot).to_be_bytes()
    }

    /// The row's value.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = raft::versioned(47);
        out.extend([self.generation, self.is_on.into()]);
        out.extend_from_slice(&self.clock.to_be_bytes());
        self.horizon.put(&mut out);
        self.newest.put(&mut out);
        out.extend_from_slice(&self.offset.to_be_bytes());
        out
    }

    /// Reads the row's value.
    ///
    /// # Errors
    /// Bytes that no encoder writes.
    pub fn decode(bytes: &[u8]) -> Result<Head> {
        layout::decode(bytes, "journal head", read_head)
    }

    /// Moves the clock to a random counter for the next record, from format level 7 on. Two copies
    /// of a server that write in the same millisecond then give their records different IDs.
    pub fn scatter(&mut self, now_ms: u64, seed: u64) {
        let now = hlc::from_ms(now_ms);
        // The steps leave room for about 100 records before the clock runs ahead of the time.
        self.clock = if self.clock <= now { now + seed % 32_768 } else { self.clock + seed % 1024 };
    }

    /// Makes the record of an entry of this millisecond, and hands its rows to `put`.
    ///
    /// # Panics
    /// There are more effects than an ID can number.
    pub fn append(
        &mut self,
        (lane, now_ms): (u16, u64),
        effects: &EffectWriter,
        mut put: impl FnMut(Vec<u8>, Vec<u8>),
    ) {
        assert!(effects.count() <= Position::MAX_INDEX as usize, "too many effects in one entry");
        let timestamp = self.clock.max(hlc::from_ms(now_ms));
        let mut last = Position { timestamp, lane, index: 0 };
        for (count, run) in effects.runs(PIECE_BYTES) {
            let first = last.index + 1;
            last.index += count;
            for (number, bytes) in (0..=u16::MAX).zip(run.chunks(PIECE_BYTES)) {
                let piece = Piece { offset: self.offset, first, bytes };
                self.offset = piece.end();
                put(RowKey::Record(last, number).encode(), piece.encode());
            }
        }
        self.clock = timestamp + 1;
        self.newest = last;
    }
}

pub(crate) fn read_head<T: Trace>(r: &mut Reader<'_, T>) -> Result<Head> {
    raft::read_version(r)?;
    Ok(Head {
        generation: r.u8(GENERATION)?,
        is_on: r.tag(IS_ON, |flag| (flag <= 1).then_some(flag == 1))?,
        clock: r.counter(CLOCK)?,
        horizon: r.group(HORIZON, Position::read)?,
        newest: r.group(NEWEST, Position::read)?,
        offset: r.counter(OFFSET)?,
    })
}

/// The value of a record's row: whole effects, or a part of a single long one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Piece<'a> {
    /// Bytes of the rows that were written to its lane before it.
    pub offset: u64,
    /// The index of its first effect.
    pub first: u32,
    /// At most [`PIECE_BYTES`].
    pub bytes: &'a [u8],
}

impl<'a> Piece<'a> {
    /// Bytes of a row's key and value besides its effects.
    const OVERHEAD: u64 = 28;

    /// The offset of the next row of its lane.
    pub fn end(&self) -> u64 {
        self.offset + Piece::OVERHEAD + self.bytes.len() as u64
    }

    /// The row's value.
    pub fn encode(&self) -> Vec<u8> {
        [&self.offset.to_be_bytes()[..], &self.first.to_be_bytes(), self.bytes].concat()
    }

    /// Reads the row's value, without checking its effects.
    ///
    /// # Errors
    /// Bytes that no encoder writes.
    pub fn decode(bytes: &'a [u8]) -> Result<Piece<'a>> {
        read_piece(&mut Reader::new(bytes, layout::Off))
    }
}

/// Leaves the reader before the effects.
pub(crate) fn read_piece<'a, T: Trace>(r: &mut Reader<'a, T>) -> Result<Piece<'a>> {
    Ok(Piece { offset: r.counter(OFFSET)?, first: r.u32(FIRST)?, bytes: r.peek() })
}
