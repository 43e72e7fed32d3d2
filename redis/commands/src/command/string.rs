//! Strings: GET, SET and everything that reads or writes one as bytes. Arithmetic is in
//! [`super::numeric`].
//!
//! A string of up to 16 KiB is stored in its metadata record, so a command costs one look-up and at
//! most one write per key. A longer one is stored in chunks (see
//! [`Blob`](crate::keyspace::Blob)): what concerns a part of it costs as much as that
//! part.
//!
//! Corners of Redis 7.0 that are easy to get wrong:
//!
//! * `SET k v NX GET` answers the old value, whether or not it sets.
//! * The expiry of SET is checked before the type of the old value (GET), that of GETEX after it.
//! * `GETRANGE k 0 -100` is the first byte, not nothing: both ends are moved to the start before
//!   they are compared.
//! * APPEND of nothing creates the key, SETRANGE of nothing does not.
//! * A SET or GETEX to an instant that has passed leaves no key.
//!
//! `SET … IFEQ` and DELIFEQ, which compare before they write, are those of Valkey 9. The other
//! comparisons are those of Redis 8.

pub(super) mod compare;
pub(super) mod multi_set;
mod parts;

use bytes::Bytes;
use neokv_encoding::level;
use neokv_resp::Reply;

use self::compare::Comparison;
use self::parts::{append, getrange, setrange};
use super::args::ExpiryUnit;
use super::declare::KeyFlag::{self, Access, Ow, Rw, Update};
use super::declare::{Events, commands};
use super::{Args, Command, CommandResult, args};
use crate::error::CommandError;
use crate::keyspace::{Tx, View};

/// The longest string. Part of the state machine: every replica must refuse at the same length.
pub const MAX_STRING: u64 = crate::keyspace::MAX_STRING;

/// How much of a long string is read at a time to compare it.
const COMPARE_BYTES: usize = 64 << 10;

