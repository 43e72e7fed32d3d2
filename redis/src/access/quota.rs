//! How much a namespace may ask of a node per second: commands, bytes and run time.
//!
//! Each of them is a **token bucket**. It fills at the rate of the quota until it holds what one
//! second brings, and each command takes out what it costs.
//!
//! A command may begin while anything is left. What it takes beyond that, such as a reply larger
//! than was left, is a debt that later commands wait for. So the rate holds in the long run without
//! knowing the size of a reply or the run time beforehand.
//!
//! Some work cannot be refused: the refusals themselves, and commands such as PING. Beyond the
//! quota it is taken out of a fourth bucket, and while that is empty the namespace's connections
//! pause after each command.
//!
//! A node counts for itself: in a cluster, a client gets the quota from each node that it asks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;

/// How long one script or transaction of a namespace with a quota may run. It holds up the writes
/// of its Region meanwhile, so this is far below their timeout.
pub(crate) const LONGEST_RUN: Duration = Duration::from_millis(250);

/// Microseconds of run time per second that the smallest quota has.
const LEAST_RUN_TIME: u64 = 100_000;

/// Microseconds that an ordinary command takes. The limit on commands covers them.
const ORDINARY: u64 = 20;

/// Microseconds per second for work beyond the quota: 1,000 ordinary commands.
const OVERHEAD_TIME: u64 = 1000 * ORDINARY;

/// Bytes of a request that take a microsecond to receive.
const BYTES_PER_MICROSECOND: u64 = 1 << 10;

/// What a bucket holds, in nanoseconds of its rate.
const FULL: u64 = 1_000_000_000;

/// What one second brings; 0 is no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    /// Commands per second.
    pub commands: u64,
    /// Bytes per second, requests and replies together.
    pub bytes: u64,
}

impl Limits {
    /// Whether there is no limit at all.
    #[must_use]
    pub fn is_none(&self) -> bool {
        *self == Limits::default()
    }

    /// Microseconds of run time per second. They grow with the limits, so that a generous quota
    /// does not throttle ordinary work.
    fn run_time(&self) -> u64 {
        LEAST_RUN_TIME.max(self.commands.saturating_mul(100)).max(self.bytes / 10)
    }
}

/// The quota of a namespace on this node, and what is left of it.
#[derive(Debug)]
pub struct Quota {
    name: String,
    limits: Limits,
    began: Instant,
    commands: Bucket,
    bytes: Bucket,
    /// In microseconds, as is `overhead`.
    time: Bucket,
    overhead: Bucket,
}

/// Takes the time until it is dropped out of a quota.
pub(crate) struct Meter {
    quota: Arc<Quota>,
    began: Instant,
}

/// The quotas of all namespaces that have one.
#[derive(Default)]
pub(crate) struct Quotas {
    has_any: AtomicBool,
    by_namespace: ArcSwap<BTreeMap<u32, Arc<Quota>>>,
}

/// A namespace has used up its quota. Nothing happened.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "THROTTLED namespace {namespace:?} exceeded its limit of {limit} {unit} per second; retry in \
     {} ms",
    .wait.as_nanos().div_ceil(1_000_000)
)]
pub struct OverQuota {
    /// What operators call the namespace.
    pub namespace: String,
    /// The limit that it has reached.
    pub limit: u64,
    /// What is limited.
    pub unit: &'static str,
    /// When a command may begin again.
    pub wait: Duration,
}

impl Quota {
    /// A quota of which nothing is used. `name` is that of the namespace.
    #[must_use]
    pub fn new(name: &str, limits: Limits) -> Quota {
        let (name, (commands, bytes, time, overhead)) = (name.to_owned(), Default::default());
        Quota { name, limits, began: Instant::now(), commands, bytes, time, overhead }
    }

    /// Its limits.
    #[must_use]
    pub fn limits(&self) -> Limits {
        self.limits
    }

    /// Whose quota it is.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Takes a command of so many bytes out of the quota.
    ///
    /// # Errors
    /// [`OverQuota`]: the command must not run, and nothing is taken.
    pub fn begin(&self, now: Instant, bytes: u64) -> Result<(), OverQuota> {
        let now = self.since_began(now);
        let Limits { commands, bytes: byte_limit } = self.limits;
        let buckets =
            [(&self.commands, commands, "commands", 1), (&self.bytes, byte_limit, "bytes", bytes)];
        for (bucket, limit, unit, _) in buckets {
            self.check(bucket.wait(now), limit, unit)?;
        }
        self.check_time_at(now)?;
        for (bucket, limit, _, amount) in buckets {
            bucket.take(now, limit, amount);
        }
        Ok(())
    }

