//! Comparing the target with a cut of the source, while both may be written.
//!
//! A key may differ if the feed has an effect on it after the cut or after the target's position.
//! Every other key must be equal. Sets of keys are Bloom filters, so memory is fixed; a false match
//! can hide a difference, but never invents one.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, RandomState};

use neokv_encoding::journal::{Change, Id};
use neokv_encoding::slot::slot_of;
use neokv_rdb::{DumpBuilder, KeyHead, ValueType};
use neokv_resp::client::Value;

use super::deadline;
use super::exporter::{Exporter, FEED_WAIT};
use super::halt::Result;
use super::nodes::{Nodes, Request};
use super::origin::{Elements, Origin, Scope, each_key};
use super::sink::WORD_BYTES;
use crate::cutover::compare::{DUMP_BYTES, bytes, horizon_ms, unsigned};
use crate::cutover::{Difference, Key, MAX_DIFFERENCES, digest};
use crate::loader::element_bytes;

/// Keys that are compared at once.
const BATCH_KEYS: usize = 512;

/// The size of a filter: 0.04% false matches at 10 million keys, and 36% at 100 million.
const FILTER_BYTES: usize = 32 << 20;
const FILTER_HASHES: u8 = 4;

/// What a comparison has found.
#[derive(Default)]
pub struct Compared {
    /// Keys of the source.
    pub keys: u64,
    /// Those of which only the type, the length and the deadline were compared.
    pub large_keys: u64,
    /// Keys that differed, but were being written.
    pub undecided: u64,
    /// The other keys that differ.
    pub differences: BTreeMap<Key, Difference>,
}

struct Filter {
    bits: Vec<u8>,
    hasher: RandomState,
}

impl Filter {
    fn new() -> Filter {
        Filter { bits: vec![0; FILTER_BYTES], hasher: RandomState::new() }
    }

    fn bit(&self, key: (u64, &[u8]), number: u8) -> (usize, u8) {
        let hash = self.hasher.hash_one((key, number));
        (usize::try_from(hash / 8 % FILTER_BYTES as u64).unwrap_or(0), 1 << (hash % 8))
    }

    fn insert(&mut self, key: (u64, &[u8])) {
        for number in 0..FILTER_HASHES {
            let (index, mask) = self.bit(key, number);
            if let Some(byte) = self.bits.get_mut(index) {
                *byte |= mask;
            }
        }
    }

    fn may_contain(&self, key: (u64, &[u8])) -> bool {
        let mut bits = (0..FILTER_HASHES).map(|number| self.bit(key, number));
        bits.all(|(index, mask)| self.bits.get(index).is_some_and(|byte| byte & mask != 0))
    }
}

/// A key of the source, with the deadlines that the target should have.
struct Expected {
    key: KeyHead,
    /// `None` for a large value.
    payload: Option<Vec<u8>>,
    /// As STRLEN, LLEN and their like report it.
    length: u64,
    /// The earliest deadline of the key and its fields.
    first_ms: u64,
}

impl Expected {
    fn read(key: &KeyHead, elements: &mut Elements, is_shifted: bool) -> Result<Expected> {
        let shift = |ms: Option<u64>| if is_shifted { ms.map(deadline::shifted) } else { ms };
        let key = KeyHead::new(key.database, key.name.clone(), shift(key.expire_ms), key.kind);
        let (mut builder, mut first_ms) =
            (Some(DumpBuilder::of(key.kind)), key.expire_ms.unwrap_or(u64::MAX));
        let (mut length, mut weight) = (0, 0);
        elements.elements_with_expiry(|element, expire_ms| {
            length += element.size();
            weight += (WORD_BYTES + element_bytes(element)) as u64;
            first_ms = first_ms.min(shift(expire_ms).unwrap_or(u64::MAX));
            // A document has no length, and its size is limited.
            builder.take_if(|_| weight > DUMP_BYTES && key.kind != ValueType::Json);
            builder.as_mut().map_or(Ok(()), |it| it.push_with_expiry(element, shift(expire_ms)))
        })?;
        let payload = builder.map(DumpBuilder::finish).transpose()?;
        Ok(Expected { key, payload, length, first_ms })
    }

    fn requests(&self) -> [Request; 2] {
        let value = match self.key.kind {
            _ if self.payload.is_some() => "DUMP",
            ValueType::List => "LLEN",
            ValueType::Set => "SCARD",
            ValueType::Zset => "ZCARD",
            ValueType::Hash => "HLEN",
            ValueType::Stream => "XLEN",
            _ => "STRLEN",
        };
        ["PEXPIRETIME", value].map(|name| Request::new(name, &self.key.name, &[]))
    }

