//! What a Region tells its readers without a lock.
//!
//! The apply thread and the log store write here, every reader of the Region reads here. The
//! central bit is *serving*:
//!
//! ```text
//!   serving  =  this replica leads in term T
//!            ∧  it has applied an entry of term T
//!            ∧  it has not stopped, and is not suspended
//! ```
//!
//! The second half is what makes a new leader safe: an applied entry of its own term proves that it
//! has applied everything its predecessors acknowledged.
//!
//! # Why a lone voter may read without asking
//!
//! Leadership is derived from the vote, inside `save_vote`: our own committed vote makes us leader
//! once it is durable, any other vote ends it *before* it is written, and therefore before any
//! other replica can learn of it. The set of voters is narrowed the same way, when a membership
//! entry is *appended*, not when it is applied. So while `serving` and `sole` hold, no other can
//! have been elected, and every acknowledged write has been applied here: the state of the engine
//! is the latest. With more voters the vote alone proves nothing, and reads ask the majority.
//!
//! # Invariants
//!
//! * The applied index and the applied term never decrease. Otherwise a read could miss a write
//!   that an earlier read has seen.
//! * A replica leads only a term above 0, which stands for none.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use neokv_engine::RowWrites;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::health::flow::followers::FollowerDebts;
use crate::health::monitor::Ineligible;
use crate::inspection::{EventKind, Recorder};
use crate::machine::Leadership;
use crate::state::sleep::Sleep;

/// Told when the replica begins or ends to serve.
type Watch = Box<dyn Fn(Leadership) + Send + Sync>;

/// See the module.
pub(crate) struct Published {
    applied_index: AtomicU64,
    applied_term: AtomicU64,
    /// The greatest commit index that this replica has begun to apply, or has sent to a follower.
    committed: AtomicU64,
    clock: AtomicU64,
    serving: AtomicBool,
    sole: AtomicBool,
    /// Whether `Inputs::suspended` is set, for those who must not take the lock.
    is_suspended: AtomicBool,
    /// Whether the replica campaigns and replicates although it is suspended.
    pub(crate) is_relay: AtomicBool,
    pub(crate) follower_debts: FollowerDebts,
    /// Index of the newest membership entry in the log: an older one that is applied later is
    /// ignored.
    membership: AtomicU64,
    /// Index of the newest membership entry that was appended since this replica last won.
    own_membership: AtomicU64,
    /// Changes of peers or slots that were proposed here and are not over.
    changes: AtomicUsize,
    /// Whether this replica works on a merge, as its source or its target.
    is_merging: AtomicBool,
    pub(crate) sleep: Sleep,
    /// Whether it may campaign when its election timer expires.
    pub(crate) may_campaign: Mutex<bool>,
    /// The snapshots that this replica is sending.
    pub(crate) snapshots: WeakList<OutgoingSnapshot>,
    /// The entries in flight that this replica has evaluated.
    pub(crate) evaluated: WeakList<EvaluatedEntry>,
    inputs: Mutex<Inputs>,
    /// Wakes those who wait for a change of `serving` or for the end.
    changed: Notify,
    watch: Watch,
    /// What tools are told.
    pub(crate) events: Arc<Recorder>,
}

/// What `serving` is computed from.
#[derive(Debug, Default)]
struct Inputs {
    /// The term that this replica leads; 0: none.
    leader_term: u64,
    applied_term: u64,
    stopped: Option<Arc<str>>,
    /// It has stopped because of a panic.
    panicked: bool,
    suspended: Option<Ineligible>,
}

/// A change of the Region itself under way. It is over when this is dropped.
pub(crate) struct Change(Arc<Published>);

impl Drop for Change {
    fn drop(&mut self) {
        self.0.changes.fetch_sub(1, Ordering::AcqRel);
    }
}

/// This replica's part in a merge. It is over when this is dropped.
pub(crate) struct Merging(Arc<Published>);

impl Drop for Merging {
    fn drop(&mut self) {
        self.0.is_merging.store(false, Ordering::SeqCst);
    }
}

/// A snapshot on its way to a follower.
pub(crate) struct OutgoingSnapshot {
    pub(crate) peer: u64,
    /// The follower will need the log after this entry.
    pub(crate) index: u64,
}

/// The payload of an evaluated entry, and the rows that it writes.
pub(crate) struct EvaluatedEntry {
    pub(crate) payload: Bytes,
    pub(crate) rows: Arc<RowWrites>,
}

