//! How commands are encoded into a log entry.
//!
//! The bytes are those of the protobuf message `RedisWriteRequest`. They are written here by hand,
//! straight from the client's arguments: building the message first would cost several allocations
//! per command on the busiest path of the server. A test compares them with those of the
//! generated code. [`decoded`](super::decoded) reads them.

use bytes::{BufMut, Bytes, BytesMut};
use neokv_encoding::metadata::PackLimit;
use neokv_encoding::proto;
use neokv_raftstore::Stamp;
use prost::Message as _;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint, key_len};

use super::{Bounds, Statement, Transaction};
use crate::command::{Command, Handler};

/// A request, as the server or the cleaner hands it to the Region. Only writes reach the log.
#[derive(Clone)]
pub enum LogCommand {
    /// A client's command.
    Client {
        /// The namespace of its keys.
        namespace: u32,
        /// Its declaration. If it is no write, the leader evaluates or reads it.
        command: &'static Command,
        /// Its words, as the client sent them. Their number fits the arity.
        args: Vec<Bytes>,
    },
    /// A command of the cleaner: it removes these keys if they are still expired.
    Purge {
        /// The namespace of the keys.
        namespace: u32,
        /// The keys. All are of one Region.
        keys: Vec<ExpiredKey>,
    },
    /// The commands between MULTI and EXEC. Unless [`Transaction::is_write_only`], the leader
    /// must evaluate it.
    Transaction(Box<Transaction>),
    /// A blocking command, which the leader evaluates. If it finds nothing, it waits there.
    Blocking {
        /// The id under which the server knows the client that waits.
        waiter: u64,
        /// The command.
        statement: Box<Statement>,
    },
    /// Rows of a backup. They are alone in their entry, and never evaluated.
    Restore(Box<proto::RestoreRows>),
}

/// A key that the cleaner found to be expired.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExpiredKey {
    /// The key.
    pub key: Bytes,
    /// The expiry that it had: milliseconds since the Unix epoch.
    pub expire_ms: u64,
}

// Field numbers of neokv.proto.
const REQUEST_HLC: u32 = 1;
const REQUEST_SEED: u32 = 2;
const REQUEST_COMMANDS: u32 = 3;
const REQUEST_ENOUGH_BYTES: u32 = 4;
const REQUEST_COMMAND_BYTES: u32 = 5;
const REQUEST_LEVEL: u32 = 6;
const REQUEST_EVALUATED_AT: u32 = 7;
const REQUEST_PACKED_BYTES: u32 = 8;
const COMMAND_NAMESPACE: u32 = 1;
const COMMAND_CLIENT: u32 = 2;
const COMMAND_PURGE: u32 = 3;
const COMMAND_TRANSACTION: u32 = 4;
const COMMAND_RESTORE: u32 = 5;
const TRANSACTION_STATEMENTS: u32 = 1;
const STATEMENT_NAMESPACE: u32 = 1;
const STATEMENT_ARGS: u32 = 2;
const CLIENT_ARGS: u32 = 1;
const PURGE_KEYS: u32 = 1;
const KEY_KEY: u32 = 1;
const KEY_EXPIRE_MS: u32 = 2;

/// Room for all fields but the commands.
const HEAD_BYTES: usize = 64;

impl LogCommand {
    /// Roughly the bytes that the command takes in the log and in memory. The source that stands
    /// for the digest of an EVALSHA does not count: it is shared, and never enters the log.
    pub fn weight(&self) -> usize {
        match self {
            LogCommand::Client { command, args, .. } => call_weight(command, args),
            LogCommand::Blocking { statement, .. } => weight(&statement.args),
            LogCommand::Transaction(transaction) => transaction
                .statements
                .iter()
                .fold(16, |sum, it| sum + call_weight(it.command, &it.args)),
            LogCommand::Purge { keys, .. } => {
                keys.iter().fold(16, |sum, key| sum + key.key.len() + 32)
            }
            LogCommand::Restore(restore) => restore.encoded_len(),
        }
    }

