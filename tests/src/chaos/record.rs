//! Clients that write down what they asked, what they were answered, and when.
//!
//! A key serves for some operations, then the next one takes its place: the checker has to try many
//! orders where many outcomes are unknown, so no key should see many faults. No key is forgotten:
//! all of them are read at the end.
//!
//! Clients of all namespaces use the same key names. In the history a key is preceded by the token
//! of its namespace, so a write that leaks into another one shows as a value that nobody wrote.

use std::collections::BTreeMap;
use std::io;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use fastrand::Rng;
use neokv_check::history::{Answer, Command, Operation};

use super::workload::{USES, Use, answer, words};
use crate::cluster::client::{Client, Outcome};

/// Operations that a key serves for, about.
const OPERATIONS: u64 = 300;
/// How often a key is read at the end until the outcome is known.
const READS: u32 = 5;
/// Longest pause between two operations of a client: a machine with few cores has to run the stores
/// as well.
const PAUSE_US: u64 = 4_000;
/// One request in this many is a pipeline.
const PIPELINES: u8 = 8;

/// What all clients share.
pub struct Load {
    /// The recorder's zero.
    began: Instant,
    /// The same in milliseconds since 1970.
    epoch_ms: u64,
    /// Operations that were begun.
    begun: AtomicU64,
    /// Operations that a store has answered.
    answered: AtomicU64,
    /// Operations that certainly had no effect.
    not_done: AtomicU64,
    /// Operations whose outcome nobody knows.
    unknown: AtomicU64,
    /// Whether the clients ask nothing for now.
    rests: AtomicBool,
    ends: AtomicBool,
}

/// How many operations became what.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// A store has answered them.
    pub answered: u64,
    /// They certainly had no effect.
    pub not_done: u64,
    /// Nobody knows.
    pub unknown: u64,
    /// They are under way.
    pub in_flight: u64,
}

impl Load {
    /// A load whose time begins now.
    pub fn new() -> io::Result<Load> {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).map_err(io::Error::other)?;
        let (begun, answered, not_done, unknown, rests, ends) = Default::default();
        Ok(Load {
            began: Instant::now(),
            epoch_ms: u64::try_from(since.as_millis()).map_err(io::Error::other)?,
            begun,
            answered,
            not_done,
            unknown,
            rests,
            ends,
        })
    }

    /// Microseconds since the recorder's zero.
    fn now(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    /// Whether the clients go on: all stop when one is given an impossible answer.
    pub fn is_running(&self) -> bool {
        !self.ends.load(Ordering::SeqCst)
    }

    /// Stops the clients, or lets them go on.
    pub(super) fn set_resting(&self, rests: bool) {
        self.rests.store(rests, Ordering::SeqCst);
    }

    /// Whether the clients ask nothing for now.
    pub(super) fn is_resting(&self) -> bool {
        self.rests.load(Ordering::SeqCst)
    }

    /// How far the clients are.
    pub fn counts(&self) -> Counts {
        let read = |count: &AtomicU64| count.load(Ordering::SeqCst);
        let (answered, not_done) = (read(&self.answered), read(&self.not_done));
        let unknown = read(&self.unknown);
        // Read last: what has ended since is not counted twice.
        let in_flight = read(&self.begun).saturating_sub(answered + not_done + unknown);
        Counts { answered, not_done, unknown, in_flight }
    }

    /// The key of this use that serves now.
    fn key(&self, of: Use) -> String {
        let all = OPERATIONS * USES.len() as u64;
        format!("{}-{}", of.name(), self.begun.load(Ordering::SeqCst) / all)
    }
}

/// Lets these clients ask while something happens, and adds what they write down to the history.
///
/// # Errors
///
/// A client was answered what no such key answers.
pub fn record<T>(
    load: &Load,
    clients: Vec<Client>,
    random: &mut Rng,
    history: &mut Vec<Operation>,
    during: impl FnOnce() -> T,
) -> io::Result<T> {
    std::thread::scope(|scope| {
        let start = |(process, client)| {
            let random = random.fork();
            let recorder = Recorder { process, client, load, history: Vec::new() };
            scope.spawn(move || {
                recorder.run(random).inspect_err(|_| load.ends.store(true, Ordering::SeqCst))
            })
        };
        let running: Vec<_> = (1..).zip(clients).map(start).collect();
        // The scope waits for the clients, so they must stop also after a panic.
        let happened = std::panic::catch_unwind(AssertUnwindSafe(during));
        load.ends.store(true, Ordering::SeqCst);
        let happened = happened.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        for client in running {
            let recorded = client.join().map_err(|_| io::Error::other("a client panicked"))?;
            history.append(&mut recorded?);
        }
        Ok(happened)
    })
}

