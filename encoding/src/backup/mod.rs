//! The files of a backup.
//!
//! ```text
//! manifests/ID   magic 8 · version 1 · checksum 32 · BackupManifest
//!                    │ names each data file by its SHA-256
//!                    ▼
//! data/SHA-256   magic 8 · version 1 · family · length 4 · rows, compressed with LZ4
//!
//! journal/NAME   magic 8 · version 1 · checksum 32 · JournalSegment
//! ```
//!
//! Data files are immutable, so backups share those that have not changed.
//!
//! * [`rows`]: a run of rows, as in a data file and in the log entries of a restore.
//! * [`mod@file`]: a data file.
//! * [`manifest`]: what a backup consists of.
//! * `segment`: archived changes, which lead from a backup to a later time.

pub mod file;
pub mod manifest;
pub mod rows;
pub mod segment;

/// The messages of `proto/backup.proto`.
pub mod proto {
    pub use generated::*;

    // The generated code names the messages of `meta.proto` as a sibling module.
    use crate::meta::proto as meta;

    mod generated {
        include!(concat!(env!("OUT_DIR"), "/neokv.backup.rs"));
    }
}
