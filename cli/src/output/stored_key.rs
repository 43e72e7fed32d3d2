//! Keys of the store by meaning: `{hex, escaped, decoded}` in JSON, and the command line that makes
//! them again.

use bytes::Bytes;
use neokv_encoding::explain::{self, Explained, Span};
use neokv_encoding::family::Family;
use neokv_encoding::journal::{Position, RowKey};
use neokv_encoding::key::{ExpireKey, ScoreKey, SubkeyKey, UserKey};
use neokv_encoding::slot::slot_of;
use neokv_encoding::spanning;
use neokv_inspect::key::Key;
use serde::{Serialize, Serializer};

use super::command_line::argument;
use super::json::{Number, Timestamp, UserBytes, three_ways};

/// A key as it is stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredKey {
    /// Family that it is in.
    pub family: Family,
    /// The bytes.
    pub bytes: Bytes,
}

/// Its fields in one line.
impl std::fmt::Display for StoredKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&in_words(&explain::key(self.family, &self.bytes)))
    }
}

/// The fields of some bytes side by side, without those that only tell where others end.
#[must_use]
pub fn in_words(explained: &Explained) -> String {
    let mut line = String::with_capacity(80);
    add_fields(&explained.root, &mut line);
    line
}

fn add_fields(span: &Span, line: &mut String) {
    let separator = if line.is_empty() { "" } else { " · " };
    match span.children.as_slice() {
        [] if span.field.contains("length") || span.field == "tag" || span.range.is_empty() => {}
        [] => line.extend([separator, span.field, " ", &span.value]),
        // The parts of a stream ID do not say which of a row's IDs they belong to.
        [ms, sequence] if (ms.field, sequence.field) == ("milliseconds", "sequence") => {
            line.extend([separator, span.field, " ", &ms.value, "-", &sequence.value]);
        }
        children => children.iter().for_each(|child| add_fields(child, line)),
    }
}

impl Serialize for StoredKey {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        three_ways(&self.bytes, &Decoded::of(self.family, &self.bytes), serializer)
    }
}

impl From<RowKey> for Decoded {
    fn from(key: RowKey) -> Decoded {
        match key {
            RowKey::Head(slot) => Decoded::JournalHead { slot },
            RowKey::Record(last @ Position { timestamp, lane, index }, piece) => {
                let (timestamp, time) = (Number(timestamp), Timestamp(last.ms()));
                Decoded::JournalRecord { lane, timestamp, time, last_index: index, piece }
            }
        }
    }
}

impl From<spanning::RowKey> for Decoded {
    fn from(key: spanning::RowKey) -> Decoded {
        match key {
            spanning::RowKey::Lock(key)
                if let Some(namespace) = spanning::region_lock_namespace(&key.metadata()) =>
            {
                Decoded::RegionLock { slot: key.slot, namespace }
            }
            spanning::RowKey::Lock(UserKey { slot, namespace, key }) => {
                Decoded::Lock { slot, namespace, user_key: UserBytes(key) }
            }
            spanning::RowKey::Record(id) => {
                Decoded::TransactionRecord { slot: id.home, transaction: id.to_string() }
            }
        }
    }
}

/// What a key says.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
#[expect(
    missing_docs,
    reason = "the fields are those of the keys in neokv_encoding, which documents them"
)]
pub enum Decoded {
    Identity,
    Behind,
    Ingest {
        region: Number,
    },
    RaftLog {
        region: Number,
        index: Number,
    },
    RaftState {
        region: Number,
        record: &'static str,
    },
    Region {
        region: Number,
        record: &'static str,
    },
    Metadata {
        slot: u16,
        namespace: u32,
        user_key: UserBytes,
    },
    Subkey {
        slot: u16,
        namespace: u32,
        user_key: UserBytes,
        version: Number,
        subkey: UserBytes,
    },
    V1String {
        slot: u16,
        namespace: u32,
        user_key: UserBytes,
    },
    ZsetScore {
        slot: u16,
        namespace: u32,
        user_key: UserBytes,
        version: Number,
        score: String,
        member: UserBytes,
    },
    Expire {
        slot: u16,
        expire: Timestamp,
        namespace: u32,
        user_key: UserBytes,
    },
    SlotStats {
        slot: u16,
        namespace: u32,
    },
    JournalHead {
        slot: u16,
    },
    JournalRecord {
        lane: u16,
        timestamp: Number,
        time: Timestamp,
        last_index: u32,
        piece: u16,
    },
    Lock {
        slot: u16,
        namespace: u32,
        user_key: UserBytes,
    },
    RegionLock {
        slot: u16,
        namespace: u32,
    },
    TransactionRecord {
        slot: u16,
        transaction: String,
    },
}

