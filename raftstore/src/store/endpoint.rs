//! The receiving end: messages from other stores, handed to the Region they are for.
//!
//! # Who may answer
//!
//! Peer ids are never used again, so a message for another peer than the one that lives here is for
//! one that was removed, or for one that is to come. Neither is answered by the one that is here.
//!
//! # Peers that were removed
//!
//! A peer that has missed its own removal goes on to campaign. Its epoch shows what it is: older
//! than ours, and ours does not list it. It gets no vote and does not raise our term, so it deposes
//! nobody. The answer tells it that it was removed.
//!
//! # Messages that come early
//!
//! The child of a split campaigns as soon as its parent's leader has applied the split, and the
//! others apply it a moment later. Its first messages would be refused, and it would have no leader
//! until an election times out. So a message for a replica that may come waits for it, for a moment
//! ([`EARLY`]).
//!
//! # The quiet period
//!
//! A follower promises its leader not to help elect another one for as long as the longest election
//! timeout. A restart forgets the promise. So for that long after its start, a replica that was
//! recovered from disk neither votes nor campaigns, unless the leader itself hands its leadership
//! over. A lone voter has promised nothing to anybody and campaigns at once; a replica that was
//! created by bootstrap has never heard of a leader.

use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use neokv_encoding::region::{Descriptor, ReplicaState};
use neokv_engine::reserve::Shortage;
use neokv_engine::simulation::Place;
use neokv_engine::{Engine, identity};
use openraft::raft::AppendEntriesRequest;
use openraft::storage::Snapshot;
use tokio::task::coop::unconstrained;

use super::Inner;
use super::directory::Directory;
use crate::apply::Operations;
use crate::base::blocking::{DroppedInBackground, blocking, delay_at};
use crate::base::error::StoreError;
use crate::base::task;
use crate::group::Raft;
use crate::health::space::SpaceAlarm;
use crate::inspection::EventKind;
use crate::machine::StateMachine;
use crate::region::Region;
use crate::snapshot::digest;
use crate::snapshot::{Arrived, Package, Received, Receiver, SnapshotData};
use crate::state::records;
use crate::state::types::{SnapshotMeta, TypeConfig, Vote, log_id_in, membership_in};
use crate::transport::comparison::Consistency;
use crate::transport::confirmation::{self, Verdict};
use crate::transport::marks::Asker;
use crate::transport::wire::{AppendAnswer, VoteAnswer, VoteQuestion, Writer};
use crate::transport::{Endpoint, Message, MessageKind, TransportError, greeter, probe, wire};

/// How long a message waits for its replica to start.
const EARLY: Duration = Duration::from_millis(500);

/// How long a heartbeat waits for Raft's own answer.
const HEARTBEAT_PATIENCE: Duration = Duration::from_millis(20);

/// Why a fenced replica refuses a message.
const UNCHECKED: &str = "the store's data directory has not passed the staleness check yet";

impl<M: StateMachine> Endpoint for Inner<M> {
    fn receive(&self, mut message: Message) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        let asker = Asker::take(&mut message);
        let answering = self.answer(message);
        match asker.zip(self.greeter.get()) {
            Some((asker, greeter)) => asker.answer(Arc::clone(&greeter.fence), answering),
            None => answering,
        }
    }

    fn compare(&self, region: u64) -> BoxFuture<'static, Result<Consistency, TransportError>> {
        let store = self.config.store_id;
        let region = self.directory.get(region).ok_or_else(|| TransportError::Refused {
            store,
            why: format!("Region {region} is not on this store"),
        });
        let compared = self.handle.spawn(async move {
            region?.check_consistency().await.map_err(|error| refused(store, &error))
        });
        Box::pin(async move { compared.await.unwrap_or_else(|error| Err(refused(store, &error))) })
    }

    fn rewind_clock(&self, region: u64) -> BoxFuture<'static, Result<u64, TransportError>> {
        let (store, found) = (self.config.store_id, self.directory.get(region));
        let rewound = self.handle.spawn(async move {
            found.ok_or(StoreError::UnknownRegion { region })?.rewind_clock().await
        });
        Box::pin(async move {
            let rewound = rewound.await.map_err(|error| refused(store, &error))?;
            let by = rewound.map_err(|error| refused(store, &error))?;
            Ok(u64::try_from(by.as_millis()).unwrap_or(u64::MAX))
        })
    }

    fn connected(&self, from: u64) -> Box<dyn Any + Send + Sync> {
        Box::new(self.callers.connected(from))
    }
}

