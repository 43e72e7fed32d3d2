//! The JSON form of an answer as YAML: the same values, with indents in place of brackets.
//!
//! ```text
//!   {"keys":[{"name":"no","slot":7}],"problems":[]}      keys:
//!                                                          - name: "no"
//!                                                            slot: 7
//!                                                        problems: []
//! ```
//!
//! Every text keeps its quotes. Without them a reader of YAML 1.1 takes the key `no` for false, and
//! `1:30` for 90. No YAML library is used: they take ten times as long as `serde_json`, which is
//! most of the time of a scan.

use std::io::{self, Write};

use serde::Serialize;
use serde_json::Serializer;
use serde_json::ser::Formatter;

use super::json::Buffer;

/// Bytes that are printed at once.
const AT_ONCE: usize = 1 << 16;

/// Prints a value, with a line end.
pub(super) fn write(value: &impl Serialize, out: &mut dyn Write) -> io::Result<()> {
    let text = Buffer::default();
    let layout = Layout { text: &text, out, depth: 0, name: None };
    value.serialize(&mut Serializer::with_formatter(&text, layout))?;
    text.bytes().push(b'\n');
    out.write_all(&text.bytes())
}

/// Writes what stands between the values.
struct Layout<'a> {
    /// What is not printed yet: at least the current line.
    text: &'a Buffer,
    out: &'a mut dyn Write,
    /// Objects and arrays that are open.
    depth: usize,
    /// Where in `text` the name of a field begins, while it is written.
    name: Option<usize>,
}

impl Layout<'_> {
    /// Goes to where a field or an item begins. The first one behind a dash stays in its line.
    #[inline]
    fn next_line(&mut self) -> io::Result<()> {
        let mut text = self.text.bytes();
        if text.is_empty() || text.ends_with(b"- ") {
            return Ok(());
        }
        text.pop_if(|last| *last == b' ');
        text.push(b'\n');
        if text.len() >= AT_ONCE {
            self.out.write_all(&text)?;
            text.clear();
        }
        (1..self.depth).for_each(|_| text.extend_from_slice(b"  "));
        Ok(())
    }

    /// Most names need none, so a name gets its quotes when it is whole.
    #[inline]
    fn quote(&mut self) -> io::Result<()> {
        if self.name.is_none() {
            self.text.bytes().push(b'"');
        }
        Ok(())
    }

    fn open(&mut self) -> io::Result<()> {
        self.depth += 1;
        Ok(())
    }

    fn close(&mut self, empty: &[u8]) -> io::Result<()> {
        self.depth -= 1;
        // No value ends with a blank, so this is the one behind the colon or the dash.
        if self.text.bytes().ends_with(b" ") { self.text.write_all(empty) } else { Ok(()) }
    }
}

impl Formatter for Layout<'_> {
    fn begin_object<W: Write + ?Sized>(&mut self, _: &mut W) -> io::Result<()> {
        self.open()
    }

    #[inline]
    fn begin_object_key<W: Write + ?Sized>(&mut self, _: &mut W, _: bool) -> io::Result<()> {
        self.next_line()?;
        self.name = Some(self.text.bytes().len());
        Ok(())
    }

    #[inline]
    fn begin_object_value<W: Write + ?Sized>(&mut self, _: &mut W) -> io::Result<()> {
        let mut text = self.text.bytes();
        if let Some(start) = self.name.take().filter(|start| !is_plain(text.split_at(*start).1)) {
            text.insert(start, b'"');
            text.push(b'"');
        }
        text.write_all(b": ")
    }

    fn end_object<W: Write + ?Sized>(&mut self, _: &mut W) -> io::Result<()> {
        self.close(b"{}")
    }

    fn begin_array<W: Write + ?Sized>(&mut self, _: &mut W) -> io::Result<()> {
        self.open()
    }

    fn begin_array_value<W: Write + ?Sized>(&mut self, text: &mut W, _: bool) -> io::Result<()> {
        self.next_line()?;
        text.write_all(b"- ")
    }

    fn end_array<W: Write + ?Sized>(&mut self, _: &mut W) -> io::Result<()> {
        self.close(b"[]")
    }

    #[inline]
    fn begin_string<W: Write + ?Sized>(&mut self, _: &mut W) -> io::Result<()> {
        self.quote()
    }

    #[inline]
    fn end_string<W: Write + ?Sized>(&mut self, _: &mut W) -> io::Result<()> {
        self.quote()
    }

    #[inline]
    fn write_string_fragment<W: Write + ?Sized>(
        &mut self,
        text: &mut W,
        part: &str,
    ) -> io::Result<()> {
        match part.bytes().all(|byte| byte <= b'~') {
            true => text.write_all(part.as_bytes()),
            false => write_unicode(text, part),
        }
    }
}

#[cold]
fn write_unicode(text: &mut (impl Write + ?Sized), part: &str) -> io::Result<()> {
    part.chars().try_for_each(|letter| match letter {
        // JSON allows these as they are. YAML forbids them, or takes them for line ends.
        '\x7f'..='\u{9f}' | '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}' => {
            write!(text, "\\u{:04x}", u32::from(letter))
        }
        _ => write!(text, "{letter}"),
    })
}

/// Whether every reader takes this name for a text without quotes. Users choose those of labels.
#[inline]
fn is_plain(name: &[u8]) -> bool {
    matches!(name, [b'a'..=b'z', _, ..])
        && name.iter().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'))
        && !matches!(name, b"yes" | b"no" | b"on" | b"off" | b"true" | b"false" | b"null")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    fn printed(value: &Value) -> String {
        let mut text = Vec::new();
        super::write(value, &mut text).unwrap();
        String::from_utf8(text).unwrap()
    }

    #[test]
    fn a_library_reads_back_every_character_and_every_nesting() {
        let letters = ('\0'..='\u{10100}').map(|it| json!({format!("aa{it}"): format!(" {it} ")}));
        let mut nested = json!("- ");
        for _ in 0..3 {
            nested = json!([[nested, [], {}], {"": {}, "- ": nested, "list": []}, null, -1, true]);
        }
        let value = json!({"letters": letters.collect::<Value>(), "nested": nested});
        assert!(yaml_serde::from_str::<Value>(&printed(&value)).unwrap() == value);
    }

    #[test]
    fn what_an_older_reader_takes_for_another_type_has_quotes() {
        let value = json!({"no": "1:30", "zone": ["no"]});
        assert_eq!(printed(&value), "\"no\": \"1:30\"\nzone:\n  - \"no\"\n");
    }
}
