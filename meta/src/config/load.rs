//! From what [`neokv_options::loader`] finds in flags, variables and the file to a [`Config`].
//!
//! ```text
//! NEOMETA_ID=1                  ─▶ --id=1           ─┐
//! [cluster] down-after = "1h"   ─▶ --down-after=1h  ─┼─▶ clap ─▶ Config
//! the command line              ─────────────────────┘
//! ```
//!
//! Every value becomes a flag, so clap applies the same parsers and constraints to all of them.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::parser::ValueSource;
use clap::{
    Arg, ArgAction, ArgMatches, Args as _, Command, CommandFactory as _, FromArgMatches as _,
};
use neokv_options::loader::{self, Declaration, Layer, Loaded};
use neokv_options::{hide_stray_argument, toml_comment, toml_string, unexpanded_home_warning};

use super::{CLUSTER, Config, Observe, SECTIONS, path_parser};

/// Variables of earlier releases, each with its current name. The current one wins.
pub const FORMER_VARIABLES: &[(&str, &str)] = &[(FORMER_LOG_VARIABLE, LOG_VARIABLE)];

const LOG_VARIABLE: &str = "NEOMETA_LOG_LEVEL";
const FORMER_LOG_VARIABLE: &str = "NEOMETA_LOG";
const PREFIX: &str = "NEOMETA_";
const PRINT_CONFIG: &str = "print_config";
const SECRET: &str = "cluster-secret";
const SECRET_FILE: &str = "cluster-secret-file";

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

/// The command line of `neometa`: the options of [`Config`], and those that [`load()`] handles.
#[must_use]
pub fn command() -> Command {
    let config = Arg::new("config")
        .long("config")
        .env("NEOMETA_CONFIG")
        .value_name("FILE")
        .value_parser(path_parser())
        .help("Configuration file, in TOML format, up to 1 MiB");
    let print_config = Arg::new(PRINT_CONFIG)
        .long("print-config")
        .action(ArgAction::SetTrue)
        .help("Print the effective configuration as TOML, with the source of each value, and exit");
    let secret_file = Arg::new("cluster_secret_file")
        .long(SECRET_FILE)
        .env("NEOMETA_CLUSTER_SECRET_FILE")
        .value_name("FILE")
        .value_parser(path_parser())
        .help_heading(CLUSTER)
        .help("File with the cluster secret. A second line is accepted too. SIGHUP reloads it");
    // Help and the key in the file use the current name, whichever variable is set.
    let command = Config::command().mut_arg("log", |log| log.env(LOG_VARIABLE));
    // Only the arguments are taken over: the text about the program stays.
    let observe = Observe::augment_args(Command::new("observe"));
    let command = command.args(observe.get_arguments());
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
    load_all(arguments, environment).map(|(request, _)| request)
}

/// As [`load()`], with the options that [`Config`] does not hold.
///
/// # Errors
/// Those of [`load()`].
pub fn load_all(
    arguments: impl IntoIterator<Item = OsString>,
    environment: impl IntoIterator<Item = (OsString, OsString)>,
) -> Result<(Request, Observe), clap::Error> {
    let mut arguments: Vec<OsString> = arguments.into_iter().collect();
    // The first pass only finds out which flags are given. The second one reports errors.
    let flags = command().ignore_errors(true).try_get_matches_from(&arguments)?;
    let options: Vec<Declaration> = command().get_arguments().filter_map(declaration).collect();
    let mut loaded =
        loader::load(PREFIX, &options, &flags, environment, advice).map_err(invalid)?;
    // The other layers go first, so that a last flag without its value cannot swallow one of them.
    let given = arguments.split_off(arguments.len().min(1));
    for (flag, (text, _)) in loaded.values.iter().filter(|(_, it)| it.1.layer != Layer::Flag) {
        let mut argument = OsString::from(format!("--{flag}="));
        argument.push(text);
        arguments.push(argument);
    }
    arguments.extend(given);

    let prints = flags.value_source(PRINT_CONFIG) == Some(ValueSource::CommandLine);
    let matches = parse(&arguments, &loaded, prints)?;
    loaded.resolve_secret(SECRET, SECRET_FILE, false).map_err(invalid)?;
    let mut observe = Observe::from_arg_matches(&matches)?;
    observe.printed = print(&matches, &loaded);
    observe.secret_file = loaded.values.get(SECRET_FILE).map(|(path, _)| path.into());
    if prints {
        return Ok((Request::PrintConfig(observe.printed.clone()), observe));
    }
    let mut config = Config::from_arg_matches(&matches)?;
    let secret =
        loaded.values.get(SECRET).map(|(text, _)| text.to_string_lossy().trim().to_owned());
    config.cluster_secret = secret.filter(|secret| !secret.is_empty());
    super::bootstrap::restore(&mut config, |flag| loaded.values.contains_key(flag))
        .map_err(invalid)?;
    config.check().map_err(invalid)?;
    loaded.warnings.extend(unexpanded_home_warning(&config.dir));
    Ok((Request::Serve { config: Box::new(config), warnings: loaded.warnings }, observe))
}

