//! How a replica starts: from its records to a running group.

use std::panic::AssertUnwindSafe;
use std::sync::{Arc, OnceLock};

use futures_util::FutureExt;
use neokv_encoding::region::{Applied, ReplicaState};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::{Inner, SHUT_DOWN};
use crate::apply::{Applier, ApplierParts, Preloader};
use crate::base::blocking::blocking;
use crate::base::error::StoreError;
use crate::base::panics;
use crate::base::region_clock::RegionClock;
use crate::base::task;
use crate::config::Execution;
use crate::group::propose::{EvaluationParts, Proposer, ProposerParts};
use crate::group::read::{Asked, Confirmer, ReadRounds};
use crate::group::{self, Adapter, LogStore, Pace, PeerConnections, Raft, Unlisted};
use crate::inspection::{EventKind, Recorder};
use crate::log::deferred::Consumer;
use crate::log::{GroupLog, TailLimits};
use crate::machine::{Leadership, StateMachine};
use crate::region::{OperationTimeouts, Region};
use crate::snapshot::Snapshots;
use crate::snapshot::digest::Digests;
use crate::state::published::{Published, StartPoint};
use crate::state::records::{self, Recorded};
use crate::state::shape::{Routes, Shape};
use crate::state::types::is_sole_voter;
use crate::transport::link::Sender;

/// What a group is built from.
struct Parts<M: StateMachine> {
    published: Arc<Published>,
    shape: Arc<Shape>,
    log: Arc<GroupLog>,
    applier: Arc<Applier<M>>,
}

/// What the newest configuration in a group's log says, applied or not.
struct Effective {
    /// Index of its entry.
    index: u64,
    /// Whether this replica is the only voter.
    sole: bool,
    /// Number of peers.
    peers: usize,
}

impl<M: StateMachine> Inner<M> {
    /// Starts the group of a replica that lives here. `recovered`: it lived before this process.
    /// A lone voter campaigns at once. The caller holds the lock of the lifecycle.
    ///
    /// A replica that cannot start is listed all the same: as stopped, with the cause.
    pub(crate) async fn start_region(
        self: &Arc<Self>,
        recorded: Recorded,
        recovered: bool,
    ) -> Result<Arc<Region<M>>, StoreError> {
        let id = recorded.region;
        let (store, replica) = (Arc::clone(self), recorded.clone());
        let parts = blocking(move || store.read_parts(replica)).await;
        let parts = parts.map_err(|error| StoreError::Group { region: id, why: error.to_string() });
        let parts = match parts.flatten() {
            Ok(parts) => parts,
            Err(error) => {
                self.list_stopped(recorded, &error);
                return Err(error);
            }
        };
        let (reads, asked) = ReadRounds::new(id);
        let region = self.region(recorded.replica.peer, parts, reads);
        region.update_suspension();
        // Listed before its group starts: entries that the start applies find it.
        if !self.directory.insert(&region) {
            return Err(self.ending(id));
        }
        // Whoever waits for space may not get to its next attempt soon, and tells nobody until
        // then.
        self.space.tell_newcomer();
        if let Err(error) = self.start_group(&region, asked, recovered).await {
            tracing::error!(region = id, %error, "failed to start Region");
            region.published.stop(&error.to_string());
            return Err(error);
        }
        if !self.directory.started() {
            region.end(SHUT_DOWN).await;
            return Err(self.ending(id));
        }
        tracing::info!(region = id, peer = region.peer, recovered, "Region started");
        Ok(region)
    }

    fn ending(&self, region: u64) -> StoreError {
        StoreError::Group { region, why: "the store is shutting down".into() }
    }

    /// Lists a replica that cannot start, without a group.
    pub(crate) fn list_stopped(&self, recorded: Recorded, cause: &StoreError) {
        let id = recorded.region;
        tracing::error!(region = id, error = %cause, "failed to start Region");
        let peer = recorded.replica.peer;
        let published = self.published(id, &Applied::default(), peer);
        published.stop(&cause.to_string());
        let log = GroupLog::unread(&self.engine, id, peer, self.limits(), Arc::clone(&published));
        let parts = self.parts(recorded, Applied::default(), published, log);
        let (reads, _) = ReadRounds::new(id);
        self.directory.insert(&self.region(peer, parts, reads));
    }

    /// Reads what is recorded about a replica. Blocks on disk.
    fn read_parts(&self, recorded: Recorded) -> Result<Parts<M>, StoreError> {
        let (region, peer) = (recorded.region, recorded.replica.peer);
        let applied = records::applied(&self.engine, region)?.unwrap_or_default();
        if let Some(descriptor) = &recorded.descriptor {
            self.machine.loaded(&self.engine, descriptor)?;
        }
        let published = self.published(region, &applied, peer);
        let log = Arc::clone(&published);
        let log = GroupLog::open(&self.engine, region, peer, self.limits(), log)?;
        Ok(self.parts(recorded, applied, published, log))
    }

