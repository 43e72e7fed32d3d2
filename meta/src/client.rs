//! How stores and tools ask the meta servers.
//!
//! ```text
//!   call ─▶ the server that answered last ─▶ answer
//!             │ not the leader, or not there
//!             ▼
//!           the next one … and so on in turn, until the deadline
//! ```
//!
//! A server that does not lead is asked for the members. So one address is enough, and a member
//! that came in place of another one is found.
//!
//! A call is repeated only where that does no harm: after a refusal that says that nothing
//! happened, and for calls that may come twice. [`MetaError::Unknown`] is for those that may not.

mod propagation;
mod servers;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use neokv_encoding::catalog::Catalog;
use neokv_encoding::region::Descriptor;
use neokv_net::SlowLookup;
pub use neokv_raftstore::Backoff;
pub use neokv_raftstore::transport::grpc::{ClusterSecret, TlsFiles};
use neokv_raftstore::transport::grpc::{Credentials, StoreTools};
pub use neokv_raftstore::{Consistency, ReplicaDigest};
use tokio::time::Instant;
use tonic::metadata::{AsciiMetadataValue, BinaryMetadataValue};
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Response, Status};

pub use self::propagation::Unconfirmed;
pub(crate) use self::servers::is_loopback;
use self::servers::{Server, Servers};
use crate::api;
use crate::api::meta_client::MetaClient;
use crate::registry::MetaError;
use crate::service::status;

/// Pause after all servers were asked in vain.
const PAUSE: Duration = Duration::from_millis(50);

const TIMED_OUT: &str = "no meta server answered in time";

/// The API of one server.
type Api = MetaClient<InterceptedService<Channel, Credentials>>;

/// Asks the meta servers. Connections are made when they are needed, and kept.
#[derive(Debug)]
pub struct Client {
    servers: Servers,
    /// The one that answered last.
    current: AtomicUsize,
    /// How long a call may take, all attempts together.
    deadline: Duration,
    secret: Option<ClusterSecret>,
    /// Who asks for changes; empty if that is not known.
    caller: String,
    /// Whether heartbeats have the header [`api::CROSS_SLOT`].
    is_cross_slot: bool,
}

impl Client {
    /// A client of the servers at these addresses, each as host:port. With certificates both ends
    /// prove who they are. It must be made on a tokio runtime.
    ///
    /// # Errors
    ///
    /// [`MetaError::Refused`]: there is no address, one is malformed, or the certificates cannot be
    /// used.
    pub fn new(
        addresses: &[String],
        tls: Option<&TlsFiles>,
        deadline: Duration,
    ) -> Result<Client, MetaError> {
        // An attempt takes a part of the time only, so that a server that hangs is not the end.
        let servers = Servers::new(addresses, tls, deadline / 2)?;
        let (current, caller) = (AtomicUsize::new(0), String::new());
        Ok(Client { servers, current, deadline, secret: None, caller, is_cross_slot: false })
    }

    /// The same client, which presents a cluster secret with every call.
    #[must_use]
    pub fn with_secret(self, secret: Option<ClusterSecret>) -> Client {
        Client { secret, ..self }
    }

    /// The same client, whose changes are recorded under this name in the audit trail.
    #[must_use]
    pub fn with_caller(self, caller: String) -> Client {
        Client { caller, ..self }
    }

    /// The same client, for a store whose clients may use keys of different slots together.
    #[must_use]
    pub fn with_cross_slot(self, is_cross_slot: bool) -> Client {
        Client { is_cross_slot, ..self }
    }

    /// Takes these as the meta servers, beside those that the client was made with. It must be
    /// called on a tokio runtime.
    pub fn learn(&self, servers: &api::MetaServers) {
        self.servers.learn(&servers.addresses.values().collect::<Vec<_>>(), true);
    }

    fn api(&self, server: &Server) -> Api {
        let credentials = Credentials::new(self.secret.as_ref());
        // Replies grow with the namespaces, stores and Regions, so any limit would end a cluster.
        MetaClient::with_interceptor(server.channel.clone(), credentials)
            .max_decoding_message_size(usize::MAX)
    }

