//! Deprecated methods of earlier releases. `docs/rust-api.md` lists their replacements.

pub(crate) mod args;
pub(crate) mod keyspace;

use crate::error::CommandError;
use crate::keyspace::{ReplyLimit, View};

impl ReplyLimit {
    /// Former name of [`Self::is_exceeded`].
    #[deprecated(note = "use `is_exceeded`")]
    pub fn is_over(&self) -> bool {
        self.is_exceeded()
    }
}

impl View<'_> {
    /// Former name of [`Self::check_reply`].
    #[deprecated(note = "use `check_reply`")]
    pub fn check_answer(&self, bytes: usize) -> Result<(), CommandError> {
        self.check_reply(bytes)
    }

    /// Former name of [`Self::reply_limit`].
    #[deprecated(note = "use `reply_limit`")]
    pub fn tally(&self) -> ReplyLimit {
        self.reply_limit()
    }
}
