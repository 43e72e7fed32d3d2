//! What is wrong with a directory or worth knowing about it, each with the next step.
//!
//! It reads a few records of each Region, so it answers at once. [`crate::verify`] reads every row.

use neokv_encoding::hlc;
use neokv_encoding::region::ReplicaState;

use crate::online::{DiskReads, Session};
use crate::records::RegionRecords;
use crate::scan::Problems;
use crate::source::Source;
use crate::verify;

/// What to do about damage.
const RESTORE: &str = "keep a copy of the directory; in a cluster, rejoin the store with an \
                       empty directory, otherwise restore a backup (docs/backup.md)";

/// One thing that was found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// How bad it is.
    pub severity: Severity,
    /// What it is, in one sentence.
    pub what: String,
    /// What to do next.
    pub next: String,
}

/// How bad a finding is, the worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Something is damaged, or is not served.
    Error,
    /// It works, and one more fault may end that.
    Warning,
    /// Nothing is wrong.
    Note,
}

impl Severity {
    /// Name as tools print it.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Severity::Error => "error",
            Severity::Warning => "warning",
            Severity::Note => "note",
        }
    }

    /// A finding that is so bad.
    pub fn finding(self, what: impl Into<String>, next: impl Into<String>) -> Finding {
        Finding { severity: self, what: what.into(), next: next.into() }
    }
}

/// Examines a store that could be opened.
#[must_use]
pub fn examine(source: &Source) -> Vec<Finding> {
    let replay = "run neoctl --replay verify to check whether a server restart would recover from \
                  this problem";
    let mut findings: Vec<Finding> =
        source.problems.iter().map(|problem| Severity::Error.finding(problem, replay)).collect();
    // First, because a disk that hangs may end the session.
    findings.extend(source.session.as_ref().and_then(|it| disk_reads("the server", it)));
    let mut damage = Problems::default();
    verify::check_records(source, &mut damage);
    findings
        .extend(damage.sentences().into_iter().map(|what| Severity::Error.finding(what, RESTORE)));
    findings.extend(source.regions.iter().filter_map(unfinished));
    findings.extend(stopped(source));
    findings.extend([slots, clock, disk, log].iter().filter_map(|look| look(source)));
    findings
}

/// How a running server's disk keeps up with the reads that miss memory.
pub fn disk_reads(server: &str, session: &Session) -> Option<Finding> {
    of_reads(server, &session.metrics_and_load(false).ok()?.1?)
}

/// The same, from what the server has reported.
pub fn of_reads(server: &str, reads: &DiskReads) -> Option<Finding> {
    const SECOND: u64 = 1_000_000;
    let DiskReads { commands, missed_commands, wait_us, queued, running, oldest_us, .. } = *reads;
    let numbers = format!(
        "{:.1}% of commands were served from memory, a disk read takes {:.2} ms, {running} are in \
         progress and {queued} queued",
        100.0 * commands.saturating_sub(missed_commands) as f64 / commands.max(1) as f64,
        wait_us as f64 / 1000.0
    );
    let grow = "raise --memory, use a faster disk, or add stores";
    Some(if oldest_us > 3 * SECOND {
        let what = format!("{server} has waited {} s for a disk read", oldest_us / SECOND);
        let next = "check the disk and the kernel's log; commands that need it get BUSY";
        Severity::Error.finding(format!("{what}: {numbers}"), next)
    } else if reads.refused_us.is_some_and(|age| age < 60 * SECOND) {
        let what = format!("{server} has refused commands because its disk is too slow: {numbers}");
        Severity::Warning.finding(what, grow)
    } else if oldest_us > 0
        && queued.saturating_mul(wait_us) > running.max(1).saturating_mul(SECOND)
    {
        Severity::Warning.finding(format!("the disk of {server} is saturated: {numbers}"), grow)
    } else if missed_commands >= 1000 {
        let what = format!("{server} reads from its disk: {numbers}");
        Severity::Note.finding(what, format!("for lower latency, {grow}"))
    } else {
        return None;
    })
}

