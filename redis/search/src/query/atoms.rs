//! The operands of a query: words, tags, ranges, circles and vectors.

use std::ops::Bound::{self, Excluded, Included, Unbounded};

use super::parser::Parser;
use super::{Near, Node, Word, unescape};
use crate::definition::{Field, Flag};
use crate::error::{Result, invalid, shown};
use crate::geo::{Place, UNITS};
use crate::text::{self, Pattern, Piece};
use crate::words::{named, parse_double, upper};

/// The longest word that may be matched fuzzily. The cost grows with its square.
const MAX_FUZZY_BYTES: usize = 256;

/// The longest pattern with wildcards, for the same reason.
const MAX_PATTERN_BYTES: usize = 4096;

impl Parser<'_> {
    /// A word, a pattern, a phrase or `*`.
    pub(super) fn text(&mut self) -> Result<Node> {
        self.scanner.count()?;
        let pattern = match self.scanner.peek() {
            Some(b'"' | b'\'') => return self.phrase(),
            Some(b'%') => self.fuzzy()?,
            _ if self.scanner.sees("w'") => self.wildcard()?,
            _ => self.affixed()?,
        };
        Ok(match pattern.to_lower() {
            Pattern::Wildcard(pieces) if pieces == [Piece::Any] && !self.names_fields => Node::All,
            Pattern::Exact(word) if self.is_ignored(&word) => Node::Ignored,
            Pattern::Exact(word) => {
                let stem = self.options.stemmer.map(|it| text::stem(it, &word).into_owned());
                Node::Word(Word { stem, ..self.word(Pattern::Exact(word)) })
            }
            other => Node::Word(self.word(other)),
        })
    }

    fn word(&self, pattern: Pattern) -> Word {
        Word { fields: self.fields.clone(), pattern, stem: None }
    }

    fn is_ignored(&self, word: &[u8]) -> bool {
        !self.options.keeps_stop_words && self.definition.is_stop_word(word)
    }

    /// A word or a parameter, with stars at its ends or inside.
    fn affixed(&mut self) -> Result<Pattern> {
        let mut pieces = Vec::new();
        loop {
            let (scanner, piece) = (&mut self.scanner, pieces.len());
            match scanner.rest {
                [b'*', rest @ ..] => {
                    scanner.rest = rest;
                    pieces.push(Piece::Any);
                }
                [b'$', rest @ ..] => {
                    scanner.rest = rest;
                    pieces.push(Piece::Literal(self.parameter()?.into()));
                }
                _ => match scanner.word() {
                    word if word.is_empty() && piece == 0 => return scanner.expected("a word"),
                    word if word.is_empty() => return pattern(pieces),
                    word => pieces.push(Piece::Literal(word)),
                },
            }
            self.scanner.count()?;
        }
    }

    fn phrase(&mut self) -> Result<Node> {
        let quoted = self.scanner.quoted()?;
        if quoted.is_empty() {
            let fields = self.fields.iter().filter_map(|it| self.definition.numbered(*it).ok());
            check_empty(fields)?;
            return Ok(Node::Word(self.word(Pattern::Exact(Vec::new()))));
        }
        let mut words = Vec::new();
        for word in text::words(quoted) {
            self.scanner.count()?;
            words.extend((!self.is_ignored(&word)).then(|| self.word(Pattern::Exact(word))));
        }
        let mut nodes = Vec::from_iter(words.iter().cloned().map(Node::Word));
        if words.len() > 1 {
            let words = words.into_iter().map(|word| vec![word]).collect();
            nodes.push(Node::Near(Near { words, slop: 0, in_order: true }));
        }
        Ok(Node::joined(nodes, Node::And))
    }

    fn fuzzy(&mut self) -> Result<Pattern> {
        let distance = self.scanner.take_while(|byte| byte == b'%').len();
        let word =
            if self.scanner.eat("$") { self.parameter()?.into() } else { self.scanner.word() };
        if word.is_empty() || word.len() > MAX_FUZZY_BYTES || distance > 3 {
            return self.scanner.fail("a fuzzy word has one to three % and up to 256 bytes");
        }
        self.scanner.expect(&"%".repeat(distance))?;
        Ok(Pattern::Fuzzy(word, distance))
    }

    /// `w'…'`, in which `?` is a wildcard too.
    fn wildcard(&mut self) -> Result<Pattern> {
        self.scanner.expect("w")?;
        let quoted = self.scanner.quoted()?;
        let named = quoted.strip_prefix(b"$").and_then(|name| self.options.parameters.get(name));
        pattern(pieces(named.map_or(quoted, |value| value), b"*?")?)
    }

    /// What is between the braces of a tag field.
    pub(super) fn tags(&mut self, field: &Field) -> Result<Node> {
        let mut patterns = Vec::new();
        while patterns.is_empty() || self.scanner.eat("|") {
            self.scanner.count()?;
            // Stored tags are trimmed too.
            let tag = match self.tag()? {
                Pattern::Exact(tag) => Pattern::Exact(tag.trim_ascii().to_vec()),
                pattern => pattern,
            };
            if tag == Pattern::Exact(Vec::new()) {
                check_empty([field].into_iter())?;
            }
            patterns.push(if field.has(Flag::CaseSensitive) { tag } else { tag.to_lower() });
        }
        Ok(Node::Tags { field: field.number, patterns })
    }

    fn tag(&mut self) -> Result<Pattern> {
        match self.scanner.peek() {
            Some(b'"' | b'\'') => return Ok(Pattern::Exact(unescape(self.scanner.quoted()?))),
            _ if self.scanner.sees("w'") => return self.wildcard(),
            _ if self.scanner.sees("$") || self.scanner.sees("*$") => return self.affixed(),
            _ => {}
        }
        // Punctuation needs no escape here, unless it would end the tag.
        let (text, mut is_escaped) = (self.scanner.rest, false);
        let length = text.iter().position(|byte| {
            let is_end = b"|{}".contains(byte) && !is_escaped;
            is_escaped = *byte == b'\\' && !is_escaped;
            is_end
        });
        let Some(text) = length.and_then(|it| self.scanner.rest.split_off(..it)) else {
            return self.scanner.fail("a '{' is not closed");
        };
        let mut pieces = pieces(text, b"*")?;
        if let Some(Piece::Literal(last)) = pieces.last_mut() {
            last.truncate(last.trim_ascii_end().len());
        }
        if pieces.is_empty() { self.scanner.expected("a tag") } else { pattern(pieces) }
    }

    /// What is between the brackets of a numeric field.
    pub(super) fn range(&mut self, field: u16) -> Result<Node> {
        let low = self.bound()?;
        self.scanner.eat(",");
        let high = if self.scanner.sees("]") { low } else { self.bound()? };
        Ok(Node::Range { field, low, high })
    }

    fn bound(&mut self) -> Result<Bound<f64>> {
        let bound = if self.scanner.eat("(") { Excluded } else { Included };
        self.double().map(bound)
    }

    fn double(&mut self) -> Result<f64> {
        let is_negated = self.scanner.sees("-$") && self.scanner.eat("-");
        let value = self.value()?;
        let Some(number) = parse_double(&value) else {
            return self.scanner.fail(format!("{} is no number", shown(value)));
        };
        Ok(if is_negated { -number } else { number })
    }

    /// `@field >= 5` and its relatives, after the field.
    pub(super) fn comparison(&mut self, field: u16) -> Result<Node> {
        let found = ["==", "!=", ">=", "<=", ">", "<"].into_iter().find(|it| self.scanner.eat(it));
        let Some(operator) = found else { return self.scanner.expected("':' or a comparison") };
        let number = self.double()?;
        let (low, high) = match operator {
            ">=" => (Included(number), Unbounded),
            "<=" => (Unbounded, Included(number)),
            ">" => (Excluded(number), Unbounded),
            "<" => (Unbounded, Excluded(number)),
            _ => (Included(number), Included(number)),
        };
        let range = Node::Range { field, low, high };
        Ok(if operator == "!=" { Node::Not(Box::new(range)) } else { range })
    }

    /// What is between the brackets of a geo field.
    pub(super) fn circle(&mut self, field: u16) -> Result<Node> {
        let (centre, radius) = (Place::new(self.double()?, self.double()?), self.double()?);
        match (centre, named(&UNITS, &upper(&self.value()?))) {
            (Some(centre), Some(unit)) if radius >= 0.0 => {
                Ok(Node::Circle { field, centre, metres: radius * unit })
            }
            _ => {
                self.scanner.fail("expected a longitude, a latitude, a radius and m, km, mi or ft")
            }
        }
    }

    /// What is between the brackets of a vector field.
    pub(super) fn ball(&mut self, field: &Field) -> Result<Node> {
        self.scanner.expect("VECTOR_RANGE")?;
        let radius = self.double()?;
        Ok(Node::Ball { target: self.target(field)?, radius })
    }
}

