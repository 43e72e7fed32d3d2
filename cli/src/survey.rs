//! How every replica is at one moment, as each store says itself.
//!
//! ```text
//!   meta servers ── stores, Regions ──┐
//!   every store ─── roles, indexes, events ──▶ Survey
//! ```
//!
//! A [`Surveyor`] keeps its sessions and the events that it has heard. So the next survey costs
//! each store one call that reads no row, and what a store has said outlives it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::SystemTime;

use neokv_encoding::region::Descriptor;
use neokv_inspect::online::{Clients, Event, EventKind, ReplicaStatus, Session, StoreStatus};
use neokv_inspect::timeline::Timeline;
use neokv_inspect::{Source, raft};
use neokv_meta::api::DescribeReply;
use neokv_meta::decide::regions::{is_merged, owners};

use crate::cluster::Cluster;
use crate::concurrent::Calls;
use crate::error::CliError;
use crate::model::ClusterModel;
use crate::output::header::Header;
use crate::output::json::Timestamp;
use crate::target::{About, Target};

/// The problem of a survey that the meta servers have not answered as a group.
pub(crate) const NO_META_QUORUM: &str = "the meta servers have no quorum, or do not answer";

/// The state of every replica at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Survey {
    /// When it was made, in milliseconds since 1970.
    pub at_ms: u64,
    /// Who was asked, in words.
    pub asked: String,
    /// What that is.
    pub kind: SourceKind,
    /// Why the meta servers give no answer. Stores and Regions are then those of their last one.
    pub problem: Option<String>,
    /// The stores by id; `None` for one that gives no answer.
    pub stores: BTreeMap<u64, Option<Clients>>,
    /// The process IDs of the stores that answer.
    pub pids: BTreeMap<u64, u32>,
    /// The Regions by id.
    pub regions: BTreeMap<u64, Region>,
}

/// What a survey is of.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SourceKind {
    /// The files of one store.
    #[default]
    Files,
    /// One running server.
    Server,
    /// All stores of a cluster.
    Cluster,
}

/// One Region of a survey.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Region {
    /// The newest shape that anybody knows.
    pub descriptor: Descriptor,
    /// The replicas that answer, by store.
    pub replicas: BTreeMap<u64, ReplicaStatus>,
    /// What has happened to it.
    pub timeline: Arc<Timeline>,
}

impl Region {
    /// The store whose replica leads the newest term.
    #[must_use]
    pub fn leader(&self) -> Option<u64> {
        let term = self.most(|replica| replica.term);
        self.replicas
            .iter()
            .find(|(_, it)| it.role == "leader" && it.term == term)
            .map(|(store, _)| *store)
    }

    /// The greatest such number among its replicas.
    pub fn most(&self, number: impl Fn(&ReplicaStatus) -> u64) -> u64 {
        self.replicas.values().map(number).max().unwrap_or(0)
    }

    /// Committed entries that a replica has not applied.
    #[must_use]
    pub fn lag(&self, replica: &ReplicaStatus) -> u64 {
        self.most(|replica| replica.committed).saturating_sub(replica.applied)
    }
}

impl Survey {
    /// The survey of stores that the caller has asked. It has no events.
    pub(crate) fn of_statuses(
        kind: SourceKind,
        known: &ClusterModel,
        statuses: impl IntoIterator<Item = (u64, Option<StoreStatus>)>,
    ) -> Survey {
        let mut survey = Survey { kind, ..Survey::default() };
        for region in known.regions.values() {
            survey.note(region.descriptor.clone());
        }
        for (store, status) in statuses {
            survey.stores.insert(store, None);
            status.into_iter().for_each(|status| survey.add(status));
        }
        survey.drop_merged();
        survey
    }

    /// The stores that have answered.
    pub fn answering(&self) -> impl Iterator<Item = u64> {
        self.stores.iter().filter(|(_, clients)| clients.is_some()).map(|(store, _)| *store)
    }

    /// A sentence for each of the others.
    pub fn silent(&self) -> impl Iterator<Item = String> {
        let silent = self.stores.iter().filter(|(_, clients)| clients.is_none());
        silent.map(|(store, _)| format!("store {store} is unreachable and was skipped"))
    }

    /// The Region that has a slot.
    #[must_use]
    pub fn region_of(&self, slot: u16) -> Option<&Region> {
        let found = self.regions.values().filter(|region| region.descriptor.slots.contains(slot));
        found.max_by_key(|region| region.descriptor.epoch.version)
    }

    /// The Region with this id.
    ///
    /// # Errors
    /// There is none.
    pub fn region(&self, id: u64) -> Result<&Region, CliError> {
        let ids = self.regions.keys().copied();
        self.regions
            .get(&id)
            .ok_or_else(|| crate::error::missing("Region", id, ids, "neoctl region list"))
    }

    /// What an answer from it begins with.
    #[must_use]
    pub fn header(&self) -> Header {
        Header::Survey { asked: self.asked.clone(), read_at: Timestamp(self.at_ms) }
    }

