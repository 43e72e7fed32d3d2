//! Disks are filled and freed again and again, under drawn faults, beside a model of every key.
//!
//! A round writes until it is refused, draws some events, reads all keys, and then deletes most or
//! all of them. The writes must resume without any other help.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use fastrand::Rng;
use neokv_resp::client::Value;
use neokv_tests::client::Connection;
use neokv_tests::cluster::sandbox;
use neokv_tests::process::Server;

use super::{MIB, each, first_error, free_bytes, leave_free, line, neoctl, on_disk};
use crate::length::short_or_long;
use crate::scenario::Scenario;
use crate::support::{ask, noise, show, until};

/// One server or a cluster.
trait Deployment {
    fn connect(&self) -> Connection;
    /// The data directories.
    fn dirs(&self) -> Vec<PathBuf>;
    /// Kills a drawn process, and starts it again.
    fn crash(&mut self, random: &mut Rng);
    /// Compacts a drawn store. Returns the error, if it fails.
    fn compact(&self, random: &mut Rng) -> Option<String>;
}

impl Deployment for Server {
    fn connect(&self) -> Connection {
        Server::connect(self).unwrap()
    }

    fn dirs(&self) -> Vec<PathBuf> {
        vec![self.data().into()]
    }

    fn crash(&mut self, _: &mut Rng) {
        self.kill().unwrap();
        self.restart().unwrap();
    }

    fn compact(&self, _: &mut Rng) -> Option<String> {
        let output = neoctl(self.data(), "compact -w --yes");
        (!output.status.success()).then(|| format!("{output:?}"))
    }
}

impl Deployment for Scenario {
    fn connect(&self) -> Connection {
        let address = self.address(self.running()[0]).unwrap();
        Connection::open_at(address, Duration::from_secs(60)).unwrap()
    }

    fn dirs(&self) -> Vec<PathBuf> {
        self.running().into_iter().map(|store| self.machine(store).unwrap().dir()).collect()
    }

    fn crash(&mut self, random: &mut Rng) {
        let store = random.usize(..self.stores());
        self.kill(store).unwrap();
        self.restart(store).unwrap();
        self.wait_until_ok().unwrap();
    }

    fn compact(&self, random: &mut Rng) -> Option<String> {
        let store = self.id(random.usize(..self.stores())).unwrap();
        self.neoctl(&format!("--store {store} compact")).err().map(|error| error.to_string())
    }
}

/// The keys that were acknowledged, and whether each must still be there.
struct Model {
    random: Rng,
    keys: BTreeMap<u64, bool>,
    next: u64,
}

/// Short strings, strings in chunks, and hashes.
fn value(n: u64) -> Vec<u8> {
    noise(n, if n % 10 == 1 { 20_000 } else { 4000 })
}

fn is_hash(n: u64) -> bool {
    n.is_multiple_of(3)
}

fn read(n: u64) -> Vec<Vec<u8>> {
    line(if is_hash(n) { format!("HGET key:{n} f") } else { format!("GET key:{n}") })
}

fn write(n: u64) -> Vec<Vec<u8>> {
    let words = if is_hash(n) { format!("HSET key:{n} f") } else { format!("SET key:{n}") };
    [line(words), vec![value(n)]].concat()
}

impl Model {
    fn new(seed: u64) -> Model {
        println!("seed {seed}");
        Model { random: Rng::with_seed(seed), keys: BTreeMap::new(), next: 0 }
    }

    /// Writes new keys until one is refused, and returns that error.
    fn write(&mut self, c: &mut Connection, most: u64) -> Option<String> {
        let replies = each(c, self.next..self.next + most, write);
        for (n, reply) in (self.next..).zip(&replies) {
            self.keys.insert(n, !reply.is_error());
        }
        self.next += replies.len() as u64;
        first_error(&replies)
    }

    fn fill(&mut self, c: &mut Connection) {
        until("the disk is full", || {
            self.write(c, 100_000).is_some_and(|error| error.starts_with("-OOM "))
        });
    }

    /// Sends a command for each of these keys, until none is answered with an error.
    fn insist(c: &mut Connection, keys: &[u64], words: impl Fn(u64) -> Vec<Vec<u8>>) -> Vec<Value> {
        let mut answers = Vec::new();
        until("every key is answered", || {
            let rest = answers.len() as u64..keys.len() as u64;
            let replies = each(c, rest, |at| words(keys[usize::try_from(at).unwrap()]));
            answers.extend(replies.into_iter().take_while(|reply| !reply.is_error()));
            answers.len() == keys.len()
        });
        answers
    }

    /// Every acknowledged key is whole, and no deleted one of the recent keys is back.
    fn check(&self, c: &mut Connection) {
        let keys: Vec<u64> = (self.next.saturating_sub(50_000)..self.next).collect();
        for (n, reply) in keys.iter().zip(Model::insist(c, &keys, read)) {
            let is_whole = reply == Value::Bulk(value(*n).into());
            match self.keys.get(n) {
                Some(true) => assert!(is_whole, "key:{n} is lost or wrong"),
                Some(false) => assert!(is_whole || show(&reply) == "nil", "key:{n} is wrong"),
                None => assert_eq!(show(&reply), "nil", "key:{n} is back"),
            }
        }
    }

