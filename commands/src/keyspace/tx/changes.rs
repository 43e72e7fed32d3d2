//! What a command tells the watches and waiters of the keys that it changes.

use neokv_encoding::key::UserKey;

use super::Tx;

impl Tx<'_> {
    /// Keeps the command's writes from breaking a WATCH. Redis counts only a stream's entries as
    /// its value, not its consumer groups or its last id.
    pub(crate) fn spare_watches(&mut self) {
        self.spares_watches = true;
    }

    /// Keeps the command's writes from waking the waiters of their keys, because they can end no
    /// wait. Otherwise each XACK would cost a look at every consumer group that has waiters.
    pub(crate) fn spare_waiters(&mut self) {
        self.spares_waiters = true;
    }

    pub(super) fn note_change(&mut self, user: &UserKey) {
        let batch = &mut self.source.batch;
        if !self.spares_waiters {
            batch.note_wakeup(user);
        }
        if self.spares_watches { batch.note_signal(user) } else { batch.note_change(user) }
    }

    /// Notes that a key is removed after it has expired. A watch knows that by itself.
    pub(super) fn note_expiry(&mut self, user: &UserKey) {
        self.source.batch.note_wakeup(user);
        self.source.batch.note_signal(user);
    }
}