impl<M: StateMachine> Inner<M> {
    /// Answers a message whose body is plain.
    fn answer(&self, message: Message) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        let store = self.config.store_id;
        if message.kind == MessageKind::Probe {
            return self.answer_probe(message.body);
        }
        if message.kind == MessageKind::Confirm {
            let answer = confirmation::answer_out(message.body, |question| {
                let region = self.directory.running(question.region, question.peer);
                region.map_or(Verdict::Unknown, |region| region.verdict(question.vote))
            });
            return Box::pin(std::future::ready(answer));
        }
        if matches!(message.kind, MessageKind::Vote | MessageKind::PreVote)
            && self.is_unchecked(message.region)
        {
            return Box::pin(std::future::ready(Err(refused(store, &UNCHECKED))));
        }
        let handler = Handler {
            store,
            directory: Arc::clone(&self.directory),
            operations: Arc::clone(&self.operations),
            receiver: Arc::clone(&self.receiver),
            space: Arc::clone(&self.space),
            quiet: message.kind != MessageKind::Append && self.is_quiet(message.region),
        };
        // Without a task: appends reach Raft in the order in which they came, because its queue
        // takes each of them when it is first polled.
        if message.kind == MessageKind::Append
            && let Some(region) = self.directory.running(message.region, message.to)
        {
            // Caches are invalidated when this replica applies, and a read has the leader hurry.
            if self.changes.is_on() && region.pace.should_ask() {
                let reads = region.reads.clone();
                task::spawn_on(&self.handle, async move { reads.join_followers().await.is_ok() });
            }
            return Box::pin(unconstrained(async move { handler.handle(&region, message).await }));
        }
        let (directory, engine) = (Arc::clone(&self.directory), self.engine.clone());
        let greeter = self.greeter.get().filter(|_| message.kind == MessageKind::SnapshotEnd);
        let greeter = greeter.cloned();
        let work = async move {
            let region = addressee(&directory, &engine, &message).await;
            let region = region.ok_or_else(|| TransportError::Refused {
                store,
                why: format!(
                    "peer {} of Region {} is not on this store",
                    message.to, message.region
                ),
            })?;
            let answer = handler.handle(&region, message).await;
            // A new replica and its peers know each other's directories before it can be a voter.
            if let Some(greeter) = greeter {
                greeter.greet_unknown(directory.stores()).await;
            }
            answer
        };
        let handled = self.handle.spawn(work);
        Box::pin(async move { handled.await.unwrap_or_else(|error| Err(refused(store, &error))) })
    }

    /// Whether a replica is empty, and no other store has greeted this one. Such a replica knows no
    /// voters to await, and may stand in for a lost one under the same peer id.
    fn is_unchecked(&self, region: u64) -> bool {
        let is_empty =
            self.directory.get(region).is_some_and(|it| it.descriptor().peers.is_empty());
        is_empty && self.greeter.get().is_some_and(|it| it.fence.witnessed().is_empty())
    }

    /// Answers a probe, and the greeting in it.
    fn answer_probe(&self, body: Bytes) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        let answer = probe::answer_out(
            body.clone(),
            self.config.clock.now_ms(),
            identity::format_level(&self.engine),
            self.engine.shortage(),
            self.config.monitor.as_deref(),
        );
        let greeted = self.greeter.get().cloned().zip(greeter::greeting_in(body));
        let Some((greeter, (from, greeting))) = greeted else {
            return Box::pin(std::future::ready(Ok(answer)));
        };
        let store = self.config.store_id;
        let is_neighbour = self.directory.stores().contains(&from);
        let answering = async move { greeter.answer(from, is_neighbour, greeting, answer).await };
        let answered = task::spawn_on(&self.handle, answering);
        Box::pin(async move { answered.await.unwrap_or_else(|error| Err(refused(store, &error))) })
    }
}

