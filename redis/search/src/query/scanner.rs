//! Reading the text of a query or an expression.

use crate::error::{Error, Result, shown};
use crate::text::{take_word, wide_separator};

/// The most parentheses and operators inside each other.
const MAX_DEPTH: usize = 64;

/// The most terms, clauses and operands of one text.
const MAX_PARTS: usize = 16_384;

/// A position in a text.
pub(crate) struct Scanner<'a> {
    pub(crate) rest: &'a [u8],
    length: usize,
    depth: usize,
    parts: usize,
}

impl<'a> Scanner<'a> {
    pub(crate) fn new(text: &'a [u8]) -> Scanner<'a> {
        Scanner { rest: text, length: text.len(), depth: 0, parts: 0 }
    }

    /// The next byte after any whitespace.
    pub(crate) fn peek(&mut self) -> Option<u8> {
        self.rest = self.rest.trim_ascii_start();
        self.rest.first().copied()
    }

    /// Whether a token is next, in any case.
    pub(crate) fn sees(&mut self, token: &str) -> bool {
        self.peek();
        self.rest.get(..token.len()).is_some_and(|it| it.eq_ignore_ascii_case(token.as_bytes()))
    }

    /// Takes a token if it is next.
    pub(crate) fn eat(&mut self, token: &str) -> bool {
        self.sees(token) && self.rest.split_off(..token.len()).is_some()
    }

    pub(crate) fn expect(&mut self, token: &str) -> Result<()> {
        if self.eat(token) { Ok(()) } else { self.expected(&format!("'{token}'")) }
    }

    pub(crate) fn take_while(&mut self, belongs: impl Fn(u8) -> bool) -> &'a [u8] {
        let length = self.rest.iter().take_while(|byte| belongs(**byte)).count();
        self.rest.split_off(..length).unwrap_or_default()
    }

    /// Takes a word, and resolves its escapes. It is empty if none is next.
    pub(crate) fn word(&mut self) -> Vec<u8> {
        take_word(&mut self.rest)
    }

    /// Skips blanks, these bytes, and the punctuation beyond ASCII that separates words.
    pub(crate) fn skip_separators(&mut self, also: &[u8]) {
        loop {
            self.take_while(|it| it.is_ascii_whitespace() || also.contains(&it));
            let Some(length) = wide_separator(self.rest) else { return };
            self.rest = self.rest.get(length..).unwrap_or_default();
        }
    }

    /// Takes a name, which must be next.
    pub(crate) fn name(&mut self) -> Result<String> {
        self.peek();
        let name = String::from_utf8(self.word()).ok().filter(|name| !name.is_empty());
        name.map_or_else(|| self.expected("a name"), Ok)
    }

    /// Takes a string whose opening quote is next. Its escapes stay.
    pub(crate) fn quoted(&mut self) -> Result<&'a [u8]> {
        let (quote, mut is_escaped) = (self.rest.split_off_first(), false);
        let length = self.rest.iter().position(|byte| {
            let is_end = Some(byte) == quote && !is_escaped;
            is_escaped = *byte == b'\\' && !is_escaped;
            is_end
        });
        let Some(length) = length else { return self.fail("a quote is not closed") };
        let text = self.rest.split_off(..length).unwrap_or_default();
        self.rest.split_off_first();
        Ok(text)
    }

    /// Goes one level deeper, until [`Scanner::leave`].
    pub(crate) fn enter(&mut self) -> Result<()> {
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            return self.fail(format!("it is nested more than {MAX_DEPTH} levels deep"));
        }
        self.count()
    }

    pub(crate) fn leave(&mut self) {
        self.depth = self.depth.saturating_sub(1);
    }

    /// Counts a part of the tree.
    pub(crate) fn count(&mut self) -> Result<()> {
        self.parts += 1;
        if self.parts > MAX_PARTS {
            return self.fail(format!("it has more than {MAX_PARTS} parts"));
        }
        Ok(())
    }

    pub(crate) fn expected<T>(&self, what: &str) -> Result<T> {
        match self.rest.get(..16).unwrap_or(self.rest) {
            [] => self.fail(format!("expected {what} at the end")),
            next => self.fail(format!("expected {what} near {}", shown(next))),
        }
    }

    pub(crate) fn fail<T>(&self, why: impl Into<String>) -> Result<T> {
        Err(Error::Syntax { offset: self.length - self.rest.len(), why: why.into() })
    }
}

/// A string without the backslashes of its escapes.
pub(crate) fn unescape(text: &[u8]) -> Vec<u8> {
    let mut bytes = text.iter().copied();
    std::iter::from_fn(|| {
        bytes.next().and_then(|it| if it == b'\\' { bytes.next() } else { Some(it) })
    })
    .collect()
}
