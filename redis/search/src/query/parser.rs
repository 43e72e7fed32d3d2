//! The operators of a query. [`atoms`](super::atoms) has their operands, and
//! [`precedence`](super::precedence) decides how far those reach.

use std::collections::BTreeMap;
use std::mem::replace;
use std::str::FromStr;
use std::sync::Arc;

use bytes::Bytes;
use frostem::Stemmer;

use super::precedence::Operator;
use super::token::Token;
use super::{Nearest, Node, Query, Scanner, Target};
use crate::definition::{Definition, Field, Flag, Type};
use crate::error::{Result, invalid, shown, unsupported};
use crate::text::is_in_word;
use crate::words::{parse as parse_number, upper};

const MAX_QUERY_BYTES: usize = 1 << 20;

/// The limit on the terms, patterns and vectors of a query, and on the parameters that they are
/// made of. A short query can use one large parameter thousands of times.
const MAX_EXPANDED_BYTES: usize = 8 << 20;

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
    pub(super) fields: Arc<[u16]>,
    /// Whether the query has named them.
    pub(super) names_fields: bool,
    /// The last token that was looked at, after the number of bytes that were left there.
    pub(super) peeked: Option<(usize, Token)>,
    /// How many names of fields have been read.
    named_fields: usize,
    expanded_bytes: usize,
}

/// Parses a query for an index.
pub(crate) fn parse(text: &[u8], definition: &Definition, options: &Options) -> Result<Query> {
    if text.len() > MAX_QUERY_BYTES {
        return invalid(format!("the query is longer than {MAX_QUERY_BYTES} bytes"));
    }
    let mut parser = Parser {
        scanner: Scanner::new(text),
        definition,
        options,
        fields: options.text_fields.as_slice().into(),
        names_fields: false,
        peeked: None,
        named_fields: 0,
        expanded_bytes: 0,
    };
    if parser.next_token() == Token::End && parser.scanner.rest.is_empty() {
        return Ok(Query { filter: Node::Ignored, nearest: None });
    }
    let mut filter = parser.expression(Operator::Group)?;
    let nearest = parser.scanner.eat("=>").then(|| parser.nearest()).transpose()?;
    if nearest.is_some() && filter == Node::Ignored {
        // Stop words narrow KNN no more than they narrow an intersection.
        filter = Node::All;
    }
    if parser.scanner.peek().is_some() {
        return parser.scanner.expected("a word, a field or the end");
    }
    if options.slop.is_some() || options.in_order {
        filter.require_near(options.slop.unwrap_or(usize::MAX), options.in_order)?;
    }
    Ok(Query { filter, nearest })
}

impl<'a> Parser<'a> {
    /// The operand of an operator, as far as it reaches.
    fn expression(&mut self, of: Operator) -> Result<Node> {
        let dialect = self.options.dialect;
        let named_before = self.named_fields;
        let mut node = self.unary(of)?;
        while let Some(join) = of.extended_by(self.next_token(), dialect) {
            let mut children = vec![node];
            while of.extended_by(self.next_token(), dialect) == Some(join) {
                let is_text_union = self.scanner.eat("|")
                    && children.len() > 1
                    && self.named_fields == named_before
                    && self.next_token() != Token::Field;
                let operator = if is_text_union { Operator::TextUnion } else { join };
                children.push(self.expression(operator)?);
            }
            node =
                Node::joined(children, if join == Operator::Union { Node::Or } else { Node::And });
        }
        Ok(node)
    }

    fn unary(&mut self, of: Operator) -> Result<Node> {
        let token = self.next_token();
        if let Token::Bar | Token::End = token {
            return self.scanner.expected("a word, a field or '('");
        }
        self.scanner.enter()?;
        let node = match token {
            Token::Minus => {
                self.scanner.expect("-")?;
                self.expression(Operator::Not)?.wrapped(Node::Not)
            }
            Token::Tilde => {
                self.scanner.expect("~")?;
                self.expression(Operator::Optional)?.wrapped(Node::Optional)
            }
            // Attributes then belong to the whole clause, and end it.
            _ if of == Operator::Field && self.options.dialect > 1 => self.operand()?,
            _ => {
                let operand = self.operand()?;
                self.attributes(operand)?
            }
        };
        self.scanner.leave();
        Ok(node)
    }

