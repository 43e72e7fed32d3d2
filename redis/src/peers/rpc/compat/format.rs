//! The bytes of a request to the leader of a Region, and of its answer.
//!
//! ```text
//! request   1 · head · commands, as the client sent them
//!               kind   region   epoch   namespace   seed   protocol   bytes   commands
//!               write  7        3 · 2   0           99     3          500     2
//!
//! answer    1 · done · commands · places of those that are not the Region's · other replies
//!           1 · refused · reason, and what it names
//! ```
//!
//! After the first byte everything is RESP. Heads and commands are arrays of strings.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use neokv_commands::command::Args;
use neokv_encoding::region::Epoch;
use neokv_resp::client::encode_command;
use neokv_resp::{Protocol, Reply};

use crate::peers::rpc::{FormatError, Head, Kind, Refusal, Reroute, RespReader};

/// How the error begins that stands for a [`Reroute`].
const REROUTE: &str = "TRYAGAIN the script was not executed; it needs the Region of slot ";

/// The version of this format.
const VERSION: u8 = 1;

/// What a command has besides its words, about.
const AROUND: usize = 64;

/// A request that has arrived.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// What it says first.
    pub head: Head,
    /// The words of each command.
    pub commands: Vec<Vec<Bytes>>,
}

/// What came of a request.
#[derive(Clone, Debug, PartialEq)]
pub enum Answer {
    /// The first commands, in order: the reply, or `None` where the Region has not carried the
    /// command out, because its slots are not the Region's any more. Nothing of the commands behind
    /// them has happened.
    Done(Vec<Option<Reply>>),
    /// Nothing was done, unless the reason says otherwise.
    Refused(Refusal),
}

impl Head {
    /// The request with these commands.
    pub fn request(&self, commands: &[&Args]) -> Bytes {
        let bytes = commands.iter().flat_map(|args| args.iter()).map(|arg| arg.len() + AROUND);
        let mut out = BytesMut::with_capacity(bytes.sum::<usize>() + 2 * AROUND);
        let kind = match self.kind {
            Kind::Read => "read",
            Kind::Write => "write",
        };
        let Head { region, epoch, namespace, seed, protocol, reply_bytes, .. } = self;
        out.put_u8(VERSION);
        let head = [
            kind.to_owned(),
            region.to_string(),
            epoch.version.to_string(),
            epoch.conf_ver.to_string(),
            namespace.to_string(),
            seed.to_string(),
            protocol.version().to_string(),
            reply_bytes.to_string(),
            commands.len().to_string(),
        ];
        encode_command(&head, &mut out);
        commands.iter().for_each(|args| encode_command(args, &mut out));
        out.freeze()
    }
}

impl Request {
    /// Reads a request.
    ///
    /// # Errors
    /// [`FormatError`], whatever the bytes are.
    pub fn decode(body: Bytes) -> Result<Request, FormatError> {
        let (head, mut body) = open(body)?;
        let [kind, region, version, conf_ver, namespace, seed, protocol, reply_bytes, count] =
            head.as_slice()
        else {
            return Err(FormatError::Malformed("head"));
        };
        let head = Head {
            kind: match &kind[..] {
                b"read" => Kind::Read,
                b"write" => Kind::Write,
                _ => return Err(FormatError::Malformed("kind")),
            },
            region: number(region)?,
            epoch: Epoch { version: number(version)?, conf_ver: number(conf_ver)? },
            namespace: number(namespace)?,
            seed: number(seed)?,
            protocol: match &protocol[..] {
                b"2" => Protocol::Resp2,
                b"3" => Protocol::Resp3,
                _ => return Err(FormatError::Malformed("protocol")),
            },
            reply_bytes: number(reply_bytes)?,
        };
        // The number may be any: the first command that is not there ends the loop.
        let commands = (0..number::<usize>(count)?).map(|_| body.command());
        let commands = commands.collect::<Result<_, _>>()?;
        body.end()?;
        Ok(Request { head, commands })
    }
}

