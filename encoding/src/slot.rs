//! Hash slots: which of the 16384 parts of the key space a key belongs to.
//!
//! `slot = CRC16(tag) mod 16384`, where `tag` is the part between the first `{` and the next `}` if
//! there is one and it is not empty, and the whole key otherwise. So `user:{42}:name` and
//! `user:{42}:cart` share a slot and may be used together in one command. The CRC is CRC-16/XMODEM
//! (polynomial 0x1021, start 0), the one of Redis Cluster; clients compute it too, which is why it
//! can never change.
//!
//! Types: [`SlotRange`], the half-open range that a Region owns.

use std::fmt;

/// Number of slots; slots are `0..SLOTS`.
pub const SLOTS: u16 = 16384;

/// The part of a key that is hashed.
///
/// ```
/// use neokv_encoding::slot::hash_tag;
/// assert_eq!(hash_tag(b"user:{42}:name"), b"42");
/// assert_eq!(hash_tag(b"no{}tag"), b"no{}tag");
/// ```
pub fn hash_tag(key: &[u8]) -> &[u8] {
    let tag = memchr::memchr(b'{', key).and_then(|open| {
        let after = key.get(open + 1..)?;
        let close = after.iter().position(|&byte| byte == b'}')?;
        after.get(..close)
    });
    tag.filter(|tag| !tag.is_empty()).unwrap_or(key)
}

/// The slot of a key.
pub fn slot_of(key: &[u8]) -> u16 {
    crc16(hash_tag(key)) % SLOTS
}

/// `CRC_TABLES[n][byte]` is the CRC of that byte followed by `n` zero bytes.
#[expect(clippy::indexing_slicing, reason = "evaluated by the compiler")]
static CRC_TABLES: [[u16; 256]; 4] = {
    let mut tables = [[0; 256]; 4];
    let mut byte = 0u16;
    while byte < 256 {
        let (mut crc, mut bit) = (byte << 8, 0);
        while bit < 32 {
            crc = (crc << 1) ^ if crc >> 15 == 1 { 0x1021 } else { 0 };
            tables[bit / 8][byte as usize] = crc;
            bit += 1;
        }
        byte += 1;
    }
    tables
};

/// CRC-16/XMODEM, four bytes at a time. The crates for it take one byte at a time, or sixteen,
/// which is more than many keys have.
#[expect(clippy::indexing_slicing, reason = "a table has an entry for every byte")]
fn crc16(bytes: &[u8]) -> u16 {
    let term = |zeros: usize, byte: u8| CRC_TABLES[zeros][usize::from(byte)];
    let (quads, rest) = bytes.as_chunks();
    let crc = quads.iter().fold(0u16, |crc, [a, b, c, d]| {
        let [high, low] = crc.to_be_bytes();
        term(3, a ^ high) ^ term(2, b ^ low) ^ term(1, *c) ^ term(0, *d)
    });
    rest.iter().fold(crc, |crc, byte| (crc << 8) ^ term(0, byte ^ crc.to_be_bytes()[0]))
}

/// Slots `start` (included) to `end` (excluded, at most [`SLOTS`]).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SlotRange {
    /// First slot.
    pub start: u16,
    /// One past the last slot.
    pub end: u16,
}

impl SlotRange {
    /// Every slot.
    pub const ALL: SlotRange = SlotRange { start: 0, end: SLOTS };

    /// The range, or `None` if it ends before it starts or after the last slot.
    pub fn new(start: u16, end: u16) -> Option<SlotRange> {
        (start <= end && end <= SLOTS).then_some(SlotRange { start, end })
    }

    /// Whether `slot` is inside.
    pub fn contains(&self, slot: u16) -> bool {
        self.start <= slot && slot < self.end
    }

    /// Number of slots.
    pub fn len(&self) -> u16 {
        self.end.saturating_sub(self.start)
    }

