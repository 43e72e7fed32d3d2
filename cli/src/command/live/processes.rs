//! `doctor`: what the running stores tell about their options and statistics.

use std::collections::BTreeMap;

use neokv_inspect::doctor::{Finding, Severity, disk_reads};
use neokv_inspect::online::AskProcess;

use super::growth;
use crate::command::locks;
use crate::concurrent::each;
use crate::model::ClusterModel;
use crate::target::Target;

/// The options that must be equal on all stores, and what happens otherwise.
const SHARED_OPTIONS: [(&str, Severity, &str); 4] = [
    ("lease-reads", Severity::Error, "reads can be stale after a failover"),
    ("notify-keyspace-events", Severity::Warning, "notifications can depend on the leader"),
    ("packed-bytes", Severity::Warning, "a failover can move packed collections to rows for good"),
    ("sentinel-name", Severity::Warning, "Sentinel clients can use only some stores"),
];

/// Asks these stores, all at once.
pub(super) fn examine(
    target: &Target,
    known: &ClusterModel,
    stores: impl Iterator<Item = u64>,
) -> Vec<Finding> {
    let answers = each(stores, |id| {
        let session = target.session_with(known, id).ok()?;
        let name = format!("store {id}");
        let mut own = locks::examine(&name, &session);
        // Anything worse is part of the health verdict.
        own.extend(disk_reads(&name, &session).filter(|it| it.severity == Severity::Note));
        let asked = AskProcess { log_level: String::new(), with_details: true };
        Some((id, own, session.process(asked).unwrap_or_default()))
    });
    let (mut found, mut configurations) = (Vec::new(), Vec::new());
    for (id, own, process) in answers.into_iter().flatten() {
        found.extend(own);
        // With one Region, the cause of earlier refusals is gone.
        found.extend(
            growth::of_refusals(id, &process.info).filter(|_| known.reply.regions.len() > 1),
        );
        configurations.push((id, toml::from_str(&process.configuration).unwrap_or_default()));
    }
    for (option, severity, effect) in SHARED_OPTIONS {
        if let Some(values) = differing_values(option, &configurations) {
            let what = format!("--{option} differs between stores, so {effect}: {values}");
            found.push(severity.finding(what, "restart the stores with the same value"));
        }
    }
    found
}

/// The values of an option with their stores, in words; `None` if they are all equal.
fn differing_values(option: &str, configurations: &[(u64, toml::Table)]) -> Option<String> {
    let mut stores = BTreeMap::<String, Vec<String>>::new();
    for (id, sections) in configurations {
        let value = match sections.values().find_map(|section| section.get(option)) {
            Some(toml::Value::Boolean(is_on)) => if *is_on { "yes" } else { "no" }.to_owned(),
            Some(toml::Value::String(text)) => format!("{text:?}"),
            Some(toml::Value::Integer(number)) => number.to_string(),
            // The option is not set.
            _ => continue,
        };
        stores.entry(value).or_default().push(format!("store {id}"));
    }
    let values = stores.iter().map(|(value, names)| format!("{value} on {}", names.join(", ")));
    (stores.len() > 1).then(|| values.collect::<Vec<_>>().join("; "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_compared_and_a_missing_option_is_no_difference() {
        let differing = |lines: [&str; 2]| {
            let tables: [toml::Table; 2] =
                lines.map(|line| toml::from_str(&format!("[any]\n{line}")).unwrap());
            differing_values("packed-bytes", &(1..).zip(tables).collect::<Vec<_>>())
        };
        assert_eq!(differing(["packed-bytes = 1024", ""]), None);
        assert_eq!(differing(["packed-bytes = 0", "packed-bytes = 0"]), None);
        let found = differing(["packed-bytes = 0", "packed-bytes = 1024"]);
        assert_eq!(found.as_deref(), Some("0 on store 1; 1024 on store 2"));
    }
}
