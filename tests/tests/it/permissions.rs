//! What the programs write is private to their user, even under a umask that hides nothing.

use std::ffi::OsString;
use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use neokv_tests::process::{Server, built_binary};

use crate::support::{ask, files};

/// The words that run a program of this build with umask 0.
pub fn unmasked(program: &str) -> Vec<OsString> {
    let shell = ["sh", "-c", r#"umask 0; exec "$0" "$@""#].map(OsString::from);
    shell.into_iter().chain([built_binary(program).unwrap().into()]).collect()
}

fn mode(path: &Path) -> u32 {
    path.metadata().unwrap().mode() & 0o777
}

/// Everything below `dir` that the group or others have any access to.
pub fn exposed(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for path in fs::read_dir(dir).into_iter().flatten().map(|entry| entry.unwrap().path()) {
        found.extend(exposed(&path));
        // A running server may have deleted it since.
        found.extend(path.metadata().is_ok_and(|it| it.mode() & 0o077 != 0).then_some(path));
    }
    found
}

/// Runs a server on `dir` for one write, and stops it.
fn write_to(dir: &Path) {
    let mut server = Server::member(unmasked("neokv"), &[], &["--port=0"], Some(dir)).unwrap();
    assert_eq!(ask(&mut server.connect().unwrap(), "SET secret 1"), "OK");
    assert!(server.terminate().unwrap().success());
}

fn neoctl(folder: &Path, line: &str) {
    let words = unmasked("neoctl");
    let mut command = Command::new(&words[0]);
    let output = command.args(&words[1..]).args(line.split(' ')).current_dir(folder).output();
    assert!(output.as_ref().unwrap().status.success(), "{line}: {output:?}");
}

fn chmod(arguments: &str, dir: &Path) {
    assert!(Command::new("chmod").args(arguments.split(' ')).arg(dir).status().unwrap().success());
}

#[test]
fn a_new_directory_is_private() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path().join("parent/data");
    write_to(&dir);
    assert_eq!((mode(&dir), exposed(&dir)), (0o700, vec![]));
    neoctl(folder.path(), "--dir parent/data compact --write");
    assert_eq!(exposed(&dir), [] as [PathBuf; 0]);
}

#[test]
fn an_existing_directory_keeps_its_mode_and_a_new_store_in_it_is_private() {
    let folder = tempfile::tempdir().unwrap();
    fs::set_permissions(folder.path(), Permissions::from_mode(0o755)).unwrap();
    write_to(folder.path());
    assert_eq!((mode(folder.path()), exposed(folder.path())), (0o755, vec![]));
}

#[test]
fn a_store_stays_shared_with_a_group_and_never_with_everyone() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path();
    write_to(dir);
    // The first is how early releases left it.
    for (change, readers) in [("-R go+rX", 0), ("-R g+rX", 0o040), ("-R g=", 0)] {
        chmod(change, dir);
        let (before, old) = (mode(dir), files(dir, "log"));
        write_to(dir);
        let new = files(dir, "log").into_iter().find(|log| !old.contains(log)).unwrap();
        assert_eq!((mode(dir), mode(&new) & 0o044), (before, readers), "{change}");
        let entries = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
        let open = Vec::from_iter(entries.filter(|path| mode(path) & 0o044 & !readers != 0));
        assert_eq!(open, [] as [PathBuf; 0], "{change}");
    }
}

#[test]
fn backups_exports_and_restored_directories_are_private() {
    let folder = tempfile::tempdir().unwrap();
    let at = |name: &str| folder.path().join(name);
    let server = Server::member(unmasked("neokv"), &[], &["--port=0"], Some(&at("data"))).unwrap();
    assert_eq!(ask(&mut server.connect().unwrap(), "SET secret 1"), "OK");
    for name in ["old-backups", "mounted"] {
        fs::create_dir(at(name)).unwrap();
        chmod("755", &at(name));
    }
    for line in [
        "--dir data backup create backups",
        "--dir data backup create old-backups",
        "--dir data export dump.rdb",
        "--dir restored restore backups --write",
        "--dir mounted restore backups --write",
    ] {
        neoctl(folder.path(), line);
    }
    let names = ["backups", "dump.rdb", "restored", "old-backups", "mounted"];
    assert_eq!(names.map(|name| mode(&at(name))), [0o700, 0o600, 0o700, 0o755, 0o755]);
    assert_eq!([exposed(&at("restored")), exposed(&at("mounted"))].concat(), [] as [PathBuf; 0]);
    assert_eq!(["old-backups/data", "old-backups/manifests"].map(|it| mode(&at(it))), [0o700; 2]);
}

#[test]
fn neoctl_says_which_user_can_read_a_private_directory() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path().join("data");
    write_to(&dir);
    chmod("755", folder.path());
    // The build directory may be out of another user's reach.
    fs::copy(built_binary("neoctl").unwrap(), folder.path().join("neoctl")).unwrap();
    let mut command = Command::new("sh");
    command.args(["-c", "./neoctl --dir data get secret"]).current_dir(&folder);
    if rustix::process::geteuid().is_root() {
        command.uid(65534);
    } else {
        chmod("0", &dir);
    }
    let output = command.output().unwrap();
    chmod("700", &dir);
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(3) && said.contains("the user who owns"), "{said}");
}

#[test]
fn what_root_writes_belongs_to_the_owner_of_the_directory() {
    assert!(rustix::process::geteuid().is_root(), "needs root; `make` skips this otherwise");
    let folder = tempfile::tempdir().unwrap();
    let shell = |script: &str| {
        let output = Command::new("sh").args(["-ec", script]).current_dir(&folder).output();
        String::from_utf8(output.unwrap().stdout).unwrap()
    };
    let of_root = || shell("find data saved restored -uid 0 | sort");
    shell("install -d -o 65534 data saved restored");
    write_to(&folder.path().join("data"));
    assert_eq!(of_root(), "");
    for line in [
        "--dir data backup create saved",
        "--dir restored restore saved -w",
        "--dir restored compact -w",
    ] {
        neoctl(folder.path(), line);
        assert_eq!(of_root(), "", "{line}");
    }
    shell("touch soft hard; ln -s ../soft restored; ln hard restored; touch -d @0 restored/old");
    neoctl(folder.path(), "--dir restored flush -w");
    assert_eq!(shell("stat -c %u soft hard restored/old"), "0\n0\n0\n", "these are not its files");
}
