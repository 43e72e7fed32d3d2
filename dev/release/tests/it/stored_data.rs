//! Directories that released programs wrote open whole, and take writes.
//!
//! Each archive in `dev/release/samples` has `expected.json` with every key's type, value and
//! expiry. Its servers were killed right after the last write, so some keys are only in the Raft
//! log.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::sync::LazyLock;
use std::time::UNIX_EPOCH;

use neoctl::playground::until;
use neokv_encoding::family::Family;
use neokv_encoding::key::UserKey;
use neokv_encoding::metadata::KeyRecord;
use neokv_engine::{Engine, Options};
use neokv_resp::client::Value as Reply;
use neokv_tests::cluster::machine::Machine;
use neokv_tests::cluster::sandbox;
use neokv_tests::process::{Server, built_binary};
use serde_json::{Value, json};
use tempfile::TempDir;

/// Unpacks a sample, and reads its `expected.json`.
pub(crate) fn unpack(sample: &str) -> (TempDir, Value) {
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("samples/{sample}.tar.gz"));
    let dir = tempfile::tempdir().unwrap();
    let mut tar = Command::new("tar");
    tar.arg("-xzf").arg(archive).arg("--no-same-owner").current_dir(&dir);
    assert!(tar.status().unwrap().success());
    let expected = std::fs::read(dir.path().join("expected.json")).unwrap();
    (dir, serde_json::from_slice(&expected).unwrap())
}

/// A string, with its bytes as Latin-1.
fn text(reply: &Reply) -> String {
    match reply {
        Reply::Bulk(bytes) => bytes.iter().copied().map(char::from).collect(),
        Reply::Simple(text) => text.clone(),
        _ => panic!("expected text, got {reply:?}"),
    }
}

fn nested(reply: &Reply) -> Value {
    match reply {
        Reply::Array(replies) => replies.iter().map(nested).collect(),
        Reply::Integer(number) => json!(number),
        _ => json!(text(reply)),
    }
}

/// A key in the form of `expected.json`.
fn read_key(call: &mut impl FnMut(&[&str]) -> Reply, key: &str) -> Value {
    let kind = text(&call(&["TYPE", key]));
    let Reply::Integer(expiry) = call(&["PEXPIRETIME", key]) else { panic!("{key}: no expiry") };
    if kind == "stream" {
        let entries = nested(&call(&["XRANGE", key, "-", "+"]));
        let pending = nested(&call(&["XPENDING", key, "g"]));
        return json!({"type": kind, "value": entries, "pending": pending, "expires_at_ms": expiry});
    }
    if kind == "MBbloom--" {
        let items = Vec::from_iter((0..600).map(|item| item.to_string()));
        let words = ["BF.MEXISTS", key].into_iter().chain(items.iter().map(String::as_str));
        let answers = nested(&call(&Vec::from_iter(words)));
        return json!({"type": kind, "value": answers, "expires_at_ms": expiry});
    }
    let mut texts = |words: &[&str]| match call(words) {
        Reply::Array(replies) => replies.iter().map(text).collect(),
        reply => vec![text(&reply)],
    };
    let value = match kind.as_str() {
        "string" => json!(texts(&["GET", key])[0]),
        "ReJSON-RL" => json!(texts(&["JSON.GET", key])[0]),
        "list" => json!(texts(&["LRANGE", key, "0", "-1"])),
        "zset" => json!(texts(&["ZRANGE", key, "0", "-1", "WITHSCORES"])),
        "set" => {
            let mut members = texts(&["SMEMBERS", key]);
            members.sort();
            json!(members)
        }
        "hash" => {
            let pairs = texts(&["HGETALL", key]);
            pairs.chunks(2).map(|pair| (pair[0].clone(), json!(pair[1]))).collect()
        }
        _ => Value::Null,
    };
    json!({"type": kind, "value": value, "expires_at_ms": expiry})
}

/// Compares every key and every listed reply, and writes one more.
pub(crate) fn check_keys(mut call: impl FnMut(&[&str]) -> Reply, expected: &Value) {
    let keys = expected["keys"].as_object().unwrap();
    assert!(keys.len() >= 300);
    for (key, stored) in keys {
        assert_eq!(&read_key(&mut call, key), stored, "{key}");
    }
    for pair in expected["replies"].as_array().into_iter().flatten() {
        let word = |word: &Value| word.as_str().map_or_else(|| word.to_string(), str::to_owned);
        let words: Vec<String> = pair[0].as_array().unwrap().iter().map(word).collect();
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        assert_eq!(nested(&call(&words)), pair[1], "{words:?}");
    }
    assert_eq!(call(&["SADD", "upgraded", "yes"]), Reply::Integer(1));
    assert_eq!(call(&["DEL", "upgraded"]), Reply::Integer(1));
}

/// The bytes of all strings in a part of `expected.json`.
fn bytes_of(value: &Value) -> usize {
    match value {
        Value::String(text) => text.chars().count(),
        Value::Array(items) => items.iter().map(bytes_of).sum(),
        Value::Object(fields) => fields.iter().map(|(name, it)| name.len() + bytes_of(it)).sum(),
        _ => 0,
    }
}

