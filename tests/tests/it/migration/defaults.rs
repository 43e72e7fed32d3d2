//! Moving in and out with no option changed, on either side or on the tool.

use std::path::PathBuf;

use neokv_tests::migration::Tool;

use super::follow::{under_load, url};
use super::*;

pub(super) const REDIS_7: &str = "redis-server";

/// A program that `make setup` installs.
pub(super) fn installed(name: &str) -> PathBuf {
    std::env::home_dir().unwrap().join(format!(".cache/neokv/{name}/bin/redis-server"))
}

/// What `under_load` and the first writes have left.
fn contents(client: &mut Connection) -> [String; 4] {
    ["GET {b}n", "LLEN {b}l", "XRANGE {b}x - +", "GET {b}long"].map(|line| ask(client, line))
}

fn fill(server: &Server) {
    // Some releases encode an entry of this length in their own way.
    let entry = format!("XADD {{b}}x 1-1 f {}", "v".repeat(16_378));
    let client = &mut server.connect().unwrap();
    until("the first write", || ask(client, "SETRANGE {b}long 100000 x") == "100001");
    run_all(client, &[&entry]);
}

fn following(command: &mut Command) -> Tool {
    let mut tool = Tool::start(command).unwrap();
    until("the stream", || {
        assert!(!tool.has_succeeded().unwrap());
        tool.output().contains("following")
    });
    tool
}

/// Runs a cut-over until the machine is fast enough for its pause, and waits for the follower.
fn cut_over(command: &mut Command, mut follower: Tool) {
    until("the cut-over", || {
        let output = command.output().unwrap();
        assert!(matches!(output.status.code(), Some(0 | 6)), "{}", stderr(&output));
        output.status.success()
    });
    until("the end", || follower.has_succeeded().unwrap());
}

fn move_in_and_back(program: &Path) {
    let source = Server::stock(program, &[]).unwrap();
    let server = Server::neokv(&[]).unwrap();
    let theirs = &mut source.connect().unwrap();
    let ours = &mut server.connect().unwrap();
    fill(&source);
    let from = format!("--from={}", url(&source));
    succeed(&server, &["import", &from, "--preflight"]);
    let mut follower = None;
    under_load(&source, &["b"], || {
        follower = Some(following(&mut neoctl(&server, &["import", &from, "--follow", "-w"])));
    });
    cut_over(&mut neoctl(&server, &["import", &from, "--cut-over", "-w"]), follower.unwrap());
    assert!(contents(ours) == contents(theirs));

    let target = Server::stock(program, &[]).unwrap();
    let to = format!("--to={}", url(&target));
    run_all(ours, &["CONFIG SET journal-retention 1d"]);
    let mut follower = None;
    under_load(&server, &["b"], || {
        follower = Some(following(&mut neoctl(&server, &["export", &to, "--follow", "-w"])));
    });
    cut_over(&mut neoctl(&server, &["export", &to, "--cut-over", "-w"]), follower.unwrap());
    assert!(contents(ours) == contents(&mut target.connect().unwrap()));
}

#[test]
fn redis_7_moves_in_and_back() {
    move_in_and_back(REDIS_7.as_ref());
}

#[test]
fn data_moves_in_and_back_with_redis_8() {
    move_in_and_back(&installed("redis8"));
}

#[test]
fn data_moves_in_and_back_with_valkey() {
    move_in_and_back(&installed("valkey"));
}

#[test]
fn a_source_is_followed_with_redis_6() {
    let source = Server::stock(&installed("redis6"), &[]).unwrap();
    let server = Server::neokv(&[]).unwrap();
    let theirs = &mut source.connect().unwrap();
    let ours = &mut server.connect().unwrap();
    fill(&source);
    let import = ["import", "--from", &url(&source), "--follow", "-w"];
    let _follower = following(&mut neoctl(&server, &import));
    run_all(theirs, &["INCR {b}n"]);
    until("the write", || contents(ours) == contents(theirs));
}

#[test]
fn a_server_its_snapshot_and_its_log_are_imported() {
    let source = Server::stock(REDIS_7.as_ref(), &["--appendonly", "yes"]).unwrap();
    let theirs = &mut source.connect().unwrap();
    fill(&source);
    run_all(theirs, &["SAVE"]);
    let file = saved(&source);
    let from = format!("--from={}", url(&source));
    let log = source.data().join("appendonlydir").display().to_string();
    for words in [&[file.as_str()][..], &[&from], &[&from, "--scan"], &[&log]] {
        let server = Server::neokv(&[]).unwrap();
        succeed(&server, &[&["import", "-w"], words].concat());
        assert!(contents(&mut server.connect().unwrap()) == contents(theirs), "{words:?}");
    }
}

#[test]
fn a_redis_cluster_moves_into_a_cluster() {
    let buses = [(); 2].map(|()| free_port().unwrap().to_string());
    let [first, second] = [(&buses[0], "0 7999"), (&buses[1], "8000 16383")].map(|(bus, slots)| {
        let extra = ["--cluster-enabled", "yes", "--cluster-port", bus];
        let master = Server::stock(REDIS_7.as_ref(), &extra).unwrap();
        run_all(&mut master.connect().unwrap(), &[&format!("CLUSTER ADDSLOTSRANGE {slots}")]);
        master
    });
    let meet = format!("CLUSTER MEET 127.0.0.1 {} {}", second.port(), buses[1]);
    run_all(&mut first.connect().unwrap(), &[&meet]);
    fill(&first);
    until("the cluster", || ask(&mut second.connect().unwrap(), "SET a 2") == "OK");
    let cluster = Cluster::start(Options::default()).unwrap();
    cluster.wait_until_whole().unwrap();
    let import = |stage: &str| {
        let mut command = Command::new(built_binary("neoctl").unwrap());
        command.args(["--meta", &cluster.meta_addresses(), "import", stage, "-w"]);
        command.args(["--from", &url(&first)]);
        command
    };
    let mut follower = None;
    under_load(&first, &["b"], || follower = Some(following(&mut import("--follow"))));
    cut_over(&mut import("--cut-over"), follower.unwrap());
    let get = |key| show(&cluster.client().insist(&["GET", key]).unwrap());
    assert_eq!(get("{b}n"), ask(&mut first.connect().unwrap(), "GET {b}n"));
    assert_eq!(get("a"), "\"2\"");
}
