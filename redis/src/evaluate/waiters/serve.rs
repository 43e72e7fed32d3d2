//! Parking blocking commands, and serving them when their keys change.
//!
//! A waiter's pop follows the write that feeds it in the same entry, behind the whole transaction
//! or script. So a hand-over costs one commit, and nobody overtakes.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use neokv_commands::command::stream::until_claimable;
use neokv_encoding::key::UserKey;
use neokv_encoding::metadata::KeyType;
use neokv_resp::Reply;

use super::queue::{Lane, Queue, awaited};
use super::{End, Phase, Waiter};
use crate::command::CommandResult;
use crate::command::declare::keys::retain_awaited;
use crate::evaluate::run::{Run, failure};
use crate::machine::{Mark, Statement};

/// What a key holds for its waiters.
struct Supply {
    kind: Option<KeyType>,
    /// Of a list or a sorted set, the number of its elements.
    elements: Option<u64>,
}

/// What a waiter's turn has led to.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Claimed,
    /// It is not parked any more.
    Gone,
    /// It has found nothing.
    Starved,
}

impl Run<'_> {
    /// Runs a blocking command that was submitted, and parks it if there is nothing.
    pub(in crate::evaluate) fn block(&mut self, id: u64, submitted: &Statement) -> CommandResult {
        let waiter = self.evaluator.waiters.lock().get(&id).cloned();
        let Some(waiter) = waiter.filter(|it| matches!(it.lock().phase, Phase::Submitted)) else {
            // Its client has gone, perhaps after it was promised an element. Or this evaluation is
            // a repetition, and may leave data where the first run has parked it.
            for (key, ..) in awaited(submitted.command, &submitted.args) {
                self.serve_queue(&UserKey::new(submitted.namespace, key.clone()));
            }
            return Ok(Reply::NilArray);
        };
        let mut state = waiter.lock();
        if !matches!(state.phase, Phase::Submitted) {
            return Ok(Reply::NilArray);
        }
        let before = self.checkpoint();
        // A key of the wrong type is an error only when the command arrives.
        let is_usable = |key: &Bytes| !waiter.is_resumed || !self.is_ignored(&waiter, key);
        let reply = match statement(&waiter, &state.args, is_usable) {
            Some(statement) => self.command(&statement)?,
            None => Reply::NilArray,
        };
        state.due_in = match is_nothing(&reply) && is_consumer(&waiter) {
            true => until_claimable(&self.draft.view(waiter.namespace), &state.args)?,
            false => None,
        };
        // A consumer that polls in vain would otherwise log each time that it was seen.
        let has_polled = waiter.is_resumed && state.due_in.is_some();
        if !waiter.takes || has_polled {
            self.rollback(before);
        }
        if is_nothing(&reply) {
            let resolve = waiter.command.blocks.and_then(|blocks| blocks.resolve);
            if let Some(resolve) = resolve.filter(|_| !waiter.is_resumed) {
                state.args = resolve(&self.draft.view(waiter.namespace), &state.args)?;
            }
            (state.phase, state.parked_in) = (Phase::Parked, Some(self.region()));
            self.evaluator.interests.park(self.region(), self.tenure(), &waiter, &state.args);
        }
        Ok(reply)
    }

    /// Tells watches and waiters of the changes since a mark. What waiters change in turn, as
    /// BLMOVE does, is told too.
    pub(in crate::evaluate) fn propagate(&mut self, since: Mark) {
        let (mut ready, mut is_ready) = (VecDeque::new(), HashSet::new());
        let mut woken = self.touch(since);
        loop {
            // A key is in the list once, however often it was written.
            ready.extend(woken.into_iter().filter(|key| is_ready.insert(key.clone())));
            let Some(key) = ready.pop_front() else { return };
            is_ready.remove(&key);
            let before = self.draft.mark();
            self.serve_queue(&key);
            woken = self.touch(before);
            // Its waiters have just had their turn.
            woken.retain(|other| *other != key);
        }
    }

    /// Breaks the watches of what has changed since a mark, and returns the keys with waiters.
    fn touch(&self, since: Mark) -> Vec<UserKey> {
        let (changes, wakeups) = (self.draft.changes_since(since), self.draft.wakeups_since(since));
        self.evaluator.interests.touch(self.region(), changes, wakeups)
    }

    /// Serves the waiters for what a key holds now.
    fn serve_queue(&mut self, key: &UserKey) {
        // Whatever it holds: the wait of a consumer ends with an error when its group is gone.
        let groups = self.evaluator.interests.with_queue(self.region(), key, |it| it.groups());
        groups.iter().flatten().for_each(|lane| self.serve_lane(key, lane));
        match self.supply(key).kind {
            Some(KeyType::Stream) => self.serve_lane(key, &Lane::Read),
            Some(kind) if is_popped(kind) => self.serve_lane(key, &Lane::Pop(kind)),
            _ => {}
        }
    }

    /// Serves the waiters of a lane in their order, while there is something.
    fn serve_lane(&mut self, key: &UserKey, lane: &Lane) {
        let (interests, region) = (&self.evaluator.interests, self.region());
        let (mut last, mut promised) = (None, 0);
        while let Some((turn, waiter)) = interests.next_waiter(region, (key, lane), last) {
            last = Some(turn);
            // A waiter that is only told of the data is promised one element.
            let is_exhausted = || self.supply(key).elements.is_none_or(|count| count <= promised);
            if matches!(lane, Lane::Pop(_)) && is_exhausted() {
                if promised > 0 {
                    interests.with_queue(region, key, |queue| queue.has_passed_over = true);
                }
                return;
            }
            match self.serve(&waiter, key) {
                Outcome::Claimed => promised += u64::from(!waiter.takes),
                Outcome::Gone => {}
                Outcome::Starved => return,
            }
        }
    }

    /// Runs the command of a parked waiter whose turn it is on `key`, and claims the waiter if it
    /// finds something.
    fn serve(&mut self, waiter: &Arc<Waiter>, key: &UserKey) -> Outcome {
        let mut state = waiter.lock();
        if !matches!(state.phase, Phase::Parked) {
            return Outcome::Gone;
        }
        let is_usable = |other: &Bytes| {
            *other == key.key || !self.is_ignored(waiter, other) && !self.overtakes(waiter, other)
        };
        let Some(statement) = statement(waiter, &state.args, is_usable) else {
            return Outcome::Gone;
        };
        let end = if self.draft.is_full() {
            End::Retry
        } else {
            self.draft.begin_request();
            let before = self.checkpoint();
            let reply = self.command(&statement).unwrap_or_else(|error| failure(&error));
            if is_nothing(&reply) || !waiter.takes {
                self.rollback(before);
            }
            if is_nothing(&reply) {
                return Outcome::Starved;
            }
            self.draft.hold(&reply);
            match self.deferral.take() {
                // One of its keys is locked. It keeps its place when it is submitted again.
                Some(_) => End::Retry,
                None if waiter.takes => End::Served(reply),
                None => End::Ready,
            }
        };
        state.phase = Phase::Claimed;
        self.evaluator.interests.unpark(self.region(), waiter, &state.args);
        self.effects.claimed.push((Arc::clone(waiter), end));
        Outcome::Claimed
    }

    /// Whether a key holds a type that a waiter ignores.
    fn is_ignored(&self, waiter: &Waiter, key: &Bytes) -> bool {
        let header = self.draft.view(waiter.namespace).type_and_expiry(key).ok().flatten();
        let wanted = waiter.command.blocks.map(|blocks| blocks.waits_for);
        !is_consumer(waiter) && header.is_some_and(|(kind, _)| Some(kind) != wanted)
    }

    /// Whether a waiter would take from a key what an earlier one waits for.
    fn overtakes(&self, waiter: &Waiter, key: &Bytes) -> bool {
        let key = UserKey::new(waiter.namespace, key.clone());
        let first = |queue: &mut Queue| queue.waiters().next().map(|first| first.id);
        let first = self.evaluator.interests.with_queue(self.region(), &key, first).flatten();
        waiter.command.is_write() && first.is_some_and(|first| first != waiter.id)
    }

    /// A key that cannot be read has nothing; the command that changed it has reported that.
    fn supply(&self, key: &UserKey) -> Supply {
        let view = self.draft.view(key.namespace);
        let kind = view.type_and_expiry(&key.key).ok().flatten().map(|(kind, _)| kind);
        let popped = kind.filter(|kind| is_popped(*kind));
        let collection = popped.and_then(|kind| view.open(&key.key, kind).ok().flatten());
        Supply { kind, elements: collection.map(|collection| collection.size()) }
    }
}

/// The waiter's command with only some of its keys; `None` if none is left.
fn statement(waiter: &Waiter, args: &[Bytes], keep: impl Fn(&Bytes) -> bool) -> Option<Statement> {
    let args = retain_awaited(waiter.command.keys, args, keep)?;
    Some(Statement { namespace: waiter.namespace, command: waiter.command, args })
}

/// Whether it reads for a consumer group. Its wait ends with an error when that is gone.
fn is_consumer(waiter: &Waiter) -> bool {
    let command = waiter.command;
    command.is_write() && command.blocks.is_some_and(|blocks| !is_popped(blocks.waits_for))
}

fn is_nothing(reply: &Reply) -> bool {
    matches!(reply, Reply::Nil | Reply::NilArray)
}

/// Whether waiters take the elements of this type away from each other.
fn is_popped(kind: KeyType) -> bool {
    matches!(kind, KeyType::List | KeyType::Zset)
}
