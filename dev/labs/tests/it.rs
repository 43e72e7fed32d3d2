//! The project's labs apply, and the tool takes a student through a lab of a tiny project.

#![cfg(test)]

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

const SOLUTION: &str = "number.wrapping_add(number)";

const CODE: &str = "\
pub fn double(number: u8) -> u8 {
    number.wrapping_add(number)
}

#[test]
fn doubles() {
    assert_eq!(double(4), 8);
}
";

const TABLE: &str = r#"
[[lab]]
name = "01-double"
tests_in = "tiny"
checks = [["lib::doubles", "Twice 4 is 8."]]
task = [{ file = "tiny/src/lib.rs", function = "double", text = "Return twice the number." }]
mistake = [
    { what = "it squares", right = "number.wrapping_add(number)", wrong = "number * number" },
    { what = "it adds two", right = "number.wrapping_add(number)", wrong = "number + 2" },
    { what = "it halves", right = "number.wrapping_add(number)", wrong = "number / 2" },
]
"#;

const PAGE: &str = "## Goal\n## Files\n`double` in tiny/src/lib.rs\n## Hints\n## Questions\n";

/// Runs a program, and returns its exit code and all that it printed.
fn run(directory: &Path, program: &str, arguments: &str) -> (i32, String) {
    let mut command = Command::new(program);
    command.args(arguments.split(' ')).current_dir(directory);
    for name in ["CARGO_TARGET_DIR", "GIT_DIR", "GIT_INDEX_FILE", "GIT_WORK_TREE"] {
        command.env_remove(name);
    }
    // The project's toolchain, which rustup would not choose outside the project.
    let rustc = Path::new(env!("CARGO")).with_file_name("rustc");
    command.env("CARGO", env!("CARGO")).envs(rustc.exists().then_some(("RUSTC", rustc)));
    let output = command.output().unwrap();
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.code().unwrap(), printed)
}

#[track_caller]
fn expect(checkout: &Path, arguments: &str, code: i32, part: &str) {
    let (found, printed) = run(checkout, env!("CARGO_BIN_EXE_neokv-labs"), arguments);
    assert!(found == code && printed.contains(part), "exit code {found}:\n{printed}");
}

/// A checkout with one lab, whose book quotes the solution.
fn tiny_project() -> (TempDir, PathBuf) {
    let folder = tempfile::tempdir().unwrap();
    let checkout = folder.path().join("checkout");
    let quote =
        format!("<!-- source: tiny/src/lib.rs from `x` -->\n```rust\n{SOLUTION}\n```\nEnd\n");
    for (path, text) in [
        (".gitignore", "/target\n"),
        ("tiny/Cargo.toml", "[package]\nname = \"tiny\"\nedition = \"2024\"\n[workspace]\n"),
        ("tiny/src/lib.rs", CODE),
        ("dev/labs/labs.toml", TABLE),
        ("docs/labs/README.md", "[Double](01-double.md)\n"),
        ("docs/labs/01-double.md", PAGE),
        ("docs/chapter.md", &quote),
    ] {
        fs::create_dir_all(checkout.join(path).parent().unwrap()).unwrap();
        fs::write(checkout.join(path), text).unwrap();
    }
    assert_eq!(run(&checkout, "git", "init --quiet").0, 0);
    (folder, checkout)
}

#[test]
fn every_lab_applies_and_hides_its_solution() {
    expect(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../.."), "applies", 0, "labs apply");
}

#[test]
fn a_student_is_led_from_an_empty_function_to_a_pass() {
    let (folder, checkout) = tiny_project();
    expect(&checkout, "new 2 ../labs", 2, "there is no lab \"2\"");
    expect(&checkout, "grade 1 ../labs", 2, "is not a work tree");
    expect(&checkout, "list ../labs", 0, "not started");
    expect(&checkout, "new 1 ../labs", 0, "write double in tiny/src/lib.rs");

    let tree = folder.path().join("labs/01-double");
    let history = run(&tree, "git", "log --all --patch").1;
    assert!(history.contains("// Return twice the number.") && history.contains("+End"));
    assert!(!history.contains(SOLUTION) && !tree.join("dev/labs/labs.toml").exists());
    assert_eq!(run(&tree, "git", "status --short").1, "");

    let file = tree.join("tiny/src/lib.rs");
    expect(&checkout, "grade 1 ../labs", 1, "This test needs `double` in tiny/src/lib.rs");
    for (old, new, code, part) in [
        (SOLUTION, "number +", 1, "The code does not compile"),
        (SOLUTION, "number * number", 1, "Twice 4 is 8."),
        (SOLUTION, "loop { println!(\"{number:999}\") }", 1, "it prints without end"),
        (SOLUTION, "std::process::abort()", 1, "SIGABRT"),
        ("#[test]", "#[test] #[ignore]", 2, "the test doubles did not run"),
        (SOLUTION, "number * 2", 0, "All 1 checks passed"),
    ] {
        fs::write(&file, CODE.replace(old, new)).unwrap();
        expect(&checkout, "grade 1 ../labs", code, part);
        expect(&checkout, "list ../labs", 0, if code == 0 { "done" } else { "  started" });
    }
    expect(&checkout, "new 1 ../labs", 2, "exists and is left as it is");
    assert!(fs::read_to_string(&file).unwrap().contains("number * 2"));
}

#[test]
fn a_lab_that_has_gone_stale_is_found() {
    let (_folder, checkout) = tiny_project();
    expect(&checkout, "applies", 0, "1 labs apply");
    expect(&checkout, "works", 0, "1 labs fail untouched and pass when solved");
    expect(&checkout, "rejects", 0, "3 wrong solutions are rejected");
    for (code, command, part) in [
        (CODE.replace("(4), 8", "(2), 4"), "rejects", "it squares: expected TestFails, got Passed"),
        (CODE.replace("wrapping", "saturating"), "applies", "the solution must contain"),
        (CODE.replace("double(", "twice("), "applies", "has no function `double`"),
        (CODE.replace("doubles", "other"), "applies", "tiny has no test doubles"),
        (format!("{CODE}// {SOLUTION}\n"), "applies", "tiny/src/lib.rs shows the solution"),
        (CODE.replace("double(4)", "8"), "works", "untouched: expected TestFails, got Passed"),
        (CODE.replace("(4)", "(5)"), "works", "solved: expected Passed, got TestFails"),
    ] {
        fs::write(checkout.join("tiny/src/lib.rs"), code).unwrap();
        expect(&checkout, command, 2, part);
    }
}
