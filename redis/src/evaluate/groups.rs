//! Requests that share a spanning transaction, and the queue in which they meet.
//!
//! A request that must wait for a key enters the queue. The next transaction of this store that
//! gets one of its keys takes it along. So a group grows with the wait that it would have had.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use neokv_raftstore::Caller;
use neokv_resp::Reply;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::joined::has_only_short_reads;
use crate::command::Handler;
use crate::machine::LogCommand;
use crate::peers::rpc::Requester;

/// Maximum requests of a group, and of their declared keys. A single request may have more keys.
pub(crate) const MAX_REQUESTS: usize = 512;
pub(crate) const MAX_KEYS: usize = 8192;

/// Set once a kill or the time limit has ended a run of a request: the error in place of another.
pub(crate) type Stopped = Arc<OnceLock<Reply>>;

/// Requests in the order in which they run. The first four lists have an item for each.
#[derive(Clone, Default)]
pub(crate) struct Requests {
    /// Commands, scripts or transactions, without their watches.
    pub(crate) commands: Vec<LogCommand>,
    pub(super) requesters: Vec<Option<Requester>>,
    pub(crate) stopped: Vec<Stopped>,
    /// Whether each has [joined](super::joined) the others, and comes back if it reads too much.
    pub(super) budgeted: Vec<bool>,
    /// Their clients, each with the time at which it has asked.
    pub(crate) clients: Vec<(Caller, Instant)>,
    /// The token of each WATCH, and its keys by their rows in `metadata`, sorted by the first keys.
    watches: Vec<(u64, Vec<Bytes>)>,
    /// Whether another client's broken watch has cost them a round. That must not happen again.
    pub(crate) avoids_watches: bool,
}

impl Requests {
    /// A single request of an ordinary client.
    pub(crate) fn one(command: LogCommand) -> Requests {
        let mut requests = Requests::default();
        requests.push(command, None);
        requests
    }

    pub(crate) fn len(&self) -> usize {
        self.commands.len()
    }

    /// Adds a request of the same client. The first one must get a reply, so it has no budget.
    pub(crate) fn push(&mut self, command: LogCommand, requester: Option<Requester>) {
        self.budgeted.push(!self.commands.is_empty() && has_only_short_reads(&command));
        self.commands.push(command);
        self.requesters.push(requester);
        self.stopped.push(Stopped::default());
    }

    /// Gives a single request its watches.
    pub(crate) fn watch(&mut self, watches: &[(u64, Vec<Bytes>)]) {
        assert_eq!(self.len(), 1, "a watch must guard one request");
        self.watches = watches.to_vec();
        self.sort_watches();
    }

    fn sort_watches(&mut self) {
        self.watches.sort_by(|one, other| one.1.first().cmp(&other.1.first()));
    }

    /// The token of each WATCH, and its keys.
    pub(crate) fn watches(&self) -> &[(u64, Vec<Bytes>)] {
        &self.watches
    }

    /// The keys of all watches.
    pub(crate) fn watched_keys(&self) -> impl Iterator<Item = &Bytes> {
        self.watches.iter().flat_map(|(_, keys)| keys)
    }

    pub(crate) fn has_watches(&self) -> bool {
        !self.watches.is_empty()
    }

    fn avoid(&self, other: &Requests) -> bool {
        self.avoids_watches && other.has_watches()
    }

    /// The tokens of the watches that are wholly among these sorted keys.
    pub(crate) fn watches_of(&self, keys: &[Bytes]) -> Vec<u64> {
        let first = self.watches.partition_point(|it| it.1.first() < keys.first());
        let near = self.watches.iter().skip(first).take_while(|it| it.1.first() <= keys.last());
        let is_among = |watched: &[Bytes]| watched.iter().all(|it| keys.binary_search(it).is_ok());
        near.filter(|it| is_among(&it.1)).map(|it| it.0).collect()
    }

    /// Whether they can write no key but those that they declare.
    fn write_declared_keys(&self) -> bool {
        let mut calls = self.commands.iter().flat_map(LogCommand::calls);
        calls.all(|(command, _)| match command.handler {
            Handler::Read(..) | Handler::Session(_) => true,
            Handler::Write(_) => command.scope.is_none() && command.database.is_none(),
            Handler::WriteAlone(_) | Handler::Container | Handler::Evaluated => false,
        })
    }

