//! A full disk is not an outage: reads and deletes go on, and the writes resume by themselves.

mod indexes;
mod moments;
mod seeded;

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use neokv_resp::client::Value;
use neokv_tests::client::Connection;
use neokv_tests::process::{Server, built_binary};

use crate::small_disk::small_disk;
use crate::support::{ask, ballast_bytes, check, noise, number, show, until};

const MIB: u64 = 1 << 20;

/// A server on a disk of its own. `None` in the outer run of a test.
fn on_disk(test: &str, megabytes: u32, options: &[&str]) -> Option<(PathBuf, Server)> {
    let disk = small_disk(test, megabytes)?;
    let server = Server::neokv_in(&disk.join("data"), options).unwrap();
    Some((disk, server))
}

fn free_bytes(disk: &Path) -> u64 {
    let stat = rustix::fs::statvfs(disk).unwrap();
    stat.f_bavail * stat.f_frsize
}

/// Has another program take all of a disk but this many bytes, or give some back.
fn leave_free(disk: &Path, bytes: u64) {
    let file = std::fs::File::options().create(true).append(true).open(disk.join("other")).unwrap();
    let (had, free) = (file.metadata().unwrap().len(), free_bytes(disk));
    let wanted = (had + free).saturating_sub(bytes);
    if wanted <= had {
        return file.set_len(wanted).unwrap();
    }
    // The server may take the last bytes first.
    _ = std::io::copy(&mut std::io::Read::take(std::io::repeat(1), wanted - had), &mut &file);
}

fn neoctl(dir: &Path, words: &str) -> Output {
    let mut command = Command::new(built_binary("neoctl").unwrap());
    command.arg("--dir").arg(dir).args(words.split(' ')).output().unwrap()
}

/// Sends a command for each number, in pipelines, and stops after the first one that has an error.
/// Returns the replies.
fn each(
    c: &mut Connection,
    numbers: Range<u64>,
    words: impl Fn(u64) -> Vec<Vec<u8>>,
) -> Vec<Value> {
    let mut replies: Vec<Value> = Vec::new();
    for start in numbers.clone().step_by(100) {
        let pipeline = start..numbers.end.min(start + 100);
        pipeline.clone().for_each(|n| c.queue(&words(n)));
        c.flush().unwrap();
        replies.extend(pipeline.map(|_| c.receive().unwrap()));
        if replies.iter().rev().take(100).any(Value::is_error) {
            break;
        }
    }
    replies
}

fn line(text: String) -> Vec<Vec<u8>> {
    text.split(' ').map(Into::into).collect()
}

fn set_4_kb(n: u64) -> Vec<Vec<u8>> {
    vec![b"SET".into(), format!("key:{n}").into(), noise(n, 4000)]
}

fn first_error(replies: &[Value]) -> Option<String> {
    replies.iter().find(|reply| reply.is_error()).map(show)
}

/// Writes until the server refuses, and returns how many of the first keys it has taken.
fn fill(c: &mut Connection) -> u64 {
    let replies = each(c, 0..1_000_000, set_4_kb);
    assert!(first_error(&replies).unwrap().starts_with("-OOM command not allowed"));
    replies.iter().take_while(|reply| !reply.is_error()).count() as u64
}

#[test]
fn writes_that_redis_allows_when_full_leave_room_for_deletes() {
    let test = "full_disks::writes_that_redis_allows_when_full_leave_room_for_deletes";
    let Some((disk, server)) = on_disk(test, 96, &["--disk-reserve=32mb"]) else { return };
    let mut c = server.connect().unwrap();
    let keys = fill(&mut c);
    let script = r#"EVAL "redis.call('del', 'key:0') redis.call('set', 'new', 1)" 0"#;
    for round in 0..8 {
        let replies = each(&mut c, 0..keys, |n| line(format!("EXPIRE key:{n} {}", 9000 + round)));
        if let Some(error) = first_error(&replies) {
            assert!(error.contains("less than half of the reserve of 32mb"), "{error}");
        }
    }
    // Compaction may have kept up with those, and may free space at any time.
    let harmless = ["PERSIST missing", "RENAME key:1 key:1", "GETEX key:1 EX 9000", "SMOVE a b c"];
    until("half of the reserve is gone", || {
        leave_free(&disk, 4 * MIB);
        harmless.iter().all(|refused| ask(&mut c, refused).starts_with("-OOM "))
    });
    leave_free(&disk, 4 * MIB);
    assert!(ask(&mut c, script).starts_with("-OOM "));
    check(&mut c, &[("EXISTS key:0 key:1", "2"), ("DEL key:0", "1"), ("FLUSHALL", "OK")]);
    std::fs::remove_file(disk.join("other")).unwrap();
    until("the space is back", || free_bytes(&disk) + ballast_bytes(&server) > 80 * MIB);
    until("a write", || ask(&mut c, "SET a 1") == "OK");
}

