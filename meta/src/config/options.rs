//! The table of `neometa`'s options, and the [`Config`] that is derived from it.
//!
//! A row gives the id, flag, section, form, placeholder, default and help, and then any methods of
//! [`Arg`] that add a parser or a constraint. A row with a type is also a field of [`Config`]. The
//! others steer [`load`](super::load()).

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::LazyLock;
use std::time::Duration;

use clap::builder::{PathBufValueParser, TypedValueParser};
use clap::{Arg, Parser};
use neokv_encoding::level;
use neokv_options::table::{Form, Layer, Row, Section, Table};
use neokv_options::{expand_home, parse_bool, parse_duration};

use super::Member;

/// Variables of earlier releases, each with its current name. The current one wins.
pub const FORMER_VARIABLES: &[(&str, &str)] = &[("NEOMETA_LOG", LOG_VARIABLE)];

pub(super) const LOG_VARIABLE: &str = "NEOMETA_LOG_LEVEL";
pub(super) const SECRET_FILE: &str = "cluster-secret-file";

// The names in the file are `neostore`'s.
const NETWORK: Option<Section> = Some(Section { heading: "Network", name: "network" });
const CLUSTER: Option<Section> = Some(Section { heading: "Cluster", name: "cluster" });
const STORAGE: Option<Section> = Some(Section { heading: "Storage", name: "storage" });
const LOGS: Option<Section> = Some(Section { heading: "Logs", name: "observe" });
/// For a single start. Such an option is not in the file, so it cannot be left set there.
const ONCE: Option<Section> = None;

