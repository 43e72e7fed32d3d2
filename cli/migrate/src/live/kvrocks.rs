//! Reading the keys of Kvrocks, each with the commands of its type.
//!
//! Its DUMP refuses streams and JSON documents, and turns strings such as `007` into `7`.

use bytes::Bytes;
use neokv_inspect::show;
use neokv_rdb::{Element, KeyHead, ValueType};
use neokv_resp::client::Value;

use super::{Server, of_source};
use crate::error::MigrateError;
use crate::loader::{Failure, Loader, Visit, key_in_words};
use crate::redis;

/// A long string is handed on in parts of this size, so that it can be sent in pieces.
const PART_BYTES: usize = 64 << 10;

/// A key that a scan has found.
pub(super) struct Key {
    pub database: u64,
    pub name: Bytes,
    pub expire_ms: Option<u64>,
    /// The reply to TYPE.
    pub kind: String,
}

impl Key {
    /// Its type in NeoKV and the command that returns its whole value, if there is one.
    fn whole_read(&self) -> Option<(ValueType, Vec<&[u8]>)> {
        let name = self.name.as_ref();
        Some(match self.kind.as_str() {
            "string" | "bitmap" => (ValueType::String, vec![b"GET", name]),
            "ReJSON-RL" => (ValueType::Json, vec![b"JSON.GET", name]),
            "list" => (ValueType::List, vec![b"LRANGE", name, b"0", b"-1"]),
            "set" => (ValueType::Set, vec![b"SMEMBERS", name]),
            "zset" => (ValueType::Zset, vec![b"ZRANGE", name, b"0", b"-1", b"WITHSCORES"]),
            "hash" => (ValueType::Hash, vec![b"HGETALL", name]),
            _ => return None,
        })
    }
}

impl Server<'_> {
    pub(super) fn is_kvrocks(&mut self) -> bool {
        self.info("server").is_ok_and(|info| info.contains("kvrocks_version:"))
    }

    /// Hands the loader these keys of the selected database.
    pub(super) fn copy_by_commands(
        &mut self,
        keys: Vec<Key>,
        loader: &mut Loader<'_, '_>,
    ) -> Result<(), MigrateError> {
        let reads = keys.iter().filter_map(Key::whole_read);
        let commands: Vec<u8> = reads.flat_map(|(_, words)| redis::encode(&words)).collect();
        self.connection.send_encoded(&commands).map_err(of_source)?;
        let mut streams = Vec::new();
        for key in &keys {
            let why = match (key.whole_read(), key.kind.as_str()) {
                (Some((kind, _)), _) => match self.connection.reply().map_err(of_source)? {
                    // It exceeds a limit of Kvrocks, which the error names.
                    Value::Error(why) if why.contains("max-bitmap-to-string-mb") => why,
                    Value::Error(why) => return Err(self.failed_at(&key.name, &why)),
                    Value::Nil => continue,
                    value => {
                        self.load(key, kind, loader, |it, visit| {
                            it.visit(key, kind, &value, visit)
                        })?;
                        continue;
                    }
                },
                (None, "none") => continue,
                (None, "stream") => {
                    streams.push(key);
                    continue;
                }
                (None, "hyperloglog") => "a HyperLogLog, which Kvrocks can only count".to_owned(),
                (None, other) => format!("a value of type {other}"),
            };
            let key = key_in_words(key.database, &key.name);
            loader.leave_out(format!("{key}, {why}"), self.address)?;
        }
        // These take several round trips, so all other replies had to be read first.
        streams.into_iter().try_for_each(|key| {
            self.load(key, ValueType::Stream, loader, |it, visit| it.read_stream(&key.name, visit))
        })
    }

    fn load(
        &mut self,
        key: &Key,
        kind: ValueType,
        loader: &mut Loader<'_, '_>,
        read: impl FnOnce(&mut Self, Visit<'_>) -> Result<(), Failure>,
    ) -> Result<(), MigrateError> {
        let head = KeyHead::new(key.database, key.name.to_vec(), key.expire_ms, kind);
        let address = self.address;
        let loaded = loader.key(&head, address, |visit| read(self, visit).map(|()| Vec::new()));
        loaded.map_err(|it| it.locate(address, &format!("key {}", show::quoted(&key.name))))
    }

    /// Visits the elements in the reply to [`Key::whole_read`].
    fn visit(
        &self,
        key: &Key,
        kind: ValueType,
        value: &Value,
        visit: Visit<'_>,
    ) -> Result<(), Failure> {
        let unexpected = || self.failed_at(&key.name, "unexpected reply");
        let items = match value {
            Value::Bulk(bytes) if bytes.is_empty() || kind == ValueType::Json => {
                return visit(Element::Bytes(bytes), None);
            }
            Value::Bulk(bytes) => {
                return bytes.chunks(PART_BYTES).try_for_each(|it| visit(Element::Bytes(it), None));
            }
            Value::Array(items) => items,
            _ => return Err(unexpected().into()),
        };
        let width = if matches!(kind, ValueType::Zset | ValueType::Hash) { 2 } else { 1 };
        items.chunks(width).try_for_each(|item| {
            let element = match (kind, item) {
                (ValueType::List | ValueType::Set, [Value::Bulk(member)]) => {
                    Element::Member(member)
                }
                (ValueType::Hash, [Value::Bulk(field), Value::Bulk(value)]) => {
                    Element::Field(field, value)
                }
                (ValueType::Zset, [Value::Bulk(member), score]) => {
                    let score = score.as_text().and_then(|it| it.parse().ok());
                    Element::Scored(member, score.ok_or_else(unexpected)?)
                }
                _ => return Err(unexpected().into()),
            };
            visit(element, None)
        })
    }
}
