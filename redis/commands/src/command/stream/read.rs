//! Reading entries: XLEN, XRANGE, XREVRANGE, XREAD and XREADGROUP.

use std::time::Duration;

use bytes::Bytes;
use neokv_encoding::level;
use neokv_encoding::metadata::KeyType;
use neokv_encoding::stream::{Id, Pending};
use neokv_engine::Direction;
use neokv_resp::Reply;

use super::open_group::{self, OpenGroup, one_more_delivery};
use super::open_stream::{INCONSISTENT, OpenStream, counted_id, entry_reply};
use super::parse::{self, refusal};
use crate::command::args::{self, is};
use crate::command::declare::Blocks;
use crate::command::{Args, CommandResult};
use crate::error::CommandError;
use crate::keyspace::{ReplyLimit, Tx, View};
use crate::number;

/// The minimum time between two scans of the pending entries by a blocked XREADGROUP with CLAIM.
const MIN_CLAIM_POLL_MS: u64 = 100;

pub(super) const XREAD_BLOCKS: Blocks = Blocks {
    resolve: Some(resolve),
    ..Blocks::new(KeyType::Stream, |args| Request::parse(args, false).ok()?.timeout)
};

/// Needs no undo: what a lost reply held stays pending, and can be claimed.
pub(super) const XREADGROUP_BLOCKS: Blocks =
    Blocks::new(KeyType::Stream, |args| Request::parse(args, true).ok()?.timeout);

pub(super) fn xlen(view: &View<'_>, args: &Args) -> CommandResult {
    let stream = view.open(args::get(args, 1)?, KeyType::Stream)?;
    Ok(Reply::count(stream.map_or(0, |stream| stream.size())))
}

pub(super) fn xrange(view: &View<'_>, args: &Args) -> CommandResult {
    let ids = parse::range(args::get(args, 2)?, args::get(args, 3)?)?;
    range(view, args, ids, Direction::Forward)
}

pub(super) fn xrevrange(view: &View<'_>, args: &Args) -> CommandResult {
    let ids = parse::range(args::get(args, 3)?, args::get(args, 2)?)?;
    range(view, args, ids, Direction::Reverse)
}

fn range(view: &View<'_>, args: &Args, ids: parse::Ids, direction: Direction) -> CommandResult {
    let mut count = u64::MAX;
    for option in args::rest(args, 4).chunks(2) {
        count = match option {
            [name, count] if is(name, "COUNT") => parse::at_least_zero(number::integer(count)?),
            _ => return Err(CommandError::Syntax),
        };
    }
    Ok(match OpenStream::find(view, args::get(args, 1)?)? {
        None => Reply::Array(Vec::new()),
        Some(_) if count == 0 => Reply::NilArray,
        Some(stream) => {
            Reply::Array(stream.entries(view, ids, (count, direction), &mut view.reply_limit())?)
        }
    })
}

/// The arguments of XREAD and XREADGROUP.
#[derive(Default)]
struct Request<'a> {
    count: u64,
    timeout: Option<Duration>,
    /// Group and consumer.
    reader: Option<(&'a Bytes, &'a Bytes)>,
    no_ack: bool,
    /// With CLAIM, the idle time from which pending entries are taken.
    min_idle_ms: Option<u64>,
    keys: &'a Args,
    ids: &'a Args,
}

