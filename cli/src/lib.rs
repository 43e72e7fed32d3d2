//! `neoctl`: decodes and explains every byte that NeoKV stores, looks into the directory of a
//! store, and operates a live cluster.
//!
//! ```text
//!  arguments ──► args ──► command/* ──► one typed answer ──► output::table   what a person reads
//!                            │                          └──► output::json    what a script reads
//!                            ▼
//!        bytes_input   neokv_inspect (a store, read-only)   cluster (its meta servers)
//! ```
//!
//! Three sources of answers:
//!
//! * **Bytes** alone: `explain`, `decode`, `encode`, `slot of`.
//! * **One store**, named by `--dir`: keys, logs, Regions, files. Its server may be stopped, killed
//!   or running. [`neokv_inspect`] reads it and returns plain values; this crate has the arguments
//!   and the printers. With `--replay` the answer is about a copy of the directory to which the
//!   server's own code has applied the log.
//! * **A live cluster**, named by `--meta`: its meta servers ([`cluster`]), the leader of a Region
//!   ([`target`]), or all its stores ([`survey`]).
//!
//! Where both could answer, the command line decides; then `NEOKV_META`, if it is set; then the
//! directory. Each answer begins with its source.
//!
//! # The modules
//!
//! Each module uses only those above it; a test of the workspace holds that. All but
//! `environment` are internal, and hidden from this documentation.
//!
//! | module | what it is |
//! | --- | --- |
//! | `environment` | streams, terminal, time, environment variables |
//! | `concurrent` | asking several servers at once |
//! | `code` | exit codes, and the codes of errors |
//! | `error` | why there is no answer |
//! | [`input`] | paths and secrets from flags, variables and profiles |
//! | [`guard`] | what a change needs: `--write`, a confirmation |
//! | [`bytes_input`] | how bytes are written on a command line |
//! | `moment` | how a time is written on a command line |
//! | [`replay`] | the state with the log applied |
//! | [`model`] | the meta servers' description of a cluster, decoded |
//! | [`cluster`] | a live cluster, asked through its meta servers |
//! | [`output`] | answers and their printers |
//! | [`redis`] | a Redis client |
//! | `leadership` | whether a store that is read as a leader still is one |
//! | [`target`] | which store is asked |
//! | [`recorded`] | a cluster as one meta server has recorded it |
//! | `server_catalog` | one server's users, function libraries and settings |
//! | [`survey`] | how every replica is at one moment |
//! | [`health`] | the verdict on a survey |
//! | [`timings`] | latency percentiles between two polls |
//! | [`load`] | how many commands each slot gets |
//! | [`variables`] | the environment variable of each option |
//! | [`args`] | the command line |
//! | [`profile`] | options under a name |
//! | [`completion`] | what a shell offers for Tab |
//! | [`command`] | the commands: each makes one typed answer |
//! | [`watch`] | the same command again and again |
//! | [`capture`] | the page of a command as a text, for lessons and `neotui` |
//! | `web` | the web console's server |
//! | [`playground`] | servers on this machine |
//! | [`learn`] | lessons and the quiz |
//!
//! # The contract
//!
//! * stdout has the answer and nothing else; notes and errors go to stderr.
//! * Every command makes one typed answer ([`output::Answer`]); each printer prints all of them.
//!   Piping changes no format: it only drops colour and the limits of the terminal.
//! * An answer from a store or a cluster begins with where it comes from and in which state that
//!   was. Nothing is guessed silently.
//! * What cannot be decoded is marked, and the rest is shown all the same.
//! * Nothing is changed without `--write`, and the meta servers refuse what the cluster could not
//!   bear. `--replay` writes to a copy that is removed at the end.
//! * The exit code is one of [`Exit`]; a reader that stops reading (`| head`) is not a failure.
//!
//! [`run`] is the whole program without the process around it: tests call it with buffers for
//! streams and a fixed time.
//!
//! # What it is not
//!
//! It knows no internals of the Raft layer, so that it works on the directory of a dead node.

#[doc(hidden)]
pub mod args;
#[doc(hidden)]
pub mod bytes_input;
#[doc(hidden)]
pub mod capture;
#[doc(hidden)]
pub mod cluster;
mod code;
#[doc(hidden)]
pub mod command;
#[doc(hidden)]
pub mod completion;
#[doc(hidden)]
pub mod concurrent;
mod environment;
mod error;
#[doc(hidden)]
pub mod guard;
#[doc(hidden)]
pub mod health;
#[doc(hidden)]
pub mod input;
mod leadership;
#[doc(hidden)]
pub mod learn;
#[doc(hidden)]
pub mod load;
#[doc(hidden)]
pub mod model;
mod moment;
#[doc(hidden)]
pub mod output;
#[doc(hidden)]
pub mod playground;
#[doc(hidden)]
pub mod profile;
#[doc(hidden)]
pub mod recorded;
#[doc(hidden)]
pub mod redis;
#[doc(hidden)]
pub mod replay;
mod server_catalog;
#[doc(hidden)]
pub mod survey;
#[doc(hidden)]
pub mod target;
#[doc(hidden)]
pub mod timings;
#[doc(hidden)]
pub mod variables;
#[doc(hidden)]
pub mod watch;
mod web;

