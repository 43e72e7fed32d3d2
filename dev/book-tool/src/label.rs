//! Text of several lines, and the line-by-line sources of sequence diagrams and logs.

use crate::svg::{Anchor, Font, Svg};

/// Distance between the baselines of a label.
const LEADING: i32 = 17;

/// Distance from the top of a line to its baseline.
const ASCENT: i32 = 13;

/// Text in which `|` starts a new line.
#[derive(Clone, Copy)]
pub(crate) struct Label<'a> {
    pub text: &'a str,
    pub font: Font,
}

impl<'a> Label<'a> {
    pub fn new(text: &'a str, font: Font) -> Label<'a> {
        Label { text, font }
    }

    fn lines(self) -> impl Iterator<Item = &'a str> {
        self.text.split('|').map(str::trim).filter(|line| !line.is_empty())
    }

    pub fn width(self) -> i32 {
        self.lines().map(|line| self.font.width(line)).max().unwrap_or(0)
    }

    pub fn height(self) -> i32 {
        self.lines().map(|_| LEADING).sum()
    }

    /// Draws the label, centred vertically on `y`.
    pub fn draw(self, svg: &mut Svg, (x, y): (i32, i32), anchor: Anchor) {
        let top = y - self.height() / 2;
        for (number, line) in (0..).zip(self.lines()) {
            svg.text((x, top + number * LEADING + ASCENT), self.font, anchor, line);
        }
    }
}

/// Passes each line that is neither blank nor a comment to `parse`, and numbers its errors.
pub(crate) fn statements<'a>(
    source: &'a str,
    mut parse: impl FnMut(&'a str) -> Result<(), String>,
) -> Result<(), String> {
    let lines = (1..).zip(source.lines().map(str::trim));
    lines
        .filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
        .try_for_each(|(number, line)| parse(line).map_err(|why| format!("line {number}: {why}")))
}

/// The text of `== text ==`.
pub(crate) fn heading(line: &str) -> Option<&str> {
    Some(line.strip_prefix("==")?.strip_suffix("==")?.trim())
}
