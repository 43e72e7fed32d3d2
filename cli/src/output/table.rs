//! Pages for people: headings, facts, tables and annotated bytes, within the columns of the
//! terminal.
//!
//! On a narrow terminal only the last column of a table becomes narrower: it is cut with `…` (a
//! command) or wrapped (a sentence). Without a terminal nothing is cut and nothing is wrapped, so
//! that `grep` sees whole lines.
//!
//! Unprintable characters are escaped before any width is measured, except in [`Page::verbatim`].

use std::borrow::Cow;
use std::fmt::{Display, Write as _};

pub use neokv_encoding::explain::columns::cut;
use neokv_encoding::explain::{
    Explained,
    columns::{break_lines, pad, width},
    render,
};
use smallvec::SmallVec;

use super::escape;
use super::paint::Paint;

/// Fewest columns that a page keeps to.
const NARROWEST: usize = 60;
/// Columns between two columns of a table.
const GAP: usize = 2;

/// A page that is being written.
pub struct Page {
    out: String,
    columns: usize,
    paint: Paint,
}

/// What happens to a last column that does not fit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Overflow {
    /// It ends in `…`.
    Cut,
    /// It goes on in the next line.
    Wrap,
}

/// Rows of cells below titles. A row with a [`Row::divider`] stands alone.
pub struct Table {
    /// Title of each column; a title with a leading `>` aligns its column to the right.
    pub titles: Vec<&'static str>,
    /// The rows.
    pub rows: Vec<Row>,
    /// What the last column does.
    pub overflow: Overflow,
}

/// One row.
pub struct Row {
    /// All its cells. A table may have millions of rows, so each is one text.
    text: String,
    /// Where each cell ends.
    ends: SmallVec<[u32; 8]>,
    kind: Kind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Plain,
    Divider,
    Problem,
}

impl Row {
    /// A row of cells.
    #[must_use]
    pub fn new(cells: Vec<String>) -> Row {
        Row::of(&cells)
    }

    /// A row with a cell for each value.
    #[must_use]
    pub fn of(values: &[impl Display]) -> Row {
        let mut text = String::with_capacity(64);
        let ends = values.iter().map(|value| {
            let start = text.len();
            let _cannot_fail = write!(text, "{value}");
            let escaped = match escape::table_cell(text.get(start..).unwrap_or_default()) {
                Cow::Owned(cell) => Some(cell),
                Cow::Borrowed(_) => None,
            };
            if let Some(cell) = escaped {
                text.truncate(start);
                text.push_str(&cell);
            }
            u32::try_from(text.len()).unwrap_or(u32::MAX)
        });
        Row { ends: ends.collect(), text, kind: Kind::Plain }
    }

    /// Each with the columns that it takes.
    pub(crate) fn cells(&self) -> impl Iterator<Item = (&str, usize)> {
        let (is_ascii, mut start) = (self.text.is_ascii(), 0);
        self.ends.iter().map(move |&end| {
            let cell = self.text.get(start..end as usize).unwrap_or_default();
            start = end as usize;
            (cell, if is_ascii { cell.len() } else { width(cell) })
        })
    }

    /// A line across, for what the rows below share.
    #[must_use]
    pub fn divider(text: impl Into<String>) -> Row {
        Row { text: text.into(), ends: SmallVec::new(), kind: Kind::Divider }
    }

    /// Something that is wrong here.
    #[must_use]
    pub fn problem(text: impl Into<String>) -> Row {
        Row { text: text.into(), ends: SmallVec::new(), kind: Kind::Problem }
    }
}

impl Page {
    /// An empty page. `columns` is `usize::MAX` where there is no terminal.
    #[must_use]
    pub fn new(columns: usize, paint: Paint) -> Page {
        Page { out: String::new(), columns: columns.max(NARROWEST), paint }
    }

    /// The text.
    #[must_use]
    pub fn finish(self) -> String {
        self.out
    }

    /// Colours of this page.
    #[must_use]
    pub fn paint(&self) -> Paint {
        self.paint
    }

    /// An empty line.
    pub fn blank(&mut self) {
        self.out.push('\n');
    }

    /// A line that begins a part of the page.
    pub fn heading(&mut self, text: &str) {
        let paint = self.paint;
        self.lines(text, 0, |line| paint.heading(line));
    }

