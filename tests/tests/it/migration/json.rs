//! JSON documents in exports, imports, backups and the inspectors.

use neokv_resp::client::encode_command;

use super::*;

/// A server with a short document that expires, and one in chunks.
fn with_documents() -> Server {
    let server = neokv(&[]);
    let long = format!("JSON.SET long $ '[\"{}\"]'", "é".repeat(300_000));
    let lines = [&long, r#"JSON.SET short $ '{"z":1,"a":[]}'"#, "EXPIRE short 9999", "SET text 1"];
    run_all(&mut server.connect().unwrap(), &lines);
    server
}

fn documents(server: &Server) -> [String; 2] {
    ["JSON.MGET short long $", "PEXPIRETIME short"]
        .map(|it| ask(&mut server.connect().unwrap(), it))
}

#[test]
fn documents_survive_a_kill_an_export_and_a_backup() {
    let mut source = with_documents();
    let expected = documents(&source);
    source.kill().unwrap();
    source.restart().unwrap();
    let dir = tempfile::tempdir().unwrap();
    let [file, backups, restored] =
        ["a.rdb", "backups", "restored"].map(|it| dir.path().join(it).display().to_string());

    succeed(&source, &["export", &file]);
    assert!(Command::new("redis-check-rdb").arg(&file).output().unwrap().status.success());
    let target = neokv(&[]);
    succeed(&target, &["import", &file, "-w"]);
    assert!(documents(&target) == expected);

    succeed(&source, &["backup", "create", &backups]);
    let mut restore = Command::new(built_binary("neoctl").unwrap());
    let output = restore.args(["restore", &backups, "--dir", &restored, "-w"]).output().unwrap();
    assert!(output.status.success(), "{}", stderr(&output));
    assert!(documents(&Server::neokv_in(Path::new(&restored), &[]).unwrap()) == expected);
}

/// An append-only file with these commands, after the RDB data of this server.
pub(super) fn append_only_file(base: Option<Server>, lines: &[&str]) -> tempfile::TempDir {
    let mut log = bytes::BytesMut::new();
    if let Some(server) = base {
        let path = server.data().join("appendonlydir/appendonly.aof.1.base.rdb");
        until("the base is written", || path.exists());
        log.extend(std::fs::read(path).unwrap());
    }
    for line in lines {
        encode_command(&Vec::from_iter(line.split(' ')), &mut log);
    }
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(file_in(&dir), log).unwrap();
    dir
}

pub(super) fn file_in(dir: &tempfile::TempDir) -> String {
    dir.path().join("appendonly.aof").display().to_string()
}

#[test]
fn replicated_json_commands_are_applied() {
    let lines = ["SELECT 0", "JSON.SET k . [1]", "SADD s a", "JSON.MSET k $[0] 2 j $ 3"];
    let (dir, target) = (append_only_file(None, &lines), neokv(&[]));
    succeed(&target, &["import", &file_in(&dir), "-w"]);
    check(
        &mut target.connect().unwrap(),
        &[("JSON.MGET k j .", r#"["[2]" "3"]"#), ("SCARD s", "1")],
    );
}

const EMPTYING: &[&str] =
    &[r#"JSON.MSET k $ {"a":1} j $ [1]"#, "JSON.DEL k $.a", "JSON.FORGET j [0]"];

#[test]
fn a_file_of_redis_7_does_not_settle_what_becomes_of_emptied_documents() {
    let source = Server::redis(&["--appendonly", "yes"]).unwrap();
    let dir = append_only_file(Some(source), EMPTYING);
    let said = fail(&neokv(&[]), &["import", &file_in(&dir), "-w"], 3);
    assert!(said.contains("BGREWRITEAOF"), "{said}");
}

#[test]
fn emptied_documents_go_with_redis_8() {
    let program = std::env::home_dir().unwrap().join(".cache/neokv/redis8/bin/redis-server");
    let source = Server::valkey_at(&program, &["--appendonly", "yes"]).unwrap();
    let dir = append_only_file(Some(source), EMPTYING);
    let target = neokv(&[]);
    succeed(&target, &["import", &file_in(&dir), "-w"]);
    check(&mut target.connect().unwrap(), &[("EXISTS k j", "0")]);
}

#[test]
fn a_replay_stops_at_a_write_whose_result_is_unknown() {
    let dependent = ["JSON.SET k $ {}", "JSON.MSET k $.a {} j $ 1 k $.a.b 1"];
    for (lines, case) in [(EMPTYING, "empties the document"), (&dependent[..], "may overlap")] {
        let dir = append_only_file(None, lines);
        let message = fail(&neokv(&[]), &["import", &file_in(&dir), "-w"], 3);
        assert!(message.contains(case) && message.contains("BGREWRITEAOF"), "{message}");
    }
}

#[test]
fn the_inspectors_know_the_type() {
    let server = with_documents();
    for (command, key) in [("get", "short"), ("get", "long"), ("dump-key", "long")] {
        assert_eq!(succeed(&server, &[command, key]).0["type"], "ReJSON-RL");
    }
    let (listed, _) = succeed(&server, &["keys", "list", "--type", "json"]);
    assert_eq!(listed["keys"].as_array().unwrap().len(), 2);
    let (traced, _) = succeed(&server, &["trace", "-w", "JSON.SET", "short", "z", "2"]);
    assert!(traced["write"].is_object(), "{traced}");
    succeed(&server, &["verify"]);
}
