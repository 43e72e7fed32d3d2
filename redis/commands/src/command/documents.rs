//! Hashes and JSON documents as a search index reads them: with what has expired, and past locks.
//!
//! An index describes what is stored. A search decides expiry by its own time, and waits for locks
//! before it takes its snapshot.

use bytes::Bytes;
use neokv_encoding::family::Family;
use neokv_encoding::key::UserKey;
use neokv_encoding::metadata::{KeyType, decode_deadlines};
use neokv_encoding::slot::SlotRange;
use neokv_engine::{Cursor, Direction, KeyRange, Read, Slice};

use super::json::indexed;
pub use super::json::indexed::check_path;
use crate::error::CommandError;
use crate::keyspace::{OpenKey, View, ViewSource};

/// Receives a path, a value, and the time at which that expires or 0. The value at a JSONPath has
/// one match on each line.
pub type Visit<'a> = &'a mut dyn FnMut(&[u8], Bytes, u64);

/// Like [`Visit`]. The value is `None` if it is beyond a limit.
pub type VisitWithin<'a> = &'a mut dyn FnMut(&[u8], Option<Bytes>, u64);

/// The keys of one stored namespace.
#[derive(Clone, Copy)]
pub struct Stored<'a> {
    /// One state of the store.
    pub read: &'a dyn Read,
    /// The stored namespace.
    pub namespace: u32,
    /// The limit on the values that one read returns.
    pub max_bytes: u64,
}

impl Stored<'_> {
    /// Visits the values at these paths, or all fields of a hash. Returns when the key is gone, or
    /// 0 for never; `None` if it is not of this type.
    pub fn read(
        &self,
        (key, kind): (&[u8], KeyType),
        paths: Option<&[&str]>,
        visit: Visit<'_>,
    ) -> Result<Option<u64>, CommandError> {
        let key = Bytes::copy_from_slice(key);
        let unlocked = Unlocked(self.read);
        let view = self.view(&unlocked);
        if kind != KeyType::Json {
            let Some((hash, gone_ms)) = view.open_if_hash(&key)? else { return Ok(None) };
            return each_field(&view, &hash, paths, visit).map(|()| Some(gone_ms));
        }
        let Some(gone_ms) = self.json_gone_ms(&key)? else { return Ok(None) };
        indexed::each_path(&view, &key, paths.unwrap_or(&["$"]), |path, value| {
            value.map(|value| visit(path.as_bytes(), value, 0))
        })?;
        Ok(Some(gone_ms))
    }

    /// Like [`Stored::read`], but it passes over the values that are beyond a limit.
    pub fn read_within_limits(
        &self,
        (key, kind): (&[u8], KeyType),
        paths: &[&str],
        visit: VisitWithin<'_>,
    ) -> Result<Option<u64>, CommandError> {
        let key = Bytes::copy_from_slice(key);
        let unlocked = Unlocked(self.read);
        let view = self.view(&unlocked);
        if kind != KeyType::Json {
            let Some((hash, gone_ms)) = view.open_if_hash(&key)? else { return Ok(None) };
            let mut room = self.max_bytes;
            for name in paths.iter().map(|name| name.as_bytes()) {
                let Some(value) = view.part(&hash, name)? else { continue };
                let left = room.checked_sub(value.len() as u64);
                room = left.unwrap_or(room);
                visit(name, left.and(Some(value)), view.stored_expiry(&hash, name)?);
            }
            return Ok(Some(gone_ms));
        }
        let Some(gone_ms) = self.json_gone_ms(&key)? else { return Ok(None) };
        indexed::each_path(&view, &key, paths, |path, value| match value {
            Err(error) if error.is_fault() => Err(error),
            value => {
                visit(path.as_bytes(), value.ok(), 0);
                Ok(())
            }
        })?;
        Ok(Some(gone_ms))
    }

    /// When a JSON document is gone, or 0 for never; `None` if the key is not of that type.
    fn json_gone_ms(&self, key: &Bytes) -> Result<Option<u64>, CommandError> {
        let row = UserKey::new(self.namespace, key.clone()).metadata();
        let record = self.read.get(Family::Metadata, &row)?;
        let header = record.as_deref().map(decode_deadlines).transpose()?;
        let Some((KeyType::Json, deadlines)) = header else { return Ok(None) };
        Ok(Some(deadlines.gone_ms()))
    }

    fn view<'a>(&self, read: &'a Unlocked<'_>) -> View<'a> {
        // At time 0 nothing has expired.
        View::new(ViewSource {
            read,
            now_ms: 0,
            namespace: self.namespace,
            slots: SlotRange::ALL,
            seed: 0,
            cursors: None,
            max_reply_bytes: self.max_bytes,
        })
    }
}

fn each_field(
    view: &View<'_>,
    hash: &OpenKey,
    names: Option<&[&str]>,
    visit: Visit<'_>,
) -> Result<(), CommandError> {
    let mut limit = view.reply_limit();
    let mut found = |field: &[u8], value: Bytes| {
        limit.add(field.len() + value.len())?;
        view.stored_expiry(hash, field).map(|expire_ms| visit(field, value, expire_ms))
    };
    let Some(names) = names else {
        let mut fields = view.parts(hash, Direction::Forward)?;
        while let Some((field, value)) = fields.next_ref()? {
            found(field, Bytes::copy_from_slice(value))?;
        }
        return Ok(());
    };
    for name in names.iter().map(|name| name.as_bytes()) {
        view.part(hash, name)?.map_or(Ok(()), |value| found(name, value))?;
    }
    Ok(())
}

/// Hides the locks of transactions across Regions.
struct Unlocked<'a>(&'a dyn Read);

impl Read for Unlocked<'_> {
    fn get(&self, family: Family, key: &[u8]) -> neokv_engine::Result<Option<Slice<'_>>> {
        self.0.get(family, key)
    }

    fn cursor(
        &self,
        family: Family,
        range: KeyRange,
        to: Direction,
    ) -> neokv_engine::Result<Cursor<'_>> {
        self.0.cursor(family, range, to)
    }

    fn may_be_locked(&self, _: u16) -> bool {
        false
    }
}
