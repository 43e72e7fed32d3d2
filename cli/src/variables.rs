//! Options are also environment variables. A name follows from the option's place:
//!
//! ```text
//!   --tls-ca, of every command     NEOKV_TLS_CA
//!   keys list --limit              NEOCTL_KEYS_LIST_LIMIT
//! ```
//!
//! The command is in the name, because `--from` of `raft log` is not that of `keys list`. Such
//! a name does not begin as those of the servers do: they have a `NEOKV_WAL_LIMIT` of their own.

use std::ffi::OsString;

use clap::builder::{FalseyValueParser, TypedValueParser as _};
use clap::{Arg, Command};

/// Options that count only on the command line: a forgotten variable must not decide whether
/// something is changed, nor keep every command from ending.
const TYPED_ONLY: [&str; 4] = ["write", "yes", "dry-run", "watch"];

/// Commands whose options say what is changed. Those count only on the command line too.
const CHANGES: [&str; 9] = [
    "meta settings",
    "namespace put",
    "region add-peer",
    "recover apply",
    "recover recreate",
    "backup prune",
    "restore",
    "import",
    "import-users",
];

/// The same command line, which takes from the environment what it does not have.
#[must_use]
pub fn declare(program: Command) -> Command {
    let program = program.mut_args(|arg| match arg.get_long() {
        // To a server, NEOKV_TIMEOUT says when idle clients are closed.
        Some("timeout") => with_variable(arg, "NEOCTL"),
        _ => with_variable(arg, "NEOKV"),
    });
    program.mut_subcommands(|command| declare_below(command, ""))
}

fn declare_below(command: Command, above: &str) -> Command {
    let words = format!("{above} {}", command.get_name()).trim_start().to_owned();
    if CHANGES.contains(&words.as_str()) {
        return command;
    }
    let prefix = joined("NEOCTL", &words);
    let command = command.mut_args(|arg| match (words.as_str(), arg.get_long()) {
        // The other options of an export say which server is changed, and how.
        ("export", Some(name)) if name != "namespace" => arg,
        _ => with_variable(arg, &prefix),
    });
    command.mut_subcommands(|below| declare_below(below, &words))
}

fn joined(prefix: &str, word: &str) -> String {
    format!("{prefix}_{}", word.to_ascii_uppercase().replace(['-', ' '], "_"))
}

fn with_variable(arg: Arg, prefix: &str) -> Arg {
    let Some(variable) = option(&arg).map(|name| joined(prefix, name)) else { return arg };
    let (is_switch, switch) = (!arg.get_action().takes_values(), FalseyValueParser::new());
    // clap would count these as given, and then refuse the options that do not go with them.
    let says_nothing = std::env::var_os(&variable).is_some_and(|value| match is_switch {
        true => matches!(switch.parse(&Command::default(), None, value), Ok(false)),
        false => value.is_empty(),
    });
    let arg = if is_switch { arg.value_parser(switch) } else { arg };
    if says_nothing { arg } else { arg.env(variable).hide_env_values(true) }
}

/// The name of an option that has a variable.
pub(crate) fn option(arg: &Arg) -> Option<&str> {
    arg.get_long().filter(|name| !arg.is_hide_set() && !TYPED_ONLY.contains(name))
}

/// A sentence for each variable behind a refusal, which names an option that nobody has typed.
#[must_use]
pub fn behind(error: &clap::Error, command: &Command, line: &[OsString]) -> Vec<String> {
    let is_typed = |word: &str| line.iter().any(|typed| typed == word);
    let is_named = |option: &str| error.context().any(|(_, it)| it.to_string().contains(option));
    let own = command.get_arguments().filter_map(|arg| {
        let (variable, option) = (arg.get_env()?, format!("--{}", arg.get_long()?));
        (std::env::var_os(variable).is_some() && is_named(&option) && !is_typed(&option)).then(
            || {
                format!(
                    "{} is set in the environment, which is equivalent to passing {option}",
                    variable.display()
                )
            },
        )
    });
    let below = command
        .get_subcommands()
        .filter(|below| below.get_name_and_visible_aliases().into_iter().any(is_typed));
    own.chain(below.flat_map(|below| behind(error, below, line))).collect()
}
