//! Finding the first hits among the documents that match.

use bytes::Bytes;
use neokv_encoding::key::prefix_end;
use neokv_encoding::search::{Kind, SortValue, Summary, decode_id};
use roaring::RoaringBitmap;

use super::Run;
use super::scores::Scores;
use crate::definition::Type;
use crate::error::{Result, invalid};
use crate::extract::sort_text;
use crate::limits::MAX_RESULTS;
use crate::part::{Cell, Hit, Part};
use crate::search::Purpose;
use crate::words::parse_double;

impl Run<'_> {
    /// The number of results, and the hits up to the end of the page, in order. Of KNN it keeps all
    /// neighbours: which of them count depends on the other stores.
    pub(super) fn rank(
        &self,
        ids: RoaringBitmap,
        totals: Option<&Part>,
    ) -> Result<(u64, Vec<Hit>)> {
        let search = self.search;
        if let Some(nearest) = &search.query.nearest {
            let mut hits = self.nearest(nearest, &ids)?;
            let ids = RoaringBitmap::from_iter(hits.iter().map(|hit| hit.id));
            let scores = self.scores(&ids, totals)?;
            for hit in &mut hits {
                hit.score = self.score(&scores, hit.id);
                hit.sort = self.neighbour_sort_value(hit)?;
            }
            return Ok((ids.len(), hits));
        }
        let wanted = if search.count == 0 { 0 } else { search.offset + search.count };
        let is_aggregate = matches!(search.purpose, Purpose::Aggregate(_));
        if is_aggregate && ids.len() > MAX_RESULTS as u64 {
            return invalid(format!("more than {MAX_RESULTS} documents match; narrow the query"));
        }
        let scores = self.scores(&ids, totals)?;
        let mut hits = match wanted {
            0 => Vec::new(),
            _ if search.sort.is_some() || is_aggregate => self.first(&ids, &scores, wanted)?,
            _ => self.best(&ids, &scores, wanted)?,
        };
        hits.sort_unstable_by(|left, right| search.order(left, right));
        Ok((ids.len(), hits))
    }

    pub(super) fn score(&self, scores: &Scores, id: u32) -> f64 {
        scores.get(&id).copied().unwrap_or_else(|| self.base_score())
    }

    /// Those with the highest scores. Only they, and ties with the last of them, need their keys.
    fn best(&self, ids: &RoaringBitmap, scores: &Scores, wanted: usize) -> Result<Vec<Hit>> {
        let mut ranked = Vec::from_iter(scores.values().copied());
        let last = match ranked.len() >= wanted {
            true => {
                *ranked.select_nth_unstable_by(wanted - 1, |left, right| right.total_cmp(left)).1
            }
            false => self.base_score(),
        };
        let with = |is_wanted: &dyn Fn(f64) -> bool| {
            RoaringBitmap::from_iter(scores.iter().filter(|it| is_wanted(*it.1)).map(|it| *it.0))
        };
        let better = with(&|score| score > last);
        let tied = if last == self.base_score() { ids - &better } else { with(&|it| it == last) };
        let mut hits = self.first(&better, scores, wanted)?;
        let missing = wanted.saturating_sub(hits.len());
        match self.first_in_key_order(&tied, missing)? {
            Some(first) => hits.extend(first.into_iter().map(|hit| Hit { score: last, ..hit })),
            None => hits.extend(self.first(&tied, scores, missing)?),
        }
        Ok(hits)
    }

    /// The first of many documents, from the rows that are in the order of the keys. `None` if
    /// that would take longer than reading the summaries of all.
    fn first_in_key_order(&self, ids: &RoaringBitmap, wanted: usize) -> Result<Option<Vec<Hit>>> {
        let expected = (wanted as u64).saturating_mul(self.index.documents()) / ids.len().max(1);
        if expected >= ids.len() {
            return Ok(None);
        }
        let prefix = self.index.keys.of(Kind::Key, &[]);
        let start = self.search.after.as_ref().map(|key| [&prefix, &key[..], &[0]].concat());
        let (mut hits, mut bytes, mut rows_left) = (Vec::new(), 0, 2 * ids.len());
        self.rows.scan(
            start.as_ref().unwrap_or(&prefix),
            &prefix_end(&prefix),
            &mut |row, value| {
                let (id, key) = (decode_id(value)?, row.get(prefix.len()..).unwrap_or_default());
                if ids.contains(id) && hits.len() < wanted {
                    hits.push(Hit { key: Bytes::copy_from_slice(key), id, ..Hit::default() });
                    bytes += hits.last().map_or(0, Hit::bytes);
                    self.check_bytes(bytes)?;
                }
                rows_left -= 1;
                self.spend(1).map(|()| hits.len() < wanted && rows_left > 0)
            },
        )?;
        Ok((rows_left > 0).then_some(hits))
    }

    /// The first of these documents, after reading the summaries of all.
    fn first(&self, ids: &RoaringBitmap, scores: &Scores, wanted: usize) -> Result<Vec<Hit>> {
        let (mut hits, mut bytes) = (Vec::new(), 0);
        let trim = |hits: &mut Vec<Hit>| {
            if hits.len() > wanted {
                hits.select_nth_unstable_by(wanted, |left, right| self.search.order(left, right));
                hits.truncate(wanted);
            }
        };
        self.each_summary(ids, &mut |id, summary| {
            if self.search.after.as_ref().is_some_and(|after| *summary.key <= after[..]) {
                return Ok(());
            }
            let (key, sort) = (Bytes::copy_from_slice(summary.key), self.sort_value(id, &summary)?);
            hits.push(Hit { key, sort, id, score: self.score(scores, id), ..Hit::default() });
            bytes += hits.last().map_or(0, Hit::bytes);
            if hits.len() > 2 * wanted + 64 {
                trim(&mut hits);
                bytes = hits.iter().map(Hit::bytes).sum();
            }
            self.check_bytes(bytes)
        })?;
        trim(&mut hits);
        Ok(hits)
    }

    fn neighbour_sort_value(&self, hit: &Hit) -> Result<Option<Cell>> {
        let Some((name, _)) = &self.search.sort else { return Ok(None) };
        if self
            .search
            .query
            .nearest
            .as_ref()
            .is_some_and(|it| it.target.alias.as_ref() == Some(name))
        {
            return Ok(Some(Cell::of_number(hit.distance)));
        }
        let mut value = None;
        self.each_summary(&RoaringBitmap::from_iter([hit.id]), &mut |id, summary| {
            self.sort_value(id, &summary).map(|found| value = found)
        })?;
        Ok(value)
    }

    /// What SORTBY compares of a document.
    fn sort_value(&self, id: u32, summary: &Summary<'_>) -> Result<Option<Cell>> {
        let Some((name, _)) = &self.search.sort else { return Ok(None) };
        let definition = &self.index.definition;
        if let Some((_, target)) = self.distances.iter().find(|(alias, _)| alias == name) {
            return Ok(self.exact_distance(target, summary.key)?.map(Cell::of_number));
        }
        let has_expired = |field: u16| self.expired.get(&field).is_some_and(|it| it.contains(id));
        let Some(field) = definition.field(name).filter(|it| !has_expired(it.number)) else {
            return Ok(None);
        };
        Ok(match summary.values.iter().find(|it| it.0 == field.number).map(|it| it.1) {
            None => None,
            Some(SortValue::Number(number)) => Some(Cell::of_number(number)),
            Some(SortValue::Text(text)) => Some(Cell::of_text(text.to_vec())),
            Some(SortValue::TooLong) => {
                let document = self.document(summary.key, Some(&[&field.path]))?;
                let first = definition.scalars(field, &document).next().transpose()?;
                first.and_then(|first| match field.kind {
                    Type::Numeric => parse_double(&first).map(Cell::of_number),
                    _ => Some(Cell::of_text(sort_text(field, &first))),
                })
            }
        })
    }
}
