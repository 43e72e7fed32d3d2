//! A client that waits in a blocking command, as its leader sees it.
//!
//! ```text
//! Submitted ──nothing there──► Parked ──an entry serves it──► Claimed ──entry settled──► Ended
//!     └──────────────────────────┴──timeout, disconnect, CLIENT UNBLOCK──► Cancelled
//! ```
//!
//! Only a waiter that is not claimed can be cancelled. So an element is never both popped for a
//! client and refused by its timeout.
//!
//! The waiters of a key form a [`queue`], and an evaluation [serves](serve) them.

pub(super) mod queue;
mod serve;

use std::time::Duration;

use bytes::Bytes;
use neokv_engine::simulation;
use neokv_resp::Reply;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use crate::command::Command;
use crate::machine::Statement;

/// One attempt of a blocking command.
pub struct Waiter {
    /// Unique on this node.
    pub id: u64,
    /// Its place in the queues of its keys.
    pub(in crate::evaluate) arrived: u64,
    /// Whether it takes the data, or is only told that there is some.
    pub(in crate::evaluate) takes: bool,
    /// Whether its command has been parked before, here or on another leader.
    pub(in crate::evaluate) is_resumed: bool,
    pub(in crate::evaluate) namespace: u32,
    pub(in crate::evaluate) command: &'static Command,
    state: Mutex<State>,
    changed: Notify,
}

/// How the wait of a claimed waiter has ended.
#[derive(Debug)]
pub enum End {
    /// This is its reply.
    Served(Reply),
    /// There is data, which it has not taken.
    Ready,
    /// Nothing happened; it must be submitted again.
    Retry,
    /// The entry that served it may or may not take effect.
    Unknown,
}

pub(in crate::evaluate) struct State {
    pub(in crate::evaluate) phase: Phase,
    pub(in crate::evaluate) args: Vec<Bytes>,
    /// The Region in whose queues it stands or has stood.
    pub(in crate::evaluate) parked_in: Option<u64>,
    /// How long after it was parked it may find data without a write.
    pub(in crate::evaluate) due_in: Option<Duration>,
}

#[derive(Debug)]
pub(in crate::evaluate) enum Phase {
    Submitted,
    Parked,
    Claimed,
    Ended(End),
    Cancelled,
}

impl Waiter {
    pub(in crate::evaluate) fn new(
        id: u64,
        statement: Statement,
        arrived: u64,
        takes: bool,
        is_resumed: bool,
    ) -> Waiter {
        let Statement { namespace, command, args } = statement;
        let state =
            Mutex::new(State { phase: Phase::Submitted, args, parked_in: None, due_in: None });
        let changed = Notify::new();
        Waiter { id, arrived, takes, is_resumed, namespace, command, state, changed }
    }

    /// An evaluation holds this while it runs the command, so that it is not cancelled meanwhile.
    pub(in crate::evaluate) fn lock(&self) -> MutexGuard<'_, State> {
        simulation::lock(&self.state)
    }

    /// Whether serving it changes data.
    pub fn writes(&self) -> bool {
        self.takes && self.command.is_write()
    }

    /// Whether an evaluation has found nothing for it.
    pub fn has_parked(&self) -> bool {
        self.lock().parked_in.is_some()
    }

    /// How long after it was parked it must run again, as XREADGROUP with CLAIM must.
    pub(crate) fn due_in(&self) -> Option<Duration> {
        self.lock().due_in
    }

    /// The words with which it waits.
    pub fn args(&self) -> Vec<Bytes> {
        self.lock().args.clone()
    }

    /// Stops waiting. False if an entry has claimed it, or its wait has ended.
    pub fn cancel(&self) -> bool {
        let mut state = self.lock();
        let is_free = !matches!(state.phase, Phase::Claimed | Phase::Ended(_));
        if is_free {
            state.phase = Phase::Cancelled;
        }
        is_free
    }

    /// Ends the wait of a claimed waiter.
    pub(in crate::evaluate) fn end(&self, end: End) {
        self.lock().phase = Phase::Ended(end);
        self.changed.notify_one();
    }

    /// Has a parked waiter submitted again.
    pub(in crate::evaluate) fn retry(&self) {
        let mut state = self.lock();
        if matches!(state.phase, Phase::Parked) {
            state.phase = Phase::Ended(End::Retry);
            self.changed.notify_one();
        }
    }

    /// Returns when its wait has ended.
    pub async fn ended(&self) {
        while !matches!(self.lock().phase, Phase::Ended(_)) {
            self.changed.notified().await;
        }
    }

    /// How its wait has ended, if it has.
    pub fn take_end(&self) -> Option<End> {
        match std::mem::replace(&mut self.lock().phase, Phase::Cancelled) {
            Phase::Ended(end) => Some(end),
            _ => None,
        }
    }
}
