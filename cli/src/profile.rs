//! Profiles: options under a name, in `~/.config/neokv/neoctl.toml`.
//!
//! ```toml
//! [shop]                                    # neoctl --profile shop store list
//! meta = "10.0.0.1:8010,10.0.0.2:8010"
//! timeout = "30s"
//! ```
//!
//! A profile has the options that every command has. It takes the place of all their environment
//! variables, so that the addresses of one cluster never meet the certificates of another. The
//! command line still comes first.

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::{Arg, Command, CommandFactory as _};

use crate::args::Args;
use crate::environment::Environment;
use crate::error::CliError;
use crate::variables;

/// The same command line, with the options of a profile as its defaults.
///
/// # Errors
/// The file cannot be read, lacks the profile, or names an option that no profile may set.
pub fn apply(
    command: Command,
    name: &str,
    environment: &Environment<'_>,
) -> Result<Command, CliError> {
    // `neotui` reads the same file, and passes over what only `neoctl` has.
    let own = Args::command();
    let known: Vec<&str> = own.get_arguments().filter_map(settable).collect();
    let file = file(environment);
    let failed = |why: String| CliError::Usage {
        what: format!("cannot use the profile {name}"),
        why: format!("{}: {why}", file.display()),
        hint: format!("a table [{name}] there, with strings for some of {}", known.join(", ")),
    };
    let text = std::fs::read_to_string(&file).map_err(|error| failed(error.to_string()))?;
    let profiles: BTreeMap<String, BTreeMap<String, String>> =
        toml::from_str(&text).map_err(|error| failed(error.message().to_owned()))?;
    let names = || profiles.keys().collect::<Vec<_>>();
    let profile = profiles.get(name).ok_or_else(|| failed(format!("it has {:?}", names())))?;
    if let Some(option) = profile.keys().find(|option| !known.contains(&option.as_str())) {
        return Err(failed(format!("no profile can set {option}")));
    }
    Ok(command.mut_args(|arg| {
        match settable(&arg)
            .filter(|option| known.contains(option))
            .map(|option| profile.get(option))
        {
            Some(Some(value)) => arg.env(None).default_value(value),
            Some(None) => arg.env(None),
            None => arg,
        }
    }))
}

/// The name of an option that a profile may set.
fn settable(arg: &Arg) -> Option<&str> {
    variables::option(arg).filter(|name| *name != "profile")
}

fn file(environment: &Environment<'_>) -> PathBuf {
    let path = |name| (environment.variable)(name).filter(|it| !it.is_empty()).map(PathBuf::from);
    let folder =
        path("XDG_CONFIG_HOME").unwrap_or_else(|| path("HOME").unwrap_or_default().join(".config"));
    folder.join("neokv/neoctl.toml")
}
