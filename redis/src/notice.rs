//! What stores tell each other outside the log, and its bytes.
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
use neokv_resp::{Parser, ParserLimits};

use crate::config::EventClasses;
use crate::pubsub::{ChannelKind, Message, SubscriberCount};

const TAG: u8 = 2;

/// One thing that another store is asked to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    /// Deliver a message to its subscribers.
    Publish(Message),
    /// Forget a watch.
    Unwatch {
        /// What WATCH has returned.
        token: u64,
    },
    /// SCRIPT LOAD.
    LoadScript {
        /// Whose script it is.
        namespace: u32,
        /// Its text.
        body: Bytes,
    },
    /// SCRIPT FLUSH.
    FlushScripts {
        /// Whose scripts.
        namespace: u32,
    },
    /// SCRIPT KILL.
    KillScripts {
        /// Whose scripts.
        namespace: u32,
    },
    /// CONFIG SET of `notify-keyspace-events`.
    SelectEvents(EventClasses),
}

/// What a batch carries: a [`Notice`], or one of the requests that were added later.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Item {
    Notice(Notice),
    /// A count on the sender has changed.
    Subscribers(SubscriberCount),
    /// The rest of this batch are all counts of the sender, whose stream continues with `next`.
    Resync {
        next: u64,
    },
    /// Do to the receiver's clients what a subcommand of CLIENT with these arguments does.
    Clients(ClientAction, Vec<Bytes>),
    /// The sender's catalog: use it if it is newer, and answer whether it is on disk.
    Catalog(Bytes),
    /// Answer with the receiver's catalog if it is newer than this version, else with nothing.
    CatalogAfter(u64),
    /// FUNCTION KILL.
    KillFunctions {
        namespace: u32,
    },
    /// FUNCTION STATS: answer with the function that has been running longest, or with nothing.
    RunningFunction {
        namespace: u32,
    },
    /// A proxy asks for the keys that have changed here.
    Changes(Bytes),
    /// Invalidations for a client here, to which a client of the sender redirects.
    Invalidate(Bytes),
    /// The sender has dropped messages and counts of this namespace.
    Lost {
        namespace: u32,
    },
    /// Answer with the Regions that the receiver leads, as a [`Led`].
    Leaders,
}

/// The Regions that a store leads.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Led {
    pub(crate) store: u64,
    /// The id of each, and its Raft term.
    pub(crate) terms: Vec<(u64, u64)>,
}

impl Led {
    pub(crate) fn encode(&self) -> Bytes {
        let terms = self.terms.iter().flat_map(|(region, term)| [*region, *term]);
        std::iter::once(self.store).chain(terms).flat_map(u64::to_be_bytes).collect()
    }

    pub(crate) fn decode(mut bytes: &[u8]) -> Option<Led> {
        let mut led = Led { store: bytes.try_get_u64().ok()?, terms: Vec::new() };
        while !bytes.is_empty() {
            led.terms.push((bytes.try_get_u64().ok()?, bytes.try_get_u64().ok()?));
        }
        Some(led)
    }
}

/// The subcommands of CLIENT that cover all stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClientAction {
    List,
    Kill,
    Unblock,
}

/// Where a batch stands in its sender's stream. The fields are those of [`Batch`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Head {
    pub(crate) sender: u64,
    pub(crate) run: u64,
    pub(crate) first: u64,
}

/// The answer of a store that has no copy of the sender's subscriber counts.
pub(crate) const RESYNC: Bytes = Bytes::from_static(&[2]);

/// Notices that travel together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    /// The store that sends them.
    pub sender: u64,
    /// Another number each time that the sender's stream starts again.
    pub run: u64,
    /// The number of the first notice in that stream, from 1; 0 outside of it.
    pub first: u64,
    /// The notices, in order.
    pub notices: Vec<Notice>,
}

/// Bytes that are no [`Batch`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed notice from another store; run the same release on all stores")]
pub struct MalformedNotice;

