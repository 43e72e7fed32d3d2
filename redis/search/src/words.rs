//! Reading the arguments of a command.

use std::str::FromStr;

use bytes::Bytes;

use crate::error::{Result, invalid, shown};

/// The arguments that are left.
pub(crate) struct Words<'a>(pub(crate) &'a [Bytes]);

impl<'a> Words<'a> {
    /// Takes the next word as a keyword, in upper case.
    pub(crate) fn keyword(&mut self) -> Option<String> {
        self.0.split_off_first().map(|word| upper(word))
    }

    /// Takes the next word if it is this keyword.
    pub(crate) fn eat(&mut self, keyword: &str) -> bool {
        let is_next = self.0.first().is_some_and(|it| it.eq_ignore_ascii_case(keyword.as_bytes()));
        is_next && self.0.split_off_first().is_some()
    }

    /// Takes the next words if they are SCHEMA ADD. No field starts so, because ADD is no type.
    pub(crate) fn eat_schema_add(&mut self) -> bool {
        let mut rest = Words(self.0);
        let is_next = rest.eat("SCHEMA") && rest.eat("ADD");
        if is_next {
            self.0 = rest.0;
        }
        is_next
    }

    /// Takes an argument of the option `of`.
    pub(crate) fn word(&mut self, of: &str) -> Result<&'a Bytes> {
        self.0.split_off_first().map_or_else(|| invalid(format!("{of} lacks an argument")), Ok)
    }

    pub(crate) fn text(&mut self, of: &str) -> Result<&'a str> {
        let word = self.word(of)?;
        str::from_utf8(word).or_else(|_| invalid(format!("{of}: {} is not UTF-8", shown(word))))
    }

    pub(crate) fn number<T: FromStr>(&mut self, of: &str) -> Result<T> {
        let word = self.word(of)?;
        parse(word).map_or_else(|| invalid(format!("{of}: {} is no valid number", shown(word))), Ok)
    }

    /// Takes a count, and that many words.
    pub(crate) fn counted(&mut self, of: &str) -> Result<Words<'a>> {
        let count: usize = self.number(of)?;
        match self.0.split_off(..count) {
            Some(words) => Ok(Words(words)),
            None => invalid(format!("{of} has fewer than {count} arguments")),
        }
    }

    /// The same, for a list whose length decides how long something takes.
    pub(crate) fn counted_up_to(&mut self, of: &str, most: usize) -> Result<Words<'a>> {
        match self.counted(of)? {
            words if words.0.len() > most => {
                invalid(format!("{of} takes at most {most} arguments"))
            }
            words => Ok(words),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// A keyword in upper case. None is long, so the rest is cut off.
pub(crate) fn upper(word: &[u8]) -> String {
    String::from_utf8_lossy(word.get(..64).unwrap_or(word)).to_ascii_uppercase()
}

pub(crate) fn parse<T: FromStr>(word: &[u8]) -> Option<T> {
    str::from_utf8(word).ok()?.parse().ok()
}

/// Parses a double that can be ordered.
pub(crate) fn parse_double(word: &[u8]) -> Option<f64> {
    parse::<f64>(word.trim_ascii()).filter(|number| !number.is_nan())
}

/// The entry of a table whose name is this keyword.
pub(crate) fn named<T: Copy>(table: &[(&str, T)], keyword: &str) -> Option<T> {
    table.iter().find(|(name, _)| name.eq_ignore_ascii_case(keyword)).map(|it| it.1)
}

/// The name of an entry of a table.
pub(crate) fn name_of<T: PartialEq>(table: &[(&'static str, T)], entry: T) -> &'static str {
    table.iter().find(|it| it.1 == entry).map_or("", |it| it.0)
}
