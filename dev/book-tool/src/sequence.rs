//! Sequence diagrams: who sends what to whom, with time running down.
//!
//! A source has one statement per line, and lines that start with `#` are comments. In any text,
//! `|` starts a new line. Columns move apart until every text fits.
//!
//! | statement | draws |
//! | --- | --- |
//! | `actor a: store 1` | a column with its lifeline; actors come first, from left to right |
//! | `a -> b: TEXT` | a request; `-->` is a reply, `=>` bulk data and `-x` a lost message |
//! | `a: TEXT`, `a..b: TEXT` | a box on one lifeline, or across several; `!` for `:` emphasises it |
//! | `& b: TEXT` | an arrow or a box in the same row as the one before |
//! | `@2 ms@ a: TEXT` | an arrow or a box, with a time or a step number in the margin |
//! | `== TEXT ==` | a divider |
//! | `down a`, `up a` | a cross that ends a lifeline, and its return |
//! | `begin a`, `end a` | a bar on a lifeline, from the row before `begin` to the row before `end` |

use crate::label::{Label, heading, statements};
use crate::svg::{Anchor, BLUE, Font, GREY, Stroke, Svg, WHITE, YELLOW};

/// Space around the figure.
const MARGIN: i32 = 16;
/// Space between a text and its box.
const PADDING: i32 = 8;
/// Space between rows, and between the items of a row.
const GAP: i32 = 10;
/// Half the width of a cross or a bar.
const RADIUS: i32 = 5;

#[derive(Clone, Copy)]
enum Shape {
    Arrow { stroke: Stroke, is_lost: bool },
    Box { fill: &'static str, stroke: Stroke },
}

/// An arrow or a box, between two columns or on one.
#[derive(Clone, Copy)]
struct Item<'a> {
    from: usize,
    to: usize,
    shape: Shape,
    label: Label<'a>,
}

impl Item<'_> {
    fn left(&self) -> usize {
        self.from.min(self.to)
    }

    fn right(&self) -> usize {
        self.from.max(self.to)
    }

    fn size(&self) -> (i32, i32) {
        let (width, height) = (self.label.width() + 2 * PADDING, self.label.height() + PADDING);
        match self.shape {
            Shape::Arrow { .. } => (width + 2 * PADDING, height),
            Shape::Box { .. } => (width, height),
        }
    }

    /// How far the item reaches beyond its outer lifelines.
    fn overhang(&self) -> i32 {
        match self.shape {
            Shape::Arrow { .. } => 0,
            Shape::Box { .. } if self.from == self.to => self.size().0 / 2,
            Shape::Box { .. } => 3 * PADDING,
        }
    }

    /// Whether two items cannot be in one row. Only arrows may meet at a lifeline.
    fn overlaps(&self, other: &Item) -> bool {
        let (start, end) = (self.left().max(other.left()), self.right().min(other.right()));
        start < end || start == end && self.overhang() + other.overhang() > 0
    }
}

/// A change of a lifeline.
#[derive(Clone, Copy, PartialEq)]
enum Change {
    Down,
    Up,
    Begin,
    End,
}

#[derive(Default)]
struct Row<'a> {
    /// The time or step number in the left margin.
    margin: &'a str,
    divider: Option<&'a str>,
    items: Vec<Item<'a>>,
    /// What happens to lifelines at the bottom of the row.
    changes: Vec<(usize, Change)>,
}

impl Row<'_> {
    fn height(&self) -> i32 {
        let divider = self.divider.map(|text| Label::new(text, Font::Bold).height() + PADDING);
        self.items.iter().map(|item| item.size().1).chain(divider).max().unwrap_or(0)
    }
}

#[derive(Default)]
struct Diagram<'a> {
    actors: Vec<&'a str>,
    /// The first row holds the actors' titles.
    rows: Vec<Row<'a>>,
}

/// Draws the source of a sequence diagram as SVG.
///
/// # Errors
/// A statement is malformed; the error names its line.
pub fn draw(source: &str) -> Result<String, String> {
    let mut diagram = Diagram { rows: vec![Row::default()], ..Diagram::default() };
    statements(source, |line| diagram.parse(line))?;
    if diagram.rows.len() < 2 || diagram.actors.is_empty() {
        return Err("a sequence diagram needs actors, and something that they do".to_owned());
    }
    Ok(diagram.render())
}

