//! `neokv` migrates a directory of format 1 when it starts. Tools leave it alone.
//!
//! The sample has long strings, and writes that are only in the write-ahead log. All of its log
//! entries are applied, so the tests of unapplied ones cut its log or construct a directory. The
//! engine's tests interrupt the migration at each of its steps.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use neokv_encoding::family::Family;
use neokv_encoding::identity::Identity;
use neokv_encoding::key::{self, RaftStateKind, UserKey};
use neokv_encoding::metadata::encode_string;
use neokv_encoding::raft::{LogId, Membership, Peer, PeerRole, Vote};
use neokv_encoding::region::{Applied, Descriptor, Epoch, RegionState};
use neokv_encoding::slot::SlotRange;
use neokv_engine::{Durability, Engine, Options};
use neokv_resp::client::Value as Reply;
use neokv_tests::process::{Server, built_binary};
use serde_json::Value;

use crate::stored_data::{check_files, check_keys, inspect, unpack};

const SAMPLE: &str = "format-1-43297aa-standalone";
const WAL: &str = "000019.log";

fn check_server(server: &Server, expected: &Value) {
    let mut connection = server.connect().unwrap();
    check_keys(|words| connection.call(words).unwrap(), expected);
    assert_eq!(connection.call(&["DBSIZE"]).unwrap(), Reply::Integer(300));
}

fn files(dir: &Path) -> BTreeMap<PathBuf, Option<Vec<u8>>> {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    paths.map(|path| (path.clone(), fs::read(path).ok())).collect()
}

#[test]
fn a_directory_of_format_1_opens_whole() {
    let (dir, mut expected) = unpack(SAMPLE);
    let data = dir.path().join("data");
    let marker = data.join("NEOKV");
    let inode = marker.metadata().unwrap().ino();
    let mut server = Server::neokv_in(&data, &[]).unwrap();
    assert!(server.log().contains("migrated the data directory"), "{}", server.log());
    check_server(&server, &expected);
    assert_eq!(marker.metadata().unwrap().ino(), inode);

    let long = &mut expected["keys"]["old:1"]["value"];
    *long = format!("{}more", long.as_str().unwrap()).into();
    let reply = server.connect().unwrap().call(&["APPEND", "old:1", "more"]).unwrap();
    assert_eq!(reply, Reply::Integer(42_004));
    server.restart().unwrap();
    check_server(&server, &expected);
    assert!(server.terminate().unwrap().success());
    check_files(&data, &expected);

    // The orphan filter must keep the chunks that the migration wrote.
    let engine = Engine::open(&data, &Options::default()).unwrap();
    engine.collect_orphans();
    engine.compact(Family::Subkey, &neokv_engine::KeyRange::all()).unwrap();
    drop(engine);
    server.restart().unwrap();
    check_server(&server, &expected);
}

#[test]
fn an_entry_whose_effects_a_power_loss_took_is_applied() {
    let (dir, expected) = unpack(SAMPLE);
    let data = dir.path().join("data");
    // The last record has the effects of the last entry.
    let log = fs::File::options().write(true).open(data.join(WAL)).unwrap();
    log.set_len(log.metadata().unwrap().len() - 100).unwrap();
    let mut server = Server::neokv_in(&data, &[]).unwrap();
    assert!(server.log().contains("unapplied_entries=1"), "{}", server.log());
    check_server(&server, &expected);
    assert!(server.terminate().unwrap().success());
    check_files(&data, &expected);
}

#[test]
fn starts_that_are_killed_lose_nothing() {
    let (dir, expected) = unpack(SAMPLE);
    let (old, data) = (dir.path().join("data"), dir.path().join("served"));
    let mut server = Server::neokv_in(&data, &[]).unwrap();
    server.kill().unwrap();
    fs::remove_dir_all(&data).unwrap();
    fs::rename(old, &data).unwrap();
    let mut after = Duration::from_millis(5);
    while !server.start_and_kill(after).unwrap() {
        after += after / 4;
    }
    server.restart().unwrap();
    check_server(&server, &expected);
}

#[test]
fn a_corrupt_write_ahead_log_is_refused_unless_accepted() {
    let (dir, _) = unpack(SAMPLE);
    let data = dir.path().join("data");
    let mut log = fs::read(data.join(WAL)).unwrap();
    log[400_000..470_000].fill(0);
    fs::write(data.join(WAL), log).unwrap();
    let before = files(&data);
    let error = Server::neokv_in(&data, &[]).err().unwrap().to_string();
    assert!(error.contains(WAL) && error.contains("--damaged-log accept"), "{error}");
    assert!(files(&data) == before);
    let mut server = Server::neokv_in(&data, &["--damaged-log", "accept"]).unwrap();
    assert!(server.terminate().unwrap().success());
    inspect(&data, &["verify"]);
}

