//! When a leader sends appends to whom: at once what a write waits for, the rest together.
//!
//! An append costs about the same for one entry and for a hundred: a message, its answer, a sync,
//! an apply. And a write waits for a majority only. So time is cut into periods
//! (`Config::follower_pause`), and what nobody waits for happens once in each:
//!
//! ```text
//!   period                 │                               │
//!   leader's log           │ 7    8    9    10    11       │ 12
//!   needed follower gets   │ 7    8    9    10    11       │ 12
//!     and may apply        │ up to 6                       │ up to 11
//!   spare follower gets    │ 7                             │ 8 9 10 11 12
//! ```
//!
//! * A follower is **spare** if the voters before it make a majority with the leader, and have as
//!   much of the log as it has. Voters are in the order of their stores, beginning behind the
//!   leader's. So the Regions of a store need the same followers, and share frames and syncs.
//! * A needed follower that is slow or gone falls behind the spare one within a period. From then
//!   on that one is needed.
//! * The first entry of a period goes to everybody at once: where writes are few, nothing waits.
//! * Nothing waits either for a follower that catches up, answers reads or is about to lead.
//!
//! That the last entry is committed travels with the next append or heartbeat. It gets a message of
//! its own only after [`NOTICE_DELAY`], or at the end of the period if the entry is no command:
//! followers must act on a new leader, new members and the like.
//!
//! Two more rules hold at any time. A follower has about [`UNANSWERED_BYTES`] on their way at most.
//! And an append without entries waits until those with entries are answered: Raft could not tell
//! its answer from theirs, so they would be committed a round trip late.
//!
//! To send to a majority only is known as *thrifty* (Moraru, Andersen and Kaminsky, "There Is More
//! Consensus in Egalitarian Parliaments", SOSP 2013). It only delays messages, as any network may.
//! Raft alone decides what is committed.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::stream::{self, Stream, StreamExt};
use neokv_encoding::raft::PeerRole;
use openraft::EntryPayload;
use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use crate::log::GroupLog;
use crate::state::shape::Shape;
use crate::state::types::{Data, Entry, LogId, TypeConfig, entry_weight};

/// For so long nothing waits for a follower that has asked for that.
const HURRY: Duration = Duration::from_secs(1);

/// How long the commit index waits for another append. Heartbeats carry it too, but the wait needs
/// a bound: Raft cannot end the stream meanwhile.
const NOTICE_DELAY: Duration = Duration::from_millis(500);

/// With so many bytes unanswered, in two appends or more, the next one waits.
const UNANSWERED_BYTES: usize = 1 << 20;

type Append = AppendEntriesRequest<TypeConfig>;

/// The periods of a store. All its Regions have the same ones.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Periods {
    first: Instant,
    length: Duration,
}

impl Periods {
    /// Periods of this length, from now on. With zero, nothing ever waits.
    pub(crate) fn new(length: Duration) -> Periods {
        Periods { first: Instant::now(), length }
    }

    /// The end of the period that this instant is in.
    fn end(&self, now: Instant) -> Instant {
        let passed = (now - self.first).as_nanos().checked_rem(self.length.as_nanos());
        now + self.length - Duration::from_nanos_u128(passed.unwrap_or(0))
    }
}

/// What the connections of one leader to its followers share.
pub(crate) struct Pace {
    /// The leader's store.
    store: u64,
    periods: Periods,
    shape: Arc<Shape>,
    log: Arc<GroupLog>,
    /// By peer id: those that a stream of appends goes to.
    followers: Mutex<BTreeMap<u64, Follower>>,
    /// A follower was hurried, or its stream has ended.
    changed: Notify,
    /// A follower has acknowledged entries.
    answered: Notify,
    /// As a follower: when it last asked its leader to hurry.
    asked_at: Mutex<Option<Instant>>,
}

#[derive(Default)]
struct Follower {
    /// Its newest stream.
    stream: Weak<()>,
    /// The last index that it has acknowledged.
    matched: Option<u64>,
    hurried_until: Option<Instant>,
}