impl<'a> Diagram<'a> {
    fn parse(&mut self, line: &'a str) -> Result<(), String> {
        if let Some(text) = heading(line) {
            self.rows.push(Row { divider: Some(text), ..Row::default() });
            return Ok(());
        }
        if let Some(line) = line.strip_prefix("& ") {
            return self.add(self.item(line)?);
        }
        let change = match line.split_once(' ').unwrap_or_default() {
            ("actor", rest) => return self.declare(rest),
            ("down", id) => (self.column(id)?, Change::Down),
            ("up", id) => (self.column(id)?, Change::Up),
            ("begin", id) => (self.column(id)?, Change::Begin),
            ("end", id) => (self.column(id)?, Change::End),
            _ => {
                let timed = line.strip_prefix('@').and_then(|rest| rest.split_once('@'));
                let (margin, line) = timed.unwrap_or(("", line));
                let items = vec![self.item(line.trim())?];
                self.rows.push(Row { margin, items, ..Row::default() });
                return Ok(());
            }
        };
        // Crosses need a row without items.
        if change.1 == Change::Down && self.rows.last().is_some_and(|row| row.height() > 0) {
            self.rows.push(Row::default());
        }
        if let Some(row) = self.rows.last_mut() {
            row.changes.push(change);
        }
        Ok(())
    }

    fn declare(&mut self, actor: &'a str) -> Result<(), String> {
        let (id, title) = actor.split_once(": ").ok_or("expected `actor ID: TITLE`")?;
        if self.actors.contains(&id) || self.rows.len() > 1 {
            return Err(format!("declare `{id}` once, before all other statements"));
        }
        let (at, label) = (self.actors.len(), Label::new(title, Font::Bold));
        self.actors.push(id);
        let shape = Shape::Box { fill: BLUE, stroke: Stroke::Solid };
        self.add(Item { from: at, to: at, shape, label })
    }

    fn column(&self, id: &str) -> Result<usize, String> {
        self.actors.iter().position(|it| *it == id).ok_or_else(|| format!("unknown actor `{id}`"))
    }

