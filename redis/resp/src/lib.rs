#![doc = include_str!("../README.md")]
//!
//! # The modules
//!
//! Each uses only those above it; a test of the workspace holds that.
//!
//! | module | what it is |
//! | --- | --- |
//! | `error`, `number`, `double`, `text` | refusals, and numbers and bytes as texts |
//! | [`inline`] | commands as a person types them |
//! | `parser` | from bytes to commands |
//! | `reply` | from replies to bytes |
//! | [`client`] | the other side: from bytes to replies |

pub mod client;
mod double;
mod error;
pub mod inline;
mod number;
mod parser;
mod reply;
pub mod text;

pub use double::format_double;
pub use error::ProtocolError;
pub use number::parse_integer;
pub use parser::{Parser, ParserLimits};
pub use reply::{Bulks, Protocol, Reply, Shape};
