//! The network: every connection is two Unix sockets, with a relay between them that holds bytes
//! for the link's delay, and for as long as the link is cut.
//!
//! ```text
//!   client ◀─ socket pair ─▶ relay: a queue for each direction ◀─ Unix socket ─▶ server's listener
//! ```
//!
//! A write to a Unix socket can be read as soon as it returns, so the kernel adds no chance. Delays
//! do not depend on the number of bytes, which RocksDB's files do not repeat exactly.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::{self, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::OwnedFd;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::SocketAddr;
use std::time::Duration;

use mio::net::{UnixListener, UnixStream};
use mio::{Events, Interest, Poll, Token};

use crate::clock;

/// The state of the links.
#[derive(Default)]
pub struct Links {
    /// Directions in which nothing arrives.
    pub cut: BTreeSet<(usize, usize)>,
    /// Hosts without power. They do not even refuse a connection.
    pub off: BTreeSet<usize>,
    /// The longest delay of any link.
    pub delay_ms: u64,
    /// What is added to that on the links of a host.
    pub slow_ms: BTreeMap<usize, u64>,
}

impl Links {
    fn is_open(&self, from: usize, to: usize) -> bool {
        !self.cut.contains(&(from, to)) && !self.off.contains(&from) && !self.off.contains(&to)
    }

    fn delay_ms(&self, from: usize, to: usize) -> u64 {
        let slow = [from, to].iter().filter_map(|host| self.slow_ms.get(host)).sum::<u64>();
        let jitter = clock::now_ms() << 16 | (from << 8 | to) as u64;
        fastrand::Rng::with_seed(jitter).u64(..=self.delay_ms + slow)
    }
}

/// The relay's socket to one end of a connection. The other end has the token `token ^ 1`.
struct End {
    socket: UnixStream,
    host: usize,
    peer: usize,
    /// What is on its way to this end, and when it is due. No bytes: the connection closes.
    inbox: VecDeque<(u64, Vec<u8>)>,
}

struct Network {
    poll: Poll,
    events: Events,
    buffer: Vec<u8>,
    links: Links,
    ends: BTreeMap<usize, End>,
    /// The ends with something in their inbox.
    waiting: BTreeSet<usize>,
    connections: usize,
}

thread_local! {
    static NETWORK: RefCell<Option<Network>> = const { RefCell::new(None) };
}

fn with<T>(work: impl FnOnce(&mut Network) -> io::Result<T>) -> io::Result<T> {
    NETWORK.with_borrow_mut(|network| match network {
        Some(network) => work(network),
        None => work(network.insert(Network::new()?)),
    })
}

/// The address of a host.
pub fn address(host: usize, port: u16) -> SocketAddrV4 {
    SocketAddrV4::new(Ipv4Addr::new(127, 1, 0, u8::try_from(host).unwrap_or(u8::MAX)), port)
}

/// The name of the Unix socket that stands for an address. Other runs share the namespace.
fn name(address: SocketAddrV4) -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(format!("neokv-simulation-{}/{address}", std::process::id()))
}

/// The address that a Unix socket stands for.
pub fn address_of(name: &SocketAddr) -> Option<SocketAddrV4> {
    let name = str::from_utf8(name.as_abstract_name()?).ok()?.strip_prefix("neokv-simulation-")?;
    name.split_once('/')?.1.parse().ok()
}

pub fn listen(address: SocketAddrV4) -> io::Result<OwnedFd> {
    UnixListener::bind_addr(&name(address)?).map(OwnedFd::from)
}

/// Connects the current host. Over a link that is cut, the connection is silent until the link
/// heals, and closes then.
pub fn connect(address: SocketAddrV4) -> io::Result<OwnedFd> {
    let (from, [.., to]) = (clock::context().host, address.ip().octets().map(usize::from));
    with(|network| {
        let is_open = network.links.is_open(from, to) && network.links.is_open(to, from);
        let server = is_open.then(|| UnixStream::connect_addr(&name(address)?)).transpose()?;
        let ((socket, client), token) = (UnixStream::pair()?, network.connections * 2);
        network.connections += 1;
        network.add(token, client, from, to)?;
        match server {
            Some(server) => network.add(token + 1, server, to, from)?,
            None => network.send(token, Vec::new()),
        }
        Ok(socket.into())
    })
}

pub fn set_links(links: Links) -> io::Result<()> {
    with(|network| {
        network.links = links;
        Ok(())
    })
}

/// Closes every connection of a host, and loses what is on its way.
pub fn reset(host: usize) -> io::Result<()> {
    with(|network| {
        network.ends.retain(|_, end| end.host != host && end.peer != host);
        Ok(())
    })
}

/// Takes in what the hosts have written, and delivers what is due.
pub fn step() -> io::Result<()> {
    with(|network| {
        network.poll.poll(&mut network.events, Some(Duration::ZERO))?;
        let readable: Vec<usize> = network.events.iter().map(|event| event.token().0).collect();
        readable.into_iter().for_each(|token| network.receive(token));
        let mut waiting = std::mem::take(&mut network.waiting);
        waiting.retain(|token| network.deliver(*token));
        network.waiting = waiting;
        Ok(())
    })
}

impl Network {
    fn new() -> io::Result<Network> {
        let (poll, events, buffer) = (Poll::new()?, Events::with_capacity(4096), vec![0; 1 << 18]);
        let (links, ends, waiting, connections) = Default::default();
        Ok(Network { poll, events, buffer, links, ends, waiting, connections })
    }

    fn add(
        &mut self,
        token: usize,
        mut socket: UnixStream,
        host: usize,
        peer: usize,
    ) -> io::Result<()> {
        self.poll.registry().register(&mut socket, Token(token), Interest::READABLE)?;
        self.ends.insert(token, End { socket, host, peer, inbox: VecDeque::new() });
        Ok(())
    }

    fn send(&mut self, token: usize, bytes: Vec<u8>) {
        if let Some(end) = self.ends.get_mut(&token) {
            end.inbox.push_back((clock::now_ms() + self.links.delay_ms(end.peer, end.host), bytes));
            self.waiting.insert(token);
        }
    }

    fn receive(&mut self, token: usize) {
        while let Some(end) = self.ends.get_mut(&token) {
            let length = match end.socket.read(&mut self.buffer) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => return,
                read => read.unwrap_or(0),
            };
            if length == 0 {
                self.ends.remove(&token);
            }
            self.send(token ^ 1, self.buffer.get(..length).unwrap_or_default().to_vec());
        }
    }

    /// Returns whether something still waits.
    fn deliver(&mut self, token: usize) -> bool {
        let Some(end) = self.ends.get_mut(&token) else { return false };
        while let Some((due, bytes)) = end.inbox.front_mut() {
            if *due > clock::now_ms() || !self.links.is_open(end.peer, end.host) {
                return true;
            } else if bytes.is_empty() {
                self.ends.remove(&token);
                return false;
            }
            match end.socket.write(bytes) {
                Ok(written) if written < bytes.len() => drop(bytes.drain(..written)),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return true,
                // The next read reports an error.
                _ => drop(end.inbox.pop_front()),
            }
        }
        false
    }
}
