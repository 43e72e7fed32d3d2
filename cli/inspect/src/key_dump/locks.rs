//! The lock of a key, and the record of the transaction that holds it.

use neokv_encoding::family::Family;
use neokv_encoding::spanning::{self, TransactionId, lock_key};

use super::{Collector, KeyRow, Role, RowGroup};
use crate::error::InspectError;

impl RowGroup {
    /// What its row is, if it is a lock or the record of a transaction.
    #[must_use]
    pub fn transaction_row(&self) -> Option<spanning::RowKey> {
        let row = self.rows.first().filter(|_| self.family == Family::Expire)?;
        spanning::RowKey::decode(&row.key).ok()
    }
}

impl Collector<'_> {
    /// The record is found only if this store has a replica of the transaction's home.
    pub(super) fn lock(&mut self) -> Result<(), InspectError> {
        let mut next = Some(lock_key(&self.dump.user.metadata()));
        while let Some(key) = next.take()
            && let Some(value) = self.source.get(Family::Expire, &key)?
        {
            let holder = spanning::locked_key(&key).and(TransactionId::decode(&value).ok());
            next = holder.map(TransactionId::record_key);
            let rows = vec![KeyRow::new(Family::Expire, key.into(), value)];
            let group = RowGroup { family: Family::Expire, role: Role::Live, rows, more: false };
            self.dump.groups.push(group);
        }
        Ok(())
    }
}
