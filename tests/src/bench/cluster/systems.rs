//! The systems that are measured: their processes, and how clients reach them.

use std::fmt::{self, Display, Formatter};
use std::io;
use std::time::Duration;

use tokio::runtime::Runtime;
use tonic::transport::Channel;

use super::client::Client;
use super::{etcd, resp};
use crate::bench::procfs::processor_time;
use crate::cluster::network::Network;
use crate::cluster::{Cluster, Options};
use crate::process::Server;

/// Which system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Three stores of NeoKV with their meta servers; every Region has a replica on each.
    Cluster {
        /// How many Regions share the keys.
        regions: u32,
    },
    /// Three members of etcd.
    Etcd,
}

impl Display for Kind {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Kind::Cluster { regions: 1 } => f.pad("1 Region"),
            Kind::Cluster { regions } => f.pad(&format!("{regions} Regions")),
            Kind::Etcd => f.pad("etcd"),
        }
    }
}

/// A running system.
pub struct System {
    processes: Processes,
    entrance: Entrance,
}

enum Processes {
    Cluster(Box<Cluster>),
    Others(Vec<Server>, Network),
}

/// Where clients connect.
enum Entrance {
    /// To all of these ports, each client by itself.
    Resp(Vec<u16>),
    /// To the leader, by one connection for all.
    Etcd(Channel),
}

impl System {
    /// Starts a system with the settings that it has by default, NeoKV with these further ones, and
    /// waits until it serves. Its connections live on `runtime`. `rtt` is the round-trip time
    /// between its servers.
    pub fn start(
        runtime: &Runtime,
        kind: Kind,
        neokv: &[&str],
        rtt: Duration,
    ) -> io::Result<System> {
        match kind {
            Kind::Cluster { regions } => {
                let cluster = Cluster::start(Options {
                    meta_arguments: vec![format!("--initial-regions={regions}")],
                    store_arguments: neokv.iter().map(ToString::to_string).collect(),
                    rtt,
                    ..Options::default()
                })?;
                cluster.wait_until_whole()?;
                let entrance = Entrance::Resp(ports(&cluster)?);
                Ok(System { processes: Processes::Cluster(Box::new(cluster)), entrance })
            }
            Kind::Etcd => {
                let mut network = Network::new(rtt);
                let servers = etcd::start(&mut network)?;
                let leader = runtime.block_on(etcd::leader(&servers))?;
                let entrance = Entrance::Etcd(runtime.block_on(etcd::connect(leader))?);
                Ok(System { processes: Processes::Others(servers, network), entrance })
            }
        }
    }

    /// The cluster, if the system is one of NeoKV.
    pub(super) fn cluster(&self) -> Option<&Cluster> {
        match &self.processes {
            Processes::Cluster(cluster) => Some(cluster.as_ref()),
            Processes::Others(..) => None,
        }
    }

    /// So many clients, connected.
    pub async fn clients(&self, count: u32) -> io::Result<Vec<Client>> {
        let mut clients = Vec::new();
        for _ in 0..count {
            clients.push(match &self.entrance {
                Entrance::Resp(ports) => Client::Resp(resp::Client::connect(ports).await?),
                Entrance::Etcd(connection) => Client::Etcd(etcd::Client::on(connection.clone())),
            });
        }
        Ok(clients)
    }

    /// Processor time of all processes since their start.
    pub fn processor_time(&self) -> io::Result<Duration> {
        match &self.processes {
            Processes::Cluster(cluster) => cluster.processes().map(processor_time).sum(),
            Processes::Others(servers, _) => servers.iter().map(processor_time).sum(),
        }
    }

    /// Processor time of the relays between them since their start.
    pub fn relay_time(&self) -> io::Result<Duration> {
        let network = match &self.processes {
            Processes::Cluster(cluster) => cluster.network(),
            Processes::Others(_, network) => network,
        };
        network.relays().map(processor_time).sum()
    }
}

fn ports(cluster: &Cluster) -> io::Result<Vec<u16>> {
    (0..cluster.stores()).map(|store| Ok(cluster.address(store)?.port())).collect()
}

/// So many clients of a cluster, connected.
pub(super) async fn connect(cluster: &Cluster, count: u32) -> io::Result<Vec<Client>> {
    let (ports, mut clients) = (ports(cluster)?, Vec::new());
    for _ in 0..count {
        clients.push(Client::Resp(resp::Client::connect(&ports).await?));
    }
    Ok(clients)
}
