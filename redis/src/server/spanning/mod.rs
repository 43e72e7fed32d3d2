//! Reads whose keys span Regions. They see one instant, log nothing and hold up no write.
//!
//! The client's store is the **coordinator**, and the leader of each Region a **participant**:
//!
//! 1. **Watch.** Each participant confirms its leadership, watches its keys, and then returns their
//!    records.
//! 2. **Evaluate.** The request runs on the coordinator, which fetches further rows as they are
//!    needed. A key that was not declared is watched before it is read.
//! 3. **Validate.** Each participant confirms its leadership again, and then that its watch holds.
//!
//! ```text
//! Region 1   watch a ─────── a is unchanged ──────┼─── validate
//! Region 2        watch b ── b is unchanged ──────┼──────── validate
//!                                    the instant of the read
//! ```
//!
//! Every watch begins before any validation does. A participant validates after it has applied all
//! that was committed by then, so all rows were current between steps 2 and 3. If a watch is broken
//! or lost, the read starts again.
//!
//! # Expiry
//!
//! The request runs at the latest of the participants' times. Validation fails if one of them is
//! past the deadline of a key that the request has found alive. A key that it has found expired
//! must never come back, so validation waits until all are past that deadline, and have no earlier
//! write in flight.
//!
//! | module | what it is |
//! | --- | --- |
//! | [`participant`] | the three calls, on a leader |
//! | [`rows`] | the rows that an evaluation has fetched |
//! | [`coordinator`] | the three steps |

pub(crate) mod coordinator;
pub(crate) mod participant;
mod rows;
