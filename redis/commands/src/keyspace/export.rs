//! Writing the keys of one namespace as an RDB file, from stored rows.
//!
//! The rows may be on another machine, so they are only ever scanned, never looked up by key:
//!
//! 1. A scan of `metadata` writes the short strings, and collects a batch of other records.
//! 2. The batch is sorted as its rows are, and one scan of `subkey` writes its values.
//! 3. After the last batch, another scan of `subkey` finds the strings of the older format.
//!
//! A hash with expiring fields takes scans of its own, in step 2.
//!
//! The file therefore has its keys in no useful order, which RDB allows. Its version comes first
//! and depends on the data, so a survey precedes these steps.

mod expiring;
mod streams;

use std::collections::BTreeMap;
use std::io::Write;

use bytes::Bytes;
use neokv_encoding::catalog::{ALIASES, Catalog, INDEXES, LIBRARIES};
use neokv_encoding::family::Family;
use neokv_encoding::field_expiry::Deadlines;
use neokv_encoding::key::{self, SubkeyFamilyRef, UserKey, prefix_end};
use neokv_encoding::metadata::{Header, KeyRecord, KeyType, Packed};
use neokv_encoding::opaque::Opaque;
use neokv_encoding::slot::SlotRange;
use neokv_encoding::{DecodeError, v1};
use neokv_engine::{Direction, KeyRange, Read, Snapshot};
use neokv_rdb::{Element, KeyHead, Writer};

use super::elements::RowDecoder;
use super::types::TypeOps;

/// Memory for a batch of records, and what one counts as besides its bytes.
const BATCH_BYTES: usize = 16 << 20;
const RECORD_BYTES: usize = 256;

/// Unwanted rows are read past up to this many bytes; then a new scan starts after them.
const SKIP_BYTES: usize = 256 << 10;

/// How many keys of opaque types are named.
const NAMED_OPAQUE_KEYS: usize = 100;

/// A key whose [type](Opaque) only NeoKV reads.
#[derive(Clone, Debug)]
pub struct OpaqueKey {
    /// Its name.
    pub name: Bytes,
    /// The name of its type in a sentence.
    pub title: &'static str,
}

/// Why a [`RowSource`] cannot be read.
pub type SourceError = Box<dyn std::error::Error + Send + Sync>;

/// One state of a store.
pub trait RowSource {
    /// Calls `visit` with the key and the value of each row in `range`, until it returns false.
    ///
    /// # Errors
    /// The rows cannot be read.
    fn scan(
        &self,
        family: Family,
        range: KeyRange,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), SourceError>;
}

impl RowSource for Snapshot<'_> {
    fn scan(
        &self,
        family: Family,
        range: KeyRange,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), SourceError> {
        let mut rows = Read::cursor(self, family, range, Direction::Forward)?;
        while rows.next()?.is_some_and(|(row, value)| visit(row, value)) {}
        Ok(())
    }
}

/// Why an export has failed. Its output is then incomplete, and has no checksum.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ExportError {
    /// The rows cannot be read.
    #[error("failed to read the rows: {0}")]
    Source(SourceError),
    /// A row is corrupt.
    #[error("a stored row is corrupt: {0}")]
    Corrupt(#[from] DecodeError),
    /// The file cannot be written.
    #[error(transparent)]
    Output(#[from] neokv_rdb::Error),
}

/// What an export has written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Exported {
    /// Keys in the file.
    pub keys: u64,
    /// Keys that were left out because they had expired.
    pub expired: u64,
    /// The RDB version of the file.
    pub version: u16,
    /// Keys of opaque types, in the file or left out. [`Export::opaque_keys`] has the first ones.
    pub opaque: u64,
}

/// An RDB file that is being written.
pub struct Export<W> {
    writer: Writer<W>,
    databases: BTreeMap<u32, u8>,
    counts: Exported,
    is_surveyed: bool,
    leaves_out_opaque: bool,
    opaque_keys: Vec<OpaqueKey>,
}

/// The slots of one source.
struct Part<'a> {
    source: &'a dyn RowSource,
    /// The end of the slots, in every column family.
    end: Vec<u8>,
    now_ms: u64,
}

/// A key whose value is in family `subkey`, under this prefix.
struct Deferred {
    prefix: Vec<u8>,
    key: KeyHead,
    rows: RowDecoder,
}

/// The keys whose records a scan has found, and whose values are still to be written.
#[derive(Default)]
struct Batch {
    plain: Vec<Deferred>,
    /// Hashes with expiring fields.
    expiring: Vec<(UserKey, KeyHead, Header)>,
}

