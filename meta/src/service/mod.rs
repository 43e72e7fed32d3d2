//! The leader at work: it answers stores and people, and looks around several times a second.
//!
//! ```text
//!   store   Join ──▶ an id, announced ──▶ cluster id, store id
//!   store   Heartbeat ──▶ reports, shapes that are news ──▶ routes, errands, namespaces
//!                            │                                     ▲
//!   tick    make the cluster │ begin with its first Regions        │
//!           Agenda ◀─────────┘ end and begin operators, errands ───┘
//!   people  Describe, Change
//! ```
//!
//! Every answer is confirmed by a majority first, so a server that was replaced answers nobody.
//! What is only in memory ([`Reports`], errands) belongs to one term: in the next one it begins
//! anew.
//!
//! | file | what it is |
//! | --- | --- |
//! | `audit` | who has asked for a change |
//! | `calls` | the calls of the API |
//! | `describe` | everything that is known, for people |
//! | `join` | which process may run as a store |
//! | `levels` | format levels, and the stores' marks |
//! | `recovery` | lost stores and lost records |
//! | `members` | the leader changes the members of its own group |
//! | `routes` | who has what |
//! | `schema` | the namespaces, for stores |
//! | `scrape` | metrics |
//! | `status` | errors as gRPC has them |

mod audit;
mod calls;
mod describe;
mod join;
mod levels;
mod members;
mod recovery;
mod routes;
mod schema;
mod scrape;
pub(crate) mod status;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::ops::Range;
use std::sync::{Arc, Weak};
use std::time::Duration;

use neokv_encoding::meta::proto;
use neokv_encoding::region::Descriptor;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

pub use self::describe::describe_records;
use crate::agenda::{Agenda, DONE, Errand};
use crate::api;
use crate::api::meta_server::MetaServer;
use crate::cluster::Settings;
use crate::decide::{self, cluster, operators, regions};
use crate::ids::Ids;
use crate::leases::Leases;
use crate::measure::cluster::EndedOperators;
use crate::operator::Step;
use crate::records::Records;
use crate::registry::{MetaError, Registry};
use crate::reports::Reports;
use crate::silence;
use crate::tso::Tso;

/// How often the leader looks around.
const TICK: Duration = Duration::from_millis(200);

/// How often it asks the rules while no record changes and no operator runs.
const IDLE_TICK: Duration = Duration::from_secs(1);

/// The same for each Region, if that makes it longer and no store reports trouble: the rules visit
/// every Region.
const IDLE_TICK_PER_REGION: Duration = Duration::from_millis(4);

/// The longest that this makes it.
const LONGEST_IDLE_TICK: Duration = Duration::from_secs(4);

/// Largest call. A rebuild sends all records at once: the catalog, and 150 bytes per namespace.
const LARGEST_CALL: usize = 256 << 20;

/// What the first leader makes of an empty registry, and how the cluster is looked after.
#[derive(Clone, Debug)]
pub struct Wishes {
    /// The cluster. Its id is drawn when it is made.
    pub cluster: proto::Cluster,
    /// When a store counts as gone, and how much may be under way. Replicas and labels are the
    /// cluster's.
    pub settings: Settings,
}

/// One meta server's part of the API. All of them run it; the one that leads answers.
#[derive(Debug)]
pub struct MetaService {
    registry: Registry,
    ids: Ids,
    tso: Tso,
    wishes: Wishes,
    lead: Mutex<Lead>,
}

/// Tells steps apart: Region, version, conf_ver, the store of a new peer, and the number of ids.
type StepKey = (u64, u64, u64, u64, u64);

/// What the leader keeps in memory.
#[derive(Debug)]
struct Lead {
    term: u64,
    reports: Reports,
    /// Steps by the store that shall do them.
    errands: BTreeMap<u64, Vec<api::Errand>>,
    /// Ids that steps give out: a step that is sent again names the same.
    new_ids: BTreeMap<StepKey, Range<u64>>,
    routes: routes::RouteLog,
    /// When the rules were last asked, and for which records.
    planned: (Duration, Weak<Records>),
    /// Why Regions wait.
    waiting: BTreeMap<u64, String>,
    /// Processes that wait for the id or address of a store that may be running, by that store and
    /// their incarnations: when they first asked.
    contenders: BTreeMap<(u64, u64), Duration>,
    /// When stores have joined. Each holds its addresses before its first heartbeat.
    joined: BTreeMap<u64, Duration>,
    leases: Leases,
    marks_recorded: Duration,
    /// Stores whose records are still to be renewed after an outage of the meta servers.
    excused: BTreeSet<u64>,
    ended: EndedOperators,
}

impl Lead {
    fn new(term: u64, now: Duration) -> Lead {
        Lead {
            term,
            reports: Reports::since(now),
            errands: BTreeMap::new(),
            new_ids: BTreeMap::new(),
            routes: routes::RouteLog::default(),
            planned: (now, Weak::new()),
            waiting: BTreeMap::new(),
            contenders: BTreeMap::new(),
            joined: BTreeMap::new(),
            leases: Leases::since(Instant::now()),
            marks_recorded: now,
            excused: BTreeSet::new(),
            ended: EndedOperators::default(),
        }
    }