    /// Drops all but the first request of one client.
    pub(crate) fn keep_first(&mut self) {
        self.commands.truncate(1);
        self.requesters.truncate(1);
        self.stopped.truncate(1);
        self.budgeted.truncate(1);
    }

    fn append(&mut self, other: Requests) {
        self.commands.extend(other.commands);
        self.requesters.extend(other.requesters);
        self.stopped.extend(other.stopped);
        self.budgeted.extend(other.budgeted);
        self.clients.extend(other.clients);
        self.avoids_watches |= other.avoids_watches;
        self.watches.extend(other.watches);
    }
}

/// What a group has done for the requests of one client. Without it, their outcome is unknown.
#[derive(Clone)]
pub(crate) enum Share {
    /// The replies of the first ones, perhaps of none. The others have had no effect.
    Replies(Vec<Reply>),
    /// The group has failed without effect, perhaps because of another request.
    Dissolved,
    /// The group has had no effect, because one of its watches was broken.
    BrokenWatch,
}

/// The requests of one client that a group has taken along: their number, and who waits for them.
pub(crate) type Member = (usize, oneshot::Sender<Share>);

/// The requests that wait for a key, in the order of their arrival.
#[derive(Default)]
pub(crate) struct Queue {
    waiting: Mutex<BTreeMap<u64, Waiting>>,
    next: AtomicU64,
}

struct Waiting {
    namespace: u32,
    requests: Requests,
    keys: BTreeSet<Bytes>,
    share: oneshot::Sender<Share>,
}

/// A place in the queue, which is given up when this is dropped.
pub(crate) struct Ticket<'q>(&'q Queue, u64);

impl Queue {
    /// Offers requests with these declared keys to the next groups of their stored namespace.
    pub(crate) fn enter(
        &self,
        namespace: u32,
        requests: Requests,
        keys: BTreeSet<Bytes>,
    ) -> (Ticket<'_>, oneshot::Receiver<Share>) {
        let (number, (share, receiver)) =
            (self.next.fetch_add(1, Ordering::Relaxed), oneshot::channel());
        self.waiting.lock().insert(number, Waiting { namespace, requests, keys, share });
        (Ticket(self, number), receiver)
    }

    /// Adds to a group and its keys those who wait for one of these, as far as there is room.
    ///
    /// No leader sees a write within a group. So a request with a watch joins only if none before
    /// it can write a watched key.
    pub(crate) fn gather(
        &self,
        namespace: u32,
        group: &mut Requests,
        keys: &mut BTreeSet<Bytes>,
    ) -> Vec<Member> {
        let (mut waiting, mut members, mut next) = (self.waiting.lock(), Vec::new(), 0);
        let mut are_keys_known = !waiting.is_empty() && group.write_declared_keys();
        while group.len() < MAX_REQUESTS {
            let is_untouched = |key: &Bytes| are_keys_known && !keys.contains(key);
            let joins = |it: &Waiting| {
                it.namespace == namespace
                    && group.len() + it.requests.len() <= MAX_REQUESTS
                    && keys.len() + it.keys.len() <= MAX_KEYS
                    && !keys.is_disjoint(&it.keys)
                    && it.requests.watched_keys().all(is_untouched)
                    && !group.avoid(&it.requests)
                    && !it.requests.avoid(group)
            };
            let found = waiting.range(next..).find(|(_, it)| joins(it)).map(|(number, _)| *number);
            let Some((number, it)) = found.and_then(|it| waiting.remove_entry(&it)) else { break };
            members.push((it.requests.len(), it.share));
            are_keys_known &= it.requests.write_declared_keys();
            group.append(it.requests);
            keys.extend(it.keys);
            next = number;
        }
        group.sort_watches();
        members
    }

    /// The number of clients that wait.
    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.waiting.lock().len()
    }
}

impl Ticket<'_> {
    /// Leaves the queue. False if a group has taken the requests, which must not run again then.
    pub(crate) fn withdraw(&self) -> bool {
        self.0.waiting.lock().remove(&self.1).is_some()
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        self.withdraw();
    }
}
