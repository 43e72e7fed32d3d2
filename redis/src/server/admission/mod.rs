//! Whether a command may run. Every way in which a command arrives is admitted here.
//!
//! | from | by | what is checked |
//! | --- | --- | --- |
//! | a socket | [`admit`], then [`pause`] | the client: see [`dispatch`] |
//! | a transaction | the same when it is queued, and [`nested::in_transaction`] | its declaration |
//! | a script | [`nested::in_script`]; the script itself came from a socket | its declaration |
//! | a proxy | [`nested::from_proxy`]; the proxy has admitted its client | its name and arity |

pub mod dispatch;
pub(crate) mod pause;
pub(crate) mod quota;

use std::time::Instant;

use self::dispatch::{Call, Refusal, ServerState};
// Scripts run below the server, so these checks are declared beside the commands.
pub(crate) use crate::command::nested;
use crate::server::exchange::Exchange;

/// How many bytes of a connection's replies were taken out of its namespace's quota.
#[derive(Default)]
pub(crate) struct ReplyMeter {
    charged: u64,
}

/// Finds the command in `args`, and checks that the client may run it.
#[inline]
pub(crate) fn admit(exchange: &mut Exchange) -> Result<Call, Refusal> {
    let Exchange { context, session, args, .. } = exchange;
    let (level, is_loading) = (context.store.config().level.get(), context.schema.is_loading());
    dispatch::resolve_in(ServerState { level, is_loading }, session, args)
}

/// Answers a command that may not run.
pub(crate) fn refuse(exchange: &mut Exchange, refusal: &Refusal) {
    charge_replies(exchange);
    quota::count_refusal(exchange);
    let Exchange { context, session, link, args, .. } = exchange;
    context.stats.count_error(refusal.text());
    if let Refusal::Error { position: Some(position), .. } = refusal {
        context.stats.count_rejected(*position);
    }
    if session.end_command() {
        refusal.write(args, link.output.buffer());
    }
    spare_reply(exchange);
}

/// Whether the schema has changed since the client was granted its namespace.
#[inline]
pub(crate) fn is_outdated(exchange: &Exchange) -> bool {
    let schema = &exchange.context.schema;
    exchange.session.grant.as_ref().is_some_and(|grant| !schema.is_current(grant))
}

/// Follows the schema: a client whose namespace is gone, or has another token, must authenticate
/// anew.
#[cold]
pub(crate) fn renew_grant(exchange: &mut Exchange) {
    charge_replies(exchange);
    let Exchange { context, link, session, .. } = exchange;
    session.grant = session.grant.as_ref().and_then(|grant| context.schema.renew(grant));
    link.set_authenticated(session.is_authenticated());
}

/// Whether the client has lost its grant since its last command.
pub(crate) fn is_revoked(exchange: &Exchange) -> bool {
    let (schema, grant) = (&exchange.context.schema, exchange.session.grant.as_ref());
    !grant.is_some_and(|grant| schema.is_current(grant) || schema.renew(grant).is_some())
}

/// Takes the replies since the last time out of the quota of the client's namespace, if it has one.
#[inline]
pub(crate) fn charge_replies(exchange: &mut Exchange) {
    let written = exchange.link.output.written();
    let bytes = written.saturating_sub(std::mem::replace(&mut exchange.meter.charged, written));
    if let Some(quota) = exchange.session.quota() {
        quota.answered(Instant::now(), bytes);
    }
}

/// Leaves the last reply out of the quota: it is a refusal, or its command is essential. A client
/// that is over the quota and asks again would otherwise stay over it.
pub(crate) fn spare_reply(exchange: &mut Exchange) {
    exchange.meter.charged = exchange.link.output.written();
}
