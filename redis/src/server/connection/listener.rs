//! Accepting connections, refusing too many, and ending them all.
//!
//! One task per address accepts. A connection beyond the limit gets one line and is closed: `-ERR
//! max number of clients reached`. When the process has no file descriptor left, the task pauses
//! before it tries again; meanwhile the connection waits in the kernel's queue.
//!
//! With TLS there may be two ports at each address. A client that comes to that for TLS makes its
//! handshake on the thread that will serve it, within [`HANDSHAKE`].
//!
//! Accepted sockets have TCP_NODELAY (a reply must not wait for the next one) and inherit
//! keep-alive from the listening socket, so that the kernel detects peers that vanished without
//! closing.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io::{self, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::{Duration, Instant};

use neokv_raftstore::task;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio_rustls::TlsAcceptor;

use super::stream::Stream;
use super::threads::Threads;
use super::{tls, unix};
use crate::clients::Client;
use crate::server::Context;
use crate::state::admin::Rebind;
use crate::state::stats::rates;

/// Connections that the kernel queues while they wait to be accepted.
const BACKLOG: u32 = 1024;
/// How long a TLS handshake may take.
const HANDSHAKE: Duration = Duration::from_secs(10);
/// Probes start after the idle time that `CONFIG GET tcp-keepalive` reports. As in Redis, a peer
/// that answers none is dropped after twice that time.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(300))
    .with_interval(Duration::from_secs(100))
    .with_retries(3);
/// The address of every client of the Unix socket. No TCP client has port 0.
const UNIX_PEER: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);
/// Pause after a failed accept.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// An address could not be opened.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen on {address}: {source}")]
pub struct ListenError {
    /// Which.
    pub address: SocketAddr,
    /// The operating system's reason.
    pub source: io::Error,
}

/// Where a server listens, the same on all addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ports {
    /// In the clear, if that is offered.
    pub plain: Option<u16>,
    /// With TLS, if that is offered.
    pub tls: Option<u16>,
}

/// A server that accepts connections until it is stopped.
pub struct Server {
    context: Arc<Context>,
    ports: Ports,
    stop: watch::Sender<bool>,
    /// The acceptors, and the sampler of rates.
    tasks: Vec<JoinHandle<()>>,
    /// What runs the connections.
    threads: Arc<Threads>,
}

impl Server {
    /// Opens these ports on all `addresses` and begins to serve on `threads`. Port 0 takes a free
    /// one. Must be called inside a tokio runtime, which then accepts the connections. `tls` makes
    /// the handshakes; without it there is no TLS.
    ///
    /// # Errors
    /// An address is taken or not one of this machine, or there is no address at all.
    pub async fn listen(
        context: Arc<Context>,
        addresses: &[IpAddr],
        ports: Ports,
        tls: Option<TlsAcceptor>,
        threads: Threads,
    ) -> Result<Server, ListenError> {
        let mut ports = Ports { tls: ports.tls.filter(|_| tls.is_some()), ..ports };
        let mut listeners = Vec::new();
        for (port, tls) in [(&mut ports.plain, None), (&mut ports.tls, tls.clone())] {
            let Some(port) = port else { continue };
            let (opened, open) = open_all(addresses, *port)?;
            *port = opened;
            listeners.extend(open.into_iter().map(|listener| (listener, tls.clone())));
        }
        let (stop, stopped) = watch::channel(false);
        let threads = Arc::new(threads);
        let acceptors =
            Acceptors { context: Arc::clone(&context), threads: Arc::clone(&threads), stopped };
        let mut tasks: Vec<_> =
            listeners.into_iter().map(|it| task::spawn(acceptors.accept(it))).collect();
        let (sender, requests) = mpsc::channel(1);
        context.services.admin.loopback.listener.get_or_init(|| sender);
        let ports_of_each = [(ports.plain, None), (ports.tls, tls)];
        tasks.push(task::spawn(acceptors.keep_loopback(ports_of_each, requests)));
        tasks.push(task::spawn(sample_rates(Arc::clone(&context), stop.subscribe())));
        context.evaluator.host.get_or_init(|| Arc::<Context>::downgrade(&context));
        Ok(Server { context, ports, stop, tasks, threads })
    }

    /// Also serves the clients of a Unix socket.
    pub(crate) async fn listen_unix(&mut self, path: &Path) -> io::Result<()> {
        let mode =
            u32::from_str_radix(self.context.settings.config.unixsocketperm, 8).unwrap_or(0o700);
        let socket = unix::Socket::open(path, mode, BACKLOG).await?;
        let (context, threads) = (Arc::clone(&self.context), Arc::clone(&self.threads));
        let stopped = self.stop.subscribe();
        self.tasks.push(task::spawn(async move {
            let next = || async { Ok((socket.accept().await?, UNIX_PEER)) };
            let admit = |stream, peer| admit(&context, &threads, stream, peer, &None, false);
            accept(next, stopped, admit).await;
        }));
        Ok(())
    }

