#![doc = include_str!("../README.md")]
//!
//! # Three stores
//!
//! This is `examples/map.rs`. It also needs `serde` with `derive`, and `serde_json`.
//!
//! ```ignore
#![doc = include_str!("../examples/map.rs")]
//! ```
//!
//! # Inside
//!
//! The Raft algorithm is openraft's. None of its types leaves this crate, and none of its formats
//! reaches a disk or a wire.
//!
//! ## Follow one write
//!
//! ```text
//!  Region::propose(epoch, [SET k v, INCR n])                               module
//!    1 serving? same epoch? queue has room?          ── no ─▶ refusal or   propose
//!                                                      misrouted, nothing
//!                                                      happened
//!    2 wait in the queue; the proposer packs the queue
//!      into one entry: epoch, hlc, seed, commands                          propose
//!    3 Raft appends it: readable at once in the tail cache                 group, log::tail
//!    4 the log writer merges the appends of all Regions,
//!      ONE batch, ONE fsync                                                log::writer
//!    5 a majority has it: committed                                        transport
//!    6 the Region's apply thread: machine.apply into one batch,
//!      applied index + membership + clock in the same write                apply
//!    7 readers may see it: shape, applied index and clock published        shape, published
//!    8 outcomes are split and sent to their submissions                    propose::in_flight
//!    9 the log grows; from time to time its applied part is purged        region::compact
//! ```
//!
//! A read is shorter: [`Region::read_now`] is a few atomic loads where the replica is the only
//! voter, and [`Region::read_index`] joins a round of confirmation where there are more
//! (`group::read`). [`Region::read_index_from_leader`] works on followers, too. All name the epoch
//! that the caller routed by, and the read itself goes through the Region, which looks at its epoch
//! once more when the work is done.
//!
//! ## The rules that everything rests on
//!
//! * **One write-ahead log holds both the logs and the data.** Entries and votes are synced,
//!   applying is not: after a crash the data is a prefix of what was applied, and the rest is
//!   applied again from the log before anything is served (`apply`).
//! * **Exactly once**: effects and applied index are one write.
//! * **A failed sync ends the process**: what is on the disk is unknown (`log::writer`).
//! * **A leader serves only after it has applied an entry of its own term** (`published`).
//! * **A command takes effect where its slots are**, or nowhere: the epoch is compared at propose,
//!   the range at apply (`propose`, `machine`).
//! * **A Region's shape has one owner**: records, published copy and slot table change together
//!   (`shape`).
//! * **What happened is never guessed**: a refusal means *nothing happened*, everything else is
//!   [`ProposeError::Unknown`].
//!
//! ## The modules, lowest first
//!
//! Each uses only those above it in this list; a test of the workspace holds that.
//!
//! | module | what it is |
//! | --- | --- |
//! | `base` | errors, metrics, tasks and clocks |
//! | `health` | whether a store may vote, lead and take writes |
//! | `config` | settings |
//! | `machine` | the seams to the state machine, and the loading of its rows |
//! | [`inspection`] | what tools ask of a running store, and the events that it keeps for them |
//! | `state` | what a store knows of each Region |
//! | [`transport`] | messages between stores, in one process or over gRPC |
//! | `log` | the logs of all groups |
//! | `apply` | from the log to the data |
//! | `snapshot` | a Region's data as files, and as one number |
//! | `group` | one Raft group: openraft, and where reads and writes enter it |
//! | `region` | one replica, as its users see it |
//! | `store` | all replicas and what they share |
//! | `operation` | what opens a store, and what changes a Region itself |

#[cfg(test)]
mod testing;

pub(crate) mod apply;
mod base;
mod config;
pub(crate) mod group;
mod health;
pub mod inspection;
pub(crate) mod log;
mod machine;
mod operation;
mod region;
pub(crate) mod snapshot;
mod state;
mod store;
pub mod transport;

pub use base::backoff::Backoff;
pub use base::blocking::{block_on, delay_at, spawn_blocking};
pub use base::clock::{Clock, SystemTimeSource, TimeSource};
pub use base::error::{Action, ProposeError, ReadError, StoreError};
pub use base::level::ActiveLevel;
pub use base::metrics;
pub use base::overtaking::Overtaking;
pub use base::random::SplitMix64;
pub use base::state_file;
pub use base::task;
pub use config::{Config, Execution, FatalError, FatalHook, SyncMode};
pub use group::propose::{Caller, Done, Progress};
pub use group::read::ReadPoint;
pub use health::fence;
pub use health::flow;
pub use health::monitor;
pub use machine::RegionEvent;
pub use machine::attachments::Attachments;
pub use machine::changes::{ChangeFeed, DataChange};
pub use machine::check::{CheckError, check_machine};
pub use machine::evaluator::Projection;
pub use machine::evaluator::{Evaluation, EvaluationContext, Evaluator};
pub use machine::loader;
pub use machine::{ApplyContext, ApplyError, Leadership, Outcome, Stamp, StateMachine};
pub use operation::lifecycle::record_restored;
pub use operation::reconcile::reconcile;
pub use operation::replay::{Replayed, replay};
pub use operation::split::SplitPlan;
pub use region::Trouble;
pub use region::{Region, Role, Status};
pub use store::{SlotTable, Store};
pub use transport::comparison::{Consistency, ReplicaDigest};
