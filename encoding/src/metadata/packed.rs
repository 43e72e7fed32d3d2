//! A small hash, set, sorted set or list whose elements are in its record, after the usual header.
//!
//! ```text
//! hash  length 2 · field … · length 2 · value …     in the byte order of the fields
//! set   length 2 · member …                         in the byte order of the members
//! zset  length 2 · member … · score 8               in the byte order of the members
//! list  length 2 · element …                        from head to tail
//! ```
//!
//! There are `size` elements. Each stands for the row that family `subkey` would have, and readers
//! get it as that row's subkey and value. A packed collection owns no rows.

mod edit;
mod scan;

use bytes::Bytes;

pub use self::scan::PackedScan;
use super::{Header, KeyType, PACKED};
use crate::error::DecodeError;
use crate::layout::{Field, Reader, Result, Trace};
use crate::{double, key};

/// Bytes of a length.
const LENGTH_BYTES: usize = 2;
/// In place of a length: a position of a list that is being edited has no element.
const HOLE: u16 = u16::MAX;
/// Bytes of a score.
const SCORE_BYTES: usize = 8;

const ELEMENTS: &Field = &Field::new(
    "elements",
    "packed into the record; by default they move to subkey rows beyond 64 elements or 1,024 bytes",
);
const ELEMENT: &Field = &Field::new("element", "stands for one row of column family subkey");
const LENGTH: &Field = &Field::new("length", "bytes of what follows");
const FIELD: &Field = &Field::new("field", "fields are sorted by their bytes, as their rows are");
const VALUE: &Field = &Field::new("value", "the value of the field");
const MEMBER: &Field =
    &Field::new("member", "members are sorted by their bytes, as their rows are");
const ITEM: &Field = &Field::new("value", "its position follows from the head and its place here");

const UNSORTED: DecodeError =
    DecodeError::Invalid { what: "elements", why: "they must be distinct and in byte order" };
const TOO_LONG: DecodeError =
    DecodeError::Invalid { what: "elements", why: "they must take less than 32 KiB" };
const EMPTY: DecodeError =
    DecodeError::Invalid { what: "size", why: "a packed collection must have an element" };

/// How large a collection may grow before it moves to subkey rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PackLimit(u16);

impl PackLimit {
    /// Nothing is packed.
    pub const ROWS_ONLY: PackLimit = PackLimit(0);
    /// 1,024 bytes and 64 elements.
    pub const DEFAULT: PackLimit = PackLimit(1024);
    /// The largest limit, in bytes. Every change of an element rewrites them all.
    pub const MAX_BYTES: u16 = 4096;

    /// Each element takes this many bytes of the limit, at least.
    const ELEMENT_BYTES: usize = 16;

    /// A limit of this many bytes, or of [`PackLimit::MAX_BYTES`] if they are more.
    pub fn new(bytes: u64) -> PackLimit {
        PackLimit(u16::try_from(bytes).unwrap_or(u16::MAX).min(Self::MAX_BYTES))
    }

    /// The most bytes of packed elements.
    pub fn bytes(self) -> u16 {
        self.0
    }

    /// The most elements.
    pub fn elements(self) -> usize {
        usize::from(self.0) / Self::ELEMENT_BYTES
    }

    /// Whether this many elements, which take this many bytes, stay packed.
    #[inline]
    pub fn admits(self, elements: usize, bytes: usize) -> bool {
        elements <= self.elements() && bytes <= usize::from(self.0)
    }
}

/// A collection with its elements. `V` owns or borrows their bytes, which are well-formed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Packed<V = Bytes> {
    header: Header,
    bytes: V,
}

impl Packed {
    /// Whether small collections of this type are packed.
    #[inline]
    pub fn holds(kind: KeyType) -> bool {
        matches!(kind, KeyType::Hash | KeyType::Set | KeyType::Zset | KeyType::List)
    }
}

impl Packed<&[u8]> {
    /// The same, with the elements copied.
    #[inline]
    pub fn into_owned(self) -> Packed {
        Packed { header: self.header, bytes: Bytes::copy_from_slice(self.bytes) }
    }
}

impl<V: AsRef<[u8]>> Packed<V> {
    /// Type, expiry, version and size.
    #[inline]
    pub fn header(&self) -> &Header {
        &self.header
    }

    /// The same elements with another expiry and version.
    #[must_use]
    pub fn with(self, expire_ms: u64, version: u64) -> Self {
        Packed { header: self.header.with_expiry(expire_ms).with_version(version), ..self }
    }

    /// The bytes that the elements take in the record.
    #[inline]
    pub fn packed_len(&self) -> usize {
        self.bytes.as_ref().len()
    }

