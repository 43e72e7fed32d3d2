//! Calls to all stores at once, of which a live view does not wait for the late ones.
//!
//! A store that hangs takes the whole timeout. A view that waited for it would go on showing the
//! state before the failure, and then the answers of the others when they are seconds old.

use std::collections::BTreeMap;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, TryRecvError};
use std::time::{Duration, Instant};

/// A call is late after this long, or after `SLOWDOWN` times the duration of the store's last one.
const LATE: Duration = Duration::from_millis(500);
const SLOWDOWN: u32 = 4;

/// What a call has returned if it has succeeded, and how long that took.
type Outcome<T> = Option<(T, Duration)>;

/// The calls in progress, at most one for each store.
pub struct Calls<T> {
    /// Whether [`Calls::wait`] leaves late calls running.
    pub is_live: bool,
    started: BTreeMap<u64, Receiver<Outcome<T>>>,
    late: BTreeMap<u64, Receiver<Outcome<T>>>,
    /// How long the last call to each store took; zero if it has failed.
    durations: BTreeMap<u64, Duration>,
}

impl<T> Default for Calls<T> {
    fn default() -> Calls<T> {
        Calls {
            is_live: false,
            started: BTreeMap::new(),
            late: BTreeMap::new(),
            durations: BTreeMap::new(),
        }
    }
}

impl<T: Send + 'static> Calls<T> {
    /// Starts a call on a thread of its own, unless the store's last one is still running.
    pub fn start(&mut self, store: u64, call: impl FnOnce() -> Option<T> + Send + 'static) {
        if self.late.contains_key(&store) {
            return;
        }
        let (done, outcome) = mpsc::channel();
        let began = Instant::now();
        std::thread::spawn(move || done.send(call().map(|it| (it, began.elapsed()))).is_ok());
        self.started.insert(store, outcome);
    }

    /// Waits for the calls that were just started, and returns the answers by store.
    pub fn wait(&mut self) -> Vec<(u64, T)> {
        let began = Instant::now();
        let mut answers = Vec::new();
        for (store, call) in std::mem::take(&mut self.started) {
            let outcome = match self.durations.get(&store).filter(|_| self.is_live) {
                Some(last) => {
                    let patience = last.saturating_mul(SLOWDOWN).max(LATE);
                    call.recv_timeout(patience.saturating_sub(began.elapsed()))
                }
                // Nothing tells yet how far away the store is.
                None => call.recv().map_err(RecvTimeoutError::from),
            };
            match outcome {
                Err(RecvTimeoutError::Timeout) => drop(self.late.insert(store, call)),
                ended => answers.extend(self.note(store, ended.ok().flatten())),
            }
        }
        answers
    }

    /// The answers of the late calls that have ended by now.
    pub fn take_late(&mut self) -> Vec<(u64, T)> {
        let mut answers = Vec::new();
        for (store, call) in std::mem::take(&mut self.late) {
            match call.try_recv() {
                Err(TryRecvError::Empty) => drop(self.late.insert(store, call)),
                ended => answers.extend(self.note(store, ended.ok().flatten())),
            }
        }
        answers
    }

    fn note(&mut self, store: u64, outcome: Outcome<T>) -> Option<(u64, T)> {
        self.durations.insert(store, outcome.as_ref().map_or(Duration::ZERO, |(_, took)| *took));
        outcome.map(|(answer, _)| (store, answer))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_that_hangs_is_left_running_and_not_repeated() {
        let mut calls = Calls { is_live: true, ..Calls::default() };
        calls.start(1, || Some("first"));
        assert_eq!(calls.wait(), [(1, "first")]);

        let (release, released) = mpsc::channel();
        calls.start(1, move || released.recv().ok());
        assert_eq!(calls.wait(), []);
        calls.start(1, || Some("repeated"));
        assert_eq!(calls.wait(), []);

        release.send("late").unwrap();
        let answer = std::iter::repeat_with(|| calls.take_late()).flatten().next();
        assert_eq!(answer, Some((1, "late")));
    }
}