    /// Takes a reply of so many bytes out of the quota.
    pub fn answered(&self, now: Instant, bytes: u64) {
        self.bytes.take(self.since_began(now), self.limits.bytes, bytes);
    }

    /// Checks that bytes are left.
    pub(crate) fn check_bytes(&self, now: Instant) -> Result<(), OverQuota> {
        self.check(self.bytes.wait(self.since_began(now)), self.limits.bytes, "bytes")
    }

    /// Checks that run time is left.
    pub(crate) fn check_time(&self) -> Result<(), OverQuota> {
        self.check_time_at(self.since_began(Instant::now()))
    }

    /// Whether half of a second's run time is left. Work in the background waits for that, or it
    /// would leave none for commands.
    pub(crate) fn has_spare_time(&self) -> bool {
        let now = self.since_began(Instant::now());
        self.time.wait(now - FULL / 2).is_zero()
    }

    /// Takes the run time of a command out of the quota.
    pub(crate) fn ran(&self, now: Instant, time: Duration) {
        let micros = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        let rate = self.limits.run_time();
        self.time.take(self.since_began(now), rate, micros.saturating_sub(ORDINARY));
    }

    /// Counts a request of this many bytes that [`Quota::begin`] has not taken out.
    pub(crate) fn overstepped(&self, now: Instant, bytes: u64) {
        let micros = ORDINARY + bytes / BYTES_PER_MICROSECOND;
        self.overhead.take(self.since_began(now), OVERHEAD_TIME, micros);
    }

    /// How long a connection must pause before its next command, if at all.
    pub(crate) fn pause(&self, now: Instant) -> Option<Duration> {
        Some(self.overhead.wait(self.since_began(now))).filter(|wait| !wait.is_zero())
    }

    fn check_time_at(&self, now: u64) -> Result<(), OverQuota> {
        self.check(self.time.wait(now), self.limits.run_time() / 1000, "ms of run time")
    }

    fn check(&self, wait: Duration, limit: u64, unit: &'static str) -> Result<(), OverQuota> {
        if wait.is_zero() {
            return Ok(());
        }
        Err(OverQuota { namespace: self.name.clone(), limit, unit, wait })
    }

    fn since_began(&self, now: Instant) -> u64 {
        let elapsed = now.saturating_duration_since(self.began).as_nanos();
        // A bucket is full at first, so that it may lie a second back.
        u64::try_from(elapsed).unwrap_or(u64::MAX).saturating_add(FULL)
    }
}

impl Meter {
    pub(crate) fn new(quota: Arc<Quota>) -> Meter {
        Meter { quota, began: Instant::now() }
    }

    /// Leaves out a time that the work has spent waiting for others.
    pub(crate) fn exclude(&mut self, waited: Duration) {
        self.began += waited;
    }
}

impl Drop for Meter {
    fn drop(&mut self) {
        let now = Instant::now();
        self.quota.ran(now, now.saturating_duration_since(self.began));
    }
}

impl Quotas {
    #[inline]
    pub(crate) fn has_any(&self) -> bool {
        self.has_any.load(Ordering::Relaxed)
    }

    pub(crate) fn get(&self, namespace: u32) -> Option<Arc<Quota>> {
        self.by_namespace.load().get(&namespace).cloned()
    }

    /// Replaces all quotas.
    pub(crate) fn set(&self, by_namespace: BTreeMap<u32, Arc<Quota>>) {
        self.has_any.store(!by_namespace.is_empty(), Ordering::Relaxed);
        self.by_namespace.store(Arc::new(by_namespace));
    }
}

