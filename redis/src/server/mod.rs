//! Sockets and sessions: how bytes of a client become commands, and replies become bytes again.
//!
//! ```text
//!                    one tokio task per connection, on one thread all its life
//!  socket ──read──► input ──Parser──► dispatch ──┬─ session:  answered here (HELLO, INFO, …)
//!    ▲                                           ├─ read:     routed, then the engine, mostly here
//!    │                                           ├─ blocking: waits alone (BLPOP)
//!    └──write── output ◄──────replies────────────┴─ write, script: gathered, routed, proposed
//! ```
//!
//! # Order
//!
//! One connection's commands take effect and answer in the order in which they were sent, also when
//! pipelined. Writes that follow each other are gathered in [`writes`] and proposed together. A
//! command of another kind waits for the writes before it. So a read sees its own connection's
//! writes, and a pipeline of a hundred SETs costs one log entry per Region.
//!
//! # What a connection costs
//!
//! * **Commands take no lock that connections share.** Statistics are counted in the connection and
//!   added to shared atomics once per batch ([`crate::state::stats`]); the client list
//!   ([`crate::clients`]) is touched when a client comes and goes.
//! * **One read and one write system call per batch**: everything that has arrived is parsed and
//!   run before the replies, encoded into one buffer, are written.
//! * **A short read stays on its thread** if its rows are in memory. A command declared `Budgeted`
//!   tries that first, within a budget. A read that exceeds it, and every one with
//!   `ReadMode::Blocking` (which is unrelated to BLPOP), runs on the blocking pool, a limited
//!   number at a time, so that it delays no other connection.
//! * **Idle connections hold no buffers**: these come from a pool of the thread ([`buffers`]) when
//!   bytes arrive.
//!
//! # What a hostile client costs
//!
//! Input: what it has really sent, within the parser's limits; until it has authenticated, ten
//! arguments of 16 KiB. Output: a client that does not read its replies gets nothing more done
//! ([`pressure`]), and is closed when it goes on sending up to `client-output-buffer-limit`; all
//! such buffers together have a limit too. What a connection keeps between commands counts against
//! a [`budget`](crate::process::budget). Connections beyond `maxclients` are told so and closed.
//!
//! # Map
//!
//! A command passes `connection`, `admission`, and `execution` or `blocking`. For each attempt,
//! these ask `routing` for a Region, and then its `leader`. No two files import each other, not
//! even through others, except for re-exports.
//!
//! | module | what it does |
//! | --- | --- |
//! | [`connection`] | sockets, buffers and their limits; turns bytes into commands |
//! | [`admission`] | whether a command may run: authentication, quota, pause |
//! | [`routing`] | which Regions serve it: MOVED, CROSSSLOT |
//! | [`execution`], [`blocking`] | running it: reads, writes and transactions; waiting for data |
//! | [`leader`], [`driver`] | one attempt on its Region's leader; the loop that repeats attempts |
//! | [`pipeline`], [`exchange`] | takes a connection's commands through these stages, in order |
//! | [`request`], [`responder`] | what a stage is given, and how its outcome is answered |
//! | [`spanning`] | requests whose keys are in several Regions |
//! | [`search`] | keeping search indexes current, and searching them on several stores |
//! | [`tracking`] | client-side caching: what a connection reads, and its invalidations |
//! | [`feed`] | the change feed, and the upkeep of its journal |
//! | [`tools`] | what `neoctl` asks: restores, cut-overs, locks and the feed |
//! | [`remote`] | running a command on the store that leads the Region |
//! | `context`, [`host`], [`report`] | what all connections share, and what commands see of it |
//! | [`stored_bytes`] | how many bytes each namespace stores, for the report |
//! | [`avg_ttl`] | a sample of the TTLs, for the report |
//! | [`maxmemory`] | confirming that a namespace is over its limit, and evicting keys |
//!
//! [`writes`]: execution::writes
//! [`buffers`]: connection::buffers
//! [`pressure`]: connection::pressure

pub(crate) mod admission;
mod avg_ttl;
pub(crate) mod blocking;
pub mod connection;
pub(crate) mod context;
mod driver;
mod exchange;
pub(crate) mod execution;
pub(crate) mod feed;
mod host;
pub(crate) mod leader;
pub(crate) mod maxmemory;
pub mod pipeline;
pub mod remote;
pub mod report;
mod request;
mod responder;
pub mod routing;
pub(crate) mod search;
pub(crate) mod spanning;
pub(crate) mod stored_bytes;
#[cfg(test)]
mod tests;
pub mod tools;
pub(crate) mod tracking;

pub use self::connection::listener::{ListenError, Ports, Server};
pub use self::connection::threads::Threads;
pub use self::context::{Context, ContextSource, ServerLimits};
