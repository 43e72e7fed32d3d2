//! Building a listpack, the only encoding that stream entries have.

use super::put_length;
use crate::error::{Error, Result};

/// The total length, the count and the end marker.
const FRAME_BYTES: usize = 7;

/// A run of items.
#[derive(Default)]
pub(super) struct Listpack {
    bytes: Vec<u8>,
    count: u16,
}

impl Listpack {
    pub fn integer(&mut self, number: i64) {
        match (u8::try_from(number), i16::try_from(number), i32::try_from(number)) {
            (Ok(small @ 0..0x80), ..) => self.item(&[small], &[]),
            (_, Ok(number), _) => self.item(&[0xf1], &number.to_le_bytes()),
            (.., Ok(number)) => self.item(&[0xf3], &number.to_le_bytes()),
            _ => self.item(&[0xf4], &number.to_le_bytes()),
        }
    }

    pub fn count(&mut self, count: usize) {
        self.integer(i64::try_from(count).unwrap_or(i64::MAX));
    }

    pub fn string(&mut self, string: &[u8]) {
        // A longer string also makes the listpack too long, which `put` refuses.
        match u32::try_from(string.len()).unwrap_or(u32::MAX).to_le_bytes() {
            [length @ 0..0x40, 0, 0, 0] => self.item(&[0x80 | length], string),
            [low, high @ 0..0x10, 0, 0] => self.item(&[0xe0 | high, low], string),
            [a, b, c, d] => self.item(&[0xf0, a, b, c, d], string),
        }
    }

    fn item(&mut self, encoding: &[u8], data: &[u8]) {
        self.bytes.extend_from_slice(encoding);
        self.bytes.extend_from_slice(data);
        let length = encoding.len().saturating_add(data.len());
        // Seven bits per byte, the highest first. All bytes but the first have their top bit set.
        // The shortest form is that of Redis 8.8; see `needs_redis_8_8`.
        let shifts = [28, 21, 14, 7, 0].into_iter().skip_while(|shift| length >> shift == 0);
        self.bytes.extend(shifts.enumerate().map(|(at, shift)| {
            let [low, ..] = (length >> shift).to_le_bytes();
            if at == 0 { low & 0x7f } else { low | 0x80 }
        }));
        // The greatest count means that a reader has to count.
        self.count = self.count.saturating_add(1);
    }

    /// Writes these items and then those of `rest` as one listpack, inside a string.
    pub fn put(&self, rest: &Listpack, out: &mut Vec<u8>) -> Result<()> {
        let total = self.bytes.len().saturating_add(rest.bytes.len()).saturating_add(FRAME_BYTES);
        let total = u32::try_from(total).map_err(|_| Error::TooLarge(u32::MAX as usize))?;
        put_length(total.into(), out);
        out.extend_from_slice(&total.to_le_bytes());
        out.extend_from_slice(&self.count.saturating_add(rest.count).to_le_bytes());
        out.extend_from_slice(&self.bytes);
        out.extend_from_slice(&rest.bytes);
        out.push(0xff);
        Ok(())
    }
}
