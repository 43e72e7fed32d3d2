#![doc = include_str!("../README.md")]
//!
//! # Inside
//!
//! ```text
//!                      command::table
//!             read ◄─────────┴─────────► write
//!              │                           │
//!     keyspace::View over        machine::LogCommand ──► Raft log
//!     the engine or a snapshot                              │
//!              │                           machine::RedisMachine::apply, once per replica
//!              │                                            │
//!              ▼                                 keyspace::Tx over the entry's batch
//!      command::{string, hash, …} ◄─────────────────────────┘
//! ```
//!
//! ## Modules
//!
//! A module uses only those above it in this list:
//!
//! | module | what it is |
//! | --- | --- |
//! | [`error`], [`number`], [`stable_hash`], [`namespace`] | errors, numbers, hashing, databases |
//! | [`keyspace`] | what a user key is in terms of the engine's column families |
//! | [`command`] | every data command: its declaration and its code |
//! | [`machine`] | what a log entry means, and how a leader evaluates one in advance |

pub mod command;
pub mod error;
pub mod keyspace;
pub mod machine;
pub mod namespace;
pub mod number;
pub mod stable_hash;

#[cfg(test)]
pub(crate) mod testing;