    /// How often the rules are asked while no record changes and no operator runs.
    fn idle_tick(&self) -> Duration {
        if self.reports.has_trouble() {
            return IDLE_TICK;
        }
        let regions = self.reports.region_count().try_into().unwrap_or(u32::MAX);
        IDLE_TICK_PER_REGION.saturating_mul(regions).clamp(IDLE_TICK, LONGEST_IDLE_TICK)
    }
}

impl MetaService {
    /// The service of a server that keeps its records in this registry.
    pub fn new(registry: Registry, wishes: Wishes) -> Arc<MetaService> {
        let lead = Mutex::new(Lead::new(0, Duration::ZERO));
        let (ids, tso) = (Ids::new(registry.clone()), Tso::new(registry.clone()));
        Arc::new(MetaService { registry, ids, tso, wishes, lead })
    }

    /// The service as tonic serves it.
    pub fn server(self: &Arc<Self>) -> MetaServer<Arc<MetaService>> {
        MetaServer::new(Arc::clone(self)).max_decoding_message_size(LARGEST_CALL)
    }

    /// Looks around again and again while this server leads. Ends when `stop` becomes true, or its
    /// sender is dropped.
    pub async fn run(self: Arc<Self>, mut stop: watch::Receiver<bool>) {
        loop {
            tokio::select! {
                _ = stop.wait_for(|stop| *stop) => return,
                () = tokio::time::sleep(TICK) => {}
            }
            if !self.registry.is_leading() {
                continue;
            }
            match self.tick().await {
                // It leads no more, or will know soon.
                Ok(()) | Err(MetaError::NotLeader { .. } | MetaError::Retry { .. }) => {}
                Err(error) => tracing::warn!(%error, "scheduler tick failed"),
            }
        }
    }

    /// The instant by which everything here is decided.
    fn now(&self) -> Duration {
        Duration::from_millis(self.registry.now_ms())
    }

    /// Where the meta servers answer, as far as this one has heard from them.
    fn servers(&self) -> api::MetaServers {
        let monitor = self.registry.region().config().monitor.as_deref();
        let address = |id| match id == self.registry.server() {
            true => Some(monitor?.address()).filter(|address| !address.is_empty()),
            false => monitor?.address_of(id),
        };
        let members = self.registry.members().into_iter();
        api::MetaServers { addresses: members.filter_map(|id| Some((id, address(id)?))).collect() }
    }

    /// What every answer to a store carries.
    fn notice(&self, records: &Records) -> api::Notice {
        api::Notice {
            target_level: decide::levels::target(records),
            // The machine's clock, which the other members have checked, and not the Region's.
            now_ms: self.registry.region().config().clock.now_ms(),
        }
    }

    /// The records, confirmed by a majority. What is in memory is of this term afterwards.
    async fn confirmed(&self) -> Result<Arc<Records>, MetaError> {
        let records = self.registry.read().await?;
        let (term, now) = (self.registry.term(), self.now());
        let mut lead = self.lead.lock();
        if lead.term < term {
            *lead = Lead::new(term, now);
            lead.reports.silent_before = silence::recorded(&records, &self.wishes.settings);
            lead.excused = silence::before_outage(&records, &self.wishes.settings, now);
        }
        Ok(records)
    }

    /// What is wanted of this cluster.
    fn settings(&self, records: &Records) -> Settings {
        let settings = self.wishes.settings.clone();
        match records.cluster() {
            None => settings,
            Some(cluster) => settings.of(cluster),
        }
    }

    /// One look around, and what follows from it.
    ///
    /// # Errors
    ///
    /// [`MetaError`]: something was left for the next look.
    async fn tick(&self) -> Result<(), MetaError> {
        let records = self.confirmed().await?;
        self.change_members(&records).await;
        let Some(made) = records.cluster() else {
            let wish = proto::Cluster { id: random_id(), ..self.wishes.cluster.clone() };
            self.registry.edit(|draft| cluster::make(draft, wish.clone())).await?;
            tracing::info!(cluster = %format!("{:016x}", wish.id), "cluster bootstrapped");
            return Ok(());
        };
        self.raise_to_floor(&records).await?;
        self.activate_level(&records).await?;
        self.record_marks().await?;
        if records.regions().next().is_none() {
            return self.begin(&records, made).await;
        }
        let (settings, now) = (self.settings(&records), self.now());
        let (planned_at, planned_for) = self.lead.lock().planned.clone();
        let is_unchanged = planned_for.ptr_eq(&Arc::downgrade(&records));
        let is_idle = is_unchanged && records.operators().next().is_none();
        let idle_tick = self.lead.lock().idle_tick();
        if (is_idle && now.abs_diff(planned_at) < idle_tick)
            || (!is_unchanged && self.remove_merged().await?)
        {
            return Ok(());
        }
        // A copy, so that heartbeats do not wait for the rules.
        let reports = {
            let mut lead = self.lead.lock();
            lead.planned = (now, Arc::downgrade(&records));
            // A heartbeat may have recorded a new Region since `records` were read.
            lead.reports.forget_merged(&self.registry.unconfirmed());
            lead.reports.clone()
        };
        let agenda = Agenda::new(&records, &reports, &settings, now);
        self.record(&agenda).await?;
        self.send(&records, agenda).await
    }

