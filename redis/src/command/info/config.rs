//! CONFIG: the settings, under Redis's names.
//!
//! GET answers for every option under Redis's name where Redis has the option (`appendfsync` is
//! `--sync`), and for the parameters of [`crate::config::PARAMETERS`]. SET takes what changes
//! nothing: the present value of an option, and the values that those parameters allow. Everything
//! else is refused: options are read once, at the start, and a value that is not in the file, the
//! environment or the flags would not survive a restart.
//!
//! The exceptions are `notify-keyspace-events`, which programs set when they start, `maxmemory` and
//! its policy, the options of the change journal, and the tuning parameters. They go into the
//! catalog, and so reach every store and survive restarts. `bind` can gain loopback addresses, and
//! `loglevel` and `protected-mode` can change, on this node and until it restarts.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use neokv_encoding::catalog::{Catalog, SETTINGS};
use neokv_meta::observe::logging;
use neokv_resp::Reply;
use tracing::Level;

use crate::catalog::Until;
use crate::command::acl::external;
use crate::command::catalog::audited_until;
use crate::command::container::subcommand_help;
use crate::command::declare::{SessionCx, commands, session};
use crate::command::{Args, Command, CommandResult, args, audit};
use crate::config::ParameterValues::{Fixed, FixedOr};
use crate::config::{
    ConfigOption, EventClasses, HIDDEN, OptionValue, Parameter, ParameterStore, Setting, Settings,
    buffer_limit_text, is_buffer_limit,
};
use crate::error::{CommandError, shown};
use crate::keyspace::glob::Pattern;
use crate::namespace::OPEN_NAMESPACE;
use crate::peers::notice::Notice;
use crate::state::feed::{RETENTION, SIZE};
use crate::state::host::Host;
use crate::state::maxmemory::{BYTES_OPTION, POLICY_OPTION};
use crate::state::services::Services;

/// The option whose value CONFIG shows and reads in another form than the flag.
const BUFFER_LIMIT: &str = "client-output-buffer-limit";

const BIND: &str = "bind";

const LOG_LEVEL: &str = "loglevel";

const PROTECTED_MODE: &str = "protected-mode";

const PASSWORD: &str = "requirepass";

/// Redis's names of the log levels that have another name here.
const REDIS_LEVELS: [(&str, Level); 3] =
    [("verbose", Level::DEBUG), ("notice", Level::INFO), ("warning", Level::WARN)];

/// Addresses that CONFIG SET may add to those of `--bind`.
const MOST_ADDED: usize = 16;

/// The options that CONFIG SET stores in the catalog.
pub(crate) const STORED_OPTIONS: [&str; 5] =
    [EventClasses::OPTION, RETENTION, SIZE, BYTES_OPTION, POLICY_OPTION];

/// CONFIG.
pub(crate) const COMMANDS: &[Command] = commands! { Server;
    "config", -2, Container, [], "2.0.0", "Depends on which subcommand is run",
        "Inspect this node's settings and reset its statistics.",
        subcommands: commands! { Server;
            "config|get", -3, session!(get), [Admin NoScript Loading Stale], "2.0.0",
                "O(N) for N patterns",
                "Show each setting whose name matches one of the glob patterns.",
                arguments: &[block("parameter", &[string("parameter")]).multiple()],
                history: &[
                    ("7.0.0", "Takes several patterns."),
                ],
                help: &[
                    "GET <pattern>",
                    "    Shows each setting whose name matches the glob pattern.",
                ];
            "config|help", 2, session!(subcommand_help), [Loading Stale], "5.0.0", "O(1)",
                "List the CONFIG subcommands with their syntax.";
            "config|resetstat", 2, session!(reset_stat), [Admin NoScript Loading Stale], "2.0.0",
                "O(1)",
                "Reset this node's INFO counters to zero.",
                help: &["RESETSTAT", "    Resets this node's INFO counters to zero."];
            "config|rewrite", 2, session!(rewrite), [Admin NoScript Loading Stale], "2.8.0", "O(1)",
                "Not supported; use neokv --print-config to generate a configuration file.",
                help: &[
                    "REWRITE",
                    "    Not supported; generate a configuration file with neokv --print-config.",
                ];
            "config|set", -4, session!(set), [Admin NoScript Loading Stale], "2.0.0",
                "O(N) for N settings",
                "Set maxmemory, notification, journal or tuning options, durably on all stores.",
                arguments: &[
                    block("parameter_value", &[string("parameter"), string("value")]).multiple()
                ],
                history: &[("7.0.0", "Takes several name-value pairs.")],
                tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
                help: &[
                    "SET <name> <value>",
                    "    Changes a setting such as maxmemory; most options need a restart instead.",
                ],
                is_secret: Some(follows_secret_name);
        };
};