    /// Serves a client in this process, and returns its end of the connection. The connection has
    /// no address, so nobody else can reach it.
    pub(crate) fn connect(&self) -> io::Result<UnixStream> {
        let (ours, theirs) = UnixStream::pair()?;
        ours.set_nonblocking(true)?;
        admit(&self.context, &self.threads, unix::as_tcp(ours)?, UNIX_PEER, &None, true);
        Ok(theirs)
    }

    /// Also serves clients of Sentinel on this port; 0 is a free one. Returns which one it is.
    pub(crate) fn listen_sentinel(
        &mut self,
        port: u16,
        tls: Option<TlsAcceptor>,
    ) -> Result<u16, ListenError> {
        let (context, threads) = (Arc::clone(&self.context), Arc::clone(&self.threads));
        let (port, listeners) = open_all(&context.settings.config.bind, port)?;
        context.clients.sentinel_port.get_or_init(|| port);
        let acceptors = Acceptors { context, threads, stopped: self.stop.subscribe() };
        let accept = |listener| task::spawn(acceptors.accept((listener, tls.clone())));
        self.tasks.extend(listeners.into_iter().map(accept));
        Ok(port)
    }

    /// The ports, also if they were chosen by the kernel.
    #[must_use]
    pub fn ports(&self) -> Ports {
        self.ports
    }

    /// Stops: accepts no new connection, lets every connection finish the commands that it has
    /// received, and waits up to `timeout` for that. Returns how many connections were left then;
    /// they are cut off.
    pub async fn stop(self, timeout: Duration) -> usize {
        let _nobody_listens = self.stop.send(true);
        for task in self.tasks {
            let _panicked = task.await;
        }
        self.context.clients.close_all();
        let _elapsed = tokio::time::timeout(timeout, self.context.clients.all_gone()).await;
        let left = self.context.clients.len();
        // The acceptors have ended, so nobody else has the threads. Connections that are cut off
        // may still hold the engine, so their end is waited for.
        if let Some(threads) = Arc::into_inner(self.threads) {
            let _panicked = neokv_raftstore::spawn_blocking(move || threads.end()).await;
        }
        left
    }
}

/// What the tasks share that accept TCP connections.
struct Acceptors {
    context: Arc<Context>,
    threads: Arc<Threads>,
    stopped: watch::Receiver<bool>,
}

impl Acceptors {
    /// Accepts on one socket until the server is stopped.
    fn accept(
        &self,
        (listener, tls): (TcpListener, Option<TlsAcceptor>),
    ) -> impl Future<Output = ()> + use<> {
        let (tls, stopped) = (tls.map(tls::Reloading::new), self.stopped.clone());
        let (context, threads) = (Arc::clone(&self.context), Arc::clone(&self.threads));
        let admit = move |stream, peer| {
            let tls = tls.as_ref().map(|tls| tls.current(&context.settings.config));
            admit(&context, &threads, stream, peer, &tls, false);
        };
        async move { accept(|| listener.accept(), stopped, admit).await }
    }

    /// Opens and closes the addresses that CONFIG SET asks for, until the server is stopped.
    async fn keep_loopback(
        mut self,
        ports: [(Option<u16>, Option<TlsAcceptor>); 2],
        mut requests: mpsc::Receiver<Rebind>,
    ) {
        let mut added = BTreeMap::<IpAddr, JoinSet<()>>::new();
        loop {
            let (wanted, outcome) = tokio::select! {
                Some(request) = requests.recv() => request,
                _ = self.stopped.changed() => break,
            };
            // All sockets are opened first, so that a failure changes nothing.
            let new = wanted.iter().filter(|address| !added.contains_key(address));
            let sockets = new.flat_map(|address| {
                ports.iter().filter_map(|(port, tls)| {
                    let address = SocketAddr::new(*address, (*port)?);
                    let opened = open(address).map_err(|source| ListenError { address, source });
                    Some(opened.map(|listener| (address.ip(), (listener, tls.clone()))))
                })
            });
            let sockets = match sockets.collect::<Result<Vec<_>, _>>() {
                Ok(sockets) => sockets,
                Err(error) => {
                    let _client_has_left = outcome.send(Err(error.to_string()));
                    continue;
                }
            };
            for (address, socket) in sockets {
                added.entry(address).or_default().spawn(self.accept(socket));
            }
            for (_, tasks) in added.iter_mut().filter(|(address, _)| !wanted.contains(address)) {
                tasks.shutdown().await;
            }
            added.retain(|address, _| wanted.contains(address));
            *self.context.services.admin.loopback.added.lock() = wanted;
            let _client_has_left = outcome.send(Ok(()));
        }
        for tasks in added.values_mut() {
            tasks.shutdown().await;
        }
    }
}

/// Opens a port on every address; 0 is a free one. Returns which one it is.
fn open_all(addresses: &[IpAddr], port: u16) -> Result<(u16, Vec<TcpListener>), ListenError> {
    let mut listeners = Vec::with_capacity(addresses.len());
    let mut port = port;
    for address in addresses {
        let address = SocketAddr::new(*address, port);
        let wrong = |source| ListenError { address, source };
        let listener = open(address).map_err(wrong)?;
        port = listener.local_addr().map_err(wrong)?.port();
        listeners.push(listener);
    }
    if listeners.is_empty() {
        let address = SocketAddr::from(([0, 0, 0, 0], port));
        return Err(ListenError { address, source: io::Error::other("no address to listen on") });
    }
    Ok((port, listeners))
}

