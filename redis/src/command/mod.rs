//! All commands: those about the connection and the process, joined with the data commands of
//! [`neokv_commands`].
//!
//! | file | commands |
//! | --- | --- |
//! | [`connection`], [`info`], [`cluster`], [`introspection`] | the connection and the process |
//! | [`transaction`], [`script`], [`pubsub`] | MULTI, EVAL, PUBLISH and their relatives |
//! | [`replication`], `sentinel` | ROLE, WAIT, REPLCONF and SYNC; SENTINEL |
//! | [`admin`] | SLOWLOG, MONITOR, SHUTDOWN, SWAPDB and ACL |
//!
//! Each file holds the declarations ([`declare`]) of its commands beside their code, which gets a
//! [`SessionCx`](declare::SessionCx). [`table`] finds any command by its words. `reference` lists
//! the differences from Redis and generates `docs/commands.md`.

pub mod admin;
pub mod cluster;
pub mod connection;
pub mod container;
pub mod declare;
mod deprecated;
pub mod info;
pub mod introspection;
pub(crate) mod nested;
pub mod pubsub;
#[cfg(test)]
mod reference;
pub mod replication;
pub mod script;
pub(crate) mod sentinel;
pub mod table;
pub mod transaction;

pub use neokv_commands::command::{
    Args, Command, CommandError, CommandResult, Handler, args, expiry, hash, keys, list, numeric,
    scan, server, set, set_algebra, string, zset,
};

pub use self::deprecated::*;
