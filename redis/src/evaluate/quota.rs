//! The run time of namespaces with a quota, where it holds up a Region.
//!
//! Apply can neither refuse a write nor depend on its time. So the leader evaluates those writes of
//! such a namespace that may take long, and checks and charges its quota around each request.

use std::time::{Duration, Instant};

use crate::access::quota::Meter;
use crate::access::tenants::Tenants;
use crate::command::declare::{CommandGroup, Flag, Role};
use crate::command::{Args, Command};
use crate::error::CommandError;
use crate::machine::LogCommand;
use crate::process::budget;

/// About how many bytes a cluster replicates and stores in a microsecond.
const BYTES_PER_MICROSECOND: usize = 32;

/// What a script costs other clients besides its run: the hand-over to another thread, and an entry
/// that their writes cannot share.
const SCRIPT_OVERHEAD: Duration = Duration::from_micros(170);

/// Whether a request must be evaluated so that its time is known.
pub(super) fn needs_meter(tenants: &Tenants, request: &LogCommand) -> bool {
    may_take_long(request)
        && request.stored_namespace().is_some_and(|it| tenants.quota(it).is_some())
}

/// Starts the meter for a request. The error refuses it: the requests before it have used up its
/// namespace's run time. A rerun is charged but not refused: its first run may have done that.
#[inline]
pub(super) fn begin(
    tenants: &Tenants,
    request: &LogCommand,
    is_rerun: bool,
) -> Result<Option<Meter>, CommandError> {
    let Some(namespace) = request.stored_namespace().filter(|_| tenants.has_quotas()) else {
        return Ok(None);
    };
    // A waiter is submitted again after a failover, and was admitted long ago.
    if may_take_long(request) && !is_rerun && !matches!(request, LogCommand::Blocking { .. }) {
        tenants.check_time(namespace)?;
    }
    if let Some(quota) = tenants.quota(namespace).filter(|_| super::has_script(request)) {
        quota.ran(Instant::now(), SCRIPT_OVERHEAD);
    }
    Ok(tenants.meter(namespace))
}

/// Counts the bytes that a script's call writes or publishes as run time. No connection has counted
/// them, and most of their cost comes after the script has ended.
#[inline]
pub(super) fn charge_call(tenants: &Tenants, namespace: u32, command: &Command, args: &Args) {
    if let Some(quota) = tenants.quota(namespace)
        && (command.is_write() || command.is(Role::Publishes))
    {
        let micros = budget::bytes_of(args, 0) / BYTES_PER_MICROSECOND;
        quota.ran(Instant::now(), Duration::from_micros(micros as u64));
    }
}

/// Whether the time of a request may depend on the stored data, or on a script.
fn may_take_long(request: &LogCommand) -> bool {
    let is_short =
        |it: &Command| it.has(Flag::Fast) || (it.is_write() && it.group == CommandGroup::String);
    !request.calls().all(|(command, _)| is_short(command))
}
