//! The vocabulary in which a command is declared, and the macro that reads a table of declarations.
//!
//! A command is declared once, in the table of the file that holds its handler. A row has the name,
//! the arity, the handler, the flags, the version of Redis that introduced it, its cost and what it
//! does; whatever else applies follows by name:
//!
//! ```ignore
//! const COMMANDS: &[Command] = commands! { String;
//!     "strlen", 2, Read(strlen, Latest), [ReadOnly Fast], "2.2.0", "O(1)",
//!         "Measure a string in bytes; 0 if the key is missing.",
//!         keys: &[one(&[Ro])],
//!         arguments: &[KEY];
//! };
//! ```
//!
//! Summary, cost, history and HELP lines describe this server, and are never copied from Redis. A
//! summary is one imperative sentence; a cost starts with its formula: `O(N) for N keys`.
//!
//! No code asks for a command's name: where the server treats one specially, its row gives it a
//! [`Role`]. A table that begins `String, level: level::REDIS_8;` gives all its rows that level.
//!
//! Everything else follows from the row: the arity check, the keys (and with them slot, Region,
//! CROSSSLOT), whether the command goes through the log, on which threads it runs, and what
//! `COMMAND`, `COMMAND DOCS` and HELP tell.
//!
//! A **container** (CONFIG, CLUSTER, …) has its subcommands in the same row, as a table of full
//! declarations. They are commands like all others: found, checked, routed and counted under their
//! own names, `config|get`.
//!
//! * [`keys`]: where a command's keys are, and what happens to them.
//! * [`argument`]: the grammar of a command's words, for `COMMAND DOCS`.

pub mod argument;
pub(crate) mod events;
mod groups;
pub mod keys;
mod role;
mod row;

use std::any::Any;
use std::time::Duration;

use bytes::Bytes;
use neokv_encoding::metadata::KeyType;
use neokv_resp::Reply;

pub use self::argument::Argument;
pub use self::events::{Event, Events};
pub use self::groups::{CommandGroup, Flag};
pub use self::keys::{KeyFlag, KeySpec};
pub use self::role::Role;
pub use self::row::{Command, KeyFinder};
use super::{Args, CommandResult};
pub use crate::commands;
use crate::error::CommandError;
use crate::keyspace::{Tx, View};

/// The code of a command, by the state that it works on.
#[derive(Clone, Copy)]
pub enum Handler {
    /// Reads the keyspace.
    Read(ReadHandler, ReadMode),
    /// Changes the keyspace; runs in apply, on every replica.
    Write(WriteHandler),
    /// A write that must be the only command of its log entry.
    WriteAlone(WriteHandler),
    /// Concerns the connection or the process, not the keyspace.
    Session(SessionEntry),
    /// One of the subcommands runs instead.
    Container,
    /// The leader of its Region evaluates it, and the log gets only the resulting writes.
    Evaluated,
}

