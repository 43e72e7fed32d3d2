//! Colours the findings of `neoctl doctor` and `neoctl region check` by severity.

use neoctl::output::paint::{Paint, Tone};

/// The title line of a table of findings.
pub(crate) const TITLES: &str = "severity  finding";

/// The line that reports that there are none.
pub(crate) const NONE: &str = "No problems found.";

/// Width of the severity column, with the gap after it.
pub(crate) const INDENT: usize = 10;

/// The numbers of a theme's warning, good and problem colours.
const WARNING: usize = 1;
const GOOD: usize = 2;
const PROBLEM: usize = 5;

/// A painted text without colours and white space, so that a wrapped sentence can be found in it.
pub(crate) fn letters(page: &str) -> String {
    page.lines().flat_map(Tone::pieces).flat_map(|(_, text)| text.split_whitespace()).collect()
}

/// Colours the findings on a painted page. Other lines are unchanged.
pub(crate) fn coloured(page: &str) -> String {
    let (paint, mut is_in_table, mut colour) = (Paint::new(true), false, None);
    let titles = paint.dim(TITLES);
    let lines = page.lines().map(|line| {
        let row = line.split_at_checked(INDENT).filter(|_| is_in_table);
        is_in_table = row.is_some() || line == titles;
        let Some((head, text)) = row else {
            return if line == NONE { paint.field(GOOD, line) } else { line.to_owned() };
        };
        colour = match head.trim() {
            "error" => Some(PROBLEM),
            "warning" => Some(WARNING),
            "note" => Some(0),
            // The text of the row above continues.
            "" => colour,
            _ => None,
        };
        colour.map_or_else(|| paint.dim(head) + text, |colour| paint.field(colour, line))
    });
    lines.map(|line| line + "\n").collect()
}
