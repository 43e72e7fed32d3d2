//! One line for each row of an answer, for `jq`, a spreadsheet or `cut`.
//!
//! Rows and columns are those of the JSON form, so commands need no code for these:
//!
//! ```text
//!   jsonl   {"key":{"hex":"61","escaped":"a","decoded":"a"},"slot":15495,"expire":null}
//!   csv     key,slot,expire
//!           a,15495,
//!   raw     a⇥15495⇥
//! ```
//!
//! In a cell, bytes are escaped as neoctl reads them back, a time is its date, and anything else
//! with parts is JSON.
//!
//! An answer may have millions of rows. So each is cut out of the JSON while that is written.

use std::borrow::Cow;
use std::io::{self, Write};
use std::iter::repeat_n;

use csv::StringRecord;
use serde::{Deserialize, Serialize};
use serde_json::Serializer;
use serde_json::ser::Formatter;

use super::json::Buffer;

/// One row, as JSON without blanks.
pub(super) struct Row<'a> {
    pub(super) json: &'a [u8],
    /// Where each of its fields ends.
    ends: &'a [usize],
}

/// Hands `take` each item of the list in a field of the answer, or else the answer as one row.
/// Returns whether a limit has left some out.
pub(super) fn each(
    answer: &impl Serialize,
    field: Option<&str>,
    take: &mut dyn FnMut(Row<'_>) -> io::Result<()>,
) -> io::Result<bool> {
    let json = Buffer::default();
    let mut splitter = Splitter {
        json: &json,
        name: field.map(|field| format!("\"{field}\":")),
        take,
        depth: 0,
        place: Place::Before,
        ends: Vec::new(),
        has_more: false,
    };
    answer.serialize(&mut Serializer::with_formatter(&json, &mut splitter))?;
    if splitter.place == Place::Before {
        splitter.end_row()?;
    }
    Ok(splitter.has_more)
}

/// Depth of the answer's fields, of the items of its list, and of their fields.
const ANSWER: usize = 1;
const LIST: usize = 2;
const ROW: usize = 3;

/// Is told by `serde_json` where each value begins and ends.
struct Splitter<'a> {
    json: &'a Buffer,
    /// What stands before the list: `"keys":`.
    name: Option<String>,
    take: &'a mut dyn FnMut(Row<'_>) -> io::Result<()>,
    /// Objects and arrays that are open.
    depth: usize,
    place: Place,
    ends: Vec<usize>,
    has_more: bool,
}

/// Where the JSON is, seen from the list.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    Before,
    Inside,
    Behind,
}

impl Splitter<'_> {
    fn is_between_rows(&self) -> bool {
        (self.place, self.depth) == (Place::Inside, LIST)
    }

    fn end_row(&mut self) -> io::Result<()> {
        (self.take)(Row { json: &self.json.bytes(), ends: &self.ends })
    }
}

impl Formatter for &mut Splitter<'_> {
    fn begin_object<W: Write + ?Sized>(&mut self, json: &mut W) -> io::Result<()> {
        self.depth += 1;
        json.write_all(b"{")
    }

    fn end_object_value<W: Write + ?Sized>(&mut self, _: &mut W) -> io::Result<()> {
        let json = self.json.bytes();
        if let (Place::Before, ANSWER) | (Place::Inside, ROW) = (self.place, self.depth) {
            self.ends.push(json.len());
        }
        self.has_more |= self.depth == ANSWER && json.ends_with(b"\"more\":true");
        Ok(())
    }

    fn end_object<W: Write + ?Sized>(&mut self, json: &mut W) -> io::Result<()> {
        self.depth -= 1;
        json.write_all(b"}")
    }

    fn begin_array<W: Write + ?Sized>(&mut self, json: &mut W) -> io::Result<()> {
        let is_last = |name: &String| self.json.bytes().ends_with(name.as_bytes());
        if self.depth == ANSWER && self.name.as_ref().is_some_and(is_last) {
            self.place = Place::Inside;
        }
        self.depth += 1;
        json.write_all(b"[")
    }

    fn begin_array_value<W: Write + ?Sized>(
        &mut self,
        json: &mut W,
        first: bool,
    ) -> io::Result<()> {
        if self.is_between_rows() {
            self.json.bytes().clear();
            self.ends.clear();
        } else if !first {
            json.write_all(b",")?;
        }
        Ok(())
    }

    fn end_array_value<W: Write + ?Sized>(&mut self, _: &mut W) -> io::Result<()> {
        if self.is_between_rows() { self.end_row() } else { Ok(()) }
    }

    fn end_array<W: Write + ?Sized>(&mut self, json: &mut W) -> io::Result<()> {
        if self.is_between_rows() {
            self.place = Place::Behind;
        }
        self.depth -= 1;
        json.write_all(b"]")
    }
}

/// Rows as cells. They are printed at the end, because the last row may bring a new column.
#[derive(Default)]
pub(super) struct Cells {
    /// The fields that any row has, as they first appear.
    titles: Vec<String>,
    /// Those of all rows, one after the other.
    cells: StringRecord,
    /// How many of them each row has.
    counts: Vec<usize>,
}

