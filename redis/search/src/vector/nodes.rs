//! The codes and links of one vector field, through a cache.
//!
//! The cache holds the newest state. A search of an older state may therefore follow newer links.
//! That does no harm: the graph only proposes documents, which the search checks in its own state.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use neokv_encoding::search::{Kind, VectorId, decode_links, encode_links};
use parking_lot::RwLock;
use quick_cache::Weighter;

use super::Space;
use super::code::{ABSENT, Code};
use crate::error::Result;
use crate::keys::{Keys, entry, offset};
use crate::source::Batch;

/// What an item takes besides its bytes.
const ITEM_OVERHEAD: u64 = 96;

/// Keeps the parts of vector graphs that are used often. All indexes of a process may share one.
pub struct Cache {
    items: quick_cache::sync::Cache<Name, Arc<[u8]>, ByLength>,
    owners: AtomicU64,
}

/// The owner, kind, field and vector of an item.
type Name = (u64, Kind, u16, VectorId);

#[derive(Clone)]
struct ByLength;

impl Weighter<Name, Arc<[u8]>> for ByLength {
    fn weight(&self, _: &Name, bytes: &Arc<[u8]>) -> u64 {
        ITEM_OVERHEAD + bytes.len() as u64
    }
}

impl Cache {
    /// A cache that grows to at most this many bytes.
    pub fn new(bytes: usize) -> Arc<Cache> {
        let items = quick_cache::sync::Cache::with_weighter(bytes >> 10, bytes as u64, ByLength);
        Arc::new(Cache { items, owners: AtomicU64::new(0) })
    }
}

/// One state's access to the cache. Clones are copies of that state.
#[derive(Clone)]
pub(crate) struct CacheHandle {
    cache: Arc<Cache>,
    owner: u64,
    /// The number of this state, and that of the newest.
    version: u64,
    newest: Arc<RwLock<u64>>,
}

impl CacheHandle {
    /// A handle that sees nothing of earlier ones.
    pub(crate) fn new(cache: &Arc<Cache>) -> CacheHandle {
        let owner = cache.owners.fetch_add(1, Ordering::Relaxed);
        CacheHandle { cache: Arc::clone(cache), owner, version: 0, newest: Arc::default() }
    }

    /// Begins a new state, before a write. Older ones no longer fill the cache.
    pub(crate) fn advance(&mut self) {
        self.version += 1;
        *self.newest.write() = self.version;
    }
}

/// The vectors of one field.
pub(crate) struct Nodes<'a> {
    pub(crate) batch: &'a Batch<'a>,
    pub(crate) keys: &'a Keys,
    pub(crate) handle: &'a CacheHandle,
    pub(crate) field: u16,
    pub(crate) space: &'a Space,
}

impl Nodes<'_> {
    /// The code of a vector, if that exists.
    pub(crate) fn code(&self, id: VectorId) -> Result<Option<Arc<[u8]>>> {
        self.cached(Kind::Codes, id, || {
            let block = self.batch.get(&self.block_key(id))?.unwrap_or_default();
            let code = block.get(self.place(id)).filter(|code| Code::decode(code).is_some());
            Ok(code.map(Arc::from))
        })
    }

    /// Its neighbours in each layer; none if it does not exist.
    pub(crate) fn links(&self, id: VectorId) -> Result<Vec<Vec<VectorId>>> {
        let read = || Ok(self.batch.get(&self.links_key(&id.encode()))?.map(Arc::from));
        let row = self.cached(Kind::Links, id, read)?;
        Ok(decode_links(row.as_deref().unwrap_or_default())?)
    }

    /// Where a search enters the graph.
    pub(crate) fn start(&self) -> Result<Option<VectorId>> {
        Ok(self.batch.get(&self.start_key())?.as_deref().map(VectorId::decode).transpose()?)
    }

    /// Any vector in the graph.
    pub(crate) fn any(&self) -> Result<Option<VectorId>> {
        let prefix = self.links_key(&[]);
        let Some(key) = self.batch.any_with(&prefix)? else { return Ok(None) };
        Ok(Some(VectorId::decode(key.get(prefix.len()..).unwrap_or_default())?))
    }

    pub(crate) fn set_code(&self, id: VectorId, code: Option<&[u8]>) -> Result<()> {
        let (place, length) = (self.place(id), self.space.code_bytes());
        self.batch.edit(self.block_key(id), |block| {
            block.resize(block.len().max(place.end), ABSENT);
            let bytes = code.map_or_else(|| vec![ABSENT; length], <[u8]>::to_vec);
            block.splice(place, bytes);
            let used = block.chunks(length).rposition(|code| Code::decode(code).is_some());
            block.truncate(used.map_or(0, |last| (last + 1) * length));
        })?;
        if self.space.has_graph {
            self.keep(Kind::Codes, id, code.map(Arc::from));
        }
        Ok(())
    }

    /// Without layers, the vector leaves the graph.
    pub(crate) fn set_links(&self, id: VectorId, layers: &[Vec<VectorId>]) {
        let row = (!layers.is_empty()).then(|| encode_links(layers));
        self.keep(Kind::Links, id, row.as_deref().map(Arc::from));
        self.batch.set(self.links_key(&id.encode()), row);
    }

    pub(crate) fn set_start(&self, id: Option<VectorId>) {
        self.batch.set(self.start_key(), id.map(VectorId::encode));
    }

    fn start_key(&self) -> Vec<u8> {
        self.keys.of(Kind::Start, &self.field.to_be_bytes())
    }

    fn links_key(&self, id: &[u8]) -> Vec<u8> {
        self.keys.of_entry(&entry(Kind::Links, self.field, &[]), id)
    }

    /// The first vectors of many documents share a block. The others of each have their own, so
    /// that a document with many leaves no gaps in the blocks of those with few.
    fn block_key(&self, id: VectorId) -> Vec<u8> {
        let per_block = self.space.codes_per_block();
        let Some(further) = id.position.checked_sub(1) else {
            return self.keys.of_field(Kind::Codes, self.field, id.document / per_block);
        };
        let mut key =
            self.keys.of_field(Kind::FurtherCodes, self.field, u32::from(further) / per_block);
        key.extend(id.document.to_be_bytes());
        key
    }

    /// Where a code is in its block.
    fn place(&self, id: VectorId) -> std::ops::Range<usize> {
        let number = id.position.checked_sub(1).map_or(id.document, u32::from);
        let start = offset(number, self.space.codes_per_block()) * self.space.code_bytes();
        start..start + self.space.code_bytes()
    }

    fn cached(
        &self,
        kind: Kind,
        id: VectorId,
        read: impl FnOnce() -> Result<Option<Arc<[u8]>>>,
    ) -> Result<Option<Arc<[u8]>>> {
        let CacheHandle { cache, owner, version, newest } = self.handle;
        if let found @ Some(_) = cache.items.get(&(*owner, kind, self.field, id)) {
            return Ok(found);
        }
        let found = read()?;
        // Held during the insert, so that no write comes in between.
        let newest = newest.read();
        if found.is_some() && *newest == *version {
            self.keep(kind, id, found.clone());
        }
        Ok(found)
    }

    fn keep(&self, kind: Kind, id: VectorId, bytes: Option<Arc<[u8]>>) {
        let (items, name) = (&self.handle.cache.items, (self.handle.owner, kind, self.field, id));
        match bytes {
            Some(bytes) => items.insert(name, bytes),
            None => drop(items.remove(&name)),
        }
    }
}