/// A list whose items stay only as long as their owners hold them.
pub(crate) struct WeakList<T>(Mutex<Vec<Weak<T>>>);

impl<T> WeakList<T> {
    fn new() -> WeakList<T> {
        WeakList(Mutex::default())
    }

    /// Lists an item until the result is dropped.
    pub(crate) fn add(&self, item: T) -> Arc<T> {
        let (item, mut all) = (Arc::new(item), self.0.lock());
        all.retain(|other| other.strong_count() > 0);
        all.push(Arc::downgrade(&item));
        item
    }

    pub(crate) fn all(&self) -> Vec<Arc<T>> {
        self.0.lock().iter().filter_map(Weak::upgrade).collect()
    }

    pub(crate) fn find(&self, is_it: impl Fn(&T) -> bool) -> Option<Arc<T>> {
        self.0.lock().iter().filter_map(Weak::upgrade).find(|item| is_it(item))
    }
}

/// Where a group stands when its replica starts.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StartPoint {
    /// Term of the last applied entry.
    pub(crate) term: u64,
    /// Its index.
    pub(crate) index: u64,
    /// The applied clock.
    pub(crate) clock: u64,
    /// Whether the replica is the only voter.
    pub(crate) sole: bool,
}

impl Published {
    /// Of a group that has applied up to here. `watch` is told when the replica begins or ends to
    /// serve. It is called while a lock of the Region is held: it must not block, and it must not
    /// ask the Region whether it serves or has stopped.
    pub(crate) fn new(
        start: StartPoint,
        watch: impl Fn(Leadership) + Send + Sync + 'static,
    ) -> Published {
        Published {
            applied_index: AtomicU64::new(start.index),
            applied_term: AtomicU64::new(start.term),
            committed: AtomicU64::new(0),
            clock: AtomicU64::new(start.clock),
            serving: AtomicBool::new(false),
            sole: AtomicBool::new(start.sole),
            is_suspended: AtomicBool::new(false),
            is_relay: AtomicBool::new(false),
            membership: AtomicU64::new(0),
            own_membership: AtomicU64::new(0),
            changes: AtomicUsize::new(0),
            is_merging: AtomicBool::new(false),
            follower_debts: FollowerDebts::default(),
            sleep: Sleep::default(),
            may_campaign: Mutex::new(false),
            snapshots: WeakList::new(),
            evaluated: WeakList::new(),
            inputs: Mutex::new(Inputs { applied_term: start.term, ..Inputs::default() }),
            changed: Notify::new(),
            watch: Box::new(watch),
            events: Arc::default(),
        }
    }

    /// Whether this replica may answer reads without asking others.
    pub(crate) fn may_read_alone(&self) -> bool {
        self.serving() && self.sole()
    }

    /// Whether this replica leads and has applied an entry of its own term.
    pub(crate) fn serving(&self) -> bool {
        self.serving.load(Ordering::Acquire)
    }

    /// Whether this replica is the only voter.
    pub(crate) fn sole(&self) -> bool {
        self.sole.load(Ordering::Acquire)
    }

    /// The applied clock.
    pub(crate) fn clock(&self) -> u64 {
        self.clock.load(Ordering::Acquire)
    }

    /// Index of the last applied entry.
    pub(crate) fn applied_index(&self) -> u64 {
        self.applied_index.load(Ordering::Acquire)
    }

    /// The log is committed up to here. Called before this replica applies that much, and before it
    /// tells a follower: Raft may do either first.
    pub(crate) fn committed(&self, index: u64) {
        self.committed.fetch_max(index, Ordering::AcqRel);
    }

    /// On a leader that serves: no replica has applied an entry after this index, unless a later
    /// leader told it to.
    pub(crate) fn read_index(&self) -> u64 {
        self.committed.load(Ordering::Acquire).max(self.applied_index())
    }

    /// On a leader: index of the newest membership entry of its term, or 0.
    pub(crate) fn own_membership(&self) -> u64 {
        self.own_membership.load(Ordering::Acquire)
    }

