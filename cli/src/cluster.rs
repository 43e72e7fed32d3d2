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
use neokv_encoding::catalog::Catalog;
use neokv_inspect::online::Session;
use neokv_meta::api;
use neokv_meta::api::change_request::Change;
use neokv_meta::client::{Client, ClusterSecret, Consistency, TlsFiles};
use neokv_meta::registry::MetaError;
use neokv_meta::tso::Timestamp;
use tokio::runtime::{Builder, Runtime};

use crate::code::Code;
use crate::error::CliError;
use crate::guard::WriteToken;
use crate::input::{self, ClusterSecretParser, SecretFile};
use crate::model::ClusterModel;

/// Title of these options in help.
const HEADING: &str = "Live cluster";

/// Place of these options in help: behind those of the command and of the printers.
const ORDER: usize = 600;

/// Which cluster, and how it is reached.
#[derive(Clone, Debug, Args)]
pub struct Options {
    /// Meta server addresses; queries a live cluster instead of a directory
    #[arg(
        long,
        global = true,
        help_heading = HEADING,
        display_order = ORDER,
        value_name = "HOST:PORT,…",
        value_delimiter = ','
    )]
    pub meta: Vec<String>,
    /// Query this store instead of the Region leader
    #[arg(long, global = true, help_heading = HEADING, display_order = ORDER, value_name = "ID")]
    pub store: Option<u64>,
    /// Query one server directly: neostore's --store-port or neometa's --bind
    #[arg(
        long,
        global = true,
        help_heading = HEADING,
        display_order = ORDER,
        value_name = "HOST:PORT"
    )]
    pub server: Option<String>,
    /// CA certificate of the cluster (PEM)
    #[arg(
        long,
        global = true,
        help_heading = HEADING,
        display_order = ORDER + 1,
        value_name = "FILE",
        value_parser = input::path()
    )]
    pub tls_ca: Option<PathBuf>,
    /// Client certificate (PEM)
    #[arg(
        long,
        global = true,
        help_heading = HEADING,
        display_order = ORDER + 2,
        value_name = "FILE",
        value_parser = input::path()
    )]
    pub tls_cert: Option<PathBuf>,
    /// Private key of the client certificate (PEM)
    #[arg(
        long,
        global = true,
        help_heading = HEADING,
        display_order = ORDER + 3,
        value_name = "FILE",
        value_parser = input::path()
    )]
    pub tls_key: Option<PathBuf>,
    /// Name to verify in server certificates [default: the server's host name]
    #[arg(
        long,
        global = true,
        help_heading = HEADING,
        display_order = ORDER + 4,
        value_name = "NAME"
    )]
    pub tls_name: Option<String>,
    /// Timeout for each request (30, 500ms, 1.5min)
    #[arg(
        long,
        global = true,
        help_heading = HEADING,
        display_order = ORDER + 7,
        value_name = "TIME",
        value_parser = duration,
        // An election among them is over by then.
        default_value = "10s"
    )]
    pub timeout: Duration,
}

/// The cluster secret.
#[derive(Clone, Debug, Default, Args)]
#[group(skip)]
#[non_exhaustive]
pub struct Secret {
    /// Shared cluster secret; visible in `ps`, so prefer the environment variable or a secret file
    #[arg(
        long,
        global = true,
        help_heading = HEADING,
        display_order = ORDER + 5,
        value_name = "TEXT",
        value_parser = ClusterSecretParser
    )]
    pub cluster_secret: Option<ClusterSecret>,
    /// File that contains the shared cluster secret
    #[arg(
        long,
        global = true,
        help_heading = HEADING,
        display_order = ORDER + 6,
        value_name = "FILE",
        value_parser = input::secret_file()
    )]
    pub cluster_secret_file: Option<SecretFile>,
}

impl Secret {
    /// The cluster secret, given directly or in a file.
    fn read(&self) -> Result<Option<ClusterSecret>, CliError> {
        let Some(file) = &self.cluster_secret_file else { return Ok(self.cluster_secret.clone()) };
        let invalid = |why: &str| {
            let hint = "set either --cluster-secret or --cluster-secret-file";
            CliError::usage("invalid cluster secret", why, hint)
        };
        if self.cluster_secret.is_some() {
            return Err(invalid("both a secret and a secret file were provided"));
        }
        let secret = ClusterSecret::new(&file.read_cluster_secret("--cluster-secret-file")?);
        secret.map(Some).ok_or_else(|| invalid("the file is blank"))
    }
}

/// Parses a duration: `500ms`, `2s`, `1h30m`. A bare number is in seconds.
///
/// # Errors
/// The text is not a duration between 1 ms and 24 h.
pub fn duration(text: &str) -> Result<Duration, String> {
    let range = Duration::from_millis(1)..=Duration::from_secs(24 * 3600);
    // What earlier releases accepted keeps its value: `1 30s` is 130 s, `0.03125M` is in months.
    if let Some(time) = humantime::parse_duration(text).ok().filter(|time| range.contains(time)) {
        return Ok(time);
    }
    let time = neokv_options::parse_duration(text, Duration::from_secs(1))
        .map_err(|error| error.to_string())?;
    range.contains(&time).then_some(time).ok_or_else(|| "must be between 1ms and 24h".into())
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
            timeout: Duration::from_secs(10),
        }
    }
}

