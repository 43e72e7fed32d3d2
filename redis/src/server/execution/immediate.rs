//! Reads that need not wait, because the only voter of their Region is here.
//!
//! They take the shortest path, and consecutive ones share one permission. That is linearizable for
//! the same reason as sharing a ReadIndex round (`pipeline::waiting`): each had arrived
//! before the permission was given, and is answered after it. Whatever fails here is tried again by
//! [`reads`](super::reads), which also knows what to tell the client.

use std::time::Duration;

use neokv_engine::read_pool::Purpose;

use super::reads::{Reader, Routed, RoutedRead};
use super::state::Permission;
use crate::access::acl::User;
use crate::command::CommandResult;
use crate::server::connection::link::CloseReason;
use crate::server::leader::loads;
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
    Missed,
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
        (permission.next_command, permission.read.slot) = (0, place.slot);
        return if needs_disk { Attempt::Missed } else { Attempt::TooLarge };
    };
    permission.next_command = link.commands + 1;
    count_slot(link, call, place.slot, Use::Read);
    Attempt::Ran(outcome)
}

/// Finishes a read that has missed. The commands that follow it in the input are loaded too, as
/// far as `user` may run them.
pub(crate) async fn read_after_load(
    reader: Reader<'_>,
    user: Option<&User>,
) -> Result<Attempt, CloseReason> {
    let Some(Permission { read, .. }) = &reader.state.permission else {
        return Ok(Attempt::Missed);
    };
    let (Request { context, call, args, .. }, link) = (&reader.request, &*reader.link);
    let (until, mut last) = (reader.loaded.until, link.commands);
    let loading = reader.loaded.read(context, (read, call.command, args), Purpose::Miss, |add| {
        last = link.commands;
        if last >= until {
            // A tenant chooses both the patterns and the keys, so matching may take long.
            let _meter = user.and_then(|_| context.services.tenants().meter(read.namespace));
            loads::look_ahead(link, |command, args| {
                last += 1;
                if user.is_none_or(|user| user.permissions.check(command, args).is_ok()) {
                    add(command, args);
                }
            });
        }
    });
    let loaded = link.while_open(loading).await?;
    reader.loaded.until = until.max(last + 1);
    Ok(match loaded {
        Ok(Some(outcome)) => {
            count_slot(reader.link, *call, read.slot, Use::Read);
            Attempt::Ran(outcome)
        }
        Ok(None) => read_immediately(reader),
        Err(error) => Attempt::Routed(Err(NoRoute::Refused(error.reply()))),
    })
}
