//! The meta servers that a client knows: those it was given, and those it has learned of.

use std::sync::Arc;
use std::time::Duration;

use neokv_net::Connector;
use neokv_raftstore::transport::grpc::TlsFiles;
use parking_lot::Mutex;
use tonic::transport::{Channel, ClientTlsConfig, Endpoint};

use crate::registry::MetaError;

/// Longest wait for a connection.
const CONNECT: Duration = Duration::from_millis(500);

/// A connection that has been silent for this long is sent a ping.
const PING_INTERVAL: Duration = Duration::from_secs(2);

/// A connection is closed if a ping stays unanswered for this long. The timeout of a call leaves it
/// open, and TCP would retransmit to a vanished server for about 15 minutes.
const PING_TIMEOUT: Duration = Duration::from_secs(3);

/// Most addresses that are learned.
const MAX_LEARNED: usize = 32;

/// One meta server. Its connection is made when it is needed, and kept.
#[derive(Debug)]
pub(super) struct Server {
    pub(super) address: String,
    pub(super) channel: Channel,
}

/// All of them.
#[derive(Debug)]
pub(super) struct Servers {
    /// They are never forgotten, and come first.
    pub(super) given: Vec<String>,
    pub(super) tls: Option<TlsFiles>,
    /// How long one attempt may take.
    timeout: Duration,
    known: Mutex<Known>,
}

#[derive(Debug)]
struct Known {
    servers: Vec<Arc<Server>>,
    tls: Option<ClientTlsConfig>,
    /// The [`TlsFiles::reloads`] at which the certificates were read.
    reloads: u64,
}

impl Servers {
    pub(super) fn new(
        given: &[String],
        files: Option<&TlsFiles>,
        timeout: Duration,
    ) -> Result<Servers, MetaError> {
        if given.is_empty() {
            return Err(MetaError::Refused("at least one meta server address is required".into()));
        }
        let known = Mutex::new(Known::load(given.iter(), files, timeout)?);
        Ok(Servers { given: given.to_vec(), tls: files.cloned(), timeout, known })
    }

    /// The servers as of now; at least one.
    pub(super) fn all(&self) -> Vec<Arc<Server>> {
        let (mut known, reloads) = (self.known.lock(), TlsFiles::reloads());
        if self.tls.is_some() && std::mem::replace(&mut known.reloads, reloads) != reloads {
            let addresses = known.servers.iter().map(|server| &server.address);
            match Known::load(addresses, self.tls.as_ref(), self.timeout) {
                Ok(new) => *known = new,
                Err(error) => tracing::error!(%error, "failed to reload certificates"),
            }
        }
        known.servers.clone()
    }

    /// Adds addresses. If they are `complete`, other learned ones are forgotten.
    pub(super) fn learn(&self, addresses: &[&String], complete: bool) {
        let mut known = self.known.lock();
        let is_kept = |address| self.given.contains(address) || addresses.contains(&address);
        let kept = known.servers.iter().filter(|server| !complete || is_kept(&server.address));
        known.servers = kept.cloned().collect();
        // A server's loopback address means another machine to a client elsewhere.
        let is_local = self.given.iter().any(|address| is_loopback(address));
        for address in addresses.iter().filter(|address| is_local || !is_loopback(address)) {
            let is_new = known.servers.iter().all(|server| server.address != **address);
            if is_new && known.servers.len() < self.given.len() + MAX_LEARNED {
                let server = server(address, known.tls.as_ref(), self.timeout);
                known.servers.extend(server.ok());
            }
        }
    }
}

impl Known {
    fn load<'a>(
        addresses: impl Iterator<Item = &'a String>,
        files: Option<&TlsFiles>,
        timeout: Duration,
    ) -> Result<Known, MetaError> {
        let reloads = TlsFiles::reloads();
        let tls = files.map(|files| files.client(CONNECT)).transpose();
        let tls = tls.map_err(|error| MetaError::Refused(error.to_string()))?;
        let servers = addresses.map(|address| server(address, tls.as_ref(), timeout));
        Ok(Known { servers: servers.collect::<Result<_, _>>()?, tls, reloads })
    }
}

fn server(
    address: &str,
    tls: Option<&ClientTlsConfig>,
    timeout: Duration,
) -> Result<Arc<Server>, MetaError> {
    let scheme = if tls.is_some() { "https" } else { "http" };
    let mut endpoint = Endpoint::from_shared(format!("{scheme}://{address}")).map_err(|error| {
        MetaError::Refused(format!("invalid meta server address {address:?}: {error}"))
    })?;
    if let Some(tls) = tls {
        let with_tls = endpoint.tls_config(tls.clone());
        endpoint = with_tls.map_err(|error| MetaError::Refused(error.to_string()))?;
    }
    // During a slow lookup the client tries the other servers, so that their lookups overlap.
    let connector = Connector::new(CONNECT).with_lookup_timeout(CONNECT);
    let channel = endpoint
        .timeout(timeout)
        .http2_keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT)
        .keep_alive_while_idle(true)
        .connect_with_connector_lazy(connector);
    Ok(Arc::new(Server { address: address.to_owned(), channel }))
}

/// Whether `host:port` names this machine alone.
pub(crate) fn is_loopback(address: &str) -> bool {
    let parsed = address.parse::<std::net::SocketAddr>();
    address.starts_with("localhost:") || parsed.is_ok_and(|address| address.ip().is_loopback())
}
