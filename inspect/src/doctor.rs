//! What is wrong with a directory or worth knowing about it, each with the next step.
//!
//! It reads a few records of each Region, so it answers at once. [`crate::verify`] reads every row.

use neokv_encoding::hlc;
use neokv_encoding::region::ReplicaState;

use crate::records::RegionRecords;
use crate::scan::Problems;
use crate::source::Source;
use crate::verify;

/// What to do about damage.
const RESTORE: &str = "keep a copy of the directory; in a cluster let the store join again with an \
                       empty one, else restore it from a backup";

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
    let replay = "neoctl --replay verify tells whether the next start gets over it";
    let mut findings: Vec<Finding> =
        source.problems.iter().map(|problem| Severity::Error.finding(problem, replay)).collect();
    let mut damage = Problems::default();
    verify::check_records(source, &mut damage);
    findings
        .extend(damage.sentences().into_iter().map(|what| Severity::Error.finding(what, RESTORE)));
    findings.extend(source.regions.iter().filter_map(unfinished));
    findings.extend(stopped(source));
    findings.extend([slots, clock, disk, log].iter().filter_map(|look| look(source)));
    findings
}

/// Replicas that a running server has given up.
fn stopped(source: &Source) -> Vec<Finding> {
    let status = source.session.as_ref().and_then(|session| session.status(u64::MAX).ok());
    let stopped = status
        .into_iter()
        .flat_map(|(status, _)| status.replicas)
        .filter(|it| !it.stopped.is_empty());
    let next = "read the server's log; a cluster replaces the replica by itself";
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
        ReplicaState::Joining => "its replica here waits for a snapshot",
        ReplicaState::Member if region.applied()?.membership.configs.len() > 1 => {
            "a change of its voters is half done"
        }
        ReplicaState::Member | ReplicaState::Tombstone => return None,
    };
    let next =
        format!("its leader finishes that; neoctl --meta … region show {id} tells how far it is");
    Some(Severity::Note.finding(format!("Region {id}: {what}"), next))
}

/// Slots without a Region, on a store that shares none with another store.
fn slots(source: &Source) -> Option<Finding> {
    if source.regions.is_empty() {
        let next = "start its server; in a cluster the meta servers give it Regions";
        return Some(Severity::Note.finding("the store has no Region", next));
    }
    let is_alone =
        |region: &RegionRecords| region.descriptor().is_some_and(|it| it.peers.len() == 1);
    let gap =
        verify::gaps(source).into_iter().next().filter(|_| source.regions.iter().all(is_alone))?;
    let next =
        "in a cluster another store has them; else neoctl verify tells whether they have keys";
    Some(Severity::Warning.finding(format!("no Region here has the slots {gap}"), next))
}

/// Regions whose time is ahead of the reader's.
fn clock(source: &Source) -> Option<Finding> {
    let ahead = |region: &RegionRecords| {
        let ms = hlc::ms(region.applied()?.clock).saturating_sub(source.read_at_ms);
        (ms >= hlc::MIN_REWIND_MS && !region.is_tombstone()).then_some((ms, region.id))
    };
    let (ms, id) = source.regions.iter().filter_map(ahead).max()?;
    let what = format!("the clock of Region {id} is {} s ahead of this machine's", ms / 1000);
    let next = "if this machine is right, keys expire early: in a cluster run neoctl region \
                rewind-clock -w, else start the server with --trust-clock";
    (!source.is_meta_server()).then(|| Severity::Warning.finding(what, next))
}

fn disk(source: &Source) -> Option<Finding> {
    let space = source.backend.space().ok()?;
    let what = format!("the disk has {} of {} bytes free", space.free, space.total);
    let next = "free some space: below --disk-reserve the server refuses writes";
    space.low.then(|| Severity::Warning.finding(what, next))
}

fn log(source: &Source) -> Option<Finding> {
    let lags = source.progress.values().any(|progress| progress.lag() > 0);
    let what = "the server has ended before all of its log was in the rows";
    let next = "its next start applies what is committed; neoctl --replay shows that state";
    (lags && !source.server.running).then(|| Severity::Note.finding(what, next))
}
