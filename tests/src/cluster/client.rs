//! A client of a cluster that tells what became of a command.
//!
//! ```text
//!   slot of the key ─▶ its leader, as CLUSTER SLOTS or the last MOVED said
//!      ├─ a reply                             Answered
//!      ├─ MOVED, TRYAGAIN, BUSY, no store …   certainly not done: again, until the patience ends
//!      └─ the connection broke, no reply,
//!         "outcome unknown"                   Unknown: perhaps done, perhaps later; not again
//! ```
//!
//! Most clients hide the difference, and send a write again that may have been done. One that looks
//! for lost and repeated writes must not.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use neokv_encoding::slot::{SlotRange, slot_of};
use neokv_resp::client::Value;

use crate::client::Connection;

/// How long a reply may take.
const ANSWER: Duration = Duration::from_secs(5);

/// For how long a command that was not done is sent again.
const PATIENCE: Duration = Duration::from_secs(20);

/// Pause before a command that was not done is sent again.
const PAUSE: Duration = Duration::from_millis(10);

/// Why a command was not sent.
const NO_ROUTE: &str = "no store says who leads it";

/// What became of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// A store has answered.
    Answered(Value),
    /// It had no effect, and will have none; with the last reason.
    NotDone(String),
    /// It may have had an effect, or may still have one.
    Unknown(String),
}

/// What an error says about its command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Refusal {
    /// Not done: this store leads.
    Moved(SocketAddr),
    /// Not done: perhaps later, perhaps elsewhere.
    Later,
    /// Perhaps done.
    Unknown,
    /// None: it is the answer.
    Answer,
}

/// A client with a connection to every store that it needs.
pub struct Client {
    /// Every store that it has heard of, the one to ask next for routes first.
    stores: VecDeque<SocketAddr>,
    /// Who leads which slots, as a store has said.
    routes: Vec<(SlotRange, SocketAddr)>,
    /// Who leads these slots, as a store has said since.
    moved: BTreeMap<u16, SocketAddr>,
    connections: BTreeMap<SocketAddr, Connection>,
    /// Whether it says READONLY, and asks each store in turn before it asks the leader.
    asks_replicas: bool,
    /// The token of its namespace; `None` for the default one.
    token: Option<&'static str>,
    /// The store that was sent the last pipeline.
    last: Option<SocketAddr>,
}

impl Client {
    /// A client that begins with these stores.
    pub fn new(stores: VecDeque<SocketAddr>) -> Client {
        let (routes, moved, connections) = Default::default();
        Client { stores, routes, moved, connections, asks_replicas: false, token: None, last: None }
    }

    /// The same client, whose reads are answered by any replica.
    #[must_use]
    pub fn asking_replicas(self) -> Client {
        Client { asks_replicas: true, connections: BTreeMap::new(), ..self }
    }

    /// The same client in the namespace of this token.
    #[must_use]
    pub fn with_token(self, token: &'static str) -> Client {
        Client { token: Some(token), connections: BTreeMap::new(), ..self }
    }

