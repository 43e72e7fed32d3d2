//! Users' text stays text in every output format, and large inputs are bounded.

use std::collections::HashMap;
use std::ffi::OsString;

use neoctl::bytes_input::MAX_EXPLAINED;
use neokv_encoding::explain::columns::width;
use neokv_encoding::family::Family;
use neokv_encoding::metadata::encode_string;
use neokv_engine::Durability;
use serde_json::Value;
use tempfile::TempDir;

use crate::golden::neoctl_with;
use crate::real::Real;
use crate::stores;

/// A C1 control sequence introducer and a right-to-left override.
const UNPRINTABLE: [char; 2] = ['\u{9b}', '\u{202e}'];

/// The small store with these additional strings.
fn store(strings: &[(&str, &str)]) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let engine = stores::small(dir.path());
    let mut batch = engine.batch();
    for (key, value) in strings {
        let record = encode_string(0, value.as_bytes());
        batch.put(Family::Metadata, stores::user(key).metadata(), record);
    }
    engine.write(batch, Durability::Synced).unwrap();
    dir
}

/// Exit code, stdout and stderr.
fn neoctl(words: &[&str], stdin: &[u8]) -> (u8, String, String) {
    let words = ["neoctl"].iter().chain(words).map(OsString::from).collect();
    neoctl_with(words, stdin, &HashMap::new(), None)
}

fn stdout(dir: &TempDir, words: &[&str]) -> String {
    neoctl(&[["--dir", dir.path().to_str().unwrap()].as_slice(), words].concat(), b"").1
}

fn answer(json: &str) -> Value {
    serde_json::from_str::<Value>(json).unwrap()["answer"].take()
}

#[test]
fn csv_has_no_formulas() {
    let dir = store(&[("=1+1", "@SUM(1)"), ("negative", "-12")]);
    assert!(stdout(&dir, &["keys", "list", "-o", "csv"]).contains("\n\\x3d1+1,0,"));
    assert_eq!(stdout(&dir, &["get", r"\x3d1+1", "-o", "csv"]), "value\n\\x40SUM(1)\n");
    assert_eq!(stdout(&dir, &["get", "negative", "-o", "csv"]), "value\n-12\n");
    assert!(stdout(&dir, &["get", "board", "-o", "csv"]).contains("ada,-1.5\n"));
    let raw = stdout(&dir, &["keys", "list", "-o", "raw"]);
    assert!(raw.lines().any(|line| line.starts_with("=1+1\t")), "{raw}");
}

#[test]
fn control_and_bidirectional_characters_are_escaped_in_every_format() {
    let (key, value) = ("k\u{9b}\u{202e}", "[\"\u{9b}31m\u{202e}\u{e0041}\"]");
    let dir = store(&[(key, value)]);
    for form in ["table", "json", "jsonl", "yaml", "csv"] {
        for command in [["get", key], ["dump-key", key], ["keys", "list"]] {
            let out = stdout(&dir, &[command[0], command[1], "-o", form]);
            assert!(!out.is_empty() && !out.contains(UNPRINTABLE), "{command:?} {form}: {out:?}");
        }
    }
    let json = answer(&stdout(&dir, &["get", key, "-o", "json"]));
    assert_eq!(json["key"]["decoded"], key);
    assert_eq!(json["elements"][0]["value"]["decoded"], value);
    let yaml: Value = yaml_serde::from_str(&stdout(&dir, &["get", key, "-o", "yaml"])).unwrap();
    assert_eq!(yaml["answer"], json);
}

#[test]
fn yaml_has_the_values_of_json() {
    let dir = store(&[("no", "1e3")]);
    for line in ["get no", "dump-key board", "keys list --prefix none", "raft log", "store show"] {
        let [json, yaml] = ["json", "yaml"].map(|form| {
            let words: Vec<&str> = line.split(' ').chain(["-o", form]).collect();
            stdout(&dir, &words)
        });
        let yaml: Value = yaml_serde::from_str(&yaml).unwrap();
        assert_eq!(yaml["answer"], answer(&json), "{line}");
    }
}

