//! The quota of a client's namespace, as its connection applies it.
//!
//! Every command counts. Beyond the quota a command is refused, unless the client needs it to
//! connect, find its way or leave. Those commands and the refusals are slowed down instead, so that
//! a client which ignores its quota still takes little from the node.

use std::time::{Duration, Instant};

use bytes::Bytes;

use crate::access::quota::{OverQuota, Quota};
use crate::command::declare::{CommandGroup, Flag, Role};
use crate::command::{Args, Command, Handler};
use crate::server::connection::link::{CloseReason, Link};
use crate::session::Session;

/// Whether a command runs even beyond the quota.
pub(crate) fn is_essential(command: &Command) -> bool {
    use CommandGroup::{Cluster, Connection, Transactions};
    // A refused MULTI would let the commands after it run one by one.
    matches!(command.handler, Handler::Session(_))
        && (matches!(command.group, Connection | Cluster | Transactions)
            || command.has(Flag::AllowBusy)
            || command.has(Flag::Admin) && !command.is(Role::ForTenants)
            || command.is(Role::Essential))
}

/// Takes a command out of a quota.
pub(super) fn charge(quota: &Quota, command: &Command, args: &Args) -> Result<(), OverQuota> {
    let (now, bytes) = (Instant::now(), request_bytes(args));
    let charged = quota.begin(now, bytes);
    if charged.is_err() && is_essential(command) {
        quota.overstepped(now, bytes);
        return Ok(());
    }
    charged
}

/// Counts the command in `args`, which was refused for any reason.
pub(super) fn count_refusal(session: &Session, args: &Args) {
    if let Some(quota) = session.quota() {
        quota.overstepped(Instant::now(), request_bytes(args));
    }
}

/// How long the connection must pause before its next command, if at all.
#[inline]
pub(crate) fn pause(session: &Session) -> Option<Duration> {
    session.quota()?.pause(Instant::now()).filter(|_| !session.closing)
}

/// Sends the replies so far, and pauses. Every command must have been answered.
pub(crate) async fn wait(link: &mut Link, time: Duration) -> Result<(), CloseReason> {
    link.flush()?;
    link.client.end_work();
    link.while_open(tokio::time::sleep(time)).await?;
    link.begin_work().await;
    link.clock = Instant::now();
    Ok(())
}

fn request_bytes(args: &Args) -> u64 {
    u64::try_from(args.iter().map(Bytes::len).sum::<usize>()).unwrap_or(u64::MAX)
}

/// Takes the replies since the last time out of the quota of the client's namespace, if it has one.
#[inline]
pub(crate) fn charge_replies(link: &mut Link, session: &Session) {
    let written = link.output.written();
    let bytes = written.saturating_sub(std::mem::replace(&mut link.charged, written));
    if let Some(quota) = session.quota() {
        quota.answered(Instant::now(), bytes);
    }
}

/// The same between reads that were admitted together. Fails if the next one must not be answered.
#[inline]
pub(crate) fn charge_and_check(link: &mut Link, session: &Session) -> Result<(), OverQuota> {
    let Some(quota) = session.quota() else { return Ok(()) };
    charge_replies(link, session);
    quota.check_bytes(Instant::now())
}

/// Leaves the last reply out of the quota: it is a refusal, or its command is essential. A client
/// that is over the quota and asks again would otherwise stay over it.
pub(crate) fn spare_reply(link: &mut Link) {
    link.charged = link.output.written();
}
