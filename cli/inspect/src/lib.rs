#![doc = include_str!("../README.md")]
//!
//! # The modules
//!
//! Each uses only those above it; a test of the workspace holds that.
//!
//! | module | what it is |
//! | --- | --- |
//! | [`server`] | whether a server runs on the directory |
//! | `error` | why there is no answer |
//! | `transfer_error` | why a backup, a restore, an import or an export has failed |
//! | `copy` | a copy of the directory, for those who want to change it |
//! | `proto` | the messages of the inspection service |
//! | `backend` | the trait behind which a store is read |
//! | [`online`] | a session with a running server |
//! | [`timeline`] | events of a Region, and why its leader changed |
//! | [`records`] | the records of the Regions |
//! | [`progress`] | how far their logs go, and how far the effects are in RocksDB |
//! | `source` | a store that was opened |
//! | [`scan`] | long walks |
//! | `slot_stats` | how many keys the slots have |
//! | [`region`], [`store`] | answers about Regions and the store |
//! | [`meta`] | the records of a meta server |
//! | [`key`], [`resp`] | bytes whose place is unknown |
//! | [`entry`], [`raft`], [`log_diff`] | answers about the log |
//! | `recover` | how a Region without a quorum restarts |
//! | `stream` | whether the rows of a stream agree |
//! | [`key_dump`], [`key_diff`], [`key_list`], [`key_sizes`], [`value`] | answers about user keys |
//! | `parts` | slots that are spread over several stores |
//! | `show` | sizes and users' bytes in messages |
//! | [`storage`] | answers about files |
//! | [`verify`], [`doctor`] | answers about what is wrong |

mod backend;
mod copy;
pub mod doctor;
pub mod entry;
mod error;
pub mod key;
pub mod key_diff;
pub mod key_dump;
pub mod key_list;
pub mod key_sizes;
pub mod log_diff;
pub mod meta;
pub mod online;
pub mod parts;
pub mod progress;
mod proto;
pub mod raft;
pub mod records;
pub mod recover;
pub mod region;
pub mod resp;
pub mod scan;
pub mod server;
pub mod show;
mod slot_stats;
mod source;
pub mod storage;
pub mod store;
mod stream;
pub mod timeline;
pub mod transfer_error;
pub mod value;
pub mod verify;

pub use copy::StoreCopy;
pub use error::InspectError;
pub use neokv_encoding::explain;
pub use neokv_engine::{Action, EngineError};
pub use source::Source;
