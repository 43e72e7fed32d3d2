//! Joining a cluster, and what the store is from then on.
//!
//! ```text
//!   new directory     Join, again and again until the meta servers answer ─▶ cluster id, store id
//!   known directory   Join, for a moment; if they do not answer it goes on, and joins when they do
//! ```
//!
//! A stale directory or a clone is refused here, before any Region opens. But a store that has an
//! identity does not wait long for the meta servers: they may be down, and its Regions are needed.
//! Where the others are it knows from its last run ([`RouteTable::open`]).

use std::net::{IpAddr, SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use neokv_encoding::identity::Identity;
use neokv_encoding::level;
use neokv_encoding::meta::proto::Label;
use neokv_meta::api;
use neokv_meta::client::Client;
use neokv_meta::observe::systemd;
use neokv_meta::registry::MetaError;
use neokv_raftstore::Backoff;
use neokv_raftstore::transport::grpc::{
    ClusterSecret, GrpcError, GrpcServer, GrpcSettings, GrpcTransport, TlsFiles,
};

use super::link::Link;
use super::meta_servers::{MetaServers, report_stale};
use super::routes::RouteTable;
use super::topology::ClusterTopology;
use crate::config::Config;
use crate::node::{Deployment, Directory, Node, NodeError};
use crate::process::open_files::OpenFiles;
use crate::server::ListenError;
use crate::server::remote::NodeEndpoint;

/// How long one question to the meta servers may take, all attempts together.
const ANSWER: Duration = Duration::from_secs(2);

/// Pause between two attempts to join.
const PAUSE: Duration = Duration::from_millis(500);

/// How long a known store waits for the meta servers to decide whether it is running already.
const VERDICT: Duration = Duration::from_secs(5);

/// A store that belongs to a cluster.
pub struct Membership {
    identity: Identity,
    meta: MetaServers,
    has_joined: bool,
    announcement: api::JoinRequest,
    routes: RouteTable,
    settings: GrpcSettings,
    transport: GrpcTransport,
    /// Where it listens for other stores.
    listen: SocketAddr,
    proxy: bool,
}

impl Membership {
    /// Joins the cluster of the meta servers that the options name. Ports that are 0 get a number
    /// first, because the others are told of them.
    ///
    /// # Errors
    /// The cluster does not take the store, or its certificates or addresses cannot be used.
    pub async fn join(config: &mut Config, directory: &Directory) -> Result<Membership, NodeError> {
        choose_ports(config)?;
        if systemd::is_listening() {
            check_addresses(config)?;
        }
        let tls = tls(config)?;
        let secret = ClusterSecret::new(&config.cluster_secret);
        let secret = secret.map(|secret| secret.required(!config.cluster_secret_optional));
        let client = Client::new(&config.meta, tls.as_ref(), ANSWER).map_err(refused)?;
        let client = client.with_secret(secret.clone()).with_cross_slot(!config.cluster_mode);
        let mut announcement = announcement(config, directory)?;
        let (fence, monitor) = match directory.start_run().await {
            Err(NodeError::Stale { why }) => {
                report_stale(&client, announcement, why.clone()).await;
                return Err(NodeError::Stale { why });
            }
            started => started?,
        };
        let meta = MetaServers::new(client, directory.engine().clone(), fence, monitor);
        let (identity, has_joined) = match directory.identity() {
            Some(known) => (*known, join_briefly(&meta, &announcement).await?),
            None => (identity(ask_until_answered(&meta, &announcement).await?), true),
        };
        (announcement.cluster, announcement.store) = (identity.cluster_id, identity.store_id);
        let defaults = GrpcSettings::new(identity.cluster_id, identity.store_id);
        let connections = defaults.connections.min(OpenFiles::now().internal_connections);
        let fence = Some(Arc::clone(&meta.fence));
        let settings = GrpcSettings { tls, secret, fence, connections, ..defaults };
        let routes = RouteTable::open(&config.dir);
        let transport = GrpcTransport::new(settings.clone(), Arc::new(routes.clone()))?;
        Ok(Membership {
            identity,
            meta,
            has_joined,
            announcement,
            routes,
            settings,
            transport,
            listen: SocketAddr::new(config.store_bind, config.store_port),
            proxy: config.proxy,
        })
    }

    /// What the node is within the cluster.
    #[must_use]
    pub fn deployment(&self) -> Deployment {
        let (routes, cluster) = (self.routes.clone(), self.identity.cluster_id);
        Deployment {
            store_id: self.identity.store_id,
            cluster_id: Some(cluster),
            first_ranges: Vec::new(),
            stands_alone: false,
            transport: Arc::new(self.transport.clone()),
            proxy: self.proxy,
            topology: Box::new(move |store, _| {
                Arc::new(ClusterTopology::new(store, routes, cluster))
            }),
        }
    }

    /// Listens for other stores, and begins to talk with the meta servers.
    ///
    /// # Errors
    /// The address for other stores cannot be listened on.
    pub async fn begin(self, node: &Node) -> Result<Link, NodeError> {
        let Membership {
            meta, has_joined, announcement, routes, settings, transport, listen, ..
        } = self;
        let endpoint = Arc::new(NodeEndpoint::new(Arc::clone(node.context())));
        let (runtime, inspection) = (node.context().store.runtime(), node.inspection());
        let server = runtime.spawn(async move {
            let address = listen.to_string();
            GrpcServer::start_with(&address, settings, endpoint, Some(inspection)).await
        });
        let server =
            server.await.map_err(|error| NodeError::Cluster { why: error.to_string() })??;
        Ok(Link::start(node, meta, (announcement, has_joined), routes, (transport, server)))
    }
}

/// Tries the addresses early, because a unit that waits for its cluster counts as started.
fn check_addresses(config: &Config) -> Result<(), NodeError> {
    let ports = config.port.into_iter().chain(config.redis_tls_port);
    let of_clients = ports.flat_map(|port| config.bind.iter().map(move |ip| (*ip, port)));
    for address in of_clients.map(SocketAddr::from) {
        TcpListener::bind(address).map_err(|source| ListenError { address, source })?;
    }
    let address = SocketAddr::new(config.store_bind, config.store_port);
    TcpListener::bind(address)
        .map_err(|cause| GrpcError::Listen { address: address.to_string(), cause })?;
    Ok(())
}

fn refused(error: MetaError) -> NodeError {
    NodeError::Cluster { why: error.to_string() }
}

/// Records that the directory is stale, so that no later start depends on a witness.
fn stale(meta: &MetaServers, why: String) -> NodeError {
    if let Err(error) = meta.fence.save() {
        tracing::error!(%error, "failed to mark the data directory as stale");
    }
    NodeError::Stale { why }
}

/// Asks the meta servers whether a known store may run. False if they do not say in time.
async fn join_briefly(meta: &MetaServers, request: &api::JoinRequest) -> Result<bool, NodeError> {
    // The client has already paused between its own attempts.
    let backoff = Backoff::constant(Duration::ZERO).within(VERDICT);
    let is_transient = |error: &MetaError| matches!(error, MetaError::Retry { .. });
    match backoff.retry(|| meta.join(request.clone()), is_transient).await {
        Ok(_) => Ok(true),
        Err(MetaError::Fenced(why)) => Err(stale(meta, why)),
        // The heartbeats report it, and try again.
        Err(_) => Ok(false),
    }
}

/// Asks to join until the meta servers answer.
async fn ask_until_answered(
    meta: &MetaServers,
    announcement: &api::JoinRequest,
) -> Result<api::JoinReply, NodeError> {
    let mut last = None;
    let is_transient = |error: &MetaError| {
        let is_transient = !matches!(error, MetaError::Refused(_) | MetaError::Fenced(_));
        // Logged once, however often it is tried.
        if is_transient && last.replace(error.clone()).as_ref() != Some(error) {
            tracing::warn!(%error, "failed to register with the meta servers; retrying");
        }
        is_transient
    };
    let joining = Backoff::constant(PAUSE).retry(|| meta.join(announcement.clone()), is_transient);
    match systemd::waiting_for_cluster(joining).await {
        Err(MetaError::Fenced(why)) => Err(stale(meta, why)),
        joined => joined.map_err(refused),
    }
}

fn identity(reply: api::JoinReply) -> Identity {
    let api::JoinReply { cluster, store, .. } = reply;
    let format_version = neokv_encoding::FORMAT_VERSION;
    Identity { format_version, cluster_id: cluster, store_id: store }
}

/// What the store says of itself.
fn announcement(config: &Config, directory: &Directory) -> Result<api::JoinRequest, NodeError> {
    let bind = config.bind.first().copied().unwrap_or(config.store_bind);
    // Where there is only a port for TLS, clients are sent to that one.
    let port = config.port.or(config.redis_tls_port).unwrap_or_default();
    let client = address(&config.advertise, bind, port, "advertise")?;
    let store =
        address(&config.store_advertise, config.store_bind, config.store_port, "store-advertise")?;
    let labels = config.labels.iter().cloned();
    Ok(api::JoinRequest {
        store: directory.identity().map_or(0, |known| known.store_id),
        cluster: directory.identity().map_or(0, |known| known.cluster_id),
        client_address: client,
        store_address: store,
        labels: labels.map(|(name, value)| Label { name, value }).collect(),
        directory: directory.tag().into(),
        max_level: level::MAX,
        lineage: None,
        is_listening: false,
    })
}

/// Where others reach what listens here.
fn address(
    advertised: &Option<String>,
    bind: IpAddr,
    port: u16,
    option: &'static str,
) -> Result<String, NodeError> {
    match advertised {
        Some(address) => Ok(address.clone()),
        None if bind.is_unspecified() => Err(NodeError::Address { bind, option }),
        None => Ok(SocketAddr::new(bind, port).to_string()),
    }
}

/// Gives ports that are 0 the number of a free one.
fn choose_ports(config: &mut Config) -> Result<(), NodeError> {
    let free = |bind: IpAddr| {
        let port = TcpListener::bind((bind, 0)).and_then(|listener| listener.local_addr());
        port.map(|address| address.port())
            .map_err(|source| NodeError::Runtime { what: "a listener on a free port", source })
    };
    let client_port = config.port.as_mut().or(config.redis_tls_port.as_mut());
    if let Some(port) = client_port.filter(|port| **port == 0) {
        *port = free(config.bind.first().copied().unwrap_or(config.store_bind))?;
    }
    if config.store_port == 0 {
        config.store_port = free(config.store_bind)?;
    }
    Ok(())
}

/// The certificates, if there are any. Some of the files are not enough: the store would talk in
/// the clear, and nobody would notice.
fn tls(config: &Config) -> Result<Option<TlsFiles>, NodeError> {
    match (&config.tls_ca, &config.tls_cert, &config.tls_key) {
        (None, None, None) => Ok(None),
        (Some(authority), Some(certificate), Some(key)) => Ok(Some(TlsFiles {
            authority: authority.clone(),
            certificate: certificate.clone(),
            key: key.clone(),
            name: (!config.tls_name.is_empty()).then(|| config.tls_name.clone()),
        })),
        _ => {
            let why = "--tls-ca, --tls-cert and --tls-key must be set together";
            Err(GrpcError::Certificates(why.to_owned()).into())
        }
    }
}
