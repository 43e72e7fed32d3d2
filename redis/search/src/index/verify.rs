//! Checking an index against its documents.

use neokv_encoding::search::{Entries, Kind, SIZES_PER_BLOCK, Size, VectorId};
use neokv_encoding::slot::slot_of;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{Index, postings, sizes};
use crate::definition::Type;
use crate::error::{Error, Result, corrupt, shown};
use crate::extract::Extracted;
use crate::keys::{entry, parts, vector_position};
use crate::source::{Batch, Documents, Rows};
use crate::vector::Space;
use crate::vector::code::Code;

/// Sums hashes of documents under entries, in any order.
#[derive(Default, PartialEq)]
struct Tally(u64);

impl Tally {
    fn add(&mut self, entry: &[u8], id: u32, frequency: u8) {
        let seed = u64::from(id) << 8 | u64::from(frequency);
        self.0 = self.0.wrapping_add(xxh3_64_with_seed(entry, seed));
    }

    fn add_vector(&mut self, field: u16, position: u16, id: u32) {
        self.add(&entry(Kind::Codes, field, &position.to_be_bytes()), id, 0);
    }
}

impl Index {
    /// Reads all rows and documents, and reports each disagreement in a sentence. It leaves out the
    /// documents of stale slots, and those whose update `is_pending`.
    pub fn verify(
        &self,
        (rows, documents): (&dyn Rows, &dyn Documents),
        is_pending: &dyn Fn(&[u8]) -> bool,
        report: &mut dyn FnMut(String),
    ) -> Result<()> {
        let is_current = |key: &[u8]| !self.is_stale(slot_of(key)) && !is_pending(key);
        let (prefix, mut expected) = (self.keys.of(Kind::Key, &[]), Tally::default());
        rows.scan_prefix(&prefix, &mut |row, value| {
            let (key, stored) =
                (row.get(prefix.len()..).unwrap_or_default(), Entries::decode(value)?);
            for (entry, frequency) in &stored.entries {
                match parts(entry)? {
                    (Kind::Term | Kind::Stem | Kind::Missing, ..) => {
                        expected.add(entry, stored.id, *frequency)
                    }
                    (Kind::Codes, field, body) => {
                        expected.add_vector(field, vector_position(body)?, stored.id)
                    }
                    _ => expected.add(entry, stored.id, 0),
                }
            }
            expected.add(&[], stored.id, 0);
            if is_current(key) && !self.agrees(&stored, self.read_valid(key, documents)?, rows)? {
                report(format!("the key {} is not indexed as it is stored", shown(key)));
            }
            Ok(true)
        })?;
        if self.tally(rows, report)? != expected {
            report("its postings do not agree with the entries of its documents".into());
        }
        if self.definition.skips_initial_scan() {
            // Nothing tells a skipped key from one that is missing.
            return Ok(());
        }
        let mut check = |key: &[u8]| {
            let is_absent = is_current(key) && rows.get(&self.keys.of(Kind::Key, key))?.is_none();
            if is_absent && self.read_valid(key, documents)?.is_some() {
                report(format!("the key {} is not indexed", shown(key)));
            }
            Ok(())
        };
        let mut checked = Ok(());
        documents.keys(
            self.definition.prefixes(),
            0..neokv_encoding::slot::SLOTS,
            &[],
            &mut |key| {
                checked = check(key);
                checked.is_ok()
            },
        )?;
        checked
    }

    fn read_valid(&self, key: &[u8], documents: &dyn Documents) -> Result<Option<Extracted>> {
        match self.read(key, documents) {
            Err(Error::Invalid(_)) => Ok(None),
            read => read,
        }
    }

    /// Whether the rows of one document are those that its values give.
    fn agrees(
        &self,
        stored: &Entries<'_>,
        found: Option<Extracted>,
        rows: &dyn Rows,
    ) -> Result<bool> {
        let (Some(found), id, batch) = (found, stored.id, Batch::new(rows)) else {
            return Ok(false);
        };
        for (&(field, position), code) in &found.codes {
            let vector = VectorId { document: id, position };
            if let Type::Vector(space) = &self.definition.numbered(field)?.kind
                && self.nodes(field, space, &batch).code(vector)?.as_deref() != Some(code)
            {
                return Ok(false);
            }
        }
        let block = rows.get(&self.sizes_key(id))?.unwrap_or_default();
        let size: Option<Size> =
            sizes(id / SIZES_PER_BLOCK, &block).find(|it| it.0 == id).map(|it| it.1);
        let entries = found.entries.iter().map(|(entry, frequency)| (&entry[..], *frequency));
        Ok(entries.eq(stored.entries.iter().copied())
            && size == Some(found.size)
            && rows.get(&self.keys.of(Kind::Summary, &id.to_be_bytes()))? == Some(found.summary))
    }

    /// Sums what the rows that searches read say about all documents.
    fn tally(&self, rows: &dyn Rows, report: &mut dyn FnMut(String)) -> Result<Tally> {
        let mut tally = Tally::default();
        self.ids.live.iter().for_each(|id| tally.add(&[], id, 0));
        for kind in
            [Kind::Term, Kind::Stem, Kind::Missing, Kind::Number, Kind::Place, Kind::Deadline]
        {
            rows.scan_prefix(&self.keys.of(kind, &[]), &mut |key, value| {
                let (entry, number) = self.keys.split(key)?;
                if value.is_empty() {
                    tally.add(entry, number, 0);
                }
                postings(number, value).for_each(|(id, frequency)| tally.add(entry, id, frequency));
                Ok(true)
            })?;
        }
        for field in &self.definition.fields {
            let Type::Vector(space) = field.kind else { continue };
            let prefix = self.keys.of_entry(&entry(Kind::Codes, field.number, &[]), &[]);
            rows.scan_prefix(&prefix, &mut |key, block| {
                let ids = self.keys.split(key)?.1.saturating_mul(space.codes_per_block())..u32::MAX;
                let codes = ids.zip(block.chunks(space.code_bytes()));
                for (id, _) in codes.filter(|(_, code)| Code::decode(code).is_some()) {
                    tally.add_vector(field.number, 0, id);
                }
                Ok(true)
            })?;
            let further = self.tally_further(field.number, &space, rows, &mut tally)?;
            if further != self.further_vectors(field.number) {
                report(format!("its count of the vectors of {} is wrong", shown(&field.name)));
            }
        }
        Ok(tally)
    }

    /// Adds the vectors of a field that are not the first of their documents, and counts them.
    fn tally_further(
        &self,
        field: u16,
        space: &Space,
        rows: &dyn Rows,
        tally: &mut Tally,
    ) -> Result<u64> {
        let prefix = self.keys.of_entry(&entry(Kind::FurtherCodes, field, &[]), &[]);
        let mut count = 0;
        rows.scan_prefix(&prefix, &mut |key, block| {
            let (entry, id) = self.keys.split(key)?;
            let number = parts(entry)?.2.try_into().map(u32::from_be_bytes);
            let number = number.map_err(|_| corrupt("a block has no number"))?;
            let first = u64::from(number) * u64::from(space.codes_per_block()) + 1;
            let codes = (first..).zip(block.chunks(space.code_bytes()));
            for (position, _) in codes.filter(|(_, code)| Code::decode(code).is_some()) {
                let position = position.try_into().map_err(|_| corrupt("a block is unknown"))?;
                tally.add_vector(field, position, id);
                count += 1;
            }
            Ok(true)
        })?;
        Ok(count)
    }
}
