//! The sending end: one task for every lane, which connects, sends and hands answers out.

use std::collections::BTreeMap;
use std::error::Error;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};
use hyper_util::rt::TokioIo;
use neokv_net::Connector;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tonic::transport::{Channel, ClientTlsConfig, Endpoint};
use tonic::{Code, Status, Streaming};
use tower::ServiceExt;

use super::address::Addresses;
use super::frame::{self, Calls};
use super::lane::Lane;
use super::pieces::Outgoing;
use super::proto::stores_client::StoresClient;
use super::proto::{Request, Response, Welcome, request, response};
use super::queue::Queue;
use super::secret::Credentials;
use super::settings::{GrpcSettings, TlsFiles};
use super::socket::{Socket, Sockets};
use super::tls::{self, GrpcError};
use crate::base::backoff::Backoff;
use crate::base::metrics;
use crate::base::random::SplitMix64;
use crate::health::fence::Witnessed;
use crate::transport::{Connected, Message, Transport, TransportError};

/// A [`Transport`] over gRPC. Clones share it.
#[derive(Clone)]
pub struct GrpcTransport(Arc<Inner>);

struct Inner {
    common: Arc<Common>,
    runtime: Handle,
    lanes: Mutex<Lanes>,
}

/// What the tasks of all lanes use.
struct Common {
    settings: Arc<GrpcSettings>,
    addresses: Arc<dyn Addresses>,
    /// With the [`TlsFiles::reloads`] at which the files were read.
    tls: Mutex<(u64, Option<ClientTlsConfig>)>,
    sockets: Sockets,
}

#[derive(Default)]
struct Lanes {
    queues: BTreeMap<(u64, Lane), Queue>,
    /// They end with the transport.
    tasks: JoinSet<()>,
    is_stopped: bool,
}

impl GrpcTransport {
    /// A transport that finds stores by `addresses`. It connects when it is first used. What
    /// carries Raft's messages runs on the runtime that sends the first one: on that of the groups,
    /// where no thread has to wake another one. What carries commands of clients runs on the
    /// runtime that this is called on.
    ///
    /// # Errors
    ///
    /// If the certificates cannot be read or used.
    ///
    /// # Panics
    ///
    /// Outside of a tokio runtime.
    pub fn new(
        settings: GrpcSettings,
        addresses: Arc<dyn Addresses>,
    ) -> Result<GrpcTransport, GrpcError> {
        let tls = Mutex::new((TlsFiles::reloads(), tls::client(&settings)?));
        let (settings, sockets) = (Arc::new(settings), Sockets::new());
        let common = Common { settings, addresses, tls, sockets };
        // Certificates that cannot be used are found here, and not at the first connection.
        let tried = common.endpoint("localhost:1", common.tls());
        tried.map_err(|error| GrpcError::Certificates(text_of(&error)))?;
        let (runtime, lanes) = (Handle::current(), Mutex::new(Lanes::default()));
        Ok(GrpcTransport(Arc::new(Inner { common: Arc::new(common), runtime, lanes })))
    }

    /// Ends all connections. Calls in flight fail, and so do all that come later. Returns when no
    /// task of the transport is left.
    pub async fn stop(&self) {
        let mut tasks = {
            let mut lanes = self.0.lanes.lock();
            lanes.is_stopped = true;
            lanes.queues.values().for_each(Queue::stop);
            std::mem::take(&mut lanes.tasks)
        };
        tasks.shutdown().await;
        self.0.common.sockets.stop().await;
    }

    /// The queue of a lane, whose task is started with it.
    fn queue(&self, store: u64, lane: Lane) -> Queue {
        let Inner { common, runtime, lanes } = &*self.0;
        let mut lanes = lanes.lock();
        let Lanes { queues, tasks, is_stopped } = &mut *lanes;
        let queue = queues.entry((store, lane)).or_insert_with(|| {
            let queue = Queue::new(Arc::clone(&common.settings), store, lane);
            if *is_stopped {
                queue.stop();
            } else {
                let common = Arc::clone(common);
                let connection = Connection { common, store, lane, queue: queue.clone() };
                let of_caller = Handle::try_current().ok().filter(|_| lane != Lane::Command);
                tasks.spawn_on(connection.keep(), of_caller.as_ref().unwrap_or(runtime));
            }
            queue
        });
        queue.clone()
    }
}