    fn published(&self, region: u64, applied: &Applied, peer: u64) -> Arc<Published> {
        let mut published =
            Published::new(start_point(applied, peer), self.leadership_watch(region));
        published.events = Arc::new(Recorder::new(region, Arc::clone(&self.sessions.events)));
        published.events.record(EventKind::Started, published.applied_index(), None);
        Arc::new(published)
    }

    fn limits(&self) -> TailLimits {
        TailLimits { bytes: self.config.tail_bytes, budget: Arc::clone(&self.tails) }
    }

    fn parts(
        &self,
        recorded: Recorded,
        applied: Applied,
        published: Arc<Published>,
        log: GroupLog,
    ) -> Parts<M> {
        let Recorded { region, replica, descriptor } = recorded;
        // A split may have left rows to an empty replica. It serves none of them: its first
        // snapshot replaces them.
        let is_empty = replica.state == ReplicaState::Joining && applied.log_id.is_none();
        let descriptor =
            descriptor.filter(|_| !is_empty).unwrap_or_else(|| records::unknown(region));
        let routes = Arc::clone(&self.directory) as Arc<dyn Routes>;
        let shape = Arc::new(Shape::new(descriptor, replica, routes));
        let clock = RegionClock::new(self.config.clock.clone(), applied.clock);
        let applier = ApplierParts {
            region,
            peer: replica.peer,
            store: self.config.store_id,
            engine: self.engine.clone(),
            machine: Arc::clone(&self.machine),
            changes: Arc::clone(&self.changes),
            published: Arc::clone(&published),
            shape: Arc::clone(&shape),
            clock,
            space: Arc::clone(&self.space),
            operations: Arc::clone(&self.operations),
            creation: Arc::clone(&self.creation),
            apply_bytes: self.config.apply_bytes,
        };
        let applier = Arc::new(Applier::new(applier, applied));
        Parts { published, shape, log: Arc::new(log), applier }
    }

    fn unlisted(&self, region: u64, peer: u64) -> Unlisted {
        let operations = Arc::clone(&self.operations);
        Arc::new(move |conf_ver| operations.unlisted(region, peer, conf_ver))
    }

