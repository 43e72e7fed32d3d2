//! A live cluster, asked through its meta servers.
//!
//! ```text
//!  --meta a:8010,b:8010,c:8010 ──► Cluster ──gRPC──► the meta server that leads ──► answer
//!                                     └────gRPC──► each of them, for `meta members`
//! ```
//!
//! One question is one call: what it returns is of one instant.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use neokv_inspect::online::Session;
use neokv_meta::api;
use neokv_meta::api::change_request::Change;
use neokv_meta::client::{Client, ClusterSecret, Consistency, TlsFiles};
use neokv_meta::registry::MetaError;
use neokv_meta::tso::Timestamp;
use tokio::runtime::{Builder, Runtime};

use crate::error::CliError;
use crate::guard::WriteToken;

/// Title of these options in help.
const HEADING: &str = "Live cluster";

/// Place of these options in help: behind those of the command and of the printers.
const ORDER: usize = 600;

/// Which cluster, and how it is reached.
#[derive(Clone, Debug, Args)]
pub struct Options {
    /// Meta servers of a live cluster: they are asked, and no directory
    #[arg(
        long,
        global = true,
        help_heading = HEADING,
        display_order = ORDER,
        value_name = "HOST:PORT,…",
        value_delimiter = ','
    )]
    pub meta: Vec<String>,
    /// Ask this store of the cluster, and not the leader
    #[arg(long, global = true, help_heading = HEADING, display_order = ORDER, value_name = "ID")]
    pub store: Option<u64>,
    /// Ask one server without --meta: neostore at its store port, neometa at its --bind
    #[arg(
        long,
        global = true,
        help_heading = HEADING,
        display_order = ORDER,
        value_name = "HOST:PORT"
    )]
    pub server: Option<String>,
    /// Certificate of the cluster's authority, as PEM
    #[arg(
        long,
        global = true,
        help_heading = HEADING,
        display_order = ORDER + 1,
        value_name = "FILE"
    )]
    pub tls_ca: Option<PathBuf>,
    /// Certificate that neoctl shows
    #[arg(
        long,
        global = true,
        help_heading = HEADING,
        display_order = ORDER + 2,
        value_name = "FILE"
    )]
    pub tls_cert: Option<PathBuf>,
    /// Private key of that certificate
    #[arg(
        long,
        global = true,
        help_heading = HEADING,
        display_order = ORDER + 3,
        value_name = "FILE"
    )]
    pub tls_key: Option<PathBuf>,
    /// Name in the servers' certificates [default: the host in their addresses]
    #[arg(
        long,
        global = true,
        help_heading = HEADING,
        display_order = ORDER + 4,
        value_name = "NAME"
    )]
    pub tls_name: Option<String>,
    /// The cluster's shared secret; prefer the variable, which `ps` does not show
    #[arg(
        long,
        global = true,
        help_heading = HEADING,
        display_order = ORDER + 5,
        value_name = "TEXT",
        value_parser = |text: &str| ClusterSecret::new(text).ok_or("it is blank")
    )]
    pub cluster_secret: Option<ClusterSecret>,
    /// How long a server may take to answer
    #[arg(
        long,
        global = true,
        help_heading = HEADING,
        display_order = ORDER + 6,
        value_name = "TIME",
        value_parser = duration,
        // An election among them is over by then.
        default_value = "10s"
    )]
    pub timeout: Duration,
}

/// A time to wait: `500ms`, `2s`, `1m`.
///
/// # Errors
/// It is no such time, as a sentence.
pub fn duration(text: &str) -> Result<Duration, String> {
    let time = humantime::parse_duration(text).map_err(|error| error.to_string())?;
    let fits = (Duration::from_millis(1)..=Duration::from_secs(24 * 3600)).contains(&time);
    fits.then_some(time).ok_or_else(|| "it must be between 1ms and 24h".into())
}

impl Default for Options {
    fn default() -> Options {
        let (meta, store, server, tls_ca, tls_cert, tls_key, tls_name) = Default::default();
        Options {
            meta,
            store,
            server,
            tls_ca,
            tls_cert,
            tls_key,
            tls_name,
            cluster_secret: None,
            timeout: Duration::from_secs(10),
        }
    }
}

impl Options {
    /// A session with the server at this address.
    pub(crate) fn session(&self, address: &str) -> Result<Session, CliError> {
        let tls = self.tls()?.map(|files| files.client(self.timeout)).transpose();
        let tls = tls.map_err(|why| {
            CliError::usage("the certificates cannot be used", why, "other files")
        })?;
        let authorization = self.cluster_secret.as_ref().map(ClusterSecret::authorization);
        Ok(Session::authorized(address, tls, authorization, self.timeout)?)
    }