#[test]
fn a_flush_needs_no_room_for_the_rows_that_it_deletes() {
    let test = "full_disks::a_flush_needs_no_room_for_the_rows_that_it_deletes";
    let Some((disk, mut server)) = on_disk(test, 400, &["--disk-reserve=0"]) else { return };
    let mut c = server.connect().unwrap();
    check(&mut c, &[("SET old 1", "OK")]);
    assert!(neoctl(server.data(), "flush -w --yes").status.success());
    // Write-behind fails until the disk is full, so the rows are certainly still in memory.
    let obstacle = server.data().join("behind");
    std::fs::write(&obstacle, "").unwrap();
    assert_eq!(first_error(&each(&mut c, 0..2000, set_4_kb)), None);
    leave_free(&disk, 4 * MIB);
    std::fs::remove_file(obstacle).unwrap();
    until("write-behind finds no room", || {
        String::from_utf8_lossy(&neoctl(server.data(), "flush -w --yes").stderr).contains("space")
    });
    check(&mut c, &[("DEL key:0", "1"), ("STRLEN key:1", "4000"), ("FLUSHALL", "OK")]);
    check(&mut c, &[("DBSIZE", "0"), ("EXISTS old key:1", "0")]);
    server.kill().unwrap();
    leave_free(&disk, 300 * MIB);
    server.restart().unwrap();
    check(&mut server.connect().unwrap(), &[("EXISTS old key:1", "0"), ("SET a 1", "OK")]);
}

#[test]
fn deletes_work_again_with_less_free_space_than_the_reserve() {
    let test = "full_disks::deletes_work_again_with_less_free_space_than_the_reserve";
    let Some((disk, server)) = on_disk(test, 128, &["--disk-reserve=32mb"]) else { return };
    let mut c = server.connect().unwrap();
    assert_eq!(first_error(&each(&mut c, 0..10_000, set_4_kb)), None);
    until("the log has no room", || {
        leave_free(&disk, 0);
        c.call(&[&b"DEL"[..], &noise(0, 60_000)]).unwrap().is_error()
    });
    leave_free(&disk, 12 * MIB);
    until("a flush", || ask(&mut c, "FLUSHALL") == "OK");
    until("a write", || ask(&mut c, "SET a 1") == "OK");
}

/// A server with 10 MB of dirty rows in two Regions, and their entries in its memtables. Then
/// another program takes the last byte.
fn filled_by_another_program(test: &str) -> Option<Server> {
    let (disk, server) = on_disk(test, 400, &["--initial-regions=2"])?;
    let mut c = server.connect().unwrap();
    // Write-behind fails until the disk is full, so the rows are certainly still in memory.
    let obstacle = server.data().join("behind");
    std::fs::write(&obstacle, "").unwrap();
    assert_eq!(first_error(&each(&mut c, 0..2500, set_4_kb)), None);
    until("the ballast is allocated", || free_bytes(&disk) < 360 * MIB);
    leave_free(&disk, 0);
    std::fs::remove_file(obstacle).unwrap();
    Some(server)
}

#[test]
fn deletes_work_after_another_program_took_the_last_byte() {
    let test = "full_disks::deletes_work_after_another_program_took_the_last_byte";
    let Some(server) = filled_by_another_program(test) else { return };
    let mut c = server.connect().unwrap();
    // These entries do not fit the padding of the log.
    for n in 0..40 {
        until("a delete", || !c.call(&[&b"DEL"[..], &noise(n, 60_000)]).unwrap().is_error());
    }
    check(&mut c, &[("DEL key:0", "1"), ("STRLEN key:1", "4000"), ("DBSIZE", "2499")]);
}

#[test]
fn a_flush_finds_room_for_the_rows_that_it_leaves() {
    let test = "full_disks::a_flush_finds_room_for_the_rows_that_it_leaves";
    let Some(mut server) = filled_by_another_program(test) else { return };
    let mut c = server.connect().unwrap();
    until("a flush", || ask(&mut c, "FLUSHALL") == "OK");
    check(&mut c, &[("DBSIZE", "0")]);
    server.kill().unwrap();
    server.restart().unwrap();
    check(&mut server.connect().unwrap(), &[("DBSIZE", "0")]);
}

#[test]
fn a_compaction_that_does_not_fit_refuses_no_write() {
    let test = "full_disks::a_compaction_that_does_not_fit_refuses_no_write";
    let Some((disk, server)) = on_disk(test, 160, &["--disk-reserve=8mb"]) else { return };
    let mut c = server.connect().unwrap();
    assert_eq!(first_error(&each(&mut c, 0..10_000, set_4_kb)), None);
    assert!(neoctl(server.data(), "compact -w --yes").status.success());
    leave_free(&disk, 18 * MIB);
    // Each round adds a file that overlaps all 40 MB.
    for round in 1..=40 {
        let replies = each(&mut c, 0..200, |n| line(format!("INCR counter:{n}")));
        assert_eq!(replies, vec![Value::Integer(round); 200]);
        assert!(neoctl(server.data(), "flush -w --yes").status.success());
    }
    let compacted = neoctl(server.data(), "compact -w --yes");
    assert!(compacted.status.success(), "{compacted:?}");
    assert!(!server.log().contains("No space left"), "{}", server.log());
    assert_eq!(number(&mut c, "DBSIZE"), 10_200);
}
