//! The data commands: how they are declared, found, and what they do.
//!
//! Each file holds the declarations ([`declare`]) of its commands beside their code, one data type
//! or family of commands in each. [`table`] joins them and finds a command by its words.
//!
//! The code of a data command is one of two kinds:
//!
//! * `Read` gets a [`View`](crate::keyspace::View): a consistent state of the keyspace at one
//!   instant. It cannot write.
//! * `Write` gets a [`Tx`](crate::keyspace::Tx). It runs inside apply, on every replica, so it must
//!   be a pure function of the state and its arguments: time comes from
//!   [`Tx::now_ms`](crate::keyspace::Tx::now_ms), randomness from
//!   [`Tx::random`](crate::keyspace::Tx::random), never from the machine it runs on. When it
//!   returns an error, everything it wrote is undone, and the error is the reply.

pub mod args;
pub mod bitmap;
pub mod blocking;
mod bloom;
mod call_keys;
pub mod count;
pub mod declare;
pub mod documents;
pub mod dump;
pub mod evict;
pub mod expiry;
pub mod geo;
pub mod hash;
mod hash_expiry;
pub mod hyperloglog;
pub mod import;
pub mod journal;
mod json;
pub mod keys;
pub mod lcs;
pub mod list;
mod multi_pop;
pub mod numeric;
pub mod object;
mod records;
pub mod rename;
pub mod scan;
pub mod server;
pub mod set;
pub mod set_algebra;
pub mod sort;
pub mod spanning;
pub mod stream;
pub mod string;
pub mod table;
pub mod zset;
pub mod zset_algebra;

use bytes::Bytes;
use neokv_resp::Reply;

pub use self::declare::{Command, Handler};
pub use crate::error::CommandError;

/// The words of a request. `args[0]` is the command's name as the client wrote it, or in lower case
/// when it comes out of the log; the number of words has been checked against the command's arity
/// before a handler sees them.
pub type Args = [Bytes];

/// What a handler returns: the reply, or an error whose text is the reply.
pub type CommandResult = Result<Reply, CommandError>;