/// The commands of this file.
pub(crate) const COMMANDS: &[Command] = commands! { String;
    "get", 2, Read(get, Latest), [ReadOnly Fast], "1.0.0", "O(1)",
        "Return the string value of a key, or nil if the key does not exist.",
        keys: &[one(&[Ro, Access])],
        arguments: &[KEY];
    "set", -3, Write(set), [Write DenyOom], "1.0.0", "O(1)",
        "Write a string, replacing any existing value, with an optional condition and expiry.",
        keys: &[one(&[Rw, Access, Update, Variable]).note("With the `GET` option, the old value is \
            also read.")],
        answers: StoredWith("get"),
        arguments: &[
            KEY, string("value"),
            one_of("condition", &[
                token("NX"), token("XX"), string("comparison-value").after("IFEQ").since("8.1.0"),
                string("other-value").after("IFNE").since("8.4.0"),
                string("digest").after("IFDEQ").since("8.4.0"),
                string("other-digest").after("IFDNE").since("8.4.0")
            ]).optional().since("2.6.12"),
            token("GET").optional().since("6.2.0"),
            one_of("expiration", &[
                integer("seconds").after("EX").since("2.6.12"),
                integer("milliseconds").after("PX").since("2.6.12"),
                unix_time("unix-time-seconds").after("EXAT").since("6.2.0"),
                unix_time("unix-time-milliseconds").after("PXAT").since("6.2.0"),
                token("KEEPTTL").since("6.0.0")
            ]).optional()
        ],
        history: &[
            ("2.6.12", "Takes a condition (`NX`, `XX`) and a relative expiry (`EX`, `PX`)."),
            ("6.0.0", "Can preserve the expiry with `KEEPTTL`."),
            ("6.2.0", "Takes an absolute expiry (`EXAT`, `PXAT`), and `GET` for the old value."),
            ("7.0.0", "`GET` no longer conflicts with `NX`."),
            ("8.1.0", "Can depend on the current value with `IFEQ`, as in Valkey."),
            ("8.4.0", "Also compares with `IFNE`, `IFDEQ` and `IFDNE`."),
        ],
        events: Some(|it| set_events(it, set_options(it.args).expiry.is_some())),
        key_flags: Some(set_key_flags),
        overwrites: Some(set_overwrites);
    "delifeq", 3, Write(delifeq), [Write Fast], "9.0.0", "O(N) for N bytes compared",
        "Delete a key only if it holds the given string.",
        keys: &[one(&[Rm, Delete])],
        arguments: &[KEY, string("value")],
        events: Some(|it| it.each_stored('g', "del"));
    "setnx", 3, Write(setnx), [Write DenyOom Fast], "1.0.0", "O(1)",
        "Set a key to a string value only if the key does not exist.",
        keys: &[one(&[Ow, Insert])],
        arguments: &[KEY, string("value")],
        events: Some(|it| it.if_counted('$', "set"));
    "setex", 4, Write(setex), [Write DenyOom], "2.0.0", "O(1)",
        "Write a string that expires after a number of seconds.",
        keys: &[one(&[Ow, Update])],
        arguments: &[KEY, integer("seconds"), string("value")],
        events: Some(|it| set_events(it, true)),
        overwrites: Some(|_| true);
    "psetex", 4, Write(psetex), [Write DenyOom], "2.6.0", "O(1)",
        "Write a string that expires after a number of milliseconds.",
        keys: &[one(&[Ow, Update])],
        arguments: &[KEY, integer("milliseconds"), string("value")],
        events: Some(|it| set_events(it, true)),
        overwrites: Some(|_| true);
    "getset", 3, Write(getset), [Write DenyOom Fast], "1.0.0", "O(1)",
        "Set a key to a string value and return its previous value.",
        keys: &[one(&[Rw, Access, Update])],
        answers: Stored,
        arguments: &[KEY, string("value")],
        deprecated: Some(("6.2.0", "`SET key value GET`")),
        events: Some(|it| it.always('$', "set"));
    "getdel", 2, Write(getdel), [Write Fast], "6.2.0", "O(1)",
        "Atomically read a string and delete its key.",
        keys: &[one(&[Rw, Access, Delete])],
        answers: Stored,
        arguments: &[KEY],
        events: Some(|it| it.each_stored('g', "del"));
    "getex", -2, Write(getex), [Write Fast], "6.2.0", "O(1)",
        "Read a string and optionally change or clear its TTL.",
        keys: &[one(&[Rw, Access, Update]).note("Modifies the key if an expiry option is given.")],
        answers: Stored,
        arguments: &[
            KEY,
            one_of("expiration", &[
                integer("seconds").after("EX"), integer("milliseconds").after("PX"),
                unix_time("unix-time-seconds").after("EXAT"),
                unix_time("unix-time-milliseconds").after("PXAT"), token("PERSIST")
            ]).optional()
        ],
        roles: &[MayGrow],
        events: Some(getex_events),
        effects: Some(Rule::Deadline);
    "mget", -2, Read(mget, Budgeted), [ReadOnly Fast], "1.0.0", "O(N) for N keys",
        "Read several strings, with nil for each key that is missing or of another type.",
        keys: &[all(&[Ro, Access])],
        arguments: &[KEYS],
        tips: &["request_policy:multi_shard"];
    "mset", -3, Write(mset), [Write DenyOom], "1.0.1", "O(N) for N keys",
        "Write several key-value pairs as strings in one command.",
        keys: &[pairs(&[Ow, Update])],
        arguments: &[block("key_value", &[KEY, string("value")]).multiple()],
        tips: &["request_policy:multi_shard", "response_policy:all_succeeded"],
        events: Some(|it| it.each_named('$', "set")),
        overwrites: Some(|_| true);
    "msetnx", -3, Write(msetnx), [Write DenyOom], "1.0.1", "O(N) for N keys",
        "Set multiple keys to string values, only if none of the keys exists.",
        keys: &[pairs(&[Ow, Insert])],
        arguments: &[block("key_value", &[KEY, string("value")]).multiple()],
        tips: &["request_policy:multi_shard", "response_policy:agg_min"],
        events: Some(|it| it.each_named('$', "set"));
    "strlen", 2, Read(strlen, Latest), [ReadOnly Fast], "2.2.0", "O(1)",
        "Return a string's length in bytes; 0 if the key is missing.",
        keys: &[one(&[Ro])],
        arguments: &[KEY];
    "append", 3, Write(append), [Write DenyOom Fast], "2.0.0", "O(N) for N bytes added",
        "Add bytes to the end of a string; returns the new length.",
        keys: &[one(&[Rw, Insert])],
        arguments: &[KEY, string("value")],
        events: Some(|it| it.always('$', "append")),
        effects: Some(Rule::Command);
    "getrange", 4, Read(getrange, Latest), [ReadOnly], "2.4.0", "O(N) for N bytes in the reply",
        "Read a string's bytes from offset start to end, inclusive.",
        keys: &[one(&[Ro, Access])],
        arguments: &[KEY, integer("start"), integer("end")];
    "substr", 4, Read(getrange, Latest), [ReadOnly], "1.0.0", "O(N) for N bytes in the reply",
        "Deprecated alias of GETRANGE.",
        keys: &[one(&[Ro, Access])],
        arguments: &[KEY, integer("start"), integer("end")],
        deprecated: Some(("2.0.0", "`GETRANGE`"));
    "setrange", 4, Write(setrange), [Write DenyOom], "2.2.0", "O(N) for N bytes written",
        "Write bytes into a string at an offset, filling any gap with zero bytes.",
        keys: &[one(&[Rw, Update])],
        arguments: &[KEY, integer("offset"), string("value")],
        events: Some(|it| it.each_changed('$', "setrange")),
        effects: Some(Rule::Command);
};

