#![doc = include_str!("../README.md")]
//!
//! # Modules
//!
//! Each module uses only those above it:
//!
//! | module | what it is |
//! | --- | --- |
//! | `error` | why work has failed |
//! | `options`, `status`, `target` | what the caller provides |
//! | `redis`, `url` | a Redis client, and the address of a source |
//! | `events` | whether a target sends the keyspace events of its source |
//! | `slot_map` | which server takes the writes of each slot |
//! | `sender` | batches of commands to the target's leaders |
//! | `search` | the definitions of search indexes |
//! | `existing` | keys, libraries and indexes that the target already has |
//! | `loader`, `library` | from RDB data to commands |
//! | `file`, `live` | an RDB file, and a running server |
//! | `fence` | a source that refuses writes after a cut-over |
//! | `follow` | applying a source's replication stream |
//! | `aof` | replaying an append-only file |
//! | `listing` | the keys of the target |
//! | `preflight` | checks of both sides |
//! | `compare` | the comparison of both sides, for either cut-over |
//! | `cutover` | ending an import |
//! | `import`, `export` | a whole import or export |
//! | `mirror` | an export that follows the change feed, and its cut-over |

mod aof;
mod compare;
pub mod cutover;
pub mod error;
mod events;
mod existing;
pub mod export;
mod fence;
mod file;
mod follow;
pub mod import;
mod library;
pub mod listing;
pub mod live;
pub mod loader;
pub mod mirror;
pub mod options;
pub mod preflight;
pub mod redis;
mod search;
pub mod sender;
mod slot_map;
pub mod status;
pub mod target;
mod url;

/// Milliseconds since 1970.
fn now_ms() -> u64 {
    let since = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}