impl Notice {
    /// Its bytes in a batch.
    pub fn encode(&self) -> Bytes {
        let (name, number, texts): (&str, u64, &[&Bytes]) = match self {
            Notice::Publish(Message { namespace, is_sharded, channel, payload }) => {
                let name = if *is_sharded { "spublish" } else { "publish" };
                (name, u64::from(*namespace), &[channel, payload])
            }
            Notice::Unwatch { token } => ("unwatch", *token, &[]),
            Notice::LoadScript { namespace, body } => ("load", u64::from(*namespace), &[body]),
            Notice::FlushScripts { namespace } => ("flush", u64::from(*namespace), &[]),
            Notice::KillScripts { namespace } => ("kill", u64::from(*namespace), &[]),
            Notice::SelectEvents(classes) => ("events", u64::from(classes.bits()), &[]),
        };
        encode(name, number, texts.iter().copied())
    }

    fn decode(words: &[Bytes]) -> Option<Notice> {
        let [name, first, rest @ ..] = words else { return None };
        Some(match (&name[..], rest) {
            (b"publish" | b"spublish", [channel, payload]) => Notice::Publish(Message {
                namespace: number(first)?,
                is_sharded: name == "spublish",
                channel: channel.clone(),
                payload: payload.clone(),
            }),
            (b"unwatch", []) => Notice::Unwatch { token: number(first)? },
            (b"load", [body]) => {
                Notice::LoadScript { namespace: number(first)?, body: body.clone() }
            }
            (b"flush", []) => Notice::FlushScripts { namespace: number(first)? },
            (b"kill", []) => Notice::KillScripts { namespace: number(first)? },
            (b"events", []) => Notice::SelectEvents(EventClasses::from_bits(number(first)?)),
            _ => return None,
        })
    }
}

impl Item {
    /// Its bytes in a batch.
    pub(crate) fn encode(&self) -> Bytes {
        match self {
            Item::Notice(notice) => notice.encode(),
            Item::Subscribers(SubscriberCount { namespace, kind, name, count }) => {
                let kind = match kind {
                    ChannelKind::Channel => "channel",
                    ChannelKind::Pattern => "pattern",
                    ChannelKind::Shard => "shard",
                };
                encode(kind, u64::from(*namespace), [name, &count.to_string().into()])
            }
            Item::Resync { next } => encode("resync", *next, []),
            Item::Clients(ClientAction::List, words) => encode("list", 0, words),
            Item::Clients(ClientAction::Kill, words) => encode("disconnect", 0, words),
            Item::Clients(ClientAction::Unblock, words) => encode("unblock", 0, words),
            Item::Catalog(catalog) => encode("catalog", 0, [catalog]),
            Item::CatalogAfter(version) => encode("catalog-after", *version, []),
            Item::KillFunctions { namespace } => encode("fkill", u64::from(*namespace), []),
            Item::RunningFunction { namespace } => encode("fstats", u64::from(*namespace), []),
            Item::Changes(poll) => encode("changes", 0, [poll]),
            Item::Invalidate(delivery) => encode("invalidate", 0, [delivery]),
            Item::Leaders => encode("leaders", 0, []),
            Item::Lost { namespace } => encode("lost", u64::from(*namespace), []),
        }
    }

