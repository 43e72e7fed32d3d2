//! Several stores on one thread, over real engines, whose messages wait until the test delivers
//! them: a history is a choice of steps, and the same steps give the same history.
//!
//! Nothing moves by itself: there are no timers, logs are written and entries applied where they
//! are handed in, and time stands still until a step lets it pass.
//!
//! [`script`] runs the stories in `tests/scripts/cluster`, [`histories`] draws steps from a seed,
//! and [`merges`], [`races`] and [`removals`] play the races of merges, splits and removals.
//! [`late`] delivers messages of former leaders and candidates, and [`reads`] races confirmations.

mod epochs;
mod histories;
mod late;
mod merges;
mod races;
mod reads;
mod removals;
mod script;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use neokv_encoding::region::{Descriptor, RegionState};
use neokv_engine::Options;
use neokv_raftstore::TimeSource;
use neokv_raftstore::transport::TransportError;
use neokv_raftstore::transport::stepped::{SteppedTransport, WaitingMessage};
use neokv_raftstore::{Clock, Config, Execution, Region, Status, SyncMode, reconcile};

use crate::crash::{image, image_after_power_loss};
use crate::node::{Node, engine_options, region_on};
use crate::toy::Toy;

thread_local! {
    /// How far a test has advanced [`Noon`]. Its stores all run on its thread.
    static PAST_NOON_MS: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
}

/// The clock of every store: it stands still, unless a test advances it.
struct Noon;

impl TimeSource for Noon {
    fn wall_ms(&self) -> u64 {
        43_200_000 + PAST_NOON_MS.get()
    }

    fn monotonic(&self) -> Duration {
        Duration::from_millis(PAST_NOON_MS.get())
    }
}

/// How long a follower keeps its promise to a leader.
pub const PROMISE: Duration = Duration::from_secs(100);

/// RocksDB preallocates a log file of this size at every start, which on tmpfs means zeroing it. No
/// test here writes that much, so it forces no flush.
const WAL_BYTES: u64 = 1 << 20;

/// One thread with paused time. It has no I/O driver, which would cost a system call per yield.
pub fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap()
}

/// A message that was delivered, and what the receiver said to it.
pub struct Delivered {
    pub message: WaitingMessage,
    pub answer: Result<(), TransportError>,
}

/// The stores.
#[derive(Default)]
pub struct Cluster {
    pub network: SteppedTransport,
    pub nodes: BTreeMap<u64, Node>,
    /// Stores that are down, and what is in their directories.
    pub down: BTreeMap<u64, tempfile::TempDir>,
    /// Whether leaders trust in the promise of their followers.
    pub lease_reads: bool,
}

impl Cluster {
    /// Stores 1 to `size`, each with a peer of Region 1.
    pub async fn with_stores(self, size: u64) -> Cluster {
        let mut cluster = self;
        let ids: Vec<u64> = (1..=size).collect();
        for id in &ids {
            cluster.open(*id).await;
            cluster.node(*id).store.bootstrap(region_on(&ids)).await.unwrap();
        }
        cluster.settle().await;
        cluster
    }

    /// Opens a store: a new one, or one that is down.
    pub async fn open(&mut self, id: u64) {
        self.open_quiet(id, Duration::ZERO).await;
    }

    /// Opens a store that gives no vote for so long.
    pub async fn open_quiet(&mut self, id: u64, quiet: Duration) {
        let dir = self.down.remove(&id).unwrap_or_else(|| tempfile::tempdir().unwrap());
        let lease_reads = self.lease_reads;
        let tune = |config: &mut Config| {
            tune(config, quiet);
            config.lease_reads = lease_reads;
        };
        let options = Options { max_wal_bytes: WAL_BYTES, ..engine_options() };
        let node = Node::open_with(dir, id, self.network.for_store(id), &options, tune).await;
        self.network.join(id, &node.store.endpoint());
        self.nodes.insert(id, node);
        self.settle().await;
    }

    /// Shuts a store down.
    pub async fn close(&mut self, id: u64) {
        let node = self.nodes.remove(&id).unwrap();
        self.down.insert(id, node.close().await);
        self.settle().await;
    }

