//! Client-side caching on the connection. [`crate::session::tracking`] has the table, and tells why
//! no value stays stale.
//!
//! | module | what it does |
//! | --- | --- |
//! | this one | CLIENT TRACKING ON; noting what commands read; sending invalidations |
//! | [`feeds`] | checks that this node hears of the changes of every Region that it serves |
//! | [`polls`] | fetches those changes from another store, for a proxy without a replica |
//! | [`relay`] | REDIRECT to a connection of another proxy |

pub(crate) mod feeds;
pub(crate) mod polls;
pub(crate) mod relay;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use neokv_resp::{Protocol, Reply};

use super::Context;
use super::admission;
use super::connection::link::{CloseReason, Interrupt, Link};
use crate::clients::MESSAGE_MARK;
use crate::clients::invalidations::Invalidation;
use crate::command::connection::tracking::{NO_TARGET, Request};
use crate::command::declare::Role;
use crate::command::declare::keys::keys;
use crate::command::{Args, Command, CommandResult, Handler};
use crate::error::CommandError;
use crate::session::Session;
use crate::session::queue::Queued;
use crate::session::tracking::{Mode, Target, Tracker};

/// How long CLIENT TRACKING ON waits for the feeds. If they start later, they invalidate all.
const START_TIMEOUT: Duration = Duration::from_secs(3);

/// The channel on which a RESP2 subscriber receives invalidations.
const CHANNEL: &str = "__redis__:invalidate";

/// Runs the CLIENT TRACKING in `args`.
pub(crate) async fn switch(
    context: &Arc<Context>,
    session: &mut Session,
    args: &Args,
) -> CommandResult {
    let now = session.tracker.as_ref().map(|tracker| tracker.options.mode);
    let Some(Request { options, prefixes }) = Request::parse(args, now)? else {
        session.tracker = None;
        return Ok(Reply::Ok);
    };
    let (tracking, client) = (context.services.tracking(), &session.client);
    let local = options.redirect.map_or(Some(Arc::clone(client)), |id| context.clients.get(id));
    let target = match (&local, options.redirect) {
        (Some(it), _) => (it.identity() == client.identity()).then(|| Target::Here(Arc::clone(it))),
        (None, id) => relay::open(context, client, id.unwrap_or(0)).await.map(Target::There),
    };
    let target = target.ok_or_else(|| CommandError::custom(NO_TARGET))?;
    let mut new = None;
    let tracker = match &mut session.tracker {
        Some(tracker) => tracker,
        None => new.insert(Box::new(Tracker::new(tracking, client, options.mode))),
    };
    if options.mode == Mode::Broadcast {
        tracker.add_prefixes(&prefixes)?;
    }
    let mut is_following = tracking.is_following.subscribe();
    let started = async { is_following.wait_for(|it| *it).await.is_ok() };
    let _started = tokio::time::timeout(START_TIMEOUT, started).await;
    tracker.confirm(options, target);
    // A target that has ended meanwhile has not found this client among those to tell.
    if let Some(target) = local.filter(|it| context.clients.get(it.id).is_none()) {
        tracking.break_redirects(&target, None);
    }
    session.tracker = session.tracker.take().or(new);
    Ok(Reply::Ok)
}

/// Notes the keys of the read in `args`, which begins now.
pub(crate) fn note_read(context: &Context, session: &mut Session, command: &Command, args: &Args) {
    if let Some(tracker) = &mut session.tracker {
        tracker.note(context.services.tracking().now(), keys(command.keys, args));
    }
}

/// Whether the leader must report what a call does, because only it knows.
pub(crate) fn needs_report(tracker: &Tracker, command: &Command, args: &Args) -> bool {
    match command.handler {
        Handler::Read(..) => tracker.tracks_reads(),
        Handler::Evaluated => {
            !command.is(Role::Watches) && (tracker.tracks_reads() || tracker.options.skips_own)
        }
        Handler::Write(_) => {
            tracker.options.skips_own && tracker.concerns(keys(command.keys, args))
        }
        _ => false,
    }
}

