//! The receiving end: listens, checks who calls, and keeps one session for every stream.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, Stream, StreamExt};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinHandle, JoinSet};
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::transport::Server;
use tonic::{Status, Streaming};

use super::frame;
use super::guard::Guarded;
use super::proto::stores_server::{Stores, StoresServer};
use super::proto::{
    CompareReply, CompareRequest, Hello, Request, Response, RewindClockReply, RewindClockRequest,
    request,
};
use super::secret::{Admission, warn_if_exposed};
use super::session::Session;
use super::settings::{GrpcSettings, TlsFiles};
use super::socket::{Socket, Sockets};
use super::tls::{self, GrpcError};
use super::tools;
use crate::base::metrics;
use crate::health::fence::Rejection;
use crate::inspection::{Inspection, WithInspection};
use crate::transport::Endpoint;

/// Serves an [`Endpoint`] over gRPC. It keeps the endpoint until it is stopped. Dropping it begins
/// a stop that nobody waits for.
#[derive(Debug)]
pub struct GrpcServer {
    address: SocketAddr,
    stop_timeout: Duration,
    stop: watch::Sender<bool>,
    sockets: Sockets,
    serving: JoinHandle<()>,
}

impl GrpcServer {
    /// Listens on an address, `host:port`; port 0 takes a free one. The tasks of the server run on
    /// the runtime that this is called on.
    ///
    /// # Errors
    ///
    /// If the address cannot be listened on, or the certificates cannot be read or used.
    pub async fn start(
        address: &str,
        settings: GrpcSettings,
        endpoint: Arc<dyn Endpoint>,
    ) -> Result<GrpcServer, GrpcError> {
        GrpcServer::start_with(address, settings, endpoint, None).await
    }

    /// As [`GrpcServer::start`], and tools are answered at the same address.
    ///
    /// # Errors
    ///
    /// Those of [`GrpcServer::start`].
    pub async fn start_with(
        address: &str,
        settings: GrpcSettings,
        endpoint: Arc<dyn Endpoint>,
        inspection: Option<Inspection>,
    ) -> Result<GrpcServer, GrpcError> {
        let (stop, stopped) = watch::channel(false);
        let settings = Arc::new(settings);
        let handler = Handler { settings: Arc::clone(&settings), endpoint, stop: stopped };
        let service =
            StoresServer::new(handler).max_decoding_message_size(settings.largest_frame());
        let http2 = Http2 { settings, max_streams: Some(1) };
        GrpcServer::listen(address, http2, WithInspection(service, inspection), stop).await
    }

    /// Serves another gRPC service in the same way: with the certificates, the secret and the
    /// connection limit of `settings`.
    ///
    /// # Errors
    ///
    /// Those of [`GrpcServer::start`].
    pub async fn start_service<S>(
        address: &str,
        settings: GrpcSettings,
        service: S,
    ) -> Result<GrpcServer, GrpcError>
    where
        S: HttpService<Future: Send>,
    {
        let http2 = Http2 { settings: Arc::new(settings), max_streams: None };
        GrpcServer::listen(address, http2, service, watch::Sender::new(false)).await
    }

    async fn listen<S: HttpService<Future: Send>>(
        address: &str,
        http2: Http2,
        service: S,
        stop: watch::Sender<bool>,
    ) -> Result<GrpcServer, GrpcError> {
        let settings = Arc::clone(&http2.settings);
        let first = (TlsFiles::reloads(), http2.server()?);
        let failed = |cause| GrpcError::Listen { address: address.to_owned(), cause };
        let listener = TcpListener::bind(address).await.map_err(failed)?;
        let address = listener.local_addr().map_err(failed)?;
        warn_if_exposed(address, settings.tls.is_some(), settings.secret.as_ref());
        let sockets = Sockets::new();
        let incoming = incoming(listener, sockets.clone(), settings.connections);
        let service = Guarded { service, secret: settings.secret.clone() };
        let serving = tokio::spawn(serve(http2, first, service, incoming, stop.subscribe()));
        Ok(GrpcServer { address, stop_timeout: settings.stop_timeout, stop, sockets, serving })
    }

