//! The expiry of single hash fields, and HGETDEL. Replies and errors are those of Valkey 9.
//!
//! A time counts from the clock of the log entry, like the expiry of a key. A time that has come
//! deletes the field at once.

mod options;

use bytes::Bytes;
use neokv_encoding::metadata::KeyType;
use neokv_resp::Reply;

use self::options::{Expiry, Options, fields, split};
use super::args::ExpiryUnit::{self, AtMilliseconds, AtSeconds, Milliseconds, Seconds};
use super::declare::argument::words::{block, integer, one_of, string, token, unix_time};
use super::declare::{Argument, Events, commands};
use super::expiry::{Conditions, rounded_seconds};
use super::{Args, Command, CommandResult, args};
use crate::error::CommandError;
use crate::keyspace::{OpenKey, Tx, View};

const NO_FIELD: Reply = Reply::Integer(-2);
const NO_EXPIRY: Reply = Reply::Integer(-1);
const DELETED: Reply = Reply::Integer(2);

const FIELDS: Argument =
    block("fields", &[integer("numfields"), string("field").multiple()]).after("FIELDS");
const CONDITION: Argument =
    one_of("condition", &[token("NX"), token("XX"), token("GT"), token("LT")]).optional();
const EX: Argument = integer("seconds").after("EX");
const PX: Argument = integer("milliseconds").after("PX");
const EXAT: Argument = unix_time("unix-time-seconds").after("EXAT");
const PXAT: Argument = unix_time("unix-time-milliseconds").after("PXAT");
const COST: &str = "O(N) for N fields given";

/// The commands of this file.
pub(super) const COMMANDS: &[Command] = commands! { Hash;
    "hexpire", -6, Write(|tx, args| expire(tx, args, Seconds, "hexpire")), [Write Fast], "7.4.0",
        COST, "Make hash fields expire after a number of seconds.",
        keys: &[one(&[Rw, Update])],
        arguments: &[KEY, integer("seconds"), CONDITION, FIELDS],
        roles: &[MayGrow],
        events: Some(|it| changed_events(it, "hexpire"));
    "hpexpire", -6, Write(|tx, args| expire(tx, args, Milliseconds, "hpexpire")), [Write Fast],
        "7.4.0", COST, "Make hash fields expire after a number of milliseconds.",
        keys: &[one(&[Rw, Update])],
        arguments: &[KEY, integer("milliseconds"), CONDITION, FIELDS],
        roles: &[MayGrow],
        events: Some(|it| changed_events(it, "hexpire"));
    "hexpireat", -6, Write(|tx, args| expire(tx, args, AtSeconds, "hexpireat")), [Write Fast],
        "7.4.0", COST, "Make hash fields expire at a Unix time in seconds.",
        keys: &[one(&[Rw, Update])],
        arguments: &[KEY, unix_time("unix-time-seconds"), CONDITION, FIELDS],
        roles: &[MayGrow],
        events: Some(|it| changed_events(it, "hexpire"));
    "hpexpireat", -6, Write(|tx, args| expire(tx, args, AtMilliseconds, "hpexpireat")),
        [Write Fast], "7.4.0", COST, "Make hash fields expire at a Unix time in milliseconds.",
        keys: &[one(&[Rw, Update])],
        arguments: &[KEY, unix_time("unix-time-milliseconds"), CONDITION, FIELDS],
        roles: &[MayGrow],
        events: Some(|it| changed_events(it, "hexpire"));
    "hpersist", -5, Write(hpersist), [Write Fast], "7.4.0", COST,
        "Remove the expiry of hash fields.",
        keys: &[one(&[Rw, Update])],
        arguments: &[KEY, FIELDS],
        roles: &[MayGrow],
        events: Some(|it| it.each_changed('h', "hpersist"));
    "httl", -5, Read(|view, args| time(view, args, Seconds), Budgeted), [ReadOnly Fast], "7.4.0",
        COST, "Report the seconds until hash fields expire; -1 without expiry, -2 if missing.",
        keys: &[one(&[Ro, Access])],
        arguments: &[KEY, FIELDS],
        tips: &["nondeterministic_output"];
    "hpttl", -5, Read(|view, args| time(view, args, Milliseconds), Budgeted), [ReadOnly Fast],
        "7.4.0", COST, "Like HTTL, in milliseconds.",
        keys: &[one(&[Ro, Access])],
        arguments: &[KEY, FIELDS],
        tips: &["nondeterministic_output"];
    "hexpiretime", -5, Read(|view, args| time(view, args, AtSeconds), Budgeted), [ReadOnly Fast],
        "7.4.0", COST, "Report the Unix time in seconds at which hash fields expire.",
        keys: &[one(&[Ro, Access])],
        arguments: &[KEY, FIELDS];
    "hpexpiretime", -5, Read(|view, args| time(view, args, AtMilliseconds), Budgeted),
        [ReadOnly Fast], "7.4.0", COST, "Like HEXPIRETIME, in milliseconds.",
        keys: &[one(&[Ro, Access])],
        arguments: &[KEY, FIELDS];
    "hgetex", -5, Write(hgetex), [Write Fast], "8.0.0", COST,
        "Read hash fields, and optionally set or remove their expiry.",
        keys: &[one(&[Rw, Access, Update])],
        answers: Stored,
        arguments: &[
            KEY, one_of("expiration", &[EX, PX, EXAT, PXAT, token("PERSIST")]).optional(), FIELDS
        ],
        roles: &[MayGrow],
        events: Some(hgetex_events);
    "hsetex", -6, Write(hsetex), [Write DenyOom Fast], "8.0.0", COST,
        "Write hash fields together with their expiry; all or none of them.",
        keys: &[one(&[Rw, Insert])],
        arguments: &[
            KEY,
            one_of("key-condition", &[token("NX"), token("XX")]).optional(),
            one_of("fields-condition", &[token("FNX"), token("FXX")]).optional(),
            one_of("expiration", &[EX, PX, EXAT, PXAT, token("KEEPTTL")]).optional(),
            block("fields", &[
                integer("numfields"),
                block("data", &[string("field"), string("value")]).multiple(),
            ]).after("FIELDS"),
        ],
        events: Some(hsetex_events);
    "hgetdel", -5, Write(hgetdel), [Write Fast], "8.0.0", COST,
        "Read hash fields and delete them.",
        keys: &[one(&[Rw, Access, Delete])],
        answers: Stored,
        arguments: &[KEY, FIELDS],
        events: Some(|it| it.each_changed('h', "hdel"));
};

