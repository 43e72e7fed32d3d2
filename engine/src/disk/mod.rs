//! A store's directory, and the space on its disk.
//!
//! Each module uses only those above it:
//!
//! | module | what it is |
//! | --- | --- |
//! | [`permissions`] | who may read its files |
//! | [`staging`] | a store that is being restored |
//! | [`marker`] | which directory is a store, and the lock on it |
//! | [`mod@copy`] | a copy of a stopped store |
//! | [`reserve`] | how the free space is shared out |
//! | [`ballast`] | space that is allocated in advance |
//! | [`steps`] | compactions that fit a nearly full disk |

pub(crate) mod ballast;
pub(crate) mod copy;
pub(crate) mod marker;
pub mod permissions;
pub mod reserve;
pub mod staging;
pub(crate) mod steps;
