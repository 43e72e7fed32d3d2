//! What a connection keeps for its next EXEC.

use bytes::Bytes;
use neokv_commands::command::Command;

use crate::error::CommandError;
use crate::process::budget::{self, Reservation};

/// Bytes that a queued command takes besides its words: in the queue, and in the lists of EXEC.
const COMMAND_OVERHEAD: usize = 256;

const TOO_LONG: &str = "ERR the transaction is too large; split it into smaller transactions";

/// The commands since MULTI.
#[derive(Default)]
pub struct Queue {
    commands: Vec<Queued>,
    /// Of the text of all words.
    text_bytes: usize,
    /// Of everything else.
    overhead: usize,
    memory: Reservation,
    is_aborted: bool,
    /// Whether one of the commands reads a search index.
    pub(crate) has_search: bool,
}

/// A command that waits for EXEC.
pub struct Queued {
    /// Its declaration.
    pub command: &'static Command,
    /// Its position in the command table.
    pub position: usize,
    /// Its words.
    pub args: Vec<Bytes>,
}

/// One WATCH command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Watched {
    /// What the leader has returned.
    pub token: u64,
    /// The lowest and the highest slot of its keys.
    pub slots: [u16; 2],
}

impl Watched {
    /// The token of a WATCH that has failed. No leader knows it.
    pub const INVALID: u64 = 0;
}

impl Queue {
    /// An empty queue that counts its memory there.
    pub(crate) fn new(memory: Reservation) -> Queue {
        Queue { memory, ..Queue::default() }
    }

    /// The commands so far; none after one was refused.
    pub(crate) fn commands(&self) -> &[Queued] {
        &self.commands
    }

    /// Adds a command. False if the words would exceed `limit` bytes, or the memory that is left
    /// for clients.
    pub fn push(&mut self, queued: Queued, limit: usize) -> bool {
        self.try_push(queued, 0, limit).is_ok()
    }

    /// As [`Queue::push`], for a command that needs `extra` bytes at EXEC. The error is the reply
    /// that refuses it.
    pub(crate) fn try_push(
        &mut self,
        queued: Queued,
        extra: usize,
        limit: usize,
    ) -> Result<(), CommandError> {
        if self.is_aborted {
            return Ok(());
        }
        let text_bytes = self.text_bytes + budget::bytes_of(&queued.args, 0);
        let overhead =
            self.overhead + extra + COMMAND_OVERHEAD + size_of_val(queued.args.as_slice());
        if text_bytes > limit {
            return Err(CommandError::custom(TOO_LONG));
        }
        self.memory.try_resize(text_bytes + overhead)?;
        (self.text_bytes, self.overhead) = (text_bytes, overhead);
        self.commands.push(Queued { args: budget::detach(&queued.args), ..queued });
        Ok(())
    }

    /// Takes the reservation, for a caller that keeps the commands after the queue has ended.
    pub(crate) fn take_memory(&mut self) -> Reservation {
        std::mem::take(&mut self.memory)
    }

    /// A command was refused, so EXEC will run nothing.
    pub fn abort(&mut self) {
        *self = Queue { is_aborted: true, ..Queue::default() };
    }

    /// The commands; `None` if one was refused.
    pub fn into_commands(self) -> Option<Vec<Queued>> {
        (!self.is_aborted).then_some(self.commands)
    }
}
