//! TLS to a Redis port.
//!
//! Its options are apart from `--tls-ca` and its like, because a cluster may have one authority for
//! its own servers and another one for its clients, or only one of the two.

use std::path::PathBuf;

use clap::Args;
use neokv_migrate::redis::tls;

use crate::input::{self, SecretFile};

/// Title of these options in help.
const HEADING: &str = "Redis connection (trace, top, bench and import)";

/// Place of these options in help: behind those of the cluster.
const ORDER: usize = 700;

/// The certificates and the password file of a Redis client.
#[derive(Clone, Debug, Default, Args)]
#[group(skip)]
pub struct Options {
    /// Use TLS, and trust the CA certificates in this file (PEM)
    #[arg(long, global = true, value_name = "FILE", value_parser = input::path())]
    #[arg(help_heading = HEADING, display_order = ORDER)]
    redis_ca: Option<PathBuf>,
    /// Client certificate, for stores that require one (PEM)
    #[arg(long, global = true, value_name = "FILE", value_parser = input::path())]
    #[arg(help_heading = HEADING, display_order = ORDER + 1)]
    redis_cert: Option<PathBuf>,
    /// Private key of the client certificate (PEM)
    #[arg(long, global = true, value_name = "FILE", value_parser = input::path())]
    #[arg(help_heading = HEADING, display_order = ORDER + 2)]
    redis_key: Option<PathBuf>,
    /// Name to verify in store certificates [default: the store's host name]
    #[arg(long, global = true, value_name = "NAME")]
    #[arg(help_heading = HEADING, display_order = ORDER + 3)]
    redis_name: Option<String>,
    /// File that contains the password or namespace token; overrides NEOKV_PASSWORD
    #[arg(long, global = true, value_name = "FILE", value_parser = input::secret_file())]
    #[arg(help_heading = HEADING, display_order = ORDER + 4)]
    pub(super) password_file: Option<SecretFile>,
    /// ACL user to log in as, with the password; name@namespace for a tenant's [default: default]
    #[arg(long, global = true, value_name = "NAME")]
    #[arg(help_heading = HEADING, display_order = ORDER + 5)]
    pub(super) redis_user: Option<String>,
}

impl Options {
    /// The certificates, as the client takes them.
    pub(super) fn files(&self) -> tls::Options {
        let Options { redis_ca: ca, redis_cert: cert, redis_key: key, redis_name: name, .. } =
            self.clone();
        tls::Options { ca, cert, key, name, skips_hostname_check: false }
    }
}
