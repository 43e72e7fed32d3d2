//! The health rules for flow control. A store that paces a bulk load works as designed, so its
//! limit is only a note.

use neokv_inspect::online::WriteFlow;

use super::{Finding, Level, Verdict};
use crate::output::amount::Size;

/// The alert `NeoKVExpiryBacklog` has the same threshold.
const MAX_EXPIRY_LAG_MS: u64 = 60_000;

/// A search waits for about this long by default.
const MAX_INDEX_LAG_MS: u64 = 5000;

impl Verdict {
    /// Adds what limits a store's writes, and its backlogs of expired and of unindexed keys.
    pub(super) fn add_flow(&mut self, id: u64, flow: &WriteFlow) {
        let WriteFlow { cause, rate, shed, expiry_lag_ms, .. } = flow;
        if !cause.is_empty() {
            let remedy = match cause.as_str() {
                "write-behind" => "raise --write-behind, use a faster disk",
                "compaction" => "raise --background-io-limit, use a faster disk or more cores",
                "expiry" => "write fewer keys that expire, raise --memory",
                "followers" => "give the other stores faster disks or more memory",
                _ => "use a faster machine",
            };
            let what = format!("{cause} limits writes on store {id}");
            let next = format!("this is normal in a bulk load; otherwise {remedy}, or add stores");
            let detail = Some(format!("to {}/s; {shed} got BUSY since its start", Size(*rate)));
            self.notes.push(Finding { detail, ..Level::Healthy.finding(what, next) });
        }
        if *expiry_lag_ms > MAX_EXPIRY_LAG_MS {
            let what = format!("store {id} has an expiry backlog");
            let next = "after a mass expiry or downtime, wait; if it lasts, lower \
                        --expire-interval, raise --memory, or add stores";
            let detail = Some(format!("keys are removed {} s late", expiry_lag_ms / 1000));
            self.add(Finding { detail, ..Level::Degraded.finding(what, next) });
        }
        self.add_indexes(id, flow);
    }

    fn add_indexes(&mut self, id: u64, flow: &WriteFlow) {
        if flow.backfill_percent_left > 0 {
            let what = format!("store {id} is backfilling search indexes");
            let next = "wait; searches use other stores meanwhile, or get TRYAGAIN";
            let detail = Some(format!("{}% left", flow.backfill_percent_left));
            self.notes.push(Finding { detail, ..Level::Healthy.finding(what, next) });
        }
        if flow.index_lag_ms > MAX_INDEX_LAG_MS {
            let what = format!("the search indexes of store {id} are behind");
            let next = "check its log and its disk; or index fewer fields, or add stores";
            let detail = Some(format!("by {} s", flow.index_lag_ms / 1000));
            self.add(Finding { detail, ..Level::Degraded.finding(what, next) });
        }
    }
}

#[cfg(test)]
mod tests {
    use neokv_inspect::doctor::Severity;

    use super::*;

    fn check(cause: &str, expiry_lag_ms: u64) -> (Level, Vec<(Severity, String)>) {
        let (cause, rate) = (cause.into(), 16 << 10);
        findings(WriteFlow { cause, rate, shed: 3, expiry_lag_ms, ..WriteFlow::default() })
    }

    fn findings(flow: WriteFlow) -> (Level, Vec<(Severity, String)>) {
        let mut verdict = Verdict::default();
        verdict.add_flow(2, &flow);
        (verdict.level, verdict.for_doctor().into_iter().map(|it| (it.severity, it.what)).collect())
    }

    #[test]
    fn a_limit_is_only_a_note() {
        let what = "compaction limits writes on store 2 (to 16 KiB/s; 3 got BUSY since its start)";
        let expected = vec![(Severity::Note, what.to_owned())];
        assert_eq!(check("compaction", 0), (Level::Healthy, expected));
    }

    #[test]
    fn a_backfill_is_a_note_and_a_lagging_index_a_warning() {
        let what = "store 2 is backfilling search indexes (40% left)".to_owned();
        let flow =
            WriteFlow { backfill_percent_left: 40, index_lag_ms: 5000, ..WriteFlow::default() };
        assert_eq!(findings(flow), (Level::Healthy, vec![(Severity::Note, what)]));
        let what = "the search indexes of store 2 are behind (by 7 s)".to_owned();
        let flow = WriteFlow { index_lag_ms: 7000, ..WriteFlow::default() };
        assert_eq!(findings(flow), (Level::Degraded, vec![(Severity::Warning, what)]));
    }

    #[test]
    fn an_expiry_lag_above_a_minute_is_a_warning() {
        assert_eq!(check("", 60_000), (Level::Healthy, Vec::new()));
        let what = "store 2 has an expiry backlog (keys are removed 61 s late)".to_owned();
        assert_eq!(check("", 61_000), (Level::Degraded, vec![(Severity::Warning, what)]));
    }
}