    /// A paragraph.
    pub fn text(&mut self, text: &str) {
        self.lines(text, 0, str::to_string);
    }

    /// A paragraph that is less important.
    pub fn dim(&mut self, text: &str) {
        let paint = self.paint;
        self.lines(text, 0, |line| paint.dim(line));
    }

    /// Short remarks side by side; a line ends between two of them.
    pub fn parts(&mut self, parts: &[String]) {
        let mut line = String::new();
        for part in parts {
            let longer = if line.is_empty() { part.clone() } else { format!("{line} · {part}") };
            if width(&longer) > self.columns && !line.is_empty() {
                self.dim(&std::mem::take(&mut line));
                line.clone_from(part);
            } else {
                line = longer;
            }
        }
        self.dim(&line);
    }

    /// Something that is wrong.
    pub fn problem(&mut self, text: &str) {
        let paint = self.paint;
        self.lines(&format!("⚠ {text}"), 0, |line| paint.problem(line));
    }

    /// Something that is wrong with what stands above, behind an indent.
    pub fn problem_at(&mut self, indent: &str, text: &str) {
        let (paint, text) = (self.paint, escape::text(text));
        for line in break_lines(&format!("⚠ {text}"), self.columns.saturating_sub(width(indent)))
        {
            self.verbatim(&format!("{indent}{}", paint.problem(&line)));
        }
    }

    /// A text behind a head; where it does not fit it is cut.
    pub fn hanging(&mut self, head: &str, text: &str) {
        let text = cut(&escape::table_cell(text), self.columns.saturating_sub(width(head)).max(12));
        self.verbatim(format!("{head}{text}").trim_end());
    }

    /// A line as it is, whatever its width: something to copy.
    pub fn verbatim(&mut self, text: &str) {
        self.out.push_str(text);
        self.out.push('\n');
    }

    fn lines(&mut self, text: &str, indent: usize, style: impl Fn(&str) -> String) {
        for line in break_lines(&escape::text(text), self.columns.saturating_sub(indent)) {
            self.out.push_str(&" ".repeat(indent));
            self.out.push_str(&style(&line));
            self.out.push('\n');
        }
    }

    /// Annotated bytes.
    pub fn explained(&mut self, explained: &Explained, bytes: &[u8]) {
        let paint = self.paint;
        self.out.push_str(&render::fitted(explained, bytes, self.columns, |field, text| {
            paint.field(field, text)
        }));
    }

