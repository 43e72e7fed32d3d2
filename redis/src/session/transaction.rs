//! Transactions below the format level that has them: they are refused as a whole.
//!
//! A client library sends a transaction in one go and reads the replies afterwards:
//!
//! ```text
//! sent      MULTI             INCR n   INCR n   EXEC
//! answered  ERR transactions  ERR      ERR      EXECABORT
//! ```
//!
//! If only MULTI were refused, the commands behind it would take effect one by one, while the
//! client reports the error of MULTI and may send all of it again. So everything from a refused
//! MULTI up to EXEC or DISCARD is refused, those two included. EXEC answers EXECABORT, as Redis
//! does after an error in the queue: client libraries then report that the transaction was
//! discarded.
//!
//! The server cannot tell a command that was sent together with MULTI from one that was sent after
//! the refusal was read. A client that has given up says so with DISCARD or RESET, or closes the
//! connection.
//!
//! WATCH is refused too. Nothing needs to be kept away behind it: the writes that depend on it
//! stand behind a MULTI.

use std::borrow::Cow;

use bytes::Bytes;
use neokv_commands::command::declare::Role::{
    BeginsTransaction, DiscardsTransaction, RunsTransaction, Watches,
};
use neokv_commands::command::declare::{Command, Role};

use crate::error::CommandError;

/// The reply to MULTI.
const UNSUPPORTED: &str =
    "ERR transactions need format level 4; commands are rejected until EXEC or DISCARD";
/// The reply to WATCH.
const UNWATCHABLE: &str = "ERR transactions need format level 4, so WATCH has no effect";
/// The reply to a command inside a refused transaction.
const REFUSED: &str =
    "ERR command not executed because MULTI was rejected; send EXEC, DISCARD or RESET to continue";
/// The reply to EXEC at the end of a refused transaction.
const ABORTED: &str = "EXECABORT Transaction discarded because of previous errors.";
/// The reply to DISCARD at the end of a refused transaction.
const DISCARDED: &str =
    "ERR MULTI was rejected, so none of the transaction's commands were executed";

/// A command that begins, ends or guards a transaction.
#[derive(Debug, PartialEq, Eq)]
pub struct TransactionCommand {
    role: Role,
    name: &'static str,
}

impl TransactionCommand {
    /// The command that a row declares, if it is one of them.
    pub(crate) fn of(command: &Command) -> Option<&'static TransactionCommand> {
        const ALL: &[TransactionCommand] = &[
            TransactionCommand { role: BeginsTransaction, name: "multi" },
            TransactionCommand { role: RunsTransaction, name: "exec" },
            TransactionCommand { role: DiscardsTransaction, name: "discard" },
            TransactionCommand { role: Watches, name: "watch" },
        ];
        ALL.iter().find(|it| command.is(it.role))
    }

    /// Checks the number of words. Only WATCH has arguments, its keys.
    fn check_arity(&self, args: &[Bytes]) -> Result<(), CommandError> {
        let fits = (args.len() > 1) == (self.role == Watches);
        if fits { Ok(()) } else { Err(CommandError::WrongArity(self.name)) }
    }
}

/// Whether a connection is inside a transaction that was refused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RefusedTransaction {
    open: bool,
}

impl RefusedTransaction {
    /// Begins or ends a transaction. Returns the error that is the reply.
    pub fn advance(&mut self, command: &TransactionCommand, args: &[Bytes]) -> Cow<'static, str> {
        match command.check_arity(args) {
            Ok(()) => self.take(command.role).into(),
            // As in Redis, EXEC ends a transaction however it is spelled; others do nothing.
            Err(error) if command.role == RunsTransaction => {
                self.open = false;
                let why = error.to_string();
                let why = why.strip_prefix("ERR ").unwrap_or(&why);
                format!("EXECABORT Transaction discarded because of: {why}").into()
            }
            Err(error) => error.to_string().into(),
        }
    }

    fn take(&mut self, role: Role) -> &'static str {
        let was_open = self.open;
        self.open = role == BeginsTransaction || role == Watches && was_open;
        match (role, was_open) {
            (BeginsTransaction, _) => UNSUPPORTED,
            (RunsTransaction, true) => ABORTED,
            (RunsTransaction, false) => "ERR EXEC without MULTI",
            (DiscardsTransaction, true) => DISCARDED,
            (DiscardsTransaction, false) => "ERR DISCARD without MULTI",
            (_, true) => REFUSED,
            (_, false) => UNWATCHABLE,
        }
    }

    /// Why a command must not run now. QUIT and RESET always may, as in Redis.
    #[inline]
    pub(crate) fn refusal(self, resets: impl FnOnce() -> bool) -> Option<&'static str> {
        (self.open && !resets()).then_some(REFUSED)
    }
}
