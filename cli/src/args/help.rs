//! The program's own help: its commands in groups, on one screen with `-h` and in full with
//! `--help`.

use clap::Command;
use neokv_encoding::explain::columns::break_lines;

/// Every top-level command, by what it is for.
pub(super) const GROUPS: [(&str, &[&str]); 7] = [
    ("Learn", &["learn", "quiz", "playground", "tui", "web", "trace"]),
    (
        "Keys and bytes",
        &["get", "keys", "dump-key", "time", "changes", "explain", "decode", "encode"],
    ),
    ("Raft and cluster", &["raft", "region", "slot", "store", "meta", "namespace"]),
    ("Files", &["sst", "cf", "wal", "flush", "compact", "verify"]),
    ("Diagnose", &["status", "doctor", "top", "bench", "audit", "log-level", "debug"]),
    ("Save and move", &["backup", "restore", "recover", "import", "import-users", "export"]),
    ("Shell", &["completions", "man"]),
];

const SHORT_EXAMPLES: &str = "\
Examples:
  neoctl learn                            take interactive lessons
  neoctl --meta 10.0.0.1:8010 status      show whether a cluster is healthy";

const SHORT_END: &str = "\
Commands read a --dir or the cluster at --meta, and need --write to change it.
neoctl COMMAND --help explains one command, and neoctl --help lists all options.";

const TEMPLATE: &str = "{about}\n\n{before-help}{all-args}{after-help}";
const USAGE: &str = "neoctl [OPTIONS] <COMMAND>";

/// Columns of the help, and those before the description of a command.
const WIDTH: usize = 80;
const INDENT: usize = 16;

/// Replaces clap's flat list of the commands, which has no groups.
pub(super) fn grouped(program: Command) -> Command {
    let names = GROUPS.map(|(title, names)| format!("  {title:<18}{}", names.join(" ")));
    let short = format!("{SHORT_EXAMPLES}\n\nUsage: {USAGE}\n\nCommands:\n{}", names.join("\n"));
    let described = GROUPS.map(|(title, names)| {
        let commands = names.iter().filter_map(|name| program.find_subcommand(name));
        format!("{title}:\n{}", Vec::from_iter(commands.map(describe)).join("\n"))
    });
    let long = format!("{}\n\nUsage: {USAGE}\n\n{}", super::EXAMPLES, described.join("\n\n"));
    program
        .help_template(TEMPLATE)
        .override_usage(USAGE)
        .before_help(short)
        .before_long_help(long)
        .after_help(SHORT_END)
        .after_long_help(super::AFTER)
        .mut_args(|arg| arg.hide_short_help(true))
        .mut_subcommands(|command| command.hide(true))
}

fn describe(command: &Command) -> String {
    let about = command.get_about().map(ToString::to_string).unwrap_or_default();
    let lines = break_lines(&about, WIDTH - INDENT).join(&format!("\n{:INDENT$}", ""));
    format!("{:<INDENT$}{lines}", format!("  {}", command.get_name()))
}
