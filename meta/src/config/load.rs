//! Merges flags, environment variables and the configuration file, in that order of precedence.
//!
//! ```text
//! NEOMETA_ID=1                  ─▶ --id=1           ─┐
//! [cluster] down-after = "1h"   ─▶ --down-after=1h  ─┼─▶ clap ─▶ Config
//! the command line              ─────────────────────┘
//! ```
//!
//! Every value becomes a flag, so clap applies the same parsers and constraints to all of them.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command, CommandFactory as _, FromArgMatches as _};
use neokv_options::{
    ConfigFile, check_secret, hide_stray_argument, nearest, read_secret, toml_comment, toml_string,
};

use super::{CLUSTER, Config, SECTIONS, path_parser};

/// Variables of earlier releases, each with its current name. The current one wins.
pub const FORMER_VARIABLES: &[(&str, &str)] = &[(FORMER_LOG_VARIABLE, LOG_VARIABLE)];

const LOG_VARIABLE: &str = "NEOMETA_LOG_LEVEL";
const FORMER_LOG_VARIABLE: &str = "NEOMETA_LOG";
const PREFIX: &str = "NEOMETA_";
const CONFIG_VARIABLE: &str = "NEOMETA_CONFIG";

// Ids of arguments.
const CONFIG: &str = "config";
const PRINT_CONFIG: &str = "print_config";
const SECRET: &str = "cluster_secret";
const SECRET_FILE: &str = "cluster_secret_file";

const AFTER_HELP: &str = "\
Flags override environment variables, which override the configuration file. For example,
--down-after is also NEOMETA_DOWN_AFTER, and down-after in the [cluster] section of the file.

Durations: 30 (in the option's unit), 30s, 5min, 1.5h, 1h30m.";

/// What the command line asks for.
#[derive(Clone, Debug)]
pub enum Request {
    /// Run the server.
    Serve {
        /// The effective configuration, checked.
        config: Box<Config>,
        /// Messages to log at startup.
        warnings: Vec<String>,
    },
    /// Print this configuration file and exit.
    PrintConfig(String),
}

/// The sources of a value, from the lowest precedence to the highest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Layer {
    File,
    Environment,
    Flag,
}

/// An option that the user has set.
struct Setting {
    layer: Layer,
    /// The flag, variable or key that set it, for messages.
    place: String,
    flag: String,
    /// The value, unless it is on the command line already.
    value: Option<OsString>,
}

/// Settings by the id of their argument.
type Settings = BTreeMap<String, Setting>;

/// The `NEOMETA_` variables by name.
type Variables = BTreeMap<String, OsString>;

/// The command line of `neometa`: the options of [`Config`], and those that [`load()`] handles.
#[must_use]
pub fn command() -> Command {
    let config = Arg::new(CONFIG)
        .long("config")
        .env(CONFIG_VARIABLE)
        .value_name("FILE")
        .value_parser(path_parser())
        .help("Configuration file, in TOML format, up to 1 MiB");
    let print_config = Arg::new(PRINT_CONFIG)
        .long("print-config")
        .action(ArgAction::SetTrue)
        .help("Print the effective configuration as TOML, with the source of each value, and exit");
    let secret_file = Arg::new(SECRET_FILE)
        .long("cluster-secret-file")
        .env("NEOMETA_CLUSTER_SECRET_FILE")
        .value_name("FILE")
        .value_parser(path_parser())
        .help_heading(CLUSTER)
        .help("File that contains the cluster secret, on one line");
    // Help and the key in the file use the current name, whichever variable is set.
    let command = Config::command().mut_arg("log", |log| log.env(LOG_VARIABLE));
    command.arg(config).arg(print_config).arg(secret_file).after_help(AFTER_HELP)
}

/// The variable from which `Config::parse()` reads the log level. clap allows one per option.
pub(super) fn log_variable() -> &'static str {
    let is_set = |name: &str| std::env::var_os(name).is_some();
    let only_former = is_set(FORMER_LOG_VARIABLE) && !is_set(LOG_VARIABLE);
    if only_former { FORMER_LOG_VARIABLE } else { LOG_VARIABLE }
}