impl Options {
    /// A session with the server at this address.
    pub(crate) fn session(&self, address: &str, secret: &Secret) -> Result<Session, CliError> {
        let tls = self.tls()?.map(|files| files.client(self.timeout)).transpose();
        let tls = tls.map_err(|why| {
            CliError::usage(
                "failed to load the TLS certificates",
                why,
                "check the files given to --tls-ca, --tls-cert and --tls-key",
            )
        })?;
        let secret = secret.read()?;
        let authorization = secret.as_ref().map(ClusterSecret::authorization);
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
                what: "incomplete TLS options".into(),
                why: "the cluster uses mutual TLS, which requires a CA, a certificate and a key"
                    .into(),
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
        Cluster::open_with_secret(options, &Secret::default())
    }

    /// As [`open`](Self::open), for a cluster that may require a secret.
    ///
    /// # Errors
    ///
    /// An address, a certificate or the secret cannot be used.
    pub fn open_with_secret(options: &Options, secret: &Secret) -> Result<Cluster, CliError> {
        let tls = options.tls()?;
        // It has a thread, so that pings find a dead connection between two calls.
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.map_err(CliError::Runtime)?;
        let servers = options.meta.clone();
        let client = {
            let _on_it = runtime.enter();
            Client::new(&servers, tls.as_ref(), options.timeout)
        };
        let client = client.map_err(|error| CliError::Usage {
            what: "failed to set up the connection to the meta servers".into(),
            why: error.to_string(),
            hint: "check the --meta addresses (HOST:PORT) and the TLS certificate files".into(),
        })?;
        let client = client.with_secret(secret.read()?).with_caller(caller());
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

    /// The same, decoded.
    pub(crate) fn model(&self) -> Result<ClusterModel, CliError> {
        self.describe().map(ClusterModel::from)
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

    /// Waits until every change of a namespace so far binds all stores.
    pub(crate) fn wait_until_binding(&self, known: &ClusterModel) -> Result<(), CliError> {
        let Some(cluster) = known.id() else { return Ok(()) };
        let waiting = self.client.wait_until_binding(cluster, None, Vec::new());
        self.call("Propagation", waiting).map_err(|why| CliError::Transfer {
            code: &Code::UNCONFIRMED,
            what: "the latest change is stored, but may not hold on every store yet",
            place: self.servers.join(","),
            why: why.to_string(),
            hint: "reconnect or restart the servers that neoctl doctor names",
        })
    }

    /// The catalog of the cluster with this id.
    pub(crate) fn catalog(&self, cluster: u64) -> Result<Catalog, CliError> {
        self.newer_catalog(cluster, None).map(Option::unwrap_or_default)
    }

    /// The same, or `None` if it has the version `known`.
    pub(crate) fn newer_catalog(
        &self,
        cluster: u64,
        known: Option<u64>,
    ) -> Result<Option<Catalog>, CliError> {
        let read = self.call("Catalog", self.client.catalog(cluster, known));
        read.map_err(|source| failed(&self.servers, source))
    }

    /// Adds entries to the cluster's catalog.
    pub(crate) fn put_catalog(&self, entries: &Catalog, _: &WriteToken) -> Result<(), CliError> {
        let cluster = self.describe()?.cluster.map_or(0, |cluster| cluster.id);
        // Each repetition means that a client's change has succeeded.
        loop {
            let mut new = self.catalog(cluster)?;
            new.merge_from(entries);
            let put = self.call("Catalog", self.client.replace_catalog(cluster, &new));
            if put.map_err(|source| failed(&self.servers, source))?.is_some() {
                return Ok(());
            }
        }
    }

    /// Records the time of a backup or an archive in the catalog. Such bookkeeping needs no token.
    pub(crate) fn record(&self, cluster: u64, set: impl Fn(&mut Catalog)) -> Result<(), CliError> {
        // Each repetition means that a client's change has succeeded.
        loop {
            let mut new = self.catalog(cluster)?;
            set(&mut new);
            let put = self.call("Catalog", self.client.replace_catalog(cluster, &new));
            if put.map_err(|source| failed(&self.servers, source))?.is_some() {
                return Ok(());
            }
        }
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

/// Who runs this program, for the audit trail: `user@host`.
pub(crate) fn caller() -> String {
    let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
    let uid = || format!("uid {}", rustix::process::getuid().as_raw());
    let user = variable("SUDO_USER").or_else(|| variable("USER")).unwrap_or_else(uid);
    let name = format!("{user}@{}", rustix::system::uname().nodename().to_string_lossy());
    // It travels in a header, whose size is limited.
    name.chars().take(128).collect()
}

fn failed(servers: &[String], source: MetaError) -> CliError {
    CliError::Cluster { servers: servers.join(","), source }
}
