//! Reading what a search returns of its hits.

use bytes::Bytes;

use super::Run;
use crate::definition::Type;
use crate::error::Result;
use crate::json;
use crate::part::{Cell, Hit, List};
use crate::query::Target;
use crate::search::Column;
use crate::source::{Document, KeyType};
use crate::words::parse_double;

/// The path of a whole JSON document, and the name under which it is returned.
const ROOT: &str = "$";

/// Where the value of a column comes from.
#[derive(Clone, Copy)]
enum Origin<'a> {
    Key,
    /// The distance that KNN has computed.
    Neighbour,
    Distance(&'a Target),
    /// A path, and whether its field is numeric.
    Path(&'a str, bool),
    /// Of a JSON document, a name that is neither a field nor a path.
    Nothing,
}

impl Run<'_> {
    /// Fills in the cells of the hits, except the first `skipped`.
    pub(super) fn add_content(&self, hits: &mut [Hit], skipped: usize) -> Result<()> {
        let (search, is_json) = (self.search, self.index.definition.on == KeyType::Json);
        let columns = Vec::from_iter(search.columns.iter().map(|it| (it, self.origin(it))));
        let mut paths = Vec::from_iter((search.shows_all && is_json).then_some(ROOT));
        for (_, origin) in &columns {
            match origin {
                Origin::Path(path, _) => paths.push(path),
                Origin::Distance(target) => paths.push(&self.vector_field(target)?.0.path),
                Origin::Key | Origin::Neighbour | Origin::Nothing => {}
            }
        }
        paths.sort_unstable();
        paths.dedup();
        let paths = (!search.shows_all || is_json).then_some(&paths[..]);
        let mut bytes = 0;
        for hit in hits.iter_mut().skip(skipped) {
            let document = match paths {
                Some([]) => Document::default(),
                paths => self.document(&hit.key, paths)?,
            };
            let mut held = bytes;
            for (column, origin) in &columns {
                let mut cell = self.cell(*origin, hit, &document)?;
                if let Origin::Path(path, _) = origin
                    && is_json
                    && search.inputs.contains(&column.name)
                {
                    cell = self.with_all_values(cell, path, &document, held)?;
                }
                // Many columns may each hold a copy of one large value.
                held += cell.as_ref().map_or(0, Cell::bytes);
                self.check_bytes(held)?;
                self.spend(1)?;
                hit.cells.extend(cell.map(|cell| cell.named(column.name.clone())));
            }
            if search.shows_all {
                self.add_whole(&mut hit.cells, document);
            }
            bytes += hit.bytes();
            self.check_bytes(bytes)?;
        }
        Ok(())
    }

    fn origin<'s>(&'s self, column: &'s Column) -> Origin<'s> {
        let (source, definition) = (column.source.as_str(), &self.index.definition);
        let nearest = self.search.query.nearest.as_ref();
        match definition.field(source) {
            _ if source == "__key" => Origin::Key,
            _ if nearest.is_some_and(|it| it.target.alias.as_deref() == Some(source)) => {
                Origin::Neighbour
            }
            _ if let Some((_, target)) = self.distances.iter().find(|it| it.0 == source) => {
                Origin::Distance(target)
            }
            Some(field) => Origin::Path(&field.path, field.kind == Type::Numeric),
            None if definition.on == KeyType::Json && !source.starts_with(ROOT) => Origin::Nothing,
            None => Origin::Path(source, false),
        }
    }

    fn cell(&self, origin: Origin<'_>, hit: &Hit, document: &Document) -> Result<Option<Cell>> {
        Ok(match origin {
            Origin::Key => Some(Cell::of_text(hit.key.clone())),
            Origin::Neighbour => Some(Cell::of_number(hit.distance)),
            Origin::Distance(target) => self.distance_in(target, document)?.map(Cell::of_number),
            Origin::Path(path, is_numeric) => {
                self.value(path, document).map(|(text, is_number)| {
                    let number = parse_double(&text).filter(|_| is_numeric || is_number);
                    Cell { number, ..Cell::of_text(text) }
                })
            }
            Origin::Nothing => None,
        })
    }

    /// The value at a path as a client gets it, and whether it may be a JSON number.
    fn value(&self, path: &str, document: &Document) -> Option<(Bytes, bool)> {
        let first = document.at(path).next()?.bytes.clone();
        if self.index.definition.on == KeyType::Hash {
            return Some((first, false));
        } else if self.search.dialect >= 3 {
            return Some((document.all_matches(path), false));
        }
        json::scalar(document.first_match(path)?)
    }

    /// Gives the cell of a JSON path its values, unless it is the only one. Arrays are flattened.
    fn with_all_values(
        &self,
        cell: Option<Cell>,
        path: &str,
        document: &Document,
        mut held: usize,
    ) -> Result<Option<Cell>> {
        let mut items = Vec::new();
        for value in document.matches(path).flat_map(json::flatten) {
            self.spend(1)?;
            if let Some((text, is_number)) = json::scalar(Bytes::copy_from_slice(value)) {
                let number = parse_double(&text).filter(|_| is_number);
                let item = Cell { number, ..Cell::of_text(text) };
                held += item.bytes();
                self.check_bytes(held)?;
                items.push(item);
            }
        }
        if cell.as_slice() == items {
            return Ok(cell);
        }
        Ok(Some(Cell { list: Some(List { items }), ..cell.unwrap_or_default() }))
    }

    fn add_whole(&self, cells: &mut Vec<Cell>, document: Document) {
        if self.index.definition.on == KeyType::Json {
            cells.extend(self.value(ROOT, &document).map(|it| Cell::of_text(it.0).named(ROOT)));
            return;
        }
        let named = cells.len();
        // As in Redis, a document's score is not part of its content.
        let score_field = self.index.definition.score_field.as_deref();
        for value in document.values {
            if score_field.is_some_and(|path| value.path == path) {
                continue;
            }
            if !cells.iter().take(named).any(|cell| cell.name == value.path) {
                cells.push(Cell::of_text(value.bytes).named(value.path));
            }
        }
    }
}
