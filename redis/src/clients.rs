//! The list of connections: CLIENT LIST, CLIENT KILL, the connection limit, and stopping.
//!
//! Every connection has a [`Client`], shared between its task and the list. The task writes what
//! others may want to see with relaxed stores, once per batch; nobody else writes there except to
//! [`Client::kill`]. The list itself is locked when a client comes or goes, and by those who look
//! at it. Their channels are in [`pubsub`].

mod description;
pub(crate) mod invalidations;
mod login;
pub mod pubsub;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::Waker;
use std::time::Instant;

use bytes::Bytes;
use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use tokio::sync::Notify;

pub(crate) use self::description::Progress;
use self::invalidations::{Invalidations, TrackingStatus};
use self::login::Login;
use crate::namespace::OPEN_NAMESPACE;
use crate::process::budget::{Budget, Reservation, Shares};

/// An empty push, which tells an embedded client that the next value is no reply. The protocol does
/// not tell that of a message in RESP2, or of a line of MONITOR.
pub(crate) const MESSAGE_MARK: &[u8] = b">0\r\n";

/// No command has been run yet.
const NO_COMMAND: usize = usize::MAX;

/// The ids that a proxy has for its clients. Ids stay below 2^53, and so exact in JavaScript and
/// Lua, for store ids up to 9,006.
const IDS_PER_STORE: u64 = 1_000_000_000_000;

/// The id before the first one of a proxy's clients. Every id fits a signed 64-bit reply.
fn id_base(store: u64) -> u64 {
    store % 9_000_000 * IDS_PER_STORE
}

/// Whether a client with this id can be connected to this proxy.
pub(crate) fn is_id_of(store: u64, id: u64) -> bool {
    id - id % IDS_PER_STORE == id_base(store)
}

/// What others may know about a connection.
pub struct Client {
    /// Its number, never used again in this process. The first is 1, except on a proxy.
    pub id: u64,
    /// The address it came from.
    pub peer: SocketAddr,
    /// The address it came to.
    pub local: SocketAddr,
    /// Whether that is the Sentinel port.
    pub(crate) is_for_sentinel: bool,
    /// See [`Client::is_embedded`].
    embedded: AtomicBool,
    /// When it came.
    pub since: Instant,
    /// Shared by all connections, for what they keep between commands.
    pub(crate) budget: Arc<Budget>,
    /// Its place among `maxclients`, which counts for its namespace.
    seat: Mutex<Reservation>,
    names: Mutex<ClientNames>,
    pub(crate) login: Login,
    pub(crate) progress: Progress,
    /// For keys that it has read, or those who redirect to it.
    pub(crate) invalidations: Invalidations,
    /// `None` unless it tracks.
    pub(crate) tracking: Mutex<Option<TrackingStatus>>,
    version: AtomicU8,
    readonly: AtomicBool,
    no_evict: AtomicBool,
    no_touch: AtomicBool,
    database: AtomicU8,
    /// Its channels, patterns and shard channels.
    subscriptions: Mutex<[u64; 3]>,
    blocking: Mutex<Blocking>,
    command: AtomicUsize,
    /// Milliseconds between `since` and its last command.
    active_ms: AtomicU64,
    input: AtomicUsize,
    output: AtomicUsize,
    /// It is to end when it has run the commands that it has received.
    closing: AtomicBool,
    /// It is to end before its next command.
    killed: AtomicBool,
    /// It runs commands, which may have resolved their databases.
    busy: AtomicBool,
    waker: AtomicWaker,
}

/// How CLIENT UNBLOCK ends a wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unblock {
    /// As if its time were over.
    Timeout,
    /// With an error.
    Error,
}

/// Whether a client waits in a blocking command.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Blocking {
    No,
    Yes,
    /// CLIENT PAUSE holds it back, which CLIENT UNBLOCK does not end.
    Paused,
    Unblocked(Unblock),
}

/// What a client says about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientNames {
    /// CLIENT SETNAME.
    pub name: Bytes,
    /// CLIENT SETINFO LIB-NAME.
    pub lib_name: Bytes,
    /// CLIENT SETINFO LIB-VER.
    pub lib_ver: Bytes,
}

