//! What people type: durations, sizes, paths, secrets and profiles; and the help that they get.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use neoctl::playground::until;
use neoctl::redis::{Connection, Credentials};

use crate::real::{Real, TIMEOUT};
use crate::stores;

/// The exit code, and stdout followed by stderr.
fn outcome(command: &mut Command) -> (i32, String) {
    let output = command.output().unwrap();
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.code().unwrap(), printed)
}

/// Runs the program in `home`, which is also its home directory, with only these variables.
fn run(home: &Path, variables: &[(&str, &str)], line: &str) -> (i32, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_neoctl"));
    for (name, _) in std::env::vars_os() {
        if name.as_encoded_bytes().starts_with(b"NEO") || name == "XDG_CONFIG_HOME" {
            command.env_remove(name);
        }
    }
    command.current_dir(home).env("HOME", home).envs(variables.iter().copied());
    outcome(command.args(line.split(' ')))
}

fn write_profiles(home: &Path, text: &str) {
    std::fs::create_dir_all(home.join(".config/neokv")).unwrap();
    std::fs::write(home.join(".config/neokv/neoctl.toml"), text).unwrap();
}

#[test]
fn released_durations_keep_their_value() {
    for (text, seconds) in
        [("1 30s", 130), ("1. 5h", 5400), ("2h 37min", 9420), ("0.03125M", 82_188)]
    {
        assert_eq!(neoctl::cluster::duration(text), Ok(Duration::from_secs(seconds)), "{text}");
    }
    // Five months were refused as too long, so this has the servers' meaning.
    assert_eq!(neoctl::cluster::duration("5M"), Ok(Duration::from_secs(300)));
}

#[test]
fn a_tilde_is_the_home_directory() {
    let folder = tempfile::tempdir().unwrap();
    let home = folder.path();
    drop(stores::small(&home.join("shop")));
    write_profiles(home, "[shop]\ndir = '~/shop'\n");
    let outcomes = [
        run(home, &[], "--dir=~/shop get greeting"),
        run(home, &[("NEOKV_DIR", "~/shop")], "get greeting"),
        run(home, &[], "--profile shop get greeting"),
        run(home, &[], "--dir shop raft diff ~/shop --region 1"),
    ];
    for (exit, printed) in outcomes {
        assert!(exit == 0 && printed.contains(home.join("shop").to_str().unwrap()), "{printed}");
    }
}

#[test]
fn a_store_is_found_in_the_data_subdirectory() {
    let home = tempfile::tempdir().unwrap();
    std::fs::create_dir(home.path().join("store-1")).unwrap();
    drop(stores::small(&home.path().join("store-1/data")));
    let (exit, printed) = run(home.path(), &[], "--dir store-1 get greeting");
    assert!(exit == 0 && printed.contains("store-1/data"), "{printed}");
    let (exit, printed) = run(home.path(), &[], "--dir store-1 playground --dry-run");
    assert!(exit == 0 && !printed.contains("store-1/data"), "{printed}");
    // A store in the directory itself comes first.
    drop(stores::small(&home.path().join("outer")));
    drop(stores::small(&home.path().join("outer/data")));
    let (exit, printed) = run(home.path(), &[], "--dir outer get greeting");
    assert!(exit == 0 && !printed.contains("outer/data"), "{printed}");
}

#[test]
fn a_profile_file_may_have_one_mebibyte() {
    let home = tempfile::tempdir().unwrap();
    let head = "[shop]\ntimeout = 30\n#";
    let full = format!("{head}{}", "x".repeat((1 << 20) - head.len()));
    write_profiles(home.path(), &full);
    assert_eq!(run(home.path(), &[], "--profile shop slot of a").0, 0);
    write_profiles(home.path(), &format!("{full}x"));
    let (exit, printed) = run(home.path(), &[], "--profile shop slot of a");
    assert!(exit == 2 && printed.contains("limit of 1 MiB"), "{printed}");
}

#[test]
fn an_invalid_value_is_blamed_on_its_profile() {
    let home = tempfile::tempdir().unwrap();
    write_profiles(home.path(), "[shop]\noutput = 'JSON'");
    let (exit, printed) = run(home.path(), &[], "--profile shop slot of a");
    assert!(exit == 2 && !printed.contains("--output"), "{printed}");
    for words in ["profile shop", "neoctl.toml", "'JSON' for 'output'", "yaml"] {
        assert!(printed.contains(words), "{printed}");
    }
}