impl<'a> Request<'a> {
    fn parse(args: &'a Args, in_group: bool) -> Result<Request<'a>, CommandError> {
        let mut request = Request { count: u64::MAX, ..Request::default() };
        let only_in_group = |option: &str| match in_group {
            true => Ok(()),
            false => Err(CommandError::custom(format!(
                "ERR The {option} option is only supported by XREADGROUP. You called XREAD instead."
            ))),
        };
        let mut words = args::rest(args, 1);
        let streams = loop {
            words = match words {
                [name, ms, rest @ ..] if is(name, "BLOCK") => {
                    request.timeout = Some(timeout(ms)?);
                    rest
                }
                [name, count, rest @ ..] if is(name, "COUNT") => {
                    let count = parse::at_least_zero(number::integer(count)?);
                    request.count = parse::unlimited_if_zero(count);
                    rest
                }
                [name, group, consumer, rest @ ..] if is(name, "GROUP") => {
                    only_in_group("GROUP")?;
                    request.reader = Some((group, consumer));
                    rest
                }
                [name, ms, rest @ ..] if is(name, "CLAIM") => {
                    only_in_group("CLAIM")?;
                    request.min_idle_ms = Some(min_idle_ms(ms)?);
                    rest
                }
                [name, rest @ ..] if is(name, "NOACK") => {
                    only_in_group("NOACK")?;
                    request.no_ack = true;
                    rest
                }
                [name, rest @ ..] if is(name, "STREAMS") && !rest.is_empty() => break rest,
                _ => return Err(CommandError::Syntax),
            }
        };
        if !streams.len().is_multiple_of(2) {
            let (name, id) = if in_group { ("xreadgroup", '>') } else { ("xread", '$') };
            return Err(CommandError::custom(format!(
                "ERR Unbalanced '{name}' list of streams: for each stream key an ID or '{id}' must \
                 be specified."
            )));
        }
        (request.keys, request.ids) = streams.split_at(streams.len() / 2);
        Ok(request)
    }
}

/// The COUNT, the timeout and the ID of an XREAD; `None` if it names several streams.
pub fn single_xread(args: &Args) -> Result<Option<(u64, Option<Duration>, Bytes)>, CommandError> {
    let Request { count, timeout, ids, .. } = Request::parse(args, false)?;
    Ok(if let [id] = ids { Some((count, timeout, id.clone())) } else { None })
}

fn timeout(arg: &[u8]) -> Result<Duration, CommandError> {
    let ms = parse::integer_or(arg, "ERR timeout is not an integer or out of range")?;
    let ms = u64::try_from(ms).map_err(|_| refusal("ERR timeout is negative"))?;
    Ok(Duration::from_millis(ms))
}

fn min_idle_ms(arg: &[u8]) -> Result<u64, CommandError> {
    let ms = parse::integer_or(arg, "ERR min-idle-time is not an integer or out of range")?;
    u64::try_from(ms).map_err(|_| refusal("ERR min-idle-time must be a positive integer"))
}

/// The id after which XREAD reads a stream.
fn position(stream: Option<&OpenStream>, id: &Bytes) -> Result<Id, CommandError> {
    match &id[..] {
        b"$" => Ok(stream.map_or(Id::ZERO, OpenStream::last_id)),
        b"+" => {
            let last = stream.filter(|stream| stream.length() > 0).map(OpenStream::last_id);
            Ok(last.and_then(Id::predecessor).unwrap_or_default())
        }
        b">" => Err(refusal(
            "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> \
             <consumer> option.",
        )),
        id => parse::id(id),
    }
}

/// The arguments of XREAD with each `$` and `+` replaced, so that later entries end the wait.
fn resolve(view: &View<'_>, args: &Args) -> Result<Vec<Bytes>, CommandError> {
    let request = Request::parse(args, false)?;
    let mut words = args.to_vec();
    words.truncate(args.len() - request.ids.len());
    for (key, id) in request.keys.iter().zip(request.ids) {
        words.push(position(OpenStream::find(view, key)?.as_ref(), id)?.to_string().into());
    }
    Ok(words)
}

/// What a blocked XREAD or XREADGROUP waits for.
#[derive(Debug, PartialEq, Eq)]
pub enum Awaited<'a> {
    /// Entries after these IDs, one for each key.
    After(Vec<Id>),
    /// Entries that the consumer group of this name has not read.
    Group(&'a Bytes),
}

/// Tells what the arguments of a blocked command wait for, once each `$` is replaced.
pub fn awaited(args: &Args) -> Awaited<'_> {
    // A command with invalid arguments does not block.
    let request = Request::parse(args, true).unwrap_or_default();
    let ids = request.ids.iter().map(|id| parse::id(id).unwrap_or(Id::MAX));
    request.reader.map_or_else(|| Awaited::After(ids.collect()), |(name, _)| Awaited::Group(name))
}

/// How long until an XREADGROUP that has found nothing may find an entry to claim; `None` without
/// CLAIM. No write announces that, so the command must then run again.
pub fn until_claimable(view: &View<'_>, args: &Args) -> Result<Option<Duration>, CommandError> {
    let request = Request::parse(args, true)?;
    let Some((min_idle_ms, (name, _))) = request.min_idle_ms.zip(request.reader) else {
        return Ok(None);
    };
    // An entry that another consumer gets from now on is not due any sooner.
    let mut wait_ms = min_idle_ms;
    for key in request.keys {
        let Some(stream) = OpenStream::find(view, key)? else { continue };
        let Some(group) = OpenGroup::find(view, &stream, name)? else { continue };
        if let Some((delivered_ms, _)) = group.longest_idle(view, &stream, 0, 1)?.pop() {
            let due_ms = delivered_ms.saturating_add(min_idle_ms);
            wait_ms = wait_ms.min(due_ms.saturating_sub(view.now_ms()));
        }
    }
    Ok(Some(Duration::from_millis(wait_ms.max(MIN_CLAIM_POLL_MS))))
}

