//! Escaping for every printer. Users' text must stay text: a terminal, an editor or a spreadsheet
//! must not act on it.
//!
//! | printer | function | `é`, then U+202E | `=1+1` |
//! | --- | --- | --- | --- |
//! | tables, `neotui` | [`display`] | `é\xe2\x80\xae` | `=1+1` |
//! | JSON, YAML | [`unicode`] | `é\u202e` | `=1+1` |
//! | CSV | [`ascii`], then [`csv_cell`] | `\xc3\xa9\xe2\x80\xae` | `\x3d1+1` |
//!
//! Escaped bytes can be given back to `neoctl` as an argument.

use std::borrow::Cow;
use std::fmt::Write as _;

use neokv_inspect::show::{self, push_escaped};
use neokv_resp::inline::hex_byte;

pub use crate::bytes_input::escape as ascii;

/// Whether a character is a control character, changes the direction of text, or is invisible.
#[must_use]
pub fn is_unprintable(letter: char) -> bool {
    show::is_unprintable(letter)
}

/// Bytes for a screen, with everything but printable UTF-8 escaped.
#[must_use]
pub fn display(bytes: &[u8]) -> String {
    show::display(bytes)
}

/// [`display`] in double quotes.
#[must_use]
pub fn quoted(bytes: &[u8]) -> String {
    show::quoted(bytes)
}

/// A message that may contain users' text, with unprintable characters escaped. Newlines, tabs and
/// existing escapes are kept.
#[must_use]
pub fn text(message: &str) -> Cow<'_, str> {
    replace(message, |it| is_unprintable(it) && !matches!(it, '\n' | '\t'), push_escaped)
}

/// A table cell: one line without unprintable characters.
///
/// Commands and decoded fields are quoted in ASCII, because JSON has them in that form. Printable
/// UTF-8 between their quotes is restored here, so `SET "caf\xc3\xa9" 1` becomes `SET "café" 1`.
#[must_use]
pub fn table_cell(cell: &str) -> Cow<'_, str> {
    let safe = replace(cell, is_unprintable, push_escaped);
    if !safe.contains("\\x") {
        return safe;
    }
    let (mut out, mut rest, mut is_quoted) = (String::new(), &*safe, false);
    loop {
        let mut bytes = Vec::new();
        while is_quoted && let Some((byte, after)) = non_ascii_escape(rest) {
            bytes.push(byte);
            rest = after;
        }
        out.push_str(&display(&bytes));
        let mut letters = rest.chars();
        let Some(letter) = letters.next() else { break };
        out.push(letter);
        match letter {
            '"' => is_quoted = !is_quoted,
            '\\' => out.extend(letters.next()),
            _ => {}
        }
        rest = letters.as_str();
    }
    Cow::Owned(out)
}

/// The byte of a leading `\x80` to `\xff`, and the text after it.
fn non_ascii_escape(text: &str) -> Option<(u8, &str)> {
    let [b'\\', b'x', high, low, ..] = text.as_bytes() else { return None };
    let byte = hex_byte(*high, *low).filter(|byte| !byte.is_ascii())?;
    Some((byte, text.get(4..)?))
}

/// Part of a JSON or YAML string, with `\uNNNN` for the unprintable characters that those formats
/// allow. It decodes to the same text.
#[must_use]
pub fn unicode(part: &str, syntax: Syntax) -> Cow<'_, str> {
    let push = |out: &mut String, letter: char| {
        if syntax == Syntax::Yaml && letter.len_utf16() > 1 {
            let _cannot_fail = write!(out, "\\U{:08x}", u32::from(letter));
            return;
        }
        for unit in letter.encode_utf16(&mut [0; 2]).iter() {
            let _cannot_fail = write!(out, "\\u{unit:04x}");
        }
    };
    replace(part, |it| it > '~' && is_unprintable(it), push)
}

/// How [`unicode`] writes a character above U+FFFF.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Syntax {
    /// As a surrogate pair.
    Json,
    /// As `\UNNNNNNNN`.
    Yaml,
}

/// A CSV cell that a spreadsheet does not run as a formula: a leading `=`, `+`, `-` or `@` becomes
/// `\xNN`. Numbers, including the score `-inf`, are unchanged.
#[must_use]
pub fn csv_cell(cell: &str) -> Cow<'_, str> {
    // Some spreadsheets skip leading whitespace.
    let trimmed = cell.trim_start();
    let Some(rest) = trimmed.strip_prefix(['=', '+', '-', '@']) else { return cell.into() };
    if cell == "-inf" || cell.parse::<f64>().is_ok_and(f64::is_finite) {
        return cell.into();
    }
    let spaces = cell.strip_suffix(trimmed).unwrap_or_default();
    let sign = trimmed.bytes().next().unwrap_or_default();
    format!("{spaces}\\x{sign:02x}{rest}").into()
}

/// Writes the selected characters with `push`. Allocates only if there are any.
fn replace(
    text: &str,
    is_selected: impl Fn(char) -> bool,
    push: impl Fn(&mut String, char),
) -> Cow<'_, str> {
    if !text.chars().any(&is_selected) {
        return text.into();
    }
    let mut out = String::with_capacity(text.len());
    for letter in text.chars() {
        if is_selected(letter) {
            push(&mut out, letter);
        } else {
            out.push(letter);
        }
    }
    out.into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bytes_input::unescape;

    #[test]
    fn printable_text_is_shown_and_the_rest_is_escaped() {
        assert_eq!(display("café 你好".as_bytes()), "café 你好");
        assert_eq!(display("\x1b\u{9b}\u{202e}".as_bytes()), r"\x1b\xc2\x9b\xe2\x80\xae");
        assert_eq!(display(b"\xff\xe4\xbd\n\\"), r"\xff\xe4\xbd\n\\");
    }

    #[test]
    fn displayed_bytes_can_be_read_back() {
        let mut bytes = ('\0'..='\u{10100}').collect::<String>().into_bytes();
        bytes.extend(0..=255_u8);
        assert!(unescape(display(&bytes).as_bytes()) == Ok(bytes));
    }

    #[test]
    fn a_table_cell_restores_only_printable_text_in_quotes() {
        assert_eq!(table_cell(r#"SET "caf\xc3\xa9" 1"#), r#"SET "café" 1"#);
        assert_eq!(table_cell("a\n\u{9b}"), r"a\n\xc2\x9b");
        for same in [r"caf\xc3\xa9", r#""\\xc3\xa9""#, r#""\xe2\x80\xae\x00\xff""#] {
            assert_eq!(table_cell(same), same);
        }
    }

    #[test]
    fn formulas_are_escaped_and_numbers_are_not() {
        assert_eq!(csv_cell("=1+1"), r"\x3d1+1");
        assert_eq!(csv_cell(" @SUM(1)"), r" \x40SUM(1)");
        assert_eq!(csv_cell("-1+1"), r"\x2d1+1");
        for same in ["-1.5", "+7", "-1e+30", "-inf", "a=b", ""] {
            assert_eq!(csv_cell(same), same);
        }
    }
}