fn get(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    Ok(Configuration::of(cx.host).get(args::rest(args, 2)))
}

fn set(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    if let Some(addresses) = Configuration::of(cx.host).added_addresses(args::rest(args, 2)) {
        let opened = cx.host.services().admin.loopback.set(addresses);
        let wrong = |why: String| failed(BIND.as_bytes(), &why);
        return cx.session.defer(async move { opened.await.map(|()| Reply::Ok).map_err(wrong) });
    }
    let changes = Configuration::of(cx.host).changes(args::rest(args, 2))?;
    check_only_password(cx.host, args::rest(args, 2))?;
    let (services, copy) = (cx.host.services(), cx.host.schema().catalog());
    let set_local = local_setter(cx, args::rest(args, 2));
    if changes.is_empty() {
        return set_local();
    }
    if !copy.is_open() {
        apply_settings(cx.host, &changes);
        let has_events = changes.section(SETTINGS).any(|(name, _)| name == EventClasses::OPTION);
        if has_events {
            cx.session.broadcast = Some(Notice::SelectEvents(services.events.get()));
        }
        return set_local();
    }
    let is_kept = {
        let (mut known, before) = (Catalog::clone(&copy.current()), copy.current());
        known.merge_from(&changes);
        known == *before
    };
    let has_retention = changes.section(SETTINGS).any(|(name, _)| name == RETENTION);
    let feed = has_retention.then(|| Arc::clone(services.feed()));
    // No client's rights depend on settings, so a store may learn of them later. But none may go on
    // evicting by a limit that was lifted.
    let is_limit = |name: &str| matches!(name, BYTES_OPTION | POLICY_OPTION);
    let has_limit = changes.section(SETTINGS).any(|(name, _)| is_limit(name));
    let until = if has_limit { Until::Binding } else { Until::Sent };
    let changed = audited_until(cx.host, audit::actor(cx.session), until, move |catalog| {
        catalog.merge_from(&changes);
        Ok(())
    });
    cx.session.defer(async move {
        match changed.await {
            Ok(()) => {
                // So that the client's next write has a record.
                if let Some(feed) = feed {
                    feed.settle().await;
                }
                set_local()
            }
            // A program that sets the same at every start must start without the meta servers.
            Err(_) if is_kept => set_local(),
            Err(why) => Err(CommandError::custom(format!("ERR CONFIG SET failed - {why}"))),
        }
    })
}

/// In Redis, setting `requirepass` removes all other passwords of `default`. Here it cannot, so
/// even the present value is refused while there are any.
fn check_only_password(host: &dyn Host, pairs: &Args) -> Result<(), CommandError> {
    let asked = args::pairs(pairs, 0).find(|(name, _)| args::is(name, PASSWORD));
    let password = asked.map(|(_, value)| value).filter(|value| *value != HIDDEN);
    if password.is_some_and(|it| external::has_other_password(host.schema(), it)) {
        let why = "the user default has other passwords or a token, which would stay valid; remove \
                   them with ACL SETUSER default <PASSWORD or neoctl namespace remove 0";
        return Err(failed(PASSWORD.as_bytes(), why));
    }
    Ok(())
}

