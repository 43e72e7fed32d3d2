#![doc = include_str!("../README.md")]
//!
//! # Inside
//!
//! This is the only crate of NeoKV that names RocksDB.
//!
//! ```text
//!        log writer thread              apply thread               any thread
//!              │ LogBatch, Synced             │ Batch, Buffered        │ get, Snapshot, Cursor
//!              ▼                              ▼                        ▼
//!  ┌─────────────────────────────────── Engine ──────────────────────────────────────────────┐
//!  │ one write-ahead log, in the order of the writes                                         │
//!  │ memtables and files of: default · raft_log · raft_state · region · metadata · subkey .. │
//!  └─────────────────────────────────────────────────────────────────────────────────────────┘
//! ```
//!
//! | to learn | read |
//! | --- | --- |
//! | how the data are stored, and why RocksDB is tuned as it is | [`families`] |
//! | how a write becomes durable without holding up the other writer | [`families`], [`Engine::write`] |
//! | where applied rows are before they are in RocksDB, and which of them a read sees | `rows` |
//! | how a thread that must not wait reads a short range | [`BudgetedRead`] |
//! | how a scan uses the cache, and jumps over deleted rows | `read::scan` |
//! | how a deleted million-element collection disappears | `engine::orphans`, [`readers`] |
//! | how a log torn by a crash is told from a damaged one | [`recovery`] |
//! | whose directory it is | [`identity`] |
//! | when the space of deleted data returns | [`reclaim`] |
//! | what a full disk does | `space` |
//! | how a range of slots moves to another store | [`transfer`] |
//! | how the data of two stores are compared without sending them | [`Digest`] |
//!
//! ## The modules
//!
//! Each uses only those above it; a test of the workspace holds that.
//!
//! | module | what it is |
//! | --- | --- |
//! | `base` | errors, options, key ranges, a histogram and a token bucket |
//! | [`simulation`] | what a simulation controls |
//! | `rocks` | RocksDB, opened and tuned |
//! | `disk` | the directory, and the space on its disk |
//! | [`recovery`] | what of the log is on the disk, before and after a crash; older formats |
//! | `observer` | how a feature learns of writes |
//! | `rows` | what is in memory, and who reads it |
//! | `read` | look-ups, cursors, snapshots and budgets |
//! | `write` | batches, and tentative writes |
//! | `engine` | all of them behind one type, and its work in the background |
//! | [`read_pool`] | leaving the wait for the disk to other threads |
//! | `space` | sizes, a full disk, and giving back the space of deleted data |
//! | [`transfer`] | moving ranges to another store, and comparing them |
//!
//! It has two threads of its own. One brings rows into RocksDB, and the other compacts while space
//! is short. RocksDB's do the other background work.

mod base;
mod disk;
#[cfg(test)]
#[path = "../tests/it/disk_trace.rs"]
mod disk_trace;
mod engine;
#[cfg(test)]
#[path = "../../tests/tests/it/length.rs"]
mod length;
#[cfg(test)]
#[path = "../tests/it/log_bytes.rs"]
mod log_bytes;
mod observer;
mod read;
pub mod read_pool;
pub mod recovery;
mod rocks;
mod rows;
pub mod simulation;
mod space;
pub mod transfer;
mod write;

pub use base::error::{Action, EngineError, Result};
pub use base::histogram;
pub use base::options::{DamagedLog, Options};
pub use base::range::{Direction, KeyRange};
pub use base::token_bucket::TokenBucket;
pub use disk::copy::copy_stopped;
pub use disk::permissions;
pub use disk::reserve;
pub use disk::staging;
pub use engine::cached_read::CachedRead;
pub use engine::debt;
pub use engine::identity;
pub use engine::orphans::{OrphanGuard, OrphanStats};
pub use engine::stats::{EngineStats, FamilyStats};
pub use engine::{Durability, Engine};
pub use neokv_encoding::family::Family;
pub use observer::{Before, LocalRows, Observer, RowChange, Write};
pub use read::budget::{ReadBudget, Tier};
pub use read::budgeted_read::BudgetedRead;
pub use read::cursor::{Cursor, Iter};
pub use read::deleted::tombstones_skipped;
pub use read::fetch::RowKeys;
pub use read::foreign::ForeignRows;
pub use read::snapshot::Snapshot;
pub use read::{Read, Slice};
pub use recovery::synced::SyncedSequence;
pub use rocks::families;
pub use rocks::health::Health;
pub use rows::RowStats;
pub use rows::key_counts::SlotTotals;
pub use rows::readers;
pub use space::Space;
pub use space::reclaim;
pub use space::size::Compression;
pub use space::sst;
pub use transfer::digest::{Digest, FrozenEngine};
pub use write::batch::{Batch, LogBatch};
pub use write::overlay::{BudgetedOverlay, Overlay, Savepoint, Unapplied};
pub use write::row_writes::RowWrites;
