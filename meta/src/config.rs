//! The options of `neometa`, each declared once: flag, environment variable, default and help.
//!
//! ```text
//! neometa --id 1 --member 1=10.0.0.1:8011 --member 2=10.0.0.2:8011 --member 3=10.0.0.3:8011 \
//!         --bind 10.0.0.1:8010 --dir /var/lib/neometa --bootstrap
//! neometa --id 4 --member 1=10.0.0.1:8011 --member 2=10.0.0.2:8011 --member 4=10.0.0.4:8011 \
//!         --bind 10.0.0.4:8010 --dir /var/lib/neometa --replace 3 --meta 10.0.0.1:8010
//! ```
//!
//! The table in [`options`] declares them, and [`Config`] is derived from it. [`load()`] reads that
//! table with the loader of `neokv` and `neostore`. Options for a single start, such as
//! `--bootstrap`, have no variable and no key in the file, so they cannot be left set.

pub(crate) mod bootstrap;
mod load;
mod options;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::str::FromStr;
use std::time::Duration;

use neokv_encoding::level;
use neokv_encoding::meta::proto;
use neokv_raftstore::transport::grpc::{ClusterSecret, TlsFiles};

use crate::client::is_loopback;
use crate::cluster::{Reshaping, Settings};
use crate::service::Wishes;

pub use load::{Request, command, file_key, load};
pub use options::{Config, FORMER_VARIABLES, Listen};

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
        if host.is_empty() || !port.parse::<u16>().is_ok_and(|port| port != 0) {
            return Err(wrong());
        }
        Ok(Member { id, address: address.to_owned() })
    }
}

impl Config {
    /// Whether each log line is a JSON object.
    pub fn logs_json(&self) -> bool {
        self.log_format.eq_ignore_ascii_case("json")
    }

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
        // An old unit file may still have the option, which an existing cluster ignores.
        let is_new = || neokv_engine::identity::stored_format_level(&self.dir).is_none();
        if self.format_level < level::FLOOR && self.begin && is_new() {
            return Err(format!("a new cluster needs --format-level {} or higher", level::FLOOR));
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

    /// Whether anyone may call its [ports](crate::ports), without the operator having chosen that.
    pub(crate) fn is_unprotected(&self) -> bool {
        self.secret().is_none() && self.tls().is_none() && !self.cluster_secret_optional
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
    use clap::Parser as _;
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
