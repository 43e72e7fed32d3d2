#![doc = include_str!("../README.md")]
//!
//! # Inside
//!
//! ```text
//! socket ── server ──► command::table ──► commands about the connection answer here
//!                           │
//!             read ◄────────┼────────► script, watched transaction, blocking command
//!              │          write                        │
//!              │            │              evaluate, on the leader
//!              │            ▼                          │
//!              │        raftstore ◄────── its writes ──┘
//!              ▼            ▼
//!          neokv_commands: the data commands and the state machine
//! ```
//!
//! [`error`], [`keyspace`], [`machine`], [`namespace`], [`number`] and [`stable_hash`] are those of
//! [`neokv_commands`].
//!
//! [`config`] loads the options of a [`node::Node`]. The other modules are internal, and hidden
//! from this documentation.
//!
//! ## Modules
//!
//! A module uses only those above it in this list:
//!
//! | module | what it is |
//! | --- | --- |
//! | [`config`] | the options |
//! | [`process`] | the process and its machine: exit, signals, logs, time, memory and disk space |
//! | [`catalog`] | settings, users and function libraries, for all stores and later starts |
//! | [`access`] | who may come in, which keys that client sees, and how much it may do |
//! | [`clients`] | all connections, and their channels |
//! | [`peers`] | the other stores and their Regions, and the messages between stores |
//! | [`session`] | the state of one connection, and the keys that clients cache |
//! | [`state`] | what connections and the evaluator share: scripts, counters, the feed |
//! | [`command`] | the command table, and the commands about the connection or the process |
//! | [`evaluate`] | what the leader runs before it proposes |
//! | [`server`] | sockets: from bytes to commands, and the way of these to their leaders |
//! | [`node`] | all of them together, opened and stopped in order; expiry and metrics |
//! | [`cluster`] | a node that is one store of several |
//! | `database` | a node inside another program |
//! | [`programs`] | `neokv` and `neostore`, from the command line to the exit code |
//!
//! Commands know neither the server nor the node: what they see is a [`View`](keyspace::View), a
//! [`Tx`](keyspace::Tx) or a [`Host`](state::host::Host). What a log entry does is a pure
//! function of the state and the entry: no clock, no random source, no address of this process
//! enters it.

#[doc(hidden)]
pub mod access;
#[doc(hidden)]
pub mod catalog;
#[doc(hidden)]
pub mod clients;
#[doc(hidden)]
pub mod cluster;
#[doc(hidden)]
pub mod command;
pub mod config;
mod database;
#[doc(hidden)]
pub mod evaluate;
pub mod node;
#[doc(hidden)]
pub mod peers;
#[doc(hidden)]
pub mod process;
pub mod programs;
#[doc(hidden)]
pub mod server;
#[doc(hidden)]
pub mod session;
#[doc(hidden)]
pub mod state;

#[doc(hidden)]
pub use neokv_commands::{error, keyspace, machine, namespace, number, stable_hash};

pub use database::{Connection, Database, DatabaseError};
pub use neokv_resp::client::Value;

#[cfg(test)]
pub(crate) mod testing;

/// The version of Redis whose commands and texts this server follows, for HELLO and INFO.
pub const REDIS_VERSION: &str = "7.2.4";
