//! What a store knows of each Region, on the disk and in memory.
//!
//! Each module uses only those above it:
//!
//! | module | what it is |
//! | --- | --- |
//! | [`types`] | openraft's types, and the bridge to stored ones |
//! | [`ranges`] | arithmetic on key ranges |
//! | [`records`] | the records of Regions |
//! | [`ownership`] | ranges that change hands |
//! | [`sleep`] | whether a replica hibernates |
//! | [`published`] | what readers of a Region see |
//! | [`shape`] | its slots and peers, and the one function that changes them |

pub(crate) mod ownership;
pub(crate) mod published;
pub(crate) mod ranges;
pub(crate) mod records;
pub(crate) mod shape;
pub(crate) mod sleep;
pub(crate) mod types;
