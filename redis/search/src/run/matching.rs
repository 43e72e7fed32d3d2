//! From the tree of a query to a bitmap of documents.
//!
//! Each node looks only among the documents that its siblings have left, and an intersection
//! starts with its cheapest nodes. So a rare tag keeps a wide range or a phrase from reading much.

use std::ops::Bound;

use bytes::Bytes;
use neokv_encoding::double::{decode_key, encode_key};
use neokv_encoding::key::prefix_end;
use neokv_encoding::search::{Entries, Kind, POSTINGS_PER_BLOCK, Summary, decode_id};
use roaring::RoaringBitmap;

use super::{Run, bytes_of_two_subsets};
use crate::definition::{Field, Flag};
use crate::error::{Result, corrupt};
use crate::geo::Place;
use crate::index::postings;
use crate::keys::{blocks_of, each_numbered, entry, parts, term_entry};
use crate::query::{Near, Node, Word};
use crate::source::Document;
use crate::text::{self, Pattern};

/// A scan passes this many rows in the time that the entries of one document take to read.
const ROWS_PER_DOCUMENT: u64 = 16;

/// Receives a document, and how often it has a term.
type Found<'a> = &'a mut dyn FnMut(u32, u8);

impl Run<'_> {
    /// Those of the documents `within` that a node matches.
    pub(super) fn matches(&self, node: &Node, within: &RoaringBitmap) -> Result<RoaringBitmap> {
        let mut found = RoaringBitmap::new();
        let add = &mut |id, _| _ = found.insert(id);
        self.spend(8)?;
        // Each level of the query keeps its result so far, and that of its current child.
        let _bitmaps = self.scope.memory.hold(bytes_of_two_subsets(within))?;
        match node {
            _ if within.is_empty() => {}
            Node::Ignored => {}
            Node::All | Node::Optional(_) => return Ok(within.clone()),
            Node::Weighted(_, child) => return self.matches(child, within),
            Node::Not(child) => return Ok(within - self.matches(child, within)?),
            Node::And(children) => return self.intersect(children, within),
            Node::Or(children) => {
                for child in children {
                    found |= self.matches(child, within)?;
                }
            }
            Node::Word(word) => self.each_occurrence(word, within, &mut |_, id, n| add(id, n))?,
            Node::Keys(keys) => return Ok(self.with_keys(keys)? & within),
            Node::Near(near) => return self.near(near, within),
            Node::Tags { field, patterns } => {
                let within = self.unexpired(*field, within);
                for pattern in patterns {
                    self.each_posting((Kind::Term, *field), pattern, &within, add)?;
                }
            }
            Node::Missing { field } => {
                self.each_posting(
                    (Kind::Missing, *field),
                    &Pattern::Exact(Vec::new()),
                    within,
                    add,
                )?;
                found.extend(within - &*self.unexpired(*field, within));
            }
            Node::Range { field, low, high } => {
                return self.points((Kind::Number, *field), (*low, *high), within, &|_| true);
            }
            Node::Circle { field, centre, metres } => {
                return self.circle(*field, (*centre, *metres), within);
            }
            Node::Ball { target, radius } => return self.within_radius(target, *radius, within),
        }
        Ok(found)
    }

    fn intersect(&self, children: &[Node], within: &RoaringBitmap) -> Result<RoaringBitmap> {
        let mut children = Vec::from_iter(children);
        children.sort_by_cached_key(|child| cost(child));
        let mut left = None;
        for child in children {
            left = Some(self.matches(child, left.as_ref().unwrap_or(within))?);
        }
        Ok(left.unwrap_or_default())
    }

    /// The documents that have these keys, in any slot.
    fn with_keys(&self, keys: &[Bytes]) -> Result<RoaringBitmap> {
        let mut found = RoaringBitmap::new();
        for key in keys {
            self.spend(16)?;
            if let Some(row) = self.rows.get(&self.index.keys.of(Kind::Key, key))? {
                found.insert(decode_id(&row)?);
            }
        }
        Ok(found)
    }

    /// Visits each field, document and frequency of the terms that count as a word.
    pub(super) fn each_occurrence(
        &self,
        word: &Word,
        within: &RoaringBitmap,
        visit: &mut dyn FnMut(&Field, u32, u8),
    ) -> Result<()> {
        for number in word.fields.iter() {
            let field = self.index.definition.numbered(*number)?;
            let (within, found) =
                (self.unexpired(*number, within), &mut |id, n| visit(field, id, n));
            let Some(stem) = stem_in(word, field) else {
                self.each_posting((Kind::Term, *number), &word.pattern, &within, found)?;
                continue;
            };
            let pattern = Pattern::Exact(stem.to_vec());
            self.each_posting((Kind::Stem, *number), &pattern, &within, found)?;
            self.each_posting((Kind::Term, *number), &pattern, &within, found)?;
            // In the index's language, the word may have another stem than in the query's.
            let (itself, stemmer) = (word.pattern.prefix(), self.index.definition.stemmer());
            if itself != stem && *text::stem(stemmer, itself) != *stem {
                self.each_posting((Kind::Term, *number), &word.pattern, &within, found)?;
            }
        }
        Ok(())
    }

    /// Visits the postings of all terms of a field that match a pattern.
    fn each_posting(
        &self,
        (kind, field): (Kind, u16),
        pattern: &Pattern,
        within: &RoaringBitmap,
        found: Found<'_>,
    ) -> Result<()> {
        let keys = &self.index.keys;
        let mut visit = |number: u32, block: &[u8]| {
            postings(number, block)
                .filter(|it| within.contains(it.0))
                .for_each(|it| found(it.0, it.1));
            self.spend(1 + block.len() / 64)
        };
        if let Pattern::Exact(term) = pattern {
            let prefix = keys.of_entry(&term_entry(kind, field, term), &[]);
            self.spend(8)?;
            return each_numbered(
                self.rows,
                &prefix,
                &blocks_of(within, POSTINGS_PER_BLOCK),
                &mut visit,
            );
        }
        let prefix = keys.of_entry(&entry(kind, field, pattern.prefix()), &[]);
        self.rows.scan_prefix(&prefix, &mut |key, block| {
            let (entry, number) = keys.split(key)?;
            let (_, term) = parts(entry)?.2.split_last().ok_or(corrupt("a term has no end"))?;
            self.spend(1 + term.len() / 16)?;
            if pattern.matches(term) {
                visit(number, block)?;
            }
            Ok(true)
        })
    }

    fn circle(
        &self,
        field: u16,
        (centre, metres): (Place, f64),
        within: &RoaringBitmap,
    ) -> Result<RoaringBitmap> {
        let is_inside = |body: &[u8]| {
            body.as_chunks().0.first_chunk().is_some_and(|numbers: &[_; 2]| {
                let [latitude, longitude] = numbers.map(decode_key);
                centre.distance(Place { longitude, latitude }) <= metres
            })
        };
        let (south, north) = centre.band(metres);
        let band = (Bound::Included(south), Bound::Included(north));
        self.points((Kind::Place, field), band, within, &is_inside)
    }

    /// The documents with an entry that starts with a number in a range, and whose body is wanted.
    fn points(
        &self,
        (kind, field): (Kind, u16),
        (low, high): (Bound<f64>, Bound<f64>),
        within: &RoaringBitmap,
        is_wanted: &dyn Fn(&[u8]) -> bool,
    ) -> Result<RoaringBitmap> {
        let (keys, within) = (&self.index.keys, self.unexpired(field, within));
        let at = |number| entry(kind, field, &encode_key(number));
        let start = match low {
            Bound::Included(number) => at(number),
            Bound::Excluded(number) => prefix_end(&at(number)),
            Bound::Unbounded => entry(kind, field, &[]),
        };
        let end = match high {
            Bound::Included(number) => prefix_end(&at(number)),
            Bound::Excluded(number) => at(number),
            Bound::Unbounded => prefix_end(&entry(kind, field, &[])),
        };
        let (mut found, mut rows_left) = (RoaringBitmap::new(), within.len() * ROWS_PER_DOCUMENT);
        if start >= end || within.is_empty() {
            return Ok(found);
        }
        self.rows.scan(&keys.of_entry(&start, &[]), &keys.of_entry(&end, &[]), &mut |key, _| {
            let (entry, id) = keys.split(key)?;
            if within.contains(id) && is_wanted(parts(entry)?.2) {
                found.insert(id);
            }
            rows_left -= 1;
            self.spend(1).map(|()| rows_left > 0)
        })?;
        if rows_left > 0 {
            return Ok(found);
        }
        // The range is wide and the documents are few, so their own entries are cheaper.
        self.each_summary(&(&*within - &found), &mut |id, summary| {
            let stored = self.rows.get(&keys.of(Kind::Key, summary.key))?;
            let stored = stored.ok_or(corrupt("a document has no entries"))?;
            for (entry, _) in Entries::decode(&stored)?.entries {
                if (&start[..]..&end[..]).contains(&entry) && is_wanted(parts(entry)?.2) {
                    found.insert(id);
                }
            }
            self.spend(16)
        })?;
        Ok(found)
    }

    /// Postings have no positions, so the documents themselves are read.
    fn near(&self, near: &Near, within: &RoaringBitmap) -> Result<RoaringBitmap> {
        let has_all = |field: &&Field| {
            let is_in_field = |word: &Word| word.fields.contains(&field.number);
            near.words.iter().all(|choices| choices.iter().any(is_in_field))
        };
        let fields = Vec::from_iter(self.index.definition.fields.iter().filter(has_all));
        let paths = Vec::from_iter(fields.iter().map(|field| field.path.as_str()));
        let mut found = RoaringBitmap::new();
        self.each_summary(within, &mut |id, summary| {
            let document = self.document(summary.key, Some(&paths))?;
            for field in &fields {
                if self.is_near(near, field, &document)? {
                    found.insert(id);
                }
            }
            Ok(())
        })?;
        Ok(found)
    }

    fn is_near(&self, near: &Near, field: &Field, document: &Document) -> Result<bool> {
        let definition = &self.index.definition;
        for value in definition.scalars(field, document) {
            let value = value?;
            let mut positions = vec![Vec::new(); near.words.len()];
            for (position, found) in definition.words(&value).enumerate() {
                let has_stem = |stem: &[u8]| *text::stem(definition.stemmer(), &found) == *stem;
                let is_found = |word: &Word| {
                    word.fields.contains(&field.number)
                        && (word.pattern.matches(&found)
                            || stem_in(word, field).is_some_and(has_stem))
                };
                for (choices, positions) in near.words.iter().zip(&mut positions) {
                    self.spend(choices.len())?;
                    if choices.iter().any(is_found) {
                        positions.push(position);
                    }
                }
                self.check_bytes(
                    positions.iter().map(Vec::len).sum::<usize>() * size_of::<usize>(),
                )?;
            }
            for gap in text::gaps(&positions, near.in_order) {
                self.spend(near.words.len())?;
                if gap <= near.slop && gap != usize::MAX {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    pub(super) fn each_summary(
        &self,
        ids: &RoaringBitmap,
        visit: &mut dyn FnMut(u32, Summary<'_>) -> Result<()>,
    ) -> Result<()> {
        let mut count = 0;
        each_numbered(
            self.rows,
            &self.index.keys.of(Kind::Summary, &[]),
            ids,
            &mut |id, bytes| {
                count += 1;
                self.spend(2)?;
                visit(id, Summary::decode(bytes)?)
            },
        )?;
        if count == ids.len() { Ok(()) } else { Err(corrupt("a document has no summary")) }
    }
}

/// The stem by which a word is searched in a field, if it is.
fn stem_in<'w>(word: &'w Word, field: &Field) -> Option<&'w [u8]> {
    word.stem.as_deref().filter(|_| !field.has(Flag::NoStem))
}

/// Orders the nodes of an intersection.
fn cost(node: &Node) -> u8 {
    let is_exact = |pattern: &Pattern| matches!(pattern, Pattern::Exact(_));
    let own = match node {
        Node::Word(word) if !is_exact(&word.pattern) => 2,
        Node::Tags { patterns, .. } if !patterns.iter().all(is_exact) => 2,
        Node::Range { .. } | Node::Circle { .. } | Node::Not(_) => 1,
        Node::Ball { .. } => 3,
        Node::Near(_) => 4,
        _ => 0,
    };
    node.children().iter().map(cost).fold(own, u8::max)
}
