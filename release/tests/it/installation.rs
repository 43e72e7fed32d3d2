//! `scripts/install` and `scripts/dist` put every file where its reader looks for it.

use std::path::{Path, PathBuf};
use std::process::Command;

use neokv_tests::process::{Server, built_binary};

pub fn sources() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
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
    run(Command::new(sources().join("scripts/install")).arg(bin).arg(prefix));
}

#[test]
fn every_program_is_installed_with_its_manual_and_completions() {
    let prefix = tempfile::Builder::new().prefix("my programs ").tempdir().unwrap();
    install(prefix.path());
    let read = |path: &str| std::fs::read_to_string(prefix.path().join(path)).unwrap();
    for name in ["neokv", "neostore", "neometa", "neoctl", "neotui"] {
        let program = prefix.path().join("bin").join(name);
        let version = run(Command::new(program).arg("--version"));
        let expected = format!("{name} {} (format levels 2 to 5)", env!("CARGO_PKG_VERSION"));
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
    assert!(read("share/man/man1/neoctl-raft-log.1").contains(".SH EXAMPLES"));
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
         '{1}/scripts/dist' bin dist
         mkdir tar; tar -xf dist/*.tar.gz --strip-components=1 -C tar; dpkg-deb -R dist/*.deb deb",
        bin.display(),
        sources().display()
    ));
    for root in ["tar", "deb/usr"].map(|root| dir.path().join(root)) {
        let server = Server::neokv_at(&root.join("bin/neokv"), &[]).unwrap();
        assert_eq!(server.connect().unwrap().words("PING").unwrap().as_text(), Some("PONG"));
        assert!(root.join("lib/sysusers.d/neokv.conf").is_file());
    }
    assert!(shell("dpkg-deb -f dist/*.deb Depends").contains("libstdc++6"));
    let conffiles = "/etc/neokv/neokv.toml\n/etc/neokv/neometa.env\n/etc/neokv/neostore.toml\n";
    assert_eq!(shell("cat deb/DEBIAN/conffiles"), conffiles);
    let start = "grep -h ^ExecStart */lib/systemd/system/neometa* deb/usr/lib/systemd/*/neometa*";
    assert_eq!(shell(start), "ExecStart=/usr/local/bin/neometa\nExecStart=/usr/bin/neometa\n");
}