    fn leadership_watch(&self, region: u64) -> impl Fn(Leadership) + Send + Sync + 'static {
        let (machine, directory) = (Arc::clone(&self.machine), Arc::clone(&self.directory));
        move |change| {
            directory.changed();
            machine.leadership(region, change);
        }
    }

    /// The Region as its users see it, without a group yet.
    fn region(&self, peer: u64, parts: Parts<M>, reads: ReadRounds) -> Arc<Region<M>> {
        let config = &self.config;
        let Parts { published, shape, log, applier } = parts;
        let id = log.region();
        let snapshots = Snapshots::new(
            self.engine.clone(),
            Arc::clone(&self.machine),
            id,
            config.snapshot_dir.clone(),
            self.ownership.clone(),
        );
        let parts = ProposerParts {
            region: id,
            machine: Arc::clone(&self.machine),
            published: Arc::clone(&published),
            shape: Arc::clone(&shape),
            clock: applier.parts().clock.clone(),
            quota: self.quota.clone(),
            untaken: self.untaken.clone(),
            flow: Arc::clone(&self.flow),
            loader: Arc::clone(&self.loader),
        };
        let sender = Sender {
            transport: Arc::clone(&self.transport),
            config: Arc::clone(config),
            shape: Arc::clone(&shape),
            peer,
        };
        let pace = Pace::new(config.store_id, self.periods, Arc::clone(&shape), Arc::clone(&log));
        Arc::new(Region {
            id,
            peer,
            raft: OnceLock::new(),
            engine: self.engine.clone(),
            clock: applier.parts().clock.clone(),
            log,
            shape,
            published,
            applier,
            proposer: Proposer::new(parts, config),
            reads,
            snapshots: Arc::new(snapshots),
            compacting: Default::default(),
            filled: Default::default(),
            gone: Mutex::new(None),
            timeouts: OperationTimeouts {
                operation: config.operation_limit(),
                catch_up: config.catch_up_timeout,
            },
            digests: Digests::default(),
            sender,
            pace: Arc::new(pace),
            config: Arc::clone(config),
            ticks: config.execution == Execution::Threads,
            lease: config.lease_reads.then_some(config.election_max),
            heartbeat_at: Mutex::new(None),
            installs: Default::default(),
            failed_transfer: Mutex::new(None),
        })
    }

    /// Starts the group of a Region, and the tasks that serve it.
    async fn start_group(
        &self,
        region: &Arc<Region<M>>,
        asked: Asked,
        recovered: bool,
    ) -> Result<(), StoreError> {
        let config = &self.config;
        let (id, peer) = (region.id, region.peer);
        let (alive, gone) = oneshot::channel();
        let (applier, snapshots) = (Arc::clone(&region.applier), Arc::clone(&region.snapshots));
        let lane = self.pool.lane(id).with_short_here(config.stands_alone);
        let writer = self.writer.clone();
        let thread = Consumer::ApplyThread(self.pool.thread_of(id));
        let commands = self.load_budgets.loader(&region.log, thread);
        let adapter = Adapter::new(applier, snapshots, writer, lane, commands, Some(alive))
            .with_preloader(Preloader::new(Arc::clone(&self.loader), Arc::clone(&region.log)));
        let links = self.peer_connections(region);
        let settings = group::settings(config, id)?;
        let log = LogStore::new(Arc::clone(&region.log), self.writer.clone(), peer);
        *region.gone.lock() = Some(gone);
        let starting = group::start(&self.handle, peer, settings, links, log, adapter);
        let raft = starting.await.map_err(|error| {
            if error.is_panic() {
                region.failure_handler().panicked("Raft group startup", &error.to_string());
            }
            region.group_error(&error)
        })?;
        let raft = raft.map_err(|fatal| region.group_error(&fatal))?;
        // The log may hold a configuration that is not applied yet: Raft counts votes by it.
        let effective = effective(region, &raft).await?;
        region.published.membership_appended(effective.index, effective.sole);
        region.adjust_ticks_of(&raft, effective.peers);
        if recovered && !config.quiet().is_zero() && !effective.sole {
            self.keep_quiet(region, raft.clone());
        } else {
            group::allow_campaigns(&raft, &region.published, true);
        }
        let watching = region.failure_handler().watch(raft.metrics(), raft.server_metrics());
        self.spawn_of(region, "the Raft group monitor", watching);
        let evaluation = self.evaluation_parts(region);
        let proposing =
            Arc::clone(&region.proposer).run(raft.clone(), self.rounds.clone(), evaluation);
        self.spawn_of(region, "the proposer", proposing);
        let confirmer = Confirmer {
            raft: raft.clone(),
            region: id,
            clock: region.clock.clone(),
            published: Arc::clone(&region.published),
            config: Arc::clone(config),
            sender: region.sender.clone(),
            confirmations: Arc::clone(&self.confirmations),
        };
        let reading = region.reads.start(confirmer, asked);
        self.spawn_of(region, "the ReadIndex task", reading);
        // From here on messages reach the group.
        let _ = region.raft.set(raft);
        if effective.sole {
            region.campaign().await?;
        }
        Ok(())
    }

    fn peer_connections(&self, region: &Region<M>) -> PeerConnections {
        PeerConnections {
            sender: region.sender.clone(),
            sending: Arc::clone(&self.sending),
            pace: Arc::clone(&region.pace),
            log: Arc::clone(&region.log),
            load_budgets: Arc::clone(&self.load_budgets),
            published: Arc::clone(&region.published),
            unlisted: self.unlisted(region.id, region.peer),
        }
    }

    fn evaluation_parts(&self, region: &Region<M>) -> EvaluationParts<M> {
        EvaluationParts {
            evaluator: Arc::clone(&self.evaluator),
            engine: self.engine.clone(),
            log: Arc::clone(&region.log),
            reads: region.reads.clone(),
        }
    }

    /// Runs a task of a Region. A panic stops the Region, which would hang without the task.
    fn spawn_of(
        &self,
        region: &Arc<Region<M>>,
        what: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        let failure_handler = region.failure_handler();
        task::spawn_on(&self.handle, async move {
            if let Err(panic) = AssertUnwindSafe(task).catch_unwind().await {
                failure_handler.panicked(what, &panics::message(&*panic));
            }
        });
    }

    /// Neither votes nor campaigns until the quiet period is over.
    fn keep_quiet(&self, region: &Region<M>, raft: Raft) {
        let until = Instant::now() + self.config.quiet();
        self.quiet.write().insert(region.id, until);
        let published = Arc::clone(&region.published);
        task::spawn_on(&self.handle, async move {
            tokio::time::sleep_until(until).await;
            group::allow_campaigns(&raft, &published, true);
        });
    }

    /// Whether a Region's replica must keep quiet; see [`super::endpoint`].
    pub(super) fn is_quiet(&self, region: u64) -> bool {
        self.quiet.read().get(&region).is_some_and(|until| Instant::now() < *until)
    }
}

/// The newest configuration in a group's log.
async fn effective<M: StateMachine>(
    region: &Region<M>,
    raft: &Raft,
) -> Result<Effective, StoreError> {
    let peer = region.peer;
    let read = raft.with_raft_state(move |state| {
        let newest = state.membership_state.effective();
        Effective {
            index: newest.log_id().as_ref().map_or(0, |id| id.index),
            sole: is_sole_voter(newest.membership().get_joint_config(), peer),
            peers: newest.membership().nodes().count(),
        }
    });
    read.await.map_err(|fatal| region.group_error(&fatal))
}

fn start_point(applied: &Applied, peer: u64) -> StartPoint {
    let id = applied.log_id.unwrap_or_default();
    let sole = is_sole_voter(&applied.membership.configs, peer);
    StartPoint { term: id.term, index: id.index, clock: applied.clock, sole }
}
