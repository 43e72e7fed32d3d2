//! Adding and trimming entries: XADD, XTRIM and XSETID.

use neokv_encoding::level;
use neokv_encoding::stream::{self, Id, Subkey};
use neokv_engine::Direction;
use neokv_resp::Reply;

use super::open_stream::{OpenStream, id_reply};
use super::parse::{self, refusal};
use super::policy::Policy;
use crate::command::args::{self, is};
use crate::command::declare::Events;
use crate::command::{Args, CommandResult};
use crate::error::CommandError;
use crate::keyspace::Tx;
use crate::number;

/// `~` removes this many entries at a time or none, so most appends open no cursor.
pub(super) const BATCH: u64 = 100;

/// The most entries that `~` removes in one command unless LIMIT says otherwise.
const DEFAULT_LIMIT: u64 = 100 * BATCH;

/// Which entries a trim keeps.
#[derive(Clone, Copy)]
enum Keep {
    Newest(u64),
    From(Id),
}

/// The options of XADD and XTRIM.
#[derive(Default)]
struct Options {
    keep: Option<Keep>,
    is_approximate: bool,
    limit: Option<u64>,
    must_exist: bool,
    policy: Option<Policy>,
}

impl Options {
    /// Reads options up to the first word that is none, and returns the words from there on.
    fn parse<'a>(
        tx: &Tx<'_>,
        mut words: &'a Args,
        is_xadd: bool,
    ) -> Result<(Options, &'a Args), CommandError> {
        let mut options = Options::default();
        loop {
            words = match words {
                [name, _, ..] if is(name, "MAXLEN") || is(name, "MINID") => {
                    options.threshold(is(name, "MAXLEN"), args::rest(words, 1))?
                }
                [name, limit, rest @ ..] if is(name, "LIMIT") => {
                    options.limit = Some(count(limit, "ERR The LIMIT argument must be >= 0.")?);
                    rest
                }
                [name, rest @ ..] if is_xadd && is(name, "NOMKSTREAM") => {
                    options.must_exist = true;
                    rest
                }
                [name, rest @ ..] if tx.takes_import_forms() && Policy::parse(name).is_some() => {
                    options.policy = Policy::parse(name);
                    rest
                }
                [name, rest @ ..]
                    if let (None, Some(policy)) = (options.policy, Policy::parse(name)) =>
                {
                    tx.check_option(policy.name(), level::REDIS_8)?;
                    options.policy = Some(policy);
                    rest
                }
                _ => return Ok((options, words)),
            }
        }
    }

    /// Reads `[~ | =] threshold`, and returns the words after it.
    fn threshold<'a>(
        &mut self,
        is_length: bool,
        words: &'a Args,
    ) -> Result<&'a Args, CommandError> {
        if self.keep.is_some() {
            return Err(refusal(
                "ERR syntax error, MAXLEN and MINID options at the same time are not compatible",
            ));
        }
        let (threshold, rest) = match words {
            [operator, threshold, rest @ ..] if operator == "~" || operator == "=" => {
                self.is_approximate = operator == "~";
                (threshold, rest)
            }
            _ => words.split_first().ok_or(CommandError::Syntax)?,
        };
        self.keep = Some(if is_length {
            Keep::Newest(count(threshold, "ERR The MAXLEN argument must be >= 0.")?)
        } else {
            Keep::From(parse::id(threshold)?)
        });
        Ok(rest)
    }

    fn check(&self, is_xadd: bool) -> Result<(), CommandError> {
        Err(refusal(match (self.keep, self.limit) {
            (None, Some(1..)) => {
                "ERR syntax error, LIMIT cannot be used without specifying a trimming strategy"
            }
            (None, _) if !is_xadd => {
                "ERR syntax error, XTRIM must be called with a trimming strategy"
            }
            (_, Some(_)) if !self.is_approximate => {
                "ERR syntax error, LIMIT cannot be used without the special ~ option"
            }
            _ => return Ok(()),
        }))
    }
}

fn count(arg: &[u8], if_negative: &'static str) -> Result<u64, CommandError> {
    u64::try_from(number::integer(arg)?).map_err(|_| refusal(if_negative))
}

pub(super) fn xadd(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    let key = args::get(args, 1)?;
    let (options, rest) = Options::parse(tx, args::rest(args, 2), true)?;
    let wanted = rest.first().filter(|id| *id != "*").map(|id| parse::new_id(id)).transpose()?;
    options.check(true)?;
    let fields = args::rest(rest, 1);
    if fields.is_empty() || !fields.len().is_multiple_of(2) {
        return Err(CommandError::WrongArity("xadd"));
    }
    if wanted == Some((0, Some(0))) {
        return Err(refusal("ERR The ID specified in XADD must be greater than 0-0"));
    }
    let mut stream = match OpenStream::find(&tx.view(), key)? {
        Some(stream) => stream,
        None if options.must_exist => return Ok(Reply::Nil),
        None => OpenStream::create(tx, key)?,
    };
    let id = next_id(stream.last_id(), wanted, tx.now_ms())?;
    let entry = stream::encode_fields(fields);
    tx.replace_part(&stream.rows, &Subkey::Entry(id).encode(), &entry, None)?;
    if stream.length() == 0 {
        stream.state.first = id;
    }
    stream.rows.grow()?;
    stream.rows.meta.set_last_id(id);
    trim(tx, &mut stream, &options)?;
    stream.save(tx)?;
    Ok(id_reply(id))
}

