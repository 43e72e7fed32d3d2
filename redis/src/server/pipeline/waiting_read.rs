//! One read that waits for its turn, and how far it has come.

use bytes::Bytes;

use crate::command::declare::keys::keys;
use crate::command::declare::{ReadHandler, ReadMode};
use crate::evaluate::joined::is_short_read;
use crate::server::admission::dispatch::Call;
use crate::server::execution::order::Footprint;
use crate::server::execution::reads::RoutedRead;

pub(super) struct WaitingRead {
    pub(super) call: Call,
    pub(super) how: (ReadHandler, ReadMode),
    pub(super) args: Vec<Bytes>,
    pub(super) part: RoutedRead,
    pub(super) stage: Stage,
    /// Whether its rows were loaded together with those of an earlier read.
    pub(super) is_looked_ahead: bool,
}

/// How far a read has come on this store.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// It has not been tried.
    New,
    /// A row was not in memory.
    Missed,
    /// The read pool has done what it could.
    Loaded,
    /// It runs outside a segment: it may have to wait for a lock, a thread or a new route.
    Alone,
}

impl WaitingRead {
    #[inline]
    pub(super) fn new(
        call: Call,
        how: (ReadHandler, ReadMode),
        args: Vec<Bytes>,
        part: RoutedRead,
        stage: Stage,
    ) -> WaitingRead {
        // A read without keys must wait for all locks of its Region.
        let stage = if call.command.keys.is_empty() { Stage::Alone } else { stage };
        WaitingRead { call, how, args, part, stage, is_looked_ahead: false }
    }

    pub(super) fn region(&self) -> u64 {
        self.part.destination.descriptor.id
    }

    pub(super) fn is_here(&self) -> bool {
        !self.part.destination.is_elsewhere()
    }

    pub(super) fn is_short(&self) -> bool {
        is_short_read(self.call.command, &self.args)
    }

    pub(super) fn footprint(&self) -> Footprint {
        Footprint {
            region: Some(self.region()),
            may_span: false,
            keys: keys(self.call.command.keys, &self.args).count(),
            bytes: self.args.iter().map(Bytes::len).sum(),
        }
    }
}
