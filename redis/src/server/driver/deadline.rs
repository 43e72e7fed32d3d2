//! The time limit of a request across Regions, which all its steps share.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use neokv_raftstore::Caller;
use tokio::time::{Instant, sleep};

use super::{Attempts, Retry, repeat};
use crate::server::Context;

/// The pause before a Region that is changing is asked again.
const PAUSE: Duration = Duration::from_millis(10);

/// Until when the steps of one group of requests are repeated.
#[derive(Clone)]
pub(crate) struct Deadline {
    context: Arc<Context>,
    /// When the request's time is over.
    end: Instant,
    /// The part of that time which a group leaves to its requests, in case it is dissolved.
    reserve: Duration,
    /// The clients whose departure also ends the steps, and when their requests began.
    clients: Arc<[(Caller, Instant)]>,
    /// Whether the request has waited for another transaction.
    has_waited: Arc<AtomicBool>,
}

impl Deadline {
    /// With the write timeout ahead.
    pub(crate) fn new(context: Arc<Context>) -> Deadline {
        let end = Instant::now() + context.settings.config.write_timeout;
        Deadline::until(context, end)
    }

    pub(crate) fn until(context: Arc<Context>, end: Instant) -> Deadline {
        let (reserve, clients, has_waited) = Default::default();
        Deadline { context, end, reserve, clients, has_waited }
    }

    /// Repeats a step while the time lasts. Each attempt borrows `state` and is boxed: the compiler
    /// cannot prove that the future of an async closure is `Send`.
    pub(crate) fn repeat<'a, S, T, E, F>(self, state: S, step: F) -> BoxFuture<'a, Result<T, E>>
    where
        S: Send + 'a,
        T: Send + 'a,
        E: Send + 'a,
        F: FnMut(&mut S) -> BoxFuture<'_, Result<T, Retry<E>>> + Send + 'a,
    {
        Box::pin(repeat(Steps { deadline: self, state, step }))
    }

    /// Makes it that of these clients. It ends when the first of them is out of time.
    pub(crate) fn set_clients(&mut self, clients: &[(Caller, Instant)]) {
        let timeout = self.context.settings.config.write_timeout;
        self.end = clients.iter().map(|it| it.1 + timeout).fold(self.end, Instant::min);
        self.clients = clients.into();
    }

    /// Keeps half of the time that is left from the steps.
    pub(crate) fn reserve_half(&mut self) {
        self.reserve = self.end.saturating_duration_since(Instant::now()) / 2;
    }

    /// Gives the steps all of the time. A group cannot be dissolved once its Commit is sent.
    pub(crate) fn use_reserve(&mut self) {
        self.reserve = Duration::ZERO;
    }

    /// Leaves at most this much time. What is late then has met contention.
    pub(crate) fn shorten_to(&mut self, time: Duration) {
        self.note_wait();
        self.end = self.end.min(Instant::now() + time);
    }

    pub(crate) fn extend(&mut self, time: Duration) {
        self.end += time;
    }

    /// When steps are no longer repeated.
    pub(crate) fn at(&self) -> Instant {
        self.end - self.reserve
    }

    /// Whether a client has left, and may have sent its request again by now.
    pub(crate) fn is_abandoned(&self) -> bool {
        let mut clients = self.clients.iter();
        clients.any(|(caller, began)| caller.has_left() && began.elapsed() >= Caller::GRACE)
    }

    /// Whether steps are no longer repeated.
    pub(crate) fn is_over(&self) -> bool {
        Instant::now() >= self.at() || self.is_abandoned()
    }

    /// Notes a wait for another transaction.
    pub(crate) fn note_wait(&self) {
        self.has_waited.store(true, Ordering::Relaxed);
    }

    /// Whether the time is over because a call that was sent then has no answer. After waits for
    /// locks, a call that had less than half of the time says nothing about its Region.
    pub(crate) fn has_hung(&self, sent: Instant) -> bool {
        let is_long = sent.elapsed() >= self.context.settings.config.write_timeout / 2;
        self.is_over() && (is_long || !self.has_waited.load(Ordering::Relaxed))
    }
}

struct Steps<S, F> {
    deadline: Deadline,
    state: S,
    step: F,
}

impl<S, T, E, F> Attempts for Steps<S, F>
where
    F: FnMut(&mut S) -> BoxFuture<'_, Result<T, Retry<E>>>,
{
    type Output = T;
    type Error = E;

    fn attempt(&mut self) -> impl Future<Output = Result<T, Retry<E>>> {
        (self.step)(&mut self.state)
    }

    async fn pause(&mut self) -> bool {
        if self.deadline.is_over() || self.deadline.context.services.scripts.is_stopping() {
            return false;
        }
        sleep(PAUSE).await;
        true
    }

    fn is_over(&mut self) -> bool {
        self.deadline.is_over()
    }
}
