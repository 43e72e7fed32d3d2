//! The web console's pages in headless Chromium. `tests/browser/console.mjs` has the steps.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use neoctl::playground::Playground;

use crate::real::Real;
use crate::stores;
use crate::web::{Web, neoctl};

/// Runs one scenario of the script against a console.
fn drive(scenario: &str, web: &Web, arguments: &[&OsStr]) {
    let modules = std::env::home_dir().unwrap().join(".cache/neokv/web/node_modules");
    assert!(modules.exists(), "{} is missing: run `make setup`", modules.display());
    // Node.js looks for packages beside the script.
    let dir = tempfile::tempdir().unwrap();
    symlink(modules, dir.path().join("node_modules")).unwrap();
    let script = dir.path().join("console.mjs");
    fs::write(&script, include_str!("../browser/console.mjs")).unwrap();
    let mut node = Command::new("node");
    let output = node.arg(script).args([scenario, &web.url()]).args(arguments).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn a_playground_is_explained_split_and_loses_its_quorum_with_chromium() {
    let reserved = Playground::temporary().unwrap();
    let (data, address) = (reserved.target().dir, reserved.address(1));
    let (dir, port) = (data.ancestors().nth(2).unwrap(), address.rsplit(':').next().unwrap());
    // Without a secret, the cluster would take no token.
    let secret = tempfile::NamedTempFile::new().unwrap();
    fs::write(&secret, "open sesame").unwrap();
    let secret = format!("--cluster-secret-file={}", secret.path().display());
    let mut web = Web::start(neoctl(dir, &format!("{secret} playground --port {port}")));
    let meta = format!("--meta=127.0.0.1:{}", port.parse::<u16>().unwrap() + 200);
    let mut put = Command::new(env!("CARGO_BIN_EXE_neoctl"));
    put.arg(&secret);
    put.args([&meta, "-w", "namespace", "put", "1", "--name=<b>shop", "--commands-per-second=500"]);
    let put = put.env("NEOKV_TOKEN", "the-token-of-the-shop").output().unwrap();
    assert!(put.status.success(), "{}", String::from_utf8_lossy(&put.stderr));
    drive("playground", &web, &[]);
    assert!(web.stop());
}

#[test]
fn a_playground_of_proxies_shows_todays_state_and_replaces_a_store_with_chromium() {
    let reserved = Playground::temporary().unwrap();
    let data = reserved.target().dir;
    let dir = data.ancestors().nth(2).unwrap();
    let address = reserved.address(1);
    let port: u16 = address.rsplit(':').next().unwrap().parse().unwrap();
    let start = format!("playground --port {port} --regions 2 -- --proxy --cluster-mode no");
    let run = |line: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_neoctl"));
        command.arg(format!("--meta=127.0.0.1:{}", port + 200)).args(line.split(' '));
        let output = command.output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let mut web = Web::start(neoctl(dir, &start));
    run("meta settings --merge off --write");
    drive("proxies", &web, &[]);
    run("store remove 1 --write --yes");
    assert!(web.stop());

    // The next run has the new store, and not the removed one.
    let mut web = Web::start(neoctl(dir, &start));
    assert!(dir.join("store-4/pid").exists() && !dir.join("store-1/pid").exists());
    assert!(run("get a").contains("\"10\""));
    assert!(web.stop());
}

#[test]
fn a_thousand_regions_are_browsed_by_keyboard_with_chromium() {
    let mut playground = Playground::temporary().unwrap();
    playground.start_alone(&["--initial-regions", "1000"]).unwrap();
    drive("regions", &Web::start(neoctl(&playground.target().dir, "web --timeout 300s")), &[]);
}

#[test]
fn a_simulation_is_replayed_with_chromium() {
    let simulate = Path::new(env!("CARGO_BIN_EXE_neoctl")).with_file_name("simulate");
    assert!(simulate.exists(), "{} is missing: run `cargo build`", simulate.display());
    let dir = tempfile::tempdir().unwrap();
    let (data, trace) = (dir.path().join("data"), dir.path().join("trace.json"));
    let mut run = Command::new(simulate);
    run.args(["--seed=7", "--stores=3", "--json"]).stdout(File::create(&trace).unwrap());
    assert!(run.status().unwrap().success(), "the simulation has failed");
    fs::create_dir(&data).unwrap();
    drop(stores::small(&data));
    drive("replay", &Web::start(neoctl(&data, "web")), &[trace.as_os_str()]);
}

#[test]
fn odd_keys_are_paged_through_until_their_server_stops_with_chromium() {
    const MARKUP: &str = "<img src=x onerror=alert(1)>";
    let real = Real::alone(&["--initial-regions=8"]);
    let mut client = real.connect();
    for number in (0..60).map(|number| number.to_string()) {
        for start in [MARKUP.as_bytes(), b"\xff\0\n"] {
            let key = [start, number.as_bytes()].concat();
            client.call(&[&b"SETEX"[..], &key, b"432000", b"<script>alert(2)</script>"]).unwrap();
        }
    }
    for line in [
        "HSET größe a 1 b 2 c 3 d 4",
        "SETRANGE large 100000 x",
        r#"JSON.SET doc $ {"a":1}"#,
        "SET  unnamed",
        "SLOWLOG RESET",
        "CONFIG SET slowlog-log-slower-than 0",
    ] {
        client.call(&line.split(' ').collect::<Vec<_>>()).unwrap();
    }
    client.call(&["GET", MARKUP]).unwrap();
    let backups = tempfile::tempdir().unwrap();
    real.json(&format!("backup create {}", backups.path().display()));
    let info = real.redis("INFO server");
    let pid = info.lines().find_map(|line| line.trim().strip_prefix("process_id:")).unwrap();
    drive("keys", &Web::start(real.command("web --timeout 300s")), &[pid.as_ref()]);
}
