//! Where the members of a cluster are, and who reaches whom.
//!
//! Usually all of them listen on loopback, on ports of their own. Inside a
//! [`sandbox`] each of them has a machine's network for itself, and the bridge
//! between them is where the clients are:
//!
//! ```text
//!   10.0.0.1 clients ──┬────────────┬────────────┐
//!                   10.0.0.11    10.0.0.12    10.0.0.13
//!                    member       member       member
//! ```
//!
//! A [`cut`](Network::cut) is a route of the sender that leads nowhere. It stops one direction: two
//! of them part two members, and clients go on to reach both. That is the hard case: a leader that
//! has lost its followers still has its clients.
//!
//! A network may also have a round-trip time. Members then reach each other through [`relay`]s.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::Command;
use std::time::Duration;

use super::{relay, sandbox};
use crate::process::{Server, free_port};

/// The first member's address ends with this plus one; the bridge has the first of all.
const BEFORE_MEMBERS: u8 = 10;

/// In a namespace, a server behind a relay binds the relay's port plus this.
const BEHIND_RELAY: u16 = 1000;

/// The place of one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Place {
    /// Its address.
    pub ip: Ipv4Addr,
    /// Name of its network namespace, if it has one.
    namespace: Option<String>,
    /// The words before its program, such as `valgrind`.
    pub(super) launcher: Vec<OsString>,
}

impl Place {
    /// The loopback interface of this machine.
    pub const LOOPBACK: Place =
        Place { ip: Ipv4Addr::LOCALHOST, namespace: None, launcher: Vec::new() };

    /// What starts a program there.
    pub fn command(&self, program: OsString) -> Vec<OsString> {
        self.enter().chain(self.launcher.clone()).chain([program]).collect()
    }

    /// The words that run a command in its namespace.
    fn enter(&self) -> impl Iterator<Item = OsString> {
        self.namespace.iter().flat_map(|name| ["ip", "netns", "exec", name]).map(OsString::from)
    }

    /// A port to listen on: the usual one, or a free one where others listen as well.
    pub fn port(&self, usual: u16) -> io::Result<u16> {
        if self.namespace.is_some() { Ok(usual) } else { free_port() }
    }
}

/// The network of a cluster.
#[derive(Default)]
pub struct Network {
    /// How many members have a place.
    places: u8,
    /// Who does not reach whom.
    cuts: Vec<(Place, Place)>,
    /// The round-trip time between members. Zero needs no relays.
    rtt: Duration,
    /// By the address at which it listens, each relay and the address to which it forwards.
    relays: BTreeMap<SocketAddr, (Server, SocketAddr)>,
}

impl Network {
    /// A network with this round-trip time between its members.
    pub fn new(rtt: Duration) -> Network {
        Network { rtt, ..Network::default() }
    }

    /// The address that a member must bind so that others reach it at this port after the
    /// network's delay.
    pub fn bind_address(&mut self, place: &Place, port: u16) -> io::Result<SocketAddr> {
        let advertised = SocketAddr::from((place.ip, port));
        if self.rtt.is_zero() {
            return Ok(advertised);
        }
        if let Some((_, bound)) = self.relays.get(&advertised) {
            return Ok(*bound);
        }
        let bound = SocketAddr::from((place.ip, place.port(port + BEHIND_RELAY)?));
        let relay = relay::start(place.enter().collect(), advertised, bound, self.rtt)?;
        self.relays.insert(advertised, (relay, bound));
        Ok(bound)
    }

    /// The processes that delay the traffic.
    pub fn relays(&self) -> impl Iterator<Item = &Server> {
        self.relays.values().map(|(relay, _)| relay)
    }

    /// Whether connections can be cut.
    pub fn can_be_cut() -> bool {
        sandbox::is_inside()
    }

    /// A place for one more member.
    pub fn place(&mut self) -> io::Result<Place> {
        if !Network::can_be_cut() {
            return Ok(Place::LOOPBACK);
        }
        if self.places == 0 {
            // Left by a cluster before this one.
            let _ = ip("link del hub");
            ip("link add hub type bridge")?;
            ip("addr add 10.0.0.1/24 dev hub")?;
            ip("link set hub up")?;
        }
        if self.places == u8::MAX - BEFORE_MEMBERS - 1 {
            return Err(io::Error::other("the network has no address left"));
        }
        self.places += 1;
        let (name, address) = (format!("member{}", self.places), BEFORE_MEMBERS + self.places);
        let _ = ip(&format!("netns del {name}"));
        ip(&format!("netns add {name}"))?;
        ip(&format!("link add to-{name} type veth peer name eth0 netns {name}"))?;
        ip(&format!("link set to-{name} master hub up"))?;
        ip(&format!("-n {name} addr add 10.0.0.{address}/24 dev eth0"))?;
        ip(&format!("-n {name} link set eth0 up"))?;
        ip(&format!("-n {name} link set lo up"))?;
        Ok(Place {
            ip: Ipv4Addr::new(10, 0, 0, address),
            namespace: Some(name),
            launcher: Vec::new(),
        })
    }

    /// From now on nothing that `from` sends arrives at `to`.
    pub fn cut(&mut self, from: &Place, to: &Place) -> io::Result<()> {
        let cut = (from.clone(), to.clone());
        if !self.cuts.contains(&cut) {
            route("add", &cut)?;
            self.cuts.push(cut);
        }
        Ok(())
    }

    /// Undoes one [`cut`](Network::cut).
    pub fn mend(&mut self, from: &Place, to: &Place) -> io::Result<()> {
        let cut = (from.clone(), to.clone());
        self.cuts.retain(|other| *other != cut);
        route("del", &cut)
    }

    /// Everybody reaches everybody again.
    pub fn heal(&mut self) -> io::Result<()> {
        std::mem::take(&mut self.cuts).iter().try_for_each(|cut| route("del", cut))
    }
}

fn route(change: &str, (from, to): &(Place, Place)) -> io::Result<()> {
    let name = from.namespace.as_ref();
    let name = name.ok_or_else(|| io::Error::other("loopback cannot be cut"))?;
    ip(&format!("-n {name} route {change} blackhole {}", to.ip))
}

/// Runs `ip` of iproute2 with these words.
fn ip(words: &str) -> io::Result<()> {
    let output = Command::new("ip").args(words.split_whitespace()).output()?;
    let error = String::from_utf8_lossy(&output.stderr);
    if output.status.success() {
        Ok(())
    } else {
        Err(io::Error::other(format!("ip {words}: {error}")))
    }
}
