//! `neoctl learn` and `neoctl quiz`: pages go to stdout, and choices are lines of stdin.

use super::{LESSONS, Lesson, Student};
use crate::args::Args;
use crate::code::Exit;
use crate::environment::Environment;
use crate::error::CliError;
use crate::output::listing::{Listed, Listing, cells};
use crate::output::paint::{Paints, Tone};
use crate::output::{self, Options};

/// Longer lines of prose are hard to read.
const WIDEST: usize = 100;

struct Console<'a, 'e> {
    options: Options,
    environment: &'a mut Environment<'e>,
}

/// Plays a lesson, or lists all.
///
/// # Errors
/// There is no such lesson, or its servers do not start.
pub fn learn(
    args: &Args,
    name: Option<&str>,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    let Some(name) = name else {
        return output::print(&Listing::from_iter(LESSONS), None, &args.output, environment);
    };
    let lesson =
        LESSONS.iter().find(|lesson| lesson.name == name || name.parse() == Ok(lesson.number));
    let lesson = lesson.ok_or_else(|| CliError::Missing {
        what: format!("there is no lesson {name}"),
        why: format!("there are {}", LESSONS.map(|lesson| lesson.name).join(", ")),
        hint: "neoctl learn",
    })?;
    lesson.play(&mut Console { options: args.output, environment }).map(|()| Exit::Ok)
}

/// Asks about the store or cluster that the options name.
///
/// # Errors
/// That gives no answer.
pub fn quiz(
    args: &Args,
    seed: Option<u64>,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    let now_ms = environment.now_ms;
    super::quiz(
        &mut Console { options: args.output, environment },
        &args.target,
        seed.unwrap_or(now_ms),
        now_ms,
    )
    .map(|()| Exit::Ok)
}

impl Student for Console<'_, '_> {
    fn columns(&self) -> usize {
        self.options.width.or(self.environment.columns).unwrap_or(WIDEST).min(WIDEST)
    }

    fn see(&mut self, page: &str) -> Result<(), CliError> {
        let paint = Paints::choose(self.options.color, self.environment).stdout;
        let page: String =
            Tone::pieces(page).into_iter().map(|(tone, text)| paint.styled(tone, text)).collect();
        output::write(page.as_bytes(), self.environment)
    }

    fn choose(&mut self, choices: usize) -> Result<Option<usize>, CliError> {
        loop {
            let line = self
                .environment
                .ask("Your letter, or Enter to just see")
                .map_err(CliError::Input)?;
            let chosen = ('a'..)
                .take(choices)
                .position(|letter| line.trim().to_lowercase() == letter.to_string());
            if chosen.is_some() || line.trim().is_empty() || !self.environment.stdin_is_terminal {
                return Ok(chosen);
            }
        }
    }
}

impl Listed for Lesson {
    const SCHEMA: &'static str = "lessons";
    const TITLES: &'static [&'static str] = &[">lesson", "name", "about"];
    const NONE: &'static str = "There is no lesson.";
    const REMARK: &'static str =
        "neoctl learn NAME plays one, on servers of its own. Your data is not touched.";

    fn cells(&self) -> Vec<String> {
        cells(&[&self.number, &self.name, &self.title])
    }
}