    /// The elements, in the order of their subkeys.
    #[inline]
    pub fn elements(&self) -> impl Iterator<Item = Element<'_>> {
        let (is_list, head) = (self.header.kind == KeyType::List, self.header.positions().start);
        self.slots().zip(0..).filter(|(slot, _)| !slot.is_hole).map(move |(slot, index)| {
            let position = || Subkey::Position(key::list_subkey(head + index));
            let subkey = if is_list { position() } else { Subkey::Name(slot.name) };
            Element { subkey, value: slot.value }
        })
    }

    /// The value of a subkey.
    #[inline]
    pub fn get(&self, subkey: &[u8]) -> Option<&[u8]> {
        self.find(subkey).filter(|slot| !slot.is_hole).map(|slot| slot.value)
    }

    #[inline]
    fn find(&self, subkey: &[u8]) -> Option<Slot<'_>> {
        if self.header.kind == KeyType::List {
            let index = key::list_position(subkey)?.checked_sub(self.header.positions().start)?;
            return self.slots().nth(usize::try_from(index).ok()?);
        }
        // Names often differ only at their end, and one byte is cheaper to compare than all.
        self.slots().find(|slot| slot.name.last() == subkey.last() && slot.name == subkey)
    }

    #[inline]
    fn slots(&self) -> impl Iterator<Item = Slot<'_>> {
        let (kind, all) = (self.header.kind, self.bytes.as_ref());
        let mut rest = all;
        std::iter::from_fn(move || {
            let (start, after_hole) =
                (all.len() - rest.len(), rest.strip_prefix(&HOLE.to_be_bytes()));
            let (name, value) = match kind {
                KeyType::Hash => (take_sized(&mut rest)?, take_sized(&mut rest)?),
                KeyType::Zset => (take_sized(&mut rest)?, rest.split_off(..SCORE_BYTES)?),
                KeyType::List if let Some(after) = after_hole => {
                    rest = after;
                    (&[][..], &[][..])
                }
                KeyType::List => (&[][..], take_sized(&mut rest)?),
                _ => (take_sized(&mut rest)?, &[][..]),
            };
            let (end, is_hole) = (all.len() - rest.len(), after_hole.is_some());
            Some(Slot { start, end, name, value, is_hole })
        })
    }

    /// The record of family `metadata`.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = self.header.encode_with(PACKED, self.packed_len());
        out.extend_from_slice(self.bytes.as_ref());
        out
    }
}

/// The bytes of one element. The name follows the first length, and the value ends the slot.
#[derive(Clone, Copy)]
struct Slot<'a> {
    start: usize,
    end: usize,
    name: &'a [u8],
    value: &'a [u8],
    is_hole: bool,
}

/// One element of a [`Packed`] collection, as its row in family `subkey` would be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Element<'a> {
    subkey: Subkey<'a>,
    value: &'a [u8],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Subkey<'a> {
    Name(&'a [u8]),
    Position([u8; 8]),
}

impl<'a> Element<'a> {
    /// The field or member; of a list, the position.
    #[inline]
    pub fn subkey(&self) -> &[u8] {
        match &self.subkey {
            Subkey::Name(name) => name,
            Subkey::Position(position) => position,
        }
    }

    /// The field's value, the member's score or the list's element; empty for a set.
    #[inline]
    pub fn value(&self) -> &'a [u8] {
        self.value
    }
}

#[inline]
fn take_sized<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (length, after) = rest.split_first_chunk()?;
    let (bytes, after) = after.split_at_checked(u16::from_be_bytes(*length).into())?;
    *rest = after;
    Some(bytes)
}

/// Reads the elements that follow a header.
pub(super) fn read<'a, T: Trace>(
    r: &mut Reader<'a, T>,
    header: Header,
) -> Result<Packed<&'a [u8]>> {
    if header.size == 0 {
        return Err(EMPTY);
    }
    let all = r.peek();
    // So no length is that of a hole, and every offset fits 16 bits.
    if all.len() >= 32 << 10 {
        return Err(TOO_LONG);
    }
    r.group(ELEMENTS, |r| {
        let mut last = None;
        // Each element takes bytes, so a wrong size ends with the record.
        for _ in 0..header.size {
            let name = r.group(ELEMENT, |r| read_element(r, header.kind))?;
            if name.is_some() && std::mem::replace(&mut last, name) >= name {
                return Err(UNSORTED);
            }
        }
        Ok(())
    })?;
    let bytes = all.get(..all.len() - r.left()).unwrap_or(all);
    Ok(Packed { header, bytes })
}