#[test]
fn no_error_shows_the_cluster_secret() {
    let folder = tempfile::tempdir().unwrap();
    let home = folder.path();
    let check = |(exit, printed): (i32, String), why: &str| {
        assert!(exit == 2 && printed.contains(why) && !printed.contains("73313"), "{printed}");
    };
    check(run(home, &[], "--cluster-secret \u{feff}73313 slot of a"), "byte order mark");
    check(run(home, &[("NEOKV_CLUSTER_SECRET", "\u{feff}73313")], "slot of a"), "byte order mark");
    check(run(home, &[], "--cluster-secret open 73313 slot of a"), "not shown");
    check(run(home, &[], "doctor --cluster-secret open 73313"), "hidden");
    for (profiles, why) in [
        ("[shop]\ncluster-secret = 73313\n", "must be a quoted string"),
        ("[shop]\ncluster-secret = x73313\n", "invalid TOML at line 2"),
        ("cluster-secret = '73313'\n", "no such profile"),
    ] {
        write_profiles(home, profiles);
        check(run(home, &[], "--profile shop slot of a"), why);
    }
}

#[test]
fn a_password_comes_from_a_file_and_is_never_changed_silently() {
    let (real, folder) = (Real::alone(&["--requirepass=hunter2"]), tempfile::tempdir().unwrap());
    let file = folder.path().join("password");
    let line = format!("--password-file {} trace GET a", file.display());
    for (content, expected) in [
        ("hunter2\n", 0),
        ("hunter2\n  \n", 0),
        ("\u{feff}hunter2\r\n", 0),
        ("hunter2\nmore\n", 2),
        ("", 2),
    ] {
        std::fs::write(&file, content).unwrap();
        let (exit, printed) = outcome(real.command(&line).env("NEOKV_PASSWORD", "another"));
        assert!(exit == expected && !printed.contains("hunter2"), "{content:?}: {printed}");
    }
    std::fs::write(&file, "hunter2 \n").unwrap();
    let (exit, printed) = outcome(&mut real.command(&line));
    assert!(exit != 0 && printed.contains("whitespace"), "{printed}");
    for password in ["hunter2\n", "\u{feff}hunter2"] {
        let (exit, printed) = outcome(real.command("trace GET a").env("NEOKV_PASSWORD", password));
        assert!(exit != 0 && printed.contains("note: NEOKV_PASSWORD"), "{printed}");
        assert!(!printed.contains("hunter2"), "{printed}");
    }
}

#[test]
fn a_token_comes_from_a_file_and_is_never_changed_silently() {
    let (real, folder) = (Real::cluster(1), tempfile::tempdir().unwrap());
    let put = "namespace put 7 --name shop -w";
    let (exit, printed) = outcome(real.command(put).env("NEOKV_TOKEN", "sesame\n"));
    assert!(
        exit == 2 && printed.contains("NEOKV_TOKEN") && !printed.contains("sesame"),
        "{printed}"
    );
    let file = folder.path().join("token");
    std::fs::write(&file, "sesame \n").unwrap();
    let (exit, printed) = outcome(real.command(put).arg("--token-file").arg(&file));
    assert!(exit == 0 && printed.contains("ends with whitespace"), "{printed}");
    // Each file replaces the token of the namespace that the first has created.
    for token in ["sesame", "barley"] {
        std::fs::write(&file, format!("\u{feff}{token}\r\n")).unwrap();
        real.says(&format!("{put} --token-file {}", file.display()), 0, "The token is set");
        let accepted = until("the token is accepted", || {
            let mut client =
                Connection::open(&real.0.address(1), &Credentials::default(), TIMEOUT)?;
            Ok((!client.call(&["AUTH", "default", token])?.is_error()).then_some(()))
        });
        accepted.unwrap();
    }
}

#[test]
fn a_store_inside_another_must_be_named() {
    let home = tempfile::tempdir().unwrap();
    drop(stores::small(home.path()));
    assert_eq!(run(home.path(), &[], "keys count").0, 0);
    drop(stores::small(&home.path().join("neokv-data")));
    let location = tempfile::tempdir().unwrap();
    let backup = format!("backup create {}", location.path().display());
    for line in ["keys count --offline", "status", "wal", "compact -w", &backup] {
        let (code, printed) = run(home.path(), &[], line);
        assert!(code == 2 && printed.contains("--dir ./neokv-data"), "{line}: {printed}");
    }
    assert_eq!(run(home.path(), &[], "slot of key").0, 0);
    for dir in [".", "./neokv-data"] {
        assert_eq!(run(home.path(), &[], &format!("keys count --dir {dir}")).0, 0);
    }
}
