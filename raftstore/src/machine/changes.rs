//! The changes that apply makes to the data of a store, for an observer that keeps caches valid.
//!
//! Every replica reports, whether it leads or not: after the write, and before the replies leave.
//! While the feed is off, a write costs three flag tests.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use neokv_encoding::key::UserKey;
use neokv_encoding::slot::SlotRange;
use tokio::sync::Notify;

/// One change. A command that was undone may be listed too.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DataChange {
    /// A key was written or removed.
    Key {
        /// Its name may share the memory of a whole log entry.
        key: UserKey,
        /// The Region's clock for the command, which no other command of that Region has.
        version: u64,
    },
    /// Any key of this stored namespace may have been removed.
    Flush(u32),
    /// Any key in these slots may have changed, or its changes are no longer reported.
    Unknown(SlotRange),
}

type Observer = Box<dyn Fn(&[DataChange]) + Send + Sync>;

/// Hands the changes of all replicas of a store to one observer.
#[derive(Default)]
pub struct ChangeFeed {
    is_on: AtomicBool,
    observer: OnceLock<Observer>,
    is_awaited: AtomicBool,
    written: Notify,
}

impl ChangeFeed {
    /// Sets the observer, which runs on the apply threads. Only the first call counts.
    pub fn observe(&self, observer: impl Fn(&[DataChange]) + Send + Sync + 'static) {
        self.observer.get_or_init(|| Box::new(observer));
    }

    /// Once it is on, the observer hears of every write that a later read does not see.
    pub fn switch(&self, is_on: bool) {
        self.is_on.store(is_on, Ordering::SeqCst);
    }

    /// Returns once any replica has applied a write after this call, even if the feed is off.
    pub fn next_write(&self) -> impl Future<Output = ()> {
        let written = self.written.notified();
        self.is_awaited.store(true, Ordering::SeqCst);
        written
    }

    /// Whether the observer hears of writes.
    pub(crate) fn is_on(&self) -> bool {
        self.is_on.load(Ordering::SeqCst)
    }

    /// A list for the changes of the next write, if the feed is on.
    pub(crate) fn list(&self) -> Option<Vec<DataChange>> {
        self.is_on().then(Vec::new)
    }

    /// Reports a write to these slots. It has no list if the feed was switched on after it began,
    /// or if a snapshot or a removal has replaced all rows.
    pub(crate) fn report(&self, list: Option<&[DataChange]>, slots: impl FnOnce() -> SlotRange) {
        if self.is_awaited.load(Ordering::SeqCst) {
            self.is_awaited.store(false, Ordering::SeqCst);
            self.written.notify_waiters();
        }
        if self.is_on()
            && let Some(observer) = self.observer.get()
        {
            match list {
                Some(list) => observer(list),
                None => observer(&[DataChange::Unknown(slots())]),
            }
        }
    }
}