    /// Takes in what somebody says that a Region is.
    fn note(&mut self, descriptor: Descriptor) -> &mut Region {
        let (replicas, timeline) = Default::default();
        let region = self.regions.entry(descriptor.id).or_insert_with(|| Region {
            descriptor: descriptor.clone(),
            replicas,
            timeline,
        });
        let age = |it: &Descriptor| (it.epoch.version, it.epoch.conf_ver);
        if age(&descriptor) > age(&region.descriptor) {
            region.descriptor = descriptor;
        }
        region
    }

    /// Leaves out the Regions that a store which lags still has, although they were merged.
    fn drop_merged(&mut self) {
        let all: Vec<Descriptor> = self.regions.values().map(|it| it.descriptor.clone()).collect();
        let owners = owners(&all);
        self.regions.retain(|_, region| !is_merged(&owners, &region.descriptor));
    }

    fn add(&mut self, status: StoreStatus) {
        self.pids.insert(status.store, status.pid);
        self.stores.insert(status.store, Some(status.clients.unwrap_or_default()));
        for replica in status.replicas {
            let Ok(descriptor) = Descriptor::decode(&replica.descriptor) else { continue };
            let replica = ReplicaStatus { descriptor: Default::default(), ..replica };
            self.note(descriptor).replicas.insert(status.store, replica);
        }
    }
}

/// Makes one survey after the other.
pub struct Surveyor {
    target: Target,
    cluster: Option<Cluster>,
    /// By store; `None` stands for the only one.
    sessions: BTreeMap<Option<u64>, Watched>,
    calls: Calls<Heard>,
    timelines: BTreeMap<u64, Arc<Timeline>>,
    /// By Region, the peer that has told the last survey that it leads.
    leaders: BTreeMap<u64, u64>,
    /// The survey of a directory without a server, and when that was changed last.
    dead: Option<(SystemTime, Survey)>,
}

/// A session with a store, and how far its events have been read.
struct Watched {
    session: Arc<Session>,
    last_event: u64,
    /// The parent of each Region that a split has created, until the child's first event.
    parents: BTreeMap<u64, u64>,
}

impl Watched {
    /// Notes the next event of the store. The start of a split's child gets its reason, because
    /// the store records a split only under the parent.
    fn note(&mut self, event: &mut Event) {
        self.last_event = event.number;
        match (event.kind(), self.parents.remove(&event.region)) {
            (EventKind::Split, _) => drop(self.parents.insert(event.peer, event.region)),
            (EventKind::Started, Some(parent)) => {
                event.reason = format!("split from Region {parent}")
            }
            _ => {}
        }
    }
}

type Heard = (Watched, StoreStatus, Vec<Event>);

impl Surveyor {
    /// Nobody is asked yet.
    ///
    /// # Errors
    /// The options do not go together.
    pub fn new(target: &Target) -> Result<Surveyor, CliError> {
        let cluster = target.asks_cluster()?.then(|| target.open_cluster()).transpose()?;
        Ok(Surveyor {
            target: target.clone(),
            cluster,
            sessions: BTreeMap::new(),
            calls: Calls::default(),
            timelines: BTreeMap::new(),
            leaders: BTreeMap::new(),
            dead: None,
        })
    }

    /// Makes its surveys fit a live view: a store of a cluster whose answer is much later than
    /// usual counts as unreachable, so that the others are shown as they are now.
    pub fn keep_live(&mut self) {
        self.calls.is_live = true;
    }

    /// Asks everybody.
    ///
    /// # Errors
    /// The one store gives no answer, or the meta servers have never given one.
    pub fn survey(&mut self, at_ms: u64) -> Result<Survey, CliError> {
        let mut survey =
            if self.cluster.is_some() { self.of_cluster()? } else { self.of_store(at_ms)? };
        survey.drop_merged();
        self.timelines.retain(|id, _| survey.regions.contains_key(id));
        for (id, region) in &mut survey.regions {
            let timeline = self.timelines.entry(*id).or_default();
            let listed = region.descriptor.peers.iter().map(|peer| (peer.id, peer.store));
            for (peer, store) in
                listed.chain(region.replicas.iter().map(|(store, it)| (it.peer, *store)))
            {
                if !timeline.peers.contains_key(&peer) {
                    Arc::make_mut(timeline).peers.insert(peer, store);
                }
            }
            region.timeline = Arc::clone(timeline);
        }
        Ok(Survey { at_ms, ..survey })
    }

    fn of_cluster(&mut self) -> Result<Survey, CliError> {
        let asked = format!("{} (live cluster)", self.target.cluster.meta.join(","));
        let mut survey = Survey { asked, kind: SourceKind::Cluster, ..Survey::default() };
        match self.cluster.as_ref().map(Cluster::describe).transpose() {
            Ok(known) => self.remember(known.unwrap_or_default()),
            Err(_) if self.target.surveyed().is_some() => {
                survey.problem = Some(NO_META_QUORUM.into());
            }
            Err(error) => return Err(error),
        }
        let known = self.target.model()?;
        for region in known.regions.values() {
            survey.note(region.descriptor.clone());
        }
        survey.stores = known.present_stores().map(|store| (store.id, None)).collect();
        for (id, heard) in self.calls.take_late() {
            // Its session and events are kept, but its state is old.
            self.take_in(Some(id), heard, &mut Survey::default());
        }
        let mut sessions = std::mem::take(&mut self.sessions);
        for &id in survey.stores.keys() {
            let watched = sessions.remove(&Some(id));
            let target = self.target.on_store(Some(id));
            self.calls.start(id, move || hear(watched, &target).ok()?);
        }
        for (id, heard) in self.calls.wait() {
            self.take_in(Some(id), heard, &mut survey);
        }
        let leader = |it: &Region| Some((it.descriptor.id, it.replicas.get(&it.leader()?)?.peer));
        self.leaders = survey.regions.values().filter_map(leader).collect();
        self.remember(DescribeReply::clone(&known.reply));
        Ok(survey)
    }

