//! The arguments of HIGHLIGHT and SUMMARIZE. [`text`] applies them to one value.

pub(crate) mod text;

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::definition::{Definition, Field};
use crate::error::{Result, invalid, shown};
use crate::source::KeyType;
use crate::words::Words;

/// What HIGHLIGHT puts around each word that matches.
#[derive(Clone)]
struct Tags {
    open: Bytes,
    close: Bytes,
}

/// How SUMMARIZE shortens a text.
#[derive(Clone)]
struct Summary {
    /// `FRAGS`: how many fragments it keeps.
    fragments: usize,
    /// `LEN`: about how many other words each has beside those that match.
    context_words: usize,
    /// What follows each.
    separator: Bytes,
}

/// How a field is returned.
#[derive(Clone, Default)]
pub(crate) struct Style {
    tags: Option<Tags>,
    summary: Option<Summary>,
}

/// The HIGHLIGHT and SUMMARIZE clauses of a search.
#[derive(Default)]
pub(crate) struct Excerpts {
    /// From clauses without FIELDS.
    general: Style,
    /// From the others, by field.
    named: BTreeMap<u16, Style>,
}

impl Excerpts {
    /// Parses what follows the word HIGHLIGHT.
    pub(crate) fn highlight(&mut self, words: &mut Words<'_>, of: &Definition) -> Result<()> {
        let fields = parse_fields(words, of)?;
        let mut tags = Tags { open: "<b>".into(), close: "</b>".into() };
        while words.eat("TAGS") {
            tags.open = words.word("TAGS")?.clone();
            tags.close = words.word("TAGS")?.clone();
        }
        self.change(&fields, |style| style.tags = Some(tags.clone()));
        Ok(())
    }

    /// Parses what follows the word SUMMARIZE.
    pub(crate) fn summarize(&mut self, words: &mut Words<'_>, of: &Definition) -> Result<()> {
        let fields = parse_fields(words, of)?;
        let mut summary = Summary { fragments: 3, context_words: 20, separator: "... ".into() };
        loop {
            if words.eat("FRAGS") {
                summary.fragments = words.number("FRAGS")?;
            } else if words.eat("LEN") {
                summary.context_words = words.number("LEN")?;
            } else if words.eat("SEPARATOR") {
                summary.separator = words.word("SEPARATOR")?.clone();
            } else {
                break;
            }
        }
        self.change(&fields, |style| style.summary = Some(summary.clone()));
        Ok(())
    }

    /// Changes the styles of these fields, or without any the general one.
    fn change(&mut self, fields: &[u16], change: impl Fn(&mut Style)) {
        if fields.is_empty() {
            change(&mut self.general);
        }
        for field in fields {
            change(self.named.entry(*field).or_default());
        }
    }

    /// Whether the search has neither clause.
    pub(crate) fn is_empty(&self) -> bool {
        self.named.is_empty() && self.general.is_plain()
    }

    /// The style of a field, unless it is returned as it is. As in Redis, once RETURN or FIELDS has
    /// named some fields, a clause without FIELDS covers only those.
    pub(crate) fn style(&self, field: &Field, is_in_return: bool) -> Option<Style> {
        let own = self.named.get(&field.number);
        let is_covered = own.is_some() || is_in_return || self.named.is_empty();
        let own = own.cloned().unwrap_or_default();
        let style = Style {
            tags: own.tags.or_else(|| self.general.tags.clone()),
            summary: own.summary.or_else(|| self.general.summary.clone()),
        };
        (is_covered && field.is_text() && !style.is_plain()).then_some(style)
    }
}

impl Style {
    fn is_plain(&self) -> bool {
        self.tags.is_none() && self.summary.is_none()
    }

    /// Whether it chooses among fragments, for which it needs the weights of the words.
    pub(crate) fn has_summary(&self) -> bool {
        self.summary.is_some()
    }
}

/// The numbers of the fields that a clause begins with.
fn parse_fields(words: &mut Words<'_>, definition: &Definition) -> Result<Vec<u16>> {
    if definition.on == KeyType::Json {
        return invalid("HIGHLIGHT/SUMMARIZE is not supported with JSON indexes");
    }
    let mut names = if words.eat("FIELDS") { words.counted("FIELDS")? } else { Words(&[]) };
    let mut fields = Vec::new();
    while !names.is_empty() {
        let name = names.text("FIELDS")?;
        let Some(field) = definition.field(name) else {
            return invalid(format!("No such property {} in the schema", shown(name)));
        };
        fields.push(field.number);
    }
    Ok(fields)
}
