//! The codes and links of one vector field, through a cache.
//!
//! The cache holds the newest state. A search of an older state may therefore follow newer links.
//! That does no harm: the graph only proposes documents, which the search checks in its own state.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use neokv_encoding::search::{Kind, decode_id, decode_links, encode_links};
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

/// The owner, kind, field and document of an item.
type Name = (u64, Kind, u16, u32);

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
    /// The code of a document's vector, if it has one.
    pub(crate) fn code(&self, id: u32) -> Result<Option<Arc<[u8]>>> {
        self.cached(Kind::Codes, id, || {
            let block = self.batch.get(&self.block_key(id))?.unwrap_or_default();
            let code = block.get(self.place(id)).filter(|code| Code::decode(code).is_some());
            Ok(code.map(Arc::from))
        })
    }

    /// Its neighbours in each layer; none if it has no vector.
    pub(crate) fn links(&self, id: u32) -> Result<Vec<Vec<u32>>> {
        let key = || self.keys.of_field(Kind::Links, self.field, id);
        let row = self.cached(Kind::Links, id, || Ok(self.batch.get(&key())?.map(Arc::from)))?;
        Ok(decode_links(row.as_deref().unwrap_or_default())?)
    }

    /// Where a search enters the graph.
    pub(crate) fn start(&self) -> Result<Option<u32>> {
        Ok(self.batch.get(&self.start_key())?.as_deref().map(decode_id).transpose()?)
    }

    /// Any document in the graph.
    pub(crate) fn any(&self) -> Result<Option<u32>> {
        let prefix = self.keys.of_entry(&entry(Kind::Links, self.field, &[]), &[]);
        self.batch.any_with(&prefix)?.map(|key| Ok(self.keys.split(&key)?.1)).transpose()
    }

    pub(crate) fn set_code(&self, id: u32, code: Option<&[u8]>) -> Result<()> {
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

    /// Without layers, the document leaves the graph.
    pub(crate) fn set_links(&self, id: u32, layers: &[Vec<u32>]) {
        let row = (!layers.is_empty()).then(|| encode_links(layers));
        self.keep(Kind::Links, id, row.as_deref().map(Arc::from));
        self.batch.set(self.keys.of_field(Kind::Links, self.field, id), row);
    }

    pub(crate) fn set_start(&self, id: Option<u32>) {
        self.batch.set(self.start_key(), id.map(|id| id.to_be_bytes().into()));
    }

    fn start_key(&self) -> Vec<u8> {
        self.keys.of(Kind::Start, &self.field.to_be_bytes())
    }

    fn block_key(&self, id: u32) -> Vec<u8> {
        self.keys.of_field(Kind::Codes, self.field, id / self.space.codes_per_block())
    }

    /// Where a document's code is in its block.
    fn place(&self, id: u32) -> std::ops::Range<usize> {
        let start = offset(id, self.space.codes_per_block()) * self.space.code_bytes();
        start..start + self.space.code_bytes()
    }

    fn cached(
        &self,
        kind: Kind,
        id: u32,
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

    fn keep(&self, kind: Kind, id: u32, bytes: Option<Arc<[u8]>>) {
        let (items, name) = (&self.handle.cache.items, (self.handle.owner, kind, self.field, id));
        match bytes {
            Some(bytes) => items.insert(name, bytes),
            None => drop(items.remove(&name)),
        }
    }
}