#[test]
fn printable_text_is_shown_and_aligned() {
    let dir = store(&[("café", "你好")]);
    assert!(stdout(&dir, &["keys", "list"]).contains("\"café\""));
    assert!(stdout(&dir, &["get", "café"]).contains("\"你好\""));
    let table = neoctl(&["slot", "of", "café", "你好", "abcdef"], b"").1;
    let key_column = |line: &str| line.rfind(" \"").map(|at| width(&line[..at]));
    let columns: Vec<usize> = table.lines().filter_map(key_column).collect();
    assert_eq!(columns, [columns[0]; 3], "{table}");
}

#[test]
fn explain_reads_the_hex_that_it_prints() {
    for command in ["explain", "decode"] {
        let (_, out, note) = neoctl(&[command, "2f 96 00"], b"");
        assert_eq!(out, neoctl(&[command, "hex:2f9600"], b"").1);
        assert!(note.contains("read as hex"), "{note}");
    }
    assert!(neoctl(&["explain", "-"], b"2f 96 00\n").2.contains("use hex:-"));
}

#[test]
fn nil_shows_the_key_that_was_looked_up() {
    let dir = store(&[(r"C:\new", "found")]);
    let out = stdout(&dir, &["get", r"C:\new"]);
    assert!(out.contains(r#"key "C:\new" (5 bytes)"#) && out.contains("utf8:"), "{out}");
    assert!(stdout(&dir, &["get", r"utf8:C:\new"]).contains("\"found\""));
    let (exit, out, _) =
        neoctl(&["--dir", dir.path().to_str().unwrap(), "get", "-"], b"greeting\n");
    assert!(exit == 1 && out.contains(r#""greeting\n""#) && out.contains("printf"), "{out}");
}

#[test]
fn explain_and_decode_refuse_large_input() {
    let array = ["*600000\r\n", &"$1\r\na\r\n".repeat(600_000)].concat();
    for command in ["explain", "decode"] {
        for input in [array.as_bytes(), &array.as_bytes()[..=MAX_EXPLAINED]] {
            let (exit, out, error) = neoctl(&[command, "-"], input);
            assert_eq!((exit, out.as_str()), (2, ""));
            assert!(error.contains("at most 1048576 bytes"), "{error}");
        }
    }
}

#[test]
fn get_truncates_a_large_value_between_characters() {
    let value = "你".repeat(1 << 20);
    let dir = store(&[("big", value.as_str())]);
    let page = stdout(&dir, &["get", "big"]);
    assert!(page.len() < 2 << 20 && page.contains("--full"));
    let json = answer(&stdout(&dir, &["get", "big", "-o", "json"]));
    assert!(json["elements"][0]["value"]["decoded"] == value.as_str());
    assert!(stdout(&dir, &["get", "big", "--full"]).contains(&value));
    assert!(stdout(&dir, &["get", "big", "-o", "raw"]) == value);
}

#[test]
fn time_truncates_large_commands_and_values() {
    let (real, value) = (Real::alone(&[]), "x".repeat(100_000));
    assert!(!real.connect().call(&["SET", "big", value.as_str()]).unwrap().is_error());
    let page = real.run("time big").1;
    assert!(page.len() < 20_000 && page.contains("--full"), "{page}");
    assert!(real.json("time big").to_string().contains(&value));
    assert_eq!(real.run("time big --full").1.matches(value.as_str()).count(), 2);
}

#[test]
fn dump_key_points_to_replay_if_the_log_is_not_applied() {
    let dir = store(&[]);
    let page = stdout(&dir, &["--offline", "dump-key", "absent"]);
    assert!(page.contains("may be in 2 unapplied log entries; use --replay"), "{page}");
    assert!(!page.contains("Nothing is stored"), "{page}");
}

#[test]
fn dump_key_waits_for_a_leader() {
    let mut real = Real(neoctl::playground::Playground::temporary().unwrap());
    real.0.start_cluster(1, 1).unwrap();
    real.write("SET first 1");
    real.says("dump-key first --timeout 60s", 0, "string");
}
