//! Reads that need not wait, because the only voter of their Region is here.
//!
//! They take the shortest path, and consecutive ones share one permission. That is linearizable for
//! the same reason as sharing a ReadIndex round (`pipeline::waiting`): each had arrived
//! before the permission was given, and is answered after it. Whatever fails here is tried again by
//! [`reads`](super::reads), which also knows what to tell the client.

use std::time::Duration;

use super::reads::{Reader, Routed, RoutedRead};
use super::state::Permission;
use crate::command::CommandResult;
use crate::server::leader::region_read::{Ran, RegionRead};
use crate::server::request::Request;
use crate::server::responder::count_slot;
use crate::server::routing::destination::Replica;
use crate::server::routing::{NoRoute, Target};
use crate::server::spanning::waits;
use crate::state::stats::Use;

/// How long a permission is shared. Its reads decide expiry by the time at which it was given.
const PERMISSION_LIFETIME: Duration = Duration::from_millis(1);

/// What came of an attempt.
pub(crate) enum Attempt {
    Ran(CommandResult),
    /// It has to go the long way, there.
    Routed(Result<Routed, NoRoute>),
    /// It has exceeded its budget.
    TooLarge,
    /// A row is not in memory.
    Missed(RoutedRead),
}

/// Routes a read, and runs it if that needs no waiting.
#[inline]
pub(crate) fn read_immediately(reader: Reader<'_>) -> Attempt {
    let Reader { request, handler, mode, link, routes, state, .. } = reader;
    let Request { context, call, args, origin, access, seed } = request;
    let place = match routes.router.target(context, call.command, args, access) {
        Ok(Target::One(place)) => place,
        other => return Attempt::Routed(other.map(Routed::from)),
    };
    let (to, long_way) =
        (place.destination, || Attempt::Routed(Ok(Routed::One(RoutedRead::new(&place)))));
    let (Replica::Here(region), false) = (&to.replica, to.has_to_wait()) else {
        return long_way();
    };
    // A read without keys must wait for all locks of its Region.
    if call.command.keys.is_empty() && waits::has_locks(context) {
        return long_way();
    }
    let is_current = state.permission.as_ref().is_some_and(|it| {
        (it.next_command, it.socket_reads) == (link.commands, link.reads)
            && it.read.is_for(&to.descriptor)
            && link.clock < it.expires
    });
    if !is_current {
        let (expires, socket_reads) = (link.clock + PERMISSION_LIFETIME, link.reads);
        state.permission = RegionRead::permitted_now(region, to.descriptor.epoch)
            .map(|read| Permission { read, expires, socket_reads, next_command: 0 });
    }
    let Some(permission) = &mut state.permission else { return long_way() };
    permission.read.reuse(origin.namespace, seed);
    let Ok(Ran { outcome, rows, needs_disk }) = permission.read.run(mode, context, handler, args)
    else {
        return long_way();
    };
    state.rows += rows;
    let Some(outcome) = outcome else {
        // The next attempt comes after a wait.
        permission.next_command = 0;
        return if needs_disk {
            Attempt::Missed(RoutedRead::new(&place))
        } else {
            Attempt::TooLarge
        };
    };
    permission.next_command = link.commands + 1;
    count_slot(link, call, place.slot, Use::Read);
    Attempt::Ran(outcome)
}
