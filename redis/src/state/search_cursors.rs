//! The rows of aggregations that clients read with FT.CURSOR.

use std::collections::BTreeMap;
use std::sync::Arc;

use neokv_resp::{Protocol, Reply};
use neokv_search::Table;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::error::CommandError;
use crate::process::budget::{Budget, Reservation, Shares};

/// A reservation is rounded down to a multiple of this, and a small cursor must count too.
const MIN_CURSOR_BYTES: usize = 4 << 10;

const EXHAUSTED: &str = "OOM cursors have used up their memory; read them to their ends, delete \
                         them with FT.CURSOR DEL, or raise --memory";

/// The stored namespace and the number of an index, and the number of a cursor.
type CursorId = ((u32, u64), u64);

/// The open cursors of a store.
pub(crate) struct Cursors {
    open: Mutex<BTreeMap<CursorId, Cursor>>,
    /// A table counts in the budget of searches. This is the part of it that cursors may take, so
    /// that forgotten ones cannot keep searches from running.
    allowance: Arc<Budget>,
}

/// The rest of an aggregation.
struct Cursor {
    table: Table,
    expires: Instant,
    _allowance: Reservation,
}

impl Cursors {
    pub(crate) fn new(shares: &Shares) -> Cursors {
        Cursors { open: Mutex::default(), allowance: Budget::new(shares.searches / 2) }
    }

    /// How many are open on the wanted indexes.
    pub(crate) fn count(&self, is_wanted: impl Fn((u32, u64)) -> bool) -> u64 {
        self.open.lock().keys().filter(|(index, _)| is_wanted(*index)).count() as u64
    }

    /// Answers with the first page of a table, and keeps the rest under an ID made from `seed`.
    pub(crate) fn open(
        &self,
        (index, seed): CursorId,
        mut table: Table,
        owner: u32,
        protocol: Protocol,
    ) -> Result<Reply, CommandError> {
        let page = table.read(None, protocol);
        let Some(idle) = table.max_idle() else { return Ok(page) };
        if table.is_empty() {
            return Ok(Reply::Array(vec![page, Reply::Integer(0)]));
        }
        let mut allowance = self.allowance.reservation(owner);
        let reserved = allowance.try_resize(table.bytes() + MIN_CURSOR_BYTES);
        reserved.map_err(|_| CommandError::custom(EXHAUSTED))?;
        // Small enough for JavaScript's numbers.
        let mut number = seed >> 12 | 1;
        let mut open = self.open.lock();
        while open.contains_key(&(index, number)) {
            number += 1;
        }
        let cursor = Cursor { table, expires: Instant::now() + idle, _allowance: allowance };
        open.insert((index, number), cursor);
        Ok(Reply::Array(vec![page, Reply::count(number)]))
    }

    /// The next page of a cursor; `None` if there is no such cursor.
    pub(crate) fn read(
        &self,
        id: CursorId,
        count: Option<usize>,
        protocol: Protocol,
    ) -> Option<Reply> {
        let mut cursor = self.open.lock().remove(&id)?;
        let page = cursor.table.read(count, protocol);
        let number = if cursor.table.is_empty() { 0 } else { id.1 };
        if number != 0 {
            cursor.expires = Instant::now() + cursor.table.max_idle().unwrap_or_default();
            self.open.lock().insert(id, cursor);
        }
        Some(Reply::Array(vec![page, Reply::count(number)]))
    }

    /// Returns whether there was such a cursor.
    pub(crate) fn close(&self, id: CursorId) -> bool {
        let removed = self.open.lock().remove(&id);
        removed.is_some()
    }

    /// Drops the cursors that were idle for too long. Returns whether any are left.
    pub(crate) fn expire(&self) -> bool {
        let now = Instant::now();
        let mut open = self.open.lock();
        open.retain(|_, cursor| cursor.expires > now);
        !open.is_empty()
    }
}