/// The last step of CONFIG SET, after all other changes have succeeded: those of this node alone.
fn local_setter(cx: &SessionCx<'_>, pairs: &Args) -> impl FnOnce() -> CommandResult + use<> {
    let asked = args::pairs(pairs, 0).find(|(name, _)| args::is(name, LOG_LEVEL));
    let level =
        asked.and_then(|(_, value)| log_level(value)).filter(|_| logging::level().is_some());
    let asked = args::pairs(pairs, 0).find(|(name, _)| args::is(name, PROTECTED_MODE));
    let protection = asked.and_then(|(_, value)| yes_or_no(value));
    let is_protected_mode = Arc::clone(&cx.host.services().admin.is_protected_mode);
    let actor = audit::actor(cx.session);
    move || {
        let by = format!("{} at {}", actor.name, actor.address);
        let set = level.map_or(Ok(()), |level| logging::set_level(level, &by));
        set.map_err(|why| failed(LOG_LEVEL.as_bytes(), &why))?;
        if let Some(is_on) = protection
            && is_protected_mode.swap(is_on, Ordering::Relaxed) != is_on
        {
            tracing::warn!(is_on, by, "protected mode changed");
        }
        Ok(Reply::Ok)
    }
}

fn yes_or_no(word: &[u8]) -> Option<bool> {
    let mut words = [("yes", true), ("no", false)].into_iter();
    words.find(|(known, _)| args::is(word, known)).map(|(_, is_yes)| is_yes)
}

fn log_level(name: &[u8]) -> Option<Level> {
    let mut levels = logging::LEVELS.into_iter().chain(REDIS_LEVELS);
    levels.find(|(known, _)| args::is(name, known)).map(|(_, level)| level)
}

/// Puts the settings of a catalog into effect on this node.
pub(crate) fn apply_settings(host: &dyn Host, catalog: &Catalog) {
    Configuration::of(host).apply(catalog);
    crate::command::admin::apply_parameters(host);
}

/// Whether a word of CONFIG SET follows a name that suggests a password, a token or a secret.
fn follows_secret_name(args: &Args, at: usize) -> bool {
    let name = args.get(at.saturating_sub(1)).filter(|_| at > 2).map(|it| it.to_ascii_lowercase());
    let name = String::from_utf8_lossy(name.as_deref().unwrap_or_default());
    ["pass", "auth", "token", "secret"].iter().any(|part| name.contains(part))
}

fn reset_stat(cx: &mut SessionCx<'_>, _: &Args) -> CommandResult {
    cx.host.stats().reset();
    cx.host.services().admin.keyspace.reset();
    cx.host.services().admin.saves.reset_stats();
    Ok(Reply::Ok)
}

fn rewrite(_: &mut SessionCx<'_>, _: &Args) -> CommandResult {
    Err(CommandError::custom(
        "ERR CONFIG REWRITE is not supported; generate a configuration file with neokv \
         --print-config > neokv.toml",
    ))
}

/// Everything that CONFIG GET shows.
struct Configuration<'a> {
    services: &'a Services,
    settings: &'a Settings,
    parameters: &'a ParameterStore,
    /// The port that is really listened on, where the option says 0.
    port: u16,
}

impl<'a> Configuration<'a> {
    fn of(host: &'a dyn Host) -> Configuration<'a> {
        Configuration {
            services: host.services(),
            settings: host.settings(),
            parameters: host.parameters(),
            port: host.identity().port(),
        }
    }

    /// The parameters that match one of the patterns, each once, by name. As in Redis, one that is
    /// asked for by its whole name comes with that name's spelling.
    fn get(&self, patterns: &Args) -> Reply {
        let (all, mut found) = (self.all(), BTreeMap::new());
        for text in patterns {
            let pattern = Pattern::ignoring_case(text);
            for name in all.keys().filter(|name| pattern.matches(name.as_bytes())) {
                found.entry(*name).or_insert(text);
            }
        }
        let matching = all.into_iter().filter_map(|(name, value)| {
            let text = found.get(name)?;
            let whole = text.eq_ignore_ascii_case(name.as_bytes());
            let name = if whole { Bytes::clone(text) } else { Bytes::from_static(name.as_bytes()) };
            Some((Reply::Bulk(name), Reply::bulk(value)))
        });
        Reply::Map(matching.collect())
    }

    /// Every option and parameter with its value, by name.
    fn all(&self) -> BTreeMap<&'static str, String> {
        let options = self.settings.list.iter().map(|setting| {
            let option = setting.option;
            let text = match (option.name, self.value(setting)) {
                (BUFFER_LIMIT, OptionValue::Number(hard)) => buffer_limit_text(hard),
                _ if let Some(level) =
                    logging::level().filter(|_| option.config_get == LOG_LEVEL) =>
                {
                    level.to_owned()
                }
                (_, value) => option.kind.redis_text(&value),
            };
            (option.config_get, text)
        });
        let databases = if self.settings.config.cluster_mode { "1" } else { "16" };
        let mut all: BTreeMap<_, _> = options.chain(self.parameters.list()).collect();
        all.insert("databases", databases.to_owned());
        all
    }

