//! Questions about a command by its name or its released declaration.

use crate::command::Command;
use crate::command::declare::Role;
use crate::command::table::{Declared, spec_named};
use crate::session::Session;
use crate::session::transaction::{RefusedTransaction, TransactionCommand};

impl Session {
    /// Whether a command waits for EXEC instead of running now.
    #[must_use]
    pub fn queues(&self, command: &Command) -> bool {
        self.queue.is_some() && Session::is_queueable(command.spec())
    }
}

impl TransactionCommand {
    /// The command that `name` is, in any case.
    #[must_use]
    pub fn of(name: &[u8]) -> Option<&'static TransactionCommand> {
        TransactionCommand::of_spec(spec_named(name))
    }
}

impl RefusedTransaction {
    /// Why the command of this name must not run now. QUIT and RESET always may, as in Redis.
    #[must_use]
    pub fn refuses(self, name: &str) -> Option<&'static str> {
        self.refusal(|| spec_named(name.as_bytes()).is(Role::Resets))
    }
}
