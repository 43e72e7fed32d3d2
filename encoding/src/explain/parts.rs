//! The rows of a collection or a blob, whose layout depends on its type.

use super::record::{Format, record};
use super::{Explained, PART, empty, key, unknown_key};
use crate::family::Family;
use crate::key::SubkeyRef;
use crate::layout::Field;
use crate::metadata::KeyType;
use crate::{bloom, chunk, double, stream};

const BLOOM_FILTER: Format =
    Format { name: "Bloom filter", why: "its settings, and how full it is" };
const BLOOM_BLOCK: Format = Format { name: "Bloom filter block", why: "a part of a sub-filter" };

/// Explains a value of family `subkey` where the type of what it is part of is known.
pub fn part_of(kind: KeyType, value: &[u8]) -> Explained {
    const FIELD_VALUE: &Field = &Field::new("field value", "the field name is stored in the key");
    const ELEMENT: &Field = &Field::new("element", "the list position is stored in the key");
    const CHUNK: &Field =
        &Field::new("chunk", "the chunk number is stored in the key; missing bytes read as zeros");
    const STREAM_ROW: &Field = &Field::new("stream row", "the tag in its subkey gives the format");
    let rest = |field: &'static Field| {
        record(&PART, value, |r| {
            r.rest(field);
            Ok(())
        })
        .0
    };
    match kind {
        KeyType::Hash => rest(FIELD_VALUE),
        KeyType::List => rest(ELEMENT),
        KeyType::Set => empty(value),
        KeyType::Stream => rest(STREAM_ROW),
        KeyType::Zset => record(&PART, value, double::read_value).0,
        // The two kinds of row differ in length.
        KeyType::Bloom if value.len() == bloom::BLOCK_BYTES => {
            record(&BLOOM_BLOCK, value, bloom::Block::read).0
        }
        KeyType::Bloom => record(&BLOOM_FILTER, value, bloom::Filter::read).0,
        KeyType::String | KeyType::Json => {
            let mut explained = rest(CHUNK);
            if let Err(error) = chunk::decode(&chunk::subkey(0), value) {
                explained.add_problem("chunk", error.to_string());
            }
            explained
        }
    }
}

/// Explains a key of family `subkey` that is known to belong to a stream.
pub fn stream_key(bytes: &[u8]) -> Explained {
    let mut explained = key(Family::Subkey, bytes);
    let Ok(part) = SubkeyRef::decode(bytes) else { return explained };
    match (stream::Subkey::decode(part.subkey), explained.root.children.last_mut()) {
        (Ok(subkey), Some(span)) => span.value = subkey.to_string(),
        (Ok(_), None) => {}
        (Err(error), _) => explained.add_problem("subkey", error.to_string()),
    }
    explained
}

/// Explains the value of a stream's row by its subkey.
pub fn stream_value(subkey: &[u8], value: &[u8]) -> Explained {
    let format = |name, why| Format { name, why };
    match stream::Subkey::decode(subkey) {
        Ok(stream::Subkey::Entry(_)) => {
            record(&format("stream entry", "fields and values"), value, stream::read_fields).0
        }
        Ok(stream::Subkey::Group(_)) => {
            record(&format("stream group", "a consumer group"), value, stream::read_group).0
        }
        Ok(stream::Subkey::Consumer(..)) => {
            record(&format("stream consumer", "a group member"), value, stream::read_consumer).0
        }
        Ok(stream::Subkey::Pending(..)) => {
            record(&format("pending entry", "not yet acknowledged"), value, stream::read_pending).0
        }
        Ok(stream::Subkey::Owned(..)) => empty(value),
        Ok(stream::Subkey::State) => {
            record(&format("stream state", "what appends keep"), value, stream::read_state).0
        }
        Err(error) => unknown_key(value, &error),
    }
}