    /// The value of an option in force.
    fn value(&self, setting: &Setting) -> OptionValue {
        match (setting.option.name, &setting.value) {
            ("port", OptionValue::Port(Some(0))) => OptionValue::Port(Some(self.port)),
            (EventClasses::OPTION, _) => OptionValue::Text(self.services.events.get().to_string()),
            (RETENTION, _) => {
                OptionValue::Time(Duration::from_millis(self.services.feed().retention_ms()))
            }
            // A script that copies `dump.rdb` has its own working directory.
            ("dir", OptionValue::Path(dir)) => {
                OptionValue::Path(std::path::absolute(dir).unwrap_or_else(|_| dir.clone()))
            }
            (PROTECTED_MODE, _) => {
                OptionValue::Flag(self.services.admin.is_protected_mode.load(Ordering::Relaxed))
            }
            (SIZE, _) => OptionValue::Number(self.services.feed().max_bytes()),
            (BYTES_OPTION, _) => {
                OptionValue::Number(self.services.maxmemory.setting(OPEN_NAMESPACE).bytes)
            }
            (POLICY_OPTION, _) => {
                OptionValue::Word(self.services.maxmemory.setting(OPEN_NAMESPACE).policy.name())
            }
            (BIND, OptionValue::Addresses(bound)) => {
                let added = self.services.admin.loopback.added.lock();
                OptionValue::Addresses([bound.as_slice(), added.as_slice()].concat())
            }
            (_, value) => value.clone(),
        }
    }

    /// If the only pair sets `bind` to the addresses of `--bind` and loopback ones: the latter.
    fn added_addresses(&self, pairs: &Args) -> Option<Vec<IpAddr>> {
        let [name, value] = pairs else { return None };
        let option = self.option(name).filter(|it| it.option.name == BIND)?.option;
        let OptionValue::Addresses(all) = option.kind.parse(str::from_utf8(value).ok()?)? else {
            return None;
        };
        let mut added = BTreeSet::from_iter(all);
        let keeps_all = self.settings.config.bind.iter().all(|address| added.remove(address));
        let is_allowed = added.len() <= MOST_ADDED && added.iter().all(IpAddr::is_loopback);
        (keeps_all && is_allowed).then(|| added.into_iter().collect())
    }

    /// What the pairs of CONFIG SET change. As in Redis, all names are checked before any value.
    fn changes(&self, pairs: &Args) -> Result<Catalog, CommandError> {
        if !pairs.len().is_multiple_of(2) {
            return Err(CommandError::Syntax);
        }
        let names: Vec<&Bytes> = args::pairs(pairs, 0).map(|(name, _)| name).collect();
        for (at, name) in names.iter().enumerate() {
            let canonical = self.canonical(name).ok_or_else(|| unknown(name))?;
            let earlier = names.get(..at).unwrap_or_default();
            if earlier.iter().any(|earlier| self.canonical(earlier) == Some(canonical)) {
                return Err(failed(name, "duplicate parameter"));
            }
        }
        let mut changes = Catalog::default();
        for (name, value) in args::pairs(pairs, 0) {
            if let Some((name, value)) = self.change(name, value)? {
                changes.put(SETTINGS, name, value);
            }
        }
        Ok(changes)
    }

    /// Uses the settings of a catalog, except any that this release does not understand.
    fn apply(&self, catalog: &Catalog) {
        let mut values = Vec::new();
        let mut options = Vec::new();
        for (name, value) in catalog.section(SETTINGS) {
            let (text, parameter) =
                (String::from_utf8_lossy(value), Parameter::of(name.as_bytes()));
            if let Some(value) = parameter.and_then(|it| Some((it, it.parse(&text).ok()?))) {
                values.push(value);
            } else if let (EventClasses::OPTION, Ok(classes)) = (name, EventClasses::parse(&text)) {
                self.services.events.set(classes);
            } else if let Some(value) =
                self.stored_option(name.as_bytes()).and_then(|it| it.kind.parse(&text))
            {
                self.services.feed().configure(name, &value);
                options.push((name, value));
            } else {
                tracing::warn!(name, "ignoring an unknown or invalid setting in the catalog");
            }
        }
        self.parameters.set(values);
        self.services.maxmemory.configure(&options);
    }

