//! Whether a command may run. Every way in which a command arrives is admitted here.
//!
//! | from | by | what is checked |
//! | --- | --- | --- |
//! | a socket | [`admit`], then [`pause`] | the client: see [`dispatch`] |
//! | a transaction | the same when it is queued, and [`nested::in_transaction`] | its declaration; the user's rules again at EXEC |
//! | a script | [`nested::in_script`]; the script itself came from a socket | its declaration, the user's rules |
//! | a proxy | [`nested::from_proxy`]; the proxy has admitted its client | its name and arity |
//!
//! What a client has begun is checked again when its rights change: see [`grant`].

pub mod dispatch;
mod grant;
pub(crate) mod pause;
pub(crate) mod quota;

use self::dispatch::{Call, Refusal, ServerState};
pub(crate) use self::grant::{is_outdated, is_revoked, readmit, relieve, renew_grant, review};
// Scripts run below the server, so these checks are declared beside the commands.
use crate::command::Args;
use crate::command::connection::refused;
pub(crate) use crate::command::nested;
use crate::server::Context;
use crate::server::connection::link::Link;
use crate::server::responder::{Responder, Words};
use crate::session::Session;

/// Finds the command in `args`, and checks that the client may run it.
#[inline]
pub(crate) fn admit(
    context: &Context,
    session: &mut Session,
    args: &Args,
    has_lease: bool,
) -> Result<Call, Refusal> {
    let (level, is_loading) = (context.store.config().level.get(), context.schema.is_loading());
    let state = ServerState { level, is_loading, has_lease, host: Some(context) };
    dispatch::resolve(state, session, args)
}

/// Answers a command that may not run.
pub(crate) fn refuse(link: &mut Link, session: &mut Session, args: &Args, refusal: &Refusal) {
    quota::charge_replies(link, session);
    quota::count_refusal(session, args);
    link.stats.count_error(&link.context.stats, refusal.text());
    if let Refusal::Error { position: Some(position), .. } = refusal {
        link.stats.count_rejected(&link.context.stats, *position);
    }
    refused::log_out_if_login(&*link.context, session, args);
    link.follow_grant(session.grant.as_ref());
    let mut responder = Responder { link, session, words: Words::Args(args) };
    responder.send(|output, _| refusal.write(args, output.buffer()));
    quota::spare_reply(link);
}