/// Reads one element, and returns its field or member.
#[inline]
fn read_element<'a, T: Trace>(r: &mut Reader<'a, T>, kind: KeyType) -> Result<Option<&'a [u8]>> {
    let mut sized = |field| r.u16(LENGTH).and_then(|length| r.bytes(field, length.into()));
    let name = match kind {
        KeyType::List => return sized(ITEM).map(|_| None),
        KeyType::Hash => sized(FIELD).and_then(|field| sized(VALUE).map(|_| field))?,
        _ => sized(MEMBER)?,
    };
    if kind == KeyType::Zset {
        double::read_value(r)?;
    }
    Ok(Some(name))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::explain;
    use crate::family::Family;
    use crate::metadata::{KeyRecord, LIST_MIDDLE};

    fn pack(header: Header, rows: &[(&[u8], &[u8])]) -> Result<Vec<u8>> {
        let (mut packed, limit) =
            (Packed::empty(header.kind, header.version), PackLimit::new(4096));
        // In any order.
        assert!(rows.iter().rev().all(|(subkey, value)| packed.try_put(subkey, value, limit)));
        packed.encode_as(&header)
    }

    fn two(kind: KeyType) -> Header {
        Header::new(kind, 7).with_size(2)
    }

    #[test]
    fn each_type_has_these_bytes() {
        let head = |flags: u8| [&[flags][..], &[0; 15], &[7], &[0; 7], &[2]].concat();
        let hash = pack(two(KeyType::Hash), &[(b"a", b"xy"), (b"b", b"")]).unwrap();
        assert_eq!(hash, [&head(0x92), &b"\0\x01a\0\x02xy\0\x01b\0\0"[..]].concat());
        let set = pack(two(KeyType::Set), &[(b"", b""), (b"m", b"")]).unwrap();
        assert_eq!(set, [&head(0x94), &b"\0\0\0\x01m"[..]].concat());
        let (one, half) = (double::encode_value(1.0), double::encode_value(0.5));
        let zset = pack(two(KeyType::Zset), &[(b"a", &one), (b"b", &half)]).unwrap();
        let members = b"\0\x01a\x3f\xf0\0\0\0\0\0\0\0\x01b\x3f\xe0\0\0\0\0\0\0";
        assert_eq!(zset, [&head(0x95), &members[..]].concat());
        let mut header = two(KeyType::List);
        header.set_positions(LIST_MIDDLE..LIST_MIDDLE + 2);
        let [first, second, tail] = [0, 1, 2].map(|it| key::list_subkey(LIST_MIDDLE + it));
        let list = pack(header, &[(&first, b"z"), (&second, b"y")]).unwrap();
        assert_eq!(list, [&head(0x93), &first[..], &tail, b"\0\x01z\0\x01y"].concat());
        let KeyRecord::Packed(list) = KeyRecord::decode(&list).unwrap() else { panic!() };
        assert_eq!((list.get(&second), list.get(&tail)), (Some(&b"y"[..]), None));
        assert!(pack(header, &[(&first, b"z"), (&tail, b"y")]).is_err(), "a hole");
    }

    #[test]
    fn what_no_encoder_writes_is_refused() {
        let good = pack(two(KeyType::Set), &[(b"a", b""), (b"b", b"")]).unwrap();
        let changed = |at: usize, byte| {
            let mut bytes = good.clone();
            bytes[at] = byte;
            KeyRecord::decode(&bytes).map(drop).unwrap_err().to_string()
        };
        assert_eq!(changed(30, b'a'), UNSORTED.to_string());
        assert_eq!(changed(24, 0), EMPTY.to_string());
        // Too few and too many elements, a huge size, and flags of other layouts and types.
        for (at, byte) in [(24, 1), (24, 3), (17, 0xff), (0, 0xb4), (0, 0x91), (0, 0x98)] {
            changed(at, byte);
        }
        assert!(pack(two(KeyType::Set), &[(b"a", b"")]).is_err());
    }

    proptest! {
        #[test]
        fn a_hash_comes_back_and_no_damage_is_misread(
            fields in prop::collection::btree_map(any::<Vec<u8>>(), any::<Vec<u8>>(), 1..9),
            (at, byte) in any::<(prop::sample::Index, u8)>(),
        ) {
            let header = Header::new(KeyType::Hash, 1).with_size(fields.len() as u64);
            let rows: Vec<_> = fields.iter().map(|(field, it)| (&field[..], &it[..])).collect();
            let mut bytes = pack(header, &rows).unwrap();
            let KeyRecord::Packed(hash) = KeyRecord::decode(&bytes).unwrap() else { panic!() };
            let read = hash.elements().map(|it| (it.subkey().to_vec(), it.value().to_vec()));
            prop_assert_eq!(&read.collect::<BTreeMap<_, _>>(), &fields);
            prop_assert!(explain::value(Family::Metadata, b"", &bytes).is_clean());
            *at.get_mut(&mut bytes) = byte;
            if let Ok(KeyRecord::Packed(other)) = KeyRecord::decode(&bytes) {
                prop_assert_eq!(other.elements().count() as u64, other.header().size);
                prop_assert_eq!(other.encode(), bytes.clone());
            }
        }
    }
}
