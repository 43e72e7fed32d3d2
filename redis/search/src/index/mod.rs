//! An index, and how it follows its documents.
//!
//! A key keeps its document ID while it is indexed, and a freed ID is used again. The key's row
//! lists its entries, so a write changes only the rows in which old and new differ, and nothing
//! dead is left to sweep.

mod backfill;
mod verify;

use std::collections::BTreeMap;
use std::sync::Arc;

use neokv_encoding::key::prefix_end;
use neokv_encoding::search::{
    Entries, Header, IndexId, Kind, POSTINGS_PER_BLOCK, Posting, ROWS, SIZES_PER_BLOCK, Size,
    VectorId,
};
use roaring::RoaringBitmap;

use crate::definition::{Definition, Field, Type};
use crate::error::{Error, Result, corrupt, invalid};
use crate::extract::Extracted;
use crate::keys::{Keys, deadline, offset, parts, vector_position};
use crate::source::{Batch, Documents, Rows};
use crate::vector::Space;
use crate::vector::code::Code;
use crate::vector::nodes::{Cache, CacheHandle, Nodes};

/// The most bytes of a key that are kept with its error.
const MAX_ERROR_KEY_BYTES: usize = 256;

/// What is in memory of one state of an index.
///
/// A clone is cheap. Together with the rows and documents of the same state, it can be searched
/// while the original is updated. After an error, or a [`Batch`] that was not stored, open the
/// index again.
#[derive(Clone)]
pub struct Index {
    id: IndexId,
    pub(crate) definition: Arc<Definition>,
    pub(crate) keys: Keys,
    pub(crate) header: Header,
    pub(crate) ids: Arc<Ids>,
    /// No deadline is earlier. Until then a search need not look for what has expired.
    pub(crate) first_deadline_ms: u64,
    cache: CacheHandle,
}

/// The document IDs.
#[derive(Clone, Default)]
pub(crate) struct Ids {
    pub(crate) live: RoaringBitmap,
    /// All below the highest that was used, which are not live.
    free: RoaringBitmap,
}

impl Index {
    /// Creates an index. All its slots are stale, so it needs a [`backfill`](Index::backfill). The
    /// namespace and the number tell its rows from those of other indexes.
    pub fn create(
        id: (u32, u64),
        definition: Definition,
        cache: &Arc<Cache>,
        batch: &Batch<'_>,
    ) -> Index {
        let mut index = Index::create_empty(id, definition, cache, batch);
        index.mark_stale(0..neokv_encoding::slot::SLOTS, batch);
        index
    }

    /// Creates an index that needs no backfill. It gets only the keys that are
    /// [updated](Index::update) from now on.
    pub fn create_empty(
        (namespace, number): (u32, u64),
        definition: Definition,
        cache: &Arc<Cache>,
        batch: &Batch<'_>,
    ) -> Index {
        let index = Index::new(IndexId { namespace, number }, definition, cache);
        batch.set(index.keys.of(Kind::Definition, &[]), Some(index.definition.encoded().to_vec()));
        index.save_header(batch);
        index
    }

    fn new(id: IndexId, definition: Definition, cache: &Arc<Cache>) -> Index {
        let (definition, keys, cache) = (definition.into(), Keys::new(id), CacheHandle::new(cache));
        let (header, ids) = Default::default();
        Index { id, definition, keys, header, ids, first_deadline_ms: u64::MAX, cache }
    }

    /// The namespaces and numbers of all indexes that have rows.
    pub fn list(rows: &dyn Rows) -> Result<Vec<(u32, u64)>> {
        let (mut found, mut start, end) = (Vec::new(), ROWS.to_vec(), prefix_end(ROWS));
        loop {
            let mut next = None;
            rows.scan(&start, &end, &mut |key, _| {
                next = IndexId::of_row(key).map(|(id, _)| id);
                Ok(next.is_none())
            })?;
            let Some(id) = next else { return Ok(found) };
            found.push((id.namespace, id.number));
            start = prefix_end(&id.prefix());
        }
    }

    /// Opens a stored index. It reads seven bytes per document.
    pub fn open(
        (namespace, number): (u32, u64),
        cache: &Arc<Cache>,
        rows: &dyn Rows,
    ) -> Result<Index> {
        let id = IndexId { namespace, number };
        let row = |kind| rows.get(&Keys::new(id).of(kind, &[]))?.ok_or(corrupt("it has no header"));
        let mut index = Index::new(id, Definition::decode(&row(Kind::Definition)?)?, cache);
        index.header = Header::decode(&row(Kind::Header)?)?;
        let mut live = RoaringBitmap::new();
        rows.scan_prefix(&index.keys.of(Kind::Sizes, &[]), &mut |key, block| {
            live.extend(sizes(index.keys.split(key)?.1, block).map(|(id, _)| id));
            Ok(true)
        })?;
        let mut free = RoaringBitmap::new();
        free.insert_range(0..live.max().unwrap_or(0));
        index.ids = Arc::new(Ids { free: free - &live, live });
        rows.scan_prefix(&index.keys.of(Kind::Deadline, &[]), &mut |key, _| {
            index.first_deadline_ms = deadline(index.keys.split(key)?.0)?.0;
            Ok(false)
        })?;
        Ok(index)
    }