    fn decode(words: &[Bytes]) -> Option<Item> {
        let [name, first, rest @ ..] = words else { return None };
        let subscribers = |kind| {
            let [name, count] = rest else { return None };
            let (namespace, name, count) = (number(first)?, name.clone(), number(count)?);
            Some(Item::Subscribers(SubscriberCount { namespace, kind, name, count }))
        };
        match &name[..] {
            b"channel" => subscribers(ChannelKind::Channel),
            b"pattern" => subscribers(ChannelKind::Pattern),
            b"shard" => subscribers(ChannelKind::Shard),
            b"resync" => Some(Item::Resync { next: number(first)? }),
            b"list" => Some(Item::Clients(ClientAction::List, rest.to_vec())),
            b"disconnect" => Some(Item::Clients(ClientAction::Kill, rest.to_vec())),
            b"unblock" => Some(Item::Clients(ClientAction::Unblock, rest.to_vec())),
            b"catalog" => Some(Item::Catalog(rest.first()?.clone())),
            b"catalog-after" => Some(Item::CatalogAfter(number(first)?)),
            b"fkill" => Some(Item::KillFunctions { namespace: number(first)? }),
            b"fstats" => Some(Item::RunningFunction { namespace: number(first)? }),
            b"changes" => Some(Item::Changes(rest.first()?.clone())),
            b"invalidate" => Some(Item::Invalidate(rest.first()?.clone())),
            b"leaders" => Some(Item::Leaders),
            b"lost" => Some(Item::Lost { namespace: number(first)? }),
            _ => Notice::decode(words).map(Item::Notice),
        }
    }
}

impl Batch {
    /// Whether the body of a message between stores is a batch.
    pub fn is_one(body: &[u8]) -> bool {
        body.first() == Some(&TAG)
    }

    /// The bytes of a batch of encoded notices. `head` is the sender, its run and the first number.
    pub fn encode<'a>(head: [u64; 3], notices: impl IntoIterator<Item = &'a Bytes>) -> Bytes {
        let mut out = BytesMut::new();
        out.put_u8(TAG);
        encode_command(&head.map(|number| number.to_string()), &mut out);
        notices.into_iter().for_each(|notice| out.put_slice(notice));
        out.freeze()
    }

    /// Reads a batch.
    ///
    /// # Errors
    /// [`MalformedNotice`], whatever the bytes are.
    pub fn decode(body: Bytes) -> Result<Batch, MalformedNotice> {
        let (Head { sender, run, first }, items) = Batch::decode_items(&body)?;
        let notices = items.into_iter().map(|item| match item {
            Item::Notice(notice) => Ok(notice),
            _ => Err(MalformedNotice),
        });
        Ok(Batch { sender, run, first, notices: notices.collect::<Result<_, _>>()? })
    }

    /// Reads a batch of any format level.
    pub(crate) fn decode_items(body: &[u8]) -> Result<(Head, Vec<Item>), MalformedNotice> {
        let mut input = BytesMut::from(body.strip_prefix(&[TAG]).ok_or(MalformedNotice)?);
        // The sender has kept to its own limits.
        let limits = ParserLimits { max_bulk: 1 << 30, ..ParserLimits::default() };
        let mut parser = Parser::new(limits);
        let mut read = || {
            let head = parser.next(&mut input).ok()??;
            let [sender, run, first] = head.as_slice() else { return None };
            let mut items = Vec::new();
            while !input.is_empty() {
                items.push(Item::decode(&parser.next(&mut input).ok()??)?);
            }
            Some((
                Head { sender: number(sender)?, run: number(run)?, first: number(first)? },
                items,
            ))
        };
        read().ok_or(MalformedNotice)
    }

    /// The answer to a batch.
    pub fn answer(has_effect: bool) -> Bytes {
        Bytes::from_static(if has_effect { &[1] } else { &[0] })
    }
}

fn encode<'t>(name: &str, number: u64, texts: impl IntoIterator<Item = &'t Bytes>) -> Bytes {
    let number = number.to_string();
    let mut words = vec![name.as_bytes(), number.as_bytes()];
    words.extend(texts.into_iter().map(|text| &text[..]));
    // Growing would leave up to half of the allocation unused while it waits in an outbox.
    let mut out = BytesMut::with_capacity(words.iter().map(|word| word.len() + 16).sum());
    encode_command(&words, &mut out);
    out.freeze()
}

