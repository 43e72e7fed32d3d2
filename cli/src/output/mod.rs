//! Answers and their printers.
//!
//! A command makes one typed value; [`Answer`] says how it reads as a page and what its schema is
//! called. JSON comes from the same value through serde, inside an envelope:
//!
//! ```json
//! {"schema": "neoctl.region-list", "version": 1, "source": {…}, "answer": {…}, "problems": ["…"]}
//! ```
//!
//! * [`table`]: pages for people, wrapped and cut to the terminal.
//! * `columns`: tables, declared column by column.
//! * [`listing`]: answers that are one table.
//! * [`pager`]: pages that are longer than the terminal.
//! * [`escape`]: users' text, made safe for each printer.
//! * [`json`]: numbers and bytes for scripts.
//! * [`rows`]: one line for each row of an answer: JSON lines, CSV, raw.
//! * `value`: an answer as typed rows.
//! * [`yaml`]: the same values as JSON, in YAML.
//! * [`stream`]: several answers, one after the other.
//! * [`viewer`]: values in JSON or MessagePack.
//! * `region`: slots, epochs and peers of Regions.
//! * [`stored_key`]: keys by meaning.
//! * [`command_line`]: commands as a person would type them.
//! * [`header`]: where an answer comes from.
//! * [`amount`]: bytes and times for people.
//! * [`paint`]: who gets colour, and what it looks like.

pub mod amount;
pub(crate) mod columns;
pub mod command_line;
pub mod escape;
pub mod header;
pub mod json;
pub mod listing;
mod pager;
pub mod paint;
pub(crate) mod region;
pub mod rows;
pub mod stored_key;
pub mod stream;
pub mod table;
mod value;
pub mod viewer;
pub mod yaml;

use std::fmt::Write as _;
use std::io::{self, BufWriter, Write};

use clap::{Args, ValueEnum};
use serde::Serialize;
use serde::ser::{SerializeMap as _, Serializer};

use self::header::Header;
pub(crate) use self::paint::Paint;
use self::paint::{Color, Paints};
use self::rows::{Cells, Lines};
use self::table::Page;
use self::value::Discard;
use crate::code::Exit;
use crate::environment::Environment;
use crate::error::CliError;

/// Place of the first option of every command in help: behind the command's own options.
pub(crate) const GLOBAL: usize = 500;

/// How the answer is printed.
#[derive(Clone, Copy, Debug, Args)]
pub struct Options {
    /// Output format
    #[arg(
        id = "output",
        short,
        long,
        global = true,
        display_order = GLOBAL + 1,
        value_name = "FORMAT",
        value_enum,
        default_value_t = Form::Table
    )]
    pub form: Form,
    /// When to use colour; auto uses it on a terminal unless NO_COLOR is set
    #[arg(
        long,
        global = true,
        display_order = GLOBAL + 2,
        value_name = "WHEN",
        value_enum,
        default_value_t = Color::Auto
    )]
    pub color: Color,
    /// Maximum table width in columns [default: terminal width; unlimited when piped]
    #[arg(long, global = true, display_order = GLOBAL + 3, value_name = "N")]
    pub width: Option<usize>,
    /// Do not send long output through PAGER or less
    #[arg(long, global = true, display_order = GLOBAL + 3)]
    pub no_pager: bool,
}

/// Output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Form {
    /// Human-readable text and tables
    Table,
    /// One JSON object, with its schema name and version
    Json,
    /// One JSON object per row
    Jsonl,
    /// The same data as json, in YAML
    Yaml,
    /// A header line, then one line per row
    Csv,
    /// Tab-separated rows without a header; for get and encode, the raw bytes
    Raw,
    /// The object of [`Form::Json`] in one line: what `--watch` writes into a pipe.
    #[value(skip)]
    JsonLine,
}

/// What a command found out: one type per command, printed by every printer.
///
/// Printers ask for its rows first and for all else afterwards, so the rows may still be arriving.
pub trait Answer: Serialize {
    /// Name of the schema in JSON, after `neoctl.`.
    const SCHEMA: &'static str;
    /// Version of the schema: grows when a field goes or changes its meaning.
    const VERSION: u32 = 1;
    /// The field that has the rows of a list. Without one the answer is a single row.
    const ROWS: Option<&'static str> = None;