fn invalid(why: impl std::fmt::Display) -> clap::Error {
    clap::Error::raw(ErrorKind::ValueValidation, format!("{why}\n"))
}

/// The names of an option in every layer, unless it is only a flag.
fn declaration(option: &Arg) -> Option<Declaration> {
    let (flag, current) = (option.get_long()?, variable(option)?);
    let former = FORMER_VARIABLES.iter().filter(|pair| pair.1 == current).map(|pair| pair.0);
    Some(Declaration {
        id: option.get_id().to_string(),
        flag: flag.to_owned(),
        variables: [current].into_iter().chain(former).map(str::to_owned).collect(),
        key: file_key(option)?,
        // `--print-config` and `conf/neometa.env` show an unset option as empty.
        ignores_empty: Some(if flag == SECRET_FILE { Layer::Environment } else { Layer::File }),
        must_be_quoted: flag == SECRET,
    })
}

/// Explains a key or a variable that has the name of an option for a single start.
fn advice(name: &str) -> Option<String> {
    let is_flag_only =
        command().get_arguments().any(|it| it.get_long() == Some(name) && file_key(it).is_none());
    is_flag_only.then(|| format!("--{name} is accepted only on the command line"))
}

/// Parses the merged command line. `--print-config` works without the required options.
fn parse(arguments: &[OsString], loaded: &Loaded, prints: bool) -> Result<ArgMatches, clap::Error> {
    let command = command().mut_args(|option| {
        let is_required = option.is_required_set() && !prints;
        option.env(None::<&'static str>).required(is_required)
    });
    command.try_get_matches_from(arguments).map_err(|mut error| {
        let flag = match error.get(ContextKind::InvalidArg) {
            Some(ContextValue::String(usage)) => usage.split([' ', '[']).next(),
            _ => None,
        };
        let value = flag.and_then(|flag| loaded.values.get(flag.strip_prefix("--")?));
        if let Some((_, origin)) = value.filter(|(_, origin)| origin.layer != Layer::Flag) {
            let tip = format!("the value comes from {origin}");
            error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
        }
        hide_stray_argument(&mut error, arguments, &["--cluster-secret"]);
        error
    })
}

/// The effective configuration as a file that [`load()`] reads back, except for the secret.
fn print(matches: &ArgMatches, loaded: &Loaded) -> String {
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
            let setting = option.get_long().and_then(|flag| loaded.values.get(flag));
            let is_unset = setting.is_none() && option.get_default_values().is_empty();
            let line = if is_unset {
                format!("# {name} = \"\"")
            } else if name == SECRET {
                format!("# {name} = \"(hidden)\"")
            } else if option.get_value_delimiter().is_some() {
                format!("{name} = [{}]", values.join(", "))
            } else {
                format!("{name} = {}", values.concat())
            };
            let source = setting.map(|it| format!("   # from {}", it.1)).unwrap_or_default();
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
        let once = format!("{:?}", request(MEMBER, &[("NEOMETA_BOOTSTRAP", "yes")]));
        assert!(once.contains("--bootstrap is accepted only on the command line"), "{once}");
    }
}
