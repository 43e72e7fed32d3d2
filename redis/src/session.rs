//! What a connection knows about its client, and the keys that clients cache ([`tracking`]).

pub mod queue;
pub(crate) mod tracking;

use std::collections::HashSet;
use std::hash::BuildHasher;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use neokv_commands::command::declare::{Command, Role};
use neokv_raftstore::SplitMix64;
use neokv_resp::{Protocol, Reply};
use parking_lot::Mutex;

use self::queue::{Queue, Watched};
use crate::access::acl::User;
use crate::access::quota::Quota;
use crate::access::schema::{Grant, OPEN_NAMESPACE};
use crate::catalog::functions::Change;
use crate::catalog::indexes::Job;
use crate::clients::pubsub::{Inbox, Subscriber};
use crate::clients::{Client, ClientNames};
use crate::error::CommandError;
use crate::peers::notice::Notice;
use crate::process::budget::Reservation;
use crate::session::tracking::Tracker;

/// A connection whose name ends with this reads from followers. Some clients send READONLY only to
/// nodes that lead nothing, but all can name their connections.
const FOLLOWER_READS: &[u8] = b"follower-reads";

/// The rest of a command that waits for other servers.
type Deferred = BoxFuture<'static, Result<Reply, CommandError>>;

/// The state of one connection. Owned by its task; what others may see is in [`Client`].
pub struct Session {
    /// The connection in the list of all.
    pub client: Arc<Client>,
    /// The version of the protocol, chosen with HELLO.
    pub protocol: Protocol,
    /// What the client may do; `None`: it must authenticate first.
    pub grant: Option<Grant>,
    /// The namespace of its database and its watches. Unlike the grant, it outlasts a logout.
    last_namespace: u32,
    /// Its last login was a tenant's, or has failed. So it does not mean the default namespace, and
    /// RESET must not lead there.
    pub(crate) needs_login: bool,
    /// READONLY: reads may be answered by a replica.
    pub readonly: bool,
    /// ASKING: the next command may go to a slot that is being imported.
    pub asking: bool,
    /// The commands since MULTI.
    pub queue: Option<Queue>,
    /// What the next EXEC depends on.
    pub watches: Vec<Watched>,
    /// Hashes of their databases and keys, to count the distinct ones.
    watched_keys: HashSet<u64>,
    /// By token, their keys as rows of `metadata`, if the transaction may have to lock them.
    pub(crate) watched_rows: Vec<(u64, Vec<Bytes>)>,
    watched_row_bytes: usize,
    /// Watches that were given up, and that their leaders still know.
    unwatched: Vec<Watched>,
    /// Its subscriptions, if it has ever had any.
    pub subscriber: Option<Subscriber>,
    /// Set while CLIENT TRACKING is on.
    pub(crate) tracker: Option<Box<Tracker>>,
    /// What the other stores must do before the running command is answered.
    pub broadcast: Option<Notice>,
    /// The change of function libraries that the running command has asked for.
    pub(crate) library_change: Option<Box<Change>>,
    /// The search that it has asked for.
    pub(crate) search: Option<Box<Job>>,
    /// What the running command has yet to wait for. The lock only makes the session `Sync`.
    deferred: Mutex<Option<Deferred>>,
    /// Whether other stores may still lack messages or subscriptions of this client.
    pub(crate) has_unacknowledged: bool,
    /// When it may get the next `progress` entry of the change feed.
    pub(crate) next_progress: Option<tokio::time::Instant>,
    /// The index of the selected database.
    database: u8,
    /// The last SELECT was refused: the client may believe to be in another database.
    pub no_database: bool,
    /// Whether replies are sent: CLIENT REPLY.
    pub replies: ReplyMode,
    /// The connection ends once the replies so far are sent.
    pub closing: bool,
    /// The connection's name ends with [`FOLLOWER_READS`].
    is_named_for_followers: bool,
    /// The client has sent `REPLCONF rdb-only 1`, so it expects no writes after SYNC.
    pub(crate) is_rdb_only: bool,
    seeds: SplitMix64,
    /// For `watches`. Their keys count on the leader.
    watch_memory: Reservation,
    /// For the client's names.
    name_memory: Reservation,
}

/// What happens to replies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum ReplyMode {
    /// They are sent.
    #[default]
    On,
    /// They are not.
    Off,
    /// The running command was CLIENT REPLY SKIP: neither its own nor the next reply is sent.
    SkipNext,
    /// The running command is the one whose reply is skipped.
    Skip,
}