    /// Writes the answer for people.
    fn page(&self, page: &mut Page);

    /// The bytes that the answer is about, if they are all that `--output raw` shall print.
    fn raw(&self) -> Option<Vec<u8>> {
        None
    }

    /// Writes the cells that [`rows`] would make, if there may be millions: their way through the
    /// JSON form takes three times as long. No cell may have a tab or a line end.
    fn cells(&self, _csv: &mut csv::Writer<impl Write>) -> Option<csv::Result<()>> {
        None
    }

    /// As [`Answer::cells`], for rows that contain users' bytes: `escape` makes their cells.
    fn escaped_cells(
        &self,
        csv: &mut csv::Writer<impl Write>,
        _escape: fn(&[u8]) -> String,
    ) -> Option<csv::Result<()>> {
        self.cells(csv)
    }

    /// Hints for the user. They end a page; with any other format they go to stderr.
    fn notes(&self) -> Vec<String> {
        Vec::new()
    }

    /// What `--from` takes to go on, if the answer has ended early.
    fn cursor(&self) -> Option<String> {
        None
    }

    /// Whether the answer is "no".
    fn is_negative(&self) -> bool {
        false
    }

    /// What is damaged or not understood, one sentence each. The page marks each in its place.
    fn problems(&self) -> Vec<String> {
        Vec::new()
    }
}

struct Envelope<'a, A> {
    source: Option<&'a Header>,
    answer: &'a A,
}

impl<A: Answer> Serialize for Envelope<'_, A> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut fields = serializer.serialize_map(None)?;
        fields.serialize_entry("schema", &format!("neoctl.{}", A::SCHEMA))?;
        fields.serialize_entry("version", &A::VERSION)?;
        self.source.map_or(Ok(()), |source| fields.serialize_entry("source", source))?;
        fields.serialize_entry("answer", self.answer)?;
        fields.serialize_entry("problems", &self.problems())?;
        fields.end()
    }
}

/// Prints an answer in the form that the options ask for.
///
/// # Errors
/// The stream is closed or cannot be written.
pub fn print<A: Answer>(
    answer: &A,
    source: Option<&Header>,
    options: &Options,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    let envelope = Envelope { source, answer };
    envelope.print(options, environment).map_err(CliError::Output)?;
    let exit = match (envelope.problems().is_empty(), answer.is_negative()) {
        (false, _) => Exit::NotUnderstood,
        (true, true) => Exit::Negative,
        (true, false) => Exit::Ok,
    };
    if options.form != Form::Table {
        answer.notes().iter().for_each(|note| environment.note(&escape::text(note)));
    }
    if exit == Exit::NotUnderstood && options.form == Form::Table {
        environment.note(
            "some data is corrupt, missing, unrecognised or may be out of date; see the ⚠ marks",
        );
    }
    Ok(exit)
}

/// Prints bytes as they are.
///
/// # Errors
/// The stream is closed or cannot be written.
pub fn write(bytes: &[u8], environment: &mut Environment<'_>) -> Result<(), CliError> {
    let printed = environment.stdout.write_all(bytes);
    printed.and_then(|()| environment.stdout.flush()).map_err(CliError::Output)
}

