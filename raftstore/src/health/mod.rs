//! Whether a store may vote, lead and take writes.
//!
//! Each module uses only those above it:
//!
//! | module | what it is |
//! | --- | --- |
//! | [`fence`] | keeps stale and cloned directories out |
//! | [`monitor`] | what other stores report, and whether this one may lead |
//! | [`flow`] | the rate at which writes are admitted |
//! | [`space`] | waiting for a full disk |

pub mod fence;
pub mod flow;
pub mod monitor;
pub(crate) mod space;
