//! The operators of a query. [`atoms`](super::atoms) has their operands.
//!
//! | dialect | binds tightest | then | loosest |
//! | --- | --- | --- | --- |
//! | 1 | a run of plain words | `-`, `~`, `@field:`; then `\|` | intersection |
//! | 2 and later | `-`, `~`, `@field:` | intersection | `\|` |

use std::collections::BTreeMap;
use std::mem::replace;
use std::str::FromStr;

use bytes::Bytes;
use frostem::Stemmer;

use super::{Nearest, Node, Query, Scanner, Target};
use crate::definition::{Definition, Field, Flag, Type};
use crate::error::{Result, invalid, shown, unsupported};
use crate::text::is_in_word;
use crate::words::{parse as parse_number, upper};

const MAX_QUERY_BYTES: usize = 1 << 20;

/// The most numbers in all vectors of a query. One parameter may be used many times.
const MAX_VECTOR_NUMBERS: usize = 1 << 20;

/// The arguments of a search that decide what its query means.
pub(crate) struct Options {
    pub(crate) dialect: u8,
    pub(crate) parameters: BTreeMap<Bytes, Bytes>,
    /// `None` with VERBATIM.
    pub(crate) stemmer: Option<Stemmer>,
    pub(crate) keeps_stop_words: bool,
    /// The fields in which words are searched, unless the query names fewer.
    pub(crate) text_fields: Vec<u16>,
    pub(crate) slop: Option<usize>,
    pub(crate) in_order: bool,
}

pub(super) struct Parser<'a> {
    pub(super) scanner: Scanner<'a>,
    pub(super) definition: &'a Definition,
    pub(super) options: &'a Options,
    /// The text fields that words refer to here.
    pub(super) fields: Vec<u16>,
    /// Whether the query has named them.
    pub(super) names_fields: bool,
    parameter_bytes: usize,
}

/// Parses a query for an index.
pub(crate) fn parse(text: &[u8], definition: &Definition, options: &Options) -> Result<Query> {
    if text.len() > MAX_QUERY_BYTES {
        return invalid(format!("the query is longer than {MAX_QUERY_BYTES} bytes"));
    }
    let (scanner, fields) = (Scanner::new(text), options.text_fields.clone());
    let mut parser =
        Parser { scanner, definition, options, fields, names_fields: false, parameter_bytes: 0 };
    let mut filter = if parser.is_at_operand() { parser.expression()? } else { Node::Ignored };
    let nearest = parser.scanner.eat("=>").then(|| parser.nearest()).transpose()?;
    if parser.scanner.peek().is_some() {
        return parser.scanner.expected("a word, a field or the end");
    }
    if options.slop.is_some() || options.in_order {
        filter.require_near(options.slop.unwrap_or(usize::MAX), options.in_order)?;
    }
    Ok(Query { filter, nearest })
}

impl<'a> Parser<'a> {
    fn expression(&mut self) -> Result<Node> {
        match self.options.dialect {
            1 => self.intersection(|parser| parser.union(Parser::unary)),
            _ => self.union(|parser| parser.intersection(Parser::unary)),
        }
    }

    fn union(&mut self, operand: fn(&mut Self) -> Result<Node>) -> Result<Node> {
        let mut children = vec![operand(self)?];
        while self.scanner.eat("|") {
            children.push(operand(self)?);
        }
        Ok(Node::joined(children, Node::Or))
    }

    fn intersection(&mut self, operand: fn(&mut Self) -> Result<Node>) -> Result<Node> {
        let mut children = vec![operand(self)?];
        while self.is_at_operand() {
            children.push(operand(self)?);
        }
        Ok(Node::joined(children, Node::And))
    }

    /// Skips punctuation that only separates words, and says whether an operand follows.
    fn is_at_operand(&mut self) -> bool {
        self.scanner.skip_separators(b".,!?&#^+/`");
        let begins = |byte: u8| is_in_word(byte) || b"\\(-~@*\"'%$".contains(&byte);
        self.scanner.peek().is_some_and(begins)
    }

    fn unary(&mut self) -> Result<Node> {
        if !self.is_at_operand() {
            return self.scanner.expected("a word, a field or '('");
        }
        self.scanner.enter()?;
        let node = if self.scanner.eat("-") {
            self.unary()?.wrapped(Node::Not)
        } else if self.scanner.eat("~") {
            self.unary()?.wrapped(Node::Optional)
        } else {
            let operand = self.operand()?;
            self.attributes(operand)?
        };
        self.scanner.leave();
        Ok(node)
    }

