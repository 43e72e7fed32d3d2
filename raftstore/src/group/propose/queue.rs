//! The submissions that wait for an entry, and how entries are cut from them.

mod fair;

use std::collections::VecDeque;

use tokio::time::Instant;

use super::answer::AnswerSender;
use super::quota::Share;
use crate::config::Config;
use crate::machine::attachments::Attachments;

/// Bounds of the queue and of entries; see [`Config`].
#[derive(Debug, Clone)]
pub(super) struct EntryLimits {
    pub(super) entry_bytes: usize,
    pub(super) entry_commands: usize,
    pub(super) queue_commands: usize,
    pub(super) command_bytes: usize,
}

impl From<&Config> for EntryLimits {
    fn from(config: &Config) -> EntryLimits {
        EntryLimits {
            entry_bytes: config.entry_bytes,
            entry_commands: config.entry_commands.max(1),
            queue_commands: config.queue_commands,
            command_bytes: config.command_bytes,
        }
    }
}

/// The consecutive commands of one caller.
pub(super) struct Submission<C, R> {
    /// What is to be done.
    pub(super) commands: Vec<C>,
    /// Weight of those commands.
    pub(super) weight: usize,
    /// Weight of the heaviest of them.
    pub(super) heaviest: usize,
    /// Whether one of them must be alone in its entry.
    pub(super) has_alone: bool,
    /// Version of the Region's epoch that the caller routed by.
    pub(super) version: u64,
    /// When the caller gives up.
    pub(super) deadline: Instant,
    /// Where its caller waits.
    pub(super) answer: AnswerSender<C, R>,
    /// Its bytes in the quota of the store.
    pub(super) share: Option<Share>,
    turn: fair::Turn,
}

/// Commands that come back from an entry, all of their caller's.
pub(super) struct Returned<C, R> {
    pub(super) commands: Vec<C>,
    pub(super) version: u64,
    pub(super) answer: AnswerSender<C, R>,
    pub(super) deadline: Instant,
}

impl<C, R> Submission<C, R> {
    /// A submission of these commands.
    pub(super) fn new(returned: Returned<C, R>, commands: &impl CommandTraits<C>) -> Self {
        let Returned { commands: all, version, answer, deadline } = returned;
        let (mut weight, mut heaviest, mut has_alone) = (0, 0, false);
        for command in &all {
            let bytes = commands.weight(command);
            weight += bytes;
            heaviest = heaviest.max(bytes);
            has_alone |= commands.alone(command);
        }
        let (share, turn) = (None, fair::Turn::New);
        Submission {
            commands: all,
            weight,
            heaviest,
            has_alone,
            version,
            deadline,
            answer,
            share,
            turn,
        }
    }
}

/// One caller's part of an entry.
pub(super) struct Waiter<C, R> {
    /// How many of the entry's commands are the caller's.
    pub(super) count: usize,
    /// The commands that did not fit into the entry. They go back to the caller.
    pub(super) rest: Vec<C>,
    /// The bytes of those in the quota of the store.
    pub(super) share: Option<Share>,
    pub(super) answer: AnswerSender<C, R>,
    pub(super) deadline: Instant,
}

/// The commands of the next entry and their callers.
pub(super) struct Draft<C, R> {
    pub(super) commands: Vec<C>,
    /// Weight of the commands.
    pub(super) bytes: usize,
    pub(super) waiters: Vec<Waiter<C, R>>,
}

impl<C, R> Draft<C, R> {
    /// The attachments of its commands. Each caller's part is the start of its submission.
    pub(super) fn attachments(&self) -> Attachments {
        Attachments::join(self.waiters.iter().map(|waiter| {
            (waiter.answer.caller.as_ref().map(|(caller, _)| caller.attachments()), waiter.count)
        }))
    }
}

