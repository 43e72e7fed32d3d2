//! Parking blocking commands, and serving them when their keys change.
//!
//! A waiter's pop follows the write that feeds it in the same entry, behind the whole transaction
//! or script. So a hand-over costs one commit, and nobody overtakes.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use neokv_encoding::key::UserKey;
use neokv_encoding::metadata::DataType;
use neokv_resp::Reply;

use super::run::{Run, failure};
use super::waiter::{End, Phase, Waiter};
use crate::command::CommandResult;
use crate::command::declare::keys::retain_awaited;
use crate::machine::{Mark, Statement};

/// What a key holds for its waiters.
struct Supply {
    kind: Option<DataType>,
    /// Of a list or a sorted set, the number of its elements.
    elements: Option<u64>,
}

impl Run<'_> {
    /// Runs a blocking command that was submitted, and parks it if there is nothing.
    pub(super) fn block(&mut self, id: u64) -> CommandResult {
        let waiter = self.evaluator.waiters.lock().get(&id).cloned();
        // Its client has gone.
        let Some(waiter) = waiter else { return Ok(Reply::NilArray) };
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
        if !waiter.takes {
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
    pub(super) fn propagate(&mut self, since: Mark) {
        let mut ready = VecDeque::from(self.touch(since));
        while let Some(key) = ready.pop_front() {
            let before = self.draft.mark();
            self.serve_queue(&key);
            let mut changed = self.touch(before);
            // Its waiters have just had their turn.
            changed.retain(|other| *other != key);
            changed.dedup();
            ready.extend(changed);
        }
    }

    /// Breaks the watches of what has changed since a mark, and returns the keys with waiters.
    fn touch(&self, since: Mark) -> Vec<UserKey> {
        let (changes, signals) = (self.draft.changes_since(since), self.draft.signals_since(since));
        self.evaluator.interests.touch(self.region(), changes, signals)
    }

    /// Serves the waiters of a key in the order of their arrival, while there is something.
    fn serve_queue(&mut self, key: &UserKey) {
        let (mut place, mut promised, mut supply) = (None, 0, self.supply(key));
        while let Some(waiter) = self.evaluator.interests.next_waiter(self.region(), key, place) {
            place = Some((waiter.arrived, waiter.id));
            if supply.elements.is_some_and(|elements| elements <= promised) {
                self.evaluator.interests.pass_over(self.region(), key);
                return;
            }
            let Some(wanted) = waiter.command.blocks.map(|blocks| blocks.waits_for) else {
                continue;
            };
            if (supply.kind != Some(wanted) && !is_consumer(&waiter)) || !self.serve(&waiter, key) {
                continue;
            }
            promised += u64::from(!waiter.takes);
            supply = self.supply(key);
            if is_popped(wanted) && supply.kind.is_none() {
                return;
            }
        }
    }

    /// Runs the command of a parked waiter whose turn it is on `key`, and claims the waiter if it
    /// finds something.
    fn serve(&mut self, waiter: &Arc<Waiter>, key: &UserKey) -> bool {
        let mut state = waiter.lock();
        if !matches!(state.phase, Phase::Parked) {
            return false;
        }
        let is_usable = |other: &Bytes| {
            *other == key.key || !self.is_ignored(waiter, other) && !self.overtakes(waiter, other)
        };
        let Some(statement) = statement(waiter, &state.args, is_usable) else { return false };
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
                return false;
            }
            self.draft.hold(&reply);
            if waiter.takes { End::Served(reply) } else { End::Ready }
        };
        state.phase = Phase::Claimed;
        self.evaluator.interests.unpark(self.region(), waiter, &state.args);
        self.effects.claimed.push((Arc::clone(waiter), end));
        true
    }

    /// Whether a key holds a type that a waiter ignores.
    fn is_ignored(&self, waiter: &Waiter, key: &Bytes) -> bool {
        let header = self.draft.view(waiter.namespace).header(key).ok().flatten();
        let wanted = waiter.command.blocks.map(|blocks| blocks.waits_for);
        !is_consumer(waiter) && header.is_some_and(|(kind, _)| Some(kind) != wanted)
    }

    /// Whether a waiter would take from a key what an earlier one waits for.
    fn overtakes(&self, waiter: &Waiter, key: &Bytes) -> bool {
        let key = UserKey::new(waiter.namespace, key.clone());
        let first = self.evaluator.interests.next_waiter(self.region(), &key, None);
        waiter.command.is_write() && first.is_some_and(|first| first.id != waiter.id)
    }

    /// A key that cannot be read has nothing; the command that changed it has reported that.
    fn supply(&self, key: &UserKey) -> Supply {
        let view = self.draft.view(key.namespace);
        let kind = view.header(&key.key).ok().flatten().map(|(kind, _)| kind);
        let popped = kind.filter(|kind| is_popped(*kind));
        let collection = popped.and_then(|kind| view.collection(&key.key, kind).ok().flatten());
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
fn is_popped(kind: DataType) -> bool {
    matches!(kind, DataType::List | DataType::Zset)
}
