//! All commands: those about the connection and the process, joined with the data commands of
//! [`neokv_commands`].
//!
//! | file | commands |
//! | --- | --- |
//! | [`connection`], [`info`], [`cluster`], [`introspection`] | the connection and the process |
//! | [`transaction`], [`script`], [`pubsub`] | MULTI, EVAL, PUBLISH and their relatives |
//! | `function` | FUNCTION and FCALL |
//! | [`replication`], `sentinel` | ROLE, WAIT, REPLCONF and SYNC; SENTINEL |
//! | [`admin`] | SLOWLOG, COMMANDLOG, MONITOR, SHUTDOWN and SWAPDB |
//! | [`acl`] | ACL, and the checks of a user's rules |
//! | `latency`, `module` | LATENCY and MODULE |
//! | `save` | SAVE, BGSAVE and LASTSAVE |
//! | `search` | FT.CREATE, FT.SEARCH and their relatives |
//! | `timestamp` | TIMESTAMP |
//! | [`import`] | IMPORTMODE |
//! | `catalog`, `audit` | how commands change users and function libraries; who has done so |
//!
//! Each file holds the declarations ([`declare`]) of its commands beside their code, which gets a
//! [`SessionCx`](declare::SessionCx). [`table`] finds any command by its words. `reference` lists
//! the differences from Redis and generates `docs/commands.md`.

pub mod acl;
pub mod admin;
pub(crate) mod audit;
pub(crate) mod catalog;
pub mod cluster;
pub mod connection;
pub mod container;
pub mod declare;
pub(crate) mod function;
pub mod import;
pub mod info;
pub mod introspection;
mod latency;
mod module;
pub(crate) mod nested;
pub mod pubsub;
#[cfg(test)]
mod reference;
pub mod replication;
pub(crate) mod save;
pub mod script;
mod search;
pub(crate) mod sentinel;
pub(crate) mod shown;
pub mod table;
mod timestamp;
pub mod transaction;

pub use neokv_commands::command::spanning;
pub use neokv_commands::command::{
    Args, Command, CommandError, CommandResult, Handler, args, expiry, hash, keys, list, numeric,
    scan, server, set, set_algebra, string, zset,
};