impl Transport for GrpcTransport {
    fn call(
        &self,
        store: u64,
        message: Message,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        self.call_gathered(store, message, Vec::new())
    }

    fn call_gathered(
        &self,
        store: u64,
        message: Message,
        more: Vec<Bytes>,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        let queue = self.queue(store, Lane::of(message.kind));
        let ticket = queue.enqueue(Outgoing::new(message, more));
        Box::pin(async move { ticket?.outcome().await })
    }

    fn lost(&self, store: u64) -> watch::Receiver<bool> {
        self.queue(store, Lane::Control).watch_lost()
    }

    fn stores(&self) -> Vec<u64> {
        self.0.common.addresses.stores()
    }

    fn connections(&self) -> Vec<Connected> {
        let mut stores: Vec<Connected> = Vec::new();
        for lane in self.0.lanes.lock().queues.values().filter_map(Queue::connected) {
            match stores.last_mut().filter(|last| last.store == lane.store) {
                Some(all) => {
                    all.since = all.since.min(lane.since);
                    all.waiting_bytes += lane.waiting_bytes;
                }
                None => stores.push(lane),
            }
        }
        stores
    }
}

impl std::fmt::Debug for GrpcTransport {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("GrpcTransport")
            .field("store", &self.0.common.settings.store)
            .field("sockets", &self.0.common.sockets.open())
            .finish_non_exhaustive()
    }
}

impl Common {
    /// The certificates. After a reload they are read again; if they are unusable the old ones
    /// stay.
    fn tls(&self) -> Option<ClientTlsConfig> {
        let (mut loaded, reloads) = (self.tls.lock(), TlsFiles::reloads());
        if std::mem::replace(&mut loaded.0, reloads) != reloads
            && let Ok(new) = tls::client(&self.settings)
            && self.endpoint("localhost:1", new.clone()).is_ok()
        {
            loaded.1 = new;
        }
        loaded.1.clone()
    }

    /// How to reach an address.
    fn endpoint(
        &self,
        address: &str,
        tls: Option<ClientTlsConfig>,
    ) -> Result<Endpoint, tonic::transport::Error> {
        let settings = &self.settings;
        let scheme = if tls.is_some() { "https" } else { "http" };
        let endpoint = Endpoint::from_shared(format!("{scheme}://{address}"))?
            .initial_stream_window_size(settings.window_bytes)
            .initial_connection_window_size(settings.window_bytes)
            .http2_keep_alive_interval(settings.keepalive_interval)
            .keep_alive_timeout(settings.keepalive_timeout)
            .keep_alive_while_idle(true);
        match tls {
            Some(tls) => endpoint.tls_config(tls),
            None => Ok(endpoint),
        }
    }
}

/// Makes the connections of one lane, one after the other.
struct Connection {
    common: Arc<Common>,
    store: u64,
    lane: Lane,
    queue: Queue,
}