/// Strings of the older format, by the key that a record of theirs would have.
type Legacy = BTreeMap<Vec<u8>, (KeyHead, Vec<u8>)>;

/// How a scan goes on after a row.
enum Step {
    Next,
    /// With the first later row that is not below this key.
    SkipTo(Vec<u8>),
    Stop,
}

impl<W: Write> Export<W> {
    /// Begins a file. `databases` has the index in the file for each stored namespace to include.
    pub fn new(sink: W, databases: BTreeMap<u32, u8>) -> Export<W> {
        Export::with_writer(Writer::new(sink), databases)
    }

    /// The same, for a file that Redis loads even if hashes have expiring fields.
    pub fn for_redis(sink: W, databases: BTreeMap<u32, u8>) -> Export<W> {
        Export::with_writer(Writer::for_redis(sink), databases)
    }

    fn with_writer(writer: Writer<W>, databases: BTreeMap<u32, u8>) -> Export<W> {
        Export {
            writer,
            databases,
            counts: Exported::default(),
            is_surveyed: false,
            leaves_out_opaque: false,
            opaque_keys: Vec::new(),
        }
    }

    /// Writes no key of an [opaque type](Opaque). Only NeoKV loads a file that has one.
    pub fn leave_out_opaque(&mut self) {
        self.leaves_out_opaque = true;
    }

    /// The first 100 keys of opaque types that were met.
    pub fn opaque_keys(&self) -> &[OpaqueKey] {
        &self.opaque_keys
    }

    /// Gives the file a version that can hold the keys of these slots. [`Export::add`] does this
    /// for the first slots; with several sources, call it for each before writing anything.
    ///
    /// # Errors
    /// See [`ExportError`].
    pub fn survey(
        &mut self,
        source: &dyn RowSource,
        slots: SlotRange,
        now_ms: u64,
    ) -> Result<(), ExportError> {
        self.is_surveyed = true;
        self.survey_streams(source, slots, now_ms)?;
        self.survey_hashes(source, slots, now_ms)
    }

    /// Gives the file the version of Redis 8.8, which holds any data and so needs no survey.
    ///
    /// # Errors
    /// Something has been written already.
    pub fn require_redis_8_8(&mut self) -> Result<(), ExportError> {
        self.is_surveyed = true;
        Ok(self.writer.require_redis_8_8()?)
    }

