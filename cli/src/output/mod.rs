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
//! * [`listing`]: answers that are one table.
//! * [`pager`]: pages that are longer than the terminal.
//! * [`json`]: numbers and bytes for scripts.
//! * [`rows`]: one line for each row of an answer: JSON lines, CSV, raw.
//! * [`yaml`]: the JSON form with indents.
//! * [`stream`]: several answers, one after the other.
//! * [`viewer`]: values in JSON or MessagePack.
//! * [`stored_key`]: keys by meaning.
//! * [`command_line`]: commands as a person would type them.
//! * [`header`]: where an answer comes from.
//! * [`amount`]: bytes and times for people.
//! * [`paint`]: who gets colour, and what it looks like.

pub mod amount;
pub mod command_line;
pub mod header;
pub mod json;
pub mod listing;
mod pager;
pub mod paint;
pub mod rows;
pub mod stored_key;
pub mod stream;
pub mod table;
pub mod viewer;
pub mod yaml;

use std::fmt::Write as _;
use std::io::{self, BufWriter, Write};

use clap::{Args, ValueEnum};
use serde::Serialize;
use serde::ser::{SerializeMap as _, Serializer};

use self::header::Header;
pub use self::paint::Paint;
use self::paint::{Color, Paints};
use self::rows::Cells;
use self::table::Page;
use crate::code::Exit;
use crate::environment::Environment;
use crate::error::CliError;

/// Place of the first option of every command in help: behind the command's own options.
pub(crate) const GLOBAL: usize = 500;

/// How the answer is printed.
#[derive(Clone, Copy, Debug, Args)]
pub struct Options {
    /// Form of the answer
    #[arg(
        id = "output",
        short,
        long,
        global = true,
        display_order = GLOBAL + 1,
        value_name = "FORM",
        value_enum,
        default_value_t = Form::Table
    )]
    pub form: Form,
    /// Colour; auto asks the terminal and NO_COLOR
    #[arg(
        long,
        global = true,
        display_order = GLOBAL + 2,
        value_name = "WHEN",
        value_enum,
        default_value_t = Color::Auto
    )]
    pub color: Color,
    /// Columns that tables keep to [default: the terminal's; no limit when piped]
    #[arg(long, global = true, display_order = GLOBAL + 3, value_name = "N")]
    pub width: Option<usize>,
    /// Print a long page at once, and not through PAGER or less
    #[arg(long, global = true, display_order = GLOBAL + 3)]
    pub no_pager: bool,
}

/// Form of the answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Form {
    /// For people
    Table,
    /// For scripts: one object, with the name and version of its schema
    Json,
    /// One JSON object for each row
    Jsonl,
    /// The same object as json
    Yaml,
    /// Titles, then one line for each row
    Csv,
    /// Rows with tabs and no titles; of get and encode the bytes themselves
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
    if exit == Exit::NotUnderstood && options.form == Form::Table {
        environment.note("not everything was understood; the places are marked ⚠");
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
                serde_json::to_writer_pretty(&mut *out, self)?;
                writeln!(out)
            }),
            Form::JsonLine => buffered(environment, |out| {
                serde_json::to_writer(&mut *out, self)?;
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
                    environment.note("there are more rows: --limit N, --limit 0 for all");
                }
                if let Some(cursor) = self.answer.cursor() {
                    environment.note(&format!("go on with --from {cursor}"));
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
            return rows::each(self.answer, A::ROWS, &mut |_| Ok(()));
        }
        if form == Form::Jsonl {
            return rows::each(self.answer, A::ROWS, &mut |row| {
                out.write_all(row.json)?;
                out.write_all(b"\n")
            });
        }
        if let Some(written) = self.own_cells(form, out) {
            return written.map(|()| self.answer.cursor().is_some());
        }
        let mut cells = Cells::default();
        let has_more = rows::each(self.answer, A::ROWS, &mut |row| cells.push(&row))?;
        if form == Form::Csv { cells.csv(out) } else { cells.tabs(out) }?;
        Ok(has_more)
    }

    fn own_cells(&self, form: Form, out: &mut Stdout<'_>) -> Option<io::Result<()>> {
        let mut style = csv::WriterBuilder::new();
        if form == Form::Raw {
            style.delimiter(b'\t').quote_style(csv::QuoteStyle::Never).has_headers(false);
        }
        let mut csv = style.from_writer(out);
        Some(self.answer.cells(&mut csv)?.map_err(rows::io_error).and_then(|()| csv.flush()))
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
    let mut out = format!("{} {error}\n", paint.problem(&head));
    if let Some(place) = error.place().or(asked) {
        let _ = writeln!(out, "  where: {place}");
    }
    let _ = writeln!(out, "  why:   {}", error.why());
    let _ = writeln!(out, "  try:   {}", error.hint());
    out
}
