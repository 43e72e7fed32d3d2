//! A light load for the playground, with a hot spot that moves so that a heat map has a shape.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use crate::error::CliError;
use crate::redis::{self, Connection, Credentials};

/// Number of clients, each a thread.
const CLIENTS: usize = 4;

/// Pause of a client between its commands.
const PAUSE: Duration = Duration::from_millis(5);

/// How long a client waits for a store, which may be paused.
const TIMEOUT: Duration = Duration::from_millis(500);

/// Seconds for which one slot is hot.
const HOT_SECONDS: u64 = 20;

/// The clients. They stop when this is dropped, and their keys expire after 10 minutes.
pub(super) struct Traffic {
    _addresses: Arc<Vec<String>>,
}

impl Traffic {
    /// Starts clients of the stores at these addresses.
    pub(super) fn start(addresses: Vec<String>) -> Traffic {
        let addresses = Arc::new(addresses);
        for _ in 0..CLIENTS {
            let addresses = Arc::downgrade(&addresses);
            std::thread::spawn(move || client(&addresses));
        }
        Traffic { _addresses: addresses }
    }
}

fn client(addresses: &Weak<Vec<String>>) {
    let (began, mut connections) = (Instant::now(), BTreeMap::new());
    let mut leader: Option<String> = None;
    while let Some(any) = addresses.upgrade().and_then(|all| fastrand::choice(&*all).cloned()) {
        let key = match fastrand::u8(..3) {
            0 => format!("load:{{hot{}}}", began.elapsed().as_secs() / HOT_SECONDS),
            _ => format!("load:{}", fastrand::u32(..2000)),
        };
        let (get, set) = (["GET", &key], ["SET", &key, "some value", "EX", "600"]);
        let words: &[&str] = if fastrand::u8(..4) == 0 { &get } else { &set };
        let first = leader.take().unwrap_or(any);
        let outcome = send(&mut connections, &first, words).and_then(|moved| match moved {
            Some(next) => send(&mut connections, &next, words).map(|_| next),
            None => Ok(first),
        });
        // Failures are what the playground is for.
        leader = outcome.inspect_err(|_| connections.clear()).ok();
        std::thread::sleep(PAUSE);
    }
}

/// Sends a command, and returns the address of a `MOVED` reply.
fn send(
    connections: &mut BTreeMap<String, Connection>,
    address: &str,
    words: &[&str],
) -> Result<Option<String>, CliError> {
    let connection = match connections.entry(address.into()) {
        Entry::Occupied(open) => open.into_mut(),
        Entry::Vacant(new) => {
            new.insert(Connection::open(address, &Credentials::default(), TIMEOUT)?)
        }
    };
    Ok(redis::moved(&connection.call(words)?).map(str::to_owned))
}
