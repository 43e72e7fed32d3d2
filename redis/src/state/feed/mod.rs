//! What the readers of the change journal share on one store.
//!
//! While any reader holds a [`Subscription`], one task (`server::feed::poller`) follows the heads
//! of all Regions and publishes their [`Status`]. Readers wait for that, and never for a Region.
//! Recent pages are cached, so that readers at the same place share them.

mod cache;
mod status;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use neokv_commands::command::declare::CommandGroup;
use neokv_commands::command::declare::keys::keys;
use neokv_commands::command::{Args, Command};
use neokv_encoding::journal::feed::{Report, STREAM};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

pub(crate) use self::cache::{Fetch, PageCache};
pub(crate) use self::status::{Frontier, Part, Status};
use crate::config::{Config, OptionValue};

/// The options that CONFIG SET can change.
pub(crate) const RETENTION: &str = "journal-retention";
pub(crate) const SIZE: &str = "journal-size";

/// The reply to any other use of the feed's name.
pub(crate) const ONLY_XREAD: &str = "ERR __changes__ is the change feed: read it with an XREAD of \
                                     its own, outside transactions and scripts";

/// How long a reader's lag is reported.
const LAG_WINDOW: Duration = Duration::from_secs(30);

/// Failures within this time of each other are one stall.
const FAILURE_WINDOW: Duration = Duration::from_secs(3);

/// A reader's view of the [`Status`].
pub(crate) type Subscription = watch::Receiver<Arc<Status>>;

/// The settings, the readers and the statistics of the change feed.
#[derive(Default)]
pub(crate) struct Feed {
    retention_ms: AtomicU64,
    max_bytes: AtomicU64,
    /// Whether the journal has ever been enabled. Until then its name is an ordinary key.
    pub(crate) is_reserved: AtomicBool,
    /// Notified when a setting changes.
    pub(crate) configured: Notify,
    pub(crate) status: watch::Sender<Arc<Status>>,
    /// Notified when a reader arrives, or raises `awaited`.
    pub(crate) demand: Notify,
    /// A generation, and the timestamp that a reader needs all its clocks to reach.
    pub(crate) awaited: Mutex<(u8, u64)>,
    pub(crate) pages: PageCache,
    /// For each Region that is led here, when it takes its next tick.
    pub(crate) next_ticks: Mutex<BTreeMap<u64, Instant>>,
    /// The digest of their heads at the last sync for readers, and when that began.
    pub(crate) last_sync: tokio::sync::Mutex<Option<(u64, Instant)>>,
    /// Bytes in the lanes of those Regions.
    pub(crate) bytes: AtomicU64,
    /// Since when the resolved timestamp should have moved.
    pub(crate) waiting_since: Mutex<Option<Instant>>,
    /// When reads began to fail although the heads move, when one did last, and why.
    failing: Mutex<Option<(Instant, Instant, String)>>,
    pub(crate) lost_reads: AtomicU64,
    /// The greatest recent lag of a reader, and when it was seen.
    lag: Mutex<Option<(u64, Instant)>>,
}

impl Feed {
    /// A feed that caches this many bytes.
    pub(crate) fn new(cache_bytes: usize) -> Feed {
        Feed { pages: PageCache::new(cache_bytes), ..Feed::default() }
    }

    /// Takes the options that the process was started with.
    pub(crate) fn configure_from(&self, config: &Config) {
        self.configure(RETENTION, &OptionValue::Time(config.journal_retention));
        self.configure(SIZE, &OptionValue::Number(config.journal_size));
    }

    /// Takes the value of an option, if it is one of the journal.
    pub(crate) fn configure(&self, name: &str, value: &OptionValue) {
        let (setting, number) = match (name, value) {
            (RETENTION, OptionValue::Time(time)) => (&self.retention_ms, millis(*time)),
            (SIZE, OptionValue::Number(bytes)) => (&self.max_bytes, *bytes),
            _ => return,
        };
        if setting.swap(number, Ordering::Relaxed) != number {
            self.is_reserved.fetch_or(self.is_enabled(), Ordering::Relaxed);
            self.configured.notify_one();
        }
    }

    pub(crate) fn retention_ms(&self) -> u64 {
        self.retention_ms.load(Ordering::Relaxed)
    }

    pub(crate) fn max_bytes(&self) -> u64 {
        self.max_bytes.load(Ordering::Relaxed)
    }

    /// Whether this store's settings ask for a journal.
    pub(crate) fn is_enabled(&self) -> bool {
        self.retention_ms() != 0
    }

    /// Whether a call is a stream command that names the feed.
    #[inline]
    pub(crate) fn is_named(&self, command: &Command, args: &Args) -> bool {
        command.group == CommandGroup::Stream
            && self.is_reserved.load(Ordering::Relaxed)
            && keys(command.keys, args).any(|key| key == STREAM)
    }

    /// Keeps the status current, until the result is dropped.
    pub(crate) fn subscribe(&self) -> Subscription {
        let subscription = self.status.subscribe();
        self.demand.notify_one();
        subscription
    }

    /// Waits until the Regions obey the setting, or for five seconds.
    pub(crate) async fn settle(&self) {
        let mut subscription = self.subscribe();
        let is_settled = |status: &Arc<Status>| match self.is_enabled() {
            true => status.frontier.is_some_and(|it| it.resolved >= it.horizon.timestamp),
            false => status.is_off(),
        };
        let settling = subscription.wait_for(is_settled);
        let _keeper_goes_on = tokio::time::timeout(Duration::from_secs(5), settling).await.is_err();
    }

    /// Notes how far a reader is behind.
    pub(crate) fn note_lag(&self, lag_ms: u64) {
        let mut lag = self.lag.lock();
        if lag.is_none_or(|(known, at)| lag_ms >= known || at.elapsed() >= LAG_WINDOW) {
            *lag = Some((lag_ms, Instant::now()));
        }
    }

    /// Notes that a Region has failed a reader, which will ask again.
    pub(crate) fn note_failure(&self, why: &str) {
        let mut failing = self.failing.lock();
        let earlier = failing.take().filter(|(_, last, _)| last.elapsed() < FAILURE_WINDOW);
        let now = Instant::now();
        *failing = Some((earlier.map_or(now, |(since, ..)| since), now, why.into()));
    }

    /// For how long the resolved timestamp should have moved. Waiting for a tick is no stall.
    pub(crate) fn stalled(&self) -> Duration {
        let waited = self.waiting_since.lock().map(|since| since.elapsed()).unwrap_or_default();
        waited.saturating_sub(2 * self.status.borrow().tick_interval())
    }

    /// What metrics and tools show.
    pub(crate) fn report(&self) -> Report {
        let failing = self.failing.lock().clone().filter(|it| it.1.elapsed() < FAILURE_WINDOW);
        let failing = failing.map(|(since, last, why)| (millis(last - since), why));
        let waiting = (millis(self.stalled()), self.status.borrow().obstacle());
        let (stalled_ms, stall) = waiting.max(failing.unwrap_or_default());
        let lag = self.lag.lock().filter(|(_, at)| at.elapsed() < LAG_WINDOW);
        Report {
            retention_ms: self.retention_ms(),
            max_bytes: self.max_bytes(),
            bytes: self.bytes.load(Ordering::Relaxed),
            reader_lag_ms: lag.map_or(0, |(lag_ms, _)| lag_ms),
            stalled_ms,
            stall: if stalled_ms == 0 { String::new() } else { stall },
            lost_reads: self.lost_reads.load(Ordering::Relaxed),
        }
    }
}

fn millis(time: Duration) -> u64 {
    time.as_millis().try_into().unwrap_or(u64::MAX)
}
