//! The whole keyspace as of one instant, for a backup or an export.
//!
//! A standalone server has all Regions in one store, so one snapshot of it will do. In a cluster
//! each leader's store takes a snapshot during a short pause of its writes, and once all have, each
//! confirms that its Regions are unchanged. If any slot is left unconfirmed, because of a write, a
//! split or an election, the attempt is repeated. `raftstore/src/operation/cut.rs` has the proof.

mod commits;
mod stores;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use neokv_encoding::level;
use neokv_encoding::slot::{SLOTS, SlotRange};
use neokv_inspect::online::Session;
use neokv_inspect::parts::Parts;
use neokv_inspect::{InspectError, Source};
use neokv_meta::api::DescribeReply;
use neokv_meta::client::Backoff;
use neokv_meta::registry::MetaError;

use self::commits::{has_committed_record, without_commits};
use self::stores::{Cached, Stores};
use crate::error::{BackupError, ErrorKind};
use crate::now_ms;
use crate::target::{self, Target};

/// How long writes may pause for one attempt, unless the user says otherwise.
pub const MAX_PAUSE: Duration = Duration::from_millis(150);

/// Time between two attempts, in which writes catch up.
const BETWEEN_ATTEMPTS: Duration = Duration::from_millis(500);

const UNFINISHED: &str = "a transaction across Regions has not written all of its keys yet";

/// Every slot exactly once, in parts that are one Region each.
pub struct Cut {
    /// The snapshots of the stores.
    pub keyspace: Parts,
    /// When it was taken, in milliseconds since 1970.
    pub time_ms: u64,
    /// An upper bound of how long the attempt that succeeded has paused writes.
    pub paused: Duration,
    /// The order that SWAPDB has left; 0 if there is none.
    pub database_order: u64,
    /// What the meta servers knew; `None` for a standalone server.
    pub cluster: Option<DescribeReply>,
    /// Set if no meta server answered. `cluster` then has only the id and the format level.
    pub(crate) cached: Option<Cached>,
}

/// How long one attempt pauses writes.
#[derive(Clone, Copy)]
struct Pause {
    max: Duration,
    /// The time that it waits after the snapshots.
    extra: Duration,
}

impl Pause {
    fn at_most(max: Duration) -> Pause {
        Pause { max, extra: Duration::ZERO }
    }
}

/// Why an attempt has failed.
enum Failure {
    Retry(String),
    Fatal(BackupError),
}

impl<E: Into<BackupError>> From<E> for Failure {
    fn from(error: E) -> Failure {
        match error.into() {
            error @ BackupError::Inspect(InspectError::Server { .. }) => {
                Failure::Retry(error.in_one_line())
            }
            error => Failure::Fatal(error),
        }
    }
}

impl Cut {
    /// Takes a cut of the cluster or standalone server that `target` names.
    pub fn take(target: &dyn Target, max_pause: Duration) -> Result<Cut, BackupError> {
        Cut::take_as_it_is(target, max_pause)?.unless_restoring(target)
    }

    /// Makes one attempt in which writes stay paused for `extra` after the snapshots, also on a
    /// standalone server.
    pub(crate) fn take_slowly(
        target: &dyn Target,
        max_pause: Duration,
        extra: Duration,
    ) -> Result<Cut, BackupError> {
        let pause = Pause { max: max_pause, extra };
        let attempt = || {
            if target.asks_cluster()? {
                return of_cluster(target, pause);
            }
            let Some(session) = target.session()? else { return Ok(of_standalone(target)?) };
            // Only a journal needs this, and SWAPDB is refused while that is on.
            let database_order = database_order(target, &session)?;
            Ok(Cut { database_order, ..of_sessions(target, &[(0, session)].into(), pause)? })
        };
        match attempt() {
            Ok(cut) => cut.unless_restoring(target),
            Err(Failure::Fatal(error)) => Err(error),
            Err(Failure::Retry(why)) => Err(no_cut(target, why, "run the command again")),
        }
    }

    /// As [`Cut::take`], through the stores at these addresses if no meta server answers.
    pub(crate) fn take_or_fall_back(
        target: &dyn Target,
        max_pause: Duration,
        stores: &[String],
    ) -> Result<Cut, BackupError> {
        let error = match Cut::take(target, max_pause) {
            Err(BackupError::Caller(error)) => error,
            taken => return taken,
        };
        let code = match error.source().and_then(|it| it.downcast_ref::<MetaError>()) {
            None | Some(MetaError::Refused(_)) => return Err(BackupError::Caller(error)),
            Some(MetaError::Unreachable { .. }) => ErrorKind::Unreachable,
            Some(_) => ErrorKind::NoAnswer,
        };
        if !stores.is_empty() {
            return retry(target, || of_stores(target, max_pause, stores))?
                .unless_restoring(target);
        }
        Err(BackupError::Failed {
            code,
            what: "no meta server answers",
            place: target.place(),
            why: error.why(),
            hint: "check --meta; to back up without meta servers, add --fallback-stores \
                   HOST:PORT with the store port of any store",
        })
    }

