//! What stores tell each other outside the log, and its bytes.
//!
//! ```text
//! batch    2 · [sender, run, number of the first] · notice …
//! notice   [publish or spublish, namespace, channel, text]    [unwatch, token]
//!          [load, namespace, script]    [flush, namespace]    [kill, namespace]    [events, bits]
//! answer   one byte: whether a script was killed
//! ```
//!
//! Brackets are RESP arrays. The first byte tells a batch from a forwarded command. A batch whose
//! first number is 0 stands outside of its sender's ordered stream.

use bytes::{BufMut, Bytes, BytesMut};
use neokv_resp::client::encode_command;
use neokv_resp::{Parser, ParserLimits};

use crate::config::EventClasses;
use crate::pubsub::Message;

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
        let number = number.to_string();
        let mut words = vec![name.as_bytes(), number.as_bytes()];
        words.extend(texts.iter().map(|text| &text[..]));
        // Growing would leave up to half of the allocation unused while it waits in an outbox.
        let mut out = BytesMut::with_capacity(words.iter().map(|word| word.len() + 16).sum());
        encode_command(&words, &mut out);
        out.freeze()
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
        let mut input = BytesMut::from(body.strip_prefix(&[TAG]).ok_or(MalformedNotice)?);
        // The sender has kept to its own limits.
        let mut parser = Parser::new(ParserLimits { max_bulk: 1 << 30, ..ParserLimits::default() });
        let mut read = || {
            let head = parser.next(&mut input).ok()??;
            let [sender, run, first] = head.as_slice() else { return None };
            let mut notices = Vec::new();
            while !input.is_empty() {
                notices.push(Notice::decode(&parser.next(&mut input).ok()??)?);
            }
            Some(Batch {
                sender: number(sender)?,
                run: number(run)?,
                first: number(first)?,
                notices,
            })
        };
        read().ok_or(MalformedNotice)
    }

    /// The answer to a batch.
    pub fn answer(has_effect: bool) -> Bytes {
        Bytes::from_static(if has_effect { &[1] } else { &[0] })
    }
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
