//! The tasks, timers and channels that openraft runs on: tokio's, except for the watch channel.
//!
//! With tokio's channel, the row `entry` of `make bench-cost` takes 8% more instructions.

mod watch;

use std::time::Duration;

use openraft::TokioRuntime;
use openraft_rt::AsyncRuntime;
use tokio::runtime::Builder;

/// Tokio with a lighter [`watch`] channel.
#[derive(Debug)]
pub(crate) struct Runtime(tokio::runtime::Runtime);

impl AsyncRuntime for Runtime {
    type JoinError = tokio::task::JoinError;
    type JoinHandle<T: Send + 'static> = tokio::task::JoinHandle<T>;
    type Sleep = tokio::time::Sleep;
    type Instant = <TokioRuntime as AsyncRuntime>::Instant;
    type TimeoutError = tokio::time::error::Elapsed;
    type Timeout<R, T: Future<Output = R> + Send> = tokio::time::Timeout<T>;
    type ThreadLocalRng = <TokioRuntime as AsyncRuntime>::ThreadLocalRng;
    type Mpsc = <TokioRuntime as AsyncRuntime>::Mpsc;
    type Watch = watch::Watch;
    type Oneshot = <TokioRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: Send + 'static> = <TokioRuntime as AsyncRuntime>::Mutex<T>;

    fn spawn<T: Future<Output: Send + 'static> + Send + 'static>(
        future: T,
    ) -> Self::JoinHandle<T::Output> {
        TokioRuntime::spawn(future)
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        TokioRuntime::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        TokioRuntime::sleep_until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + Send>(limit: Duration, future: F) -> Self::Timeout<R, F> {
        TokioRuntime::timeout(limit, future)
    }

    fn timeout_at<R, F: Future<Output = R> + Send>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout_at(deadline, future)
    }

    fn is_panic(error: &Self::JoinError) -> bool {
        TokioRuntime::is_panic(error)
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        TokioRuntime::thread_rng()
    }

    /// Only tests call it, and the trait has no error.
    fn new(threads: usize) -> Runtime {
        let built = Builder::new_multi_thread().worker_threads(threads).enable_all().build();
        Runtime(built.expect("failed to start a runtime"))
    }

    fn block_on<F: Future<Output = T>, T>(&mut self, future: F) -> T {
        self.0.block_on(future)
    }
}

#[cfg(test)]
mod tests {
    use openraft_rt::testing::{DetsimSuite, Suite};

    use super::*;

    /// On a paused clock, because the suite allows a thread to be only 10 ms late.
    #[test]
    fn openraft_suite_passes() {
        let paused = Builder::new_current_thread().enable_time().start_paused(true).build();
        Suite::test_all_on(&mut Runtime(paused.unwrap()));
        DetsimSuite::<Runtime>::test_all();
    }
}