    /// Where it listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Tells clients that the store stops, ends all connections, and returns when nothing of the
    /// server is left: its port is free, and it has let go of the endpoint.
    pub async fn stop(self) {
        let GrpcServer { stop_timeout, stop, sockets, mut serving, .. } = self;
        stop.send_replace(true);
        // In order first: the last words reach the clients.
        if tokio::time::timeout(stop_timeout, &mut serving).await.is_err() {
            sockets.stop().await;
            // Only a panic could have ended it otherwise.
            let _ = serving.await;
        }
        sockets.stop().await;
    }
}

/// What tonic can serve.
pub trait HttpService:
    Service<http::Request<Body>, Response = http::Response<Body>, Error = Infallible>
    + Clone
    + Send
    + Sync
    + 'static
{
}

impl<S> HttpService for S where
    S: Service<http::Request<Body>, Response = http::Response<Body>, Error = Infallible>
        + Clone
        + Send
        + Sync
        + 'static
{
}

/// How connections are served.
struct Http2 {
    settings: Arc<GrpcSettings>,
    /// Calls on one connection at the same time.
    max_streams: Option<u32>,
}

impl Http2 {
    /// A server with the certificates that the files hold now.
    fn server(&self) -> Result<Server, GrpcError> {
        let settings = &self.settings;
        let mut server = Server::builder()
            .initial_stream_window_size(settings.window_bytes)
            .initial_connection_window_size(settings.window_bytes)
            .max_concurrent_streams(self.max_streams);
        // Only between stores: a tool may be busy or suspended, and answer no ping.
        if self.max_streams.is_some() {
            server = server
                .http2_keepalive_interval(Some(settings.keepalive_interval))
                .http2_keepalive_timeout(Some(settings.keepalive_timeout));
        }
        let Some(tls) = tls::server(settings)? else { return Ok(server) };
        server.tls_config(tls).map_err(|error| {
            let cause = std::error::Error::source(&error);
            GrpcError::Certificates(cause.map_or_else(|| error.to_string(), ToString::to_string))
        })
    }
}

/// Serves connections until `stop`. tonic cannot change the certificates of a server, so after a
/// reload new connections go to a new server, and the old one keeps those that it has.
async fn serve<S: HttpService<Future: Send>>(
    http2: Http2,
    (mut reloads, first): (u64, Server),
    service: Guarded<S>,
    incoming: impl Stream<Item = Socket>,
    stop: watch::Receiver<bool>,
) {
    let mut servers = JoinSet::new();
    let mut start = |server: Server| {
        let (sender, mut receiver) = mpsc::unbounded_channel();
        let sockets = stream::poll_fn(move |cx| receiver.poll_recv(cx)).chain(stream::pending());
        let (sockets, until) = (sockets.map(Ok::<Socket, Infallible>), ended(stop.clone()));
        servers.spawn(server.serve_with_incoming_shutdown(service.clone(), sockets, until));
        sender
    };
    let mut current = start(first);
    let mut incoming = Box::pin(incoming.take_until(ended(stop.clone())));
    while let Some(socket) = incoming.next().await {
        let asked = TlsFiles::reloads();
        if http2.settings.tls.is_some() && std::mem::replace(&mut reloads, asked) != asked {
            match http2.server() {
                Ok(server) => current = start(server),
                Err(error) => tracing::error!(%error, "failed to reload certificates"),
            }
        }
        let _server_has_ended = current.send(socket);
    }
    drop(incoming);
    while let Some(served) = servers.join_next().await {
        if let Ok(Err(error)) = served {
            tracing::error!(%error, "the gRPC server failed");
        }
    }
}

async fn ended(mut stop: watch::Receiver<bool>) {
    // An error means that the server was dropped.
    let _ = stop.wait_for(|stop| *stop).await;
}