/// The key of an option in the configuration file, such as `cluster.down-after`, if it has one.
#[must_use]
pub fn file_key(option: &Arg) -> Option<String> {
    let heading = option.get_help_heading()?;
    let (_, section) = SECTIONS.into_iter().find(|(known, _)| *known == heading)?;
    let name = variable(option)?.strip_prefix(PREFIX)?.to_ascii_lowercase().replace('_', "-");
    Some(format!("{section}.{name}"))
}

fn variable(option: &Arg) -> Option<&str> {
    option.get_env()?.to_str()
}

/// Reads the configuration from all sources. `arguments` starts with the program's name.
///
/// # Errors
/// A usage error, which never shows a secret. `--help` and `--version` also arrive as errors.
pub fn load(
    arguments: impl IntoIterator<Item = OsString>,
    environment: impl IntoIterator<Item = (OsString, OsString)>,
) -> Result<Request, clap::Error> {
    let mut arguments: Vec<OsString> = arguments.into_iter().collect();
    let variables: Variables = environment
        .into_iter()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value)))
        .filter(|(name, _)| name.starts_with(PREFIX))
        .collect();
    // The first pass only finds out which flags are given. The second one reports errors.
    let flags = command().ignore_errors(true).try_get_matches_from(&arguments)?;
    let file = read_file(&flags, &variables)?;
    let mut settings = Settings::new();
    for option in command().get_arguments() {
        if let Some(setting) = setting(option, &flags, &variables, &file) {
            settings.insert(option.get_id().to_string(), setting);
        }
    }
    // They go first, so that a last flag without its value cannot swallow one of them.
    let first = arguments.len().min(1);
    let given = arguments.split_off(first);
    arguments.extend(settings.values().filter_map(Setting::argument));
    arguments.extend(given);

    let prints = is_on_command_line(&flags, PRINT_CONFIG);
    let matches = parse(&arguments, &settings, prints)?;
    let secret = cluster_secret(&matches, &mut settings)?;
    if prints {
        return Ok(Request::PrintConfig(print(&matches, &settings)));
    }
    let mut config = Config::from_arg_matches(&matches)?;
    config.cluster_secret = secret;
    config.check().map_err(invalid)?;
    let warnings = warnings(&config, &variables);
    Ok(Request::Serve { config: Box::new(config), warnings })
}

impl Setting {
    /// The flag to add to the command line.
    fn argument(&self) -> Option<OsString> {
        let mut argument = OsString::from(format!("{}=", self.flag));
        argument.push(self.value.as_ref()?);
        Some(argument)
    }
}

fn invalid(message: String) -> clap::Error {
    clap::Error::raw(ErrorKind::ValueValidation, message + "\n")
}

fn is_on_command_line(flags: &ArgMatches, id: &str) -> bool {
    flags.value_source(id) == Some(ValueSource::CommandLine)
}

/// Reads the configuration file, if there is one, and refuses a key that is not an option.
fn read_file(flags: &ArgMatches, variables: &Variables) -> Result<ConfigFile, clap::Error> {
    let path = if is_on_command_line(flags, CONFIG) {
        flags.get_one::<PathBuf>(CONFIG).map(PathBuf::as_path)
    } else {
        variables.get(CONFIG_VARIABLE).map(Path::new)
    };
    let Some(path) = path else { return Ok(ConfigFile::default()) };
    let shown = path.display();
    let file = ConfigFile::read(path)
        .and_then(|file| file.require_string("cluster.cluster-secret").map(|()| file))
        .map_err(|error| invalid(format!("failed to load configuration file {shown}: {error}")))?;
    let command = command();
    let known: Vec<String> = command.get_arguments().filter_map(file_key).collect();
    if let Some(key) = file.unknown_key(&known) {
        let name = key.rsplit('.').next().unwrap_or(key);
        let is_flag_only =
            command.get_arguments().any(|it| it.get_long() == Some(name) && file_key(it).is_none());
        let hint = match nearest(key, &known) {
            _ if is_flag_only => format!("--{name} is accepted only on the command line"),
            Some(candidate) => format!("did you mean '{candidate}'?"),
            None => "--print-config lists the valid keys".to_owned(),
        };
        return Err(invalid(format!("unknown key '{key}' in configuration file {shown}; {hint}")));
    }
    Ok(file)
}

