//! `backup follow` and `restore --to` with a standalone source.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, mpsc};
use std::time::{Duration, SystemTime};

use neokv_encoding::backup::segment::Segment;
use neokv_encoding::explain::utc;
use neokv_encoding::family::Family;
use neokv_encoding::journal::{Change, Effect, EffectWriter, Id, Page, Position};
use neokv_encoding::key::UserKey;
use neokv_encoding::tools::ToolRequest;
use neokv_encoding::v1;
use neokv_engine::{Durability, Engine};
use neokv_inspect::online::Session;
use neokv_resp::client::Value;
use neokv_tests::client::Connection;
use neokv_tests::cluster::PATIENCE;
use neokv_tests::process::Server;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use super::bucket::{Bucket, LOCATION, Options};
use super::{digest, exits, fails, fill, insist, neoctl, path, run, say};
use crate::support::{array, ask, check, info, neokv, noise, text, until};

pub(super) const JOURNAL_ON: &str = "CONFIG SET journal-retention 1h";

/// The defaults would make each test wait for a minute.
pub(super) const OFTEN: &str = "--segment-interval 100ms --cut-interval 500ms --timeout 30s";

/// A running `neoctl`, which gets SIGKILL when this is dropped.
pub(super) struct Running(pub Child);

impl Running {
    pub(super) fn start(mut command: Command) -> Running {
        Running(command.stdout(Stdio::null()).spawn().unwrap())
    }

