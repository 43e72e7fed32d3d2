//! The limit of one namespace, and what it does to writers.
//!
//! | stored bytes | `noeviction`, or nothing left to evict | another policy |
//! | --- | --- | --- |
//! | up to the limit | pass | pass |
//! | up to 5% more | `OOM` | pass, while keys are evicted |
//! | more | `OOM` | add at most half of what is evicted |

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use neokv_encoding::eviction::{Order, Policy};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout, timeout_at};

use super::accesses::Accesses;
use crate::error::CommandError;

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

/// See the module. It is replaced when its setting changes.
pub(crate) struct Limit {
    pub(crate) setting: Setting,
    /// Set if its policy asks when or how often keys were used.
    pub(crate) accesses: Option<Arc<Accesses>>,
    /// The census's counter.
    stored: Arc<AtomicU64>,
    /// Bytes that writers may still add while eviction is behind.
    credit: AtomicI64,
    /// Whether this store has found nothing to evict.
    is_exhausted: AtomicBool,
    /// Whether no other store evicts either, so that writes are refused.
    is_stuck: AtomicBool,
    /// Signals the end of a round of eviction.
    progress: Notify,
    /// Held by the first of the writers that wait.
    turn: tokio::sync::Mutex<()>,
}

impl Limit {
    pub(super) fn new(
        setting: Setting,
        stored: Arc<AtomicU64>,
        accesses: Option<Arc<Accesses>>,
    ) -> Limit {
        Limit {
            setting,
            accesses,
            stored,
            credit: AtomicI64::new(0),
            is_exhausted: AtomicBool::new(false),
            is_stuck: AtomicBool::new(false),
            progress: Notify::new(),
            turn: tokio::sync::Mutex::new(()),
        }
    }

    /// The measured bytes of its namespace in the whole cluster.
    pub(crate) fn stored(&self) -> u64 {
        self.stored.load(Ordering::Relaxed)
    }

    /// By how many bytes its namespace is over the limit.
    pub(crate) fn excess(&self) -> u64 {
        if self.setting.bytes == 0 { 0 } else { self.stored().saturating_sub(self.setting.bytes) }
    }

    /// Whether keys should be evicted now.
    pub(crate) fn needs_eviction(&self) -> bool {
        self.setting.policy != Policy::NoEviction && self.excess() > 0
    }

    /// Whether writers must [`Limit::wait`].
    pub(crate) fn is_behind(&self) -> bool {
        self.excess() > self.setting.bytes / HEADROOM_PARTS && !self.refuses()
    }

    fn refuses(&self) -> bool {
        let cannot_evict =
            self.setting.policy == Policy::NoEviction || self.is_stuck.load(Ordering::Relaxed);
        cannot_evict && self.excess() > 0
    }

    /// Fails if no data may be added.
    pub(crate) fn check(&self) -> Result<(), CommandError> {
        if self.refuses() { Err(CommandError::custom(OOM)) } else { Ok(()) }
    }

    /// Waits until eviction has made room for a write of this many bytes, or cannot make any.
    ///
    /// # Errors
    /// Eviction goes on, but the write's turn has not come before the deadline.
    pub(crate) async fn wait(&self, bytes: usize, deadline: Instant) -> Result<(), CommandError> {
        let stored_before = self.stored();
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
        if timeout_at(deadline, waiting).await.is_ok() {
            return Ok(());
        }
        if !self.is_exhausted.load(Ordering::Relaxed) || self.stored() < stored_before {
            return Err(behind());
        }
        // The other leaders have had all this time, so they have nothing to evict either.
        self.is_stuck.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Notes that a round has evicted about this many bytes.
    pub(crate) fn note_evicted(&self, bytes: u64) {
        // Credit that writers have not used is not saved up.
        let earned = (bytes / 2).cast_signed();
        let renew = |credit: i64| Some(credit.min(0).saturating_add(earned));
        let _always = self.credit.fetch_update(Ordering::Relaxed, Ordering::Relaxed, renew);
        self.is_exhausted.store(false, Ordering::Relaxed);
        self.is_stuck.store(false, Ordering::Relaxed);
        self.progress.notify_waiters();
    }

    /// Notes that this store has nothing to evict. If it `leads_all` Regions, no store has.
    pub(crate) fn note_exhausted(&self, leads_all: bool) {
        self.is_exhausted.store(true, Ordering::Relaxed);
        self.is_stuck.fetch_or(leads_all, Ordering::Relaxed);
        self.progress.notify_waiters();
    }

    /// Notes that its namespace is within the limit.
    pub(crate) fn note_within(&self) {
        self.credit.store(0, Ordering::Relaxed);
        self.note_evicted(0);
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
        let limit = Limit::new(setting, stored.clone(), None);
        let write = |bytes| limit.wait(bytes, Instant::now() + Duration::from_secs(1));
        assert!(write(10).await.is_ok(), "5% over the limit");

        stored.store(2000, Ordering::Relaxed);
        let refusal = write(10).await.unwrap_err().to_string();
        assert!(refusal.starts_with("BUSY eviction is behind"), "{refusal}");

        limit.note_evicted(100);
        for _ in 0..5 {
            assert!(write(10).await.is_ok());
        }
        assert!(write(10).await.is_err());
    }
}
