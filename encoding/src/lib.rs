#![doc = include_str!("../README.md")]
//!
//! # NeoKV's formats
//!
//! What is on the disk outlives every release that wrote it. This crate knows neither RocksDB nor
//! the network, so it can be read first, tested alone, and used on the directory of a dead node.
//!
//! ## Follow one HSET
//!
//! `HSET user:{42} name Ada` ends as two records, both in the slot of the tag `42`:
//!
//! ```
//! use neokv_encoding::metadata::{Header, KeyType, KeyRecord};
//! use neokv_encoding::{explain, family::Family, key::{SubkeyRef, UserKey}};
//!
//! let user = UserKey::new(0, "user:{42}".into());
//! assert_eq!(user.slot, 8000);
//!
//! // Family metadata: what the key is. The version ties its fields to this incarnation of the key.
//! let hash = Header::new(KeyType::Hash, 7).with_size(1);
//! let (key, value) = (user.metadata(), hash.encode());
//! assert_eq!(KeyRecord::decode(&value), Ok(KeyRecord::Parts(hash)));
//!
//! // Family subkey: one record per field. Its value is the field's.
//! let field = user.subkey(7, b"name");
//! assert_eq!(SubkeyRef::decode(&field).unwrap().subkey, b"name");
//!
//! // Any bytes explain themselves: to tests, tools and documents alike.
//! let explained = explain::key(Family::Subkey, &field);
//! assert_eq!(explained.find("version").unwrap().value, "7");
//! assert!(explained.is_clean());
//! # assert_eq!(explain::guess(&key)[0].what, "metadata key");
//! ```
//!
//! ## The map
//!
//! Each module uses only those above it; a test of the workspace holds that.
//!
//! | module | what it says |
//! | --- | --- |
//! | `error` | why bytes were refused |
//! | [`slot`] | which of 16384 parts of the key space a key belongs to |
//! | [`family`] | the nine column families |
//! | [`level`] | what may be written while releases are mixed |
//! | [`hlc`] | the clock that apply sees |
//! | [`proto`] | messages inside log entries |
//! | [`layout`] | how a format is written down once, and read by server and tools |
//! | [`count`] | a number that apply keeps exact, and how older data gets it |
//! | [`double`] | scores, in keys and in values |
//! | [`v1`] | the older format of strings |
//! | `side` | what a collection stores besides its elements |
//! | `rank` | the rank index of a collection |
//! | `field_expiry` | when the fields of a hash expire |
//! | [`key`] | keys of every family, made to sort |
//! | [`chunk`] | where the bytes of a long string are |
//! | [`stream`] | entries, consumer groups and pending entries of a stream |
//! | [`bloom`] | which bits an item of a Bloom filter sets, and in which row |
//! | [`metadata`] | types, expiries, sizes: the record of a user key |
//! | [`opaque`] | types that leave and enter the store as their rows |
//! | [`eviction`] | eviction policies, and the condition of a logged eviction |
//! | [`epoch`] | which shape of a Region a request or an entry refers to |
//! | [`raft`] | log entries, votes, memberships |
//! | [`region`] | replicas, descriptors, applied states |
//! | [`slot_stats`] | how many keys and bytes a slot holds |
//! | `tools` | what tools ask of a server, and its responses |
//! | `journal` | what each log entry has done to keys |
//! | `spanning` | the locks and records of transactions across Regions |
//! | `search` | the rows of search indexes |
//! | [`meta`] | what the meta servers of a cluster keep |
//! | `audit` | who changed what |
//! | `catalog` | what applications configure, and every store must know |
//! | `lineage` | how an old copy of a data directory is recognised |
//! | [`snapshot`] | what a snapshot of a Region consists of |
//! | [`backup`] | the manifest and the data files of a backup |
//! | [`identity`] | whose data directory this is |
//! | [`synced`] | how far the write-ahead log is known to be on the disk |
//! | [`marker`] | the file that marks a directory as a store |
//! | [`format1`] | what the migration from format 1 reads |
//! | [`mod@explain`] | any bytes → a tree of spans, and its printer |
//!
//! ## Rules
//!
//! * Numbers are big-endian (inside protobuf messages, protobuf's order).
//! * A decoder accepts exactly what an encoder writes. Everything else is a [`DecodeError`], never
//!   a panic, and no count in the bytes is trusted before that many bytes are there. Terms,
//!   indexes, epochs and clocks are below 2^63, so that the next one can be computed.
//! * On the hot path nothing is copied: [`metadata::KeyRecord`], [`key::SubkeyRef`] and
//!   [`key::ScoreRef`] borrow, and [`raft::Entry::decode`] shares the buffer it was given.
//! * Each layout is written once ([`layout`]): the decoder that the server runs is what `explain`
//!   listens to.
//! * Formats are frozen: `tests/scripts` holds the exact bytes of each, readable as documentation.
//!   A change to one of those files is a change of the format and needs a new version byte, or a
//!   new [`level`], and a reader for the old one.
//!
//! This crate is not a serialisation framework, not a schema language, and not the wire protocol of
//! clients (that is `neokv-resp`).
//!
//! Try `cargo run -p neokv-encoding --example explain -- 2f9600000000666f6f`.
#![cfg_attr(not(test), deny(clippy::little_endian_bytes, clippy::host_endian_bytes))]

pub mod audit;
pub mod backup;
pub mod bloom;
pub mod catalog;
pub mod chunk;
pub mod count;
pub mod double;
pub mod epoch;
mod error;
pub mod eviction;
pub mod explain;
pub mod family;
pub mod field_expiry;
pub mod format1;
pub mod hlc;
pub mod identity;
pub mod journal;
pub mod key;
pub mod layout;
pub mod level;
pub mod lineage;
pub mod marker;
pub mod meta;
pub mod metadata;
pub mod opaque;
pub mod proto;
pub mod raft;
pub mod rank;
pub mod region;
pub mod search;
pub mod side;
pub mod slot;
pub mod slot_stats;
pub mod snapshot;
pub mod spanning;
pub mod stream;
pub mod synced;
pub mod tools;
pub mod v1;

pub use error::DecodeError;

/// The format level of a new directory. [`level`] has the levels that it can be raised to.
pub const FORMAT_VERSION: u32 = level::BASE;