impl Client {
    fn new(id: u64, peer: SocketAddr, local: SocketAddr, all: &Clients) -> Client {
        Client {
            id,
            peer,
            local,
            is_for_sentinel: all.sentinel_port.get() == Some(&local.port()),
            embedded: AtomicBool::new(false),
            since: Instant::now(),
            budget: Arc::clone(&all.budget),
            seat: Mutex::new(all.seats.charge(OPEN_NAMESPACE, 1)),
            names: Mutex::new(ClientNames::default()),
            login: Login::default(),
            progress: Progress::default(),
            invalidations: Invalidations::default(),
            tracking: Mutex::default(),
            version: AtomicU8::new(2),
            readonly: AtomicBool::new(false),
            no_evict: AtomicBool::new(false),
            no_touch: AtomicBool::new(false),
            database: AtomicU8::new(0),
            subscriptions: Mutex::default(),
            blocking: Mutex::new(Blocking::No),
            command: AtomicUsize::new(NO_COMMAND),
            active_ms: AtomicU64::new(0),
            input: AtomicUsize::new(0),
            output: AtomicUsize::new(0),
            closing: AtomicBool::new(false),
            killed: AtomicBool::new(false),
            busy: AtomicBool::new(false),
            waker: AtomicWaker::new(),
        }
    }

    /// Whether it is a connection of the embedded database. Such a client gets exactly one reply
    /// for each command, and [`MESSAGE_MARK`] before everything else.
    pub(crate) fn is_embedded(&self) -> bool {
        self.embedded.load(Ordering::Relaxed)
    }

    /// Makes it an embedded client, before it is served.
    pub(crate) fn embed(&self) {
        self.embedded.store(true, Ordering::Relaxed);
    }

    /// The namespace that the connection counts for: the default one until it authenticates.
    pub(crate) fn tenant(&self) -> u32 {
        self.seat.lock().namespace()
    }

    /// Counts the connection for a namespace from now on.
    pub(crate) fn set_tenant(&self, namespace: u32) {
        self.seat.lock().transfer(namespace);
    }

    /// Like [`Client::set_tenant`]. False if the namespace has its share of connections.
    pub(crate) fn try_set_tenant(&self, namespace: u32) -> bool {
        let mut seat = self.seat.lock();
        let before = seat.namespace();
        seat.transfer(namespace);
        let fits = before == namespace || seat.is_within_share();
        if !fits {
            seat.transfer(before);
        }
        fits
    }

    /// An empty reservation for what the connection keeps between commands.
    pub(crate) fn reservation(&self) -> Reservation {
        self.budget.reservation(self.tenant())
    }

    /// What the client calls itself.
    pub fn names(&self) -> ClientNames {
        self.names.lock().clone()
    }

    /// Changes what the client calls itself.
    pub fn rename(&self, change: impl FnOnce(&mut ClientNames)) {
        change(&mut self.names.lock());
    }

    /// Notes the protocol's version, 2 or 3.
    pub fn set_version(&self, version: u8) {
        self.version.store(version, Ordering::Relaxed);
    }

    /// Notes READONLY and READWRITE.
    pub fn set_readonly(&self, readonly: bool) {
        self.readonly.store(readonly, Ordering::Relaxed);
    }

    /// Notes CLIENT NO-EVICT.
    pub fn set_no_evict(&self, on: bool) {
        self.no_evict.store(on, Ordering::Relaxed);
    }

    /// Notes CLIENT NO-TOUCH.
    pub fn set_no_touch(&self, on: bool) {
        self.no_touch.store(on, Ordering::Relaxed);
    }

    pub(crate) fn is_no_touch(&self) -> bool {
        self.no_touch.load(Ordering::Relaxed)
    }

    /// Notes SELECT.
    pub fn set_database(&self, database: u8) {
        self.database.store(database, Ordering::Relaxed);
    }

    /// Notes the numbers of its channels, patterns and shard channels.
    pub fn set_subscriptions(&self, counts: [u64; 3]) {
        *self.subscriptions.lock() = counts;
    }

