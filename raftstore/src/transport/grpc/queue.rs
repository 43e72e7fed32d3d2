//! The calls of one lane: those that wait, and those that are with the other store.
//!
//! ```text
//!   enqueue ──▶ waiting ──next_frame──▶ in flight ──answer──▶ the caller
//!      │           │                        │
//!      │           └────────────────────────┴── down, stop: every caller is told
//!      └─ the store is down, or too much waits: refused at once
//! ```
//!
//! A caller that gives up drops its [`Ticket`], and the call is forgotten. A call is given to one
//! connection at most: when that ends, the call has failed and is not sent again. A call that
//! leaves in pieces stays first among those that wait, until its last piece has left.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot, watch};

use super::frame;
use super::lane::Lane;
use super::pieces::Outgoing;
use super::proto::{Call, Welcome};
use super::settings::GrpcSettings;
use crate::base::metrics;
use crate::transport::{Connected, TransportError};

/// The outcome of a call.
pub(super) type Outcome = Result<Bytes, TransportError>;

/// The calls of one lane to one store. Clones share them.
#[derive(Clone)]
pub(super) struct Queue(Arc<Shared>);

struct Shared {
    settings: Arc<GrpcSettings>,
    store: u64,
    lane: Lane,
    state: Mutex<State>,
    /// Something waits, room has come up, or the connection is another one.
    changed: Notify,
    /// Somebody wants to reach the store.
    wanted: Notify,
    /// Whether nobody listens where the store was. Whoever watches that wants to reach it.
    lost: watch::Sender<bool>,
}

struct State {
    reach: Reach,
    /// Number of the connection, or of the attempt to make one.
    connection: u64,
    /// Somebody has called since the last attempt.
    is_wanted: bool,
    waiting: VecDeque<Waiting>,
    waiting_bytes: usize,
    in_flight: BTreeMap<u64, oneshot::Sender<Outcome>>,
    next_number: u64,
}

/// What is known about the other store.
enum Reach {
    /// Nothing recent. Calls wait for the next attempt.
    Unknown,
    /// It is connected, and takes messages of so many bytes.
    Up { limit: usize, since: SystemTime },
    /// It was not reached. Calls are told so at once.
    Down(TransportError),
    /// This store stops.
    Stopped,
}

struct Waiting {
    number: u64,
    message: Outgoing,
    /// What it adds to `waiting_bytes`: nothing once its first piece has left, so that a large call
    /// does not make the lane refuse others for as long as it is being sent.
    counted: usize,
    caller: oneshot::Sender<Outcome>,
}

/// The caller's end of a call. Dropping it gives the call up.
pub(super) struct Ticket {
    queue: Queue,
    number: u64,
    outcome: oneshot::Receiver<Outcome>,
}

impl Queue {
    /// An empty queue.
    pub(super) fn new(settings: Arc<GrpcSettings>, store: u64, lane: Lane) -> Queue {
        let state = State {
            reach: Reach::Unknown,
            connection: 0,
            is_wanted: false,
            waiting: VecDeque::new(),
            waiting_bytes: 0,
            in_flight: BTreeMap::new(),
            next_number: 1,
        };
        Queue(Arc::new(Shared {
            settings,
            store,
            lane,
            state: Mutex::new(state),
            changed: Notify::new(),
            wanted: Notify::new(),
            lost: watch::Sender::new(false),
        }))
    }

    /// Adds a call.
    ///
    /// # Errors
    ///
    /// [`TransportError::Unreachable`] if the store was not reached at the last attempt, or if too
    /// much waits for it already; [`TransportError::Refused`] if the message is too large. Nothing
    /// was sent then.
    pub(super) fn enqueue(&self, message: impl Into<Outgoing>) -> Result<Ticket, TransportError> {
        let message = message.into();
        let Shared { settings, wanted, changed, .. } = &*self.0;
        let mut state = self.0.state.lock();
        if !std::mem::replace(&mut state.is_wanted, true) {
            wanted.notify_one();
        }
        let limit = match &state.reach {
            Reach::Stopped => return Err(self.stopped()),
            Reach::Down(why) => return Err(why.clone()),
            Reach::Unknown => settings.message_bytes,
            Reach::Up { limit, .. } => *limit,
        };
        if message.len() > limit {
            return Err(self.too_large(&message, limit));
        }
        let bytes = message.weight();
        let total = state.waiting_bytes.saturating_add(bytes);
        let is_full = state.waiting.len() >= settings.queue_calls || total > settings.queue_bytes;
        if is_full && state.waiting_bytes > 0 {
            metrics::TRANSPORT_FULL.add(1);
            let (calls, bytes) = (state.waiting.len(), state.waiting_bytes);
            return Err(self.unreachable(format!(
                "the send queue is full: {calls} requests, {bytes} bytes ({} lane)",
                self.0.lane
            )));
        }
        let number = state.next_number;
        state.next_number += 1;
        state.waiting_bytes = total;
        let (caller, outcome) = oneshot::channel();
        state.waiting.push_back(Waiting { number, message, counted: bytes, caller });
        drop(state);
        changed.notify_waiters();
        Ok(Ticket { queue: self.clone(), number, outcome })
    }

