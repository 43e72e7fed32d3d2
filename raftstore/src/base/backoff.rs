//! Retries: how long to pause between attempts, and when to give up.
//!
//! Time is tokio's and jitter comes from the caller's generator, so the simulator controls both.

use std::time::Duration;

use tokio::time::Instant;

use crate::base::random::SplitMix64;

/// A schedule of pauses between attempts. As an iterator, it ends at its timeout.
#[derive(Clone, Debug)]
pub struct Backoff {
    /// The next pause, before jitter.
    next: Duration,
    max: Duration,
    jitter: Option<SplitMix64>,
    timeout: Option<(Instant, Duration)>,
}

impl Backoff {
    /// The same pause every time.
    pub fn constant(pause: Duration) -> Backoff {
        Backoff::exponential(pause, pause)
    }

    /// Pauses that double from `min` up to `max`.
    pub fn exponential(min: Duration, max: Duration) -> Backoff {
        Backoff { next: min.min(max), max, jitter: None, timeout: None }
    }

    /// Shortens each pause by up to 50%, so that stores that lost a peer do not return together.
    pub(crate) fn with_jitter(self, random: SplitMix64) -> Backoff {
        Backoff { jitter: Some(random), ..self }
    }

    /// Gives up `timeout` from now. The time that attempts take counts, but none is interrupted.
    pub fn within(self, timeout: Duration) -> Backoff {
        Backoff { timeout: Some((Instant::now(), timeout)), ..self }
    }

    /// Repeats `attempt` while its error is transient and time is left. Returns the last result.
    pub async fn retry<T, E, F: Future<Output = Result<T, E>>>(
        mut self,
        mut attempt: impl FnMut() -> F,
        mut is_transient: impl FnMut(&E) -> bool,
    ) -> Result<T, E> {
        loop {
            let result = attempt().await;
            let Some(pause) = self.after(&result, &mut is_transient) else { return result };
            tokio::time::sleep(pause).await;
        }
    }

    /// As [`retry`](Self::retry), but blocks the thread.
    pub fn retry_blocking<T, E>(
        mut self,
        mut attempt: impl FnMut() -> Result<T, E>,
        mut is_transient: impl FnMut(&E) -> bool,
    ) -> Result<T, E> {
        loop {
            let result = attempt();
            let Some(pause) = self.after(&result, &mut is_transient) else { return result };
            std::thread::sleep(pause);
        }
    }

    /// The pause after an attempt, or `None` if its result is final.
    fn after<T, E>(
        &mut self,
        result: &Result<T, E>,
        is_transient: impl FnOnce(&E) -> bool,
    ) -> Option<Duration> {
        result.as_ref().is_err_and(is_transient).then(|| self.next())?
    }
}

impl Iterator for Backoff {
    type Item = Duration;

    fn next(&mut self) -> Option<Duration> {
        if self.timeout.is_some_and(|(began, timeout)| began.elapsed() >= timeout) {
            return None;
        }
        let pause = self.next;
        self.next = pause.saturating_mul(2).min(self.max);
        let Some(random) = &mut self.jitter else { return Some(pause) };
        let micros = u64::try_from((pause / 2).as_micros()).unwrap_or(u64::MAX);
        Some(pause / 2 + Duration::from_micros(random.below(micros.saturating_add(1))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn pauses_double_up_to_the_bound_and_jitter_takes_at_most_half() {
        let plain = Backoff::exponential(50 * MS, 2000 * MS);
        let longest = [50, 100, 200, 400, 800, 1600, 2000, 2000].map(|ms| ms * MS);
        assert!(plain.clone().take(8).eq(longest));
        let pauses = |seed| plain.clone().with_jitter(SplitMix64::new(seed)).take(8);
        for (pause, longest) in (0..50).flat_map(|seed| pauses(seed).zip(longest)) {
            assert!(longest / 2 <= pause && pause <= longest, "{pause:?}");
        }
        assert!(pauses(1).eq(pauses(1)) && pauses(1).ne(pauses(2)));
        assert_eq!(Backoff::exponential(5 * MS, MS).next(), Some(MS), "the bound wins");
    }

    #[tokio::test(start_paused = true)]
    async fn retries_end_with_success_a_permanent_error_or_the_timeout() {
        // Attempts are numbered from 0, and each takes 10 ms, as does each pause.
        for (succeeds, permanent, last) in [(2, 9, Ok(2)), (9, 1, Err(1)), (9, 9, Err(4))] {
            let mut results = (0..).map(|n| if n == succeeds { Ok(n) } else { Err(n) });
            let attempt = || {
                let result = results.next().unwrap();
                futures_util::FutureExt::map(tokio::time::sleep(10 * MS), move |()| result)
            };
            let backoff = Backoff::constant(10 * MS).within(85 * MS);
            assert_eq!(backoff.retry(attempt, |n| *n != permanent).await, last);
        }
        let mut results = [Err(0), Err(1), Ok(())].into_iter();
        let last = Backoff::constant(MS).retry_blocking(|| results.next().unwrap(), |n| *n == 0);
        assert_eq!(last, Err(1));
    }
}