macro_rules! options {
    ($(
        $id:ident $(: $ty:ty)? = $flag:literal $(as $name:literal)?, $section:ident, $form:ident,
        $placeholder:literal, $default:expr, $help:literal $(, $method:ident($value:expr))*;
    )*) => {
        /// NeoKV meta server: keeps the cluster's metadata and schedules replicas and leaders. Run
        /// three of them, on different machines.
        #[derive(Clone, Debug, Parser)]
        #[command(name = "neometa", version, long_version = level::version(), max_term_width = 100)]
        pub struct Config {
            $($(#[doc = $help] #[arg(long = $flag, declared())] pub $id: $ty,)?)*
        }

        pub(super) static TABLE: LazyLock<Table> = LazyLock::new(|| Table {
            program: "neometa",
            prefix: "NEOMETA_",
            former_variables: FORMER_VARIABLES,
            sections: [NETWORK, CLUSTER, STORAGE, LOGS].into_iter().flatten().collect(),
            rows: vec![$(Row {
                id: stringify!($id),
                flag: $flag,
                name: [$($name,)? $flag][0],
                section: $section,
                form: Form::$form,
                placeholder: $placeholder.to_owned(),
                default: $default.to_string(),
                help: $help,
                // `--print-config` and `conf/neometa.env` show an unset option as empty.
                ignores_empty: Some(match $flag {
                    SECRET_FILE => Layer::Environment,
                    _ => Layer::File,
                }),
            },)*],
        });

        /// Applies the methods at the end of the argument's row.
        fn constrain(argument: Arg) -> Arg {
            match argument.get_id().as_str() {
                $(stringify!($id) => argument$(.$method($value))*,)*
                _ => argument,
            }
        }
    };
}

options! {
    id: u64 = "id", CLUSTER, Value, "N", "",
        "ID of this meta server. It must be one of the --member IDs";
    members: Vec<Member> = "member" as "members", CLUSTER, List, "N=HOST:PORT", "",
        "ID and Raft address of a meta server. Repeat it for every meta server, including this one",
        required(true);
    listen: Option<String> = "listen", NETWORK, Value, "HOST:PORT", "",
        "Address to listen on for other meta servers. Defaults to the port of this server's \
         --member address on all interfaces, or to that address itself if it is loopback";
    bind: String = "bind", NETWORK, Value, "HOST:PORT", "127.0.0.1:8010",
        "Address to listen on for stores and tools";
    advertise: Option<String> = "advertise", NETWORK, Value, "HOST:PORT", "",
        "Address advertised to stores and tools. Defaults to --bind, with the host of this \
         server's --member address if --bind is a wildcard";
    dir: PathBuf = "dir", STORAGE, Value, "PATH", "./neometa-data",
        "Data directory",
        value_parser(path());
    begin: bool = "bootstrap", ONCE, Switch, "", "",
        "Bootstrap a new group of meta servers. Use it only for the first start of each member. \
         Never use it for a member that has lost its data directory, which held its Raft votes",
        alias("begin");
    replace: Option<u64> = "replace", ONCE, Value, "N", "",
        "ID of a lost meta server that this one replaces. Use it for the first start of a new \
         server, with an empty data directory and an ID that has never been used",
        requires("meta"), conflicts_with("begin");
    meta: Vec<String> = "meta", ONCE, List, "HOST:PORT", "",
        "API addresses of the surviving meta servers (their --bind), for --replace",
        requires("replace");
    name: String = "name", CLUSTER, Value, "NAME", "neokv",
        "Cluster name. Meta servers with a different name are rejected";
    replicas: u32 = "replicas", CLUSTER, Value, "N", "3",
        "Number of replicas per Region. Used only when the cluster is bootstrapped";
    initial_regions: u32 = "initial-regions", CLUSTER, Value, "N", "1",
        "Initial number of Regions, and the minimum that merges leave. Used only when the cluster \
         is bootstrapped";
    merge_delay: u64 = "merge-delay", CLUSTER, Value, "TIME", "120",
        "Minimum time between the split of a Region and its next merge, in seconds",
        value_parser(seconds);
    labels: Vec<String> = "labels", CLUSTER, List, "NAMES", "",
        "Store labels to spread replicas across, largest failure domain first, such as \
         `zone,rack`. Used only when the cluster is bootstrapped";
    format_level: u32 = "format-level", STORAGE, Value, "N", level::MAX,
        "On-disk format level of a new cluster. 9 lets stores of the previous release join. For a \
         running cluster, use `neoctl meta level`";
    max_clock_offset: u64 = "max-clock-offset", CLUSTER, Value, "TIME", "5000",
        "Maximum offset between this machine's clock and those of the other meta servers, in \
         milliseconds. A server that exceeds it cannot be leader. 0 disables the check",
        value_parser(milliseconds);
    trust_directory: bool = "trust-directory", ONCE, Boolean, "yes|no", "no",
        "Start even if the data directory is an old copy. Use it once, and only if no better \
         member is left: metadata changes can be lost",
        value_parser(parse_bool);
    cluster_secret: Option<String> = "cluster-secret", CLUSTER, Secret, "TEXT", "",
        "Shared secret that authenticates stores, meta servers and tools to each other. Prefer \
         --cluster-secret-file: flags are visible in ps";
    cluster_secret_optional: bool = "cluster-secret-optional", CLUSTER, Boolean, "yes|no", "no",
        "Accept servers and tools without the cluster secret: anyone who reaches an internal port \
         can then read every key. Use it on a trusted network, or for the first of the two rolling \
         restarts that add a secret to a cluster",
        value_parser(parse_bool);
    disconnected_after: u64 = "disconnected-after", CLUSTER, Value, "TIME", "20",
        "Time without a heartbeat before a store is marked disconnected and gets no new replicas \
         or leaders, in seconds",
        value_parser(seconds);
    down_after: u64 = "down-after", CLUSTER, Value, "TIME", "1800",
        "Time without a heartbeat before a store is marked down and its replicas are rebuilt on \
         other stores, in seconds",
        value_parser(seconds);
    tls_ca: Option<PathBuf> = "tls-ca", CLUSTER, Value, "FILE", "",
        "CA certificate, in PEM format. If set, all connections use mutual TLS",
        value_parser(path()), requires_all(["tls_cert", "tls_key"]);
    tls_cert: Option<PathBuf> = "tls-cert", CLUSTER, Value, "FILE", "",
        "Certificate of this server, in PEM format",
        value_parser(path()), requires("tls_ca");
    tls_key: Option<PathBuf> = "tls-key", CLUSTER, Value, "FILE", "",
        "Private key for --tls-cert, in PEM format",
        value_parser(path()), requires("tls_ca");
    tls_name: Option<String> = "tls-name", CLUSTER, Value, "NAME", "",
        "Server name expected in the certificates of peers. Defaults to the host in each peer's \
         address",
        requires("tls_ca");
    log: tracing::Level = "log-level", LOGS, Value, "LEVEL", "info",
        "Minimum severity of log messages: error, warn, info, debug or trace",
        alias("log");

    metrics_bind: Listen = "metrics-bind", LOGS, Value, "IP:PORT", "off",
        "Address of the HTTP endpoint for /metrics, /livez and /readyz. off disables it";
    log_format: String = "log-format", LOGS, Value, "FORMAT", "text",
        "Format of the log, which is written to stderr",
        value_parser(["text", "json"]), ignore_case(true);
    config = "config", ONCE, Value, "FILE", "",
        "Configuration file, in TOML format, up to 1 MiB",
        value_parser(path()), env("NEOMETA_CONFIG");
    print_config = "print-config", ONCE, Switch, "", "",
        "Print the effective configuration as TOML, with the source of each value, and exit";
    cluster_secret_file: Option<PathBuf> = "cluster-secret-file", CLUSTER, Value, "FILE", "",
        "File with the cluster secret. A second line is accepted too. SIGHUP reloads it",
        value_parser(path());
}

/// Completes an argument from the table. It is a trait because clap's derive can only call methods.
pub(super) trait Declared {
    /// The argument with everything that the row with its id declares.
    fn declared(self) -> Arg;
}

impl Declared for Arg {
    fn declared(self) -> Arg {
        let Some(row) = TABLE.rows.iter().find(|row| self.get_id() == row.id) else {
            unreachable!("every argument is made from a row of the table");
        };
        let mut argument = row.argument(self).hide_env_values(row.is_secret());
        // clap reads one variable per option, so it gets a former one if only that is set.
        let names = TABLE.variables(row);
        if let Some(name) = names.iter().find(|it| std::env::var_os(it).is_some()).or(names.first())
        {
            argument = argument.env(name.clone());
        }
        if !row.default.is_empty() {
            // The derive requires every field of a plain type.
            argument = argument.default_value(row.default.as_str()).required(false);
        }
        constrain(argument)
    }
}

/// A parser of paths that expands a leading `~`.
fn path() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().map(|path: PathBuf| expand_home(&path))
}

/// An address to listen on, or none for `off`.
#[derive(Clone, Copy, Debug)]
pub struct Listen(pub Option<SocketAddr>);

impl std::str::FromStr for Listen {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Listen, &'static str> {
        if text.eq_ignore_ascii_case("off") {
            return Ok(Listen(None));
        }
        let address =
            text.parse().map_err(|_| "expected IP:PORT, such as 127.0.0.1:9122, or off")?;
        Ok(Listen(Some(address)))
    }
}

fn seconds(text: &str) -> Result<u64, String> {
    whole_units(text, Duration::from_secs(1), "seconds")
}

fn milliseconds(text: &str) -> Result<u64, String> {
    whole_units(text, Duration::from_millis(1), "milliseconds")
}

/// Parses a duration as a count of `unit`. A remainder is an error, not rounded away.
fn whole_units(text: &str, unit: Duration, name: &str) -> Result<u64, String> {
    let nanos = parse_duration(text, unit).map_err(|error| error.to_string())?.as_nanos();
    if !nanos.is_multiple_of(unit.as_nanos()) {
        return Err(format!("the duration must be a whole number of {name}"));
    }
    u64::try_from(nanos / unit.as_nanos()).map_err(|_| "the duration is too long".to_owned())
}
