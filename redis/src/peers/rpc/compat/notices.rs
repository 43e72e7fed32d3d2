//! Notices and questions.
//!
//! ```text
//! batch    2 · [sender, run, number of the first] · notice …
//! notice   [publish or spublish, namespace, channel, text]    [unwatch, token]
//!          [load, namespace, script]    [flush, namespace]    [kill, namespace]    [events, bits]
//!          from format level 5:
//!          [channel or pattern or shard, namespace, name, subscribers]    [resync, next number]
//!          [list or disconnect or unblock, 0, word …]    [lost, namespace]
//!          [catalog, 0, catalog]    [catalog-after, version]
//!          [fkill or fstats, namespace]
//!          [changes, 0, poll]    [invalidate, 0, delivery]
//!          at any level, and refused by releases before 0.1.4: [leaders, 0]
//! answer   one byte: 1 if a script was killed, 2 to ask for a resync, else 0;
//!          to a request about clients, lines or a count as text;
//!          to fstats, [milliseconds, word …] or nothing;
//!          to leaders, store u64 · (Region u64 · term u64) …;
//!          to catalog, 1 if it is on disk; to catalog-after, a newer catalog or nothing
//! ```
//!
//! Brackets are RESP arrays. The first byte tells a batch from a forwarded command. A batch whose
//! first number is 0 stands outside of its sender's ordered stream.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use neokv_resp::client::encode_command;
use prost::Message;

use super::{number, word};
use crate::peers::rpc::subscribers::Kind;
use crate::peers::rpc::{
    Ack, Action, Body, Data, Empty, Item, Leaders, Notices, Position, Publish, Question,
    RespReader, Response, Resync, RunningFunction, Subscribers, command_bytes, decode_bounded,
};

pub(crate) const TAG: u8 = 2;

/// What an answer holds.
#[derive(Clone, Copy)]
pub(crate) enum Expected {
    Ack,
    Changes,
    Count,
    Data,
    Leaders,
    RunningFunction,
}

pub(crate) fn batch(first: Position, notices: impl IntoIterator<Item = Bytes>) -> Bytes {
    let mut out = BytesMut::new();
    out.put_u8(TAG);
    encode_command(&[first.sender, first.run, first.number].map(word), &mut out);
    notices.into_iter().for_each(|notice| out.put_slice(&notice));
    out.freeze()
}

fn notice(name: &'static str, number: impl Into<u64>, texts: &[Bytes]) -> Bytes {
    command_bytes(&[&[name.into(), word(number.into())], texts].concat())
}

pub(super) fn encode_request(body: Body) -> Option<Bytes> {
    let clients = |name, command| {
        let words = RespReader::new(command).command().ok()?;
        Some(notice(name, 0u8, words.get(1..)?))
    };
    let alone = match body {
        Body::Notices(Notices { first, items }) => {
            return Some(batch(first.unwrap_or_default(), items.into_iter().map(encode_item)));
        }
        Body::Resync(Resync { next, counts }) => {
            let start = std::iter::once(notice("resync", next?.number, &[]));
            let notices = start.chain(counts.into_iter().map(encode_item));
            return Some(batch(Position { number: 0, ..next? }, notices));
        }
        Body::PollChanges(poll) => notice("changes", 0u8, &[poll.encode_to_vec().into()]),
        Body::Invalidate(keys) => notice("invalidate", 0u8, &[keys.encode_to_vec().into()]),
        Body::Query(query) => match query.question? {
            Question::ListClients(command) => clients("list", command)?,
            Question::KillClients(command) => clients("disconnect", command)?,
            Question::UnblockClient(command) => clients("unblock", command)?,
            Question::AdoptCatalog(catalog) => notice("catalog", 0u8, &[catalog]),
            Question::CatalogAfter(version) => notice("catalog-after", version, &[]),
            Question::KillFunctions(namespace) => notice("fkill", namespace, &[]),
            Question::RunningFunction(namespace) => notice("fstats", namespace, &[]),
            Question::Leaders(_) => notice("leaders", 0u8, &[]),
            Question::RenewLease(_) => return None,
        },
        _ => return None,
    };
    // No release looks at the sender of these.
    Some(batch(Position::default(), [alone]))
}

pub(crate) fn decode_request(bytes: &[u8]) -> Option<Body> {
    let mut reader = RespReader::new(Bytes::copy_from_slice(bytes.strip_prefix(&[TAG])?));
    let [sender, run, first] = &reader.command().ok()?[..] else { return None };
    let first = Position { sender: number(sender)?, run: number(run)?, number: number(first)? };
    let mut notices = Vec::new();
    while reader.end().is_err() {
        notices.push(reader.command().ok()?);
    }
    let items = |skipped| notices.iter().skip(skipped).map(|it| decode_item(it)).collect();
    let stream =
        |items: Option<_>| Some(Body::Notices(Notices { first: Some(first), items: items? }));
    let Some([name, value, texts @ ..]) = notices.first().map(Vec::as_slice) else {
        return stream(items(0));
    };
    let clients = |subcommand| command_bytes(&[&[word(subcommand)], texts].concat());
    Some(match &name[..] {
        b"resync" => {
            let next = Some(Position { number: number(value)?, ..first });
            Body::Resync(Resync { next, counts: items(1)? })
        }
        _ if notices.len() > 1 => return stream(items(0)),
        b"changes" => Body::PollChanges(decode_bounded(texts.first()?.clone(), 0).ok()?),
        b"invalidate" => Body::Invalidate(decode_bounded(texts.first()?.clone(), 0).ok()?),
        b"list" => Question::ListClients(clients("list")).into(),
        b"disconnect" => Question::KillClients(clients("kill")).into(),
        b"unblock" => Question::UnblockClient(clients("unblock")).into(),
        b"catalog" => Question::AdoptCatalog(texts.first()?.clone()).into(),
        b"catalog-after" => Question::CatalogAfter(number(value)?).into(),
        b"fkill" => Question::KillFunctions(number(value)?).into(),
        b"fstats" => Question::RunningFunction(number(value)?).into(),
        b"leaders" => Question::Leaders(Empty {}).into(),
        _ => return stream(items(0)),
    })
}