    fn draw(&mut self, percent: u32) -> Vec<u64> {
        self.keys.keys().copied().filter(|_| self.random.u32(..100) < percent).collect()
    }

    /// Rewrites all records, which only a lack of space may refuse.
    fn renew(&mut self, c: &mut Connection) {
        let (first, seconds) = (*self.keys.keys().next().unwrap(), self.random.u32(9000..90_000));
        each(c, first..self.next, |n| line(format!("EXPIRE key:{n} {seconds}")));
    }

    fn expire_some(&mut self, c: &mut Connection) {
        for n in self.draw(2) {
            ask(c, &format!("PEXPIRE key:{n} 20"));
            self.keys.insert(n, false);
        }
    }

    fn event(&mut self, servers: &mut impl Deployment, event: u32) {
        let dirs = servers.dirs();
        let dir = &dirs[self.random.usize(..dirs.len())];
        let free = Vec::from_iter(dirs.iter().map(|dir| free_bytes(dir) / MIB));
        println!("event {event}, with {free:?} MiB free");
        match event {
            0 => self.renew(&mut servers.connect()),
            1 => self.expire_some(&mut servers.connect()),
            2 => servers.crash(&mut self.random),
            3 => {
                let error = servers.compact(&mut self.random);
                assert!(error.as_ref().is_none_or(|it| it.contains("no space left")), "{error:?}");
            }
            _ => self.lose_all_space(dir.parent().unwrap(), &mut servers.connect()),
        }
    }

    /// Another program takes the last byte for a while.
    fn lose_all_space(&mut self, disk: &Path, c: &mut Connection) {
        let thief = disk.join("thief");
        let _full = std::fs::write(&thief, vec![1; usize::try_from(free_bytes(disk)).unwrap()]);
        for _ in 0..20 {
            // These outgrow the zeros at the end of the log.
            c.call(&[&b"DEL"[..], &noise(0, 60_000)]).unwrap();
        }
        self.check(c);
        std::fs::remove_file(thief).unwrap();
    }

    fn free(&mut self, c: &mut Connection, is_flush: bool) {
        if is_flush {
            until("a flush", || ask(c, "FLUSHALL") == "OK");
            self.keys.clear();
        } else {
            let keys = self.draw(75);
            Model::insist(c, &keys, |n| line(format!("DEL key:{n}")));
            keys.iter().for_each(|n| _ = self.keys.remove(n));
        }
        until("the writes resume", || {
            std::thread::sleep(Duration::from_millis(100));
            self.write(c, 1).is_none()
        });
    }

    /// Every event occurs, in a drawn order.
    fn round(&mut self, servers: &mut impl Deployment, is_flush: bool) {
        let mut events = [0, 0, 1, 2, 3, 4];
        self.random.shuffle(&mut events);
        self.fill(&mut servers.connect());
        for event in events {
            self.event(servers, event);
        }
        let mut c = servers.connect();
        self.fill(&mut c);
        self.check(&mut c);
        self.free(&mut c, is_flush);
        self.check(&mut c);
    }
}

/// `NEOKV_TEST_SEED` draws another history.
fn seed() -> u64 {
    std::env::var("NEOKV_TEST_SEED").map_or(1, |seed| seed.parse().unwrap())
}

#[test]
fn a_server_is_filled_and_freed() {
    let test = "full_disks::seeded::a_server_is_filled_and_freed";
    let options = ["--disk-reserve=16mb", "--initial-regions=2"];
    let Some((_disk, mut server)) = on_disk(test, 64, &options) else { return };
    let mut model = Model::new(seed());
    for round in 0..short_or_long(3, 30) {
        model.round(&mut server, round % 3 == 1);
    }
}

#[test]
fn a_cluster_is_filled_and_freed() {
    if !sandbox::test("full_disks::seeded::a_cluster_is_filled_and_freed") {
        return;
    }
    let options = ["--proxy", "--raft-log-retention=0"];
    let (mut cluster, mut model) = (Scenario::start(2, &options), Model::new(seed()));
    // The store with room to spare gets the leaders, and must refuse for the others.
    for (dir, free) in cluster.dirs().iter().zip([200, 56, 56]) {
        leave_free(dir.parent().unwrap(), free * MIB);
    }
    for round in 0..short_or_long(2, 12) {
        // A store that misses the writes needs snapshots from the nearly full ones.
        let absent = (round + 2) % 3;
        cluster.kill(absent).unwrap();
        model.fill(&mut cluster.connect());
        cluster.restart(absent).unwrap();
        model.round(&mut cluster, round % 2 == 1);
        cluster.wait_until_whole().unwrap();
        cluster.compare_replicas().unwrap();
    }
    assert!(cluster.snapshots(2).unwrap() > 0);
}
