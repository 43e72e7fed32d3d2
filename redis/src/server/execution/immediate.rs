//! Reads that need not wait, because the only voter of their Region is here.
//!
//! They take the shortest path, and consecutive ones share one permission. That is linearizable for
//! the same reason as sharing a ReadIndex round ([`waiting`](super::waiting)): each had arrived
//! before the permission was given, and is answered after it. Whatever fails here is tried again by
//! [`reads`](super::reads), which also knows what to tell the client.

use std::time::{Duration, Instant};

use neokv_engine::RowKeys;

use super::loads;
use super::reads::{Routed, RoutedRead};
use super::region_read::{Ran, RegionRead};
use crate::command::declare::{ReadHandler, ReadMode};
use crate::server::admission::dispatch::Call;
use crate::server::connection::link::CloseReason;
use crate::server::exchange::Exchange;
use crate::server::routing::destination::Replica;
use crate::server::routing::{NoRoute, Route};
use crate::stats::Use;

/// How long a permission is shared. Its reads decide expiry by the time at which it was given.
const PERMISSION_LIFETIME: Duration = Duration::from_millis(1);

/// What consecutive reads of a connection share.
#[derive(Default)]
pub(crate) struct Immediate {
    permission: Option<Permission>,
    /// This many more reads have had their rows fetched.
    fetched: usize,
}

struct Permission {
    read: RegionRead,
    expires: Instant,
    /// [`Link::reads`](crate::server::connection::link::Link::reads) when it was given: it does not
    /// cover later input.
    socket_reads: u64,
    /// The command that may use it next. Any other read may have seen a later time.
    next_command: u64,
}

/// What came of an attempt.
pub(crate) enum Attempt {
    Answered,
    /// It has to go the long way, there.
    Routed(Result<Routed, NoRoute>),
    /// It has exceeded its budget.
    TooLarge,
    /// A row is not in memory.
    Missed,
}

/// Routes the read in `args`, and answers it if that needs no waiting.
pub(crate) fn read_immediately(
    exchange: &mut Exchange,
    call: Call,
    how: (ReadHandler, ReadMode),
) -> Attempt {
    let (access, namespace) = (exchange.access(), exchange.keyspace());
    let Exchange { context, link, session, args, router, execution, commands, .. } = exchange;
    let immediate = &mut execution.immediate;
    let place = match router.route(context, call.command, args, access) {
        Ok(Route::One(place)) => place,
        Ok(Route::Every(all, merge)) => return Attempt::Routed(Ok(Routed::Every(all, merge))),
        Err(why) => return Attempt::Routed(Err(why)),
    };
    let (to, long_way) =
        (place.destination, || Attempt::Routed(Ok(Routed::One(RoutedRead::new(&place)))));
    let (Replica::Here(region), false) = (&to.replica, to.has_to_wait()) else {
        return long_way();
    };
    let is_current = immediate.permission.as_ref().is_some_and(|it| {
        (it.next_command, it.socket_reads) == (*commands, link.reads)
            && it.read.is_for(&to.descriptor)
            && link.clock < it.expires
    });
    if !is_current {
        let (expires, socket_reads) = (link.clock + PERMISSION_LIFETIME, link.reads);
        immediate.permission = RegionRead::permitted_now(region, to.descriptor.epoch)
            .map(|read| Permission { read, expires, socket_reads, next_command: 0 });
    }
    let Some(permission) = &mut immediate.permission else { return long_way() };
    permission.read.reuse(namespace, session.seed());
    let Ok(Ran { outcome, rows, has_missed, needs_disk }) =
        permission.read.run(how.1, context, how.0, args)
    else {
        return long_way();
    };
    execution.rows_read += rows;
    let Some(outcome) = outcome else {
        // The next attempt comes after a wait.
        permission.next_command = 0;
        return if needs_disk { Attempt::Missed } else { Attempt::TooLarge };
    };
    permission.next_command = *commands + 1;
    let slot = place.slot;
    exchange.count_slot(call, slot, Use::Read);
    exchange.answer(call, outcome);
    match exchange.execution.immediate.fetched.checked_sub(1) {
        Some(left) => exchange.execution.immediate.fetched = left,
        None if has_missed => fetch_ahead(exchange, namespace),
        None => {}
    }
    Attempt::Answered
}

/// Tries a read again that has missed, once its rows are loaded.
pub(crate) async fn read_after_load(
    exchange: &mut Exchange,
    call: Call,
    how: (ReadHandler, ReadMode),
) -> Result<Attempt, CloseReason> {
    Ok(match loads::of_pipeline(exchange, call).await? {
        Ok(()) => read_immediately(exchange, call, how),
        Err(reply) => Attempt::Routed(Err(NoRoute::Refused(reply))),
    })
}

/// Fetches the records of the commands that follow in the input from the block cache, in one batch.
#[cold]
fn fetch_ahead(exchange: &mut Exchange, namespace: u32) {
    let (mut rows, mut commands) = (RowKeys::default(), 0);
    loads::look_ahead(exchange, |command, args| {
        command.records(namespace, args, &mut rows);
        commands += 1;
    });
    exchange.execution.immediate.fetched = commands;
    if rows.len() > 1 {
        exchange.context.store.engine().fetch_cached(&rows);
    }
}
