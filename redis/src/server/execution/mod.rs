//! Running a command that was admitted and routed.
//!
//! | module | what it runs |
//! | --- | --- |
//! | [`reads`], [`immediate`] | reads |
//! | [`writes`], [`gathered`], [`grouping`], [`round`] | writes |
//! | [`order`] | the order of a pipeline over several Regions |
//! | [`state`] | what both remember between commands |
//! | [`transaction`], [`exec`], [`watch`], [`statement`] | MULTI, WATCH and scripts |
//! | [`libraries`] | FUNCTION LOAD and the other changes of function libraries |
//! | [`local`], [`swap`] | commands about the connection or the process |
//! | [`messages`] | a client's messages, sent and received |
//! | [`scan`], [`scan_cursors`], [`flush`], [`info`] | commands over all Regions |
//! | [`replicated`], [`sync`] | WAIT; SYNC, for `redis-cli --rdb` |
//! | [`save`], [`last_save`], [`doctor`] | SAVE and BGSAVE; MEMORY DOCTOR |
//! | [`indexer`] | building the rank indexes that queries need |

mod doctor;
mod exec;
pub(crate) mod flush;
pub(crate) mod gathered;
mod grouping;
pub(crate) mod immediate;
pub(crate) mod indexer;
pub(crate) mod info;
pub(crate) mod last_save;
pub(crate) mod libraries;
pub(crate) mod local;
pub(crate) mod messages;
pub(crate) mod order;
pub mod reads;
pub(crate) mod replicated;
pub(crate) mod round;
pub(crate) mod save;
pub(crate) mod scan;
mod scan_cursors;
pub(crate) mod state;
pub(crate) mod statement;
pub(crate) mod swap;
pub(crate) mod sync;
pub(crate) mod transaction;
pub(crate) mod watch;
pub mod writes;
