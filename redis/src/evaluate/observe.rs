//! What an evaluation does, in MONITOR, the slow log and the counters of the node that runs it.

use std::time::Instant;

use neokv_resp::Reply;

use super::RedisEvaluator;
use crate::command::declare::Flag;
use crate::command::shown::{Excerpt, monitor_line};
use crate::command::{Args, Command, CommandResult};
use crate::machine::LogCommand;
use crate::state::admin::micros;

/// What MONITOR and the slow log show instead of a client's address, as Redis's MONITOR does.
const ORIGIN: &str = "lua";

/// Runs, counts and shows a script's call in a stored namespace. The slow log takes only those of
/// the default namespace. `position` is the command's in the table.
pub(super) fn observe(
    evaluator: &RedisEvaluator,
    (namespace, position, command, args): (u32, usize, &Command, &Args),
    call: impl FnOnce() -> CommandResult,
) -> CommandResult {
    let services = &*evaluator.services;
    let tenant = services.tenants().tenant(namespace);
    if services.pubsub.monitors.has_any() && !command.has(Flag::Admin) {
        let line = || monitor_line(services.databases.index(namespace), ORIGIN, args);
        // No client has this id.
        services.show_to_monitors(services.databases.owner(namespace), 0, line);
    }
    let (began, result) = (Instant::now(), call());
    let (time, slow_log) = (began.elapsed(), &services.admin.slow_log);
    if tenant.is_none() && slow_log.takes(micros(time)) && !command.has(Flag::SkipSlowlog) {
        slow_log.record_from((ORIGIN.to_owned(), b""), micros(time), Excerpt::words_of(args));
    }
    if let Some(host) = evaluator.host.get().and_then(|host| host.upgrade()) {
        let has_failed = matches!(result, Err(_) | Ok(Reply::Error(_)));
        host.stats().count_call(tenant, position, time, has_failed);
    }
    result
}

/// Counts the hits and misses of a request, if it is a tenant's. One draft counts for requests of
/// all namespaces, so they are the difference of its counts `before` and `after`.
#[inline]
pub(super) fn count_lookups(
    evaluator: &RedisEvaluator,
    request: &LogCommand,
    before: [u64; 2],
    after: [u64; 2],
) {
    if before != after
        && let Some(stored) = request.stored_namespace()
        && let Some(tenant) = evaluator.services.tenants().tenant(stored)
        && let Some(host) = evaluator.host.get().and_then(|host| host.upgrade())
    {
        let own = [after[0].saturating_sub(before[0]), after[1].saturating_sub(before[1])];
        host.stats().tenants.update(tenant, |counts| counts.count_lookups(own));
    }
}
