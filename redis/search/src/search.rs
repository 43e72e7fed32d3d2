//! The arguments of FT.SEARCH and FT.AGGREGATE.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;

use crate::aggregate::Pipeline;
use crate::definition::{Definition, Flag, Type};
use crate::error::{Result, invalid, shown, unsupported};
use crate::excerpt::Excerpts;
use crate::limits::MAX_RESULTS;
use crate::memory::{Held, Memory};
use crate::part::{Cell, Hit, Row};
use crate::query::{self, Node, Options, Query, Restrictions};
use crate::source::KeyType;
use crate::text;
use crate::words::{Words, named};

/// The most fields that one search may return or load.
const MAX_COLUMNS: usize = 2048;

/// The most arguments of a search. A connection's thread parses them.
const MAX_ARGUMENTS: usize = 32_768;

/// The property that holds the key of a document.
pub(crate) const KEY: &str = "__key";

/// How the words of a query add up to a score.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scorer {
    Bm25,
    /// Frequencies are divided by that of the document's most frequent word.
    TfIdf,
    /// They are divided by the document's length.
    TfIdfByLength,
    /// Frequencies add up, and a union counts only its best branch.
    DisMax,
    /// Only the index's SCORE.
    Constant,
}

const SCORERS: [(&str, Scorer); 6] = [
    ("BM25STD", Scorer::Bm25),
    ("BM25", Scorer::Bm25),
    ("TFIDF", Scorer::TfIdf),
    ("TFIDF.DOCNORM", Scorer::TfIdfByLength),
    ("DISMAX", Scorer::DisMax),
    ("DOCSCORE", Scorer::Constant),
];

/// Something to return of each document.
#[derive(Clone, Debug)]
pub(crate) struct Column {
    /// The name of a field or a distance, or a path.
    pub(crate) source: String,
    pub(crate) name: Bytes,
    /// Set for a field of a hash that the steps of FT.AGGREGATE read without LOAD.
    pub(crate) indexed: Option<Indexed>,
}

/// A field as the index has it: a number without its text, or a text that may be in lower case.
#[derive(Clone, Debug)]
pub(crate) struct Indexed {
    pub(crate) field: u16,
    is_lowered: bool,
}

impl Indexed {
    fn of(definition: &Definition, name: &str) -> Option<Indexed> {
        let field = definition.field(name).filter(|_| definition.on == KeyType::Hash)?;
        let is_kept = match field.kind {
            Type::Tag { .. } | Type::Text { .. } => true,
            // Nothing has checked that the value of such a field is a number.
            Type::Numeric => !field.has(Flag::NoIndex),
            _ => false,
        };
        let keeps_case = field.has(Flag::Unnormalised) || field.has(Flag::CaseSensitive);
        let is_lowered = field.has(Flag::Sortable) && !keeps_case;
        (is_kept && name != KEY).then_some(Indexed { field: field.number, is_lowered })
    }
}

/// Which command it is.
pub(crate) enum Purpose {
    Search,
    Aggregate(Pipeline),
    /// Counts, and needs no backfill.
    Info,
    /// Lists the tags of this field.
    Tags(u16),
}

/// A parsed search of one index.
///
/// Each store [runs](Search::run) it on its slots, and the parts make the [reply](Search::reply).
pub struct Search {
    pub(crate) purpose: Purpose,
    pub(crate) query: Query,
    pub(crate) dialect: u8,
    pub(crate) scorer: Scorer,
    pub(crate) shows_scores: bool,
    /// Whether it returns whole documents, besides its columns.
    pub(crate) shows_all: bool,
    pub(crate) columns: Vec<Column>,
    pub(crate) excerpts: Excerpts,
    /// The names of those that the steps of FT.AGGREGATE read.
    pub(crate) inputs: BTreeSet<Bytes>,
    /// A field or a distance, and whether the order is descending.
    pub(crate) sort: Option<(String, bool)>,
    pub(crate) offset: usize,
    pub(crate) count: usize,
    /// Whether its hits are in the order of their keys, whatever their scores.
    pub(crate) lists_keys: bool,
    /// Only keys after this one are hits.
    pub(crate) after: Option<Bytes>,
    timeout: Option<Duration>,
    /// About how much memory its query takes.
    query_bytes: usize,
}

impl Search {
    fn new(purpose: Purpose) -> Search {
        Search {
            purpose,
            query: Query { filter: Node::All, nearest: None },
            dialect: 1,
            scorer: Scorer::Bm25,
            shows_scores: false,
            shows_all: false,
            columns: Vec::new(),
            excerpts: Excerpts::default(),
            inputs: BTreeSet::new(),
            sort: None,
            offset: 0,
            count: 0,
            lists_keys: false,
            after: None,
            timeout: None,
            query_bytes: 0,
        }
    }

    /// Parses the arguments of FT.SEARCH that follow the index's name.
    ///
    /// # Errors
    /// An argument or the query is wrong, unsupported or beyond a limit.
    pub fn parse(definition: &Definition, words: &[Bytes]) -> Result<Search> {
        let search = Search { shows_all: true, count: 10, ..Search::new(Purpose::Search) };
        search.with_arguments(definition, words)
    }