fn open(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    socket.set_reuseaddr(true)?;
    SockRef::from(&socket).set_tcp_keepalive(&KEEPALIVE)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// Accepts connections until the server is stopped.
async fn accept<F: Future<Output = io::Result<(TcpStream, SocketAddr)>>>(
    next: impl Fn() -> F,
    mut stopped: watch::Receiver<bool>,
    admit: impl Fn(TcpStream, SocketAddr),
) {
    loop {
        let accepted = tokio::select! {
            accepted = next() => accepted,
            _ = stopped.changed() => return,
        };
        match accepted {
            Ok((stream, peer)) => admit(stream, peer),
            Err(error) => {
                tracing::warn!(%error, "failed to accept a connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// Keeps INFO's rates per second current until the server is stopped.
async fn sample_rates(context: Arc<Context>, mut stopped: watch::Receiver<bool>) {
    while tokio::time::timeout(rates::INTERVAL, stopped.changed()).await.is_err() {
        context.stats.sample(Instant::now());
    }
}

/// Starts serving a connection, or refuses it.
fn admit(
    context: &Arc<Context>,
    threads: &Threads,
    stream: TcpStream,
    peer: SocketAddr,
    tls: &Option<TlsAcceptor>,
    is_embedded: bool,
) {
    context.stats.connections.fetch_add(1, Ordering::Relaxed);
    // The client may have gone already: the first read will tell.
    let _gone = stream.set_nodelay(true);
    // A client of the Unix socket is told the TCP address wherever it asks for this node's.
    let local = stream.local_addr().unwrap_or_else(|_| {
        let bind = context.settings.config.bind.first().filter(|it| !it.is_unspecified());
        SocketAddr::new(bind.copied().unwrap_or(peer.ip()), context.identity.port())
    });
    match context.clients.admit(context.limits.clients, peer, local) {
        Some(client) => {
            if is_embedded {
                client.embed();
            }
            threads.spawn(serve(Arc::clone(context), stream, client, tls.clone()));
        }
        None => {
            context.stats.rejected_connections.fetch_add(1, Ordering::Relaxed);
            refuse(stream);
        }
    }
}

/// Serves a connection on the thread that this runs on: its socket wakes this one, and no longer
/// the thread that accepted it.
async fn serve(
    context: Arc<Context>,
    stream: TcpStream,
    client: Arc<Client>,
    tls: Option<TlsAcceptor>,
) {
    let stream = match (stream.into_std().and_then(TcpStream::from_std), tls) {
        (Ok(stream), None) => Ok(Stream::Plain(stream)),
        (Ok(stream), Some(tls)) => encrypt(&tls, stream, &client).await,
        (Err(error), _) => Err(error),
    };
    if matches!(&stream, Ok(Stream::Tls(tls)) if tls.get_ref().1.peer_certificates().is_some()) {
        client.login.note_certificate();
    }
    match stream {
        Ok(stream) => super::serve(context, stream, client).await,
        Err(error) => {
            let (id, peer) = (client.id, client.peer);
            tracing::info!(id, %peer, %error, "failed to set up a client connection");
            context.clients.remove(client.id);
        }
    }
}

/// Makes the TLS handshake, unless the server stops meanwhile, or the client takes too long.
async fn encrypt(tls: &TlsAcceptor, stream: TcpStream, client: &Client) -> io::Result<Stream> {
    let closing = poll_fn(|cx| match client.poll_closing(cx.waker()) {
        true => Poll::Ready(()),
        false => Poll::Pending,
    });
    tokio::select! {
        stream = tokio::time::timeout(HANDSHAKE, tls::accept(tls, stream)) => stream?,
        () = closing => Err(io::ErrorKind::ConnectionAborted.into()),
    }
}

/// Tells the client why it is refused. The send buffer of a new socket is empty, so one write sends
/// the line.
fn refuse(stream: TcpStream) {
    if let Ok(mut stream) = stream.into_std() {
        let _gone = stream.write_all(b"-ERR max number of clients reached\r\n");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{TestHost, wire};

    /// The ports with and without TLS are opened alike.
    #[tokio::test]
    async fn an_accepted_socket_has_the_keepalive_that_is_reported() {
        let listener = open(SocketAddr::from(([127, 0, 0, 1], 0))).unwrap();
        let _client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (accepted, _) = listener.accept().await.unwrap();
        let socket = SockRef::from(&accepted);
        assert!(socket.keepalive().unwrap());
        let idle = socket.tcp_keepalive_time().unwrap();
        let reported = wire(&TestHost::new().session("CONFIG GET tcp-keepalive").unwrap());
        assert!(reported.ends_with(&format!("\n{}\r\n", idle.as_secs())), "{reported}");
        let probes = socket.tcp_keepalive_retries().unwrap();
        assert_eq!(socket.tcp_keepalive_interval().unwrap() * probes, idle);
    }
}