    fn operand(&mut self) -> Result<Node> {
        if self.scanner.eat("(") {
            let inner = self.expression()?;
            return self.scanner.expect(")").map(|()| inner);
        } else if self.scanner.eat("ismissing(") {
            self.scanner.expect("@")?;
            let field = self.field()?;
            if !field.has(Flag::IndexMissing) {
                return invalid(format!("ismissing needs INDEXMISSING on {}", shown(&field.name)));
            }
            return self.scanner.expect(")").map(|()| Node::Missing { field: field.number });
        } else if self.scanner.eat("@") {
            return self.clause();
        }
        let mut words = vec![self.text()?];
        while self.options.dialect == 1 && self.is_at_plain_word() {
            words.push(self.text()?);
        }
        Ok(Node::joined(words, Node::And))
    }

    fn is_at_plain_word(&mut self) -> bool {
        self.scanner.skip_separators(b"");
        self.scanner.peek().is_some_and(is_in_word) && !self.scanner.sees("ismissing(")
    }

    /// What follows `@`.
    fn clause(&mut self) -> Result<Node> {
        let field = self.field()?;
        if field.is_text() {
            let mut fields = vec![field.number];
            while self.scanner.eat("|") {
                let other = self.field()?;
                if !other.is_text() {
                    return self.scanner.fail(format!("{} is no TEXT field", shown(&other.name)));
                }
                fields.extend((!fields.contains(&other.number)).then_some(other.number));
            }
            self.scanner.expect(":")?;
            fields.retain(|number| self.options.text_fields.contains(number));
            let outer = (replace(&mut self.fields, fields), replace(&mut self.names_fields, true));
            let inner = self.unary();
            (self.fields, self.names_fields) = outer;
            return inner;
        }
        if field.kind == Type::Numeric && !self.scanner.sees(":") {
            return self.comparison(field.number);
        }
        self.scanner.expect(":")?;
        let (open, close) = if let Type::Tag { .. } = field.kind { ("{", "}") } else { ("[", "]") };
        if !self.scanner.eat(open) {
            let (kind, name) = (field.kind.name(), shown(&field.name));
            return self.scanner.expected(&format!("'{open}' after the {kind} field {name}"));
        }
        let node = match field.kind {
            Type::Tag { .. } => self.tags(field)?,
            Type::Geo => self.circle(field.number)?,
            Type::Vector(_) => self.ball(field)?,
            Type::Numeric | Type::Text { .. } => self.range(field.number)?,
        };
        self.scanner.expect(close).map(|()| node)
    }

