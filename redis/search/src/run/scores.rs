//! How well documents match the words of a query.
//!
//! Words are added in the order of the query, with the statistics of all stores. So a document has
//! the same score wherever it is stored.

use foldhash::{HashMap, HashMapExt};
use neokv_encoding::search::Size;
use roaring::RoaringBitmap;

use super::Run;
use crate::definition::Type;
use crate::error::{Result, corrupt};
use crate::part::Part;
use crate::query::{Node, Word};
use crate::search::Scorer;

/// The parameters of BM25: how soon repeats stop counting, and how much length does.
const K1: f64 = 1.2;
const B: f64 = 0.75;

/// What a document takes in memory while it is scored.
const BYTES_PER_DOCUMENT: usize = 56;

/// What it takes on top of that for each level of the query, which has its own sums.
const BYTES_PER_LEVEL: usize = 40;

pub(super) type Scores = HashMap<u32, f64>;

struct Scoring<'a> {
    run: &'a Run<'a>,
    totals: &'a Part,
    /// The counts of the words that are still to come.
    counts: std::slice::Iter<'a, u64>,
    sizes: HashMap<u32, Size>,
}

impl Run<'_> {
    pub(super) fn statistics(&self) -> Result<Part> {
        let mut part = Part { documents: self.universe.len(), ..Part::default() };
        // The header has the sum of all, and mostly few or none are outside the universe.
        part.words = self.index.header.words;
        self.each_size(&(&self.index.ids.live - &*self.universe), &mut |_, size| {
            part.words = part.words.saturating_sub(size.words.into());
        })?;
        for word in self.search.query.scored_words() {
            let mut found = RoaringBitmap::new();
            self.each_occurrence(word, &self.universe, &mut |_, id, _| _ = found.insert(id))?;
            part.counts.push(found.len());
        }
        Ok(part)
    }

    /// The scores of these documents. One that is missing has [`Run::base_score`].
    pub(super) fn scores(&self, ids: &RoaringBitmap, totals: Option<&Part>) -> Result<Scores> {
        if !self.search.needs_statistics() {
            return self.with_own_scores(Scores::new(), ids);
        }
        let count = usize::try_from(ids.len()).unwrap_or(usize::MAX);
        let each = BYTES_PER_DOCUMENT + BYTES_PER_LEVEL * self.search.query.filter.depth();
        self.check_bytes(count.saturating_mul(each))?;
        let own = if totals.is_none() { self.statistics()? } else { Part::default() };
        let totals = totals.unwrap_or(&own);
        let mut sizes = HashMap::new();
        self.each_size(ids, &mut |id, size| _ = sizes.insert(id, size))?;
        let mut scoring = Scoring { run: self, totals, counts: totals.counts.iter(), sizes };
        self.with_own_scores(scoring.of(&self.search.query.filter, ids)?, ids)
    }

    /// The score of a document that matches no word.
    pub(super) fn base_score(&self) -> f64 {
        if self.index.definition.score_field.is_some() {
            // No document is missing from the scores, and ranking takes this for the lowest.
            return f64::NEG_INFINITY;
        }
        if self.search.needs_statistics() { 0.0 } else { self.index.definition.score }
    }
}

impl Scoring<'_> {
    /// What a node adds to documents that all match it.
    fn of(&mut self, node: &Node, ids: &RoaringBitmap) -> Result<Scores> {
        let mut scores = Scores::new();
        let children = match node {
            Node::Word(word) => return self.of_word(word, ids),
            Node::Not(_) => &[],
            other => other.children(),
        };
        let is_union = matches!(node, Node::Or(_));
        let keeps_best = is_union && self.run.search.scorer == Scorer::DisMax;
        let weight = if let Node::Weighted(weight, _) = node { *weight } else { 1.0 };
        for child in children {
            // A word finds its documents by itself. Any other branch counts only where it matches.
            let may_miss = is_union || matches!(node, Node::Optional(_));
            let part = match may_miss && !matches!(child, Node::Word(_)) {
                true => self.of(child, &self.run.matches(child, ids)?)?,
                false => self.of(child, ids)?,
            };
            for (id, added) in part {
                let score = scores.entry(id).or_insert(0.0);
                *score = if keeps_best { score.max(added) } else { *score + weight * added };
            }
        }
        Ok(scores)
    }

    fn of_word(&mut self, word: &Word, ids: &RoaringBitmap) -> Result<Scores> {
        let count =
            *self.counts.next().ok_or(corrupt("the statistics are of another query"))? as f64;
        let mut scores = Scores::new();
        self.run.each_occurrence(word, ids, &mut |field, id, frequency| {
            let weight = if let Type::Text { weight } = field.kind { weight } else { 1.0 };
            *scores.entry(id).or_insert(0.0) += weight * f64::from(frequency);
        })?;
        let documents = (self.totals.documents as f64).max(count).max(1.0);
        let average = (self.totals.words as f64 / documents).max(f64::MIN_POSITIVE);
        let bm25_idf = (1.0 + (documents - count + 0.5) / (count + 0.5)).ln();
        let plain_idf = (1.0 + documents / count.max(1.0)).log2();
        for (id, score) in &mut scores {
            let size = self.sizes.get(id).ok_or(corrupt("a document has no size"))?;
            let (frequency, words) = (*score, f64::from(size.words));
            *score = match self.run.search.scorer {
                Scorer::Bm25 => {
                    let damping = K1 * (1.0 - B + B * (words / average).min(1e12));
                    bm25_idf * frequency * (K1 + 1.0) / (frequency + damping)
                }
                Scorer::TfIdf => plain_idf * frequency / f64::from(size.top_frequency.max(1)),
                Scorer::TfIdfByLength => plain_idf * frequency / words.max(1.0),
                Scorer::DisMax | Scorer::Constant => frequency,
            };
        }
        Ok(scores)
    }
}