/// The server measures the keys and values within 10%.
fn check_stored_bytes(mut call: impl FnMut(&[&str]) -> Reply, expected: &Value) {
    let keys = expected["keys"].as_object().unwrap();
    let mut wanted: usize = keys.iter().map(|(key, it)| key.len() + bytes_of(&it["value"])).sum();
    // The sample has only the answers of a Bloom filter, not its bits.
    for (key, _) in keys.iter().filter(|(_, it)| it["type"] == "MBbloom--") {
        let size = nested(&call(&["BF.INFO", key, "SIZE"]));
        wanted += usize::try_from(size[0].as_u64().unwrap()).unwrap();
    }
    let info = until("the keys are measured", || {
        let info = text(&call(&["INFO", "memory"]));
        Ok(info.contains("stored_bytes_complete:1").then_some(info))
    });
    let info = info.unwrap();
    let stored = info.lines().find_map(|line| line.strip_prefix("stored_bytes:")).unwrap();
    assert!(stored.parse::<usize>().unwrap().abs_diff(wanted) <= wanted / 10, "{stored}, {wanted}");
}

/// Runs `neoctl` on a stopped server's directory with its log applied, and returns the answer.
pub(crate) fn inspect(dir: &Path, words: &[&str]) -> Value {
    let mut neoctl = Command::new(built_binary("neoctl").unwrap());
    neoctl.args(["--replay", "-o", "json", "--dir"]).arg(dir).args(words);
    let output = neoctl.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    serde_json::from_slice::<Value>(&output.stdout).unwrap()["answer"].take()
}

/// The directory is consistent, and has no key beside the expected ones.
pub(crate) fn check_files(dir: &Path, expected: &Value) {
    inspect(dir, &["verify"]);
    let count = expected["keys"].as_object().unwrap().len();
    assert_eq!(inspect(dir, &["store", "show"])["keys"], count);
}

#[test]
fn a_standalone_directory_of_format_2_opens_whole() {
    let (dir, expected) = unpack("format-2-bd4e984-standalone");
    check_standalone(&dir.path().join("data"), &expected);
}

#[test]
fn a_standalone_directory_of_format_4_opens_whole() {
    let (dir, expected) = unpack("format-4-668cd97-standalone");
    check_standalone(&dir.path().join("data"), &expected);
}

#[test]
fn a_backup_of_format_4_restores_whole() {
    check_backup("format-4-668cd97-backup");
}

#[test]
fn a_standalone_directory_of_format_5_opens_whole() {
    let (dir, expected) = unpack("format-5-0903af1-standalone");
    check_standalone(&dir.path().join("data"), &expected);
}

#[test]
fn a_backup_of_format_5_restores_whole() {
    check_backup("format-5-0903af1-backup");
}

#[test]
fn a_standalone_directory_of_format_6_opens_whole() {
    if sandbox::test("stored_data::a_standalone_directory_of_format_6_opens_whole") {
        check_with_journal("format-6-d9b886b-standalone");
    }
}

#[test]
fn a_backup_of_format_6_restores_whole() {
    check_backup("format-6-d9b886b-backup");
}

#[test]
fn an_archive_of_format_6_restores_whole() {
    check_restore("format-6-d9b886b-archive", &["archive", "--to", "latest"]);
}

#[test]
fn a_standalone_directory_of_format_7_opens_whole() {
    if sandbox::test("stored_data::a_standalone_directory_of_format_7_opens_whole") {
        check_with_journal("format-7-1deadd4-standalone");
    }
}

#[test]
fn a_backup_of_format_7_restores_whole() {
    check_backup("format-7-1deadd4-backup");
}

#[test]
fn an_archive_of_format_7_restores_whole() {
    check_restore("format-7-1deadd4-archive", &["archive", "--to", "latest"]);
}

#[test]
fn a_standalone_directory_of_format_8_opens_whole() {
    if sandbox::test("stored_data::a_standalone_directory_of_format_8_opens_whole") {
        check_with_journal("format-8-8b3cbfa-standalone");
    }
}

#[test]
fn a_backup_of_format_8_restores_whole() {
    check_backup("format-8-8b3cbfa-backup");
}

#[test]
fn an_archive_of_format_8_restores_whole() {
    check_restore("format-8-8b3cbfa-archive", &["archive", "--to", "latest"]);
}

#[test]
fn a_standalone_directory_of_format_9_opens_whole() {
    if sandbox::test("stored_data::a_standalone_directory_of_format_9_opens_whole") {
        check_with_journal("format-9-958e203-standalone");
    }
}

#[test]
fn a_backup_of_format_9_restores_whole() {
    check_backup("format-9-958e203-backup");
}

#[test]
fn an_archive_of_format_9_restores_whole() {
    check_restore("format-9-958e203-archive", &["archive", "--to", "latest"]);
}

