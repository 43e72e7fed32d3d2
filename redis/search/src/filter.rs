//! The option FILTER of FT.CREATE: an expression that says which keys belong in the index.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::aggregate::expression::{Expression, is_true};
use crate::definition::{Definition, Filter, Type};
use crate::error::{Result, invalid};
use crate::json;
use crate::part::Cell;
use crate::source::{Document, KeyType};
use crate::words::parse_double;

/// The limits on the expression. The indexer evaluates it for each write, and again for each of its
/// properties that expires.
const MAX_BYTES: usize = 4 << 10;
const MAX_PROPERTIES: usize = 32;

const KEY: &str = "__key";

/// A property that comes from a document.
struct Property {
    name: Bytes,
    path: String,
    is_numeric: bool,
}

impl Definition {
    /// Parses the expression, and finds its properties.
    pub(crate) fn compile_filter(&self, text: &str) -> Result<Filter> {
        if text.len() > MAX_BYTES {
            return invalid(format!("FILTER is longer than {MAX_BYTES} bytes"));
        }
        let expression = Expression::parse(text.as_bytes())?;
        let names = BTreeSet::from_iter(expression.properties());
        if names.len() > MAX_PROPERTIES {
            return invalid(format!("FILTER may read at most {MAX_PROPERTIES} properties"));
        }
        let properties = Vec::from_iter(names.into_iter().filter_map(|name| self.property(name)));
        let paths = properties.iter().map(|property| property.path.clone()).collect();
        let on = self.on;
        let accepts = move |key: &[u8], document: &Document| {
            let mut row = vec![Cell::of_text(key.to_vec()).named(KEY)];
            row.extend(properties.iter().filter_map(|property| property.cell(on, document)));
            // As in Redis, a document for which the expression fails is not in the index.
            expression.evaluate(&row).is_ok_and(|verdict| is_true(&verdict))
        };
        Ok(Filter { text: text.into(), paths, accepts: Box::new(accepts) })
    }

    /// The field with this name or path, or else any field of a hash.
    fn property(&self, name: &str) -> Option<Property> {
        let field = self.field(name).or_else(|| self.fields.iter().find(|it| it.path == name));
        let path = match field {
            _ if name == KEY => return None,
            Some(field) => &field.path,
            None if self.on == KeyType::Hash => name,
            None => return None,
        };
        Some(Property {
            name: name.to_owned().into(),
            path: path.into(),
            is_numeric: field.is_some_and(|field| field.kind == Type::Numeric),
        })
    }
}

impl Property {
    /// Its value in a document. Of several matches, the first counts.
    fn cell(&self, on: KeyType, document: &Document) -> Option<Cell> {
        let (text, is_number) = match on {
            KeyType::Hash => (document.at(&self.path).next()?.bytes.clone(), self.is_numeric),
            KeyType::Json => json::scalar(document.first_match(&self.path)?)?,
        };
        let number = parse_double(&text).filter(|_| is_number);
        Some(Cell { number, ..Cell::of_text(text) }.named(self.name.clone()))
    }
}