/// The setting of an option from the highest layer that has one.
fn setting(
    option: &Arg,
    flags: &ArgMatches,
    variables: &Variables,
    file: &ConfigFile,
) -> Option<Setting> {
    let (key, current) = (file_key(option)?, variable(option)?);
    let flag = format!("--{}", option.get_long()?);
    let former = FORMER_VARIABLES.iter().find(|pair| pair.1 == current);
    let found = variables.get_key_value(current).or_else(|| variables.get_key_value(former?.0));
    let found = found.filter(|(_, value)| !(value.is_empty() && option.get_id() == SECRET_FILE));
    let (layer, place, value) = if is_on_command_line(flags, option.get_id().as_str()) {
        (Layer::Flag, format!("flag {flag}"), None)
    } else if let Some((name, value)) = found {
        (Layer::Environment, format!("environment variable {name}"), Some(value.clone()))
    } else {
        // An empty string or list in the file leaves the option unset.
        let value = file.get(&key).filter(|value| !value.is_empty())?;
        let place = format!("configuration file {}, key {key}", file.path().display());
        (Layer::File, place, Some(OsString::from(value)))
    };
    Some(Setting { layer, place, flag, value })
}

/// Parses the merged command line. `--print-config` works without the required options.
fn parse(
    arguments: &[OsString],
    settings: &Settings,
    prints: bool,
) -> Result<ArgMatches, clap::Error> {
    let command = command().mut_args(|option| {
        let is_required = option.is_required_set() && !prints;
        option.env(None::<&'static str>).required(is_required)
    });
    command.try_get_matches_from(arguments).map_err(|mut error| {
        let flag = match error.get(ContextKind::InvalidArg) {
            Some(ContextValue::String(usage)) => usage.split([' ', '[']).next(),
            _ => None,
        };
        let merged = settings.values().find(|it| Some(it.flag.as_str()) == flag);
        if let Some(setting) = merged.filter(|it| it.layer != Layer::Flag) {
            let tip = format!("the value comes from {}", setting.place);
            error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
        }
        hide_stray_argument(&mut error, arguments, &["--cluster-secret"]);
        error
    })
}

/// The secret itself or the one in the file, whichever is in the higher layer. An empty secret
/// never overrides a file. The option that is not in effect is removed from `settings`.
fn cluster_secret(
    matches: &ArgMatches,
    settings: &mut Settings,
) -> Result<Option<String>, clap::Error> {
    // Whitespace around the cluster secret is not part of it.
    let text = matches.get_one::<String>(SECRET).map(|it| it.trim()).filter(|it| !it.is_empty());
    let text_layer = text.and(settings.get(SECRET)).map(|it| it.layer);
    let file_layer = settings.get(SECRET_FILE).map(|it| it.layer);
    match matches.get_one::<PathBuf>(SECRET_FILE) {
        Some(path) if file_layer > text_layer => {
            settings.remove(SECRET);
            read_secret(path).map(Some).map_err(|error| {
                invalid(format!("invalid --cluster-secret-file {}: {error}", path.display()))
            })
        }
        Some(_) if file_layer == text_layer => Err(invalid(
            "both --cluster-secret and --cluster-secret-file are set; remove one of them".into(),
        )),
        _ => {
            settings.remove(SECRET_FILE);
            check_secret(text.unwrap_or_default())
                .map_err(|error| invalid(format!("invalid --cluster-secret: {error}")))?;
            Ok(text.map(str::to_owned))
        }
    }
}

fn warnings(config: &Config, variables: &Variables) -> Vec<String> {
    let mut known: Vec<String> =
        command().get_arguments().filter_map(variable).map(str::to_owned).collect();
    known.extend(FORMER_VARIABLES.iter().map(|pair| pair.0.to_owned()));
    let mut warnings = Vec::new();
    for name in variables.keys().filter(|name| !known.contains(name)) {
        let hint = nearest(name, &known).map(|it| format!("; did you mean '{it}'?"));
        let hint = hint.unwrap_or_default();
        warnings.push(format!("ignoring unknown environment variable {name}{hint}"));
    }
    warnings.extend(neokv_options::unexpanded_home_warning(&config.dir));
    warnings
}

/// The effective configuration as a file that [`load()`] reads back, except for the secret.
fn print(matches: &ArgMatches, settings: &Settings) -> String {
    let command = command();
    let mut out = String::from("# NeoKV configuration: neometa --config THIS_FILE\n");
    for (heading, section) in SECTIONS {
        out.push_str(&format!("\n# {heading}\n[{section}]\n"));
        for option in command.get_arguments().filter(|it| it.get_help_heading() == Some(heading)) {
            let Some(key) = file_key(option) else { continue };
            let name = key.rsplit('.').next().unwrap_or_default();
            let id = option.get_id().as_str();
            let values = matches.get_raw(id).into_iter().flatten();
            let values: Vec<String> = values.map(|it| toml_value(&it.to_string_lossy())).collect();
            let setting = settings.get(id);
            let is_unset = setting.is_none() && option.get_default_values().is_empty();
            let line = if is_unset {
                format!("# {name} = \"\"")
            } else if id == SECRET {
                format!("# {name} = \"(hidden)\"")
            } else if option.get_value_delimiter().is_some() {
                format!("{name} = [{}]", values.join(", "))
            } else {
                format!("{name} = {}", values.concat())
            };
            let source = setting.map(|it| format!("   # from {}", it.place)).unwrap_or_default();
            let help = option.get_help().map(ToString::to_string).unwrap_or_default();
            out.push_str(&format!("\n{}{line}{source}\n", toml_comment(&help)));
        }
    }
    out
}

/// A plain number as it is, and any other text in quotes.
fn toml_value(text: &str) -> String {
    match text.parse::<u32>() {
        Ok(number) if number.to_string() == text => text.to_owned(),
        _ => toml_string(text),
    }
}

#[cfg(test)]
mod tests {
    use tempfile::NamedTempFile;

    use super::*;

    const MEMBER: &str = "--id 1 --member 1=a:1";

    fn request(words: &str, environment: &[(&str, &str)]) -> Result<Request, String> {
        let words = std::iter::once("neometa").chain(words.split_whitespace());
        let variables =
            environment.iter().map(|pair| (OsString::from(pair.0), OsString::from(pair.1)));
        load(words.map(OsString::from), variables).map_err(|error| error.to_string())
    }

    fn serve(words: &str, environment: &[(&str, &str)]) -> Config {
        match request(words, environment).unwrap() {
            Request::Serve { config, .. } => *config,
            Request::PrintConfig(text) => panic!("printed {text}"),
        }
    }

    fn printed(words: &str) -> String {
        match request(&format!("--print-config {words}"), &[]).unwrap() {
            Request::PrintConfig(text) => text,
            Request::Serve { .. } => panic!("did not print"),
        }
    }

    /// A temporary file and its path.
    fn file(text: &str) -> (NamedTempFile, String) {
        let file = NamedTempFile::new().unwrap();
        std::fs::write(file.path(), text).unwrap();
        let path = file.path().to_str().unwrap().to_owned();
        (file, path)
    }

    #[test]
    fn flags_override_variables_and_variables_the_file() {
        let (_file, path) = file(
            "\u{feff}[cluster]\r\nid = 2\r\nmembers = [\"1=a:1\", \"2=b:2\"]\r\nname = \"file\"\r\n\
             replicas = 5\r\ncluster-secret-optional = true\r\n[storage]\r\ndir = \"~/data\"\r\n",
        );
        let environment =
            [("NEOMETA_CONFIG", path.as_str()), ("NEOMETA_NAME", "env"), ("NEOMETA_REPLICAS", "4")];
        let config = serve("--replicas 1", &environment);
        assert_eq!((config.replicas, config.name.as_str(), config.address()), (1, "env", "b:2"));
        assert_eq!(config.dir, std::env::home_dir().unwrap().join("data"));
        assert!(config.cluster_secret_optional);
        let config = serve("--member 2=c:3 --cluster-secret-optional=no", &environment);
        assert_eq!((config.members.len(), config.cluster_secret_optional), (1, false));
    }

    #[test]
    fn a_boolean_flag_stands_alone_or_takes_a_word() {
        for (value, expected) in [("", true), (" yes", true), (" no", false), ("=no", false)] {
            let words = format!("--cluster-secret-optional{value} --trust-directory{value}");
            let config = serve(&format!("{words} {MEMBER}"), &[]);
            assert_eq!([config.cluster_secret_optional, config.trust_directory], [expected; 2]);
        }
        assert!(!serve(MEMBER, &[]).trust_directory);
    }

    #[test]
    fn durations_follow_the_common_grammar() {
        for (text, seconds) in
            [("30", 30), ("30s", 30), ("5min", 300), ("1.5h", 5400), ("1h30m", 5400)]
        {
            assert_eq!(serve(MEMBER, &[("NEOMETA_DOWN_AFTER", text)]).down_after, seconds);
        }
        for text in ["500", "0.5s"] {
            assert_eq!(serve(MEMBER, &[("NEOMETA_MAX_CLOCK_OFFSET", text)]).max_clock_offset, 500);
        }
        let error = request(MEMBER, &[("NEOMETA_MERGE_DELAY", "500ms")]).unwrap_err();
        assert!(error.contains("whole number of seconds"), "{error}");
        assert!(error.contains("environment variable NEOMETA_MERGE_DELAY"), "{error}");
    }

    #[test]
    fn former_names_still_work() {
        for words in ["--bootstrap --log-level warn", "--begin --log warn"] {
            let config = serve(&format!("{MEMBER} {words}"), &[]);
            assert_eq!((config.begin, config.log), (true, tracing::Level::WARN));
        }
        assert_eq!(serve(MEMBER, &[("NEOMETA_LOG", "warn")]).log, tracing::Level::WARN);
        let both = [("NEOMETA_LOG", "warn"), ("NEOMETA_LOG_LEVEL", "debug")];
        assert_eq!(serve(MEMBER, &both).log, tracing::Level::DEBUG);
    }

    #[test]
    fn the_secret_comes_from_the_highest_layer() {
        let (_file, path) = file("\u{feff}filed\r\n");
        let secret = |words: &str| {
            let variable = [("NEOMETA_CLUSTER_SECRET_FILE", path.as_str())];
            serve(&format!("{MEMBER} {words}"), &variable).cluster_secret.unwrap()
        };
        assert_eq!(secret(""), "filed");
        assert_eq!(secret("--cluster-secret="), "filed");
        assert_eq!(secret("--cluster-secret typed"), "typed");
        let both = format!("{MEMBER} --cluster-secret x --cluster-secret-file {path}");
        assert!(request(&both, &[]).unwrap_err().contains("remove one of them"));
    }

    #[test]
    fn errors_explain_without_showing_a_secret() {
        let (_syntax, syntax) = file("[cluster]\ncluster-secret = hunter2\n");
        let (_typo, typo) = file("[cluster]\ncluster-secrt = \"hunter2\"\n");
        let (_once, once) = file("[cluster]\nbootstrap = true\n");
        let (grown, large) = file("");
        grown.as_file().set_len(50_000_000).unwrap();
        for (words, why) in [
            (format!("--config {syntax}"), "invalid TOML at line 2"),
            (format!("--config {typo}"), "did you mean 'cluster.cluster-secret'?"),
            (format!("--config {once}"), "only on the command line"),
            (format!("--config {large}"), "limit of 1 MiB"),
            ("--cluster-secret \u{feff}hunter2".to_owned(), "byte order mark"),
            ("--cluster-secret open hunter2".to_owned(), "contains spaces, quote it"),
        ] {
            let error = request(&format!("{MEMBER} {words}"), &[]).unwrap_err();
            assert!(error.contains(why) && !error.contains("hunter2"), "{error}");
        }
    }

    #[test]
    fn the_printed_file_is_read_back() {
        assert!(printed("").contains("\n# id = \"\"\n"), "the required options may be missing");
        let words = "--id 2 --member 1=a:1,2=b:2 --labels zone,rack --down-after 1h --name 007";
        let text = printed(&format!("{words} --cluster-secret hunter2"));
        assert!(text.contains("\ndown-after = \"1h\"   # from flag --down-after\n"), "{text}");
        assert!(!text.contains("hunter2"), "{text}");
        let (_file, path) = file(&text);
        let (again, given) = (serve(&format!("--config {path}"), &[]), serve(words, &[]));
        assert_eq!(format!("{again:?}"), format!("{given:?}"));
    }

    #[test]
    fn an_unknown_variable_is_a_warning() {
        let Ok(Request::Serve { warnings, .. }) = request(MEMBER, &[("NEOMETA_DIRR", "x")]) else {
            panic!("expected to serve")
        };
        let expected =
            "ignoring unknown environment variable NEOMETA_DIRR; did you mean 'NEOMETA_DIR'?";
        assert_eq!(warnings, [expected]);
    }
}
