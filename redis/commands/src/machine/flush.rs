//! FLUSHDB and FLUSHALL inside a transaction or script.
//!
//! A batch cannot see its own range deletes, so the leader logs a DEL for every key instead. Later
//! commands, watches and caches then see an ordinary deletion.

use bytes::Bytes;
use neokv_encoding::key::{UserKey, slot_bounds};
use neokv_engine::KeyRange;

use super::{Draft, Statement};
use crate::command::table;
use crate::error::CommandError;

/// Keys of one database, at most. The Region's other writes wait while they are deleted.
const MOST_KEYS: u64 = 1_000_000;

/// Keys of one DEL.
const KEYS_PER_COMMAND: usize = 1024;

impl Draft<'_> {
    /// Deletes every key of a stored namespace in the Region, expired ones too.
    ///
    /// # Errors
    /// [`CommandError::LimitExceeded`] if there are too many. The caller must roll back then.
    pub fn flush(&mut self, namespace: u32) -> Result<(), CommandError> {
        let view = self.view(namespace);
        view.check_all_locks(&[namespace])?;
        match view.key_count()? {
            0 => return Ok(()),
            1..=MOST_KEYS => {}
            _ => return Err(CommandError::LimitExceeded),
        }
        let ((start, end), mut limit) = (slot_bounds(view.slots()), view.reply_limit());
        let mut keys = Vec::new();
        view.each_record(KeyRange::new(start, end), |row, _| {
            limit.add_bytes(row.len() as u64)?;
            keys.push(UserKey::decode_metadata(row)?.key);
            Ok(true)
        })?;
        let name = Bytes::from_static(b"del");
        let command = table::lookup(&name).ok_or(CommandError::Syntax)?;
        for keys in keys.chunks(KEYS_PER_COMMAND) {
            let args = std::iter::once(&name).chain(keys).cloned().collect();
            self.run(&Statement { namespace, command, args })?;
        }
        Ok(())
    }
}