    /// The same for FT.AGGREGATE.
    ///
    /// # Errors
    /// As for [`Search::parse`].
    pub fn parse_aggregate(definition: &Definition, words: &[Bytes]) -> Result<Search> {
        let search = Search::new(Purpose::Aggregate(Pipeline::default()));
        Search { count: MAX_RESULTS, ..search }.with_arguments(definition, words)
    }

    /// Collects what FT.INFO reports. It may run while slots are stale.
    pub fn info() -> Search {
        Search::new(Purpose::Info)
    }

    /// Lists the first keys of the index, or those after a key, in order.
    pub fn keys(after: Option<Bytes>, count: usize) -> Search {
        Search {
            after,
            count: count.min(MAX_RESULTS),
            lists_keys: true,
            ..Search::new(Purpose::Search)
        }
    }

    /// Counts the search itself, for as long as the result is kept.
    ///
    /// # Errors
    /// The memory has no room.
    pub fn count_in(&self, memory: &Memory) -> Result<Held> {
        let steps = if let Purpose::Aggregate(steps) = &self.purpose { steps.bytes() } else { 0 };
        memory.hold(self.query_bytes + steps)
    }

    /// The time that its client allows, if it has named one.
    pub fn timeout(&self) -> Option<Duration> {
        self.timeout
    }

    /// Whether it would be wrong while one of its slots is stale.
    pub fn needs_backfill(&self) -> bool {
        !matches!(self.purpose, Purpose::Info)
    }

    /// Whether its scores depend on all documents. Over several stores it then needs the sum of
    /// their [statistics](Search::statistics).
    pub fn needs_statistics(&self) -> bool {
        let ranks_by_score = self.sort.is_none() && self.query.nearest.is_none() && self.count > 0;
        (self.shows_scores || ranks_by_score && matches!(self.purpose, Purpose::Search))
            && self.scorer != Scorer::Constant
            && !self.query.scored_words().is_empty()
    }

    fn with_arguments(mut self, definition: &Definition, words: &[Bytes]) -> Result<Search> {
        if words.len() > MAX_ARGUMENTS {
            return invalid(format!("a search takes at most {MAX_ARGUMENTS} arguments"));
        }
        let argument_bytes: usize = words.iter().map(Bytes::len).sum();
        let words = &mut Words(words);
        let text = words.word("the search")?;
        let searched = definition.fields.iter().filter(|it| it.is_text() && !it.has(Flag::NoIndex));
        let mut options = Options {
            dialect: 1,
            parameters: Default::default(),
            stemmer: Some(definition.stemmer()),
            keeps_stop_words: false,
            text_fields: searched.map(|field| field.number).collect(),
            slop: None,
            in_order: false,
        };
        let mut has_content = true;
        let mut restrictions = Restrictions::default();
        while let Some(option) = words.keyword() {
            match (&mut self.purpose, option.as_str()) {
                _ if options.take(&option, words, definition)? => {}
                (Purpose::Search, "FILTER") => restrictions.add_range(words, definition)?,
                (Purpose::Search, "GEOFILTER") => restrictions.add_circle(words, definition)?,
                (_, "INKEYS") => restrictions.set_keys(words)?,
                (_, "TIMEOUT") => {
                    let milliseconds: u32 = words.number(&option)?;
                    self.timeout =
                        (milliseconds > 0).then(|| Duration::from_millis(milliseconds.into()));
                }
                (_, "SCORER") => {
                    let name = words.text(&option)?;
                    self.scorer = named(&SCORERS, name).map_or_else(|| unsupported(name), Ok)?;
                }
                (Purpose::Aggregate(_), "ADDSCORES") => self.shows_scores = true,
                (Purpose::Aggregate(_), "LOAD") if words.eat("*") => self.shows_all = true,
                (Purpose::Aggregate(_), "LOAD") => self.add_columns(words.counted(&option)?)?,
                (Purpose::Aggregate(pipeline), _) => pipeline.add(&option, words)?,
                (_, "HIGHLIGHT") => self.excerpts.highlight(words, definition)?,
                (_, "SUMMARIZE") => self.excerpts.summarize(words, definition)?,
                (_, "NOCONTENT") => has_content = false,
                _ => self.take_search_option(&option, words)?,
            }
        }
        self.dialect = options.dialect;
        self.query = query::parse(text, definition, &options)?;
        restrictions.narrow(&mut self.query);
        self.query_bytes = argument_bytes + self.query.bytes();
        self.complete(definition, has_content)
    }