/// The replica that a message is for, if it is here or comes in a moment.
async fn addressee<M: StateMachine>(
    directory: &Directory<M>,
    engine: &Engine,
    message: &Message,
) -> Option<Arc<Region<M>>> {
    let (id, peer) = (message.region, message.to);
    if let Some(region) = directory.running(id, peer) {
        return Some(region);
    }
    // Not if this peer, or a later one, was here and was removed.
    let engine = engine.clone();
    let known = blocking(move || records::replica(&engine, id)).await.ok()?.ok()?;
    let may_come = known.is_none_or(|known| match known.state {
        ReplicaState::Tombstone => known.peer < peer,
        ReplicaState::Joining | ReplicaState::Member => known.peer == peer,
    });
    if !may_come {
        return None;
    }
    tokio::time::timeout(EARLY, directory.wait_for(id, peer)).await.ok()
}

/// What is needed to handle one message.
struct Handler<M: StateMachine> {
    store: u64,
    directory: Arc<Directory<M>>,
    operations: Arc<dyn Operations>,
    receiver: Arc<Receiver>,
    space: Arc<SpaceAlarm>,
    quiet: bool,
}

impl<M: StateMachine> Handler<M> {
    async fn handle(&self, region: &Region<M>, message: Message) -> Result<Bytes, TransportError> {
        let raft = region.group().map_err(|error| self.refused(&error))?;
        region.wake_for(&message).map_err(|why| self.refused(&why))?;
        match message.kind {
            // An old copy has forgotten newer terms, and would make a quorum for a deposed leader.
            MessageKind::Append
            | MessageKind::Heartbeat
            | MessageKind::SnapshotEnd
            | MessageKind::Vote
            | MessageKind::PreVote
                if !region.sender.may_vote() =>
            {
                Err(self.refused(&UNCHECKED))
            }
            MessageKind::Append => self.append(region, raft, message).await,
            // In a box, or every append would move the largest of their futures around.
            _ => Box::pin(self.dispatch(region, raft, message)).await,
        }
    }

    /// Handles a message of any kind that this replica may receive.
    async fn dispatch(
        &self,
        region: &Region<M>,
        raft: &Raft,
        message: Message,
    ) -> Result<Bytes, TransportError> {
        match message.kind {
            // From the leader.
            MessageKind::Append | MessageKind::Heartbeat => {
                self.append(region, raft, message).await
            }
            // From a leader that wants this replica to take over.
            MessageKind::TransferLeader => {
                let request = wire::transfer_in(message.body)?;
                if *request.to_node_id() == region.peer {
                    // It would raise the term, and then not campaign.
                    if region.published.suspended().is_some() || !region.sender.may_vote() {
                        return Err(self.refused(&"the store is not eligible to become leader"));
                    }
                    region.published.events.record(EventKind::AskedToLead, 0, Some(message.from));
                }
                let answer = raft.handle_transfer_leader(request).await;
                Ok(wire::transfer_answer_out(&answer.map_err(|error| self.refused(&error))?))
            }
            // From a follower that wants to read.
            MessageKind::ReadIndex => {
                wire::read_index_in(message.body)?;
                region.pace.hurry(message.from);
                let confirmed = region.confirm_for_follower().await;
                let confirmed = confirmed.map_err(|error| self.refused(&error))?;
                Ok(wire::read_index_answer_out(&confirmed))
            }
            // From a candidate, or from one that asks whether it would win.
            MessageKind::Vote | MessageKind::PreVote => self.vote(region, raft, message).await,
            // From a leader whose log no longer reaches back to where this replica is.
            MessageKind::SnapshotOffer => {
                let (receiver, id) = (Arc::clone(&self.receiver), region.id);
                let snapshots = Arc::clone(&region.snapshots);
                // Reads records, creates a directory.
                let offered = blocking(move || {
                    receiver.offer(id, message.from, message.body, |offered| {
                        snapshots.fits(offered).map_err(|error| error.to_string())
                    })
                });
                offered.await.map_err(|error| self.refused(&error))?
            }
            MessageKind::SnapshotChunk => self.receive_chunk(region, message.body).await,
            MessageKind::SnapshotEnd => self.install(region, raft, message.body).await,
            // From the leader that compares the replicas.
            MessageKind::Digest => {
                let index = digest::question_in(message.body)?;
                let answer = region.digests.answer(index, region.published.applied_index());
                Ok(digest::answer_out(&answer))
            }
            MessageKind::Reshape | MessageKind::Hibernate => self.operations.receive(message).await,
            // Whoever understands it stands before this endpoint.
            MessageKind::Command | MessageKind::Probe | MessageKind::Confirm => {
                Err(self.refused(&"the store does not accept forwarded commands"))
            }
        }
    }