    /// Whether it has a subscription.
    pub fn is_subscribed(&self) -> bool {
        *self.subscriptions.lock() != [0; 3]
    }

    /// Notes that it runs commands, which SWAPDB must wait for.
    #[inline]
    pub(crate) fn begin_work(&self) {
        self.busy.store(true, Ordering::SeqCst);
    }

    /// Notes that it waits, and will resolve its database again afterwards.
    #[inline]
    pub(crate) fn end_work(&self) {
        self.busy.store(false, Ordering::Release);
    }

    /// Notes that it waits in a blocking command.
    pub fn block(&self) {
        let mut blocking = self.blocking.lock();
        if *blocking == Blocking::No {
            *blocking = Blocking::Yes;
        }
    }

    /// Notes that it waits for the end of CLIENT PAUSE.
    pub(crate) fn pause(&self) {
        *self.blocking.lock() = Blocking::Paused;
    }

    /// Notes that its blocking command has ended.
    pub fn resume(&self) {
        *self.blocking.lock() = Blocking::No;
    }

    /// Whether it waits in a blocking command, or for the end of a pause.
    pub fn is_blocked(&self) -> bool {
        matches!(*self.blocking.lock(), Blocking::Yes | Blocking::Paused)
    }

    /// Ends its wait: CLIENT UNBLOCK. False if it is not blocked.
    pub fn unblock(&self, how: Unblock) -> bool {
        let mut blocking = self.blocking.lock();
        let is_blocked = *blocking == Blocking::Yes;
        if is_blocked {
            *blocking = Blocking::Unblocked(how);
            self.wake();
        }
        is_blocked
    }

    /// How its wait is to end, after CLIENT UNBLOCK.
    pub fn unblocked(&self) -> Option<Unblock> {
        match *self.blocking.lock() {
            Blocking::Unblocked(how) => Some(how),
            Blocking::No | Blocking::Yes | Blocking::Paused => None,
        }
    }

    /// Wakes its task, which has called [`Client::poll_closing`].
    pub fn wake(&self) {
        self.waker.wake();
    }

    /// Notes the last command, as its position in the table, and the bytes in the buffers.
    pub fn note(&self, now: Instant, command: usize, input: usize, output: usize) {
        let active = now.saturating_duration_since(self.since).as_millis();
        self.active_ms.store(u64::try_from(active).unwrap_or(u64::MAX), Ordering::Relaxed);
        self.command.store(command, Ordering::Relaxed);
        self.input.store(input, Ordering::Relaxed);
        self.output.store(output, Ordering::Relaxed);
    }

    /// Asks the connection to end after what it is doing: when the server stops.
    pub fn close(&self) {
        self.closing.store(true, Ordering::Release);
        self.waker.wake();
    }

    /// Ends the connection: CLIENT KILL. It runs no further command. False if somebody has done so
    /// before.
    pub fn kill(&self) -> bool {
        let first = !self.killed.swap(true, Ordering::AcqRel);
        self.close();
        first
    }

    /// Whether it may run no further command.
    #[inline]
    pub fn is_killed(&self) -> bool {
        self.killed.load(Ordering::Acquire)
    }

    /// Whether the connection was asked to end. `waker` is woken if that happens later.
    pub fn poll_closing(&self, waker: &Waker) -> bool {
        self.waker.register(waker);
        self.closing.load(Ordering::Acquire)
    }

    /// Whether the connection was asked to end.
    pub fn is_closing(&self) -> bool {
        self.closing.load(Ordering::Acquire)
    }
}

/// The connections of a server.
pub struct Clients {
    /// The names of all commands; a client's last command is a position among them.
    commands: Vec<&'static str>,
    list: Mutex<BTreeMap<u64, Arc<Client>>>,
    count: AtomicUsize,
    last_id: AtomicU64,
    gone: Notify,
    /// For what they keep between commands.
    pub(crate) budget: Arc<Budget>,
    /// Counts the connections by namespace.
    seats: Arc<Budget>,
    /// Set when the Sentinel port is opened.
    pub(crate) sentinel_port: OnceLock<u16>,
}

