//! The tables of `keys`, from the released totals.
#![expect(deprecated, reason = "the released type of their parameter")]

use neokv_inspect::key_sizes::KeySizes;

use crate::command::key_sizes::{by_size, by_type, largest};
use crate::output::Answer;

/// Counts the keys of each type.
pub fn count(measured: KeySizes) -> impl Answer {
    by_type(measured.into())
}

/// Counts the keys of each type by their sizes.
pub fn sizes(measured: KeySizes) -> impl Answer {
    by_size(measured.into())
}

/// Finds the largest keys of each type.
pub fn big(measured: KeySizes) -> impl Answer {
    largest(measured.into())
}
