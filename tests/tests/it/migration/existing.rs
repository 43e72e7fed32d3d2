//! An import replaces nothing without being asked.

use super::follow::url;
use super::*;

const OLD: (&str, &str) = ("MGET a b text", r#"["old" nil nil]"#);

#[test]
fn keys_are_replaced_only_on_request() {
    let redis = redis_with(&[], &[&["MSET a new b new"], DATABASE_3]);
    let server = Server::neokv(&[]).unwrap();
    let client = &mut server.connect().unwrap();
    let file = saved(&redis);
    let from = format!("--from={}", url(&redis));
    for source in [&[file.as_str()][..], &[&from], &[&from, "--scan"], &["-"]] {
        let exit_code = |more: &[&str]| {
            let mut import = neoctl(&server, &[&["import", "-w"], source, more].concat());
            let output = import.stdin(std::fs::File::open(&file).unwrap()).output().unwrap();
            assert!(output.status.success() || stderr(&output).contains("--replace"), "{output:?}");
            output.status.code()
        };
        run_all(client, &["FLUSHALL", "SET a old"]);
        let refused = [exit_code(&[]), exit_code(&["--in-place"])];
        check(client, &[OLD]);
        assert_eq!(refused, [Some(4); 2], "{source:?}");
        assert_eq!(exit_code(&["--keep-existing"]), Some(0));
        check(client, &[("MGET a b", r#"["old" "new"]"#)]);
        assert_eq!(exit_code(&["--replace"]), Some(0));
        check(client, &[("MGET a b", r#"["new" "new"]"#)]);
    }
}

#[test]
fn a_file_is_merged_unless_a_name_is_taken() {
    let redis = redis_with(&[], &[&["SET text first", LIBRARY], DATABASE_3]);
    let server = Server::neokv(&[]).unwrap();
    let client = &mut server.connect().unwrap();
    let file = saved(&redis);
    run_all(client, &["SET own 1", "SELECT 1", "SET text own", "SELECT 0"]);
    succeed(&server, &["import", &file, "--database=0", "-w"]);
    let said = fail(&server, &["import", &file, "--database=3", "--into-database=0", "-w"], 4);
    assert!(said.contains(r#"database 0 has the key "text""#), "{said}");
    check(client, &[("GET text", "\"first\""), ("DBSIZE", "2")]);
    // The target has the library by now, but with the same code.
    succeed(&server, &["import", &file, "--database=3", "-w"]);
}

#[test]
fn libraries_are_replaced_only_on_request() {
    let redis = redis_with(&["--appendonly", "yes"], &[&[LIBRARY, "SET k v"]]);
    let server = Server::neokv(&[]).unwrap();
    let client = &mut server.connect().unwrap();
    run_all(client, &[&LIBRARY.replace("'f'", "'old'")]);
    let file = saved(&redis);
    let from = format!("--from={}", url(&redis));
    let log = redis.data().join("appendonlydir").display().to_string();
    for source in [&[file.as_str()][..], &[&from], &[&log], &[&from, "--follow"]] {
        let said = fail(&server, &[&["import", "-w"], source].concat(), 4);
        assert!(said.contains("library shop"), "{said}");
        check(client, &[("FCALL old 0", "nil"), ("DBSIZE", "0")]);
    }
    succeed(&server, &["import", &log, "-w", "--replace"]);
    check(client, &[("FCALL f 0", "nil")]);
}
