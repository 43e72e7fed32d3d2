//! The channel on which a caller gets the outcomes of its submission.
//!
//! A short command can have a large reply, and apply can make such replies faster than callers take
//! them. So they count while they are in the channel, and no entry leaves while there are too many.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::sync::oneshot::error::RecvError;
use tokio::time::{Instant, sleep};

use super::caller::{Caller, Done, Progress};
use super::quota::{QueueQuota, Share};
use crate::base::error::ProposeError;
use crate::machine::StateMachine;

/// From this many bytes of untaken replies on, a store proposes nothing.
const MAX_UNTAKEN_BYTES: usize = 32 << 20;

/// The replies to a submission count from this size on. Smaller ones are like its commands, which
/// the queue has bounded.
const MIN_COUNTED_BYTES: usize = 16 << 10;

/// An entry waits this long at most, because a caller may want its outcome before it takes another.
const MAX_WAIT: Duration = Duration::from_secs(1);

const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// What a caller is told in the end.
pub(super) type SubmissionResult<C, R> = Result<Progress<C, R>, ProposeError>;

/// The replies in all channels of a store. Clones share the count.
#[derive(Debug, Clone)]
pub(crate) struct UntakenReplies(QueueQuota);

impl Default for UntakenReplies {
    fn default() -> UntakenReplies {
        UntakenReplies(QueueQuota::new(MAX_UNTAKEN_BYTES))
    }
}

impl UntakenReplies {
    /// Counts the replies to one submission until the result is dropped.
    pub(super) fn count_outcomes<M: StateMachine>(
        &self,
        machine: &M,
        done: &[Done<M::Command, M::Reply>],
    ) -> Option<Share> {
        let weights = done.iter().map(|done| match done {
            Done::Reply(reply) => machine.reply_weight(reply),
            Done::Misrouted { .. } | Done::Needs { .. } => 0,
        });
        self.count(weights.fold(0, usize::saturating_add))
    }

    fn count(&self, bytes: usize) -> Option<Share> {
        (bytes >= MIN_COUNTED_BYTES).then(|| self.0.take_always(bytes))
    }

    pub(super) fn are_too_many(&self) -> bool {
        self.0.used() >= MAX_UNTAKEN_BYTES
    }

    /// Waits until callers have taken enough.
    pub(super) async fn wait(&self) {
        let deadline = Instant::now() + MAX_WAIT;
        while self.are_too_many() && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
        }
    }
}

#[derive(Debug)]
struct Answer<C, R> {
    result: SubmissionResult<C, R>,
    _counted: Option<Share>,
}

/// Where the outcomes of a submission go: once.
#[derive(Debug)]
pub(super) struct AnswerSender<C, R> {
    sender: Option<oneshot::Sender<Answer<C, R>>>,
    /// The client, and when it submitted.
    pub(super) caller: Option<(Caller, Instant)>,
}

/// Where its caller waits for them.
#[derive(Debug)]
pub(crate) struct AnswerReceiver<C, R>(oneshot::Receiver<Answer<C, R>>);

impl<C, R> AnswerSender<C, R> {
    pub(super) fn new() -> (AnswerSender<C, R>, AnswerReceiver<C, R>) {
        let (sender, receiver) = oneshot::channel();
        (AnswerSender { sender: Some(sender), caller: None }, AnswerReceiver(receiver))
    }

    /// Tells the caller, unless that was done before or it does not wait. Whether the caller was
    /// told.
    pub(super) fn send(&mut self, result: SubmissionResult<C, R>) -> bool {
        self.send_counted(result, None)
    }

    /// The same, with replies that count until the caller has them.
    pub(super) fn send_counted(
        &mut self,
        result: SubmissionResult<C, R>,
        counted: Option<Share>,
    ) -> bool {
        let answer = Answer { result, _counted: counted };
        self.sender.take().is_some_and(|sender| sender.send(answer).is_ok())
    }

    /// Whether the caller was told something.
    pub(super) fn is_sent(&self) -> bool {
        self.sender.is_none()
    }

    /// Whether the client has left, and its write has waited too long to be proposed for it.
    pub(super) fn is_abandoned(&self) -> bool {
        let caller = self.caller.as_ref();
        caller.is_some_and(|(caller, since)| caller.has_left() && since.elapsed() >= Caller::GRACE)
    }
}

impl<C, R> Future for AnswerReceiver<C, R> {
    type Output = Result<SubmissionResult<C, R>, RecvError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(cx).map_ok(|answer| answer.result)
    }
}

#[cfg(test)]
impl<C, R> AnswerReceiver<C, R> {
    pub(super) fn try_recv(
        &mut self,
    ) -> Result<SubmissionResult<C, R>, oneshot::error::TryRecvError> {
        self.0.try_recv().map(|answer| answer.result)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sent(untaken: &UntakenReplies, bytes: usize) -> AnswerReceiver<(), ()> {
        let (mut sender, receiver) = AnswerSender::new();
        let progress = Progress { done: Vec::new(), rest: Vec::new() };
        assert!(sender.send_counted(Ok(progress), untaken.count(bytes)));
        receiver
    }

    #[tokio::test(start_paused = true)]
    async fn replies_hold_entries_back_until_they_are_taken_or_dropped() {
        let untaken = UntakenReplies::default();
        let first = sent(&untaken, MAX_UNTAKEN_BYTES);
        let second = sent(&untaken, MAX_UNTAKEN_BYTES);
        let began = Instant::now();
        untaken.wait().await;
        assert!(began.elapsed() >= MAX_WAIT, "it gives up in the end");
        assert!(first.await.unwrap().is_ok());
        assert!(untaken.are_too_many());
        drop(second);
        assert!(!untaken.are_too_many());
    }
}
