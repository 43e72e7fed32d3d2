//! Clients that cache counters with `CLIENT TRACKING`, while another one increments them.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use neokv_resp::client::Value;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::{Checked, numbers, violation};
use crate::async_client::Connection;
use crate::scenario::{Scenario, Workload, pick};
use crate::session::{Call, Request, Session, classify, moved_to};
use crate::{clock, pace};

/// The documented time for which a cache may be stale.
const STALE_MS: u64 = 5000;

/// So many that a key often rests for longer than that: its next write would hide a lost message.
const KEYS: u8 = 16;
const TAG: &str = "{c}";

/// A cached reply.
struct Entry {
    key: String,
    read: Call,
    /// When the last PING was sent whose reply came before any invalidation.
    held_until: u64,
}

/// The keys that a call has incremented.
type Write = (Vec<String>, Call);

pub async fn run(scenario: &Scenario) -> Checked {
    let readers = join_all((0..3).map(|_| read(scenario)));
    let (writes, entries) = tokio::join!(write(Session::new(scenario)), readers);
    entries.iter().flatten().try_for_each(|entry| check(entry, &writes))
}

fn draw_key(session: &mut Session) -> String {
    format!("{TAG}{}", session.rng.u8(..KEYS))
}

async fn write(mut session: Session) -> Vec<Write> {
    let mut writes = Vec::new();
    while pace::next_turn(1500).await {
        let keys = Vec::from_iter((0..session.rng.u8(1..=2)).map(|_| draw_key(&mut session)));
        let commands = Vec::from_iter(keys.iter().map(|key| format!("INCR {key}")));
        let request = match keys.len() {
            1 => Request::plain(commands.concat()),
            _ => Request::atomic(&mut session.rng, TAG, &commands, false),
        };
        writes.push((keys, session.call(TAG, request).await));
    }
    writes
}

/// One connection, and what it has cached.
struct Cache {
    connection: Connection<TcpStream>,
    host: usize,
    entries: BTreeMap<String, Entry>,
    dropped: Vec<Entry>,
    moved_to: Option<usize>,
    /// Whether its pipelines have a write before their reads, which those must not join.
    writes_first: bool,
}

async fn read(scenario: &Scenario) -> Vec<Entry> {
    let (mut session, mut all, mut next) = (Session::new(scenario), Vec::new(), None);
    let tracking =
        pick(&mut session.rng, ["CLIENT TRACKING ON", "CLIENT TRACKING ON BCAST PREFIX {c}"]);
    session.greeting.extend(["HELLO 3", tracking]);
    while pace::next_turn(400).await {
        let host = next.take().unwrap_or(session.rng.usize(scenario.stores()));
        let Some(connection) = session.connect(host).await else { continue };
        let (entries, dropped, moved_to) = Default::default();
        let writes_first = scenario.data_path.workloads.contains(&Workload::Pipelines);
        let mut cache = Cache { connection, host, entries, dropped, moved_to, writes_first };
        // What is cached stays after a redirection, so the former leader must invalidate it.
        while pace::next_turn(300).await
            && let Ok(Some(())) = timeout(Duration::from_secs(2), cache.turn(&mut session)).await
            && (cache.moved_to.is_none() || !cache.entries.is_empty())
        {}
        next = cache.moved_to;
        all.extend(cache.dropped.into_iter().chain(cache.entries.into_values()));
    }
    all
}

impl Cache {
    /// Pings, and reads some keys that are not cached. `None` if the connection has failed.
    async fn turn(&mut self, session: &mut Session) -> Option<()> {
        let mut keys = Vec::from_iter((0..session.depth()).map(|_| draw_key(session)));
        keys.retain(|key| !self.entries.contains_key(key));
        let called = clock::now_ms();
        self.connection.queue(&["PING"]);
        if self.writes_first {
            self.connection.queue(&["INCR", &format!("{TAG}turns")]);
        }
        for key in &keys {
            match session.rng.u8(..4) {
                0 => self.connection.queue(&[
                    "EVAL_RO",
                    "return redis.call('GET', KEYS[1])",
                    "1",
                    key,
                ]),
                _ => self.connection.queue(&["GET", key]),
            }
        }
        self.connection.flush().await.ok()?;
        self.receive().await?;
        self.entries.values_mut().for_each(|entry| entry.held_until = called);
        if self.writes_first {
            self.receive().await?;
        }
        for key in keys {
            let (request, reply) =
                (Request::plain(format!("GET {key}")), classify(self.receive().await?));
            let read = Call { request, host: self.host, called, ended: clock::now_ms(), reply };
            self.moved_to = moved_to(&read);
            if read.is_done() {
                self.dropped.extend(
                    self.entries.insert(key.clone(), Entry { key, read, held_until: called }),
                );
            }
        }
        Some(())
    }

    /// The next reply, after the invalidations before it.
    async fn receive(&mut self) -> Option<Value> {
        loop {
            let message = match self.connection.receive().await.ok()? {
                Value::Push(message) => message,
                reply => return Some(reply),
            };
            let is_named = |key: &String, _: &mut Entry| match message.last() {
                Some(Value::Array(keys)) => keys.iter().any(|it| it.as_text() == Some(key)),
                _ => true,
            };
            self.dropped.extend(self.entries.extract_if(.., is_named).map(|(_, entry)| entry));
        }
    }
}

fn check(Entry { key, read, held_until }: &Entry, writes: &[Write]) -> Checked {
    let cached = numbers(read)?.first().copied().unwrap_or(0);
    for (keys, write) in writes.iter().filter(|(keys, _)| keys.contains(key)) {
        if !keys.iter().zip(numbers(write)?).any(|(it, count)| it == key && count > cached) {
            continue;
        } else if write.precedes(read) {
            return violation("a stale read", [write, read]);
        } else if write.ended + STALE_MS < *held_until {
            return violation(
                &format!("a cache is stale: no invalidation until {held_until} ms"),
                [read, write],
            );
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workloads::testing::{assert_violates, call};

    #[test]
    fn an_old_value_may_be_held_for_five_seconds() {
        let writes = [(vec!["a".into(), "b".into()], call(20..30, "[9,2]"))];
        let checked = |at, value, held_until| {
            check(&Entry { key: "b".into(), read: call(at..at + 5, value), held_until }, &writes)
        };
        assert_eq!((checked(0, "1", 5030), checked(40, "2", 9000)), (Ok(()), Ok(())));
        assert_violates(checked(0, "1", 5031), "a cache is stale", 2);
        assert_violates(checked(40, "null", 40), "a stale read", 2);
    }
}
