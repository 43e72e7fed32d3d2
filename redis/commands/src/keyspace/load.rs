//! Storing the elements of a DUMP payload: the steps that all [types](super::types) share.
//!
//! Rows are written as the payload is decoded, so the command's write limit also bounds what a
//! compressed payload can expand to.

use bytes::Bytes;
use neokv_encoding::level;
use neokv_encoding::metadata::KeyType;
use neokv_encoding::opaque::Opaque;
use neokv_rdb::{Dump, Element};

use super::{OpenKey, Tx};
use crate::error::CommandError;

const BAD_FORMAT: &str = "ERR Bad data format";

/// A DUMP payload, and how to store it.
pub(crate) struct Payload<'a> {
    pub(crate) key: &'a Bytes,
    pub(crate) dump: Dump<'a>,
    /// 0, or in the future.
    pub(crate) expire_ms: u64,
    /// Whether it extends a value of the same type. Otherwise it replaces what the key holds.
    pub(crate) appends: bool,
}

impl From<neokv_rdb::Error> for CommandError {
    fn from(error: neokv_rdb::Error) -> CommandError {
        match error {
            neokv_rdb::Error::Checksum | neokv_rdb::Error::Version(_) => {
                CommandError::custom("ERR DUMP payload version or checksum are wrong")
            }
            neokv_rdb::Error::TooLarge(_) => CommandError::LimitExceeded,
            neokv_rdb::Error::Unsupported(what) => {
                CommandError::custom(format!("{BAD_FORMAT}: {what} is not supported"))
            }
            _ => bad_format(),
        }
    }
}

pub(super) fn bad_format() -> CommandError {
    CommandError::custom(BAD_FORMAT)
}

impl Tx<'_> {
    /// Checks a payload, whose elements may each take half of what the command may write.
    pub(crate) fn open_dump<'p>(&self, payload: &'p [u8]) -> Result<Dump<'p>, CommandError> {
        let limit = usize::try_from(self.left() / 2).unwrap_or(usize::MAX);
        if self.level() < level::CORRECTIONS {
            return Ok(Dump::parse_at_level_4(payload, limit)?);
        }
        if self.level() < level::REDIS_8_10_PAYLOADS && Dump::is_of_redis_8_10(payload) {
            // An earlier release gives this reply to every version that it lacks.
            return Err(neokv_rdb::Error::Checksum.into());
        }
        let reads_module = if let Some(id) = Dump::opaque_id(payload) {
            Opaque::of_module(id).is_some_and(|opaque| self.level() >= opaque.level)
        } else {
            // Only the leader parses JSON.
            self.level() >= level::JSON && self.replacement.is_some()
        };
        if reads_module {
            return Ok(Dump::open(payload, limit)?);
        }
        Ok(Dump::parse_at_level_5(payload, limit)?)
    }

    /// Stores a payload as a collection, whose rows `fill` writes.
    pub(super) fn load_rows(
        &mut self,
        kind: KeyType,
        Payload { key, dump, expire_ms, appends }: Payload<'_>,
        fill: impl FnOnce(&mut Self, &mut OpenKey, Dump<'_>) -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        let mut rows =
            if appends { self.open_or_create(key, kind)? } else { self.create(key, kind)? };
        fill(self, &mut rows, dump)?;
        rows.meta.expire_ms = expire_ms;
        self.store(rows)
    }

    /// The same for a collection that is never empty. `put` stores and counts one element.
    pub(super) fn load_elements(
        &mut self,
        kind: KeyType,
        payload: Payload<'_>,
        put: impl Fn(&mut Self, &mut OpenKey, Element<'_>) -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        self.load_rows(kind, payload, |tx, rows, dump| {
            dump.elements(|element| put(tx, rows, element))?;
            if rows.is_empty() { Err(bad_format()) } else { Ok(()) }
        })
    }

    /// Stores a subkey that must not be there yet: a repeated one would be counted twice.
    pub(super) fn put_new(
        &mut self,
        rows: &OpenKey,
        name: &[u8],
        value: &[u8],
    ) -> Result<(), CommandError> {
        if self.view().has_part(rows, name)? {
            return Err(bad_format());
        }
        self.replace_part(rows, name, value, None)
    }
}
