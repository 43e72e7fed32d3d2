//! etcd, of three members, and its client.

use std::io;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tonic::transport::{Channel, Endpoint};

use self::proto::compare::CompareTarget;
use self::proto::kv_client::KvClient;
use self::proto::maintenance_client::MaintenanceClient;
use self::proto::{
    Compare, KeyValue, PutRequest, RangeRequest, RequestOp, StatusRequest, TxnRequest,
};
use crate::cluster::network::{Network, Place};
use crate::process::{Server, free_port};

/// The messages and clients of `proto/etcd.proto`.
mod proto {
    tonic::include_proto!("etcdserverpb");
}

/// How long an election may take.
const PATIENCE: Duration = Duration::from_secs(60);
/// Between two looks for a leader.
const PAUSE: Duration = Duration::from_millis(50);
/// On a machine that is busy with the load itself, members wait longer than by default before they
/// elect another leader: an election would be measured as a pause.
const TIMES: [&str; 2] = ["--heartbeat-interval=500", "--election-timeout=5000"];

/// Starts three members, which reach each other over a network.
pub fn start(network: &mut Network) -> io::Result<Vec<Server>> {
    let mut peers = Vec::new();
    for name in ["a", "b", "c"] {
        let port = free_port()?;
        let bound = network.bind_address(&Place::LOOPBACK, port)?;
        peers.push((name, format!("http://127.0.0.1:{port}"), format!("http://{bound}")));
    }
    let cluster: Vec<String> = peers.iter().map(|(name, url, _)| format!("{name}={url}")).collect();
    let cluster = cluster.join(",");
    let member = |(name, url, bound): &(&str, String, String)| {
        let options = [
            ["--name", name],
            ["--listen-peer-urls", bound],
            ["--initial-advertise-peer-urls", url],
            ["--initial-cluster", &cluster],
            ["--log-level", "warn"],
        ];
        Server::etcd(&[options.as_flattened(), &TIMES].concat())
    };
    peers.iter().map(member).collect()
}

/// The member that leads, once there is one.
pub async fn leader(members: &[Server]) -> io::Result<u16> {
    let began = Instant::now();
    while began.elapsed() < PATIENCE {
        for member in members {
            let mut client = MaintenanceClient::new(connect(member.port()).await?);
            // A member that does not know its cluster yet answers with an error.
            let Ok(status) = client.status(StatusRequest {}).await else { continue };
            let status = status.into_inner();
            let own = status.header.map_or(0, |header| header.member_id);
            if status.leader != 0 && status.leader == own {
                return Ok(member.port());
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
    Err(io::Error::other("the members of etcd have not elected a leader"))
}

/// A connection, which any number of clients may share.
pub async fn connect(port: u16) -> io::Result<Channel> {
    let endpoint = Endpoint::from_shared(format!("http://127.0.0.1:{port}"));
    let endpoint = endpoint.map_err(io::Error::other)?.tcp_nodelay(true);
    endpoint.connect().await.map_err(io::Error::other)
}

/// A client on a connection.
pub struct Client {
    kv: KvClient<Channel>,
}

impl Client {
    /// A client on this connection.
    pub fn on(connection: Channel) -> Client {
        Client { kv: KvClient::new(connection) }
    }

    /// `Put`.
    pub async fn set(&mut self, key: &str, value: &str) -> io::Result<()> {
        let put = PutRequest { key: bytes(key), value: bytes(value) };
        self.kv.put(put).await.map(drop).map_err(io::Error::other)
    }

    /// `Range` of one key, linearizable.
    pub async fn get(&mut self, key: &str) -> io::Result<Option<Bytes>> {
        Ok(self.range(key).await?.map(|kv| kv.value))
    }

    /// `Range` of a key, then a `Txn` that writes it unless it has changed. Returns whether it
    /// wrote.
    pub async fn try_update(&mut self, key: &str, value: &str) -> io::Result<bool> {
        let mod_revision = Some(self.range(key).await?.map_or(0, |kv| kv.mod_revision));
        let is_same = Compare { target: CompareTarget::Mod.into(), key: bytes(key), mod_revision };
        let request_put = Some(PutRequest { key: bytes(key), value: bytes(value) });
        let txn = TxnRequest { compare: vec![is_same], success: vec![RequestOp { request_put }] };
        Ok(self.kv.txn(txn).await.map_err(io::Error::other)?.into_inner().succeeded)
    }

    async fn range(&mut self, key: &str) -> io::Result<Option<KeyValue>> {
        let range = RangeRequest { key: bytes(key) };
        let response = self.kv.range(range).await.map_err(io::Error::other)?;
        Ok(response.into_inner().kvs.pop())
    }
}

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}
