//! `neoctl learn` and `neoctl quiz`: pages go to stdout, and choices are lines of stdin.

use neokv_encoding::explain::columns::cut;
use serde::Serialize;

use super::{COURSE, Lesson, Student};
use crate::args::Globals;
use crate::code::Exit;
use crate::environment::Environment;
use crate::error::CliError;
use crate::output::columns::columns;
use crate::output::listing::{Listed, Listing};
use crate::output::paint::Tone;
use crate::output::stream::Stream;
use crate::output::table::Page;
use crate::output::{self, Answer, escape};

/// Longer lines of prose are hard to read.
const WIDEST: usize = 100;

/// Maximum columns of an invalid answer that a note repeats.
const LONGEST_ECHO: usize = 20;

struct Console<'a, 'e> {
    stream: Stream,
    environment: &'a mut Environment<'e>,
}

/// Plays a lesson, or lists all.
///
/// # Errors
/// There is no such lesson, or its servers do not start.
pub(crate) fn run_lessons(
    args: &Globals,
    name: Option<&str>,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    let Some(name) = name else {
        let listing = Listing::from_iter(COURSE.iter().copied());
        return output::print(&listing, None, &args.output, environment);
    };
    let lesson =
        COURSE.iter().find(|lesson| lesson.name == name || name.parse() == Ok(lesson.number));
    let names: Vec<_> = COURSE.iter().map(|lesson| lesson.name).collect();
    let lesson = lesson.ok_or_else(|| CliError::Missing {
        what: format!("there is no lesson {name}"),
        why: format!("available lessons: {}", names.join(", ")),
        hint: "neoctl learn",
    })?;
    lesson.play(&mut Console { stream: Stream::new(args.output), environment }).map(|()| Exit::Ok)
}

/// Asks about the store or cluster that the options name.
///
/// # Errors
/// That gives no answer.
pub(crate) fn run_quiz(
    args: &Globals,
    seed: Option<u64>,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    let now_ms = environment.now_ms;
    super::quiz(
        &mut Console { stream: Stream::new(args.output), environment },
        &args.target,
        seed.unwrap_or(now_ms),
        now_ms,
    )
    .map(|()| Exit::Ok)
}

impl Student for Console<'_, '_> {
    fn columns(&self) -> usize {
        self.stream.options.width.or(self.environment.columns).unwrap_or(WIDEST).min(WIDEST)
    }

    fn see(&mut self, page: &str) -> Result<(), CliError> {
        let pieces = Tone::pieces(page);
        let text = pieces.iter().map(|(_, text)| *text).collect();
        self.stream.print(&Said { text, pieces }, None, self.environment)
    }

    fn choose(&mut self, choices: usize) -> Result<Option<usize>, CliError> {
        loop {
            let line = self
                .environment
                .ask("Type a letter, or press Enter to see the answer")
                .map_err(CliError::Input)?;
            let chosen = ('a'..)
                .take(choices)
                .position(|letter| line.trim().to_lowercase() == letter.to_string());
            if chosen.is_some() || line.trim().is_empty() {
                return Ok(chosen);
            }
            let why = not_a_choice(line.trim(), choices);
            // A pipe has one line per question, so asking again would shift its later answers.
            if !self.environment.stdin_is_terminal {
                self.environment.note(&format!("{why}, so the question counts as unanswered"));
                return Ok(None);
            }
            self.environment.note(&why);
        }
    }
}

/// Says why `typed` does not answer a question with this many choices.
fn not_a_choice(typed: &str, choices: usize) -> String {
    let letters: Vec<String> = ('a'..).take(choices).map(String::from).collect();
    let typed = escape::quoted(cut(typed, LONGEST_ECHO).as_bytes());
    format!("{typed} is not one of the letters {}", letters.join(", "))
}

/// One page of a lesson.
#[derive(Serialize)]
struct Said<'a> {
    text: String,
    #[serde(skip)]
    pieces: Vec<(Tone, &'a str)>,
}

impl Answer for Said<'_> {
    const SCHEMA: &'static str = "lesson-page";

    fn page(&self, page: &mut Page) {
        let painted = self.pieces.iter().map(|(tone, text)| page.paint().styled(*tone, text));
        painted.collect::<String>().lines().for_each(|line| page.verbatim(line));
    }
}

impl Listed for Lesson {
    const SCHEMA: &'static str = "lessons";
    const NONE: &'static str = "No lessons are available.";
    const REMARK: &'static str =
        "Start one with neoctl learn NAME. Lessons use temporary servers, not your data.";

    columns! { it:
        ">lesson" => it.number,
        "name" => it.name,
        "about" => it.title,
    }
}
