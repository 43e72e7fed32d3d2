//! The arguments of a search that concern its query.

use std::mem::replace;
use std::ops::Bound;

use bytes::Bytes;
use frostem::Stemmer;

use super::{CIRCLE, Node, Options, Query};
use crate::definition::{Definition, Type, language};
use crate::error::{Result, invalid, shown};
use crate::geo::Place;
use crate::words::{Words, parse_double};

/// FILTER, GEOFILTER and INKEYS: conditions that a document must meet besides the query.
#[derive(Default)]
pub(crate) struct Restrictions {
    filters: Vec<Node>,
    keys: Option<Vec<Bytes>>,
}

impl Options {
    /// Takes an option that concerns the query. Returns false if this is none.
    pub(crate) fn take(
        &mut self,
        option: &str,
        words: &mut Words<'_>,
        definition: &Definition,
    ) -> Result<bool> {
        match option {
            "DIALECT" => match words.number(option)? {
                dialect @ 1..=4 => self.dialect = dialect,
                _ => return invalid("DIALECT must be 1 to 4"),
            },
            "PARAMS" => {
                let (pairs, []) = words.counted(option)?.0.as_chunks() else {
                    return invalid("PARAMS needs pairs of a name and a value");
                };
                self.parameters.extend(pairs.iter().map(|[name, it]| (name.clone(), it.clone())));
            }
            "VERBATIM" => self.stemmer = None,
            "LANGUAGE" => {
                let stemmer = Stemmer::new(language(words)?);
                self.stemmer = self.stemmer.and(Some(stemmer));
            }
            "NOSTOPWORDS" => self.keeps_stop_words = true,
            "SLOP" => self.slop = usize::try_from(words.number::<i64>(option)?).ok(),
            "INORDER" => self.in_order = true,
            "INFIELDS" => {
                let (mut names, mut listed) = (words.counted(option)?, Vec::new());
                while !names.is_empty() {
                    let name = names.text(option)?.trim_start_matches('@');
                    let Some(field) = definition.field(name) else {
                        return invalid(format!("INFIELDS: unknown field {}", shown(name)));
                    };
                    listed.push(field.number);
                }
                self.text_fields.retain(|number| listed.is_empty() || listed.contains(number));
            }
            _ => return Ok(false),
        }
        Ok(true)
    }
}

impl Restrictions {
    /// Takes the arguments of `FILTER field min max`.
    pub(crate) fn add_range(
        &mut self,
        words: &mut Words<'_>,
        definition: &Definition,
    ) -> Result<()> {
        let field = field_of_type("FILTER", Type::Numeric, words, definition)?;
        let low = bound(words.word("FILTER")?)?;
        let high = bound(words.word("FILTER")?)?;
        self.filters.push(Node::Range { field, low, high });
        Ok(())
    }

    /// Takes the arguments of `GEOFILTER field longitude latitude radius unit`.
    pub(crate) fn add_circle(
        &mut self,
        words: &mut Words<'_>,
        definition: &Definition,
    ) -> Result<()> {
        let option = "GEOFILTER";
        let field = field_of_type(option, Type::Geo, words, definition)?;
        let centre = Place::new(words.number(option)?, words.number(option)?);
        let radius = words.number(option)?;
        let unit = words.word(option)?;
        let Some(circle) = centre.and_then(|it| Node::circle(field, it, radius, unit)) else {
            return invalid(format!("{option} needs a field, {CIRCLE}"));
        };
        self.filters.push(circle);
        Ok(())
    }

    /// Takes the arguments of `INKEYS count key …`. They replace an earlier list, as in Redis.
    pub(crate) fn set_keys(&mut self, words: &mut Words<'_>) -> Result<()> {
        self.keys = Some(words.counted("INKEYS")?.0.to_vec());
        Ok(())
    }

    /// Narrows the filter of a query, so that KNN looks only at the documents that are left.
    pub(crate) fn narrow(self, query: &mut Query) {
        let mut children = self.filters;
        children.extend(self.keys.map(Node::Keys));
        if !children.is_empty() {
            children.push(replace(&mut query.filter, Node::All));
            query.filter = Node::And(children);
        }
    }
}

/// Takes the name of a field that an option needs to be of this type, and returns its number.
fn field_of_type(
    option: &str,
    kind: Type,
    words: &mut Words<'_>,
    definition: &Definition,
) -> Result<u16> {
    let name = words.text(option)?;
    match definition.field(name) {
        Some(field) if field.kind == kind => Ok(field.number),
        Some(_) => invalid(format!("{option}: {} is no {} field", shown(name), kind.name())),
        None => invalid(format!("{option}: unknown field {}", shown(name))),
    }
}

/// One end of a range. `(` excludes its number.
fn bound(word: &[u8]) -> Result<Bound<f64>> {
    let bound = match word.strip_prefix(b"(") {
        Some(number) => parse_double(number).map(Bound::Excluded),
        None => parse_double(word).map(Bound::Included),
    };
    bound.map_or_else(|| invalid(format!("FILTER: {} is no valid number", shown(word))), Ok)
}