/// Fails unless one of these fields can have an empty value.
fn check_empty<'f>(mut fields: impl Iterator<Item = &'f Field>) -> Result<()> {
    match fields.any(|field| field.has(Flag::IndexEmpty)) {
        true => Ok(()),
        false => invalid("only a field with INDEXEMPTY can be searched for an empty string"),
    }
}

/// Cuts a text at these wildcards, unless they are escaped.
fn pieces(text: &[u8], wildcards: &[u8]) -> Result<Vec<Piece>> {
    let (mut pieces, mut bytes) = (Vec::new(), text.iter().copied());
    while let Some(byte) = bytes.next() {
        if wildcards.contains(&byte) {
            pieces.push(if byte == b'*' { Piece::Any } else { Piece::One });
        } else {
            let byte = if byte == b'\\' { bytes.next().unwrap_or(byte) } else { byte };
            match pieces.last_mut() {
                Some(Piece::Literal(text)) => text.push(byte),
                _ => pieces.push(Piece::Literal(vec![byte])),
            }
        }
        if pieces.len() > MAX_PATTERN_BYTES {
            return too_long();
        }
    }
    Ok(pieces)
}

fn pattern(mut pieces: Vec<Piece>) -> Result<Pattern> {
    pieces.retain(|piece| !matches!(piece, Piece::Literal(text) if text.is_empty()));
    let length = |piece: &Piece| if let Piece::Literal(text) = piece { text.len() } else { 1 };
    match &mut pieces[..] {
        [] => Ok(Pattern::Exact(Vec::new())),
        [Piece::Literal(text)] => Ok(Pattern::Exact(std::mem::take(text))),
        all if all.iter().map(length).sum::<usize>() > MAX_PATTERN_BYTES => too_long(),
        _ => Ok(Pattern::Wildcard(pieces)),
    }
}

fn too_long<T>() -> Result<T> {
    invalid(format!("a pattern with wildcards may have at most {MAX_PATTERN_BYTES} bytes"))
}
