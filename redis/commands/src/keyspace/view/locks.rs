//! Keeping commands away from the keys that a spanning transaction has locked.

use bytes::Bytes;
use neokv_encoding::family::Family;
use neokv_encoding::key::{UserKey, decode_metadata_prefix};
use neokv_encoding::spanning::{
    TransactionId, lock_bounds, lock_key, locked_key, region_lock_namespace, region_lock_prefix,
};
use neokv_engine::{Direction, KeyRange};

use super::View;
use crate::error::CommandError;
use crate::keyspace::lock_index::region_locks;
use crate::namespace::in_database;

impl View<'_> {
    /// The transaction that has locked a key.
    pub(crate) fn holder(&self, key: &UserKey) -> Result<Option<TransactionId>, CommandError> {
        if !self.read().may_be_locked(key.slot) {
            return Ok(None);
        }
        let lock = self.read().get(Family::Expire, &lock_key(&key.metadata()))?;
        Ok(lock.as_deref().map(TransactionId::decode).transpose()?)
    }

    /// The keys of the Region locks that cover a stored namespace.
    pub(crate) fn region_locks(&self, namespace: u32) -> Result<Vec<Bytes>, CommandError> {
        Ok(region_locks(self.read(), &region_lock_prefix(self.slots().start, namespace))?)
    }

    /// Fails if a key is locked, alone or with its Region.
    #[cold]
    pub fn check_lock(&self, key: &UserKey) -> Result<(), CommandError> {
        let locked = match self.holder(key)? {
            Some(_) => Some(key.metadata().into()),
            None => self.region_locks(key.namespace)?.pop(),
        };
        locked.map_or(Ok(()), |key| Err(CommandError::Locked(key)))
    }

    /// Whether a key is locked, for a command that then leaves it alone instead of waiting.
    pub(crate) fn is_locked(&self, key: &UserKey) -> Result<bool, CommandError> {
        if !self.read().may_be_locked(key.slot) {
            return Ok(false);
        }
        match self.check_lock(key) {
            Err(CommandError::Locked(_)) => Ok(true),
            checked => checked.map(|()| false),
        }
    }

    /// Fails if the Region has a lock in any of these namespaces, other than that of a flush.
    pub fn check_all_locks(&self, namespaces: &[u32]) -> Result<(), CommandError> {
        if !(self.slots().start..self.slots().end).any(|slot| self.read().may_be_locked(slot)) {
            return Ok(());
        }
        let (start, end) = lock_bounds(self.slots());
        let range = KeyRange::new(start, end);
        let mut locks = self.read().cursor(Family::Expire, range, Direction::Forward)?;
        while let Some((row, id)) = locks.next()? {
            let key = locked_key(row).unwrap_or_default();
            let is_in_the_way = match region_lock_namespace(key) {
                Some(owner) => {
                    namespaces.iter().any(|it| in_database(*it, 0) == owner)
                        && !TransactionId::decode(id)?.is_flush()
                }
                None => namespaces.contains(&decode_metadata_prefix(key)?.1),
            };
            if is_in_the_way {
                return Err(CommandError::Locked(Bytes::copy_from_slice(key)));
            }
        }
        Ok(())
    }
}
