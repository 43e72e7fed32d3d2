//! `doctor`: the settings of the change journal, and what holds up its readers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use neokv_encoding::journal::Id;
use neokv_encoding::journal::feed::{FeedError, Report};
use neokv_inspect::Source;
use neokv_inspect::doctor::{Finding, Severity};
use neokv_inspect::online::Session;

use crate::output::amount::{Age, Size};
use crate::target::Target;

/// A shorter stall is an ordinary failover.
const MIN_STALL_MS: u64 = 3000;

/// The name of a server, the oldest cursor that it finds, and its report.
type Answer = (String, (Result<Id, FeedError>, Report));

/// Examines one server, if it runs.
pub(in crate::command) fn of_server(source: &Source) -> Vec<Finding> {
    let status = source.session.as_ref().and_then(|session| session.journal_status().ok());
    examine(status.map(|it| ("the server".into(), it)).as_slice(), source.read_at_ms)
}

/// Examines these stores of a cluster.
pub(in crate::command) fn of_stores(
    target: &Target,
    stores: impl Iterator<Item = u64>,
    now_ms: u64,
) -> Vec<Finding> {
    let (answers, _) = target.ask_stores(stores, Session::journal_status).unwrap_or_default();
    let named = answers.into_iter().map(|(id, status)| (format!("store {id}"), status));
    examine(&named.collect::<Vec<_>>(), now_ms)
}

fn examine(answers: &[Answer], now_ms: u64) -> Vec<Finding> {
    let reports = || answers.iter().map(|(_, (_, report))| report);
    if reports().all(|it| it.retention_ms == 0) {
        return Vec::new();
    }
    // A store reports the sum of its Regions, so this may be true before any of them is full.
    let may_be_full = reports().any(|it| it.bytes >= it.max_bytes / 4 * 3);
    let readers = answers.iter().filter_map(|it| slow_reader(it, may_be_full, now_ms));
    stalls(answers).chain(disagreement(answers)).chain(readers).collect()
}

/// One finding for each cause, which all stores usually share.
fn stalls(answers: &[Answer]) -> impl Iterator<Item = Finding> {
    let causes = answers.iter().filter_map(|(_, (oldest, report))| match oldest {
        Err(FeedError::Stalled(why)) => Some(why),
        _ => (report.stalled_ms >= MIN_STALL_MS).then_some(&report.stall),
    });
    causes.collect::<BTreeSet<_>>().into_iter().map(|why| {
        let next = "restore the Region's quorum, or end its script; readers then resume";
        Severity::Error.finding(format!("the change feed is stalled: {why}"), next)
    })
}

fn disagreement(answers: &[Answer]) -> Option<Finding> {
    let mut stores: BTreeMap<(u64, u64), Vec<&str>> = BTreeMap::new();
    for (name, (_, report)) in answers {
        stores.entry((report.retention_ms, report.max_bytes)).or_default().push(name);
    }
    let settings = stores.iter().map(|((ms, bytes), names)| {
        let retention = humantime::format_duration(Duration::from_millis(*ms));
        format!("{retention} and {} on {}", Size(*bytes), names.join(", "))
    });
    let settings = settings.collect::<Vec<_>>().join("; ");
    let what = format!("journal-retention and journal-size differ between stores: {settings}");
    let next = "each leader trims by its own values; set both for all stores with CONFIG SET";
    (stores.len() > 1).then(|| Severity::Warning.finding(what, next))
}

/// A reader in the older half of what the journal can keep.
fn slow_reader(answer: &Answer, may_be_full: bool, now_ms: u64) -> Option<Finding> {
    let (name, (oldest, Report { reader_lag_ms, retention_ms, .. })) = answer;
    let by_age = Some(*retention_ms).filter(|ms| *ms != 0);
    let horizon = oldest.as_ref().ok().filter(|_| may_be_full);
    let by_size = horizon.map(|id| now_ms.saturating_sub(id.position.ms()));
    let kept_ms = by_age.into_iter().chain(by_size).min()?;
    let what = format!(
        "a reader of the change feed on {name} is {} behind, and the journal keeps {}",
        Age(*reader_lag_ms),
        Age(kept_ms)
    );
    let next = "speed up the reader, or raise journal-retention and journal-size before it gets \
                CHANGESLOST";
    (*reader_lag_ms > kept_ms / 2).then(|| Severity::Warning.finding(what, next))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The findings about two stores whose journal began a minute ago, after a change to one.
    fn found(change: impl FnOnce(&mut Report)) -> Vec<String> {
        let usual = Report { retention_ms: 3_600_000, max_bytes: 4096, ..Report::default() };
        let mut changed = usual.clone();
        change(&mut changed);
        let answers = [(1, usual), (2, changed)]
            .map(|(id, report)| (format!("store {id}"), (Ok(Id::before_ms(1000)), report)));
        examine(&answers, 61_000).into_iter().map(|it| it.what).collect()
    }

    #[test]
    fn a_reader_at_the_start_of_a_young_journal_is_at_risk_only_if_that_is_full() {
        assert_eq!(found(|it| it.reader_lag_ms = 50_000), [""; 0]);
        assert_eq!(
            found(|it| (it.reader_lag_ms, it.bytes) = (50_000, 4000)),
            ["a reader of the change feed on store 2 is 50 s behind, and the journal keeps 60 s"]
        );
        assert!(found(|it| it.reader_lag_ms = 1_900_000)[0].ends_with("keeps 60 min"));
    }

    #[test]
    fn a_failover_is_no_stall() {
        let after = |ms| found(|it| (it.stalled_ms, it.stall) = (ms, "Region 4".into()));
        assert_eq!(after(500), [""; 0]);
        assert_eq!(after(MIN_STALL_MS), ["the change feed is stalled: Region 4"]);
    }
}