    /// The keys between which all rows of an index lie. Deleting them drops it.
    pub fn row_range((namespace, number): (u32, u64)) -> std::ops::Range<Vec<u8>> {
        let prefix = IndexId { namespace, number }.prefix();
        prefix.clone()..prefix_end(&prefix)
    }

    /// Its namespace and number.
    pub fn id(&self) -> (u32, u64) {
        (self.id.namespace, self.id.number)
    }

    /// What it covers.
    pub fn definition(&self) -> &Definition {
        &self.definition
    }

    /// The number of its documents, including those that have expired.
    pub fn documents(&self) -> u64 {
        self.ids.live.len()
    }

    /// How often a document was left out because it was invalid.
    pub fn failures(&self) -> u64 {
        self.header.failures
    }

    /// Indexes a key as it is now, whether it is new, changed or gone. An invalid document is left
    /// out and counted.
    pub fn update(
        &mut self,
        key: &[u8],
        documents: &dyn Documents,
        batch: &Batch<'_>,
    ) -> Result<()> {
        if !self.definition.covers(key) {
            return Ok(());
        }
        let before = (self.header.words, self.header.failures);
        let (failure, new) = match self.read(key, documents) {
            Ok(new) => (new.as_ref().and_then(|it| it.failure.clone()), new),
            Err(Error::Invalid(why)) => (Some(why), None),
            Err(error) => return Err(error),
        };
        if let Some(why) = failure {
            self.header.failures = self.header.failures.saturating_add(1);
            self.header.last_error = why.into_bytes();
            self.header.last_error_key = key.iter().take(MAX_ERROR_KEY_BYTES).copied().collect();
        }
        self.replace(key, new.as_ref(), batch)?;
        if before != (self.header.words, self.header.failures) {
            self.save_header(batch);
        }
        Ok(())
    }

    fn read(&self, key: &[u8], documents: &dyn Documents) -> Result<Option<Extracted>> {
        let definition = &self.definition;
        let document = documents.read(key, definition.on, Some(&definition.paths()))?;
        document.map_or(Ok(None), |document| definition.extract(key, &document))
    }

    fn save_header(&self, batch: &Batch<'_>) {
        batch.set(self.keys.of(Kind::Header, &[]), Some(self.header.encode()));
    }

    /// Changes the rows in which a key's stored entries differ from the new ones.
    fn replace(&mut self, key: &[u8], new: Option<&Extracted>, batch: &Batch<'_>) -> Result<()> {
        let key_row = self.keys.of(Kind::Key, key);
        let stored = batch.get(&key_row)?;
        let old = stored.as_deref().map(Entries::decode).transpose()?;
        let id = match (&old, new) {
            (Some(old), _) => old.id,
            (None, Some(_)) => Arc::make_mut(&mut self.ids).take()?,
            (None, None) => return Ok(()),
        };
        let old_entries = BTreeMap::from_iter(old.iter().flat_map(|it| it.entries.iter().copied()));
        // Removals come first: the old and the new vector at a position share their place.
        for entry in old_entries.keys() {
            if new.is_none_or(|new| !new.entries.contains_key(*entry)) {
                self.set_entry(id, entry, None, batch)?;
            }
        }
        let entries = new.iter().flat_map(|new| new.entries.iter().map(|(it, n)| (&it[..], *n)));
        let entries = Entries { id, entries: entries.collect() };
        for (entry, frequency) in &entries.entries {
            if old_entries.get(entry) != Some(frequency) {
                self.set_entry(id, entry, new.zip(Some(*frequency)), batch)?;
            }
        }
        let has_changed = new.is_none() || old.as_ref() != Some(&entries);
        if has_changed {
            batch.set(key_row, new.map(|_| entries.encode()));
            // Without text, a key keeps its size.
            let is_update = old.is_some() && new.is_some();
            if !is_update || self.definition.fields.iter().any(Field::is_text) {
                self.set_size(id, new.map(|new| new.size), batch)?;
            }
        }
        let summary_row = self.keys.of(Kind::Summary, &id.to_be_bytes());
        let summary = new.map(|new| new.summary.clone());
        if has_changed || batch.get(&summary_row)? != summary {
            batch.set(summary_row, summary);
        }
        if new.is_none() {
            Arc::make_mut(&mut self.ids).release(id);
        }
        Ok(())
    }

