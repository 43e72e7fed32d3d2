//! The options of `neometa`, each declared once: flag, environment variable, default and help.
//!
//! ```text
//! neometa --id 1 --member 1=10.0.0.1:8011 --member 2=10.0.0.2:8011 --member 3=10.0.0.3:8011 \
//!         --bind 10.0.0.1:8010 --dir /var/lib/neometa --bootstrap
//! neometa --id 4 --member 1=10.0.0.1:8011 --member 2=10.0.0.2:8011 --member 4=10.0.0.4:8011 \
//!         --bind 10.0.0.4:8010 --dir /var/lib/neometa --replace 3 --meta 10.0.0.1:8010
//! ```
//!
//! [`Config`] is the table of options. [`load()`] adds the configuration file, the secret file and
//! `--print-config` to it. An option with a variable also has a key in the file ([`file_key`]).
//! Options for a single start, such as `--bootstrap`, have neither, so they cannot be left set.

pub(crate) mod bootstrap;
mod load;
mod observe;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use clap::builder::{PathBufValueParser, TypedValueParser};
use clap::{ArgAction, Parser};
use neokv_encoding::level;
use neokv_encoding::meta::proto;
use neokv_options::{expand_home, parse_bool, parse_duration};
use neokv_raftstore::transport::grpc::{ClusterSecret, TlsFiles};

use crate::client::is_loopback;
use crate::cluster::{Reshaping, Settings};
use crate::service::Wishes;

pub use load::{FORMER_VARIABLES, Request, command, file_key, load};
#[doc(hidden)]
pub use {load::load_all, observe::Observe};

const NETWORK: &str = "Network";
const CLUSTER: &str = "Cluster";
const STORAGE: &str = "Storage";
const LOGS: &str = "Logs";

/// The headings in `--help`, each with its section in the file. The sections are `neostore`'s.
const SECTIONS: [(&str, &str); 4] =
    [(NETWORK, "network"), (CLUSTER, "cluster"), (STORAGE, "storage"), (LOGS, "observe")];

/// NeoKV meta server: keeps the cluster's metadata and schedules replicas and leaders. Run three of
/// them, on different machines.
#[derive(Clone, Debug, Parser)]
#[command(name = "neometa", version, long_version = level::version(), max_term_width = 100)]
pub struct Config {
    /// ID of this meta server. It must be one of the --member IDs
    #[arg(long, env = "NEOMETA_ID", value_name = "N", help_heading = CLUSTER)]
    pub id: u64,