pub(super) fn xadd_events(it: &mut Events<'_>) {
    it.each_changed('t', "xadd");
    it.when(!it.changed.is_empty() && !it.has_grown(), 't', "xtrim");
}

/// The id of a new entry, which must be greater than `last`.
fn next_id(last: Id, wanted: Option<(u64, Option<u64>)>, now_ms: u64) -> Result<Id, CommandError> {
    let least = last.successor().ok_or(refusal(
        "ERR The stream has exhausted the last possible ID, unable to add more items",
    ))?;
    let id = match wanted {
        None => least.max(Id { ms: now_ms, seq: 0 }),
        Some((ms, None)) if ms == least.ms => least,
        Some((ms, seq)) => Id { ms, seq: seq.unwrap_or(0) },
    };
    if id < least {
        return Err(refusal(
            "ERR The ID specified in XADD is equal or smaller than the target stream top item",
        ));
    }
    Ok(id)
}

pub(super) fn xtrim(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    tx.spare_waiters();
    let (options, []) = Options::parse(tx, args::rest(args, 2), false)? else {
        return Err(CommandError::Syntax);
    };
    options.check(false)?;
    let Some(mut stream) = OpenStream::find(&tx.view(), args::get(args, 1)?)? else {
        return Ok(Reply::Integer(0));
    };
    let removed = trim(tx, &mut stream, &options)?;
    stream.save(tx)?;
    Ok(Reply::count(removed))
}

/// Removes entries from the front, a batch at a time; returns how many.
fn trim(tx: &mut Tx<'_>, stream: &mut OpenStream, options: &Options) -> Result<u64, CommandError> {
    let Some(keep) = options.keep else { return Ok(0) };
    let limit = parse::unlimited_if_zero(options.limit.unwrap_or(DEFAULT_LIMIT));
    // An import's trim with a policy is always exact, because the source has chosen its extent.
    let is_import = tx.takes_import_forms();
    if let Some(policy) = options.policy.filter(|it| *it != Policy::KeepRef || is_import) {
        // As in Redis, `~` brings only the limit here, and no batches.
        let is_limited = options.is_approximate && !is_import;
        let least = if is_limited { stream.length().saturating_sub(limit) } else { 0 };
        return match keep {
            Keep::Newest(length) => policy.trim(tx, stream, (length.max(least), None)),
            Keep::From(id) => policy.trim(tx, stream, (least, Some(id))),
        };
    }
    let mut removed = 0;
    loop {
        let batch = stream.length().min(BATCH);
        let most = match keep {
            Keep::Newest(length) => stream.length().saturating_sub(length).min(batch),
            Keep::From(id) if stream.state.first < id => batch,
            Keep::From(_) => 0,
        };
        if most == 0 || (options.is_approximate && (most < batch || removed + batch > limit)) {
            return Ok(removed);
        }
        // One more than may go: it becomes the first entry.
        let ids = stream.edge(&tx.view(), most + 1, Direction::Forward)?;
        let goes = |(at, id): &(u64, &Id)| {
            *at < most && !matches!(keep, Keep::From(least) if **id >= least)
        };
        let going = (0..).zip(&ids).take_while(goes).count();
        if going == 0 || (options.is_approximate && (going as u64) < batch) {
            return Ok(removed);
        }
        ids.iter().take(going).try_for_each(|id| stream.remove(tx, *id))?;
        stream.state.first = ids.get(going).copied().unwrap_or_default();
        removed += going as u64;
    }
}

pub(super) fn xsetid(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    tx.spare_waiters();
    tx.spare_watches();
    let last = parse::id(args::get(args, 2)?)?;
    let (mut added, mut max_deleted) = (None, Id::ZERO);
    for option in args::rest(args, 3).chunks(2) {
        match option {
            [name, value] if is(name, "ENTRIESADDED") => {
                added = Some(count(value, "ERR entries_added must be positive")?);
            }
            [name, value] if is(name, "MAXDELETEDID") => {
                max_deleted = parse::id(value)?;
                if last < max_deleted {
                    return Err(too_small("ID", "provided max_deleted_entry_id"));
                }
            }
            _ => return Err(CommandError::Syntax),
        }
    }
    let view = tx.view();
    let mut stream =
        OpenStream::find(&view, args::get(args, 1)?)?.ok_or(CommandError::NoSuchKey)?;
    // XADD could otherwise use the id of a deleted entry again.
    if last < stream.state.max_deleted && tx.level() >= level::CORRECTIONS {
        return Err(refusal(
            "ERR The ID specified in XSETID is smaller than current max_deleted_entry_id",
        ));
    }
    if stream.edge(&view, 1, Direction::Reverse)?.pop().is_some_and(|top| last < top) {
        return Err(too_small("ID", "target stream top item"));
    }
    if let Some(added) = added {
        let removed = added.checked_sub(stream.length());
        stream.state.removed =
            removed.ok_or_else(|| too_small("entries_added", "target stream length"))?;
    }
    if max_deleted != Id::ZERO {
        stream.state.max_deleted = max_deleted;
    }
    stream.rows.meta.set_last_id(last);
    stream.save(tx)?;
    Ok(Reply::Ok)
}

fn too_small(what: &str, than: &str) -> CommandError {
    CommandError::custom(format!("ERR The {what} specified in XSETID is smaller than the {than}"))
}
