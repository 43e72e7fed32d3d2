//! How stores and tools ask the meta servers.
//!
//! ```text
//!   call ─▶ the server that answered last ─▶ answer
//!             │ not the leader, or not there
//!             ▼
//!           the next one … and so on in turn, until the deadline
//! ```
//!
//! A call is repeated only where that does no harm: after a refusal that says that nothing
//! happened, and for calls that may come twice. [`MetaError::Unknown`] is for those that may not.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use neokv_encoding::region::Descriptor;
pub use neokv_raftstore::transport::grpc::TlsFiles;
use neokv_raftstore::transport::grpc::compare_replicas;
pub use neokv_raftstore::{Consistency, ReplicaDigest};
use tokio::time::Instant;
use tonic::transport::{Channel, Endpoint};
use tonic::{Response, Status};

use crate::api;
use crate::api::meta_client::MetaClient;
use crate::registry::MetaError;
use crate::service::status;

/// Pause after all servers were asked in vain.
const PAUSE: Duration = Duration::from_millis(50);

/// Longest wait for a connection.
const CONNECT: Duration = Duration::from_millis(500);

/// Asks the meta servers. Connections are made when they are needed, and kept.
#[derive(Debug)]
pub struct Client {
    servers: Vec<Server>,
    /// The one that answered last.
    current: AtomicUsize,
    /// How long a call may take, all attempts together.
    deadline: Duration,
    /// For calls of stores.
    tls: Option<TlsFiles>,
}

/// One of the meta servers.
#[derive(Debug)]
struct Server {
    address: String,
    api: MetaClient<Channel>,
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
        let refused = |error: &dyn std::fmt::Display| MetaError::Refused(error.to_string());
        let files = tls.cloned();
        let tls = tls.map(|files| files.client(CONNECT)).transpose();
        let tls = tls.map_err(|error| refused(&error))?;
        let scheme = if tls.is_some() { "https" } else { "http" };
        let server = |address: &String| {
            let endpoint = Endpoint::from_shared(format!("{scheme}://{address}"));
            let mut endpoint = endpoint.map_err(|error| {
                MetaError::Refused(format!("{address:?} is no address of a meta server: {error}"))
            })?;
            if let Some(tls) = &tls {
                endpoint = endpoint.tls_config(tls.clone()).map_err(|error| refused(&error))?;
            }
            // An attempt takes a part of the time only, so that a server that hangs is not the end.
            let endpoint = endpoint.connect_timeout(CONNECT).timeout(deadline / 2);
            let api = MetaClient::new(endpoint.connect_lazy());
            Ok(Server { address: address.clone(), api })
        };
        let servers = addresses.iter().map(server).collect::<Result<Vec<_>, MetaError>>()?;
        if servers.is_empty() {
            return Err(MetaError::Refused("name at least one meta server".into()));
        }
        Ok(Client { servers, current: AtomicUsize::new(0), deadline, tls: files })
    }

    /// A store announces itself.
    ///
    /// # Errors
    ///
    /// [`MetaError`]. A retry does no harm: at worst an id is lost.
    pub async fn join(&self, request: api::JoinRequest) -> Result<api::JoinReply, MetaError> {
        let call = |mut server: MetaClient<Channel>| {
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
        let call = |mut server: MetaClient<Channel>| {
            let request = request.clone();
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
        let call =
            |mut server: MetaClient<Channel>| async move { server.timestamps(request).await };
        Ok(self.ask(Repeat::Always, call).await?.first)
    }

    /// Everything that is known.
    ///
    /// # Errors
    ///
    /// [`MetaError`]. A retry does no harm.
    pub async fn describe(&self) -> Result<api::DescribeReply, MetaError> {
        let request = api::DescribeRequest {};
        let call = |mut server: MetaClient<Channel>| async move { server.describe(request).await };
        self.ask(Repeat::Always, call).await
    }

    /// What each rule would do now.
    ///
    /// # Errors
    ///
    /// [`MetaError`]. A retry does no harm.
    pub async fn rules(&self) -> Result<api::RulesReply, MetaError> {
        let call = |mut server: MetaClient<Channel>| async move {
            server.rules(api::RulesRequest {}).await
        };
        self.ask(Repeat::Always, call).await
    }

    /// Changes what is wanted.
    ///
    /// # Errors
    ///
    /// [`MetaError`]; [`MetaError::Unknown`] if the change may have been made.
    pub async fn change(&self, change: api::change_request::Change) -> Result<(), MetaError> {
        let request = api::ChangeRequest { change: Some(change) };
        let call = |mut server: MetaClient<Channel>| {
            let request = request.clone();
            async move { server.change(request).await }
        };
        self.ask(Repeat::IfNothingHappened, call).await.map(drop)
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
        let refused = |why: &str| MetaError::Refused(format!("region {region}: {why}"));
        let found = known.regions.iter().find_map(|described| {
            let descriptor = Descriptor::decode(&described.descriptor).ok()?;
            (descriptor.id == region).then_some((described.leader, descriptor.peers))
        });
        let (leader, peers) = found.ok_or_else(|| refused("the cluster does not have it"))?;
        let leader = peers.iter().find(|peer| peer.id == leader);
        let leader = leader.ok_or_else(|| refused("it has no leader; try again"))?;
        let store = known.stores.iter().find(|store| store.id == leader.store);
        let store = store.and_then(|store| store.store.as_ref());
        let store = store.ok_or_else(|| refused("the store of its leader is not known"))?;
        let cluster = known.cluster.as_ref().map_or(0, |cluster| cluster.id);
        let compared = compare_replicas(&store.store_address, self.tls.as_ref(), cluster, region);
        compared.await.map_err(|why| refused(&why))
    }

    /// What each server says of itself, with its address: also of those that do not lead, and why
    /// there is no answer.
    pub async fn statuses(&self) -> Vec<(&str, Result<api::StatusReply, MetaError>)> {
        let mut statuses = Vec::new();
        for Server { address, api } in &self.servers {
            let asked = api.clone().status(api::StatusRequest {}).await;
            let answer = asked.map(Response::into_inner).map_err(|error| status::error(&error));
            statuses.push((address.as_str(), answer));
        }
        statuses
    }

    /// Asks one server after the other until one answers.
    async fn ask<T, F: Future<Output = Result<Response<T>, Status>>>(
        &self,
        repeat: Repeat,
        call: impl Fn(MetaClient<Channel>) -> F,
    ) -> Result<T, MetaError> {
        let end = Instant::now() + self.deadline;
        let mut refused = 0;
        let mut told = MetaError::Unreachable { why: "none was asked".into() };
        loop {
            let current = self.current.load(Ordering::Relaxed);
            let Some(server) = self.servers.get(current % self.servers.len()) else {
                return Err(MetaError::Refused("name at least one meta server".into()));
            };
            let asked = tokio::time::timeout_at(end, call(server.api.clone())).await;
            let error = match asked {
                Ok(Ok(response)) => return Ok(response.into_inner()),
                Ok(Err(refusal)) => server.error(&refusal),
                Err(_) => MetaError::Unknown { why: "no meta server answered in time".into() },
            };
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
            if refused % self.servers.len() == 0 {
                tokio::time::sleep(PAUSE).await;
            }
            if Instant::now() >= end {
                return Err(told);
            }
        }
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
