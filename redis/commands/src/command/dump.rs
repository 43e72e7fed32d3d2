//! Serialised values: DUMP and RESTORE, in the format of Redis.
//!
//! `RESTORE … APPEND offset` is our own. It adds a payload to the value that earlier ones began, so
//! that `neoctl import` can send a key of any size in pieces. The offset is the size that the value
//! must have by then, which makes it safe to send a piece again after an unknown outcome.
//!
//! Fields that expire may be gone by the next piece, so the offset leaves them out. A piece in an
//! encoding with field expiry is stored again instead of being recognised.

use bytes::Bytes;
use neokv_encoding::DecodeError;
use neokv_encoding::level::FIELD_EXPIRY;
use neokv_encoding::metadata::KeyRecord;
use neokv_engine::Direction;
use neokv_rdb::{Dump, DumpBuilder, Element, ValueType};
use neokv_resp::Reply;

use super::declare::{Events, commands};
use super::{Args, Command, CommandResult, args};
use crate::error::CommandError;
use crate::keyspace::{Payload, Tx, TypeOps, View};
use crate::number;

const BUSY_KEY: &str = "BUSYKEY Target key name already exists.";
const MISSING_PIECE: &str = "ERR the key is missing or shorter than the offset of APPEND";

/// The commands of this file.
pub(crate) const COMMANDS: &[Command] = commands! { Generic;
    "dump", 2, Read(dump, Budgeted), [ReadOnly], "2.6.0",
        "O(N) for a value of N elements or chunks",
        "Serialise a value in the RDB format, for RESTORE here or in Redis.",
        keys: &[one(&[Ro, Access])],
        tips: &["nondeterministic_output"],
        arguments: &[KEY];
    "restore", -4, Write(restore), [Write DenyOom], "2.6.0",
        "O(N) for a payload of N elements or chunks",
        "Store a value that DUMP has serialised, here or in Redis.",
        keys: &[one(&[Ow, Update])],
        categories: &["@dangerous"],
        arguments: &[
            KEY,
            integer("ttl"),
            string("serialized-value"),
            token("REPLACE").optional().since("3.0.0"),
            token("ABSTTL").optional().since("5.0.0"),
            integer("seconds").after("IDLETIME").optional().since("5.0.0"),
            integer("frequency").after("FREQ").optional().since("5.0.0"),
            integer("offset").after("APPEND").optional(),
        ],
        history: &[
            ("3.0.0", "Accepts `REPLACE`."),
            ("5.0.0", "Accepts `ABSTTL`."),
            ("5.0.0", "Accepts `IDLETIME` and `FREQ`."),
        ],
        roles: &[RestoresUse],
        is_leader_only: Some(|args| args.get(3).is_some_and(|it| may_be_json(it))),
        events: Some(restore_events);
};

fn may_be_json(payload: &[u8]) -> bool {
    Dump::is_module_value(payload) && Dump::opaque_id(payload).is_none()
}

fn dump(view: &View<'_>, args: &Args) -> CommandResult {
    let key = args::get(args, 1)?;
    let Some((kind, _)) = view.type_and_expiry(key)? else { return Ok(Reply::Nil) };
    let view = &view.uncounted();
    let mut payload = DumpBuilder::of(TypeOps::of(kind).rdb_type);
    if kind.is_blob() {
        let Some((blob, _)) = view.find_blob(key, kind)? else { return Ok(Reply::Nil) };
        let bytes = view.blob_bytes(&blob, 0..blob.length())?;
        payload.push(Element::Bytes(&bytes)).map_err(unencodable)?;
    } else {
        let Some(collection) = view.open_visible(key, kind)? else { return Ok(Reply::Nil) };
        view.expect_rows(collection.size())?;
        let mut rows = view.parts(&collection, Direction::Forward)?;
        let mut limit = view.reply_limit();
        let mut decoder = TypeOps::decoder(collection.meta);
        while let Some((subkey, value)) = rows.next_ref()? {
            limit.add(subkey.len() + value.len())?;
            // Only the field of a hash can have one.
            let expire_ms = Some(view.stored_expiry(&collection, subkey)?).filter(|ms| *ms != 0);
            let mut push =
                |it: Element<'_>| payload.push_with_expiry(it, expire_ms).map_err(unencodable);
            decoder.row(subkey, value, &mut push)?;
        }
        decoder.finish(&mut |element| payload.push(element).map_err(unencodable))?;
    }
    Ok(Reply::Bulk(Bytes::from(payload.finish().map_err(unencodable)?)))
}

/// Only corrupt rows make elements that the encoder refuses.
fn unencodable(_: neokv_rdb::Error) -> CommandError {
    CommandError::Damaged(DecodeError::Invalid { what: "value", why: "it cannot be serialised" })
}

/// What RESTORE says of the earlier use of its key. Apply ignores it.
#[derive(Clone, Copy, Debug, Default)]
pub struct RestoredUse {
    /// The option IDLETIME.
    pub idle_seconds: Option<u64>,
    /// The option FREQ.
    pub frequency: Option<u8>,
}

