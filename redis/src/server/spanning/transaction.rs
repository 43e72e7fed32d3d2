//! The protocol of a spanning transaction. It locks its keys through their Regions' logs, runs on
//! the coordinator, and commits in one entry.
//!
//! ```text
//! home          Begin ──────────────────── Commit ──────────────── Forget
//! other Regions         Lock ─────────────────────────── Resolve
//! coordinator                   evaluate           reply
//! ```
//!
//! The **home** is the lowest slot of its declared keys. Its Region keeps the **record**, which is
//! pending from Begin and holds all writes from Commit. [`Step`] says what each entry does.
//!
//! Anyone may [`settle`] a transaction: an older one that needs its keys (wound-wait), or the
//! [`sweeper`](super::sweeper). So a lock never expires, and a dead coordinator blocks nothing.
//!
//! # Invariants
//!
//! * A lock is taken only after the record exists, and released only when no Commit can follow. So
//!   a Commit that finds the record pending proves that all locks have held.
//! * Nothing that an attempt has read reaches the client before its Commit, even without writes.
//! * The home publishes its messages with the Commit, before anybody else can use its keys.
//! * A key is locked at most once for an ID: after a lost Lock, the attempt ends.
//! * The record is deleted only while it is pending, or after every key is resolved.

mod locks;
pub(super) mod region_locks;
mod rows;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use neokv_commands::command::spanning::{Journaled, Step};
use neokv_encoding::hlc;
use neokv_encoding::spanning::{Change, TransactionId, Writes};
use neokv_engine::reserve::Shortage;
use neokv_engine::simulation::{Place, chooses};
use neokv_resp::Reply;
use tokio::time::Instant;

use super::calls::{Attempted, Failure, Outcome, Participants, Taken, error, not_yet};
use super::evaluation::RowSource;
use super::group::{CONTENDED, Group};
use super::limits::{MAX_BYTES, TOO_LARGE, bytes_of, message_bytes};
use super::lookahead::{Lookahead, RECORD_BYTES};
use super::rows::Record;
use super::settle::{Decision, Unresolved, abort, release, resolve, settle};
use super::waits::slot_of_row;
use crate::access::tenants::ReadTurn;
use crate::clients::pubsub::Message;
use crate::evaluate::Evaluated;
use crate::peers::notice::Notice;
use crate::peers::rpc::{Item, TakeStep};
use crate::server::driver::Retry;
use crate::server::routing::NoRoute;
use crate::server::routing::refusals::abandoned;
use crate::state::slots::SlotSet;

/// The longest pause before another attempt.
const MAX_BACKOFF: Duration = Duration::from_millis(250);

const SKEWED: &str = "TRYAGAIN the clocks of two Regions differ by more than --max-clock-offset; \
    nothing was changed. Run neoctl doctor";
const AHEAD: &str = "TRYAGAIN the clocks of these Regions are ahead; nothing was changed. Run \
    neoctl region rewind-clock";
const JOURNAL_STARTS: &str = "TRYAGAIN the change journal is starting; nothing was changed";

/// Runs a group on its declared keys, in as many attempts as its time allows. All of them have one
/// age. Returns the replies of its first requests.
pub(super) async fn run<'r>(
    group: &'r Arc<Group>,
    participants: Participants,
    keys: &BTreeSet<Bytes>,
    turn: Option<ReadTurn<'r>>,
) -> Outcome<Vec<Reply>> {
    let (deadline, began) = (participants.deadline.clone(), Instant::now());
    let home = keys.first().map_or(group.slot, |key| slot_of_row(key));
    let (age_us, coordinator) = (crate::process::clock::now_us(), group.context.store.id());
    let attempts = deadline.repeat((group, turn), |(group, turn)| {
        let number = group.context.evaluator.next_id();
        let id = TransactionId { age_us, coordinator, number, home };
        let attempt = Attempt::new(Arc::clone(group), participants.clone(), id, began);
        run_once(attempt, group, keys.iter().cloned().collect(), turn).boxed()
    });
    attempts.await
}