impl Answer {
    /// The bytes of the answer, for a client that speaks this version of the protocol.
    pub fn encode(&self, protocol: Protocol) -> Bytes {
        let mut out = BytesMut::new();
        out.put_u8(VERSION);
        match self {
            Answer::Done(outcomes) => {
                let mut head = vec!["done".to_owned(), outcomes.len().to_string()];
                let places = outcomes.iter().enumerate().filter(|(_, reply)| reply.is_none());
                head.extend(places.map(|(place, _)| place.to_string()));
                encode_command(&head, &mut out);
                for reply in outcomes.iter().flatten() {
                    escape(reply).as_ref().unwrap_or(reply).write(protocol, &mut out);
                }
            }
            Answer::Refused(refusal) => {
                let mut head = vec!["refused".to_owned()];
                head.extend(refusal.words());
                encode_command(&head, &mut out);
            }
        }
        out.freeze()
    }

    /// Reads an answer.
    ///
    /// # Errors
    /// [`FormatError`], whatever the bytes are.
    pub fn decode(body: Bytes) -> Result<Answer, FormatError> {
        let (head, mut body) = open(body)?;
        let answer = match head.as_slice() {
            [word, count, left @ ..] if word == "done" => {
                let mut left = left.iter().map(number::<usize>).peekable();
                let mut outcomes = Vec::new();
                for place in 0..number::<usize>(count)? {
                    let is_left = left.next_if(|next| *next == Ok(place)).is_some();
                    outcomes.push(if is_left { None } else { Some(unescape(body.reply()?)) });
                }
                match left.next() {
                    None => Answer::Done(outcomes),
                    Some(_) => return Err(FormatError::Malformed("head")),
                }
            }
            [word, reason @ ..] if word == "refused" => Answer::Refused(Refusal::read(reason)?),
            _ => return Err(FormatError::Malformed("head")),
        };
        body.end()?;
        Ok(answer)
    }
}

impl Refusal {
    fn words(&self) -> Vec<String> {
        let (reason, details) = match self {
            Refusal::NotLeader(leader) => ("not-leader", leader.map(|store| store.to_string())),
            Refusal::Changed => ("changed", None),
            Refusal::NotReady => ("not-ready", None),
            Refusal::Busy(waiting) => ("busy", Some(waiting.to_string())),
            Refusal::NoSpace => ("no-space", None),
            Refusal::TooBig(bytes, limit) => {
                return vec!["too-big".to_owned(), bytes.to_string(), limit.to_string()];
            }
            Refusal::Unknown(why) => ("unknown", Some(why.clone())),
            Refusal::Stopped(why) => ("stopped", Some(why.clone())),
        };
        std::iter::once(reason.to_owned()).chain(details).collect()
    }

    fn read(words: &[Bytes]) -> Result<Refusal, FormatError> {
        let text = |word: &Bytes| String::from_utf8_lossy(word).into_owned();
        let (reason, details) = words.split_first().ok_or(FormatError::Malformed("reason"))?;
        Ok(match (&reason[..], details) {
            (b"not-leader", []) => Refusal::NotLeader(None),
            (b"not-leader", [store]) => Refusal::NotLeader(Some(number(store)?)),
            (b"changed", []) => Refusal::Changed,
            (b"not-ready", []) => Refusal::NotReady,
            (b"busy", [waiting]) => Refusal::Busy(number(waiting)?),
            (b"no-space", []) => Refusal::NoSpace,
            (b"too-big", [bytes, limit]) => Refusal::TooBig(number(bytes)?, number(limit)?),
            (b"unknown", [why]) => Refusal::Unknown(text(why)),
            (b"stopped", [why]) => Refusal::Stopped(text(why)),
            _ => return Err(FormatError::Malformed("reason")),
        })
    }
}

/// Checks the version, and reads the head.
fn open(mut body: Bytes) -> Result<(Vec<Bytes>, RespReader), FormatError> {
    match body.try_get_u8() {
        Ok(VERSION) => {}
        Ok(other) => return Err(FormatError::Version(other)),
        Err(_) => return Err(FormatError::Malformed("version")),
    }
    let mut reader = RespReader::new(body);
    Ok((reader.command().map_err(|_| FormatError::Malformed("head"))?, reader))
}

