//! Counting the terms and records of an index, for FT.INFO.
//!
//! A count of different terms would cost every write a lookup for each of its words. So nothing is
//! kept: FT.INFO counts a small index, and gives up on a large one.

use std::collections::BTreeSet;

use neokv_encoding::search::Kind;
use xxhash_rust::xxh3::xxh3_64;

use super::Run;
use crate::error::Result;
use crate::figures::{Counts, Figures};
use crate::index::postings;
use crate::keys::parts;
use crate::part::Part;

/// The most rows that one FT.INFO reads. Clients poll it.
const MAX_ROWS: u64 = 16_384;

impl Run<'_> {
    /// Adds what is counted to the part of FT.INFO.
    pub(super) fn add_figures(&self, part: Part) -> Result<Part> {
        let max_id = self.index.ids.live.max().map_or(0, |id| u64::from(id) + 1);
        let figures = Figures { max_id, counts: self.count()?, ..Figures::default() };
        Ok(Part { figures: Some(figures), ..part })
    }

    fn count(&self) -> Result<Option<Counts>> {
        if self.index.documents() > MAX_ROWS {
            return Ok(None);
        }
        let keys = &self.index.keys;
        let mut counts = Counts::default();
        let mut terms = BTreeSet::new();
        let mut rows = 0;
        for kind in [Kind::Term, Kind::Stem, Kind::Number, Kind::Place] {
            self.rows.scan_prefix(&keys.of(kind, &[]), &mut |key, block| {
                let (entry, number) = keys.split(key)?;
                let (_, field, term) = parts(entry)?;
                if let Kind::Number | Kind::Place = kind {
                    counts.records += u64::from(self.universe.contains(number));
                } else {
                    let listed = postings(number, block).filter(|it| self.universe.contains(it.0));
                    let records = listed.count() as u64;
                    counts.records += records;
                    counts.blocks += u64::from(records > 0);
                    if records > 0 && self.index.definition.numbered(field)?.is_text() {
                        terms.insert(xxh3_64(term));
                    }
                }
                rows += 1;
                self.spend(1).map(|()| rows <= MAX_ROWS)
            })?;
            if rows > MAX_ROWS {
                return Ok(None);
            }
        }
        Ok(Some(Counts { terms: terms.into_iter().collect(), ..counts }))
    }
}
