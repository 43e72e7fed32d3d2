//! The rows that a transaction gives its evaluation: those that it has locked, or locks now.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::Attempt;
use crate::peers::rpc::{Body, ReadRange, ReadRecords, Response, RowPage};
use crate::server::spanning::calls::{self, Outcome, garbled};
use crate::server::spanning::evaluation::RowSource;
use crate::server::spanning::lookahead::{Lookahead, RECORD_BYTES};
use crate::server::spanning::rows::Record;
use crate::server::spanning::waits::slot_of_row;

impl Attempt {
    /// Counts bytes that it fetches or writes. With many, it is large from then on.
    pub(super) fn count_moved(&mut self, bytes: u64) {
        self.moved_bytes += bytes;
        if self.moved_bytes > RECORD_BYTES {
            self.group.context.evaluator.contention.large.lock().insert(self.id);
        }
    }
}

impl RowSource for Attempt {
    const LOCKS: bool = true;

    fn clock(&self) -> u64 {
        self.regions.clock
    }

    fn keys(&self) -> &BTreeSet<Bytes> {
        &self.keys
    }

    /// A request that scans may name as many keys as it can lock.
    fn dry_runs(&self) -> usize {
        if self.whole.is_empty() { 2 } else { 8 }
    }

    async fn lock_all(&mut self, keys: Vec<Bytes>) -> Outcome<Vec<Record>> {
        self.lock(keys).await
    }

    fn has_journal(&self) -> bool {
        self.regions.journaled.generation != 0
    }

    /// Locks the key, if it was not declared.
    async fn records_from(&mut self, key: Bytes) -> Outcome<Vec<Record>> {
        if !self.keys.contains(&key) {
            return self.lock(vec![key]).await;
        }
        let leader = self.participants.leader(slot_of_row(&key))?;
        let ahead =
            self.lookahead.get_or_insert_with(|| Lookahead::new(self.group.declared_keys()));
        let (keys, max_bytes) = ahead.plan(&key, leader.slots());
        let holder = Some(self.id.encode().into());
        let call = ReadRecords { watch: None, keys: keys.clone(), holder };
        match leader.ask(Body::ReadRecords(call), max_bytes).await? {
            Response::Records(found) => calls::records(keys, found.values, found.legacy_values),
            _ => Err(garbled()),
        }
    }

    async fn page(&mut self, call: ReadRange) -> Outcome<RowPage> {
        let page = if call.is_of_records || call.is_of_counts {
            self.scan(call).await?
        } else {
            let leader = self.participants.leader(slot_of_row(&call.start))?;
            let holder = Some(self.id.encode().into());
            leader.page(ReadRange { holder, ..call }).await?
        };
        self.count_moved(page.keys.iter().chain(&page.values).map(|it| it.len() as u64).sum());
        Ok(page)
    }
}