/// Replies with what `change` makes of each field that exists, given its expiry, and with `missing`
/// for the others. A field that is named twice sees its own first change.
fn each_field(
    tx: &mut Tx<'_>,
    hash: Option<OpenKey>,
    (fields, missing): (&Args, Reply),
    mut change: impl FnMut(&mut Tx<'_>, &mut OpenKey, &[u8], u64) -> CommandResult,
) -> CommandResult {
    let Some(mut hash) = hash else { return Ok(Reply::Array(vec![missing; fields.len()])) };
    let (mut replies, mut limit) = (Vec::with_capacity(fields.len()), tx.view().reply_limit());
    for field in fields {
        let reply = match tx.view().field_expiry(&hash, field)? {
            Some(expire_ms) => change(tx, &mut hash, field, expire_ms)?,
            None => missing.clone(),
        };
        if let Reply::Bulk(value) = &reply {
            limit.add(value.len())?;
        }
        replies.push(reply);
    }
    tx.store(hash)?;
    Ok(Reply::Array(replies))
}

/// Gives a field another expiry, or deletes it if that time has come. Returns HEXPIRE's reply.
fn expire_field(
    tx: &mut Tx<'_>,
    hash: &mut OpenKey,
    field: &[u8],
    (old_ms, new_ms): (u64, u64),
) -> CommandResult {
    if !tx.has_passed(new_ms) {
        return tx.move_field_expiry(hash, field, old_ms, new_ms).map(|()| Reply::Integer(1));
    }
    tx.note_expired_fields(1);
    tx.delete_field(hash, field, old_ms).map(|()| DELETED)
}

fn expire(tx: &mut Tx<'_>, args: &Args, unit: ExpiryUnit, name: &'static str) -> CommandResult {
    let (options, rest) = split(args::rest(args, 3))?;
    let conditions = Conditions::parse(options)?;
    let fields = fields(rest, 1)?;
    let new_ms = options::time(args::get(args, 2)?, unit, tx.now_ms(), name)?;
    let hash = tx.open_existing(args::get(args, 1)?, KeyType::Hash)?;
    each_field(tx, hash, (fields, NO_FIELD), |tx, hash, field, old_ms| {
        if !conditions.allow((old_ms != 0).then_some(old_ms.cast_signed()), new_ms.cast_signed()) {
            return Ok(Reply::Integer(0));
        }
        expire_field(tx, hash, field, (old_ms, new_ms))
    })
}

fn hpersist(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    let fields = fields(args::rest(args, 2), 1)?;
    let hash = tx.open_existing(args::get(args, 1)?, KeyType::Hash)?;
    each_field(tx, hash, (fields, NO_FIELD), |tx, hash, field, old_ms| match old_ms {
        0 => Ok(NO_EXPIRY),
        _ => tx.move_field_expiry(hash, field, old_ms, 0).map(|()| Reply::Integer(1)),
    })
}

fn time(view: &View<'_>, args: &Args, unit: ExpiryUnit) -> CommandResult {
    let fields = options::counted(args::rest(args, 2), 1)?.ok_or(CommandError::Syntax)?;
    let Some(hash) = view.open(args::get(args, 1)?, KeyType::Hash)? else {
        return Ok(Reply::Array(vec![NO_FIELD; fields.len()]));
    };
    let base_ms = if unit.is_relative() { view.now_ms() } else { 0 };
    let reply = |field: &Bytes| {
        Ok(match view.field_expiry(&hash, field)? {
            None => NO_FIELD,
            Some(0) => NO_EXPIRY,
            Some(ms) if unit.in_seconds() => Reply::count(rounded_seconds(ms - base_ms)),
            Some(ms) => Reply::count(ms - base_ms),
        })
    };
    fields.iter().map(reply).collect::<Result<_, CommandError>>().map(Reply::Array)
}

fn value(tx: &Tx<'_>, hash: &OpenKey, field: &[u8]) -> CommandResult {
    Ok(tx.view().part(hash, field)?.map_or(Reply::Nil, Reply::Bulk))
}

fn hgetex(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    let options = Options::of_hgetex(args)?;
    let hash = tx.open_existing(args::get(args, 1)?, KeyType::Hash)?;
    let new_ms = options.time(tx.now_ms(), "hgetex")?;
    each_field(tx, hash, (options.fields, Reply::Nil), |tx, hash, field, old_ms| {
        let value = value(tx, hash, field)?;
        if let Some(new_ms) = new_ms {
            expire_field(tx, hash, field, (old_ms, new_ms))?;
        } else if options.expiry == Some(Expiry::Persist) && old_ms != 0 {
            tx.move_field_expiry(hash, field, old_ms, 0)?;
        }
        Ok(value)
    })
}

fn hgetdel(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    let fields = fields(args::rest(args, 2), 1)?;
    let hash = tx.open_existing(args::get(args, 1)?, KeyType::Hash)?;
    each_field(tx, hash, (fields, Reply::Nil), |tx, hash, field, expire_ms| {
        let value = value(tx, hash, field)?;
        tx.delete_field(hash, field, expire_ms).map(|()| value)
    })
}

fn hsetex(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    let options = Options::of_hsetex(args)?;
    let mut hash = tx.open_or_create(args::get(args, 1)?, KeyType::Hash)?;
    if options.key_exists.is_some_and(|wanted| wanted == hash.is_empty()) {
        return Ok(Reply::Integer(0));
    }
    let new_ms = options.time(tx.now_ms(), "hsetex")?;
    if let Some(wanted) = options.fields_exist {
        for (field, _) in args::pairs(options.fields, 0) {
            if tx.view().has_part(&hash, field)? != wanted {
                return Ok(Reply::Integer(0));
            }
        }
    }
    let has_passed = new_ms.is_some_and(|ms| tx.has_passed(ms));
    let new_ms = (options.expiry != Some(Expiry::Keep)).then_some(new_ms.unwrap_or(0));
    for (field, value) in args::pairs(options.fields, 0) {
        if has_passed {
            tx.note_expired_fields(1);
            if let Some(old_ms) = tx.view().field_expiry(&hash, field)? {
                tx.delete_field(&mut hash, field, old_ms)?;
            }
        } else {
            tx.put_field(&mut hash, (field, value), new_ms)?;
        }
    }
    tx.store(hash)?;
    Ok(Reply::Integer(1))
}

/// Adds `event` if fields have changed, or `hexpired` if the command has deleted them.
fn changed_events(it: &mut Events<'_>, event: &'static str) {
    it.each_changed('h', if it.expired_fields == 0 { event } else { "hexpired" });
}

fn hgetex_events(it: &mut Events<'_>) {
    let persists = Options::of_hgetex(it.args).is_ok_and(|it| it.expiry == Some(Expiry::Persist));
    changed_events(it, if persists { "hpersist" } else { "hexpire" });
}

fn hsetex_events(it: &mut Events<'_>) {
    if *it.reply != Reply::Integer(1) {
        return;
    }
    let time = Options::of_hsetex(it.args).and_then(|options| options.time(it.now_ms(), "hsetex"));
    let time = time.ok().flatten();
    if time.is_none_or(|ms| ms > it.now_ms()) {
        super::hash::written_events(it, "hset");
        return it.when(time.is_some(), 'h', "hexpire");
    }
    // The events are those of fields that are written and then expire, though none is stored.
    let key = it.key.clone();
    if !it.existed() {
        it.push('n', "new", &key);
    }
    it.push('h', "hset", &key);
    it.push('h', "hexpire", &key);
    it.always('h', "hexpired");
}

#[cfg(test)]
mod tests;