/// Prepares for a transaction. Returns the id of the tracker that is sure to learn of all that it
/// does, for [`end_transaction`].
pub(crate) fn begin_transaction(session: &mut Session, queued: &[Queued]) -> Option<u64> {
    let tracker = session.tracker.as_mut()?;
    // These run after the reads, whatever their place. Tracking too much does no harm.
    if queued.iter().any(|it| it.command.is(Role::Caching) || it.command.is(Role::Tracks)) {
        tracker.choice = Some(true);
    }
    // A flush is logged as deletions, but its client expects one message for all keys.
    (!queued.iter().any(|it| it.command.is_alone())).then_some(tracker.id)
}

/// Invalidates everything if tracking began inside the transaction, or that held a flush.
pub(crate) fn end_transaction(session: &mut Session, informed: Option<u64>) {
    if let Some(tracker) = &mut session.tracker {
        tracker.owes_flush |= informed != Some(tracker.id);
    }
}

/// Ends a command of a client that tracks, also one that was refused.
pub(crate) fn end_command(session: &mut Session, command: Option<&Command>) {
    let Some(tracker) = &mut session.tracker else { return };
    tracker.end_command();
    // CLIENT CACHING holds for the next command, or for a whole transaction.
    if tracker.choice.is_some()
        && session.queue.is_none()
        && !command.is_some_and(|it| it.is(Role::Caching))
    {
        tracker.choice = None;
    }
    // Its cache is another user's now, and a silent end of tracking would leave it stale.
    if command.is_some_and(|it| matches!(it.handler, Handler::Session(_)))
        && *tracker.identity != session.client.identity()
    {
        (session.tracker, session.closing) = (None, true);
    }
}

/// Registers the keys that were read. Every command before the running one must be answered.
#[inline]
pub(crate) fn register(link: &mut Link, session: &mut Session) -> Result<(), CloseReason> {
    if let Some(tracker) = session.tracker.as_mut().filter(|tracker| tracker.is_due()) {
        // Another connection sends the invalidations, which must not leave first.
        if tracker.options.redirect.is_some() {
            link.flush()?;
        }
        tracker.register();
    }
    Ok(())
}

/// Appends the invalidations that wait, if the output has room. Call it between replies.
#[inline]
pub(crate) fn deliver(link: &mut Link, session: &Session) {
    if link.has_invalidations() {
        append(link, session);
    }
}

/// Like [`Link::interrupted`]. A blocked client still gets its invalidations.
pub(crate) fn interrupted(link: &mut Link, session: &Session) -> impl Future<Output = Interrupt> {
    link.interrupted(move |link| deliver(link, session))
}

fn append(link: &mut Link, session: &Session) {
    let messages = link.client.invalidations.take();
    if session.closing {
        return;
    } else if admission::is_revoked(&link.context, session) {
        link.client.kill();
        return;
    }
    let (identity, mut has_foreign) = (link.client.identity(), false);
    for (of, message) in messages {
        if *of != identity {
            has_foreign = true;
        } else if let Some(push) = encode(session, message) {
            if link.client.is_embedded() {
                link.output.buffer().extend_from_slice(MESSAGE_MARK);
            }
            link.output.push(&push, session.protocol);
        }
    }
    if has_foreign {
        link.context.services.tracking().break_redirects(&link.client, Some(&identity));
    }
}

/// As in Redis, RESP2 has a form for subscribers only.
fn encode(session: &Session, message: Invalidation) -> Option<Reply> {
    let is_resp3 = session.protocol == Protocol::Resp3;
    let keys = match message {
        Invalidation::Keys(keys) => Reply::Array(keys.iter().cloned().map(Reply::Bulk).collect()),
        Invalidation::Everything => Reply::Nil,
        Invalidation::RedirectBroken(id) => {
            let parts = vec![Reply::bulk("tracking-redir-broken"), Reply::count(id)];
            return is_resp3.then_some(Reply::Push(parts));
        }
    };
    if is_resp3 {
        return Some(Reply::Push(vec![Reply::bulk("invalidate"), keys]));
    }
    let parts = vec![Reply::bulk("message"), Reply::Bulk(Bytes::from(CHANNEL)), keys];
    session.is_subscribed().then_some(Reply::Push(parts))
}