    async fn append(
        &self,
        region: &Region<M>,
        raft: &Raft,
        message: Message,
    ) -> Result<Bytes, TransportError> {
        let request = wire::append_in(message.body)?;
        if !request.entries.is_empty() {
            // While the log writer waits for space its queue is not emptied: what would only wait
            // there stays with the leader, which comes again.
            if self.space.is_raised() {
                return Err(self.refused(&"the store's disk is full"));
            }
            // openraft could apply these entries before the snapshot that precedes them.
            if region.installs.load(Ordering::Acquire) > 0 {
                return Err(self.refused(&"the replica is installing a snapshot"));
            }
            let loader = region.proposer.loader();
            if loader.wants_hints() {
                region.applier.hint(loader, &request.entries);
            }
        }
        *region.heartbeat_at.lock() = Some(Instant::now());
        let answer = if message.kind == MessageKind::Heartbeat && request.entries.is_empty() {
            Box::pin(self.heartbeat(region, raft, request)).await?
        } else {
            raft.append_entries(request).await.map_err(|error| self.refused(&error))?.into()
        };
        Ok(wire::append_answer_out(&answer, region.debt_percent()))
    }

    /// openraft answers a heartbeat only after all earlier appends are synced, so a slow disk here
    /// would fail the leader's reads. All that the leader takes from the answer is that this
    /// replica still follows it, and that needs no disk once the vote is durable.
    async fn heartbeat(
        &self,
        region: &Region<M>,
        raft: &Raft,
        request: AppendEntriesRequest<TypeConfig>,
    ) -> Result<AppendAnswer, TransportError> {
        let (vote, own) = (request.vote, raft.clone());
        let mut answer = Box::pin(async move { own.append_entries(request).await });
        let follows = async {
            tokio::time::sleep(HEARTBEAT_PATIENCE).await;
            // Raft handles this after the heartbeat, which has renewed the lease by then.
            let is_current = raft.with_raft_state(move |state| *state.vote_ref() == vote).await;
            is_current == Ok(true) && region.log.vote() == Some(vote)
        };
        tokio::select! {
            biased;
            answer = &mut answer => {
                return answer.map(AppendAnswer::from).map_err(|error| self.refused(&error));
            }
            true = follows => {}
        }
        // Raft logs an error if nobody takes its answer.
        tokio::spawn(answer);
        Ok(AppendAnswer::Success)
    }

    async fn vote(
        &self,
        region: &Region<M>,
        raft: &Raft,
        message: Message,
    ) -> Result<Bytes, TransportError> {
        let VoteQuestion { mut request, is_transfer } = wire::vote_in(message.body)?;
        if self.quiet && !is_transfer {
            let why = "the replica has just restarted and cannot vote until the previous leader \
                       lease expires";
            return Err(self.refused(&why));
        }
        if is_transfer {
            // The message does not name the leader that has handed over, so it overrides the
            // promise to any. That is safe, because it asks for the term after that leader's: a
            // follower of a later leader has a greater vote, and earlier leaders have lost their
            // leases. Takeovers that no leader asked for are off where reads rely on leases.
            let own = raft.with_raft_state(|state| *state.vote_ref()).await;
            request.leadership_transfer_from = Some(own.map_err(|error| self.refused(&error))?);
        }
        let is_removed = region.has_removed(message.from, message.epoch);
        // A pre-vote changes nothing here.
        let answer = match is_removed || message.kind == MessageKind::PreVote {
            true => raft.pre_vote(request).await,
            false => raft.vote(request).await,
        };
        let mut vote = answer.map_err(|error| self.refused(&error))?;
        vote.vote_granted &= !is_removed;
        let unlisted = region.unlisted(message.from);
        Ok(wire::vote_answer_out(&VoteAnswer { vote, unlisted }))
    }