/// The key, which every command here has as its first argument.
fn key(args: &Args) -> Result<&Bytes, CommandError> {
    args::get(args, 1)
}

fn bulk_or_nil(value: Option<Bytes>) -> Reply {
    value.map_or(Reply::Nil, Reply::Bulk)
}

fn get(view: &View<'_>, args: &Args) -> CommandResult {
    Ok(bulk_or_nil(view.string(key(args)?)?.map(|(value, _)| value)))
}

fn strlen(view: &View<'_>, args: &Args) -> CommandResult {
    Ok(Reply::count(view.string_length(key(args)?)?.unwrap_or(0)))
}

fn mget(view: &View<'_>, args: &Args) -> CommandResult {
    let keys = args::rest(args, 1);
    let (mut values, mut limit) = (Vec::with_capacity(keys.len()), view.reply_limit());
    for key in keys {
        let value = match view.string(key) {
            Ok(found) => found.map(|(value, _)| value),
            Err(CommandError::WrongType) => None,
            Err(error) => return Err(error),
        };
        limit.add(value.as_ref().map_or(0, Bytes::len))?;
        values.push(bulk_or_nil(value));
    }
    Ok(Reply::Array(values))
}

/// The options that SET and GETEX share.
#[derive(Default)]
struct SetOptions<'a> {
    only_absent: bool,
    only_present: bool,
    comparison: Option<(Comparison, &'a Bytes)>,
    get: bool,
    keep: bool,
    persist: bool,
    expiry: Option<(ExpiryUnit, &'a Bytes)>,
}

impl<'a> SetOptions<'a> {
    /// Reads `options`; those of SET if `set`, of GETEX otherwise.
    fn parse(options: &'a Args, set: bool) -> Result<SetOptions<'a>, CommandError> {
        let mut parsed = SetOptions::default();
        let mut at = 0usize;
        while let Some(option) = options.get(at) {
            at += 1;
            if let Some(expiry) = ExpiryUnit::keyword(option) {
                let other = parsed.expiry.is_some_and(|(earlier, _)| earlier != expiry);
                let value = options.get(at).filter(|_| !other && !parsed.keep && !parsed.persist);
                parsed.expiry = Some((expiry, value.ok_or(CommandError::Syntax)?));
                at += 1;
            } else if set && args::is(option, "NX") && !parsed.only_present {
                parsed.only_absent = true;
            } else if set && args::is(option, "XX") && !parsed.only_absent {
                parsed.only_present = true;
            } else if set
                && parsed.comparison.is_none()
                && let Some(comparison) = Comparison::parse(option)
            {
                parsed.comparison = Some((comparison, args::get(options, at)?));
                at += 1;
            } else if set && args::is(option, "GET") {
                parsed.get = true;
            } else if set && args::is(option, "KEEPTTL") && parsed.expiry.is_none() {
                parsed.keep = true;
            } else if !set && args::is(option, "PERSIST") && parsed.expiry.is_none() {
                parsed.persist = true;
            } else {
                return Err(CommandError::Syntax);
            }
        }
        if parsed.comparison.is_some() && (parsed.only_absent || parsed.only_present) {
            return Err(CommandError::Syntax);
        }
        Ok(parsed)
    }

    /// The instant of the expiry, if one is given.
    fn instant(&self, tx: &Tx<'_>, command: &'static str) -> Result<Option<u64>, CommandError> {
        self.expiry.map(|(expiry, value)| expiry.instant(value, tx.now_ms(), command)).transpose()
    }
}

fn set(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    let (key, value) = (key(args)?, args::get(args, 2)?);
    if args.len() == 3 {
        tx.set_string(key, value, 0)?;
        return Ok(Reply::Ok);
    }
    let options = SetOptions::parse(args::rest(args, 3), true)?;
    options.comparison.map_or(Ok(()), |(comparison, _)| comparison.check_level(tx))?;
    if options.comparison.is_some() && tx.level() < level::APPLICATIONS {
        // A replica may still run a release that does not know the option.
        return Err(CommandError::Syntax);
    }
    let expire_ms = options.instant(tx, "set")?;
    let has_condition = options.only_absent || options.only_present || options.comparison.is_some();
    if !(options.get || options.keep || has_condition) {
        store(tx, key, value, expire_ms.unwrap_or(0))?;
        return Ok(Reply::Ok);
    }
    let old = if options.get { tx.view().string(key)?.map(|(value, _)| value) } else { None };
    let header = tx.view().type_and_expiry(key)?;
    let refused = match options.comparison {
        Some((comparison, operand)) => !comparison.is_met(&tx.view(), key, operand)?,
        None if header.is_some() => options.only_absent,
        None => options.only_present,
    };
    if !refused {
        let kept = header.filter(|_| options.keep).map_or(0, |(_, expire_ms)| expire_ms);
        store(tx, key, value, expire_ms.unwrap_or(kept))?;
    }
    Ok(match (options.get, refused) {
        (true, _) => bulk_or_nil(old),
        (false, true) => Reply::Nil,
        (false, false) => Reply::Ok,
    })
}

/// The options of a SET; none if they are invalid.
fn set_options(args: &Args) -> SetOptions<'_> {
    SetOptions::parse(args::rest(args, 3), true).unwrap_or_default()
}

fn set_events(it: &mut Events<'_>, expires: bool) {
    it.each_stored('$', "set");
    it.when(expires && !it.changed.is_empty() && it.exists(&it.key), 'g', "expire");
}

/// SET returns the old value only with GET, and otherwise reads it only to compare it.
fn set_key_flags(args: &Args) -> &'static [KeyFlag] {
    let has_get = args::rest(args, 3).iter().any(|word| args::is(word, "GET"));
    if has_get {
        &[Rw, Access, Update]
    } else if set_options(args).comparison.is_some() {
        &[Rw, Update]
    } else {
        &[Ow, Update]
    }
}

