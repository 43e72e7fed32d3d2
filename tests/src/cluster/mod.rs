//! A cluster of real processes: three `neometa` and some `neostore`, and all that may befall them.
//!
//! ```text
//!   neometa 1 2 3          what is where, who leads, what should change
//!       ▲ heartbeats ▼ routes
//!   neostore 1 … N         Regions, each a Raft group with replicas on three of them
//!       ▲
//!   Client                 finds the leader of a slot, and tells what became of each command
//! ```
//!
//! ```no_run
//! use neokv_tests::cluster::{Cluster, Options};
//!
//! let mut cluster = Cluster::start(Options::default())?;
//! let leader = cluster.busiest()?;
//! cluster.kill(leader)?; // SIGKILL, as a power cut of the process
//! cluster.restart(leader)?;
//! cluster.wait_until_ok()?;
//! # Ok::<(), std::io::Error>(())
//! ```
//!
//! All of it goes when the [`Cluster`] is dropped, and also where this program is interrupted: see
//! [`process`](crate::process) and [`sandbox`].

mod admin;
pub mod client;
mod copies;
pub mod machine;
mod member;
pub mod meta;
mod meta_servers;
pub mod name_server;
pub mod network;
mod partitions;
mod probes;
pub mod relay;
pub mod sandbox;
pub mod shape;

use std::ffi::OsString;
use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use neokv_encoding::region::Descriptor;
use neokv_encoding::slot::SlotRange;
use neokv_resp::client::Value;
use rustix::process::Signal;

pub use self::admin::Findings;
use self::client::Client;
pub use self::copies::Exit;
use self::machine::Machine;
use self::member::Member;
pub use self::member::{Node, Release};
use self::meta::{Meta, TlsFiles};
use self::network::{Network, Place};
pub use self::partitions::Direction;
use crate::client::Connection;
use crate::process::Server;

/// How many meta servers there are, and how many zones: each has one.
pub const METAS: usize = 3;

/// How long a healthy cluster may take to do something, on a machine that is busy with other work.
pub const PATIENCE: Duration = Duration::from_secs(120);

/// How long one question to a store may take.
const ANSWER: Duration = Duration::from_secs(5);

/// Pause between two looks at something that takes a while.
const PAUSE: Duration = Duration::from_millis(50);

/// More than the interval of heartbeats: one that arrives this much later was not on its way yet.
const HEARTBEAT_MARGIN: Duration = Duration::from_millis(1500);

/// What a cluster is made of.
#[derive(Clone, Debug)]
pub struct Options {
    /// How many stores it has.
    pub stores: usize,
    /// Further arguments of every meta server.
    pub meta_arguments: Vec<String>,
    /// Further arguments of every store.
    pub store_arguments: Vec<String>,
    /// The words before the program of every store, such as `valgrind`.
    pub store_launcher: Vec<OsString>,
    /// The certificates by which the meta servers are asked, if those arguments name any.
    pub tls: Option<TlsFiles>,
    /// The cluster secret by which they are asked, if those arguments name one.
    pub secret: Option<meta::ClusterSecret>,
    /// The release that its members run at first. [`Release::Previous`] implies its format level.
    pub release: Release,
    /// The round-trip time between its members. Clients of the stores are not delayed.
    pub rtt: Duration,
    /// Whether stores carry their zone as a label, and the meta servers place replicas by it.
    pub has_zones: bool,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            stores: 3,
            meta_arguments: Vec::new(),
            store_arguments: Vec::new(),
            store_launcher: Vec::new(),
            tls: None,
            secret: None,
            release: Release::Current,
            rtt: Duration::ZERO,
            has_zones: false,
        }
    }
}

impl Options {
    /// The argument that keeps the internal ports open, unless they have a secret or TLS. Members
    /// in a sandbox need it to start, and all others to take users and tokens.
    fn open_ports(&self) -> Option<String> {
        let is_protected = self.secret.is_some() || self.tls.is_some();
        (!is_protected).then(|| "--cluster-secret-optional=yes".to_owned())
    }
}

/// A running cluster. Stores are named by their numbers in the order of their first starts, from 0.
pub struct Cluster {
    options: Options,
    network: Network,
    metas: Vec<Member>,
    stores: Vec<Member>,
    meta: Meta,
    /// Where processes run that are no members, once one was started.
    spare: Option<Place>,
}

impl Cluster {
    /// Starts a cluster with nothing in it, and waits until it serves.
    pub fn start(options: Options) -> io::Result<Cluster> {
        let mut network = Network::new(options.rtt);
        let metas = meta_servers::start(&mut network, &options)?;
        let meta = meta_servers::connect(&metas, &options)?;
        let mut cluster =
            Cluster { options, network, metas, stores: Vec::new(), meta, spare: None };
        for _ in 0..cluster.options.stores {
            cluster.add_store(&[])?;
        }
        cluster.wait_until_ok()?;
        Ok(cluster)
    }

