//! The locks of `create` and `prune`, in S3 storage that throttles or refuses.

use std::collections::HashSet;
use std::process::Command;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::sync::{Arc, Mutex};

use super::bucket::{Bucket, LOCATION, Options};
use super::s3::create;
use super::{exits, say};
use crate::support::{neokv, until};

const DENIED: (u16, &str) = (403, "AccessDenied");
const THROTTLED: (u16, &str) = (503, "SlowDown");

/// A bucket that gives some requests an error, while the returned switch is on.
fn refusing(
    error: (u16, &'static str),
    applies: impl Fn(&str, &str) -> bool + Send + Sync + 'static,
) -> (Bucket, Arc<AtomicBool>) {
    let switch = Arc::new(AtomicBool::new(true));
    let is_on = Arc::clone(&switch);
    let refusal = move |method: &str, key: &str| {
        (is_on.load(SeqCst) && applies(method, key)).then_some(error)
    };
    (Bucket::start(Options { refusal: Some(Box::new(refusal)), ..Options::default() }), switch)
}

fn prune(bucket: &Bucket) -> Command {
    bucket.neoctl(&format!("backup prune {LOCATION} --keep 1 -w --yes"))
}

#[test]
fn without_the_right_to_delete_backups_go_on_and_prune_names_the_right() {
    let (server, (bucket, denies)) = (neokv(&[]), refusing(DENIED, |method, _| method == "DELETE"));
    exits(&mut create(&bucket, &server), 0, "Created backup 1-");
    exits(&mut prune(&bucket), 3, "s3:DeleteObject");
    exits(create(&bucket, &server).arg("--verify"), 0, "Created backup 2-");
    denies.store(false, SeqCst);
    exits(&mut prune(&bucket), 0, "Deleted backup 1-");
    assert_eq!(bucket.count("locks/"), 0);
}

#[test]
fn a_lock_whose_deletion_was_throttled_does_not_stop_the_next_prune() {
    let (bucket, throttles) = refusing(THROTTLED, |method, _| method == "POST");
    exits(&mut create(&bucket, &neokv(&[])), 0, "Created backup 1-");
    throttles.store(false, SeqCst);
    exits(&mut prune(&bucket), 0, "Freed");
    assert_eq!(bucket.count("locks/"), 0);
}

#[test]
fn a_backup_outwaits_a_dead_lock_where_objects_can_be_written_only_once() {
    let (server, written) = (neokv(&[]), Mutex::new(HashSet::new()));
    let (bucket, _) = refusing(DENIED, move |method, key| {
        method == "DELETE" || method == "PUT" && !written.lock().unwrap().insert(key.to_owned())
    });
    exits(&mut create(&bucket, &server), 0, "Created backup 1-");
    bucket.expire_locks();
    exits(&mut prune(&bucket), 3, "AccessDenied");
    let locks = bucket.count("locks/");
    let mut waiting = create(&bucket, &server).spawn().unwrap();
    until("the backup takes a lock", || bucket.count("locks/") > locks);
    assert_eq!(bucket.count("manifests/"), 1);
    bucket.expire_locks();
    until("the second backup", || bucket.count("manifests/") == 2);
    assert!(waiting.wait().unwrap().success());
}

#[test]
fn a_backup_that_lost_its_lock_and_files_is_not_listed_and_can_be_repeated() {
    let (server, locks) = (neokv(&[]), AtomicU32::new(0));
    // Only the first lock is written: no renewal, and not the one for the manifest.
    let (bucket, throttles) = refusing(THROTTLED, move |method, key| {
        method == "PUT" && key.starts_with("locks/create-") && locks.fetch_add(1, SeqCst) > 0
    });
    throttles.store(false, SeqCst);
    exits(&mut create(&bucket, &server), 0, "Created backup 1-");
    say(&mut server.connect().unwrap(), "SET key value");
    throttles.store(true, SeqCst);
    std::thread::scope(|scope| {
        scope.spawn(|| exits(&mut create(&bucket, &server), 3, "run the command again"));
        until("a file is written", || bucket.count("data/") > 0);
        exits(&mut prune(&bucket), 3, "a backup is being written");
        bucket.expire_locks();
        exits(&mut prune(&bucket), 0, "Freed");
        throttles.store(false, SeqCst);
    });
    exits(create(&bucket, &server).arg("--verify"), 0, "Created backup 2-");
}