    /// ID and Raft address of a meta server. Repeat it for every meta server, including this one
    #[arg(
        long = "member",
        env = "NEOMETA_MEMBERS",
        value_name = "N=HOST:PORT",
        help_heading = CLUSTER,
        value_delimiter = ',',
        required = true
    )]
    pub members: Vec<Member>,

    /// Address to listen on for other meta servers. Defaults to the port of this server's --member
    /// address on all interfaces, or to that address itself if it is loopback
    #[arg(long, env = "NEOMETA_LISTEN", value_name = "HOST:PORT", help_heading = NETWORK)]
    pub listen: Option<String>,

    /// Address to listen on for stores and tools
    #[arg(
        long,
        env = "NEOMETA_BIND",
        value_name = "HOST:PORT",
        help_heading = NETWORK,
        default_value = "127.0.0.1:8010"
    )]
    pub bind: String,

    /// Address advertised to stores and tools. Defaults to --bind, with the host of this server's
    /// --member address if --bind is a wildcard
    #[arg(long, env = "NEOMETA_ADVERTISE", value_name = "HOST:PORT", help_heading = NETWORK)]
    pub advertise: Option<String>,

    /// Data directory
    #[arg(
        long,
        env = "NEOMETA_DIR",
        value_name = "PATH",
        help_heading = STORAGE,
        default_value = "./neometa-data",
        value_parser = path_parser()
    )]
    pub dir: PathBuf,

    /// Bootstrap a new group of meta servers. Use it only for the first start of each member. Never
    /// use it for a member that has lost its data directory, which held its Raft votes
    #[arg(long = "bootstrap", alias = "begin")]
    pub begin: bool,

    /// ID of a lost meta server that this one replaces. Use it for the first start of a new server,
    /// with an empty data directory and an ID that has never been used
    #[arg(long, value_name = "N", requires = "meta", conflicts_with = "begin")]
    pub replace: Option<u64>,

    /// API addresses of the surviving meta servers (their --bind), for --replace
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', requires = "replace")]
    pub meta: Vec<String>,

    /// Cluster name. Meta servers with a different name are rejected
    #[arg(
        long,
        env = "NEOMETA_NAME",
        value_name = "NAME",
        help_heading = CLUSTER,
        default_value = "neokv"
    )]
    pub name: String,

    /// Number of replicas per Region. Used only when the cluster is bootstrapped
    #[arg(
        long,
        env = "NEOMETA_REPLICAS",
        value_name = "N",
        help_heading = CLUSTER,
        default_value_t = 3
    )]
    pub replicas: u32,

    /// Initial number of Regions, and the minimum that merges leave. Used only when the cluster is
    /// bootstrapped
    #[arg(
        long,
        env = "NEOMETA_INITIAL_REGIONS",
        value_name = "N",
        help_heading = CLUSTER,
        default_value_t = 1
    )]
    pub initial_regions: u32,

    /// Minimum time between the split of a Region and its next merge, in seconds
    #[arg(
        long,
        env = "NEOMETA_MERGE_DELAY",
        value_name = "TIME",
        help_heading = CLUSTER,
        default_value_t = 120,
        value_parser = seconds
    )]
    pub merge_delay: u64,

    /// Store labels to spread replicas across, largest failure domain first, such as `zone,rack`.
    /// Used only when the cluster is bootstrapped
    #[arg(
        long,
        env = "NEOMETA_LABELS",
        value_name = "NAMES",
        help_heading = CLUSTER,
        value_delimiter = ','
    )]
    pub labels: Vec<String>,

    /// On-disk format level of a new cluster. 6 lets stores of the previous release join. For a
    /// running cluster, use `neoctl meta level`
    #[arg(
        long,
        env = "NEOMETA_FORMAT_LEVEL",
        value_name = "N",
        help_heading = STORAGE,
        default_value_t = level::MAX
    )]
    pub format_level: u32,

    /// Maximum offset between this machine's clock and those of the other meta servers, in
    /// milliseconds. A server that exceeds it cannot be leader. 0 disables the check
    #[arg(
        long,
        env = "NEOMETA_MAX_CLOCK_OFFSET",
        value_name = "TIME",
        help_heading = CLUSTER,
        default_value_t = 5000,
        value_parser = milliseconds
    )]
    pub max_clock_offset: u64,

    /// Start even if the data directory is an old copy. Use it once, and only if no better member
    /// is left: metadata changes can be lost
    #[arg(
        long,
        value_name = "yes|no",
        action = ArgAction::Set,
        num_args = 0..=1,
        default_value = "no",
        default_missing_value = "yes",
        value_parser = parse_bool
    )]
    pub trust_directory: bool,

    /// Shared secret that authenticates stores, meta servers and tools to each other. Prefer
    /// --cluster-secret-file: flags are visible in ps
    #[arg(
        long,
        env = "NEOMETA_CLUSTER_SECRET",
        value_name = "TEXT",
        help_heading = CLUSTER,
        hide_env_values = true
    )]
    pub cluster_secret: Option<String>,

    /// Send the cluster secret, but accept peers without it. Use it for the first of the two
    /// rolling restarts that add a secret to a cluster
    #[arg(
        long,
        env = "NEOMETA_CLUSTER_SECRET_OPTIONAL",
        value_name = "yes|no",
        help_heading = CLUSTER,
        action = ArgAction::Set,
        num_args = 0..=1,
        default_value = "no",
        default_missing_value = "yes",
        value_parser = parse_bool
    )]
    pub cluster_secret_optional: bool,

    /// Time without a heartbeat before a store is marked disconnected and gets no new replicas or
    /// leaders, in seconds
    #[arg(
        long,
        env = "NEOMETA_DISCONNECTED_AFTER",
        value_name = "TIME",
        help_heading = CLUSTER,
        default_value_t = 20,
        value_parser = seconds
    )]
    pub disconnected_after: u64,

    /// Time without a heartbeat before a store is marked down and its replicas are rebuilt on other
    /// stores, in seconds
    #[arg(
        long,
        env = "NEOMETA_DOWN_AFTER",
        value_name = "TIME",
        help_heading = CLUSTER,
        default_value_t = 1800,
        value_parser = seconds
    )]
    pub down_after: u64,

    /// CA certificate, in PEM format. If set, all connections use mutual TLS
    #[arg(
        long,
        env = "NEOMETA_TLS_CA",
        value_name = "FILE",
        help_heading = CLUSTER,
        requires_all = ["tls_cert", "tls_key"],
        value_parser = path_parser()
    )]
    pub tls_ca: Option<PathBuf>,

    /// Certificate of this server, in PEM format
    #[arg(
        long,
        env = "NEOMETA_TLS_CERT",
        value_name = "FILE",
        help_heading = CLUSTER,
        requires = "tls_ca",
        value_parser = path_parser()
    )]
    pub tls_cert: Option<PathBuf>,

    /// Private key for --tls-cert, in PEM format
    #[arg(
        long,
        env = "NEOMETA_TLS_KEY",
        value_name = "FILE",
        help_heading = CLUSTER,
        requires = "tls_ca",
        value_parser = path_parser()
    )]
    pub tls_key: Option<PathBuf>,

    /// Server name expected in the certificates of peers. Defaults to the host in each peer's
    /// address
    #[arg(
        long,
        env = "NEOMETA_TLS_NAME",
        value_name = "NAME",
        help_heading = CLUSTER,
        requires = "tls_ca"
    )]
    pub tls_name: Option<String>,

    /// Minimum severity of log messages: error, warn, info, debug or trace
    #[arg(
        long = "log-level",
        alias = "log",
        env = load::log_variable(),
        value_name = "LEVEL",
        help_heading = LOGS,
        default_value = "info"
    )]
    pub log: tracing::Level,
}

