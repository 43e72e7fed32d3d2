//! Another program fills the disk for a moment, again and again, while clients write and an
//! operator flushes.

use std::fs::File;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use neokv_resp::client::Value;
use neokv_tests::process::Server;
use rustix::fs::{FallocateFlags, fallocate};

use super::{MIB, free_bytes, neoctl, on_disk};
use crate::length::short_or_long;
use crate::scenario::repeating;
use crate::support::{ask, noise, number, until};

/// The writes that were acknowledged.
#[derive(Default)]
struct Acknowledged {
    deletes: AtomicU64,
    increments: AtomicU64,
}

fn write(server: &Server, bytes: usize, acknowledged: &Acknowledged) {
    // The test reports a server that has exited.
    let Ok(mut c) = server.connect() else { return };
    for n in 0..20 {
        let large = noise(n, bytes);
        let _may_be_refused = c.call(&[&b"SET"[..], b"large", &large]);
        // A delete reaches the log even while the server knows that space is low.
        if let Ok(Value::Integer(_)) = c.call(&[&b"DEL"[..], &large]) {
            acknowledged.deletes.fetch_add(1, Ordering::Relaxed);
        }
        if let Ok(Value::Integer(_)) = c.call(&["INCR", "counter"]) {
            acknowledged.increments.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// Grows a file until this many bytes are left. An allocation that fails takes nothing, so each is
/// small.
fn take_space(file: &File, disk: &Path, left: u64) {
    loop {
        let bytes = free_bytes(disk).saturating_sub(left).min(4 * MIB);
        let length = file.metadata().unwrap().len();
        if bytes == 0 || fallocate(file, FallocateFlags::empty(), length, bytes).is_err() {
            return;
        }
    }
}

#[test]
fn a_disk_that_is_full_for_moments_stops_no_server() {
    let test = "full_disks::moments::a_disk_that_is_full_for_moments_stops_no_server";
    let Some((disk, mut server)) = on_disk(test, 400, &[]) else { return };
    let acknowledged = Acknowledged::default();
    let other = File::create(disk.join("other")).unwrap();
    let fill = || {
        for round in 0..short_or_long(20, 500) {
            // It takes the ballast too. With some bytes left, a flush still begins.
            for _ in 0..=round % 7 * 10 {
                take_space(&other, &disk, round % 3 * MIB / 2);
                std::thread::sleep(Duration::from_millis(1));
            }
            other.set_len(0).unwrap();
            let before = acknowledged.deletes.load(Ordering::Relaxed);
            until("a write after the disk was full", || {
                assert!(server.connect().is_ok(), "round {round}: {}", server.log());
                acknowledged.deletes.load(Ordering::Relaxed) > before + 3
            });
        }
    };
    let flush = || drop(neoctl(server.data(), "flush -w --yes"));
    let writer = |bytes| {
        let server = &server;
        let acknowledged = &acknowledged;
        move || write(server, bytes, acknowledged)
    };
    repeating(writer(100), || repeating(writer(60_000), || repeating(flush, fill)));

    until("a write", || ask(&mut server.connect().unwrap(), "SET a 1") == "OK");
    server.kill().unwrap();
    server.restart().unwrap();
    let counter = number(&mut server.connect().unwrap(), "INCRBY counter 0");
    assert!(counter.unsigned_abs() >= acknowledged.increments.into_inner(), "an increment is lost");
}