/// Replicas that a running server has given up.
fn stopped(source: &Source) -> Vec<Finding> {
    let status = source.session.as_ref().and_then(|session| session.status(u64::MAX).ok());
    let stopped = status
        .into_iter()
        .flat_map(|(status, _)| status.replicas)
        .filter(|it| !it.stopped.is_empty());
    let next = "check the server's log; a cluster replaces the replica automatically";
    stopped
        .map(|it| {
            Severity::Error
                .finding(format!("Region {} has stopped: {}", it.region, it.stopped), next)
        })
        .collect()
}

/// A change of a Region that has begun.
fn unfinished(region: &RegionRecords) -> Option<Finding> {
    let id = region.id;
    let what = match region.replica()?.state {
        ReplicaState::Joining => "the local replica is waiting for a snapshot",
        ReplicaState::Member if region.applied()?.membership.configs.len() > 1 => {
            "a membership change is in progress (joint consensus)"
        }
        ReplicaState::Member | ReplicaState::Tombstone => return None,
    };
    let next = format!(
        "the leader completes this operation automatically; check progress with neoctl --meta … \
         region show {id}"
    );
    Some(Severity::Note.finding(format!("Region {id}: {what}"), next))
}

/// Slots without a Region, on a store that shares none with another store.
fn slots(source: &Source) -> Option<Finding> {
    if source.regions.is_empty() {
        let next = "start the server; in a cluster, the meta servers will assign Regions to it";
        return Some(Severity::Note.finding("the store has no Regions", next));
    }
    let is_alone =
        |region: &RegionRecords| region.descriptor().is_some_and(|it| it.peers.len() == 1);
    let gap =
        verify::gaps(source).into_iter().next().filter(|_| source.regions.iter().all(is_alone))?;
    let next = "in a cluster, another store serves these slots; on a standalone server, run neoctl \
                verify to check whether they contain keys";
    Some(Severity::Warning.finding(format!("no Region on this store covers slots {gap}"), next))
}

/// Regions whose time is ahead of the reader's.
fn clock(source: &Source) -> Option<Finding> {
    let ahead = |region: &RegionRecords| {
        let ms = hlc::ms(region.applied()?.clock).saturating_sub(source.read_at_ms);
        (ms >= hlc::MIN_REWIND_MS && !region.is_tombstone()).then_some((ms, region.id))
    };
    let (ms, id) = source.regions.iter().filter_map(ahead).max()?;
    let what = format!("the clock of Region {id} is {} s ahead of this machine's", ms / 1000);
    let next = "if this machine's clock is correct, keys will expire early; in a cluster run \
                neoctl region rewind-clock -w, otherwise start the server with --trust-clock";
    (!source.is_meta_server()).then(|| Severity::Warning.finding(what, next))
}

fn disk(source: &Source) -> Option<Finding> {
    let space = source.backend.space().ok()?;
    let what = format!("the disk has {} of {} bytes free", space.free, space.total);
    if source.session.is_some() && (space.low || space.full) {
        let next = "delete keys or free up disk space; writes resume once --disk-reserve is free";
        return Some(Severity::Error.finding(format!("{what}, so writes are rejected"), next));
    }
    // The reserve of a stopped server is unknown, so this assumes the default.
    let next =
        "free up disk space; the server rejects writes when free space falls below --disk-reserve";
    space.low.then(|| Severity::Warning.finding(what, next))
}

fn log(source: &Source) -> Option<Finding> {
    let lags = source.progress.values().any(|progress| progress.lag() > 0);
    let what = "the server exited before all Raft log entries were applied and flushed";
    let next = "the server applies committed entries on restart; neoctl --replay \
                shows the resulting state";
    (lags && !source.server.running).then(|| Severity::Note.finding(what, next))
}
