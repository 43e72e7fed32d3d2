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
use clap::{Arg, ArgMatches, Command, CommandFactory as _, FromArgMatches as _};
use neokv_options::loader::{self, Loaded};
use neokv_options::table::{Entry, Form, Layer};
use neokv_options::{hide_stray_argument, toml_string, unexpanded_home_warning};

use super::options::{Config, Declared as _, LOG_VARIABLE, SECRET_FILE, TABLE};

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
        /// What `--print-config` would print.
        printed: String,
    },
    /// Print this configuration file and exit.
    PrintConfig(String),
}

/// The command line of `neometa`: the options of [`Config`], and those that [`load()`] handles.
#[must_use]
pub fn command() -> Command {
    // Help shows the current variable, whichever one is set.
    let command = Config::command().mut_arg("log", |log| log.env(LOG_VARIABLE));
    let is_field = |id: &str| command.get_arguments().any(|it| it.get_id() == id);
    let others = TABLE.rows.iter().filter(|row| !is_field(row.id));
    let others: Vec<Arg> = others.map(|row| Arg::new(row.id).declared()).collect();
    command.args(others).after_help(AFTER_HELP)
}

/// The key of an option in the configuration file, such as `cluster.down-after`, if it has one.
#[must_use]
pub fn file_key(option: &Arg) -> Option<String> {
    TABLE.row(option.get_long()?)?.key()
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
    // The first pass only finds out which flags are given. The second one reports errors.
    let flags = command().ignore_errors(true).try_get_matches_from(&arguments)?;
    let mut loaded = loader::load(&TABLE, &flags, environment, advice).map_err(invalid)?;
    // The other layers go first, so that a last flag without its value cannot swallow one of them.
    let given = arguments.split_off(arguments.len().min(1));
    for (flag, (text, _)) in loaded.values.iter().filter(|(_, it)| it.1.layer != Layer::Flag) {
        let mut argument = OsString::from(format!("--{flag}="));
        argument.push(text);
        arguments.push(argument);
    }
    arguments.extend(given);

    let prints = flags.value_source("print_config") == Some(ValueSource::CommandLine);
    let matches = parse(&arguments, &loaded, prints)?;
    loaded.resolve_secrets(&TABLE).map_err(invalid)?;
    let printed = print(&matches, &loaded);
    if prints {
        return Ok(Request::PrintConfig(printed));
    }
    let mut config = Config::from_arg_matches(&matches)?;
    let secret = loaded.values.get("cluster-secret");
    let secret = secret.map(|(text, _)| text.to_string_lossy().trim().to_owned());
    config.cluster_secret = secret.filter(|secret| !secret.is_empty());
    config.cluster_secret_file = loaded.values.get(SECRET_FILE).map(|(path, _)| path.into());
    super::bootstrap::restore(&mut config, |flag| loaded.values.contains_key(flag))
        .map_err(invalid)?;
    config.check().map_err(invalid)?;
    loaded.warnings.extend(unexpanded_home_warning(&config.dir));
    Ok(Request::Serve { config: Box::new(config), warnings: loaded.warnings, printed })
}

fn invalid(why: impl std::fmt::Display) -> clap::Error {
    clap::Error::raw(ErrorKind::ValueValidation, format!("{why}\n"))
}

/// Explains a key or a variable that has the name of an option for a single start.
fn advice(name: &str) -> Option<String> {
    let is_flag_only = TABLE.row(name)?.section.is_none();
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
    let entries = TABLE.rows.iter().map(|row| {
        let source = loaded.values.get(row.flag).map(|(_, origin)| origin.to_string());
        let values = matches.get_raw(row.id).into_iter().flatten();
        let values: Vec<String> = values.map(|it| toml_value(&it.to_string_lossy())).collect();
        let value = match row.form {
            Form::List => format!("[{}]", values.join(", ")),
            _ => values.concat(),
        };
        let is_set = source.is_some() || !row.default.is_empty();
        Entry { row, notes: String::new(), value: is_set.then_some(value), source }
    });
    TABLE.print(&entries.collect::<Vec<_>>())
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
    fn the_options_for_logs_metrics_and_the_secret_file_are_read() {
        let observe = |words: &str| {
            let words = format!("neometa {MEMBER} {words}");
            match load(words.split_whitespace().map(OsString::from), []).unwrap() {
                Request::Serve { config, .. } => config,
                Request::PrintConfig(_) => unreachable!(),
            }
        };
        let default = observe("");
        assert_eq!((default.metrics_bind.0, default.logs_json()), (None, false));
        assert_eq!(default.cluster_secret_file, None);
        let (_file, path) = file("filed\n");
        let given = observe(&format!(
            "--metrics-bind [::1]:9 --log-format JSON --cluster-secret-file {path}"
        ));
        assert_eq!((given.metrics_bind.0, given.logs_json()), ("[::1]:9".parse().ok(), true));
        assert_eq!(given.cluster_secret_file, Some(path.into()));
    }

    #[test]
    fn only_the_id_and_the_members_are_required() {
        let command = command();
        let required = command.get_arguments().filter(|it| it.is_required_set());
        assert_eq!(required.filter_map(Arg::get_long).collect::<Vec<_>>(), ["id", "member"]);
        assert_eq!(command.get_arguments().count(), TABLE.rows.len());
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
