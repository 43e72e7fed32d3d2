//! A filter that a command has opened: its settings are read once, and written back at the end.

use bytes::Bytes;
use neokv_encoding::DecodeError;
use neokv_encoding::bloom::{Block, BlockId, FILTER_ROW, Filter, Item};
use neokv_encoding::metadata::KeyType;

use super::block_cache::BlockCache;
use crate::error::CommandError;
use crate::keyspace::{OpenKey, Tx, View};

const NO_SETTINGS: DecodeError =
    DecodeError::Invalid { what: "Bloom filter", why: "the row with its settings is missing" };

/// The limit on the items of one command times the sub-filters. Apply checks it too, so changing it
/// needs a format level.
const MAX_READS: usize = 1 << 22;

/// What has become of an item.
pub(super) enum Added {
    New,
    /// Its bits were all set, by itself or by other items.
    Present,
    /// The filter is full, and cannot scale.
    NoRoom,
}

pub(super) struct OpenFilter {
    rows: OpenKey,
    filter: Filter,
    /// Whether `filter` differs from its row.
    is_changed: bool,
    cache: BlockCache,
    /// The blocks that were asked for.
    reads: usize,
}

impl OpenFilter {
    /// The filter under `key`, if there is one; WRONGTYPE if there is something else.
    pub(super) fn open(view: &View<'_>, key: &Bytes) -> Result<Option<OpenFilter>, CommandError> {
        let Some(rows) = view.open(key, KeyType::Bloom)? else { return Ok(None) };
        let row = view.part(&rows, FILTER_ROW)?.ok_or(NO_SETTINGS)?;
        Ok(Some(OpenFilter {
            rows,
            filter: Filter::decode(&row)?,
            is_changed: false,
            cache: BlockCache::default(),
            reads: 0,
        }))
    }

    /// A new filter, of which nothing is written yet.
    pub(super) fn create(
        tx: &mut Tx<'_>,
        key: &Bytes,
        filter: Filter,
    ) -> Result<OpenFilter, CommandError> {
        let mut rows = tx.create(key, KeyType::Bloom)?;
        // The row with the settings counts too, so the collection is never empty.
        rows.grow()?;
        Ok(OpenFilter { rows, filter, is_changed: true, cache: BlockCache::default(), reads: 0 })
    }

    pub(super) fn filter(&self) -> &Filter {
        &self.filter
    }

    /// Prepares for this many items, of which at most `new_items` are added. If they may be too
    /// many, and other writes wait, it fails before any of the work is done.
    pub(super) fn expect_items(
        &mut self,
        view: &View<'_>,
        items: usize,
        new_items: usize,
    ) -> Result<(), CommandError> {
        let reads = items.saturating_mul(self.filter.sub_filters_after(new_items as u64));
        if reads > MAX_READS && view.work().is_some() {
            return Err(too_many_reads());
        }
        self.cache = BlockCache::for_reads(reads);
        Ok(())
    }

    pub(super) fn contains(&mut self, view: &View<'_>, item: Item) -> Result<bool, CommandError> {
        for sub_filter in self.filter.sub_filters() {
            let has_item =
                |block: Option<&Block>| block.is_some_and(|it| sub_filter.contains(it, item));
            if self.with_block(view, sub_filter.block_of(item), has_item)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    pub(super) fn add(&mut self, tx: &mut Tx<'_>, item: Item) -> Result<Added, CommandError> {
        if self.contains(&tx.view(), item)? {
            return Ok(Added::Present);
        }
        let Some(sub_filter) = self.filter.count_item() else { return Ok(Added::NoRoom) };
        self.is_changed = true;
        let id = sub_filter.block_of(item);
        let stored = self.with_block(&tx.view(), id, |block| block.cloned())?;
        if stored.is_none() {
            self.rows.grow()?;
        }
        let old_length = stored.as_ref().map(|block| block.as_bytes().len());
        let mut block = stored.unwrap_or(Block::EMPTY);
        sub_filter.insert(&mut block, item);
        tx.replace_part(&self.rows, &id.encode(), block.as_bytes(), old_length)?;
        self.cache.insert(id, Some(block));
        Ok(Added::New)
    }

    pub(super) fn store(self, tx: &mut Tx<'_>) -> Result<(), CommandError> {
        if self.is_changed {
            tx.put_part(&self.rows, FILTER_ROW, &self.filter.encode())?;
        }
        tx.store(self.rows)
    }

    /// Shows a block to `read`. It is `None` if the block has no row.
    fn with_block<T>(
        &mut self,
        view: &View<'_>,
        id: BlockId,
        read: impl FnOnce(Option<&Block>) -> T,
    ) -> Result<T, CommandError> {
        self.reads += 1;
        if self.reads > MAX_READS {
            return Err(too_many_reads());
        }
        if let Some(block) = self.cache.get(id) {
            view.charge_element(0)?;
            return Ok(read(block.as_ref()));
        }
        let row = view.part(&self.rows, &id.encode())?;
        let block = row.map(|row| Block::decode(&row)).transpose()?;
        let result = read(block.as_ref());
        self.cache.insert(id, block);
        Ok(result)
    }
}

fn too_many_reads() -> CommandError {
    CommandError::custom(format!(
        "ERR the items times the sub-filters exceed {MAX_READS}; send fewer items at once"
    ))
}