    /// Entries up to `(term, index)` are in the engine, and the clock stands at `clock`.
    pub(crate) fn applied(&self, term: u64, index: u64, clock: u64) {
        self.events.step(EventKind::Applied, index, None);
        self.clock.store(clock, Ordering::Release);
        let last_index = self.applied_index.swap(index, Ordering::AcqRel);
        let last_term = self.applied_term.swap(term, Ordering::AcqRel);
        assert!(index >= last_index, "the applied index went back from {last_index} to {index}");
        assert!(term >= last_term, "the applied term went back from {last_term} to {term}");
        // The lock is taken for the first entry of a term only.
        if last_term != term {
            self.update(|inputs| inputs.applied_term = term);
        }
    }

    /// Our own committed vote for `term` is durable: we lead.
    pub(crate) fn lead(&self, term: u64) {
        assert_ne!(term, 0, "no election has term 0");
        self.own_membership.store(0, Ordering::Release);
        self.update(|inputs| inputs.leader_term = term);
    }

    /// Another vote is about to be written: we no longer lead.
    pub(crate) fn follow(&self) {
        self.update(|inputs| inputs.leader_term = 0);
    }

    /// Keeps the replica from serving as leader for a reason, or lets it again.
    pub(crate) fn suspend(&self, why: Option<Ineligible>) {
        if self.suspended() != why {
            self.update(|inputs| inputs.suspended = why);
        }
    }

    /// Why the replica must not lead, if so.
    pub(crate) fn suspended(&self) -> Option<Ineligible> {
        let is_suspended = self.is_suspended.load(Ordering::Acquire);
        is_suspended.then(|| self.inputs.lock().suspended).flatten()
    }

    /// A membership entry was appended: from now on other voters count. Being alone again waits for
    /// apply.
    pub(crate) fn membership_appended(&self, index: u64, sole: bool) {
        self.membership.fetch_max(index, Ordering::AcqRel);
        self.own_membership.fetch_max(index, Ordering::AcqRel);
        if !sole {
            self.sole.store(false, Ordering::Release);
        }
    }

    /// A membership is applied (or came with a snapshot).
    pub(crate) fn membership_applied(&self, index: u64, sole: bool) {
        let newest = index >= self.membership.load(Ordering::Acquire);
        self.sole.store(sole && newest, Ordering::Release);
    }

    /// A change of peers or slots is about to be proposed.
    pub(crate) fn change(this: &Arc<Self>) -> Change {
        this.changes.fetch_add(1, Ordering::SeqCst);
        Change(Arc::clone(this))
    }

    /// Whether a change of peers or slots is under way, as far as this replica has proposed it.
    pub(crate) fn is_changing(&self) -> bool {
        self.changes.load(Ordering::SeqCst) > 0
    }

    /// Begins work on a merge, unless another one or any other change is under way. A change of
    /// peers announces itself and then asks [`is_merging`](Self::is_merging), so one of the two
    /// always sees the other.
    pub(crate) fn merge(this: &Arc<Self>) -> Option<Merging> {
        let is_first = !this.is_merging.swap(true, Ordering::SeqCst);
        is_first.then(|| Merging(Arc::clone(this))).filter(|_| !this.is_changing())
    }

    /// Whether this replica works on a merge.
    pub(crate) fn is_merging(&self) -> bool {
        self.is_merging.load(Ordering::SeqCst)
    }

    /// The group is dead. The first cause stays.
    pub(crate) fn stop(&self, why: &str) {
        self.end(why, false);
    }

    /// The same because of a panic: the replica may start again.
    pub(crate) fn panicked(&self, why: &str) {
        self.end(why, true);
    }

    fn end(&self, why: &str, panicked: bool) {
        self.update(|inputs| {
            if inputs.stopped.is_none() {
                inputs.stopped = Some(Arc::from(why));
                inputs.panicked = panicked;
                self.events.record(EventKind::Stopped, 0, None);
            }
        });
    }

    /// The group has not come up again after a panic: it counts as dead because of that one.
    pub(crate) fn restart_failed(&self) {
        self.inputs.lock().panicked = true;
    }

    /// Whether the group is dead because of a panic.
    pub(crate) fn has_panicked(&self) -> bool {
        self.inputs.lock().panicked
    }

    /// Why the group is dead, if it is.
    pub(crate) fn stopped(&self) -> Option<Arc<str>> {
        self.inputs.lock().stopped.clone()
    }

    /// The term that this replica leads, while it serves.
    pub(crate) fn serving_term(&self) -> Option<u64> {
        let inputs = self.inputs.lock();
        self.serving().then_some(inputs.leader_term)
    }