/// Code that gets a consistent state of the keyspace and cannot change it.
pub type ReadHandler = fn(&View<'_>, &Args) -> CommandResult;
/// Code that runs inside apply: it must be a pure function of the state and its arguments.
pub type WriteHandler = fn(&mut Tx<'_>, &Args) -> CommandResult;
/// Hands the code of a command about the connection or the process to the server that runs it.
pub type SessionEntry = fn(&mut dyn SessionRunner, &Args) -> CommandResult;

/// The server, which alone knows the type of such code.
pub trait SessionRunner {
    /// Runs `code`.
    fn run(&mut self, code: &dyn Any, args: &Args) -> CommandResult;
}

/// All commands, as those that tell about commands see them.
pub trait CommandTable: Sync {
    /// Every command, each container followed by its subcommands.
    fn all(&self) -> &[&'static Command];

    /// The command that `args` call, with its position in [`CommandTable::all`]: of a container
    /// that is followed by another word, the subcommand.
    ///
    /// # Errors
    /// [`NotFound`], by the first word or the second.
    fn find(&self, args: &Args) -> Result<(usize, &'static Command), NotFound>;

    /// The command of this name, in any case; a subcommand is named with its container,
    /// `config|get`.
    fn lookup(&self, name: &[u8]) -> Option<&'static Command>;
}

/// Why no command was found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotFound {
    /// The first word is not a command.
    Command,
    /// The second word is not a subcommand of this container.
    Subcommand {
        /// The container's position.
        position: usize,
        /// The container's name.
        container: &'static str,
    },
}

/// How a read uses the engine, and on which threads it runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadMode {
    /// Looks up one record: reads the newest state, without a snapshot. What has to read more, as
    /// of a string in chunks, is read again as [`ReadMode::Budgeted`]. That mode would cost GET 32%
    /// more instructions.
    Latest,
    /// As many rows as the arguments or the data ask for, and little work besides: on the
    /// connection's thread while they are few and in memory, on the blocking pool otherwise.
    Budgeted,
    /// On the blocking pool: it may work longer than the rows that it reads tell.
    Blocking,
}

/// Which Regions a command concerns.
#[derive(Clone, Copy)]
pub enum Scope {
    /// The Region of its keys.
    Keys,
    /// The Region of the slot that its arguments name: whichever node gets the command, the one
    /// that leads the Region runs it. `None` if they name none: then the handler refuses the
    /// command, whatever the Region.
    Slot(fn(&Args) -> Option<u16>),
    /// Every Region in the node's scope, each part run by the node that leads it. The replies of
    /// the parts become one reply.
    EveryRegion(Merge),
    /// No Region: the connection or the process.
    Server,
}

/// Makes one reply of the replies of several Regions. They come in the order of their slots; there
/// may be none or one, and none is an error. The number is a random one, for choices.
pub type Merge = fn(Vec<Reply>, u64) -> Reply;

/// What a write answers with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answers {
    /// A status or a number.
    Status,
    /// What was stored, which may be large.
    Stored,
    /// What was stored if this word is among its options, else a status.
    StoredWith(&'static str),
}

/// How a command waits for data.
///
/// Its handler never waits: it answers nil if there is nothing, as in a transaction. The server
/// then parks the command, and runs it again whenever one of the keys of its first key
/// specification changes.
#[derive(Clone, Copy)]
pub struct Blocks {
    /// The type of key that can end the wait.
    pub waits_for: KeyType,
    /// How long this call may wait; zero is forever. `None` if it does not wait, or if its
    /// arguments are invalid: the handler reports that.
    pub timeout: fn(&Args) -> Option<Duration>,
    /// Fixes what the arguments mean when the wait begins: the `$` of XREAD.
    pub resolve: Option<Resolve>,
    /// The command that puts back what a reply holds, if the client has disconnected before it.
    pub undo: Option<Undo>,
}

impl Blocks {
    /// Waits for a key of this type.
    pub(crate) const fn new(waits_for: KeyType, timeout: fn(&Args) -> Option<Duration>) -> Blocks {
        Blocks { waits_for, timeout, resolve: None, undo: None }
    }
}

/// Returns the arguments with which a command waits.
pub type Resolve = fn(&View<'_>, &Args) -> Result<Vec<Bytes>, CommandError>;
/// Returns the words of the command that undoes a call with this reply.
pub type Undo = fn(&Args, &Reply) -> Option<Vec<Bytes>>;
/// Returns the index of one of the arguments.
pub type FindArgument = fn(&Args) -> Option<usize>;

/// What a version of Redis changed: the version and the change.
pub type Change = (&'static str, &'static str);

/// The words that a row may use without a path.
pub mod words {
    pub use super::Answers::{Stored, StoredWith};
    pub use super::CommandGroup;
    pub use super::Handler::{Container, Evaluated, Read, Session, Write, WriteAlone};
    pub use super::ReadMode::{Blocking, Budgeted, Latest};
    pub use super::Role::*;
    pub use super::Scope::{EveryRegion, Slot};
    pub use super::argument::words::*;
    pub use super::keys::words::*;
    pub use crate::keyspace::journal::Rule;
}