    /// Whether no slot is inside.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether both ranges share a slot.
    pub fn overlaps(&self, other: &SlotRange) -> bool {
        self.start.max(other.start) < self.end.min(other.end)
    }
}

/// First and last slot as `CLUSTER SLOTS` and people write them: `0-16383`; `none` if empty.
impl fmt::Display for SlotRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.len() {
            0 => write!(f, "none"),
            1 => write!(f, "{}", self.start),
            _ => write!(f, "{}-{}", self.start, self.end - 1),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crc_is_xmodem() {
        assert_eq!(super::crc16(b"123456789"), 0x31C3);
        assert_eq!(slot_of(b"123456789"), 0x31C3 % SLOTS);
    }

    #[test]
    fn known_slots() {
        // As `CLUSTER KEYSLOT` of Redis answers them.
        for (key, slot) in
            [("foo", 12182), ("bar", 5061), ("", 0), ("somekey", 11058), ("foo{hash_tag}", 2515)]
        {
            assert_eq!(slot_of(key.as_bytes()), slot, "{key}");
        }
    }

    #[test]
    fn tags() {
        for (key, tag) in [
            ("{user1000}.following", "user1000"),
            ("foo{}{bar}", "foo{}{bar}"),
            ("foo{{bar}}zap", "{bar"),
            ("foo{bar}{zap}", "bar"),
            ("open{only", "open{only"),
            ("close}only", "close}only"),
            ("}{a}", "a"),
            ("{", "{"),
            ("", ""),
        ] {
            assert_eq!(hash_tag(key.as_bytes()), tag.as_bytes(), "{key}");
        }
    }

    #[test]
    fn every_short_key_has_the_slot_of_its_tag() {
        for number in 0..5usize.pow(7) {
            let digits =
                std::iter::successors(Some(number), |it| it.checked_sub(5).map(|it| it / 5));
            let key: Vec<u8> = digits.map(|it| b"{}a\0\xff"[it % 5]).collect();
            let rest = key.splitn(2, |byte| *byte == b'{').nth(1).unwrap_or_default();
            let tag = match rest.split(|byte| *byte == b'}').collect::<Vec<_>>()[..] {
                [tag @ [_, ..], _, ..] => tag,
                _ => &key,
            };
            let slot = ::crc16::State::<::crc16::XMODEM>::calculate(tag) & 0x3fff;
            assert_eq!((hash_tag(&key), slot_of(&key)), (tag, slot), "{}", key.escape_ascii());
        }
    }

    #[test]
    fn ranges() {
        let low = SlotRange { start: 0, end: 10 };
        let high = SlotRange { start: 10, end: SLOTS };
        assert!(low.contains(0) && low.contains(9) && !low.contains(10));
        assert!(!low.overlaps(&high) && !high.overlaps(&low));
        assert!(low.overlaps(&SlotRange::ALL) && SlotRange::ALL.overlaps(&low));
        let empty = SlotRange { start: 5, end: 5 };
        assert!(empty.is_empty() && !empty.overlaps(&low) && !empty.contains(5));
        assert_eq!(
            [SlotRange::ALL, low, empty, SlotRange { start: 7, end: 8 }]
                .map(|range| range.to_string()),
            ["0-16383", "0-9", "none", "7"]
        );
        assert_eq!((SlotRange::ALL.len(), low.len()), (16384, 10));
        assert_eq!(SlotRange::new(0, SLOTS), Some(SlotRange::ALL));
        assert_eq!((SlotRange::new(2, 1), SlotRange::new(0, SLOTS + 1)), (None, None));
    }

    #[test]
    fn the_crc_is_that_of_another_implementation_at_every_length() {
        let bytes: Vec<u8> = (0..=255u8).map(|it| it.wrapping_mul(167)).collect();
        for (start, length) in (0..200).flat_map(|start| (0..40).map(move |it| (start, it))) {
            let part = &bytes[start..start + length];
            assert_eq!(super::crc16(part), ::crc16::State::<::crc16::XMODEM>::calculate(part));
        }
    }
}
