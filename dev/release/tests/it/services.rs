//! The backup unit's exit codes and the cluster's samples, which `make test-deploy` leaves out.
//!
//! Each command line runs as under systemd, with only its state directory writable. Each test has
//! its own network, `/etc` and `/var/lib`, so the shipped ports and paths stay as they are.

use std::fs;
use std::path::Path;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use neokv_tests::cluster::sandbox;

use crate::installation::{install, run, sources};

/// The sandbox has a `/run` of its own.
const PREFIX: &str = "/run/prefix";

/// A process that is killed when it is dropped.
struct Service(Child);

impl Drop for Service {
    fn drop(&mut self) {
        let _exited = self.0.kill().and_then(|()| self.0.wait());
    }
}

fn shell(script: &str) {
    run(Command::new("sh").args(["-ec", script]));
}

/// Gives the test an empty `/var/lib` and `/etc`.
fn isolate() {
    assert!(sandbox::is_inside());
    shell("mount -t tmpfs tmpfs /var/lib; mount -t tmpfs tmpfs /etc; mkdir /etc/neokv");
    fs::write("/etc/hosts", "127.0.0.1 localhost\n").unwrap();
}

/// Starts a shell script that can write only to `state`, which holds the data of `volume`.
fn confine(volume: &str, state: &str, script: &str) -> Service {
    let script = format!(
        "mkdir -p /run/volumes/{volume} {state}; mount --bind /run/volumes/{volume} {state}
         for dir in / /etc /var/lib; do mount -o remount,bind,ro $dir; done
         {script}"
    );
    let mut unshare = Command::new("unshare");
    unshare.args(["--mount", "sh", "-ec", &script]).current_dir("/");
    Service(unshare.spawn().unwrap())
}

/// Starts an installed unit, with further arguments.
fn start_unit(name: &str, arguments: &str) -> Service {
    let unit = fs::read_to_string(format!("{PREFIX}/lib/systemd/system/{name}.service")).unwrap();
    let setting = |key: &str| unit.lines().find_map(|it| it.strip_prefix(key)?.strip_prefix('='));
    assert_eq!(setting("ProtectSystem"), Some("strict"));
    assert_eq!([setting("StateDirectoryMode"), setting("UMask")], [Some("0700"), Some("0077")]);
    // Only a unit that ends by itself has several commands.
    let mut commands: Vec<_> =
        unit.lines().filter_map(|it| it.strip_prefix("ExecStart=")).collect();
    let last = commands.pop().unwrap();
    let script = format!(
        "cd {}; set -a; {}\n. {}\n{}\nexec {last} {arguments}",
        setting("WorkingDirectory").unwrap_or("/"),
        setting("Environment").unwrap_or(""),
        setting("EnvironmentFile").unwrap_or("/dev/null"),
        commands.join("\n")
    );
    confine(name, &format!("/var/lib/{}", setting("StateDirectory").unwrap()), &script)
}

/// Repeats a command until `redis-cli` prints `expected`, while every service runs.
fn expect(services: &mut [Service], line: &str, expected: &str) {
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        let output = Command::new("redis-cli").arg("-c").args(line.split(' ')).output().unwrap();
        if output.stdout.trim_ascii() == expected.as_bytes() {
            return;
        }
        for service in &mut *services {
            assert_eq!(service.0.try_wait().unwrap(), None, "a service exited");
        }
        assert!(Instant::now() < deadline, "{line}: {output:?}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

#[test]
fn the_backup_unit_prunes_only_after_a_good_backup() {
    if !sandbox::test("services::the_backup_unit_prunes_only_after_a_good_backup") {
        return;
    }
    install(Path::new(PREFIX));
    isolate();
    shell(&format!(
        "cp {PREFIX}/share/neokv/* /etc/neokv
         sed -i 's/KEEP=7/KEEP=2/; /KEEP_DAYS/d' /etc/neokv/backup.env"
    ));
    let mut server = [start_unit("neokv", "")];
    expect(&mut server, "-p 16379 PING", "PONG");
    // The backup can read the server's directory, but not write to it.
    shell("mount -o bind,ro /run/volumes/neokv /var/lib/neokv");
    let back_up = || start_unit("neokv-backup", "").0.wait().unwrap().code();
    let kept = || {
        let script = "ls /run/volumes/neokv-backup/manifests | cut -d- -f1";
        run(Command::new("sh").args(["-c", script]))
    };
    for round in 1..=3 {
        expect(&mut server, &format!("-p 16379 SET round {round}"), "OK");
        assert_eq!(back_up(), Some(0));
    }
    assert_eq!(kept(), "1\n2\n3\n", "the settings of an earlier release keep a week too");
    // The lock of another backup makes pruning fail, which must not repeat this one.
    shell("touch /run/volumes/neokv-backup/locks/create-other");
    let status = back_up().unwrap();
    let unit = format!("{PREFIX}/lib/systemd/system/neokv-backup.service");
    shell(&format!("grep ^RestartPreventExitStatus= {unit} | grep -w {status}"));
    shell("rm /run/volumes/neokv-backup/locks/*; echo BACKUP_KEEP_DAYS=0 >>/etc/neokv/backup.env");
    assert_eq!((back_up(), kept()), (Some(0), "4\n5\n".into()));
    // The next backup shares these files.
    shell("for file in /run/volumes/neokv-backup/data/*; do printf rot 1<>$file; done");
    assert_eq!((back_up(), kept()), (Some(5), "4\n5\n6\n".into()));
}

#[test]
fn the_cluster_units_serve_with_installed_and_with_copied_samples() {
    if !sandbox::test("services::the_cluster_units_serve_with_installed_and_with_copied_samples") {
        return;
    }
    install(Path::new(PREFIX));
    isolate();
    for samples in [Path::new(PREFIX).join("share/neokv"), sources().join("conf")] {
        // What the manual has an operator change, for a cluster of one machine.
        shell(&format!(
            "rm -rf /run/volumes; cp '{0}/neostore.toml' /etc/neokv
             sed 's/,2=.*//; s/10.0.0.1/127.0.0.1/; s/^#NEOMETA_REPLICAS=3/NEOMETA_REPLICAS=1/' \
                 '{0}/neometa.env' >/etc/neokv/neometa.env",
            samples.display()
        ));
        let start = |first| [start_unit("neometa", first), start_unit("neostore", "")];
        expect(&mut start("--bootstrap"), "-p 16379 SET greeting hello", "OK");
        expect(&mut start(""), "-p 16379 GET greeting", "hello");
    }
}
