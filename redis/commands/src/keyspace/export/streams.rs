//! Looking for a stream entry that only Redis 8.8 can read; see [`needs_redis_8_8`].

use std::collections::BTreeSet;
use std::io::Write;

use neokv_encoding::family::Family;
use neokv_encoding::key::{self, UserKey};
use neokv_encoding::metadata::{KeyRecord, KeyType};
use neokv_encoding::slot::SlotRange;
use neokv_encoding::stream::{self, Subkey};
use neokv_rdb::needs_redis_8_8;

use super::{BATCH_BYTES, Export, ExportError, Part, RECORD_BYTES, RowSource, Step};

/// What the rows of each stream in a batch begin with.
type Prefixes = BTreeSet<Vec<u8>>;

impl<W: Write> Export<W> {
    /// Gives the file the version of Redis 8.8 if a stream in these slots needs it.
    pub(super) fn survey_streams(
        &mut self,
        source: &dyn RowSource,
        slots: SlotRange,
        now_ms: u64,
    ) -> Result<(), ExportError> {
        let (start, end) = key::slot_bounds(slots);
        let part = Part { source, end, now_ms };
        let mut next = Some(start);
        while let Some(from) = next {
            let mut streams = Prefixes::new();
            next = self.find_streams(&part, from, &mut streams)?;
            if any_needs_redis_8_8(&part, streams)? {
                return self.require_redis_8_8();
            }
        }
        Ok(())
    }

    /// Fills a batch. Returns where the next one begins.
    fn find_streams(
        &self,
        part: &Part<'_>,
        from: Vec<u8>,
        streams: &mut Prefixes,
    ) -> Result<Option<Vec<u8>>, ExportError> {
        let mut bytes = 0;
        part.scan(Family::Metadata, from, &mut |row, value| {
            if bytes >= BATCH_BYTES {
                return Ok(Step::Stop);
            }
            if let Some(skip) = self.skip_namespace(row)? {
                return Ok(skip);
            }
            let record = KeyRecord::decode(value)?;
            if record.kind() == KeyType::Stream
                && !(1..=part.now_ms).contains(&record.deadlines().gone_ms())
                && let KeyRecord::Parts(meta) = record
            {
                bytes += RECORD_BYTES + row.len();
                streams.insert(UserKey::decode_metadata(row)?.subkey_prefix(meta.version));
            }
            Ok(Step::Next)
        })
    }
}

fn any_needs_redis_8_8(part: &Part<'_>, mut streams: Prefixes) -> Result<bool, ExportError> {
    let Some(from) = streams.first().cloned() else { return Ok(false) };
    let mut is_found = false;
    part.scan(Family::Subkey, from, &mut |row, value| {
        while let Some(prefix) = streams.first() {
            if let Some(subkey) = row.strip_prefix(prefix.as_slice()) {
                is_found = matches!(Subkey::decode(subkey)?, Subkey::Entry(_))
                    && needs_redis_8_8(&stream::decode_fields(value)?);
                return Ok(if is_found { Step::Stop } else { Step::Next });
            }
            if row < prefix.as_slice() {
                return Ok(Step::SkipTo(prefix.clone()));
            }
            streams.pop_first();
        }
        Ok(Step::Stop)
    })?;
    Ok(is_found)
}