    /// Starts one more store, with arguments that the others do not have, and returns its number.
    pub fn add_store(&mut self, extra: &[&str]) -> io::Result<usize> {
        self.add_store_in(self.stores.len() % METAS, extra)
    }

    /// As [`add_store`](Self::add_store), which takes the zones in turn, but in this zone.
    pub fn add_store_in(&mut self, zone: usize, extra: &[&str]) -> io::Result<usize> {
        let mut place = self.network.place()?;
        place.launcher.clone_from(&self.options.store_launcher);
        let address = SocketAddr::from((place.ip, place.port(6379)?));
        let (host, store_port) = (place.ip.to_string(), place.port(8110)?);
        let mut arguments = self.store_arguments(&place, &host, address.port(), store_port)?;
        arguments.extend(extra.iter().map(ToString::to_string));
        arguments.extend(self.options.has_zones.then(|| format!("--labels=zone={zone}")));
        let number = self.stores.len();
        let (node, release) = (Node::Store(number), self.options.release);
        self.stores.push(Member::start(node, zone, release, place, address, arguments)?);
        Ok(number)
    }

    fn store_arguments(
        &mut self,
        place: &Place,
        host: &str,
        port: u16,
        store_port: u16,
    ) -> io::Result<Vec<String>> {
        let bound = self.network.bind_address(place, store_port)?;
        let own = [
            format!("--meta={}", self.meta_addresses()),
            format!("--port={port}"),
            format!("--bind={}", place.ip),
            format!("--advertise={host}:{port}"),
            format!("--store-port={}", bound.port()),
            format!("--store-bind={}", place.ip),
            format!("--store-advertise={host}:{store_port}"),
        ];
        Ok([&own[..], self.options.open_ports().as_slice(), &self.options.store_arguments].concat())
    }

    /// How many stores were ever started.
    pub fn stores(&self) -> usize {
        self.stores.len()
    }

    /// The numbers of the stores that run.
    pub fn running(&self) -> Vec<usize> {
        let stores = self.stores.iter().enumerate();
        stores.filter(|(_, store)| store.runs).map(|(number, _)| number).collect()
    }

    /// Where the meta servers are asked, as stores and `neoctl` take it.
    pub fn meta_addresses(&self) -> String {
        meta_servers::addresses(&self.metas).join(",")
    }

    /// What the meta servers say.
    pub fn meta(&self) -> &Meta {
        &self.meta
    }

    /// Another connection to the meta servers.
    pub fn connect_meta(&self) -> io::Result<Meta> {
        meta_servers::connect(&self.metas, &self.options)
    }

    /// A client that knows the stores that run.
    pub fn client(&self) -> Client {
        let running = self.stores.iter().filter(|store| store.runs);
        Client::new(running.map(|store| store.address).collect())
    }

    /// Where clients reach a store.
    pub fn address(&self, store: usize) -> io::Result<SocketAddr> {
        Ok(self.store(store)?.address)
    }

    /// The process of a store.
    pub fn server(&self, store: usize) -> io::Result<&Server> {
        Ok(&self.store(store)?.server)
    }

    /// All processes, also those that do not run.
    pub fn processes(&self) -> impl Iterator<Item = &Server> {
        self.metas.iter().chain(&self.stores).map(|member| &member.server)
    }

    /// Its network.
    pub fn network(&self) -> &Network {
        &self.network
    }

    /// The disk and the clock of a store, in a sandbox.
    pub fn machine(&self, store: usize) -> io::Result<&Machine> {
        self.machine_of(Node::Store(store))
    }

    /// The disk and the clock of a member, in a sandbox.
    pub fn machine_of(&self, node: Node) -> io::Result<&Machine> {
        let machine = self.member(node)?.machine.as_ref();
        machine.ok_or_else(|| io::Error::other("members have machines only in a sandbox"))
    }

    /// The members that run, the meta servers first.
    pub fn nodes(&self) -> Vec<Node> {
        let members = self.metas.iter().chain(&self.stores);
        members.filter(|member| member.runs).map(|member| member.node).collect()
    }

    /// The zone of a member, from 0.
    pub fn zone(&self, node: Node) -> io::Result<usize> {
        Ok(self.member(node)?.zone)
    }

    /// The members of a zone that run, the meta servers first.
    pub fn nodes_in(&self, zone: usize) -> Vec<Node> {
        self.nodes().into_iter().filter(|node| self.zone(*node).ok() == Some(zone)).collect()
    }

    /// What each process has logged so far, by its name.
    pub fn logs(&self) -> impl Iterator<Item = (String, String)> {
        let members = self.metas.iter().chain(&self.stores);
        members.map(|member| (member.node.to_string(), member.server.log()))
    }

