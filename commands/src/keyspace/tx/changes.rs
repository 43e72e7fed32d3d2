//! What a command tells the watches and waiters of the keys that it changes.

use neokv_encoding::key::UserKey;

use super::Tx;

impl Tx<'_> {
    /// Keeps the command's writes from breaking a WATCH. Redis counts only a stream's entries as
    /// its value, not its consumer groups or its last id.
    pub(crate) fn spare_watches(&mut self) {
        self.spares_watches = true;
    }

    pub(super) fn note_change(&mut self, user: &UserKey) {
        let batch = &mut self.source.batch;
        if self.spares_watches { batch.note_signal(user) } else { batch.note_change(user) }
    }
}
