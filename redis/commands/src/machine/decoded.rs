//! A log entry, decoded for apply.
//!
//! Nearly all of an entry is client commands in the form that [`request`](super::request) writes.
//! Those are read here by hand, into one list of words: the generated code would allocate for each.
//! Every other field, and any other form of the same message, goes through the generated code.

use std::ops::Range;

use bytes::{Buf, Bytes};
use neokv_encoding::level;
use neokv_encoding::metadata::PackLimit;
use neokv_encoding::proto::write_command::Kind;
use neokv_encoding::proto::{RedisWriteRequest, WriteCommand};
use neokv_raftstore::ApplyError;
use prost::encoding::{DecodeContext, decode_key, decode_varint};
use prost::{DecodeError, Message};

use super::request::limit_at;
use crate::command::declare::Role;
use crate::command::{Command, table};

// The first bytes of fields: number and wire type.
const REQUEST_COMMAND: u8 = 3 << 3 | 2;
const COMMAND_NAMESPACE: u8 = 1 << 3;
const COMMAND_CLIENT: u8 = 2 << 3 | 2;
const CLIENT_ARG: u8 = 1 << 3 | 2;

/// An entry of a format level that this release supports.
#[derive(Default)]
pub(super) struct Decoded {
    /// All fields but the commands.
    pub(super) head: RedisWriteRequest,
    pub(super) commands: Vec<Item>,
    words: Vec<Bytes>,
}

/// One command of an entry.
pub(super) enum Item {
    /// A client's command. `found` is `None` if its name is unknown.
    Client { namespace: u32, found: Option<&'static Command>, words: Range<usize> },
    /// Any other kind.
    Other(Box<WriteCommand>),
}

impl Decoded {
    pub(super) fn new(payload: &Bytes) -> Result<Decoded, ApplyError> {
        let mut entry = Decoded::default();
        entry.merge(payload).map_err(|why| ApplyError::Undecodable(why.to_string()))?;
        match level::of_field(entry.head.level) {
            found if level::is_supported(found) => Ok(entry),
            found => Err(ApplyError::Undecodable(format!(
                "the entry has format level {found}, but this release supports levels {} to {}",
                level::BASE,
                level::MAX
            ))),
        }
    }

    /// How large its commands let a packed collection grow.
    pub(super) fn pack_limit(&self) -> PackLimit {
        limit_at(self.head.level, PackLimit::new(self.head.packed_bytes.into()))
    }

    /// Whether the entry leaves its Region's clock as it is.
    pub(super) fn keeps_clock(&self) -> bool {
        let [Item::Client { found: Some(command), .. }] = self.commands[..] else { return false };
        command.is_alone() && command.is(Role::KeepsClock)
    }

    /// The words of an [`Item::Client`].
    pub(super) fn args(&self, words: &Range<usize>) -> &[Bytes] {
        // `push_client` makes every range, of words that are never removed afterwards.
        let args = self.words.get(words.clone());
        args.unwrap_or_else(|| unreachable!("an item names words of its own entry"))
    }

    fn merge(&mut self, payload: &Bytes) -> Result<(), DecodeError> {
        let expected = (payload.len() / 64).clamp(1, 1024);
        self.commands.reserve(expected);
        self.words.reserve(3 * expected);
        let mut rest = payload.clone();
        while !rest.is_empty() {
            let first = self.words.len();
            if let Some((namespace, length)) = self.read_client(&rest) {
                self.push_client(namespace, first);
                rest.advance(length);
                continue;
            }
            self.words.truncate(first);
            let (number, wire_type) = decode_key(&mut rest)?;
            self.head.merge_field(number, wire_type, &mut rest, DecodeContext::default())?;
            match self.head.commands.pop() {
                Some(WriteCommand { namespace, kind: Some(Kind::Client(client)) }) => {
                    self.words.extend(client.args);
                    self.push_client(namespace, first);
                }
                other => self.commands.extend(other.map(Box::new).map(Item::Other)),
            }
        }
        Ok(())
    }