    /// Writes the search indexes and the function libraries of a namespace. Call it after the
    /// survey and before the keys, so that an import fails on them before it writes any key.
    ///
    /// The indexes and their aliases are encoded as a catalog that has them in namespace 0.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn add_catalog(&mut self, catalog: &Catalog, namespace: u32) -> Result<(), ExportError> {
        let mut indexes = Catalog::default();
        for section in [INDEXES, ALIASES] {
            for (name, value) in catalog.entries(namespace, section) {
                indexes.insert(0, section, name, value.to_vec());
            }
        }
        if !indexes.is_empty() {
            self.writer.indexes(&indexes.to_bytes())?;
        }
        for (_, source) in catalog.entries(namespace, LIBRARIES) {
            self.writer.library(source)?;
        }
        Ok(())
    }

    /// Writes the keys of these slots that have not expired by `now_ms`.
    ///
    /// # Errors
    /// See [`ExportError`].
    pub fn add(
        &mut self,
        source: &dyn RowSource,
        slots: SlotRange,
        now_ms: u64,
    ) -> Result<(), ExportError> {
        if !self.is_surveyed {
            self.survey(source, slots, now_ms)?;
        }
        let (start, end) = key::slot_bounds(slots);
        let part = Part { source, end, now_ms };
        let mut next = Some(start.clone());
        while let Some(from) = next {
            let mut batch = Batch::default();
            next = self.scan_records(&part, from, &mut batch)?;
            self.write_deferred(&part, batch.plain)?;
            batch.expiring.iter().try_for_each(|hash| self.write_expiring(source, hash))?;
        }
        let mut next = Some(start);
        while let Some(from) = next {
            let mut batch = Legacy::new();
            next = self.scan_legacy(&part, from, &mut batch)?;
            self.write_legacy(&part, batch)?;
        }
        Ok(())
    }

    /// Ends the file, and flushes the sink.
    ///
    /// # Errors
    /// The sink fails.
    pub fn finish(self) -> Result<Exported, ExportError> {
        let version = self.writer.version();
        self.writer.finish()?;
        Ok(Exported { version, ..self.counts })
    }

    /// Fills a batch. Returns where the next one begins.
    fn scan_records(
        &mut self,
        part: &Part<'_>,
        from: Vec<u8>,
        batch: &mut Batch,
    ) -> Result<Option<Vec<u8>>, ExportError> {
        let mut bytes = 0;
        part.scan(Family::Metadata, from, &mut |row, value| {
            if bytes >= BATCH_BYTES {
                return Ok(Step::Stop);
            }
            if let Some(skip) = self.skip_namespace(row)? {
                return Ok(skip);
            }
            let (user, record) = (UserKey::decode_metadata(row)?, KeyRecord::decode(value)?);
            match (self.live_key(part, &user, record.kind(), record.deadlines()), record) {
                (None, _) => {}
                (Some(key), KeyRecord::Inline { value, .. }) => self.write_string(&key, value)?,
                (Some(key), KeyRecord::Parts(meta)) => {
                    bytes += RECORD_BYTES + 2 * row.len();
                    if meta.field_expiry().count == 0 {
                        let prefix = user.subkey_prefix(meta.version);
                        batch.plain.push(Deferred { prefix, key, rows: TypeOps::decoder(meta) });
                    } else {
                        batch.expiring.push((user, key, meta));
                    }
                }
                (Some(key), KeyRecord::Packed(packed)) => self.write_packed(&key, &packed)?,
                _ => return Err(KeyRecord::UNKNOWN.into()),
            }
            Ok(Step::Next)
        })
    }

    fn write_packed(&mut self, key: &KeyHead, packed: &Packed<&[u8]>) -> Result<(), ExportError> {
        let mut rows = TypeOps::decoder(*packed.header());
        self.begin(key, rows.size())?;
        for it in packed.elements() {
            rows.row(it.subkey(), it.value(), &mut |element| self.push(element))?;
        }
        rows.finish(&mut |element| self.push(element))
    }

    fn write_deferred(
        &mut self,
        part: &Part<'_>,
        mut batch: Vec<Deferred>,
    ) -> Result<(), ExportError> {
        batch.sort_unstable_by(|left, right| left.prefix.cmp(&right.prefix));
        let Some(from) = batch.first().map(|first| first.prefix.clone()) else { return Ok(()) };
        let mut waiting = batch.into_iter().peekable();
        let mut open: Option<Deferred> = None;
        part.scan(Family::Subkey, from, &mut |row, value| {
            loop {
                if let Some(current) = &mut open
                    && let Some(subkey) = row.strip_prefix(current.prefix.as_slice())
                {
                    current.rows.row(subkey, value, &mut |element| self.push(element))?;
                    return Ok(Step::Next);
                }
                self.switch(&mut open, waiting.next_if(|next| next.prefix.as_slice() <= row))?;
                if open.is_none() {
                    let next = waiting.peek().map(|next| next.prefix.clone());
                    return Ok(next.map_or(Step::Stop, Step::SkipTo));
                }
            }
        })?;
        // An empty stream has no rows at all.
        for rest in waiting {
            self.switch(&mut open, Some(rest))?;
        }
        self.switch(&mut open, None)
    }

    /// Ends the open value, and begins the next one.
    fn switch(
        &mut self,
        open: &mut Option<Deferred>,
        next: Option<Deferred>,
    ) -> Result<(), ExportError> {
        if let Some(ended) = std::mem::replace(open, next) {
            ended.rows.finish(&mut |element| self.push(element))?;
        }
        match open {
            Some(next) => self.begin(&next.key, next.rows.size()),
            None => Ok(()),
        }
    }

    /// Fills a batch. Returns where the next one begins.
    fn scan_legacy(
        &mut self,
        part: &Part<'_>,
        from: Vec<u8>,
        batch: &mut Legacy,
    ) -> Result<Option<Vec<u8>>, ExportError> {
        let mut bytes = 0;
        part.scan(Family::Subkey, from, &mut |row, value| {
            if bytes >= BATCH_BYTES {
                return Ok(Step::Stop);
            }
            if let Some(skip) = self.skip_namespace(row)? {
                return Ok(skip);
            }
            let user = match SubkeyFamilyRef::decode(row)? {
                SubkeyFamilyRef::V1String { slot, namespace, key } => {
                    UserKey { slot, namespace, key: Bytes::copy_from_slice(key) }
                }
                SubkeyFamilyRef::Part(element) => {
                    let prefix = row.strip_suffix(element.subkey).unwrap_or(row);
                    return Ok(Step::SkipTo(prefix_end(prefix)));
                }
            };
            let (expire_ms, string) = v1::decode_value(value)?;
            if let Some(key) =
                self.live_key(part, &user, KeyType::String, Deadlines::of_key(expire_ms))
            {
                bytes += RECORD_BYTES + 2 * row.len() + string.len();
                batch.insert(user.metadata(), (key, string.to_vec()));
            }
            Ok(Step::Next)
        })
    }

    /// Writes the strings that no record hides. Redis refuses a file that has a key twice.
    fn write_legacy(&mut self, part: &Part<'_>, mut batch: Legacy) -> Result<(), ExportError> {
        let Some(from) = batch.keys().next().cloned() else { return Ok(()) };
        part.scan(Family::Metadata, from, &mut |row, _| {
            batch.remove(row);
            let next = batch.range(row.to_vec()..).next().map(|(next, _)| next.clone());
            Ok(next.map_or(Step::Stop, Step::SkipTo))
        })?;
        batch.values().try_for_each(|(key, string)| self.write_string(key, string))
    }

    /// The step past the rest of a slot's rows of a namespace, unless that one is exported.
    fn skip_namespace(&self, row: &[u8]) -> Result<Option<Step>, DecodeError> {
        let (slot, namespace) = key::decode_metadata_prefix(row)?;
        let skip = || Step::SkipTo(prefix_end(&key::metadata_slot_prefix(slot, namespace)));
        Ok((!self.databases.contains_key(&namespace)).then(skip))
    }

    fn live_key(
        &mut self,
        part: &Part<'_>,
        user: &UserKey,
        kind: KeyType,
        deadlines: Deadlines,
    ) -> Option<KeyHead> {
        let expire_ms = Some(deadlines.expire_ms).filter(|ms| *ms != 0);
        if (1..=part.now_ms).contains(&deadlines.gone_ms()) {
            self.counts.expired += 1;
            return None;
        }
        let database = u64::from(*self.databases.get(&user.namespace)?);
        if let Some(opaque) = Opaque::of(kind) {
            self.counts.opaque += 1;
            if self.opaque_keys.len() < NAMED_OPAQUE_KEYS {
                self.opaque_keys.push(OpaqueKey { name: user.key.clone(), title: opaque.title });
            }
            if self.leaves_out_opaque {
                return None;
            }
        }
        Some(KeyHead::new(database, user.key.to_vec(), expire_ms, TypeOps::of(kind).rdb_type))
    }

    fn write_string(&mut self, key: &KeyHead, string: &[u8]) -> Result<(), ExportError> {
        self.begin(key, string.len() as u64)?;
        self.push(Element::Bytes(string))
    }

    fn begin(&mut self, key: &KeyHead, size: u64) -> Result<(), ExportError> {
        self.counts.keys += 1;
        Ok(self.writer.begin_key(key, size)?)
    }

    fn push(&mut self, element: Element<'_>) -> Result<(), ExportError> {
        Ok(self.writer.push(element)?)
    }
}

