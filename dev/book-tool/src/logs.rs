//! Raft logs side by side, under a ruler of indexes.
//!
//! A source has one statement per line, and lines that start with `#` are comments. In any text,
//! `|` starts a new line.
//!
//! | statement | draws |
//! | --- | --- |
//! | `== TEXT ==` | a heading, with a new ruler |
//! | `first 6` | nothing; it sets the first index of the ruler, which is 1 by default |
//! | `log A: 1 x=1; 2 blank` | a log whose entries each have an optional term, and a text |
//! | `note: TEXT` | a text to the right of the log before |
//! | `mark 7: TEXT` | a line through the logs above, after that index |
//!
//! `*` before an entry emphasises it, `?` makes it dashed, and the entry `-` is a gap.

use std::ops::Range;

use crate::label::{Label, heading, statements};
use crate::svg::{Anchor, BLUE, Font, GREEN, GREY, RED, Stroke, Svg, WHITE, YELLOW};

/// Space around the figure.
const MARGIN: i32 = 16;
/// Space between a text and its box, and between logs.
const PADDING: i32 = 8;
/// The fills of successive terms.
const FILLS: [&str; 4] = [RED, BLUE, GREEN, YELLOW];

struct Entry<'a> {
    term: Option<usize>,
    label: Label<'a>,
    stroke: Stroke,
}

impl<'a> Entry<'a> {
    /// Parses `TERM TEXT`, in which the term is optional. `-` is a gap.
    fn parse(text: &'a str) -> Option<Entry<'a>> {
        let (stroke, font, text) = match text.split_at_checked(1) {
            Some(("-", "")) => return None,
            Some(("*", rest)) => (Stroke::Thick, Font::Bold, rest),
            Some(("?", rest)) => (Stroke::Dashed, Font::Sans, rest),
            _ => (Stroke::Solid, Font::Sans, text),
        };
        let termed = text.split_once(' ').and_then(|(term, rest)| Some((term.parse().ok()?, rest)));
        let (term, text) = termed.map_or((None, text), |(term, rest)| (Some(term), rest));
        Some(Entry { term, label: Label::new(text, font), stroke })
    }

    /// The line above the text.
    fn term(&self) -> String {
        self.term.map(|term| format!("term {term}")).unwrap_or_default()
    }

    fn size(&self) -> (i32, i32) {
        let term = self.term();
        let term = Label::new(&term, Font::Small);
        let width = term.width().max(self.label.width()) + 2 * PADDING;
        (width, term.height() + self.label.height() + PADDING)
    }

    fn draw(&self, svg: &mut Svg, (x, y): (i32, i32), (width, height): (i32, i32)) {
        let fill = self.term.and_then(|term| FILLS.get(term % FILLS.len()).copied());
        let fill = match self.stroke {
            Stroke::Dashed => WHITE,
            _ => fill.unwrap_or(GREY),
        };
        svg.rect((x, y), (width, height), fill, Some(self.stroke));
        let term = self.term();
        let (term, x) = (Label::new(&term, Font::Small), x + width / 2);
        term.draw(svg, (x, y + (PADDING + term.height()) / 2), Anchor::Middle);
        self.label.draw(svg, (x, y + (height + term.height()) / 2), Anchor::Middle);
    }
}

struct Log<'a> {
    name: Label<'a>,
    entries: Vec<Option<Entry<'a>>>,
    note: Label<'a>,
}

/// Logs under one heading and ruler.
#[derive(Default)]
struct Panel<'a> {
    heading: &'a str,
    /// The index of the first column.
    first: u64,
    logs: Vec<Log<'a>>,
    /// Lines after so many columns, with their texts.
    marks: Vec<(usize, &'a str)>,
}

impl<'a> Panel<'a> {
    fn columns(&self) -> usize {
        self.logs.iter().map(|log| log.entries.len()).max().unwrap_or(0)
    }

    fn parse(&mut self, line: &'a str) -> Result<(), String> {
        let (head, text) = line.split_once(':').unwrap_or((line, ""));
        match head.split_once(' ').unwrap_or((head, "")) {
            ("first", first) if self.logs.is_empty() => self.first = index(first)?,
            ("log", name) => {
                let entries = text.split(';').map(str::trim).filter(|entry| !entry.is_empty());
                let (name, note) = (Label::new(name, Font::Sans), Label::new("", Font::Sans));
                self.logs.push(Log { name, entries: entries.map(Entry::parse).collect(), note });
            }
            ("note", "") => self.logs.last_mut().ok_or("a note follows its log")?.note.text = text,
            ("mark", after) => {
                let after = index(after)?;
                let column = (self.first..).take(self.columns()).position(|it| it == after);
                let column = column.ok_or_else(|| format!("no log above has index {after}"))?;
                self.marks.push((column + 1, text));
            }
            _ => {
                return Err(
                    "expected a heading, `log`, `note`, `mark`, or `first` at the top".into()
                );
            }
        }
        Ok(())
    }

