//! Redis clients that write down what they ask and what they are answered.
//!
//! Every write to a shared key also returns what was there, so the next command shows a write that
//! was lost. One client adds keys, which makes Regions split.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddrV4;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use neokv_check::history::{Answer, Command, Operation};
use neokv_resp::client::Value;
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use crate::async_client::Connection;
use crate::machine::CLIENT_PORT;
use crate::network::{self, address};
use crate::scenario::{FAULTS, Scenario};
use crate::{clock, pace};

/// How long a client waits for a reply.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The keys that all clients share.
pub const SHARED_KEYS: u8 = 8;

/// Errors after which the command has had no effect.
pub const REFUSALS: [&str; 5] = ["MOVED ", "TRYAGAIN ", "CLUSTERDOWN ", "BUSY ", "OOM "];

/// `GETSET` as a script, which the leader evaluates before it proposes.
const SWAP: &str =
    "local old = redis.call('GET', KEYS[1]) redis.call('SET', KEYS[1], ARGV[1]) return old";

/// What all clients have written down.
pub type History = Arc<Mutex<Vec<Operation>>>;

/// One client.
pub struct Client {
    id: u64,
    rng: Rng,
    stores: Range<usize>,
    avoids_evaluation: bool,
    history: History,
    connections: BTreeMap<SocketAddrV4, Connection<TcpStream>>,
    /// The store that has served a key last.
    leaders: BTreeMap<String, SocketAddrV4>,
}

impl Client {
    pub fn new(id: u64, scenario: &Scenario, history: History) -> Client {
        let (stores, avoids_evaluation) = (scenario.stores(), scenario.data_path.avoids_evaluation);
        let (rng, (connections, leaders)) = (clock::draw(Rng::fork), Default::default());
        Client { id, rng, stores, avoids_evaluation, history, connections, leaders }
    }

    /// Reads and writes the shared keys for ever, with pauses of up to `rest_ms` after the faults.
    pub async fn share_keys(mut self, rest_ms: u64) {
        for number in 0u64.. {
            let key = format!("k{}", self.rng.u8(..SHARED_KEYS));
            let swap = Command::Swap(format!("{}.{number}", self.id));
            let command = if self.rng.bool() { swap } else { Command::Get };
            self.run(&key, command).await;
            // Once the faults are over, the load only shows whether the scheduler rests under it.
            let longest = if clock::now_ms() < FAULTS.end { 200 } else { rest_ms };
            sleep(Duration::from_millis(self.rng.u64(..longest))).await;
        }
    }

    /// Adds keys until the faults end.
    pub async fn add_keys(mut self) {
        while clock::now_ms() < FAULTS.end {
            self.run(&format!("n{}", clock::now_ms()), Command::Set("v".into())).await;
            sleep(Duration::from_millis(250)).await;
        }
    }

    /// Reads every key of the history.
    ///
    /// # Errors
    /// A key that no store serves.
    pub async fn read_all(mut self) -> Result<(), String> {
        let keys: BTreeSet<String> = self.history.lock().iter().map(|it| it.key.clone()).collect();
        for key in keys {
            let give_up = clock::now_ms() + 20_000;
            while self.run(&key, Command::Get).await.is_none() {
                if clock::now_ms() > give_up {
                    return Err(format!("no store serves the key {key}"));
                }
                sleep(Duration::from_millis(20)).await;
            }
        }
        Ok(())
    }

    /// Runs a command, and follows a redirection.
    pub async fn run(&mut self, key: &str, command: Command) -> Option<Answer> {
        pace::unless_quiet().await;
        let any = address(any_store(&mut self.rng, &self.stores), CLIENT_PORT);
        // Clients also ask stores that have led before: those must not answer from old data.
        let mut store = self.leaders.remove(key).filter(|_| self.rng.u8(..8) > 0).unwrap_or(any);
        for _ in 0..3 {
            let mut connection = match self.connections.remove(&store) {
                Some(connection) => connection,
                None => connect(store).await.ok()?,
            };
            // Written down before it is sent: the run may end before the reply.
            let at = self.record(key, &command);
            let words = words(key, &command, !self.avoids_evaluation);
            let reply = timeout(TIMEOUT, call(&mut connection, &words)).await.ok()?.ok()?;
            self.connections.insert(store, connection);
            let mut history = self.history.lock();
            let operation = history.get_mut(at)?;
            let answer = match reply {
                Value::Error(error) if REFUSALS.iter().any(|code| error.starts_with(code)) => {
                    // A read without an answer says nothing.
                    operation.command = Command::Get;
                    store = error.strip_prefix("MOVED ")?.split_once(' ')?.1.parse().ok()?;
                    continue;
                }
                Value::Simple(_) => Answer::Ok,
                Value::Nil => Answer::Nil,
                Value::Bulk(value) => Answer::Value(String::from_utf8_lossy(&value).into()),
                _ => return None,
            };
            (operation.answered, operation.answer) = (Some(clock::now_ms()), Some(answer.clone()));
            self.leaders.insert(key.into(), store);
            return Some(answer);
        }
        None
    }

    fn record(&self, key: &str, command: &Command) -> usize {
        let (process, called, key, command) =
            (self.id, clock::now_ms(), key.into(), command.clone());
        let mut history = self.history.lock();
        history.push(Operation { process, called, answered: None, key, command, answer: None });
        history.len() - 1
    }
}

/// A store to ask. After the faults, clients know which ones are lost for good.
pub fn any_store(rng: &mut Rng, stores: &Range<usize>) -> usize {
    let lost = if clock::now_ms() > FAULTS.end {
        network::with(|it| it.powerless())
    } else {
        BTreeSet::new()
    };
    rng.choice(Vec::from_iter(stores.clone().filter(|host| !lost.contains(host))))
        .unwrap_or(stores.start)
}

fn words<'a>(key: &'a str, command: &'a Command, has_scripts: bool) -> Vec<&'a str> {
    match command {
        Command::Set(value) => vec!["SET", key, value],
        Command::Swap(value) if has_scripts && value.ends_with(['0', '5']) => {
            vec!["EVAL", SWAP, "1", key, value]
        }
        Command::Swap(value) => vec!["GETSET", key, value],
        _ => vec!["GET", key],
    }
}

/// Asks a store to shut down.
pub async fn shut_down(host: usize) {
    if let Ok(mut connection) = connect(address(host, CLIENT_PORT)).await {
        let _closes = timeout(TIMEOUT, call(&mut connection, &["SHUTDOWN"])).await;
    }
}

pub async fn connect(store: SocketAddrV4) -> io::Result<Connection<TcpStream>> {
    TcpStream::connect(store).await.map(Connection::over)
}

pub async fn call(connection: &mut Connection<TcpStream>, words: &[&str]) -> io::Result<Value> {
    connection.queue(words);
    connection.flush().await?;
    connection.receive().await
}