/// A parser of paths that expands a leading `~`.
fn path_parser() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().map(|path: PathBuf| expand_home(&path))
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

/// A meta server and its address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Its number, at least 1.
    pub id: u64,
    /// Where the others reach it, as host:port.
    pub address: String,
}

impl FromStr for Member {
    type Err = String;

    fn from_str(text: &str) -> Result<Member, String> {
        let wrong = || "expected N=HOST:PORT, such as 1=10.0.0.1:8011".to_owned();
        let (id, address) = text.split_once('=').ok_or_else(wrong)?;
        let id = id.parse().ok().filter(|id| *id > 0).ok_or_else(wrong)?;
        let (host, port) = address.rsplit_once(':').ok_or_else(wrong)?;
        if host.is_empty() || port.parse::<u16>().is_ok_and(|port| port == 0) {
            return Err(wrong());
        }
        port.parse::<u16>().map_err(|_| wrong())?;
        Ok(Member { id, address: address.to_owned() })
    }
}

impl Config {
    /// Checks that the options are consistent with each other.
    ///
    /// # Errors
    ///
    /// A sentence for the user: options that do not fit each other.
    pub fn check(&self) -> Result<(), String> {
        let members: BTreeMap<u64, &str> =
            self.members.iter().map(|member| (member.id, member.address.as_str())).collect();
        if members.len() != self.members.len() {
            return Err("two --member entries have the same ID".into());
        }
        if !members.contains_key(&self.id) {
            return Err(format!("--id {} is not a member; add --member {0}=HOST:PORT", self.id));
        }
        if !level::is_supported(self.format_level) {
            return Err(format!("--format-level must be from {} to {}", level::BASE, level::MAX));
        }
        if let Some(address) = &self.advertise {
            format!("1={address}")
                .parse::<Member>()
                .map_err(|_| "--advertise must be HOST:PORT")?;
        }
        if self.disconnected_after == 0 || self.down_after <= self.disconnected_after {
            return Err(
                "--disconnected-after must be greater than 0 and less than --down-after".into()
            );
        }
        Ok(())
    }