    /// The client's commands in it, with their words. A transaction's messages are left out: the
    /// channel of SPUBLISH is declared as a key, but has no Region.
    pub fn calls(&self) -> impl Iterator<Item = (&'static Command, &[Bytes])> {
        let (one, several) = match self {
            LogCommand::Client { command, args, .. } => (Some((*command, &args[..])), &[][..]),
            LogCommand::Purge { .. } | LogCommand::Restore(_) => (None, &[][..]),
            LogCommand::Transaction(transaction) => (None, &transaction.statements[..]),
            LogCommand::Blocking { statement, .. } => (None, std::slice::from_ref(&**statement)),
        };
        let several =
            several.iter().filter(|it| !matches!(it.command.handler, Handler::Session(_)));
        one.into_iter().chain(several.map(|it| (it.command, &it.args[..])))
    }

    /// The stored namespace of a client's request. All commands of a transaction have one owner.
    pub fn stored_namespace(&self) -> Option<u32> {
        match self {
            LogCommand::Client { namespace, .. } => Some(*namespace),
            LogCommand::Transaction(it) => it.statements.first().map(|it| it.namespace),
            LogCommand::Blocking { statement, .. } => Some(statement.namespace),
            LogCommand::Purge { .. } | LogCommand::Restore(_) => None,
        }
    }

    /// Whether only the leader's evaluator can run it.
    pub fn needs_evaluation(&self) -> bool {
        match self {
            LogCommand::Client { command, args, .. } => {
                !command.is_write() || command.is_leader_only(args)
            }
            LogCommand::Purge { .. } | LogCommand::Restore(_) => false,
            LogCommand::Transaction(transaction) => !transaction.is_write_only(),
            LogCommand::Blocking { .. } => true,
        }
    }

    /// Length of the `ClientCommand`, `PurgeExpired`, `Transaction` or `RestoreRows` message.
    fn body_len(&self) -> usize {
        match self {
            LogCommand::Client { command, args, .. } => words_len(command, args),
            LogCommand::Blocking { statement, .. } => words_len(statement.command, &statement.args),
            LogCommand::Transaction(transaction) => {
                let statements = transaction.statements.iter();
                statements.map(|it| field_len(TRANSACTION_STATEMENTS, statement_len(it))).sum()
            }
            LogCommand::Purge { keys, .. } => {
                keys.iter().map(|key| field_len(PURGE_KEYS, key.len())).sum()
            }
            LogCommand::Restore(restore) => restore.encoded_len(),
        }
    }

    fn namespace(&self) -> u32 {
        match self {
            LogCommand::Client { namespace, .. } | LogCommand::Purge { namespace, .. } => {
                *namespace
            }
            LogCommand::Blocking { statement, .. } => statement.namespace,
            // Each statement or row has its own.
            LogCommand::Transaction(_) | LogCommand::Restore(_) => 0,
        }
    }

    fn field(&self) -> u32 {
        match self {
            LogCommand::Client { .. } | LogCommand::Blocking { .. } => COMMAND_CLIENT,
            LogCommand::Transaction(_) => COMMAND_TRANSACTION,
            LogCommand::Purge { .. } => COMMAND_PURGE,
            LogCommand::Restore(_) => COMMAND_RESTORE,
        }
    }

    fn put_body(&self, out: &mut BytesMut) {
        match self {
            LogCommand::Client { command, args, .. } => put_words(CLIENT_ARGS, command, args, out),
            LogCommand::Blocking { statement, .. } => {
                put_words(CLIENT_ARGS, statement.command, &statement.args, out);
            }
            LogCommand::Transaction(transaction) => {
                for statement in &transaction.statements {
                    put_length(TRANSACTION_STATEMENTS, statement_len(statement), out);
                    put_number(STATEMENT_NAMESPACE, u64::from(statement.namespace), out);
                    put_words(STATEMENT_ARGS, statement.command, &statement.args, out);
                }
            }
            LogCommand::Purge { keys, .. } => {
                for key in keys {
                    put_length(PURGE_KEYS, key.len(), out);
                    key.put(out);
                }
            }
            LogCommand::Restore(restore) => restore.encode_raw(out),
        }
    }
}

/// Roughly the bytes that these words take in the log and in memory.
pub(super) fn weight(args: &[Bytes]) -> usize {
    args.iter().fold(16, |sum, arg| sum + arg.len() + 16)
}

/// The weight of a command with these words. The script cache accounts for an EVALSHA's source.
fn call_weight(command: &Command, args: &[Bytes]) -> usize {
    let is_digest = matches!(command.handler, Handler::Evaluated)
        && command.arguments.first().is_some_and(|it| matches!(it.name, "sha1" | "function"));
    weight(args) - args.get(1).filter(|_| is_digest).map_or(0, Bytes::len)
}

