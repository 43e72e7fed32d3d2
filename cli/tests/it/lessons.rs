//! Every lesson is played. Its answers come from real servers, so this holds its text to the facts.

use std::collections::HashMap;
use std::ffi::OsString;
use std::fs::File;
use std::io::{BufRead as _, BufReader, Lines};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};

use neoctl::learn::COURSE;
use neoctl::playground::until;
use rustix::process::{Pid, Signal, kill_process_group};
use tempfile::TempDir;

use crate::golden::neoctl_with;
use crate::stores;

/// Plays a lesson with the right predictions. It must show these words after the first one.
fn play(name: &str, letters: &str, shown: &[&str]) {
    let words = ["neoctl", "learn", name].map(Into::into).into();
    let (exit, stdout, stderr) =
        neoctl_with(words, letters.replace(' ', "\n").as_bytes(), &HashMap::new(), None);
    let (_, after) = stdout.split_once("Predict: ").unwrap_or_default();
    let end = format!("Finished: {0} of {0} correct.", letters.split(' ').count());
    let chapter = COURSE.iter().find(|lesson| lesson.name == name).unwrap().chapter;
    assert!(
        exit == 0 && after.contains(&end) && shown.iter().all(|it| after.contains(it)),
        "{stdout}{stderr}"
    );
    assert!(stdout.trim_end().ends_with(&format!("{chapter}.")), "{stdout}");
}

#[test]
fn lessons_on_rows() {
    play("keys", "b c", &["metadata key, 7 bytes"]);
    play("versions", "c a b", &["packed hash", "orphaned rows from other versions"]);
    play("deletion", "c a", &["Nothing is stored for this key."]);
    play("zset", "b b", &["deleted  zset_score"]);
    play("set", "b c", &["RESP, 38 bytes", "$ neoctl sst keys"]);
}

/// Runs `neoctl` with this input. Returns its stdout and stderr.
fn answer(line: &str, typed: &str, stdin_is_terminal: bool) -> (String, String) {
    let (mut stdout, mut stderr) = (Vec::new(), Vec::new());
    let mut environment = neoctl::Environment {
        stdin: &mut typed.as_bytes(),
        stdout: &mut stdout,
        stderr: &mut stderr,
        columns: None,
        lines: None,
        stderr_is_terminal: false,
        stdin_is_terminal,
        now_ms: stores::NOW_MS,
        variable: &|_| None,
    };
    let exit = neoctl::run(line.split(' ').map(OsString::from), &mut environment);
    let [stdout, stderr] = [stdout, stderr].map(|it| String::from_utf8(it).unwrap());
    assert_eq!(exit.code(), 0, "{stdout}{stderr}");
    (stdout, stderr)
}

#[test]
fn an_invalid_answer_is_explained() {
    // A terminal is asked again.
    let typed = format!("d\n\x1b[2J{}\n B \nc\n", "z".repeat(1000));
    let (stdout, stderr) = answer("neoctl learn keys", &typed, true);
    assert!(stderr.contains("note: \"d\" is not one of the letters a, b, c\n"), "{stderr}");
    assert_eq!(stderr.matches("is not one of").count(), 2, "{stderr}");
    assert!(!stderr.contains('\x1b') && stderr.len() < 500, "{stderr}");
    assert!(stdout.contains("Finished: 2 of 2"), "{stdout}");

    // A pipe keeps one line per question, and an empty line is no mistake.
    let dir = tempfile::tempdir().unwrap();
    drop(stores::small(dir.path()));
    let quiz = format!("neoctl --dir {} quiz --seed 7", dir.path().display());
    let (stdout, stderr) = answer(&quiz, "user key\nb\n\n", false);
    let note = "note: \"user key\" is not one of the letters a, b, c, so the question counts as \
                unanswered\n";
    assert_eq!(stderr, note);
    assert!(stdout.contains("Correct: 7.") && stdout.contains("Finished: 1 of"), "{stdout}");
}

