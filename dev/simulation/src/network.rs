//! The network, in memory. A connection holds bytes for the link's delay, and for as long as the
//! link is cut.
//!
//! A server's sockets are real file descriptors that are never bound or connected. Delays do not
//! depend on the number of bytes, which RocksDB's files do not repeat exactly.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::RawFd;

use bytes::{Buf, Bytes};

use crate::clock;

/// A result with the C library's number for an error.
pub type Result<T> = std::result::Result<T, i32>;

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

/// A listener, or one end of a connection. The other end has the id `id ^ 1`.
#[derive(Default)]
struct Socket {
    host: usize,
    peer: usize,
    /// The port of a listener.
    port: Option<u16>,
    /// Connections that a listener has not accepted yet.
    backlog: VecDeque<usize>,
    /// What is on its way here, and when it is due. No bytes: the end of the stream.
    in_flight: VecDeque<(u64, Bytes)>,
    received: VecDeque<Bytes>,
    has_ended: bool,
    is_reset: bool,
    /// How its runtime's `epoll` names it.
    token: Option<u64>,
}

/// All sockets of all hosts.
#[derive(Default)]
pub struct Network {
    links: Links,
    sockets: BTreeMap<usize, Socket>,
    ids: BTreeMap<RawFd, usize>,
    listeners: BTreeMap<SocketAddrV4, usize>,
    /// The sockets with something in flight.
    waiting: BTreeSet<usize>,
    /// By host: the sockets that have changed since it last polled.
    ready: BTreeMap<usize, BTreeSet<usize>>,
    last_id: usize,
}

thread_local! {
    static NETWORK: RefCell<Network> = RefCell::default();
}

pub fn with<T>(work: impl FnOnce(&mut Network) -> T) -> T {
    NETWORK.with_borrow_mut(work)
}

/// The id of a simulated socket.
pub fn socket(fd: RawFd) -> Option<usize> {
    // A panic in here must still reach stderr.
    let is_possible = clock::is_simulated() && fd > libc::STDERR_FILENO;
    is_possible.then(|| NETWORK.with(|it| it.try_borrow().ok()?.ids.get(&fd).copied()))?
}

/// The address of a host.
pub fn address(host: usize, port: u16) -> SocketAddrV4 {
    SocketAddrV4::new(Ipv4Addr::new(127, 1, 0, u8::try_from(host).unwrap_or(u8::MAX)), port)
}

impl Network {
    fn add(&mut self, fd: RawFd, socket: Socket) -> usize {
        self.last_id += 2;
        self.sockets.insert(self.last_id, socket);
        self.ids.insert(fd, self.last_id);
        self.last_id
    }

    fn get(&mut self, id: usize) -> Result<&mut Socket> {
        self.sockets.get_mut(&id).ok_or(libc::EBADF)
    }

    pub fn listen(&mut self, fd: RawFd, address: SocketAddrV4) -> Result<()> {
        if self.listeners.contains_key(&address) {
            return Err(libc::EADDRINUSE);
        }
        let (host, port) = (clock::context().host, Some(address.port()));
        let id = self.add(fd, Socket { host, port, ..Socket::default() });
        self.listeners.insert(address, id);
        Ok(())
    }

    /// Connects the current host. Over a link that is cut, the connection is silent until the link
    /// heals, and closes then.
    pub fn connect(&mut self, fd: RawFd, address: SocketAddrV4) -> Result<()> {
        let (from, [.., to]) = (clock::context().host, address.ip().octets().map(usize::from));
        let client = Socket { host: from, peer: to, ..Socket::default() };
        if !self.links.is_open(from, to) || !self.links.is_open(to, from) {
            let id = self.add(fd, client);
            self.send_to(id, Bytes::new());
            return Ok(());
        }
        let listener = *self.listeners.get(&address).ok_or(libc::ECONNREFUSED)?;
        let server = self.add(fd, client) ^ 1;
        self.sockets.insert(server, Socket { host: to, peer: from, ..Socket::default() });
        self.get(listener)?.backlog.push_back(server);
        self.ready.entry(to).or_default().insert(listener);
        Ok(())
    }

    /// Gives the next connection of a listener to the file descriptor that `open` returns.
    pub fn accept(&mut self, listener: usize, open: impl FnOnce() -> RawFd) -> Result<RawFd> {
        let id = self.get(listener)?.backlog.pop_front().ok_or(libc::EAGAIN)?;
        let fd = open();
        assert!(fd >= 0, "failed to open a socket; raise the limit of open files");
        self.ids.insert(fd, id);
        Ok(fd)
    }

    pub fn local_address(&mut self, id: usize) -> Result<SocketAddrV4> {
        self.get(id).map(|socket| address(socket.host, socket.port.unwrap_or(1)))
    }