/// Length of the words of a command as a repeated field, whose number takes one byte.
fn words_len(command: &Command, args: &[Bytes]) -> usize {
    let words = args.iter().skip(1).map(|arg| field_len(CLIENT_ARGS, arg.len()));
    words.sum::<usize>() + field_len(CLIENT_ARGS, command.first_word().len())
}

fn put_words(tag: u32, command: &Command, args: &[Bytes], out: &mut BytesMut) {
    put_bytes(tag, command.first_word().as_bytes(), out);
    for arg in args.iter().skip(1) {
        put_bytes(tag, arg, out);
    }
}

/// Length of the `Statement` message.
fn statement_len(statement: &Statement) -> usize {
    number_len(STATEMENT_NAMESPACE, u64::from(statement.namespace))
        + words_len(statement.command, &statement.args)
}

impl From<proto::ExpiredKey> for ExpiredKey {
    fn from(key: proto::ExpiredKey) -> ExpiredKey {
        ExpiredKey { key: key.key, expire_ms: key.expire_ms }
    }
}

impl ExpiredKey {
    /// Length of the `ExpiredKey` message.
    fn len(&self) -> usize {
        let key = if self.key.is_empty() { 0 } else { field_len(KEY_KEY, self.key.len()) };
        key + number_len(KEY_EXPIRE_MS, self.expire_ms)
    }

    fn put(&self, out: &mut BytesMut) {
        if !self.key.is_empty() {
            put_bytes(KEY_KEY, &self.key, out);
        }
        put_number(KEY_EXPIRE_MS, self.expire_ms, out);
    }
}

/// What an entry says besides its commands.
pub(super) struct Head {
    pub(super) stamp: Stamp,
    pub(super) bounds: Bounds,
    pub(super) level: u32,
    pub(super) evaluated_at: Option<u64>,
    pub(super) pack_limit: PackLimit,
}

/// The limit that holds in an entry of this format level.
pub(super) fn limit_at(level: u32, limit: PackLimit) -> PackLimit {
    if level >= neokv_encoding::level::PACKED { limit } else { PackLimit::ROWS_ONLY }
}

/// The bytes of a `RedisWriteRequest`.
pub(super) fn encode(head: &Head, commands: &[LogCommand]) -> Bytes {
    // No replica could apply such an entry, now or after a restart.
    assert!(!commands.iter().any(LogCommand::needs_evaluation), "a command was not evaluated");
    let Head { stamp, bounds, level, evaluated_at, pack_limit } = head;
    let lengths: Vec<Lengths> = commands.iter().map(Lengths::of).collect();
    let total: usize = lengths.iter().map(|of| field_len(REQUEST_COMMANDS, of.command)).sum();
    let mut out = BytesMut::with_capacity(total + HEAD_BYTES);
    put_fixed(REQUEST_HLC, stamp.hlc, &mut out);
    put_fixed(REQUEST_SEED, stamp.seed, &mut out);
    for (command, of) in commands.iter().zip(lengths) {
        put_length(REQUEST_COMMANDS, of.command, &mut out);
        put_number(COMMAND_NAMESPACE, u64::from(command.namespace()), &mut out);
        put_length(command.field(), of.body, &mut out);
        command.put_body(&mut out);
    }
    put_number(REQUEST_ENOUGH_BYTES, bounds.entry_bytes, &mut out);
    put_number(REQUEST_COMMAND_BYTES, bounds.command_bytes, &mut out);
    put_number(REQUEST_LEVEL, neokv_encoding::level::to_field(*level).into(), &mut out);
    if let Some(clock) = evaluated_at {
        encode_key(REQUEST_EVALUATED_AT, WireType::SixtyFourBit, &mut out);
        out.put_u64_le(*clock);
    }
    put_number(REQUEST_PACKED_BYTES, limit_at(*level, *pack_limit).bytes().into(), &mut out);
    out.freeze()
}

/// Lengths of the messages that one command becomes.
struct Lengths {
    /// Of the `ClientCommand` or `PurgeExpired`.
    body: usize,
    /// Of the `WriteCommand` around it.
    command: usize,
}

impl Lengths {
    fn of(command: &LogCommand) -> Lengths {
        let body = command.body_len();
        let namespace = number_len(COMMAND_NAMESPACE, u64::from(command.namespace()));
        Lengths { body, command: namespace + field_len(command.field(), body) }
    }
}

