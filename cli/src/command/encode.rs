//! `encode`: keys and values from their meaning, the inverse of `explain`.

use bytes::Bytes;
use neokv_encoding::double;
use neokv_encoding::family::Family;
use neokv_encoding::key;
use neokv_encoding::metadata::{Header, KeyType, LIST_MIDDLE, encode_string};
use neokv_encoding::proto::{ClientCommand, RedisWriteRequest, WriteCommand, write_command};
use neokv_encoding::raft::{Entry, LogId, Payload};
use neokv_encoding::region::Epoch;
use neokv_encoding::slot::slot_of;
use neokv_encoding::v1;
use prost::Message as _;
use serde::Serialize;

use crate::args::{
    CollectionArgs, CollectionValue, DataKey, Encode, EncodedValue, StringValue, SystemKey,
};
use crate::bytes_input::escape;
use crate::environment::Environment;
use crate::error::CliError;
use crate::output::Answer;
use crate::output::table::Page;
use crate::redis;

/// Encoded bytes, in every form that something can be pasted into.
#[derive(Debug, Serialize)]
pub struct Encoded {
    what: &'static str,
    family: Option<&'static str>,
    length: usize,
    hex: String,
    escaped: String,
    /// A byte string of Rust.
    rust: String,
    /// Arguments of `neoctl` that explain the bytes.
    explain: String,
}

/// What was encoded: bytes, their family, and whether they are a value of it.
struct Made {
    what: &'static str,
    family: Option<Family>,
    is_value: bool,
    bytes: Vec<u8>,
}

/// Encodes what the arguments say.
///
/// # Errors
/// Bytes that are not written as they should be, or a list that would end after the last position.
pub fn encode(args: &Encode, environment: &mut Environment<'_>) -> Result<Encoded, CliError> {
    let made = match args {
        Encode::DataKey(key) => data_key(key, environment)?,
        Encode::SystemKey(key) => system_key(key),
        Encode::Value(args) => value(args, environment)?,
    };
    Ok(made.finish())
}

/// Keys of users' data.
fn data_key(args: &DataKey, environment: &mut Environment<'_>) -> Result<Made, CliError> {
    Ok(match args {
        DataKey::MetadataKey(user) => {
            Made::key("metadata key", Family::Metadata, user.read(environment)?.metadata())
        }
        DataKey::Subkey { user, version, subkey } => {
            let (user, subkey) = (user.read(environment)?, subkey.read("SUBKEY", environment)?);
            Made::key("subkey key", Family::Subkey, user.subkey(*version, &subkey))
        }
        DataKey::Element { user, version, position } => {
            let user = user.read(environment)?;
            Made::key(
                "subkey key",
                Family::Subkey,
                user.subkey(*version, &key::list_subkey(*position)),
            )
        }
        DataKey::ScoreKey { user, version, score, member } => {
            let (user, member) = (user.read(environment)?, member.read("MEMBER", environment)?);
            Made::key("zset_score key", Family::ZsetScore, user.score(*version, *score, &member))
        }
        DataKey::ExpireKey { user, expire_ms } => {
            Made::key("expire key", Family::Expire, user.read(environment)?.expire(*expire_ms))
        }
        DataKey::SlotStatsKey { slot, namespace } => {
            let key = key::slot_stats(*slot, *namespace);
            Made::key("slot_stats key", Family::SlotStats, key)
        }
        DataKey::V1Key(user) => {
            let key = user.read(environment)?.v1_string();
            Made::key("row key of a legacy (v1) string", Family::Subkey, key)
        }
    })
}

/// Keys of bookkeeping.
fn system_key(args: &SystemKey) -> Made {
    match args {
        SystemKey::RaftLogKey { region, index } => {
            Made::key("raft_log key", Family::RaftLog, key::raft_log(*region, *index))
        }
        SystemKey::RaftStateKey { region, record } => {
            Made::key("raft_state key", Family::RaftState, key::raft_state(*region, *record))
        }
        SystemKey::RegionKey { region, record } => {
            Made::key("region key", Family::Region, key::region(*region, *record))
        }
        SystemKey::IngestKey { region } => {
            Made::key("default key", Family::Default, key::ingest(*region))
        }
        SystemKey::BehindKey => Made::key("default key", Family::Default, key::BEHIND),
        SystemKey::IdentityKey => Made::key("default key", Family::Default, key::IDENTITY),
    }
}

