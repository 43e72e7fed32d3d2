//! The limits on results.

use crate::error::{Result, invalid};

/// The most results that a search ranks, or that one store gives to an aggregation.
pub(crate) const MAX_RESULTS: usize = 1_000_000;

/// Fails if a search holds more bytes than it may.
pub(crate) fn check_bytes(bytes: usize, max_bytes: usize) -> Result<()> {
    if bytes > max_bytes {
        return invalid(format!(
            "the search needs more than {max_bytes} bytes; narrow the query or return less"
        ));
    }
    Ok(())
}