    /// How many snapshots a store has installed, as its log says.
    pub fn snapshots(&self, store: usize) -> io::Result<usize> {
        Ok(self.server(store)?.log().matches("snapshot installed").count())
    }

    /// Asks one store something, such as `CLUSTER INFO`.
    pub fn ask(&self, store: usize, line: &str) -> io::Result<Value> {
        ask(self.address(store)?, line)
    }

    /// Whether a store answers a question with a text that has these words.
    pub fn says(&self, store: usize, question: &str, words: &str) -> bool {
        let answer = self.ask(store, question).ok();
        answer.as_ref().and_then(Value::as_text).is_some_and(|text| text.contains(words))
    }

    /// The id that the cluster has given to a store.
    pub fn id(&self, store: usize) -> io::Result<u64> {
        Ok(self.meta.store(&self.address(store)?.to_string())?.id)
    }

    /// The running store that leads most Regions, as the meta servers know it.
    pub fn busiest(&self) -> io::Result<usize> {
        // A meta server that leads since a moment ago has not heard of them.
        self.wait_until("every leader is known", || {
            Ok(self.meta.describe()?.regions.iter().all(|region| region.leader != 0))
        })?;
        let described = self.meta.describe()?.stores;
        let leaders = |number: &usize| {
            let address = self.address(*number).map_or_else(|_| String::new(), |at| at.to_string());
            let here = described.iter().find(|known| {
                known.store.as_ref().is_some_and(|store| store.client_address == address)
            });
            here.map_or(0, |store| store.leaders)
        };
        let busiest = self.running().into_iter().max_by_key(leaders);
        busiest.ok_or_else(|| io::Error::other("no store runs"))
    }

    /// The slots of each Region.
    pub fn regions(&self) -> io::Result<Vec<SlotRange>> {
        Ok(self.descriptors()?.iter().map(|region| region.slots).collect())
    }

    /// The slots of each Region that a store leads, as the meta servers know it.
    pub fn led_by(&self, store: usize) -> io::Result<Vec<SlotRange>> {
        let id = self.id(store)?;
        let regions = self.meta.describe()?.regions.into_iter();
        let slots = regions.filter_map(|region| {
            let descriptor = Descriptor::decode(&region.descriptor).ok()?;
            let leader = descriptor.peers.iter().find(|peer| peer.id == region.leader)?;
            (leader.store == id).then_some(descriptor.slots)
        });
        Ok(slots.collect())
    }

    /// Kills a store at once (SIGKILL).
    ///
    /// # Errors
    ///
    /// It has ended by itself before.
    pub fn kill(&mut self, store: usize) -> io::Result<()> {
        self.member_mut(Node::Store(store))?.kill()
    }

    /// Stops a member cleanly (SIGTERM).
    ///
    /// # Errors
    ///
    /// It exits with a failure.
    pub fn stop(&mut self, node: Node) -> io::Result<()> {
        self.member_mut(node)?.stop()
    }

    /// Starts a store again, on the same data and at the same address, and waits until it listens.
    pub fn restart(&mut self, store: usize) -> io::Result<()> {
        self.member_mut(Node::Store(store))?.restart()
    }

    /// Adds arguments to the next starts of a store.
    pub fn add_arguments(&mut self, store: usize, extra: &[&str]) -> io::Result<()> {
        let member = self.member_mut(Node::Store(store))?;
        member.arguments.extend(extra.iter().map(ToString::to_string));
        Ok(())
    }

    /// Starts a member again with the program of this release, and waits until it listens.
    pub fn restart_as(&mut self, node: Node, release: Release) -> io::Result<()> {
        let member = self.member_mut(node)?;
        member.release = release;
        member.restart()
    }

    /// Stores that are added from now on run this release.
    pub fn set_release(&mut self, release: Release) {
        self.options.release = release;
    }

    /// Kills all members at one instant, does something, and starts them again.
    pub fn restart_all(
        &mut self,
        meanwhile: impl FnOnce(&Cluster, &[Node]) -> io::Result<()>,
    ) -> io::Result<()> {
        let nodes = self.nodes();
        self.kill_together(&nodes)?;
        meanwhile(self, &nodes)?;
        self.restart_each(&nodes)
    }

    /// Kills these members at one instant.
    pub fn kill_together(&mut self, nodes: &[Node]) -> io::Result<()> {
        nodes.iter().try_for_each(|node| self.member(*node)?.server.signal(Signal::STOP))?;
        nodes.iter().try_for_each(|node| self.member_mut(*node)?.kill())
    }

    /// Starts these members again, in this order.
    pub fn restart_each(&mut self, nodes: &[Node]) -> io::Result<()> {
        nodes.iter().try_for_each(|node| self.member_mut(*node)?.restart())
    }

