//! Pipelines of writes, each command to the leader of its slot.
//!
//! Every command of an import can be repeated without harm. So a command is sent again after any
//! temporary failure, even if its outcome is unknown, until nothing has succeeded for `--timeout`.

mod exchange;
mod reading;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::Receiver;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::BytesMut;
use neokv_encoding::slot::slot_of;
use neokv_inspect::online::Clients;
use neokv_inspect::show;
use neokv_resp::client::{Value, encode_command};

pub(crate) use self::exchange::Request;
use crate::error::{ErrorKind, MigrateError};
use crate::redis::{self, Connection, Credentials};
use crate::slot_map::SlotMap;
use crate::target::{Survey, WritePermit};

/// A batch is sent at this size, which is what a server proposes at once.
const BATCH_COMMANDS: usize = 4096;
const BATCH_BYTES: usize = 1 << 20;

/// The shortest time that a reply may take: renaming a large key rewrites it.
pub(crate) const MIN_REPLY_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// How the errors begin that may pass.
const TEMPORARY: [&str; 5] = ["TRYAGAIN", "BUSY ", "CLUSTERDOWN", THROTTLED, "ERR outcome unknown"];
const THROTTLED: &str = "THROTTLED";

/// Whether an error comes from a quota or from flow control. Such a target is slow, not stalled.
fn is_pushback(why: &str) -> bool {
    why.starts_with(THROTTLED) || why.starts_with("BUSY Region")
}

/// The reply to RENAME if an earlier attempt took effect, or if the key has expired meanwhile.
const RENAMED: &str = "ERR no such key";

/// How the reply to FUNCTION LOAD without REPLACE begins if the target has the library.
const LIBRARY_EXISTS: &str = "ERR Library '";

const AGAIN: &str = "fix the cause above, then run the same import again";

/// Commands for one database, whose order does not matter.
pub(crate) struct Batch {
    database: u64,
    bytes: BytesMut,
    commands: Vec<Queued>,
}

struct Queued {
    /// The key that is being imported. The command may name another one of its slot.
    key: Vec<u8>,
    slot: u16,
    bytes: Range<usize>,
}

impl Batch {
    pub(crate) fn new(database: u64) -> Batch {
        Batch { database, bytes: BytesMut::new(), commands: Vec::new() }
    }

    pub(crate) fn push(&mut self, key: &[u8], words: &[&[u8]]) {
        let start = self.bytes.len();
        encode_command(words, &mut self.bytes);
        let bytes = start..self.bytes.len();
        self.commands.push(Queued { key: key.to_vec(), slot: slot_of(key), bytes });
    }

    pub(crate) fn database(&self) -> u64 {
        self.database
    }

    /// The key of each command.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &[u8]> {
        self.commands.iter().map(|command| command.key.as_slice())
    }

    /// Its database, and a copy of its commands.
    pub(crate) fn encoded(&self) -> (u64, BytesMut) {
        (self.database, self.bytes.clone())
    }

    pub(crate) fn is_full(&self) -> bool {
        self.commands.len() >= BATCH_COMMANDS || self.bytes.len() >= BATCH_BYTES
    }
}

/// The stores that an import writes to. All senders share it.
pub struct Stores {
    ports: Vec<Clients>,
    credentials: Credentials,
    timeout: Duration,
    routes: Mutex<SlotMap>,
    has_failed: AtomicBool,
}

impl Stores {
    /// Begins with the leaders that a survey has found.
    pub fn new(
        survey: &Survey,
        credentials: Credentials,
        timeout: Duration,
        _: &dyn WritePermit,
    ) -> Result<Stores, MigrateError> {
        Stores::for_reading(survey, credentials, timeout)
    }

    /// The same for a dry run.
    pub fn for_reading(
        survey: &Survey,
        credentials: Credentials,
        timeout: Duration,
    ) -> Result<Stores, MigrateError> {
        let ports: Vec<Clients> = survey.stores.values().flatten().cloned().collect();
        if !survey.is_running || ports.is_empty() {
            return Err(MigrateError::Redis {
                address: survey.asked.clone(),
                why: "no server is running there, and an import needs one".into(),
            });
        }
        let addresses = ports.iter().map(|store| credentials.address(store));
        let addresses = addresses.collect::<Result<Vec<String>, MigrateError>>()?;
        let mut routes = SlotMap::new(addresses);
        for (slots, leader) in &survey.regions {
            let leader = leader.and_then(|store| survey.stores.get(&store)?.as_ref());
            let Some(leader) = leader else { continue };
            routes.assign(slots.start..slots.end, &credentials.address(leader)?);
        }
        let (routes, has_failed) = (Mutex::new(routes), AtomicBool::new(false));
        Ok(Stores { ports, credentials, timeout, routes, has_failed })
    }