/// The connections that come in. Those above the limit are closed at once.
fn incoming(listener: TcpListener, sockets: Sockets, limit: usize) -> impl Stream<Item = Socket> {
    /// Without it, a process that may not open more files would try again and again.
    const PAUSE: Duration = Duration::from_millis(50);
    stream::unfold((listener, sockets), move |(listener, sockets)| async move {
        loop {
            let accepted = listener.accept().await.and_then(|(io, from)| {
                if sockets.open() < limit {
                    return sockets.adopt(io).map(Some);
                }
                tracing::warn!(%from, limit, "too many inter-store connections");
                Ok(None)
            });
            match accepted {
                Ok(Some(socket)) => return Some((socket, (listener, sockets))),
                Ok(None) => {}
                Err(error) => {
                    tracing::warn!(%error, "failed to accept an inter-store connection");
                    tokio::time::sleep(PAUSE).await;
                }
            }
        }
    })
}

/// Takes streams in.
struct Handler {
    settings: Arc<GrpcSettings>,
    endpoint: Arc<dyn Endpoint>,
    stop: watch::Receiver<bool>,
}

#[tonic::async_trait]
impl Stores for Handler {
    type LaneStream = Pin<Box<dyn Stream<Item = Result<Response, Status>> + Send>>;

    async fn lane(
        &self,
        request: tonic::Request<Streaming<Request>>,
    ) -> Result<tonic::Response<Self::LaneStream>, Status> {
        let admission = request.extensions().get::<Option<Admission>>().cloned().flatten();
        let mut calls = request.into_inner();
        let limit = self.settings.connect_timeout;
        let hello = tokio::select! {
            hello = tokio::time::timeout(limit, hello(&mut calls)) => hello
                .unwrap_or_else(|_| Err(Status::deadline_exceeded("handshake timed out")))?,
            () = ended(self.stop.clone()) => {
                let why = format!("store {} is shutting down", self.settings.store);
                return Err(Status::unavailable(why));
            }
        };
        let from = hello.from_store;
        let checked = frame::check(&self.settings, &hello).map_err(Rejection::Refused);
        let admitted = checked.and_then(|()| self.settings.admit(from, &hello.lineage));
        let witnessed = admitted.map_err(|why| {
            metrics::TRANSPORT_REFUSED.add(1);
            tracing::warn!(from, %why, "rejected a connection from another store");
            match why {
                Rejection::Stale(why) => Status::aborted(why),
                Rejection::Refused(why) => Status::failed_precondition(why),
            }
        })?;
        let (settings, endpoint) = (Arc::clone(&self.settings), Arc::clone(&self.endpoint));
        let session = Session::new(settings, endpoint, self.stop.clone(), (from, witnessed), calls);
        Ok(tonic::Response::new(Box::pin(session.admitted_by(admission).responses())))
    }

    async fn compare(
        &self,
        request: tonic::Request<CompareRequest>,
    ) -> Result<tonic::Response<CompareReply>, Status> {
        let CompareRequest { cluster, region } = request.into_inner();
        self.check_cluster(cluster)?;
        match self.endpoint.compare(region).await {
            Ok(found) => Ok(tonic::Response::new(tools::reply(found))),
            Err(error) => Err(Status::failed_precondition(error.to_string())),
        }
    }

    async fn rewind_clock(
        &self,
        request: tonic::Request<RewindClockRequest>,
    ) -> Result<tonic::Response<RewindClockReply>, Status> {
        let RewindClockRequest { cluster, region } = request.into_inner();
        self.check_cluster(cluster)?;
        match self.endpoint.rewind_clock(region).await {
            Ok(rewound_ms) => Ok(tonic::Response::new(RewindClockReply { rewound_ms })),
            Err(error) => Err(Status::failed_precondition(error.to_string())),
        }
    }
}

impl Handler {
    /// Refuses a tool that means another cluster.
    fn check_cluster(&self, cluster: u64) -> Result<(), Status> {
        let own = self.settings.cluster;
        let why = || format!("this store belongs to cluster {own:x}, not {cluster:x}");
        if cluster == own { Ok(()) } else { Err(Status::failed_precondition(why())) }
    }
}

/// The first words of a client.
async fn hello(calls: &mut Streaming<Request>) -> Result<Hello, Status> {
    match calls.message().await?.and_then(|request| request.content) {
        Some(request::Content::Hello(hello)) => Ok(hello),
        _ => Err(Status::invalid_argument(
            "the first message must be a handshake that identifies the caller",
        )),
    }
}
