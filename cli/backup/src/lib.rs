#![doc = include_str!("../README.md")]
//!
//! # Modules
//!
//! Each module uses only those above it:
//!
//! | module | what it is |
//! | --- | --- |
//! | `error` | why work has failed |
//! | `progress`, `target` | what the caller provides |
//! | `origin` | where a backup is taken |
//! | `cut` | the whole keyspace at one instant |
//! | `checkpoint`, `feed` | the changes since a cut |
//! | `snapshot` | a cut that one ID of the feed continues |
//! | `s3` | retries, timeouts and certificates for a bucket |
//! | `location` | a directory or a bucket |
//! | `catalog` | which backups a location holds, and reading them |
//! | `segment`, `fetch` | the files of archived changes, and reading them |
//! | `archive` | which changes it holds, and to which times they lead |
//! | `history` | keeps diverged copies of one server apart |
//! | `chain`, `verify` | whether the archived changes fit together |
//! | `replay` | the changes from a backup up to a time |
//! | `lock` | keeps `prune` from deleting what a running `create` needs |
//! | `boundary` | where data files end, so that backups share most of them |
//! | `upload`, `create` | from a cut to files |
//! | `follow` | from the feed to segments |
//! | `prune` | deleting backups, and the files that no other needs |
//! | `workers` | work on all files of a backup, a few at a time |
//! | `retry` | repeating a step of a restore |
//! | `preflight` | whether a cluster can take a backup |
//! | `standalone`, `cluster` | restoring into a directory, and into a cluster |

pub mod archive;
mod boundary;
pub mod catalog;
mod chain;
mod checkpoint;
pub mod cluster;
pub mod create;
pub mod cut;
pub mod error;
pub mod feed;
mod fetch;
pub mod follow;
mod history;
pub mod location;
mod lock;
mod origin;
pub mod preflight;
pub mod progress;
pub mod prune;
pub mod replay;
mod retry;
mod s3;
mod segment;
pub mod snapshot;
pub mod standalone;
pub mod target;
mod upload;
mod verify;
pub mod workers;

/// Milliseconds since 1970.
fn now_ms() -> u64 {
    let since = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}
