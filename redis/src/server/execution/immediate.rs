//! Reads that need not wait, because the only voter of their Region is here.
//!
//! They take the shortest path, and consecutive ones share one permission. That is linearizable for
//! the same reason as sharing a ReadIndex round ([`waiting`](super::waiting)): each had arrived
//! before the permission was given, and is answered after it. Whatever fails here is tried again by
//! [`reads`](super::reads), which also knows what to tell the client.

use std::time::{Duration, Instant};

use bytes::BytesMut;
use neokv_engine::RowKeys;
use neokv_resp::Parser;

use super::reads::{Routed, RoutedRead};
use super::region_read::{Ran, RegionRead};
use crate::command::declare::{ReadHandler, ReadMode};
use crate::command::{Handler, table};
use crate::server::admission::dispatch::Call;
use crate::server::exchange::Exchange;
use crate::server::routing::destination::Replica;
use crate::server::routing::{NoRoute, Route};
use crate::stats::Use;

/// How long a permission is shared. Its reads decide expiry by the time at which it was given.
const PERMISSION_LIFETIME: Duration = Duration::from_millis(1);

/// Bytes of input that are searched for further keys after a cache miss.
const LOOK_AHEAD_BYTES: usize = 4 << 10;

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
    let Ok(Ran { outcome, rows, has_missed }) = permission.read.run(how.1, context, how.0, args)
    else {
        return long_way();
    };
    execution.rows_read += rows;
    let Some(outcome) = outcome else { return Attempt::TooLarge };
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

/// Fetches the records of the single look-ups that follow in the input, in one batch.
#[cold]
fn fetch_ahead(exchange: &mut Exchange, namespace: u32) {
    let input = &exchange.link.input;
    let mut copy = BytesMut::from(input.get(..LOOK_AHEAD_BYTES).unwrap_or(input));
    let mut parser = Parser::new(exchange.context.limits.parser);
    let (mut args, mut rows) = (Vec::new(), RowKeys::default());
    while parser.parse(&mut copy, &mut args) == Ok(true)
        && let Ok((_, command)) = table::find(&args)
        && matches!(command.handler, Handler::Read(_, ReadMode::Latest))
    {
        command.records(namespace, &args, &mut rows);
        exchange.execution.immediate.fetched += 1;
    }
    if rows.len() > 1 {
        exchange.context.store.engine().fetch_all(&rows);
    }
}