    /// Lists a document under an entry with this frequency, or removes it there.
    fn set_entry(
        &mut self,
        id: u32,
        entry: &[u8],
        new: Option<(&Extracted, u8)>,
        batch: &Batch<'_>,
    ) -> Result<()> {
        match parts(entry)? {
            (Kind::Term | Kind::Stem | Kind::Missing, ..) => {
                let key = self.keys.of_entry(entry, &(id / POSTINGS_PER_BLOCK).to_be_bytes());
                batch.edit(key, |block| set_posting(block, id, new.map(|it| it.1)))
            }
            (Kind::Codes, field, body) => {
                let position = vector_position(body)?;
                let code = new.and_then(|(new, _)| new.codes.get(&(field, position)));
                let id = VectorId { document: id, position };
                self.set_vector(id, field, code.map(Vec::as_slice), batch)
            }
            (kind, ..) => {
                if kind == Kind::Deadline {
                    self.first_deadline_ms = self.first_deadline_ms.min(deadline(entry)?.0);
                }
                batch.set(self.keys.of_entry(entry, &id.to_be_bytes()), new.map(|_| Vec::new()));
                Ok(())
            }
        }
    }

    fn set_vector(
        &mut self,
        id: VectorId,
        field: u16,
        code: Option<&[u8]>,
        batch: &Batch<'_>,
    ) -> Result<()> {
        self.cache.advance();
        if id.position > 0 {
            let count = self.header.further_vectors.entry(field).or_default();
            *count = count.saturating_add_signed(if code.is_some() { 1 } else { -1 });
            self.save_header(batch);
        }
        let Type::Vector(space) = &self.definition.numbered(field)?.kind else {
            return Err(corrupt("a vector is in another type of field"));
        };
        let nodes = self.nodes(field, space, batch);
        nodes.set_code(id, code)?;
        match code.and_then(Code::decode) {
            _ if !space.has_graph => Ok(()),
            Some(code) => nodes.insert(id, &code.to_probe(space.metric)),
            None => nodes.remove(id),
        }
    }

    /// How many vectors the documents have in a field besides their first.
    pub(crate) fn further_vectors(&self, field: u16) -> u64 {
        self.header.further_vectors.get(&field).copied().unwrap_or(0)
    }

    pub(crate) fn nodes<'a>(
        &'a self,
        field: u16,
        space: &'a Space,
        batch: &'a Batch<'_>,
    ) -> Nodes<'a> {
        Nodes { batch, keys: &self.keys, handle: &self.cache, field, space }
    }

    fn set_size(&mut self, id: u32, size: Option<Size>, batch: &Batch<'_>) -> Result<()> {
        let (key, at) = (self.sizes_key(id), offset(id, SIZES_PER_BLOCK));
        let mut block = batch.get(&key)?.unwrap_or_default().as_chunks().0.to_vec();
        let old = block.get(at).copied().and_then(Size::decode);
        if old == size {
            return Ok(());
        }
        let words = |size: Option<Size>| size.map_or(0, |size| u64::from(size.words));
        self.header.words =
            self.header.words.saturating_sub(words(old)).saturating_add(words(size));
        block.resize(block.len().max(at + 1), Size::FREE);
        block.splice(at..=at, [size.map_or(Size::FREE, Size::encode)]);
        while block.pop_if(|last| *last == Size::FREE).is_some() {}
        batch.set(key, (!block.is_empty()).then(|| block.into_flattened()));
        Ok(())
    }

    fn sizes_key(&self, id: u32) -> Vec<u8> {
        self.keys.of(Kind::Sizes, &(id / SIZES_PER_BLOCK).to_be_bytes())
    }
}

impl Ids {
    /// Takes the lowest ID that is not in use.
    fn take(&mut self) -> Result<u32> {
        let next = self.live.max().map_or(0, |last| last.saturating_add(1));
        let id = self.free.min().unwrap_or(next);
        if id == u32::MAX {
            return invalid("the index has too many documents");
        }
        self.free.remove(id);
        assert!(self.live.insert(id), "two documents would share an ID");
        Ok(id)
    }

    fn release(&mut self, id: u32) {
        self.live.remove(id);
        self.free.insert(id);
    }
}

fn set_posting(block: &mut Vec<u8>, id: u32, frequency: Option<u8>) {
    let offset = (id % POSTINGS_PER_BLOCK) as u16;
    let found = block.as_chunks().0.binary_search_by_key(&offset, |it| Posting::decode(*it).offset);
    let (at, replaced) = found.map_or_else(|at| (at, 0), |at| (at, 1));
    let new = frequency.map(|frequency| Posting { offset, frequency }.encode());
    block.splice(at * Posting::BYTES..(at + replaced) * Posting::BYTES, new.into_iter().flatten());
}

/// The documents in a row of postings, with their frequencies.
pub(crate) fn postings(number: u32, block: &[u8]) -> impl Iterator<Item = (u32, u8)> {
    let first = number.saturating_mul(POSTINGS_PER_BLOCK);
    let decoded = block.as_chunks().0.iter().map(|it| Posting::decode(*it));
    decoded.map(move |it| (first.saturating_add(it.offset.into()), it.frequency))
}

/// The documents in a row of sizes.
pub(crate) fn sizes(number: u32, block: &[u8]) -> impl Iterator<Item = (u32, Size)> {
    let ids = number.saturating_mul(SIZES_PER_BLOCK)..u32::MAX;
    ids.zip(block.as_chunks().0).filter_map(|(id, bytes)| Some((id, Size::decode(*bytes)?)))
}