    /// Whether this replica leads, perhaps without serving yet.
    pub(crate) fn leads(&self) -> bool {
        self.inputs.lock().leader_term != 0
    }

    /// Whether this replica leads others that could lead as well.
    pub(crate) fn leads_others(&self) -> bool {
        self.leads() && !self.sole()
    }

    /// Waits until the Region serves here, has stopped, or is suspended.
    pub(crate) async fn wait_serving(&self) {
        self.wait(|| self.serving() || self.stopped().is_some() || self.suspended().is_some())
            .await;
    }

    /// Waits until the Region has stopped, and tells why.
    pub(crate) async fn wait_stopped(&self) -> Arc<str> {
        self.wait(|| self.stopped().is_some()).await;
        self.stopped().unwrap_or_default()
    }

    async fn wait(&self, reached: impl Fn() -> bool) {
        loop {
            // Listens before it looks: a change in between wakes it.
            let mut changed = std::pin::pin!(self.changed.notified());
            changed.as_mut().enable();
            if reached() {
                return;
            }
            changed.await;
        }
    }

    /// Changes the inputs and everything that follows from them.
    fn update(&self, change: impl FnOnce(&mut Inputs)) {
        let mut inputs = self.inputs.lock();
        change(&mut inputs);
        let term = inputs.leader_term;
        self.is_suspended.store(inputs.suspended.is_some(), Ordering::Release);
        let is_fit = inputs.stopped.is_none() && inputs.suspended.is_none();
        let serving = is_fit && term != 0 && term == inputs.applied_term;
        if self.serving.swap(serving, Ordering::AcqRel) != serving {
            // Under the lock, so that the watch sees changes in their order.
            (self.watch)(if serving { Leadership::Gained { term } } else { Leadership::Lost });
        }
        self.changed.notify_waiters();
    }
}

impl std::fmt::Debug for Published {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Published")
            .field("applied", &self.applied_index())
            .field("serving", &self.serving())
            .field("sole", &self.sole())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn published(term: u64, index: u64, clock: u64) -> Published {
        Published::new(StartPoint { term, index, clock, sole: true }, |_| {})
    }

    #[test]
    fn serves_only_after_an_entry_of_its_own_term() {
        let region = published(1, 9, 77);
        assert!(!region.may_read_alone(), "a follower serves nothing");
        region.lead(2);
        assert!(!region.may_read_alone(), "the last applied entry is of term 1");
        region.applied(2, 10, 78);
        assert!(region.may_read_alone());
        assert_eq!(region.clock(), 78);
        region.applied(2, 11, 80);
        assert_eq!((region.clock(), region.applied_index()), (80, 11));
    }

    #[test]
    fn another_vote_more_voters_or_death_end_it() {
        let serving = || {
            let region = published(0, 5, 0);
            region.lead(1);
            region.applied(1, 6, 1);
            assert!(region.may_read_alone());
            region
        };
        let region = serving();
        region.follow();
        assert!(!region.serving());
        let region = serving();
        region.membership_appended(7, false);
        assert!(region.serving() && !region.may_read_alone());
        region.membership_applied(5, true);
        assert!(!region.may_read_alone(), "a newer membership is in the log");
        region.membership_applied(8, true);
        assert!(region.may_read_alone());
        let region = serving();
        region.stop("first");
        region.stop("second");
        assert!(!region.serving());
        assert_eq!(region.stopped().as_deref(), Some("first"));
    }

    #[test]
    fn a_truncated_membership_is_not_one_of_the_next_leadership() {
        let region = published(1, 5, 0);
        region.membership_appended(9, false);
        region.lead(3);
        assert_eq!(region.own_membership(), 0);
        region.membership_appended(8, false);
        assert_eq!(region.own_membership(), 8);
    }

    #[test]
    fn the_watch_hears_of_every_change_once() {
        let heard = Arc::new(Mutex::new(Vec::new()));
        let start = StartPoint { term: 1, index: 9, clock: 0, sole: true };
        let region = Published::new(start, {
            let heard = Arc::clone(&heard);
            move |change| heard.lock().push(change)
        });
        region.lead(2);
        region.applied(2, 10, 0);
        region.applied(2, 11, 0);
        region.lead(2);
        region.follow();
        region.stop("end");
        assert_eq!(*heard.lock(), [Leadership::Gained { term: 2 }, Leadership::Lost]);
    }
}
