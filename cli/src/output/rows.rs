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

use std::io;

use serde::Serialize;
use yaml_serde::Value;

/// The JSON form of a value as a tree. YAML's tree keeps the order of fields; JSON's sorts them.
pub(super) fn tree(value: &impl Serialize) -> io::Result<Value> {
    Ok(serde_json::from_str(&serde_json::to_string_pretty(value)?)?)
}

/// The rows of an answer.
pub(super) struct Rows {
    rows: Vec<Value>,
    /// Whether a limit has left some out.
    pub(super) has_more: bool,
}

impl Rows {
    /// The list in a field of the answer, or else the answer as one row.
    pub(super) fn new(mut answer: Value, field: Option<&str>) -> Rows {
        let has_more = answer.get("more").and_then(Value::as_bool).unwrap_or(false);
        let list = field.and_then(|field| answer.get_mut(field)?.as_sequence_mut());
        let rows = list.map(std::mem::take).unwrap_or_else(|| vec![answer]);
        Rows { rows, has_more }
    }

    pub(super) fn json_lines(&self) -> io::Result<String> {
        self.rows.iter().map(|row| Ok(serde_json::to_string(row)? + "\n")).collect()
    }

    pub(super) fn csv(&self) -> io::Result<Vec<u8>> {
        let titles = self.titles();
        let mut csv = csv::Writer::from_writer(Vec::new());
        if !titles.is_empty() {
            csv.write_record(&titles)?;
        }
        for row in &self.rows {
            csv.write_record(cells(row, &titles))?;
        }
        csv.into_inner().map_err(csv::IntoInnerError::into_error)
    }

    pub(super) fn tabs(&self) -> String {
        let titles = self.titles();
        let line = |row| {
            let cells = cells(row, &titles).map(|cell| cell.replace(['\t', '\n'], " "));
            cells.collect::<Vec<_>>().join("\t") + "\n"
        };
        self.rows.iter().map(line).collect()
    }

    /// The fields that any row has, as they first appear.
    fn titles(&self) -> Vec<&str> {
        let fields = self.rows.iter().filter_map(Value::as_mapping).flat_map(|row| row.keys());
        let mut titles = Vec::new();
        for field in fields.filter_map(Value::as_str) {
            if !titles.contains(&field) {
                titles.push(field);
            }
        }
        titles
    }
}

fn cells(row: &Value, titles: &[&str]) -> impl Iterator<Item = String> {
    titles.iter().map(|title| row.get(title).map(cell).unwrap_or_default())
}

fn cell(value: &Value) -> String {
    let text = ["escaped", "utc"].iter().find_map(|field| value.get(field)?.as_str());
    match text.or(value.as_str()) {
        Some(text) => text.to_owned(),
        None if value.is_null() => String::new(),
        // It was read from JSON, so it can be written as that.
        None => serde_json::to_string(value).unwrap_or_default(),
    }
}
