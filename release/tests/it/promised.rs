//! The lists in `release/promised`: one released name per line. A list only grows.

use std::collections::BTreeSet;
use std::path::Path;

/// Fails if a line of the list is not `kept`. Under `make record-release` it then adds `current`.
pub fn check(
    list: &str,
    current: BTreeSet<String>,
    kept: impl Fn(&BTreeSet<String>, &str) -> bool,
) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../release/promised").join(list);
    let released = std::fs::read_to_string(&path).unwrap();
    let lost: Vec<&str> = released.lines().filter(|line| !kept(&current, line)).collect();
    assert!(
        lost.is_empty(),
        "{} released names in {list} are gone or changed. Keep them beside the new ones:\n{}",
        lost.len(),
        lost.join("\n")
    );
    if std::env::var_os("NEOKV_RECORD_RELEASE").is_some() {
        let all: BTreeSet<&str> = released.lines().chain(current.iter().map(|it| &**it)).collect();
        std::fs::write(path, all.into_iter().flat_map(|line| [line, "\n"]).collect::<String>())
            .unwrap();
    } else {
        assert!(!released.is_empty(), "{list} is empty");
    }
}