    pub fn write(&mut self, id: usize, bytes: Vec<u8>) -> Result<usize> {
        let (has_peer, length) = (self.sockets.contains_key(&(id ^ 1)), bytes.len());
        let socket = self.get(id)?;
        if socket.is_reset || socket.has_ended && !has_peer {
            return Err(libc::EPIPE);
        } else if length > 0 {
            self.send_to(id ^ 1, bytes.into());
        }
        Ok(length)
    }

    /// Shows up to `limit` bytes that have arrived, in pieces, each with its offset.
    pub fn read(
        &mut self,
        id: usize,
        limit: usize,
        mut show: impl FnMut(usize, &[u8]),
    ) -> Result<usize> {
        let (socket, mut length) = (self.get(id)?, 0);
        while length < limit
            && let Some(bytes) = socket.received.front_mut()
        {
            let piece = bytes.get(..limit - length).unwrap_or(bytes);
            show(length, piece);
            length += piece.len();
            bytes.advance(piece.len());
            if bytes.is_empty() {
                socket.received.pop_front();
            }
        }
        match length {
            0 if socket.is_reset => Err(libc::ECONNRESET),
            0 if !socket.has_ended => Err(libc::EAGAIN),
            _ => Ok(length),
        }
    }

    /// Ends what a socket sends.
    pub fn shut_down(&mut self, id: usize) {
        self.send_to(id ^ 1, Bytes::new());
    }

    pub fn close(&mut self, fd: RawFd) {
        let mut closing = Vec::from_iter(self.ids.remove(&fd));
        while let Some(id) = closing.pop() {
            closing.extend(self.sockets.remove(&id).unwrap_or_default().backlog);
            self.listeners.retain(|_, listener| *listener != id);
            self.shut_down(id);
        }
    }

    /// Breaks every connection of a host, and loses what is on its way.
    pub fn reset(&mut self, host: usize) {
        for (id, socket) in &mut self.sockets {
            if socket.port.is_none() && (socket.host == host || socket.peer == host) {
                socket.is_reset = true;
                socket.in_flight.clear();
                self.ready.entry(socket.host).or_default().insert(*id);
            }
        }
    }

    /// Loses what a host has sent and what has not arrived.
    pub fn lose_sent(&mut self, host: usize) {
        for socket in self.sockets.values_mut().filter(|socket| socket.peer == host) {
            socket.in_flight.retain(|(_, bytes)| bytes.is_empty());
        }
    }

    /// Sets the token with which [`Network::next_event`] reports a socket.
    pub fn register(&mut self, id: usize, token: Option<u64>) {
        if let Some(socket) = self.sockets.get_mut(&id) {
            socket.token = token;
            self.ready.entry(socket.host).or_default().insert(id);
        }
    }

    pub fn has_events(&self, host: usize) -> bool {
        self.ready.get(&host).is_some_and(|ready| !ready.is_empty())
    }

    /// The token and the flags of an edge-triggered `epoll`. A socket can always be written.
    pub fn next_event(&mut self, host: usize) -> Option<(u64, i32)> {
        loop {
            let id = self.ready.get_mut(&host)?.pop_first()?;
            let Some(socket @ Socket { token: Some(token), .. }) = self.sockets.get(&id) else {
                continue;
            };
            let state = match socket {
                Socket { is_reset: true, .. } => libc::EPOLLERR | libc::EPOLLHUP,
                Socket { has_ended: true, .. } => libc::EPOLLRDHUP,
                _ => 0,
            };
            return Some((*token, state | libc::EPOLLIN | libc::EPOLLOUT));
        }
    }

    fn send_to(&mut self, id: usize, bytes: Bytes) {
        if let Some(socket) = self.sockets.get_mut(&id) {
            let due = clock::now_ms() + self.links.delay_ms(socket.peer, socket.host);
            socket.in_flight.push_back((due, bytes));
            self.waiting.insert(id);
        }
    }

    /// Delivers what is due.
    pub fn step(&mut self) {
        let Network { links, sockets, waiting, ready, .. } = self;
        waiting.retain(|id| {
            let Some(socket) = sockets.get_mut(id) else { return false };
            if !links.is_open(socket.peer, socket.host) {
                // Until the links change.
                return false;
            }
            while let Some((_, bytes)) = socket.in_flight.pop_front_if(|it| it.0 <= clock::now_ms())
            {
                socket.has_ended |= bytes.is_empty();
                socket.received.push_back(bytes);
                ready.entry(socket.host).or_default().insert(*id);
            }
            !socket.in_flight.is_empty()
        });
    }

    pub fn powerless(&self) -> BTreeSet<usize> {
        self.links.off.clone()
    }

    pub fn set_links(&mut self, links: Links) {
        self.links = links;
        self.waiting.extend(self.sockets.keys());
    }
}
