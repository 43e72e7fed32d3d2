//! The caller of a proposal, and the results that it gets back.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use neokv_encoding::region::Descriptor;

use crate::machine::Outcome;
use crate::machine::attachments::Attachments;

/// The client on whose behalf writes are proposed. Clones share it.
///
/// A client that times out closes its connection and sends the write again. If the first copy still
/// waits in the queue, it must not take effect as well.
#[derive(Debug, Clone, Default)]
pub struct Caller(Arc<AtomicBool>, Attachments, Option<u32>);

impl Caller {
    /// How long a write may wait and still be proposed for a client that has left.
    pub const GRACE: Duration = Duration::from_secs(1);

    /// The client has given up waiting for its replies, and may send its writes again.
    pub fn leave(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    /// Whether [`leave`](Self::leave) was called.
    pub fn has_left(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    /// Puts the writes of this clone under flow control, in the share of a tenant. They may then
    /// overtake each other. All other writes are the store's own, and go first.
    #[must_use]
    pub fn of_tenant(self, tenant: u32) -> Caller {
        Caller(self.0, self.1, Some(tenant))
    }

    pub(super) fn tenant(&self) -> Option<u32> {
        self.2
    }

    /// Sets the attachments of the commands that are proposed with this clone.
    pub fn attach(&mut self, attachments: Attachments) {
        self.1 = attachments;
    }

    /// What [`attach`](Self::attach) has set.
    pub fn attachments(&self) -> &Attachments {
        &self.1
    }
}

/// What has become of one command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Done<C, R> {
    /// It was carried out; its answer.
    Reply(R),
    /// It was not carried out, because the Region has another shape than the caller saw, or its
    /// replica has left this store. Nothing happened; route it again, by
    /// [`Store::region_of_slot`](crate::Store::region_of_slot).
    Misrouted {
        /// The command.
        command: C,
        /// The Region that refused it, as it is. Of a replica that has left this store, as it was
        /// last: its slots lead elsewhere.
        descriptor: Arc<Descriptor>,
    },
    /// It was not carried out, because it has turned out to need a slot of another Region.
    Needs {
        /// That slot.
        slot: u16,
    },
}

impl<C, R> Done<C, R> {
    /// The answer, if the command was carried out.
    pub fn into_reply(self) -> Option<R> {
        match self {
            Done::Reply(reply) => Some(reply),
            Done::Misrouted { .. } | Done::Needs { .. } => None,
        }
    }

    /// What an outcome in the Region of this descriptor means for a command.
    pub fn of(outcome: Outcome<R>, command: C, descriptor: &Arc<Descriptor>) -> Done<C, R> {
        match outcome {
            Outcome::Reply(reply) => Done::Reply(reply),
            Outcome::Misrouted => Done::Misrouted { command, descriptor: Arc::clone(descriptor) },
            Outcome::Needs { slot } => Done::Needs { slot },
        }
    }
}

/// How far a submission has come.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Progress<C, R> {
    /// What has become of the first commands, in order: at least one.
    pub done: Vec<Done<C, R>>,
    /// The commands behind them, in order. Nothing of them has happened; submit them again.
    pub rest: Vec<C>,
}
