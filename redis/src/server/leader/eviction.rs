//! What a namespace's `maxmemory` does to its writes: they are refused, or wait for eviction.
//! Other namespaces pass, and so do reads and deletes.

use std::sync::Arc;

use tokio::time::Instant;

use crate::command::declare::{Flag, Role};
use crate::command::{Command, Handler};
use crate::error::CommandError;
use crate::evaluate::joined::only_joins;
use crate::machine::LogCommand;
use crate::server::Context;
use crate::server::maxmemory::round;
use crate::state::maxmemory::limit::Limit;

/// Whether a command may add keys or values.
fn adds_data(command: &Command) -> bool {
    command.has(Flag::DenyOom) && !command.is(Role::BuildsIndex)
}

/// Whether a request may, also by a script. A script is refused only when it makes such a call.
pub(crate) fn may_add_data(request: &LogCommand) -> bool {
    let is_script = |command: &Command| {
        matches!(command.handler, Handler::Evaluated)
            && !command.has(Flag::ReadOnly)
            && !command.is(Role::Watches)
    };
    request.calls().any(|(command, _)| adds_data(command) || is_script(command))
}

/// Fails if a request adds data to a stored namespace that is full.
pub(crate) fn check(
    context: &Context,
    stored: u32,
    request: &LogCommand,
) -> Result<(), CommandError> {
    let refusal = context.services.maxmemory.check(stored);
    refusal.or_else(|error| match request.calls().any(|(command, _)| adds_data(command)) {
        true => Err(error),
        false => Ok(()),
    })
}

/// The limit of a stored namespace, if its writers must [`wait`]. It starts eviction when due.
#[inline]
pub(crate) fn limit_to_wait_for(context: &Context, stored: u32) -> Option<Arc<Limit>> {
    let maxmemory = &context.services.maxmemory;
    if !maxmemory.has_limits() {
        return None;
    }
    let limit = maxmemory.limit(stored)?;
    if limit.needs_eviction() {
        maxmemory.overflowed.notify_one();
    }
    (limit.is_behind() || limit.may_be_full()).then_some(limit)
}

/// Waits until there is room for those of these requests that may add data, or until [`check`]
/// knows for certain that there is none.
///
/// # Errors
/// Eviction has not made room after half of the write timeout.
pub(crate) async fn wait(
    context: &Arc<Context>,
    limit: &Limit,
    requests: &[&LogCommand],
) -> Result<(), CommandError> {
    let bytes = requests.iter().filter(|it| may_add_data(it)).map(|it| it.weight()).sum();
    if bytes == 0 {
        return Ok(());
    }
    let deadline = Instant::now() + context.settings.config.write_timeout / 2;
    if let Err(behind) = limit.wait(bytes, deadline).await
        && limit.excess(round::certain_bytes(context, limit).await) > 0
    {
        return Err(behind);
    }
    if limit.may_be_full() {
        limit.confirm(round::certain_bytes(context, limit)).await;
    }
    Ok(())
}

/// Of requests in their client's order, each with its place: the first that may need the room which
/// an earlier one makes. A full namespace decides on it only after that one has run.
pub(crate) fn first_to_postpone(requests: &[(usize, &LogCommand)]) -> Option<usize> {
    let may_make_room = |request: &LogCommand| {
        !only_joins(request) && !request.calls().any(|(command, _)| adds_data(command))
    };
    let later = requests.iter().skip_while(|(_, request)| !may_make_room(request)).skip(1);
    later.filter(|(_, request)| may_add_data(request)).map(|(place, _)| *place).next()
}