    /// A store announces itself.
    ///
    /// # Errors
    ///
    /// [`MetaError`]. A retry does no harm: at worst an id is lost.
    pub async fn join(&self, request: api::JoinRequest) -> Result<api::JoinReply, MetaError> {
        let call = |mut server: Api| {
            let request = request.clone();
            async move { server.join(request).await }
        };
        self.ask(Repeat::Always, call).await
    }

    /// A store reports.
    ///
    /// # Errors
    ///
    /// [`MetaError`]. A retry does no harm.
    pub async fn heartbeat(
        &self,
        request: api::HeartbeatRequest,
    ) -> Result<api::HeartbeatReply, MetaError> {
        let call = |mut server: Api| {
            let mut request = tonic::Request::new(request.clone());
            if self.is_cross_slot {
                request.metadata_mut().insert(api::CROSS_SLOT, AsciiMetadataValue::from(1_u16));
            }
            async move { server.heartbeat(request).await }
        };
        self.ask(Repeat::Always, call).await
    }

    /// The first of `count` timestamps.
    ///
    /// # Errors
    ///
    /// [`MetaError`]. A retry does no harm.
    pub async fn timestamps(&self, count: u64) -> Result<u64, MetaError> {
        let request = api::TimestampsRequest { count };
        let call = |mut server: Api| async move { server.timestamps(request).await };
        Ok(self.ask(Repeat::Always, call).await.map_err(unanswered)?.first)
    }

    /// Everything that is known.
    ///
    /// # Errors
    ///
    /// [`MetaError`]. A retry does no harm.
    pub async fn describe(&self) -> Result<api::DescribeReply, MetaError> {
        let request = api::DescribeRequest {};
        let call = |mut server: Api| async move { server.describe(request).await };
        self.ask(Repeat::Always, call).await.map_err(unanswered)
    }

    /// What each rule would do now.
    ///
    /// # Errors
    ///
    /// [`MetaError`]. A retry does no harm.
    pub async fn rules(&self) -> Result<api::RulesReply, MetaError> {
        let call = |mut server: Api| async move { server.rules(api::RulesRequest {}).await };
        self.ask(Repeat::Always, call).await.map_err(unanswered)
    }

    /// Changes what is wanted.
    ///
    /// # Errors
    ///
    /// [`MetaError`]; [`MetaError::Unknown`] if the change may have been made.
    pub async fn change(&self, change: api::change_request::Change) -> Result<(), MetaError> {
        let request = api::ChangeRequest { change: Some(change) };
        let call = |mut server: Api| {
            let mut request = tonic::Request::new(request.clone());
            let caller = BinaryMetadataValue::from_bytes(self.caller.as_bytes());
            request.metadata_mut().insert_bin(api::CALLER, caller);
            async move { server.change(request).await }
        };
        self.ask(Repeat::IfNothingHappened, call).await.map(drop)
    }

    /// The catalog of a cluster; `None` if it has the version `known_version`.
    ///
    /// # Errors
    ///
    /// [`MetaError`]. A retry does no harm.
    pub async fn catalog(
        &self,
        cluster: u64,
        known_version: Option<u64>,
    ) -> Result<Option<Catalog>, MetaError> {
        let request = api::CatalogRequest { cluster, known_version, replacement: None };
        self.exchange_catalog(request, Repeat::Always).await.map_err(unanswered)
    }

    /// Replaces the catalog of a cluster, if it still has the version of `new`. Returns what was
    /// stored; `None` if another change came first.
    ///
    /// # Errors
    ///
    /// [`MetaError`]; [`MetaError::Unknown`] if the change may have been made.
    pub async fn replace_catalog(
        &self,
        cluster: u64,
        new: &Catalog,
    ) -> Result<Option<Catalog>, MetaError> {
        let replacement = Some(new.to_bytes());
        let request = api::CatalogRequest { cluster, known_version: None, replacement };
        self.exchange_catalog(request, Repeat::IfNothingHappened).await
    }

