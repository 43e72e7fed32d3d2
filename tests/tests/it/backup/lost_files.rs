//! Archives that have lost files, what a restore warns of, and what it downloads.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex};

use neokv_encoding::backup::segment::Segment;
use neokv_tests::cluster::PATIENCE;

use super::archive::{JOURNAL_ON, OFTEN, Place, Running, between, reply, source};
use super::bucket::{Bucket, LOCATION, Options};
use super::{exits, fails, neoctl, path, say};
use crate::support::{ask, check, until};

/// Deletes the segments that end after a time.
fn lose_after(place: &Place, ms: u64) {
    for file in place.segments() {
        let end = file.to_str().unwrap().rsplit('_').next().unwrap();
        // An upload in progress has a suffix.
        if end[..13] > *ms.to_string() && !end.contains('#') {
            std::fs::remove_file(file).unwrap();
        }
    }
}

/// What a restore to a time would say.
fn notes(place: &Place, to: u64) -> String {
    let dir = path(place.folder.path(), "unused");
    let line = format!("--dir {dir} restore {} --dry-run --to {to}", place.location);
    let output = neoctl(&line).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

#[test]
fn a_running_archiver_fills_a_gap_or_takes_a_new_base() {
    let (place, (_server, mut client, dir)) = (Place::new(), source(&[]));
    say(&mut client, JOURNAL_ON);
    let (follower, early) = (place.follow(&dir), between());
    say(&mut client, "RPUSH jobs a");
    let middle = place.catch_up();
    lose_after(&place, early);
    say(&mut client, "RPUSH jobs b");
    assert_eq!(
        [middle, place.catch_up()].map(|to| reply(&place.restore(to), "LLEN jobs")),
        ["1", "2"]
    );

    say(&mut client, "CONFIG SET journal-retention 1");
    let read = format!("XREAD STREAMS __changes__ {middle}");
    until("the journal is trimmed", || ask(&mut client, &read).contains("CHANGESLOST"));
    say(&mut client, JOURNAL_ON);
    lose_after(&place, early);
    place.catch_up();
    say(&mut client, "RPUSH jobs c");
    follower.stop();
    assert_eq!(reply(&place.restore("latest"), "LLEN jobs"), "3");
}

#[test]
fn an_archive_without_its_newest_files_is_not_called_the_latest() {
    let (place, (_server, mut client, dir)) = (Place::new(), source(&[]));
    say(&mut client, JOURNAL_ON);
    place.follow(&dir).stop();
    let early = between();
    say(&mut client, "RPUSH jobs a");
    place.follow(&dir).stop();
    lose_after(&place, early);
    place.refuses("latest", 5, "the file is missing");
    fails(&format!("backup verify {}", place.location), 5, "the file is missing");
    assert_eq!(reply(&place.restore(place.intervals()[0][1]), "LLEN jobs"), "0");

    check(&mut client, &[("CONFIG SET journal-retention 0", "OK"), (JOURNAL_ON, "OK")]);
    place.follow(&dir).stop();
    let base = Path::new(&place.location).join("manifests").join(&place.histories()[0]);
    std::fs::remove_file(base).unwrap();
    place.refuses("latest", 1, "no backup leads to the newest changes");
}

#[test]
fn a_restore_says_when_its_users_or_its_time_may_be_wrong() {
    let (place, (_server, mut client, dir)) = (Place::new(), source(&[]));
    say(&mut client, JOURNAL_ON);
    say(&mut client, "ACL SETUSER ada on >green");
    let (follower, watched) = (place.follow(&dir), place.catch_up());
    follower.stop();
    say(&mut client, "ACL DELUSER ada");
    let unwatched = between();
    place.follow(&dir).stop();
    let sound = notes(&place, watched);
    assert!(!sound.contains("out of date") && !sound.contains("clock"), "{sound}");
    assert!(notes(&place, unwatched).contains("may be out of date"));

    // As if the archiver's clock had been an hour behind the server's.
    for file in place.segments() {
        let mut segment = Segment::from_file(&std::fs::read(&file).unwrap()).unwrap();
        segment.head.archiver_ms -= 3_630_000;
        std::fs::write(file, segment.into_file()).unwrap();
    }
    let skewed = notes(&place, watched);
    assert!(skewed.contains("clock was 1h ") && skewed.contains("lack earlier"), "{skewed}");
}

#[test]
fn a_restore_downloads_each_segment_once_and_several_at_a_time() {
    let (folder, (_server, mut client, dir)) = (tempfile::tempdir().unwrap(), source(&[]));
    let shared = Arc::new((Mutex::new(Vec::new()), Condvar::new()));
    let downloads = Arc::clone(&shared);
    // No download is answered before four have begun.
    let refusal = move |method: &str, key: &str| {
        let (keys, begun) = &*shared;
        let mut keys = Some(keys.lock().unwrap()).filter(|_| method == "GET")?;
        keys.push(key.strip_prefix("journal/")?.to_owned());
        begun.notify_all();
        let waited = begun.wait_timeout_while(keys, PATIENCE, |keys| keys.len() < 4).unwrap().1;
        waited.timed_out().then_some((403, "OneAtATime"))
    };
    let bucket = Bucket::start(Options { refusal: Some(Box::new(refusal)), ..Options::default() });
    say(&mut client, JOURNAL_ON);
    exits(&mut bucket.neoctl(&format!("{dir} backup create {LOCATION}")), 0, "Created");
    let follower =
        Running::start(bucket.neoctl(&format!("{dir} backup follow {LOCATION} {OFTEN}")));
    until("there are many segments", || {
        say(&mut client, "INCR n");
        bucket.count("journal/") > 20
    });
    follower.stop();
    let restore =
        format!("--dir {} restore {LOCATION} -w --to latest", path(folder.path(), "copy"));
    let changes = ask(&mut client, "INCRBY n 0");
    exits(&mut bucket.neoctl(&restore), 0, &format!("(changes: {changes})"));
    let keys = downloads.0.lock().unwrap();
    assert_eq!([keys.len(), BTreeSet::from_iter(&*keys).len()], [bucket.count("journal/"); 2]);
}
