//! The calls or the answers of one frame, bounded in number while they are decoded.
//!
//! An empty call has two bytes on the wire and about a hundred in memory. So a bound on the bytes
//! of a frame is none on its memory, and to count after decoding is too late.

use bytes::{Buf, BufMut};
use prost::encoding::{DecodeContext, WireType, message, skip_field};
use prost::{DecodeError, Message};

/// Most items of a frame, whatever the settings of either end are.
const MOST: usize = 4096;

/// The number of the only field.
const FIELD: u32 = 1;

/// A protobuf message of one repeated field.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Items<T>(Vec<T>);

impl<T> Items<T> {
    pub(super) fn new(items: Vec<T>) -> Items<T> {
        Items(items)
    }

    /// The items; `None` if there were too many.
    pub(super) fn checked(self) -> Option<Vec<T>> {
        (self.0.len() <= MOST).then_some(self.0)
    }
}

impl<T: Message + Default> Message for Items<T> {
    fn encode_raw(&self, out: &mut impl BufMut) {
        message::encode_repeated(FIELD, &self.0, out);
    }

    fn merge_field(
        &mut self,
        field: u32,
        wire: WireType,
        from: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError> {
        // One too many is kept: it shows that there were more.
        if field == FIELD && self.0.len() <= MOST {
            message::merge_repeated(wire, &mut self.0, from, context)
        } else {
            skip_field(wire, field, from, context)
        }
    }

    fn encoded_len(&self) -> usize {
        message::encoded_len_repeated(FIELD, &self.0)
    }

    fn clear(&mut self) {
        self.0.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_million_empty_items_take_the_memory_of_a_full_frame() {
        let decode = |count| Items::<u64>::decode(&[0x0a, 0].repeat(count)[..]).unwrap();
        assert_eq!(decode(MOST).checked(), Some(vec![0; MOST]));
        let hostile = decode(1_000_000);
        assert_eq!(hostile.0.len(), MOST + 1);
        assert_eq!(hostile.checked(), None);
    }
}