/// Reads every key of the client's namespace in a history once more, and adds that to it.
///
/// # Errors
///
/// A key that cannot be read.
pub fn read_all(load: &Load, client: Client, history: &mut Vec<Operation>) -> io::Result<()> {
    let mut reader = Recorder { process: 0, client, load, history: Vec::new() };
    let prefix = reader.prefix();
    let keys = history.iter().filter_map(|it| it.key.strip_prefix(&prefix));
    let keys: BTreeMap<&str, Use> = keys.filter_map(|key| Some((key, Use::of(key)?))).collect();
    for (key, of) in keys {
        let mut tries = 0..READS;
        while reader.ask(key, of.look())?.is_none() {
            tries
                .next()
                .ok_or_else(|| io::Error::other(format!("{prefix}{key} cannot be read")))?;
        }
    }
    history.append(&mut reader.history);
    Ok(())
}

/// One client with its part of the history.
struct Recorder<'a> {
    /// Its number.
    process: u64,
    client: Client,
    load: &'a Load,
    /// What it has written down.
    history: Vec<Operation>,
}

impl Recorder<'_> {
    /// Asks one thing after the other until the load ends.
    fn run(mut self, mut random: Rng) -> io::Result<Vec<Operation>> {
        let (load, process) = (self.load, self.process);
        let mut values = (0_u64..).map(|number| format!("{process}.{number}"));
        let mut draw = |of: Use, key: &str, random: &mut Rng| {
            (key.to_owned(), of.draw(random, values.next().unwrap_or_default(), load.now()))
        };
        while load.is_running() {
            let [Some(of), Some(other)] = [(); 2].map(|()| random.choice(USES)) else { break };
            let (key, other_key) = (load.key(of), load.key(other));
            if load.rests.load(Ordering::SeqCst) {
                std::thread::sleep(Duration::from_millis(20));
            } else if random.u8(..PIPELINES) == 0 {
                // The other key is usually in another Region.
                let keys = [(of, &key), (other, &other_key), (of, &key), (of, &key)];
                self.pipeline(keys.map(|(of, key)| draw(of, key, &mut random)).into())?;
            } else {
                self.ask(&key, draw(of, &key, &mut random).1)?;
            }
            std::thread::sleep(Duration::from_micros(random.u64(..PAUSE_US)));
        }
        Ok(self.history)
    }

    /// What precedes its keys in the history.
    fn prefix(&self) -> String {
        self.client.token().map(|token| format!("{token}/")).unwrap_or_default()
    }

    /// Asks one thing, and returns the answer if there is one.
    fn ask(&mut self, key: &str, command: Command) -> io::Result<Option<Answer>> {
        let words = words(key, &command, self.load.epoch_ms);
        self.load.begun.fetch_add(1, Ordering::SeqCst);
        let called = self.load.now();
        let outcome = self.client.call(key, &words);
        self.write_down(called, key, command, &outcome)
    }

    /// Asks several things at once. The checker takes them as concurrent, so their order is checked
    /// here.
    fn pipeline(&mut self, asked: Vec<(String, Command)>) -> io::Result<()> {
        let Some((first, _)) = asked.first() else { return Ok(()) };
        let lines = asked.iter().map(|(key, command)| words(key, command, self.load.epoch_ms));
        let lines: Vec<_> = lines.collect();
        self.load.begun.fetch_add(asked.len() as u64, Ordering::SeqCst);
        let called = self.load.now();
        let outcomes = self.client.pipeline(first, &lines);
        let mut sizes = BTreeMap::new();
        for ((key, command), outcome) in asked.into_iter().zip(&outcomes) {
            let answer = self.write_down(called, &key, command, outcome)?;
            let Some(size) = answer.and_then(|it| Use::of(&key)?.size(&it)) else { continue };
            if sizes.insert(key, size).is_some_and(|before| before > size) {
                let why = format!("a pipeline was reordered: {lines:?} gave {outcomes:?}");
                return Err(io::Error::other(why));
            }
        }
        Ok(())
    }

    /// Adds an operation to the history, unless it certainly had no effect. Returns its answer.
    fn write_down(
        &mut self,
        called: u64,
        key: &str,
        command: Command,
        outcome: &Outcome,
    ) -> io::Result<Option<Answer>> {
        let (now, name) = (self.load.now(), self.prefix() + key);
        let (count, answer) = match outcome {
            Outcome::Answered(reply) => {
                let wrong =
                    || io::Error::other(format!("{name}: {command} was answered {reply:?}"));
                (&self.load.answered, Some(answer(key, &command, reply).ok_or_else(wrong)?))
            }
            Outcome::Unknown(_) => (&self.load.unknown, None),
            Outcome::NotDone(_) => {
                self.load.not_done.fetch_add(1, Ordering::SeqCst);
                return Ok(None);
            }
        };
        count.fetch_add(1, Ordering::SeqCst);
        let (process, answered) = (self.process, answer.as_ref().map(|_| now));
        let known = answer.clone();
        self.history.push(Operation { process, called, answered, key: name, command, answer });
        Ok(known)
    }
}