impl Connection {
    /// Connects whenever somebody wants that, with pauses between attempts.
    async fn keep(self) {
        let settings = &self.common.settings;
        let first = Backoff::exponential(settings.backoff_min, settings.backoff_max);
        let restart = || first.clone().with_jitter(SplitMix64::from_entropy());
        let mut backoff = restart();
        let mut last = None;
        let mut was_there = false;
        loop {
            self.queue.forget_failure_if_idle();
            self.queue.wanted().await;
            let connection = self.queue.attempt();
            let mut held = Duration::ZERO;
            let why = match self.open(connection).await {
                Ok(answers) => {
                    (last, was_there) = (None, true);
                    self.queue.set_lost(false);
                    let since = Instant::now();
                    let why = self.receive(answers).await;
                    held = since.elapsed();
                    why
                }
                Err(NotOpen { why, is_refused }) => {
                    if is_refused && was_there {
                        self.queue.set_lost(true);
                    }
                    why
                }
            };
            // Said once, however often it is tried.
            if last.as_ref() != Some(&why) {
                tracing::warn!(
                    store = self.store,
                    lane = %self.lane,
                    %why,
                    "failed to connect to store"
                );
                last = Some(why.clone());
            }
            metrics::TRANSPORT_FAILED.add(1);
            self.queue.down(why);
            if held > settings.backoff_max {
                // Tried again at once: that tells whether the store is lost.
                backoff = restart();
            } else if let Some(pause) = backoff.next() {
                // One that ends as soon as it is there is as bad as one that never comes.
                tokio::time::sleep(pause).await;
            }
        }
    }

    /// Connects and exchanges the first words. From then on calls are sent.
    async fn open(&self, connection: u64) -> Result<Incoming, NotOpen> {
        let Common { settings, addresses, .. } = &*self.common;
        let address = addresses
            .address(self.store)
            .ok_or_else(|| self.queue.unreachable("the store's address is unknown"))?;
        // Outside the timeout, because the name lookup may take longer.
        let (endpoint, socket) =
            self.connect(&address).await.map_err(|error| self.not_open(&address, &*error))?;
        let greeted = tokio::time::timeout(settings.connect_timeout, async {
            let channel = channel_over(&endpoint, socket)
                .await
                .map_err(|error| self.not_open(&address, &error))?;
            self.greet(channel, connection).await.map_err(NotOpen::from)
        });
        let greeted = greeted.await.unwrap_or_else(|_| {
            let limit = settings.connect_timeout;
            let why = format!("connection to {address} timed out after {limit:?}");
            Err(self.queue.unreachable(why).into())
        });
        let (answers, welcome) = greeted?;
        metrics::TRANSPORT_CONNECTED.add(1);
        tracing::info!(store = self.store, lane = %self.lane, address, "connected");
        self.queue.up(welcome);
        Ok(answers)
    }

    /// Looks an address up, and opens a TCP connection to it.
    async fn connect(&self, address: &str) -> Result<(Endpoint, Socket), tower::BoxError> {
        let endpoint = self.common.endpoint(address, self.common.tls())?;
        let connector = Connector::new(self.common.settings.connect_timeout);
        let io = connector.oneshot(endpoint.uri().clone()).await?;
        Ok((endpoint, self.common.sockets.adopt(io.into_inner())?))
    }

