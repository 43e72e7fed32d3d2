//! One stream at the receiving end: calls come in, answers go out.
//!
//! It has no task of its own: the stream of answers takes the calls in while it is asked for
//! answers, so it ends with the connection, and a client that takes no answers sends no calls.
//!
//! Appends are too many to have a timer each. They share one, and the stream ends if one of them is
//! in progress from one of its expiries to the next: within `GrpcSettings::call_timeout`.

use std::any::Any;
use std::pin::Pin;
use std::sync::{Arc, Weak};

use futures_util::future::BoxFuture;
use futures_util::stream::{self, FuturesUnordered, Stream};
use futures_util::{FutureExt, StreamExt};
use tokio::sync::watch;
use tokio::time::{Sleep, sleep};
use tonic::{Status, Streaming};

use super::frame::{self, Answers};
use super::pieces::Reassembly;
use super::proto::{Answer, Call, Request, Response, Welcome, request, response};
use super::secret::Admission;
use super::settings::GrpcSettings;
use crate::base::metrics;
use crate::health::fence::Witnessed;
use crate::transport::{Endpoint, MessageKind, TransportError};

/// See the module.
pub(super) struct Session {
    settings: Arc<GrpcSettings>,
    endpoint: Arc<dyn Endpoint>,
    /// Tells the endpoint by its end that this is over.
    _connected: Box<dyn Any + Send + Sync>,
    /// The run of the store that calls.
    witnessed: Option<Arc<Witnessed>>,
    /// `None` if the server has no secret.
    admission: Option<Admission>,
    stop: watch::Receiver<bool>,
    calls: Streaming<Request>,
    pieces: Reassembly,
    in_progress: FuturesUnordered<BoxFuture<'static, Done>>,
    bytes_in_progress: usize,
    deadline: Pin<Box<Sleep>>,
    /// Held by the appends in progress that came since `deadline` was set.
    appends: Arc<()>,
    /// The same for those that came before.
    earlier_appends: Weak<()>,
    state: State,
}

/// A call that was handled.
struct Done {
    /// What it weighed.
    weight: usize,
    answer: Answer,
}

#[derive(PartialEq)]
enum State {
    Greeting,
    Open,
    Ended,
}

impl Session {
    /// A stream of the store `from`, whose first words have been checked.
    pub(super) fn new(
        settings: Arc<GrpcSettings>,
        endpoint: Arc<dyn Endpoint>,
        stop: watch::Receiver<bool>,
        (from, witnessed): (u64, Option<Arc<Witnessed>>),
        calls: Streaming<Request>,
    ) -> Session {
        Session {
            deadline: Box::pin(sleep(settings.call_timeout / 2)),
            appends: Arc::new(()),
            earlier_appends: Weak::new(),
            settings,
            _connected: endpoint.connected(from),
            endpoint,
            witnessed,
            admission: None,
            stop,
            calls,
            pieces: Reassembly::default(),
            in_progress: FuturesUnordered::new(),
            bytes_in_progress: 0,
            state: State::Greeting,
        }
    }

    /// The same stream, which ends if this secret is revoked before the client shows another.
    pub(super) fn admitted_by(self, admission: Option<Admission>) -> Session {
        Session { admission, ..self }
    }

    /// What goes back to the client.
    pub(super) fn responses(self) -> impl Stream<Item = Result<Response, Status>> + Send {
        stream::unfold(self, |mut session| async move {
            let next = session.next().await?;
            if next.is_err() {
                session.state = State::Ended;
            }
            Some((next, session))
        })
    }

    async fn next(&mut self) -> Option<Result<Response, Status>> {
        let content = match self.state {
            State::Ended => return None,
            State::Greeting => {
                self.state = State::Open;
                let message_bytes = self.settings.message_bytes.try_into().unwrap_or(u64::MAX);
                let lineage = self.settings.introduction();
                response::Content::Welcome(Welcome { message_bytes, lineage, takes_pieces: true })
            }
            State::Open => match self.answers().await? {
                Ok(answers) => response::Content::Answers(Answers::new(answers)),
                Err(status) => return Some(Err(status)),
            },
        };
        Some(Ok(Response { content: Some(content), sequence: self.settings.sequence() }))
    }

