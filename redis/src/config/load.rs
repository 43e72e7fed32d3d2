//! From the command line, the environment and the file to [`Settings`].
//!
//! [`neokv_options::loader`] finds the text of each option. This module parses it, or the default,
//! by the table. Each value remembers its [`Source`], for errors and for `--print-config`.

use super::command_line;
use super::error::ConfigError;
use super::event_classes::EventClasses;
use super::options::{Config, ConfigOption, OPTIONS};
use super::program::Program;
use super::redis_names;
use super::source::Source;
use super::value::OptionValue;
use clap::ArgMatches;
use neokv_encoding::metadata::PackLimit;
use neokv_options::loader::{self, Loaded};
use neokv_options::{check_secret, has_outer_whitespace, hide_stray_argument};
use std::ffi::{OsStr, OsString};

/// One option with its effective value.
#[derive(Clone, Debug)]
pub struct Setting {
    /// The table's row.
    pub option: &'static ConfigOption,
    /// What is in force.
    pub value: OptionValue,
    /// Which layer set it.
    pub source: Source,
}

/// The effective configuration: typed for the program, and as a list for CONFIG GET and
/// `--print-config`.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Whose they are.
    pub program: Program,
    /// Typed.
    pub config: Config,
    /// In the table's order.
    pub list: Vec<Setting>,
    /// Things worth a line in the log that are not errors.
    pub notes: Vec<String>,
}

impl Settings {
    /// How large this store's entries let a packed collection grow.
    pub(crate) fn pack_limit(&self) -> PackLimit {
        PackLimit::new(self.config.packed_bytes)
    }
}

/// What the command line asks for.
#[derive(Clone, Debug)]
pub enum Request {
    /// Serve with these settings.
    Serve(Settings),
    /// Print the settings as a configuration file and leave.
    PrintConfig(Settings),
}

/// Reads all layers for the standalone server: [`load_for`] with [`Program::Neokv`].
///
/// # Errors
/// Those of [`load_for`].
pub fn load(
    arguments: impl IntoIterator<Item = OsString>,
    environment: impl IntoIterator<Item = (OsString, OsString)>,
) -> Result<Request, ConfigError> {
    load_for(Program::Neokv, arguments, environment)
}

/// Reads all layers. `arguments` starts with the program's name; `environment` may hold foreign
/// variables. An option that the program does not have keeps its default.
///
/// # Errors
/// [`ConfigError`]; its `Usage` variant is also how `--help` and `--version` arrive.
pub fn load_for(
    program: Program,
    arguments: impl IntoIterator<Item = OsString>,
    environment: impl IntoIterator<Item = (OsString, OsString)>,
) -> Result<Request, ConfigError> {
    let matches = parse_flags(program, arguments.into_iter().collect())?;
    let table = program.table(program.options());
    let advice = |name: &str| redis_names::hint(program, name);
    let environment = environment.into_iter().filter(|(name, _)| !is_for_tools(program, name));
    let mut loaded =
        loader::load(&table, &matches, environment, advice).map_err(ConfigError::of)?;
    loaded.resolve_secrets(&table).map_err(ConfigError::of)?;
    let list = OPTIONS.iter().map(|option| setting(program, option, &loaded));
    let mut list = list.collect::<Result<Vec<_>, _>>()?;
    let value_of = |name: &str| list.iter().find(|it| it.option.name == name).map(|it| &it.value);
    let config = Config::read(value_of).ok_or(ConfigError::Table)?;
    let port = list.iter().find(|setting| setting.option.name == "port");
    if config.port.or(config.redis_tls_port).is_none()
        && let Some(port) = port
    {
        return Err(ConfigError::Value {
            option: port.option.name,
            given: "off".to_owned(),
            source_place: port.source.clone(),
            allowed: "a port number, or off if --redis-tls-port is set".to_owned(),
        });
    }
    let notes = [loaded.warnings, warnings(&config)].concat();
    list.retain(|setting| program.has(setting.option));
    let settings = Settings { program, config, list, notes };
    Ok(if matches.get_flag(command_line::PRINT_CONFIG) {
        Request::PrintConfig(settings)
    } else {
        Request::Serve(settings)
    })
}

