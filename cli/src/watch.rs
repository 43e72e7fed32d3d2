//! `--watch 2s`: the same command again and again, until Ctrl-C or until nobody reads.
//!
//! A terminal is drawn anew each time. A pipe gets one line of JSON for each answer. An error that
//! may pass does not end it: people watch a cluster when parts of it come and go.

use std::thread;
use std::time::Duration;

use crate::args::{Action, Globals, RaftLog};
use crate::code::Exit;
use crate::command;
use crate::command::raft::{self, Followed};
use crate::environment::{self, Environment};
use crate::error::CliError;
use crate::output::escape;
use crate::output::paint::Paints;
use crate::output::stream::Stream;
use crate::output::{self, Form};
use crate::target::About;

/// Puts the cursor of a terminal at the top, and clears what is below.
const CLEAR: &[u8] = b"\x1b[H\x1b[J";

/// Runs a command after each pause.
///
/// # Errors
/// The arguments are wrong, or the answer cannot be printed.
pub(crate) fn repeat(
    args: &Globals,
    action: &Action,
    pause: Duration,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    if args.guard.write || args.target.replay {
        return Err(CliError::Usage {
            what: "--watch cannot be used with --write or --replay".into(),
            why: "--watch reruns the command, which would repeat the write or the log replay"
                .into(),
            hint: "run the command once, without --watch".into(),
        });
    }
    let mut args = args.clone();
    let is_terminal = environment.columns.is_some();
    if !is_terminal && matches!(args.output.form, Form::Table | Form::Json) {
        environment.note("stdout is not a terminal, so --watch prints one line of JSON per result");
        args.output.form = Form::JsonLine;
    }
    let mut stream = Stream::new(args.output);
    loop {
        // The answer before stays on the screen until this one is whole.
        let (mut stdout, mut stderr) = (Vec::new(), Vec::new());
        let mut once = Environment {
            stdin: &mut Closed,
            stdout: &mut stdout,
            stderr: &mut stderr,
            lines: None,
            now_ms: environment::now_ms(),
            ..*environment
        };
        if let Err(error) = command::execute(&args, action, &mut once) {
            let stays = matches!(error.code().exit, Exit::Usage | Exit::Refused);
            if stays || matches!(error, CliError::Input(_)) {
                return Err(error);
            }
            let paint = Paints::choose(args.output.color, environment).stderr;
            stderr.extend(output::report(&error, Some(args.target.place()), paint).bytes());
        }
        match is_terminal {
            true => output::write(&[CLEAR, &stdout].concat(), environment)?,
            false => stream.write(&stdout, environment)?,
        }
        // If stderr is closed, the answers may still be read.
        let _closed = environment.stderr.write_all(&stderr);
        thread::sleep(pause);
    }
}

/// `raft log --follow`: prints the last entries, and then each one when it is committed. One that
/// is not might still be replaced.
///
/// # Errors
/// The first look fails, or the entries cannot be printed.
pub(crate) fn follow_log(
    args: &Globals,
    log: &RaftLog,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    const PAUSE: Duration = Duration::from_millis(250);
    let mut stream = Stream::new(args.output);
    let (mut log, mut is_first) = (log.clone(), true);
    loop {
        let opened = args.target.open(About::Region(log.region), environment::now_ms());
        match opened.and_then(|(source, header)| Ok((raft::log(&log, &source)?, header))) {
            Ok((mut found, header)) => {
                let positions = found.0.state.positions();
                found.0.entries.retain(|entry| Some(entry.index) <= positions.committed);
                if let Some((from, purged)) =
                    log.from.zip(positions.purged).filter(|(from, purged)| from <= purged)
                {
                    environment
                        .note(&format!("Raft log entries {from} to {purged} have been purged"));
                }
                // The limit may have ended the first look before what is committed.
                let cut = found.0.entries.last().filter(|_| found.0.more && log.from.is_some());
                let last = cut.map(|entry| entry.index).or(positions.committed).unwrap_or(0);
                (log.from, log.limit) = (log.from.max(Some(last.saturating_add(1))), 0);
                if is_first || !found.0.entries.is_empty() {
                    stream.print(&Followed(found), is_first.then_some(&header), environment)?;
                }
            }
            Err(error) if is_first => return Err(error),
            Err(error) => environment.note(&escape::text(&format!("{error}: {}", error.why()))),
        }
        is_first = false;
        thread::sleep(PAUSE);
    }
}

/// In place of standard input, which would be empty from the second time on.
struct Closed;

impl std::io::Read for Closed {
    fn read(&mut self, _: &mut [u8]) -> std::io::Result<usize> {
        Err(std::io::Error::other("standard input cannot be used with --watch"))
    }
}