    fn difference(&self, [expiry, value]: &[Value; 2]) -> Result<Option<Difference>> {
        let digest = |payload| digest::of_payload(payload, usize::MAX, 0);
        let is_equal = match (&self.payload, bytes(value)) {
            _ if *expiry == Value::Integer(-2) => return Ok(Some(Difference::OnlyInSource)),
            _ if value.is_error() => return Ok(Some(Difference::Type)),
            (None, _) => unsigned(value) == Some(self.length),
            (Some(_), None) => return Ok(Some(Difference::OnlyInSource)),
            (Some(ours), Some(theirs)) if ours == theirs => true,
            (Some(ours), Some(theirs)) => match digest(theirs) {
                Ok(Some(theirs)) if theirs.0 == self.key.kind => digest(ours)? == Some(theirs),
                Ok(_) | Err(neokv_rdb::Error::Unsupported(_)) => return Ok(Some(Difference::Type)),
                Err(error) => return Err(error.into()),
            },
        };
        let expiry = (unsigned(expiry) != self.key.expire_ms).then_some(Difference::Expiry);
        Ok(if is_equal { expiry } else { Some(Difference::Value) })
    }
}

struct Comparison<'c> {
    origin: &'c mut dyn Origin,
    scope: &'c Scope,
    /// How far the feed has been read into `written` and `flushed`.
    cursor: Id,
    written: Filter,
    /// Databases and slots.
    flushed: BTreeSet<(u64, u16)>,
    /// Keys that differed, and are still to be looked up in the feed.
    suspects: Vec<(Key, Difference)>,
    result: Compared,
}

impl Comparison<'_> {
    fn compare(&mut self, nodes: &mut Nodes<'_>, mut batch: Vec<Expected>) -> Result<()> {
        batch.sort_by_key(|it| it.key.database);
        for keys in batch.chunk_by(|left, right| left.key.database == right.key.database) {
            let database = keys.first().map_or(0, |it| it.key.database);
            let replies = nodes.pipeline(database, keys.iter().flat_map(Expected::requests))?;
            for (expected, replies) in keys.iter().zip(replies.as_chunks().0) {
                self.result.keys += 1;
                self.result.large_keys += u64::from(expected.payload.is_none());
                match expected.difference(replies)? {
                    None => {}
                    // NeoKV hides what has expired, in import mode too.
                    Some(_) if expected.first_ms <= horizon_ms() => self.result.undecided += 1,
                    Some(how) => self.suspect((database, expected.key.name.clone()), how)?,
                }
            }
        }
        Ok(())
    }

    fn suspect(&mut self, key: Key, how: Difference) -> Result<()> {
        if self.result.differences.len() < MAX_DIFFERENCES {
            self.suspects.push((key, how));
        }
        if self.suspects.len() < BATCH_KEYS { Ok(()) } else { self.decide() }
    }

    /// Reads the feed to its end, and so past whatever the target had when the suspects were read.
    fn decide(&mut self) -> Result<()> {
        let end = self.origin.now()??;
        while !self.suspects.is_empty() && self.cursor.position < end.position {
            let page = self.origin.read(self.cursor, FEED_WAIT)??;
            for Change { effect, .. } in &page.changes {
                let Some(database) = self.scope.database(effect) else { continue };
                match effect.flushed() {
                    Some(it) => self.flushed.extend((it.start..it.end).map(|it| (database, it))),
                    None => self.written.insert((database, effect.key())),
                }
            }
            self.cursor.position = page.end;
        }
        for ((database, name), how) in self.suspects.drain(..) {
            if self.written.may_contain((database, &name))
                || self.flushed.contains(&(database, slot_of(&name)))
            {
                self.result.undecided += 1;
            } else if self.result.differences.len() < MAX_DIFFERENCES {
                self.result.differences.insert((database, name), how);
            }
        }
        Ok(())
    }
}

impl Exporter<'_, '_> {
    /// Compares all keys with a target that has at least the changes up to `applied`.
    pub(super) fn compare(&mut self, applied: Id) -> Result<Compared> {
        let cut = self.origin.cut()??;
        let mut comparison = Comparison {
            origin: self.origin,
            scope: &self.scope,
            cursor: Id { position: applied.position.min(cut.start.position), ..applied },
            written: Filter::new(),
            flushed: BTreeSet::new(),
            suspects: Vec::new(),
            result: Compared::default(),
        };
        let (nodes, status) = (&mut self.target.nodes, &mut self.target.status);
        let (mut in_source, mut batch, mut weight) = (Filter::new(), Vec::new(), 0);
        each_key(&cut.keyspace, &self.scope, |key, elements| {
            in_source.insert((key.database, &key.name));
            let expected = Expected::read(key, elements, !nodes.is_neokv)?;
            weight += (key.name.len() + expected.payload.as_ref().map_or(0, Vec::len)) as u64;
            batch.push(expected);
            if batch.len() < BATCH_KEYS && weight < DUMP_BYTES {
                return Ok(());
            }
            weight = 0;
            status.show(|| format!("comparing: {} keys", comparison.result.keys));
            comparison.compare(nodes, std::mem::take(&mut batch))
        })?;
        drop(cut);
        comparison.compare(nodes, batch)?;
        for database in nodes.databases()? {
            nodes.scan(database, |_, keys| {
                let mut extra = keys.iter().filter(|key| !in_source.may_contain((database, key)));
                extra.try_for_each(|key| {
                    comparison.suspect((database, key.to_vec()), Difference::OnlyInTarget)
                })
            })?;
        }
        comparison.decide().map(|()| comparison.result)
    }
}
