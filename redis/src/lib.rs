//! The Redis server of NeoKV: connections, transactions, scripts, pub/sub, expiry, configuration,
//! and the programs neokv and neostore.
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
//! To embed a server, load its options with [`config`] and open a [`node::Node`], as
//! `examples/embedded.rs` does. The other modules are internal, and hidden from this documentation.
//!
//! # Modules
//!
//! A module uses only those above it in this list:
//!
//! | module | what it is |
//! | --- | --- |
//! | [`clock`], [`password`], [`databases`] | the time, secrets, where a database is stored |
//! | [`catalog`] | settings, users and function libraries, for all stores and later starts |
//! | [`fence`] | the namespaces whose writes a cut-over has stopped |
//! | `timestamps` | batched requests to the timestamp oracle |
//! | `functions` | function libraries in the catalog, and the words of their calls |
//! | `acl` | users: their passwords, and what their rules allow |
//! | [`quota`], [`schema`] | namespaces: who may come in, which keys that client sees, how often |
//! | [`config`], [`process`] | options; exit, signals, logs, memory and processor time |
//! | `budget`, `tenants` | the memory that clients can make the node keep; each namespace's share |
//! | [`clients`], [`pubsub`], [`notice`] | all connections, their channels, news for other stores |
//! | `rpc` | the messages of the call between stores |
//! | `tracking` | the keys that clients cache, and their invalidation |
//! | `feed` | what the readers of the change journal share |
//! | [`admin`] | the slow log, pauses, and the request to stop |
//! | [`session`] | the state of one connection |
//! | [`stats`], [`facts`], [`identity`], [`disk`] | counters, what INFO tells, names, free space |
//! | [`topology`] | which Regions and nodes there are |
//! | [`peers`], [`scripts`], [`services`] | what connections and the evaluator share |
//! | `index_queue` | the sorted sets that wait for a rank index |
//! | [`host`] | the process as commands about the connection see it |
//! | [`command`] | every command: its declaration and its code |
//! | [`evaluate`] | what the leader runs before it proposes |
//! | [`replay`] | the state that a start would reach, for tools |
//! | [`server`] | sockets: from bytes to commands, and where these run |
//! | [`cleaner`], [`metrics`] | removal of expired keys; numbers for Prometheus |
//! | [`node`] | all of them together, opened and stopped in order |
//! | [`launch`] | from the command line to a node that serves, and back |
//! | [`cluster`] | a node that is one store of several |
//! | [`programs`] | `neokv` and `neostore` |
//! | `compat` | what earlier releases promised; other modules only re-export it |
//!
//! Commands know neither the server nor the node: what they see is a [`View`](keyspace::View), a
//! [`Tx`](keyspace::Tx) or a [`Host`](host::Host). What a log entry does is a pure function of the
//! state and the entry: no clock, no random source, no address of this process enters it.

mod compat;

mod acl;
#[doc(hidden)]
pub mod admin;
mod budget;
#[doc(hidden)]
pub mod catalog;
#[doc(hidden)]
pub mod cleaner;
#[doc(hidden)]
pub mod clients;
#[doc(hidden)]
pub mod clock;
#[doc(hidden)]
pub mod cluster;
#[doc(hidden)]
pub mod command;
pub mod config;
#[doc(hidden)]
pub mod databases;
#[doc(hidden)]
pub mod disk;
#[doc(hidden)]
pub mod evaluate;
#[doc(hidden)]
pub mod facts;
mod feed;
#[doc(hidden)]
pub mod fence;
mod functions;
#[doc(hidden)]
pub mod host;
#[doc(hidden)]
pub mod identity;
mod index_queue;
#[doc(hidden)]
pub mod launch;
#[doc(hidden)]
pub mod metrics;
pub mod node;
#[doc(hidden)]
pub mod notice;
#[doc(hidden)]
pub mod password;
#[doc(hidden)]
pub mod peers;
#[doc(hidden)]
pub mod process;
pub mod programs;
#[doc(hidden)]
pub mod pubsub;
#[doc(hidden)]
pub mod quota;
#[doc(hidden)]
pub mod replay;
mod rpc;
#[doc(hidden)]
pub mod schema;
#[doc(hidden)]
pub mod scripts;
#[doc(hidden)]
pub mod server;
#[doc(hidden)]
pub mod services;
#[doc(hidden)]
pub mod session;
#[doc(hidden)]
pub mod stats;
mod tenants;
mod timestamps;
#[doc(hidden)]
pub mod topology;
mod tracking;

#[doc(hidden)]
pub use neokv_commands::{error, keyspace, machine, namespace, number, stable_hash};

#[cfg(test)]
pub(crate) mod testing;

/// The version of Redis whose commands and texts this server follows, for HELLO and INFO.
pub const REDIS_VERSION: &str = "7.2.4";
