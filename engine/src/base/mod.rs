//! What every other module speaks of.
//!
//! Each module uses only those above it:
//!
//! | module | what it is |
//! | --- | --- |
//! | [`error`] | what can go wrong |
//! | [`options`] | what an operator may tune |
//! | [`range`] | ranges of keys |
//! | [`per_family`] | one value for each column family |
//! | [`histogram`] | latency distributions |
//! | [`token_bucket`] | limits on rates |

pub(crate) mod error;
pub mod histogram;
pub(crate) mod options;
pub(crate) mod per_family;
pub(crate) mod range;
pub(crate) mod token_bucket;