    /// Draws the panel below `y`, given the edges of the columns. Returns its far corner.
    fn draw(&self, svg: &mut Svg, edges: &[i32], mut y: i32) -> (i32, i32) {
        let edge = |column: usize| edges.get(column).copied().unwrap_or(0);
        let cells = || edges.iter().zip(edges.iter().skip(1)).map(|(left, right)| *left..*right);
        let (heading, ruler) =
            (Label::new(self.heading, Font::Bold), Label::new("index", Font::Small));
        heading.draw(svg, (MARGIN, y + heading.height() / 2), Anchor::Start);
        y += heading.height() + ruler.height() / 2 + 2;
        ruler.draw(svg, (edge(0) - PADDING, y), Anchor::End);
        for (index, Range { start, end }) in (self.first..).zip(cells().take(self.columns())) {
            let index = index.to_string();
            Label::new(&index, Font::Small).draw(svg, ((start + end) / 2, y), Anchor::Middle);
        }
        y += ruler.height() / 2 + 2;
        let (top, mut width) = (y, MARGIN + heading.width());
        for log in &self.logs {
            let heights = log.entries.iter().flatten().map(|entry| entry.size().1);
            let height = heights.fold(log.name.height().max(log.note.height()), i32::max);
            log.name.draw(svg, (edge(0) - PADDING, y + height / 2), Anchor::End);
            for (entry, cell) in log.entries.iter().zip(cells()) {
                if let Some(entry) = entry {
                    entry.draw(svg, (cell.start + 3, y), (cell.end - cell.start - 6, height));
                }
            }
            let end = edge(log.entries.len()) + PADDING;
            log.note.draw(svg, (end, y + height / 2), Anchor::Start);
            width = width.max(end + log.note.width());
            y += height + PADDING;
        }
        let mut bottom = y;
        for (column, text) in &self.marks {
            let (x, label) = (edge(*column), Label::new(text, Font::Sans));
            svg.line((x, top - PADDING), (x, y), Stroke::Thick);
            let x = x.max(MARGIN + label.width() / 2);
            label.draw(svg, (x, y + 2 + label.height() / 2), Anchor::Middle);
            width = width.max(x + label.width() / 2);
            bottom = bottom.max(y + label.height() + PADDING);
        }
        (width, bottom)
    }
}

/// Parses an index that is small enough to count on from.
fn index(text: &str) -> Result<u64, String> {
    text.parse::<u32>().map(u64::from).map_err(|_| format!("`{text}` is no log index"))
}

/// Draws the source of a figure of logs as SVG.
///
/// # Errors
/// A statement is malformed; the error names its line.
pub fn draw(source: &str) -> Result<String, String> {
    let (mut panels, mut panel) = (Vec::new(), Panel { first: 1, ..Panel::default() });
    statements(source, |line| {
        let Some(heading) = heading(line) else { return panel.parse(line) };
        let next = Panel { heading, first: panel.first, ..Panel::default() };
        panels.push(std::mem::replace(&mut panel, next));
        Ok(())
    })?;
    panels.push(panel);
    panels.retain(|panel| !panel.logs.is_empty());
    let logs = || panels.iter().flat_map(|panel| &panel.logs);
    let names = logs().map(|log| log.name.width()).max().ok_or("the figure has no `log`")?;
    // All panels share their columns, so that a reader can compare them.
    let mut x = MARGIN + names.max(Font::Small.width("index")) + PADDING;
    let mut edges = vec![x];
    for column in 0..panels.iter().map(Panel::columns).max().unwrap_or(0) {
        let entries = logs().filter_map(|log| log.entries.get(column)?.as_ref());
        x += entries.map(|entry| entry.size().0).fold(4 * PADDING, i32::max) + PADDING;
        edges.push(x);
    }
    let (mut svg, mut width, mut y) = (Svg::default(), 0, MARGIN);
    for panel in &panels {
        let (right, bottom) = panel.draw(&mut svg, &edges, y);
        (width, y) = (width.max(right), bottom + PADDING);
    }
    Ok(svg.finish((width + MARGIN, y)))
}
