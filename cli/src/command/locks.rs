//! `doctor`: the keys that transactions across Regions hold for long, or compete for.

use neokv_encoding::key::UserKey;
use neokv_encoding::slot::hash_tag;
use neokv_encoding::spanning::{TransactionId, region_lock_namespace};
use neokv_encoding::tools::{LockReport, ToolRequest};
use neokv_inspect::doctor::{Finding, Severity};
use neokv_inspect::online::Session;

use crate::output::amount::Age;
use crate::output::escape::quoted;

/// By this age, the sweeper has had time for several attempts.
const OLD_MS: u64 = 5000;

/// Fewer waits for a key are not worth renaming it.
const MANY_WAITS: u64 = 100;

/// Maximum keys in a finding.
const NAMED: usize = 3;

/// Asks a running server.
pub(super) fn examine(name: &str, session: &Session) -> Vec<Finding> {
    let report = session.call(ToolRequest::ReportLocks(())).unwrap_or_default();
    old_lock(name, &report).into_iter().chain(contended_keys(name, &report)).collect()
}

fn old_lock(name: &str, report: &LockReport) -> Option<Finding> {
    let lock = report.locks.first().filter(|_| report.oldest_ms >= OLD_MS)?;
    let held = match region_lock_namespace(&lock.key) {
        Some(namespace) => format!("all keys of namespace {namespace} in a Region"),
        None => named(&UserKey::decode_metadata(&lock.key).ok()?),
    };
    let holder = TransactionId::decode(&lock.holder).ok()?;
    let what = format!(
        "{name} has locks of up to {}: transaction {holder} of store {} holds {held}, and the \
         Region of slot {} decides it",
        Age(report.oldest_ms),
        holder.coordinator,
        holder.home
    );
    let next = "restore the quorum of that Region, or end a long script with SCRIPT KILL; the \
                locks are then freed automatically";
    Some(Severity::Warning.finding(what, next))
}

fn contended_keys(name: &str, report: &LockReport) -> Option<Finding> {
    let busiest = report.contended.iter().filter(|it| it.waits >= MANY_WAITS).take(NAMED);
    let decoded =
        busiest.filter_map(|it| Some((UserKey::decode_metadata(&it.key).ok()?, it.waits)));
    let keys = Vec::from_iter(decoded);
    let example = quoted(&with_tag(&keys.first()?.0.key));
    let keys =
        Vec::from_iter(keys.iter().map(|(key, waits)| format!("{} ({waits} waits)", named(key))));
    let what = format!("requests across Regions compete for keys on {name}: {}", keys.join(", "));
    let next = format!(
        "give keys that are used together one hash tag, as in {example}; this renames them, so \
         drain queues first"
    );
    Some(Severity::Note.finding(what, next))
}

fn named(key: &UserKey) -> String {
    match key.namespace {
        0 => quoted(&key.key),
        namespace => format!("{} in namespace {namespace}", quoted(&key.key)),
    }
}

/// A key with its prefix as a hash tag. Keys that belong together usually differ in the last part.
fn with_tag(key: &[u8]) -> Vec<u8> {
    match key.iter().rposition(|byte| *byte == b':').filter(|at| *at > 0) {
        _ if hash_tag(key) != key => key.to_vec(),
        Some(at) => {
            let (prefix, rest) = key.split_at(at);
            [b"{", prefix, b"}", rest].concat()
        }
        None => [b"{app}", key].concat(),
    }
}

#[cfg(test)]
mod tests {
    use neokv_encoding::tools::{Contended, Lock};

    use super::*;

    fn row(key: &'static str) -> bytes::Bytes {
        UserKey::new(0, key.into()).metadata().into()
    }

    #[test]
    fn a_contended_key_is_named_with_a_tag() {
        let finding = |key, waits| {
            let contended = vec![Contended { key: row(key), waits }];
            contended_keys("store 1", &LockReport { contended, ..LockReport::default() })
        };
        for (key, tagged) in
            [("bull:q:meta", "{bull:q}:meta"), ("a\n", "{app}a\\n"), ("{a}:b", "{a}:b")]
        {
            assert!(finding(key, 100).unwrap().next.contains(&format!("\"{tagged}\"")), "{key}");
        }
        assert!(finding("rare", 99).is_none());
    }

    #[test]
    fn an_old_lock_is_named_with_its_home() {
        let holder = TransactionId { age_us: 1, coordinator: 2, number: 3, home: 77 };
        let locks = vec![Lock { key: row("cart"), holder: holder.encode().into() }];
        let report = LockReport { locks, oldest_ms: OLD_MS, ..LockReport::default() };
        let what = old_lock("store 1", &report).unwrap().what;
        assert!(what.contains("holds \"cart\", and the Region of slot 77"), "{what}");
        assert!(old_lock("store 1", &LockReport { oldest_ms: 900, ..report }).is_none());

        let key = neokv_encoding::spanning::region_lock(0, 7, holder).into();
        let locks = vec![Lock { key, holder: holder.encode().into() }];
        let report = LockReport { locks, oldest_ms: OLD_MS, ..LockReport::default() };
        let what = old_lock("store 1", &report).unwrap().what;
        assert!(what.contains("holds all keys of namespace 7 in a Region,"), "{what}");
    }
}
