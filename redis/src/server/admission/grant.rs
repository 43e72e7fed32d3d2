//! Keeping a connection within its rights when namespaces or users change.
//!
//! A command is admitted by the current grant. What lasts longer is checked again:
//!
//! | what | when | if it is no longer allowed |
//! | --- | --- | --- |
//! | an idle connection | when its user or token changes | it is closed, if the user was deleted |
//! | subscriptions, MONITOR, tracking | the same, and before each delivery | it is closed |
//! | a blocked command | the same, and when it is served | it gets the error |
//! | a paused command, SYNC | after the pause; for each chunk | it is closed |
//! | commands behind replies that the client does not read | when it has read them | it is closed |

use std::borrow::Cow;

use super::dispatch::{NOAUTH, needs_lease};
use super::quota::charge_replies;
use crate::access::schema::Grant;
use crate::catalog;
use crate::command::acl::check::{self, authorize, may_keep_listening};
use crate::command::declare::Flag;
use crate::command::{Args, Command};
use crate::error::CommandError;
use crate::server::Context;
use crate::server::connection::link::{CloseReason, Link};
use crate::session::Session;

/// Whether the schema has changed since the client got its grant.
#[inline]
pub(crate) fn is_outdated(context: &Context, session: &Session) -> bool {
    session.grant.as_ref().is_some_and(|grant| !context.schema.is_current(grant))
}

/// Follows the schema. A client whose namespace is gone, or has another token, must authenticate
/// anew. One whose user is gone is disconnected, as in Redis. No command may be under way.
#[cold]
pub(crate) fn renew_grant(link: &mut Link, session: &mut Session) {
    charge_replies(link, session);
    let renewed = current_grant(&link.context, session).map(Cow::into_owned);
    match &renewed {
        Some(grant) => check::stop_listening_unless_allowed(session, grant.user.as_deref()),
        None => session.closing |= session.grant.as_ref().and_then(Grant::named_user).is_some(),
    }
    session.grant = renewed;
    link.follow_grant(session.grant.as_ref());
}

/// Between two batches: follows a change of the client's user without waiting for a command.
#[inline]
pub(crate) fn review(link: &mut Link, session: &mut Session) {
    let is_requested = link.client.login.take_review();
    if is_requested || session.user().is_some() && is_outdated(&link.context, session) {
        renew_grant(link, session);
        let is_listening = session.is_tracking()
            || session
                .subscriber
                .as_ref()
                .is_some_and(|it| !it.is_empty() || it.monitors_by().is_some());
        session.closing |= is_listening && is_revoked(&link.context, session);
    }
}

/// The grant that the client has by the schema as it is now.
fn current_grant<'s>(context: &Context, session: &'s Session) -> Option<Cow<'s, Grant>> {
    let (schema, grant) = (&context.schema, session.grant.as_ref()?);
    match schema.is_current(grant) {
        true => Some(Cow::Borrowed(grant)),
        false => schema.renew(grant).map(Cow::Owned),
    }
}

/// Whether the client must get no more messages.
pub(crate) fn is_revoked(context: &Context, session: &Session) -> bool {
    if !context.schema.are_users_fresh() {
        return true;
    }
    let Some(grant) = current_grant(context, session) else { return true };
    let Some(user) = grant.user.as_deref() else { return false };
    let has_changed = matches!(grant, Cow::Owned(_));
    has_changed && !may_keep_listening(session, Some(user))
}

/// Waits until the client has taken enough replies, while later commands may be admitted already.
/// The client decides how long that takes, so they must not run if its rules change meanwhile.
#[inline]
pub(crate) async fn relieve(link: &mut Link, session: &Session) -> Result<(), CloseReason> {
    if link.has_room() {
        return Ok(());
    }
    link.relieve().await?;
    let has_changed = link.client.login.needs_review() && !has_same_rules(&link.context, session);
    if has_changed { Err(CloseReason::Killed) } else { Ok(()) }
}

/// Whether the rules of the session's grant certainly still hold.
fn has_same_rules(context: &Context, session: &Session) -> bool {
    let Some(grant) = current_grant(context, session) else { return false };
    grant.user.as_deref().is_none_or(|new| {
        let is_same = session.user().is_some_and(|old| old.permissions == new.permissions);
        context.schema.are_users_fresh() && (is_same || new.permissions.allow_everything())
    })
}

/// Checks that a command which was admitted some time ago is still allowed. The session keeps its
/// grant, so that what the command has done can be undone in its namespace.
pub(crate) fn readmit(
    context: &Context,
    session: &Session,
    command: &Command,
    args: &Args,
) -> Result<(), CommandError> {
    if !context.schema.are_users_fresh() && needs_lease(command, session) {
        return Err(catalog::stale());
    }
    match current_grant(context, session).as_deref() {
        None if !command.has(Flag::NoAuth) => Err(CommandError::custom(NOAUTH)),
        Some(Grant { user: Some(user), .. }) => {
            authorize(context, (session, user), (command, args), command)
        }
        _ => Ok(()),
    }
}
