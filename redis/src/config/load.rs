//! From four layers to one value per option: flags > environment > file > default.
//!
//! ```text
//! --port 7000            flag          wins
//! NEOKV_PORT=6500        environment   if no flag
//! [network] port = 6400  file          if neither (the file is --config or NEOKV_CONFIG)
//! 16379                  default       if nothing else
//! ```
//!
//! The order is the same for every option, and each value remembers its [`Source`], so that an
//! error and `--print-config` can say where a value came from. The arguments and variables are
//! passed in, which keeps the tests independent of each other. Only `~` in a path depends on the
//! process's own environment.

use super::command_line;
use super::error::ConfigError;
use super::event_classes::EventClasses;
use super::options::{Config, ConfigOption, OPTIONS};
use super::program::Program;
use super::redis_names;
use super::secrets;
use super::source::Source;
use super::value::OptionValue;
use clap::ArgMatches;
use neokv_options::{ConfigFile, hide_stray_argument, nearest};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::Path;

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

/// What the command line asks for.
#[derive(Clone, Debug)]
pub enum Request {
    /// Serve with these settings.
    Serve(Settings),
    /// Print the settings as a configuration file and leave.
    PrintConfig(Settings),
}

/// The environment that counts: variables that start with this.
const PREFIX: &str = "NEOKV_";
/// The variable that names the file.
const CONFIG_VARIABLE: &str = "NEOKV_CONFIG";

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
    let variables = neokv_variables(environment);
    let file = match matches
        .get_one::<String>(command_line::CONFIG)
        .or_else(|| variables.get(CONFIG_VARIABLE))
    {
        Some(path) => read_file(program, Path::new(path))?,
        None => ConfigFile::default(),
    };
    let mut list = OPTIONS
        .iter()
        .map(|option| {
            if !program.has(option) {
                return setting(program, option, None, &BTreeMap::new(), &ConfigFile::default());
            }
            let flag = matches.get_one::<String>(option.name).cloned();
            setting(program, option, flag, &variables, &file)
        })
        .collect::<Result<Vec<_>, _>>()?;
    secrets::resolve(&mut list)?;
    let values: Vec<OptionValue> = list.iter().map(|setting| setting.value.clone()).collect();
    let config = Config::from_values(&values).ok_or(ConfigError::Table)?;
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
    let mut notes = notes(program, &config, &variables);
    notes.extend(secrets::password_warning(&config));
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

/// Parses the command line. An error points from Redis's flags to ours, and shows no secret.
fn parse_flags(program: Program, arguments: Vec<OsString>) -> Result<ArgMatches, clap::Error> {
    command_line::command(program).try_get_matches_from(&arguments).map_err(|mut error| {
        redis_names::add_hint(program, &mut error);
        hide_stray_argument(&mut error, &arguments, &["--requirepass", "--cluster-secret"]);
        error
    })
}

fn setting(
    program: Program,
    option: &'static ConfigOption,
    flag: Option<String>,
    variables: &BTreeMap<String, String>,
    file: &ConfigFile,
) -> Result<Setting, ConfigError> {
    let (text, source) = if let Some(text) = flag {
        (text, Source::Flag(option.name))
    } else if let Some(text) = variables.get(&option.env()) {
        (text.clone(), Source::Environment(option.env()))
    } else if let Some(text) = file.get(&option.toml()) {
        (text.to_owned(), Source::File { path: file.path().to_owned(), key: option.toml() })
    } else {
        (program.default_of(option).to_owned(), Source::Default)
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

/// The variables that start with the prefix. One that is not UTF-8 cannot be a valid value of any
/// option; what is lost in the conversion shows up in the error message.
fn neokv_variables(
    environment: impl IntoIterator<Item = (OsString, OsString)>,
) -> BTreeMap<String, String> {
    environment
        .into_iter()
        .filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.to_string_lossy().into_owned()))
        })
        .filter(|(name, _)| name.starts_with(PREFIX))
        .collect()
}

fn notes(program: Program, config: &Config, variables: &BTreeMap<String, String>) -> Vec<String> {
    let known: Vec<String> =
        program.options().map(ConfigOption::env).chain([CONFIG_VARIABLE.to_owned()]).collect();
    let mut notes = Vec::new();
    for variable in variables.keys().filter(|name| !known.contains(name)) {
        let name = variable.trim_start_matches(PREFIX).replace('_', "-");
        let hint = redis_names::hint(program, &name).or_else(|| suggestion(variable, &known));
        let hint = hint.map(|hint| format!("; {hint}")).unwrap_or_default();
        notes.push(format!("ignoring unknown environment variable {variable}{hint}"));
    }
    if config.requirepass.is_empty() && config.bind.iter().any(|address| !address.is_loopback()) {
        notes.push(
            "listening on a non-loopback address without a password: anyone who can reach the port \
             can read and write; set --requirepass-file"
                .into(),
        );
    }
    notes.extend(neokv_options::unexpanded_home_warning(&config.dir));
    notes
}

/// Reads the configuration file, and refuses a key that is not an option of the program.
fn read_file(program: Program, path: &Path) -> Result<ConfigFile, ConfigError> {
    // Not `requirepass`: earlier releases accepted a number for it.
    let secret = program.options().find(|it| it.name == "cluster-secret").map(ConfigOption::toml);
    let file = ConfigFile::read(path)
        .and_then(|file| secret.map_or(Ok(()), |key| file.require_string(&key)).map(|()| file))
        .map_err(|error| ConfigError::File { path: path.to_owned(), why: error.to_string() })?;
    let known: Vec<String> = program.options().map(ConfigOption::toml).collect();
    if let Some(key) = file.unknown_key(&known) {
        let name = key.rsplit('.').next().unwrap_or(key);
        let hint = redis_names::hint(program, name)
            .or_else(|| suggestion(key, &known))
            .unwrap_or_else(|| "remove the key".to_owned());
        return Err(ConfigError::UnknownKey { path: path.to_owned(), key: key.to_owned(), hint });
    }
    Ok(file)
}

/// `did you mean 'x'?` for the closest candidate, if one is close.
fn suggestion(wrong: &str, candidates: &[String]) -> Option<String> {
    nearest(wrong, candidates).map(|candidate| format!("did you mean '{candidate}'?"))
}
