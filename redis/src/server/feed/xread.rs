//! `XREAD [COUNT count] [BLOCK ms] STREAMS __changes__ id`, on any store.

use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt;
use neokv_commands::command::stream::single_xread;
use neokv_encoding::journal::feed::FeedError;
use neokv_encoding::journal::{Id, Position};
use neokv_resp::Reply;
use tokio::time::{Instant, timeout_at};

use super::entries::{Entries, may_dump};
use super::reader::Reader;
use super::stores::Survey;
use crate::clients::Unblock;
use crate::command::Args;
use crate::error::CommandError;
use crate::server::admission::dispatch::Call;
use crate::server::blocking::UNBLOCKED;
use crate::server::connection::link::{CloseReason, Interrupt};
use crate::server::execution::state::Writer;
use crate::server::responder::Outcome;
use crate::server::{Context, admission, tracking};
use crate::session::Session;
use crate::state::feed::ONLY_XREAD;

/// The least time between two `progress` entries of a client that has caught up.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// How long a read waits for a Region, besides the time between two ticks.
const PATIENCE: Duration = Duration::from_secs(3);

/// Stands for `BLOCK 0`.
const FOREVER: Duration = Duration::from_secs(1 << 30);

const INVALID_ID: &str = "ERR Invalid stream ID for __changes__: use the ID of an entry, \
                          milliseconds since 1970, 0 for the oldest change, or $";

const NEEDS_DUMP: &str = "NOPERM __changes__ shows the keys that a user may DUMP, and this user \
                          may not run 'dump'; add +dump to its rules";

struct Request {
    count: u64,
    /// When a blocking read gives up.
    deadline: Option<Instant>,
    /// `None` for `$`, until that is resolved.
    after: Option<Id>,
    /// Whether the client has no ID to go on from.
    needs_id: bool,
}

impl Request {
    fn parse(args: &Args) -> Result<Request, CommandError> {
        let (count, timeout, id) = single_xread(args)?.ok_or(CommandError::custom(ONLY_XREAD))?;
        let parse = || str::from_utf8(&id).ok()?.parse().ok();
        let after =
            (id != "$").then(|| parse().ok_or(CommandError::custom(INVALID_ID))).transpose()?;
        let timeout = timeout.map(|it| if it.is_zero() { FOREVER } else { it.min(FOREVER) });
        Ok(Request {
            count,
            deadline: timeout.map(|it| Instant::now() + it),
            after,
            needs_id: after.is_none(),
        })
    }
}

/// Runs the XREAD in `args`.
pub(in crate::server) async fn run(
    writer: &mut Writer<'_>,
    call: Call,
    args: &Args,
) -> Result<Outcome, CloseReason> {
    let mut request = match Request::parse(args) {
        Ok(request) => request,
        Err(error) => return Ok(Outcome::Reply(Err(error))),
    };
    let Writer { context, link, session, .. } = writer;
    let outcome = loop {
        if !may_dump(session) {
            break Ok(Reply::error(NEEDS_DUMP));
        }
        let ended = {
            let mut collecting = pin!(collect(context, session, &mut request));
            match (&mut collecting).now_or_never() {
                Some(result) => Ok(result),
                None => tokio::select! {
                    biased;
                    interrupt = tracking::interrupted(link, session) => Err(interrupt),
                    result = collecting => Ok(result),
                },
            }
        };
        // What was collected under the old rules is collected again under the new ones.
        let is_outdated = admission::is_outdated(context, session);
        match ended {
            Err(Interrupt::Close(reason)) => break Err(reason),
            Err(Interrupt::Unblocked(Unblock::Timeout)) => break Ok(Reply::NilArray),
            Err(Interrupt::Unblocked(Unblock::Error)) => break Ok(Reply::error(UNBLOCKED)),
            _ if let Err(refusal) = admission::readmit(context, session, call.command, args) => {
                break Ok(refusal.reply());
            }
            _ if is_outdated => admission::renew_grant(link, session),
            Err(Interrupt::Review) => {}
            Ok(Err(error)) => break Ok(Reply::error(error.to_string())),
            Ok(Ok(entries)) => break Ok(reply(context, session, &request, &entries)),
        }
        if !session.is_authenticated() {
            break Err(CloseReason::Killed);
        }
    };
    link.client.resume();
    link.begin_work().await;
    // The time spent waiting is neither the command's nor the batch's.
    link.clock = std::time::Instant::now();
    outcome.map(|reply| Outcome::Reply(Ok(reply)))
}

