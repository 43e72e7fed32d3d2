//! The commands of a chapter and their expected output.
//!
//! ```text
//! $ neokv 2>neokv.log &
//! $ redis-cli -p 16379 PING  # repeat until the server is up
//! PONG
//! $ neoctl get missing  # exit 1
//! …
//! ```

use std::path::Path;
use std::time::{Duration, Instant};

use crate::page::{Fault, Page};
use crate::pattern;
use crate::shell::{Outcome, Shell};

/// How long a command that is marked `# repeat` is repeated.
const PATIENCE: Duration = Duration::from_secs(90);

/// The pause between two repetitions.
const PAUSE: Duration = Duration::from_millis(200);

/// A command and what it should print.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The command, without prompts.
    pub command: String,
    /// A [`pattern`] for its output.
    pub expected: String,
    /// Where it starts in the page.
    offset: usize,
}

impl Step {
    /// The comment at the end of the command.
    fn comment(&self) -> &str {
        let mut comments = self.command.lines().filter_map(|line| line.rsplit_once(" # "));
        comments.next_back().map_or("", |(_, comment)| comment)
    }

    fn is_repeated(&self) -> bool {
        self.comment().starts_with("repeat")
    }

    fn status(&self) -> u8 {
        let after = self.comment().split_once("exit ").map_or("", |(_, after)| after);
        let digits: String = after.chars().take_while(char::is_ascii_digit).collect();
        digits.parse().unwrap_or(0)
    }

    /// Runs the command, repeatedly if its comment says so.
    fn run(&self, shell: &mut Shell) -> Result<Outcome, String> {
        let start = Instant::now();
        loop {
            let outcome = shell
                .run(&self.command)
                .map_err(|error| format!("failed to run `{}`: {error}", self.command))?;
            let Outcome { output, status } = &outcome;
            if *status == self.status() && pattern::matches(&self.expected, output) {
                return Ok(outcome);
            }
            if !self.is_repeated() || start.elapsed() > PATIENCE {
                let (command, expected, wanted) = (&self.command, &self.expected, self.status());
                return Err(format!(
                    "$ {command}\n--- expected, with exit status {wanted}:\n{expected}\
                     --- got, with exit status {status}:\n{output}"
                ));
            }
            std::thread::sleep(PAUSE);
        }
    }
}

/// The steps of all `console` blocks of `page`.
///
/// # Errors
/// A block does not start with a command, or a repeated command has no output.
pub fn steps(page: &Page) -> Result<Vec<Step>, Fault> {
    let mut all = Vec::new();
    for block in page.blocks_of("console") {
        let mut steps: Vec<Step> = Vec::new();
        let mut offset = block.span.start + "```console\n".len();
        for line in block.text.lines() {
            match (line.strip_prefix("$ "), line.strip_prefix("> "), steps.last_mut()) {
                (Some(command), _, _) => {
                    steps.push(Step { command: command.into(), expected: String::new(), offset });
                }
                (_, Some(more), Some(step)) if step.expected.is_empty() => {
                    step.command.extend(["\n", more]);
                }
                (_, _, Some(step)) => step.expected.extend([line, "\n"]),
                (_, _, None) => return Err(page.fault(offset, "expected a command after `$ `")),
            }
            offset += line.len() + 1;
        }
        all.append(&mut steps);
    }
    if let Some(step) = all.iter().find(|step| step.is_repeated() && step.expected.is_empty()) {
        return Err(page.fault(step.offset, "a reader needs output to know when to stop repeating"));
    }
    Ok(all)
}

/// Runs the transcripts of `page` in one shell, and passes each step that succeeds to `seen`.
///
/// # Errors
/// The first command whose output or exit status differs, or a job that is left running.
pub fn run(
    page: &Page,
    programs: &Path,
    mut seen: impl FnMut(&Step, &Outcome),
) -> Result<(), Fault> {
    let steps = steps(page)?;
    let mut shell = Shell::start(programs)
        .map_err(|error| page.fault(0, format!("failed to start a shell: {error}")))?;
    for step in &steps {
        seen(step, &step.run(&mut shell).map_err(|why| page.fault(step.offset, why))?);
    }
    // The reader's next chapter needs the same ports.
    let end = page.text.trim_end().len();
    match shell.run("jobs -r") {
        Ok(jobs) if jobs.output.is_empty() => Ok(()),
        Ok(jobs) => Err(page.fault(end, format!("the chapter leaves running: {}", jobs.output))),
        Err(error) => Err(page.fault(end, format!("failed to list the jobs: {error}"))),
    }
}
