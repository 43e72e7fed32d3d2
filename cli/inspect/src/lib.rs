//! Reads a store, from its directory or through its running server, and answers questions about it.
//!
//! ```text
//!                    ┌─ store     whose directory it is, how large each family is
//!   directory        ├─ region    what each Region is, how far it is applied, how many keys it has
//!   or server        ├─ raft      votes, log positions, entries of the log
//!      ▼             ├─ key_list  the user keys, in the order of the store
//!   Source ─────────▶├─ key_dump  everything that is stored for one user key, in every family
//!                    ├─ value     what a Redis client would get for a key
//!                    ├─ key_sizes how many keys there are, and how large
//!                    ├─ log_diff  where the logs of two replicas differ
//!                    ├─ storage   families and files
//!                    ├─ verify    whether all rows agree
//!                    └─ doctor    what is wrong, and the next step
//! ```
//!
//! [`Source::open`] opens the directory, [`Source::online`] asks the server. Each module above is
//! one question: a function takes the source and returns a struct with public fields. Nothing here
//! prints, parses arguments or depends on a screen. `neoctl` and `neotui` show these structs.
//!
//! Bytes whose place in a store is unknown need no source: [`explain`] and [`key`] read them.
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
//!
//! # Promises
//!
//! * Nothing in the directory is created, changed or removed, and a running server is not
//!   disturbed.
//! * All answers of one source are of one state of the store.
//! * Damage hides nothing. What cannot be read is named in a field `problems`, one sentence each,
//!   and the rest is returned. A function fails only if there is nothing to return.
//! * The work is bounded by what was asked for, not by the size of the store; what a limit left out
//!   is marked with a field `more`. A question about all rows reports how far it is ([`scan`]).
//!
//! # Example
//!
//! ```
//! use neokv_encoding::{family::Family, key::UserKey, metadata::encode_string};
//! use neokv_engine::{Durability, Engine, Options};
//! use neokv_inspect::{Source, key_dump};
//!
//! # let dir = tempfile::tempdir()?;
//! # let dir = dir.path();
//! // A server wrote a string and was killed.
//! let user = UserKey::new(0, "greeting".into());
//! let engine = Engine::open(dir, &Options::default())?;
//! let mut batch = engine.batch();
//! batch.put(Family::Metadata, user.metadata(), encode_string(0, b"hello"));
//! engine.write(batch, Durability::Synced)?;
//! drop(engine);
//!
//! let now_ms = 1_700_000_000_000;
//! let source = Source::open(dir, now_ms)?;
//! assert!(!source.server.running);
//! let dump = key_dump::read(&source, user, 20)?;
//! assert_eq!(dump.groups[0].family, Family::Metadata);
//! assert_eq!(dump.groups[0].rows[0].value, encode_string(0, b"hello"));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # What it is not
//!
//! It repairs nothing. It knows no internals of the Raft layer: it reads
//! the formats of [`neokv_encoding`] through the read-only side of [`neokv_engine`].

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
