//! Reading the part of the feed that the command line selects.

use std::time::Duration;

use neokv_backup::feed::{Answered, Feed};
use neokv_encoding::journal::feed::FeedError;
use neokv_encoding::journal::{Change, Effect, FLUSH, Id, Position};
use neokv_encoding::slot::SlotRange;
use neokv_meta::client::Backoff;
use neokv_redis::access::databases::Databases;
use neokv_redis::keyspace::glob::Pattern;
use serde::Serialize;

use crate::args::ChangesArgs;
use crate::code::Code;
use crate::command::limit;
use crate::environment::Environment;
use crate::error::CliError;
use crate::moment;
use crate::output::json::{Timestamp, UserBytes};
use crate::target::Target;

const DEFAULT_LIMIT: usize = 100;

/// How long one read waits for a change.
const WAIT: Duration = Duration::from_secs(1);

/// The pause before a stalled feed is asked again.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// One change.
#[derive(Serialize)]
pub(super) struct Row {
    id: String,
    pub(super) time: Timestamp,
    pub(super) namespace: u32,
    pub(super) db: u8,
    pub(super) op: String,
    /// Null for a flush.
    pub(super) key: Option<UserBytes>,
    pub(super) arguments: Vec<UserBytes>,
    /// Whether it removes what has expired.
    pub(super) expired: bool,
    /// Whether its command, transaction or script has more effects, which a filter may hide.
    more: bool,
    #[serde(skip)]
    pub(super) flushed: Option<SlotRange>,
}

/// The options, with their pattern and times parsed.
pub(super) struct Query<'a> {
    options: &'a ChangesArgs,
    pattern: Option<Pattern>,
    ops: Vec<String>,
    since_ms: Option<u64>,
    until_ms: Option<u64>,
}

impl<'a> Query<'a> {
    pub(super) fn new(
        options: &'a ChangesArgs,
        environment: &mut Environment<'_>,
    ) -> Result<Query<'a>, CliError> {
        let time = |text: &String| moment::parse(text, environment.now_ms);
        let since_ms = options.since.as_ref().map(time).transpose()?;
        let until_ms = options.until.as_ref().map(time).transpose()?;
        if let Some((since, until)) = since_ms.zip(until_ms).filter(|(from, to)| from > to) {
            let why = format!("{} is after {}", Timestamp(since), Timestamp(until));
            return Err(CliError::usage("--since is later than --until", why, "swap the two"));
        }
        let pattern = options.pattern.as_ref().map(|it| it.read("PATTERN", environment));
        // As in SCAN, a lone star also matches the empty key.
        let pattern = pattern.transpose()?.filter(|it| it != "*").map(Pattern::new);
        // An operator looks for a mistake by the name of the command that made it.
        let ops = options.op.iter().map(|op| match op.trim().to_ascii_lowercase().as_str() {
            "flushall" | "flushdb" => FLUSH.to_owned(),
            "unlink" => "del".to_owned(),
            other => other.to_owned(),
        });
        Ok(Query { options, pattern, ops: ops.collect(), since_ms, until_ms })
    }

    fn selects(&self, effect: &Effect, databases: &Databases) -> bool {
        let is_op =
            |op: &String| matches!(effect.op().strip_prefix(op.as_bytes()), Some([] | [b' ', ..]));
        let has_key = |it: &Pattern| effect.flushed().is_some() || it.matches(effect.key());
        (self.ops.is_empty() || self.ops.iter().any(is_op))
            && self.options.namespace.is_none_or(|id| id == databases.owner(effect.namespace()))
            && self.options.db.is_none_or(|db| db == databases.index(effect.namespace()))
            && self.pattern.as_ref().is_none_or(has_key)
    }
}

/// A read of the feed in progress.
pub(super) struct Scan<'a> {
    feed: Feed<'a>,
    target: &'a Target,
    query: Query<'a>,
    databases: Databases,
    /// Everything up to here has been returned or filtered out.
    cursor: Id,
    /// `None` while following.
    end: Option<Position>,
    /// How many more changes the limit allows.
    left: usize,
    /// The last change up to the cursor, if that is known.
    last: Option<Position>,
    /// The ID of the first change that was returned.
    pub(super) first: Option<String>,
}

