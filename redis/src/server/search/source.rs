//! The engine as the rows and the documents of an index.

use std::ops::Range;

use bytes::Bytes;
use neokv_commands::command::documents::Stored;
use neokv_encoding::family::Family;
use neokv_encoding::key::{decode_metadata_prefix, metadata_slot_prefix};
use neokv_encoding::{DecodeError, metadata};
use neokv_engine::{Direction, Durability, Engine, EngineError, KeyRange, Read};
use neokv_search::{Batch, Document, Documents, Error, KeyType, Memory, Result, Rows, Visit};

use crate::error::CommandError;

/// The limit on what the indexer reads of one document. It must be the same on all stores, and
/// above what an index accepts.
const MAX_DOCUMENT_BYTES: u64 = 64 << 20;

/// What a value of a document takes besides its bytes, while it is in two lists.
const VALUE_BYTES: usize = 256;

/// The index rows in one state of the engine, or in its newest.
pub(super) struct IndexRows<'a>(pub(super) &'a dyn Read);

impl Rows for IndexRows<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>> {
        Ok(self.0.get(Family::Default, key).map_err(unreadable)?.map(|value| value.to_vec()))
    }

    fn scan(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<()> {
        let range = KeyRange::new(start, end);
        let mut rows =
            self.0.cursor(Family::Default, range, Direction::Forward).map_err(unreadable)?;
        while let Some((key, value)) = rows.next().map_err(unreadable)? {
            if !visit(key, value)? {
                break;
            }
        }
        Ok(())
    }
}

/// Corrupt index rows can be derived again.
fn unreadable(error: EngineError) -> Error {
    match error {
        EngineError::Corruption { .. } => {
            tracing::error!(%error, "failed to read a search index");
            Error::Corrupt(DecodeError::Invalid {
                what: "index",
                why: "a file has a wrong checksum",
            })
        }
        other => storage(other),
    }
}

/// Writes what a batch holds. It needs no sync: after a crash, the queue is as old as these rows.
pub(super) fn write(engine: &Engine, batch: &Batch<'_>) -> Result<()> {
    let mut rows = engine.sized_log_batch(batch.bytes());
    for (key, value) in batch.take() {
        match value {
            Some(value) => rows.put(Family::Default, key, value),
            None => rows.delete(Family::Default, key),
        }
    }
    if rows.is_empty() {
        Ok(())
    } else {
        engine.write_log(rows, Durability::Buffered).map_err(storage)
    }
}

/// The engine's estimate of the bytes that a range of index rows takes.
pub(super) fn size_of_rows(engine: &Engine, rows: Range<Vec<u8>>) -> u64 {
    engine.approximate_size(Family::Default, &KeyRange::new(rows.start, rows.end)).unwrap_or(0)
}

pub(super) fn storage(error: EngineError) -> Error {
    Error::Storage(error.to_string())
}

/// The keys of a namespace.
pub(super) struct Keys<'a> {
    stored: Stored<'a>,
    is_for_index: bool,
    /// Counts a document while it is read.
    memory: Memory,
}

impl<'a> Keys<'a> {
    /// Reads whole documents, or fails at the limit.
    pub(super) fn for_reply(stored: Stored<'a>, memory: &Memory) -> Keys<'a> {
        Keys { stored, is_for_index: false, memory: memory.clone() }
    }

    /// Reads the values that are within the limits, and notes which are not.
    pub(super) fn for_index(read: &'a dyn Read, namespace: u32) -> Keys<'a> {
        let stored = Stored { read, namespace, max_bytes: MAX_DOCUMENT_BYTES };
        Keys { stored, is_for_index: true, memory: Memory::default() }
    }

    fn read_for_index(
        &self,
        key: &[u8],
        kind: metadata::KeyType,
        paths: &[&str],
    ) -> Result<Option<Document>> {
        let mut values = Vec::new();
        let found =
            self.stored.read_within_limits((key, kind), paths, &mut |path, value, expire_ms| {
                values.push((path.to_vec(), value, expire_ms));
            });
        let Some(expire_ms) = found.map_err(unreadable_document)? else { return Ok(None) };
        let mut document = Document::new(expire_ms);
        for (path, value, expire_ms) in values {
            match value {
                Some(value) => document.push(path, value, expire_ms),
                None => document.push_unread(path, expire_ms),
            }
        }
        Ok(Some(document))
    }
}

impl Documents for Keys<'_> {
    fn read(&self, key: &[u8], kind: KeyType, paths: Option<&[&str]>) -> Result<Option<Document>> {
        let kind =
            if kind == KeyType::Json { metadata::KeyType::Json } else { metadata::KeyType::Hash };
        if let Some(paths) = paths.filter(|_| self.is_for_index) {
            return self.read_for_index(key, kind, paths);
        }
        let mut values = Vec::new();
        let mut held = self.memory.empty();
        let mut counted = Ok(());
        let found = self.stored.read((key, kind), paths, &mut |path, value, expire_ms| {
            if counted.is_ok() {
                counted = held.grow(VALUE_BYTES + path.len() + value.len());
                values.extend(counted.is_ok().then(|| (path.to_vec(), value, expire_ms)));
            }
        });
        counted?;
        let found = found.map_err(unreadable_document)?;
        Ok(found.map(|expire_ms| {
            let mut document = Document::new(expire_ms);
            values
                .into_iter()
                .for_each(|(path, value, expire_ms)| document.push(path, value, expire_ms));
            document
        }))
    }

    fn keys(
        &self,
        prefixes: &[Bytes],
        slots: Range<u16>,
        from: &[u8],
        visit: &mut dyn FnMut(&[u8]) -> bool,
    ) -> Result<()> {
        let Stored { read, namespace, .. } = self.stored;
        let row = |slot, name: &[u8]| [&metadata_slot_prefix(slot, namespace)[..], name].concat();
        let first = prefixes.first().map_or(&[][..], |prefix| prefix);
        let range = KeyRange::new(row(slots.start, from.max(first)), slots.end.to_be_bytes());
        let mut rows = read.cursor(Family::Metadata, range, Direction::Forward).map_err(storage)?;
        while let Some((key, _)) = rows.next().map_err(storage)? {
            let (slot, owner) = decode_metadata_prefix(key)?;
            let name = key.get(metadata_slot_prefix(slot, owner).len()..).unwrap_or_default();
            // The first prefix that this name has, or that is still to come in its slot.
            let passed = prefixes.partition_point(|it| it[..] < *name && !name.starts_with(it));
            let next = match prefixes.get(passed).filter(|_| owner == namespace) {
                Some(prefix) if !name.starts_with(prefix) => row(slot, prefix),
                Some(_) if visit(name) => continue,
                Some(_) => break,
                None if owner < namespace => row(slot, first),
                None => row(slot + 1, first),
            };
            rows.seek(&next).map_err(storage)?;
        }
        Ok(())
    }
}

fn unreadable_document(error: CommandError) -> Error {
    match error {
        CommandError::Engine(error) => Error::Storage(error.to_string()),
        // One corrupt document must not stop all indexes.
        other => Error::Invalid(other.to_string().trim_start_matches("ERR ").into()),
    }
}
