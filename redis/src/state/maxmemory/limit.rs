//! The limit of one namespace, and what it does to writers.
//!
//! | stored bytes | `noeviction`, or nothing left to evict | another policy |
//! | --- | --- | --- |
//! | up to the limit | pass | pass |
//! | up to 5% more | `OOM` | pass, while keys are evicted |
//! | more | `OOM` | add at most half of what is evicted |
//!
//! A writer sees the bytes of this store's replicas, which may lag. So it is refused only after the
//! leaders have confirmed them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use neokv_encoding::eviction::{Order, Policy};
use tokio::sync::{Mutex, Notify};
use tokio::time::{Instant, timeout, timeout_at};

use super::accesses::Accesses;
use super::sweep::Sweep;
use crate::error::CommandError;
use crate::peers::rpc::Round;

/// The reply of Redis, whose words clients look for.
const OOM: &str = "OOM command not allowed when used memory > 'maxmemory'.";

/// The stored bytes may exceed the limit by one part in so many before writers wait.
const HEADROOM_PARTS: u64 = 20;

/// How often a writer that waits looks whether deletes or other stores have made room.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// What an operator has set for a namespace.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Setting {
    /// The most stored bytes; 0 for no limit.
    pub(crate) bytes: u64,
    pub(crate) policy: Policy,
}

/// The error of a write that has waited for eviction in vain.
pub(crate) fn behind() -> CommandError {
    CommandError::custom("BUSY eviction is behind the writes of this namespace; retry later")
}

/// The limit of one namespace. It is replaced when its setting changes.
#[derive(Default)]
pub(crate) struct Limit {
    pub(crate) owner: u32,
    pub(crate) setting: Setting,
    /// Set if its policy asks when or how often keys were used.
    pub(crate) accesses: Option<Arc<Accesses>>,
    /// Held while this store chooses or evicts keys.
    pub(crate) sweep: Arc<Mutex<Sweep>>,
    /// Held while this store coordinates a round of eviction.
    pub(crate) coordinating: Mutex<()>,
    /// The bytes in the replicas here, and what the leaders have last reported beyond those.
    here: Arc<AtomicU64>,
    elsewhere: AtomicU64,
    /// Whether the leaders have reported at all.
    is_measured: AtomicBool,
    /// Whether the last round has found no key that the policy may take.
    is_exhausted: AtomicBool,
    /// Whether writes are refused, by the last confirmation.
    is_full: AtomicBool,
    /// How many confirmations have begun, and the number of the last one that has ended.
    confirmations: AtomicU64,
    confirmed: Mutex<u64>,
    /// Bytes that writers may still add while eviction is behind.
    credit: AtomicI64,
    /// Signals the end of a round of eviction.
    progress: Notify,
    /// Held by the first of the writers that wait.
    turn: Mutex<()>,
}

impl Limit {
    pub(super) fn new(
        owner: u32,
        setting: Setting,
        here: Arc<AtomicU64>,
        accesses: Option<Arc<Accesses>>,
    ) -> Limit {
        Limit { owner, setting, accesses, here, ..Limit::default() }
    }

    /// The bytes of its namespace in the whole cluster, as far as this store has heard.
    pub(crate) fn stored(&self) -> u64 {
        self.here.load(Ordering::Relaxed).saturating_add(self.elsewhere.load(Ordering::Relaxed))
    }

    /// By how much these bytes are over the limit.
    pub(crate) fn excess(&self, stored: u64) -> u64 {
        if self.setting.bytes == 0 { 0 } else { stored.saturating_sub(self.setting.bytes) }
    }

    fn can_evict(&self) -> bool {
        self.setting.policy != Policy::NoEviction && !self.is_exhausted.load(Ordering::Relaxed)
    }

    /// Whether a round of eviction should run now.
    pub(crate) fn needs_eviction(&self) -> bool {
        self.setting.policy != Policy::NoEviction && self.excess(self.stored()) > 0
    }

    /// Whether writers must [`Limit::wait`].
    pub(crate) fn is_behind(&self) -> bool {
        self.excess(self.stored()) > self.setting.bytes / HEADROOM_PARTS && self.can_evict()
    }

    /// Whether writers must [`Limit::confirm`]. If not, no earlier verdict can refuse them.
    pub(crate) fn may_be_full(&self) -> bool {
        // A confirmation in progress may yet say so, for bytes that are gone by now.
        self.confirmed.try_lock().is_err() || self.seems_full()
    }

    fn seems_full(&self) -> bool {
        let is_unknown = self.setting.bytes > 0 && !self.is_measured.load(Ordering::Relaxed);
        !self.can_evict() && (is_unknown || self.excess(self.stored()) > 0)
            || self.is_full.load(Ordering::Relaxed)
    }

