//! Exporting hashes with expiring fields.
//!
//! Only the RDB version of Valkey 9 is written with their times, and a file names its version
//! first. So an export begins by looking for such a hash.

use std::io::Write;

use neokv_encoding::family::Family;
use neokv_encoding::field_expiry::{self, Cause, Row};
use neokv_encoding::key::{self, ExpireKey, UserKey, prefix_end};
use neokv_encoding::metadata::{Header, decode_deadlines};
use neokv_encoding::side;
use neokv_encoding::slot::SlotRange;
use neokv_rdb::{Element, KeyHead};

use super::{BATCH_BYTES, Export, ExportError, Part, RECORD_BYTES, RowSource, Step, Visit};
use crate::keyspace::fields::INCONSISTENT;

impl<W: Write> Export<W> {
    /// Gives the file a version with field expiry if a hash in these slots needs it.
    pub(super) fn survey_hashes(
        &mut self,
        source: &dyn RowSource,
        slots: SlotRange,
        now_ms: u64,
    ) -> Result<(), ExportError> {
        let (mut from, end) = key::slot_bounds(slots);
        let mut is_marked = |row: &[u8], value: &[u8]| {
            let is_marked = Cause::decode(value)? != Cause::Key
                && self.databases.contains_key(&ExpireKey::decode(row)?.namespace);
            Ok(if is_marked { Step::Stop } else { Step::Next })
        };
        while let Some(row) = scan(source, Family::Expire, (from, end.clone()), &mut is_marked)? {
            // A flush may have left the row behind, and an expired hash is not exported.
            let ExpireKey { slot, namespace, key, .. } = ExpireKey::decode(&row)?;
            let record = UserKey { slot, namespace, key }.metadata();
            let range = (record.clone(), successor(record));
            let found = scan(source, Family::Metadata, range, &mut |_, record| {
                let (_, it) = decode_deadlines(record)?;
                let is_needed = it.fields.count != 0 && !(1..=now_ms).contains(&it.gone_ms());
                Ok(if is_needed { Step::Stop } else { Step::Next })
            })?;
            if found.is_some() {
                return Ok(self.writer.allow_field_expiry()?);
            }
            from = successor(row);
        }
        Ok(())
    }

    /// Writes a hash page by page: one scan reads fields, and another their times. Expired fields
    /// are written too, because the size comes first. Whatever loads the file drops them.
    pub(super) fn write_expiring(
        &mut self,
        source: &dyn RowSource,
        (user, key, meta): &(UserKey, KeyHead, Header),
    ) -> Result<(), ExportError> {
        self.counts.keys += 1;
        self.writer.begin_key_with_expiry(key, meta.size)?;
        let prefix = user.subkey_prefix(meta.version);
        let times = user.subkey(side::version_of(meta.version), &Row::ByField(&[]).encode());
        let mut next = Some(prefix.clone());
        while let Some(from) = next {
            let (mut page, mut bytes) = (Vec::new(), 0);
            next = scan(source, Family::Subkey, (from, prefix_end(&prefix)), &mut |row, value| {
                if bytes >= BATCH_BYTES {
                    return Ok(Step::Stop);
                }
                bytes += RECORD_BYTES + row.len() + value.len();
                let field = row.strip_prefix(&prefix[..]).ok_or(INCONSISTENT)?;
                page.push((field.to_vec(), value.to_vec(), None));
                Ok(Step::Next)
            })?;
            let (first, last) = page.first().zip(page.last()).ok_or(INCONSISTENT)?;
            let [start, end] = [first, last].map(|it| [&times[..], &it.0].concat());
            let mut fields = page.iter_mut();
            scan(source, Family::Subkey, (start, successor(end)), &mut |row, value| {
                let name = row.strip_prefix(&times[..]).ok_or(INCONSISTENT)?;
                let field = fields.find(|it| it.0 == name).ok_or(INCONSISTENT)?;
                field.2 = Some(field_expiry::decode_time(value)?);
                Ok(Step::Next)
            })?;
            for (field, value, expire_ms) in &page {
                self.writer.push_with_expiry(Element::Field(field, value), *expire_ms)?;
            }
        }
        Ok(())
    }
}

/// Visits the rows of a range. Returns the key of the one at which `visit` stopped.
fn scan(
    source: &dyn RowSource,
    family: Family,
    (start, end): (Vec<u8>, Vec<u8>),
    visit: Visit<'_>,
) -> Result<Option<Vec<u8>>, ExportError> {
    Part { source, end, now_ms: 0 }.scan(family, start, visit)
}

/// The smallest key above this one.
fn successor(mut key: Vec<u8>) -> Vec<u8> {
    key.push(0);
    key
}