    /// Appends the words of the command at the front of `from`, and returns its namespace and
    /// length. `None` if something else is there.
    fn read_client(&mut self, from: &Bytes) -> Option<(u32, usize)> {
        let (mut rest, mut namespace) = (&from[..], 0);
        let mut command = field(REQUEST_COMMAND, &mut rest)?;
        if let Some(after) = command.strip_prefix(&[COMMAND_NAMESPACE]) {
            command = after;
            namespace = u32::try_from(decode_varint(&mut command).ok()?).ok()?;
        }
        let mut client = field(COMMAND_CLIENT, &mut command).filter(|_| command.is_empty())?;
        let end = from.len() - rest.len();
        while !client.is_empty() {
            let length = field(CLIENT_ARG, &mut client)?.len();
            let word_end = end - client.len();
            self.words.push(from.slice(word_end - length..word_end));
        }
        Some((namespace, end))
    }

    /// Makes a command of the words from `first` on.
    fn push_client(&mut self, namespace: u32, first: usize) {
        let words = first..self.words.len();
        let found = table::find(self.args(&words)).ok().map(|(_, command)| command);
        self.commands.push(Item::Client { namespace, found, words });
    }
}

/// Takes the content of a length-delimited field that starts with this byte.
#[inline(always)]
fn field<'a>(first: u8, from: &mut &'a [u8]) -> Option<&'a [u8]> {
    let mut rest = from.strip_prefix(&[first])?;
    let length = usize::try_from(decode_varint(&mut rest).ok()?).ok()?;
    let (content, after) = rest.split_at_checked(length)?;
    *from = after;
    Some(content)
}

/// How many positions of its entry a command takes.
pub(super) fn positions(item: &Item) -> u64 {
    match item {
        Item::Other(command) if let Some(Kind::Transaction(transaction)) = &command.kind => {
            transaction.statements.len().max(1) as u64
        }
        Item::Client { found: Some(command), words, .. } => command.positions(words.len()),
        _ => 1,
    }
}

#[cfg(test)]
mod tests {
    use neokv_encoding::proto::{ClientCommand, PurgeExpired};
    use neokv_raftstore::SplitMix64;

    use super::*;

    fn client(namespace: u32, args: Vec<Bytes>) -> WriteCommand {
        WriteCommand { namespace, kind: Some(Kind::Client(ClientCommand { args })) }
    }

    fn by_hand(payload: &Bytes) -> Option<RedisWriteRequest> {
        let mut entry = Decoded::default();
        entry.merge(payload).ok()?;
        let commands = entry.commands.iter().map(|item| match item {
            Item::Client { namespace, words, .. } => client(*namespace, entry.args(words).to_vec()),
            Item::Other(command) => (**command).clone(),
        });
        Some(RedisWriteRequest { commands: commands.collect(), ..entry.head.clone() })
    }

    /// Replicas of releases with and without the shortcut must agree on every entry.
    #[test]
    fn any_bytes_mean_what_they_mean_to_the_generated_code() {
        let purge = WriteCommand { namespace: 2, kind: Some(Kind::Purge(PurgeExpired::default())) };
        let commands = vec![
            client(0, vec!["set".into(), "k".into(), "".into()]),
            purge,
            client(300, vec!["del".into(), vec![b'\n'; 130].into()]),
            client(0, Vec::new()),
        ];
        let request = RedisWriteRequest { hlc: 7, level: 4, commands, ..Default::default() };
        assert_eq!(by_hand(&request.encode_to_vec().into()), Some(request.clone()));
        let (mut random, mut valid) = (SplitMix64::new(1), 0);
        for _ in 0..100_000 {
            let mut bytes = request.encode_to_vec();
            for _ in 0..=random.below(3) {
                let at = usize::try_from(random.below(bytes.len() as u64)).unwrap();
                let limit = if random.below(2) == 0 { 32 } else { 256 };
                bytes[at] = u8::try_from(random.below(limit)).unwrap();
            }
            let bytes = Bytes::from(bytes);
            let generated = RedisWriteRequest::decode(bytes.clone()).ok();
            valid += usize::from(generated.is_some());
            assert_eq!(by_hand(&bytes), generated, "{bytes:?}");
        }
        assert!((10_000..90_000).contains(&valid), "{valid}");
    }
}
