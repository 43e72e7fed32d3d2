//! Hashes, sets and sorted sets: a subkey for each field or member.

use std::collections::BTreeSet;

use bytes::Bytes;
use neokv_encoding::field_expiry::{self, Row};
use neokv_encoding::journal::EffectWriter;
use neokv_encoding::metadata::{Header, KeyRecord, KeyType};
use neokv_encoding::{double, level, side};
use neokv_engine::Direction;
use neokv_rdb::{Difference, Dump, Element};
use neokv_resp::{format_double, parse_integer};

use crate::error::CommandError;
use crate::keyspace::journal::change::{Change, Key};
use crate::keyspace::load::{Payload, bad_format};
use crate::keyspace::write_batch::Rule;
use crate::keyspace::{OpenKey, Tx, View};

type Outcome = Result<(), CommandError>;
type Encoding = Result<&'static str, CommandError>;

/// The longest field, value or member of a listpack.
const LISTPACK_BYTES: usize = 64;
/// The most elements that each type has in its compact encoding.
const COMPACT_HASH: u64 = 512;
const COMPACT_SET: u64 = 512;
const COMPACT_ZSET: u64 = 128;

pub(super) fn load_hash(tx: &mut Tx<'_>, payload: Payload<'_>) -> Outcome {
    if payload.dump.has_field_expiry() && tx.level() >= level::FIELD_EXPIRY {
        let appends = payload.appends;
        return tx.load_rows(KeyType::Hash, payload, |tx, hash, dump| {
            load_expiring(tx, hash, dump, appends)
        });
    }
    tx.load_elements(KeyType::Hash, payload, |tx, hash, element| {
        let Element::Field(field, value) = element else { return Err(bad_format()) };
        // It may replace an expired field, which is still counted and has side rows.
        if hash.expiring_fields() != 0 {
            let is_new = tx.put_field(hash, (field, value), Some(0))?;
            return if is_new { Ok(()) } else { Err(bad_format()) };
        }
        tx.put_new(hash, field, value)?;
        hash.grow()
    })
}

/// Stores the fields of a hash that have not expired. A piece that `appends` may be a repeated
/// one, so it may replace fields.
fn load_expiring(tx: &mut Tx<'_>, hash: &mut OpenKey, dump: Dump<'_>, appends: bool) -> Outcome {
    let mut is_empty = true;
    let differences = dump.elements_with_expiry(|element, expire_ms| {
        let Element::Field(field, value) = element else { return Err(bad_format()) };
        is_empty = false;
        // In a payload, 0 is a time like any other.
        if expire_ms.is_some_and(|ms| tx.view().is_expired(ms.max(1))) {
            return Ok(());
        }
        let is_new = tx.put_field(hash, (field, value), Some(expire_ms.unwrap_or(0)))?;
        if is_new || appends { Ok(()) } else { Err(bad_format()) }
    })?;
    match differences.into_iter().next() {
        Some(Difference::LeftOut(what)) => Err(neokv_rdb::Error::Unsupported(what).into()),
        _ if is_empty => Err(bad_format()),
        _ => Ok(()),
    }
}

pub(super) fn load_set(tx: &mut Tx<'_>, payload: Payload<'_>) -> Outcome {
    tx.load_elements(KeyType::Set, payload, |tx, set, element| {
        let Element::Member(member) = element else { return Err(bad_format()) };
        tx.put_new(set, member, b"")?;
        set.grow()
    })
}

pub(super) fn load_zset(tx: &mut Tx<'_>, payload: Payload<'_>) -> Outcome {
    tx.load_elements(KeyType::Zset, payload, |tx, zset, element| {
        let Element::Scored(member, score) = element else { return Err(bad_format()) };
        // Turns -0 into 0, as ZADD does.
        let score = score + 0.0;
        tx.put_new(zset, member, &double::encode_value(score))?;
        tx.index_score(zset, score, member)?;
        zset.grow()
    })
}

pub(super) fn hash_encoding(view: &View<'_>, key: &Bytes, record: &KeyRecord) -> Encoding {
    let is_compact = record.deadlines().fields.count == 0
        && is_compact(view, key, KeyType::Hash, COMPACT_HASH, fits_listpack)?;
    Ok(if is_compact { "listpack" } else { "hashtable" })
}

