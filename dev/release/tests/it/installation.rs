//! `dev/scripts/install` and `dev/scripts/dist` put every file where its reader looks for it.

use std::path::{Path, PathBuf};
use std::process::Command;

use neokv_tests::process::{Server, built_binary};

pub fn sources() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Runs a command that must succeed, and returns its output.
pub fn run(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Installs the programs of this build.
pub fn install(prefix: &Path) {
    let bin = built_binary("neokv").unwrap().with_file_name("");
    run(Command::new(sources().join("dev/scripts/install")).arg(bin).arg(prefix));
}

/// Checks that a file has the notices of crates and of the C and C++ code in them.
fn check_notices(path: &Path) {
    let notices = std::fs::read_to_string(path).unwrap();
    for (component, words) in [
        ("tokio", "Tokio Contributors"),
        ("openraft", "\nopenraft v"),
        ("RocksDB", "Facebook, Inc."),
        ("LevelDB, in RocksDB", "The LevelDB Authors"),
        ("xxHash, in RocksDB", "xxHash - Extremely Fast Hash algorithm"),
        ("Lua", "Lua.org, PUC-Rio"),
        ("jemalloc", "Jason Evans"),
        ("LZ4", "LZ4 Library"),
        ("Zstandard", "For Zstandard software"),
        ("ring", "Brian Smith"),
        ("uPlot, in the web console", "Leon Sorokin"),
    ] {
        assert!(notices.contains(words), "{} lacks {component}", path.display());
    }
    // Neither what only tests use, nor the GPL, which some libraries offer as an alternative.
    for words in ["\nproptest v", "\nredis v", "GNU GENERAL PUBLIC LICENSE\n"] {
        assert!(!notices.contains(words), "{} has {words}", path.display());
    }
}

#[test]
fn a_crate_without_a_licence_text_fails_the_notices() {
    let dir = tempfile::tempdir().unwrap();
    let script = r#"mkdir -p project/dev/scripts project/src other/src out
        cp "$0" project/dev/scripts
        package() { printf '[package]\nname = "%s"\nversion = "1.0.0"\n' "$1"; }
        package other >other/Cargo.toml; touch other/src/lib.rs project/src/lib.rs
        package neoctl >project/Cargo.toml
        printf '[dependencies]\nother.path = "../other"\n' >>project/Cargo.toml
        "$CARGO" generate-lockfile --offline --manifest-path project/Cargo.toml
        ! project/dev/scripts/notices out 2>&1 || exit 1
        ls out; echo 'Copyright Other' >other/LICENSE
        project/dev/scripts/notices out; cat out/THIRD-PARTY-NOTICES"#;
    let mut shell = Command::new("sh");
    shell
        .args(["-ec", script])
        .arg(sources().join("dev/scripts/notices"))
        .env("CARGO", env!("CARGO"));
    let said = run(shell.current_dir(&dir));
    assert!(said.contains("other v1.0.0 has no licence text"), "{said}");
    assert!(said.contains("Copyright Other") && !said.contains("NOTICES\n"), "{said}");
}

#[test]
fn every_program_is_installed_with_its_manual_and_completions() {
    let prefix = tempfile::Builder::new().prefix("my programs ").tempdir().unwrap();
    install(prefix.path());
    let read = |path: &str| std::fs::read_to_string(prefix.path().join(path)).unwrap();
    for name in ["neokv", "neostore", "neometa", "neoctl", "neotui"] {
        let program = prefix.path().join("bin").join(name);
        let version = run(Command::new(program).arg("--version"));
        let expected = format!("{name} {} (format levels 2 to 10)", env!("CARGO_PKG_VERSION"));
        assert_eq!(version.trim_end(), expected);
        assert!(read(&format!("share/man/man1/{name}.1")).contains(r"\-\-dir"), "{name}");
        assert!(read(&format!("share/zsh/site-functions/_{name}")).starts_with("#compdef"));
        assert!(read(&format!("share/fish/vendor_completions.d/{name}.fish")).contains(name));
        // bash-completion loads the file, and calls the function that it registers.
        let script = r#"PATH=$1/bin:$PATH; source "$1/share/bash-completion/completions/$0"
            COMP_WORDS=("$0" --di) COMP_CWORD=1
            "$(complete -p "$0" | sed 's/.*-F \([^ ]*\).*/\1/')" "$0" --di "$0"
            echo "${COMPREPLY[@]}""#;
        let offered = run(Command::new("bash").args(["-c", script, name]).arg(prefix.path()));
        assert!(offered.split_whitespace().any(|word| word == "--dir"), "{name}: {offered}");
    }
    check_notices(&prefix.path().join("share/doc/neokv/THIRD-PARTY-NOTICES"));
    assert!(read("share/man/man1/neoctl-raft-log.1").contains(".SH EXAMPLES"));
    assert!(read("share/doc/neokv/docs/book/figures/lsm-tree.svg").contains("memtable"));
    let start = format!("ExecStart=\"{}/bin/neostore\" --config", prefix.path().display());
    assert!(read("lib/systemd/system/neostore.service").contains(&start));
}

#[test]
fn the_tarball_and_the_deb_hold_a_server_that_runs() {
    let dir = tempfile::tempdir().unwrap();
    let shell = |script: &str| run(Command::new("sh").args(["-ec", script]).current_dir(&dir));
    // Compressing five programs with debug information takes long. The others only have to be ELF.
    let bin = built_binary("neokv").unwrap().with_file_name("");
    shell(&format!(
        "mkdir bin; strip -o bin/neokv '{0}/neokv'; ln -s '{0}/neokv-manuals' bin
         for name in neostore neometa neoctl neotui; do cp /bin/true bin/$name; done
         '{1}/dev/scripts/dist' bin dist
         mkdir tar; tar -xf dist/*.tar.gz --strip-components=1 -C tar; dpkg-deb -R dist/*.deb deb",
        bin.display(),
        sources().display()
    ));
    for root in ["tar", "deb/usr"].map(|root| dir.path().join(root)) {
        let server = Server::neokv_at(&root.join("bin/neokv"), &[]).unwrap();
        assert_eq!(server.connect().unwrap().words("PING").unwrap().as_text(), Some("PONG"));
        assert!(root.join("lib/sysusers.d/neokv.conf").is_file());
        let monitoring = root.join("share/neokv-monitoring");
        assert!(monitoring.join("neokv-dashboard.json").is_file());
        let mut promtool = Command::new("promtool");
        run(promtool.args(["check", "config"]).arg(monitoring.join("prometheus.yml")));
        check_notices(&root.join("share/doc/neokv/THIRD-PARTY-NOTICES"));
        assert!(root.join("share/doc/neokv/THIRD-PARTY-NOTICES-rust.html").is_file());
    }
    check_notices(&dir.path().join("deb/usr/share/doc/neokv/copyright"));
    let depends = shell("dpkg-deb -f dist/*.deb Depends");
    assert!(depends.contains("libstdc++6") && depends.contains("ca-certificates"), "{depends}");
    // The image takes its files from the tarball.
    let dockerfile = std::fs::read_to_string(sources().join("Dockerfile")).unwrap();
    let copied = dockerfile.split_whitespace().filter_map(|it| it.strip_prefix("/unpacked/local/"));
    let copied: String = copied.map(|path| shell(&format!("ls tar/{path}"))).collect();
    assert!(copied.contains("THIRD-PARTY-NOTICES\n"), "{copied}");
    let conffiles = ["backup.env", "neokv.toml", "neometa.env", "neostore.toml"];
    let conffiles = conffiles.map(|name| format!("/etc/neokv/{name}\n")).concat();
    assert_eq!(shell("cat deb/DEBIAN/conffiles"), conffiles);
    let backup = "cd deb/usr/lib/systemd/system; grep -c /usr/bin/neoctl neokv-backup.*";
    assert_eq!(shell(backup), "neokv-backup.service:2\nneokv-backup.timer:0\n");
    assert_eq!(shell(&backup.replace("backup", "archive")), "1\n");
    let start = "grep -h ^ExecStart */lib/systemd/system/neometa* deb/usr/lib/systemd/*/neometa*";
    assert_eq!(shell(start), "ExecStart=/usr/local/bin/neometa\nExecStart=/usr/bin/neometa\n");
}
