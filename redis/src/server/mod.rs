//! Sockets and sessions: how bytes of a client become commands, and replies become bytes again.
//!
//! ```text
//!                    one tokio task per connection, on one thread all its life
//!  socket ──read──► input ──Parser──► dispatch ──┬─ Session: answered here (HELLO, INFO, …)
//!    ▲                                           ├─ Read:    routed, then the engine, mostly here
//!    └──write── output ◄──────replies────────────┴─ Write:   routed, gathered, ONE proposal
//! ```
//!
//! # Order
//!
//! One connection's commands take effect and answer in the order in which they were sent, also when
//! pipelined. Writes that follow each other are gathered in [`writes`] and proposed together. A
//! command of another kind waits for the writes before it. So a read sees its own connection's
//! writes, and a pipeline of a hundred SETs costs one log entry.
//!
//! # What a connection costs
//!
//! * **Commands take no lock that connections share.** Statistics are counted in the connection and
//!   added to shared atomics once per batch ([`crate::stats`]); the client list
//!   ([`crate::clients`]) is touched when a client comes and goes.
//! * **One read and one write system call per batch**: everything that has arrived is parsed and
//!   run before the replies, encoded into one buffer, are written.
//! * **A short read stays on its thread** if its rows are in memory. A command declared `Budgeted`
//!   tries that first, within a budget. A read that exceeds it, and every command declared
//!   `Blocking`, runs on the blocking pool, a limited number at a time, so that it delays no other
//!   connection.
//! * **Idle connections hold no buffers**: these come from a pool of the thread ([`buffers`]) when
//!   bytes arrive.
//!
//! # What a hostile client costs
//!
//! Input: what it has really sent, within the parser's limits; until it has authenticated, ten
//! arguments of 16 KiB. Output: a client that does not read its replies gets nothing more done
//! ([`pressure`]), and is closed when it goes on sending up to `client-output-buffer-limit`; all
//! such buffers together have a limit too. What a connection keeps between commands counts against
//! a [`budget`](crate::budget). Connections beyond `maxclients` are told so and closed.
//!
//! # Map
//!
//! | module | what it does |
//! | --- | --- |
//! | [`context`] | what all connections share |
//! | [`listener`] | accepting, the limit, stopping |
//! | [`stream`], [`tls`] | bytes of a client, in the clear or encrypted |
//! | [`threads`] | which thread runs a connection |
//! | [`connection`] | the loop of one connection |
//! | [`pipeline`] | running a batch of commands, in order |
//! | [`exchange`], [`link`] | the client as one command sees it; its socket and buffers |
//! | [`local`], [`transaction`], [`statement`] | session commands; MULTI and WATCH; scripts |
//! | [`blocking`], [`park`] | waiting for data: on the connection, and on the leader |
//! | [`dispatch`] | whether a command may run |
//! | [`routing`], [`destination`], [`refusals`] | which Regions serve it: MOVED, CROSSSLOT |
//! | [`reads`], [`immediate`], [`waiting`], [`region_read`] | running a read there |
//! | [`writes`], [`gathered`] | running a write there |
//! | [`scope`], [`scan`], [`flush`], [`info`] | commands without keys: which slots they cover |
//! | [`replicated`] | WAIT |
//! | [`sync`] | SYNC, for `redis-cli --rdb` |
//! | [`admin`] | the slow log, MONITOR, CLIENT PAUSE and SWAPDB |
//! | [`remote`] | running it on the node that leads the Region |
//! | [`restore`] | clearing a Region, and writing rows of a backup to it |
//! | [`indexer`] | building the rank indexes that queries need |
//! | [`buffers`], [`output`], [`pressure`] | bytes and their bounds |
//! | [`host`], [`report`] | what commands hear about the process |

mod admin;
mod blocking;
pub mod buffers;
pub mod connection;
pub mod context;
mod deprecated;
pub mod destination;
pub mod dispatch;
mod exchange;
mod flush;
mod gathered;
mod host;
mod immediate;
pub(crate) mod indexer;
mod info;
mod link;
pub mod listener;
mod local;
pub mod output;
mod park;
pub mod pipeline;
pub mod pressure;
pub mod reads;
mod refusals;
mod region_read;
pub mod remote;
mod replicated;
pub mod report;
#[doc(hidden)]
pub mod restore;
mod round;
pub mod routing;
mod scan;
mod scope;
mod statement;
pub mod stream;
mod sync;
#[cfg(test)]
mod tests;
pub mod threads;
pub mod tls;
mod transaction;
mod waiting;
pub mod writes;

pub use self::context::{Context, ContextSource, ServerLimits};
pub use self::deprecated::*;
pub use self::listener::{ListenError, Ports, Server};
pub use self::threads::Threads;