impl Clients {
    /// Nobody is connected. `commands` are the names of all commands.
    #[must_use]
    pub fn new(commands: impl IntoIterator<Item = &'static str>) -> Clients {
        Clients::with_shares(commands, &Shares::default())
    }

    pub(crate) fn with_shares(
        commands: impl IntoIterator<Item = &'static str>,
        shares: &Shares,
    ) -> Clients {
        Clients {
            budget: Budget::new(shares.clients),
            seats: Budget::of_items(shares.connections),
            commands: commands.into_iter().collect(),
            list: Mutex::default(),
            count: AtomicUsize::new(0),
            last_id: AtomicU64::new(0),
            gone: Notify::new(),
            sentinel_port: OnceLock::new(),
        }
    }

    /// Gives clients ids that no other store gives. Call it before the first one connects.
    pub(crate) fn number_for(&self, store: u64) {
        self.last_id.store(id_base(store), Ordering::Relaxed);
    }

    /// Connections now.
    pub fn len(&self) -> usize {
        self.count.load(Ordering::Relaxed)
    }

    /// Whether nobody is connected.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// All connections but those that were killed, in the order in which they came.
    pub fn all(&self) -> Vec<Arc<Client>> {
        self.list.lock().values().filter(|client| !client.is_killed()).cloned().collect()
    }

    /// Whether a connection runs commands, also one that was killed.
    pub(crate) fn is_any_busy(&self) -> bool {
        self.list.lock().values().any(|client| client.busy.load(Ordering::SeqCst))
    }

    /// The connection with this number.
    pub fn get(&self, id: u64) -> Option<Arc<Client>> {
        self.list.lock().get(&id).cloned()
    }

    /// Takes a connection in, or `None` if there are `limit` already.
    pub fn admit(&self, limit: usize, peer: SocketAddr, local: SocketAddr) -> Option<Arc<Client>> {
        let mut list = self.list.lock();
        if list.len() >= limit {
            return None;
        }
        let id = self.last_id.fetch_add(1, Ordering::Relaxed) + 1;
        let client = Arc::new(Client::new(id, peer, local, self));
        list.insert(id, client.clone());
        self.count.store(list.len(), Ordering::Relaxed);
        Some(client)
    }

    /// Takes a connection out, at its end.
    pub fn remove(&self, id: u64) {
        let mut list = self.list.lock();
        list.remove(&id);
        self.count.store(list.len(), Ordering::Relaxed);
        if list.is_empty() {
            self.gone.notify_waiters();
        }
    }

    /// Asks all connections to end.
    pub fn close_all(&self) {
        for client in self.all() {
            client.close();
        }
    }

    /// Waits until the last connection has ended.
    pub async fn all_gone(&self) {
        loop {
            let gone = self.gone.notified();
            if self.is_empty() {
                return;
            }
            gone.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    #[test]
    fn the_limit_counts_those_who_are_there() {
        let clients = Clients::new(["ping"]);
        let first = clients.admit(2, address(1), address(9)).unwrap();
        let second = clients.admit(2, address(2), address(9)).unwrap();
        assert_eq!((first.id, second.id, clients.len()), (1, 2, 2));
        assert!(clients.admit(2, address(3), address(9)).is_none());
        clients.remove(first.id);
        let third = clients.admit(2, address(3), address(9)).unwrap();
        assert_eq!(clients.all().iter().map(|client| client.id).collect::<Vec<_>>(), [2, third.id]);
        assert!(clients.get(1).is_none() && clients.get(2).is_some());
    }

    /// Counts how often it is woken.
    #[derive(Default)]
    struct CountingWaker(AtomicUsize);

    impl std::task::Wake for CountingWaker {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn a_client_that_is_asked_to_end_is_woken() {
        let clients = Clients::new(["ping"]);
        let client = clients.admit(1, address(1), address(2)).unwrap();
        let counter = Arc::new(CountingWaker::default());
        let waker = Waker::from(counter.clone());
        assert!(!client.poll_closing(&waker));
        clients.close_all();
        assert_eq!(counter.0.load(Ordering::Relaxed), 1);
        assert!(client.poll_closing(&waker) && client.is_closing());
    }
}
