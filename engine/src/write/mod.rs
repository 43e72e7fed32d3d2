//! Writing, and writing tentatively.
//!
//! Each module uses only those above it:
//!
//! | module | what it is |
//! | --- | --- |
//! | [`batch`] | writes that become visible together |
//! | [`row_writes`] | the writes of an overlay, for apply |
//! | [`overlay`] | writes that only their owner sees |

pub(crate) mod batch;
pub(crate) mod overlay;
pub(crate) mod row_writes;