impl Decoded {
    /// Decodes a key of a family; `None` if it is none.
    #[must_use]
    pub fn of(family: Family, bytes: &[u8]) -> Option<Decoded> {
        // The journal and the transactions keep their rows beside the deadlines.
        if family == Family::Expire {
            if let Ok(key) = RowKey::decode(bytes) {
                return Some(key.into());
            } else if let Ok(key) = spanning::RowKey::decode(bytes) {
                return Some(key.into());
            }
        }
        Key::decode(family, bytes).ok().map(Decoded::from)
    }

    /// The arguments of `neoctl` that make this key again; `None` if no command does, as for a key
    /// with a slot that is not its own.
    #[must_use]
    pub fn command(&self) -> Option<String> {
        let user = |slot: &u16, namespace: &u32, key: &UserBytes| {
            let space =
                if *namespace == 0 { String::new() } else { format!("--namespace {namespace} ") };
            (*slot == slot_of(&key.0)).then(|| format!("{space}{}", argument(&key.0)))
        };
        Some(match self {
            Decoded::Identity => "encode identity-key".to_string(),
            Decoded::Behind => "encode behind-key".to_string(),
            Decoded::Ingest { region } => format!("encode ingest-key {region}"),
            Decoded::RaftLog { region, index } => format!("encode raft-log-key {region} {index}"),
            Decoded::RaftState { region, record } => {
                format!("encode raft-state-key {region} {record}")
            }
            Decoded::Region { region, record } => format!("encode region-key {region} {record}"),
            Decoded::Metadata { slot, namespace, user_key } => {
                format!("encode metadata-key {}", user(slot, namespace, user_key)?)
            }
            Decoded::Subkey { slot, namespace, user_key, version, subkey } => {
                format!(
                    "encode subkey {} {version} {}",
                    user(slot, namespace, user_key)?,
                    argument(&subkey.0)
                )
            }
            Decoded::V1String { slot, namespace, user_key } => {
                format!("encode v1-key {}", user(slot, namespace, user_key)?)
            }
            Decoded::ZsetScore { slot, namespace, user_key, version, score, member } => {
                let user = user(slot, namespace, user_key)?;
                format!("encode score-key {user} {version} -- {score} {}", argument(&member.0))
            }
            Decoded::Expire { slot, expire, namespace, user_key } => {
                format!("encode expire-key {} {}", user(slot, namespace, user_key)?, expire.0)
            }
            Decoded::SlotStats { slot, namespace: 0 } => format!("encode slot-stats-key {slot}"),
            Decoded::SlotStats { slot, namespace } => {
                format!("encode slot-stats-key --namespace {namespace} {slot}")
            }
            Decoded::JournalHead { .. }
            | Decoded::JournalRecord { .. }
            | Decoded::Lock { .. }
            | Decoded::RegionLock { .. }
            | Decoded::TransactionRecord { .. } => return None,
        })
    }
}

impl From<Key> for Decoded {
    fn from(key: Key) -> Decoded {
        match key {
            Key::Identity => Decoded::Identity,
            Key::Behind => Decoded::Behind,
            Key::Ingest { region } => Decoded::Ingest { region: Number(region) },
            Key::RaftLog { region, index } => {
                Decoded::RaftLog { region: Number(region), index: Number(index) }
            }
            Key::RaftState { region, record } => {
                Decoded::RaftState { region: Number(region), record: record.name() }
            }
            Key::Region { region, record } => {
                Decoded::Region { region: Number(region), record: record.name() }
            }
            Key::Metadata(UserKey { slot, namespace, key }) => {
                Decoded::Metadata { slot, namespace, user_key: UserBytes(key) }
            }
            Key::V1String(UserKey { slot, namespace, key }) => {
                Decoded::V1String { slot, namespace, user_key: UserBytes(key) }
            }
            Key::Subkey(SubkeyKey { user, version, subkey }) => Decoded::Subkey {
                slot: user.slot,
                namespace: user.namespace,
                user_key: UserBytes(user.key),
                version: Number(version),
                subkey: UserBytes(subkey),
            },
            Key::ZsetScore(ScoreKey { user, version, score, member }) => Decoded::ZsetScore {
                slot: user.slot,
                namespace: user.namespace,
                user_key: UserBytes(user.key),
                version: Number(version),
                score: neokv_resp::format_double(score),
                member: UserBytes(member),
            },
            Key::Expire(ExpireKey { slot, expire_ms, namespace, key }) => Decoded::Expire {
                slot,
                expire: Timestamp(expire_ms),
                namespace,
                user_key: UserBytes(key),
            },
            Key::SlotStats { slot, namespace } => Decoded::SlotStats { slot, namespace },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_stream_id_keeps_its_name() {
        let group = [1u64, 2, 3, 4, 5, 6, 7].map(u64::to_be_bytes).concat();
        let words = in_words(&explain::stream_value(b"\x01cooks", &group));
        assert!(words.starts_with("last delivered id 1-2 · entries read 3 · "), "{words}");
        assert!(words.ends_with(" · first pending id 6-7"), "{words}");
    }
}