impl RestoredUse {
    /// That of a call of RESTORE. Invalid options say nothing.
    pub fn of(args: &Args) -> RestoredUse {
        Options::parse(args::rest(args, 4)).unwrap_or_default().used
    }
}

/// The options of RESTORE.
#[derive(Default)]
struct Options {
    replace: bool,
    is_absolute: bool,
    offset: Option<u64>,
    used: RestoredUse,
}

impl Options {
    fn parse(mut words: &Args) -> Result<Options, CommandError> {
        let mut options = Options::default();
        loop {
            let has_idle = options.used.idle_seconds.is_some();
            let has_frequency = options.used.frequency.is_some();
            words = match words {
                [] if options.replace && options.offset.is_some() => {
                    return Err(CommandError::Syntax);
                }
                [] => return Ok(options),
                [name, rest @ ..] if args::is(name, "REPLACE") => {
                    options.replace = true;
                    rest
                }
                [name, rest @ ..] if args::is(name, "ABSTTL") => {
                    options.is_absolute = true;
                    rest
                }
                [name, seconds, rest @ ..] if args::is(name, "IDLETIME") && !has_frequency => {
                    let seconds = unsigned(seconds, "ERR Invalid IDLETIME value, must be >= 0")?;
                    options.used.idle_seconds = Some(seconds);
                    rest
                }
                [name, frequency, rest @ ..] if args::is(name, "FREQ") && !has_idle => {
                    let Ok(frequency) = u8::try_from(number::integer(frequency)?) else {
                        let text = "ERR Invalid FREQ value, must be >= 0 and <= 255";
                        return Err(CommandError::custom(text));
                    };
                    options.used.frequency = Some(frequency);
                    rest
                }
                [name, offset, rest @ ..] if args::is(name, "APPEND") => {
                    options.offset = Some(unsigned(offset, "ERR offset is out of range")?);
                    rest
                }
                _ => return Err(CommandError::Syntax),
            }
        }
    }
}

fn unsigned(word: &[u8], if_negative: &'static str) -> Result<u64, CommandError> {
    u64::try_from(number::integer(word)?).map_err(|_| CommandError::custom(if_negative))
}

fn restore(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    let [_, key, ttl, payload, options @ ..] = args else { return Err(CommandError::Syntax) };
    let Options { replace, is_absolute, offset, .. } = Options::parse(options)?;
    if !replace && offset.is_none() && tx.view().exists(key)? {
        return Err(CommandError::custom(BUSY_KEY));
    }
    let ttl = unsigned(ttl, "ERR Invalid TTL value, must be >= 0")?;
    let dump = tx.open_dump(payload)?;
    let expire_ms = if ttl == 0 || is_absolute { ttl } else { ttl.saturating_add(tx.now_ms()) };
    if i64::try_from(expire_ms).is_err() {
        return Err(CommandError::InvalidExpire("restore"));
    }
    // A document is parsed, so only the leader gets here with one.
    if dump.value_type() == ValueType::Json {
        return match offset {
            None => super::json::restore(tx, key, dump, expire_ms),
            Some(_) => Err(CommandError::custom("ERR a JSON document cannot be sent in pieces")),
        };
    }
    if let Some(offset) = offset
        && has_piece(tx, key, &dump, offset)?
    {
        return Ok(Reply::Ok);
    }
    if tx.view().is_expired(expire_ms) {
        if dump.has_field_expiry() {
            dump.elements_with_expiry(|_, _| Ok::<(), CommandError>(()))?;
        } else {
            dump.elements(|_| Ok::<(), CommandError>(()))?;
        }
        tx.delete(key)?;
    } else {
        let load = TypeOps::of_payload(dump.value_type())?.load;
        load(tx, Payload { key, dump, expire_ms, appends: offset.is_some() })?;
    }
    Ok(Reply::Ok)
}

/// The key is new even if it replaces one.
fn restore_events(it: &mut Events<'_>) {
    match it.changed.first().copied() {
        Some(key) if it.exists(key) => {
            it.push('n', "new", key);
            it.push('g', "restore", key);
        }
        _ => it.each_stored('g', "del"),
    }
}

/// Whether the piece at `offset` was stored before. Fails if an earlier piece was not.
fn has_piece(tx: &Tx<'_>, key: &Bytes, dump: &Dump<'_>, offset: u64) -> Result<bool, CommandError> {
    let (kind, expires) =
        (dump.value_type(), dump.has_field_expiry() && tx.level() >= FIELD_EXPIRY);
    let size = match tx.view().record(key)? {
        Some(record) if TypeOps::of(record.kind()).rdb_type != kind => {
            return Err(CommandError::WrongType);
        }
        Some(KeyRecord::Inline { value, .. }) => Some(value.len() as u64),
        Some(KeyRecord::Parts(meta)) => Some(meta.size.saturating_sub(meta.field_expiry().count)),
        Some(KeyRecord::Packed(packed)) => Some(packed.header().size),
        None => expires.then_some(0),
        _ => return Err(KeyRecord::UNKNOWN.into()),
    };
    let size = size.filter(|size| *size >= offset);
    Ok(size.ok_or_else(|| CommandError::custom(MISSING_PIECE))? > offset && !expires)
}

#[cfg(test)]
mod tests;