/// Gets the key and the value of a row.
type Visit<'v> = &'v mut dyn FnMut(&[u8], &[u8]) -> Result<Step, ExportError>;

impl Part<'_> {
    /// Visits rows from `from` on. Returns the key of the one at which `visit` stopped.
    fn scan(
        &self,
        family: Family,
        mut from: Vec<u8>,
        visit: Visit<'_>,
    ) -> Result<Option<Vec<u8>>, ExportError> {
        while from < self.end {
            let range = KeyRange::new(from.clone(), self.end.clone());
            let mut outcome: Result<Option<Vec<u8>>, ExportError> = Ok(None);
            let mut skipped = 0_usize;
            let scanned = self.source.scan(family, range, &mut |row, value| {
                if row < from.as_slice() {
                    skipped += row.len() + value.len();
                    return skipped <= SKIP_BYTES;
                }
                skipped = 0;
                match visit(row, value) {
                    Ok(Step::Next) => {}
                    Ok(Step::SkipTo(wanted)) => from = wanted,
                    Ok(Step::Stop) => outcome = Ok(Some(row.to_vec())),
                    Err(error) => outcome = Err(error),
                }
                matches!(outcome, Ok(None))
            });
            scanned.map_err(ExportError::Source)?;
            if skipped <= SKIP_BYTES {
                return outcome;
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests;