    fn not_open(&self, address: &str, error: &(dyn Error + 'static)) -> NotOpen {
        let why = self.queue.unreachable(format!("{address}: {}", text_of(error)));
        NotOpen { why, is_refused: is_refused(error) }
    }

    /// The first words; returns the stream of answers, and what the server takes.
    async fn greet(
        &self,
        channel: Channel,
        connection: u64,
    ) -> Result<(Incoming, Welcome), TransportError> {
        let settings = &self.common.settings;
        let hello = request::Content::Hello(frame::hello(settings, self.store));
        let frames = stream::unfold(self.queue.clone(), move |queue| async move {
            let calls = queue.next_frame(connection).await?;
            Some((request::Content::Calls(Calls::new(calls)), queue))
        });
        let hello =
            Request { content: Some(hello), sequence: settings.sequence(), authorization: None };
        let own = Arc::clone(settings);
        // Empty, so that the first frame makes up for a change of the secret during the handshake.
        let mut shown = String::new();
        let frames = frames.map(move |content| Request {
            content: Some(content),
            sequence: own.sequence(),
            authorization: own.secret.as_ref().and_then(|secret| secret.renewal(&mut shown)),
        });
        let requests = stream::once(async { hello }).chain(frames);
        let credentials = Credentials::new(settings.secret.as_ref());
        let mut client = StoresClient::with_interceptor(channel, credentials)
            .max_decoding_message_size(settings.largest_frame());
        let answers = client.lane(requests).await.map_err(|status| self.ended(&status))?;
        let mut answers = answers.into_inner();
        let first = answers.message().await.map_err(|status| self.ended(&status))?;
        let Some(response::Content::Welcome(welcome)) = first.and_then(|first| first.content)
        else {
            return Err(self.queue.unreachable("the remote store did not complete the handshake"));
        };
        // A stale store learns of it when it connects in the other direction.
        let admitted = settings.admit(self.store, &welcome.lineage);
        // Second, because the other store's lineage may show that its word is worth nothing.
        settings.fence.iter().for_each(|fence| fence.vouched_by(self.store));
        let witnessed = admitted.map_err(|why| self.queue.unreachable(why.to_string()))?;
        Ok((Incoming { answers, witnessed }, welcome))
    }

    /// Hands answers out until the connection ends; returns why.
    async fn receive(&self, Incoming { mut answers, witnessed }: Incoming) -> TransportError {
        loop {
            let content = match answers.message().await {
                Ok(Some(response)) => {
                    witnessed.iter().for_each(|run| run.advance(response.sequence));
                    response.content
                }
                Ok(None) => {
                    return self.queue.unreachable("the remote store closed the connection");
                }
                Err(status) => return self.ended(&status),
            };
            let Some(response::Content::Answers(frame)) = content else {
                return self
                    .queue
                    .unreachable("the remote store sent a frame that is not a response");
            };
            let Some(answers) = frame.checked().map(Vec::into_iter) else {
                return self
                    .queue
                    .unreachable("the remote store sent too many responses in one frame");
            };
            self.queue.answered(answers.map(|answer| (answer.number, frame::outcome(answer))));
        }
    }

    /// What a status means for callers.
    fn ended(&self, status: &Status) -> TransportError {
        let store = self.store;
        match status.code() {
            // The first words did not fit.
            Code::FailedPrecondition | Code::Unauthenticated => {
                TransportError::Refused { store, why: status.message().to_owned() }
            }
            // The other store has found this one's directory stale.
            Code::Aborted => {
                let why = format!("store {store} reports that {}", status.message());
                self.common.settings.fence.iter().for_each(|fence| fence.mark_stale(&why));
                TransportError::Refused { store, why }
            }
            _ => self.queue.unreachable(text_of(status)),
        }
    }
}

/// A channel that ends with this socket. A lane reconnects by itself, with a new handshake.
async fn channel_over(
    endpoint: &Endpoint,
    socket: Socket,
) -> Result<Channel, tonic::transport::Error> {
    let mut socket = Some(TokioIo::new(socket));
    let once = tower::service_fn(move |_| {
        std::future::ready(
            socket.take().ok_or_else(|| io::Error::other("the connection was closed")),
        )
    });
    endpoint.connect_with_connector(once).await
}

/// The answers of an open connection, and the run of the store that sends them.
struct Incoming {
    answers: Streaming<Response>,
    witnessed: Option<Arc<Witnessed>>,
}

/// Why there is no connection.
struct NotOpen {
    why: TransportError,
    /// The other machine answered that nobody listens there.
    is_refused: bool,
}

impl From<TransportError> for NotOpen {
    fn from(why: TransportError) -> Self {
        NotOpen { why, is_refused: false }
    }
}

/// Whether the cause of an error is that nobody listens at the address.
fn is_refused(error: &(dyn Error + 'static)) -> bool {
    let mut cause = Some(error);
    while let Some(error) = cause {
        let io = error.downcast_ref::<io::Error>();
        if io.is_some_and(|io| io.kind() == io::ErrorKind::ConnectionRefused) {
            return true;
        }
        cause = error.source();
    }
    false
}

/// An error with all its causes. Those of the libraries say little without them.
fn text_of(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let more = error.to_string();
        if !text.contains(&more) {
            text = format!("{text}: {more}");
        }
        cause = error.source();
    }
    text
}