/// What is sent in place of `reply`, if that differs. A script's own error is escaped, so that a
/// script with effects cannot pass for one without and run twice.
fn escape(reply: &Reply) -> Option<Reply> {
    match reply {
        Reply::Error(line) => {
            line.starts_with(REROUTE).then(|| Reply::error(format!("ERR {line}")))
        }
        _ => Reroute::of(reply).map(|Reroute(slot)| Reply::error(format!("{REROUTE}{slot}"))),
    }
}

fn unescape(reply: Reply) -> Reply {
    requested_slot(&reply).map_or(reply, |slot| Reroute(slot).reply())
}

/// The slot by which a script without keys must be routed, if its reply asks for that. It is the
/// reply of an evaluation, or the line that a store sends for it.
fn requested_slot(reply: &Reply) -> Option<u16> {
    let Reply::Error(line) = reply else { return Reroute::of(reply).map(|it| it.0) };
    line.strip_prefix(REROUTE)?.parse().ok()
}

fn number<T: std::str::FromStr>(text: &Bytes) -> Result<T, FormatError> {
    super::number(text).ok_or(FormatError::Malformed("number"))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn head() -> Head {
        Head {
            kind: Kind::Write,
            region: 7,
            epoch: Epoch { version: 3, conf_ver: 2 },
            namespace: 0,
            seed: 99,
            protocol: Protocol::Resp3,
            reply_bytes: 500,
        }
    }

    fn args(line: &str) -> Vec<Bytes> {
        line.split(' ').map(|word| Bytes::copy_from_slice(word.as_bytes())).collect()
    }

    /// Nodes of one cluster may run two releases for a while: these bytes do not change.
    #[test]
    fn a_request_has_these_bytes() {
        let request = Request { head: head(), commands: vec![args("SET a 1"), args("INCR n")] };
        let bytes =
            b"\x01*9\r\n$5\r\nwrite\r\n$1\r\n7\r\n$1\r\n3\r\n$1\r\n2\r\n$1\r\n0\r\n$2\r\n99\
                      \r\n$1\r\n3\r\n$3\r\n500\r\n$1\r\n2\r\n*3\r\n$3\r\nSET\
                      \r\n$1\r\na\r\n$1\r\n1\r\n*2\r\n$4\r\nINCR\r\n$1\r\nn\r\n";
        let commands: Vec<&Args> = request.commands.iter().map(Vec::as_slice).collect();
        assert_eq!(request.head.request(&commands).escape_ascii().to_string(), {
            bytes.escape_ascii().to_string()
        });
        assert_eq!(Request::decode(Bytes::from_static(bytes)), Ok(request));
    }

    #[test]
    fn answers_have_these_bytes() {
        let pairs = Reply::Pairs(vec![(Reply::bulk("m"), Reply::Double(1.5))]);
        let done = Answer::Done(vec![Some(Reply::Ok), None, Some(Reply::Nil), Some(pairs)]);
        let refused = |refusal| Answer::Refused(refusal);
        for (answer, bytes) in [
            (
                done,
                &b"\x01*3\r\n$4\r\ndone\r\n$1\r\n4\r\n$1\r\n1\r\n+OK\r\n$-1\r\n\
                   *2\r\n$1\r\nm\r\n$3\r\n1.5\r\n"[..],
            ),
            (
                refused(Refusal::NotLeader(None)),
                b"\x01*2\r\n$7\r\nrefused\r\n$10\r\nnot-leader\r\n",
            ),
            (
                refused(Refusal::NotLeader(Some(4))),
                b"\x01*3\r\n$7\r\nrefused\r\n$10\r\nnot-leader\r\n$1\r\n4\r\n",
            ),
            (refused(Refusal::Changed), b"\x01*2\r\n$7\r\nrefused\r\n$7\r\nchanged\r\n"),
            (refused(Refusal::NotReady), b"\x01*2\r\n$7\r\nrefused\r\n$9\r\nnot-ready\r\n"),
            (refused(Refusal::Busy(5)), b"\x01*3\r\n$7\r\nrefused\r\n$4\r\nbusy\r\n$1\r\n5\r\n"),
            (refused(Refusal::NoSpace), b"\x01*2\r\n$7\r\nrefused\r\n$8\r\nno-space\r\n"),
            (
                refused(Refusal::TooBig(9, 8)),
                b"\x01*4\r\n$7\r\nrefused\r\n$7\r\ntoo-big\r\n$1\r\n9\r\n$1\r\n8\r\n",
            ),
            (
                refused(Refusal::Unknown("lost".to_owned())),
                b"\x01*3\r\n$7\r\nrefused\r\n$7\r\nunknown\r\n$4\r\nlost\r\n",
            ),
            (
                refused(Refusal::Stopped("damage".to_owned())),
                b"\x01*3\r\n$7\r\nrefused\r\n$7\r\nstopped\r\n$6\r\ndamage\r\n",
            ),
        ] {
            let encoded = answer.encode(Protocol::Resp2);
            assert_eq!(encoded.escape_ascii().to_string(), bytes.escape_ascii().to_string());
            let decoded = Answer::decode(encoded.clone()).unwrap();
            assert_eq!(decoded.encode(Protocol::Resp2), encoded, "{decoded:?}");
            for cut in 0..bytes.len() {
                assert!(Answer::decode(Bytes::copy_from_slice(&bytes[..cut])).is_err(), "{cut}");
            }
        }
    }

    #[test]
    fn a_reroute_travels_as_the_line_that_every_release_knows() {
        let line = "TRYAGAIN the script was not executed; it needs the Region of slot 7";
        let answer = |reply| Answer::Done(vec![Some(reply)]);
        let sent = answer(Reroute(7).reply()).encode(Protocol::Resp3);
        assert!(sent.ends_with(format!("\r\n-{line}\r\n").as_bytes()), "{sent:?}");
        assert_eq!(Answer::decode(sent), Ok(answer(Reroute(7).reply())));
        let forged = answer(Reply::error(line)).encode(Protocol::Resp3);
        assert_eq!(Answer::decode(forged), Ok(answer(Reply::error(format!("ERR {line}")))));
    }

    #[test]
    fn what_cannot_be_read_is_refused_with_a_reason() {
        let request = head().request(&[&args("SET a 1")]);
        for cut in 0..request.len() {
            assert!(Request::decode(request.slice(..cut)).is_err(), "{cut}");
        }
        let text = |bytes: &'static [u8]| {
            Request::decode(Bytes::from_static(bytes)).unwrap_err().to_string()
        };
        assert_eq!(
            text(b"\x02"),
            "unsupported forwarding protocol version 2; run the same release on all nodes"
        );
        assert_eq!(text(b""), "malformed version field in a forwarded request or reply");
        assert_eq!(
            text(b"\x01*1\r\n$1\r\na\r\n"),
            "malformed head field in a forwarded request or reply"
        );
        // More commands than there is memory for are announced, and more replies.
        let many = request.iter().copied().collect::<Vec<u8>>();
        let many = String::from_utf8(many).unwrap().replacen(
            "$1\r\n1\r\n",
            "$16\r\n9999999999999999\r\n",
            1,
        );
        assert_eq!(Request::decode(many.into()), Err(FormatError::Malformed("command")));
        let many = Bytes::from_static(b"\x01*2\r\n$4\r\ndone\r\n$16\r\n9999999999999999\r\n");
        assert_eq!(Answer::decode(many), Err(FormatError::Malformed("reply")));
        // A place that does not exist.
        let place = Bytes::from_static(b"\x01*3\r\n$4\r\ndone\r\n$1\r\n0\r\n$1\r\n0\r\n");
        assert_eq!(Answer::decode(place), Err(FormatError::Malformed("head")));
    }

    proptest! {
        #[test]
        fn no_bytes_make_decoding_panic(
            cut in 0..200usize,
            bytes in proptest::collection::vec(any::<u8>(), 0..40),
        ) {
            // What begins well and goes on anyhow.
            let good = head().request(&[&args("SET a 1"), &args("GET b")]);
            let begun = [&good[..cut.min(good.len())], &bytes[..]].concat();
            let _ = Request::decode(begun.clone().into());
            let _ = Answer::decode(begun.into());
            let _ = Answer::decode([&b"\x01"[..], &bytes[..]].concat().into());
        }
    }
}