    async fn exchange_catalog(
        &self,
        request: api::CatalogRequest,
        repeat: Repeat,
    ) -> Result<Option<Catalog>, MetaError> {
        let call = |mut server: Api| {
            let request = request.clone();
            async move { server.catalog(request).await }
        };
        let all = self.ask(repeat, call).await?.catalog.map(|all| Catalog::from_bytes(&all));
        all.transpose().map_err(|why| MetaError::Unknown { why: why.to_string() })
    }

    /// Has the store that leads a Region compare what all its replicas hold; `known` says which one
    /// that is. It takes as long as they need to read their rows, whatever the deadline is.
    ///
    /// # Errors
    ///
    /// [`MetaError::Refused`]: there is no such Region, it has no leader, or that one cannot do it.
    pub async fn compare(
        &self,
        known: &api::DescribeReply,
        region: u64,
    ) -> Result<Consistency, MetaError> {
        let refused = |why: String| MetaError::Refused(format!("Region {region}: {why}"));
        let leader = self.leader_of(known, region).map_err(|why| refused(why.into()))?;
        leader.compare_replicas(region).await.map_err(refused)
    }

    /// Has the store that leads a Region take its clock back to the store's own time, and returns
    /// by how much.
    ///
    /// # Errors
    ///
    /// [`MetaError::Refused`]: there is no such Region, it has no leader, or that one cannot do it.
    pub async fn rewind_clock(
        &self,
        known: &api::DescribeReply,
        region: u64,
    ) -> Result<Duration, MetaError> {
        let refused = |why: String| MetaError::Refused(format!("Region {region}: {why}"));
        let leader = self.leader_of(known, region).map_err(|why| refused(why.into()))?;
        leader.rewind_clock(region).await.map_err(refused)
    }