/// Length of a length-delimited field.
fn field_len(tag: u32, len: usize) -> usize {
    key_len(tag) + encoded_len_varint(wide(len)) + len
}

/// Length of a number's field; zero is left out.
fn number_len(tag: u32, value: u64) -> usize {
    if value == 0 { 0 } else { key_len(tag) + encoded_len_varint(value) }
}

fn put_length(tag: u32, len: usize, out: &mut BytesMut) {
    encode_key(tag, WireType::LengthDelimited, out);
    encode_varint(wide(len), out);
}

fn put_bytes(tag: u32, bytes: &[u8], out: &mut BytesMut) {
    put_length(tag, bytes.len(), out);
    out.put_slice(bytes);
}

/// A number; zero is left out, as protobuf has it.
fn put_number(tag: u32, value: u64, out: &mut BytesMut) {
    if value != 0 {
        encode_key(tag, WireType::Varint, out);
        encode_varint(value, out);
    }
}

/// A fixed-width number; zero is left out, as protobuf has it.
fn put_fixed(tag: u32, value: u64, out: &mut BytesMut) {
    if value != 0 {
        encode_key(tag, WireType::SixtyFourBit, out);
        out.put_u64_le(value);
    }
}

fn wide(len: usize) -> u64 {
    u64::try_from(len).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use neokv_encoding::proto::RedisWriteRequest;
    use neokv_encoding::proto::write_command::Kind;
    use prost::Message;

    use super::*;
    use crate::command::table;

    #[test]
    fn the_bytes_are_those_of_the_message() {
        let set = table::lookup(b"SET").unwrap();
        let long = Bytes::from(vec![b'x'; 70_000]);
        let words = vec![Bytes::from_static(b"SeT"), Bytes::new(), long.clone()];
        let key = ExpiredKey { key: Bytes::from_static(b"k"), expire_ms: u64::MAX };
        let zero = ExpiredKey { key: Bytes::new(), expire_ms: 0 };
        let statements = vec![Statement { namespace: 1 << 24, command: set, args: words.clone() }];
        let restore = proto::RestoreRows { family: "subkey".into(), rows: long.clone(), clock: 9 };
        let commands = [
            LogCommand::Transaction(Box::new(Transaction { statements, watches: Vec::new() })),
            LogCommand::Client { namespace: 0, command: set, args: words },
            LogCommand::Purge { namespace: 300, keys: vec![key, zero] },
            LogCommand::Purge { namespace: 0, keys: Vec::new() },
            LogCommand::Restore(Box::new(restore.clone())),
        ];
        let client =
            proto::ClientCommand { args: vec![Bytes::from_static(b"set"), Bytes::new(), long] };
        let keys = vec![
            proto::ExpiredKey { key: Bytes::from_static(b"k"), expire_ms: u64::MAX },
            proto::ExpiredKey::default(),
        ];
        let statements = vec![proto::Statement { namespace: 1 << 24, args: client.args.clone() }];
        let messages = [
            (0, Kind::Transaction(proto::Transaction { statements })),
            (0, Kind::Client(client)),
            (300, Kind::Purge(proto::PurgeExpired { keys })),
            (0, Kind::Purge(proto::PurgeExpired::default())),
            (0, Kind::Restore(restore)),
        ]
        .map(|(namespace, kind)| proto::WriteCommand { namespace, kind: Some(kind) });
        let full = Head {
            stamp: Stamp { hlc: 77, seed: u64::MAX },
            bounds: Bounds { entry_bytes: 3, command_bytes: u64::MAX },
            level: 8,
            evaluated_at: Some(0),
            pack_limit: PackLimit::DEFAULT,
        };
        let empty = Head {
            stamp: Stamp { hlc: 0, seed: 0 },
            bounds: Bounds { entry_bytes: 0, command_bytes: 0 },
            level: 2,
            evaluated_at: None,
            pack_limit: PackLimit::ROWS_ONLY,
        };
        for head in [full, empty] {
            let message = RedisWriteRequest {
                hlc: head.stamp.hlc,
                seed: head.stamp.seed,
                commands: messages.to_vec(),
                enough_bytes: head.bounds.entry_bytes,
                command_bytes: head.bounds.command_bytes,
                level: neokv_encoding::level::to_field(head.level),
                evaluated_at: head.evaluated_at,
                packed_bytes: limit_at(head.level, head.pack_limit).bytes().into(),
            };
            assert_eq!(encode(&head, &commands), message.encode_to_vec());
        }
    }
}