    /// The name under which an option or parameter is declared.
    fn canonical(&self, name: &[u8]) -> Option<&'static str> {
        self.option(name)
            .map(|setting| setting.option.config_get)
            .or_else(|| Parameter::of(name).map(|parameter| parameter.name))
    }

    fn option(&self, name: &[u8]) -> Option<&Setting> {
        self.settings.list.iter().find(|setting| args::is(name, setting.option.config_get))
    }

    /// The option of this name, if the catalog may override it.
    fn stored_option(&self, name: &[u8]) -> Option<&ConfigOption> {
        let option = self.option(name)?.option;
        STORED_OPTIONS.contains(&option.name).then_some(option)
    }

    /// The name and value to keep for one pair; `None` if the value is the only one allowed.
    fn change(&self, name: &[u8], value: &[u8]) -> Result<Option<(&str, String)>, CommandError> {
        let text = String::from_utf8_lossy(value);
        if args::is(name, EventClasses::OPTION) {
            let classes = EventClasses::parse(&text).map_err(|why| failed(name, why))?;
            return Ok(Some((EventClasses::OPTION, classes.to_string())));
        }
        if let Some(option) = self.stored_option(name) {
            let wrong = || failed(name, &format!("expected {}", option.kind.allowed()));
            let value = option.kind.parse(&text).ok_or_else(wrong)?;
            return Ok(Some((option.name, option.kind.text(&value))));
        }
        // The log of a program that embeds the server is that program's own.
        if args::is(name, LOG_LEVEL) && logging::level().is_some() {
            let why = "argument must be one of error, warn, info, debug or trace";
            return log_level(value).map(|_| None).ok_or_else(|| failed(name, why));
        }
        if args::is(name, PROTECTED_MODE) {
            let why = "argument must be 'yes' or 'no'";
            return yes_or_no(value).map(|_| None).ok_or_else(|| failed(name, why));
        }
        if let Some(setting) = self.option(name) {
            let option = setting.option;
            let is_same = match (option.name, self.value(setting)) {
                (BUFFER_LIMIT, OptionValue::Number(hard)) => {
                    is_buffer_limit(&text, hard).map_err(|why| failed(name, why))?
                }
                ("dir", _) if option.kind.parse(&text).as_ref() == Some(&setting.value) => true,
                // A program may set what GET has shown.
                (_, value @ OptionValue::Secret(_)) if option.kind.text(&value) == text => true,
                // An OK would confirm a guess, which no other command of this port does.
                ("cluster-secret", _) => false,
                (_, value) => option.kind.parse(&text) == Some(value),
            };
            if is_same {
                return Ok(None);
            }
            return Err(failed(
                name,
                &format!(
                    "can't set immutable config; restart with --{}, the environment variable {} or \
                     {} in the configuration file",
                    option.name,
                    option.env(),
                    option.toml()
                ),
            ));
        }
        let parameter = Parameter::of(name).ok_or_else(|| unknown(name))?;
        let value = parameter.parse(&text).map_err(|why| failed(name, &why))?;
        let is_fixed = matches!(parameter.values, Fixed(_) | FixedOr(..));
        Ok((!is_fixed).then_some((parameter.name, value)))
    }
}

fn unknown(name: &[u8]) -> CommandError {
    CommandError::custom(format!(
        "ERR Unknown option or number of arguments for CONFIG SET - '{}'",
        shown(name)
    ))
}