    /// The next answers; `None` if the client has ended the stream.
    async fn answers(&mut self) -> Option<Result<Vec<Answer>, Status>> {
        loop {
            let answers = self.ready();
            if !answers.is_empty() {
                return Some(Ok(answers));
            }
            let has_room = self.in_progress.len() < self.settings.calls_in_progress
                && self.bytes_in_progress < self.settings.bytes_in_progress;
            tokio::select! {
                // An error means that the server is gone.
                () = async { let _ = self.stop.wait_for(|stop| *stop).await; } => {
                    let why = format!("store {} is shutting down", self.settings.store);
                    return Some(Err(Status::unavailable(why)));
                }
                Some(done) = self.in_progress.next() => {
                    self.bytes_in_progress = self.bytes_in_progress.saturating_sub(done.weight);
                    // One sync ends the appends of many groups: their answers share a frame.
                    tokio::task::yield_now().await;
                    return Some(Ok(self.ready_behind(done.answer)));
                }
                () = &mut self.deadline => {
                    if self.earlier_appends.strong_count() > 0 {
                        return Some(Err(Status::deadline_exceeded("an append timed out")));
                    }
                    self.earlier_appends = Arc::downgrade(&std::mem::take(&mut self.appends));
                    self.deadline.set(sleep(self.settings.call_timeout / 2));
                }
                request = self.calls.message(), if has_room => {
                    if let Err(status) = self.accept(request.transpose()?) {
                        return Some(Err(status));
                    }
                }
            }
        }
    }

    /// Answers that need not be waited for.
    fn ready(&mut self) -> Vec<Answer> {
        let first = self.in_progress.next().now_or_never().flatten();
        first.map_or_else(Vec::new, |done| {
            self.bytes_in_progress = self.bytes_in_progress.saturating_sub(done.weight);
            self.ready_behind(done.answer)
        })
    }

    /// An answer, and those that need not be waited for, up to a full frame.
    fn ready_behind(&mut self, first: Answer) -> Vec<Answer> {
        let mut bytes = frame::answer_weight(&first);
        let mut answers = vec![first];
        while answers.len() < self.settings.frame_calls && bytes < self.settings.frame_bytes {
            let Some(Some(done)) = self.in_progress.next().now_or_never() else { break };
            self.bytes_in_progress = self.bytes_in_progress.saturating_sub(done.weight);
            bytes = bytes.saturating_add(frame::answer_weight(&done.answer));
            answers.push(done.answer);
        }
        answers
    }

    /// Takes a frame in. What cannot be decoded, or is no frame of calls, ends the stream.
    fn accept(&mut self, request: Result<Request, Status>) -> Result<(), Status> {
        let request = request.inspect_err(|status| {
            tracing::warn!(%status, "a stream from another store failed");
        })?;
        if let Some(admission) = &mut self.admission {
            if let Some(authorization) = request.authorization {
                admission.renew(authorization);
            }
            admission.check()?;
        }
        self.witnessed.iter().for_each(|run| run.advance(request.sequence));
        let Some(request::Content::Calls(frame)) = request.content else {
            return Err(Status::invalid_argument("expected a request frame"));
        };
        let calls = frame
            .checked()
            .ok_or_else(|| Status::out_of_range("too many requests in one frame"))?;
        let (mut count, mut bytes) = (0, 0usize);
        for call in calls {
            let call = self.pieces.add(call, self.settings.message_bytes);
            let Some(call) = call.map_err(Status::invalid_argument)? else { continue };
            count += 1;
            let weight = frame::weight(&call.body);
            bytes = bytes.saturating_add(weight);
            self.bytes_in_progress = self.bytes_in_progress.saturating_add(weight);
            self.in_progress.push(self.handle(call, weight));
        }
        metrics::transport_received(count, bytes);
        Ok(())
    }

    /// Handles a call.
    fn handle(&self, call: Call, weight: usize) -> BoxFuture<'static, Done> {
        let GrpcSettings { store, message_bytes, call_timeout, .. } = *self.settings;
        let (number, bytes) = (call.number, call.body.len());
        let answered = if bytes > message_bytes {
            let why =
                format!("message of {bytes} bytes exceeds the limit of {message_bytes} bytes");
            Err(TransportError::Refused { store, why })
        } else {
            frame::message(call).map(|message| {
                let is_append = message.kind == MessageKind::Append;
                (self.endpoint.receive(message), is_append.then(|| Arc::clone(&self.appends)))
            })
        };
        Box::pin(async move {
            let outcome = match answered {
                Ok((answer, Some(_in_progress))) => answer.await,
                Ok((answer, None)) => {
                    tokio::time::timeout(call_timeout, answer).await.unwrap_or_else(|_| {
                        let why = format!("the request timed out after {call_timeout:?}");
                        Err(TransportError::Unreachable { store, why, sent: true })
                    })
                }
                Err(error) => Err(error),
            };
            Done { weight, answer: frame::answer(number, outcome) }
        })
    }
}