#[test]
fn compaction() {
    play("compaction", "c a", &[r#"user key "b""#, "tombstones dropped", "2 → 1"]);
}

#[test]
fn transaction() {
    play("transaction", "a c", &["TXNBEGIN", "TXNCOMMIT"]);
}

#[test]
fn election() {
    play("election", "b a", &["requests votes in term"]);
}

#[test]
fn repair() {
    play("repair", "b", &["truncates its log from"]);
}

#[test]
fn snapshot() {
    play("snapshot", "b c", &["installs a snapshot", "learners"]);
}

#[test]
fn regions() {
    play("regions", "c c a b", &["(error) MOVED", "last log index", "→ store"]);
}

#[test]
fn partition() {
    let shown = ["This is a split vote.", "sent no", "SET colour blue\n(error)"];
    play("partition", "c c b a", &shown);
}

#[test]
fn stale_read() {
    play("stale-read", "a c b", &["GET colour\n(error)", "READONLY\nOK"]);
}

#[test]
fn split() {
    let shown = ["split at slot 8192", "freezes for a merge", "commit merge", "INCR"];
    play("split", "c c c", &shown);
}

#[test]
fn expiry() {
    play("expiry", "a b b", &["(remove expired) session", "Nothing is stored for this key."]);
}

#[test]
fn list() {
    play("list", "c a b", &["middle - 2  \"z\""]);
}

#[test]
fn each_lesson_points_to_code_and_a_chapter_that_exist() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    for (number, lesson) in (1..).zip(COURSE) {
        assert_eq!(lesson.number, number);
        assert!(root.join(lesson.code).exists(), "{}", lesson.code);
        assert!(root.join(lesson.chapter).is_file(), "{}", lesson.chapter);
    }
}

/// A lesson in its own process group, waiting for its first prediction.
struct Waiting {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
    folder: PathBuf,
    /// The lock file of each of its servers.
    locks: Vec<File>,
    _temporary: TempDir,
}

impl Waiting {
    fn start(name: &str) -> Waiting {
        let temporary = tempfile::tempdir().unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_neoctl"));
        command.args(["learn", name]).env("TMPDIR", temporary.path()).process_group(0);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        assert!(lines.any(|line| line.unwrap().starts_with("Predict")));
        let folder = temporary.path().read_dir().unwrap().next().unwrap().unwrap().path();
        let servers = folder.read_dir().unwrap().map(|entry| entry.unwrap().path());
        let locks = servers.filter(|it| it.is_dir()).map(|it| File::open(it.join("data/NEOKV")));
        let locks: Vec<File> = locks.map(Result::unwrap).collect();
        assert!(!locks.is_empty() && locks.iter().all(|lock| lock.try_lock().is_err()));
        Waiting { child, lines, folder, locks, _temporary: temporary }
    }

    fn signal_and_await_cleanup(mut self, signal: Signal) {
        kill_process_group(Pid::from_child(&self.child), signal).unwrap();
        assert!(!self.child.wait().unwrap().success());
        let is_gone = || self.locks.iter().all(|it| it.try_lock().is_ok()) && !self.folder.exists();
        until("all is gone", || Ok(is_gone().then_some(()))).unwrap();
    }
}

#[test]
fn a_lesson_that_is_killed_leaves_no_server_and_no_files() {
    Waiting::start("1").signal_and_await_cleanup(Signal::KILL);
}

#[test]
fn ctrl_c_leaves_no_server_of_a_cluster_and_no_files() {
    let lesson = Waiting::start("partition");
    assert_eq!(lesson.locks.len(), 4);
    lesson.signal_and_await_cleanup(Signal::INT);
}

#[test]
fn two_lessons_run_at_the_same_time() {
    for mut lesson in ["election", "election"].map(Waiting::start) {
        // The end of the input answers the remaining questions.
        assert!(lesson.child.wait().unwrap().success());
        assert!(lesson.lines.any(|line| line.unwrap().starts_with("Finished: 0 of 2")));
    }
}