/// Values.
fn value(args: &EncodedValue, environment: &mut Environment<'_>) -> Result<Made, CliError> {
    Ok(match args {
        EncodedValue::String(StringValue { value, expire_ms }) => {
            let value = encode_string(*expire_ms, &value.read("VALUE", environment)?);
            Made::metadata("metadata value of a string", value)
        }
        EncodedValue::Hash(args) => {
            Made::metadata("metadata value of a hash", collection(KeyType::Hash, args))
        }
        EncodedValue::Set(args) => {
            Made::metadata("metadata value of a set", collection(KeyType::Set, args))
        }
        EncodedValue::Zset(args) => {
            Made::metadata("metadata value of a zset", collection(KeyType::Zset, args))
        }
        EncodedValue::List { common, head, size } => {
            let head = head.unwrap_or(LIST_MIDDLE);
            let tail = head.checked_add(*size).ok_or_else(|| CliError::Usage {
                what: "the list is too long".into(),
                why: format!(
                    "{size} elements starting at position {head} exceed the maximum position"
                ),
                hint: format!("--head {LIST_MIDDLE}, the default for new lists"),
            })?;
            let mut list = empty(KeyType::List, *common);
            list.set_positions(head..tail);
            Made::metadata("metadata value of a list", list.encode())
        }
        EncodedValue::Score { score } => {
            Made::part("score of a zset member", double::encode_value(*score))
        }
        EncodedValue::V1String(StringValue { value, expire_ms }) => {
            let value = v1::encode_value(*expire_ms, &value.read("VALUE", environment)?);
            Made::part("row value of a legacy (v1) string", value)
        }
        EncodedValue::Resp(command) => {
            Made::part("command in RESP", redis::encode(&command.read(environment)?))
        }
        &EncodedValue::Entry { term, index, hlc, ref command } => {
            let bytes = entry(LogId { term, index }, hlc, command.read(environment)?);
            Made { what: "log entry", family: Some(Family::RaftLog), is_value: true, bytes }
        }
        EncodedValue::Slot { key } => {
            Made::part("slot", slot_of(&key.read("KEY", environment)?).to_be_bytes())
        }
    })
}

/// A command as the log has it: with its name in lower case.
pub(super) fn logged(namespace: u32, mut args: Vec<Bytes>) -> WriteCommand {
    if let Some(name) = args.first_mut() {
        *name = name.to_ascii_lowercase().into();
    }
    WriteCommand { namespace, kind: Some(write_command::Kind::Client(ClientCommand { args })) }
}

fn entry(log_id: LogId, hlc: u64, words: Vec<Bytes>) -> Vec<u8> {
    let request = RedisWriteRequest { hlc, commands: vec![logged(0, words)], ..Default::default() };
    let (epoch, command) = (Epoch { version: 1, conf_ver: 1 }, request.encode_to_vec().into());
    Entry { log_id, payload: Payload::Command { epoch, command } }.encode()
}

fn collection(kind: KeyType, args: &CollectionValue) -> Vec<u8> {
    empty(kind, args.common).with_size(args.size).encode()
}

/// A collection without elements.
fn empty(kind: KeyType, args: CollectionArgs) -> Header {
    Header::new(kind, args.version).with_expiry(args.expire_ms)
}

impl Made {
    fn key(what: &'static str, family: Family, bytes: impl Into<Vec<u8>>) -> Made {
        Made { what, family: Some(family), is_value: false, bytes: bytes.into() }
    }

    fn metadata(what: &'static str, bytes: Vec<u8>) -> Made {
        Made { what, family: Some(Family::Metadata), is_value: true, bytes }
    }

    /// Bytes that mean something only inside a record, or below a key.
    fn part(what: &'static str, bytes: impl Into<Vec<u8>>) -> Made {
        Made { what, family: None, is_value: true, bytes: bytes.into() }
    }

    fn finish(self) -> Encoded {
        let bytes = Bytes::from(self.bytes);
        let hex = hex::encode(&bytes);
        let family = self.family.map(|family| format!(" --family {family}")).unwrap_or_default();
        let value = if self.is_value && self.family.is_some() { " --value" } else { "" };
        Encoded {
            what: self.what,
            family: self.family.map(Family::name),
            length: bytes.len(),
            escaped: escape(&bytes),
            rust: format!("b\"{}\"", bytes.escape_ascii()),
            explain: format!("explain hex:{hex}{family}{value}"),
            hex,
        }
    }
}

impl Answer for Encoded {
    const SCHEMA: &'static str = "encode";

    fn page(&self, page: &mut Page) {
        page.heading(&format!("{}, {} bytes", self.what, self.length));
        for (form, text) in [("hex", &self.hex), ("escaped", &self.escaped), ("Rust", &self.rust)] {
            page.verbatim(&format!("  {form:<7}  {text}"));
        }
        page.blank();
        page.verbatim(&format!("inverse: neoctl {}", self.explain));
    }

    fn raw(&self) -> Option<Vec<u8>> {
        hex::decode(&self.hex).ok()
    }
}