/// The settings of an empty command line: what tests and embedders start from.
///
/// # Errors
/// Only [`ConfigError::Table`], which a test rules out.
pub fn defaults() -> Result<Settings, ConfigError> {
    match load([OsString::from("neokv")], [])? {
        Request::Serve(settings) | Request::PrintConfig(settings) => Ok(settings),
    }
}

/// Whether a variable is meant for `neoctl` or `neotui`, which operators run in the same shell.
fn is_for_tools(program: Program, variable: &OsStr) -> bool {
    const OF_TOOLS: &str = "CLUSTER_SECRET CLUSTER_SECRET_FILE COLOR META NO_PAGER OFFLINE OUTPUT \
        PROFILE REDIS_CA REDIS_CERT REDIS_KEY REDIS_NAME REDIS_USER REPLAY SERVER STORE TLS_CA \
        TLS_CERT TLS_KEY TLS_NAME TOKEN VERBOSE WIDTH PASSWORD PASSWORD_FILE";
    let name = variable.to_str().and_then(|name| name.strip_prefix("NEOKV_"));
    OF_TOOLS.split(' ').any(|tools| Some(tools) == name)
        && program.options().all(|option| *variable != *option.env())
}

/// Parses the command line. An error points from Redis's flags to ours, and shows no secret.
fn parse_flags(program: Program, arguments: Vec<OsString>) -> Result<ArgMatches, clap::Error> {
    command_line::command(program).try_get_matches_from(&arguments).map_err(|mut error| {
        redis_names::add_hint(program, &mut error);
        hide_stray_argument(&mut error, &arguments, &["--requirepass", "--cluster-secret"]);
        error
    })
}

/// Parses the text that the user gave for an option, or its default.
fn setting(
    program: Program,
    option: &'static ConfigOption,
    loaded: &Loaded,
) -> Result<Setting, ConfigError> {
    let (text, source) = match loaded.values.get(option.name) {
        // Text that is not UTF-8 is no valid value, and the error shows what is left of it.
        Some((text, origin)) => (text.to_string_lossy().into(), Source::of(origin)),
        None => (program.default_of(option).to_owned(), Source::Default),
    };
    let is_events = option.name == EventClasses::OPTION;
    match option.kind.parse(&text).filter(|_| !is_events || EventClasses::parse(&text).is_ok()) {
        Some(value) => Ok(Setting { option, value, source }),
        None => Err(ConfigError::Value {
            option: option.name,
            // In `--port --requirepass=x`, the next flag was taken for the missing value.
            given: match text.split_once('=') {
                Some((flag, _)) if flag.starts_with("--") => flag.to_owned(),
                _ => text.clone(),
            },
            source_place: source,
            allowed: if is_events {
                "any of the letters KEAg$lshzxetdn, such as Ex, or empty".to_owned()
            } else {
                option.kind.allowed()
            },
        }),
    }
}

/// Warnings about values that are allowed, but probably not intended.
fn warnings(config: &Config) -> Vec<String> {
    let mut notes = Vec::new();
    if config.requirepass.is_empty() && config.bind.iter().any(|address| !address.is_loopback()) {
        let consequence = match config.protected_mode {
            true => "protected mode refuses other machines unless they log in",
            false => "anyone who can reach the port can read and write",
        };
        notes.push(format!(
            "listening on a non-loopback address without a password: {consequence}; set \
             --requirepass-file"
        ));
    }
    notes.extend(neokv_options::unexpanded_home_warning(&config.dir));
    notes.extend(password_warning(config));
    notes
}

/// The warning for a password with characters that its owner cannot see, if it has any.
fn password_warning(config: &Config) -> Option<String> {
    if let Err(why) = check_secret(&config.requirepass) {
        return Some(format!("requirepass: {why}, unless clients also send that character"));
    }
    has_outer_whitespace(&config.requirepass).then(|| match &config.requirepass_file {
        Some(path) => format!(
            "requirepass-file: the password in {} starts or ends with whitespace; accepting it \
             both with and without that whitespace",
            path.display()
        ),
        None => "requirepass: the password starts or ends with whitespace; remove it, unless \
                 clients also send it"
            .to_owned(),
    })
}
