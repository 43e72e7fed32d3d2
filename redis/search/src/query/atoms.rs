//! The operands of a query: words, tags, ranges, circles and vectors.

use std::ops::Bound::{self, Excluded, Included, Unbounded};

use super::parser::Parser;
use super::scanner::{find_unescaped, unescape_punctuation};
use super::token::Token;
use super::{CIRCLE, Near, Node, Word};
use crate::definition::{Field, Flag};
use crate::error::{Result, invalid, shown};
use crate::geo::Place;
use crate::text::{self, Pattern, Piece};
use crate::words::parse_double;

/// The longest word that may be matched fuzzily. The cost grows with its square.
const MAX_FUZZY_BYTES: usize = 256;

/// The longest pattern with wildcards, for the same reason.
const MAX_PATTERN_BYTES: usize = 4096;

impl Parser<'_> {
    /// A word, a number, a pattern, a phrase or `*`.
    pub(super) fn text(&mut self) -> Result<Node> {
        self.scanner.count()?;
        let pattern = match self.next_token() {
            Token::Phrase => return self.phrase(),
            Token::Number(length) => return self.number(length),
            Token::StopWord => {
                self.scanner.word();
                return Ok(Node::Ignored);
            }
            Token::Fuzzy => self.fuzzy()?,
            Token::Wildcard => self.wildcard()?,
            _ => self.affixed()?,
        };
        let word = match pattern.to_lower() {
            Pattern::Wildcard(pieces) if pieces == [Piece::Any] && !self.names_fields => {
                return Ok(Node::All);
            }
            Pattern::Exact(word) => {
                let stem = self.options.stemmer.map(|it| text::stem(it, &word).into_owned());
                self.expand_by(stem.as_ref().map_or(0, Vec::len))?;
                Word { stem, ..self.word(Pattern::Exact(word))? }
            }
            other => self.word(other)?,
        };
        Ok(Node::Word(word))
    }

    fn word(&mut self, pattern: Pattern) -> Result<Word> {
        self.expand_by(pattern.bytes())?;
        Ok(Word { fields: self.fields.clone(), pattern, stem: None })
    }

    pub(super) fn is_ignored(&self, word: &[u8]) -> bool {
        !self.options.keeps_stop_words && self.definition.is_stop_word(word)
    }

    /// A number is one term, so the sign of `-19` is no operator. A document has `3.14` as two
    /// words unless it escapes the point, and both forms are found.
    fn number(&mut self, length: usize) -> Result<Node> {
        let number = self.scanner.take(length);
        let whole = Pattern::Exact(number.to_vec());
        if number.starts_with(b"-") {
            return self.word(whole).map(Node::Word);
        }
        let mut parts = Vec::new();
        for part in text::words(number) {
            if self.is_ignored(&part) {
                continue;
            }
            let is_whole = part == number;
            let mut forms = vec![Node::Word(self.word(Pattern::Exact(part))?)];
            if !is_whole {
                self.scanner.count()?;
                forms.push(Node::Word(self.word(whole.clone())?));
            }
            parts.push(Node::joined(forms, Node::Or));
        }
        Ok(Node::joined(parts, Node::And))
    }

    /// A word, a string or a parameter, with or without a star at each end. What follows the
    /// second star is another word.
    fn affixed(&mut self) -> Result<Pattern> {
        let mut pieces = Vec::from_iter(self.star());
        let literal = if self.is_at_string() {
            unescape_punctuation(self.scanner.quoted()?)
        } else if self.scanner.rest.starts_with(b"$") {
            self.word_or_parameter()?
        } else {
            self.scanner.word()
        };
        pieces.push(Piece::Literal(literal));
        pieces.extend(self.star());
        pattern(pieces)
    }

    /// Takes a star if it is next, without a blank before it.
    fn star(&mut self) -> Option<Piece> {
        self.scanner.rest = self.scanner.rest.strip_prefix(b"*")?;
        Some(Piece::Any)
    }

    /// Clients escape the value of a parameter as if it were written in the query.
    fn word_or_parameter(&mut self) -> Result<Vec<u8>> {
        if self.scanner.eat("$") {
            return Ok(unescape_punctuation(&self.parameter()?));
        }
        Ok(self.scanner.word())
    }

    fn phrase(&mut self) -> Result<Node> {
        let quoted = self.scanner.quoted()?;
        if quoted.is_empty() {
            let fields = self.fields.iter().filter_map(|it| self.definition.numbered(*it).ok());
            check_empty(fields)?;
            return self.word(Pattern::Exact(Vec::new())).map(Node::Word);
        }
        let mut words = Vec::new();
        for word in text::words(quoted) {
            self.scanner.count()?;
            if !self.is_ignored(&word) {
                words.push(self.word(Pattern::Exact(word))?);
            }
        }
        if words.is_empty() {
            // It matches nothing. If it were ignored, a filter on an exact value would vanish.
            return Ok(Node::Or(Vec::new()));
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
        let word = self.word_or_parameter()?;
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
        let pieces = match quoted.strip_prefix(b"$") {
            Some(name) => pieces(&self.parameter_named(name)?, b"*?")?,
            None => pieces(quoted, b"*?")?,
        };
        pattern(pieces)
    }

    /// What follows the opening brace of a tag field.
    pub(super) fn tags(&mut self, field: &Field) -> Result<Node> {
        let mut patterns = Vec::new();
        while patterns.is_empty() || self.scanner.eat("|") {
            let tag = self.tag()?;
            patterns.push(self.as_stored(tag, field)?);
        }
        self.scanner.expect("}")?;
        while let Some(tag) = self.tag_after_brace()? {
            patterns.push(self.as_stored(tag, field)?);
        }
        Ok(Node::Tags { field: field.number, patterns })
    }

    /// Trims a tag and folds its case, as its field does with those of documents.
    fn as_stored(&mut self, tag: Pattern, field: &Field) -> Result<Pattern> {
        self.scanner.count()?;
        let tag = match tag {
            Pattern::Exact(tag) => Pattern::Exact(tag.trim_ascii().to_vec()),
            pattern => pattern,
        };
        if tag == Pattern::Exact(Vec::new()) {
            check_empty([field].into_iter())?;
        }
        let tag = if field.has(Flag::CaseSensitive) { tag } else { tag.to_lower() };
        self.expand_by(tag.bytes())?;
        Ok(tag)
    }

    /// In dialect 1, a list of tags goes on after its brace: `@g:{a}|b c` is `@g:{a|b c}`.
    fn tag_after_brace(&mut self) -> Result<Option<Pattern>> {
        if self.options.dialect > 1 || self.next_token() != Token::Bar {
            return Ok(None);
        }
        let before = self.scanner.rest;
        self.scanner.expect("|")?;
        if self.next_token() == Token::Affixed {
            return self.affixed().map(Some);
        }
        let mut words = Vec::new();
        loop {
            match self.next_token() {
                Token::Word => words.push(self.scanner.word()),
                Token::StopWord if words.is_empty() => {
                    return Ok(Some(Pattern::Exact(self.scanner.word())));
                }
                Token::Number(length) => words.push(self.scanner.take(length).to_vec()),
                _ => break,
            }
            self.scanner.count()?;
        }
        if words.is_empty() {
            self.scanner.rest = before;
            return Ok(None);
        }
        Ok(Some(Pattern::Exact(words.join(&b' '))))
    }

    fn tag(&mut self) -> Result<Pattern> {
        if self.scanner.sees("w'") {
            return self.wildcard();
        } else if self.scanner.sees("'") && !self.is_at_string() {
            // Dialect 1 drops the quotes too.
            return Ok(Pattern::Exact(unescape_punctuation(self.scanner.quoted()?)));
        }
        let rest = self.scanner.rest;
        if let [b'$' | b'"' | b'\'', ..] = rest.strip_prefix(b"*").unwrap_or(rest) {
            return self.affixed();
        }
        // Punctuation needs no escape here, unless it would end the tag.
        let length = find_unescaped(rest, b"|{}");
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
        let centre = Place::new(self.double()?, self.double()?);
        let radius = self.double()?;
        let unit = self.value()?;
        let circle = centre.and_then(|centre| Node::circle(field, centre, radius, &unit));
        circle.map_or_else(|| self.scanner.fail(format!("expected {CIRCLE}")), Ok)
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
        // Clients look for the first words.
        false => invalid("Use `INDEXEMPTY` in field creation to search for an empty string"),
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
