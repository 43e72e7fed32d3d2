//! Seeded sequences of operators' mistakes around one archive.
//!
//! Every write appends a new number to a list, and the test remembers each state of each server.
//! A restore must give one of those states, or fail with its cause. Refusing everything does not
//! pass: at the end an archiver runs alone, and must make the server's state restorable.
//!
//! `NEOKV_MISTAKES=5..9` chooses the seeds. A seed repeats the mistakes, but not their timing.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use fastrand::Rng;
use neokv_tests::process::Server;
use tempfile::TempDir;

use super::archive::{JOURNAL_ON, OFTEN, Place, Running, between, reply, source};
use super::histories::{copy_of, dir_of, put_back};
use super::{neoctl, path};
use crate::length::short_or_long;
use crate::support::until;

/// One in each of three Regions.
const KEYS: [&str; 3] = ["a", "b", "c"];

/// What a refusal may say.
const CAUSES: [&str; 7] = [
    "the backup is ambiguous",
    "there is no such backup",
    "the file is missing",
    "does not cover that time",
    "does not lead to that time",
    "no backup leads to the newest changes",
    "mixes two copies",
];

type State = [String; 3];

fn state_of(server: &Server) -> State {
    KEYS.map(|key| reply(server, &format!("LRANGE {key} 0 -1")))
}

struct Node {
    archiver: Option<Running>,
    server: Server,
    _files: Option<TempDir>,
}

struct Deployment {
    rng: Rng,
    /// The original, and perhaps a clone.
    nodes: Vec<Node>,
    copy: TempDir,
    /// Each state, and a time before any server had it.
    states: BTreeMap<State, u64>,
    /// Times between two writes.
    times: Vec<u64>,
    /// The manifests of slow backups, which arrive later than those that began after them.
    unfinished: Vec<(String, Vec<u8>)>,
    place: Place,
}

impl Deployment {
    fn new(seed: u64) -> Deployment {
        let (mut server, ..) = source(&[&format!("--initial-regions={}", 1 + seed % 2 * 2)]);
        reply(&server, JOURNAL_ON);
        let (place, copy) = (Place::new(), copy_of(&mut server));
        Deployment {
            rng: Rng::with_seed(seed),
            states: [(state_of(&server), 0)].into(),
            nodes: vec![Node {
                archiver: Some(place.follow(&dir_of(&server))),
                server,
                _files: None,
            }],
            copy,
            times: vec![between()],
            unfinished: Vec::new(),
            place,
        }
    }

    fn write(&mut self) {
        for Node { server, .. } in &self.nodes {
            let key = self.rng.choice(KEYS).unwrap();
            match self.rng.u8(..8) {
                0 | 1 => continue,
                2 => reply(server, &format!("DEL {key}")),
                _ => reply(server, &format!("RPUSH {key} {}", self.times.len())),
            };
            self.states.entry(state_of(server)).or_insert(*self.times.last().unwrap());
            self.times.push(between());
        }
        std::thread::sleep(Duration::from_millis(self.rng.u64(..300)));
    }

    fn start_archiver(&mut self, node: usize) {
        let Node { server, archiver, .. } = &mut self.nodes[node];
        let line = format!("{} backup follow {} {OFTEN}", dir_of(server), self.place.location);
        *archiver = Some(Running::start(neoctl(&line)));
    }

    fn make_mistake(&mut self) {
        let (mistake, node) = (self.rng.u8(..15), self.rng.usize(..self.nodes.len()));
        eprintln!("mistake {mistake} on server {node}");
        let server = &mut self.nodes[node].server;
        match mistake {
            0 => self.copy = copy_of(server),
            1 | 2 => put_back(server, &self.copy),
            3 | 4 => {
                let files = copy_of(server);
                let server = Server::neokv_in(files.path(), &[]).unwrap();
                self.nodes.truncate(1);
                self.nodes.push(Node { archiver: None, server, _files: Some(files) });
                self.start_archiver(1);
            }
            5 => server.restart().unwrap(),
            6 => self.nodes[node].archiver = None,
            7 | 8 => self.start_archiver(node),
            9 | 10 => self.back_up(node, mistake == 9),
            11 => {
                reply(server, "CONFIG SET journal-retention 0");
                self.write();
                self.back_up(node, true);
                reply(&self.nodes[node].server, JOURNAL_ON);
            }
            12 => {
                self.finish_backups();
                let prune = format!("backup prune {} --keep 1 -w --yes", self.place.location);
                let _refused_during_a_backup = neoctl(&prune).output().unwrap();
            }
            _ => self.lose_files(),
        }
    }

