//! One value, from elements to its plainest encoding. Redis converts it as it loads.

mod listpack;
mod stream;

use self::stream::StreamEncoder;
use crate::error::{Error, Result};
use crate::format::{module, types};
use crate::value::{Element, ValueType};

const UNEXPECTED_EXPIRY: Error = Error::Invalid("the value has no room for field expiry");

/// Redis stores a field's expiry relative to a base, plus 1. With this base, that is the time.
const REDIS_BASE_MS: u64 = 1;
/// The latest expiry of a field that Redis loads.
const REDIS_MAX_MS: u64 = (1 << 48) - 1;

/// Encodes the elements of one value. They follow a count, which [`Encoder::put_count`] writes.
pub(crate) struct Encoder {
    pub kind: ValueType,
    /// The sum of [`Element::size`] so far.
    pub size: u64,
    pub stream: StreamEncoder,
    /// Whether each field of a hash is followed by its expiry, as in Valkey 9.
    pub has_field_expiry: bool,
    /// Whether the expiry precedes its field instead, as in Redis 7.4.
    pub is_for_redis: bool,
}

impl Encoder {
    pub fn new(kind: ValueType) -> Encoder {
        let stream = StreamEncoder::default();
        Encoder { kind, size: 0, stream, has_field_expiry: false, is_for_redis: false }
    }

    pub fn with_field_expiry(kind: ValueType) -> Result<Encoder> {
        if kind != ValueType::Hash {
            return Err(UNEXPECTED_EXPIRY);
        }
        Ok(Encoder { has_field_expiry: true, ..Encoder::new(kind) })
    }

    pub fn type_byte(&self) -> u8 {
        match self.kind {
            ValueType::String => types::STRING,
            ValueType::List => types::LIST,
            ValueType::Set => types::SET,
            ValueType::Zset => types::ZSET,
            ValueType::Hash if self.is_for_redis => types::HASH_EXPIRING,
            ValueType::Hash if self.has_field_expiry => types::HASH_EXPIRING_EARLY,
            ValueType::Hash => types::HASH,
            ValueType::Stream => types::STREAM_2,
            ValueType::Json | ValueType::Opaque(_) => types::MODULE,
        }
    }

    /// Writes the count that begins a value of this size and with this first element.
    pub fn put_count(&mut self, size: u64, first: Option<&Element<'_>>, out: &mut Vec<u8>) {
        if self.kind == ValueType::Json {
            put_length(module::JSON | 3, out);
            out.push(module::STRING);
        }
        if let ValueType::Opaque(id) = self.kind {
            put_length(id, out);
            out.push(module::UNSIGNED);
        }
        if self.is_for_redis {
            put_time(REDIS_BASE_MS, out);
        }
        let count =
            if self.kind == ValueType::Stream { self.stream.nodes(size, first) } else { size };
        put_length(count, out);
    }

    pub fn push(&mut self, element: Element<'_>, out: &mut Vec<u8>) -> Result<()> {
        self.push_with_expiry(element, None, out)
    }

    pub fn push_with_expiry(
        &mut self,
        element: Element<'_>,
        expire_ms: Option<u64>,
        out: &mut Vec<u8>,
    ) -> Result<()> {
        if self.is_for_redis {
            put_length(expire_ms.map_or(0, |ms| ms.clamp(REDIS_BASE_MS, REDIS_MAX_MS)), out);
        }
        match (self.kind, element) {
            (ValueType::String | ValueType::Json, Element::Bytes(bytes)) => {
                out.extend_from_slice(bytes)
            }
            (ValueType::List | ValueType::Set, Element::Member(member)) => put_string(member, out),
            (ValueType::Zset, Element::Scored(member, score)) if !score.is_nan() => {
                put_string(member, out);
                out.extend_from_slice(&score.to_le_bytes());
            }
            (ValueType::Hash, Element::Field(field, value)) => {
                put_string(field, out);
                put_string(value, out);
            }
            (ValueType::Opaque(_), Element::Field(subkey, value)) => {
                for string in [subkey, value] {
                    out.push(module::STRING);
                    put_string(string, out);
                }
            }
            (ValueType::Stream, Element::Entry(id, words)) => self.stream.entry(id, words, out)?,
            (ValueType::Stream, Element::Stream(info)) => self.stream.info(self.size, info, out)?,
            (ValueType::Stream, Element::Group(group)) => self.stream.group(group, out)?,
            _ => return Err(Error::Invalid("an element does not fit the type")),
        }
        match (self.has_field_expiry, expire_ms) {
            _ if self.is_for_redis => {}
            (true, Some(ms)) => put_time(ms, out),
            (true, None) => out.extend_from_slice(&(-1_i64).to_le_bytes()),
            (false, Some(_)) => return Err(UNEXPECTED_EXPIRY),
            (false, None) => {}
        }
        self.size = self.size.saturating_add(element.size());
        Ok(())
    }

    /// Ends the value, if it may end here.
    pub fn end(&self, out: &mut Vec<u8>) -> Result<()> {
        out.extend((self.type_byte() == types::MODULE).then_some(module::END));
        match self.kind {
            ValueType::Stream if !self.stream.is_complete() => {
                Err(Error::Invalid("a stream lacks its counters or a group"))
            }
            ValueType::String | ValueType::Stream => Ok(()),
            _ if self.size == 0 => Err(Error::Invalid("a collection is empty")),
            _ => Ok(()),
        }
    }
}

pub(crate) fn put_length(length: u64, out: &mut Vec<u8>) {
    let bytes = length.to_be_bytes();
    match bytes {
        [0, 0, 0, 0, 0, 0, 0, low @ 0..0x40] => out.push(low),
        [0, 0, 0, 0, 0, 0, high @ 0..0x40, low] => out.extend([0x40 | high, low]),
        [0, 0, 0, 0, low @ ..] => out.extend([0x80].into_iter().chain(low)),
        _ => out.extend([0x81].into_iter().chain(bytes)),
    }
}

pub(crate) fn put_string(string: &[u8], out: &mut Vec<u8>) {
    put_length(string.len() as u64, out);
    out.extend_from_slice(string);
}

/// Writes milliseconds since 1970, which the format stores with a sign.
pub(crate) fn put_time(ms: u64, out: &mut Vec<u8>) {
    out.extend_from_slice(&i64::try_from(ms).unwrap_or(i64::MAX).to_le_bytes());
}