    /// The store that leads a Region.
    fn leader_of<'a>(
        &'a self,
        known: &'a api::DescribeReply,
        region: u64,
    ) -> Result<StoreTools<'a>, &'static str> {
        let found = known.regions.iter().find_map(|described| {
            let descriptor = Descriptor::decode(&described.descriptor).ok()?;
            (descriptor.id == region).then_some((described.leader, descriptor.peers))
        });
        let (leader, peers) = found.ok_or("the Region was not found in the cluster")?;
        let leader = peers.iter().find(|peer| peer.id == leader);
        let leader = leader.ok_or("no leader is elected; try again")?;
        let store = known.stores.iter().find(|store| store.id == leader.store);
        let store = store.and_then(|store| store.store.as_ref());
        Ok(StoreTools {
            address: &store
                .ok_or("the store that hosts the Region's leader was not found")?
                .store_address,
            tls: self.servers.tls.as_ref(),
            secret: self.secret.as_ref(),
            cluster: known.cluster.as_ref().map_or(0, |cluster| cluster.id),
        })
    }

    /// What each server that the client was made with says of itself, with its address: also of
    /// those that do not lead, and why there is no answer.
    pub async fn statuses(&self) -> Vec<(&str, Result<api::StatusReply, MetaError>)> {
        let (given, servers) = (&self.servers.given, self.servers.all());
        let statuses = join_all(servers.iter().take(given.len()).map(|it| self.status(it))).await;
        given.iter().map(String::as_str).zip(statuses).collect()
    }

    /// The same for the members that those name, and that are not among them.
    pub async fn other_statuses(
        &self,
        given: &[(&str, Result<api::StatusReply, MetaError>)],
    ) -> Vec<(String, Result<api::StatusReply, MetaError>)> {
        let answers = || given.iter().filter_map(|(_, status)| status.as_ref().ok());
        let newest = answers().max_by_key(|status| status.applied);
        let named = newest.and_then(|status| status.servers.as_ref());
        let named = named.into_iter().flat_map(|servers| &servers.addresses);
        let others = named.filter(|(id, _)| answers().all(|status| status.id != **id));
        let others: Vec<&String> = others.map(|(_, address)| address).collect();
        let learned = self.servers.all().into_iter().skip(self.servers.given.len());
        let servers: Vec<_> = learned.filter(|it| others.contains(&&it.address)).collect();
        let statuses = join_all(servers.iter().map(|it| self.status(it))).await;
        servers.iter().map(|it| it.address.clone()).zip(statuses).collect()
    }

    /// Asks a server for its status, and learns the members that it names.
    async fn status(&self, server: &Server) -> Result<api::StatusReply, MetaError> {
        let end = Instant::now() + self.deadline;
        let asked = loop {
            match self.api(server).status(api::StatusRequest {}).await {
                // That says nothing about the server, and the attempt itself was the pause.
                Err(error) if SlowLookup::has_caused(&error) && Instant::now() < end => {}
                asked => break asked,
            }
        };
        let status = asked.map(Response::into_inner).map_err(|error| status::error(&error))?;
        let named = status.servers.iter().flat_map(|servers| servers.addresses.values());
        // A server that was replaced may name old members, so none is forgotten on its word.
        self.servers.learn(&named.collect::<Vec<_>>(), false);
        Ok(status)
    }

    /// Asks one server after the other until one answers.
    async fn ask<T, F: Future<Output = Result<Response<T>, Status>>>(
        &self,
        repeat: Repeat,
        call: impl Fn(Api) -> F,
    ) -> Result<T, MetaError> {
        let end = Instant::now() + self.deadline;
        let (mut refused, mut not_grpc) = (0, BTreeSet::new());
        let mut told =
            MetaError::Unreachable { why: "no request has been sent to a meta server".into() };
        loop {
            let (current, servers) = (self.current.load(Ordering::Relaxed), self.servers.all());
            let Some(server) = servers.get(current % servers.len().max(1)) else {
                return Err(MetaError::Refused(
                    "at least one meta server address is required".into(),
                ));
            };
            let asked = tokio::time::timeout_at(end, call(self.api(server))).await;
            let error = match asked {
                Ok(Ok(response)) => return Ok(response.into_inner()),
                Ok(Err(refusal)) => {
                    if status::is_other_protocol(&refusal) {
                        not_grpc.insert(server.address.clone());
                    }
                    server.error(&refusal)
                }
                Err(_) if refused == 0 => MetaError::Unknown { why: TIMED_OUT.into() },
                // The deadline may cut the last attempt short; the earlier ones name the cause.
                Err(_) => MetaError::Unknown { why: format!("{TIMED_OUT}; before that: {told}") },
            };
            // Waiting does not change what listens on a port.
            if not_grpc.len() == servers.len() {
                return Err(error);
            }
            let may_repeat = match error {
                MetaError::NotLeader { .. }
                | MetaError::Retry { .. }
                | MetaError::Unreachable { .. } => true,
                MetaError::Unknown { .. } => repeat == Repeat::Always,
                _ => false,
            };
            if !may_repeat {
                return Err(error);
            }
            if matches!(error, MetaError::NotLeader { .. }) {
                let _learns_the_members = tokio::time::timeout_at(end, self.status(server)).await;
            }
            // What one server has said tells more than that another one cannot be reached.
            let is_unreachable = |error: &MetaError| matches!(error, MetaError::Unreachable { .. });
            if !is_unreachable(&error) || is_unreachable(&told) {
                told = error;
            }
            // Another call may have moved on already.
            let next = current.wrapping_add(1);
            let _ =
                self.current.compare_exchange(current, next, Ordering::Relaxed, Ordering::Relaxed);
            refused += 1;
            if refused % servers.len() == 0 {
                tokio::time::sleep(PAUSE).await;
            }
            if Instant::now() >= end {
                return Err(told);
            }
        }
    }
}

/// The error of a request that changes nothing, and so has no outcome that could be unknown.
fn unanswered(error: MetaError) -> MetaError {
    match error {
        MetaError::Unknown { why } => MetaError::Unreachable { why },
        other => other,
    }
}

impl Server {
    /// The error of a status. Who cannot be reached is named.
    fn error(&self, refusal: &Status) -> MetaError {
        match status::error(refusal) {
            MetaError::Unreachable { why } => {
                MetaError::Unreachable { why: format!("{}: {why}", self.address) }
            }
            other => other,
        }
    }
}

/// When a call is sent again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Repeat {
    /// Whatever became of it.
    Always,
    /// After a refusal.
    IfNothingHappened,
}
