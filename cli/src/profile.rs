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
use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use clap::error::ContextKind;
use clap::{Arg, Command, CommandFactory as _};

use crate::args::Invocation;
use crate::environment::Environment;
use crate::error::CliError;
use crate::{input, variables};

/// Maximum size of the profile file.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// The same command line, with the options of a profile as its defaults.
///
/// # Errors
/// The file cannot be read, is larger than 1 MiB, lacks the profile, or names an option that no
/// profile may set.
pub fn apply(
    command: Command,
    name: &str,
    environment: &Environment<'_>,
) -> Result<Command, CliError> {
    // `neotui` reads the same file, and passes over what only `neoctl` has.
    let own = Invocation::command();
    let known: Vec<&str> = own.get_arguments().filter_map(settable).collect();
    let file = file(environment);
    let failed = |why: String| CliError::Usage {
        what: format!("failed to load profile {name}"),
        why: format!("{}: {why}", file.display()),
        hint: format!(
            "define a [{name}] table in that file; valid options are {}",
            known.join(", ")
        ),
    };
    let profile = read(&file, name).map_err(failed)?;
    if let Some(option) = profile.keys().find(|option| !known.contains(&option.as_str())) {
        return Err(failed(format!("{option} cannot be set in a profile")));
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

/// The error for a command line that is valid alone, but not with the values of a profile.
#[must_use]
pub fn invalid(name: &str, error: clap::Error, environment: &Environment<'_>) -> CliError {
    // clap names the option as `--output <FORMAT>`, and the file as `output`.
    let flag = error.get(ContextKind::InvalidArg).map(ToString::to_string);
    let text = input::without_secret(error, &[]).to_string();
    let cause = text.trim_start_matches("error: ").lines().take_while(|line| !line.is_empty());
    let mut cause = cause.map(str::trim).collect::<Vec<_>>().join(" ");
    if let Some(flag) = flag {
        let key = flag.trim_start_matches('-').split(' ').next().unwrap_or_default();
        cause = cause.replace(&flag, key);
    }
    CliError::usage(
        format!("failed to load profile {name}"),
        format!("{}: {cause}", file(environment).display()),
        format!("correct the value in the [{name}] table of that file"),
    )
}

/// The options of one profile. Errors quote no value, because it may be a secret.
fn read(file: &Path, name: &str) -> Result<BTreeMap<String, String>, String> {
    let mut bytes = Vec::new();
    let size = File::open(file)
        .and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes))
        .map_err(|error| error.to_string())?;
    if size as u64 > MAX_FILE_BYTES {
        return Err("the file is larger than the limit of 1 MiB".to_owned());
    }
    let text = String::from_utf8(bytes).map_err(|_| "the file is not valid UTF-8".to_owned())?;
    let profiles = toml::from_str::<toml::Table>(&text).map_err(|error| {
        let start = error.span().map_or(0, |span| span.start);
        let line = text.bytes().take(start).filter(|byte| *byte == b'\n').count() + 1;
        format!("invalid TOML at line {line}")
    })?;
    let Some(profile) = profiles.get(name).and_then(toml::Value::as_table) else {
        let tables = profiles.iter().filter(|(_, value)| value.is_table());
        let names: Vec<&String> = tables.map(|(name, _)| name).collect();
        return Err(format!("no such profile; the file defines {names:?}"));
    };
    let mut options = BTreeMap::new();
    for (option, value) in profile {
        // As a number, a secret such as 1_000 would silently become another one.
        let is_secret = option == "cluster-secret";
        let text = match value {
            toml::Value::String(text) => text.clone(),
            toml::Value::Integer(number) if !is_secret => number.to_string(),
            toml::Value::Float(number) if !is_secret => number.to_string(),
            toml::Value::Boolean(is_on) if !is_secret => is_on.to_string(),
            _ => return Err(format!("the value of {option} must be a quoted string")),
        };
        options.insert(option.clone(), text);
    }
    Ok(options)
}

/// The name of an option that a profile may set.
fn settable(arg: &Arg) -> Option<&str> {
    variables::option(arg).filter(|name| *name != "profile")
}

fn file(environment: &Environment<'_>) -> PathBuf {
    let path = |name| (environment.variable)(name).filter(|it| !it.is_empty()).map(PathBuf::from);
    let folder =
        path("XDG_CONFIG_HOME").unwrap_or_else(|| path("HOME").unwrap_or_default().join(".config"));
    neokv_options::expand_home(&folder).join("neokv/neoctl.toml")
}
