//! The lists in `release/promised`: one released name per line.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

fn path(list: &str) -> PathBuf {
    // Crates at different depths include this file.
    let folders = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors();
    folders.map(|it| it.join("release/promised")).find(|it| it.is_dir()).unwrap().join(list)
}

/// The lines of a list.
fn read(list: &str) -> BTreeSet<String> {
    std::fs::read_to_string(path(list)).unwrap().lines().map(str::to_owned).collect()
}

/// Fails if a line of the list is not `kept`. Under `make record-release` it then adds `current`.
pub fn check(
    list: &str,
    current: BTreeSet<String>,
    kept: impl Fn(&BTreeSet<String>, &str) -> bool,
) {
    let released = read(list);
    let lines = released.iter().map(String::as_str);
    let lost: Vec<&str> = lines.filter(|line| !kept(&current, line)).collect();
    assert!(
        lost.is_empty(),
        "{} released names in {list} are gone or changed. If users gain from that, delete these \
         lines and put the upgrade step into docs/changelog.md:\n{}",
        lost.len(),
        lost.join("\n")
    );
    if std::env::var_os("NEOKV_RECORD_RELEASE").is_some() {
        let all = released.union(&current).flat_map(|line| [line, "\n"]);
        std::fs::write(path(list), all.collect::<String>()).unwrap();
    } else {
        assert!(!released.is_empty(), "{list} is empty");
    }
}