    /// Ends a store as `kill -9` does: what is left is what its directory holds now.
    pub async fn crash(&mut self, id: u64) {
        let node = self.nodes.remove(&id).unwrap();
        self.down.insert(id, image(node.dir.path()));
        // What the process does after its last moment reaches no other store.
        for other in self.nodes.keys() {
            self.network.cut(id, *other);
            self.network.cut(*other, id);
        }
        node.close().await;
        self.network.heal();
        self.settle().await;
    }

    pub fn node(&self, id: u64) -> &Node {
        &self.nodes[&id]
    }

    /// A store's replica of a Region.
    pub fn region(&self, store: u64, region: u64) -> Option<Arc<Region<Toy>>> {
        self.nodes.get(&store).and_then(|node| node.store.region(region))
    }

    /// Runs every task as far as it comes without a message. Raft sleeps for a microsecond here and
    /// there, so a little time passes.
    pub async fn settle(&self) {
        for _ in 0..6 {
            for _ in 0..25 {
                tokio::task::yield_now().await;
            }
            tokio::time::advance(Duration::from_millis(1)).await;
        }
    }

    /// Delivers a message; the receiver handles it and its answer goes back.
    pub async fn deliver(&self, message: WaitingMessage) -> Option<Delivered> {
        let network = self.network.clone();
        let number = message.number;
        self.handled(message, async move { network.deliver(number).await }).await
    }

    /// Delivers a message as one that comes twice: the receiver handles it, its answer is lost, and
    /// the message waits as before.
    pub async fn repeat(&self, message: WaitingMessage) -> Option<Delivered> {
        let endpoint = self.nodes.get(&message.to)?.store.endpoint();
        let copy = message.message.clone();
        self.handled(message, async move { Some(endpoint.receive(copy).await.map(drop)) }).await
    }

    async fn handled(
        &self,
        message: WaitingMessage,
        handling: impl Future<Output = Option<Result<(), TransportError>>> + Send + 'static,
    ) -> Option<Delivered> {
        let delivered = tokio::spawn(handling);
        self.settle().await;
        // One that waits for more messages goes on by itself.
        let answer = if delivered.is_finished() { delivered.await.unwrap() } else { Some(Ok(())) };
        answer.map(|answer| Delivered { message, answer })
    }

    /// Delivers the messages that wait, and those that follow, until none waits.
    pub async fn stabilize(&self) -> Vec<Delivered> {
        let mut all = Vec::new();
        self.settle().await;
        while let Some(next) = self.network.waiting().into_iter().next() {
            all.extend(self.deliver(next).await);
            assert!(all.len() < 10_000, "messages follow each other without end");
        }
        all
    }

    /// Lets time pass, in steps: what a timer begins may set another one.
    pub async fn pass(&self, time: Duration) {
        const STEPS: u32 = 20;
        for _ in 0..STEPS {
            tokio::time::advance(time / STEPS).await;
            self.settle().await;
        }
    }

    /// Kills several stores at the same moment, and starts them again.
    pub async fn crash_all(&mut self) {
        let ids: Vec<u64> = self.nodes.keys().copied().collect();
        let images = self.nodes.values().map(|node| image(node.dir.path())).collect();
        self.restart_from(ids, images).await;
    }

    /// The same for these stores, which also lose what they have not synced of the write-ahead log.
    pub async fn lose_power(&mut self, ids: RangeInclusive<u64>) {
        let images = ids.clone().map(|id| image_after_power_loss(self.node(id))).collect();
        self.restart_from(ids.collect(), images).await;
    }

    async fn restart_from(&mut self, ids: Vec<u64>, images: Vec<tempfile::TempDir>) {
        for (id, image) in ids.iter().zip(images) {
            self.crash(*id).await;
            self.down.insert(*id, image);
        }
        for id in ids {
            self.open(id).await;
        }
    }

    /// Whether some store knows that a Region was merged into another one.
    pub fn is_merged(&self, region: &Descriptor) -> bool {
        let mut all = self.nodes.values().flat_map(|node| node.store.regions());
        all.any(|other| other.descriptor().supersedes(region))
    }

