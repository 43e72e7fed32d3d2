//! What comes next in a query, and which punctuation only separates words.
//!
//! Punctuation that is no operator separates words, as it does in a document. So `O'Brien`,
//! `covid-19` and `a<b` find the texts that contain them.

use super::parser::Parser;
use super::scanner::split_quoted;
use crate::text::{is_in_word, lower, take_word, wide_separator};

/// Blanks and punctuation that are skipped, except where [`Parser::separator`] says otherwise.
const SEPARATORS: &[u8] = b" .,!?&#^+/`<>='@$\\";

/// The start of an operator or an operand. The kinds differ in [precedence](super::precedence).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Token {
    Bar,
    Minus,
    Tilde,
    Parenthesis,
    /// `@field` or `ismissing(`.
    Field,
    Phrase,
    Word,
    StopWord,
    /// `19`, `-19` or `3.14`, of this many bytes.
    Number(usize),
    /// `$name`, `*`, or a word with `*` at an end.
    Affixed,
    /// `%word%`.
    Fuzzy,
    /// `w'…'`.
    Wildcard,
    /// The end of the text, or anything else that ends an expression.
    End,
}

impl Parser<'_> {
    /// Skips separators, and says what follows them.
    pub(super) fn next_token(&mut self) -> Token {
        // Every level of nesting asks, and a token may be as long as the query.
        if let Some((left, token)) = self.peeked
            && left == self.scanner.rest.len()
        {
            return token;
        }
        while let Some(length) = self.separator() {
            self.scanner.take(length);
        }
        let token = self.classify();
        self.peeked = Some((self.scanner.rest.len(), token));
        token
    }

    /// The length of the separator that is next, if one is.
    fn separator(&self) -> Option<usize> {
        match self.scanner.rest {
            [b'=', b'>', ..] | [b'\\', _, ..] => None,
            [b'@' | b'$', name @ ..] if starts_with_word(name) => None,
            [b'\'', ..] if self.opens_single_quote() => None,
            [b'-', b'0'..=b'9', ..] if self.scanner.is_after_word() => Some(1),
            [byte, ..] if SEPARATORS.contains(byte) || byte.is_ascii_control() => Some(1),
            other => wide_separator(other),
        }
    }

    /// Whether the `'` that is next starts a string. Dialect 1 has only the empty one.
    fn opens_single_quote(&self) -> bool {
        let is_string = |text: &[u8]| self.options.dialect > 1 || text.is_empty();
        !self.scanner.is_after_word()
            && split_quoted(self.scanner.rest).is_some_and(|(text, _)| is_string(text))
    }

    /// Whether a string in quotes is next.
    pub(super) fn is_at_string(&self) -> bool {
        match self.scanner.rest {
            [b'"', ..] => true,
            [b'\'', ..] => self.opens_single_quote(),
            _ => false,
        }
    }

    fn classify(&mut self) -> Token {
        let rest = self.scanner.rest;
        match rest {
            _ if let Some(length) = number_length(rest) => Token::Number(length),
            [b'|', ..] => Token::Bar,
            [b'-', ..] => Token::Minus,
            [b'~', ..] => Token::Tilde,
            [b'(', ..] => Token::Parenthesis,
            [b'@', ..] => Token::Field,
            [b'*' | b'$', ..] => Token::Affixed,
            [b'%', ..] => Token::Fuzzy,
            [b'"' | b'\'', ..] => match split_quoted(rest) {
                Some((_, [b'*', ..])) => Token::Affixed,
                _ => Token::Phrase,
            },
            [b'w' | b'W', after @ ..] if self.is_wildcard(after) => Token::Wildcard,
            _ if self.scanner.sees("ismissing(") => Token::Field,
            _ => self.classify_word(rest),
        }
    }

    /// Whether what follows a `w` is a pattern in quotes.
    fn is_wildcard(&self, text: &[u8]) -> bool {
        // In dialect 1 the quote may close a string, as in `(@a:'vitamin w') (@b:'x')`.
        let is_pattern = |pattern: &[u8]| {
            self.options.dialect > 1 || !pattern.iter().any(|byte| b" ()|".contains(byte))
        };
        text.starts_with(b"'") && split_quoted(text).is_some_and(|(it, _)| is_pattern(it))
    }

    fn classify_word(&self, mut text: &[u8]) -> Token {
        let word = take_word(&mut text);
        if word.is_empty() {
            Token::End
        } else if text.starts_with(b"*") {
            Token::Affixed
        } else if self.is_ignored(&lower(word)) {
            Token::StopWord
        } else {
            Token::Word
        }
    }
}

fn starts_with_word(text: &[u8]) -> bool {
    match text {
        [b'\\', _, ..] => true,
        [byte, ..] => is_in_word(*byte) && wide_separator(text).is_none(),
        [] => false,
    }
}

/// The length of the number that a text starts with, unless it is part of a word or a pattern.
fn number_length(text: &[u8]) -> Option<usize> {
    let mut rest = after_digits(text.strip_prefix(b"-").unwrap_or(text))?;
    if let Some(after_fraction) = rest.strip_prefix(b".").and_then(after_digits) {
        rest = after_fraction;
    }
    let is_whole = !starts_with_word(rest) && !rest.starts_with(b"*");
    is_whole.then(|| text.len() - rest.len())
}

/// What follows the digits that a text starts with. `None` if there are none.
fn after_digits(text: &[u8]) -> Option<&[u8]> {
    let count = text.iter().take_while(|byte| byte.is_ascii_digit()).count();
    text.get(count..).filter(|_| count > 0)
}