    /// The name of a field. One with NOINDEX has no entries, so it matches nothing, as in Redis.
    fn field(&mut self) -> Result<&'a Field> {
        let name = self.scanner.name()?;
        match self.definition.field(&name) {
            Some(field) => Ok(field),
            None => self.scanner.fail(format!("Unknown field {}", shown(name))),
        }
    }

    /// Applies any `=>{$name: value; …}` after a node.
    fn attributes(&mut self, mut node: Node) -> Result<Node> {
        let (mut weight, mut slop, mut in_order) = (None, None, None);
        for (name, value) in self.attribute_list()? {
            match (name.as_str(), &mut node) {
                ("WEIGHT", _) => weight = Some(number::<f64>(&name, &value)?),
                ("SLOP", _) => slop = Some(number(&name, &value)?),
                ("INORDER", _) => in_order = Some(boolean(&name, &value)?),
                ("YIELD_DISTANCE_AS", Node::Ball { target, .. }) => {
                    target.alias = Some(alias(&value))
                }
                // The result is exact.
                ("EPSILON", Node::Ball { .. }) => _ = number::<f64>(&name, &value)?,
                _ => return unsupported(&format!("${name}")),
            }
        }
        if slop.is_some() || in_order.is_some_and(|it| it != self.options.in_order) {
            let slop = slop.or(self.options.slop).unwrap_or(usize::MAX);
            node.require_near(slop, in_order.unwrap_or(self.options.in_order))?;
        }
        match weight {
            Some(weight) if !(0.0..1e12).contains(&weight) => invalid("$weight is out of range"),
            Some(weight) => Ok(node.wrapped(|node| Node::Weighted(weight, node))),
            None => Ok(node),
        }
    }

    fn attribute_list(&mut self) -> Result<Vec<(String, Bytes)>> {
        let (before, mut list) = (self.scanner.rest, Vec::new());
        if !(self.scanner.eat("=>") && self.scanner.eat("{")) {
            self.scanner.rest = before;
            return Ok(list);
        }
        while !self.scanner.eat("}") {
            self.scanner.count()?;
            self.scanner.expect("$")?;
            let name = upper(self.scanner.name()?.as_bytes());
            self.scanner.expect(":")?;
            list.push((name, self.value()?));
            self.scanner.eat(";");
        }
        Ok(list)
    }

    /// What follows the `=>` after the whole filter.
    fn nearest(&mut self) -> Result<Nearest> {
        self.scanner.expect("[")?;
        self.scanner.expect("KNN")?;
        let count: usize = number("KNN", &self.value()?)?;
        if count > crate::limits::MAX_RESULTS {
            return invalid(format!("KNN exceeds the maximum of {}", crate::limits::MAX_RESULTS));
        }
        self.scanner.expect("@")?;
        let field = self.field()?;
        let target =
            Target { alias: Some(format!("__{}_score", field.name)), ..self.target(field)? };
        let mut options = Vec::new();
        while !self.scanner.eat("]") {
            self.scanner.count()?;
            options.push((upper(self.scanner.name()?.as_bytes()), self.value()?));
        }
        let mut nearest = Nearest { target, count, width: None, is_exact: false };
        for (name, value) in options.into_iter().chain(self.attribute_list()?) {
            match (name.as_str(), upper(&value).as_str()) {
                ("AS" | "YIELD_DISTANCE_AS", _) => nearest.target.alias = Some(alias(&value)),
                ("EF_RUNTIME", _) => nearest.width = Some(number(&name, &value)?),
                ("HYBRID_POLICY", "ADHOC_BF") => nearest.is_exact = true,
                // The graph applies the filter while it is searched, in one batch.
                ("HYBRID_POLICY", "BATCHES") => {}
                ("BATCH_SIZE", _) => _ = number::<usize>(&name, &value)?,
                _ => return unsupported(&name),
            }
        }
        Ok(nearest)
    }

    /// The parameter that holds a vector for this field.
    pub(super) fn target(&mut self, field: &Field) -> Result<Target> {
        let Type::Vector(space) = field.kind else {
            return self.scanner.fail(format!("{} is no VECTOR field", shown(&field.name)));
        };
        self.scanner.expect("$")?;
        Ok(Target { field: field.number, vector: space.decode(&self.parameter()?)?, alias: None })
    }

    /// The value of the parameter whose name follows `$`.
    pub(super) fn parameter(&mut self) -> Result<Bytes> {
        let name = self.scanner.name()?;
        let Some(value) = self.options.parameters.get(name.as_bytes()) else {
            return invalid(format!("No such parameter {}", shown(name)));
        };
        self.parameter_bytes = self.parameter_bytes.saturating_add(value.len());
        if self.parameter_bytes > MAX_VECTOR_NUMBERS * size_of::<f32>() {
            return invalid("the query uses more than 4 MiB of parameters");
        }
        Ok(value.clone())
    }

    /// A number or a name, or a parameter in its place.
    pub(super) fn value(&mut self) -> Result<Bytes> {
        if self.scanner.eat("$") {
            return self.parameter();
        }
        match self.scanner.take_while(|byte| is_in_word(byte) || b"+-.".contains(&byte)) {
            [] => self.scanner.expected("a value"),
            value => Ok(Bytes::copy_from_slice(value)),
        }
    }
}

fn number<T: FromStr>(of: &str, value: &[u8]) -> Result<T> {
    parse_number(value)
        .map_or_else(|| invalid(format!("{of}: {} is no valid number", shown(value))), Ok)
}

fn boolean(of: &str, value: &[u8]) -> Result<bool> {
    match upper(value).as_str() {
        "TRUE" | "1" => Ok(true),
        "FALSE" | "0" => Ok(false),
        _ => invalid(format!("{of}: {} is neither true nor false", shown(value))),
    }
}

fn alias(value: &[u8]) -> String {
    String::from_utf8_lossy(value).into_owned()
}

impl Node {
    /// Joins nodes, without the stop words among them.
    pub(super) fn joined(mut children: Vec<Node>, join: fn(Vec<Node>) -> Node) -> Node {
        children.retain(|child| !matches!(child, Node::Ignored));
        if children.len() > 1 { join(children) } else { children.pop().unwrap_or(Node::Ignored) }
    }

    fn wrapped(self, wrap: impl FnOnce(Box<Node>) -> Node) -> Node {
        if matches!(self, Node::Ignored) { self } else { wrap(Box::new(self)) }
    }
}
