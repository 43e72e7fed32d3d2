//! From waiting submissions to log entries, and from an entry's outcomes back to its submissions.
//!
//! ```text
//!   connection A: [SET SET: a run of writes] ─┐ submission
//!   connection B: [INCR] ─────────────────────┤ queue (bounded in bytes and commands)
//!   connection C: [LPUSH HSET] ───────────────┘
//!                             │ proposer task: the queue, up to 1 MiB, stamped (hlc, seed)
//!                             ▼
//!                  one log entry ──▶ Raft ──▶ apply ──▶ outcomes, split back to A, B, C in order
//! ```
//!
//! An entry costs an append, a share of an fsync and an apply write, whether it holds one command
//! or four thousand. So submissions are batched while disks or cores are busy, and entries grow
//! with the load. They are never held back because an earlier entry is on the wire: on idle stores
//! a write takes one round trip, however many are in flight.
//!
//! # Order
//!
//! The commands of one submission take effect in order, because its caller has only one at a time:
//! of a submission that does not fit into one entry (or holds a command that must be alone in its
//! entry), the first commands go, and the caller gets the others back together with the outcomes
//! ([`Progress`]) and submits them again. Under [overload](crate::health::flow), the submissions of
//! different clients take fair turns.
//!
//! # The fence
//!
//! A caller says which epoch of the Region it routed by. A submission with another one than the
//! Region has is not proposed: its commands come back as [`Done::Misrouted`], at once, or when its
//! turn comes if the Region changed while it waited. Entries carry the epoch. Between proposal and
//! apply the Region may change once more; apply checks each command and gives those that no longer
//! belong to the Region no effect, and they come back the same way. So a command takes effect where
//! its slots are, once, or nowhere.
//!
//! # Entries with large effects
//!
//! How much an entry does is known only when it is applied. A machine may stop within an entry
//! whose effects have become large, and leave the commands behind that point out; they have no
//! effect, on any replica. They are proposed again: a caller that got some outcomes gets its other
//! commands back, one that got none is put back to the head of the queue, so that it is the first
//! of the next entry and no caller starves.
//!
//! # Errors and deadlines
//!
//! Refusals before the log are definite: nothing happened. Once an entry was handed to Raft and its
//! fate is not known (leadership lost, group dead, disk full, deadline passed), the answer is
//! [`ProposeError::Unknown`] and it is not retried here. A submission that waits too long is
//! refused.
//!
//! Modules, each using only those before it: [`caller`] who submits and what comes back, [`quota`]
//! how much may wait in the whole store, [`answer`] the way back, [`window`] how much may be in
//! flight, [`round`] when the next entry leaves, [`queue`] the submissions and how entries are cut
//! from them, [`in_flight`] entries on their way, [`proposer`] the task.
//!
//! [`ProposeError::Unknown`]: crate::ProposeError::Unknown

mod answer;
mod caller;
mod in_flight;
mod proposer;
mod queue;
mod quota;
mod round;
mod window;

pub(crate) use answer::{AnswerReceiver, UntakenReplies};
pub use caller::{Caller, Done, Progress};
pub(crate) use proposer::{EvaluationParts, EvaluatorSlot, Proposer, ProposerParts};
pub(crate) use quota::QueueQuota;
pub(crate) use round::Rounds;
