//! No line has ever left `dev/release/promised`: a list cannot be edited to match a break.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

/// Lines that were removed before this test existed. Release 0.1.2 changed the type in
/// `Handler::Session` (`docs/rust-api.md`), and no release had the longer array.
const LOST: [&str; 4] = [
    "pub const neokv_encoding::metadata::DataType::ALL: [neokv_encoding::DataType; 6]",
    "pub neokv_redis::command::Handler::Session(neokv_redis::SessionHandler)",
    "pub neokv_redis::command::declare::Handler::Session(neokv_redis::SessionHandler)",
    "pub neokv_redis::command::declare::words::Session(neokv_redis::SessionHandler)",
];

fn git(dir: &Path, words: &str) -> String {
    let mut git = Command::new("git");
    // The checkout may belong to another user, as in a container.
    let output = git.args(["-c", "safe.directory=*"]).args(words.split(' ')).current_dir(dir);
    let output = output.output().unwrap();
    assert!(output.status.success(), "git {words}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// The lines that a commit had in a file of the folder, and that the file lacks now.
fn removed_lines(dir: &Path) -> BTreeSet<String> {
    let mut removed = BTreeSet::new();
    for commit in git(dir, "log --full-history --format=%H -- .").lines() {
        for file in git(dir, &format!("ls-tree -r --name-only {commit}")).lines() {
            let now = std::fs::read_to_string(dir.join(file)).unwrap_or_default();
            let now: BTreeSet<&str> = now.lines().collect();
            let then = git(dir, &format!("cat-file blob {commit}:./{file}"));
            removed.extend(then.lines().filter(|line| !now.contains(line)).map(str::to_owned));
        }
    }
    removed
}

#[test]
fn no_promised_line_was_removed() {
    let mut removed = removed_lines(&Path::new(env!("CARGO_MANIFEST_DIR")).join("promised"));
    removed.retain(|line| !LOST.contains(&line.as_str()));
    let removed = Vec::from_iter(removed).join("\n");
    assert!(
        removed.is_empty(),
        "restore these lines of dev/release/promised and their items:\n{removed}"
    );
}

#[test]
fn a_removal_is_found_before_and_after_its_commit() {
    let root = tempfile::tempdir().unwrap();
    let dir = &root.path().join("promised");
    std::fs::create_dir(dir).unwrap();
    git(root.path(), "init -q");
    let commit = || {
        git(dir, "add -A");
        git(dir, "-c user.name=a -c user.email=a@a -c commit.gpgsign=false commit -qm a");
    };
    std::fs::write(dir.join("list"), "a\nc\n").unwrap();
    commit();
    std::fs::write(dir.join("list"), "a\nb\nc\n").unwrap();
    commit();
    assert_eq!(removed_lines(dir), BTreeSet::new());
    std::fs::write(dir.join("list"), "a\nB\nc\n").unwrap();
    assert_eq!(Vec::from_iter(removed_lines(dir)), ["b"]);
    commit();
    assert_eq!(Vec::from_iter(removed_lines(dir)), ["b"]);
    std::fs::remove_file(dir.join("list")).unwrap();
    assert_eq!(Vec::from_iter(removed_lines(dir)), ["B", "a", "b", "c"]);
}