    fn item(&self, line: &'a str) -> Result<Item<'a>, String> {
        let at = line.find([':', '!']).ok_or("expected `A -> B: TEXT` or `A: TEXT`")?;
        let (head, text) = line.split_at(at);
        let font = if text.starts_with('!') { Font::Bold } else { Font::Sans };
        let label = Label::new(text.get(1..).unwrap_or_default(), font);
        let arrow = |stroke, is_lost| Shape::Arrow { stroke, is_lost };
        let (from, to, shape) = match *head.split_whitespace().collect::<Vec<_>>() {
            [from, _, to] if from == to => return Err("an arrow needs two actors".to_owned()),
            [from, "->", to] => (from, to, arrow(Stroke::Solid, false)),
            [from, "-->", to] => (from, to, arrow(Stroke::Dashed, false)),
            [from, "=>", to] => (from, to, arrow(Stroke::Thick, false)),
            [from, "-x", to] => (from, to, arrow(Stroke::Solid, true)),
            [actors] => {
                let (from, to) = actors.split_once("..").unwrap_or((actors, actors));
                let (fill, stroke) = match font {
                    Font::Bold => (YELLOW, Stroke::Thick),
                    _ => (GREY, Stroke::Solid),
                };
                (from, to, Shape::Box { fill, stroke })
            }
            _ => return Err(format!("`{head}` is no actor, and no arrow of ->, -->, => or -x")),
        };
        Ok(Item { from: self.column(from)?, to: self.column(to)?, shape, label })
    }

    /// Adds an item to the last row.
    fn add(&mut self, item: Item<'a>) -> Result<(), String> {
        let row = self.rows.last_mut().filter(|row| row.divider.is_none());
        match row.filter(|row| !row.items.iter().any(|other| other.overlaps(&item))) {
            Some(row) => row.items.push(item),
            None => return Err("this overlaps the row before it; remove the `&`".to_owned()),
        }
        Ok(())
    }

    /// The x of each lifeline, and the width of the figure.
    fn columns(&self) -> (Vec<i32>, i32) {
        let margins = self.rows.iter().filter(|row| !row.margin.is_empty());
        let margin = margins.map(|row| Label::new(row.margin, Font::Sans).width() + GAP).max();
        let (start, mut xs) = (MARGIN + margin.unwrap_or(0), Vec::new());
        let mut width = 0;
        for column in 0..self.actors.len() {
            let mut x = start;
            for row in &self.rows {
                for item in &row.items {
                    if item.left() == column {
                        // Clear of the previous lifeline, and of the row's earlier items.
                        let before = row.items.iter().filter(|other| other.right() < column);
                        let ends = before.map(|other| at(&xs, other.right()) + other.overhang());
                        let end = ends.chain(xs.last().copied()).max();
                        x = x.max(end.map_or(start, |end| end + GAP) + item.overhang());
                    } else if item.right() == column {
                        x = x.max(at(&xs, item.left()) + item.size().0 - 2 * item.overhang());
                    } else if item.right() + 1 == column {
                        x = x.max(at(&xs, item.right()) + item.overhang() + GAP);
                    }
                }
            }
            xs.push(x);
        }
        for row in &self.rows {
            let ends = row.items.iter().map(|item| at(&xs, item.right()) + item.overhang());
            let divider = row.divider.map(|text| Label::new(text, Font::Bold).width() + 3 * MARGIN);
            width = ends.chain(divider).fold(width, i32::max);
        }
        (xs, width + MARGIN)
    }

    fn render(&self) -> String {
        let (xs, width) = self.columns();
        let bottoms = self.rows.iter().scan(MARGIN - GAP, |y, row| {
            *y += GAP + row.height();
            Some(*y)
        });
        let rows: Vec<(&Row, i32)> = self.rows.iter().zip(bottoms).collect();
        let end = rows.last().map_or(0, |(_, bottom)| bottom + GAP);
        let start = MARGIN + self.rows.first().map_or(0, Row::height) / 2;
        let mut svg = Svg::default();
        for (column, x) in xs.iter().enumerate() {
            let changes = rows.iter().flat_map(|(row, y)| {
                row.changes.iter().filter(move |it| it.0 == column).map(move |it| (it.1, *y))
            });
            lifeline(&mut svg, *x, changes, (start, end));
        }
        for (row, bottom) in rows {
            let middle = bottom - row.height() / 2;
            Label::new(row.margin, Font::Sans).draw(&mut svg, (MARGIN, middle), Anchor::Start);
            if let Some(text) = row.divider {
                svg.line((MARGIN, middle), (width - MARGIN, middle), Stroke::Faint);
                backed(&mut svg, Label::new(text, Font::Bold), (width / 2, middle));
            }
            for item in &row.items {
                draw_item(&mut svg, item, (at(&xs, item.from), at(&xs, item.to)), row, bottom);
            }
        }
        svg.finish((width, end + MARGIN))
    }
}

fn at(xs: &[i32], column: usize) -> i32 {
    xs.get(column).copied().unwrap_or(0)
}

/// Draws a lifeline with its bars, and with a break while its actor is down.
fn lifeline(svg: &mut Svg, x: i32, changes: impl Iterator<Item = (Change, i32)>, ys: (i32, i32)) {
    let (start, end) = ys;
    let (mut up_since, mut busy_since, mut bars) = (Some(start), None, Vec::new());
    for (change, y) in changes.chain([(Change::End, end)]) {
        match change {
            Change::Down => {
                if let Some(top) = up_since.take() {
                    svg.line((x, top), (x, y), Stroke::Faint);
                    cross(svg, (x, y));
                }
            }
            Change::Up => _ = up_since.get_or_insert(y),
            Change::Begin => _ = busy_since.get_or_insert(y),
            Change::End => bars.extend(busy_since.take().map(|top| (top, y))),
        }
    }
    if let Some(top) = up_since {
        svg.line((x, top), (x, end), Stroke::Faint);
    }
    for (top, bottom) in bars {
        svg.rect((x - RADIUS, top), (2 * RADIUS, bottom - top), BLUE, Some(Stroke::Solid));
    }
}

fn cross(svg: &mut Svg, (x, y): (i32, i32)) {
    svg.line((x - RADIUS, y - RADIUS), (x + RADIUS, y + RADIUS), Stroke::Thick);
    svg.line((x - RADIUS, y + RADIUS), (x + RADIUS, y - RADIUS), Stroke::Thick);
}

/// Draws a label on a white patch, so that no line strikes it through.
fn backed(svg: &mut Svg, label: Label, (x, y): (i32, i32)) {
    let (width, height) = (label.width() + PADDING, label.height());
    svg.rect((x - width / 2, y - height / 2), (width, height), WHITE, None);
    label.draw(svg, (x, y), Anchor::Middle);
}

fn draw_item(svg: &mut Svg, item: &Item, (from, to): (i32, i32), row: &Row, bottom: i32) {
    let ((width, height), direction) = (item.size(), (to - from).signum());
    match item.shape {
        Shape::Arrow { stroke, is_lost } => {
            // Next to the sender, because the middle of a long arrow is another actor's lifeline.
            let label = (from + direction * width / 2, bottom - height / 2);
            backed(svg, item.label, label);
            if is_lost {
                let end = (to - direction * 2 * RADIUS, bottom);
                svg.line((from, bottom), end, stroke);
                cross(svg, end);
            } else {
                svg.arrow((from, bottom), (to, bottom), stroke);
            }
        }
        Shape::Box { fill, stroke } => {
            let (left, middle) = (from.min(to) - item.overhang(), bottom - row.height() / 2);
            let width = (to - from).abs() + 2 * item.overhang();
            svg.rect((left, middle - height / 2), (width, height), fill, Some(stroke));
            item.label.draw(svg, ((from + to) / 2, middle), Anchor::Middle);
        }
    }
}