    /// Begins with at least one address, and learns the leaders from redirections.
    pub(crate) fn at(
        addresses: Vec<String>,
        credentials: Credentials,
        timeout: Duration,
    ) -> Stores {
        let routes = Mutex::new(SlotMap::new(addresses));
        Stores { ports: Vec::new(), credentials, timeout, routes, has_failed: false.into() }
    }

    /// Sends batches until their queue is closed, or any worker has failed. Returns the sum of
    /// [`Sender::send`].
    pub(crate) fn work(&self, batches: &Mutex<Receiver<Batch>>) -> Result<u64, MigrateError> {
        let (mut sender, mut kept) = (Sender::new(self), 0);
        loop {
            let next = batches.lock().unwrap_or_else(PoisonError::into_inner).recv();
            let Some(batch) = next.ok().filter(|_| !self.has_failed.load(Ordering::Relaxed)) else {
                return Ok(kept);
            };
            kept += sender.send(&batch).inspect_err(|_| self.abort())?;
        }
    }

    /// A connection to the first store that accepts one, and its address.
    pub fn connect_to_any(&self) -> Result<(String, Connection), MigrateError> {
        let (addresses, timeout) = (self.routes().addresses().to_vec(), self.timeout);
        let connect = |address: &String| {
            let opened =
                Connection::open(address, &self.credentials, timeout.max(MIN_REPLY_TIMEOUT));
            opened.map(|connection| (address.clone(), connection))
        };
        let first = connect(&addresses.first().cloned().unwrap_or_default());
        addresses.iter().skip(1).fold(first, |found, address| found.or_else(|_| connect(address)))
    }

    /// How long nothing may succeed.
    pub(crate) fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Makes the workers drop the batches that are still queued.
    pub(crate) fn abort(&self) {
        self.has_failed.store(true, Ordering::Relaxed);
    }

    fn routes(&self) -> MutexGuard<'_, SlotMap> {
        self.routes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Groups commands by the address of their leader.
    fn split<'b>(&self, commands: Vec<&'b Queued>) -> Vec<(String, Vec<&'b Queued>)> {
        let routes = self.routes();
        let mut parts: BTreeMap<usize, Vec<&'b Queued>> = BTreeMap::new();
        for command in commands {
            parts.entry(routes.owner(command.slot)).or_default().push(command);
        }
        let address = |index: usize| routes.address(index).unwrap_or_default().to_owned();
        parts.into_iter().map(|(index, part)| (address(index), part)).collect()
    }

    /// Follows a MOVED, which may name the other port of a store that has two.
    fn redirect(&self, slot: u16, named: &str) -> Result<(), MigrateError> {
        let named = redis::with_brackets(named);
        let store = self.ports.iter().find(|it| it.address == named || it.tls_address == named);
        let address = store.map_or(Ok(named), |store| self.credentials.address(store))?;
        self.routes().assign(slot..slot.saturating_add(1), &address);
        Ok(())
    }
}

/// One thread's connections, each with the database that it has selected.
pub(crate) struct Sender<'a> {
    stores: &'a Stores,
    connections: BTreeMap<String, (Connection, u64)>,
    detour: Option<Detour<'a>>,
}

/// Runs batches in place of a [`Sender`].
type Detour<'a> = &'a (dyn Fn(&Batch) -> Result<(), MigrateError> + Sync);

/// The outcome of one attempt.
#[derive(Default)]
struct Round<'b> {
    again: Vec<&'b Queued>,
    kept: u64,
    /// The address and the text of the latest temporary failure.
    failure: (String, String),
}