/// Runs an attempt, and leaves its end to another task.
async fn run_once<'r>(
    mut attempt: Attempt,
    group: &'r Arc<Group>,
    keys: Vec<Bytes>,
    turn: &mut Option<ReadTurn<'r>>,
) -> Attempted<Vec<Reply>> {
    let outcome = attempt.run(group, keys, turn).await;
    drop(turn.take_if(|_| !group.finds_keys()));
    let backoff = (attempt.began.elapsed() / 2).min(MAX_BACKOFF);
    tokio::spawn(async move { attempt.finish().await });
    group.conclude(outcome).map_err(|failure| match failure {
        // The older transaction that has aborted it needs time to take the locks. Otherwise this
        // one would take them again, and neither would ever commit.
        Failure::Conflict => Retry::After(backoff, not_yet(Reply::error(CONTENDED))),
        Failure::NoRoute(NoRoute::NotYet(_)) => Retry::Soon(failure),
        _ => Retry::Never(failure),
    })
}

/// One attempt. It counts as running until it is dropped.
struct Attempt {
    group: Arc<Group>,
    participants: Participants,
    id: TransactionId,
    began: Instant,
    state: State,
    /// The keys that it holds, or may hold.
    keys: BTreeSet<Bytes>,
    key_bytes: usize,
    /// The bytes of the pages that it has fetched, and of its Commit.
    moved_bytes: u64,
    /// Made when the records that came with the locks do not suffice.
    lookahead: Option<Lookahead>,
    /// The slots that its Region locks cover.
    whole: SlotSet,
    regions: Summary,
}

enum State {
    /// It has no record and no lock.
    New,
    /// No Commit has taken effect, or can.
    Pending,
    /// A Commit may have taken effect.
    InDoubt,
    Committed(Unresolved),
}

/// What the participants have reported with their locks.
#[derive(Default)]
struct Summary {
    clock: u64,
    /// Whether some clocks have been rewound more often than others.
    has_mixed_eras: bool,
    journaled: Journaled,
    /// Whether a Region lacks the journal that the home has.
    lacks_journal: bool,
    /// The smallest write limit.
    max_bytes: Option<u64>,
    /// The refusal of a store whose disk is nearly full, and of one with room only for deletes.
    no_space: Option<String>,
    no_reserve: Option<String>,
    /// The watches that hold, each with the first deadline of its keys.
    watches: BTreeMap<u64, u64>,
    /// For each answer: the least and the most that its Region's time was when the request began.
    times_ms: Vec<(u64, u64)>,
}

impl Summary {
    /// The refusal of a store whose disk has at least this shortage.
    fn refusal(&self, from: Option<Shortage>) -> Option<String> {
        if from? == Shortage::Critical { self.no_reserve.clone() } else { self.no_space.clone() }
    }
}

impl Attempt {
    fn new(group: Arc<Group>, all: Participants, id: TransactionId, began: Instant) -> Attempt {
        let is_new = group.context.evaluator.contention.running.lock().insert(id);
        assert!(is_new, "transaction {id} runs twice");
        let (keys, key_bytes, moved_bytes, lookahead, whole, regions) = Default::default();
        Attempt {
            group,
            participants: all,
            id,
            began,
            state: State::New,
            keys,
            key_bytes,
            moved_bytes,
            lookahead,
            whole,
            regions,
        }
    }