fn set_overwrites(args: &Args) -> bool {
    matches!(args, [_, _, _]) || args.len() == 5 && set_options(args).expiry.is_some()
}

/// Whether `key` holds the string `expected`. A string of another length is not read.
fn holds(view: &View<'_>, key: &Bytes, expected: &[u8]) -> Result<bool, CommandError> {
    let Some((value, _)) = view.find_string(key)? else { return Ok(false) };
    if value.length() != length(expected) {
        return Ok(false);
    }
    // In steps, because the whole may be more than a command is allowed to gather.
    for (start, part) in (0..).step_by(COMPARE_BYTES).zip(expected.chunks(COMPARE_BYTES)) {
        if view.blob_bytes(&value, start..start + length(part))? != part {
            return Ok(false);
        }
    }
    Ok(true)
}

fn delifeq(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    let key = key(args)?;
    let is_deleted = holds(&tx.view(), key, args::get(args, 2)?)? && tx.delete(key)?;
    Ok(Reply::Integer(i64::from(is_deleted)))
}

/// Stores a string, unless it expires at once.
fn store(tx: &mut Tx<'_>, key: &Bytes, value: &[u8], expire_ms: u64) -> Result<(), CommandError> {
    if tx.view().is_expired(expire_ms) {
        tx.delete(key)?;
        return Ok(());
    }
    tx.set_string(key, value, expire_ms)
}

