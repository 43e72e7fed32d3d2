//! Multi-Raft over one engine: many replicated logs, one writer, one fsync.
//!
//! A [`Store`] holds this machine's replicas of any number of [`Region`]s. Each Region is a Raft
//! group over a range of slots; what its log entries *do* is behind the trait [`StateMachine`]. The
//! Raft algorithm itself is openraft's; none of its types leaves this crate, and none of its
//! formats reaches a disk or a wire.
//!
//! # Follow one write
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
//! ([`mod@read`]). [`Region::read_index_from_leader`] works on followers, too. All name the epoch
//! that the caller routed by, and the read itself goes through the Region, which looks at its epoch
//! once more when the work is done.
//!
//! # The rules that everything rests on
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
//! # The modules, lowest first
//!
//! Each uses only those above it in this list; a test of the workspace holds that.
//!
//! | module | what it is |
//! | --- | --- |
//! | `mailbox`, `task`, `blocking`, `panics`, `random`, `metrics` | plumbing |
//! | `backoff` | retries, also for the crates above |
//! | `clock` | the one clock of a store |
//! | `region_clock` | the time of one Region |
//! | `overtaking` | reads that do not wait for a long evaluation |
//! | [`state_file`] | small files that are replaced atomically |
//! | `level` | the active format level |
//! | [`fence`] | keeps stale and cloned directories out |
//! | [`monitor`] | what other stores report, and whether this one may lead |
//! | `config`, `error` | settings, errors |
//! | `changes` | what apply has changed, for an observer |
//! | `flow` | the rate at which writes are admitted |
//! | `loader` | bringing the rows of commands into memory |
//! | `attachments` | what the evaluator must know of the clients of commands |
//! | `machine`, `evaluator`, `check` | the seams to the state machine |
//! | `runtime` | the tasks, timers and channels that openraft runs on |
//! | `types` | openraft's types, and the bridge to stored ones |
//! | `ranges`, `records` | arithmetic on key ranges, the records of Regions |
//! | `ownership` | ranges that change hands |
//! | `space` | waiting for a full disk |
//! | [`inspection`] | what tools ask of a running store, and the events that it keeps for them |
//! | `sleep` | whether a replica hibernates |
//! | `published`, `shape` | what readers of a Region see |
//! | `transport` | messages between stores, in one process or over gRPC |
//! | `log` | the logs of all groups |
//! | `apply` | from the log to the data |
//! | `snapshot` | a Region's data as files |
//! | `digest` | a Region's data in one number |
//! | `group` | one Raft group: openraft and its traits |
//! | `read`, `propose` | where reads and writes enter |
//! | `region` | one replica, as its users see it |
//! | `store` | all replicas and what they share |
//! | `operation` | what changes a Region itself |
//! | `reconcile` | replicas that the routes give to a store, or take from it |
//! | `open` | how a store opens |
//! | `replay` | what a start applies, for tools |
//!
//! # Example
//!
//! `examples/counter.rs` is a whole state machine and a store of one Region in a hundred lines.
//!
//! # What it is not
//!
//! Nothing here decides *when* to split, merge or move a Region; that is for the scheduler.

#[cfg(test)]
mod testing;

pub(crate) mod apply;
mod attachments;
mod backoff;
mod blocking;
mod changes;
mod check;
mod clock;
mod config;
pub(crate) mod digest;
mod error;
mod evaluator;
pub mod fence;
pub mod flow;
pub(crate) mod group;
pub mod inspection;
mod level;
pub mod loader;
pub(crate) mod log;
mod machine;
mod mailbox;
pub mod metrics;
pub mod monitor;
mod open;
mod operation;
mod overtaking;
mod ownership;
mod panics;
pub(crate) mod propose;
pub(crate) mod published;
mod random;
mod ranges;
pub(crate) mod read;
mod reconcile;
mod records;
mod region;
mod region_clock;
mod replay;
mod runtime;
pub(crate) mod shape;
mod sleep;
pub(crate) mod snapshot;
mod space;
pub mod state_file;
mod store;
pub mod task;
pub mod transport;
pub(crate) mod types;

pub use attachments::Attachments;
pub use backoff::Backoff;
pub use blocking::{block_on, delay_at, spawn_blocking};
pub use changes::{ChangeFeed, DataChange};
pub use check::{CheckError, check_machine};
pub use clock::{Clock, SystemTimeSource, TimeSource};
pub use config::{Config, Execution, FatalError, FatalHook, SyncMode};
pub use error::{Action, ProposeError, ReadError, StoreError};
pub use evaluator::Projection;
pub use evaluator::{Evaluation, EvaluationContext, Evaluator};
pub use level::ActiveLevel;
pub use machine::RegionEvent;
pub use machine::{ApplyContext, ApplyError, Leadership, Outcome, Stamp, StateMachine};
pub use operation::lifecycle::record_restored;
pub use operation::split::SplitPlan;
pub use overtaking::Overtaking;
pub use propose::{Caller, Done, Progress};
pub use random::SplitMix64;
pub use read::ReadPoint;
pub use reconcile::reconcile;
pub use region::Trouble;
pub use region::{Region, Role, Status};
pub use replay::{Replayed, replay};
pub use store::{SlotTable, Store};
pub use transport::comparison::{Consistency, ReplicaDigest};
