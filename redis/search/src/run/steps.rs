//! Taking the documents that match through the first steps of FT.AGGREGATE, one at a time.

use bytes::Bytes;
use neokv_encoding::search::{SortValue, Summary};
use roaring::RoaringBitmap;

use super::Run;
use crate::aggregate::Pipeline;
use crate::error::Result;
use crate::part::{Cell, Hit, Part};
use crate::search::KEY;

impl Run<'_> {
    /// The groups or the first rows of these documents.
    pub(super) fn first_stage(
        &self,
        pipeline: &Pipeline,
        ids: &RoaringBitmap,
        totals: Option<&Part>,
    ) -> Result<Part> {
        let scores = self.scores(ids, totals)?;
        let _scores = self.take_working_memory();
        let mut stage = pipeline.first_stage(&self.limits);
        self.each_summary(ids, &mut |id, summary| {
            let key = Bytes::copy_from_slice(summary.key);
            let mut hit = Hit { key, id, score: self.score(&scores, id), ..Hit::default() };
            if !self.add_indexed_cells(&mut hit, &summary) {
                hit.cells.clear();
                self.add_content(std::slice::from_mut(&mut hit), 0)?;
                self.search.as_indexed(&mut hit.cells);
            }
            stage.add(self.search.row(hit))
        })?;
        let (partial, held) = stage.into_partial();
        Part { total: ids.len(), partial: Some(partial), ..Part::default() }.counted_in(held)
    }

    /// Takes the cells of a hit from its summary, which is many times faster than reading its
    /// document. Returns whether the summary has all that is wanted.
    fn add_indexed_cells(&self, hit: &mut Hit, summary: &Summary<'_>) -> bool {
        if self.search.shows_all {
            return false;
        }
        hit.cells.reserve_exact(self.search.columns.len());
        for column in &self.search.columns {
            let cell = match &column.indexed {
                None if column.source == KEY => Cell::of_text(hit.key.clone()),
                None => return false,
                Some(it) if self.expired.get(&it.field).is_some_and(|ids| ids.contains(hit.id)) => {
                    continue;
                }
                Some(it) => match summary.values.iter().find(|(field, _)| *field == it.field) {
                    None => continue,
                    Some((_, SortValue::Number(number))) => Cell::of_number(*number),
                    Some((_, SortValue::Text(text))) => Cell::of_text(text.to_vec()),
                    Some((_, SortValue::TooLong)) => return false,
                },
            };
            hit.cells.push(cell.named(column.name.clone()));
        }
        true
    }
}