pub(super) fn xread(view: &View<'_>, args: &Args) -> CommandResult {
    let request = Request::parse(args, false)?;
    let (mut served, mut limit) = (Vec::new(), view.reply_limit());
    for (key, id) in request.keys.iter().zip(request.ids) {
        let stream = OpenStream::find(view, key)?;
        let ids = parse::after(position(stream.as_ref(), id)?);
        let Some(stream) = stream else { continue };
        let entries = stream.entries(view, ids, (request.count, Direction::Forward), &mut limit)?;
        if !entries.is_empty() {
            served.push((Reply::Bulk(key.clone()), Reply::Array(entries)));
        }
    }
    Ok(keyed(served))
}

fn keyed(served: Vec<(Reply, Reply)>) -> Reply {
    if served.is_empty() { Reply::NilArray } else { Reply::Keyed(served) }
}

pub(super) fn xreadgroup(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    tx.spare_watches();
    tx.spare_waiters();
    let request = Request::parse(args, true)?;
    if request.min_idle_ms.is_some() {
        tx.check_option("CLAIM", level::REDIS_8)?;
    }
    let (name, consumer) =
        request.reader.ok_or(refusal("ERR Missing GROUP option for XREADGROUP"))?;
    let mut positions = Vec::new();
    for (key, id) in request.keys.iter().zip(request.ids) {
        let view = tx.view();
        let missing = || parse::no_key_or_group(key, name, " in XREADGROUP with GROUP option");
        let stream = OpenStream::find(&view, key)?.ok_or_else(missing)?;
        OpenGroup::find(&view, &stream, name)?.ok_or_else(missing)?;
        positions.push(history_position(id)?);
    }
    let mut delivery = Delivery { request: &request, consumer, limit: tx.view().reply_limit() };
    let mut served = Vec::new();
    for (key, position) in request.keys.iter().zip(positions) {
        // Opened again, because a key may be named twice.
        let stream = OpenStream::find(&tx.view(), key)?.ok_or(INCONSISTENT)?;
        let mut group = OpenGroup::find(&tx.view(), &stream, name)?.ok_or(INCONSISTENT)?;
        let entries = match position {
            Some(id) => delivery.repeat(tx, &stream, &mut group, id)?,
            None => delivery.advance(tx, &stream, &mut group)?,
        };
        if position.is_some() || !entries.is_empty() {
            group.touch(&tx.view(), consumer, position.is_none() && !request.no_ack)?;
            served.push((Reply::Bulk(key.clone()), Reply::Array(entries)));
        } else {
            group.note_attempt(&tx.view(), consumer)?;
        }
        group.save(tx)?;
    }
    Ok(keyed(served))
}

/// Whether the consumer of an XREADGROUP exists in the stream under `key`.
pub(super) fn has_reader(view: &View<'_>, key: &Bytes, args: &Args) -> bool {
    let reader = Request::parse(args, true).ok().and_then(|request| request.reader);
    reader.is_some_and(|(group, name)| open_group::has_consumer(view, key, group, name))
}

/// The id after which XREADGROUP repeats pending entries; `None` if it asks for new ones.
fn history_position(id: &[u8]) -> Result<Option<Id>, CommandError> {
    match id {
        b">" => Ok(None),
        [sign @ (b'$' | b'+')] => Err(CommandError::custom(format!(
            "ERR The {0} ID is meaningless in the context of XREADGROUP: you want to read the \
             history of this consumer by specifying a proper ID, or use the > ID to get new \
             messages. The {0} ID would just return an empty result set.",
            char::from(*sign)
        ))),
        // Redis takes the greatest id for `>`.
        id => Ok(Some(parse::id(id)?).filter(|id| *id != Id::MAX)),
    }
}

/// One XREADGROUP, across its streams.
struct Delivery<'a> {
    request: &'a Request<'a>,
    consumer: &'a Bytes,
    limit: ReplyLimit,
}

