//! What connections and the evaluator share, besides the data.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use bytes::Bytes;
use neokv_commands::command::declare::Role;
use neokv_commands::command::declare::keys::keys;
use neokv_commands::command::dump::RestoredUse;
use neokv_commands::command::import::{Inner, inner_commands};
use neokv_commands::command::{Command, Handler};
use neokv_raftstore::ActiveLevel;

use super::scripts::Scripts;
use super::slots::LedSlots;
use crate::access::databases::Databases;
use crate::access::tenants::Tenants;
use crate::clients::pubsub::{Message, PubSub};
use crate::config::EventSetting;
use crate::error::CommandError;
use crate::machine::{LogCommand, Statement};
use crate::namespace::{DATABASES, database_of, parse_database};
use crate::number;
use crate::peers::Peers;
use crate::peers::notice::Notice;
use crate::session::tracking::Tracking;
use crate::state::admin::Admin;
use crate::state::feed::Feed;
use crate::state::gate::Gate;
use crate::state::maxmemory::Maxmemory;
use crate::state::refusals::Refusals;
use crate::state::relays::Relays;
use crate::state::search::Indexes;
use crate::state::search_pins::Pins;

/// About how long it takes to wake a subscriber's connection and write to its socket.
const DELIVERY_TIME: Duration = Duration::from_micros(10);

/// What connections and the evaluator share.
#[derive(Default)]
pub struct Services {
    /// Where each database is stored.
    pub databases: Arc<Databases>,
    /// Cached and running scripts.
    pub scripts: Scripts,
    /// The subscribers of this node.
    pub pubsub: Arc<PubSub>,
    /// What operators watch and control.
    pub admin: Admin,
    /// The keyspace notifications that are selected.
    pub events: EventSetting,
    /// The other stores.
    pub peers: Peers,
    /// The active format level.
    pub level: ActiveLevel,
    /// What a flush or a scan covers.
    pub(crate) led_slots: LedSlots,
    /// Whether the keys of one request must share a slot, and there is only database 0.
    pub cluster_mode: bool,
    /// Whether the node serves all slots: it is standalone, or a proxy.
    pub(crate) serves_all: bool,
    pub(crate) tenants: Arc<Tenants>,
    pub(crate) tracking: Arc<Tracking>,
    pub(crate) feed: Arc<Feed>,
    pub(crate) maxmemory: Arc<Maxmemory>,
    pub(crate) relays: Relays,
    pub(crate) indexes: Indexes,
    pub(crate) search_pins: Pins,
    /// The namespaces that have a [write fence](crate::catalog::fence).
    pub(crate) fenced: ArcSwap<Vec<u32>>,
    pub(crate) gate: Gate,
    /// Held while INFO counts keys, so that a disk that hangs takes only one thread.
    pub(crate) counting: Arc<tokio::sync::Mutex<()>>,
    /// The requests that were refused because their keys are in several Regions.
    pub(crate) cross_region: Refusals,
    /// Spanning reads that were answered, and their attempts that had to be repeated.
    pub(crate) spanning_reads: AtomicU64,
    pub(crate) spanning_conflicts: AtomicU64,
}

impl Services {
    /// Counts a request that would have run in a single Region. In cluster mode a request across
    /// slots is the client's mistake, as in Redis Cluster.
    pub(crate) fn count_cross_region(&self) {
        if !self.cluster_mode {
            self.cross_region.count();
        }
    }

    /// Whether the keys of a request may be in several Regions. A store that redirects its clients
    /// does not follow the changes of others' keys, so it could not invalidate what they cache.
    pub(crate) fn may_span(&self) -> bool {
        self.serves_all && !self.cluster_mode
    }

    /// The quotas and shares of the namespaces.
    #[inline]
    pub(crate) fn tenants(&self) -> &Tenants {
        &self.tenants
    }

    /// The keys that clients cache.
    #[inline]
    pub(crate) fn tracking(&self) -> &Arc<Tracking> {
        &self.tracking
    }

    /// The change feed.
    #[inline]
    pub(crate) fn feed(&self) -> &Arc<Feed> {
        &self.feed
    }

    /// Notes for eviction that a command in a stored namespace uses its keys. A script's calls
    /// count instead of the script.
    pub(crate) fn touch(&self, stored: u32, command: &Command, args: &[Bytes], no_touch: bool) {
        let looks_up = matches!(command.handler, Handler::Read(..) | Handler::Write(_));
        if !looks_up || command.is(Role::NoTouch) || no_touch && !command.is(Role::Touches) {
            return;
        }
        let restored = command.is(Role::RestoresUse).then(|| RestoredUse::of(args));
        self.maxmemory.touch(stored, keys(command.keys, args), restored.unwrap_or_default());
    }

    /// Whether writes send keyspace notifications.
    pub fn notifies(&self) -> bool {
        self.events.get().selects_any()
    }

    /// Hands a message to its subscribers on this node, and returns their number. Matching it and
    /// sending it to each of them count as its namespace's run time.
    pub(crate) fn deliver(&self, message: &Message) -> u64 {
        let Some(quota) = self.tenants().quota(message.namespace) else {
            return self.pubsub.deliver(message);
        };
        let (began, reached) = (Instant::now(), self.pubsub.deliver(message));
        let sending = DELIVERY_TIME.saturating_mul(u32::try_from(reached).unwrap_or(u32::MAX));
        quota.ran(Instant::now(), began.elapsed() + sending);
        reached
    }