use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::process::ExitCode;

use args::{Action, Interactive, Invocation, Raft};
use clap::CommandFactory as _;
pub use code::{Code, Exit};
pub use environment::{Environment, Progress, now_ms, with_process};
pub use error::CliError;
use output::paint::Paints;

/// The program: arguments, streams and time of this process.
#[must_use]
pub fn main() -> ExitCode {
    completion::answer_shell();
    let exit = environment::with_process(|environment| run(std::env::args_os(), environment));
    ExitCode::from(exit.code())
}

/// Runs one command. `arguments` begin with the program's name.
pub fn run(
    arguments: impl IntoIterator<Item = OsString>,
    environment: &mut Environment<'_>,
) -> Exit {
    let line: Vec<OsString> = arguments.into_iter().collect();
    let mut read = match Invocation::read(Invocation::with_variables(), &line) {
        Ok(read) => read,
        Err(error) => return usage(&error, &line, environment),
    };
    let answered = match read.args.profile.clone() {
        None => answer(&read, &line, environment),
        // The line is read once more, with other defaults.
        Some(name) => {
            profile::apply(Invocation::with_variables(), &name, environment).and_then(|command| {
                read = Invocation::read(command, &line)
                    .map_err(|error| profile::invalid(&name, error, environment))?;
                answer(&read, &line, environment)
            })
        }
    };
    match answered {
        Ok(exit) => exit,
        Err(CliError::Output(error)) if error.kind() == std::io::ErrorKind::BrokenPipe => Exit::Ok,
        Err(error) => {
            let paint = Paints::choose(read.args.output.color, environment).stderr;
            let asked = match read.action {
                Action::Interactive(Interactive::Learn { .. }) => "the lessons".into(),
                _ => read.args.target.place(),
            };
            let report = output::report(&error, Some(asked), paint);
            // If stderr is closed as well, the exit code is what is left to say it.
            let _closed = environment.stderr.write_all(report.as_bytes());
            error.code().exit
        }
    }
}

fn answer(
    Invocation { args, action }: &Invocation,
    line: &[OsString],
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    if args.verbose {
        let filter = "neoctl=debug,neokv_backup=debug,neokv_inspect=debug";
        let calls = tracing_subscriber::fmt().with_env_filter(filter);
        let calls = calls.without_time().with_level(false).with_target(false).with_ansi(false);
        // It would tell stderr that stderr is closed, and panic.
        let _set_before = calls.log_internal_errors(false).with_writer(std::io::stderr).try_init();
    }
    let args = &mut args.clone();
    let shows_keys = matches!(action, Action::Get(_) | Action::DumpKey(_) | Action::Keys(_));
    args.target.needs_log = shows_keys && !args.target.offline;
    match (action, args.watch) {
        (_, Some(pause)) => watch::repeat(args, action, pause, environment),
        (Action::Raft(Raft::Log(log)), _) if log.follow => {
            watch::follow_log(args, log, environment)
        }
        (Action::Changes(options), _) => command::changes::run(args, options, environment),
        (Action::Interactive(command), _) => match command {
            Interactive::Tui { .. } => Err(become_tui(line)),
            Interactive::Learn { lesson } => {
                learn::console::run_lessons(args, lesson.as_deref(), environment)
            }
            Interactive::Quiz { seed } => learn::console::run_quiz(args, *seed, environment),
            Interactive::Playground(options) => playground::execute(args, options, environment),
        },
        (Action::Web(options), _) => web::run(args, *options, environment),
        _ => command::execute(args, action, environment),
    }
}

/// Starts `neotui` in place of this process, with the same options. Returns only if that fails.
fn become_tui(line: &[OsString]) -> CliError {
    // An earlier "tui" is the value of an option: with that the line is not whole yet.
    let is_whole = |at: &usize| {
        line.get(..=*at).is_some_and(|head| Invocation::read(Invocation::command(), head).is_ok())
    };
    let command = (0..line.len()).find(is_whole);
    let options = line.iter().enumerate().skip(1).filter(|(at, _)| Some(*at) != command);
    let mut tui = std::process::Command::new(playground::program("neotui"));
    CliError::local("start neotui", tui.args(options.map(|(_, option)| option)).exec())
}

/// Help and version are answers; everything else that clap says is a mistake in the arguments.
fn usage(error: &clap::Error, line: &[OsString], environment: &mut Environment<'_>) -> Exit {
    let text = error.render().to_string();
    if error.use_stderr() {
        let _closed = environment.stderr.write_all(text.as_bytes());
        let notes = variables::behind(error, &Invocation::with_variables(), line);
        notes.iter().for_each(|note| environment.note(note));
        Exit::Usage
    } else {
        let _closed = environment.stdout.write_all(text.as_bytes());
        Exit::Ok
    }
}
