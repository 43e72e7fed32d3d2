//! Whether a target sends the keyspace events that the clients of its source may wait for.

use std::collections::BTreeSet;

/// The setting that selects them.
pub(crate) const SETTING: &str = "notify-keyspace-events";

/// The classes for which `A` stands on every server.
const ALL: &str = "g$lshzxetd";

/// Whether a target with one value of the setting sends all events of a source with another.
pub(crate) fn are_sent(source: &str, target: &str) -> bool {
    let wanted = letters(source);
    // Capitals select the channels and the others the classes. An event needs one of each.
    let has_channel = wanted.iter().any(char::is_ascii_uppercase);
    let has_class = !wanted.iter().all(char::is_ascii_uppercase);
    !has_channel || !has_class || wanted.is_subset(&letters(target))
}

fn letters(value: &str) -> BTreeSet<char> {
    value.replace('A', ALL).chars().collect()
}

#[cfg(test)]
mod tests {
    use super::are_sent;

    #[test]
    fn only_events_that_the_source_sends_count() {
        for (source, target) in [("", ""), ("KE", ""), ("A", ""), ("xE", "Ex"), ("xE", "AKE")] {
            assert!(are_sent(source, target), "{source} {target}");
        }
        for (source, target) in [("xE", ""), ("xE", "xK"), ("AE", "xE"), ("mE", "AKE")] {
            assert!(!are_sent(source, target), "{source} {target}");
        }
    }
}