fn number<T: std::str::FromStr>(word: &[u8]) -> Option<T> {
    std::str::from_utf8(word).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn batch() -> (Batch, Bytes) {
        let (channel, payload) = (Bytes::from("c"), Bytes::from("hi"));
        let notices = vec![
            Notice::Publish(Message { namespace: 7, is_sharded: false, channel, payload }),
            Notice::Unwatch { token: 9 },
            Notice::LoadScript { namespace: 0, body: "return".into() },
            Notice::FlushScripts { namespace: 0 },
            Notice::KillScripts { namespace: 0 },
            Notice::SelectEvents(EventClasses::parse("Ex").unwrap()),
        ];
        let encoded: Vec<Bytes> = notices.iter().map(Notice::encode).collect();
        (Batch { sender: 1, run: 2, first: 3, notices }, Batch::encode([1, 2, 3], &encoded))
    }

    /// Stores of two releases must agree on them.
    #[test]
    fn a_batch_has_these_bytes() {
        let (batch, bytes) = batch();
        let expected = "\x02*3 $1 1 $1 2 $1 3 *4 $7 publish $1 7 $1 c $2 hi *2 $7 unwatch $1 9 \
                        *3 $4 load $1 0 $6 return *2 $5 flush $1 0 *2 $4 kill $1 0 \
                        *2 $6 events $4 4160 ";
        assert_eq!(bytes, expected.replace(' ', "\r\n"));
        assert_eq!(Batch::decode(bytes), Ok(batch));
    }

    #[test]
    fn the_items_of_level_5_have_these_bytes() {
        let count = |kind| SubscriberCount { namespace: 7, kind, name: "c".into(), count: 2 };
        for (item, expected) in [
            (Item::Subscribers(count(ChannelKind::Channel)), "*4 $7 channel $1 7 $1 c $1 2 "),
            (Item::Subscribers(count(ChannelKind::Pattern)), "*4 $7 pattern $1 7 $1 c $1 2 "),
            (Item::Subscribers(count(ChannelKind::Shard)), "*4 $5 shard $1 7 $1 c $1 2 "),
            (Item::Changes("p".into()), "*3 $7 changes $1 0 $1 p "),
            (Item::Invalidate("d".into()), "*3 $10 invalidate $1 0 $1 d "),
            (Item::Resync { next: 9 }, "*2 $6 resync $1 9 "),
            (Item::Clients(ClientAction::List, vec![]), "*2 $4 list $1 0 "),
            (Item::Clients(ClientAction::Kill, vec!["a".into()]), "*3 $10 disconnect $1 0 $1 a "),
            (Item::Clients(ClientAction::Unblock, vec!["5".into()]), "*3 $7 unblock $1 0 $1 5 "),
            (Item::Catalog("c".into()), "*3 $7 catalog $1 0 $1 c "),
            (Item::CatalogAfter(9), "*2 $13 catalog-after $1 9 "),
        ] {
            assert_eq!(item.encode(), expected.replace(' ', "\r\n"));
            let decoded = Batch::decode_items(&Batch::encode([1, 2, 3], [&item.encode()]));
            assert_eq!(decoded, Ok((Head { sender: 1, run: 2, first: 3 }, vec![item])));
        }
    }

    #[test]
    fn the_question_for_leaders_and_its_answer_have_these_bytes() {
        assert_eq!(Item::Leaders.encode(), "*2\r\n$7\r\nleaders\r\n$1\r\n0\r\n");
        let led = Led { store: 1, terms: vec![(2, 3)] };
        let bytes = b"\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x03";
        assert_eq!(led.encode(), bytes[..]);
        assert_eq!((Led::decode(bytes), Led::decode(&bytes[..23])), (Some(led), None));
    }

    proptest! {
        #[test]
        fn no_bytes_make_decoding_panic(
            cut in 0..180usize,
            bytes in proptest::collection::vec(any::<u8>(), 0..40),
        ) {
            let good = batch().1;
            let _ = Batch::decode([&good[..cut.min(good.len())], &bytes[..]].concat().into());
        }
    }
}