impl Cells {
    pub(super) fn push(&mut self, row: &Row<'_>) -> io::Result<()> {
        let json = std::str::from_utf8(row.json).map_err(io::Error::other)?;
        let (mut values, mut start) = (vec!["null"; self.titles.len()], 0);
        for &end in row.ends {
            // A field is `{"title":value`, or the same behind a comma.
            let field = json.get(start + 2..end).unwrap_or_default();
            let (title, value) = field.split_at(field.bytes().take_while(|it| *it != b'"').count());
            let value = value.get(2..).unwrap_or_default();
            match self.titles.iter().zip(&mut values).find(|(known, _)| *known == title) {
                Some((_, place)) => *place = value,
                None => {
                    self.titles.push(title.into());
                    values.push(value);
                }
            }
            start = end;
        }
        self.counts.push(values.len());
        values.iter().for_each(|value| self.cells.push_field(&cell(value)));
        Ok(())
    }

    pub(super) fn csv(&self, out: impl Write) -> io::Result<()> {
        let mut csv = csv::Writer::from_writer(out);
        if !self.titles.is_empty() {
            csv.write_record(&self.titles).map_err(io_error)?;
        }
        self.each(|row| csv.write_byte_record(row.as_byte_record()).map_err(io_error))?;
        csv.flush()
    }

    pub(super) fn tabs(&self, mut out: impl Write) -> io::Result<()> {
        let mut line = Vec::new();
        self.each(|row| {
            line.clear();
            for cell in row {
                line.extend(
                    cell.bytes().map(|it| if matches!(it, b'\t' | b'\n') { b' ' } else { it }),
                );
                line.push(b'\t');
            }
            line.pop();
            line.push(b'\n');
            out.write_all(&line)
        })
    }

    /// Hands `take` each row, with a cell for every title.
    fn each(&self, mut take: impl FnMut(&StringRecord) -> io::Result<()>) -> io::Result<()> {
        let (mut cells, mut row) = (self.cells.iter(), StringRecord::new());
        self.counts.iter().try_for_each(|&count| {
            row.clear();
            row.extend(cells.by_ref().take(count).chain(repeat_n("", self.titles.len() - count)));
            take(&row)
        })
    }
}

/// The library's own conversion would hide that the reader has closed the pipe.
pub(super) fn io_error(error: csv::Error) -> io::Error {
    match error.kind() {
        csv::ErrorKind::Io(cause) => io::Error::new(cause.kind(), error),
        _ => error.into(),
    }
}

/// What a cell says of a JSON value.
fn cell(json: &str) -> Cow<'_, str> {
    /// Bytes, or a time.
    #[derive(Deserialize)]
    struct Spelled<'a> {
        #[serde(borrow, alias = "utc")]
        escaped: Cow<'a, str>,
    }
    let text = match json.bytes().next() {
        Some(b'n') => Ok("".into()),
        Some(b'"') if !json.contains('\\') => Ok(json.trim_matches('"').into()),
        Some(b'"') => serde_json::from_str(json),
        Some(b'{') => serde_json::from_str(json).map(|Spelled { escaped }| escaped),
        _ => Ok(json.into()),
    };
    text.unwrap_or(json.into())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// The three forms, and whether there are more rows.
    fn printed(answer: &Value) -> ([String; 3], bool) {
        let (mut cells, [mut lines, mut csv, mut tabs]) = <(Cells, [Vec<u8>; 3])>::default();
        let has_more = each(answer, Some("rows"), &mut |row| {
            lines.extend([row.json, b"\n"].concat());
            cells.push(&row)
        });
        cells.csv(&mut csv).and_then(|()| cells.tabs(&mut tabs)).unwrap();
        ([lines, csv, tabs].map(|it| String::from_utf8(it).unwrap()), has_more.unwrap())
    }

    #[test]
    fn a_later_row_may_have_other_columns() {
        let rows = json!([{"b": "x\t\"y"}, {"a": [1, {"c": 2}], "b": {"utc": "now"}}, {"a": null}]);
        let ([lines, csv, tabs], has_more) = printed(&json!({"more": true, "rows": rows}));
        assert_eq!(lines, format!("{}\n{}\n{}\n", rows[0], rows[1], rows[2]));
        assert_eq!(csv, "b,a\n\"x\t\"\"y\",\nnow,\"[1,{\"\"c\"\":2}]\"\n,\n");
        assert_eq!((&*tabs, has_more), ("x \"y\t\nnow\t[1,{\"c\":2}]\n\t\n", true));
    }

    #[test]
    fn only_the_list_of_the_answer_itself_has_rows() {
        let other = json!([{"more": true, "rows": [{"a": 1}]}]);
        let empty = json!({"arrows": other, "inner": other[0], "rows": [], "stores": other});
        assert_eq!(printed(&empty), Default::default());
        assert_eq!(printed(&json!({"a": [1, 2], "rows": null})).0[1], "a,rows\n\"[1,2]\",\n");
    }
}