    async fn run<'r>(
        &mut self,
        group: &'r Arc<Group>,
        mut keys: Vec<Bytes>,
        turn: &mut Option<ReadTurn<'r>>,
    ) -> Outcome<Vec<Reply>> {
        let mut records = self.begin(&mut keys).await?;
        records.extend(self.lock(keys).await?);
        if chooses(Place::EarlySweep) {
            let (all, id, keys) = (self.participants.clone(), self.id, self.keys.clone());
            tokio::spawn(async move { settle(&all, id, keys.into_iter().collect()).await });
        }
        let mut evaluated = self.evaluate(group, records, turn).await?;
        let (commit, bytes) = self.prepare(&mut evaluated)?;
        self.count_moved(bytes);
        // Turns bound the memory of large writes too, until they are resolved.
        let is_large = bytes > RECORD_BYTES;
        drop(turn.take_if(|_| !is_large && !group.finds_keys()));
        let messages = self.for_home(&evaluated.messages, bytes);
        let has_published = self.commit(commit, messages).await?;
        for message in evaluated.messages.into_iter().filter(|_| !has_published) {
            group.context.services.publish(message);
        }
        if is_large {
            self.finish().await;
        }
        Ok(evaluated.replies)
    }

    /// Step 3: runs the request at the latest time of its Regions.
    async fn evaluate<'r>(
        &mut self,
        group: &'r Arc<Group>,
        records: Vec<Record>,
        turn: &mut Option<ReadTurn<'r>>,
    ) -> Outcome<Evaluated> {
        let (deadline, mut records) = (self.participants.deadline.clone(), Some(records));
        let attempts = deadline.repeat((self, group, turn), |(this, group, turn)| {
            this.try_evaluate(group, records.take().unwrap_or_default(), turn).boxed()
        });
        attempts.await
    }

    async fn try_evaluate<'r>(
        &mut self,
        group: &'r Arc<Group>,
        records: Vec<Record>,
        turn: &mut Option<ReadTurn<'r>>,
    ) -> Attempted<Evaluated> {
        let watches = group.requests.watches().iter().map(|it| self.regions.watches.get(&it.0));
        let watched_until_ms = watches.map(|it| it.map_or(0, |ms| *ms)).fold(u64::MAX, u64::min);
        if watched_until_ms <= hlc::ms(self.clock()) {
            return Err(Failure::BrokenWatch.into());
        }
        let began = Instant::now();
        let evaluated = group.evaluate(self, records, turn).await?;
        // An undeclared key is locked later, and its Region may have seen a deadline pass.
        if hlc::ms(self.clock()) >= evaluated.live_until_ms.min(watched_until_ms) {
            let is_over = self.participants.deadline.is_over();
            return Err(if is_over { Failure::Conflict.into() } else { Retry::Now });
        }
        // The time that a script takes does not count against the write timeout.
        self.participants.deadline.extend(began.elapsed());
        Ok(evaluated)
    }

    /// Makes the Commit, unless a limit forbids it. Returns its size too.
    fn prepare(&self, evaluated: &mut Evaluated) -> Outcome<(Step, u64)> {
        let Writes { clock, changes } = std::mem::take(&mut evaluated.writes);
        let mut written = BTreeMap::from_iter(changes.into_iter().map(|it| (it.key.clone(), it)));
        let unchanged = |key: &Bytes| Change { key: key.clone(), ..Change::default() };
        let change = |key| written.remove(key).unwrap_or_else(|| unchanged(key));
        let changes = Vec::from_iter(self.keys.iter().map(change));
        assert!(written.is_empty(), "transaction {} has written a key without its lock", self.id);

        let Summary { journaled, lacks_journal, max_bytes, .. } = &self.regions;
        let namespace = self.group.origin.namespace;
        let effects = std::mem::take(&mut evaluated.effects);
        let bytes = (changes.iter().map(bytes_of).sum::<usize>() + effects.len()) as u64;
        if bytes > max_bytes.unwrap_or(MAX_BYTES) {
            return Err(error(TOO_LARGE));
        } else if let Some(refusal) = self.regions.refusal(evaluated.refused_from) {
            return Err(Failure::Error(Reply::error(refusal)));
        } else if evaluated.refused_from == Some(Shortage::Low)
            && let Err(full) = self.group.context.services.maxmemory.check(namespace)
        {
            return Err(Failure::Error(full.reply()));
        } else if self.could_undo_rewind() {
            return Err(error(AHEAD));
        } else if self.is_skewed() {
            return Err(error(SKEWED));
        } else if *lacks_journal && self.has_journal() {
            return Err(not_yet(Reply::error(JOURNAL_STARTS)));
        } else if self.participants.deadline.is_abandoned() {
            return Err(Failure::Error(abandoned()));
        }
        let writes = Writes { clock: hlc::merge(clock, self.clock()), changes };
        Ok((Step::Commit(writes, Journaled { effects, ..journaled.clone() }), bytes))
    }

    /// Whether its time is wrong, and a Region's next rewind would not get past its era.
    fn could_undo_rewind(&self) -> bool {
        let limit_ms = || self.group.context.store.config().clock.now_ms() + hlc::MIN_REWIND_MS;
        self.regions.has_mixed_eras && hlc::ms(self.regions.clock) >= limit_ms()
    }

    /// Whether a Commit would spread a wrong clock from one Region to the others.
    fn is_skewed(&self) -> bool {
        let limit = self.group.context.settings.config.max_clock_offset;
        let latest = self.regions.times_ms.iter().map(|it| it.0).max().unwrap_or(0);
        let earliest = self.regions.times_ms.iter().map(|it| it.1).min().unwrap_or(0);
        !limit.is_zero() && Duration::from_millis(latest.saturating_sub(earliest)) > limit
    }

    /// The messages that go with a Commit of this size: none, if its call would get too large.
    fn for_home(&self, messages: &[Message], bytes: u64) -> Vec<Item> {
        let bytes = bytes + messages.iter().map(message_bytes).sum::<u64>();
        let fits = bytes <= self.regions.max_bytes.unwrap_or(MAX_BYTES);
        let item = |message: &Message| Item::from(&Notice::Publish(message.clone()));
        messages.iter().filter(|_| fits).map(item).collect()
    }

    /// Step 4: has the home decide. Returns whether that has published the messages.
    async fn commit(&mut self, commit: Step, messages: Vec<Item>) -> Outcome<bool> {
        // Without an answer they count as published: a failover may lose some, but repeats none.
        let mut has_published = !messages.is_empty();
        self.participants.deadline.use_reserve();
        let call = TakeStep { words: commit.words(self.id), messages, ..TakeStep::default() };
        let decision = match self.participants.call_home(self.id, call).await {
            Ok(Taken { result, .. }) if result.clock.is_none() => Decision::Aborted,
            Ok(Taken { slots, journal, result }) => {
                has_published = result.has_published;
                let Step::Commit(mut writes, _) = commit else { unreachable!("it is no Commit") };
                writes.changes.retain(|change| !slots.contains(slot_of_row(&change.key)));
                Decision::Committed(Unresolved(writes, journal.clock))
            }
            Err(Failure::Unknown) => {
                self.state = State::InDoubt;
                // A client that has only closed its sending side still wants the outcome.
                self.participants.deadline.set_clients(&[]);
                abort(&self.participants, self.id).await.map_err(|_| Failure::Unknown)?
            }
            Err(failure) => return Err(failure),
        };
        match decision {
            Decision::Committed(unresolved) => self.state = State::Committed(unresolved),
            Decision::Aborted => return Err(Failure::Conflict),
            // Somebody else has settled it, one way or the other.
            Decision::NoRecord => return Err(Failure::Unknown),
        }
        Ok(has_published)
    }

    /// Leaves no lock or record behind. The sweeper repeats what fails.
    async fn finish(&mut self) {
        let all = Participants::new(Arc::clone(&self.group.context), self.group.origin);
        let contention = &all.context.evaluator.contention;
        let keys = Vec::from_iter(std::mem::take(&mut self.keys));
        let _left_to_the_sweeper = match std::mem::replace(&mut self.state, State::New) {
            State::Committed(unresolved) => {
                contention.committed.fetch_add(1, Ordering::Relaxed);
                resolve(&all, self.id, unresolved, true).await
            }
            State::InDoubt => settle(&all, self.id, keys).await,
            State::New => Ok(()),
            State::Pending => {
                contention.aborted.fetch_add(1, Ordering::Relaxed);
                // Only the coordinator knows that no Commit follows, and need not wait for Abort.
                tokio::join!(biased; abort(&all, self.id), release(&all, self.id, keys)).1
            }
        };
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        let contention = &self.group.context.evaluator.contention;
        contention.running.lock().remove(&self.id);
        contention.large.lock().remove(&self.id);
    }
}