    /// Takes a piece of a snapshot, unless that would use the space that is kept for deletes.
    async fn receive_chunk(
        &self,
        region: &Region<M>,
        body: Bytes,
    ) -> Result<Bytes, TransportError> {
        // A small snapshot may replace a large Region that was flushed meanwhile.
        const SMALL_BYTES: usize = 64 << 10;
        if region.engine.shortage() < Shortage::Critical || body.len() <= SMALL_BYTES {
            return self.receiver.chunk(region.id, body).await;
        }
        let (receiver, id) = (Arc::clone(&self.receiver), region.id);
        // Removes what has arrived.
        let _ = blocking(move || receiver.end_transfer(id)).await;
        Err(self.refused(&"the store's disk has no room for the snapshot"))
    }

    /// All of a snapshot has been sent: it goes to Raft, which has it installed.
    async fn install(
        &self,
        region: &Region<M>,
        raft: &Raft,
        body: Bytes,
    ) -> Result<Bytes, TransportError> {
        // The place is held until the install is over, and so is the claim of the shape.
        let Arrived { vote, package, place: _place } = self.receiver.end(region.id, body).await?;
        delay_at(Place::Received).await;
        // This runs in a task of its own, which no caller can cancel.
        region.installs.fetch_add(1, Ordering::AcqRel);
        let absorbed = self.end_absorbed(&package.manifest.descriptor).await;
        let answer = self.claim_and_install(region, raft, vote, package).await;
        region.installs.fetch_sub(1, Ordering::AcqRel);
        absorbed.into_iter().for_each(|old| self.operations.merged(old));
        answer
    }

    /// Ends the groups of Regions that were merged into the one of this shape, and returns their
    /// ids. Their records and rows stay until the snapshot replaces them, or the log takes them.
    async fn end_absorbed(&self, new: &Descriptor) -> Vec<u64> {
        let mut absorbed = self.directory.all();
        absorbed.retain(|old| records::is_absorbed(&old.descriptor(), new));
        for old in &absorbed {
            self.directory.retire(old.id);
            old.shape.remove();
            old.end("the Region was merged into the preceding Region").await;
        }
        absorbed.iter().map(|old| old.id).collect()
    }

    async fn claim_and_install(
        &self,
        region: &Region<M>,
        raft: &Raft,
        vote: Vote,
        package: Package,
    ) -> Result<Bytes, TransportError> {
        let snapshots = Arc::clone(&region.snapshots);
        // What does not fit is removed there, too.
        let claimed = blocking(move || {
            let claim = snapshots.claim(&package.manifest.descriptor)?;
            Ok::<_, StoreError>(Received { package, claim })
        });
        let received = claimed.await.map_err(|error| self.refused(&error))?;
        let received = received.map_err(|error| self.refused(&error))?;
        let applied = &received.package.manifest.applied;
        let meta = SnapshotMeta {
            last_log_id: applied.log_id.map(log_id_in),
            last_membership: membership_in(&applied.membership),
        };
        let received = SnapshotData::Received(DroppedInBackground::new(Box::new(received)));
        let snapshot = Snapshot { meta, snapshot: received };
        let answer = raft.install_full_snapshot(vote, snapshot).await;
        let answer = answer.map_err(|error| self.refused(&error))?;
        Ok(Writer::new().vote(&answer.vote).finish())
    }

    fn refused(&self, why: &dyn ToString) -> TransportError {
        refused(self.store, why)
    }
}

fn refused(store: u64, why: &dyn ToString) -> TransportError {
    TransportError::Refused { store, why: why.to_string() }
}
