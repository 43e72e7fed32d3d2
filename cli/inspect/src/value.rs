//! The value of a user key, as a Redis client would get it.
//!
//! | type | as by | from |
//! | --- | --- | --- |
//! | string | GET | its record, its chunks, or a row of the older format |
//! | hash | HGETALL | family `subkey`: the field in the key, its value in the value |
//! | list | LRANGE 0 -1 | family `subkey`: values by position |
//! | set | SMEMBERS | family `subkey`: the member in the key |
//! | zset | ZRANGE 0 -1 WITHSCORES | family `zset_score`: score and member in the key |
//! | stream | XRANGE - + | family `subkey`: the id in the key, fields and values in the value |
//! | an opaque type | no command | family `subkey`: each row in words, as a field of a hash |
//!
//! The elements of a packed hash, list, set or zset come from its record.

use bytes::Bytes;
use neokv_encoding::family::Family;
use neokv_encoding::field_expiry::{self, Row};
use neokv_encoding::key::{ScoreKey, SubkeyKey, UserKey};
use neokv_encoding::metadata::{Element, KeyRecord, KeyType, Packed};
use neokv_encoding::opaque::Opaque;
use neokv_encoding::stream::{self, Id, Subkey};
use neokv_encoding::{DecodeError, chunk, double, side, v1};

use crate::error::InspectError;
use crate::key_dump::{self, KeyRow, KeyRows, KeyState, Role};
use crate::source::Source;

/// The longest string that is put together. A record that says more is damaged.
const LONGEST: usize = 1 << 30;

/// What a client would get for a key.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct KeyValue {
    /// Whether clients see the key.
    pub state: KeyState,
    /// Its type, also if it has expired.
    pub kind: Option<KeyType>,
    /// When it expires; `None` for never.
    pub expire_ms: Option<u64>,
    /// Its value; `None` if clients do not see the key, or it cannot be read.
    pub value: Option<Contents>,
    /// Whether elements were left out because of the limit.
    pub more: bool,
    /// What is wrong with its rows, one sentence each.
    pub problems: Vec<String>,
}

/// A value of any type.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Contents {
    /// All bytes of a string or another blob.
    Blob(Bytes),
    /// Fields with their values.
    Hash(Vec<(Bytes, Bytes)>),
    /// Elements from head to tail.
    List(Vec<Bytes>),
    /// Members.
    Set(Vec<Bytes>),
    /// Members with their scores, the lowest first.
    Zset(Vec<(Bytes, f64)>),
    /// Entries, the oldest first: ids with their fields and values in turn.
    Stream(Vec<(Id, Vec<Bytes>)>),
}

/// Reads a value: a whole string, or the first `limit` elements of anything else.
///
/// # Errors
/// The key's record cannot be read. Damage elsewhere is a problem of the answer.
pub fn read(source: &Source, user: UserKey, limit: usize) -> Result<KeyValue, InspectError> {
    let limit = limit.max(1);
    let mut dump = key_dump::read_stored(source, user.clone(), limit)?;
    if let Some(length) = dump.size.filter(|_| dump.kind.is_some_and(KeyType::is_blob)) {
        let chunks = usize::try_from(chunk::number_of(length) + 1).unwrap_or(usize::MAX);
        dump = key_dump::read_stored(source, user, chunks)?;
    }
    assemble(source, dump, limit)
}

/// Reads the first elements of a collection, without checking the expiry index.
pub fn first_elements(
    source: &Source,
    user: UserKey,
    limit: usize,
) -> Result<KeyValue, InspectError> {
    assemble(source, key_dump::collect(source, user, limit, false)?, limit)
}

fn assemble(source: &Source, mut dump: KeyRows, limit: usize) -> Result<KeyValue, InspectError> {
    let seen = dump.kind.filter(|_| dump.state == KeyState::Live);
    let packed = dump.packed();
    let is_cut = packed.as_ref().is_some_and(|it| it.header().size > limit as u64);
    let contents = seen.map(|kind| match &packed {
        Some(packed) => unpack(packed, limit),
        None => value(kind, &dump),
    });
    let mut value = contents.transpose().unwrap_or_else(|error| {
        dump.problems.push(format!("failed to reassemble the value: {error}"));
        None
    });
    if let Some(Contents::Hash(fields)) = &mut value {
        drop_expired(source, &mut dump, fields)?;
    }
    let more =
        dump.groups.iter().any(|group| group.role == Role::Live && group.more && !group.is_side());
    // The rows left out of a stream may all be about its groups.
    let more = match &value {
        Some(Contents::Stream(entries)) => more && dump.size > Some(entries.len() as u64),
        _ => more || is_cut,
    };
    let KeyRows { state, kind, expire_ms, problems, .. } = dump;
    Ok(KeyValue { state, kind, expire_ms, more: more && value.is_some(), value, problems })
}

/// Leaves out the fields that have expired but are still stored.
fn drop_expired(
    source: &Source,
    dump: &mut KeyRows,
    fields: &mut Vec<(Bytes, Bytes)>,
) -> Result<(), InspectError> {
    let has_side_rows = dump.groups.iter().any(key_dump::RowGroup::is_side);
    let Some(version) = dump.version.filter(|_| has_side_rows) else { return Ok(()) };
    for field in std::mem::take(fields) {
        let row = dump.user.subkey(side::version_of(version), &Row::ByField(&field.0).encode());
        match source.get(Family::Subkey, &row)?.map(|time| field_expiry::decode_time(&time)) {
            Some(Ok(ms)) if ms <= source.read_at_ms => {}
            Some(Err(error)) => dump.problems.push(format!("failed to read an expiry: {error}")),
            _ => fields.push(field),
        }
    }
    Ok(())
}