    /// Removes the replicas of merged Regions, and no others.
    pub async fn remove_merged(&self) {
        for node in self.nodes.values() {
            node.store.destroy_merged(|region| self.is_merged(region)).await.unwrap();
        }
    }

    /// Lets every store create and remove replicas. The routes are the newest descriptor of each
    /// Region.
    pub async fn follow_routes(&self) {
        let all = self.nodes.values().flat_map(|node| node.store.regions());
        let mut known: Vec<_> = all.map(|region| region.descriptor()).collect();
        known.retain(|region| !region.slots.is_empty());
        known.sort_by_key(|it| (it.id, Reverse((it.epoch.version, it.epoch.conf_ver))));
        known.dedup_by_key(|region| region.id);
        for node in self.nodes.values() {
            // Tests create a learner before its leader lists it, which a store never does.
            let is_early = |route: &Descriptor| {
                let here = node.store.region(route.id);
                let has_leader = self.leader(route.id).is_some();
                !has_leader && here.is_some_and(|it| it.descriptor().slots.is_empty())
            };
            let routes = known.iter().map(|it| Descriptor::clone(it));
            let routes: Vec<Descriptor> = routes.filter(|it| !is_early(it)).collect();
            reconcile(&node.store, &routes, |region| self.is_merged(region)).await;
        }
    }

    /// Lets the replicas of a Region campaign in turn until one leads. On a real store every voter
    /// has an election timer (`enable_tick` in `src/group/mod.rs`), which is off here. Each tries
    /// several times in a row: `campaign` skips the pre-vote, so those that cannot win have raised
    /// their terms, and a try may only learn the term of one of them.
    pub async fn elect_any(&self, region: u64) {
        for store in self.nodes.keys().flat_map(|store| vec![*store; self.nodes.len() + 1]) {
            let Some(candidate) = self.region(store, region) else { continue };
            candidate.campaign().await.unwrap();
            self.stabilize().await;
            if candidate.is_serving() {
                return;
            }
        }
    }

    /// Whether the source of a merge has a leader and is frozen.
    pub fn has_frozen_leader(&self) -> bool {
        let mut all = self.nodes.values().flat_map(|node| node.store.regions());
        all.any(|region| region.is_serving() && region.descriptor().state == RegionState::Merging)
    }

    /// Gives the janitors time to resolve abandoned merges (`src/store/janitor.rs`). They act only
    /// while the source has a leader, so time passes in short steps with messages delivered.
    pub async fn resolve_merges(&self) {
        for _ in 0..5 {
            if !self.has_frozen_leader() {
                return;
            }
            self.pass(Duration::from_secs(1)).await;
            self.stabilize().await;
        }
    }

    /// One line per replica, for the message of a failure.
    pub fn describe(&self) -> String {
        let mut lines = Vec::new();
        for (store, node) in &self.nodes {
            for region in node.store.regions() {
                let Status { replica, role, descriptor, term, last_index, .. } = region.status();
                let state = format!("{role:?} in term {term}, log to {last_index:?}");
                lines.push(format!("store {store}: {state}, {replica:?} of {descriptor:?}"));
            }
        }
        lines.join("\n")
    }

    pub async fn end(mut self) {
        for id in self.nodes.keys().copied().collect::<Vec<_>>() {
            self.close(id).await;
        }
    }
}

fn tune(config: &mut Config, quiet: Duration) {
    config.execution = Execution::Stepped;
    config.clock = Clock::new(Noon);
    // A process that is killed loses nothing that it has written.
    config.sync = SyncMode::Never;
    config.quiet_period = Some(quiet);
    // Long, for a message waits as long as the test likes. What needs it lets the time pass.
    config.message_timeout = Duration::from_secs(3600);
    config.election_min = PROMISE / 2;
    config.election_max = PROMISE;
    config.snapshot_chunk = 700;
    config.snapshot_bytes_per_second = NonZeroU64::new(u64::MAX);
    config.consistency_interval = None;
}
