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

use std::fmt::Write as _;
use std::io::{self, BufWriter, Write as _};

use clap::{Args, ValueEnum};
use serde::Serialize;

use self::header::Header;
use self::paint::{Color, Paint, Paints};
use self::rows::Rows;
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
        env = "NEOKV_OUTPUT",
        hide_env_values = true,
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
        env = "NEOKV_COLOR",
        hide_env_values = true,
        default_value_t = Color::Auto
    )]
    pub color: Color,
    /// Columns that tables keep to [default: the terminal's; no limit when piped]
    #[arg(
        long,
        global = true,
        display_order = GLOBAL + 3,
        value_name = "N",
        env = "NEOKV_WIDTH",
        hide_env_values = true
    )]
    pub width: Option<usize>,
    /// Print a long page at once, and not through PAGER or less
    #[arg(
        long,
        global = true,
        display_order = GLOBAL + 3,
        env = "NEOKV_NO_PAGER",
        hide_env_values = true,
        value_parser = clap::builder::FalseyValueParser::new()
    )]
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

    /// The same text as [`rows`] makes for this form, from an answer that may have millions of
    /// rows. The way through the JSON form takes kilobytes for each.
    fn lines(&self, _form: Form) -> Option<io::Result<Vec<u8>>> {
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

#[derive(Serialize)]
struct Envelope<'a, A> {
    schema: String,
    version: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    source: Option<&'a Header>,
    answer: &'a A,
    problems: Vec<String>,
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
    let mut problems: Vec<String> = source.map(Header::problems).unwrap_or_default();
    problems.extend(answer.problems());
    let exit = match (problems.is_empty(), answer.is_negative()) {
        (false, _) => Exit::NotUnderstood,
        (true, true) => Exit::Negative,
        (true, false) => Exit::Ok,
    };
    let schema = format!("neoctl.{}", A::SCHEMA);
    let envelope = Envelope { schema, version: A::VERSION, source, answer, problems };
    let bytes = envelope.render(options, environment).map_err(CliError::Output)?;
    if options.no_pager || options.form != Form::Table || !pager::show(&bytes, environment) {
        write(&bytes, environment)?;
    }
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
    fn render(&self, options: &Options, environment: &mut Environment<'_>) -> io::Result<Vec<u8>> {
        if let Some(lines) = self.answer.lines(options.form) {
            self.notes(self.answer.cursor().is_some(), environment);
            return lines;
        }
        let text = match options.form {
            Form::Table => {
                let columns = options.width.or(environment.columns).unwrap_or(usize::MAX);
                let paint = Paints::choose(options.color, environment).stdout;
                let mut page = Page::new(columns, paint);
                if let Some(source) = self.source {
                    source.page(&mut page);
                }
                self.answer.page(&mut page);
                page.finish()
            }
            // It may have hundreds of megabytes, so all but its line end is printed as it is made.
            Form::Json => {
                let mut stdout = BufWriter::with_capacity(1 << 16, &mut *environment.stdout);
                serde_json::to_writer_pretty(&mut stdout, self)?;
                stdout.flush()?;
                "\n".into()
            }
            Form::JsonLine => serde_json::to_string(&rows::tree(self)?)? + "\n",
            Form::Yaml => yaml_serde::to_string(&rows::tree(self)?).map_err(io::Error::other)?,
            Form::Jsonl => self.rows(environment)?.json_lines()?,
            Form::Csv => return self.rows(environment)?.csv(),
            Form::Raw => {
                let rows = self.rows(environment)?;
                return Ok(self.answer.raw().unwrap_or_else(|| rows.tabs().into_bytes()));
            }
        };
        Ok(text.into_bytes())
    }

    fn rows(&self, environment: &mut Environment<'_>) -> io::Result<Rows> {
        let rows = Rows::new(rows::tree(self.answer)?, A::ROWS);
        self.notes(rows.has_more, environment);
        Ok(rows)
    }

    /// What has no place in a row goes to stderr.
    fn notes(&self, has_more: bool, environment: &mut Environment<'_>) {
        let mut page = Page::new(usize::MAX, Paints::choose(Color::Never, environment).stderr);
        if let Some(source) = self.source {
            source.page(&mut page);
        }
        self.answer.problems().iter().for_each(|problem| page.problem(problem));
        if has_more {
            page.text("there are more rows: --limit N, --limit 0 for all");
        }
        self.answer
            .cursor()
            .iter()
            .for_each(|cursor| page.text(&format!("go on with --from {cursor}")));
        page.finish()
            .lines()
            .filter(|line| !line.is_empty())
            .for_each(|line| environment.note(line));
    }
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
