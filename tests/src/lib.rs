//! Whole-system tests of NeoKV: real processes, real sockets, real clients.
//!
//! * [`process`] starts and stops servers, [`client`] talks to them.
//! * [`oracle`] sends the same random commands to NeoKV and to `redis-server` and compares every
//!   reply.
//! * [`ledger`] kills the server under load and looks for every acknowledged write.
//! * [`cluster`] starts clusters, and does to them what happens to machines; [`chaos`] does that
//!   under load and checks whether clients could tell.
//! * [`mod@bench`] measures NeoKV against Redis, and a cluster against etcd.
//!
//! Each module uses only those above it; a test of this crate holds that, here and in every crate.
//!
//! | module | what it is |
//! | --- | --- |
//! | [`client`], [`async_client`] | a connection, for threads and for tasks |
//! | `caretaker` | ends a server where this program is interrupted |
//! | [`process`] | a server |
//! | [`pause`] | SIGSTOP that waits for its effect |
//! | [`oracle`], [`ledger`] | what is done with one |
//! | [`cluster`] | meta servers and stores, and faults |
//! | [`slow_disk`] | a disk that takes time, or hangs |
//! | [`chaos`] | a cluster under load and faults |
//! | [`migration`] | a move from Redis into a cluster, under load and faults |
//! | [`mod@bench`] | how fast one or many are |
//!
//! The tests proper are in `tests/it`; each of these modules also has a program for long runs
//! (`make oracle`, `make crash`, `make chaos`, `make migration`, `make bench`).

pub mod async_client;
pub mod bench;
mod caretaker;
pub mod chaos;
pub mod client;
pub mod cluster;
pub mod ledger;
pub mod migration;
pub mod oracle;
pub mod pause;
pub mod process;
pub mod slow_disk;