    /// Begins with the first Regions, if enough stores are here.
    async fn begin(&self, records: &Records, made: &proto::Cluster) -> Result<(), MetaError> {
        let heard = {
            let lead = self.lead.lock();
            let cluster = lead.reports.cluster(records, self.settings(records));
            let now = self.now();
            let is_up = |id: &u64| cluster.state(*id, now) == crate::cluster::State::Up;
            let has_reported = |id: &u64| lead.reports.has_heard(*id);
            let up = cluster.stores.keys().copied().filter(|id| is_up(id) && has_reported(id));
            up.collect::<Vec<u64>>()
        };
        // Before the ids are taken: a cluster may wait for its stores for a long time.
        if u32::try_from(heard.len()).is_ok_and(|count| count < made.replicas) {
            return Ok(());
        }
        let ids = self.ids.take(cluster::ids_needed(made)).await?;
        let Some(first) = cluster::first_regions(made, &heard, ids) else { return Ok(()) };
        self.registry.edit(|draft| cluster::begin(draft, &first)).await?;
        tracing::info!(regions = first.len(), stores = ?heard, "created the initial Regions");
        Ok(())
    }

    /// Records which operators end and begin.
    async fn record(&self, agenda: &Agenda) -> Result<(), MetaError> {
        for (region, why) in &agenda.end {
            self.registry.edit(|draft| operators::end(draft, *region)).await?;
            tracing::info!(region, why, "operator ended");
            let EndedOperators { finished, failed } = &mut self.lead.lock().ended;
            *(if why == DONE { finished } else { failed }) += 1;
        }
        for operator in &agenda.begin {
            match self.registry.edit(|draft| operators::begin(draft, operator)).await {
                Ok(_) => tracing::info!(reason = operator.reason, "operator started"),
                // The Region has changed since.
                Err(MetaError::Refused(why)) => tracing::info!(why, "operator rejected"),
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Removes the records of merged Regions; `true` if there were any.
    async fn remove_merged(&self) -> Result<bool, MetaError> {
        let (merged, _) = self.registry.edit(|draft| Ok(regions::remove_merged(draft))).await?;
        merged.iter().for_each(|region| tracing::info!(region, "Region merged"));
        Ok(!merged.is_empty())
    }

    /// Puts the steps where the heartbeats of stores find them.
    async fn send(&self, records: &Records, agenda: Agenda) -> Result<(), MetaError> {
        let mut errands: BTreeMap<u64, Vec<api::Errand>> = BTreeMap::new();
        let mut new_ids = BTreeMap::new();
        for Errand { leader, region, step, reason } in agenda.send {
            let Some(Descriptor { epoch, peers, .. }) = records.region(region) else { continue };
            let (store, count) = match step {
                Step::AddLearner { store } => (store, 1),
                Step::Split { .. } => (0, 1 + peers.len() as u64),
                _ => (0, 0),
            };
            let key = (region, epoch.version, epoch.conf_ver, store, count);
            let known = self.lead.lock().new_ids.get(&key).cloned();
            let ids = match known {
                Some(ids) => ids,
                None => self.ids.take(count).await?,
            };
            new_ids.insert(key, ids.clone());
            let mut errand = api::Errand {
                region,
                conf_ver: epoch.conf_ver,
                version: epoch.version,
                step: Some(operators::stored_step(step)),
                reason,
                ..api::Errand::default()
            };
            match step {
                Step::AddLearner { .. } => errand.new_peer = ids.start,
                Step::Promote { .. } => errand.new_ids.extend(replaced_peer(records, region, step)),
                _ => errand.new_ids = ids.collect(),
            }
            errands.entry(leader).or_default().push(errand);
        }
        let mut lead = self.lead.lock();
        (lead.errands, lead.new_ids, lead.waiting) = (errands, new_ids, agenda.waiting);
        Ok(())
    }
}

/// The peer that loses its vote in the same change as a promotion, if any.
fn replaced_peer(records: &Records, region: u64, step: Step) -> Option<u64> {
    let operator = operators::running(records).into_iter().find(|it| it.region == region)?;
    match operator.removal_with(step)? {
        Step::Remove { peer, .. } => Some(peer),
        _ => None,
    }
}

/// An id that no other cluster has: the random keys of a hash map are the standard library's only
/// source of randomness. Never 0, which stands for no cluster.
fn random_id() -> u64 {
    RandomState::new().hash_one(()).max(1)
}