pub(super) fn set_encoding(view: &View<'_>, key: &Bytes) -> Encoding {
    let is_integer = |member: &[u8], _: &[u8]| parse_integer(member).is_some();
    let is_compact = is_compact(view, key, KeyType::Set, COMPACT_SET, is_integer)?;
    Ok(if is_compact { "intset" } else { "hashtable" })
}

pub(super) fn zset_encoding(view: &View<'_>, key: &Bytes) -> Encoding {
    let is_compact = is_compact(view, key, KeyType::Zset, COMPACT_ZSET, fits_listpack)?;
    Ok(if is_compact { "listpack" } else { "skiplist" })
}

fn fits_listpack(subkey: &[u8], value: &[u8]) -> bool {
    subkey.len().max(value.len()) <= LISTPACK_BYTES
}

/// Whether a collection has at most `most` rows, all of which fit.
fn is_compact(
    view: &View<'_>,
    key: &Bytes,
    kind: KeyType,
    most: u64,
    fits: fn(&[u8], &[u8]) -> bool,
) -> Result<bool, CommandError> {
    let Some(c) = view.uncounted().open(key, kind)?.filter(|c| c.size() <= most) else {
        return Ok(false);
    };
    view.expect_rows(c.size())?;
    let mut rows = view.parts(&c, Direction::Forward)?;
    while let Some((subkey, value)) = rows.next_ref()? {
        if !fits(subkey, value) {
            return Ok(false);
        }
    }
    Ok(true)
}

pub(super) fn hash_effects(change: &mut Change<'_>, out: &mut EffectWriter) -> Outcome {
    members(change, ["hset", "hdel"], out, |effect, field, value| {
        effect.word(field).word(value);
        Ok(())
    })?;
    field_deadlines(change.key, &change.header()?, out)
}

pub(super) fn set_effects(change: &mut Change<'_>, out: &mut EffectWriter) -> Outcome {
    members(change, ["sadd", "srem"], out, |effect, member, _| {
        effect.word(member);
        Ok(())
    })
}

pub(super) fn zset_effects(change: &mut Change<'_>, out: &mut EffectWriter) -> Outcome {
    members(change, ["zadd", "zrem"], out, |effect, member, score| {
        effect.word(format_double(double::decode_value(score)?)).word(member);
        Ok(())
    })
}

/// Adds the written subkeys, whose words `spell` appends, and then removes the deleted ones.
fn members(
    change: &mut Change<'_>,
    [add, remove]: [&str; 2],
    out: &mut EffectWriter,
    spell: impl Fn(&mut EffectWriter, &[u8], &[u8]) -> Outcome,
) -> Outcome {
    let key = change.key;
    let version = change.header()?.version;
    let is_edited = change.edit_or_delete(out).is_some();
    let mut added = key.elements(add, &[]);
    let mut gone = Vec::new();
    for member in key.written(version) {
        match change.element(member)? {
            Some(value) => spell(added.add(out), member, value.as_ref())?,
            None if is_edited => gone.push(member),
            // The target of an image has never had it.
            None => {}
        }
    }
    let mut removed = key.elements(remove, &[]);
    for member in gone {
        removed.add(out).word(member).set_expiry(change.rule == Rule::Purge);
    }
    Ok(())
}

/// Adds the deadlines that have changed, and those that an HSET among the effects has removed.
fn field_deadlines(key: &Key<'_>, hash: &Header, out: &mut EffectWriter) -> Outcome {
    let side = side::version_of(hash.version);
    let mut fields = BTreeSet::new();
    for subkey in key.written(side) {
        let is_of_rank_index = side::Subkey::decode(subkey).is_ok();
        if !is_of_rank_index && let Row::ByField(field) = Row::decode(subkey)? {
            fields.insert(field);
        }
    }
    if hash.field_expiry().count > 0 {
        fields.extend(key.written(hash.version));
    }
    for field in fields {
        let effect = match key.value(side, &Row::ByField(field).encode())? {
            Some(time) => key.effect(out, "hpexpireat").text(field_expiry::decode_time(&time)?),
            None if key.old(hash.version, field).is_none() => key.effect(out, "hpersist"),
            None => continue,
        };
        effect.word("fields").word("1").word(field);
    }
    Ok(())
}