    /// The token of its namespace; `None` for the default one.
    pub fn token(&self) -> Option<&'static str> {
        self.token
    }

    /// Sends commands in one piece to the store that serves this key, and none of them again.
    /// Returns what became of each.
    pub fn pipeline(&mut self, key: &str, commands: &[Vec<String>]) -> Vec<Outcome> {
        let replica = if self.asks_replicas { self.next_store() } else { None };
        let Some(store) = replica.or_else(|| self.leader(slot_of(key.as_bytes()))) else {
            self.ask_for_routes();
            return vec![Outcome::NotDone(NO_ROUTE.to_owned()); commands.len()];
        };
        if let Err(error) = self.connection(store) {
            self.forget_routes();
            return vec![Outcome::NotDone(format!("{store}: {error}")); commands.len()];
        }
        self.last = Some(store);
        let outcomes = self.continue_pipeline(commands);
        if !matches!(outcomes.first(), Some(Outcome::Answered(_))) && replica.is_none() {
            self.forget_routes();
        }
        outcomes
    }

    /// Sends commands right after a pipeline, over the same connection or not at all: a new one
    /// would have forgotten a WATCH.
    pub fn continue_pipeline(&mut self, commands: &[Vec<String>]) -> Vec<Outcome> {
        let open = self.last.and_then(|store| Some((store, self.connections.get_mut(&store)?)));
        let Some((store, connection)) = open else {
            return vec![Outcome::NotDone("the connection is closed".to_owned()); commands.len()];
        };
        commands.iter().for_each(|words| connection.queue(words));
        let mut outcomes = Vec::new();
        let received = connection.flush().and_then(|()| {
            commands
                .iter()
                .try_for_each(|_| connection.receive().map(|it| outcomes.push(outcome(it))))
        });
        if let Err(error) = received {
            self.connections.remove(&store);
            outcomes.resize(commands.len(), Outcome::Unknown(format!("{store}: {error}")));
        }
        outcomes
    }

    /// Sends a command on this key to the leader of its slot.
    pub fn call(&mut self, key: &str, words: &[impl AsRef<[u8]>]) -> Outcome {
        let slot = slot_of(key.as_bytes());
        let end = Instant::now() + PATIENCE;
        let mut why = NO_ROUTE.to_owned();
        let mut replica = None;
        if self.asks_replicas {
            self.moved.remove(&slot);
            replica = self.next_store();
        }
        while Instant::now() < end {
            let Some(leader) = replica.take().or_else(|| self.leader(slot)) else {
                self.ask_for_routes();
                continue;
            };
            let reply = match self.connection(leader) {
                Ok(connection) => connection.call(words),
                Err(error) => {
                    why = format!("{leader}: {error}");
                    self.forget_routes();
                    continue;
                }
            };
            let text = match reply {
                Ok(Value::Error(text)) => text,
                Ok(value) => return Outcome::Answered(value),
                Err(error) => {
                    self.connections.remove(&leader);
                    self.forget_routes();
                    return Outcome::Unknown(format!("{leader}: {error}"));
                }
            };
            why = format!("{leader}: {text}");
            match refusal(&text) {
                Refusal::Moved(to) => self.follow(slot, to),
                Refusal::Later => self.forget_routes(),
                Refusal::Unknown => return Outcome::Unknown(why),
                Refusal::Answer => return Outcome::Answered(Value::Error(text)),
            }
        }
        Outcome::NotDone(why)
    }

    /// Sends a command that may take effect twice until a store answers it. `words` are the name,
    /// the key and further arguments.
    ///
    /// # Errors
    ///
    /// The answer is an error, or there is none for a minute.
    pub fn insist(&mut self, words: &[&str]) -> io::Result<Value> {
        let (key, end) = (words.get(1).copied().unwrap_or_default(), Instant::now() + 3 * PATIENCE);
        loop {
            match self.call(key, words) {
                Outcome::Answered(reply) if !reply.is_error() => return Ok(reply),
                Outcome::Unknown(_) | Outcome::NotDone(_) if Instant::now() < end => {}
                other => return Err(io::Error::other(format!("command on {key}: {other:?}"))),
            }
        }
    }

    fn leader(&self, slot: u16) -> Option<SocketAddr> {
        let route = self.routes.iter().find(|(slots, _)| slots.contains(slot));
        self.moved.get(&slot).or(route.map(|(_, leader)| leader)).copied()
    }

    /// Another store leads the slot.
    fn follow(&mut self, slot: u16, to: SocketAddr) {
        self.remember(to);
        if self.moved.insert(slot, to).is_some() {
            // Two stores that name each other are not asked all the time.
            std::thread::sleep(PAUSE);
        }
    }

    fn remember(&mut self, store: SocketAddr) {
        if !self.stores.contains(&store) {
            self.stores.push_back(store);
        }
    }

    /// Each store in turn.
    fn next_store(&mut self) -> Option<SocketAddr> {
        self.stores.pop_front().inspect(|store| self.stores.push_back(*store))
    }

    fn forget_routes(&mut self) {
        self.routes.clear();
        self.moved.clear();
    }

    /// Asks the next store who leads what, after a pause: it may have just said that it does not
    /// know.
    fn ask_for_routes(&mut self) {
        std::thread::sleep(PAUSE);
        let Some(store) = self.next_store() else { return };
        let asked = self.connection(store).and_then(|it| it.call(&["CLUSTER", "SLOTS"]));
        match asked {
            Ok(Value::Array(rows)) => {
                self.routes = rows.iter().filter_map(route).collect();
                let leaders: BTreeSet<_> = self.routes.iter().map(|(_, leader)| *leader).collect();
                leaders.into_iter().for_each(|leader| self.remember(leader));
            }
            Ok(_) => {}
            Err(_) => drop(self.connections.remove(&store)),
        }
    }

    /// A connection that was open a moment ago, so that a command is rarely lost on its way.
    fn connection(&mut self, store: SocketAddr) -> io::Result<&mut Connection> {
        let kept = self.connections.remove(&store);
        let open = match kept.filter(|kept| kept.is_open().unwrap_or(false)) {
            Some(kept) => kept,
            None => {
                let mut new = Connection::open_at(store, ANSWER)?;
                if let Some(token) = self.token
                    && let Value::Error(refusal) = new.call(&["AUTH", token])?
                {
                    return Err(io::Error::other(refusal));
                }
                if self.asks_replicas {
                    new.call(&["READONLY"])?;
                }
                new
            }
        };
        Ok(self.connections.entry(store).or_insert(open))
    }
}