    /// Waits until somebody wants to reach the store.
    pub(super) async fn wanted(&self) {
        while !self.0.state.lock().is_wanted && self.0.lost.receiver_count() == 0 {
            self.0.wanted.notified().await;
        }
    }

    /// See [`Transport::lost`](crate::transport::Transport::lost).
    pub(super) fn watch_lost(&self) -> watch::Receiver<bool> {
        let watching = self.0.lost.subscribe();
        self.0.wanted.notify_one();
        watching
    }

    /// Nobody listens where the store was, or somebody does again.
    pub(super) fn set_lost(&self, lost: bool) {
        self.0.lost.send_if_modified(|before| std::mem::replace(before, lost) != lost);
    }

    /// The connection, if there is one.
    pub(super) fn connected(&self) -> Option<Connected> {
        let State { reach: Reach::Up { since, .. }, waiting_bytes, .. } = *self.0.state.lock()
        else {
            return None;
        };
        Some(Connected { store: self.0.store, is_outgoing: true, since, waiting_bytes })
    }

    /// An attempt to connect begins; its number.
    pub(super) fn attempt(&self) -> u64 {
        let mut state = self.0.state.lock();
        state.connection += 1;
        state.is_wanted = false;
        state.connection
    }

    /// The attempt has succeeded.
    pub(super) fn up(&self, Welcome { message_bytes, .. }: Welcome) {
        let limit = usize::try_from(message_bytes).unwrap_or(usize::MAX);
        let mut state = self.0.state.lock();
        if !matches!(state.reach, Reach::Stopped) {
            let limit = limit.min(self.0.settings.message_bytes);
            state.reach = Reach::Up { limit, since: SystemTime::now() };
        }
        drop(state);
        self.0.changed.notify_waiters();
    }

    /// The attempt has failed or the connection has ended: every call that waits or is in flight
    /// is told why, and so are those to come, until another attempt succeeds.
    pub(super) fn down(&self, why: TransportError) {
        self.end(Reach::Down(why.clone()), &why);
    }

    /// Forgets the last failure if no attempt follows it. The next call may come much later, and
    /// must wait for an attempt of its own instead of getting that old error.
    pub(super) fn forget_failure_if_idle(&self) {
        let mut state = self.0.state.lock();
        let is_idle = !state.is_wanted && self.0.lost.receiver_count() == 0;
        if is_idle && matches!(state.reach, Reach::Down(_)) {
            state.reach = Reach::Unknown;
        }
    }

    /// This store stops: no call is taken any more.
    pub(super) fn stop(&self) {
        self.end(Reach::Stopped, &self.stopped());
    }

    fn end(&self, reach: Reach, why: &TransportError) {
        let (waiting, in_flight) = {
            let mut state = self.0.state.lock();
            if !matches!(state.reach, Reach::Stopped) {
                state.reach = reach;
            }
            // What is left of the connection gets no more calls.
            state.connection += 1;
            state.waiting_bytes = 0;
            (std::mem::take(&mut state.waiting), std::mem::take(&mut state.in_flight))
        };
        self.0.changed.notify_waiters();
        // Callers may have given up.
        for Waiting { caller, .. } in waiting {
            let _ = caller.send(Err(why.clone()));
        }
        for caller in in_flight.into_values() {
            let _ = caller.send(Err(maybe_sent(why.clone())));
        }
    }

    /// What waits, as one frame, as soon as something does; `None` when the connection is over.
    pub(super) async fn next_frame(&self, connection: u64) -> Option<Vec<Call>> {
        loop {
            let mut changed = std::pin::pin!(self.0.changed.notified());
            // From here on no change is missed.
            changed.as_mut().enable();
            {
                let mut state = self.0.state.lock();
                if state.connection != connection {
                    return None;
                }
                if let Reach::Up { limit, .. } = state.reach {
                    let calls = self.take(&mut state, limit);
                    if !calls.is_empty() {
                        return Some(calls);
                    }
                }
            }
            changed.await;
            // Other groups that are ready to run may have something for this frame.
            tokio::task::yield_now().await;
        }
    }