impl<A: Answer> Envelope<'_, A> {
    fn problems(&self) -> Vec<String> {
        [self.source.map(Header::problems).unwrap_or_default(), self.answer.problems()].concat()
    }

    fn print(&self, options: &Options, environment: &mut Environment<'_>) -> io::Result<()> {
        match options.form {
            Form::Table => self.page(options, environment),
            Form::Json => buffered(environment, |out| {
                json::write_pretty(self, &mut *out)?;
                writeln!(out)
            }),
            Form::JsonLine => buffered(environment, |out| {
                json::write_compact(self, &mut *out)?;
                writeln!(out)
            }),
            Form::Yaml => buffered(environment, |out| yaml::write(self, out)),
            Form::Jsonl | Form::Csv | Form::Raw => {
                // What has no place in a row goes to stderr.
                note(environment, |page| self.source.iter().for_each(|source| source.page(page)));
                let has_more = buffered(environment, |out| self.rows(options.form, out))?;
                let problems = self.answer.problems();
                note(environment, |page| problems.iter().for_each(|problem| page.problem(problem)));
                if has_more {
                    environment
                        .note("more rows exist; raise --limit, or use --limit 0 to show all");
                }
                if let Some(cursor) = self.answer.cursor() {
                    environment.note(&format!("continue with --from {cursor}"));
                }
                Ok(())
            }
        }
    }

    fn page(&self, options: &Options, environment: &mut Environment<'_>) -> io::Result<()> {
        let columns = options.width.or(environment.columns).unwrap_or(usize::MAX);
        let mut page = Page::new(columns, Paints::choose(options.color, environment).stdout);
        self.source.iter().for_each(|source| source.page(&mut page));
        self.answer.page(&mut page);
        self.answer.notes().iter().for_each(|note| page.text(note));
        let text = page.finish().into_bytes();
        if options.no_pager || !pager::show(&text, environment) {
            buffered(environment, |out| out.write_all(&text))?;
        }
        Ok(())
    }

    /// Returns whether a limit has left some out.
    fn rows(&self, form: Form, out: &mut Stdout<'_>) -> io::Result<bool> {
        if form == Form::Raw
            && let Some(bytes) = self.answer.raw()
        {
            out.write_all(&bytes)?;
            return rows::each(self.answer, A::ROWS, &mut Discard);
        }
        if form == Form::Jsonl {
            return rows::each(self.answer, A::ROWS, &mut Lines(out));
        }
        if let Some(written) = self.own_cells(form, out) {
            return written.map(|()| self.answer.cursor().is_some());
        }
        let mut cells = Cells::default();
        let has_more = rows::each(self.answer, A::ROWS, &mut cells)?;
        if form == Form::Csv { cells.csv(out) } else { cells.tabs(out) }?;
        Ok(has_more)
    }

    fn own_cells(&self, form: Form, out: &mut Stdout<'_>) -> Option<io::Result<()>> {
        let mut style = csv::WriterBuilder::new();
        let mut cell: fn(&[u8]) -> String = |bytes| escape::csv_cell(&escape::ascii(bytes)).into();
        if form == Form::Raw {
            cell = escape::ascii;
            style.delimiter(b'\t').quote_style(csv::QuoteStyle::Never).has_headers(false);
        }
        let mut csv = style.from_writer(out);
        let written = self.answer.escaped_cells(&mut csv, cell)?;
        Some(written.map_err(rows::io_error).and_then(|()| csv.flush()))
    }
}

/// Prints the lines of a page as notes.
fn note(environment: &mut Environment<'_>, write: impl FnOnce(&mut Page)) {
    let mut page = Page::new(usize::MAX, Paint::new(false));
    write(&mut page);
    page.finish().lines().filter(|line| !line.is_empty()).for_each(|line| environment.note(line));
}

type Stdout<'a> = BufWriter<&'a mut dyn Write>;

/// An answer may have hundreds of megabytes, so it is printed while it is made.
fn buffered<T>(
    environment: &mut Environment<'_>,
    print: impl FnOnce(&mut Stdout<'_>) -> io::Result<T>,
) -> io::Result<T> {
    let mut out = Stdout::with_capacity(1 << 16, environment.stdout);
    let printed = print(&mut out)?;
    out.flush().map(|()| printed)
}

/// The text of an error for stderr, up to four lines. `asked` is the source, for an error that does
/// not know its place.
#[must_use]
pub fn report(error: &CliError, asked: Option<String>, paint: Paint) -> String {
    let head = format!("error[{}]:", error.code().name);
    let mut out = format!("{} {}\n", paint.problem(&head), escape::text(&error.to_string()));
    if let Some(place) = error.place().or(asked) {
        let _ = writeln!(out, "  where: {}", escape::text(&place));
    }
    let _ = writeln!(out, "  why:   {}", escape::text(&error.why()));
    let _ = writeln!(out, "  try:   {}", escape::text(&error.hint()));
    out
}