impl<'a> Sender<'a> {
    pub(crate) fn new(stores: &'a Stores) -> Sender<'a> {
        Sender { stores, connections: BTreeMap::new(), detour: None }
    }

    /// The same sender, which hands its batches to `detour`.
    pub(crate) fn with_detour(self, detour: Detour<'a>) -> Sender<'a> {
        Sender { detour: Some(detour), ..self }
    }

    /// Checks that a store accepts this client, and has this database.
    pub(crate) fn probe(&mut self, database: u64) -> Result<(), MigrateError> {
        let (addresses, mut outcome) = (self.stores.routes().addresses().to_vec(), Ok(()));
        for address in addresses {
            outcome = self.connection(&address, database).map(drop);
            if !matches!(outcome, Err(MigrateError::Redis { .. })) {
                break;
            }
            self.connections.remove(&address);
        }
        outcome
    }

    /// Runs a batch. Returns how many of its commands did nothing because their key exists.
    pub(crate) fn send(&mut self, batch: &Batch) -> Result<u64, MigrateError> {
        if let Some(detour) = self.detour {
            return detour(batch).map(|()| 0);
        }
        let mut open: Vec<&Queued> = batch.commands.iter().collect();
        let (mut kept, mut stalled) = (0, None::<Instant>);
        loop {
            let before = open.len();
            let Round { again, kept: more, failure: (address, why) } = self.round(batch, open)?;
            kept += more;
            let Some(first) = again.first() else { return Ok(kept) };
            if again.len() < before || is_pushback(&why) {
                stalled = None;
            } else if stalled.get_or_insert_with(Instant::now).elapsed() >= self.stores.timeout {
                return Err(refused(address, &first.key, &why, AGAIN));
            }
            if stalled.is_some() || !why.starts_with("MOVED") {
                std::thread::sleep(RETRY_INTERVAL);
            }
            open = again;
        }
    }

    /// Writes to all stores before it reads from any, so that they work at the same time.
    fn round<'b>(
        &mut self,
        batch: &Batch,
        open: Vec<&'b Queued>,
    ) -> Result<Round<'b>, MigrateError> {
        let (parts, mut round) = (self.stores.split(open), Round::default());
        let sent: Vec<Result<(), MigrateError>> =
            parts.iter().map(|(address, part)| self.write(address, batch, part)).collect();
        for ((address, part), sent) in parts.into_iter().zip(sent) {
            let mut unanswered = part.as_slice();
            let outcome = sent.and_then(|()| {
                while let Some((command, rest)) = unanswered.split_first() {
                    let reply = self.connection(&address, batch.database)?.reply()?;
                    round.note(self.stores, &address, command, reply)?;
                    unanswered = rest;
                }
                Ok(())
            });
            match outcome {
                Ok(()) => {}
                Err(MigrateError::Redis { why, .. }) => {
                    self.connections.remove(&address);
                    self.stores.routes().avoid(&address);
                    round.again.extend_from_slice(unanswered);
                    round.failure = (address, why);
                }
                Err(error) => {
                    // They may have unread replies.
                    self.connections.clear();
                    return Err(error);
                }
            }
        }
        Ok(round)
    }

    fn write(
        &mut self,
        address: &str,
        batch: &Batch,
        part: &[&Queued],
    ) -> Result<(), MigrateError> {
        let connection = self.connection(address, batch.database)?;
        if part.len() == batch.commands.len() {
            return connection.send_encoded(&batch.bytes);
        }
        let mut bytes = Vec::new();
        for command in part {
            bytes.extend_from_slice(batch.bytes.get(command.bytes.clone()).unwrap_or_default());
        }
        connection.send_encoded(&bytes)
    }

    fn connection(
        &mut self,
        address: &str,
        database: u64,
    ) -> Result<&mut Connection, MigrateError> {
        let (connection, selected) = match self.connections.entry(address.to_owned()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(place) => {
                let timeout = self.stores.timeout.max(MIN_REPLY_TIMEOUT);
                place.insert((Connection::open(address, &self.stores.credentials, timeout)?, 0))
            }
        };
        if *selected != database {
            if let Value::Error(why) = connection.call(&["SELECT", &database.to_string()])? {
                // The server now refuses data commands until a SELECT succeeds.
                *selected = u64::MAX;
                return Err(MigrateError::Failed {
                    code: ErrorKind::Redis,
                    what: "the source has keys in a database that the target lacks",
                    place: address.to_owned(),
                    why: format!("database {database}: {why}"),
                    hint: "import one database at a time, with --database N --into-database 0",
                });
            }
            *selected = database;
        }
        Ok(connection)
    }
}

impl<'b> Round<'b> {
    fn note(
        &mut self,
        stores: &Stores,
        address: &str,
        command: &'b Queued,
        reply: Value,
    ) -> Result<(), MigrateError> {
        let leader = redis::moved(&reply).map(str::to_owned);
        let text = match reply {
            // Of SET NX and RENAMENX.
            Value::Nil | Value::Integer(0) => {
                self.kept += 1;
                return Ok(());
            }
            Value::Error(text) => text,
            _ => return Ok(()),
        };
        if let Some(leader) = &leader {
            stores.redirect(command.slot, leader)?;
        }
        if leader.is_some() || TEMPORARY.iter().any(|code| text.starts_with(code)) {
            self.again.push(command);
            self.failure = (address.to_owned(), text);
        } else if text.starts_with("BUSYKEY") || text.starts_with(LIBRARY_EXISTS) {
            self.kept += 1;
        } else if text.contains("too much data") {
            let hint = "the key is more than one command may write; use --in-place, or give the \
                        server more --memory";
            return Err(refused(address.to_owned(), &command.key, &text, hint));
        } else if text.contains("Bad data format") {
            let hint = "the value is invalid, such as a set with a repeated member; repair or \
                        delete the key in the source";
            return Err(refused(address.to_owned(), &command.key, &text, hint));
        } else if text != RENAMED {
            return Err(refused(address.to_owned(), &command.key, &text, AGAIN));
        }
        Ok(())
    }
}

fn refused(place: String, key: &[u8], why: &str, hint: &'static str) -> MigrateError {
    let why = format!("key {}: {why}", show::quoted(key));
    MigrateError::Failed {
        code: ErrorKind::Redis,
        what: "failed to import a key",
        place,
        why,
        hint,
    }
}
