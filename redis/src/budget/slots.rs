//! A fair semaphore for threads that may block.

use std::collections::VecDeque;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::Duration;

use parking_lot::Mutex;

/// Limits how many threads do something at once. They get their turns in order of arrival.
pub(crate) struct Slots(Mutex<State>);

struct State {
    free: usize,
    waiting: VecDeque<SyncSender<()>>,
    /// Whether a thread has waited in vain since a slot was last returned.
    is_stalled: bool,
}

/// A turn, until it is dropped.
pub(crate) struct Slot<'s>(&'s Slots);

impl Slots {
    pub(crate) fn new(count: usize) -> Slots {
        Slots(Mutex::new(State { free: count, waiting: VecDeque::new(), is_stalled: false }))
    }

    /// Takes a slot. `None` if none has become free in time. After that, nobody waits until one is
    /// returned: the timeouts of a Region's scripts would add up, and delay its other writes.
    pub(crate) fn take(&self, timeout: Duration) -> Option<Slot<'_>> {
        let mut state = self.0.lock();
        if state.free > 0 {
            state.free -= 1;
            return Some(Slot(self));
        }
        if state.is_stalled {
            return None;
        }
        let (sender, receiver) = sync_channel(1);
        state.waiting.push_back(sender);
        drop(state);
        if receiver.recv_timeout(timeout).is_ok() {
            return Some(Slot(self));
        }
        // Under the lock, so that no slot is sent between the last look and the receiver's end.
        let mut state = self.0.lock();
        let is_granted = receiver.try_recv().is_ok();
        drop(receiver);
        state.is_stalled |= !is_granted && state.free == 0;
        is_granted.then(|| Slot(self))
    }
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        let mut state = self.0.0.lock();
        state.is_stalled = false;
        while let Some(next) = state.waiting.pop_front() {
            if next.try_send(()).is_ok() {
                return;
            }
        }
        state.free += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slot_passes_over_a_thread_that_has_given_up() {
        let slots = Slots::new(1);
        let first = slots.take(Duration::ZERO).unwrap();
        slots.0.lock().waiting.push_back(sync_channel(1).0);
        std::thread::scope(|scope| {
            let next = scope.spawn(|| slots.take(Duration::MAX).is_some());
            while slots.0.lock().waiting.len() < 2 {
                std::thread::yield_now();
            }
            drop(first);
            assert!(next.join().unwrap());
        });
        assert_eq!(slots.0.lock().free, 1);
    }

    #[test]
    fn after_a_timeout_nobody_waits_until_a_slot_is_returned() {
        let slots = Slots::new(1);
        let first = slots.take(Duration::ZERO).unwrap();
        assert!(slots.take(Duration::ZERO).is_none());
        assert!(slots.take(Duration::from_secs(1)).is_none());
        assert_eq!(slots.0.lock().waiting.len(), 1);
        drop(first);
        assert!(!slots.0.lock().is_stalled && slots.take(Duration::ZERO).is_some());
    }
}