    fn operand(&mut self) -> Result<Node> {
        if self.scanner.eat("(") {
            let inner = self.expression(Operator::Group)?;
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
        match self.next_token() {
            Token::Word | Token::Number(_) if self.options.dialect == 1 => self.run_of_words(),
            _ => self.text(),
        }
    }

    /// The words that are one operand in dialect 1. Only the first two may be numbers.
    fn run_of_words(&mut self) -> Result<Node> {
        let mut words = vec![self.text()?];
        if let Token::Number(_) = self.next_token() {
            words.push(self.text()?);
        }
        while self.next_token() == Token::Word {
            words.push(self.text()?);
        }
        Ok(Node::joined(words, Node::And))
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
            // Inside another field's operand, only the fields that both name are left.
            fields.retain(|number| self.fields.contains(number));
            let outer_fields = replace(&mut self.fields, fields.into());
            let outer_names_fields = replace(&mut self.names_fields, true);
            let inner = self.expression(Operator::Field);
            self.fields = outer_fields;
            self.names_fields = outer_names_fields;
            return inner;
        }
        if field.kind == Type::Numeric && !self.scanner.sees(":") {
            return self.comparison(field.number);
        }
        self.scanner.expect(":")?;
        let open = if let Type::Tag { .. } = field.kind { "{" } else { "[" };
        if !self.scanner.eat(open) {
            let (kind, name) = (field.kind.name(), shown(&field.name));
            return self.scanner.expected(&format!("'{open}' after the {kind} field {name}"));
        }
        let node = match field.kind {
            Type::Tag { .. } => return self.tags(field),
            Type::Geo => self.circle(field.number)?,
            Type::Vector(_) => self.ball(field)?,
            Type::Numeric | Type::Text { .. } => self.range(field.number)?,
        };
        self.scanner.expect("]").map(|()| node)
    }

    /// The name of a field. One with NOINDEX has no entries, so it matches nothing, as in Redis.
    fn field(&mut self) -> Result<&'a Field> {
        let name = self.scanner.name()?;
        self.named_fields += 1;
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
                    target.alias = Some(self.alias(&value)?)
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
        // In dialect 1, a closing quote may come first.
        self.next_token();
        let before = self.scanner.rest;
        let mut list = Vec::new();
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
                ("AS" | "YIELD_DISTANCE_AS", _) => nearest.target.alias = Some(self.alias(&value)?),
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
        let vector = space.decode(&self.parameter()?)?;
        self.expand_by(size_of_val(vector.as_slice()))?;
        Ok(Target { field: field.number, vector, alias: None })
    }

    /// The name that a value gives to a distance.
    fn alias(&mut self, value: &[u8]) -> Result<String> {
        let alias = String::from_utf8_lossy(value).into_owned();
        self.expand_by(alias.len())?;
        Ok(alias)
    }

    /// The value of the parameter whose name follows `$`.
    pub(super) fn parameter(&mut self) -> Result<Bytes> {
        let name = self.scanner.name()?;
        self.parameter_named(name.as_bytes())
    }

    pub(super) fn parameter_named(&mut self, name: &[u8]) -> Result<Bytes> {
        let Some(value) = self.options.parameters.get(name) else {
            return invalid(format!("No such parameter {}", shown(name)));
        };
        // Each use reads all of it, even if only a number is kept.
        self.expand_by(value.len())?;
        Ok(value.clone())
    }

    /// Counts bytes against [`MAX_EXPANDED_BYTES`].
    pub(super) fn expand_by(&mut self, bytes: usize) -> Result<()> {
        self.expanded_bytes = self.expanded_bytes.saturating_add(bytes);
        if self.expanded_bytes > MAX_EXPANDED_BYTES {
            return invalid(format!(
                "the query takes more than {MAX_EXPANDED_BYTES} bytes with its parameters put in; \
                 use fewer or shorter words, patterns and vectors"
            ));
        }
        Ok(())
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
