//! Comparing given keys on both sides. Small values are read with DUMP, and large ones in pages.

use std::collections::BTreeMap;

use neokv_inspect::show;
use neokv_rdb::ValueType;
use neokv_resp::client::Value;
use serde::Serialize;

use super::digest;
use super::source::{Request, Source};
use crate::error::MigrateError;
use crate::loader::Failure;
use crate::now_ms;
use crate::options::Options;
use crate::sender::{Batch, Sender};

/// Maximum size of the values that are read at once, as MEMORY USAGE on the source estimates it.
pub(crate) const DUMP_BYTES: u64 = 4 << 20;

/// What expires within this time counts as expired: the two sides are not read at one instant, and
/// have different clocks.
const EXPIRY_MARGIN_MS: u64 = 2000;

/// How the two sides differ in a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Difference {
    OnlyInSource,
    OnlyInTarget,
    Type,
    Value,
    Expiry,
    Library,
}

impl Difference {
    /// The difference, as it follows the name of the key.
    pub fn in_words(self) -> &'static str {
        match self {
            Difference::OnlyInSource => "is missing in the target",
            Difference::OnlyInTarget => "is only in the target",
            Difference::Type => "has another type",
            Difference::Value => "has another value",
            Difference::Expiry => "has another expiry time",
            Difference::Library => "is a function library that the target lacks in this form",
        }
    }
}

/// Connections to the source and to the target.
pub(super) struct Sides<'a> {
    pub source: Source,
    pub target: Sender<'a>,
    pub options: &'a Options,
    /// The source in words.
    pub place: &'a str,
}

/// What one side has under a name.
struct Found {
    kind: ValueType,
    digest: u128,
    expire_ms: Option<u64>,
}

impl Sides<'_> {
    /// The keys that differ, among some hundred of one database of the source.
    pub(super) fn compare<'k>(
        &mut self,
        database: u64,
        keys: &[&'k [u8]],
    ) -> Result<Vec<(&'k [u8], Difference)>, MigrateError> {
        let usage = |&key: &&'k [u8]| Request { key, words: vec![b"MEMORY", b"USAGE", key] };
        let sizes = self.source.read(database, &keys.iter().map(usage).collect::<Vec<_>>())?;
        let (mut differences, mut small, mut bytes) = (Vec::new(), Vec::new(), 0);
        for (&key, size) in keys.iter().zip(&sizes) {
            let size = unsigned(size).unwrap_or(0);
            if size > DUMP_BYTES {
                differences.extend(self.compare_large(database, key, size)?.map(|it| (key, it)));
                continue;
            }
            if bytes + size > DUMP_BYTES {
                differences.extend(self.compare_small(database, &std::mem::take(&mut small))?);
                bytes = 0;
            }
            small.push(key);
            bytes += size;
        }
        differences.extend(self.compare_small(database, &small)?);
        Ok(differences)
    }

    pub(super) fn compare_small<'k>(
        &mut self,
        database: u64,
        keys: &[&'k [u8]],
    ) -> Result<Vec<(&'k [u8], Difference)>, MigrateError> {
        let reads = |&key: &&'k [u8]| ["PEXPIRETIME", "DUMP"].map(|it| Request::new(it, key, &[]));
        let [theirs, ours] =
            self.both(database, &keys.iter().flat_map(reads).collect::<Vec<_>>())?;
        let (horizon_ms, mut differences) = (horizon_ms(), Vec::new());
        for (&key, (theirs, ours)) in keys.iter().zip(theirs.chunks(2).zip(ours.chunks(2))) {
            // Short strings have the same payload on both sides, if the RDB version is the same.
            if theirs == ours {
                continue;
            }
            let at = || format!("key {}", show::quoted(key));
            let found = |replies, place: &str| {
                let found = self.found(replies, horizon_ms);
                found.map_err(|error| Failure::Input(error).locate(place, &at()))
            };
            let difference = match (found(theirs, self.place)?, found(ours, "the target")?) {
                (None, None) => continue,
                (Some(_), None) => Difference::OnlyInSource,
                (None, Some(_)) => Difference::OnlyInTarget,
                (Some(theirs), Some(ours)) if theirs.kind != ours.kind => Difference::Type,
                (Some(theirs), Some(ours)) if theirs.digest != ours.digest => Difference::Value,
                (Some(theirs), Some(ours)) if theirs.expire_ms == ours.expire_ms => continue,
                (Some(_), Some(_)) => Difference::Expiry,
            };
            differences.push((key, difference));
        }
        Ok(differences)
    }

    /// Reads the replies to PEXPIRETIME and DUMP.
    fn found(&self, replies: &[Value], horizon_ms: u64) -> Result<Option<Found>, neokv_rdb::Error> {
        let [expiry, Value::Bulk(payload)] = replies else { return Ok(None) };
        let expire_ms = unsigned(expiry);
        if expire_ms.is_some_and(|expire_ms| expire_ms <= horizon_ms) {
            return Ok(None);
        }
        match digest::of_payload(payload, self.options.max_element_size, horizon_ms) {
            Ok(value) => Ok(value.map(|(kind, digest)| Found { kind, digest, expire_ms })),
            Err(neokv_rdb::Error::Unsupported(_)) if self.options.skip_unsupported => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// The names of the source's function libraries that the target lacks, or has with other code.
    pub(super) fn compare_libraries(&mut self) -> Result<Vec<String>, MigrateError> {
        let words = ["FUNCTION", "LIST", "WITHCODE"];
        let Some(master) = self.source.masters.first_mut() else { return Ok(Vec::new()) };
        let theirs = libraries(&master.call(&words)?);
        let request = Request { key: b"", words: words.map(str::as_bytes).into() };
        let ours = self.read_target(0, &[request])?.first().map(libraries).unwrap_or_default();
        let differing = theirs.into_iter().filter(|(name, code)| ours.get(name) != Some(code));
        Ok(differing.map(|(name, _)| name).collect())
    }

    /// The replies of the source and of the target to the same commands.
    pub(super) fn both(
        &mut self,
        database: u64,
        requests: &[Request<'_>],
    ) -> Result<[Vec<Value>; 2], MigrateError> {
        Ok([self.source.read(database, requests)?, self.read_target(database, requests)?])
    }

    /// Reads the database of the target that `database` of the source goes to.
    pub(super) fn read_target(
        &mut self,
        database: u64,
        requests: &[Request<'_>],
    ) -> Result<Vec<Value>, MigrateError> {
        let mut batch = Batch::new(self.options.into_database.unwrap_or(database));
        requests.iter().for_each(|request| batch.push(request.key, &request.words));
        self.target.read(&batch)
    }
}

/// Keys and fields that expire by this time are not compared. Call it after both sides were read,
/// however long that took.
pub(crate) fn horizon_ms() -> u64 {
    now_ms().saturating_add(EXPIRY_MARGIN_MS)
}

pub(crate) fn unsigned(reply: &Value) -> Option<u64> {
    let Value::Integer(number) = reply else { return None };
    u64::try_from(*number).ok()
}

pub(crate) fn items(reply: &Value) -> &[Value] {
    if let Value::Array(items) = reply { items } else { &[] }
}

pub(crate) fn bytes(reply: &Value) -> Option<&[u8]> {
    if let Value::Bulk(bytes) = reply { Some(bytes) } else { None }
}

/// The code of each library in a reply to FUNCTION LIST WITHCODE.
fn libraries(reply: &Value) -> BTreeMap<String, Value> {
    let library = |fields: &Value| {
        Some((items(fields).get(1)?.as_text()?.to_owned(), items(fields).last()?.clone()))
    };
    items(reply).iter().filter_map(library).collect()
}