impl<'a> Scan<'a> {
    /// Finds both ends of the read.
    pub(super) fn start(
        mut feed: Feed<'a>,
        target: &'a Target,
        query: Query<'a>,
        databases: Databases,
        environment: &mut Environment<'_>,
    ) -> Result<Scan<'a>, CliError> {
        let ChangesArgs { after, follow, limit: most, .. } = *query.options;
        let now = insist(target, || feed.now(false))?;
        let oldest = insist(target, || feed.oldest())?.position;
        let is_kept = |ms: &u64| Position::before_ms(*ms) >= oldest;
        if !query.since_ms.iter().chain(&query.until_ms).all(is_kept) {
            let start = Timestamp(oldest.ms());
            environment.note(&format!("the journal has no changes from before {start}"));
        }
        let cursor = match (after, query.since_ms) {
            (Some(id), _) => id,
            (None, Some(ms)) if is_kept(&ms) => Id { position: Position::before_ms(ms), ..now },
            (None, None) if follow => insist(target, || feed.end())?,
            (None, _) => Id::OLDEST,
        };
        // A cursor that is past the end is never sent, so no server would refuse it.
        let is_ahead = after.is_some_and(|id| id.generation != 0 && id.position > now.position);
        if is_ahead || ![0, now.generation].contains(&cursor.generation) {
            return Err(refused(target, FeedError::Lost(Id { position: oldest, ..now })));
        }
        let until = query.until_ms.map(|ms| Position::before_ms(ms.saturating_add(1)));
        let end = (!follow).then(|| until.map_or(now.position, |it| it.min(now.position)));
        let left = limit(most.unwrap_or(if follow { 0 } else { DEFAULT_LIMIT }));
        let last = Some(cursor.position).filter(|it| cursor.generation != 0 && it.index != 0);
        Ok(Scan { feed, target, query, databases, cursor, end, left, last, first: None })
    }

    /// The ID to go on from. It names a record, so that a copy without that record refuses it.
    pub(super) fn next_id(&self) -> Id {
        let Id { generation, position } = self.cursor;
        Id { generation, position: self.last.map_or(position, |last| position.anchored_to(last)) }
    }

    /// Whether a part of the selected time has not been read.
    pub(super) fn has_more(&self) -> bool {
        self.end.is_none_or(|end| self.cursor.position < end)
    }

    /// The selected changes of the next page, which may be none; `None` at the end or the limit.
    pub(super) fn next_batch(&mut self) -> Result<Option<Vec<Row>>, CliError> {
        if self.left == 0 || !self.has_more() {
            return Ok(None);
        }
        let (page, resolved) = insist(self.target, || self.feed.read(self.cursor, WAIT))?;
        let end = self.end.map_or(page.end, |end| end.min(page.end)).max(page.after);
        self.cursor = Id { position: end, ..resolved };
        let changes = page.changes.iter().take_while(|it| it.position <= end);
        let mut selected = changes.filter(|it| self.query.selects(&it.effect, &self.databases));
        let rows: Vec<Row> = selected.by_ref().take(self.left).map(|it| self.row(it)).collect();
        if let Some(unlisted) = selected.next() {
            self.cursor.position = unlisted.position.previous();
        }
        let passed = page.changes.iter().rfind(|it| it.position <= self.cursor.position);
        self.last = passed.map(|change| change.position).or(self.last);
        self.left -= rows.len();
        self.first = self.first.take().or_else(|| rows.first().map(|row| row.id.clone()));
        Ok(Some(rows))
    }

    fn row(&self, Change { position, effect }: &Change) -> Row {
        let word = |word| UserBytes(effect.share(word));
        Row {
            id: Id { position: *position, ..self.cursor }.to_string(),
            time: Timestamp(position.ms()),
            namespace: self.databases.owner(effect.namespace()),
            db: self.databases.index(effect.namespace()),
            op: effect.op().escape_ascii().to_string(),
            key: effect.flushed().is_none().then(|| word(effect.key())),
            arguments: effect.arguments().map(word).collect(),
            expired: effect.is_expiry(),
            more: effect.has_more(),
            flushed: effect.flushed(),
        }
    }

    /// What the user can do next.
    pub(super) fn notes(&self) -> Vec<String> {
        let outcome = match &self.first {
            Some(id) => format!("to restore the state before the first change: restore --to {id}"),
            None if self.query.ops.is_empty() => "no matching changes".into(),
            None => "no matching changes; --op names effects, such as set for INCR".into(),
        };
        let resume = format!("stopped at --limit; continue with --after {}", self.next_id());
        self.has_more().then_some(resume).into_iter().chain([outcome]).collect()
    }
}

/// Asks until the feed is not stalled, or `--timeout` has passed.
fn insist<T>(target: &Target, mut ask: impl FnMut() -> Answered<T>) -> Result<T, CliError> {
    Backoff::constant(RETRY_INTERVAL).within(target.cluster.timeout).retry_blocking(
        || ask()?.map_err(|error| refused(target, error)),
        |error: &CliError| error.code() == Code::FEED_STALLED,
    )
}

fn refused(target: &Target, error: FeedError) -> CliError {
    let (code, what, why, hint) = match error {
        FeedError::Off => (
            &Code::JOURNAL_OFF,
            "the change journal is off",
            "journal-retention is 0".into(),
            "redis-cli CONFIG SET journal-retention 1d; earlier changes are not recorded",
        ),
        FeedError::Lost(oldest) => (
            &Code::CHANGES_LOST,
            "the journal no longer has the requested changes",
            format!(
                "it was trimmed, restarted or replaced by a copy; the oldest valid ID is \
                 {oldest} ({})",
                Timestamp(oldest.position.ms())
            ),
            "start at a later time with --since, or at the oldest change with --after 0",
        ),
        FeedError::Stalled(why) => (
            &Code::FEED_STALLED,
            "the change feed is stalled",
            why,
            "find the cause with neoctl doctor, or raise --timeout",
        ),
    };
    CliError::Transfer { code, what, place: target.place(), why, hint }
}
