//! The systemd units, the sample configuration and `compose.yaml` work as shipped.
//!
//! Tests cannot count on systemd or Docker. They run each command line as those would: with a
//! read-only file system but for its state directory. Each test has its own network, `/etc` and
//! `/var/lib`, so the shipped ports and paths stay as they are.

use std::fs;
use std::path::Path;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use neokv_tests::cluster::sandbox;
use neokv_tests::process::built_binary;

use crate::installation::{install, run, sources};

/// The sandbox has a `/run` of its own.
pub const PREFIX: &str = "/run/prefix";

const NOAUTH: &str = "NOAUTH Authentication required.";

/// A process that is killed when it is dropped.
struct Service(Child);

impl Drop for Service {
    fn drop(&mut self) {
        let _exited = self.0.kill().and_then(|()| self.0.wait());
    }
}

pub fn shell(script: &str) {
    run(Command::new("sh").args(["-ec", script]));
}

/// Gives the test an empty `/var/lib` and an `/etc` with these host names.
pub fn isolate(hosts: &str) {
    assert!(sandbox::is_inside());
    shell("mount -t tmpfs tmpfs /var/lib; mount -t tmpfs tmpfs /etc; mkdir /etc/neokv");
    fs::write("/etc/hosts", format!("127.0.0.1 localhost {hosts}\n")).unwrap();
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
fn the_standalone_unit_serves_and_survives_a_kill() {
    if !sandbox::test("services::the_standalone_unit_serves_and_survives_a_kill") {
        return;
    }
    install(Path::new(PREFIX));
    isolate("");
    shell(&format!("cp {PREFIX}/share/neokv/* /etc/neokv"));
    expect(&mut [start_unit("neokv", "")], "-p 16379 SET greeting hello", "OK");
    expect(&mut [start_unit("neokv", "")], "-p 16379 GET greeting", "hello");
    assert!(Path::new("/run/volumes/neokv/NEOKV").exists(), "the data is not in /var/lib/neokv");
}

#[test]
fn the_backup_unit_prunes_only_after_a_good_backup() {
    if !sandbox::test("services::the_backup_unit_prunes_only_after_a_good_backup") {
        return;
    }
    install(Path::new(PREFIX));
    isolate("");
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
    isolate("");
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

#[test]
fn the_compose_file_starts_a_cluster_again_and_again() {
    if !sandbox::test("services::the_compose_file_starts_a_cluster_again_and_again") {
        return;
    }
    let compose = fs::read_to_string(sources().join("compose.yaml")).unwrap();
    let compose: serde_json::Value = yaml_serde::from_str(&compose).unwrap();
    let services = compose["services"].as_object().unwrap();
    isolate(&services.keys().cloned().collect::<Vec<_>>().join(" "));
    let bin = built_binary("neokv").unwrap().with_file_name("");
    let start = |service: &serde_json::Value| {
        let (volume, state) = service["volumes"][0].as_str().unwrap().split_once(':').unwrap();
        let command = service["command"].as_str().unwrap();
        // The shell expands `${NAME:?why}` as Compose does.
        let variables = service["environment"].as_object().into_iter().flatten();
        let variables = Vec::from_iter(variables.map(|(name, value)| format!("{name}={value}")));
        let (variables, bin) = (variables.join(" "), bin.display());
        let given = "NEOKV_REQUIREPASS=sesame NEOKV_CLUSTER_SECRET=0123456789abcdef";
        confine(volume, state, &format!("{given}; exec env PATH='{bin}' {variables} {command}"))
    };
    let up = || services.values().map(start).collect::<Vec<_>>();
    expect(&mut up(), "-a sesame -p 7001 SET greeting hello", "OK");
    let mut running = up();
    for port in [7001, 7002, 7003] {
        expect(&mut running, &format!("-a sesame -p {port} GET greeting"), "hello");
        expect(&mut running, &format!("-p {port} GET greeting"), NOAUTH);
    }
}

#[test]
fn the_image_gets_a_password_or_warns() {
    if !sandbox::test("services::the_image_gets_a_password_or_warns") {
        return;
    }
    let file = fs::read_to_string(sources().join("Dockerfile")).unwrap();
    let after = |start: &str| file.lines().find_map(|line| line.strip_prefix(start)).unwrap();
    let command = serde_json::from_str::<Vec<String>>(after("CMD ")).unwrap().join(" ");
    let (variable, _) = after("#   docker run -e ").split_once(' ').unwrap();
    let bin = built_binary("neokv").unwrap().with_file_name("");
    isolate("");
    for (given, reply) in [(format!("{variable}=sesame"), NOAUTH), (String::new(), "PONG")] {
        let script = format!("exec env PATH='{}' {given} {command} 2>/run/log", bin.display());
        expect(&mut [confine("image", "/var/lib/neokv", &script)], "-p 16379 PING", reply);
        let log = fs::read_to_string("/run/log").unwrap();
        assert_eq!(log.contains("without a password"), given.is_empty(), "{log}");
    }
}