    fn take(&self, state: &mut State, limit: usize) -> Vec<Call> {
        let settings = &self.0.settings;
        let (mut calls, mut bytes) = (Vec::new(), 0usize);
        while calls.len() < settings.frame_calls && state.in_flight.len() < settings.calls_in_flight
        {
            let Some(first) = state.waiting.front_mut() else { break };
            let weight = first.message.weight();
            if !calls.is_empty() && bytes.saturating_add(weight) > settings.frame_bytes {
                break;
            }
            if (settings.frame_bytes + 1..=limit).contains(&first.message.len()) {
                // The call waits on, at the head of the queue, until its last piece leaves.
                let piece = first.message.cut(first.number, settings.frame_bytes);
                state.waiting_bytes -= std::mem::take(&mut first.counted);
                metrics::transport_sent(0, piece.body.len());
                return vec![piece];
            }
            let Some(Waiting { number, message, counted, caller }) = state.waiting.pop_front()
            else {
                break;
            };
            state.waiting_bytes = state.waiting_bytes.saturating_sub(counted);
            if message.len() > limit {
                // It came before the other end said how much it takes.
                let _ = caller.send(Err(self.too_large(&message, limit)));
                continue;
            }
            bytes = bytes.saturating_add(weight);
            state.in_flight.insert(number, caller);
            calls.push(frame::call(number, message.joined()));
        }
        if !calls.is_empty() {
            metrics::transport_sent(calls.len(), bytes);
        }
        calls
    }

    /// Gives answers of the connection to their callers.
    pub(super) fn answered(&self, answers: impl Iterator<Item = (u64, Outcome)>) {
        for (number, outcome) in answers {
            let caller = self.0.state.lock().in_flight.remove(&number);
            // It may have given up.
            if let Some(caller) = caller {
                let _ = caller.send(outcome);
            }
        }
        // There is room in flight again. If nothing waits, the next call wakes the sender itself.
        if !self.0.state.lock().waiting.is_empty() {
            self.0.changed.notify_waiters();
        }
    }

    /// Forgets a call whose caller has given up.
    fn forget(&self, number: u64) {
        let mut state = self.0.state.lock();
        if state.in_flight.remove(&number).is_some() {
            drop(state);
            self.0.changed.notify_waiters();
            return;
        }
        // Numbers only grow.
        let found = state.waiting.binary_search_by_key(&number, |waiting| waiting.number);
        if let Some(waiting) = found.ok().and_then(|at| state.waiting.remove(at)) {
            state.waiting_bytes = state.waiting_bytes.saturating_sub(waiting.counted);
        }
    }

    /// An error about the other store, for a call that was not sent.
    pub(super) fn unreachable(&self, why: impl Into<String>) -> TransportError {
        TransportError::Unreachable { store: self.0.store, why: why.into(), sent: false }
    }

    fn stopped(&self) -> TransportError {
        self.unreachable("this store's transport is shutting down")
    }

    fn too_large(&self, message: &Outgoing, limit: usize) -> TransportError {
        let (kind, bytes) = (message.kind().name(), message.len());
        let why = format!("{kind} of {bytes} bytes exceeds the limit of {limit} bytes");
        TransportError::Refused { store: self.0.store, why }
    }
}

impl Ticket {
    /// Waits for the outcome.
    pub(super) async fn outcome(mut self) -> Outcome {
        let limit = self.queue.0.settings.call_timeout;
        let outcome = match self.queue.0.lane {
            // An append has its link's shorter timeout, and the other end bounds the whole stream.
            Lane::Log => Ok((&mut self.outcome).await),
            _ => tokio::time::timeout(limit, &mut self.outcome).await,
        };
        match outcome {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(_)) => Err(maybe_sent(self.queue.stopped())),
            Err(_) => {
                let error = self.queue.unreachable(format!("no response within {limit:?}"));
                Err(maybe_sent(error))
            }
        }
    }
}

/// The same error for a call that may have been sent.
fn maybe_sent(error: TransportError) -> TransportError {
    match error {
        TransportError::Unreachable { store, why, .. } => {
            TransportError::Unreachable { store, why, sent: true }
        }
        other => other,
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.queue.forget(self.number);
    }
}