    pub(super) fn stop(mut self) {
        kill_process(Pid::from_child(&self.0), Signal::TERM).unwrap();
        assert_eq!(self.0.wait().unwrap().code(), Some(0));
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _has_exited = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// A time after all writes so far, and before all later ones.
pub(super) fn between() -> u64 {
    std::thread::sleep(Duration::from_millis(20));
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis().try_into().unwrap();
    std::thread::sleep(Duration::from_millis(20));
    now
}

/// The IDs of the changes with this op after a time.
pub(super) fn ids_of(client: &mut Connection, op: &str, since: u64) -> Vec<String> {
    let entries = entries_after(client, &format!("{since}-0")).into_iter();
    entries.filter(|(_, words)| words.iter().any(|word| word == op)).map(|(id, _)| id).collect()
}

/// The ID and the words of every entry of the feed after a cursor.
pub(super) fn entries_after(client: &mut Connection, cursor: &str) -> Vec<(String, Vec<String>)> {
    fn items(value: &Value) -> &[Value] {
        if let Value::Array(items) = value { items } else { &[] }
    }
    let (mut cursor, mut entries) = (cursor.to_owned(), Vec::new());
    while let [stream] = items(&say(client, &format!("XREAD STREAMS __changes__ {cursor}"))) {
        for entry in items(&items(stream)[1]).iter().map(items) {
            cursor = text(&entry[0]).into();
            let words = items(&entry[1]).iter().map(|word| word.as_text().unwrap_or("?").into());
            entries.push((cursor.clone(), words.collect()));
        }
    }
    entries
}

/// A location in a temporary folder, and the directories that are restored from it.
pub(super) struct Place {
    pub(super) folder: TempDir,
    pub(super) location: String,
}

impl Place {
    pub(super) fn new() -> Place {
        let folder = tempfile::tempdir().unwrap();
        Place { location: path(folder.path(), "backups"), folder }
    }

    pub(super) fn follow(&self, source: &str) -> Running {
        let line = format!("{source} backup follow {} {OFTEN} --max-pause 2s", self.location);
        let follower = Running::start(neoctl(&line));
        self.catch_up();
        follower
    }

    /// The answer of `backup list`, whatever its exit code.
    pub(super) fn list(&self) -> serde_json::Value {
        let output = neoctl(&format!("backup list {} -o json", self.location)).output().unwrap();
        let list: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        list["answer"].clone()
    }

    /// The id of the last backup of each history, in the order in which they began.
    pub(super) fn histories(&self) -> Vec<String> {
        let (list, mut last) = (self.list(), Vec::<String>::new());
        for id in list["rows"].as_array().into_iter().flatten().flat_map(|it| it["id"].as_str()) {
            match last.iter_mut().find(|it| it.ends_with(&id[id.len() - 8..])) {
                Some(earlier) => *earlier = id.into(),
                None => last.push(id.into()),
            }
        }
        last
    }

    pub(super) fn intervals(&self) -> Vec<[u64; 2]> {
        let list = self.list();
        let all = list["intervals"].as_array().into_iter().flatten();
        all.map(|it| ["from", "to"].map(|end| it[end]["ms"].as_u64().unwrap())).collect()
    }

    /// Waits until the present is archived, and returns that time.
    pub(super) fn catch_up(&self) -> u64 {
        let now = between();
        until("the archive catches up", || {
            std::thread::sleep(Duration::from_millis(50));
            self.intervals().last().is_some_and(|[_, to]| *to >= now)
        });
        now
    }

    pub(super) fn restore(&self, to: impl std::fmt::Display) -> Server {
        let dir = path(self.folder.path(), &fastrand::u64(..).to_string());
        run(&format!("--dir {dir} restore {} -w --to {to}", self.location));
        run(&format!("--dir {dir} verify"));
        Server::neokv_in(dir.as_ref(), &[]).unwrap()
    }

    #[track_caller]
    pub(super) fn refuses(&self, to: impl std::fmt::Display, exit: i32, words: &str) {
        let dir = path(self.folder.path(), "untouched");
        fails(&format!("--dir {dir} restore {} -w --to {to}", self.location), exit, words);
        assert!(!Path::new(&dir).exists());
    }

    /// Adds a segment that lasts `ms`, and begins with one change. Returns the time of its end.
    fn append(&self, ms: u64, op: &str, key: &str, words: &[&str]) -> u64 {
        let last = self.segments().pop().unwrap();
        let Segment { mut head, page } =
            Segment::from_file(&std::fs::read(&last).unwrap()).unwrap();
        head.previous.clear();
        head.last_records.clear();
        let mut page = Page::empty(page.end, Position::before_ms(page.end.ms() + ms));
        let mut writer = EffectWriter::default();
        words.iter().fold(writer.begin(0, op, key.as_bytes()), EffectWriter::word).end_unit();
        let effect = Effect::take(&mut writer.bytes().to_vec().into()).unwrap();
        let position = Position { index: 1, ..Position::before_ms(page.after.ms() + 1) };
        page.changes.push(Change { position, effect });
        let generation = head.generation.try_into().unwrap();
        let [after, end] = [page.after, page.end].map(|position| Id { generation, position });
        let file = last.with_file_name(format!("{:08x}_{after}_{end}", head.source >> 32));
        std::fs::write(file, Segment { head, page }.into_file()).unwrap();
        end.position.ms()
    }

    pub(super) fn segments(&self) -> Vec<PathBuf> {
        let files = Path::new(&self.location).join("journal").read_dir().unwrap();
        let mut files: Vec<_> = files.map(|file| file.unwrap().path()).collect();
        files.sort();
        files
    }
}

/// A server, a client, and the option that names the server.
pub(super) fn source(options: &[&str]) -> (Server, Connection, String) {
    let server = neokv(options);
    let (client, dir) = (server.connect().unwrap(), format!("--dir {}", server.data().display()));
    (server, client, dir)
}

pub(super) fn reply(server: &Server, line: &str) -> String {
    ask(&mut server.connect().unwrap(), line)
}

#[test]
fn a_restore_stops_before_the_time_or_id_of_a_mistake() {
    let (place, (_server, mut client, dir)) = (Place::new(), source(&[]));
    fill(&mut client, 0);
    check(&mut client, &[("SWAPDB 0 3", "OK"), (JOURNAL_ON, "OK"), ("IMPORTMODE ON", "OK")]);
    let follower = place.follow(&dir);
    for line in [
        "IMPORTMODE OFF",
        "ACL SETUSER ada on >green",
        "LMOVE list moved LEFT RIGHT",
        "APPEND string more",
        "SPOP set",
        "ZINCRBY zset 0.1 a",
        "XADD stream * e f",
        "XREADGROUP GROUP workers bob STREAMS stream >",
        "COPY hash copied DB 3",
        "SELECT 5",
        "JSON.SET document $ [1]",
        "JSON.ARRAPPEND document $ 2",
        "BF.INSERT filter CAPACITY 1 ITEMS a b",
        "COPY filter copied",
        "SELECT 0",
    ] {
        say(&mut client, line);
    }
    // More than one segment and one batch.
    (0..6).for_each(|it| drop(insist(&mut client, &[b"APPEND", b"long", &noise(it, 3 << 20)])));
    until("the user is archived", || {
        reply(&place.restore(place.catch_up()), "AUTH ada green") == "OK"
    });
    let (expected, before) = (digest(&mut client), between());
    for line in ["MULTI", "DEL list", "DEL set", "EXEC", "ACL DELUSER ada"] {
        say(&mut client, line);
    }
    follower.stop();

    let second = ids_of(&mut client, "del", before).remove(1);
    let time = utc(second.split('-').next().unwrap().parse().unwrap()).unwrap();
    for to in [&second, &time] {
        let restored = place.restore(to);
        let mut copy = restored.connect().unwrap();
        assert_eq!(digest(&mut copy), expected, "{to}");
        check(&mut copy, &[("SELECT 5", "OK"), ("JSON.ARRLEN document", "2")]);
        assert_eq!(ask(&mut copy, "AUTH ada green"), "OK");
        place.refuses(format!("{to} --dry-run"), 0, &format!("up to {time} into"));
    }
    place.refuses(format!("{second} --dry-run"), 0, "first change left out: del \"list\"");
    place.refuses("latest --dry-run", 0, "taken during an import");
    let latest = place.restore("latest");
    assert_eq!(digest(&mut latest.connect().unwrap()), digest(&mut client));
    assert!(reply(&latest, "AUTH ada green").starts_with("-WRONGPASS"));
}

#[test]
fn kills_around_uploads_to_s3_lose_and_repeat_nothing() {
    let (folder, (_server, mut client, dir)) = (tempfile::tempdir().unwrap(), source(&[]));
    // Each upload of a segment waits for its verdict, while somebody listens.
    let (announce, uploads) = mpsc::channel();
    let announce = Mutex::new(announce);
    let refusal = move |method: &str, key: &str| {
        let (verdict, wait) = mpsc::channel();
        (method == "PUT" && key.starts_with("journal/")).then_some(())?;
        announce.lock().unwrap().send(verdict).ok()?;
        wait.recv().ok()
    };
    let bucket = Bucket::start(Options { refusal: Some(Box::new(refusal)), ..Options::default() });
    say(&mut client, JOURNAL_ON);
    exits(&mut bucket.neoctl(&format!("{dir} backup create {LOCATION}")), 0, "Created");
    let start =
        || Running::start(bucket.neoctl(&format!("{dir} backup follow {LOCATION} {OFTEN}")));
    let mut late = Vec::new();
    for round in 0..9 {
        say(&mut client, &format!("RPUSH list {round}"));
        let follower = start();
        let upload = uploads.recv_timeout(PATIENCE).unwrap();
        drop(follower);
        match round % 3 {
            0 => upload.send((403, "AccessDenied")).unwrap(),
            1 => late.push(upload),
            _ => drop(upload),
        }
    }
    // These overlap what their successors have written.
    drop((late, uploads));
    until("the late uploads arrive", || bucket.count("journal/") == 6);
    let follower = start();
    until("it has resumed", || bucket.count("journal/") > 6);
    say(&mut client, "RPUSH list last");
    follower.stop();
    assert_eq!(bucket.count("manifests/"), 1, "the ordinary backup is the base");
    exits(&mut bucket.neoctl(&format!("backup verify {LOCATION}")), 0, "changes are intact");
    let copy = path(folder.path(), "copy");
    let restore = format!("--dir {copy} restore {LOCATION} -w --to latest");
    exits(&mut bucket.neoctl(&restore), 0, "(changes: 10)");
    let restored = Server::neokv_in(copy.as_ref(), &[]).unwrap();
    assert_eq!(reply(&restored, "LRANGE list 0 -1"), ask(&mut client, "LRANGE list 0 -1"));
}

#[test]
fn bad_times_and_bad_segments_are_named_before_any_write() {
    let (place, (_server, mut client, dir)) = (Place::new(), source(&[]));
    let (location, too_early) = (&place.location, between());
    fails(&format!("{dir} backup follow {location}"), 2, "the change journal is off");
    run(&format!("{dir} backup create {location}"));
    place.refuses("now", 1, "no archived changes");
    say(&mut client, JOURNAL_ON);
    let follower = place.follow(&dir);
    let [early, _, late] = [(); 3].map(|()| (say(&mut client, "RPUSH l a"), place.catch_up()).1);
    follower.stop();
    place.refuses("2026-12-31T14:05", 2, "no time zone");
    place.refuses(too_early, 1, &format!("{} is not within", utc(too_early).unwrap()));
    let [from, to] = place.intervals()[0];
    for (time, exit) in [(from - 1, 1), (from, 0), (to, 0), (to + 1, 1)] {
        place.refuses(format!("{time} --dry-run"), exit, &utc(time).unwrap());
    }

    let name = |file: &Path| file.file_name().unwrap().to_str().unwrap().to_owned();
    let segments = place.segments();
    let file = segments.iter().find(|it| name(it)[9..22] > *early.to_string()).unwrap();
    let (mut flipped, other) = (std::fs::read(file).unwrap(), std::fs::read(&segments[0]).unwrap());
    flipped[50] ^= 1;
    for content in [Some(flipped), Some(other), Some(Vec::new()), None] {
        content.map_or_else(|| std::fs::remove_file(file), |it| std::fs::write(file, it)).unwrap();
        place.refuses(late, 5, &name(file));
        place.refuses("latest", 5, &name(file));
        fails(&format!("backup verify {location}"), 5, &name(file));
    }
    assert_eq!(reply(&place.restore(early), "LLEN l"), "1");
    // The journal still has what is missing.
    place.follow(&dir).stop();
    assert_eq!(reply(&place.restore(late), "LLEN l"), "3");
    run(&format!("backup verify {location}"));
}

#[test]
fn a_new_generation_gets_a_new_base_and_pruning_keeps_what_a_base_needs() {
    let (place, (mut server, mut client, dir)) = (Place::new(), source(&[]));
    say(&mut client, JOURNAL_ON);
    let (location, follower) = (&place.location, place.follow(&dir));
    say(&mut client, "RPUSH list 1");
    server.kill().unwrap();
    server.restart().unwrap();
    let (mut client, first) = (server.connect().unwrap(), place.catch_up());
    say(&mut client, "CONFIG SET journal-retention 0");
    until("the journal stops", || {
        ask(&mut client, "XREAD STREAMS __changes__ 0").contains("is off")
    });
    say(&mut client, "RPUSH list 2");
    let in_gap = between();
    say(&mut client, JOURNAL_ON);
    place.catch_up();
    say(&mut client, "RPUSH list 3");
    let second = place.catch_up();
    assert_eq!(place.intervals().len(), 2);
    place.refuses("latest --backup 1 --dry-run", 0, "not the latest state");
    place.refuses(in_gap, 1, ", or ");
    assert_eq!([first, second].map(|to| reply(&place.restore(to), "LLEN list")), ["1", "3"]);
    run(&format!("backup verify {location}"));

    let old: Vec<_> = place.segments();
    run(&format!("{dir} backup create {location}"));
    say(&mut client, "RPUSH list 4");
    place.catch_up();
    run(&format!("backup prune {location} --keep 1 -w --yes"));
    assert!(!old.iter().any(|file| file.exists()));
    place.refuses(second, 1, "is not within");
    say(&mut client, "RPUSH list 5");
    assert_eq!(reply(&place.restore(place.catch_up()), "LLEN list"), "5");
    follower.stop();
    run(&format!("backup verify {location}"));
}

#[test]
fn changes_are_archived_during_a_base_and_a_signal_cancels_that() {
    let (place, (_server, mut client, dir)) = (Place::new(), source(&[]));
    fill(&mut client, 5);
    say(&mut client, JOURNAL_ON);
    let line = format!("{dir} backup follow {} {OFTEN} --rate-limit 100kb", place.location);
    let follower = Running::start(neoctl(&line));
    let files =
        |folder| Path::new(&place.location).join(folder).read_dir().map_or(0, Iterator::count);
    until("segments are written", || files("journal") > 2 && files("locks") > 0);
    follower.stop();
    assert_eq!((files("manifests"), files("locks")), (0, 0));

    // The lag counts from the first attempt, however often the follower is restarted.
    let (restart, written) = (between(), files("journal"));
    let follower = Running::start(neoctl(&line));
    until("it has resumed", || files("journal") > written);
    follower.stop();
    assert!(run(&format!("{dir} backup unfollow -w"))["until"]["ms"].as_u64().unwrap() < restart);
}

#[test]
fn a_generation_whose_clock_ran_ahead_ends_where_the_next_begins() {
    let (place, (_server, mut client, dir)) = (Place::new(), source(&[]));
    say(&mut client, JOURNAL_ON);
    place.follow(&dir).stop();
    let ahead = place.append(86_400_000, "del", "key", &[]);
    check(&mut client, &[("CONFIG SET journal-retention 0", "OK"), (JOURNAL_ON, "OK")]);
    run(&format!("{dir} backup create {}", place.location));
    place.refuses(ahead, 1, "is not within");
    let [from, to] = place.intervals()[0];
    assert!(to < ahead);
    place.refuses(format!("{from} --dry-run"), 0, "clock was at least 23h 59m");
    place.refuses(format!("{from} --backup 2"), 1, "covered by backup ");
}

#[test]
fn half_a_flush_is_refused_across_other_changes_and_segments() {
    let (place, (_server, mut client, dir)) = (Place::new(), source(&[]));
    say(&mut client, JOURNAL_ON);
    place.follow(&dir).stop();
    let half = place.append(10, "flush", "", &["0", "8192"]);
    place.append(10, "del", "key", &[]);
    let gap = place.segments().pop().unwrap();
    let whole = place.append(10, "flush", "", &["8192", "16384"]);
    place.append(10, "flush", "", &["0", "8192"]);
    place.refuses(half, 2, "in the middle of a flush");
    place.refuses(format!("{whole} --dry-run"), 0, "is included");
    std::fs::remove_file(gap).unwrap();
    place.refuses("latest", 1, "follow a gap");
}

#[test]
fn a_flush_is_not_replayed_over_strings_of_the_older_format() {
    let (place, (mut server, _, dir)) = (Place::new(), source(&[]));
    server.kill().unwrap();
    let engine = Engine::open(server.data(), &neokv_engine::Options::default()).unwrap();
    let (mut batch, row) = (engine.batch(), UserKey::new(0, "old".into()).v1_string());
    batch.put(Family::Subkey, &row, v1::encode_value(0, b"value"));
    engine.write(batch, Durability::Buffered).unwrap();
    engine.flush().unwrap();
    drop(engine);
    server.restart().unwrap();
    let mut client = server.connect().unwrap();
    say(&mut client, JOURNAL_ON);
    let (follower, before) = (place.follow(&dir), between());
    say(&mut client, "FLUSHALL");
    follower.stop();
    let flush = ids_of(&mut client, "flush", before).remove(0);
    place.refuses("latest", 2, &format!("use --to {flush}"));
    assert_eq!(reply(&place.restore(flush), "STRLEN old"), "5");
}

#[test]
fn pruning_by_days_keeps_the_base_that_leads_into_them() {
    let (place, (_server, mut client, dir)) = (Place::new(), source(&[]));
    say(&mut client, JOURNAL_ON);
    let (location, follower) = (&place.location, place.follow(&dir));
    let create = || run(&format!("{dir} backup create {location}"));
    create();
    let time = place.catch_up();
    follower.stop();
    let old: Vec<_> = Path::new(location).join("manifests").read_dir().unwrap().flatten().collect();
    for file in old {
        let aged = file.file_name().to_str().unwrap().replacen("-20", "-19", 1);
        std::fs::rename(file.path(), file.path().with_file_name(aged)).unwrap();
    }
    create();
    let pruned = run(&format!("backup prune {location} --keep-days 7 -w --yes"));
    assert_eq!(pruned["deleted"].as_array().unwrap().len(), 1);
    place.refuses(format!("{time} --dry-run"), 0, "the restore stops at");
}

/// Records an archive that ended an hour ago, as a follower that died then would have.
pub fn abandon_archive(server: &Server) {
    let request = ToolRequest::RecordArchive(between() - 3_600_000);
    let session = Session::local(server.data(), PATIENCE).unwrap();
    session.call::<()>(request).unwrap();
}

#[test]
fn the_record_of_progress_outlives_the_follower_but_not_a_restore() {
    let (place, (server, mut client, dir)) = (Place::new(), source(&[]));
    let is_reported = |dir: &str| {
        let output = neoctl(&format!("{dir} doctor")).output().unwrap();
        String::from_utf8_lossy(&output.stdout).contains("archive covers no time after")
    };
    let unfollow = |dir: &str| run(&format!("{dir} backup unfollow -w"))["until"]["ms"].as_u64();
    say(&mut client, JOURNAL_ON);
    abandon_archive(&server);
    assert!(is_reported(&dir));
    let follower = place.follow(&dir);
    until("the follower records its progress", || !is_reported(&dir));
    follower.stop();
    let restored = place.restore("latest");
    assert_eq!(unfollow(&format!("--dir {}", restored.data().display())), None);
    assert_eq!([unfollow(&dir), unfollow(&dir)], [Some(place.intervals()[0][1]), None]);
}

/// Takes a base in which `extended` and `gone` expire soon, extends one, and outlasts the other.
pub(super) fn outlive_a_deadline(client: &mut Connection, create: &str) {
    for lifetime in (0..).map(|attempt| 1000 << attempt) {
        for key in ["extended", "gone"] {
            say(client, &format!("DEL {key}"));
            say(client, &format!("RPUSH {key} a"));
            say(client, &format!("PEXPIRE {key} {lifetime}"));
        }
        run(create);
        say(client, "RPUSHX extended b");
        if ask(client, "PEXPIREAT extended 4000000000000") == "1" {
            break;
        }
    }
    until("the deadline passes", || {
        array(client, "KEYS gone").is_empty() && info(client, "stats", "expired_keys") > 0
    });
}