impl Session {
    /// The session of a client that has just come, with what it may do. `seed` decides its random
    /// choices.
    #[must_use]
    pub fn new(client: Arc<Client>, grant: Option<Grant>, seed: u64) -> Session {
        Session {
            watch_memory: client.reservation(),
            name_memory: client.reservation(),
            client,
            protocol: Protocol::default(),
            last_namespace: grant.as_ref().map_or(OPEN_NAMESPACE, |grant| grant.namespace),
            needs_login: false,
            grant,
            readonly: false,
            asking: false,
            queue: None,
            watches: Vec::new(),
            watched_keys: HashSet::new(),
            watched_rows: Vec::new(),
            watched_row_bytes: 0,
            unwatched: Vec::new(),
            subscriber: None,
            tracker: None,
            broadcast: None,
            library_change: None,
            search: None,
            deferred: Mutex::default(),
            has_unacknowledged: false,
            next_progress: None,
            database: 0,
            no_database: false,
            replies: ReplyMode::On,
            closing: false,
            is_named_for_followers: false,
            is_rdb_only: false,
            seeds: SplitMix64::new(seed),
        }
    }

    /// Makes the result of `rest` the reply to the running command, whose handler cannot wait.
    /// Returns a placeholder for the handler to return.
    pub(crate) fn defer(
        &mut self,
        rest: impl Future<Output = Result<Reply, CommandError>> + Send + 'static,
    ) -> Result<Reply, CommandError> {
        *self.deferred.get_mut() = Some(Box::pin(rest));
        Ok(Reply::Nil)
    }

    /// What the handler has passed to [`Session::defer`].
    pub(crate) fn take_deferred(&mut self) -> Option<Deferred> {
        self.deferred.get_mut().take()
    }

    /// Whether the client may run commands.
    #[must_use]
    pub fn is_authenticated(&self) -> bool {
        self.grant.is_some()
    }

    /// The namespace of the client's keys.
    #[must_use]
    pub fn namespace(&self) -> u32 {
        // Without a grant no command about keys runs.
        self.grant.as_ref().map_or(OPEN_NAMESPACE, |grant| grant.namespace)
    }

    /// Whether that is another one than the default namespace.
    pub(crate) fn is_tenant(&self) -> bool {
        self.namespace() != OPEN_NAMESPACE
    }

    /// The user whose rules apply; `None` if there are none.
    #[inline]
    pub(crate) fn user(&self) -> Option<&User> {
        self.grant.as_ref()?.user.as_deref()
    }

    /// The same, for a caller that cannot keep the session borrowed.
    pub(crate) fn shared_user(&self) -> Option<Arc<User>> {
        self.grant.as_ref()?.user.clone()
    }

    /// What the client's namespace may ask for; `None`: as much as it likes.
    #[must_use]
    pub fn quota(&self) -> Option<&Quota> {
        self.grant.as_ref()?.quota.as_deref()
    }

    /// Back to the state of a client that has just come: RESET.
    pub fn reset(&mut self, grant: Option<Grant>) {
        self.set_protocol(Protocol::default());
        self.set_readonly(false);
        self.client.set_no_evict(false);
        self.client.set_no_touch(false);
        self.grant = grant;
        self.client.login.set(None);
        self.count_for(self.namespace());
        self.asking = false;
        (self.queue, self.subscriber, self.tracker) = (None, None, None);
        self.unwatch();
        self.select(0);
        self.no_database = false;
        // As in Redis, RESET has no reply of its own if CLIENT REPLY SKIP stands before it.
        if self.replies != ReplyMode::Skip {
            self.replies = ReplyMode::On;
        }
        self.set_name(&[]);
    }

    /// Gives the client another grant. Database, watches and subscriptions do not carry over into
    /// another namespace.
    pub fn authenticate(&mut self, grant: Grant) {
        if grant.namespace != self.last_namespace {
            self.unwatch();
            self.select(0);
        }
        self.subscriber.take_if(|subscriber| subscriber.namespace() != grant.namespace);
        self.count_for(grant.namespace);
        self.needs_login = grant.namespace != OPEN_NAMESPACE;
        self.grant = Some(grant);
    }

    /// Takes the grant away until a login succeeds.
    pub(crate) fn log_out(&mut self) {
        self.grant = None;
        self.needs_login = true;
        // A client that only listens would get no NOAUTH, so the review closes its connection.
        self.client.login.request_review();
    }

    /// Counts the connection and its memory for this namespace from now on.
    fn count_for(&mut self, namespace: u32) {
        self.last_namespace = namespace;
        self.client.set_tenant(namespace);
        self.watch_memory.transfer(namespace);
        self.name_memory.transfer(namespace);
    }

    /// The index of the selected database.
    #[must_use]
    pub fn database(&self) -> u8 {
        self.database
    }