fn reply(context: &Context, session: &mut Session, request: &Request, entries: &Entries) -> Reply {
    if let Some(quota) = session.quota() {
        quota.answered(std::time::Instant::now(), entries.hidden_bytes);
    }
    let is_due = progress_at(session, entries).is_some_and(|at| at <= Instant::now());
    if !(entries.has_visible() || entries.is_full() || is_due || request.needs_id) {
        return Reply::NilArray;
    }
    session.next_progress = Some(Instant::now() + PROGRESS_INTERVAL);
    entries.reply(&context.services.databases)
}

/// When the client should hear that its cursor has passed changes which it cannot see. Otherwise a
/// quiet tenant's cursor would fall behind the horizon.
fn progress_at(session: &Session, entries: &Entries) -> Option<Instant> {
    (entries.scanned > 0).then(|| session.next_progress.unwrap_or_else(Instant::now))
}

/// Scans until there is something to reply, or the time is over.
async fn collect(
    context: &Context,
    session: &Session,
    request: &mut Request,
) -> Result<Entries, FeedError> {
    let mut reader = Reader::new(context);
    reader.start = start_of_tenant(context, session)?;
    let give_up =
        request.deadline.unwrap_or_else(Instant::now) + PATIENCE + reader.status().tick_interval();
    let after = match request.after {
        Some(after) => after,
        None => {
            timeout_at(give_up, reader.now(false)).await.map_err(|_| reader.stalled())??.anchored
        }
    };
    reader.require(after);
    let entries = Entries::new(*request.after.insert(after), request.count);
    let mut scan = Scan { context, session, reader, entries };
    let outcome = match request.deadline {
        Some(deadline) => timeout_at(give_up, scan.until_visible(deadline)).await,
        None => timeout_at(give_up, scan.until_now()).await,
    };
    match outcome {
        // The next call reports a failure.
        _ if scan.entries.has_visible() => Ok(scan.entries),
        Ok(outcome) => outcome.map(|()| scan.entries),
        Err(_) => Err(scan.reader.stalled()),
    }
}

/// The cursor after the changes of any earlier tenant with this client's namespace id.
fn start_of_tenant(context: &Context, session: &Session) -> Result<Id, FeedError> {
    let start = context.schema.catalog().current().effective_feed_start(session.namespace());
    let start = start.unwrap_or(Id::OLDEST);
    // Before that time, `$` would have to skip writes that come after it.
    if start.generation == 0 && context.store.config().clock.now_ms() < start.position.ms() {
        return Err(FeedError::Stalled("another tenant had this namespace ID a moment ago".into()));
    }
    Ok(start)
}

struct Scan<'a> {
    context: &'a Context,
    session: &'a Session,
    reader: Reader<'a>,
    entries: Entries,
}

impl Scan<'_> {
    /// Scans the next page; false if there is none yet.
    async fn step(&mut self) -> Result<bool, FeedError> {
        let Some(page) = self.reader.page(&mut self.entries.cursor).await? else {
            return Ok(false);
        };
        // A tenant chooses both its patterns and its keys, so matching may take long.
        let _meter = self.context.services.tenants().meter(self.session.namespace());
        self.entries.scan(&page, &self.context.services.databases, self.session);
        Ok(true)
    }

    /// A read that blocks returns with its first entries.
    async fn until_visible(&mut self, deadline: Instant) -> Result<(), FeedError> {
        loop {
            let has_moved = self.step().await?;
            let until =
                progress_at(self.session, &self.entries).map_or(deadline, |at| at.min(deadline));
            let is_over =
                Instant::now() >= if has_moved { deadline + PROGRESS_INTERVAL } else { until };
            if self.entries.has_visible() || self.entries.is_full() || is_over {
                return Ok(());
            } else if !has_moved && timeout_at(until, self.reader.changed()).await.is_err() {
                return self.reader.check_progress(PATIENCE);
            }
        }
    }

    /// A read that does not block goes on past the writes that the leaders have applied by now.
    async fn until_now(&mut self) -> Result<(), FeedError> {
        // A reader that is catching up need not ask how far that is.
        self.step().await?;
        if self.entries.is_full() {
            return Ok(());
        }
        let goal = Position::before(self.reader.survey(Survey::Quick).await?.0.highest);
        while !self.entries.is_full() && self.entries.cursor.position < goal {
            if !self.step().await? {
                self.reader.changed().await;
            }
        }
        Ok(())
    }
}