#[test]
fn collections_of_format_7_stay_in_rows_and_new_ones_are_packed() {
    let (dir, expected) = unpack("format-7-1deadd4-standalone");
    let (data, keys) = (dir.path().join("data"), expected["keys"].as_object().unwrap());
    // For each type: a small collection of the sample, and how to add and count elements.
    let types = [
        ("hash", "HSET", "@ v", "HLEN"),
        ("set", "SADD", "@", "SCARD"),
        ("zset", "ZADD", "1 @", "ZCARD"),
        ("list", "RPUSH", "@", "LLEN"),
    ]
    .map(|(kind, add, element, count)| {
        let is_small = |key: &Value| key["type"] == kind && key["value"].to_string().len() < 100;
        (keys.iter().find(|(_, key)| is_small(key)).unwrap().0, add, element, count)
    });
    for level in [9, 10] {
        let mut server = Server::neokv_in(&data, &[&format!("--format-level={level}")]).unwrap();
        let mut connection = server.connect().unwrap();
        let mut number = |line: String| match connection.words(&line).unwrap() {
            Reply::Integer(number) => number,
            reply => panic!("{line}: {reply:?}"),
        };
        for (old, add, element, count) in types {
            for key in [old.clone(), format!("{old}:{level}")] {
                let before = number(format!("{count} {key}"));
                number(format!("{add} {key} {}", element.replace('@', &format!("at-{level}"))));
                assert_eq!(number(format!("{count} {key}")), before + 1, "{key}");
            }
        }
        assert!(server.terminate().unwrap().success());
        inspect(&data, &["verify"]);
        let engine = Engine::open(&data, &Options::default()).unwrap();
        let is_packed = |key: String| {
            let row = engine.get(Family::Metadata, &UserKey::new(0, key.into()).metadata());
            matches!(KeyRecord::decode(&row.unwrap().unwrap()).unwrap(), KeyRecord::Packed(_))
        };
        for (old, ..) in types {
            assert!(!is_packed(old.clone()), "{old} at level {level}");
            assert!(is_packed(format!("{old}:{level}")), "{old}:{level}");
        }
    }
}

fn check_with_journal(sample: &str) {
    let (dir, expected) = unpack(sample);
    let data = dir.path().join("data");
    check_server(&data, &expected, || {
        let mut server =
            spawn_within_retention(&built_binary("neokv").unwrap(), &["--port=0"], &data);
        server.wait_until_ready().unwrap();
        server
    });
}

#[test]
fn a_level_below_the_floor_is_refused_before_anything_is_written() {
    let (dir, _) = unpack("format-8-8b3cbfa-standalone");
    let data = dir.path().join("data");
    let files = || {
        let entries = std::fs::read_dir(&data).unwrap().map(Result::unwrap);
        let stamped = entries.map(|it| (it.path(), it.metadata().unwrap().modified().unwrap()));
        stamped.collect::<BTreeSet<_>>()
    };
    let before = files();
    let refusal = Server::neokv_in(&data, &["--format-level=8"]).err().unwrap().to_string();
    assert!(refusal.contains("cannot serve at format level 8"), "{refusal}");
    assert_eq!(files(), before);
}

/// Starts a server at a date when the journals of the samples are not yet trimmed.
pub(crate) fn spawn_within_retention(program: &Path, words: &[&str], data: &Path) -> Server {
    /// 2027-01-10, in milliseconds since 1970: after the newest sample was written.
    const DATE_MS: i64 = 1_799_539_200_000;
    static MACHINE: LazyLock<Machine> = LazyLock::new(|| {
        let now_ms = i64::try_from(UNIX_EPOCH.elapsed().unwrap().as_millis()).unwrap();
        Machine::new("samples").inspect(|it| it.set_clock(DATE_MS - now_ms).unwrap()).unwrap()
    });
    let variables = MACHINE.environment();
    let variables = variables.each_ref().map(|(name, value)| (*name, value.as_os_str()));
    let command = vec![program.into()];
    Server::spawn_member_under(command, &variables, words, data).unwrap()
}

fn check_backup(sample: &str) {
    check_restore(sample, &["backup"]);
}

fn check_restore(sample: &str, words: &[&str]) {
    let (dir, expected) = unpack(sample);
    let mut neoctl = Command::new(built_binary("neoctl").unwrap());
    neoctl.args(["--dir", "data", "restore", "-w"]).args(words).current_dir(&dir);
    let output = neoctl.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    check_standalone(&dir.path().join("data"), &expected);
}

fn check_standalone(data: &Path, expected: &Value) {
    check_server(data, expected, || Server::neokv_in(data, &[]).unwrap());
}

fn check_server(data: &Path, expected: &Value, start: impl FnOnce() -> Server) {
    check_files(data, expected);
    let mut server = start();
    // The second round reads what this release has made of the directory.
    for _ in 0..2 {
        let mut connection = server.connect().unwrap();
        check_keys(|words| connection.call(words).unwrap(), expected);
        check_stored_bytes(|words| connection.call(words).unwrap(), expected);
        server.restart().unwrap();
    }
    assert!(server.terminate().unwrap().success());
    check_files(data, expected);
}