    /// Names with what they are, and a remark on each.
    pub fn facts(&mut self, facts: &[(&'static str, String, &'static str)]) {
        let facts: Vec<(&str, Cow<'_, str>, &str)> =
            facts.iter().map(|(name, value, why)| (*name, escape::text(value), *why)).collect();
        let names = facts.iter().map(|(name, ..)| width(name)).max().unwrap_or(0);
        let values = facts.iter().map(|(_, value, _)| width(value)).max().unwrap_or(0).min(40);
        let indent = 2 + names + 2;
        for (name, value, why) in &facts {
            let beside = indent + values + 2;
            let mut line = format!("  {}  ", pad(name, names));
            let room = self.columns.saturating_sub(beside);
            if why.is_empty() || (room < 24 && self.columns != usize::MAX) || width(value) > values
            {
                let mut pieces =
                    break_lines(value, self.columns.saturating_sub(indent)).into_iter();
                line.push_str(&pieces.next().unwrap_or_default());
                self.verbatim(line.trim_end());
                for piece in pieces.chain(break_lines(why, self.columns.saturating_sub(indent))) {
                    if !piece.is_empty() {
                        self.verbatim(&format!("{:indent$}{piece}", ""));
                    }
                }
                continue;
            }
            line.push_str(&pad(value, values));
            line.push_str("  ");
            for (number, piece) in break_lines(why, room).into_iter().enumerate() {
                let head = if number == 0 { line.clone() } else { " ".repeat(beside) };
                let piece = self.paint.dim(&piece);
                self.verbatim(&format!("{head}{piece}"));
            }
        }
    }

    /// A table.
    pub fn table(&mut self, table: &Table) {
        let titles: Vec<_> = table.titles.iter().map(|it| it.trim_start_matches('>')).collect();
        let titles = Row::of(&titles);
        let widths = table.widths(&titles);
        let mut first = Page::new(usize::MAX, self.paint);
        first.row(table, &titles, &widths);
        self.verbatim(&self.paint.dim(first.out.trim_end()));
        for row in &table.rows {
            match row.kind {
                Kind::Plain => self.row(table, row, &widths),
                Kind::Divider => self.dim(&row.text),
                Kind::Problem => self.problem(&row.text),
            }
        }
    }

    fn row(&mut self, table: &Table, row: &Row, widths: &[usize]) {
        let mut indent = 0;
        for (column, (((cell, own), wide), title)) in
            (1..).zip(row.cells().zip(widths).zip(&table.titles))
        {
            let missing = wide.saturating_sub(own);
            let is_right = title.starts_with('>');
            if is_right {
                self.blanks(missing);
            }
            if column == widths.len() {
                self.last_cell(cell, indent, table.overflow);
            } else {
                self.out.push_str(cell);
                self.blanks(if is_right { GAP } else { missing + GAP });
                indent += wide + GAP;
            }
        }
        self.out.truncate(self.out.trim_end_matches(' ').len());
        self.blank();
    }

    fn last_cell(&mut self, cell: &str, indent: usize, overflow: Overflow) {
        let room = self.columns.saturating_sub(indent).max(12);
        match overflow {
            // No text has more columns than bytes.
            _ if cell.len() <= room => self.out.push_str(cell),
            Overflow::Cut => self.out.push_str(&cut(cell, room)),
            Overflow::Wrap => {
                let between = format!("\n{}", " ".repeat(indent));
                self.out.push_str(&break_lines(cell, room).join(&between));
            }
        }
    }

    fn blanks(&mut self, count: usize) {
        const BLANKS: &str = "                ";
        (0..count / BLANKS.len()).for_each(|_| self.out.push_str(BLANKS));
        self.out.push_str(BLANKS.split_at(count % BLANKS.len()).0);
    }
}

impl Table {
    /// Natural width of every column.
    fn widths(&self, titles: &Row) -> Vec<usize> {
        let mut widths: Vec<usize> = titles.cells().map(|(_, own)| own).collect();
        // Nothing is aligned by a last column that begins at its left.
        let is_free = self.titles.last().is_some_and(|title| !title.starts_with('>'));
        let measured = widths.len() - usize::from(is_free);
        for row in self.rows.iter().filter(|row| row.kind == Kind::Plain) {
            for (widest, (_, own)) in widths.iter_mut().take(measured).zip(row.cells()) {
                *widest = own.max(*widest);
            }
        }
        widths
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Cells with characters of no column and of two.
    const NAMES: [&str; 3] = ["漢字.sst", "e\u{301}te\u{301}", "🔬"];

    /// In which column of a line a text begins.
    fn column(line: &str, text: &str) -> usize {
        width(&line[..line.find(text).unwrap()])
    }

    #[test]
    fn columns_line_up_behind_wide_and_combining_characters() {
        let mut page = Page::new(usize::MAX, Paint::new(false));
        let row = |name: &&str| Row::new(vec![(*name).into(), (*name).into(), "END".into()]);
        page.table(&Table {
            titles: vec!["name", ">size", "END"],
            rows: NAMES.iter().map(row).collect(),
            overflow: Overflow::Wrap,
        });
        page.facts(&NAMES.map(|name| ("file", name.to_string(), "END")));
        let out = page.finish();
        let lines: Vec<&str> = out.lines().collect();
        let (table, facts) = lines.split_at(1 + NAMES.len());
        for (part, at) in [(table, 8 + 2 + 8 + 2), (facts, 2 + 4 + 2 + 8 + 2)] {
            assert!(part.iter().all(|line| column(line, "END") == at), "{out}");
        }
    }

    #[test]
    fn a_last_column_of_wide_characters_is_cut_and_wrapped_within_the_page() {
        for overflow in [Overflow::Cut, Overflow::Wrap] {
            let mut page = Page::new(NARROWEST, Paint::new(false));
            let rows = vec![Row::new(vec!["漢字".into(), "漢字漢字".repeat(10)])];
            page.table(&Table { titles: vec!["name", "path"], rows, overflow });
            let out = page.finish();
            let widest = out.lines().map(width).max().unwrap();
            assert!((NARROWEST - 1..=NARROWEST).contains(&widest), "{widest} columns:\n{out}");
        }
    }
}