fn failed(name: &[u8], why: &str) -> CommandError {
    CommandError::custom(format!(
        "ERR CONFIG SET failed (possibly related to argument '{}') - {why}",
        shown(name)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config;
    use crate::testing::words;

    impl Configuration<'_> {
        fn set(&self, pairs: &Args) -> Result<(), CommandError> {
            self.changes(pairs).map(|changes| self.apply(&changes))
        }
    }

    fn with_defaults<T>(run: impl FnOnce(&Configuration<'_>) -> T) -> T {
        let settings = config::defaults().expect("the table is consistent");
        let parameters = ParameterStore::default();
        let services = &Services::default();
        run(&Configuration { services, settings: &settings, parameters: &parameters, port: 1234 })
    }

    fn pairs(config: &Configuration<'_>, patterns: &str) -> Vec<(String, String)> {
        let Reply::Map(pairs) = config.get(&words(patterns)) else { panic!("expected a map") };
        let text = |reply: Reply| match reply {
            Reply::Bulk(bytes) => String::from_utf8(bytes.to_vec()).expect("UTF-8"),
            other => panic!("expected a string, got {other:?}"),
        };
        pairs.into_iter().map(|(name, value)| (text(name), text(value))).collect()
    }

    fn pair(name: &str, value: &str) -> (String, String) {
        (name.to_owned(), value.to_owned())
    }

    #[test]
    fn get_speaks_in_redis_terms() {
        with_defaults(|config| {
            let get = |patterns: &str| pairs(config, patterns);
            assert_eq!(get("appendfsync"), [pair("appendfsync", "always")]);
            assert_eq!(get("PROTO-max-bulk-len"), [pair("PROTO-max-bulk-len", "536870912")]);
            assert_eq!(get("save appendonly"), [pair("appendonly", "yes"), pair("save", "")]);
            assert_eq!(get("port"), [pair("port", "16379")]);
            assert_eq!(get("nothing"), []);
            assert_eq!(get("maxclients maxcl*"), [pair("maxclients", "10000")]);
            let options = config::Program::Neokv.options().count();
            assert!(get("*").len() > options + config::PARAMETERS.len());
        });
    }

    #[test]
    fn an_option_is_set_to_its_present_value_only() {
        with_defaults(|config| {
            assert!(config.set(&words("timeout 0s proto-max-bulk-len 512mb")).is_ok());
            let error = |line: &str| config.set(&words(line)).expect_err("refused").to_string();
            assert_eq!(
                error("appendfsync no"),
                "ERR CONFIG SET failed (possibly related to argument 'appendfsync') - can't set \
                 immutable config; restart with --sync, the environment variable NEOKV_SYNC or \
                 storage.sync in the configuration file"
            );
            let unknown = "ERR Unknown option or number of arguments for CONFIG SET - ";
            assert_eq!(error("foo 1"), format!("{unknown}'foo'"));
            assert_eq!(error("hz 1 b"), "ERR syntax error");
        });
    }

    #[test]
    fn the_limit_of_output_buffers_has_the_form_of_redis() {
        with_defaults(|config| {
            let name = Bytes::from_static(b"client-output-buffer-limit");
            let set = |value: &'static str| config.set(&[name.clone(), Bytes::from(value)]);
            let shown = "normal 1073741824 0 0 slave 268435456 67108864 60 pubsub 33554432 \
                         8388608 60";
            assert_eq!(pairs(config, BUFFER_LIMIT), [pair(BUFFER_LIMIT, shown)]);
            assert!(set(shown).is_ok());
            assert!(set("normal 0 0 0").is_ok());
            assert_eq!(pairs(config, BUFFER_LIMIT), [pair(BUFFER_LIMIT, shown)]);
            let error = set("normal 1mb 0 0").expect_err("refused").to_string();
            assert!(error.contains("restart with --client-output-buffer-limit"), "{error}");
            let error = set("normal 1mb").expect_err("refused").to_string();
            assert!(error.ends_with("Wrong number of arguments in buffer limit configuration."));
        });
    }

    #[test]
    fn one_refused_pair_refuses_all() {
        with_defaults(|config| {
            assert!(config.set(&words("hz 5 maxmemory lots")).is_err());
            assert!(config.set(&words("hz 6 hz 7")).is_err());
            assert_eq!(pairs(config, "hz"), [pair("hz", "10")]);
            assert!(config.set(&words("hz 5 maxmemory 0mb")).is_ok());
            assert_eq!(pairs(config, "hz"), [pair("hz", "5")]);
        });
    }
}
