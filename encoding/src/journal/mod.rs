//! The change journal: what each log entry has done to keys, kept in family `expire` beyond the
//! slots, from format level 6 on.
//!
//! ```text
//! head     0x4000 + first slot                            → Head, one per Region
//! record   0x8000 + lane · timestamp · last index · piece → offset · first index · effects
//! ```
//!
//! A Region writes its records under its first slot, their *lane*. A lane belongs to the Region
//! that owns its slot, so splits and merges move no record.
//!
//! Rows up to their Region's horizon mean nothing. Each store deletes them in its own time.

mod effect;
pub mod feed;
mod id;
mod page;
mod rows;
#[cfg(test)]
mod tests;

pub(crate) use self::effect::read_effect;
pub use self::effect::{Effect, EffectWriter, FLUSH};
pub use self::id::{Id, Position};
pub use self::page::{Change, Page};
pub use self::rows::{Head, PIECE_BYTES, Piece, RowKey, head_bounds, is_row, record_bounds};
pub(crate) use self::rows::{read_head, read_key, read_piece};