    /// Sends later questions to the leaders that a survey shows. The meta servers hear of a new
    /// leader only with its next report.
    fn remember(&self, reply: DescribeReply) {
        self.target.remember(ClusterModel::with_leaders(reply, &self.leaders));
    }

    /// Asks the stores that have answered the last survey, all at once, in the same sessions.
    pub(crate) fn ask_again<T: Send + 'static>(
        &self,
        calls: &mut Calls<T>,
        ask: fn(&Session) -> Option<T>,
    ) -> Vec<T> {
        // A store of a cluster may have begun to hang since the survey.
        calls.is_live = self.calls.is_live && self.cluster.is_some();
        let _old = calls.take_late();
        for (store, watched) in &self.sessions {
            let session = Arc::clone(&watched.session);
            calls.start(store.unwrap_or_default(), move || ask(&session));
        }
        calls.wait().into_iter().map(|(_, answer)| answer).collect()
    }

    /// Whether a survey is of files only because their running server did not answer.
    pub(crate) fn is_silent(&self, survey: &Survey) -> bool {
        survey.kind == SourceKind::Files && self.dead.is_none() && !self.target.offline
    }

    fn of_store(&mut self, at_ms: u64) -> Result<Survey, CliError> {
        if let Some(heard) = hear(self.sessions.remove(&None), &self.target)? {
            let asked =
                format!("{} (queried the server, pid {})", heard.0.session.place, heard.1.pid);
            let mut survey = Survey { asked, kind: SourceKind::Server, ..Survey::default() };
            self.take_in(None, heard, &mut survey);
            return Ok(survey);
        }
        // Each start of a server makes files, and so changes this time.
        let changed = self.target.dir.metadata().and_then(|dir| dir.modified()).ok();
        if let Some((_, survey)) = self.dead.as_ref().filter(|(seen, _)| Some(*seen) == changed) {
            return Ok(survey.clone());
        }
        let mut files = self.target.clone();
        files.offline = true;
        let (source, _) = files.open(About::Store, at_ms)?;
        let mut survey =
            Survey { asked: format!("{} ({})", source.place, source.server), ..Survey::default() };
        survey.add(recorded(&source)?);
        self.dead =
            changed.filter(|_| !source.server.running).map(|changed| (changed, survey.clone()));
        Ok(survey)
    }

    fn take_in(&mut self, id: Option<u64>, (watched, status, events): Heard, survey: &mut Survey) {
        for event in events {
            Arc::make_mut(self.timelines.entry(event.region).or_default()).add(status.store, event);
        }
        self.sessions.insert(id, watched);
        survey.add(status);
    }
}

/// Asks a store, in a new session if the last one is over. `None` if there are only its files.
fn hear(watched: Option<Watched>, target: &Target) -> Result<Option<Heard>, CliError> {
    let ask = |mut watched: Watched| {
        let (status, mut events) = watched.session.status(watched.last_event)?;
        events.iter_mut().for_each(|event| watched.note(event));
        Ok((watched, status, events))
    };
    let begin =
        |session| Watched { session: Arc::new(session), last_event: 0, parents: BTreeMap::new() };
    match watched.map(ask) {
        Some(Ok(heard)) => Ok(Some(heard)),
        _ => target.session(About::Store)?.map(begin).map(ask).transpose(),
    }
}

/// What the records of a store say about its replicas. They have no roles.
pub(crate) fn recorded(source: &Source) -> Result<StoreStatus, CliError> {
    let replicas =
        source.regions.iter().zip(raft::states(source, None)?).filter_map(|(records, state)| {
            let positions = state.positions();
            Some(ReplicaStatus {
                region: records.id,
                peer: records.replica().filter(|_| !records.is_tombstone())?.peer,
                descriptor: records.descriptor()?.encode().into(),
                role: "on disk".into(),
                term: state.vote.map_or(0, |vote| vote.term),
                purged: positions.purged.unwrap_or(0),
                // A snapshot has no record. The log is purged only up to one.
                snapshot: positions.purged.unwrap_or(0),
                applied: positions.applied.unwrap_or(0),
                committed: positions.committed.unwrap_or(0),
                last: state.last.or(positions.purged).unwrap_or(0),
                stopped: String::new(),
            })
        });
    let store = source.identity.map_or(0, |identity| identity.store_id);
    Ok(StoreStatus { store, replicas: replicas.collect(), ..StoreStatus::default() })
}