impl Pace {
    /// For the replica on this store.
    pub(crate) fn new(store: u64, periods: Periods, shape: Arc<Shape>, log: Arc<GroupLog>) -> Pace {
        let (followers, changed, answered, asked_at) = Default::default();
        Pace { store, periods, shape, log, followers, changed, answered, asked_at }
    }

    /// The appends that Raft makes for a follower, each when its time has come. Raft makes one when
    /// it is asked, of all that the log has by then.
    pub(crate) fn appends<S>(
        self: Arc<Self>,
        peer: u64,
        requests: S,
    ) -> impl Stream<Item = Append> + Send + 'static
    where
        S: Stream<Item = Append> + Send + Unpin + 'static,
    {
        let stream = Arc::new(());
        let follower = Follower { stream: Arc::downgrade(&stream), ..Follower::default() };
        self.followers.lock().insert(peer, follower);
        let paced = Paced {
            pace: self,
            stream,
            peer,
            sent_all: None,
            period_end: Instant::now(),
            notice_at: Instant::now(),
            committed: None,
            awaited: None,
            unanswered: VecDeque::new(),
        };
        stream::unfold((paced, requests), |(mut paced, mut requests)| async move {
            paced.wait().await;
            paced.wait_for_answers().await;
            let mut append = requests.next().await?;
            paced.send(&mut append);
            Some((append, (paced, requests)))
        })
    }

    /// A follower has the log up to this index.
    pub(crate) fn acknowledged(&self, peer: u64, index: u64) {
        let mut followers = self.followers.lock();
        let follower = followers.entry(peer).or_default();
        follower.matched = follower.matched.max(Some(index));
        drop(followers);
        self.answered.notify_waiters();
    }

    /// Somebody waits for what this follower has: it gets everything at once, for a while.
    pub(crate) fn hurry(&self, peer: u64) {
        if let Some(follower) = self.followers.lock().get_mut(&peer) {
            follower.hurried_until = Some(Instant::now() + HURRY);
        }
        self.changed.notify_waiters();
    }

    /// As [`hurry`](Self::hurry), for every peer.
    pub(crate) fn hurry_all(&self) {
        self.shape.descriptor().peers.iter().for_each(|peer| self.hurry(peer.id));
    }

    /// On a follower that must stay hurried: whether it is time to ask the leader again.
    pub(crate) fn should_ask(&self) -> bool {
        let (mut asked_at, now) = (self.asked_at.lock(), Instant::now());
        let is_due = asked_at.is_none_or(|at| now - at >= HURRY / 2);
        if is_due {
            *asked_at = Some(now);
        }
        is_due && !self.periods.length.is_zero()
    }

    fn is_hurried(&self, peer: u64) -> bool {
        let until = self.followers.lock().get(&peer).and_then(|follower| follower.hurried_until);
        until.is_some_and(|until| Instant::now() < until)
    }

    /// See the module.
    fn is_spare(&self, peer: u64) -> bool {
        let descriptor = self.shape.descriptor();
        let voters = || descriptor.peers.iter().filter(|one| one.role == PeerRole::Voter);
        let Some(own) = voters().find(|voter| voter.id == peer) else { return false };
        let followers = self.followers.lock();
        let matched = |peer| followers.get(&peer).and_then(|follower| follower.matched);
        let place = |store: u64| store.wrapping_sub(self.store);
        let before = voters().filter(|voter| place(voter.store) < place(own.store));
        let as_far = before
            .filter_map(|voter| matched(voter.id))
            .filter(|index| Some(*index) >= matched(peer));
        as_far.count() >= voters().count() / 2
    }
}

