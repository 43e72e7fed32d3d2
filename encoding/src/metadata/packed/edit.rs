//! Changing packed elements in place.
//!
//! A command changes a list position by position, in any order. So a list may have holes between
//! its first and last element until it is encoded.

use std::ops::Range;

use super::{HOLE, LENGTH_BYTES, PackLimit, Packed};
use crate::error::DecodeError;
use crate::layout::Result;
use crate::metadata::{Header, KeyType, PACKED};
use crate::{double, key};

const MISFIT: DecodeError =
    DecodeError::Invalid { what: "collection", why: "its elements do not match its header" };

/// A copy has room for this many more bytes.
const SPARE_BYTES: usize = 192;

impl Packed {
    /// The same in a buffer that can be edited.
    #[inline]
    pub fn into_editable(self) -> Packed<Vec<u8>> {
        Packed { header: self.header, bytes: self.bytes.into() }
    }
}

impl Packed<Vec<u8>> {
    /// A collection that has no elements yet.
    #[inline]
    pub fn empty(kind: KeyType, version: u64) -> Self {
        Packed { header: Header::new(kind, version), bytes: Vec::new() }
    }

    /// A copy with room to grow.
    #[must_use]
    pub fn copy_for_edit(&self) -> Self {
        let mut bytes = Vec::with_capacity(self.bytes.len() + SPARE_BYTES);
        bytes.extend_from_slice(&self.bytes);
        Packed { header: self.header, bytes }
    }

    /// Adds or replaces an element. Returns false, and changes nothing, if it does not fit.
    pub fn try_put(&mut self, subkey: &[u8], value: &[u8], limit: PackLimit) -> bool {
        let (parts, score): (&[&[u8]], &[u8]) = match self.header.kind {
            KeyType::Hash => (&[subkey, value], &[]),
            KeyType::Set if value.is_empty() => (&[subkey], &[]),
            KeyType::Zset if double::decode_value(value).is_ok() => (&[subkey], value),
            KeyType::List => (&[value], &[]),
            _ => return false,
        };
        let length = parts.iter().map(|it| LENGTH_BYTES + it.len()).sum::<usize>() + score.len();
        let Some(place) = self.place_for(subkey) else { return false };
        let holes = (place.holes_before + place.holes_after) * LENGTH_BYTES;
        let bytes = self.bytes.len() - place.replaced.len() + length + holes;
        if !usize::try_from(place.header.size).is_ok_and(|count| limit.admits(count, bytes)) {
            return false;
        }
        // The element is appended, and then rotated into its place.
        let (at, end) = (place.replaced.start, self.bytes.len() - place.replaced.len());
        self.bytes.drain(place.replaced);
        self.append_holes(place.holes_before);
        for part in parts {
            let Ok(length) = u16::try_from(part.len()) else { unreachable!("the limit is lower") };
            self.bytes.extend_from_slice(&length.to_be_bytes());
            self.bytes.extend_from_slice(part);
        }
        self.bytes.extend_from_slice(score);
        self.append_holes(place.holes_after);
        self.bytes.split_at_mut(at).1.rotate_left(end - at);
        self.header = place.header;
        true
    }

    /// Removes an element, if it is there.
    pub fn remove(&mut self, subkey: &[u8]) {
        let Some(gone) = self.find(subkey).map(|slot| slot.start..slot.end) else { return };
        if self.header.kind != KeyType::List {
            self.bytes.drain(gone);
            self.header.size -= 1;
            return;
        }
        // What is left lies between the first and the last of the other elements.
        let is_outermost = gone.start == 0 || gone.end == self.bytes.len();
        self.bytes.splice(gone, HOLE.to_be_bytes());
        if is_outermost {
            self.trim_holes();
        }
    }

    /// The record of these elements under the header that their command has left.
    ///
    /// # Errors
    /// They are not the elements of that header.
    pub fn encode_as(&self, header: &Header) -> Result<Vec<u8>> {
        let shape = |it: &Header| (it.kind, it.size, it.positions(), it.has_side_rows());
        let has_hole = header.kind == KeyType::List && self.slots().any(|slot| slot.is_hole);
        if header.size == 0 || shape(header) != shape(&self.header) || has_hole {
            return Err(MISFIT);
        }
        let mut out = header.encode_with(PACKED, self.bytes.len());
        out.extend_from_slice(&self.bytes);
        Ok(out)
    }

    /// Where the element of a subkey goes. `None` if a list has no such position.
    fn place_for(&self, subkey: &[u8]) -> Option<Place> {
        let (mut header, end) = (self.header, self.bytes.len());
        let place = |replaced, header| Place { replaced, holes_before: 0, holes_after: 0, header };
        if let Some(old) = self.find(subkey) {
            return Some(place(old.start..old.end, header));
        } else if header.kind != KeyType::List {
            let at = self.slots().find(|slot| slot.name > subkey).map_or(end, |slot| slot.start);
            return Some(place(at..at, header.with_size(header.size + 1)));
        }
        let position = key::list_position(subkey)?;
        let old = if header.size == 0 { position..position } else { header.positions() };
        header.set_positions(old.start.min(position)..old.end.max(position.checked_add(1)?));
        let holes = u16::try_from(header.size - self.header.size - 1).ok()?.into();
        Some(match position < old.start {
            true => Place { holes_after: holes, ..place(0..0, header) },
            false => Place { holes_before: holes, ..place(end..end, header) },
        })
    }

    fn append_holes(&mut self, count: usize) {
        (0..count).for_each(|_| self.bytes.extend_from_slice(&HOLE.to_be_bytes()));
    }

    /// Removes the holes at both ends of a list.
    fn trim_holes(&mut self) {
        let mut filled = self.slots().zip(self.header.positions()).filter(|it| !it.0.is_hole);
        let first = filled.next();
        let (bytes, positions) = match first.zip(filled.last().or(first)) {
            Some(((first, head), (last, tail))) => (first.start..last.end, head..tail + 1),
            None => (0..0, 0..0),
        };
        self.bytes.truncate(bytes.end);
        self.bytes.drain(..bytes.start);
        self.header.set_positions(positions);
    }
}

/// Where an element goes.
struct Place {
    /// The bytes that it replaces, or an empty range at its offset.
    replaced: Range<usize>,
    /// The positions between it and the rest of its list.
    holes_before: usize,
    holes_after: usize,
    /// The header afterwards.
    header: Header,
}
