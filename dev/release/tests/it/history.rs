//! No line has ever left `release/promised`: a list cannot be edited to match a break.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

/// The folder of the lists, and where it was before. Moving it must not erase its history.
const FOLDERS: [&str; 2] = ["release/promised", "dev/release/promised"];

/// Lines that were removed before this test existed. Release 0.1.2 changed the type in
/// `Handler::Session` (`docs/changelog.md`), and no release had the longer array.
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

/// The lines that a commit had in a list, in any of the [`FOLDERS`], and that the list lacks now.
fn removed_lines(root: &Path) -> BTreeSet<String> {
    let mut removed = BTreeSet::new();
    for folder in FOLDERS {
        for commit in git(root, &format!("log --full-history --format=%H -- {folder}")).lines() {
            for file in git(root, &format!("ls-tree -r --name-only {commit} -- {folder}")).lines() {
                let today = root.join(file.replacen(folder, FOLDERS[0], 1));
                let now = std::fs::read_to_string(today).unwrap_or_default();
                let now: BTreeSet<&str> = now.lines().collect();
                let then = git(root, &format!("cat-file blob {commit}:./{file}"));
                removed.extend(then.lines().filter(|line| !now.contains(line)).map(str::to_owned));
            }
        }
    }
    removed
}

#[test]
fn no_promised_line_was_removed() {
    let mut removed = removed_lines(&crate::installation::sources());
    removed.retain(|line| !LOST.contains(&line.as_str()));
    let removed = Vec::from_iter(removed).join("\n");
    assert!(
        removed.is_empty(),
        "restore these lines of release/promised and their items:\n{removed}"
    );
}

#[test]
fn a_removal_is_found_before_and_after_its_commit_and_across_a_move() {
    let root = tempfile::tempdir().unwrap();
    let root = root.path();
    let dir = &root.join(FOLDERS[1]);
    std::fs::create_dir_all(dir).unwrap();
    git(root, "init -q");
    let commit = || {
        git(root, "add -A");
        git(root, "-c user.name=a -c user.email=a@a -c commit.gpgsign=false commit -qm a");
    };
    std::fs::write(dir.join("list"), "a\nc\n").unwrap();
    commit();
    std::fs::write(dir.join("list"), "a\nb\nc\n").unwrap();
    commit();
    // The commit that moves the folder is also the one that removes a line.
    std::fs::rename(root.join("dev/release"), root.join("release")).unwrap();
    let dir = &root.join(FOLDERS[0]);
    assert_eq!(removed_lines(root), BTreeSet::new());
    std::fs::write(dir.join("list"), "a\nB\nc\n").unwrap();
    assert_eq!(Vec::from_iter(removed_lines(root)), ["b"]);
    commit();
    assert_eq!(Vec::from_iter(removed_lines(root)), ["b"]);
    std::fs::remove_file(dir.join("list")).unwrap();
    assert_eq!(Vec::from_iter(removed_lines(root)), ["B", "a", "b", "c"]);
}
