//! A filter that a command has opened: its settings are read once, and written back at the end.

use std::cell::Cell;

use bytes::Bytes;
use neokv_encoding::DecodeError;
use neokv_encoding::bloom::{Block, BlockId, FILTER_ROW, Filter, Item};
use neokv_encoding::metadata::KeyType;

use crate::error::CommandError;
use crate::keyspace::{OpenKey, Tx, View};

const NO_SETTINGS: DecodeError =
    DecodeError::Invalid { what: "Bloom filter", why: "the row with its settings is missing" };

/// The blocks that one command may read. Items that are present write nothing, so the write limit
/// does not bound them. Apply counts too, so changing this needs a format level.
const MAX_READS: u32 = 1 << 22;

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
    reads: Cell<u32>,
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
            reads: Cell::new(0),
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
        Ok(OpenFilter { rows, filter, is_changed: true, reads: Cell::new(0) })
    }

    pub(super) fn filter(&self) -> &Filter {
        &self.filter
    }

    pub(super) fn contains(&self, view: &View<'_>, item: Item) -> Result<bool, CommandError> {
        for sub_filter in self.filter.sub_filters() {
            let block = self.block(view, sub_filter.block_of(item))?;
            if block.is_some_and(|block| sub_filter.contains(&block, item)) {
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
        let stored = self.block(&tx.view(), id)?;
        if stored.is_none() {
            self.rows.grow()?;
        }
        let mut block = stored.unwrap_or(Block::EMPTY);
        sub_filter.insert(&mut block, item);
        tx.put_part(&self.rows, &id.encode(), block.as_bytes())?;
        Ok(Added::New)
    }

    pub(super) fn store(self, tx: &mut Tx<'_>) -> Result<(), CommandError> {
        if self.is_changed {
            tx.put_part(&self.rows, FILTER_ROW, &self.filter.encode())?;
        }
        tx.store(self.rows)
    }

    fn block(&self, view: &View<'_>, id: BlockId) -> Result<Option<Block>, CommandError> {
        self.reads.update(|reads| reads + 1);
        if self.reads.get() > MAX_READS {
            return Err(CommandError::custom(format!(
                "ERR the items times the sub-filters exceed {MAX_READS}; send fewer items at once"
            )));
        }
        let row = view.part(&self.rows, &id.encode())?;
        Ok(row.map(|row| Block::decode(&row)).transpose()?)
    }
}