    /// Starts a store again on other ports, which it advertises under this name of its host.
    pub fn move_store(&mut self, store: usize, host: &str) -> io::Result<()> {
        let place = self.store(store)?.place.clone();
        let (port, store_port) = (place.port(6380)?, place.port(8111)?);
        let arguments = self.store_arguments(&place, host, port, store_port)?;
        let member = self.member_mut(Node::Store(store))?;
        member.arguments = arguments;
        member.address.set_port(port);
        self.restart(store)
    }

    /// Stops a store in the middle of whatever it does (SIGSTOP), until [`resume`](Self::resume).
    pub fn pause(&self, store: usize) -> io::Result<()> {
        self.store(store)?.server.pause()
    }

    /// Lets a store go on that was paused (SIGCONT).
    pub fn resume(&self, store: usize) -> io::Result<()> {
        self.store(store)?.server.resume()
    }

    /// Waits until every store that runs says `cluster_state:ok`.
    pub fn wait_until_ok(&self) -> io::Result<()> {
        self.wait_until("the cluster serves", || {
            let running = self.running();
            let is_ok = |store: usize| self.says(store, "CLUSTER INFO", "cluster_state:ok");
            Ok(!running.is_empty() && running.into_iter().all(is_ok))
        })
    }

    /// Waits until every Region has its wanted replicas, all of them caught up.
    pub fn wait_until_whole(&self) -> io::Result<()> {
        self.wait_until("every Region is whole", || {
            let described = self.meta.describe()?;
            let regions = described.regions.iter();
            let mut waiting = regions.filter(|region| {
                region.leader == 0 || !region.pending.is_empty() || !region.waiting.is_empty()
            });
            Ok(described.operators.is_empty() && waiting.next().is_none())
        })
    }

    /// Compares the replicas of every Region, each as of one entry of its log. Returns how many
    /// Regions there are.
    ///
    /// # Errors
    ///
    /// Two replicas hold different data, or some never say what they hold.
    pub fn compare_replicas(&self) -> io::Result<usize> {
        let regions = self.descriptors()?;
        for Descriptor { id: region, .. } in &regions {
            // Its leader may change meanwhile.
            self.wait_until(&format!("the replicas of Region {region} are compared"), || {
                let described = self.meta.describe()?;
                let Ok(found) = self.meta.compare(&described, *region) else {
                    // It may have been merged since.
                    return Ok(shape::descriptors(&described)?.iter().all(|it| it.id != *region));
                };
                if found.is_violated() {
                    return Err(io::Error::other(format!("replicas differ: {found:?}")));
                }
                Ok(found.is_proven())
            })?;
        }
        Ok(regions.len())
    }

    /// Waits until a store leads nothing, as the meta servers know it.
    pub fn wait_until_deposed(&self, store: usize) -> io::Result<()> {
        let address = self.address(store)?.to_string();
        self.wait_until("the store leads nothing", || Ok(self.meta.store(&address)?.leaders == 0))
    }

    /// Waits until the meta servers have a heartbeat that a store sent well after now.
    pub fn wait_for_heartbeat(&self, store: usize) -> io::Result<()> {
        let (address, began) = (self.address(store)?.to_string(), Instant::now());
        self.wait_until("the store sends a heartbeat", || {
            let waited = began.elapsed();
            let silent = Duration::from_millis(self.meta.store(&address)?.silent_ms);
            Ok(waited > silent + HEARTBEAT_MARGIN)
        })
    }

    /// Waits until something is so.
    pub fn wait_until(&self, what: &str, is_so: impl Fn() -> io::Result<bool>) -> io::Result<()> {
        let deadline = Instant::now() + PATIENCE;
        while !is_so()? {
            if Instant::now() > deadline {
                let late = format!("{} s have passed until {what}, in vain", PATIENCE.as_secs());
                return Err(io::Error::new(io::ErrorKind::TimedOut, late));
            }
            std::thread::sleep(PAUSE);
        }
        Ok(())
    }

    fn store(&self, number: usize) -> io::Result<&Member> {
        self.member(Node::Store(number))
    }

    fn member(&self, node: Node) -> io::Result<&Member> {
        let mut members = self.metas.iter().chain(&self.stores);
        members.find(|member| member.node == node).ok_or_else(|| no_member(node))
    }

    fn member_mut(&mut self, node: Node) -> io::Result<&mut Member> {
        let mut members = self.metas.iter_mut().chain(&mut self.stores);
        members.find(|member| member.node == node).ok_or_else(|| no_member(node))
    }
}

fn no_member(node: Node) -> io::Error {
    io::Error::other(format!("there is no {node}"))
}

/// Asks a store something on a connection of its own.
fn ask(address: SocketAddr, line: &str) -> io::Result<Value> {
    Connection::open_at(address, ANSWER)?.words(line)
}