    fn back_up(&mut self, node: usize, is_slow: bool) {
        let (dir, location) = (dir_of(&self.nodes[node].server), &self.place.location);
        let created = super::run(&format!("{dir} backup create {location}"));
        let id = created["backup"]["id"].as_str().unwrap();
        let file = format!("{location}/manifests/{id}");
        if is_slow {
            self.unfinished
                .push((id.split_once('-').unwrap().1.into(), std::fs::read(&file).unwrap()));
            std::fs::remove_file(file).unwrap();
        }
    }

    fn finish_backups(&mut self) {
        for ((name, manifest), number) in self.unfinished.drain(..).zip(100 * self.times.len()..) {
            let upload = self.place.folder.path().join("upload");
            std::fs::write(&upload, manifest).unwrap();
            let file = format!("{}/manifests/{number}-{name}", self.place.location);
            std::fs::rename(upload, file).unwrap();
        }
    }

    /// Deletes one file of a folder, or all from it on.
    fn lose_files(&mut self) {
        let folder = self.rng.choice(["journal", "journal", "journal", "manifests", "tips"]);
        let listing = Path::new(&self.place.location).join(folder.unwrap()).read_dir();
        let mut files = Vec::from_iter(listing.into_iter().flatten().map(|it| it.unwrap().path()));
        files.retain(|file| !file.to_str().unwrap().contains('#'));
        files.sort();
        let first = files.len() * self.rng.usize(..100) / 100;
        for file in files.iter().skip(first).take(if self.rng.bool() { 1 } else { usize::MAX }) {
            std::fs::remove_file(file).unwrap();
        }
    }

    /// The result of a restore to a time or to the latest state; `None` if it was refused.
    fn restore(&self, time: Option<u64>, backup: Option<&str>) -> Option<State> {
        let folder = tempfile::tempdir().unwrap();
        let (dir, to) =
            (path(folder.path(), "data"), time.map_or("latest".into(), |it| it.to_string()));
        let mut restore =
            neoctl(&format!("--dir {dir} restore {} -w --to {to}", self.place.location));
        let output = restore.args(backup.map(|id| format!("--backup={id}"))).output().unwrap();
        let said = String::from_utf8(output.stderr).unwrap();
        if !output.status.success() {
            assert!(CAUSES.iter().any(|cause| said.contains(cause)), "{restore:?}: {said}");
            return None;
        }
        let state = state_of(&Server::neokv_in(dir.as_ref(), &[]).unwrap());
        let is_real =
            self.states.get(&state).is_some_and(|since| time.is_none_or(|to| *since < to));
        assert!(is_real, "no server had {state:?} by then: {restore:?}: {said}");
        Some(state)
    }

    /// Restores each interval to its end, and to a time within it.
    fn check(&self, rng: &mut Rng) {
        self.restore(None, None);
        for interval in self.place.list()["intervals"].as_array().into_iter().flatten() {
            let [from, to] = ["from", "to"].map(|end| interval[end]["ms"].as_u64().unwrap());
            let within = self.times.iter().copied().filter(|time| (from..=to).contains(time));
            for time in [None].into_iter().chain(rng.choice(Vec::from_iter(within)).map(Some)) {
                self.restore(time, interval["base"].as_str());
            }
        }
    }

    fn recover(mut self) {
        self.nodes.truncate(1);
        self.start_archiver(0);
        reply(&self.nodes[0].server, "RPUSH a last");
        let (last, now) = (state_of(&self.nodes[0].server), between());
        self.states.insert(last.clone(), 0);
        until("the present can be restored", || {
            let list = self.place.list();
            let intervals = list["intervals"].as_array().into_iter().flatten();
            let mut current = intervals.filter(|it| it["to"]["ms"].as_u64() >= Some(now));
            current.any(|it| self.restore(None, it["base"].as_str()).as_ref() == Some(&last))
        });
    }
}

#[test]
fn every_restore_is_a_state_that_a_server_had_or_is_refused() {
    let asked = std::env::var("NEOKV_MISTAKES").unwrap_or(short_or_long("0..2", "0..40").into());
    let (first, end) = asked.split_once("..").unwrap();
    for seed in first.parse::<u64>().unwrap()..end.parse().unwrap() {
        eprintln!("seed {seed}");
        let mut deployment = Deployment::new(seed);
        for _ in 0..2 {
            for _ in 0..7 {
                deployment.write();
                deployment.make_mistake();
            }
            deployment.write();
            deployment.finish_backups();
            deployment.check(&mut Rng::with_seed(seed));
        }
        deployment.recover();
    }
}