/// A token bucket that holds what its rate gives in a second.
type Bucket = neokv_engine::TokenBucket<FULL>;

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    /// Each row: the instant in milliseconds, what is taken, and how long the next one then waits,
    /// in microseconds.
    fn check(per_second: u64, rows: &[(u64, u64, u64)]) {
        let bucket = Bucket::default();
        for (ms, amount, wait_us) in rows {
            let now = FULL + ms * MS;
            bucket.take(now, per_second, *amount);
            let wait = u64::try_from(bucket.wait(now).as_nanos()).unwrap();
            assert_eq!(wait.div_ceil(1000), *wait_us, "{per_second}/s at {ms} ms: {amount}");
        }
    }

    #[test]
    fn a_bucket_holds_a_second_and_fills_at_its_rate() {
        check(1000, &[(0, 999, 0), (0, 1, 1), (1, 0, 0), (1, 1, 1), (3, 1, 0), (3, 1, 1)]);
        // What was not used for long is not saved.
        check(1000, &[(0, 1000, 1), (60_000, 999, 0), (60_000, 1, 1)]);
        // One per second.
        check(1, &[(0, 1, 1), (500, 0, 0), (500, 1, 500_001), (1000, 0, 1)]);
    }

    #[test]
    fn more_than_was_left_is_a_debt() {
        check(1000, &[(0, 3000, 2_000_001), (1000, 0, 1_000_001), (2001, 0, 0)]);
        check(1 << 30, &[(0, 1 << 32, 3_000_001), (3001, 0, 0)]);
        let hostile = Bucket::default();
        hostile.take(u64::MAX, 1, u64::MAX);
        hostile.take(u64::MAX, 1, u64::MAX);
        assert!(!hostile.wait(FULL).is_zero());
    }

    #[test]
    fn a_namespace_over_its_quota_hears_when_to_retry() {
        let quota = Quota::new("shop", Limits { commands: 100, bytes: 0 });
        let at = |ms| quota.began + Duration::from_millis(ms);
        for _ in 0..100 {
            quota.begin(at(0), 1 << 40).unwrap();
        }
        quota.answered(at(0), 1 << 40);
        let error = quota.begin(at(0), 1).unwrap_err();
        assert_eq!(
            error.to_string(),
            "THROTTLED namespace \"shop\" exceeded its limit of 100 commands per second; retry \
             in 1 ms"
        );
        quota.begin(at(1), 1).unwrap();
        let error = quota.begin(at(1), 1).unwrap_err().to_string();
        assert!(error.ends_with("retry in 10 ms"), "{error}");
    }

    #[test]
    fn a_long_run_is_a_debt_and_ordinary_ones_are_free() {
        let quota = Quota::new("shop", Limits { commands: 1000, bytes: 0 });
        let at = |ms| quota.began + Duration::from_millis(ms);
        (0..100_000).for_each(|_| quota.ran(at(0), Duration::from_micros(ORDINARY)));
        quota.begin(at(0), 1).unwrap();
        quota.ran(at(0), LONGEST_RUN);
        assert_eq!(
            quota.begin(at(0), 1).unwrap_err().to_string(),
            "THROTTLED namespace \"shop\" exceeded its limit of 100 ms of run time per second; \
             retry in 1500 ms"
        );
        quota.begin(at(1500), 1).unwrap();
    }

    #[test]
    fn run_time_grows_with_either_limit() {
        let ms = |commands, bytes| Limits { commands, bytes }.run_time() / 1000;
        assert_eq!([ms(1, 0), ms(0, 1), ms(1000, 1_000_000)], [100; 3]);
        assert_eq!([ms(5000, 1000), ms(1, 5_000_000)], [500; 2]);
    }

    #[test]
    fn connections_pause_after_a_thousand_requests_beyond_the_quota() {
        let quota = Quota::new("shop", Limits { commands: 1, bytes: 0 });
        (0..999).for_each(|_| quota.overstepped(quota.began, 100));
        assert_eq!(quota.pause(quota.began), None);
        (0..11).for_each(|_| quota.overstepped(quota.began, 100));
        assert_eq!(quota.pause(quota.began).map(|it| it.as_millis()), Some(10));
        quota.begin(quota.began, 1).unwrap();
    }

    #[test]
    fn requests_and_replies_share_the_bytes() {
        let quota = Quota::new("shop", Limits { commands: 0, bytes: 1000 });
        let at = |ms| quota.began + Duration::from_millis(ms);
        quota.begin(at(0), 400).unwrap();
        quota.answered(at(0), 1600);
        let error = quota.begin(at(0), 1).unwrap_err();
        assert_eq!((error.limit, error.unit), (1000, "bytes"));
        assert!(quota.begin(at(1000), 1).is_err());
        quota.begin(at(1001), 1).unwrap();
    }
}
