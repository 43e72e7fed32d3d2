#![doc = include_str!("../README.md")]
//!
//! # Modules
//!
//! Each module uses only those above it:
//!
//! | module | contents |
//! | --- | --- |
//! | `resolver` | name lookups that outlive their callers |
//! | `connector` | TCP connections with keepalive, for tonic |

mod connector;
mod resolver;

pub use connector::{Connector, configure};
pub use resolver::{SlowLookup, resolve};
