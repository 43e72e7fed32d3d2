//! What tools ask of one store, at the address where other stores reach it.
//!
//! ```text
//!   tool ── Compare: cluster, Region ──▶ the store that leads it ──▶ all its replicas
//!        ◀─ what each of them holds ────
//! ```
//!
//! With certificates, a tool shows one as stores do.

use std::time::Duration;

use neokv_encoding::raft::{Peer, PeerRole};
use neokv_net::Connector;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint};

use super::proto::replica::Found;
use super::proto::stores_client::StoresClient;
use super::proto::{CompareReply, CompareRequest, Replica, RewindClockRequest};
use super::secret::{ClusterSecret, Credentials};
use super::settings::TlsFiles;
use crate::transport::comparison::{Consistency, ReplicaDigest};

/// Longest wait for a connection.
const CONNECT: Duration = Duration::from_secs(2);

/// Has the replicas of a Region compared by the store that leads it. `address` is where other
/// stores reach that one. The answer may take minutes: as long as the replicas need to read their
/// rows.
///
/// # Errors
///
/// A sentence: the store cannot be reached, does not lead the Region, or belongs to another
/// cluster.
pub async fn compare_replicas(
    address: &str,
    tls: Option<&TlsFiles>,
    cluster: u64,
    region: u64,
) -> Result<Consistency, String> {
    StoreTools { address, tls, secret: None, cluster }.compare_replicas(region).await
}

/// One store, as a tool reaches it.
#[derive(Clone, Copy, Debug)]
pub struct StoreTools<'a> {
    /// Where other stores reach it, as host:port.
    pub address: &'a str,
    /// The tool's certificates.
    pub tls: Option<&'a TlsFiles>,
    /// The cluster secret.
    pub secret: Option<&'a ClusterSecret>,
    /// The cluster that the tool means.
    pub cluster: u64,
}

impl StoreTools<'_> {
    /// As [`compare_replicas`].
    ///
    /// # Errors
    ///
    /// Those of [`compare_replicas`].
    pub async fn compare_replicas(&self, region: u64) -> Result<Consistency, String> {
        let request = CompareRequest { cluster: self.cluster, region };
        let reply = self.connect().await?.compare(request).await;
        let reply = reply.map_err(|status| status.message().to_owned())?.into_inner();
        let replicas = reply.replicas.into_iter().map(replica_in).collect();
        Ok(Consistency { region, index: reply.index, replicas })
    }

    /// Rewinds the clock of a Region that the store leads, and returns by how much.
    ///
    /// # Errors
    ///
    /// A sentence: the store cannot be reached, or refuses.
    pub async fn rewind_clock(&self, region: u64) -> Result<Duration, String> {
        let request = RewindClockRequest { cluster: self.cluster, region };
        let reply = self.connect().await?.rewind_clock(request).await;
        let reply = reply.map_err(|status| status.message().to_owned())?;
        Ok(Duration::from_millis(reply.into_inner().rewound_ms))
    }

    async fn connect(
        &self,
    ) -> Result<StoresClient<InterceptedService<Channel, Credentials>>, String> {
        let StoreTools { address, tls, secret, .. } = *self;
        let scheme = if tls.is_some() { "https" } else { "http" };
        let unusable = |error: &dyn std::fmt::Display| format!("cannot query {address}: {error}");
        // The answer may take minutes, so only pings can tell that the store has frozen.
        let mut target = Endpoint::from_shared(format!("{scheme}://{address}"))
            .map_err(|error| unusable(&error))?
            .http2_keep_alive_interval(CONNECT)
            .keep_alive_timeout(2 * CONNECT);
        if let Some(files) = tls {
            let tls = files.client(CONNECT).map_err(|error| unusable(&error))?;
            target = target.tls_config(tls).map_err(|error| unusable(&error))?;
        }
        let channel = target.connect_with_connector(Connector::new(CONNECT)).await;
        let channel = channel.map_err(|error| unusable(&error))?;
        Ok(StoresClient::with_interceptor(channel, Credentials::new(secret)))
    }
}

/// As it travels.
pub(super) fn reply(found: Consistency) -> CompareReply {
    let replicas = found.replicas.into_iter().map(|(peer, found)| replica_out(peer, found));
    CompareReply { index: found.index, replicas: replicas.collect() }
}

fn replica_out(peer: Peer, found: ReplicaDigest) -> Replica {
    let found = match found {
        ReplicaDigest::Digest(digest) => Found::Digest(digest.to_be_bytes().to_vec().into()),
        ReplicaDigest::Lagging { applied } => Found::Lagging(applied),
        ReplicaDigest::Unfinished => Found::Unfinished(true),
        ReplicaDigest::Missing { why } => Found::Missing(why),
        ReplicaDigest::Unreachable { why } => Found::Unreachable(why),
    };
    let Peer { id, store, role } = peer;
    Replica { peer: id, store, learner: role == PeerRole::Learner, found: Some(found) }
}

fn replica_in(replica: Replica) -> (Peer, ReplicaDigest) {
    let unknown =
        || ReplicaDigest::Missing { why: "failed to decode the store's response".to_owned() };
    let found = match replica.found {
        Some(Found::Digest(digest)) => <[u8; 16]>::try_from(&digest[..])
            .map_or_else(|_| unknown(), |bytes| ReplicaDigest::Digest(u128::from_be_bytes(bytes))),
        Some(Found::Lagging(applied)) => ReplicaDigest::Lagging { applied },
        Some(Found::Unfinished(_)) => ReplicaDigest::Unfinished,
        Some(Found::Missing(why)) => ReplicaDigest::Missing { why },
        Some(Found::Unreachable(why)) => ReplicaDigest::Unreachable { why },
        None => unknown(),
    };
    let role = if replica.learner { PeerRole::Learner } else { PeerRole::Voter };
    (Peer { id: replica.peer, store: replica.store, role }, found)
}