fn setnx(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    let key = key(args)?;
    if tx.view().exists(key)? {
        return Ok(Reply::Integer(0));
    }
    tx.set_string(key, args::get(args, 2)?, 0)?;
    Ok(Reply::Integer(1))
}

fn setex(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    set_with_expiry(tx, args, ExpiryUnit::Seconds, "setex")
}

fn psetex(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    set_with_expiry(tx, args, ExpiryUnit::Milliseconds, "psetex")
}

fn set_with_expiry(
    tx: &mut Tx<'_>,
    args: &Args,
    expiry: ExpiryUnit,
    command: &'static str,
) -> CommandResult {
    let expire_ms = expiry.instant(args::get(args, 2)?, tx.now_ms(), command)?;
    tx.set_string(key(args)?, args::get(args, 3)?, expire_ms)?;
    Ok(Reply::Ok)
}

fn getset(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    let entry = tx.edit_string(key(args)?)?;
    let old = tx.current_bytes(&entry)?;
    tx.put_blob(&entry, args::get(args, 2)?, 0)?;
    Ok(bulk_or_nil(old))
}

fn getdel(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    let entry = tx.edit_string(key(args)?)?;
    let old = tx.current_bytes(&entry)?;
    if old.is_some() {
        tx.delete_blob(&entry)?;
    }
    Ok(bulk_or_nil(old))
}

fn getex(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    let options = SetOptions::parse(args::rest(args, 2), false)?;
    let entry = tx.edit_string(key(args)?)?;
    let Some(value) = tx.current_bytes(&entry)? else { return Ok(Reply::Nil) };
    match options.instant(tx, "getex")? {
        Some(expire_ms) if tx.view().is_expired(expire_ms) => tx.delete_blob(&entry)?,
        Some(expire_ms) => tx.put_blob_expiry(&entry, expire_ms)?,
        None if options.persist && entry.expire_ms() != 0 => tx.put_blob_expiry(&entry, 0)?,
        None => {}
    }
    Ok(Reply::Bulk(value))
}

fn getex_events(it: &mut Events<'_>) {
    // PERSIST is the only option of one word.
    it.each_stored('g', if it.args.len() == 3 { "persist" } else { "expire" });
}

fn mset(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    check_pairs(args, "mset")?;
    for (key, value) in args::pairs(args, 1) {
        tx.set_string(key, value, 0)?;
    }
    Ok(Reply::Ok)
}

fn msetnx(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    check_pairs(args, "msetnx")?;
    for (key, _) in args::pairs(args, 1) {
        if tx.view().exists(key)? {
            return Ok(Reply::Integer(0));
        }
    }
    for (key, value) in args::pairs(args, 1) {
        tx.set_string(key, value, 0)?;
    }
    Ok(Reply::Integer(1))
}

/// Every key has a value.
fn check_pairs(args: &Args, command: &'static str) -> Result<(), CommandError> {
    if args.len() % 2 == 1 { Ok(()) } else { Err(CommandError::WrongArity(command)) }
}

fn length(bytes: &[u8]) -> u64 {
    u64::try_from(bytes.len()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests;