    /// Selects a database that the namespace has.
    pub fn select(&mut self, database: u8) {
        self.database = database;
        self.client.set_database(database);
    }

    /// Whether a command waits for EXEC, if a transaction is open.
    pub(crate) fn is_queueable(command: &Command) -> bool {
        let runs_at_once = [
            Role::BeginsTransaction,
            Role::RunsTransaction,
            Role::DiscardsTransaction,
            Role::Watches,
            Role::Resets,
        ];
        !runs_at_once.into_iter().any(|role| command.is(role))
    }

    /// Gives up all watches.
    pub fn unwatch(&mut self) {
        self.unwatched.extend(std::mem::take(&mut self.watches));
        self.watch_memory.resize(0);
        (self.watched_rows, self.watched_row_bytes) = Default::default();
        self.watched_keys = HashSet::new();
    }

    /// Lets CLIENT LIST see the transaction and the watches.
    #[inline]
    pub(crate) fn publish(&self) {
        let queued = self.queue.as_ref().map(|queue| queue.commands().len());
        self.client.progress.set_transaction(queued, self.watched_keys.len());
    }

    /// Reserves the memory for one more watch, and counts its keys. It may have to keep them.
    pub(crate) fn reserve_watch(
        &mut self,
        keys: &[Bytes],
        keeps: bool,
    ) -> Result<(), CommandError> {
        let hashes = (self.watched_keys.len() + keys.len()) * size_of::<u64>();
        // The list and the set grow by doubling.
        let bytes = 2 * ((self.watches.len() + 1) * size_of::<Watched>() + hashes);
        let rows =
            if keeps { crate::process::budget::bytes_of(keys, 4 * size_of::<Bytes>()) } else { 0 };
        self.watch_memory.try_resize(bytes + self.watched_row_bytes + rows)?;
        self.watched_row_bytes += rows;
        for key in keys {
            self.watched_keys.insert(self.watched_keys.hasher().hash_one((self.database, key)));
        }
        Ok(())
    }

    /// The watches that were given up since the last call.
    pub fn take_unwatched(&mut self) -> Vec<Watched> {
        std::mem::take(&mut self.unwatched)
    }

    /// Whether changes of keys are reported to the client.
    pub(crate) fn is_tracking(&self) -> bool {
        self.tracker.is_some()
    }

    /// Whether the client has a subscription.
    #[must_use]
    pub fn is_subscribed(&self) -> bool {
        self.subscriber.as_ref().is_some_and(|subscriber| !subscriber.is_empty())
    }

    /// Where published messages wait for the client.
    #[inline]
    #[must_use]
    pub fn inbox(&self) -> Option<&Inbox> {
        self.subscriber.as_ref().map(Subscriber::inbox)
    }

    /// Sets the connection's name; the empty one removes it.
    pub fn set_name(&mut self, name: &[u8]) {
        self.is_named_for_followers = name.ends_with(FOLLOWER_READS);
        self.client.rename(|names| names.name = Bytes::copy_from_slice(name));
        self.name_memory.resize(name_bytes(&self.client.names()));
    }

    /// Reserves the memory for replacing one of the client's names.
    pub(crate) fn reserve_name(
        &mut self,
        old: fn(&ClientNames) -> &Bytes,
        new: &[u8],
    ) -> Result<(), CommandError> {
        let names = self.client.names();
        self.name_memory.try_resize(name_bytes(&names) - old(&names).len() + new.len())
    }

    /// Whether followers may answer reads: after READONLY, or if the connection's name ends with
    /// `follower-reads`.
    #[must_use]
    pub fn reads_followers(&self) -> bool {
        self.readonly || self.is_named_for_followers
    }

    /// Switches the version of the protocol.
    pub fn set_protocol(&mut self, protocol: Protocol) {
        self.protocol = protocol;
        self.client.set_version(protocol.version());
    }

    /// READONLY or READWRITE.
    pub fn set_readonly(&mut self, readonly: bool) {
        self.readonly = readonly;
        self.client.set_readonly(readonly);
    }

    /// A seed for the random choices of one command.
    pub fn seed(&mut self) -> u64 {
        self.seeds.next_u64()
    }

    /// A command is about to run.
    pub fn begin_command(&mut self) {
        if self.replies == ReplyMode::SkipNext {
            self.replies = ReplyMode::Skip;
        }
    }

    /// A command has run. Returns whether its reply is sent.
    pub fn end_command(&mut self) -> bool {
        let sent = self.replies == ReplyMode::On;
        if self.replies == ReplyMode::Skip {
            self.replies = ReplyMode::On;
        }
        sent
    }
}

fn name_bytes(names: &ClientNames) -> usize {
    names.name.len() + names.lib_name.len() + names.lib_ver.len()
}