/// What cutting an entry gave.
pub(super) struct Cut<C, R> {
    /// The next entry, if anything waits for one.
    pub(super) draft: Option<Draft<C, R>>,
    /// Submissions that were made for another version of the Region, or were abandoned.
    pub(super) stale: Vec<Submission<C, R>>,
    /// The credit that the entry takes.
    pub(super) cost: usize,
}

/// The submissions of one Region, in the order of their arrival unless they compete.
pub(super) struct Queue<C, R> {
    waiting: VecDeque<Submission<C, R>>,
    /// How many at the head were put back.
    returned: usize,
    bytes: usize,
    commands: usize,
    closed: bool,
    stalled: bool,
    /// Something came since [`Queue::release_memory`] looked last.
    busy: bool,
    clock: fair::VirtualClock,
}

impl<C, R> Default for Queue<C, R> {
    fn default() -> Self {
        Queue {
            waiting: VecDeque::new(),
            returned: 0,
            bytes: 0,
            commands: 0,
            closed: false,
            stalled: false,
            busy: false,
            clock: fair::VirtualClock::default(),
        }
    }
}

/// What the queue must know of a command: the state machine's answers.
pub(super) trait CommandTraits<C> {
    /// Weight in bytes.
    fn weight(&self, command: &C) -> usize;
    /// Whether it must be alone in its entry.
    fn alone(&self, command: &C) -> bool;
}

impl<C, R> Queue<C, R> {
    /// Bytes waiting.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether nothing waits.
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Whether no submission will come any more.
    pub(super) fn is_closed(&self) -> bool {
        self.closed
    }

    /// Whether the disk is full: nothing may wait for an entry.
    pub(super) fn is_stalled(&self) -> bool {
        self.stalled
    }

    /// Whether so many commands more may wait. One submission always may, however large.
    pub(super) fn has_room(&self, commands: usize, limits: &EntryLimits) -> bool {
        self.waiting.is_empty() || self.commands + commands <= limits.queue_commands
    }

    /// Adds a submission at the end.
    pub(super) fn push(&mut self, submission: Submission<C, R>) {
        self.count_in(&submission);
        self.waiting.push_back(submission);
    }

    /// Puts submissions that were taken, in this order, back to the head, behind those that were
    /// put back before.
    pub(super) fn put_back(&mut self, submissions: Vec<Submission<C, R>>) {
        for mut submission in submissions {
            submission.turn = fair::Turn::Paid;
            self.count_in(&submission);
            self.waiting.insert(self.returned, submission);
            self.returned += 1;
        }
    }

    /// Refuses further submissions and returns those that wait.
    pub(super) fn close(&mut self) -> Vec<Submission<C, R>> {
        self.closed = true;
        self.drain()
    }

    /// The disk is full (`true`) or writable again. While it is full nothing waits: returns what
    /// did.
    pub(super) fn stall(&mut self, full: bool) -> Vec<Submission<C, R>> {
        self.stalled = full;
        if full { self.drain() } else { Vec::new() }
    }

    /// Takes everything out.
    pub(super) fn drain(&mut self) -> Vec<Submission<C, R>> {
        (self.bytes, self.commands, self.returned) = (0, 0, 0);
        self.waiting.drain(..).collect()
    }

    /// Called once in a while: a queue that is empty and that nothing came to since the last call
    /// gives its memory back. Whether that is so.
    pub(super) fn release_memory(&mut self) -> bool {
        let is_idle = !std::mem::take(&mut self.busy) && self.waiting.is_empty();
        if is_idle {
            self.waiting = VecDeque::new();
        }
        is_idle
    }

    /// For how many submissions there is memory.
    #[cfg(test)]
    pub(super) fn capacity(&self) -> usize {
        self.waiting.capacity()
    }

    /// Takes out what has waited too long.
    pub(super) fn expired(&mut self, now: Instant) -> Vec<Submission<C, R>> {
        self.take_if(|submission| submission.deadline <= now)
    }