pub(crate) fn encode_item(Item { namespace, action }: Item) -> Bytes {
    let Some(action) = action else { return Bytes::new() };
    match action {
        Action::Publish(Publish { is_sharded, channel, payload }) => {
            notice(if is_sharded { "spublish" } else { "publish" }, namespace, &[channel, payload])
        }
        Action::Unwatch(token) => notice("unwatch", token, &[]),
        Action::LoadScript(body) => notice("load", namespace, &[body]),
        Action::FlushScripts(_) => notice("flush", namespace, &[]),
        Action::KillScripts(_) => notice("kill", namespace, &[]),
        Action::SelectEvents(bits) => notice("events", bits, &[]),
        Action::Subscribers(it) => {
            let kind = match it.kind() {
                Kind::Channel => "channel",
                Kind::Pattern => "pattern",
                Kind::Shard => "shard",
            };
            notice(kind, namespace, &[it.name, word(it.count)])
        }
        Action::Lost(_) => notice("lost", namespace, &[]),
    }
}

fn decode_item(words: &[Bytes]) -> Option<Item> {
    let [name, value, texts @ ..] = words else { return None };
    let subscribers = |kind: Kind| {
        let [name, count] = texts else { return None };
        let it = Subscribers { kind: kind.into(), name: name.clone(), count: number(count)? };
        Some(Action::Subscribers(it))
    };
    let action = match (&name[..], texts) {
        (b"unwatch", []) => return Some(Item::new(0, Action::Unwatch(number(value)?))),
        (b"events", []) => return Some(Item::new(0, Action::SelectEvents(number(value)?))),
        (b"publish" | b"spublish", [channel, payload]) => Action::Publish(Publish {
            is_sharded: name == "spublish",
            channel: channel.clone(),
            payload: payload.clone(),
        }),
        (b"load", [body]) => Action::LoadScript(body.clone()),
        (b"flush", []) => Action::FlushScripts(Empty {}),
        (b"kill", []) => Action::KillScripts(Empty {}),
        (b"lost", []) => Action::Lost(Empty {}),
        (b"channel", _) => subscribers(Kind::Channel)?,
        (b"pattern", _) => subscribers(Kind::Pattern)?,
        (b"shard", _) => subscribers(Kind::Shard)?,
        _ => return None,
    };
    Some(Item::new(number(value)?, action))
}

pub(super) fn encode_response(response: Response) -> Option<Bytes> {
    Some(match response {
        Response::Ack(ack) => vec![if ack.needs_resync { 2 } else { ack.has_effect.into() }].into(),
        Response::Changes(changes) => changes.encode_to_vec().into(),
        Response::Count(count) => word(count),
        Response::Data(data) => data.bytes,
        Response::Leaders(Leaders { store, regions, terms }) => {
            let pairs = regions.into_iter().zip(terms).flat_map(<[u64; 2]>::from);
            std::iter::once(store).chain(pairs).flat_map(u64::to_be_bytes).collect()
        }
        Response::RunningFunction(it) if it.words.is_empty() => Bytes::new(),
        Response::RunningFunction(it) => {
            command_bytes(&[vec![word(it.duration_ms)], it.words].concat())
        }
        _ => return None,
    })
}

pub(super) fn decode_response(mut bytes: Bytes, expected: Expected) -> Option<Response> {
    Some(match expected {
        Expected::Ack => {
            Response::Ack(Ack { has_effect: *bytes == [1], needs_resync: *bytes == [2] })
        }
        Expected::Changes => Response::Changes(decode_bounded(bytes, 0).ok()?),
        Expected::Count => Response::Count(number(&bytes)?),
        Expected::Data => Response::Data(Data { bytes }),
        Expected::Leaders => {
            let mut leaders = Leaders { store: bytes.try_get_u64().ok()?, ..Leaders::default() };
            while !bytes.is_empty() {
                leaders.regions.push(bytes.try_get_u64().ok()?);
                leaders.terms.push(bytes.try_get_u64().ok()?);
            }
            Response::Leaders(leaders)
        }
        Expected::RunningFunction if bytes.is_empty() => {
            Response::RunningFunction(RunningFunction::default())
        }
        Expected::RunningFunction => {
            let words = RespReader::new(bytes).command().ok()?;
            let (duration, words) = words.split_first()?;
            let duration_ms = number(duration)?;
            Response::RunningFunction(RunningFunction { duration_ms, words: words.to_vec() })
        }
    })
}
