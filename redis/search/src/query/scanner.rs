//! Reading the text of a query or an expression.

use crate::error::{Error, Result, shown};
use crate::text::{is_in_word, take_word};

/// The most parentheses and operators inside each other.
const MAX_DEPTH: usize = 64;

/// The most terms, clauses and operands of one text.
const MAX_PARTS: usize = 16_384;

/// A position in a text.
pub(crate) struct Scanner<'a> {
    pub(crate) rest: &'a [u8],
    text: &'a [u8],
    depth: usize,
    parts: usize,
}

impl<'a> Scanner<'a> {
    pub(crate) fn new(text: &'a [u8]) -> Scanner<'a> {
        Scanner { rest: text, text, depth: 0, parts: 0 }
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
        self.take(length)
    }

    pub(super) fn take(&mut self, length: usize) -> &'a [u8] {
        self.rest.split_off(..length).unwrap_or_default()
    }

    /// Takes a word, and resolves its escapes. It is empty if none is next.
    pub(crate) fn word(&mut self) -> Vec<u8> {
        take_word(&mut self.rest)
    }

    /// Whether the byte before the position belongs to a word.
    pub(super) fn is_after_word(&self) -> bool {
        let before = self.text.get(..self.offset()).unwrap_or_default();
        before.last().copied().is_some_and(is_in_word)
    }

    fn offset(&self) -> usize {
        self.text.len() - self.rest.len()
    }

    /// Takes a name, which must be next.
    pub(crate) fn name(&mut self) -> Result<String> {
        self.peek();
        let name = String::from_utf8(self.word()).ok().filter(|name| !name.is_empty());
        name.map_or_else(|| self.expected("a name"), Ok)
    }

    /// Takes a string whose opening quote is next. Its escapes stay.
    pub(crate) fn quoted(&mut self) -> Result<&'a [u8]> {
        let Some((text, rest)) = split_quoted(self.rest) else {
            return self.fail("a quote is not closed");
        };
        self.rest = rest;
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
        Err(Error::Syntax { offset: self.offset(), why: why.into() })
    }
}

/// What is between the quote that a text starts with and its match, and what follows that.
pub(super) fn split_quoted(text: &[u8]) -> Option<(&[u8], &[u8])> {
    let (quote, inside) = text.split_first()?;
    let length = find_unescaped(inside, &[*quote])?;
    Some((inside.get(..length)?, inside.get(length + 1..)?))
}

/// The position of the first of these bytes that no backslash escapes.
pub(super) fn find_unescaped(text: &[u8], wanted: &[u8]) -> Option<usize> {
    let mut is_escaped = false;
    text.iter().position(|byte| {
        let is_found = wanted.contains(byte) && !is_escaped;
        is_escaped = *byte == b'\\' && !is_escaped;
        is_found
    })
}

/// A value without the backslashes before punctuation and blanks. That of `C:\dir` stays.
pub(super) fn unescape_punctuation(text: &[u8]) -> Vec<u8> {
    let needs_escape = |byte: &u8| byte.is_ascii_punctuation() || byte.is_ascii_whitespace();
    let mut bytes = text.iter().copied().peekable();
    std::iter::from_fn(|| match bytes.next()? {
        b'\\' => Some(bytes.next_if(needs_escape).unwrap_or(b'\\')),
        other => Some(other),
    })
    .collect()
}

/// A string without the backslashes of its escapes.
pub(crate) fn unescape(text: &[u8]) -> Vec<u8> {
    let mut bytes = text.iter().copied();
    std::iter::from_fn(|| {
        bytes.next().and_then(|it| if it == b'\\' { bytes.next() } else { Some(it) })
    })
    .collect()
}
