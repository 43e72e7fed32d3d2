//! A search with typed options and typed hits, in place of the words and the reply of FT.SEARCH.

use bytes::Bytes;

use crate::error::Result;
use crate::index::Index;
use crate::part::Cell;
use crate::run::Scope;
use crate::search::Search;
use crate::source::{Documents, Rows, vector_bytes};

/// What [`Index::search`] looks for. By default it gets the ten best hits.
///
/// ```
/// use neokv_search::{Order, Query};
///
/// let newest = Query::new("clock @year:[1990 +inf]").sort_by("year", Order::Descending);
/// let of_author = Query::new("@author:{$name}").parameter("name", "O'Neil").page(20, 10);
/// let similar = Query::new("*=>[KNN 5 @embedding $near]").vector("near", &[0.1, 0.7]);
/// ```
#[derive(Clone, Debug)]
pub struct Query {
    text: Bytes,
    /// Names and values, in turn.
    parameters: Vec<Bytes>,
    options: Vec<Bytes>,
}

/// The direction of [`Query::sort_by`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// The least value first.
    Ascending,
    /// The greatest value first.
    Descending,
}

impl Query {
    /// A query in the language of Redis's FT.SEARCH, dialect 2.
    pub fn new(text: &str) -> Query {
        Query { text: owned(text), parameters: Vec::new(), options: Vec::new() }
    }

    /// Gives `$name` a value, which is never read as syntax.
    #[must_use]
    pub fn parameter(mut self, name: &str, value: impl Into<Bytes>) -> Query {
        self.parameters.extend([owned(name), value.into()]);
        self
    }

    /// The same for a vector.
    #[must_use]
    pub fn vector(self, name: &str, vector: &[f32]) -> Query {
        self.parameter(name, vector_bytes(vector))
    }

    /// Orders the hits by a field, and not by their scores.
    #[must_use]
    pub fn sort_by(mut self, field: &str, order: Order) -> Query {
        let order = if order == Order::Ascending { "ASC" } else { "DESC" };
        self.options.extend(["SORTBY", field, order].map(owned));
        self
    }

    /// Skips so many hits, and returns at most `count`.
    #[must_use]
    pub fn page(mut self, skipped: usize, count: usize) -> Query {
        self.options.extend(["LIMIT", &skipped.to_string(), &count.to_string()].map(owned));
        self
    }

    fn words(&self) -> Vec<Bytes> {
        let mut words = vec![self.text.clone(), "DIALECT".into(), "2".into(), "WITHSCORES".into()];
        if !self.parameters.is_empty() {
            words.extend(["PARAMS".into(), self.parameters.len().to_string().into()]);
        }
        words.extend(self.parameters.iter().chain(&self.options).cloned());
        words
    }
}

fn owned(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

/// One page of what a [`Query`] has found.
#[derive(Clone, Debug)]
pub struct Hits {
    /// How many documents match, on all pages.
    pub total: u64,
    /// Those of the page, in order.
    pub page: Vec<Hit>,
}

/// A document that matches.
#[derive(Clone, Debug)]
pub struct Hit {
    /// Its key.
    pub key: Bytes,
    /// How well it matches the words of the query.
    pub score: f64,
    /// How far it is from the vector of KNN, if the query has one.
    pub distance: Option<f64>,
    cells: Vec<Cell>,
}

impl Hit {
    /// The value of one of its fields.
    pub fn bytes(&self, field: &str) -> Option<&[u8]> {
        self.cell(field)?.text.as_deref()
    }

    /// The same, if it is UTF-8.
    pub fn text(&self, field: &str) -> Option<&str> {
        str::from_utf8(self.bytes(field)?).ok()
    }

    /// The same, if it is a number.
    pub fn number(&self, field: &str) -> Option<f64> {
        self.cell(field)?.number.or_else(|| self.text(field)?.parse().ok())
    }

    fn cell(&self, field: &str) -> Option<&Cell> {
        self.cells.iter().find(|cell| cell.name == field)
    }
}

impl Index {
    /// Searches one state of the index's rows and of its documents. What has expired by `now_ms`,
    /// in milliseconds since 1970, is left out. For limits on time and memory, use a [`Scope`].
    ///
    /// # Errors
    /// The query is wrong, or the store has failed.
    pub fn search(
        &self,
        query: &Query,
        rows: &dyn Rows,
        documents: &dyn Documents,
        now_ms: u64,
    ) -> Result<Hits> {
        let search = Search::parse(self.definition(), &query.words())?;
        let part = search.run(&Scope::new(self, (rows, documents), now_ms), None)?;
        let (hits, total) = search.merge(&mut [part]);
        let page = hits.into_iter().skip(search.offset).take(search.count).map(|hit| Hit {
            key: hit.key,
            score: hit.score,
            distance: search.query.nearest.as_ref().map(|_| hit.distance),
            cells: hit.cells,
        });
        Ok(Hits { total, page: page.collect() })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::{Batch, Cache, Document, Field, Metric, Schema};

    #[test]
    fn every_type_of_field_is_found_whatever_its_name() {
        let schema = Schema::default()
            .field(Field::text("name"))
            .field(Field::number("weight"))
            .field(Field::tag("sortable"))
            .field(Field::place("schema"))
            .field(Field::vector("add", 2, Metric::L2));
        let parcel = |name: &'static str, weight: f32, tag: &'static str| {
            let document = Document::default().with("name", name).with("sortable", tag);
            let document = document.with("weight", weight.to_string()).with("schema", "13,52");
            (Vec::from(name), document.with_vector("add", &[weight, 0.0]))
        };
        let documents = BTreeMap::from([parcel("clocks", 1.0, "a}|b"), parcel("logs", 3.0, "b")]);
        let empty = BTreeMap::new();
        let batch = Batch::new(&empty);
        let mut index =
            Index::create_empty((0, 1), schema.build().unwrap(), &Cache::new(0), &batch);
        documents.keys().for_each(|key| index.update(key, &documents, &batch).unwrap());
        let rows = BTreeMap::from_iter(batch.take().filter_map(|(key, it)| Some((key, it?))));
        let first = |query: Query| {
            let mut hits = index.search(&query, &rows, &documents, 0).unwrap();
            (hits.total, hits.page.remove(0))
        };

        let (total, hit) = first(Query::new("clock"));
        assert_eq!((total, hit.number("weight"), hit.distance), (1, Some(1.0), None));
        assert!(hit.score > 0.0);
        assert_eq!(first(Query::new("@weight:[2 4]")).1.text("name"), Some("logs"));
        let (total, hit) = first(Query::new("@sortable:{$tag}").parameter("tag", "a}|b"));
        assert_eq!((total, hit.key), (1, "clocks".into()));
        let near = Query::new("@schema:[13 52 1 km]").sort_by("weight", Order::Descending);
        let (total, hit) = first(near.page(1, 1));
        assert_eq!((total, hit.key), (2, "clocks".into()));
        let (_, hit) = first(Query::new("*=>[KNN 1 @add $to]").vector("to", &[5.0, 0.0]));
        assert_eq!((hit.key, hit.distance), ("logs".into(), Some(4.0)));

        assert!(Schema::default().build().is_err());
        assert!(Schema::default().field(Field::tag("t").weight(2.0)).build().is_err());
    }
}