    /// Shows a command of the client `sender` to the monitors of its namespace, if there are any.
    /// That counts as run time, as a message does.
    #[cold]
    pub(crate) fn show_to_monitors(
        &self,
        namespace: u32,
        sender: u64,
        line: impl FnOnce() -> Bytes,
    ) {
        let monitors = u32::try_from(self.pubsub.monitors.count(namespace)).unwrap_or(u32::MAX);
        if monitors == 0 {
            return;
        }
        let began = Instant::now();
        self.pubsub.show_to_monitors(namespace, sender, line());
        if let Some(quota) = self.tenants().quota(namespace) {
            quota.ran(Instant::now(), began.elapsed() + DELIVERY_TIME.saturating_mul(monitors));
        }
    }

    /// Sends a message to its subscribers on all stores. Returns the number of the known ones.
    pub fn publish(&self, message: Message) -> u64 {
        let (here, elsewhere) = (self.deliver(&message), self.pubsub.reach_elsewhere(&message));
        // Without subscribers on other stores, nobody can see the order in which it arrives there.
        let awaited_by = (elsewhere > 0).then_some(message.namespace);
        self.peers.send_awaited(&Notice::Publish(message), awaited_by);
        here + elsewhere
    }

    /// Whether the leader may send messages for these writes that their client must wait for.
    #[inline]
    pub(crate) fn may_publish(&self, commands: &[LogCommand]) -> bool {
        let is_read = |request: &LogCommand| {
            matches!(request, LogCommand::Client { command, .. }
                if matches!(command.handler, Handler::Read(..)))
        };
        self.peers.is_one_server()
            && (self.notifies() || commands.iter().any(|it| it.needs_evaluation() && !is_read(it)))
    }

    /// The database of a namespace that the argument of SELECT names.
    ///
    /// # Errors
    /// The reply that refuses it.
    pub fn select(&self, namespace: u32, word: &[u8]) -> Result<u8, CommandError> {
        match number::integer_between(word, i64::from(i32::MIN), i64::from(i32::MAX))? {
            0 => return Ok(0),
            _ if self.cluster_mode => {
                return Err(CommandError::custom("ERR SELECT is not allowed in cluster mode"));
            }
            _ => {}
        }
        let index = parse_database(word)?;
        self.databases.check(namespace, index).map(|()| index)
    }

    /// Replaces the index of the database that a command names by its stored number. An invalid
    /// one stays, for the handler to refuse.
    ///
    /// # Errors
    /// The client may not use that database.
    pub fn translate_database(&self, statement: &mut Statement) -> Result<(), CommandError> {
        let Statement { namespace, command, args } = statement;
        if command.is_import() {
            return self.translate_import(*namespace, args);
        }
        let at = command.database.and_then(|find| find(args));
        let Some(word) = at.and_then(|at| args.get_mut(at)) else { return Ok(()) };
        let parsed = parse_database(word);
        if self.cluster_mode && command.is(Role::NotInCluster) {
            let name = command.name.to_uppercase();
            return Err(CommandError::custom(format!("ERR {name} is not allowed in cluster mode")));
        } else if self.cluster_mode && parsed.as_ref().is_ok_and(|it| *it != 0) {
            let text = "ERR Copying to another database is not allowed in cluster mode";
            return Err(CommandError::custom(text));
        }
        let Ok(index) = parsed else { return Ok(()) };
        let owner = self.databases.owner(*namespace);
        // The handler replaces the top byte, which must not lead into another namespace.
        self.databases.check(owner, if database_of(owner) == 0 { index } else { index.max(1) })?;
        *word = database_of(self.databases.stored(owner, index)).to_string().into();
        Ok(())
    }

    /// Translates the databases of the commands inside an IMPORTAPPLY.
    fn translate_import(&self, namespace: u32, args: &mut [Bytes]) -> Result<(), CommandError> {
        let owner = self.databases.owner(namespace);
        for Inner { database, command, words } in inner_commands(args)? {
            let word = args.get_mut(database).ok_or(CommandError::Syntax)?;
            let index = self.select(owner, word)?;
            let stored = database_of(self.databases.stored(owner, index));
            if stored != index {
                *word = stored.to_string().into();
            }
            if let Some(words) = args.get_mut(words).filter(|_| command.database.is_some()) {
                let mut statement = Statement { namespace, command, args: words.to_vec() };
                self.translate_database(&mut statement)?;
                words.swap_with_slice(&mut statement.args);
            }
        }
        Ok(())
    }

    /// The stored numbers of all databases beside this one, a bit each. `None` if it is the only
    /// one.
    pub fn all_databases(&self, stored: u32) -> Option<u16> {
        let owner = self.databases.owner(stored);
        if database_of(owner) != 0 {
            return None;
        }
        let available = (0..DATABASES).filter(|index| self.databases.is_available(owner, *index));
        let numbers = available.map(|index| database_of(self.databases.stored(owner, index)));
        Some(numbers.fold(0, |mask, number| mask | 1 << number))
    }
}