    fn take_search_option(&mut self, option: &str, words: &mut Words<'_>) -> Result<()> {
        match option {
            "WITHSCORES" => self.shows_scores = true,
            "RETURN" => {
                self.shows_all = false;
                self.add_columns(words.counted(option)?)?;
            }
            "LIMIT" => {
                (self.offset, self.count) = (words.number(option)?, words.number(option)?);
                if self.offset.saturating_add(self.count) > MAX_RESULTS {
                    return invalid(format!("LIMIT exceeds the maximum of {MAX_RESULTS}"));
                }
            }
            "SORTBY" if self.sort.is_some() => return invalid("SORTBY may be given only once"),
            "SORTBY" => {
                let name = words.text(option)?.trim_start_matches('@');
                self.sort = Some((name.into(), !words.eat("ASC") && words.eat("DESC")));
            }
            // The count is always exact.
            "WITHCOUNT" | "WITHOUTCOUNT" => {}
            other => return unsupported(other),
        }
        Ok(())
    }

    fn add_columns(&mut self, mut words: Words<'_>) -> Result<()> {
        while !words.is_empty() {
            let mut source = words.text("RETURN")?;
            // Only LOAD takes `@` as a mark. In RETURN it is part of a name, as in `@timestamp`.
            if let Purpose::Aggregate(_) = self.purpose {
                source = source.trim_start_matches('@');
            }
            let name = if words.eat("AS") { words.text("AS")? } else { source };
            self.add_column(source, name)?;
        }
        Ok(())
    }

    fn add_column(&mut self, source: &str, name: &str) -> Result<()> {
        if self.columns.len() == MAX_COLUMNS {
            return invalid(format!("a search may return at most {MAX_COLUMNS} fields"));
        } else if !self.columns.iter().any(|column| column.name == name) {
            let name = Bytes::copy_from_slice(name.as_bytes());
            self.columns.push(Column { source: source.into(), name, indexed: None });
        }
        Ok(())
    }

    /// Checks the names that the options use, and adds the columns that they imply.
    fn complete(mut self, definition: &Definition, has_content: bool) -> Result<Search> {
        let mut implied = Vec::from_iter(self.query.distances().iter().map(|it| it.0.to_owned()));
        if let Some((name, _)) = self.sort.as_ref().filter(|it| !implied.contains(&it.0)) {
            let Some(field) = definition.field(name) else {
                return invalid(format!("Property {} not loaded nor in schema", shown(name)));
            };
            if let Type::Vector(_) = field.kind {
                return invalid(format!("SORTBY: {} is a vector; name a distance", shown(name)));
            }
            // Redis returns it before the rest of the document, also of a JSON one.
            implied.push(name.clone());
        }
        if let Purpose::Aggregate(pipeline) = &self.purpose {
            for name in pipeline.inputs()? {
                self.inputs.insert(Bytes::copy_from_slice(name.as_bytes()));
                let is_known = self.shows_all
                    || self.columns.iter().any(|column| column.name == name)
                    || implied.iter().any(|it| it == name)
                    || name == "__score" && self.shows_scores;
                if definition.field(name).is_some() || name == KEY {
                    implied.push(name.into());
                } else if !is_known {
                    return invalid(format!("Property {} not loaded nor in schema", shown(name)));
                }
            }
        } else if !has_content {
            (self.shows_all, self.columns) = (false, Vec::new());
        }
        if self.shows_all || matches!(self.purpose, Purpose::Aggregate(_)) {
            let loaded = self.columns.len();
            implied.iter().try_for_each(|name| self.add_column(name, name))?;
            let distances = self.query.distances();
            for column in self.columns.iter_mut().skip(loaded).filter(|_| !self.shows_all) {
                let is_distance = distances.iter().any(|(name, _)| *name == column.source);
                column.indexed = Indexed::of(definition, &column.source).filter(|_| !is_distance);
            }
        }
        Ok(self)
    }

    /// Turns cells that were read from a document into those that the index has.
    pub(crate) fn as_indexed(&self, cells: &mut [Cell]) {
        for column in &self.columns {
            let Some(indexed) = &column.indexed else { continue };
            let Some(cell) = cells.iter_mut().find(|it| it.name == column.name) else { continue };
            if cell.number.is_some() {
                cell.text = None;
            } else if indexed.is_lowered {
                cell.text = cell.text.take().map(|it| text::lower(it.into()).into());
            }
        }
    }

    /// What the steps of FT.AGGREGATE get of a hit.
    pub(crate) fn row(&self, Hit { key, mut cells, score, .. }: Hit) -> Row {
        if self.shows_scores {
            cells.push(Cell::of_number(score).named("__score"));
        }
        Row { rank: 0, key, cells }
    }

    /// The order of the reply. Ties are ordered by key, so all replicas agree.
    pub(crate) fn order(&self, left: &Hit, right: &Hit) -> Ordering {
        let order = match (&self.sort, &self.purpose) {
            (Some((_, descends)), _) => {
                Cell::order(left.sort.as_ref(), right.sort.as_ref(), *descends)
            }
            _ if self.query.nearest.is_some() => left.distance.total_cmp(&right.distance),
            (None, Purpose::Search) => right.score.total_cmp(&left.score),
            (None, _) => Ordering::Equal,
        };
        order.then_with(|| left.key.cmp(&right.key))
    }
}
