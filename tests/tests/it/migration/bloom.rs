//! Bloom filters in exports, imports, backups and the inspectors.

use super::json::{append_only_file, file_in};
use super::mirror::{JOURNAL, assert_fails, finish, follow, start};
use super::*;

/// A small filter that has scaled and expires, and one of 5 MB, which is sent in pieces.
fn with_filters() -> Server {
    let server = Server::neokv(&[]).unwrap();
    let many = Vec::from_iter((0..40_000).map(|it| it.to_string())).join(" ");
    let large = format!("BF.INSERT large CAPACITY 4000000 ITEMS {many}");
    let lines = [&large, "BF.INSERT small CAPACITY 1 ITEMS a b", "EXPIRE small 9999", "SET text 1"];
    run_all(&mut server.connect().unwrap(), &lines);
    server
}

fn filters(server: &Server, large: &str) -> [Value; 4] {
    let lines = [&format!("DUMP {large}"), "DUMP small", "PEXPIRETIME small", "BF.CARD large"];
    lines.map(|line| send(&mut server.connect().unwrap(), line))
}

#[test]
fn filters_survive_a_kill_an_export_and_a_backup() {
    let mut source = with_filters();
    let expected = filters(&source, "large");
    source.kill().unwrap();
    source.restart().unwrap();
    let dir = tempfile::tempdir().unwrap();
    let [file, backups, restored] =
        ["a.rdb", "backups", "restored"].map(|it| dir.path().join(it).display().to_string());

    let (_, notes) = succeed(&source, &["export", &file]);
    assert!(notes.contains("only NeoKV loads") && notes.contains("\"small\""), "{notes}");
    assert!(Command::new("redis-check-rdb").arg(&file).output().unwrap().status.success());
    let target = neokv(&[]);
    succeed(&target, &["import", &file, "-w"]);
    assert!(filters(&target, "large") == expected);

    succeed(&source, &["backup", "create", &backups]);
    let mut restore = Command::new(built_binary("neoctl").unwrap());
    let output = restore.args(["restore", &backups, "--dir", &restored, "-w"]).output().unwrap();
    assert!(output.status.success(), "{}", stderr(&output));
    assert!(filters(&Server::neokv_in(Path::new(&restored), &[]).unwrap(), "large") == expected);
}

#[test]
fn a_file_without_the_filters_names_them_and_loads_into_redis() {
    let source = with_filters();
    let state_of_export = state_of_file(|file| {
        let (answer, notes) = succeed(&source, &["export", file, "--skip-unsupported"]);
        assert_eq!(answer["keys"], 1);
        assert_eq!(answer["unsupported"], 2);
        assert!(notes.contains("\"small\"") && notes.contains("\"large\""), "{notes}");
    });
    assert_eq!(state_of_export, state(&redis_with(&[], &[&["SET text 1"]])));
}

#[test]
fn a_live_export_carries_filters_to_neokv_and_names_them_for_redis() {
    let source = with_filters();
    let mut client = source.connect().unwrap();
    run_all(&mut client, &[JOURNAL]);
    let target = neokv(&["--initial-regions=3"]);
    let tool = follow(&source, &target);
    run_all(&mut client, &["BF.MADD small c d", "BF.ADD large new", "COPY large copied"]);
    finish(start(&source, &target, &["--cut-over"]));
    finish(tool);
    assert!(filters(&target, "copied") == filters(&source, "large"));
    succeed(&source, &["export", "--resume-writes", "--namespace", "0", "-w"]);

    run_all(&mut client, &["DEL large copied"]);
    let cause = "key \"small\" of database 0 is a Bloom filter";
    assert_fails(start(&source, &redis_with(&[], &[]), &["--follow"]), cause);
    run_all(&mut client, &["DEL small"]);
    let redis = redis_with(&[], &[]);
    let tool = follow(&source, &redis);
    run_all(&mut client, &["BF.ADD small a"]);
    assert_fails(tool, cause);
}

/// A filter with only the later items would deny the earlier ones.
#[test]
fn an_import_does_not_rebuild_a_part_of_another_server_s_filter() {
    let dir = append_only_file(None, &["SET text 1", "BF.ADD seen a"]);
    let target = neokv(&[]);
    let said = fail(&target, &["import", &file_in(&dir), "-w"], 3);
    assert!(
        said.contains("cannot be imported from other servers") && said.contains("seen"),
        "{said}"
    );
    let words = ["import", &file_in(&dir), "-w", "--replace", "--skip-unsupported"];
    let (_, notes) = succeed(&target, &words);
    assert!(notes.contains("seen"), "{notes}");
    check(&mut target.connect().unwrap(), &[("KEYS *", r#"["text"]"#)]);
}

#[test]
fn the_inspectors_know_the_type() {
    let server = with_filters();
    for command in ["get", "dump-key"] {
        assert_eq!(succeed(&server, &[command, "small"]).0["type"], "MBbloom--");
    }
    let (got, _) = succeed(&server, &["get", "small"]);
    assert!(got.to_string().contains("sub-filter 1, block 0"), "{got}");
    let (listed, _) = succeed(&server, &["keys", "list", "--type", "bloom"]);
    assert_eq!(listed["keys"].as_array().unwrap().len(), 2);
    succeed(&server, &["verify"]);
}
