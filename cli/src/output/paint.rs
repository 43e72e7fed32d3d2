//! Colour: who gets it, and what it looks like.

use anstyle::{AnsiColor, Style};
use clap::ValueEnum;

use crate::environment::Environment;

/// When to print colour.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Color {
    /// On a terminal, unless NO_COLOR is set
    Auto,
    /// Always
    Always,
    /// Never
    Never,
}

/// Colours of the two streams.
#[derive(Clone, Copy, Debug)]
pub struct Paints {
    /// Of the answer.
    pub stdout: Paint,
    /// Of notes and errors.
    pub stderr: Paint,
}

impl Paints {
    /// Which streams get colour. `NO_COLOR` counts if it is not empty; `CLICOLOR_FORCE` if it is
    /// neither empty nor 0.
    #[must_use]
    pub fn choose(color: Color, environment: &Environment<'_>) -> Paints {
        let variable = |name| (environment.variable)(name).filter(|value| !value.is_empty());
        let is_forced = variable("CLICOLOR_FORCE").is_some_and(|value| value != "0");
        let is_plain = variable("NO_COLOR").is_some()
            || variable("TERM").is_some_and(|terminal| terminal == "dumb");
        let paint = |is_terminal: bool| {
            Paint::new(match color {
                Color::Always => true,
                Color::Never => false,
                Color::Auto => !is_plain && (is_forced || is_terminal),
            })
        };
        Paints {
            stdout: paint(environment.columns.is_some()),
            stderr: paint(environment.stderr_is_terminal),
        }
    }
}

/// Colour, or none.
#[derive(Clone, Copy, Debug)]
pub struct Paint {
    on: bool,
}

/// Colours of fields, in turn, so that fields side by side differ.
const FIELDS: [AnsiColor; 6] = [
    AnsiColor::Cyan,
    AnsiColor::Yellow,
    AnsiColor::Green,
    AnsiColor::Magenta,
    AnsiColor::BrightBlue,
    AnsiColor::BrightRed,
];

/// What a piece of a page is. Its colour follows from that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tone {
    /// Most of the text.
    Plain,
    /// A heading.
    Heading,
    /// Text that is less important.
    Dim,
    /// Something that is wrong.
    Problem,
    /// Text of the field with this number.
    Field(usize),
}

impl Tone {
    fn style(self) -> Style {
        match self {
            Tone::Plain => Style::new(),
            Tone::Heading => Style::new().bold(),
            Tone::Dim => Style::new().dimmed(),
            Tone::Problem => AnsiColor::Red.on_default().bold(),
            Tone::Field(number) => {
                FIELDS.get(number % FIELDS.len()).unwrap_or(&AnsiColor::Cyan).on_default()
            }
        }
    }

    /// The pieces of a painted line: the inverse of [`Paint`], for who has colours of its own.
    #[must_use]
    pub fn pieces(line: &str) -> Vec<(Tone, &str)> {
        // A problem before a heading, whose code it begins with.
        let tones = [Tone::Problem, Tone::Heading, Tone::Dim]
            .into_iter()
            .chain((0..FIELDS.len()).map(Tone::Field));
        let pieces = line.split("\x1b[0m").flat_map(|piece| {
            let (plain, painted) = piece.split_at(piece.find('\x1b').unwrap_or(piece.len()));
            let known = tones
                .clone()
                .find_map(|tone| Some((tone, painted.strip_prefix(&tone.style().to_string())?)));
            [(Tone::Plain, plain), known.unwrap_or((Tone::Plain, painted))]
        });
        pieces.filter(|(_, text)| !text.is_empty()).collect()
    }
}

impl Paint {
    /// Paints if `on`, passes text through otherwise.
    #[must_use]
    pub fn new(on: bool) -> Paint {
        Paint { on }
    }

    /// Text of the field with this number.
    #[must_use]
    pub fn field(self, number: usize, text: &str) -> String {
        self.styled(Tone::Field(number), text)
    }

    /// A heading.
    #[must_use]
    pub fn heading(self, text: &str) -> String {
        self.styled(Tone::Heading, text)
    }

    /// Text that is less important.
    #[must_use]
    pub fn dim(self, text: &str) -> String {
        self.styled(Tone::Dim, text)
    }

    /// Something that is wrong.
    #[must_use]
    pub fn problem(self, text: &str) -> String {
        self.styled(Tone::Problem, text)
    }

    pub(crate) fn styled(self, tone: Tone, text: &str) -> String {
        let style = tone.style();
        if self.on && !text.trim().is_empty() {
            format!("{style}{text}{style:#}")
        } else {
            text.to_string()
        }
    }
}