    /// Where the other members reach this one.
    pub fn address(&self) -> &str {
        let mine = self.members.iter().find(|member| member.id == self.id);
        mine.map_or("", |member| &member.address)
    }

    /// Where to listen for the other members.
    pub fn listen(&self) -> String {
        let port = self.address().rsplit_once(':').map_or("8011", |(_, port)| port);
        self.listen.clone().unwrap_or_else(|| match self.address() {
            own if is_loopback(own) => own.to_owned(),
            own if own.starts_with('[') => format!("[::]:{port}"),
            _ => format!("0.0.0.0:{port}"),
        })
    }

    /// Where stores and tools reach this server, once it listens for them at `bound`.
    pub fn advertised(&self, bound: SocketAddr) -> String {
        let host = self.address().rsplit_once(':').map_or("", |(host, _)| host);
        self.advertise.clone().unwrap_or_else(|| match bound.ip().is_unspecified() {
            true => format!("{host}:{}", bound.port()),
            false => bound.to_string(),
        })
    }

    /// The cluster secret, if there is one.
    pub fn secret(&self) -> Option<ClusterSecret> {
        let secret = ClusterSecret::new(self.cluster_secret.as_deref()?)?;
        Some(secret.required(!self.cluster_secret_optional))
    }

    /// The certificates, if there are any.
    pub fn tls(&self) -> Option<TlsFiles> {
        Some(TlsFiles {
            authority: self.tls_ca.clone()?,
            certificate: self.tls_cert.clone()?,
            key: self.tls_key.clone()?,
            name: self.tls_name.clone(),
        })
    }

    /// What the first leader makes of it.
    pub fn wishes(&self) -> Wishes {
        Wishes {
            cluster: proto::Cluster {
                id: 0,
                replicas: self.replicas,
                initial_regions: self.initial_regions,
                labels: self.labels.clone(),
                level: level::to_field(self.format_level),
                target_level: level::to_field(self.format_level),
                ..proto::Cluster::default()
            },
            settings: Settings {
                disconnected_after: Duration::from_secs(self.disconnected_after),
                down_after: Duration::from_secs(self.down_after),
                reshaping: Reshaping {
                    merge_delay: Duration::from_secs(self.merge_delay),
                    ..Reshaping::default()
                },
                ..Settings::default()
            },
        }
    }

    /// A number for the name, the same everywhere: FNV-1a of 64 bits.
    pub fn group(&self) -> u64 {
        let mix = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        self.name.bytes().fold(0xcbf2_9ce4_8422_2325, mix)
    }
}

#[cfg(test)]
mod tests {
    use neokv_options::toml_comment;

    use super::*;

    fn parse(words: &str) -> Result<Config, String> {
        let words = std::iter::once("neometa").chain(words.split_whitespace());
        let config = Config::try_parse_from(words).map_err(|error| error.to_string())?;
        config.check().map(|()| config)
    }

    #[test]
    fn the_command_line_makes_sense_to_clap() {
        command().debug_assert();
    }

    #[test]
    fn members_are_named_with_their_addresses() {
        let config = parse("--id 2 --member 1=a:1,2=b:2 --member 3=[::1]:3").unwrap();
        let addresses: Vec<&str> =
            config.members.iter().map(|member| member.address.as_str()).collect();
        assert_eq!(addresses, ["a:1", "b:2", "[::1]:3"]);
        assert_eq!(config.listen(), "0.0.0.0:2");
        for wrong in ["a:1", "0=a:1", "1=a", "1=:1", "1=a:0", "1=a:70000", "x=a:1"] {
            let why = parse(&format!("--id 1 --member {wrong}")).unwrap_err();
            assert!(why.contains("expected N=HOST:PORT"), "{why}");
        }
    }