/// The rows of a family that clients see.
fn live(dump: &KeyRows, family: Family) -> impl Iterator<Item = &KeyRow> {
    let groups =
        dump.groups.iter().filter(move |group| (group.family, group.role) == (family, Role::Live));
    groups.filter(|group| !group.is_side()).flat_map(|group| &group.rows)
}

fn value(kind: KeyType, dump: &KeyRows) -> Result<Contents, DecodeError> {
    let parts = live(dump, Family::Subkey);
    let name = |row: &KeyRow| SubkeyKey::decode(&row.key).map(|part| part.subkey);
    let field = |row| name(row).map(|name| (name, row.value.clone()));
    let scored = |row: &KeyRow| ScoreKey::decode(&row.key).map(|key| (key.member, key.score));
    match kind {
        KeyType::Hash => parts.map(field).collect::<Result<_, _>>().map(Contents::Hash),
        KeyType::List => Ok(Contents::List(parts.map(|row| row.value.clone()).collect())),
        KeyType::Set => parts.map(name).collect::<Result<_, _>>().map(Contents::Set),
        KeyType::Stream => entries(parts).map(Contents::Stream),
        KeyType::Zset => {
            live(dump, Family::ZsetScore).map(scored).collect::<Result<_, _>>().map(Contents::Zset)
        }
        _ if let Some(opaque) = Opaque::of(kind) => {
            parts.map(|row| described(opaque, row)).collect::<Result<_, _>>().map(Contents::Hash)
        }
        _ => blob(dump).map(Contents::Blob),
    }
}

fn described(opaque: &Opaque, row: &KeyRow) -> Result<(Bytes, Bytes), DecodeError> {
    let [name, content] = (opaque.describe)(&SubkeyKey::decode(&row.key)?.subkey, &row.value)?;
    Ok((name.into(), content.into()))
}

/// The first `limit` elements of a packed collection, in the order that its rows would give.
fn unpack(packed: &Packed<&[u8]>, limit: usize) -> Result<Contents, DecodeError> {
    let name = |it: Element<'_>| Bytes::copy_from_slice(it.subkey());
    let value = |it: Element<'_>| Bytes::copy_from_slice(it.value());
    let first = packed.elements().take(limit);
    Ok(match packed.header().kind {
        KeyType::Hash => Contents::Hash(first.map(|it| (name(it), value(it))).collect()),
        KeyType::List => Contents::List(first.map(value).collect()),
        KeyType::Set => Contents::Set(first.map(name).collect()),
        KeyType::Zset => {
            // Adding 0 turns -0 into 0, as the score index does.
            let scored =
                |it: Element<'_>| double::decode_value(it.value()).map(|n| (name(it), n + 0.0));
            let mut members = packed.elements().map(scored).collect::<Result<Vec<_>, _>>()?;
            // The sort is stable, so members with equal scores stay in byte order.
            members.sort_by_key(|(_, score)| double::encode(*score));
            members.truncate(limit);
            Contents::Zset(members)
        }
        _ => return Err(KeyRecord::UNKNOWN),
    })
}

fn entries<'a>(
    rows: impl Iterator<Item = &'a KeyRow>,
) -> Result<Vec<(Id, Vec<Bytes>)>, DecodeError> {
    let mut entries = Vec::new();
    for row in rows {
        if let Subkey::Entry(id) = Subkey::decode(&SubkeyKey::decode(&row.key)?.subkey)? {
            let words = stream::decode_fields(&row.value)?.into_iter();
            entries.push((id, words.map(|word| row.value.slice_ref(word)).collect()));
        }
    }
    Ok(entries)
}

fn blob(dump: &KeyRows) -> Result<Bytes, DecodeError> {
    let invalid = |why| DecodeError::Invalid { what: "string", why };
    let Some(record) = live(dump, Family::Metadata).next() else {
        let older = live(dump, Family::Subkey)
            .next()
            .ok_or_else(|| invalid("no stored row was found for the key"))?;
        return Ok(older.value.slice_ref(v1::decode_value(&older.value)?.1));
    };
    let length = match KeyRecord::decode(&record.value)? {
        KeyRecord::Inline { value, .. } => return Ok(record.value.slice_ref(value)),
        KeyRecord::Parts(chunked) => usize::try_from(chunked.size).ok(),
        _ => return Err(KeyRecord::UNKNOWN),
    };
    let length = length.filter(|length| *length <= LONGEST);
    // What no chunk holds is zeros.
    let mut bytes = vec![0; length.ok_or_else(|| invalid("the length exceeds 1 GiB"))?];
    for row in live(dump, Family::Subkey) {
        let number = chunk::decode(&SubkeyKey::decode(&row.key)?.subkey, &row.value)?;
        let end = chunk::end(number, &row.value).and_then(|end| usize::try_from(end).ok());
        let place = end.and_then(|end| bytes.get_mut(end.checked_sub(row.value.len())?..end));
        place
            .ok_or_else(|| invalid("a chunk extends past the end of the string"))?
            .copy_from_slice(&row.value);
    }
    Ok(bytes.into())
}