    /// The certificates, if there are any.
    fn tls(&self) -> Result<Option<TlsFiles>, CliError> {
        match (&self.tls_ca, &self.tls_cert, &self.tls_key) {
            (None, None, None) => Ok(None),
            (Some(authority), Some(certificate), Some(key)) => Ok(Some(TlsFiles {
                authority: authority.clone(),
                certificate: certificate.clone(),
                key: key.clone(),
                name: self.tls_name.clone(),
            })),
            _ => Err(CliError::Usage {
                what: "a part of the certificates is missing".into(),
                why: "both ends of a connection show one, so neoctl needs all three files".into(),
                hint: "--tls-ca FILE --tls-cert FILE --tls-key FILE".into(),
            }),
        }
    }
}

/// A connection to a cluster.
pub struct Cluster {
    servers: Vec<String>,
    /// Before the runtime, on which its connections live.
    client: Client,
    runtime: Runtime,
}

impl Cluster {
    /// Prepares to ask. Nothing is sent yet.
    ///
    /// # Errors
    ///
    /// An address or certificate cannot be used.
    pub fn open(options: &Options) -> Result<Cluster, CliError> {
        let tls = options.tls()?;
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(CliError::Runtime)?;
        let servers = options.meta.clone();
        let client = {
            let _on_it = runtime.enter();
            Client::new(&servers, tls.as_ref(), options.timeout)
        };
        let client = client.map_err(|error| CliError::Usage {
            what: "the meta servers cannot be asked".into(),
            why: error.to_string(),
            hint: "the addresses of --meta as HOST:PORT, and the files of the certificates".into(),
        })?;
        let client = client.with_secret(options.cluster_secret.clone());
        Ok(Cluster { servers, client, runtime })
    }

    /// The addresses that were given.
    #[must_use]
    pub fn servers(&self) -> &[String] {
        &self.servers
    }

    /// Everything that the meta servers know.
    ///
    /// # Errors
    ///
    /// None of them could answer.
    pub fn describe(&self) -> Result<api::DescribeReply, CliError> {
        let described = self.call("Describe", self.client.describe());
        described.map_err(|source| failed(&self.servers, source))
    }

    /// What each rule would do now.
    ///
    /// # Errors
    ///
    /// None of them could answer.
    pub fn rules(&self) -> Result<api::RulesReply, CliError> {
        self.call("Rules", self.client.rules()).map_err(|source| failed(&self.servers, source))
    }

    /// Waits for a call, and tells `--verbose` of it.
    fn call<T>(&self, name: &str, call: impl Future<Output = T>) -> T {
        let began = Instant::now();
        let answer = self.runtime.block_on(call);
        tracing::debug!("{}: {name}: {:.1?}", self.servers.join(","), began.elapsed());
        answer
    }

    /// Changes what is wanted.
    ///
    /// # Errors
    ///
    /// The change is refused, or none of them could make it.
    pub fn change(&self, change: Change, token: WriteToken) -> Result<(), CliError> {
        self.change_step(change, &token)
    }

    /// As [`change`](Self::change), for one step of a plan that has more.
    pub(crate) fn change_step(&self, change: Change, _: &WriteToken) -> Result<(), CliError> {
        let changed = self.call("Change", self.client.change(change));
        changed.map_err(|source| failed(&self.servers, source))
    }

    /// A timestamp that is greater than all that were given out before.
    ///
    /// # Errors
    ///
    /// None of them could answer.
    pub fn timestamp(&self) -> Result<Timestamp, CliError> {
        let taken = self.call("Timestamps", self.client.timestamps(1));
        taken.map(Timestamp).map_err(|source| failed(&self.servers, source))
    }

    /// Has the leader of a Region compare what its replicas hold.
    ///
    /// # Errors
    ///
    /// Nobody could do that.
    pub fn compare(
        &self,
        known: &api::DescribeReply,
        region: u64,
    ) -> Result<Consistency, MetaError> {
        self.call("Compare", self.client.compare(known, region))
    }

    /// Has the leader of a Region set its clock back, and returns by how much.
    ///
    /// # Errors
    ///
    /// Nobody could do that.
    pub fn rewind_clock(
        &self,
        known: &api::DescribeReply,
        region: u64,
        _: &WriteToken,
    ) -> Result<Duration, MetaError> {
        self.call("RewindClock", self.client.rewind_clock(known, region))
    }

    /// As [`statuses`](Self::statuses), followed by the other members that those servers name.
    #[must_use]
    pub fn all_statuses(&self) -> Vec<(String, Result<api::StatusReply, MetaError>)> {
        let given = self.statuses();
        let others = self.call("Status", self.client.other_statuses(&given));
        let given = given.into_iter().map(|(address, status)| (address.to_owned(), status));
        given.chain(others).collect()
    }

    /// What each meta server that was given says of itself, or why it says nothing.
    #[must_use]
    pub fn statuses(&self) -> Vec<(&str, Result<api::StatusReply, MetaError>)> {
        self.call("Status", self.client.statuses())
    }
}

fn failed(servers: &[String], source: MetaError) -> CliError {
    CliError::Cluster { servers: servers.join(","), source }
}