    fn unless_restoring(self, target: &dyn Target) -> Result<Cut, BackupError> {
        let cluster = self.cluster.as_ref().and_then(|known| known.cluster.as_ref());
        match cluster.and_then(|cluster| cluster.restore.as_ref()) {
            Some(restore) => {
                let why = format!("the restore of backup {} has not finished", restore.backup);
                Err(no_cut(target, why, "finish it with neoctl restore, then retry"))
            }
            None => Ok(self),
        }
    }

    /// As [`Cut::take`], also during a restore.
    pub(crate) fn take_as_it_is(
        target: &dyn Target,
        max_pause: Duration,
    ) -> Result<Cut, BackupError> {
        if !target.asks_cluster()? {
            return of_standalone(target);
        }
        retry(target, || of_cluster(target, Pause::at_most(max_pause)))
    }
}

fn retry(
    target: &dyn Target,
    attempt: impl Fn() -> Result<Cut, Failure>,
) -> Result<Cut, BackupError> {
    let is_transient = |failure: &Failure| {
        let Failure::Retry(why) = failure else { return false };
        tracing::debug!("failed to take the cut: {why}");
        true
    };
    let hint = "check the cluster with neoctl doctor; if it is healthy but slow, raise \
                --timeout, or the --max-pause of backup create";
    let backoff = Backoff::constant(BETWEEN_ATTEMPTS).within(patience(target));
    backoff.retry_blocking(attempt, is_transient).map_err(|failure| match failure {
        Failure::Fatal(error) => error,
        Failure::Retry(why) => no_cut(target, why, hint),
    })
}

/// How long work on a cluster is retried: long enough for a request to time out, and an election.
pub(crate) fn patience(target: &dyn Target) -> Duration {
    target.timeout().saturating_mul(3)
}

fn no_cut(target: &dyn Target, why: String, hint: &'static str) -> BackupError {
    let (code, what) = (ErrorKind::Unfinished, "failed to take a consistent snapshot");
    BackupError::Failed { code, what, place: target.place(), why, hint }
}

fn of_standalone(target: &dyn Target) -> Result<Cut, BackupError> {
    let (source, database_order) = match target.session()? {
        Some(session) => snapshot(target, &session)?,
        // The files alone lack the latest acknowledged writes, which are only in the log.
        None => {
            let source = target.replay(now_ms())?;
            if has_committed_record(&source)? {
                let hint = "start the server, which finishes it within seconds; then retry";
                return Err(no_cut(target, UNFINISHED.into(), hint));
            }
            let order = neokv_redis::access::databases::swapped_order(target.dir());
            (source, order.map_err(|why| BackupError::local("read the database order", why))?)
        }
    };
    let living = source.regions.iter().filter(|region| !region.is_tombstone());
    let alone = living.filter_map(|it| it.descriptor()).filter(|it| it.peers.len() == 1);
    let parts = cover(alone.map(|region| (0, region.slots)).collect());
    let parts = parts.ok().filter(|_| !source.is_meta_server()).ok_or_else(|| {
        let why = format!("{} does not hold the only replica of every slot", source.place);
        BackupError::usage("this is not a standalone server", why, "for a cluster, use --meta")
    })?;
    check_problems(target, &source)?;
    let (time_ms, keyspace) = (source.read_at_ms, Parts::new([(0, source)].into(), parts));
    Ok(Cut {
        keyspace,
        time_ms,
        paused: Duration::ZERO,
        database_order,
        cluster: None,
        cached: None,
    })
}

/// The state of a running standalone server, and the order of its databases.
fn snapshot(target: &dyn Target, session: &Session) -> Result<(Source, u64), BackupError> {
    let (began, sessions) = (Instant::now(), [(0, session.clone())].into());
    loop {
        // SWAPDB changes no row, so the snapshot does not show whether one came between.
        let before = database_order(target, session)?;
        let limit = MAX_PAUSE.max(began.elapsed());
        let source = without_commits(&sessions, limit, || Source::online(session, now_ms()))?;
        if has_committed_record(&source)? {
            if began.elapsed() >= patience(target) {
                return Err(no_cut(target, UNFINISHED.into(), "run neoctl doctor"));
            }
        } else if database_order(target, session)? == before {
            return Ok((source, before));
        }
    }
}

/// Also refuses a server whose release cannot take a cut.
fn database_order(target: &dyn Target, session: &Session) -> Result<u64, BackupError> {
    let (status, _) = session.status(u64::MAX)?;
    if status.max_level < level::FLOOR {
        let why = format!("{} runs a release that is too old for this neoctl", session.place);
        return Err(no_cut(target, why, "use the neoctl of its release, or upgrade it first"));
    }
    Ok(status.clients.map_or(0, |clients| clients.database_order))
}

fn check_problems(target: &dyn Target, source: &Source) -> Result<(), BackupError> {
    // A later level may keep data where this release does not look.
    if let Some(found) = source.identity.map(|it| it.format_version).filter(|it| *it > level::MAX) {
        let (place, known) = (&source.place, level::MAX);
        let why = format!("{place} is at format level {found}, and this neoctl supports {known}");
        let hint = "use the neoctl of the server's release, or a later one";
        return Err(BackupError::usage("this neoctl is too old for the server", why, hint));
    }
    let hint = "run neoctl doctor and neoctl verify";
    source.problems.first().map_or(Ok(()), |why| Err(no_cut(target, why.clone(), hint)))
}

