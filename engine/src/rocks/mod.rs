//! RocksDB, opened and tuned.
//!
//! Each module uses only those above it:
//!
//! | module | what it is |
//! | --- | --- |
//! | [`level0`] | the shape of level 0 |
//! | [`families`] | how each column family is stored |
//! | [`db`] | the handle |
//! | [`health`] | background errors and stalls |
//! | [`misses`] | the blocks that a thread reads from files |
//! | [`read_probe`] | whether a thread waits for a file |

pub(crate) mod db;
pub mod families;
pub(crate) mod health;
pub(crate) mod level0;
pub(crate) mod misses;
pub(crate) mod read_probe;