    /// Decides anew whether writes are refused. `certain` asks the leaders, unless another writer
    /// has begun to do so after this call, or has found room.
    pub(crate) async fn confirm(&self, certain: impl Future<Output = u64>) {
        let begun_before = self.confirmations.load(Ordering::SeqCst);
        let mut confirmed = self.confirmed.lock().await;
        if *confirmed > begun_before || !self.seems_full() {
            return;
        }
        let number = self.confirmations.fetch_add(1, Ordering::SeqCst) + 1;
        let stored = certain.await;
        self.note_stored(stored);
        self.is_full.store(!self.can_evict() && self.excess(stored) > 0, Ordering::Relaxed);
        *confirmed = number;
    }

    /// Fails if no data may be added.
    pub(crate) fn check(&self) -> Result<(), CommandError> {
        if self.is_full.load(Ordering::Relaxed) { Err(CommandError::custom(OOM)) } else { Ok(()) }
    }

    /// Waits until eviction has made room for a write of this many bytes, or cannot make any.
    ///
    /// # Errors
    /// Eviction goes on, but the write's turn has not come before the deadline.
    pub(crate) async fn wait(&self, bytes: usize, deadline: Instant) -> Result<(), CommandError> {
        let waiting = async {
            let _turn = self.turn.lock().await;
            loop {
                // First, so that no round is missed.
                let progress = self.progress.notified();
                if !self.is_behind() {
                    return;
                }
                if self.credit.load(Ordering::Relaxed) > 0 {
                    self.credit.fetch_sub((bytes as u64).cast_signed(), Ordering::Relaxed);
                    return;
                }
                let _either = timeout(POLL_INTERVAL, progress).await;
            }
        };
        timeout_at(deadline, waiting).await.map_err(|_| behind())
    }

    /// Notes the bytes that the leaders have reported.
    pub(crate) fn note_stored(&self, stored: u64) {
        let elsewhere = stored.saturating_sub(self.here.load(Ordering::Relaxed));
        self.elsewhere.store(elsewhere, Ordering::Relaxed);
        self.is_measured.store(true, Ordering::Relaxed);
    }

    /// Notes how a round of eviction has ended.
    pub(crate) fn note_round(&self, round: Round) {
        let stored = round.stored.saturating_sub(round.freed);
        self.note_stored(stored);
        // A replica that lags may still show what is gone, and must not hold up the writers.
        let room =
            (self.setting.bytes + self.setting.bytes / HEADROOM_PARTS).saturating_sub(stored);
        let earned = room.max(round.freed / 2).cast_signed();
        // Credit that writers have not used is not saved up.
        let renew = |credit: i64| Some(credit.min(0).saturating_add(earned));
        let _always = self.credit.fetch_update(Ordering::Relaxed, Ordering::Relaxed, renew);
        self.is_exhausted.store(round.is_exhausted, Ordering::Relaxed);
        self.progress.notify_waiters();
    }

    /// Notes that its namespace is within the limit.
    pub(crate) fn note_within(&self) {
        self.credit.store(0, Ordering::Relaxed);
        self.is_exhausted.store(false, Ordering::Relaxed);
    }

    /// Its table of accesses, with the order that the table serves.
    pub(super) fn tracking(&self) -> Option<(&Accesses, Order)> {
        self.accesses.as_deref().zip(self.setting.policy.order())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn writers_add_half_of_what_is_evicted_while_eviction_is_behind() {
        let stored = Arc::new(AtomicU64::new(1050));
        let setting = Setting { bytes: 1000, policy: Policy::AllKeys(Order::Lru) };
        let limit = Limit::new(0, setting, stored.clone(), None);
        let write = |bytes| limit.wait(bytes, Instant::now() + Duration::from_secs(1));
        assert!(write(10).await.is_ok(), "5% over the limit");

        stored.store(2000, Ordering::Relaxed);
        let refusal = write(10).await.unwrap_err().to_string();
        assert!(refusal.starts_with("BUSY eviction is behind"), "{refusal}");

        limit.note_round(Round { stored: 2100, freed: 100, is_exhausted: false });
        for _ in 0..5 {
            assert!(write(10).await.is_ok());
        }
        assert!(write(10).await.is_err());
    }

    #[tokio::test]
    async fn writers_behind_a_confirmation_that_finds_room_ask_nobody() {
        let setting = Setting { bytes: 1000, policy: Policy::NoEviction };
        let limit = Limit::new(0, setting, Arc::default(), None);
        let first = limit.confirm(async {
            tokio::task::yield_now().await;
            0
        });
        let second = limit.confirm(async { panic!("the leaders were asked again") });
        tokio::join!(biased; first, second);
        assert!(!limit.may_be_full());
    }

    #[tokio::test]
    async fn only_the_leaders_bytes_refuse_a_write() {
        let setting = Setting { bytes: 1000, policy: Policy::NoEviction };
        let limit = Limit::new(0, setting, Arc::new(AtomicU64::new(5000)), None);
        for (certain, is_refused) in [(1000, false), (1001, true), (900, false)] {
            assert!(limit.may_be_full());
            limit.confirm(async { certain }).await;
            assert_eq!(limit.check().is_err(), is_refused);
        }
    }
}