/// A row of CLUSTER SLOTS: first slot, last slot, the leader's host, port and more, its replicas.
fn route(row: &Value) -> Option<(SlotRange, SocketAddr)> {
    let Value::Array(row) = row else { return None };
    let [Value::Integer(first), Value::Integer(last), Value::Array(leader), ..] = row.as_slice()
    else {
        return None;
    };
    let [host, Value::Integer(port), ..] = leader.as_slice() else { return None };
    let slots = SlotRange::new(u16::try_from(*first).ok()?, u16::try_from(last + 1).ok()?)?;
    Some((slots, SocketAddr::new(host.as_text()?.parse().ok()?, u16::try_from(*port).ok()?)))
}

/// The address in MOVED. Earlier releases put an IPv6 host in brackets.
fn moved_address(address: &str) -> Option<SocketAddr> {
    let (host, port) = address.rsplit_once(':')?;
    Some(SocketAddr::new(host.trim_matches(['[', ']']).parse().ok()?, port.parse().ok()?))
}

/// What a reply says about a command that is not sent again.
fn outcome(reply: Value) -> Outcome {
    let Value::Error(text) = reply else { return Outcome::Answered(reply) };
    match refusal(&text) {
        Refusal::Moved(_) | Refusal::Later => Outcome::NotDone(text),
        Refusal::Unknown => Outcome::Unknown(text),
        Refusal::Answer => Outcome::Answered(Value::Error(text)),
    }
}

/// A key whose slot is one of these.
pub fn key_in(slots: SlotRange) -> io::Result<String> {
    let keys = (0_u32..1_000_000).map(|number| format!("probe-{number}"));
    let mut fitting = keys.filter(|key| slots.contains(slot_of(key.as_bytes())));
    fitting.next().ok_or_else(|| io::Error::other(format!("no key is in the slots {slots}")))
}

fn refusal(text: &str) -> Refusal {
    let mut words = text.split(' ');
    match words.next() {
        Some("MOVED") => match words.nth(1).and_then(moved_address) {
            Some(address) => Refusal::Moved(address),
            None => Refusal::Later,
        },
        Some("TRYAGAIN" | "BUSY" | "CLUSTERDOWN" | "LOADING" | "OOM") => Refusal::Later,
        Some("ERR") if text.starts_with("ERR outcome unknown") => Refusal::Unknown,
        _ => Refusal::Answer,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_say_what_became_of_the_command() {
        let elsewhere = "10.0.0.12:6379".parse().unwrap();
        for (text, expected) in [
            ("MOVED 42 10.0.0.12:6379", Refusal::Moved(elsewhere)),
            ("MOVED 42 ::1:6379", Refusal::Moved("[::1]:6379".parse().unwrap())),
            ("TRYAGAIN the regions are changing; nothing happened", Refusal::Later),
            ("CLUSTERDOWN Hash slot not served", Refusal::Later),
            ("ERR outcome unknown: leader lost. It is not known", Refusal::Unknown),
            ("ERR value is not an integer or out of range", Refusal::Answer),
            ("WRONGTYPE Operation against a key", Refusal::Answer),
        ] {
            assert_eq!(refusal(text), expected, "{text}");
        }
    }

    #[test]
    fn routes_are_read() {
        let leader = Value::Array(vec![Value::Bulk("10.0.0.1".into()), Value::Integer(7000)]);
        let row = Value::Array(vec![Value::Integer(5), Value::Integer(16_383), leader]);
        let (slots, address) = route(&row).unwrap();
        assert!(slots.contains(5) && slots.contains(16_383) && !slots.contains(4));
        assert_eq!(address, "10.0.0.1:7000".parse().unwrap());
        assert_eq!(route(&Value::Array(Vec::new())), None);
    }
}
