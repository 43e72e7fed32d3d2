//! The inspection service: what tools ask of a running store (`proto/inspection.proto`).
//!
//! ```text
//!   tool on this machine ── local socket, named after the directory ──┐
//!   tool anywhere ───────── the port for stores, or of the meta API ──┴─▶ session ─▶ its thread
//! ```
//!
//! # Who may ask
//!
//! A tool sees every key of every namespace, without a password. So the local socket takes only the
//! server's own user and root, who can read the directory anyway. The ports take whom they take for
//! stores: with certificates, those who show one. Redis clients have no way to it.
//!
//! # What it costs
//!
//! A session has a thread of its own, so Raft never waits for its reads. Sessions are few, answers
//! are short, and a tool that falls silent loses its session and the state that it has kept.

mod events;
mod exchanges;
mod local;
mod routes;
mod session;

use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

use futures_util::stream::{self, BoxStream, StreamExt};
use neokv_engine::histogram::Histogram;
use neokv_engine::{Engine, Read, simulation};
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio::time::timeout;
use tonic::{Response, Status, Streaming};

pub(crate) use self::events::{Events, Recorder};
pub(crate) use self::exchanges::Sent;
use self::proto::{Answer, Question, inspection_server};
pub use self::proto::{AskProcess, ProcessReport};
pub use self::proto::{Clients, Restore, SlotCounts};
pub(crate) use self::proto::{EventKind, Outcome, ReplicaStatus, Request};
pub use self::routes::WithInspection;
use self::session::Session;
use crate::base::blocking::block_on;

/// The messages and the server of `proto/inspection.proto`.
mod proto {
    tonic::include_proto!("neokv.inspection");
}

/// Most sessions of a store.
const SESSIONS: u16 = 32;

/// How long a session waits for the next question, and until an answer is taken.
const IDLE: Duration = Duration::from_secs(60);

/// How long the end of a store waits for answers that are being made.
const END: Duration = Duration::from_secs(30);

/// A store, whatever its state machine is.
pub(crate) trait Inspected: Send + Sync {
    fn id(&self) -> u64;
    fn engine(&self) -> &Engine;
    fn read_pool(&self) -> &neokv_engine::read_pool::ReadPool;
    fn flow_stats(&self) -> crate::health::flow::FlowStats;
    fn sessions(&self) -> &Sessions;
    fn replicas(&self) -> Vec<ReplicaStatus>;
    /// The peers that do not answer the leaders on this store.
    fn silent_peers(&self) -> Vec<u64>;
    /// The Regions whose replica here does not take part in a working group.
    fn troubled_regions(&self) -> Vec<u64>;
    fn recorder(&self, region: u64) -> Option<Arc<Recorder>>;
    /// The first step of a cut. Writes resume when the result is dropped, or after `limit`.
    fn pause_writes(&self, limit: Duration) -> Box<dyn Send>;
    /// The second step: the Regions that are led here and are still as `state` shows them.
    fn confirm(&self, state: &dyn Read) -> Vec<u64>;
}

/// What the application above a store knows about its clients.
pub trait Traffic: Send + Sync {
    /// Where they reach it, and how much they have asked.
    fn clients(&self) -> Clients;

    /// Which slots they have asked about.
    fn slot_counts(&self) -> SlotCounts;

    /// Where tools reach the store that clients are sent to with this address.
    fn store_address(&self, client_address: &str) -> Option<String>;

    /// Carries out an encoded request of a tool, and returns the encoded response. It may block.
    ///
    /// # Errors
    ///
    /// Why the request has failed.
    fn tool_request(&self, _request: bytes::Bytes) -> Result<Vec<u8>, String> {
        Err("this server takes no requests of tools".into())
    }

    /// Writes rows of a backup, and blocks until they are applied.
    ///
    /// # Errors
    ///
    /// Why they may not have been written. Sending them again is harmless.
    fn restore(&self, _rows: Restore) -> Result<(), String> {
        Err("this server does not restore backups".into())
    }

    /// Answers a question about the change journal, if it has one. It may block.
    fn journal(&self, _request: &[u8]) -> Option<Vec<u8>> {
        None
    }

    /// The latency of their commands, if it is measured.
    fn latency(&self) -> Option<&Histogram> {
        None
    }

    /// The number of user keys in the store, if they can be counted.
    fn keys(&self) -> Option<u64> {
        None
    }

    /// Resident memory of the process in bytes, if it is known.
    fn memory(&self) -> Option<u64> {
        None
    }

    /// The lag of its search indexes in milliseconds, and the percent of them left to backfill.
    fn index_backlog(&self) -> (u64, u32) {
        (0, 0)
    }