/// One attempt.
fn of_cluster(target: &dyn Target, pause: Pause) -> Result<Cut, Failure> {
    let known = target.describe()?;
    let leaders: BTreeSet<u64> = target::regions(&known).filter_map(|(_, store)| store).collect();
    let mut sessions = BTreeMap::new();
    for store in leaders {
        let session = target.session_with(&known, store)?;
        database_order(target, &session)?;
        sessions.insert(store, session);
    }
    Ok(Cut { cluster: Some(known), ..of_sessions(target, &sessions, pause)? })
}

/// One attempt without the meta servers.
fn of_stores(target: &dyn Target, max_pause: Duration, given: &[String]) -> Result<Cut, Failure> {
    let stores = Stores::find(target, given)?;
    let attempt = || {
        let cut = of_sessions(target, &stores.sessions, Pause::at_most(max_pause))?;
        let (known, cached) = stores.read()?;
        Ok(Cut { cluster: Some(known), cached: Some(cached), ..cut })
    };
    attempt().map_err(|failure| match failure {
        Failure::Retry(why) => Failure::Retry([&[why], &stores.silent[..]].concat().join("; ")),
        fatal @ Failure::Fatal(_) => fatal,
    })
}

/// The rows of a cut over these stores, which must include the leader of every Region.
fn of_sessions(
    target: &dyn Target,
    sessions: &BTreeMap<u64, Session>,
    pause: Pause,
) -> Result<Cut, Failure> {
    // This wakes hibernating Regions, which would take too long during the pause.
    on_all(sessions, Session::confirm)?;
    let (began, time_ms) = (Instant::now(), now_ms());
    let confirmed = without_commits(sessions, pause.max, || {
        on_all(sessions, |session| session.pause_writes(pause.max))?;
        std::thread::sleep(pause.extra);
        on_all(sessions, Session::confirm)
    })?;
    let paused = began.elapsed().min(pause.max);

    let (mut sources, mut parts) = (BTreeMap::new(), Vec::new());
    for ((store, session), regions) in sessions.iter().zip(confirmed) {
        if regions.is_empty() {
            continue;
        }
        let source = Source::of_cut(session, time_ms)?;
        check_problems(target, &source)?;
        let regions: BTreeSet<u64> = regions.into_iter().collect();
        let regions = source.regions.iter().filter(|region| regions.contains(&region.id));
        parts.extend(regions.filter_map(|region| Some((*store, region.descriptor()?.slots))));
        sources.insert(*store, source);
    }
    let parts = cover(parts).map_err(|slot| {
        Failure::Retry(format!(
            "the Region of slot {slot} has no leader, or changed during every pause of its writes"
        ))
    })?;
    let keyspace = Parts::new(sources, parts);
    Ok(Cut { keyspace, time_ms, paused, database_order: 0, cluster: None, cached: None })
}

/// Asks all stores at once, and returns when the last one has answered.
fn on_all<K, S: Sync, T: Send>(
    stores: &BTreeMap<K, S>,
    ask: impl Fn(&S) -> Result<T, InspectError> + Sync,
) -> Result<Vec<T>, InspectError> {
    std::thread::scope(|scope| {
        let threads: Vec<_> = stores.values().map(|it| scope.spawn(|| ask(it))).collect();
        let joined = threads.into_iter().map(|thread| thread.join());
        joined.map(|it| it.unwrap_or_else(|panic| std::panic::resume_unwind(panic))).collect()
    })
}

/// The parts in slot order, if they cover every slot once; otherwise the first slot that is wrong.
fn cover(mut parts: Vec<(u64, SlotRange)>) -> Result<Vec<(u64, SlotRange)>, u16> {
    parts.sort_by_key(|(_, slots)| slots.start);
    // Across a leader transfer, two stores can confirm the same state of one Region.
    parts.dedup_by_key(|(_, slots)| *slots);
    let end = parts.iter().try_fold(0, |covered, (_, slots)| {
        if slots.start == covered { Ok(slots.end) } else { Err(covered.min(slots.start)) }
    })?;
    if end == SLOTS { Ok(parts) } else { Err(end) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_or_an_overlap_is_no_cover() {
        let covered = |ranges: &[(u16, u16)]| {
            let parts = ranges.iter().map(|&(start, end)| (1, SlotRange { start, end }));
            cover(parts.collect()).map(|parts| parts.len())
        };
        assert_eq!(covered(&[(9, SLOTS), (0, 9), (0, 9)]), Ok(2));
        assert_eq!(covered(&[(0, 8), (9, SLOTS)]), Err(8));
        assert_eq!(covered(&[(0, SLOTS), (9, SLOTS)]), Err(9));
        assert_eq!((covered(&[(0, 9)]), covered(&[])), (Err(9), Err(0)));
    }
}