#[test]
fn tools_change_nothing_and_say_how_to_migrate() {
    let (dir, _) = unpack(SAMPLE);
    let data = dir.path().join("data");
    let before = files(&data);
    for words in ["store show", "verify", "--replay verify", "compact --yes"] {
        let mut neoctl = Command::new(built_binary("neoctl").unwrap());
        let output = neoctl.arg("--dir").arg(&data).args(words.split(' ')).output().unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && said.contains("start neokv"), "{words}: {said}");
        assert!(files(&data) == before, "{words}");
    }
}

/// A protobuf field with fewer than 128 bytes.
fn field(number: u8, bytes: &[u8]) -> Vec<u8> {
    [&[number << 3 | 2, i8::try_from(bytes.len()).unwrap().cast_unsigned()][..], bytes].concat()
}

/// A command entry of format 1, stamped in 2023.
fn entry(index: u64, commands: &[&str]) -> Vec<u8> {
    let stamp = (1_700_000_000_000 + index) << 16;
    let (term, index) = (1u64.to_be_bytes(), index.to_be_bytes());
    let mut bytes = [&[1, 2][..], &term, &index, &[0x09], &stamp.to_le_bytes()].concat();
    for command in commands {
        let words: Vec<u8> = command.split(' ').flat_map(|it| field(1, it.as_bytes())).collect();
        bytes.extend(field(4, &field(1, &words)));
    }
    bytes
}

/// Writes a directory of format 1 with a long string, and entries of which none is applied.
fn construct(dir: &Path, entries: &[&[&str]]) {
    let start = LogId { term: 0, index: 5 };
    let descriptor = Descriptor {
        id: 1,
        slots: SlotRange::ALL,
        epoch: Epoch { version: 1, conf_ver: 1 },
        peers: vec![Peer { id: 1, store: 1, role: PeerRole::Voter }],
        state: RegionState::Normal,
    };
    let membership =
        Membership { log_id: Some(start), configs: vec![[1].into()], nodes: [(1, 1)].into() };
    let applied = Applied { log_id: Some(start), membership, clock: 1 << 56 };
    let vote = Vote { term: 1, node: Some(1), committed: true };
    let identity = Identity { format_version: 1, cluster_id: 7, store_id: 1 };
    let long = UserKey::new(0, "long".into()).metadata();

    let engine = Engine::open(dir, &Options::default()).unwrap();
    let mut batch = engine.log_batch();
    batch.put(Family::Default, key::IDENTITY, identity.encode());
    batch.put(Family::Region, b"\0\0\0\0\0\0\0\x01\x01", descriptor.encode());
    batch.put(Family::Region, b"\0\0\0\0\0\0\0\x01\x02", applied.encode());
    batch.put(Family::RaftState, key::raft_state(1, RaftStateKind::Purged), start.encode());
    batch.put(Family::RaftState, key::raft_state(1, RaftStateKind::Vote), vote.encode());
    batch.put(Family::Metadata, long, encode_string(0, &vec![b'x'; 9 << 20]));
    for (index, commands) in (6..).zip(entries) {
        batch.put(Family::RaftLog, key::raft_log(1, index), entry(index, commands));
    }
    engine.write_log(batch, Durability::Synced).unwrap();
    drop(engine);
    fs::write(dir.join("NEOKV"), "neokv store, format 1\n").unwrap();
}

/// Migrates a constructed directory, and compares the integers that commands answer.
fn check_constructed(entries: &[&[&str]], expected: &[(&str, i64)]) {
    let dir = tempfile::tempdir().unwrap();
    construct(dir.path(), entries);
    let mut server = Server::neokv_in(dir.path(), &[]).unwrap();
    let mut connection = server.connect().unwrap();
    for (command, answer) in expected {
        let words: Vec<&str> = command.split(' ').collect();
        assert_eq!(connection.call(&words[..]).unwrap(), Reply::Integer(*answer), "{command}");
    }
    drop(connection);
    assert!(server.terminate().unwrap().success());
    inspect(dir.path(), &["verify"]);
}

#[test]
fn unapplied_entries_take_effect_once_and_in_order() {
    let entries: [&[&str]; 3] = [
        &["incr n", "append long end", "set gone 1"],
        &["incrby n 10", "del gone", "sadd set a b c"],
        &["srem set b", "pexpireat long 4102444800000"],
    ];
    let expected = [
        ("DBSIZE", 3),
        ("INCRBY n 0", 11),
        ("STRLEN long", (9 << 20) + 3),
        ("PEXPIRETIME long", 4_102_444_800_000),
        ("SCARD set", 2),
    ];
    check_constructed(&entries, &expected);
}

#[test]
fn an_unapplied_flushall_takes_effect() {
    let entries: [&[&str]; 3] = [&["set before 1"], &["flushall"], &["set after 1"]];
    check_constructed(&entries, &[("DBSIZE", 1), ("EXISTS after", 1)]);
}