    /// Why the server should get no clients, one line each.
    fn not_ready(&self) -> Vec<String> {
        Vec::new()
    }
}

/// The program around a store.
pub trait Process: Send + Sync {
    /// Changes the log level if that is asked, and describes the process. It may block.
    ///
    /// # Errors
    ///
    /// Why nothing was changed.
    fn report(&self, asked: &AskProcess) -> Result<ProcessReport, String>;
}

/// What the sessions of one store share.
pub(crate) struct Sessions {
    pub(crate) events: Arc<Events>,
    started_us: u64,
    free: Arc<Semaphore>,
    is_closed: watch::Sender<bool>,
}

impl Sessions {
    pub(crate) fn new() -> Sessions {
        Sessions {
            events: Arc::default(),
            started_us: now_us(),
            free: Arc::new(Semaphore::new(SESSIONS.into())),
            is_closed: watch::Sender::new(false),
        }
    }

    /// Ends all sessions, and waits until they have let go of the engine.
    pub(crate) async fn close(&self, engine: &Engine) {
        self.is_closed.send_replace(true);
        if self.free.available_permits() < SESSIONS.into() {
            engine.cancel_compactions();
        }
        let _all = timeout(END, self.free.acquire_many(SESSIONS.into())).await;
        self.free.close();
    }

    /// Returns when the store ends, or is gone.
    fn closed(&self) -> impl Future<Output = ()> + use<> {
        let mut is_closed = self.is_closed.subscribe();
        async move { drop(is_closed.wait_for(|is_closed| *is_closed).await) }
    }
}

/// The service of one store, from [`Store::inspection`](crate::Store::inspection). It does not keep
/// the store open.
#[derive(Clone)]
pub struct Inspection {
    pub(crate) store: Weak<dyn Inspected>,
    pub(crate) traffic: Option<Weak<dyn Traffic>>,
    pub(crate) process: Option<Arc<dyn Process>>,
}

impl Inspection {
    /// The same service, which also answers for the process. That must not keep the store open.
    #[must_use]
    pub fn with_process(self, process: impl Process + 'static) -> Inspection {
        Inspection { process: Some(Arc::new(process)), ..self }
    }
}

#[tonic::async_trait]
impl inspection_server::Inspection for Inspection {
    type SessionStream = BoxStream<'static, Result<Answer, Status>>;

    async fn session(
        &self,
        request: tonic::Request<Streaming<Question>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        let store = self
            .store
            .upgrade()
            .ok_or_else(|| Status::unavailable("the store is shutting down"))?;
        let permit = Arc::clone(&store.sessions().free).try_acquire_owned().map_err(|_| {
            Status::resource_exhausted(format!(
                "the store is shutting down, or has reached its limit of {SESSIONS} inspection \
                 sessions"
            ))
        })?;
        let (closed, traffic) = (store.sessions().closed(), self.traffic.clone());
        let process = self.process.clone();
        let (ask, mut asked) = mpsc::channel::<(Question, oneshot::Sender<Answer>)>(1);
        let (tell, mut told) = mpsc::channel(1);
        let runtime = tokio::runtime::Handle::current();
        let serve = move || {
            let mut session = Session::new(&*store, traffic);
            session.process = process;
            while let Some((question, place)) = block_on(&runtime, asked.recv()).flatten() {
                drop(place.send(session.answer(question)));
            }
            // The permit last: whoever waits for it closes the engine.
            drop(session);
            drop((store, permit));
        };
        match simulation::simulator() {
            Some(simulator) => simulator.spawn(Box::new(serve)),
            None => drop(std::thread::Builder::new().name("inspection".into()).spawn(serve)?),
        }
        // The thread waits for no socket. The time that it takes for an answer is not idle time.
        let mut questions = request.into_inner();
        let pass_on = async move {
            while let Ok(Ok(Some(question))) = timeout(IDLE, questions.message()).await
                && let (place, answer) = oneshot::channel()
                && ask.send((question, place)).await.is_ok()
                && let Ok(answer) = answer.await
                && tell.send_timeout(answer, IDLE).await.is_ok()
            {}
        };
        tokio::spawn(async move {
            tokio::select! {
                () = pass_on => {}
                () = closed => {}
            }
        });
        Ok(Response::new(stream::poll_fn(move |cx| told.poll_recv(cx)).map(Ok).boxed()))
    }
}

/// Microseconds since 1970.
fn now_us() -> u64 {
    u64::try_from(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_micros())
        .unwrap_or(u64::MAX)
}
