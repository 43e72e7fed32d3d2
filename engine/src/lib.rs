//! One embedded RocksDB per store: nine column families, one WAL, batches with read-your-writes,
//! snapshots and recovery.
//!
//! This crate is the only one that names RocksDB. What the rest of NeoKV sees is an [`Engine`]:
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
//! | how a thread that must not wait reads a short range | [`budgeted_read`] |
//! | how a scan uses the cache, and jumps over deleted rows | [`scan`] |
//! | how a deleted million-element collection disappears | `orphans`, [`readers`] |
//! | how a log torn by a crash is told from a damaged one | [`recovery`] |
//! | whose directory it is | [`identity`] |
//! | when the space of deleted data returns | [`reclaim`] |
//! | what a full disk does | `space` |
//! | how a range of slots moves to another store | [`transfer`] |
//! | how the data of two stores are compared without sending them | `digest` |
//!
//! # The modules
//!
//! Each uses only those above it; a test of the workspace holds that.
//!
//! | module | what it is |
//! | --- | --- |
//! | `error`, `options`, `range`, `per_family` | what every other module speaks of |
//! | `simulation` | what a simulation controls |
//! | `reserve`, `ballast`, `steps` | how the free space is shared out, and compactions that fit it |
//! | [`histogram`], `token_bucket` | latency distributions, and limits on rates |
//! | `level0`, [`families`], `db` | RocksDB, opened and tuned |
//! | `permissions` | who may read a store's files |
//! | [`staging`] | a store that is being restored |
//! | `marker`, `copy` | which directory is a store, the lock on it, and a copy of it |
//! | [`wal`], [`recovery`], `synced` | what of the log is on the disk, before and after a crash |
//! | `padding` | zeros ahead of the log's writer, for cheaper syncs |
//! | `migrate` | the migration of a directory from format 1 |
//! | `deleted`, `misses` | deleted rows that scans pass, and blocks that they read |
//! | `read_probe` | whether a thread is waiting for a file read |
//! | `observer`, `foreign` | who is told of writes, and rows from elsewhere |
//! | `key_counts`, [`readers`], `rows` | what is in memory, and who reads it |
//! | `budget`, `source`, `stored`, `scan`, `cursor`, `read`, `fetch` | reading |
//! | `snapshot`, `budgeted_read` | reading one state |
//! | `batch`, `row_writes`, `overlay` | writing, and writing tentatively |
//! | `orphans`, `health` | RocksDB's work in the background |
//! | `engine` | all of them behind one type |
//! | `cached_read`, `read_pool` | leaving the wait for the disk to other threads |
//! | [`identity`], `maintenance`, `size`, `space`, [`sst`], `stats`, [`transfer`], `digest` | what else an engine can do |
//! | `debt` | postponed work, for flow control |
//! | `live_share`, [`reclaim`] | giving back the space of deleted data |
//!
//! # Example
//!
//! ```
//! use neokv_encoding::family::Family;
//! use neokv_engine::{Durability, Engine, Options, Read};
//!
//! let dir = tempfile::tempdir()?;
//! let engine = Engine::open(dir.path(), &Options::default())?;
//! let mut batch = engine.batch();
//! batch.put(Family::Metadata, b"key", b"value");
//! assert_eq!(batch.get(Family::Metadata, b"key")?.as_deref(), Some(&b"value"[..]));
//! assert!(engine.get(Family::Metadata, b"key")?.is_none(), "not written yet");
//! engine.write(batch, Durability::Synced)?;
//! assert!(engine.get(Family::Metadata, b"key")?.is_some());
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # What it is not
//!
//! It knows no Raft, no Redis command and no clock. It reads just enough of the stored formats to
//! filter orphans: versions and Region clocks. It has two threads of its own. One brings rows into
//! RocksDB, and the other compacts while space is short. RocksDB's do the other background work.

mod ballast;
mod batch;
mod budget;
mod budgeted_read;
mod cached_read;
mod copy;
mod cursor;
mod db;
pub mod debt;
mod deleted;
mod digest;
#[cfg(test)]
#[path = "../tests/it/disk_trace.rs"]
mod disk_trace;
mod engine;
mod error;
pub mod families;
mod fetch;
mod foreign;
mod health;
pub mod histogram;
pub mod identity;
mod key_counts;
#[cfg(test)]
#[path = "../../tests/tests/it/length.rs"]
mod length;
mod level0;
mod live_share;
#[cfg(test)]
#[path = "../tests/it/log_bytes.rs"]
mod log_bytes;
mod maintenance;
mod marker;
mod migrate;
mod misses;
mod observer;
mod options;
mod orphans;
mod overlay;
mod padding;
mod per_family;
pub mod permissions;
mod range;
mod read;
pub mod read_pool;
mod read_probe;
pub mod readers;
pub mod reclaim;
pub mod recovery;
pub mod reserve;
mod row_writes;
mod rows;
mod scan;
pub mod simulation;
mod size;
mod snapshot;
mod source;
mod space;
pub mod sst;
pub mod staging;
mod stats;
mod steps;
mod stored;
mod synced;
mod token_bucket;
pub mod transfer;
pub mod wal;

pub use batch::{Batch, LogBatch};
pub use budget::{ReadBudget, Tier};
pub use budgeted_read::BudgetedRead;
pub use cached_read::CachedRead;
pub use copy::copy_stopped;
pub use cursor::{Cursor, Iter};
pub use deleted::tombstones_skipped;
pub use digest::{Digest, FrozenEngine};
pub use engine::{Durability, Engine};
pub use error::{Action, EngineError, Result};
pub use fetch::RowKeys;
pub use foreign::ForeignRows;
pub use health::Health;
pub use neokv_encoding::family::Family;
pub use observer::{LocalRows, Observer, Write};
pub use options::{DamagedLog, Options};
pub use orphans::{OrphanGuard, OrphanStats};
pub use overlay::{BudgetedOverlay, Overlay, Savepoint, Unapplied};
pub use range::{Direction, KeyRange};
pub use read::{Read, Slice};
pub use row_writes::RowWrites;
pub use rows::RowStats;
pub use size::Compression;
pub use snapshot::Snapshot;
pub use space::Space;
pub use stats::{EngineStats, FamilyStats};
pub use synced::SyncedSequence;
pub use token_bucket::TokenBucket;
