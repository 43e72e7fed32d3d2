//! The scores that documents have of their own, by the index's SCORE or SCORE_FIELD.

use neokv_encoding::search::{SCORE, SortValue, Summary};
use roaring::RoaringBitmap;

use super::Run;
use super::scores::Scores;
use crate::error::Result;
use crate::search::Purpose;

/// What a score takes in memory, in a map that may have just doubled, and while it is ranked.
const BYTES_PER_SCORE: usize = 48;

impl Run<'_> {
    /// Multiplies what the words have scored by each document's own score. With a SCORE_FIELD, the
    /// result has all these documents.
    pub(super) fn with_own_scores(
        &self,
        mut scores: Scores,
        ids: &RoaringBitmap,
    ) -> Result<Scores> {
        let definition = &self.index.definition;
        if definition.score_field.is_none() || !self.uses_scores() {
            scores.values_mut().for_each(|score| *score *= definition.score);
            return Ok(scores);
        }
        let count = usize::try_from(ids.len()).unwrap_or(usize::MAX);
        self.check_bytes(count.saturating_mul(BYTES_PER_SCORE))?;
        let without_words = if self.search.needs_statistics() { 0.0 } else { 1.0 };
        self.each_summary(ids, &mut |id, summary| {
            let score = scores.entry(id).or_insert(without_words);
            // Adding 0 turns -0 into 0, which it must tie with.
            *score = *score * self.own_score(id, &summary) + 0.0;
            Ok(())
        })?;
        Ok(scores)
    }

    /// Whether the scores are shown, or decide the order.
    fn uses_scores(&self) -> bool {
        let search = self.search;
        let has_other_order =
            search.sort.is_some() || search.query.nearest.is_some() || search.lists_keys;
        let ranks = matches!(search.purpose, Purpose::Search) && search.count > 0;
        search.shows_scores || ranks && !has_other_order
    }

    fn own_score(&self, id: u32, summary: &Summary<'_>) -> f64 {
        let has_expired = self.expired.get(&SCORE).is_some_and(|ids| ids.contains(id));
        match summary.values.last() {
            Some((SCORE, SortValue::Number(score))) if !has_expired => *score,
            _ => self.index.definition.score,
        }
    }
}
