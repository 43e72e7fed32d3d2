//! What `neometa` refuses at its start. Groups of processes are tested in
//! `tests/tests/it/meta_servers.rs`.

use std::path::Path;
use std::process::{Command, Stdio};

#[test]
fn what_cannot_start_says_why() {
    let folder = tempfile::tempdir().unwrap();
    let run = |dir: &Path, words: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_neometa"));
        command.arg("--dir").arg(dir).args(words).arg("--bind=127.0.0.1:0");
        let output = command.stdin(Stdio::null()).output().unwrap();
        assert!(output.stdout.is_empty());
        (output.status.code(), String::from_utf8(output.stderr).unwrap())
    };
    let dir = folder.path().join("meta");
    let (code, text) = run(&dir, &["--id=1"]);
    assert_eq!(code, Some(2));
    assert!(text.contains("--member <N=HOST:PORT>"), "{text}");
    let (code, text) = run(&dir, &["--id=2", "--member=1=127.0.0.1:1"]);
    let expected = "error: --id 2 is not a member; add --member 2=HOST:PORT\n";
    assert_eq!((code, text.as_str()), (Some(2), expected));
    // A member that has lost its directory, perhaps.
    let (code, text) = run(&dir, &["--id=1", "--member=1=127.0.0.1:1", "--log=error"]);
    assert_eq!(code, Some(3));
    assert!(text.contains("is empty. If this is the first start"), "{text}");
    // The directory of another one.
    let (code, text) = run(&dir, &["--id=2", "--member=2=127.0.0.1:1", "--log=error", "--begin"]);
    assert_eq!(code, Some(3));
    assert!(text.starts_with("cannot open "), "{text}");
}