    #[test]
    fn options_must_fit_each_other() {
        for (words, why) in [
            ("--id 2 --member 1=a:1", "--id 2 is not a member; add --member 2=HOST:PORT"),
            ("--id 1 --member 1=a:1,1=b:1", "two --member entries have the same ID"),
            (
                "--id 1 --member 1=a:1 --down-after 20",
                "--disconnected-after must be greater than 0 and less than --down-after",
            ),
        ] {
            assert_eq!(parse(words).unwrap_err(), why);
        }
        assert!(parse("--id 1 --member 1=a:1 --tls-ca ca.pem").unwrap_err().contains("--tls-cert"));
        assert!(parse("--id 1").unwrap_err().contains("--member"));
        let joins = "--id 4 --member 1=a:1,4=d:1 --replace 3";
        assert!(parse(joins).unwrap_err().contains("--meta"));
        assert!(parse(&format!("{joins} --meta a:2 --begin")).unwrap_err().contains("--bootstrap"));
        assert_eq!(parse(&format!("{joins} --meta a:2,b:2")).unwrap().meta, ["a:2", "b:2"]);
    }

    /// Values in the sample, where a default would be of no use.
    const SAMPLES: &[(&str, &str)] = &[
        ("NEOMETA_ID", "1"),
        ("NEOMETA_MEMBERS", "1=10.0.0.1:8011,2=10.0.0.2:8011,3=10.0.0.3:8011"),
        ("NEOMETA_BIND", "10.0.0.1:8010"),
        ("NEOMETA_DIR", "/var/lib/neometa"),
    ];

    /// Every option that has a variable, as a file for systemd.
    fn sample() -> String {
        let mut out = toml_comment("Settings of neometa, for conf/systemd/neometa.service");
        let command = command();
        for option in command.get_arguments() {
            let Some(name) = option.get_env().and_then(|name| name.to_str()) else { continue };
            let help = option.get_long_help().or(option.get_help()).unwrap().to_string();
            let given = SAMPLES.iter().find(|(sample, _)| *sample == name);
            let default = option.get_default_values().first().map(|value| value.to_str().unwrap());
            let line = match given {
                Some((_, value)) => format!("{name}={value}"),
                None => format!("#{name}={}", default.unwrap_or_default()),
            };
            out.push_str(&format!("\n{}{line}\n", toml_comment(&help)));
        }
        out
    }

    #[test]
    fn the_shipped_file_has_every_option() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../conf/neometa.env");
        if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
            std::fs::write(path, sample()).unwrap();
        }
        let shipped = std::fs::read_to_string(path).unwrap_or_default();
        assert_eq!(sample(), shipped, "UPDATE_GOLDENFILES=1 rewrites conf/neometa.env");
    }

    #[test]
    fn another_name_is_another_group() {
        let named = |name: &str| parse(&format!("--id 1 --member 1=a:1 --name {name}")).unwrap();
        assert_ne!(named("a").group(), named("b").group());
        assert_eq!(named("a").group(), 0xaf63_dc4c_8601_ec8c);
    }

    #[test]
    fn a_loopback_member_listens_on_loopback_alone() {
        let listen =
            |member| Config::parse_from(["neometa", "--id=1", "--member", member]).listen();
        assert_eq!(listen("1=127.0.0.1:8011"), "127.0.0.1:8011");
        assert_eq!(listen("1=localhost:8011"), "localhost:8011");
        assert_eq!(listen("1=[::1]:8011"), "[::1]:8011");
        assert_eq!(listen("1=10.0.0.1:8011"), "0.0.0.0:8011");
    }
}