impl Delivery<'_> {
    /// With CLAIM, transfers the idle entries to the consumer. They stay pending despite NOACK.
    fn claim(
        &mut self,
        tx: &mut Tx<'_>,
        stream: &OpenStream,
        group: &mut OpenGroup<'_>,
    ) -> Result<Vec<Reply>, CommandError> {
        let mut entries = Vec::new();
        let Some(min_idle_ms) = self.request.min_idle_ms else { return Ok(entries) };
        for (_, id) in group.longest_idle(&tx.view(), stream, min_idle_ms, self.request.count)? {
            let old = group.pending(&tx.view(), id)?.ok_or(INCONSISTENT)?;
            let fields = stream.entry(&tx.view(), id)?.ok_or(INCONSISTENT)?;
            let idle_ms = tx.now_ms().saturating_sub(old.delivered_ms);
            entries.push(self.reply(id, &fields, [idle_ms, old.deliveries])?);
            let new = Pending {
                delivered_ms: tx.now_ms(),
                deliveries: one_more_delivery(tx, old.deliveries),
                consumer: self.consumer.to_vec(),
            };
            group.assign(tx, id, Some(&old), &new)?;
            group.touch(&tx.view(), self.consumer, true)?;
        }
        Ok(entries)
    }

    /// An entry as the client gets it. CLAIM adds its `history`: the idle time, and the number of
    /// earlier deliveries.
    fn reply(&mut self, id: Id, fields: &[u8], history: [u64; 2]) -> CommandResult {
        let mut reply = entry_reply(id, fields, &mut self.limit)?;
        if let (Reply::Array(parts), Some(_)) = (&mut reply, self.request.min_idle_ms) {
            for number in history {
                self.limit.add(0)?;
                parts.push(Reply::Integer(number.cast_signed()));
            }
        }
        Ok(reply)
    }

    /// Delivers the entries that it can claim, and then those that the group has not read.
    fn advance(
        &mut self,
        tx: &mut Tx<'_>,
        stream: &OpenStream,
        group: &mut OpenGroup<'_>,
    ) -> Result<Vec<Reply>, CommandError> {
        let (mut ids, mut entries) = (Vec::new(), self.claim(tx, stream, group)?);
        let unread = parse::after(group.row.last_delivered);
        let extent = (self.request.count - entries.len() as u64, Direction::Forward);
        stream.each_entry(&tx.view(), unread, extent, |id, fields| {
            ids.push(id);
            entries.push(self.reply(id, fields, [0, 0])?);
            Ok(())
        })?;
        let new =
            Pending { delivered_ms: tx.now_ms(), deliveries: 1, consumer: self.consumer.to_vec() };
        for id in ids {
            group.row.entries_read = stream.read_with(&group.row, id, tx.level());
            group.row.last_delivered = id;
            if !self.request.no_ack {
                // After XGROUP SETID or XCLAIM FORCE, an unread entry may be pending already.
                let old = group.pending(&tx.view(), id)?;
                group.assign(tx, id, old.as_ref(), &new)?;
            }
        }
        Ok(entries)
    }

    /// Delivers the consumer's pending entries again.
    fn repeat(
        &mut self,
        tx: &mut Tx<'_>,
        stream: &OpenStream,
        group: &mut OpenGroup<'_>,
        after: Id,
    ) -> Result<Vec<Reply>, CommandError> {
        let (view, mut repeated, mut entries) = (tx.view(), Vec::new(), Vec::new());
        group.each_pending(&view, Some(self.consumer), parse::after(after), |id, pending| {
            entries.push(match stream.entry(&view, id)? {
                Some(fields) => {
                    self.limit.add(pending.consumer.len())?;
                    repeated.push((id, pending));
                    entry_reply(id, &fields, &mut self.limit)?
                }
                None => Reply::Array(vec![counted_id(id, &mut self.limit)?, Reply::NilArray]),
            });
            Ok((entries.len() as u64) < self.request.count)
        })?;
        for (id, old) in repeated {
            let (delivered_ms, deliveries) = (tx.now_ms(), one_more_delivery(tx, old.deliveries));
            group.assign(
                tx,
                id,
                Some(&old),
                &Pending { delivered_ms, deliveries, ..old.clone() },
            )?;
        }
        Ok(entries)
    }
}
