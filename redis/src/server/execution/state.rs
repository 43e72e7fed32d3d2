//! What the reads and the writes of one connection remember between commands.

use std::sync::Arc;
use std::time::Instant;

use crate::command::shown::Excerpt;
use crate::server::Context;
use crate::server::connection::link::Link;
use crate::server::driver::Routes;
use crate::server::leader::loads::Loaded;
use crate::server::leader::region_read::RegionRead;
use crate::server::remote::Origin;
use crate::server::responder::{Responder, Words};
use crate::session::Session;
use crate::state::slots::SlotSet;

/// After reading so many rows, a connection yields its thread to the others.
const ROWS_PER_TURN: u32 = 4096;

/// What consecutive reads share.
#[derive(Default)]
pub(crate) struct ReadState {
    pub(super) permission: Option<Permission>,
    /// Rows read since the connection last yielded its thread.
    pub(crate) rows: u32,
}

/// A permission that [`immediate`](super::immediate) reads share.
pub(super) struct Permission {
    pub(super) read: RegionRead,
    pub(super) expires: Instant,
    /// [`Link::reads`] when it was given: it does not cover later input.
    pub(super) socket_reads: u64,
    /// The command that may use it next. Any other read may have seen a later time.
    pub(super) next_command: u64,
}

impl ReadState {
    /// Whether the connection has read its share of rows.
    pub(crate) fn has_had_turn(&self) -> bool {
        self.rows >= ROWS_PER_TURN
    }

    /// Yields the thread if it has.
    pub(crate) async fn take_turns(&mut self) {
        if self.has_had_turn() {
            self.rows = 0;
            tokio::task::yield_now().await;
        }
    }

    /// Forgets what holds for one batch of commands only.
    pub(crate) fn end_batch(&mut self) {
        self.permission = None;
    }
}

/// What writes leave behind.
#[derive(Default)]
pub(crate) struct WriteState {
    /// The slots of the Regions that this connection has sent writes to, for WAIT.
    pub(crate) written: SlotSet,
    /// For the slow log: the first of the writes on their way, whose words go to the Region.
    pub(crate) first_write: Excerpt,
}

/// The parts of a connection that take requests to their leaders.
pub(crate) struct Writer<'a> {
    pub(crate) context: &'a Arc<Context>,
    pub(crate) link: &'a mut Link,
    pub(crate) session: &'a mut Session,
    pub(crate) routes: &'a mut Routes,
    pub(crate) state: &'a mut WriteState,
    pub(crate) loaded: &'a mut Loaded,
}

impl Writer<'_> {
    /// The same parts, for a while.
    #[inline]
    pub(crate) fn reborrow(&mut self) -> Writer<'_> {
        let Writer { context, link, session, routes, state, loaded } = self;
        Writer { context, link, session, routes, state, loaded }
    }

    pub(crate) fn origin(&self) -> Origin {
        Origin::of(self.context, self.session)
    }

    /// What counts and answers the writes on their way.
    #[inline]
    pub(super) fn responder(&mut self) -> Responder<'_> {
        let words = Words::Excerpt(&self.state.first_write);
        Responder { link: self.link, session: self.session, words }
    }
}
