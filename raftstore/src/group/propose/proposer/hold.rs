//! Writes wait while the Region hands its leadership over: none is in the log then whose outcome
//! would be lost with the leadership. They also wait while a backup takes its cut.

use super::Proposer;
use crate::machine::StateMachine;

/// Submissions wait in the queue until this is dropped.
pub(crate) struct Held<'a, M: StateMachine>(&'a Proposer<M>);

impl<M: StateMachine> Proposer<M> {
    /// Lets no further entry leave. `None` if that is so already.
    pub(crate) fn hold(&self) -> Option<Held<'_, M>> {
        // Under the lock under which entries are cut: one that was cut before counts as in flight.
        let _queue = self.queue.lock();
        // Made only then: one that is dropped would end the other's hold.
        self.window.hold().then(|| Held(self))
    }
}

impl<M: StateMachine> Held<'_, M> {
    /// Returns when no entry is in flight. While the disk is full, that is at once: whoever waited
    /// for one was told that its outcome is unknown.
    pub(crate) async fn drained(&self) {
        let Proposer { queue, window, .. } = self.0;
        window.until(|in_flight| in_flight == 0 || queue.lock().is_stalled()).await;
    }
}

impl<M: StateMachine> Drop for Held<'_, M> {
    fn drop(&mut self) {
        self.0.window.release();
        self.0.wake.notify_one();
    }
}