/// One stream of appends.
struct Paced {
    pace: Arc<Pace>,
    /// Tells it from an earlier stream to the same follower, which may end after it has begun.
    stream: Arc<()>,
    peer: u64,
    /// Where the last append ended, if the log ended there, too.
    sent_all: Option<u64>,
    /// The end of the period of the last append.
    period_end: Instant,
    /// When an append without entries may leave.
    notice_at: Instant,
    /// What the follower was told is committed.
    committed: Option<LogId>,
    /// The follower must hear within a period that the log is committed up to here.
    awaited: Option<LogId>,
    /// The last index and the bytes of each append with entries that is on its way.
    unanswered: VecDeque<(u64, usize)>,
}

impl Paced {
    /// Returns when the next append may leave.
    async fn wait(&self) {
        let Paced { pace, peer, sent_all: Some(sent), period_end, notice_at, .. } = self else {
            return;
        };
        let mut last = *sent;
        loop {
            // Listens before it looks: a change in between wakes it.
            let changed = pace.changed.notified();
            let until = if last > *sent { *period_end } else { *notice_at };
            if Instant::now() >= until
                || pace.is_hurried(*peer)
                || (last > *sent && !pace.is_spare(*peer))
            {
                return;
            }
            tokio::select! {
                biased;
                index = pace.log.more_than(last) => last = index,
                () = changed => {}
                () = sleep_until(until) => {}
            }
        }
    }

    /// Returns when nothing is unanswered, or when there are new entries and room for them.
    async fn wait_for_answers(&mut self) {
        let Paced { pace, peer, unanswered, .. } = self;
        loop {
            let answered = pace.answered.notified();
            let matched = pace.followers.lock().get(peer).and_then(|follower| follower.matched);
            unanswered.retain(|(last, _)| Some(*last) > matched);
            let Some(&(sent, _)) = unanswered.back() else { return };
            let bytes: usize = unanswered.iter().map(|(_, bytes)| bytes).sum();
            let has_room = unanswered.len() < 2 || bytes < UNANSWERED_BYTES;
            tokio::select! {
                biased;
                _ = pace.log.more_than(sent), if has_room => return,
                () = answered => {}
            }
        }
    }

    /// An append leaves. Within a period it brings no news of commits, so the follower applies all
    /// entries of the period together.
    fn send(&mut self, append: &mut Append) {
        let now = Instant::now();
        let last = append.entries.last().map(|entry| entry.log_id).or(append.prev_log_id);
        // A stream that begins or catches up cannot tell what the earlier entries were.
        if self.sent_all.is_none() || !append.entries.iter().all(is_command) {
            self.awaited = last;
        }
        self.sent_all = last.filter(|_| last >= self.pace.log.ends().1).map(|id| id.index);
        // Raft makes another append when these entries are committed: that one can tell it.
        let more_follows = append.leader_commit < last && !append.entries.is_empty();
        if now < self.period_end && more_follows && !self.pace.is_hurried(self.peer) {
            append.leader_commit = self.committed;
        }
        if let Some(last) = append.entries.last() {
            let bytes = append.entries.iter().map(entry_weight).sum();
            self.unanswered.push_back((last.log_id.index, bytes));
        }
        self.committed = append.leader_commit;
        self.period_end = self.pace.periods.end(now);
        self.notice_at = self.period_end;
        if (self.awaited..last).contains(&self.committed) && !self.pace.periods.length.is_zero() {
            self.notice_at = self.period_end.max(now + NOTICE_DELAY);
        }
    }
}

fn is_command(entry: &Entry) -> bool {
    matches!(entry.payload, EntryPayload::Normal(Data::Command { .. } | Data::Deferred { .. }))
}

impl Drop for Paced {
    /// Nobody counts on a follower whose stream has ended.
    fn drop(&mut self) {
        let mut followers = self.pace.followers.lock();
        let own = Arc::downgrade(&self.stream);
        if followers.get(&self.peer).is_some_and(|follower| follower.stream.ptr_eq(&own)) {
            followers.remove(&self.peer);
        }
        drop(followers);
        self.pace.changed.notify_waiters();
    }
}
