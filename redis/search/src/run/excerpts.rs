//! Highlighting and summarising the content of hits.

use std::collections::BTreeMap;

use roaring::RoaringBitmap;

use super::Run;
use crate::definition::{Field, Flag};
use crate::error::Result;
use crate::excerpt::Style;
use crate::excerpt::text::{Role, Term, Text};
use crate::part::{Hit, Part};
use crate::query::{Node, Word};
use crate::text;

/// A word of the query, and the hits that it has helped to match.
struct Cause<'a> {
    word: &'a Word,
    term: Term,
    ids: RoaringBitmap,
}

impl Run<'_> {
    /// Replaces the cells that HIGHLIGHT or SUMMARIZE covers. `totals` is as for the scores.
    pub(super) fn add_excerpts(&self, hits: &mut [Hit], totals: Option<&Part>) -> Result<()> {
        if self.search.excerpts.is_empty() {
            return Ok(());
        }
        let styles = self.styles();
        let ids = hits.iter().filter(|hit| !hit.cells.is_empty()).map(|hit| hit.id).collect();
        let mut held = hits.iter().map(Hit::bytes).sum();
        let mut causes = Vec::new();
        self.find_causes(&self.search.query.filter, &ids, &mut causes, &mut held)?;
        if causes.len() > 1 && styles.values().any(|(_, style)| style.has_summary()) {
            self.weigh(&mut causes, totals)?;
        }
        for hit in hits {
            self.spend(causes.len())?;
            let own = Vec::from_iter(causes.iter().filter(|cause| cause.ids.contains(hit.id)));
            for cell in &mut hit.cells {
                let Some((field, style)) = styles.get(&cell.name[..]) else { continue };
                let Some(value) = &mut cell.text else { continue };
                let text = Text {
                    bytes: value,
                    role: &|word| self.role(word, field, &own),
                    check_bytes: &|bytes| self.check_bytes(held + bytes),
                };
                let rendered = text.render(style)?;
                held = held - value.len() + rendered.len();
                *value = rendered.into_boxed_slice().into();
            }
        }
        Ok(())
    }

    /// The fields that have a style, by the name under which they are returned.
    fn styles(&self) -> BTreeMap<&[u8], (&Field, Style)> {
        let search = self.search;
        let definition = &self.index.definition;
        let mut styles = BTreeMap::new();
        for field in &definition.fields {
            let Some(style) = search.excerpts.style(field, !search.shows_all) else { continue };
            let is_source = |source: &str| match definition.field(source) {
                Some(named) => named.number == field.number,
                None => source == field.path,
            };
            let columns = search.columns.iter().filter(|column| is_source(&column.source));
            let in_whole = search.shows_all.then_some(field.path.as_bytes());
            for name in columns.map(|column| &column.name[..]).chain(in_whole) {
                styles.entry(name).or_insert_with(|| (field, style.clone()));
            }
        }
        styles
    }

    /// Lists the scored words below a node, in their order. A word counts for a document only if
    /// its whole branch of a union matches.
    fn find_causes<'n>(
        &self,
        node: &'n Node,
        ids: &RoaringBitmap,
        causes: &mut Vec<Cause<'n>>,
        held: &mut usize,
    ) -> Result<()> {
        match node {
            Node::Word(word) => {
                *held += size_of::<Cause<'_>>() + ids.serialized_size();
                self.check_bytes(*held)?;
                let term = Term { number: causes.len(), weight: 1 };
                causes.push(Cause { word, term, ids: ids.clone() });
            }
            Node::Not(_) => {}
            Node::Or(_) | Node::Optional(_) => {
                for child in node.children() {
                    self.find_causes(child, &self.matches(child, ids)?, causes, held)?;
                }
            }
            _ => {
                for child in node.children() {
                    self.find_causes(child, ids, causes, held)?;
                }
            }
        }
        Ok(())
    }

    /// Gives rarer words more weight. Only a search that scores has the counts of all stores, so in
    /// any other the words stay equal.
    fn weigh(&self, causes: &mut [Cause<'_>], totals: Option<&Part>) -> Result<()> {
        if !self.search.needs_statistics() {
            return Ok(());
        }
        let own = if totals.is_none() { self.statistics()? } else { Part::default() };
        let totals = totals.unwrap_or(&own);
        for (cause, count) in causes.iter_mut().zip(&totals.counts) {
            let rarity = totals.documents.saturating_add(1) / count.max(&1);
            cause.term.weight = rarity.saturating_add(1).ilog2().into();
        }
        Ok(())
    }

    /// As in Redis, a word is marked in every text field, not only in those where it was searched.
    fn role(&self, found: &[u8], field: &Field, causes: &[&Cause<'_>]) -> Result<Role> {
        let definition = &self.index.definition;
        self.spend(1)?;
        if causes.is_empty() || field.has(Flag::NoIndex) || definition.is_stop_word(found) {
            return Ok(Role::Ignored);
        }
        let stem = (!field.has(Flag::NoStem)).then(|| text::stem(definition.stemmer(), found));
        for Cause { word, term, .. } in causes {
            self.spend(1 + found.len() / 16)?;
            let has_stem = stem.is_some() && word.stem.as_deref() == stem.as_deref();
            if has_stem || word.pattern.matches(found) {
                return Ok(Role::Match(*term));
            }
        }
        Ok(Role::Other)
    }
}
