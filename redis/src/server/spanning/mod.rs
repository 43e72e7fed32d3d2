//! Requests whose keys span Regions.
//!
//! The client's store is the **coordinator**, and the leader of each Region a **participant**. The
//! request runs on the coordinator, on rows that it fetches, so no handler knows about Regions.
//!
//! | module | what it is |
//! | --- | --- |
//! | [`waits`] | how other requests wait for locked keys |
//! | [`participant`] | the calls of a coordinator, on a leader |
//! | [`stored`] | what it reads for them |
//! | [`guess`] | the rows of a dry run, which finds undeclared keys |
//! | [`rows`] | the rows that an evaluation has fetched |
//! | [`lookahead`] | which records are fetched together |
//! | [`calls`] | the way to the participants |
//! | [`limits`] | how large a request may be |
//! | [`group`] | the requests of one transaction |
//! | [`evaluation`] | running a request |
//! | [`read`] | the protocol of a read, which logs nothing |
//! | [`settle`] | ending a transaction, whoever coordinates it |
//! | [`transaction`] | the protocol of a transaction, with locks and a record |
//! | [`listing`] | the protocol of KEYS, on snapshots of one instant |
//! | [`sharing`] | which requests share a transaction |
//! | [`coordinator`] | which protocol a request gets |
//! | [`sweeper`] | finishes the transactions whose coordinators have gone |

mod calls;
pub(crate) mod coordinator;
mod evaluation;
mod group;
mod guess;
mod limits;
mod listing;
mod lookahead;
pub(crate) mod participant;
mod read;
mod rows;
mod settle;
mod sharing;
mod stored;
pub(crate) mod sweeper;
mod transaction;
pub(crate) mod waits;