    fn take_if(&mut self, is_taken: impl Fn(&Submission<C, R>) -> bool) -> Vec<Submission<C, R>> {
        if !self.waiting.iter().any(&is_taken) {
            return Vec::new();
        }
        let returned = self.waiting.iter().take(self.returned).filter(|it| !is_taken(it)).count();
        let (taken, kept): (Vec<_>, Vec<_>) = self.drain().into_iter().partition(is_taken);
        kept.into_iter().for_each(|submission| self.push(submission));
        self.returned = returned;
        taken
    }

    /// Cuts the next entry from the head, for this version of the Region, within `credit`.
    pub(super) fn cut(
        &mut self,
        version: u64,
        credit: usize,
        limits: &EntryLimits,
        traits: &impl CommandTraits<C>,
    ) -> Cut<C, R> {
        let mut draft = Draft { commands: Vec::new(), bytes: 0, waiters: Vec::new() };
        let (mut stale, mut cost) = (Vec::new(), 0);
        while let Some(next) = self.waiting.front_mut() {
            if next.version != version || next.answer.is_abandoned() {
                stale.extend(self.pop());
                continue;
            }
            let fits = draft.bytes + next.weight <= limits.entry_bytes
                && draft.commands.len() + next.commands.len() <= limits.entry_commands;
            let whole = fits && !next.has_alone;
            let with_next = cost + next.cost(limits);
            if with_next > credit {
                break;
            } else if !whole && !draft.commands.is_empty() {
                next.turn.keep_first();
                break;
            }
            cost = with_next;
            let Some(next) = self.pop() else { break };
            if whole {
                join(&mut draft, next);
            } else {
                first_part(&mut draft, next, limits, traits);
                break;
            }
        }
        let draft = (!draft.commands.is_empty()).then_some(draft);
        self.clock.advance(cost);
        Cut { draft, stale, cost }
    }

    fn count_in(&mut self, submission: &Submission<C, R>) {
        self.bytes += submission.weight;
        self.commands += submission.commands.len();
        self.busy = true;
    }

    fn pop(&mut self) -> Option<Submission<C, R>> {
        let next = self.waiting.pop_front()?;
        self.returned = self.returned.saturating_sub(1);
        self.bytes -= next.weight;
        self.commands -= next.commands.len();
        Some(next)
    }
}

/// Adds a whole submission to the draft.
fn join<C, R>(draft: &mut Draft<C, R>, mut next: Submission<C, R>) {
    let count = next.commands.len();
    draft.bytes += next.weight;
    if draft.commands.is_empty() {
        draft.commands = next.commands;
    } else {
        draft.commands.append(&mut next.commands);
    }
    let (answer, deadline) = (next.answer, next.deadline);
    // Here, the submission gives its share of the quota back.
    draft.waiters.push(Waiter { count, rest: Vec::new(), share: None, answer, deadline });
}

/// Moves the first commands of a submission into the empty draft: as many as may share an entry, at
/// least one.
fn first_part<C, R>(
    draft: &mut Draft<C, R>,
    mut next: Submission<C, R>,
    limits: &EntryLimits,
    traits: &impl CommandTraits<C>,
) {
    let mut bytes = 0;
    let mut count = 0;
    for command in &next.commands {
        let weight = traits.weight(command);
        let alone = traits.alone(command);
        let full = bytes + weight > limits.entry_bytes || count >= limits.entry_commands;
        if count > 0 && (alone || full) {
            break;
        }
        bytes += weight;
        count += 1;
        if alone {
            break;
        }
    }
    let rest = next.commands.split_off(count);
    draft.commands = next.commands;
    draft.bytes = bytes;
    let (answer, deadline) = (next.answer, next.deadline);
    // What does not fit is held as long as the entry is on its way.
    let mut share = next.share.filter(|_| !rest.is_empty());
    if let Some(share) = &mut share {
        share.shrink(next.weight - bytes);
    }
    draft.waiters.push(Waiter { count, rest, share, answer, deadline });
}

#[cfg(test)]
mod tests;
